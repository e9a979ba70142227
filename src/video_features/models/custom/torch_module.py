"""Wraps a user's `torch.nn.Module` and its transform in a `ModelFamily`."""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
import PIL.Image
import torch
from torch import Tensor, nn

from ..._utils.logs import log_and_ignore
from ...errors import InputRejectedError, MediaError, SettingsError, format_exception, short_repr
from ...extraction import ImageTransform, unit_range
from ...extraction.inference.model_host import WeightsInMemory
from ...extraction.probing.device_check import TOLERANCE, make_test_frame, measure_difference
from ...media import RGB
from ...messages import Hint, Message, to_message
from ...runtimes.base import Array, building_models
from ...settings import AudioSettings, Bounds, FeatureSettings, setting
from ...weights import Weights
from ..base import AudioModel, ClipModel, FrameModel, ModelFamily
from .base import CustomFeature
from .module_copy import copy_module, register_in_process
from .object_digest import hash_object, identify_model, list_module_parts
from .run_state import noting_writes

log = logging.getLogger(__name__)

Transform = Callable[..., Any]

PROCESSOR_OUTPUTS = ("pixel_values", "input_values", "input_features")
# A transform whose output exceeds this value uses the range 0 to 255. The threshold is above 1, because bicubic
# resizing can overshoot the range 0 to 1.
MAX_UNIT_LEVEL = 2
SAMPLE_RATES = Bounds(1000, 768_000, "it is in Hz")
DURATIONS = Bounds(0.001, 3600, "it is in seconds")


@dataclass(frozen=True)
class _Snapshot:
    """A copy of a module for inference: on the CPU, in float32, and without DataParallel or compile wrappers.

    Attributes:
        half_layers: The submodules whose weights were in half precision. The user's `forward` may still pass them
            half-precision inputs, which must be cast to float32.
        gpu_attributes: The (submodule, attribute) names of plain tensor attributes that were on a GPU. They must become
            buffers, or `Module.to` would leave them on the CPU.
    """

    module: nn.Module
    half_layers: Sequence[str]
    gpu_attributes: Sequence[tuple[str, str]]

    def build_model(self) -> nn.Module:
        """Return a copy that shares the parameters. Other tensors are cloned, because a model may write to them."""
        register_in_process(self.module)
        model = copy_module(self.module, _share_if_parameter)
        for name in self.half_layers:
            model.get_submodule(name).register_forward_pre_hook(_cast_half_inputs)
        for name, attribute in self.gpu_attributes:
            layer = model.get_submodule(name)
            layer.register_buffer(attribute, vars(layer).pop(attribute), persistent=False)
        return model


def _share_if_parameter(tensor: Tensor) -> Tensor:
    return tensor.detach() if isinstance(tensor, nn.Parameter) else tensor.clone()


def _cast_half_inputs(layer: nn.Module, inputs: tuple[Any, ...]) -> tuple[Any, ...]:
    cast = []
    for value in inputs:
        needs_cast = _is_half(value) and not torch.is_autocast_enabled(value.device.type)
        cast.append(value.float() if needs_cast else value)
    return tuple(cast)


def _is_half(value: object) -> bool:
    return isinstance(value, Tensor) and value.dtype in (torch.float16, torch.bfloat16)


class _ModuleFamily(ModelFamily):
    snapshot: ClassVar[_Snapshot]
    settings: FeatureSettings

    def select_checkpoint(self) -> Weights:
        if self.settings.weights is not None or self.settings.weights_key is not None:
            cause = Message("{weights} and {weights_key} do not apply to a module")
            raise SettingsError(cause, hints=["load the checkpoint into it with load_state_dict"])
        return super().select_checkpoint()

    def build_model(self, checkpoint: Path) -> nn.Module:
        return self.snapshot.build_model()


class _FrameModule(FrameModel, _ModuleFamily):
    pass


class _ClipModule(ClipModel, _ModuleFamily):
    def __init__(self, settings: Any, *, predict: bool = False) -> None:
        self.clip_length = settings.stack_size
        super().__init__(settings, predict=predict)


@dataclass(frozen=True, kw_only=True)
class _AudioModuleSettings(AudioSettings):
    sample_rate: int = setting(16_000, "The sample rate of the module's input, in Hz.", bounds=SAMPLE_RATES)
    window_seconds: float = setting(
        1.0, "The length of each audio window that the module receives, in seconds.", bounds=DURATIONS
    )
    hop_seconds: float | None = setting(
        None, "Seconds between the starts of consecutive audio windows.", bounds=DURATIONS
    )


