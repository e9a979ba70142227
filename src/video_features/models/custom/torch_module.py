"""Makes a model family of a `torch.nn.Module` and its transform."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
import PIL.Image
import torch
from torch import Tensor, nn

from ...errors import SettingsError, format_exception, short_repr
from ...extraction import ImageTransform, unit_range
from ...extraction.device_check import make_test_frame
from ...extraction.stream_model import WeightsInMemory
from ...media import RGB
from ...messages import Hint, Message
from ...runtimes.base import Array, building_models
from ...settings import AudioSettings, Bounds, setting
from ...weights import Weights
from ..base import AudioModel, ClipModel, FrameModel, ModelFamily
from .base import CustomFeature
from .module_copy import copy_module
from .object_digest import hash_object

log = logging.getLogger(__name__)

Transform = Callable[[Any], Any]

SAMPLE_RATES = Bounds(1000, 768_000, "it is in Hz")
DURATIONS = Bounds(0.001, 3600, "it is in seconds")


class _ModuleFamily(ModelFamily):
    module: ClassVar[nn.Module]

    def select_checkpoint(self) -> Weights:
        if self.settings.weights is not None or self.settings.weights_key is not None:
            cause = Message("{weights} and {weights_key} do not apply to a module")
            raise SettingsError(cause, hints=["load the checkpoint into it with load_state_dict"])
        return super().select_checkpoint()

    def build_model(self, checkpoint: Path) -> nn.Module:
        return copy_module(self.module, Tensor.detach)  # runtimes move it and add hooks, but do not write to tensors


class _FrameModule(FrameModel, _ModuleFamily):
    pass


class _ClipModule(ClipModel, _ModuleFamily):
    def __init__(self, settings: Any, *, predict: bool = False) -> None:
        self.clip_length = settings.stack_size
        super().__init__(settings, predict=predict)


@dataclass(frozen=True, kw_only=True)
class _AudioModuleSettings(AudioSettings):
    sample_rate: int = setting(16_000, "The sample rate of the module's input, in Hz.", bounds=SAMPLE_RATES)
    window_seconds: float = setting(1.0, "The duration of one input.", bounds=DURATIONS)
    hop_seconds: float | None = setting(None, "The time between the starts of two inputs.", bounds=DURATIONS)


class _AudioModule(AudioModel, _ModuleFamily):
    Settings = _AudioModuleSettings

    def __init__(self, settings: Any, *, predict: bool = False) -> None:
        super().__init__(settings, predict=predict)
        self.sample_rate = settings.sample_rate
        self.window_seconds = settings.window_seconds
        self.hop_seconds = settings.hop_seconds


def wrap_module(
    module: nn.Module, name: str, transform: Transform | None, *, takes_clips: bool, takes_audio: bool
) -> CustomFeature:
    """Return the feature of a copy of the module, which later training does not change."""
    if takes_clips and takes_audio:
        cause = Message("a module gets either clips, with {stack_size}, or audio, with {sample_rate}")
        raise SettingsError(cause, hints=["give only one of them"])
    if transform is not None and not callable(transform):
        raise SettingsError(Message("{transform} must be callable, got {}", short_repr(transform)))
    with building_models(fixes_cores=False):
        module = _take_snapshot(module)
        if isinstance(transform, nn.Module):
            transform = _take_snapshot(transform)
        digest = hash_object([module, transform])[:16]
        preprocess = partial(_transform_audio, transform) if takes_audio else _adapt_frame_transform(transform)
    base: type[ModelFamily] = _FrameModule
    if takes_clips:
        base = _ClipModule
    elif takes_audio:
        base = _AudioModule
    weights = WeightsInMemory(sha256=hash_object(module.state_dict()))
    return CustomFeature(name, partial(_create_family, base, name, module, preprocess, weights), digest)


def _create_family(
    base: type[ModelFamily], name: str, module: nn.Module, preprocess: Transform, weights: Weights
) -> type[ModelFamily]:
    attributes = {"name": name, "module": module, "transform": staticmethod(preprocess), "weights": weights}
    return type(base.__name__, (base,), {"__module__": __name__, **attributes})


def _take_snapshot(module: nn.Module) -> nn.Module:
    """Return a copy for inference: on the CPU, in float32, and without the wrappers of training."""
    if isinstance(module, nn.DataParallel | nn.parallel.DistributedDataParallel):
        return _take_snapshot(module.module)
    if hasattr(module, "_orig_mod"):  # from torch.compile
        return _take_snapshot(module.get_submodule("_orig_mod"))
    try:
        snapshot = copy_module(module, lambda tensor: tensor.detach().to("cpu", copy=True))
    except Exception as error:  # raised by the user's objects
        raise SettingsError(
            f"{type(module).__name__} cannot be copied ({format_exception(error)})",
            hints=["build it in `build_model` of a FrameModel, ClipModel or AudioModel, and pass that class"],
        ) from error
    snapshot.cpu().float().eval()
    return snapshot


def _adapt_frame_transform(transform: Transform | None) -> Transform:
    """Return a function of frames. A transform gets Pillow images, unless it is torchvision's and needs tensors."""
    if transform is None:
        return unit_range
    if isinstance(transform, ImageTransform):
        return transform
    adapters = [_transform_image]
    if isinstance(transform, nn.Sequential) or type(transform).__module__.startswith("torchvision."):
        adapters += [_transform_tensor, _transform_as_clip]
    frame = make_test_frame(0)
    errors = []
    for adapter in adapters:
        try:
            first, second = adapter(transform, frame), adapter(transform, frame)
        except Exception as error:  # raised by the user's transform
            errors.append(error)
            continue
        if not np.array_equal(first, second, equal_nan=True):
            log.warning("the transform is random, so features differ between runs; pass the one for evaluation")
        return partial(adapter, transform)
    raise SettingsError(
        Message("{transform} fails on a Pillow image ({})", format_exception(errors[0])),
        hints=[Hint("if it takes float tensors, put torchvision's ToTensor() before it")],
    ) from errors[0]


def _transform_image(transform: Transform, frame: RGB) -> Array:
    result = transform(PIL.Image.fromarray(frame))
    if isinstance(result, PIL.Image.Image):
        return unit_range(np.atleast_3d(np.asarray(result)))  # as ToTensor does
    return _to_array(result)


def _transform_tensor(transform: Transform, frame: RGB) -> Array:
    return _to_array(transform(torch.tensor(frame.transpose(2, 0, 1).copy())))


def _transform_as_clip(transform: Transform, frame: RGB) -> Array:
    """The transforms of torchvision's video models map (T, 3, H, W) to (3, T, h, w)."""
    return _transform_tensor(lambda image: transform(image[None]), frame).squeeze(1)


def _transform_audio(transform: Transform | None, samples: Array) -> Array:
    return samples if transform is None else _to_array(transform(torch.tensor(samples)))


def _to_array(result: object) -> Array:
    if not isinstance(result, Tensor | np.ndarray):
        raise TypeError(f"the transform must return a tensor or an array, but returns {type(result).__name__}")
    array = result.numpy(force=True) if isinstance(result, Tensor) else result
    return array.astype(np.float32, copy=False) if array.dtype.kind == "f" else array
