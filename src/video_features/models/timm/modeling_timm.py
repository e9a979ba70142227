"""Loads timm models (https://github.com/huggingface/pytorch-image-models), split into backbone and classifier."""

import copy
import difflib
import itertools
import json
import logging
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, NamedTuple

import timm
import timm.data
import torch
from timm.layers import SelectAdaptivePool2d, to_2tuple
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from ..._utils.introspection import get_signature
from ..._utils.logs import log_and_ignore
from ...errors import WeightsError, one_line_message
from ...extraction.predictions.heads import TwoPassClassifier, WithHead
from ...messages import Hint, Message
from ...model_info.feature_traits import get_traits
from ...settings.model_kwargs import ModelKwargs
from ...weights import ModelVariants, check_finite, load_state_dict_strict, read_checkpoint
from ...weights.checkpoint import StateDict, get_backbone_shapes, try_loading
from ...weights.load_warnings import warn_about_checkpoint
from ...weights.meta_init import build_without_init
from ...weights.order_matching import OrderMatcher
from ...weights.selection import check_classifier_unused, has_component, is_within, select_backbone, strip_prefix
from .._library_folders import FOLDER_PREFIX
from .._library_kwargs import GENERAL_KWARGS_HINT, check_not_reserved, list_grid_sides, suggest_kwargs
from .._patches.modeling_patches import FeatureMap, PatchEncoder

log = logging.getLogger(__name__)

# If a checkpoint does not fit the model, it is compared with up to this many other models, so that the error can name
# the right model. Each comparison takes about 0.05 s.
MAX_CANDIDATES = 20
# The arguments of timm's factories that load files, or choose where and in what form a model is built.
RESERVED_KWARGS = {
    *get_signature(timm.create_model).parameters,
    *get_signature(timm.models.build_model_with_cfg).parameters,
    *("features_only", "pruned", "device", "dtype"),
} - {"scriptable", "exportable", "no_jit"}
CONVERSION_ERRORS = (RuntimeError, LookupError, ValueError, TypeError, AttributeError, AssertionError)

Kwargs = Mapping[str, Any]
# Swin's ImageNet-22k checkpoints follow Google's list of 21,843 classes, but its last two classes take the places of
# two that have no images: data/imagenet22k_dataset.py of microsoft/Swin-Transformer at f82860bfb522.
SWIN_MOVED_CLASSES = {9205: 21841, 15027: 21842}  # {index of the logit: index in Google's list}


def create_empty_model(name: str, kwargs: Kwargs = MappingProxyType({})) -> Any:
    """Create the model without weights. Raises WeightsError for a `local-dir:` config that timm cannot use."""
    try:
        return _create_on_meta_device(name, kwargs)
    except (RuntimeError, KeyError, TypeError, ValueError, AttributeError) as error:
        if kwargs or timm.is_model(name):
            raise
        raise WeightsError(
            f"{name.partition(':')[2]}: config.json describes no model of timm {timm.__version__} "
            f"({one_line_message(error)}); upgrade timm, or use hf_image for a transformers checkpoint"
        ) from error


def _create_model(name: str, kwargs: Kwargs, **options: Any) -> Any:
    """Call `timm.create_model`. `kwargs` come from the user, and `options` from this module."""
    check_not_reserved(kwargs, RESERVED_KWARGS)
    model = timm.create_model(name, **copy.deepcopy(dict(kwargs)), **options)  # a model may change a list
    if "num_classes" in kwargs:  # or the labels would be those of the published classifier
        model.pretrained_cfg["num_classes"] = kwargs["num_classes"]
    return model


def _create_on_meta_device(name: str, kwargs: Kwargs) -> Any:
    """Create the model on the meta device, which allocates no weights. Falls back to the CPU."""
    try:
        with torch.device("meta"):
            return _create_model(name, kwargs).eval()
    except RuntimeError:  # some models compute with tensors in their constructors
        return _create_model(name, kwargs).eval()


def check_kwargs_are_known(model: Any, name: str, kwargs: Kwargs) -> None:
    """Raise TypeError for an argument that the model ignores, as Swin and others do before timm 1.1."""
    if not kwargs:
        return
    classes = {base for module in model.modules() for base in type(module).__mro__}
    functions = [timm.create_model, *(vars(cls)["__init__"] for cls in classes if "__init__" in vars(cls))]
    if timm.is_model(name):
        functions.append(timm.model_entrypoint(name))
    declared = {key for function in functions for key in get_signature(function).parameters}
    undeclared = [key for key in kwargs if key not in declared and not hasattr(getattr(model, "cfg", None), key)]
    if not undeclared:
        return
    try:
        _create_on_meta_device(name, {**kwargs, "no_such_argument": True})
    except CONVERSION_ERRORS:  # the model checks its arguments itself
        return
    raise TypeError(f"unexpected keyword argument '{undeclared[0]}'")


