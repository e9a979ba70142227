"""Color conversion: BT.601 by default, as in OpenCV, or the tagged matrix, as in the ffmpeg command."""

import subprocess
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import pytest

from support.media.ffmpeg_cli import needs_ffmpeg
from support.platforms import RGB_ROUNDING
from video_features import SettingsError, load
from video_features.media import ReadOptions, iter_samples, open_source

# {name: (ITU-T H.273 code in the file, the matrix that FFmpeg then uses)}
MATRICES = {
    "bt709": (1, "bt709"),
    "untagged": (2, "bt601"),
    "fcc": (4, "fcc"),
    "bt470bg": (5, "bt601"),
    "smpte170m": (6, "bt601"),
    "smpte240m": (7, "smpte240m"),
    "bt2020nc": (9, "bt2020"),
    "bt2020c": (10, "bt2020"),
    "rgb, though it is not": (0, "bt601"),
    "ycgco": (8, "bt601"),
    "ictcp": (14, "bt601"),
}
LIMITED, FULL = 1, 2
PIXELS = {"yuv420p": LIMITED, "yuv422p": FULL, "yuv444p": LIMITED, "yuv420p10le": LIMITED}
OPTIONS: dict[str, tuple[dict[str, Any], str, tuple[int, int]]] = {
    "as stored": ({}, "null", (96, 128)),
    "square pixels": ({"square_pixels": True}, "scale=iw*sar:ih,setsar=1", (96, 170)),
    "deinterlaced": ({"deinterlace": True}, "yadif", (96, 128)),
    "resized": ({"shorter_side": 48}, "scale=64:48", (48, 64)),
}


def write(path: Path, tag: int = 1, *, pix_fmt: str = "yuv420p", levels: int = LIMITED) -> Path:
    """Write three colorful 128×96 frames with 4:3 pixels, tagged with a matrix and a range."""
    y, x = np.mgrid[:96, :128]
    with av.open(str(path), "w") as container:
        stream: Any = container.add_stream("libx264", rate=25)
        stream.width, stream.height, stream.pix_fmt = 128, 96, pix_fmt
        context = stream.codec_context
        context.colorspace, context.color_range, context.sample_aspect_ratio = tag, levels, Fraction(4, 3)
        context.options = {"qp": "10"}
        for k in range(3):
            rgb = np.stack([2 * x, 2 * y + 9 * k, 255 - x - y], axis=-1).astype(np.uint8)
            frame = av.VideoFrame.from_ndarray(rgb, format="rgb24").reformat(format=pix_fmt)
            frame.pts, frame.time_base, frame.colorspace, frame.color_range = k, Fraction(1, 25), tag, levels
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    return path


def read(path: Path, **options: Any) -> npt.NDArray[np.uint8]:
    with open_source(path) as source:
        return np.stack([frame.rgb for frame in iter_samples(source, source.frame_track(ReadOptions(**options)))])


def by_ffmpeg(path: Path, filters: str, size: tuple[int, int]) -> npt.NDArray[np.uint8]:
    command = ["ffmpeg", "-v", "error", "-i", path, "-vf", filters, "-f", "rawvideo", "-pix_fmt", "rgb24", "-"]
    found = subprocess.run(command, capture_output=True, check=True).stdout
    return np.frombuffer(found, np.uint8).reshape(-1, *size, 3)


@pytest.mark.sample(quick=3, ci=3)
@needs_ffmpeg
@pytest.mark.parametrize("name", MATRICES)
def test_tagged_colors_match_ffmpeg(tmp_path: Path, name: str) -> None:
    tag, matrix = MATRICES[name]
    path = write(tmp_path / "a.mp4", tag)
    for options, filters, size in OPTIONS.values():
        found = read(path, colours="tagged", **options)
        difference = np.subtract(found, by_ffmpeg(path, filters, size), dtype=int)
        assert np.abs(difference).max() <= RGB_ROUNDING + (1 if options else 0), options
    by_default = np.subtract(read(path), read(path, colours="tagged"), dtype=int)
    assert (np.abs(by_default).max() > 0) == (matrix != "bt601")


@pytest.mark.sample(quick=1)
@needs_ffmpeg
@pytest.mark.parametrize("pix_fmt", PIXELS)
def test_full_and_limited_range_are_respected(tmp_path: Path, pix_fmt: str) -> None:
    path = write(tmp_path / "a.mkv", pix_fmt=pix_fmt, levels=PIXELS[pix_fmt])
    difference = np.subtract(read(path, colours="tagged"), by_ffmpeg(path, "null", (96, 128)), dtype=int)
    assert np.abs(difference).max() <= RGB_ROUNDING


@needs_ffmpeg
def test_default_matrix_is_bt601(tmp_path: Path) -> None:
    tagged, untagged = (write(tmp_path / f"{tag}.mp4", tag) for tag in (1, 2))
    for options, filters, size in OPTIONS.values():
        if "shorter_side" in options:  # resized as the ffmpeg command does, and so in its colors
            assert np.array_equal(read(tagged, **options), read(tagged, colours="tagged", **options))
            continue
        expected = by_ffmpeg(untagged, filters, size)
        assert np.abs(np.subtract(read(tagged, **options), expected, dtype=int)).max() <= RGB_ROUNDING + 1, options


def test_unknown_colors_are_refused(installed_families: None) -> None:
    with pytest.raises(SettingsError, match="colors"):
        load("colour", colors="bt709")


def test_arrays_are_unaffected() -> None:
    rgb = np.random.default_rng(0).integers(0, 256, (2, 8, 8, 3), np.uint8)
    with open_source(rgb, fps=25) as source:
        frames = iter_samples(source, source.frame_track(ReadOptions(colours="tagged", damaged="drop")))
        assert np.array_equal([frame.rgb for frame in frames], rgb)
