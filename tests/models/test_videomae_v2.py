"""VideoMAE V2: model and preprocessing match the authors' own code; windows, classes and settings."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch
from torch.nn.functional import interpolate

from golden.make_videomae_v2 import EVERY, SIZES, frames
from support.models import synthetic_weights
from support.models.cores import get_core, get_runner
from support.models.published_forms import CheckpointFactory
from video_features import SettingsError, load
from video_features.models import videomae_v2
from video_features.models.videomae_v2 import modeling_videomae_v2 as modeling
from video_features.weights import Weights
from video_features.weights.meta_init import init_on_meta

GOLDEN = np.load(synthetic_weights.GOLDEN / "videomae_v2.npz")
SMALL = "vit_small_patch16_224"


@pytest.fixture
def labels(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Names of the classes, in the form of the published file, which has no line break at its end."""
    names = [f"action {number}" for number in range(710)]
    (tmp_path / "labels.txt").write_text("\n".join(names))
    monkeypatch.setattr("video_features.models._kinetics.KINETICS_710_LABELS", Weights(path=tmp_path / "labels.txt"))
    return names


def error(actual: npt.NDArray[Any], expected: npt.NDArray[Any]) -> float:
    """Return the largest error, relative to the largest value."""
    assert actual.shape == expected.shape
    return float(np.abs(actual - expected).max() / np.abs(expected).max())


@pytest.mark.parametrize("name", videomae_v2.VideoMaeV2.list_models())
def test_tensors_are_named_and_shaped_as_in_the_published_files(name: str) -> None:
    size = name.removesuffix(videomae_v2.SSV2)
    with init_on_meta():
        model = modeling.VideoTransformer(frames=16, side=224, **modeling.SIZES[size])
    published = json.loads((synthetic_weights.GOLDEN / "videomae_v2_keys.json").read_text())[size]
    assert {key: list(tensor.shape) for key, tensor in model.state_dict().items()} == published
    extractor = videomae_v2.VideoMaeV2.build(videomae_v2.Settings(model_name=name), predict=False)
    assert [*get_core(extractor).streams[0].output_shape] == published["fc_norm.weight"]  # type: ignore[misc]


@pytest.mark.slow
def test_model_matches_original_code(synthetic_checkpoint: CheckpointFactory, labels: list[str]) -> None:
    case = f"{SMALL}_4"  # frames, to save time
    clip = synthetic_weights.network_input(case, (1, 3, 4, 224, 224), 0, 1)
    extractor = load(
        "videomae_v2",
        model=SMALL,
        stack_size=4,
        weights=synthetic_checkpoint("videomae_v2", SMALL),
        device="cpu",
        show_pred=True,
    )
    features, logits = get_runner(extractor)(clip)
    assert logits is not None
    assert error(features, GOLDEN[f"{case}/features"]) < 1e-4
    assert error(logits, GOLDEN[f"{case}/logits"]) < 1e-4


@pytest.mark.parametrize("size", SIZES)
def test_preprocessing_matches_original_code(size: tuple[int, int]) -> None:
    prepared = np.stack([videomae_v2.VideoMaeV2.transform(frame) for frame in frames(*size)], axis=1)
    assert prepared.shape == (3, 2, 224, 224) and prepared.dtype == np.float32
    assert np.abs(prepared[..., ::EVERY, ::EVERY] - GOLDEN["frames_{}x{}".format(*size)]).max() < 1e-6


@pytest.mark.slow
def test_each_embedding_covers_consecutive_frames(synthetic_checkpoint: CheckpointFactory, labels: list[str]) -> None:
    images = np.random.default_rng(0).integers(0, 256, (23, 40, 60, 3), np.uint8)
    extractor = load(
        "videomae_v2",
        model=SMALL,
        weights=synthetic_checkpoint("videomae_v2", SMALL),
        device="cpu",
        show_pred=True,
        frame_step=1,
    )
    del get_runner(extractor).runtime.model.trunk.blocks[1:]  # one block tells the clips apart
    features = extractor.extract(images, source_fps=25)
    embeddings = features.values["videomae_v2"]
    assert embeddings.shape == (2, 384) and embeddings.dtype == np.float32  # range(0, 23 − 15, 4)
    assert features.start_seconds.tolist() == [0, 4 / 25] and features.end_seconds.tolist() == [16 / 25, 20 / 25]

    def embed_from(start: int) -> npt.NDArray[np.float32]:
        levels = torch.from_numpy(images[start : start + 16]).permute(3, 0, 1, 2)
        clip = interpolate(levels / 255, (224, 224), mode="bilinear", align_corners=False)
        mean, std = torch.tensor([[0.485, 0.456, 0.406], [0.229, 0.224, 0.225]]).view(2, 3, 1, 1, 1)
        clip = (clip - mean) / std
        return get_runner(extractor)(clip[None].numpy())[0][0]

    assert error(embeddings[1], embed_from(4)) < 1e-4
    head = synthetic_weights.state_dict("videomae_v2", SMALL)
    logits = embeddings @ head["head.weight"].numpy().T + head["head.bias"].numpy()
    assert features.predictions is not None
    best = [[entry.label for entry in prediction.classes] for prediction in features.predictions["videomae_v2"]]
    assert best == [[labels[index] for index in np.argsort(-row)[:5]] for row in logits]


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"stack_size": 15}, "videomae_v2 takes frames in pairs: stack_size must be even, got 15"),
        ({"model": "vit_small"}, "unknown videomae_v2 model 'vit_small': did you mean vit_small_patch16_224"),
    ],
)
def test_invalid_settings_are_rejected(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError) as error:
        load("videomae_v2", **settings)
    assert message in str(error.value)