def get_pooling(model: Any) -> str | None:
    """Return the value of `global_pool` that the model has, or None if it is unknown."""
    for owner in (model, getattr(model, "head", None)):
        pooling = getattr(owner, "global_pool", None)
        pooling = getattr(pooling, "pool_type", pooling)
        if isinstance(pooling, str):
            return pooling
    return None


def get_data_config(model: Any, kwargs: Kwargs) -> dict[str, Any]:
    """Return the model's preprocessing. timm's own function ignores the argument `img_size`."""
    config: dict[str, Any] = timm.data.resolve_model_data_config(model)
    if "img_size" in kwargs:
        config["input_size"] = (3, *to_2tuple(kwargs["img_size"]))
    return config


def infer_timm_output_shape(model: Any, input_size: tuple[int, int, int]) -> tuple[int, ...]:
    """Return the feature shape for one image of `input_size`, (3, H, W)."""
    device = next(model.parameters()).device
    with device, torch.inference_mode():
        headless = remove_classifier(copy.deepcopy(model))
        return tuple(headless(torch.zeros(1, *input_size)).shape[1:])


def load(name: str, kwargs: Kwargs, path: Path, *, is_custom: bool, packaged_name: Callable[[str], str] = str) -> Any:
    """Load a checkpoint in timm's format, in a format that timm can convert, or in EfficientNet-PyTorch's.

    For EfficientNet-PyTorch's format, `packaged_name` maps timm's keys to the file's keys. `is_custom` says that the
    file is the user's own. Otherwise, timm adapts the weights to `kwargs`, such as another `img_size`.
    """
    state = read_checkpoint(path)
    model = build_without_init(partial(_create_model, name, kwargs))
    if has_component(state, "_conv_stem"):  # EfficientNet-PyTorch's format
        load_state_dict_strict(model, state, path, published_name=packaged_name, classifier=["_fc"])
        return model
    classifier = _find_classifier(model)
    shapes = get_backbone_shapes(model.state_dict(), classifier)
    matcher = OrderMatcher(state, model.state_dict(), shapes)
    state = matcher.rename_if_requested(path)
    prefix, selected = select_backbone(state, shapes, path)
    # The original keys come first, because timm recognizes some formats by their prefix, such as CLIP's `visual.`.
    states = [state, strip_prefix(selected, prefix)] if prefix else [selected]
    loader = _CheckpointLoader(name, path, states, is_custom=is_custom)
    result = loader.load(model, kwargs)
    if result.problems:
        hints = loader.suggest_kwargs(model, kwargs)
        other_model = ""
        if is_custom and not hints:  # another name with the same tensors may have other preprocessing
            other_model = _find_candidates(name, kwargs).hint(states[-1], ignored=classifier)
            if not other_model:
                hints = matcher.suggest()
        if not hints and not other_model:
            hints = [GENERAL_KWARGS_HINT]
        label = name.removeprefix(FOLDER_PREFIX)
        raise WeightsError(
            Message("{}: not the weights of {}{}; {}", path, label, other_model, result.problems), hints=hints
        )
    has_config = name.startswith(FOLDER_PREFIX)
    if has_config:
        _check_config_is_applied(model, name, kwargs, path)
    if result.unused and (is_custom or has_config or kwargs):
        cause = Message(
            "the model does not use {} of its tensors, such as {}",
            len(result.unused),
            result.unused[0],
            hints=[GENERAL_KWARGS_HINT],
        )
        warn_about_checkpoint(path, cause)
    asks_for_resampling = not kwargs.keys().isdisjoint(["img_size", "patch_size", "window_size"])
    if result.is_resampled and (is_custom or (has_config and not asks_for_resampling)):
        _, height, width = get_data_config(model, kwargs)["input_size"]
        hints = loader.suggest_kwargs(model, kwargs) or [Hint("give the img_size of the training with {model_kwargs}")]
        warning = Message(
            "timm has resampled its position or patch embeddings to run at {} × {} pixels, so the features differ from "
            "those in training",
            height,
            width,
            hints=hints,
        )
        warn_about_checkpoint(path, warning)
    return result.model


def _check_config_is_applied(model: Any, name: str, kwargs: Kwargs, path: Path) -> None:
    """Raise WeightsError if a config records an input size or a pooling that timm does not apply when it reads it."""
    config = json.loads(Path(name.removeprefix(FOLDER_PREFIX), get_traits("timm").library_config).read_bytes())
    ignored = ModelKwargs()
    size = (config.get("model_args") or {}).get("img_size")
    _, height, width = get_data_config(model, kwargs)["input_size"]
    if size and "img_size" not in kwargs and to_2tuple(size) != (height, width):
        ignored["img_size"] = size
    pooling = config.get("global_pool")
    if pooling and "global_pool" not in kwargs and get_pooling(model) not in (None, pooling):
        ignored["global_pool"] = pooling
    if ignored:
        hint = Hint(
            "to run the model as it was saved, give {model_kwargs}", model_kwargs=ModelKwargs({**kwargs, **ignored})
        )
        raise WeightsError(f"{path}: its config records {ignored}, which timm does not apply", hints=[hint])


