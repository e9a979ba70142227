"""A cheap extractor for each variant of each model family, and an input for it."""

import json
from typing import Any

import numpy as np
import pytest
import torch
from torch import nn
from torchvision.models import get_model
from torchvision.models.video import SwinTransformer3d

from support.models import (
    synthetic_weights,
    tiny_hf_audio,
    tiny_hf_image,
    tiny_hf_video,
)
from support.models.cores import get_core, get_runner
from support.models.family_cases import FAMILIES
from video_features import Extractor, load

FRAME = np.zeros((180, 240, 3), np.uint8)
PUBLISHED = [(name, *variant) for name, family in FAMILIES.items() for variant in family.variants]
# {feature: names of tiny random checkpoints}. The test module needs a checkpoint fixture named after each feature.
RANDOM = {
    "hf_video": [*tiny_hf_video.MODELS, *tiny_hf_video.MODELS_WITH_TEXT],
    "hf_image": [*tiny_hf_image.MODELS],
    "hf_audio": [*tiny_hf_audio.MODELS],
}
CASES = [
    *PUBLISHED,
    *((feature, {"model_name": name}, {}) for feature, names in RANDOM.items() for name in names),
    *(("pe_av", {"modality": name, "extraction_fps": 5, "stack_size": 5}, {}) for name in ("both", "video", "audio")),
    *(("embeddinggemma", {"modality": name}, {}) for name in ("frames", "audio")),
]


def shapes(family: str, name: str) -> dict[str, tuple[int, ...]]:
    """Return the shapes of a checkpoint's tensors, by name."""
    if family == "torchvision":
        with torch.device("meta"):
            return {key: tuple(tensor.shape) for key, tensor in get_model(name, weights=None).state_dict().items()}
    if family == "caffe2":
        return dict(json.loads((synthetic_weights.GOLDEN / "caffe2_blobs.json").read_text())[name].values())
    if name == "pca":
        return {"pca_eigen_vectors": (128, 128), "pca_means": (128,)}
    return json.loads((synthetic_weights.GOLDEN / f"{family}_keys.json").read_text())[name]


def describe_structure(block: nn.Module) -> str:
    """Describe a block's layers, the shapes of their weights, and integer options such as strides and shifts."""
    layers = []
    for layer in block.modules():
        options = [value for value in vars(layer).values() if isinstance(value, int | tuple | list)]
        layers.append((type(layer), options, [weight.shape for weight in layer.parameters(recurse=False)]))
    return str(layers)


def drop_repeated_blocks(model: nn.Module) -> None:
    """Keep one block of each kind in a stack, such as one of a ViT's twelve: the others run the same operations."""
    for stack in [module for module in model.modules() if isinstance(module, nn.Sequential | nn.ModuleList)]:
        structures = [describe_structure(block) for block in stack]
        for index in reversed(range(len(stack))):
            has_layers = any(stack[index].children())
            if has_layers and structures[index] in structures[:index]:
                del stack[index]
    for swin in (module for module in model.modules() if isinstance(module, SwinTransformer3d)):
        first, second, _, fourth = swin.features[::2]  # its stages differ only in size
        del first[:], second[:], fourth[:]


def name_case(case: tuple[str, dict[str, Any], Any]) -> str:
    feature, settings, _ = case
    return "-".join([feature, *map(str, settings.values())])


@pytest.fixture(scope="module")
def extractor(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Extractor:
    """An extractor of a tiny random checkpoint, or with weights that are all zero and without repeated blocks."""
    feature, settings, checkpoints = request.param
    weights = {}
    for part, checkpoint in checkpoints.items():
        weights[part] = tmp_path_factory.mktemp("weights") / "zeros.pth"  # a few bytes: each tensor expands one scalar
        torch.save({name: torch.zeros(()).expand(shape) for name, shape in shapes(*checkpoint).items()}, weights[part])
    if weights:
        settings = {**settings, "weights": weights.get("", weights)}
    if feature in RANDOM:
        settings = {**settings, "model_name": str(request.getfixturevalue(feature)(settings["model_name"]))}
    if feature in ("pe_av", "embeddinggemma"):
        settings = {**settings, "model_name": str(request.getfixturevalue(feature))}
    loaded = load(feature, device="cpu", runtime="torch", **settings)
    if checkpoints:
        drop_repeated_blocks(get_runner(loaded).runtime.model)
    return loaded


def make_input(extractor: Extractor) -> Any:
    """Return the family's input for a black, silent video: a frame, audio, or both."""
    if get_core(extractor).audio is not None:
        return np.zeros(get_core(extractor).audio.size, np.float32)
    if get_core(extractor).audio_rate is not None:
        return FRAME, np.zeros(int(get_core(extractor).audio_rate / extractor.settings.extraction_fps), np.float32)
    return FRAME
