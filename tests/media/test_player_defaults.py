"""By default, frames are those of a player. `decodes_differently` detects the videos for which that matters."""

from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import pytest
from PIL import Image

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from video_features import SegmentRow, cut, load, open_video
from video_features.media import ReadOptions, open_source
from video_features.media.decoding_differences import decodes_differently
from video_features.media.seeking.range_readers import read_frame_at
from video_features.settings import VideoModelSettings

pytestmark = [needs_ffmpeg, pytest.mark.usefixtures("installed_families")]

Array = npt.NDArray[Any]
SOURCE = "-f lavfi -i testsrc2=s=96x64:r=25:d=2"
H264 = "-c:v libx264 -preset veryfast -crf 10 -g 10"
TOP_FIRST = "-flags +ildct+ilme -top 1"
ROUNDING = 3  # between FFmpeg's versions, of 255


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(name: str, arguments: str = "") -> str:
    ffmpeg(SOURCE, H264, arguments, name)
    return name


def join(name: str, *arguments: str) -> str:
    """Concatenate clips that were encoded with different arguments."""
    parts = [write(f"{index}.ts", one) for index, one in enumerate(arguments)]
    Path("parts.txt").write_text("".join(f"file {part}\n" for part in parts))
    ffmpeg("-f concat -i parts.txt -c copy", name)
    return name


def read(path: str, **settings: Any) -> Array:
    with open_video(path, **settings) as video:
        return np.stack(list(video))


def check_against_ffmpeg(found: Array, path: str, filters: str = "null") -> None:
    raw = ffmpeg(f"-i {path} -vf {filters} -fps_mode passthrough -f rawvideo -pix_fmt rgb24 -")
    assert np.abs(found - np.frombuffer(raw, np.uint8).reshape(found.shape).astype(int)).max() <= ROUNDING


@pytest.mark.parametrize("pixel_format", ["yuv420p", "yuv420p10le", "yuv444p"])
def test_untagged_video_keeps_its_bytes(pixel_format: str) -> None:
    path = write("a.mp4", f"-pix_fmt {pixel_format}")
    with av.open(path) as container:
        expected = [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)]
    np.testing.assert_array_equal(read(path), expected)


def test_tagged_matrix_is_used() -> None:
    path = write("a.mp4", "-colorspace bt709")
    check_against_ffmpeg(read(path), path)
    check_against_ffmpeg(read(path, as_stored=True), path)
    check_against_ffmpeg(read(path, colors="bt601"), path, "scale=in_color_matrix=bt601")


@pytest.mark.parametrize(
    ("aspect", "settings", "width"),
    [
        ("4/3", {}, 128),
        ("8/9", {}, 85),
        ("26/25", {}, 99),
        ("51/50", {}, 96),
        ("51/50", {"square_pixels": True}, 97),
        ("4/3", {"square_pixels": False}, 96),
        ("4/3", {"as_stored": True}, 96),
        ("4/3", {"as_stored": True, "square_pixels": True}, 128),
    ],
    ids=str,
)
def test_pixels_are_squared_beyond_three_percent(aspect: str, settings: dict[str, Any], width: int) -> None:
    assert read(write("a.mp4", f"-vf setsar={aspect} -t 0.1"), **settings).shape[1:] == (64, width, 3)


def test_pixel_shape_that_changes_with_the_frame_size() -> None:
    with open_video(join("a.ts", "-vf scale=72:64,setsar=4/3", "")) as video:
        assert {frame.shape for frame in video} == {(64, 96, 3)}


@pytest.mark.parametrize("name", ["a.mp4", "a.ts"])
def test_only_flagged_frames_are_deinterlaced(name: str) -> None:
    path = join(name, "", TOP_FIRST, "")
    frames = read(path)
    check_against_ffmpeg(frames, path, "yadif=deint=interlaced")
    is_changed = (frames != read(path, deinterlace=False)).any(axis=(1, 2, 3))
    assert is_changed.tolist() == [False] * 50 + [True] * 50 + [False] * 50
    for indices in ([3, 45], [45, 50, 60, 99, 100, 140], [70], [120]):  # 50, 60 and 70 are keyframes
        with open_video(path) as video:
            np.testing.assert_array_equal(video.get_frames_at(indices), frames[indices])
    np.testing.assert_array_equal(read(path, start_seconds=2.4, end_seconds=2.8), frames[60:70])


@pytest.mark.parametrize("settings", [{"fps": 2}, {"keyframes": True}], ids=str)
def test_sparse_samples_of_interlaced_video(settings: dict[str, Any]) -> None:
    path = write("a.mp4", TOP_FIRST)
    features = load("colour", device="cpu", **settings).extract(path)
    means = read(path).mean(axis=(1, 2))
    assert not features.warnings and features.end_seconds[-1] > 1.5
    assert np.abs(features.values["colour"][:, None, :3] - means).max(axis=2).min(axis=1).max() < 1e-3