@contextmanager
def _hide_unexpected_keys() -> Iterator[None]:
    """Drop timm's message about the tensors that it skips in this thread. `_list_unused_tensors` finds them."""
    thread = threading.get_ident()

    def is_shown(record: logging.LogRecord) -> bool:
        return record.thread != thread or not record.getMessage().startswith("Unexpected keys")

    logger = logging.getLogger(timm.models.load_pretrained.__module__)
    logger.addFilter(is_shown)
    try:
        yield
    finally:
        logger.removeFilter(is_shown)


class _LoadResult(NamedTuple):
    model: Any
    problems: str = ""  # the tensors that differ
    is_resampled: bool = False
    unused: tuple[str, ...] = ()  # the tensors that timm has skipped, for a model that it loads with `strict=False`


class _CheckpointLoader:
    """Loads one checkpoint into the model `name`. `states` has its tensors with their prefix, if any, and without."""

    def __init__(self, name: str, path: Path, states: list[StateDict], *, is_custom: bool) -> None:
        self._name = name
        self._path = path
        self._states = states
        self._is_custom = is_custom

    def load(self, model: Any, kwargs: Kwargs) -> _LoadResult:
        """Load the tensors into `model`, which was created with `kwargs`, or into a new model if timm converts them."""
        classifier = _find_classifier(model)
        state = self._states[-1]
        shapes = get_backbone_shapes(model.state_dict(), classifier)
        has_timm_keys = get_backbone_shapes(state, classifier).keys() == shapes.keys()
        adapts_published = bool(kwargs) and not self._is_custom
        if adapts_published or not has_timm_keys:
            for candidate in self._states:
                with log_and_ignore(CONVERSION_ERRORS, log, "timm cannot load %s", self._path):
                    return self._load_converted(candidate, kwargs, classifier)
        if not has_timm_keys:  # timm may have failed only because of the classifier
            state = _convert_names(model, state)
        try:
            load_state_dict_strict(model, state, self._path, classifier=classifier)
        except WeightsError:
            problems = try_loading(model, state, classifier)
            if not problems:
                raise
            return _LoadResult(model, problems)
        return _LoadResult(model)

    def _load_converted(self, state: StateDict, kwargs: Kwargs, classifier: list[str]) -> _LoadResult:
        """Let timm load `state` as the pretrained weights. Raises one of `CONVERSION_ERRORS` if it does not fit."""
        if not state:  # timm would download the published weights instead
            raise LookupError("no tensors")
        overlay = {"state_dict": dict(state), "custom_load": False, "source": ""}
        if self._is_custom and "num_classes" in kwargs:  # or timm would drop the classifier, and ignore unexpected keys
            overlay["num_classes"] = kwargs["num_classes"]
        create_model = partial(_create_model, self._name, kwargs, pretrained=True, pretrained_cfg_overlay=overlay)
        with _LoadRecorder() as recorder, _hide_unexpected_keys():
            model = build_without_init(create_model)
        # timm has loaded its own copy of `state`. Do not keep that copy alive.
        timm_state = model.pretrained_cfg.pop("state_dict", state)
        loaded = model.state_dict(keep_vars=True)
        missing = [key for key, tensor in loaded.items() if id(tensor) not in recorder.targets]
        if not all(is_within(key, classifier) for key in missing):
            raise LookupError(missing[0])
        if missing:
            check_classifier_unused(self._path, classifier, f"missing: {missing[0]}")
        check_finite(model.state_dict(), self._path)
        unused = tuple(
            key for key in _list_unused_tensors(model, timm_state, recorder) if not is_within(key, classifier)
        )
        return _LoadResult(model, is_resampled=recorder.has_resampled(state, loaded), unused=unused)

    def suggest_kwargs(self, model: Any, kwargs: Kwargs) -> list[Hint]:
        """Return a hint if the tensors fit as they are with another input size or pooling."""
        state = self._states[-1]
        sizes: list[Kwargs] = [{}]
        patch_size = getattr(getattr(model, "patch_embed", None), "patch_size", None)
        if patch_size is not None:
            sizes += [{"img_size": side * to_2tuple(patch_size)[0]} for side in list_grid_sides(state)]
        pooling = {}
        # A vision transformer that averages its tokens has `fc_norm` in place of `norm`.
        if has_component(state, "fc_norm") != has_component(model.state_dict(), "fc_norm"):
            pooling["global_pool"] = "avg" if has_component(state, "fc_norm") else "token"

        def fits(changed: Kwargs) -> bool:
            result = self.load(build_without_init(partial(_create_model, self._name, changed)), changed)
            return not result.problems and not result.is_resampled and not result.unused

        return suggest_kwargs(kwargs, [{**size, **pooling} for size in sizes], fits)