class _AudioModule(AudioModel, _ModuleFamily):
    Settings = _AudioModuleSettings

    def __init__(self, settings: _AudioModuleSettings, *, predict: bool = False) -> None:
        super().__init__(settings, predict=predict)
        self.sample_rate = settings.sample_rate
        self.transform = partial(self.transform, self.sample_rate)
        self.window_seconds = settings.window_seconds
        self.hop_seconds = settings.hop_seconds


def wrap_module(
    module: nn.Module, name: str, transform: Transform | None, *, takes_clips: bool, takes_audio: bool
) -> CustomFeature:
    """Wrap a module and its transform in a `CustomFeature`.

    The module is copied, so training it afterwards does not affect the feature.
    """
    if takes_clips and takes_audio:
        cause = Message("a module gets either clips, with {stack_size}, or audio, with {sample_rate}")
        raise SettingsError(cause, hints=["give only one of them"])
    if transform is not None and not callable(transform):
        raise SettingsError(Message("{transform} must be callable, got {}", short_repr(transform)))
    with building_models(fixes_cores=False):
        snapshot = _take_snapshot(module)
        module = snapshot.module
        if isinstance(transform, nn.Module):
            transform = _take_snapshot(transform).module
        digest, identity = identify_model([module, transform], {**list_module_parts(module), "transform": transform})
        # The transform is tried on test frames here. Any state that it changes must not affect the model's digest.
        with noting_writes(identity.containers):
            preprocess = partial(_transform_audio, transform) if takes_audio else _adapt_frame_transform(transform)
            if takes_clips and transform is not None:
                _warn_if_temporal(transform)
    base: type[ModelFamily] = _FrameModule
    if takes_clips:
        base = _ClipModule
    elif takes_audio:
        base = _AudioModule
    weights = WeightsInMemory(sha256=hash_object(module.state_dict()))
    load_family = partial(_create_family, base, name, snapshot, preprocess, weights)
    return CustomFeature(name, load_family, digest, identity=identity)


def _create_family(
    base: type[ModelFamily], name: str, snapshot: _Snapshot, preprocess: Transform, weights: Weights
) -> type[ModelFamily]:
    attributes = {"name": name, "snapshot": snapshot, "transform": staticmethod(preprocess), "weights": weights}
    return type(base.__name__, (base,), {"__module__": __name__, **attributes})


def _take_snapshot(module: nn.Module) -> _Snapshot:
    """Copy a module for inference: on the CPU, in float32, and without DataParallel or compile wrappers.

    The snapshot also lists the layers that were in half precision, whose inputs will need a cast, and the plain tensor
    attributes that were on a GPU, which `Module.to` would not move.
    """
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
    half_layers = []
    gpu_attributes = []
    for name, layer in module.named_modules():
        is_scripted = hasattr(layer, "_c")  # TorchScript has no hooks
        if not is_scripted and any(map(_is_half, layer.parameters(recurse=False))):
            half_layers.append(name)
        for attribute, value in vars(layer).items():
            if isinstance(value, Tensor) and not value.is_cpu:
                gpu_attributes.append((name, attribute))
    return _Snapshot(snapshot, half_layers, gpu_attributes)


def _adapt_frame_transform(transform: Transform | None) -> Transform:
    """Wrap a user's transform so that it maps a uint8 frame (H, W, 3) to an array.

    The transform gets a Pillow image. If it is from torchvision or an `nn.Sequential`, and rejects a test image, it
    gets a tensor or a one-frame clip instead.
    """
    if transform is None:
        return unit_range
    if isinstance(transform, ImageTransform):
        return transform
    adapters = [_transform_image]
    if isinstance(transform, nn.Sequential) or type(transform).__module__.startswith("torchvision."):
        adapters += [_transform_tensor, _transform_as_clip]
    frame = make_test_frame(0)
    for adapter in adapters:
        with log_and_ignore(Exception, log, "The transform rejects a generated frame in %s", adapter.__name__):
            adapter(transform, frame)  # raises if the transform does not accept this kind of input
            if adapter is _transform_image and _transform_tensor in adapters:
                _warn_if_levels_differ(transform, frame)
            return partial(adapter, transform)
    # Every attempt has failed on the test frame, but the transform may still accept real frames.
    return partial(_transform_with_any, adapters, transform)


