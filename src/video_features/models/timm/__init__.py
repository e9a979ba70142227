"""timm: image embeddings from any model in the PyTorch Image Models library, one per frame.

Models, weights and each model's evaluation transform (on PIL images) come from timm. A model is named as in timm, by a
folder that timm has saved, or by its repository on the Hugging Face Hub: `hf-hub:OWNER/NAME[@REVISION]`.

    timm   float32 (N, D): the pooled features, as after `reset_classifier(0)`. With `pool`, the patch tokens instead:
           mean (N, D), cls (N, D) or tokens (N, h, w, D)

The weights of tf_efficientnet_lite0 may also come from an installed package: see `lite0.py`.
"""

import logging
import re
import sys
from collections.abc import Callable, Container
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from ...errors import SettingsError, VideoFeaturesError
from ...extraction import ModelCard, Paper, StreamFields, Training, from_pil
from ...extraction.layers.selection import OutputSelection
from ...messages import Message
from ...model_info.feature_traits import get_traits
from ...model_info.model_facts import ModelFacts
from ...settings import FrameSettings, ResizeSettings, optional_setting, setting, unknown_name_message
from ...settings.model_kwargs import ModelKwargs
from ...weights import LocalWeights, Weights, disk_cached
from ...weights.hub_cache import is_hub_name, split_revision
from ...weights.resolve import fetch_command, find_packaged_file, resolve_weights
from .._library_folders import FOLDER_PREFIX, TIMM_WEIGHT_FILES, LibraryFolder, find_library_folder
from .._library_kwargs import explain_rejected_kwargs
from .._library_transforms import build_image_transform, describe_transform, get_input_size
from .._patches import (
    PATCH_STRUCTURE,
    PatchPool,
    complete_patch_settings,
    layer_setting,
    pool_setting,
    reads_patches,
    select_patch_layers,
)
from ..base import FrameModel
from . import lite0

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)

# {setting: the entry of timm's data config that it replaces}
DATA_CONFIG_KEYS = {
    "mean": "mean",
    "std": "std",
    "resize": "crop_pct",
    "crop_size": "input_size",
    "interpolation": "interpolation",
}

# Matches the names of models with at most 300 million parameters.
SMALL_MODEL_PATTERN = r"resnet\d+[a-z]?\b|(tf_)?efficientnet_(b\d|lite)|mobile|[a-z\d]+_(tiny|small|base)"

PAPER = Paper(
    key="rw2019timm",
    title="PyTorch Image Models",
    authors="Wightman, Ross",
    year=2019,
    url="https://github.com/huggingface/pytorch-image-models",
)
CARD = ModelCard(
    embedding="One frame: the pooled features before the classifier.",
    papers=(PAPER,),
    shown=(
        "resnet50.a1_in1k",
        "tf_efficientnet_lite0.in1k",
        "convnext_base.fb_in22k_ft_in1k",
        "vit_base_patch16_224.augreg2_in21k_ft_in1k",
        "vit_small_patch14_dinov2.lvd142m",
    ),
    training=(
        Training(
            range="the mean and std of the weights' config",
            rate="still images",
            source="[timm](https://github.com/huggingface/pytorch-image-models)'s `pretrained_cfg`",
        ),
    ),
)

HUB_PREFIX = "hf-hub:"
CONFIG_FILE = get_traits("timm").library_config


class _Architecture(NamedTuple):
    """The arguments of `timm.create_model`. The hash of a folder's config makes them a complete cache key."""

    name: str
    kwargs: dict[str, Any]
    config_sha256: str


@dataclass(frozen=True, kw_only=True)
class TimmSettings(FrameSettings, ResizeSettings):
    model_name: str = setting(
        "",
        "Model (no default): a name such as resnet50.a1_in1k, a folder that timm has saved, or "
        "hf-hub:OWNER/NAME[@REVISION] for a repository on the Hugging Face Hub. `video-features models timm` lists "
        "timm's own models.",
        metavar="NAME",
    )
    model_kwargs: ModelKwargs | None = optional_setting("model_kwargs")
    pool: PatchPool | None = pool_setting()
    layer: int | None = layer_setting()

    def __post_init__(self) -> None:
        super().__post_init__()
        complete_patch_settings(self)


def _is_user_registered(name: str) -> bool:
    """Return whether the user's program added this model to timm. Such a model must stay out of the disk cache."""
    timm = sys.modules.get("timm")
    return timm is not None and timm.is_model(name) and not timm.model_entrypoint(name).__module__.startswith("timm.")


def _has_user_models() -> bool:
    timm = sys.modules.get("timm")
    return timm is not None and any(map(_is_user_registered, timm.list_models()))