def _apply_checkpoint_filter(model: Any, state: StateDict) -> StateDict:
    """Convert a checkpoint with the function in the model's source file. Raises AttributeError if it has none."""
    entrypoint = timm.model_entrypoint(model.pretrained_cfg["architecture"])
    return sys.modules[entrypoint.__module__].checkpoint_filter_fn(dict(state), model)


def _list_unused_tensors(model: Any, state: StateDict, recorder: _LoadRecorder) -> list[str]:
    """Return the tensors that timm has not loaded, except for those that its conversion merges or drops on purpose."""
    names = model.state_dict().keys()

    def find_unused(tensors: StateDict) -> list[str]:
        return [key for key, tensor in tensors.items() if key not in names and not recorder.has_copied(tensor)]

    unused = find_unused(state)
    if unused:
        with log_and_ignore(CONVERSION_ERRORS, log, "Judging the checkpoint by its own names"):
            return find_unused(_apply_checkpoint_filter(model, state))
    return unused


def _convert_names(model: Any, state: StateDict) -> StateDict:
    """Convert a checkpoint in the model's original format with timm's function, if that resizes no tensor."""
    with log_and_ignore(CONVERSION_ERRORS, log, "Keeping the checkpoint's names"), _LoadRecorder() as recorder:
        converted = _apply_checkpoint_filter(model, state)
        names = model.state_dict().keys()
        is_closer = len(names ^ converted.keys()) < len(names ^ state.keys())
        if is_closer and not recorder.has_resampled(state, converted):
            return converted
    return state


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


def _find_candidates(name: str, kwargs: Kwargs) -> ModelVariants:
    """Return the models that a checkpoint may belong to if it does not fit the model `name`.

    These are the most similarly named models from the same source file of timm, with the shortest names first.
    """
    if not timm.is_model(name):  # a folder or a Hub repository, whose config defines the architecture
        return ModelVariants("model_name", {})
    module = timm.model_entrypoint(name).__module__.rpartition(".")[2]
    models = timm.list_models(module=module)
    similar = difflib.get_close_matches(name.partition(".")[0], models, n=MAX_CANDIDATES, cutoff=0)
    return ModelVariants(
        "model_name", {other: partial(_create_model, other, kwargs) for other in sorted(similar, key=len)}
    )


class _LoadRecorder(TorchFunctionMode):
    """Records which tensors `load_state_dict` copies and fills in this thread, and whether timm resamples any of them.

    timm loads some models with `strict=False`, so missing and unused tensors would otherwise go unnoticed.
    """

    def __init__(self) -> None:
        super().__init__()
        self.targets: dict[int, Tensor] = {}  # by id, which stays unique while the tensor is alive
        self._source_addresses: set[int] = set()  # a reshaped tensor keeps its address
        self._has_interpolated = False

    def has_copied(self, tensor: Tensor) -> bool:
        return tensor.data_ptr() in self._source_addresses

    def has_resampled(self, original: StateDict, converted: StateDict) -> bool:
        # timm resamples some tables of relative positions without `interpolate`.
        tables = [key for key in original.keys() & converted.keys() if key.endswith("relative_position_bias_table")]
        return self._has_interpolated or any(original[key].shape != converted[key].shape for key in tables)

    def __torch_function__(
        self, function: Callable[..., Any], types: Any, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        if getattr(function, "__name__", "") in ("copy_", "module_load"):
            self.targets[id(args[0])] = args[0]
            if len(args) > 1 and isinstance(args[1], Tensor):
                self._source_addresses.add(args[1].data_ptr())
        result = function(*args, **(kwargs or {}))
        if function is nn.functional.interpolate and result.shape != args[0].shape:
            self._has_interpolated = True
        return result


def read_timm_maps(
    model: Any, images: Tensor, *, indices: list[int] | int | None, norm: bool, stop_early: bool
) -> list[FeatureMap]:
    """Return the feature map and the prefix tokens of each selected layer of a timm model."""
    options = {"indices": indices, "norm": norm, "stop_early": stop_early, "intermediates_only": True}
    returns_prefix = "return_prefix_tokens" in get_signature(model.forward_intermediates).parameters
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
    if not hasattr(model, "reset_classifier"):  # the vision towers of language models have no classifier
        return model
    pooling = getattr(model, "global_pool", None)
    if isinstance(pooling, SelectAdaptivePool2d) and pooling.pool_type != "avg":
        model.reset_classifier(0, pooling.pool_type)  # before timm 1.1, the default is avg
    else:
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
