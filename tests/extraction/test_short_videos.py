"""A built-in clip model gives a video that is shorter than a clip one embedding, filled as in its training."""

import json
from fractions import Fraction
from pathlib import Path
from typing import Any, Literal

import numpy as np
import pytest
from torch import nn

from support.media.media_files import write_video
from support.media.numbered_frames import numbered
from support.models import transparent_models
from support.running import extract_all, extract_as_planned, extract_refused
from support.warning_lists import assert_warnings, get_warnings
from video_features import MediaError, Video, load, load_features, stack_features
from video_features.extraction import TimeSteps, WithHead
from video_features.models import registry
from video_features.runner.request import Request
from video_features.settings import ClipSettings
from video_features.settings.visual_settings import auto_tail_setting

FPS = 10


class Padded(transparent_models.Clips):
    name = "padded"

    class Settings(ClipSettings):
        tail: Literal["auto", "drop", "pad"] = auto_tail_setting()


class Looped(Padded):
    name = "looped"
    loops_short_videos = True


class LoopedPairs(Looped, transparent_models.Pairs):
    name = "looped_pairs"


class LoopedSteps(Looped):
    """One time step per frame."""

    name = "looped_steps"

    def get_stream_fields(self) -> Any:
        steps = {
            "steps": TimeSteps(frames=1),
            "embedding_shape": (1,),
            "postprocess": lambda clips, _: clips[..., None],
        }
        return {**super().get_stream_fields(), **steps}


