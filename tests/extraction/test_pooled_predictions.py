"""The predictions of a time step that pools several inputs. Expected values follow from the inputs, with PyTorch."""

import wave
import weakref
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import nn

from support.models import transparent_models
from support.models.transparent_models import Transparent
from video_features import Features, MediaError, load
from video_features.extraction import WithHead
from video_features.extraction.predictions.class_scores import ClassScores
from video_features.extraction.predictions.zero_shot import ZeroShotHead, ZeroShotPrompts
from video_features.models.base import AudioModel, ClipModel, FrameModel

LABELS = list("abcdefgh")
LOGITS = np.random.default_rng(0).integers(0, 8, (12, len(LABELS)))  # one row per frame


class Classifier(Transparent):
    dimension = len(LABELS)

    def build_model(self, checkpoint: Path) -> nn.Module:
        return WithHead(nn.Flatten(), nn.Identity())

    def get_labels(self) -> list[str]:
        return LABELS


class FrameLogits(FrameModel, Classifier):
    """The logits are the first pixels of the frame."""

    name = "frame_logits"

    def transform(self, frame: Any) -> Any:
        return frame[0, : len(LABELS), 0].astype(np.float32)


class ClipLogits(ClipModel, Classifier):
    """The logits are those of the first of two frames."""

    name = "clip_logits"
    clip_length = 2

    def transform(self, frame: Any) -> Any:
        return frame[:1, : len(LABELS), 0].astype(np.float32)

    def build_model(self, checkpoint: Path) -> nn.Module:
        first = nn.Linear(2 * len(LABELS), len(LABELS), bias=False)
        first.weight.data = torch.eye(len(LABELS), 2 * len(LABELS))
        return WithHead(nn.Sequential(nn.Flatten(), first), nn.Identity())


class AudioLogits(AudioModel, Classifier):
    """The logits are 8 times the first samples of each second."""

    name = "audio_logits"
    sample_rate = 8000
    window_seconds = 1.0

    def transform(self, samples: Any) -> Any:
        return 8 * samples[: len(LABELS)]


class Prompted(FrameLogits):
    """Zero-shot with a sigmoid, like SigLIP: text k is the k-th unit vector."""

    name = "prompted"

    def get_stream_fields(self) -> Any:
        head = ZeroShotHead(np.eye(len(LABELS), dtype=np.float32), scale=2.0, bias=-8.0, is_cosine=False)
        return {**super().get_stream_fields(), "prompts": ZeroShotPrompts(tuple(LABELS), lambda *_: head)}


@pytest.fixture(autouse=True)
def models(monkeypatch: pytest.MonkeyPatch) -> None:
    transparent_models.register(monkeypatch, FrameLogits, ClipLogits, AudioLogits, Prompted)


def to_frames(logits: Any) -> Any:
    return np.tile(np.asarray(logits, np.uint8)[:, None, :, None], (1, 8, 1, 3))


def predict(feature: str, logits: Any = LOGITS, **settings: Any) -> Features:
    return load(feature, show_pred=True, runtime="torch", **settings).extract(to_frames(logits), source_fps=1)


def check_means(features: Features, groups: list[list[int]], logits: Any = LOGITS, *, sigmoid: bool = False) -> None:
    """Each time step must have the mean scores of one group of rows of `logits`."""
    assert features.predictions is not None
    (predictions,) = features.predictions.values()
    for prediction, group in zip(predictions, groups, strict=True):
        rows = torch.tensor(logits[group], dtype=torch.float64)
        probabilities = (rows.sigmoid() if sigmoid else rows.softmax(dim=1)).mean(dim=0)
        indices = [LABELS.index(score.label) for score in prediction.classes]
        assert [score.probability for score in prediction.classes] == pytest.approx(probabilities.topk(5).values)
        assert [score.probability for score in prediction.classes] == pytest.approx(probabilities[indices])
        assert [score.logit for score in prediction.classes] == pytest.approx(rows.mean(dim=0)[indices])


