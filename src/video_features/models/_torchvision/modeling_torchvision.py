"""Loads torchvision models (https://github.com/pytorch/vision). The features are the input of the last module."""

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import nn
from torchvision.models import get_model

from ...extraction.predictions.heads import PointwiseHead, WithHead
from ...weights import ModelVariants, load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init
from ...weights.selection import is_within

ModelFactory = Callable[[], nn.Module]


def load(
    architecture: str | ModelFactory,
    path: Path,
    *,
    published_name: Callable[[str], str] = str,
    others: Mapping[str, str | ModelFactory] | None = None,
) -> nn.Module:
    """Load a checkpoint, and split the model into backbone and classifier.

    Args:
        architecture: A torchvision model name, or a function that builds the model.
        path: The checkpoint.
        published_name: Maps torchvision's keys to the checkpoint's keys.
        others: The family's architectures by model name. If the checkpoint belongs to one of these instead of
            `architecture`, the error names that model.
    """
    model = build_without_init(_to_factory(architecture))
    variants = ModelVariants("model_name", {name: _to_factory(other) for name, other in (others or {}).items()})
    head_name, _ = list(model.named_children())[-1]
    head_keys = [key for key in model.state_dict() if is_within(key, [head_name])]
    # The checkpoint may call the classifier by another name than torchvision does.
    saved_names = {published_name(key).partition(".")[0] for key in head_keys}
    load_state_dict_strict(
        model, read_checkpoint(path), path, published_name=published_name, others=variants, classifier=saved_names
    )
    name, classifier = _split_off_classifier(model)
    is_convolutional = any(isinstance(module, nn.Conv3d) for module in classifier.modules())
    return WithHead(model, PointwiseHead(classifier) if is_convolutional else classifier, head_name=name)


def _to_factory(architecture: str | ModelFactory) -> ModelFactory:
    return partial(get_model, architecture, weights=None) if isinstance(architecture, str) else architecture


def _split_off_classifier(model: Any) -> tuple[str, nn.Module]:
    """Replace the model's last module with an identity, and return (name, removed module)."""
    name, classifier = list(model.named_children())[-1]
    setattr(model, name, nn.Identity())
    return name, classifier


def infer_torchvision_output_shape(name: str, input_shape: tuple[int, ...]) -> tuple[int, ...]:
    """Return the feature shape for one input, using the meta device. Raises RuntimeError for an unsupported shape."""
    with torch.device("meta"), torch.inference_mode():
        backbone = get_model(name, weights=None).eval()
        _split_off_classifier(backbone)
        return tuple(backbone(torch.empty(1, *input_shape)).shape[1:])