class Timm(FrameModel):
    name = "timm"
    model_facts = ModelFacts(
        convolves_in_tf32=True,
        fp16_models=("resnet18.a1_in1k", "resnet50.a1_in1k", "resnet50.tv_in1k", "tf_efficientnet_lite0"),
    )
    card = CARD
    accepts_unlisted_models = True
    returns_logits = True
    structure = PATCH_STRUCTURE
    Settings = TimmSettings
    settings: TimmSettings
    folder: LibraryFolder | None = None

    def __init__(self, settings: TimmSettings, *, predict: bool = False) -> None:
        folder = find_library_folder("timm", settings.model_name, self.list_models)
        if folder is not None:
            settings = replace(settings, model_name=folder.get_recorded_name(settings.weights))
        super().__init__(settings, predict=predict)
        name = settings.model_name
        self.timm_name, self.configuration = name, ""  # `configuration` is the hash of the model's config file
        if folder is not None:
            self.folder = folder
            self.timm_name, self.configuration = folder.library_name, folder.hash_config()
        elif name.startswith(HUB_PREFIX):  # timm reads the downloaded config, and never contacts the Hub itself
            config = _fetch_hub_config(name)
            self.timm_name, self.configuration = f"{FOLDER_PREFIX}{config.path.parent}", config.sha256
        elif self.published_weights(name).path and settings.weights is None:
            log.info("%s: weights from the installed package %s, nothing is downloaded", name, lite0.PACKAGE)
        self.info = _inspect_model(self._architecture)
        self.dimension = tuple(self.info["shape"])
        self.selection = OutputSelection.from_settings(settings)
        if reads_patches(self.selection):  # the features come from patch tokens, instead of the model's own pooling
            size = get_input_size(self.get_transform(), self.info["data"]["input_size"][1:])
            patch_info = _inspect_patches(self._architecture, self.selection.has_layers, list(size))
            self._patch_source, self.dimension = select_patch_layers(patch_info, self.selection, name)

    @classmethod
    def get_model_facts(cls, settings: TimmSettings) -> ModelFacts:
        is_small = re.match(SMALL_MODEL_PATTERN, settings.model_name) is not None and not settings.model_kwargs
        return replace(super().get_model_facts(settings), shares_gpu=is_small)

    @property
    def _architecture(self) -> _Architecture:
        return _Architecture(self.timm_name, self.settings.model_kwargs or {}, self.configuration)

    @staticmethod
    @disk_cached("timm", unless=_has_user_models)
    def list_models() -> list[str]:
        """Return all architectures, and `architecture.tag` for each of their published weights."""
        return _list_names()

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        if not model_name:
            raise SettingsError(
                Message("timm needs a {model_name}, such as resnet50.a1_in1k"),
                hints=["`video-features models timm` lists all models"],
            )
        if model_name.startswith(HUB_PREFIX):
            return _locate_hub_weights(model_name)
        if folder := find_library_folder("timm", model_name, cls.list_models):
            return folder.locate_weights()
        info = _inspect_weights(model_name)
        weights = Weights(license=info["license"], paper=info["paper"], trained_on=info["tag"])
        if info["architecture"] == "tf_efficientnet_lite0":  # an installed package may provide these weights
            path = find_packaged_file(lite0.PACKAGE, lite0.FILE)
            if path is not None:
                return replace(weights, path=path, sha256=lite0.SHA256)
        if info["repository"]:
            return replace(weights, repository=info["repository"], filenames=tuple(info["filenames"]))
        return replace(weights, url=info["url"], has_unique_name=not _is_user_registered(model_name))

    @classmethod
    def check_settings(cls, settings: TimmSettings, given: Container[str]) -> None:
        """Refuse a checkpoint whose config, beside it, has other preprocessing or pooling than the named model."""
        folder = None if settings.weights is None else find_library_folder("timm", str(settings.weights.parent))
        if folder is None or settings.model_name not in cls.list_models():
            return
        kwargs: dict[str, Any] = settings.model_kwargs or {}
        try:
            saved = _inspect_model(_Architecture(folder.library_name, kwargs, folder.hash_config()))
            used = _inspect_model(_Architecture(settings.model_name, kwargs, ""))
        except VideoFeaturesError as error:
            log.debug("Ignoring the config in %s: %s", folder.path, error)
            return
        replaced = {key for name, key in DATA_CONFIG_KEYS.items() if name in given}
        if any(saved["data"][key] != used["data"][key] for key in used["data"].keys() - replaced):
            raise folder.explain_unused_config(settings.model_name, "preprocessing")
        if saved["pooling"] != used["pooling"]:
            raise folder.explain_unused_config(settings.model_name, "pooling")

    def select_checkpoint(self) -> Weights:
        if self.folder is None:
            return super().select_checkpoint()
        return self.folder.locate_weights() if self.settings.weights is None else Weights(path=self.settings.weights)

    def get_transform(self) -> Callable[[Any], Any]:
        info = self.info
        return build_image_transform(info["transform"], lambda: from_pil(_build_transform(info["data"])), self.settings)

    def get_labels(self) -> list[str]:
        if not self.info["classes"]:
            raise SettingsError(
                Message("{show_pred}: {} has no classifier, so there is nothing to predict", self.model_name)
            )
        return _get_labels(self._architecture)

    def get_stream_fields(self) -> StreamFields:
        return {**super().get_stream_fields(), "configuration": self.configuration}

    def build_model(self, checkpoint: Path) -> nn.Module:
        from torch import nn

        from ...extraction import WithHead
        from .._patches.modeling_patches import PatchEncoder
        from .modeling_timm import build_feature_model, load, read_timm_maps

        is_custom = self.settings.weights is not None
        model = load(
            self.timm_name,
            self._architecture.kwargs,
            checkpoint,
            is_custom=is_custom,
            packaged_name=lite0.to_package_name,
        )
        if self.selection.modules:  # the user may have selected the classifier, so do not remove it
            return WithHead(model, nn.Identity())
        patches = (
            PatchEncoder(model, read_timm_maps, self.selection, self._patch_source)
            if reads_patches(self.selection)
            else None
        )
        return build_feature_model(model, predict=self.predicts, patches=patches)