def test_video_gets_the_label_of_most_frames() -> None:
    a, b = [20, 0, 0, 0, 0, 0, 0, 0], [0, 200, 0, 0, 0, 0, 0, 0]  # b would win by its mean logit
    predictions = predict("frame_logits", [a, a, b, a, a], per="video").predictions
    assert predictions is not None
    first, second, *_ = predictions["frame_logits"][0].classes
    assert (first.label, first.probability, first.logit) == ("a", pytest.approx(0.8), 16)
    assert (second.label, second.probability, second.logit) == ("b", pytest.approx(0.2), 40)


@pytest.mark.parametrize(
    ("settings", "groups"),
    [
        ({"per": "video"}, [range(12)]),
        ({"steps": 2}, [range(6), range(6, 12)]),
        ({"every": "4s"}, [range(4), range(4, 8), range(8, 12)]),
        ({"every": "4s", "window": "8s", "anchor": "start"}, [range(8), range(4, 12), range(8, 12)]),
        ({"every": "8s", "per": "video"}, [[*range(12), *range(8, 12)]]),  # both steps count the same
    ],
)
def test_frames(settings: dict[str, Any], groups: list[Any]) -> None:
    groups = [list(group) for group in groups]
    check_means(predict("frame_logits", **settings), groups)
    check_means(predict("prompted", **settings), groups, 2 * LOGITS - 8, sigmoid=True)


@pytest.mark.parametrize(("per", "groups"), [("shot", [[0, 1, 2], [3, 4, 5, 6, 7]]), ("shot-middle", [[1], [5]])])
def test_segments(per: str, groups: list[list[int]], tmp_path: Path) -> None:
    table = tmp_path / "segments.csv"
    table.write_text("start_seconds,end_seconds\n0,3\n3,8\n")
    check_means(predict("frame_logits", segments=table, per=per), groups)


def test_steps_of_different_lengths_are_weighted_like_the_embeddings() -> None:
    logits = np.repeat([30 * LOGITS[0], 30 * LOGITS[1]], [9, 3], axis=0)
    assert len(predict("frame_logits", logits, min_change=0.01)) == 2
    check_means(predict("frame_logits", logits, min_change=0.01, per="video"), [list(range(12))], logits)


def test_clips() -> None:
    check_means(predict("clip_logits", per="video"), [[0, 2, 4, 6, 8, 10]])


@pytest.mark.parametrize(
    ("settings", "groups"), [({"per": "video"}, [range(12)]), ({"steps": 2}, [range(6), range(6, 12)])]
)
def test_audio(settings: dict[str, Any], groups: list[Any], tmp_path: Path) -> None:
    with wave.open(str(tmp_path / "a.wav"), "wb") as file:
        file.setparams((1, 2, 8000, 0, "NONE", ""))
        file.writeframes(np.tile(LOGITS * 4096, 1000).astype("<i2").tobytes())
    features = load("audio_logits", show_pred=True, runtime="torch", **settings).extract(tmp_path / "a.wav")
    check_means(features, [list(group) for group in groups])


def test_infinite_logit_of_any_frame_fails_the_video(monkeypatch: pytest.MonkeyPatch) -> None:
    head = nn.Threshold(-1, torch.inf)
    monkeypatch.setattr(FrameLogits, "transform", lambda self, frame: 7 - frame[0, :, 0].astype(np.float32))
    monkeypatch.setattr(FrameLogits, "build_model", lambda self, checkpoint: WithHead(nn.Flatten(), head))
    with pytest.raises(MediaError, match="NaN or infinity"):
        predict("frame_logits", [[8, 0, 0, 0, 0, 0, 0, 0], *LOGITS], per="video")


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("settings", [{}, {"per": "video"}, {"every": "2s"}])
def test_scores_of_all_classes_do_not_accumulate(settings: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> None:
    alive = weakref.WeakSet[ClassScores]()
    counts = []
    select_best = ClassScores.select_best

    def count_alive(scores: ClassScores) -> Any:
        alive.add(scores)
        counts.append(len(alive))
        return select_best(scores)

    monkeypatch.setattr(ClassScores, "select_best", count_alive)
    predict("frame_logits", np.tile(LOGITS, (200, 1)), batch_size=4, **settings)
    assert len(counts) >= 2400 and max(counts) < 1200
