"""`per="video"`, and `extraction_total` for clips. A frame's level is its index."""

import re
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from plugins import colour
from support.media.media_files import write_audio, write_video
from support.running import extract_as_planned
from video_features import SettingsError, Video, extract, load_features, search
from video_features.cli.main import cli
from video_features.models import registry
from video_features.models.base import ClipModel
from video_features.settings import ClipSettings, setting
from video_features.weights import Weights

FRAMES = np.arange(120, dtype=np.uint8)[:, None, None, None].repeat(3, axis=3)  # 12 s at 10 fps


class Levels(ClipModel):
    """The level of each of a clip's four frames."""

    name = "levels"
    dimension = 4
    clip_length = 4
    weights = Weights(path=Path(__file__))

    class Settings(ClipSettings):
        extraction_fps: float | None = setting(1.0, "Frames per second.")

    def transform(self, frame: Any) -> Any:
        return frame[:1, :1, :1].astype(np.float32)

    def build_model(self, checkpoint: Path) -> Any:
        from torch import nn

        return nn.Flatten()


@pytest.fixture(autouse=True)
def families(installed_families: None, monkeypatch: pytest.MonkeyPatch) -> None:
    modules = {**registry._modules(), "levels": __name__}
    monkeypatch.setattr(registry, "_modules", lambda: modules)


def embed(feature: str, video: Any = FRAMES, **settings: Any) -> Any:
    return extract_as_planned(feature, video, **{"source_fps": 10, "runtime": "torch", **settings})


@pytest.mark.parametrize(
    ("feature", "video", "settings", "level", "times"),
    [
        ("colour", FRAMES, {}, 59.5, (0, 12)),
        ("colour", FRAMES[:53], {"fps": 1}, np.mean([4, 14, 24, 34, 44]), (0, 5.3)),
        ("colour", Video(FRAMES, 2, 4), {}, 29.5, (2, 4)),
        ("colour", Video(FRAMES, 10, 99), {}, 109.5, (10, 12)),
        ("levels", FRAMES, {}, np.mean([4, 44, 84]), (0, 12)),
    ],
)
def test_per_video_is_the_mean(feature: str, video: Any, settings: Any, level: float, times: Any) -> None:
    features = embed(feature, video, per="video", **settings)
    assert features.embeddings[:, 0] == pytest.approx([level])
    assert (*features.start_seconds, *features.end_seconds) == pytest.approx(times)


@pytest.mark.parametrize("settings", [{"fps": 0.5}, {"extraction_total": 1}])
@pytest.mark.parametrize(("start", "end", "expected"), [(0, 4, (0, 4)), (4, 8, (4, 8)), (8, 99, (8, 12))])
def test_per_video_covers_a_sparsely_sampled_range(
    settings: Any, start: int, end: int, expected: Any, tmp_path: Path
) -> None:
    frames = list(FRAMES.repeat(2, axis=1).repeat(2, axis=2))
    path = write_video(tmp_path / "a.avi", frames, fps=Fraction(10), codec="rawvideo", pix_fmt="bgr24")
    features = embed("colour", Video(path, start, end), per="video", source_fps=None, **settings)
    assert (*features.start_seconds, *features.end_seconds) == pytest.approx(expected)


def test_per_video_weights_uneven_steps_by_their_duration() -> None:
    frames = np.repeat(np.array([0, 200], np.uint8), [30, 10])[:, None, None, None] * np.ones((16, 16, 3), np.uint8)
    assert embed("colour", frames, per="video", min_change=0.1).embeddings[:, 0] == pytest.approx([50])


def test_per_video_keeps_unit_length(monkeypatch: pytest.MonkeyPatch) -> None:
    colour.change_stream(monkeypatch, is_normalized=True)
    mean = np.array([59.5, 59.5, 59.5, 1, 1])
    assert embed("colour", per="video").embeddings[0] == pytest.approx(mean / np.linalg.norm(mean))


def test_per_video_pools_audio(tmp_path: Path) -> None:
    audio = write_audio(tmp_path / "a.wav", np.repeat(np.array([0, 16384], np.int16), 8000)[:, None])
    pooled = embed("loudness", audio, per="video")
    assert pooled.embeddings[0] == pytest.approx(embed("loudness", audio).embeddings.mean(axis=0))
    assert (*pooled.start_seconds, *pooled.end_seconds) == (0, 1)


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("format", ["numpy", "pickle", "safetensors", "parquet", "lance", "hdf5", "webdataset"])
def test_pooled_clips_are_saved_resumed_and_searched(format: str, tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", [np.full((16, 16, 3), 100, np.uint8)] * 25)
    settings = {"per": "video", "extraction_total": 8, "format": format, "output": tmp_path / "out"}
    for status in ("done", "skipped"):
        assert [outcome.status for outcome in extract(video, "levels", runtime="torch", **settings)] == [status]
    assert load_features(tmp_path / "out").embeddings == pytest.approx(np.full((1, 4), 100), abs=2)
    assert [(hit.start_seconds, hit.end_seconds) for hit in search(tmp_path / "out", like="a.mp4")] == [(0, 1)]


def test_per_video_is_refused_with_shots() -> None:
    with pytest.raises(SettingsError, match='per="video" cannot be combined with segments="shots"'):
        embed("colour", per="video", segments="shots")


@pytest.mark.parametrize(
    ("video", "total", "clips"),
    [
        (FRAMES[:20], 4, [[2, 7, 12, 17]]),  # the middle of each quarter
        (FRAMES[:40], 8, [[2, 7, 12, 17], [22, 27, 32, 37]]),
        (FRAMES[:2], 4, [[0, 0, 1, 1]]),
        (Video(FRAMES, 2, 4), 4, [[22, 27, 32, 37]]),
    ],
)
def test_a_total_spreads_clips_over_the_video(video: Any, total: int, clips: Any) -> None:
    assert embed("levels", video, extraction_total=total).embeddings == pytest.approx(np.array(clips), abs=1)


def test_a_total_gives_each_segment_a_clip(tmp_path: Path) -> None:
    (table := tmp_path / "parts.csv").write_text("path,start_seconds,end_seconds\narray,0,0.4\narray,2,4\n")
    assert embed("levels", extraction_total=4, segments=table).embeddings.tolist() == [[0, 1, 2, 3], [22, 27, 32, 37]]


def test_a_shared_total_applies_only_to_the_per_frame_models() -> None:
    frames, clips = extract(FRAMES, "colour,levels", source_fps=10, extraction_total=2, runtime="torch")
    assert (len(frames.features), len(clips.features)) == (2, 3)
    assert clips.features.record["settings"]["extraction_total"] is None


def test_the_suggested_total_works_beside_a_per_frame_model(tmp_path: Path) -> None:
    video = write_video(tmp_path / "short.mp4", np.zeros((50, 16, 16, 3), np.uint8))  # 2 s
    command = ["extract", "colour,levels", str(video), "-o", str(tmp_path / "out")]
    failed = CliRunner().invoke(cli, command)
    assert failed.exit_code == 1
    (suggestion,) = set(re.findall(r"--\S*total \d+", failed.output))
    assert CliRunner().invoke(cli, [*command, *suggestion.split()]).exit_code == 0
    assert len(load_features(tmp_path / "out", feature="levels")) == 1
    assert len(load_features(tmp_path / "out", feature="colour")) == 50