def _list_names() -> list[str]:
    import timm

    return sorted({*timm.list_models(), *timm.list_pretrained()})


def _inspect_weights(name: str) -> dict[str, Any]:
    """Return the download location, license and origin of a timm model's pretrained weights."""
    if _is_user_registered(name) and name in _list_names():
        return _read_pretrained_config(name)
    by_name = _inspect_all_weights()
    if name not in by_name:
        raise SettingsError(
            unknown_name_message(Message("timm {model_name}"), name, list(by_name), see="video-features models timm")
        )
    return by_name[name]


# One cache entry has all models, since listing their weights would otherwise write thousands of files.
@cache
@disk_cached("timm", unless=_has_user_models)
def _inspect_all_weights() -> dict[str, dict[str, Any]]:
    return {name: _read_pretrained_config(name) for name in _list_names()}


def _read_pretrained_config(name: str) -> dict[str, Any]:
    import timm

    config = timm.get_pretrained_cfg(name, allow_unregistered=False)
    papers = config.paper_ids or ""
    return {
        "architecture": config.architecture,
        "tag": config.tag or "",
        "license": config.license or "",
        "paper": papers if isinstance(papers, str) else ", ".join(papers),
        "repository": config.hf_hub_id or "",
        "filenames": [config.hf_hub_filename] if config.hf_hub_filename else list(TIMM_WEIGHT_FILES),
        "url": config.url or "",
    }


@disk_cached("timm", "torch", "torchvision", unless=lambda architecture: _is_user_registered(architecture.name))
def _inspect_model(architecture: _Architecture) -> dict[str, Any]:
    """Return a timm model's number of classes, preprocessing and output shape, without loading its weights."""
    from .modeling_timm import (
        check_kwargs_are_known,
        create_empty_model,
        get_data_config,
        get_pooling,
        infer_timm_output_shape,
    )

    name, kwargs, _ = architecture
    with explain_rejected_kwargs(name.removeprefix(FOLDER_PREFIX), kwargs):
        model = create_empty_model(name, kwargs)
        check_kwargs_are_known(model, name, kwargs)
        data_config = get_data_config(model, kwargs)
        shape = infer_timm_output_shape(model, data_config["input_size"])
    return {
        "classes": getattr(model, "num_classes", 0),
        "data": data_config,
        "transform": describe_transform(_build_transform(data_config)),
        "shape": shape,
        "pooling": get_pooling(model),
    }


@disk_cached("timm", "torch", unless=lambda architecture, *others: _is_user_registered(architecture.name))
def _inspect_patches(architecture: _Architecture, all_layers: bool, size: list[int]) -> dict[str, Any]:
    from .._patches.modeling_patches import inspect_patches
    from .modeling_timm import create_empty_model, read_timm_maps

    model = create_empty_model(architecture.name, architecture.kwargs)
    return inspect_patches(model, read_timm_maps, (3, *size), all_layers)


@disk_cached("timm", "torch", unless=lambda architecture: _is_user_registered(architecture.name))
def _get_labels(architecture: _Architecture) -> list[str]:
    from .modeling_timm import create_empty_model, get_timm_labels

    return get_timm_labels(create_empty_model(architecture.name, architecture.kwargs))


def _build_transform(data_config: dict[str, Any]) -> Any:
    import timm.data

    return timm.data.create_transform(**data_config, is_training=False)


def _locate_hub_weights(model_name: str) -> Weights:
    """Return the location of the model's checkpoint. Raises SettingsError for a malformed name."""
    name = model_name.removeprefix(HUB_PREFIX)
    if not is_hub_name(name):
        expected = f"{HUB_PREFIX}OWNER/NAME or {HUB_PREFIX}OWNER/NAME@REVISION"
        raise SettingsError(Message("timm {model_name}: expected {}", expected, model_name=model_name))
    repository, revision = split_revision(name)
    return Weights(repository=repository, revision=revision, filenames=TIMM_WEIGHT_FILES, companions=(CONFIG_FILE,))


def _fetch_hub_config(model_name: str) -> LocalWeights:
    """Return the model's `config.json`, downloading it if needed. Raises WeightsError."""
    config = replace(_locate_hub_weights(model_name), filenames=(CONFIG_FILE,))
    return resolve_weights(config, model=model_name, setting=None, command=fetch_command("timm", model_name))
