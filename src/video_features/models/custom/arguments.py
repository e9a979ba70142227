"""Turns the files, classes and modules among a user's arguments into features.

Model files are executed. Never pass these functions a name that was read from an output folder, a config file or a
recipe.
"""

import os
import re
import sys
from collections.abc import Iterable, Mapping
from typing import Any

from ...errors import SettingsError, short_repr
from ...model_info.model_catalog import WELL_KNOWN
from .. import registry
from .base import CustomFeature, FeatureRef
from .model_file import is_model_file, open_model_file

DEFAULT_MODULE_NAME = "module"
MODULE_KEYWORDS = ("name", "transform")  # keyword arguments that accompany an `nn.Module`, and are not settings


def open_feature(argument: str) -> FeatureRef:
    """If the argument names a Python file, run it and return its `CustomFeature`. Otherwise return the argument."""
    if not is_model_file(argument):
        return argument
    feature = open_model_file(argument)
    _check_name(feature.name, argument)
    return feature


def open_features(argument: str) -> list[FeatureRef]:
    """Return the features of a comma-separated argument, such as `clip,my_model.py`."""
    return registry.list_features([open_feature(name) for name in registry.split(argument)])


def open_models(models: object, keywords: Mapping[str, Any]) -> tuple[list[FeatureRef], dict[str, Any]]:
    """Convert the models given to the Python API to features, and return them with the remaining settings.

    `models` is a name, a file, a class, an `nn.Module`, or a list of these. For an `nn.Module`, the `keywords` "name"
    and "transform" are consumed.
    """
    settings = dict(keywords)
    if isinstance(models, str):
        return open_features(models), settings
    is_list = isinstance(models, Iterable) and not _is_module(models)  # nn.Sequential is iterable
    items: Any = models if is_list else [models]
    features = []
    for model in items:
        if _is_module(model):
            feature = _open_module(model, keywords)
            settings = {key: value for key, value in settings.items() if key not in MODULE_KEYWORDS}
        else:
            feature = _open_class_or_file(model)
        if isinstance(feature, CustomFeature) and not feature.file and "runtime" not in settings:
            # Run a model in memory with PyTorch by default. It changes too often for a conversion to OpenVINO to pay
            # off, and may not be traceable.
            settings = {f"{feature}.runtime": "torch", **settings}
        features.append(feature)
    return registry.list_features(features), settings


def _open_class_or_file(model: Any) -> Any:
    """Return the feature of a class or a model file. Other values are returned for `list_features` to check."""
    if isinstance(model, type):
        return _open_class(model)
    if isinstance(model, str | os.PathLike) and is_model_file(os.fspath(model)):
        return open_feature(os.fspath(model))
    if callable(model):
        raise SettingsError(
            f"{getattr(model, '__qualname__', type(model).__name__)} is not a torch.nn.Module",
            hints=["pass a module that holds the model as an attribute, and calls it in `forward`"],
        )
    return model


def _is_module(value: object) -> bool:
    # Avoid importing PyTorch. If it has not been imported yet, the value cannot be an `nn.Module`.
    module_class = getattr(sys.modules.get("torch.nn"), "Module", None)
    return module_class is not None and isinstance(value, module_class)


def _open_module(module: Any, keywords: Mapping[str, Any]) -> FeatureRef:
    """Return the feature of an `nn.Module`. The settings decide whether the module gets frames, clips or audio."""
    from .torch_module import wrap_module

    name = keywords.get("name", DEFAULT_MODULE_NAME)
    _check_name(name, type(module).__name__)
    # A setting may be given as `stack_size`, as `NAME.stack_size`, or in a dictionary under `NAME`.
    section = keywords.get(name)
    settings = {key.removeprefix(f"{name}."): value for key, value in keywords.items()}
    if isinstance(section, Mapping):
        settings.update(section)
    takes_clips = settings.get("stack_size") is not None
    takes_audio = settings.get("sample_rate") is not None
    return wrap_module(module, name, keywords.get("transform"), takes_clips=takes_clips, takes_audio=takes_audio)


def _open_class(cls: type) -> FeatureRef:
    """Return the feature of a `ModelFamily` subclass: its plain name if it is registered, or else a `CustomFeature`."""
    from ..base import ModelFamily  # keeps --help fast
    from .object_digest import identify_model

    if not issubclass(cls, ModelFamily):
        raise SettingsError(
            f"{cls.__name__} is not a subclass of FrameModel, ClipModel, AudioModel or VideoModel",
            hints=["for a PyTorch module, pass an instance"],
        )
    name = getattr(cls, "name", "")
    if name in registry.names() and registry.family(name) is cls:
        return name
    _check_name(name, cls.__name__)
    public_attributes = {key: item for key, item in vars(cls).items() if not key.startswith("_")}
    digest, identity = identify_model(cls, public_attributes)
    return CustomFeature(name, lambda: cls, digest, identity=identity)


def _check_name(name: object, model: str) -> None:
    """Raise SettingsError unless `name` is a valid and unused name for a user's model.

    The name is used as a folder name and as an array's key. It must not be the name of an installed model with
    which a search would then embed its queries.
    """
    from ...extraction.layers.selection import RESERVED_KEYS  # keeps --help fast

    if not isinstance(name, str) or not re.fullmatch(r"\w[\w-]*", name):
        found = f", got {short_repr(name)}" if name else ""
        raise SettingsError(f'{model} needs a `name` of letters, digits, _ and -, such as name = "my_model"{found}')
    if registry.is_restorable(name.casefold()) or name.casefold() in (*WELL_KNOWN, *RESERVED_KEYS):
        raise SettingsError(f"{model}: the name {name} is taken", hints=[f'choose another, as in name = "my_{name}"'])
