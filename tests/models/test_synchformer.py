"""Synchformer matches MMAudio's own code: see `tests/golden/make_synchformer.py`."""

import json
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch
from torchvision.transforms import v2

from support.media.media_files import write_video
from support.models import synthetic_weights
from video_features import SettingsError, WeightsError, load, plan
from video_features.media import iter_frames, open_source
from video_features.models import synchformer
from video_features.models.synchformer import modeling_synchformer as modeling

GOLDEN = np.load(synthetic_weights.GOLDEN / "synchformer.npz")
KEYS = json.loads((synthetic_weights.GOLDEN / "synchformer_keys.json").read_text())
Frames = npt.NDArray[np.uint8]


def difference(actual: npt.NDArray[np.float32], expected: npt.NDArray[np.float32]) -> float:
    """Return the largest difference, relative to the largest value."""
    assert actual.shape == expected.shape
    return float(np.abs(actual - expected).max() / np.abs(expected).max())


@pytest.fixture
def weights(synthetic_checkpoint: Callable[[str, str], Path]) -> Path:
    return synthetic_checkpoint("synchformer", "whole_model")


@pytest.fixture(scope="module")
def frames(bikes: Path, x86_pixels: None) -> Frames:
    """The first 16 frames of `bikes.mp4`."""
    with open_source(bikes) as source:
        return np.stack([frame.rgb for frame, _ in zip(iter_frames(source), range(16), strict=False)])


@pytest.mark.long
@pytest.mark.slow
def test_features_match_mmaudio(weights: Path, frames: Frames) -> None:
    features = load("synchformer", weights=weights, device="cpu").extract(frames, source_fps=25)
    # MMAudio resizes with PyTorch, whose pixel values occasionally differ from PIL's by 1.
    assert difference(features.values["synchformer"], GOLDEN["bikes"][:1]) < 1e-3
    assert features.start_seconds.tolist() == [0] and features.end_seconds.tolist() == [0.64]


@pytest.mark.parametrize("size", [(272, 640), (641, 271), (224, 224), (100, 90)])
def test_preprocessing_matches_mmaudio(size: tuple[int, int]) -> None:
    # Between the two passes of a resize, PIL and PyTorch clamp to [0, 255], in different orders.
    rgb = np.random.default_rng(0).integers(64, 192, (*size, 3), np.uint8)
    steps = [v2.Resize(224, v2.InterpolationMode.BICUBIC), v2.CenterCrop(224), v2.ToDtype(torch.float32, scale=True)]
    theirs = v2.Compose([*steps, v2.Normalize([0.5] * 3, [0.5] * 3)])(torch.from_numpy(rgb).permute(2, 0, 1))
    actual = synchformer.Synchformer.transform(rgb)
    assert actual.shape == theirs.shape == (3, 224, 224) and actual.dtype == np.float32
    assert np.abs(actual - theirs.numpy()).max() < 2.01 * 2 / 255, "rounding changes some pixels by 1, a few by 2"


def test_eight_seconds_yield_24_clips_like_mmaudio(tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", (np.zeros((48, 64, 3), np.uint8) for _ in range(240)), fps=Fraction(30))
    (planned,) = plan(video, "synchformer")
    assert planned.shapes == {"synchformer": {"synchformer": (24, 8, 768)}}


def test_other_clip_lengths_are_rejected() -> None:
    with pytest.raises(SettingsError, match="stack_size=32: it has position embeddings for 16 frames"):
        load("synchformer", stack_size=32)


@pytest.mark.slow
def test_the_published_file_is_loaded_strictly(monkeypatch: pytest.MonkeyPatch) -> None:
    state: dict[str, Any] = {
        name: torch.zeros(()).expand(shape) for part in KEYS.values() for name, shape in part.items()
    }
    monkeypatch.setattr(modeling, "read_checkpoint", lambda path: state)
    path = Path("published.pth")
    modeling.load(path)
    state["vfeat_extractor.head.bias"] = state["other.bias"] = state["vfeat_extractor.norm.bias"]
    with pytest.raises(WeightsError, match=r"unexpected: vfeat_extractor\.head\.bias, other\.bias$"):
        modeling.load(path)
    del state["vfeat_extractor.head.bias"], state["other.bias"], state["vfeat_extractor.norm.bias"]
    with pytest.raises(WeightsError, match=r"missing: vfeat_extractor\.norm\.bias$"):
        modeling.load(path)
