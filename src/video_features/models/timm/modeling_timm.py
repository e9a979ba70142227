"""Loads timm models (https://github.com/huggingface/pytorch-image-models), split into backbone and classifier."""

from __future__ import annotations

import copy
import difflib
import inspect
import itertools
import logging
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import timm
import timm.data
import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from ..._utils.logs import log_and_ignore
from ...errors import WeightsError, one_line_message
from ...extraction.predictions.heads import TwoPassClassifier, WithHead
from ...messages import Message
from ...weights import ModelVariants, check_finite, load_state_dict_strict, read_checkpoint
from ...weights.checkpoint import StateDict, get_backbone_shapes
from ...weights.meta_init import build_without_init
from ...weights.selection import has_component, is_within, select_backbone, strip_prefix
from .._patches.modeling_patches import FeatureMap, PatchEncoder

log = logging.getLogger(__name__)

# If a checkpoint does not fit the model, it is compared with up to this many other models, so that the error can name
# the right model. Each comparison takes about 0.05 s.
MAX_CANDIDATES = 20
# Swin's ImageNet-22k checkpoints follow Google's list of 21,843 classes, but its last two classes take the places of
# two that have no images: data/imagenet22k_dataset.py of microsoft/Swin-Transformer at f82860bfb522.
SWIN_MOVED_CLASSES = {9205: 21841, 15027: 21842}  # {index of the logit: index in Google's list}


def create_empty_model(name: str) -> Any:
    """Create the model without weights. Raises WeightsError for a `local-dir:` config that timm cannot use."""
    try:
        return _create_on_meta_device(name)
    except (RuntimeError, KeyError, TypeError, ValueError, AttributeError) as error:
        if timm.is_model(name):
            raise
        raise WeightsError(
            f"{name.partition(':')[2]}: config.json describes no model of timm {timm.__version__} "
            f"({one_line_message(error)}); upgrade timm, or use hf_image for a transformers checkpoint"
        ) from error


def _create_on_meta_device(name: str) -> Any:
    """Create the model on the meta device, which allocates no weights. Falls back to the CPU."""
    try:
        with torch.device("meta"):
            return timm.create_model(name, pretrained=False).eval()
    except RuntimeError:  # some models compute with tensors in their constructors, as did many in old versions of timm
        return timm.create_model(name, pretrained=False).eval()


def infer_timm_output_shape(model: Any, input_size: tuple[int, int, int]) -> tuple[int, ...]:
    """Return the feature shape for one image of `input_size`, (3, H, W)."""
    device = next(model.parameters()).device
    with device, torch.inference_mode():
        headless = remove_classifier(copy.deepcopy(model))
        return tuple(headless(torch.zeros(1, *input_size)).shape[1:])


def load(name: str, path: Path, *, packaged_name: Callable[[str], str] = str) -> Any:
    """Load a checkpoint in timm's format, in a format that timm can convert, or in EfficientNet-PyTorch's.

    For EfficientNet-PyTorch's format, `packaged_name` maps timm's keys to the file's keys.
    """
    state = read_checkpoint(path)
    model = build_without_init(partial(timm.create_model, name, pretrained=False))
    if has_component(state, "_conv_stem"):  # EfficientNet-PyTorch's format
        load_state_dict_strict(model, state, path, published_name=packaged_name, classifier=["_fc"])
        return model
    classifier = _find_classifier(model)
    shapes = get_backbone_shapes(model.state_dict(), classifier)
    prefix, selected = select_backbone(state, shapes, path)
    selected = strip_prefix(selected, prefix)
    has_timm_keys = get_backbone_shapes(selected, classifier).keys() == shapes.keys()
    if has_timm_keys:
        load_state_dict_strict(model, selected, path, others=_find_candidates(name), classifier=classifier)
        return model
    # Try the original keys first, because timm recognizes some formats by their prefix, such as CLIP's `visual.`.
    if prefix:
        with log_and_ignore(WeightsError, log, "Removing the prefix %s", prefix):
            return _load_converted(name, state, path)
    return _load_converted(name, selected, path)


def _find_classifier(model: Any) -> list[str]:
    """Return the names of the classifier's submodules.

    The name in timm's config is included even if the model has no classifier, because a checkpoint may have one.
    """
    kept = _copy_without_classifier(model).state_dict()
    declared = model.pretrained_cfg.get("classifier") or ()
    names = {declared} if isinstance(declared, str) else set(declared)
    names |= {key.rpartition(".")[0] for key in model.state_dict() if key not in kept}
    return [name for name in names if not any(is_within(key, [name]) for key in kept)]


def _copy_without_classifier(model: Any) -> Any:
    """Return a copy of the model without its classifier. The copy shares the tensors, and `model` is unchanged."""
    tensors = {id(tensor): tensor for tensor in itertools.chain(model.parameters(), model.buffers())}
    return remove_classifier(copy.deepcopy(model, tensors))


