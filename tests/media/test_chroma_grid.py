"""A crop keeps the colors wherever it starts: the container's crop, and the box and the size of a clip."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
from av.video.frame import VideoFrame

from support.media.clean_aperture import with_clean_aperture
from support.media.ffmpeg_cli import ffmpeg
from support.running import extract_all, extract_refused
from video_features.media import ReadOptions, iter_samples, open_source
from video_features.media.encoding.video_encoder import FrameFormatter
from video_features.media.rendering.box import Box
from video_features.media.rendering.container_crop import Margins
from video_features.media.rendering.frame_filters import Cropper
from video_features.media.source import DecodedFrame, Frame, LazyFrame
from video_features.outputs.provenance import REVISION_KEY, get_library_versions

pytestmark = pytest.mark.usefixtures("installed_families")

ORANGE, BLUE = (224, 128, 32), (0, 0, 255)
YUV_FORMATS = ["yuv420p", "yuvj420p", "yuv420p10le", "yuv422p10le", "yuva420p", "yuv411p", "nv12", "p010le", "yuyv422"]
ORANGE_SOURCE = "-f", "lavfi", "-i", "color=0xE08020:s=64x48:d=0.1"


def create_orange(format: str) -> VideoFrame:
    if format == "bayer_rggb8":
        return VideoFrame.from_ndarray(np.tile(np.uint8([[224, 128], [128, 32]]), (24, 32)), format=format)
    return VideoFrame.from_ndarray(np.full((48, 64, 3), ORANGE, np.uint8), format="rgb24").reformat(format=format)


def format_for_clip(pixels: VideoFrame, **options: Any) -> VideoFrame:
    lazy = LazyFrame(lambda: pixels.to_ndarray(format="rgb24"), lambda: None, lambda: DecodedFrame(pixels))
    frame = Frame(Fraction(0), Fraction(1), lazy)
    return FrameFormatter(frame, **options).convert(frame)


def read_first_frame(path: Path, **options: Any) -> npt.NDArray[np.uint8]:
    with open_source(path) as source:
        return next(iter(iter_samples(source, source.frame_track(ReadOptions(**options))))).rgb


def assert_color(rgb: npt.NDArray[np.uint8], color: tuple[int, int, int]) -> None:
    np.testing.assert_allclose(rgb, np.broadcast_to(color, rgb.shape), atol=6)


def declare_crop(path: Path, left: int, top: int, height: int = 48) -> None:
    """Remove these margins from both sides of frames that are 64 pixels wide."""
    path.write_bytes(with_clean_aperture(path.read_bytes(), 64 - 2 * left, 1, height - 2 * top, 1, 0, 1, 0, 1))


def test_each_pixel_keeps_its_color_sample() -> None:
    luma, chroma = np.full((4, 8), 100), [[10, 20, 30, 40, 50, 60, 70, 80]] * 2  # U and V have 2 lines of 4 samples
    frame = VideoFrame.from_ndarray(np.uint8([*luma, *chroma]), format="yuv420p")
    y, u, v = Cropper("a.mp4").crop(frame, Margins(1, 1, 3, 0)).to_ndarray()
    assert u.tolist() == v.tolist() == [[10, 20, 20, 30], [50, 60, 60, 70], [50, 60, 60, 70]]
    assert (y == 100).all()


@pytest.mark.parametrize("format", [*YUV_FORMATS, "bayer_rggb8"])
@pytest.mark.parametrize(("left", "top"), [(1, 0), (0, 1), (2, 2), (3, 3)])
def test_crop_and_box_keep_the_color(format: str, left: int, top: int) -> None:
    cropped = Cropper("a.mp4").crop(create_orange(format), Margins(left, top, 4, 4))
    assert_color(cropped.to_ndarray(format="rgb24"), ORANGE)
    boxed = format_for_clip(create_orange(format), box=Box(left, top, 32, 24))
    assert_color(boxed.to_ndarray(format="rgb24"), ORANGE)


def test_center_crop_keeps_the_bayer_pattern() -> None:
    assert_color(format_for_clip(create_orange("bayer_rggb8"), size=(62, 48)).to_ndarray(format="rgb24"), ORANGE)


@pytest.mark.parametrize("color_range", ["tv", "pc"])
@pytest.mark.parametrize("format", ["yuv420p", "yuv420p10le"])
def test_container_crop_keeps_the_matrix_and_range(tmp_path: Path, format: str, color_range: str) -> None:
    convert = f"scale=out_color_matrix=bt709:out_range={color_range},format={format}"
    tags = "-colorspace", "bt709", "-color_range", color_range
    ffmpeg(*ORANGE_SOURCE, "-vf", convert, *tags, "-crf", "1", path := tmp_path / "a.mp4")
    declare_crop(path, 1, 1)
    rgb = read_first_frame(path, container_crop=True, colours="tagged")
    assert rgb.shape == (46, 62, 3)
    assert_color(rgb, ORANGE)


@pytest.mark.parametrize("top", [1, 2, 4])
def test_each_field_keeps_its_color(tmp_path: Path, top: int) -> None:
    fields = *ORANGE_SOURCE, "-f", "lavfi", "-i", "color=blue:s=64x48:d=0.1"
    weave = "[0][1]vstack,il=l=i:c=i,setfield=tff"  # even lines are orange, and odd lines are blue
    ffmpeg(*fields, "-filter_complex", weave, "-flags", "+ilme+ildct", "-crf", "1", path := tmp_path / "a.mp4")
    declare_crop(path, 0, top, height=96)
    rgb = read_first_frame(path, container_crop=True)
    assert_color(rgb[top % 2 :: 2], ORANGE)
    assert_color(rgb[1 - top % 2 :: 2], BLUE)


def test_interlaced_frames_whose_fields_share_a_color_line(tmp_path: Path) -> None:
    ffmpeg(*ORANGE_SOURCE, "-vf", "crop=64:46,setfield=tff", "-c:v", "ffv1", path := tmp_path / "a.mkv")
    with open_source(path) as source:
        frame = next(iter(iter_samples(source, source.frame_track(ReadOptions()))))
        assert frame.decoded().pixels.interlaced_frame
        boxed = FrameFormatter(frame, box=Box(1, 2, 32, 24)).convert(frame)
    assert_color(boxed.to_ndarray(format="rgb24"), ORANGE)


@pytest.mark.parametrize(("left", "is_outdated"), [(1, True), (2, False)])
def test_rerun_finds_outputs_with_a_crop_off_the_grid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, left: int, is_outdated: bool
) -> None:
    ffmpeg(*ORANGE_SOURCE, "-pix_fmt", "yuv420p10le", path := tmp_path / "a.mp4")
    declare_crop(path, left, 0)
    with monkeypatch.context() as legacy:
        legacy.setitem(get_library_versions(), REVISION_KEY, "12")
        extract_all(path, "colour", tmp_path / "out", container_crop=True)
    if is_outdated:
        assert "ruined the colors" in extract_refused(path, "colour", tmp_path / "out", container_crop=True)
    (outcome,) = extract_all(path, "colour", tmp_path / "out", container_crop=True, overwrite=True)
    assert outcome.status == ("done" if is_outdated else "skipped")
