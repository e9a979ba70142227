"""An old output is outdated only if its input needs a correction. Reference commands say what they left uncorrected."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from torch import nn

from support.media.cut_files import H264
from support.media.damaged_files import erase_packets
from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.media_files import gray_frames, write_video
from support.media.recordings import tone
from support.media.square_scenes import write_moving_bar, write_shape_change
from support.running import check_line, extract_all, extract_refused
from support.warning_lists import get_warnings
from video_features.extraction import ImageTransform
from video_features.models import registry
from video_features.models.base import FrameModel
from video_features.settings import FrameSettings, setting
from video_features.weights import Weights

pytestmark = [needs_ffmpeg, pytest.mark.slow, pytest.mark.usefixtures("installed_families")]

SOURCE = "-f lavfi -i testsrc2=s=64x48:r=30:d=3"
TWO_TRACKS = f"{SOURCE} {tone(3, 300)} {tone(3, 900)} -map 0 -map 1 -map 2 {H264}"
Writer = Callable[[Path], object]


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def encode(arguments: str) -> Writer:
    return lambda path: ffmpeg(arguments, path)


# By name: the feature, and an input that needs the correction beside a similar one that does not.
PAIRS: dict[str, tuple[str, Writer, Writer]] = {
    "shape": ("colour", lambda path: write_shape_change(path, 192, 256), lambda path: write_shape_change(path, 256)),
    "fields": (
        "colour",
        lambda path: write_moving_bar(path, "-c:v huffyuv -field_order tt"),
        lambda path: write_moving_bar(path, "-c:v huffyuv -field_order progressive"),
    ),
    "primaries": (
        "colour",
        encode(f"{SOURCE} {H264} -color_primaries bt2020"),
        encode(f"{SOURCE} {H264} -color_primaries bt470bg"),
    ),
    "mono tracks": ("quality", encode(TWO_TRACKS), encode(f"{TWO_TRACKS} -metadata:s:a:1 language=deu -ac 2")),
    "variable rate": (
        "r21d",
        encode(f"{SOURCE} -vf select=lt(t\\,2)+not(mod(n\\,3)) -fps_mode vfr {H264}"),
        encode(f"{SOURCE} {H264}"),
    ),
    "narrow pixels": ("r21d", encode(f"{SOURCE} -vf setsar=1/2 {H264}"), encode(f"{SOURCE} -vf setsar=2 {H264}")),
}


def backdate(root: Path, revision: int = 13, **source: Any) -> None:
    for sidecar in root.glob("[!.]*/**/*.json"):
        metadata = json.loads(sidecar.read_text())
        metadata["versions"]["video_features_revision"] = str(revision)
        if revision < 14:
            for name in ("corrections", "variable_rate"):
                metadata["source"].pop(name, None)
        metadata["source"].update(source)
        sidecar.write_text(json.dumps(metadata))


@pytest.mark.parametrize("name", PAIRS)
def test_only_the_corrected_input_is_computed_again(name: str, small_r21d: Path) -> None:
    feature, *writers = PAIRS[name]
    videos = [Path("corrected.mkv"), Path("sound.mkv")]
    for write, path in zip(writers, videos, strict=True):
        write(path)
    settings = {"weights": str(small_r21d), "runtime": "torch"} if feature == "r21d" else {}
    assert [outcome.status for outcome in extract_all(videos, feature, **settings)] == ["done", "done"]
    backdate(Path("out"))
    assert "1 output, 'corrected', which has a defect: outdated" in extract_refused(videos, feature, **settings)
    outcomes = extract_all(videos, feature, overwrite=True, **settings)
    assert [outcome.status for outcome in outcomes] == ["done", "skipped"]


@pytest.mark.parametrize(("num_frames", "status"), [(30, "done"), (32, "skipped")])
def test_dropped_tail_is_done_unless_a_clip_is_added(num_frames: int, status: str, small_r21d: Path) -> None:
    ffmpeg(f"-f lavfi -i testsrc2=s=64x48:r=15 -frames:v {num_frames} {H264} a.mp4")
    settings = {"weights": str(small_r21d), "runtime": "torch"}
    extract_all("a.mp4", "r21d", tail="drop", **settings)
    assert [outcome.status for outcome in extract_all("a.mp4", "r21d", overwrite=True, **settings)] == [status]


def test_reference_command_names_what_extract_would_correct(small_r21d: Path, caplog: pytest.LogCaptureFixture) -> None:
    ffmpeg(SOURCE, H264, "plain.mp4")
    ffmpeg(SOURCE, H264, "-vf setsar=2 wide.mp4")
    ffmpeg(SOURCE, H264, "-vf setsar=2 -color_trc smpte2084 hdr.mp4")
    command = f"feature_type=r21d weights={small_r21d} device=cpu runtime=torch on_extraction=save_numpy"
    check_line(f"{command} video_paths=plain.mp4")
    assert not get_warnings(caplog)
    check_line(f"{command} video_paths=[wide.mp4,hdr.mp4]")
    (line,) = get_warnings(caplog)
    assert "2 videos were read as stored" in line
    assert line.endswith("would have corrected HDR (1), non-square pixels (2)")


def write_joined(path: Path, count: int) -> None:
    path.write_bytes(ffmpeg(SOURCE, "-f lavfi -i sine=d=4.3", H264, "-f mpegts -") * count)


def write_intact(path: Path) -> Path:
    ffmpeg(SOURCE, "-c:v wmv2 -q:v 2 -g 5", path)
    return path


LATER_PAIRS: dict[str, tuple[str, Writer, Writer]] = {
    "ts": ("loudness", lambda path: write_joined(path, 2), lambda path: write_joined(path, 1)),
    "wmv": ("colour", lambda path: erase_packets(write_intact(path), 20, 30), write_intact),
}


@pytest.mark.parametrize("suffix", LATER_PAIRS)
def test_only_holes_and_joined_parts_are_computed_again(suffix: str) -> None:
    feature, *writers = LATER_PAIRS[suffix]
    videos = [Path(f"corrected.{suffix}"), Path(f"sound.{suffix}")]
    for write, path in zip(writers, videos, strict=True):
        write(path)
    extract_all(videos, feature, salvage=True)
    backdate(Path("out"), revision=14)
    assert "1 output, 'corrected', which has a defect: outdated" in extract_refused(videos, feature)
    outcomes = extract_all(videos, feature, overwrite=True, salvage=True)
    assert [outcome.status for outcome in outcomes] == ["done", "skipped"]


def test_video_with_a_late_last_frame_is_computed_again(small_r21d: Path) -> None:
    ffmpeg(SOURCE, H264, "constant.mkv")
    ffmpeg(f"{SOURCE} -vf select=lt(t\\,2)+not(mod(n\\,3)) -fps_mode vfr {H264} variable.mkv")
    videos = ["constant.mkv", "variable.mkv"]
    settings = {"weights": str(small_r21d), "runtime": "torch"}
    extract_all(videos, "r21d", **settings)
    backdate(Path("out"), revision=14, variable_rate=True)
    outcomes = extract_all(videos, "r21d", overwrite=True, **settings)
    assert [outcome.status for outcome in outcomes] == ["done", "skipped"]


class Sized(FrameModel):
    name, dimension, weights = "sized", 3, Weights(path=Path(__file__))
    transform = ImageTransform(resize=(32,), crop=(32, 32))

    class Settings(FrameSettings):
        shorter_side: int | None = setting(None, "The model's own.")

    def build_model(self, checkpoint: Path) -> nn.Module:
        return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())


@pytest.mark.parametrize(("side", "status"), [(24, "done"), (None, "skipped")])
def test_own_shorter_side(monkeypatch: pytest.MonkeyPatch, side: int | None, status: str) -> None:
    monkeypatch.setattr(registry, "_modules", lambda: {"sized": __name__})
    video = write_video(Path("a.mp4"), gray_frames(3))
    extract_all(video, "sized", runtime="torch", shorter_side=side)
    backdate(Path("out"))
    (outcome,) = extract_all(video, "sized", runtime="torch", shorter_side=side, overwrite=True)
    assert outcome.status == status