@pytest.fixture(autouse=True)
def families(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    transparent_models.register(monkeypatch, Padded, Looped, LoopedPairs)


def write_numbered(name: str, count: int) -> Path:
    return write_video(Path(name), numbered(count), fps=Fraction(FPS), codec="ffv1", pix_fmt="bgr0")


@pytest.mark.parametrize(
    ("feature", "count", "settings", "clip", "padding"),
    [
        ("padded", 3, {}, [0, 1, 2, 2], 1),
        ("padded", 2, {"step_size": 9}, [0, 1, 1, 1], 2),
        ("looped", 3, {}, [0, 1, 2, 0], 1),
        ("looped", 2, {"step_size": 1}, [0, 1, 0, 1], 2),
        ("looped", 2, {"step_size": 9}, [0, 1, 0, 1], 2),
        ("looped", 1, {}, [0, 0, 0, 0], 3),
        ("looped", 1, {"fps": 1}, [0, 0, 0, 0], 3),  # shorter than half the sampling interval
        ("looped", 3, {"tail": "pad"}, [0, 1, 2, 2], 1),
        ("looped_pairs", 3, {}, [1, 1002, 2000, 1], 2),
        ("looped_pairs", 1, {}, [0, 0, 0, 0], 4),
        ("looped", 4, {}, [0, 1, 2, 3], None),
        ("looped", 3, {"first_clip": True}, [0, 1, 2, 0], 1),
        ("looped_pairs", 3, {"first_clip": True}, [1, 1002, 2000, 1], 2),
    ],
)
def test_short_video_fills_one_clip(feature, count, settings, clip, padding) -> None:
    features = extract_as_planned(feature, write_numbered("a.mkv", count), device="cpu", **settings)
    assert features.embeddings.tolist() == [clip]
    assert [*features.start_seconds, *features.end_seconds] == pytest.approx([0, count / FPS])
    assert features.padded_frames == (None if padding is None else [padding])


def test_live_source_is_filled_too() -> None:
    (part,) = load("looped", device="cpu").iter_extract(iter(numbered(3)), source_fps=FPS)
    assert (part.embeddings.tolist(), part.padded_frames) == ([[0, 1, 2, 0]], [1])


def test_repeats_give_no_time_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    transparent_models.register(monkeypatch, LoopedSteps)
    features = extract_as_planned("looped_steps", write_numbered("a.mkv", 3), device="cpu")
    assert features.embeddings.tolist() == [[0], [1], [2]]
    assert features.end_seconds == pytest.approx([0.1, 0.2, 0.3])


@pytest.mark.parametrize("settings", [{"tail": "drop"}, {"tail": "drop", "first_clip": True}])
def test_short_video_can_still_be_refused(settings: dict[str, Any]) -> None:
    with pytest.raises(MediaError, match="too short for looped: 3 frames"):
        load("looped", device="cpu", **settings).extract(write_numbered("a.mkv", 3))


@pytest.mark.parametrize(
    ("feature", "settings", "fill"),
    [
        ("i3d", {}, "cycle"),  # Carreira and Zisserman, "Implementation Details"
        ("s3d", {}, "cycle"),
        ("i3d_resnet50", {}, "cycle"),  # `i % sampledFrames.size()` in video-nonlocal-net
        ("slowfast", {}, "pad"),  # `torch.clamp(index, …)` in PySlowFast
        ("videomae_v2", {}, "pad"),  # `np.clip(index, …)` in VideoMAEv2
        ("r21d", {}, "pad"),  # its authors skip such videos, as do Synchformer's
        ("synchformer", {}, "pad"),
        ("i3d", {"recipe": "thumos14-i3d"}, "drop"),
        ("i3d", {"recipe": "fvd"}, "drop"),
        ("videomae_v2", {"recipe": "fvd-videomae"}, "drop"),
        ("i3d", {"first_clip": True, "streams": "rgb"}, "cycle"),
    ],
)
def test_fill_of_built_in_models(feature: str, settings: dict[str, Any], fill: str) -> None:
    (extractor,) = Request.from_settings([feature], settings).build_extractors()
    assert {stream.window.short for stream in extractor.streams} == {fill}


class PixelMeans(nn.Module):
    """The mean of each frame or flow field of a clip, repeated to I3D's width."""

    def forward(self, clips: Any) -> Any:
        return clips.mean((1, 3, 4)).repeat(1, 1024)[:, :1024]


@pytest.mark.parametrize(("count", "padding"), [(4, [7]), (10, None)])
def test_i3d_gets_the_looped_video(count: int, padding: list[int] | None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry.family("i3d"), "build_model", lambda *given: WithHead(PixelMeans(), head=None))
    extractor = load("i3d", streams="rgb", stack_size=10, weights=__file__, device="cpu")
    frames = np.stack(numbered(count))
    features = extractor.extract(frames, source_fps=25)
    looped = extractor.extract(np.concatenate([frames] * 3)[:11], source_fps=25)
    assert np.array_equal(features.embeddings, looped.embeddings)
    assert (features.end_seconds, features.padded_frames) == ([count / 25], padding)


@pytest.mark.parametrize("format", ["npy", "parquet", "webdataset"])
def test_run_counts_short_videos_and_rows_in_one_line(format: str, caplog: pytest.LogCaptureFixture) -> None:
    videos = [write_numbered("short.mkv", 3), write_numbered("long.mkv", 8), Video("long.mkv", 0.5, 0.7, "row")]
    extract_all(videos, "looped", format=format)
    assert_warnings(get_warnings(caplog), "frames are repeated: 2 videos for looped")
    saved = {name: load_features("out", video=name) for name in ("short", "long", "row")}
    assert [features.padded_frames for features in saved.values()] == [[1], None, [2]]
    assert saved["row"].embeddings.tolist() == [[5, 6, 5, 6]]
    assert {outcome.status for outcome in extract_all(videos, "looped", format=format)} == {"skipped"}
    assert len(get_warnings(caplog)) == 1


def test_short_segment_is_filled() -> None:
    Path("t.csv").write_text("path,start,end\na.mkv,0,0.4\na.mkv,0.5,0.8\n")
    features = extract_as_planned("looped", write_numbered("a.mkv", 8), segments="t.csv", device="cpu")
    assert features.embeddings.tolist() == [[0, 1, 2, 3], [5, 6, 7, 5]]
    assert (features.padded_frames.tolist(), features.warnings) == ([0, 1], ())


@pytest.fixture
def r21d(small_r21d: Path) -> dict[str, Any]:
    return {"weights": small_r21d, "resize": 16, "crop_size": 16, "stack_size": 4}


def test_filled_video_is_no_output_of_tail_drop(r21d: dict[str, Any]) -> None:
    for name, count in [("short", 3), ("full", 4)]:
        extract_all(write_numbered(f"{name}.mkv", count), "r21d", name, **r21d)
    assert "tail" in extract_refused("short.mkv", "r21d", "short", tail="drop", **r21d)
    assert extract_all("full.mkv", "r21d", "full", tail="drop", **r21d)[0].status == "skipped"


def test_first_clips_that_were_saved_with_tail_drop_are_continued(r21d: dict[str, Any]) -> None:
    """0.17.0 recorded `tail="drop"` with `first_clip`. Without it, 7 frames would gain a second clip."""
    videos = [write_numbered("long.mkv", 7), write_numbered("short.mkv", 3), write_numbered("new.mkv", 6)]
    extract_all(videos[0], "r21d", first_clip=True, tail="drop", **r21d)
    outcomes = extract_all(videos, "r21d", first_clip=True, **r21d)
    assert [(one.status, len(one.features)) for one in outcomes] == [("skipped", 1), ("done", 1), ("done", 1)]
    assert len(stack_features("out").embeddings) == 3


@pytest.mark.parametrize("saved_by", ["tail=drop", "0.17.0"])
@pytest.mark.parametrize("end", [0.7, 0.8], ids=["short", "full"])
def test_folder_without_the_short_segments_is_not_continued(saved_by: str, end: float, r21d: dict[str, Any]) -> None:
    Path("t.csv").write_text(f"path,start,end\na.mkv,0,0.8\na.mkv,0.4,{end}\n")
    extract_all(write_numbered("a.mkv", 8), "r21d", segments="t.csv", tail="drop", **r21d)
    if saved_by == "0.17.0":  # its "auto" dropped short segments
        (sidecar,) = Path("out").rglob("a_r21d.json")
        record = json.loads(sidecar.read_text())
        record["settings"]["tail"] = "auto"
        record["versions"]["video_features_revision"] = 14
        sidecar.write_text(json.dumps(record))
    if end == 0.7:
        extract_refused("a.mkv", "r21d", segments="t.csv", **r21d)
    (outcome,) = extract_all("a.mkv", "r21d", segments="t.csv", overwrite=True, **r21d)
    assert (outcome.status, len(outcome.features)) == ("done" if end == 0.7 else "skipped", 3)