def _warn_if_levels_differ(transform: Transform, frame: RGB) -> None:
    """Warn if the user probably expects pixel values up to 255, but the model will get values up to 1.

    Some torchvision transforms convert a tensor to floats from 0 to 255, but leave a Pillow image unconverted. We pass
    a Pillow image, and scale a returned image to the range 0 to 1.
    """
    with log_and_ignore(Exception, log, "The transform does not take tensors"):
        if not isinstance(transform(PIL.Image.fromarray(frame)), PIL.Image.Image):
            return
        from_tensor = _transform_tensor(transform, frame)
        if from_tensor.dtype.kind == "f" and from_tensor.max() > MAX_UNIT_LEVEL:
            cause = "the transform leaves Pillow images unconverted, so the model gets pixels from 0 to 1"
            log.warning(to_message(cause, hints=["for 0 to 255, start the transform with torchvision's v2.ToImage()"]))


def _transform_with_any(
    adapters: Sequence[Callable[[Transform, RGB], Array]], transform: Transform, frame: RGB
) -> Array:
    """Try each way of passing the frame to the transform, such as an image or a tensor, until one succeeds."""
    errors = []
    for adapter in adapters:
        try:
            return adapter(transform, frame)
        except MediaError:
            raise
        except Exception as error:  # raised by the user's transform
            errors.append(error)
    raise InputRejectedError(
        Message("{transform} fails on a Pillow image ({})", format_exception(errors[0])),
        hints=[Hint("if it takes float tensors, put torchvision's ToTensor() before it")],
    ) from errors[0]


def _warn_if_temporal(transform: Transform) -> None:
    """Warn if a transform works across time, such as by subsampling frames, because it only gets single frames.

    This is detected by transforming a test clip (T, 3, H, W) both as a whole and frame by frame.
    """
    clip = torch.from_numpy(np.stack([make_test_frame(8 * index) for index in range(5)])).permute(0, 3, 1, 2)
    try:
        whole, again = (_to_array(transform(clip.clone())) for _ in range(2))
        frames = [_to_array(transform(frame[None].clone())) for frame in clip]
    except Exception as error:  # raised by the user's transform
        log.debug("The transform does not take clips: %s", format_exception(error))
        return
    returns_clip = whole.ndim == clip.ndim and whole.size > 0
    is_random = not np.array_equal(whole, again)  # a random transform gets a separate warning elsewhere
    if not returns_clip or is_random:
        return
    # The transform's output may be (T, 3, h, w) or (3, T, h, w), so try both as the time axis.
    if all(measure_difference(np.concatenate(frames, time_axis), whole) > TOLERANCE for time_axis in (0, 1)):
        cause = "the transform gets single frames, so what it does across the frames of a clip has no effect"
        log.warning(
            to_message(cause, hints=[Hint("move those operations into the module, or choose frames with {frame_step}")])
        )


def _transform_image(transform: Transform, frame: RGB) -> Array:
    result = transform(PIL.Image.fromarray(frame))
    if isinstance(result, PIL.Image.Image):
        return unit_range(np.atleast_3d(np.asarray(result)))  # as ToTensor does
    return _to_array(result)


def _transform_tensor(transform: Transform, frame: RGB) -> Array:
    return _to_array(transform(torch.tensor(frame.transpose(2, 0, 1).copy())))


def _transform_as_clip(transform: Transform, frame: RGB) -> Array:
    """Pass the frame as a one-frame clip, for torchvision's video transforms: (T, 3, H, W) → (3, T, h, w)."""
    return _transform_tensor(lambda image: transform(image[None]), frame).squeeze(1)


def _transform_audio(transform: Transform | None, sample_rate: int, samples: Array) -> Array:
    if transform is None:
        return samples
    # Pass the sample rate to a feature extractor of transformers, so that it raises an error if it needs another rate.
    if type(transform).__module__.startswith("transformers."):
        return _to_array(transform(samples, sampling_rate=sample_rate))
    return _to_array(transform(torch.tensor(samples)))


def _to_array(result: object) -> Array:
    if isinstance(result, Mapping):  # a processor of transformers returns a batch of one
        names = [name for name in result if name in PROCESSOR_OUTPUTS]
        if len(names) != 1 or len(result[names[0]]) != 1:
            raise TypeError(f"it returns {', '.join(map(str, result))}: take one tensor, as in `.pixel_values[0]`")
        result = result[names[0]][0]
    if isinstance(result, Tensor) and _is_half(result):
        result = result.float()  # NumPy has no bfloat16
    if not isinstance(result, Tensor | np.ndarray):
        raise TypeError(f"the transform must return a tensor or an array, but returns {type(result).__name__}")
    array = result.numpy(force=True) if isinstance(result, Tensor) else result
    return array.astype(np.float32, copy=False) if array.dtype.kind == "f" else array