def test_interlaced_png_has_no_fields() -> None:
    ffmpeg(SOURCE, "-frames:v 1 -flags +ildct a.png")
    assert Image.open("a.png").info["interlace"]
    np.testing.assert_array_equal(read("a.png")[0], Image.open("a.png"))


STEREO = {
    "side.mkv": ("-metadata:s:v stereo_mode=left_right", "48:64:0:0"),
    "swapped.mkv": ("-metadata:s:v stereo_mode=right_left", "48:64:48:0"),
    "stacked.mkv": ("-metadata:s:v stereo_mode=top_bottom", "96:32:0:0"),
    "swapped_stack.mkv": ("-metadata:s:v stereo_mode=bottom_top", "96:32:0:32"),
    "in_bitstream.mp4": ("-x264-params frame-packing=3", "48:64:0:0"),
    "mono.mkv": ("-metadata:s:v stereo_mode=mono", "96:64:0:0"),
}


@pytest.mark.parametrize("name", STEREO)
def test_stereo_video_gives_its_left_view(name: str) -> None:
    arguments, crop = STEREO[name]
    frames = read(write(name, arguments))
    check_against_ffmpeg(frames, name, f"crop={crop}")
    with open_video(name) as video:
        np.testing.assert_array_equal(video.get_frames_at([45]), frames[[45]])
    np.testing.assert_array_equal(read_frame_at(name, 1.5), frames[37])
    check_against_ffmpeg(read(name, as_stored=True), name)


@pytest.mark.parametrize(
    ("name", "arguments"), [("a.mp4", "-vf setsar=2"), ("a.mkv", "-metadata:s:v stereo_mode=bottom_top")]
)
def test_box_of_cut_has_the_coordinates_of_extract(name: str, arguments: str) -> None:
    box = [40, 4, 48, 24]
    expected = read(write(name, arguments), box=box)
    (clip,) = cut([SegmentRow(name, 0, 2)], output="clips", box=box, crf=0)
    assert np.abs(read(str(clip.file)).astype(int) - expected).mean() < 2


def differs(path: str, media_type: str = "video") -> bool:
    old = ReadOptions.from_settings(VideoModelSettings(as_stored=True, colours="bt601"))
    with open_source(path, fps=25 if Path(path).is_dir() else None) as source:
        return decodes_differently(source, old, ReadOptions.from_settings(VideoModelSettings()), [media_type])


@pytest.mark.parametrize(
    ("name", "arguments", "expected"),
    [
        ("a.mp4", "", False),
        ("a.mp4", "-pix_fmt yuv420p10le", False),
        ("a.mp4", "-colorspace smpte170m", False),
        ("a.mp4", "-vf setsar=51/50", False),
        ("a.mp4", "-vf fade=in:10:10 -colorspace bt709", True),  # it begins with black
        ("a.mp4", "-vf fade=in:10:10 -color_trc arib-std-b67", True),
        ("a.mp4", "-vf setsar=4/3", True),
        ("a.mp4", TOP_FIRST, True),
        ("a.mp4", "-colorspace ycgco", True),
        ("a.mp4", "-x264-params frame-packing=3", True),
        ("a.mkv", "-c:v ffv1 -pix_fmt yuva420p", False),
        ("a.mkv", "-c:v ffv1 -vf format=yuva420p,fade=out:45:10:alpha=1", True),  # it is opaque until near its end
        ("a.mjpeg", "-c:v mjpeg", True),
    ],
)
def test_video_that_the_defaults_change(name: str, arguments: str, expected: bool) -> None:
    assert differs(write(name, arguments)) == expected


def test_video_that_is_interlaced_only_later() -> None:
    assert differs(join("a.mp4", "", TOP_FIRST, ""))


@pytest.mark.parametrize("last_alpha", [255, 100])
def test_folder_that_the_defaults_change(last_alpha: int) -> None:
    Path("frames").mkdir()
    for index, alpha in enumerate([255, 255, last_alpha]):
        Image.new("RGBA", (8, 8), (200, 0, 0, alpha)).save(f"frames/{index}.png")
    assert differs("frames") == (last_alpha < 255)


TONE = "sin(2000*t)/2"


@pytest.mark.parametrize(
    ("channels", "expected"),
    [
        (TONE, False),
        (f"{TONE}|0", False),
        (f"{TONE}|{TONE}*sgn(2-t)", True),  # inverted from 2 s on
        (f"0|0|{TONE}|0|0|0", True),
    ],
)
def test_audio_that_the_defaults_change(channels: str, expected: bool) -> None:
    ffmpeg(f"-f lavfi -i aevalsrc={channels}:d=3:s=8000 a.wav")
    assert differs("a.wav", "audio") == expected
    assert not differs("a.wav", "video")