def _load_converted(name: str, state: StateDict, path: Path) -> Any:
    """Load a checkpoint in the model's original format, which timm converts. Raises WeightsError if it does not fit."""
    # Make timm load `state` as the pretrained weights, instead of downloading them.
    overlay = {"state_dict": state, "custom_load": False, "source": ""}
    create_model = partial(timm.create_model, name, pretrained=True, pretrained_cfg_overlay=overlay)
    try:
        with _CopyRecorder() as recorder:
            model = build_without_init(create_model)
    except (RuntimeError, KeyError, ValueError) as error:
        hint = _find_candidates(name).hint(state)
        raise WeightsError(
            Message("{}: not the weights of {}{}; {}", path, name, hint, one_line_message(error))
        ) from error
    # timm loads some models with `strict=False`, so look for tensors that nothing was copied into.
    missing = [key for key, tensor in model.state_dict(keep_vars=True).items() if id(tensor) not in recorder.targets]
    if missing:
        hint = _find_candidates(name).hint(state)
        raise WeightsError(
            Message("{}: not the weights of {}{}; missing: {} …", path, name, hint, ", ".join(missing[:3]))
        )
    check_finite(model.state_dict(), path)
    model.pretrained_cfg.pop("state_dict", None)  # do not keep a second copy of the weights alive
    return model


def _find_candidates(name: str) -> ModelVariants:
    """Return the models that a checkpoint may belong to if it does not fit the model `name`.

    These are the most similarly named models from the same source file of timm, with the shortest names first.
    """
    if not timm.is_model(name):  # a Hub repository, whose config defines the architecture
        return ModelVariants("model_name", {})
    module = timm.model_entrypoint(name).__module__.rpartition(".")[2]
    models = timm.list_models(module=module)
    similar = difflib.get_close_matches(name.partition(".")[0], models, n=MAX_CANDIDATES, cutoff=0)
    return ModelVariants("model_name", {other: partial(timm.create_model, other) for other in sorted(similar, key=len)})


class _CopyRecorder(TorchFunctionMode):
    """Records which tensors `load_state_dict` fills in this thread.

    timm loads some models with `strict=False`, so missing tensors would otherwise go unnoticed.
    """

    def __init__(self) -> None:
        super().__init__()
        self.targets: dict[int, Tensor] = {}  # by id, which stays unique while the tensor is alive

    def __torch_function__(
        self, function: Callable[..., Any], types: Any, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        if getattr(function, "__name__", "") in ("copy_", "module_load"):
            self.targets[id(args[0])] = args[0]
        return function(*args, **(kwargs or {}))


def read_timm_maps(
    model: Any, images: Tensor, *, indices: list[int] | int | None, norm: bool, stop_early: bool
) -> list[FeatureMap]:
    """Return the feature map and the prefix tokens of each selected layer of a timm model."""
    options = {"indices": indices, "norm": norm, "stop_early": stop_early, "intermediates_only": True}
    returns_prefix = "return_prefix_tokens" in inspect.signature(model.forward_intermediates).parameters
    if returns_prefix and getattr(model, "cls_token", None) is not None:
        return list(model.forward_intermediates(images, return_prefix_tokens=True, **options))
    return [(maps, None) for maps in model.forward_intermediates(images, **options)]


def build_feature_model(model: Any, *, predict: bool, patches: PatchEncoder | None = None) -> nn.Module:
    """Return the backbone, or `patches` if given. With `predict`, the second output is the logits."""
    if patches is not None:
        return TwoPassClassifier(patches, model) if predict else WithHead(patches, None)
    headless = _copy_without_classifier(model)
    if not predict:
        return WithHead(headless, None)
    classifier = model.get_classifier()
    if isinstance(classifier, nn.Linear):
        return WithHead(headless, classifier)
    return TwoPassClassifier(headless, model)


def remove_classifier(model: Any) -> Any:
    """Remove the model's classifier, in place."""
    if hasattr(model, "reset_classifier"):  # the vision towers of language models have no classifier
        model.reset_classifier(0)
    return model


def get_timm_labels(model: Any) -> list[str]:
    names = model.pretrained_cfg.get("label_names")
    if isinstance(names, dict):  # {"0": name, …} in a config.json
        names = [names.get(str(index), f"class {index}") for index in range(model.num_classes)]
    if names and len(names) == model.num_classes:
        return list(map(str, names))
    subset = timm.data.infer_imagenet_subset(model.pretrained_cfg)
    if subset is None:
        return [f"class {index}" for index in range(model.num_classes)]
    indices = list(range(model.num_classes))
    # timm infers the list from the number of classes alone.
    if subset == "imagenet-22k" and model.pretrained_cfg.get("architecture", "").startswith("swin"):
        subset = "imagenet-21k-goog"
        indices = [SWIN_MOVED_CLASSES.get(index, index) for index in indices]
    info = timm.data.ImageNetInfo(subset)
    return [info.index_to_description(index) for index in indices]
