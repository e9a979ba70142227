"""Files from phones and cameras keep their length, and nothing in them is left out silently."""

import struct
from pathlib import Path

import numpy as np
import PIL.Image
import pytest

from support.media.cut_files import H264, cut_one, probe, write_numbered
from support.media.device_files import BAYER_GBRG, lengthen_last_sample, trim_with_edit_list, write_cine
from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import gray_frames, write_video
from support.warning_lists import assert_warnings, get_warnings
from video_features import MediaError, SegmentRow, cut, extract, load, open_video
from video_features.media import open_source

pytestmark = pytest.mark.usefixtures("installed_families")


def write_screen_recording(path: Path, options: str) -> Path:
    """Ten frames at 10 fps. The last stays on screen until 20 s, when ten more follow."""
    return write_numbered(path, 20, 10, f"-vf setpts=PTS+gte(N\\,10)*19/TB -vsync passthrough {options}")


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("options", [f"{H264} -bf 0", f"{H264} -bf 2 -force_key_frames 20", "-c:v mjpeg"])
def test_the_last_frame_ends_with_the_edit_list(options: str, tmp_path: Path) -> None:
    video = trim_with_edit_list(write_screen_recording(tmp_path / "a.mov", options), 3)
    assert float(probe(video)["streams"][0]["duration"]) == 3
    with open_video(video) as reader:
        assert (len(reader), reader.duration_seconds) == (10, 3)
    assert load("colour").extract(video).end_seconds[-1] == 3
    assert len(load("colour", fps=2).extract(video).embeddings) == 6
    for copy in (False, True):
        clip = cut_one(video, tmp_path / f"clips-{copy}", copy=copy)
        assert float(probe(clip)["format"]["duration"]) == pytest.approx(3)


@pytest.mark.parametrize("b_frames", [0, 2])
def test_a_live_photo_ends_with_its_edit_list(b_frames: int, tmp_path: Path) -> None:
    """No sample is hidden, but the last lasts 0.9 s instead of 0.1 s."""
    video = write_numbered(tmp_path / "a.mov", 12, 10, f"{H264} -bf {b_frames} -video_track_timescale 600")
    lengthen_last_sample(video, 480)
    assert float(probe(video)["format"]["duration"]) == 1.2
    assert load("colour", fps=2).extract(video).start_seconds.tolist() == [0, 0.5]
    with open_video(video) as reader:
        assert reader.duration_seconds == 1.2


def test_copy_of_a_range_on_the_last_frame(tmp_path: Path) -> None:
    video = trim_with_edit_list(write_screen_recording(tmp_path / "a.mov", f"{H264} -bf 0"), 3)
    (clip,) = cut([SegmentRow(str(video), 2.5)], output=tmp_path / "clips", copy=True)
    assert (clip.status, clip.end_seconds) == ("done", 3)


def test_folder_of_cine_files_names_a_pattern_that_works(tmp_path: Path) -> None:
    (tmp_path / "a.cine").touch()
    (outcome,) = extract(tmp_path, "colour")
    assert 'pattern="**/*.cine"' in outcome.reason
    assert [Path(outcome.location).name for outcome in extract(tmp_path, "colour", pattern="**/*.cine")] == ["a.cine"]


def test_an_edit_list_that_ends_within_an_ordinary_frame_changes_nothing(tmp_path: Path) -> None:
    video = trim_with_edit_list(write_numbered(tmp_path / "a.mp4", 10, 10, f"{H264} -bf 0"), 0.91)
    assert load("colour").extract(video).end_seconds[-1] == 1


@pytest.mark.parametrize("suffix", [".jpg", ".heic"])
def test_the_video_of_a_motion_photo_is_reported(suffix: str, tmp_path: Path) -> None:
    photo, image = tmp_path / f"a{suffix}", PIL.Image.new("RGB", (64, 64), "red")
    write_video(tmp_path / "a.mp4", gray_frames(5))
    video = (tmp_path / "a.mp4").read_bytes()
    if suffix == ".heic":
        pytest.importorskip("pillow_heif").from_pillow(image).save(photo)
        box_header = struct.pack(">I4s", 8 + len(video), b"mpvd")
    else:
        image.save(photo)
        box_header = b""
    assert_warnings(load("colour").extract(photo).warnings)

    before_video = photo.read_bytes() + box_header
    photo.write_bytes(before_video + video)
    features = load("colour").extract(photo)
    assert len(features.embeddings) == 1
    assert_warnings(features.warnings, f"tail -c +{len(before_video) + 1} ")


@pytest.mark.parametrize("suffix", [".mp4", ".mkv"])
def test_the_warning_about_streams_gives_their_frame_counts(
    suffix: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    inputs = "-f lavfi -i testsrc=s=64x48:r=10:d=1.5 -f lavfi -i testsrc=s=128x96:r=2:d=1"
    ffmpeg(inputs, f"-map 0 -map 1 {H264} -disposition:v:0 0 -disposition:v:1 default", tmp_path / f"a{suffix}")
    with open_source(tmp_path / f"a{suffix}") as source:
        assert source.video.describe().stream == 1
    assert_warnings(get_warnings(caplog), "1 (h264, 128×96, 2 frames) of 2, not 0 (h264, 64×48, 15 frames)")


@pytest.mark.parametrize(("bits", "value", "expected"), [(12, 4095, 255), (12, 2048, 128), (10, 256, 64)])
def test_bit_depth_scales_bayer_video(bits: int, value: int, expected: int, tmp_path: Path) -> None:
    video = write_cine(tmp_path / "a.cine", np.full((3, 16, 32), value), 500, BAYER_GBRG)
    with open_video(video, bit_depth=bits) as reader:
        assert np.unique(reader.get_frames_at([0, 2])).tolist() == [expected]
    with pytest.raises(MediaError, match="bit_depth"):
        load("colour").extract(video)
