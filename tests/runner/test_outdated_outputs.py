"""Outputs that a correction changes are conflicts, and are the only ones that `overwrite` recomputes."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
from torch import nn

from plugins import colour
from support.media.media_files import write_video
from support.models.random_checkpoints import save_tokenizer
from support.models.tiny_hf_video import checkpoint
from support.running import extract_all, extract_refused
from support.warning_lists import assert_warnings
from video_features import SettingsError, compare, status
from video_features.extraction import ImageTransform, WithHead
from video_features.extraction.sampling import change_filter
from video_features.inputs.tables.precut import PrecutDetector, Verdict
from video_features.models import registry
from video_features.models.base import FrameModel
from video_features.models.i3d import I3D
from video_features.runner.corrections.known_fixes import list_missing_corrections
from video_features.settings import FrameSettings, ResizeSettings, setting
from video_features.weights import Weights

__all__ = ["checkpoint"]

pytestmark = pytest.mark.slow


class Wide(FrameModel):
    name, dimension, weights = "wide", 3, Weights(path=Path(__file__))
    transform = ImageTransform(resize=(32,), crop=(24, 36))

    class Settings(ResizeSettings, FrameSettings):
        pass

    def build_model(self, checkpoint: Path) -> nn.Module:
        return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())


@pytest.fixture
def videos(tmp_path: Path) -> list[Path]:
    """A still video, and one in which a thin line moves within a cell of `min_change`."""
    still = np.full((10, 48, 64, 3), 255, np.uint8)
    still[:, 16:24, 18] = 0
    edited = still.copy()
    edited[7:] = np.roll(still[7:], 3, axis=2)
    return [write_video(tmp_path / f"{name}.mp4", frames) for name, frames in (("still", still), ("edited", edited))]


def write_segments(videos: list[Path], bounds: list[list[str]]) -> str:
    rows = [f"{video},{segment}\n" for video, segments in zip(videos, bounds, strict=True) for segment in segments]
    table = videos[0].with_name("segments.csv")
    table.write_text("".join(["path,start_seconds,end_seconds\n", *rows]))
    return str(table)


def extract_beside(videos: list[Path], feature: str, **settings: Any) -> list[Any]:
    return extract_all(videos, feature, videos[0].parent / "out", runtime="torch", **settings)


def backdate(root: Path, *, computed_by: int = 1) -> None:
    """Make the outputs look as if an older revision had computed them. The first has no number."""
    for sidecar in root.glob("*/**/*.json"):
        if sidecar.is_relative_to(root / ".video_features"):
            continue
        metadata = json.loads(sidecar.read_text())
        del metadata["versions"]["video_features_revision"]
        if computed_by > 1:
            metadata["versions"]["video_features_revision"] = str(computed_by)
        sidecar.write_text(json.dumps(metadata))


def check_outdated(videos: list[Path], expected: list[bool], feature: str, revision: int = 1, **settings: Any) -> None:
    """Backdate the outputs to a revision, and run again."""
    backdate(videos[0].parent / "out", computed_by=revision)
    root = videos[0].parent / "out"
    if any(expected):
        assert "outdated" in extract_refused(videos, feature, root, runtime="torch", **settings)
    else:
        assert {outcome.status for outcome in extract_beside(videos, feature, **settings)} == {"skipped"}
    (report,) = status(root)
    assert (report.conflicting.total(), report.done) == (sum(expected), len(videos) - sum(expected))
    for recomputed in (expected, [False, False]):
        outcomes = extract_beside(videos, feature, overwrite=True, **settings)
        assert [outcome.status == "done" for outcome in outcomes] == recomputed
        assert not any(outcome.warnings for outcome in outcomes)


@pytest.mark.parametrize(
    ("settings", "is_outdated"), [({}, True), ({"crop_size": 32}, False), ({"crop_size": 33}, True)]
)
def test_crops(videos: list[Path], monkeypatch: pytest.MonkeyPatch, settings: Any, is_outdated: bool) -> None:
    monkeypatch.setattr(registry, "_modules", lambda: {"wide": __name__})
    extract_beside(videos, "wide", **settings)
    check_outdated(videos, [is_outdated] * 2, "wide", **settings)


class Sized(Wide):
    name = "sized"

    class Settings(FrameSettings):
        shorter_side: int | None = setting(None, "The model's own.")


@pytest.mark.parametrize(("side", "is_outdated"), [(24, True), (None, False)])
def test_own_shorter_side(videos: list[Path], monkeypatch: pytest.MonkeyPatch, side: Any, is_outdated: bool) -> None:
    monkeypatch.setattr(registry, "_modules", lambda: {"sized": __name__})
    extract_beside(videos, "sized", shorter_side=side)
    check_outdated(videos, [is_outdated] * 2, "sized", revision=13, shorter_side=side)


@pytest.mark.parametrize(
    ("name", "settings", "is_outdated"),
    [
        ("timesformer", {"stack_size": 4}, True),
        ("timesformer", {}, False),
        ("vjepa2", {"stack_size": 4}, False),
        ("vjepa2", {"crop_size": 48}, True),
        ("videoprism", {"stack_size": 1}, True),
        ("videoprism", {}, False),
        ("videoprism", {"show_pred": True, "pred_texts": ["a dog", "rain"]}, True),
    ],
)
def test_clip_lengths_and_prompts(
    videos: list[Path], checkpoint: Callable[[str], Path], name: str, settings: Any, is_outdated: bool
) -> None:
    save_tokenizer(checkpoint(name))
    settings = {"model": str(checkpoint(name)), "fps": 25, **settings}
    extract_beside(videos, "hf_video", **settings)
    check_outdated(videos, [is_outdated] * 2, "hf_video", revision=8, **settings)


def test_tencrop_without_its_last_clip(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    model = WithHead(nn.Sequential(nn.AdaptiveAvgPool3d(1), nn.Flatten(), nn.Linear(3, 2048)), head=None)
    monkeypatch.setattr(registry.family("i3d_resnet50"), "build_model", lambda self, path: model)
    videos = [write_video(tmp_path / f"{count}.mp4", np.zeros((count, 48, 64, 3), np.uint8)) for count in (16, 17)]
    settings = {"recipe": "ucfcrime-i3d-tencrop", "weights": __file__}
    extract_beside(videos, "i3d_resnet50", tail="drop", **settings)
    backdate(tmp_path / "out", computed_by=3)
    assert "'17', which has a defect: outdated" in extract_refused(videos, "i3d_resnet50", tmp_path / "out", **settings)
    assert [
        len(outcome.features) for outcome in extract_beside(videos, "i3d_resnet50", overwrite=True, **settings)
    ] == [1, 2]


def test_window_that_was_taken_for_a_clip(videos: list[Path], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "_modules", lambda: {"wide": __name__})
    table = write_segments(videos, [["0,0.2", "0.2,0.3"], ["0,0.2", "0.2,1"]])
    with mock.patch.object(PrecutDetector, "judge", return_value=Verdict.CUT):
        extract_beside(videos, "wide", segments=table)
    check_outdated(videos, [False, True], "wide", revision=4, segments=table)


@pytest.mark.parametrize(
    ("settings", "is_outdated"),
    [
        ({"show_pred": True, "per": "video"}, True),
        ({"show_pred": True, "steps": 2}, True),
        ({"show_pred": True}, False),
        ({"per": "video"}, False),
    ],
)
def test_predictions_of_the_middle_frame(
    videos: list[Path], monkeypatch: pytest.MonkeyPatch, settings: Any, is_outdated: bool
) -> None:
    model = WithHead(nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten()), nn.Identity())
    monkeypatch.setattr(registry, "_modules", lambda: {"wide": __name__})
    monkeypatch.setattr(Wide, "build_model", lambda self, checkpoint: model)
    monkeypatch.setattr(Wide, "get_labels", lambda self: ["red", "green", "blue"])
    extract_beside(videos, "wide", **settings)
    check_outdated(videos, [is_outdated] * 2, "wide", revision=5, **settings)


def test_pwc(videos: list[Path], synthetic_checkpoint: Callable[[str, str], Path]) -> None:
    settings = {"weights": synthetic_checkpoint("pwc", "pwc"), "extraction_total": 2}
    extract_beside(videos, "pwc", **settings)
    check_outdated(videos, [True, True], "pwc", revision=2, **settings)


def test_compare_reports_legacy_pwc(videos: list[Path], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry, "_modules", lambda: {"wide": __name__})
    extract_beside(videos, "wide")
    root = videos[0].parent / "out"
    for sidecar in (root / "wide").rglob("*.json"):  # list PWC-Net among the weights, as I3D's flow stream does
        metadata = json.loads(sidecar.read_text())
        metadata["weights"]["pwc"] = metadata["weights"]["wide"]
        sidecar.write_text(json.dumps(metadata))
    warnings = compare(root, root).warnings
    assert_warnings(warnings, "biased upward", "correlated", "the same 2 videos", "no real-vs-real baseline")
    backdate(root, computed_by=2)
    with pytest.raises(SettingsError, match="outdated flow features"):
        compare(root, root)
    assert "outdated flow features" in str(compare(root, root, force=True).warnings)


@pytest.mark.parametrize(
    ("settings", "is_outdated"),
    [
        ({"flow_type": "pwc"}, True),
        ({"flow_type": "pwc", "streams": "rgb"}, False),
        ({"flow_type": "pwc", "preprocessing": "ffmpeg"}, False),  # BMT's recipe has always aligned corners
        ({"flow_type": "raft"}, False),
    ],
)
def test_i3d_with_pwc(settings: Any, is_outdated: bool) -> None:
    extractor = I3D.build(I3D.Settings(**settings), predict=False)
    metadata = {"weights": {"rgb": {}}, "versions": {"video_features_revision": "2"}}
    corrections = list_missing_corrections(extractor, metadata)
    assert any(one.revision < 14 for one in corrections) == is_outdated  # the later ones depend on the video


@pytest.mark.parametrize("dtype", ["float32", "float16", "int8"])
def test_pooled_unit_vectors(videos: list[Path], monkeypatch: pytest.MonkeyPatch, dtype: str) -> None:
    def find_line(rgb: Any) -> Any:
        return np.eye(5, dtype=np.float32)[int(rgb[20, :, 0].argmin()) % 5]

    settings = {"segments": write_segments(videos, [["0,0.4"]] * 2), "per": "shot", "dtype": dtype}
    colour.change_stream(monkeypatch, preprocess=find_line)
    extract_beside(videos, "colour", **settings)
    colour.change_stream(monkeypatch, is_normalized=True)
    check_outdated(videos, [False, True], "colour", **settings)
    pooled = extract_beside(videos, "colour", **settings)[1].features.embeddings
    assert np.sort(pooled[0])[-2:] == pytest.approx(np.array([3, 7]) / np.hypot(3, 7), abs=0.01)


@pytest.mark.parametrize(
    ("settings", "segments", "is_outdated"),
    [
        ({}, [], True),
        ({"fps": 12.5}, [], True),
        ({"keyframes": True, "max_gap_seconds": 0.1}, [], True),
        ({"min_change": 0.2}, [], False),
        ({"per": "shot"}, ["0,0.2", "0.2,0.4"], True),
        ({}, ["0,0.28", "0.28,0.4"], False),  # the edit starts a segment
    ],
)
def test_min_change(
    videos: list[Path], monkeypatch: pytest.MonkeyPatch, settings: Any, segments: list[str], is_outdated: bool
) -> None:
    colour.change_stream(monkeypatch)
    settings = {
        "min_change": 0.04,
        "segments": write_segments(videos, [segments] * 2) if segments else None,
        **settings,
    }
    with monkeypatch.context() as legacy:
        legacy.setattr(change_filter, "PIXEL_WEIGHT", 0)
        extract_beside(videos, "colour", **settings)
    check_outdated(videos, [False, is_outdated], "colour", **settings)


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("is_scrambled", [False, True])
def test_token_grids_are_compared_with_recomputed_ones(videos: list[Path], is_scrambled: bool) -> None:
    write_video(videos[1], np.random.default_rng(0).integers(0, 256, (10, 64, 48, 3), np.uint8))
    model: Any = nn.Sequential(nn.Conv2d(3, 4, 8, 8))
    settings: Any = {"modules": "0", "pool": "tokens", "token_grid": 3}
    extract_beside(videos, model, **settings)
    if is_scrambled:
        (file,) = videos[0].parent.glob("out/**/edited_0.npy")
        np.save(file, np.load(file).swapaxes(1, 2))
    check_outdated(videos, [False, is_scrambled], model, revision=4, **settings)
