"""Color tags that FFmpeg's scaler refuses since version 7.1, on each path that converts frames."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import pytest

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from video_features import MediaError, SegmentRow, cut, load, open_video
from video_features.media import ReadOptions, iter_samples, open_source

# As numbered in ITU-T H.273.
TAGS = {
    "log100": ("color_trc", 9),
    "log316": ("color_trc", 10),
    "reserved transfer": ("color_trc", 3),
    "reserved primaries": ("color_primaries", 3),
    "ycgco": ("colorspace", 8),
    "bt2020c": ("colorspace", 10),
    "ictcp": ("colorspace", 14),
}
PIXELS = np.random.default_rng(0).integers(60, 200, (3, 48, 64, 3), np.uint8)


def write(path: Path, tag: str, value: int, codec: str = "libx264", pix_fmt: str = "yuv420p") -> Path:
    with av.open(str(path), "w") as container:
        stream: Any = container.add_stream(codec, rate=25)
        stream.width, stream.height, stream.pix_fmt = 64, 48, pix_fmt
        tags = {"colorspace": 1, "color_primaries": 1, "color_trc": 1, tag: value}
        for name, number in tags.items():
            setattr(stream.codec_context, name, number)
        for k, rgb in enumerate(PIXELS):
            frame = av.VideoFrame.from_ndarray(rgb, format="rgb24").reformat(format=pix_fmt)
            frame.pts, frame.time_base = k, Fraction(1, 25)
            for name, number in tags.items():
                setattr(frame, name, number)
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    return path


def read(path: Path, **options: Any) -> npt.NDArray[np.uint8]:
    with open_source(path) as source:
        return np.stack([sample.rgb for sample in iter_samples(source, source.frame_track(ReadOptions(**options)))])


def test_bt601_ignores_a_logarithmic_transfer(tmp_path: Path) -> None:
    plain, tagged = (write(tmp_path / f"{value}.mkv", "color_trc", value, "ffv1") for value in (1, 9))
    np.testing.assert_array_equal(read(tagged), read(plain))


@needs_ffmpeg
@pytest.mark.parametrize(("tag", "value"), TAGS.values(), ids=TAGS)
def test_frames_match_the_ffmpeg_command(tag: str, value: int, tmp_path: Path) -> None:
    path = write(tmp_path / "a.mp4", tag, value)
    matrix = {"colorspace": "bt2020" if value == 10 else "bt601"}.get(tag, "bt709")
    filters = f"setparams=color_trc=unknown:color_primaries=unknown,scale=in_color_matrix={matrix}"
    raw = ffmpeg("-i", path, "-vf", filters, "-f", "rawvideo", "-pix_fmt", "rgb24", "-")
    expected = np.frombuffer(raw, np.uint8).reshape(PIXELS.shape).astype(int)
    with open_video(path, as_stored=True) as video:
        assert np.abs(video.get_frames_at([0, 1, 2]) - expected).max() <= 2


@pytest.mark.parametrize(("tag", "value"), TAGS.values(), ids=TAGS)
@pytest.mark.parametrize("options", [{"deinterlace": True}, {"shorter_side": 24, "through_jpeg": True}], ids=str)
def test_filters_ignore_the_tag(tag: str, value: int, options: dict[str, Any], tmp_path: Path) -> None:
    """yadif does not take packed YUV, so FFmpeg converts it first."""
    tagged = write(tmp_path / "tagged.mkv", tag, value, "rawvideo", "yuyv422")
    untagged = write(tmp_path / "untagged.mkv", tag, 2, "rawvideo", "yuyv422")
    assert np.array_equal(read(tagged, **options), read(untagged, **options))


@pytest.mark.parametrize(("tag", "value"), TAGS.values(), ids=TAGS)
def test_resized_clip_keeps_the_tag(tag: str, value: int, tmp_path: Path) -> None:
    path = write(tmp_path / "a.mp4", tag, value, pix_fmt="yuv422p")
    (clip,) = cut([SegmentRow(str(path), 0.04, 0.12)], output=tmp_path / "clips", size=24, as_stored=True)
    assert clip.status == "done", clip.reason
    with av.open(str(path)) as source, av.open(str(clip.file)) as result:
        assert getattr(next(result.decode(video=0)), tag) == getattr(next(source.decode(video=0)), tag)


@needs_ffmpeg
def test_unsupported_matrix_is_refused(tmp_path: Path) -> None:
    path = write(tmp_path / "a.mp4", *TAGS["ycgco"])
    with pytest.raises(MediaError, match="color matrix is not supported") as raised, open_video(path) as video:
        next(iter(video))
    _, arguments = str(raised.value).split("`")[1].split(" IN ")
    ffmpeg("-i", path, arguments.removesuffix("OUT.mp4"), tmp_path / "b.mp4")
    with open_video(tmp_path / "b.mp4") as video:
        assert len(list(video)) == 3


@pytest.mark.parametrize("settings", [{"colors": "bt601"}, {"as_stored": True}], ids=str)
@pytest.mark.parametrize("name", TAGS)
def test_unsupported_matrix_is_reported(
    name: str, settings: dict[str, Any], tmp_path: Path, installed_families: None
) -> None:
    path = write(tmp_path / "a.mp4", *TAGS[name])
    warnings = load("colour", device="cpu", **settings).extract(path).warnings
    expected = [True] if name in ("ycgco", "ictcp") else []
    assert [f"the {name} color matrix" in warning.lower() for warning in warnings] == expected
