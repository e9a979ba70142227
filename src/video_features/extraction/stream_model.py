"""`StreamModel`: the weights and the loaded model of a `Stream`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any

from ..errors import WeightsError
from ..media import Frame
from ..media.timeline.windows import Window
from ..runtimes.base import ModelSpec, Placement, iter_leaves
from ..runtimes.devices import default_batch_size
from ..runtimes.model_runner import ModelRunner
from ..weights import LocalWeights
from ..weights.resolve import FETCH_COMMAND, resolve_weights, verify_weights
from .stream import Stream

if TYPE_CHECKING:
    from torch import nn

DEVICE_CHUNK_SIZE = 16  # frames preprocessed together on a GPU, to amortize kernel launches
# OpenVINO saves about a quarter of PyTorch's time, so converting a model pays off after roughly this many inputs.
FIRST_RUN_FRAMES = 128
FIRST_RUN_WINDOWS = 32  # of several frames, or of audio


class StreamModel:
    """Obtains the weights of a stream, and loads its model. Error messages suggest `fetch_command`."""

    model: ModelRunner  # set by `load`
    device_transform: Callable[[Sequence[Frame]], Any] | None = None  # replaces `preprocess` on a GPU
    chunk_size = 4  # items per preprocessing task; more gain little, and wait in memory at full size

    def __init__(self, stream: Stream, fetch_command: str = FETCH_COMMAND) -> None:
        self.stream = stream
        self.fetch_command = fetch_command

    @cached_property
    def local_weights(self) -> LocalWeights:
        """The verified local weights, downloaded if missing. Raises WeightsError."""
        stream = self.stream
        return resolve_weights(
            stream.weights, model=stream.model, setting=stream.weights_setting, command=self.fetch_command
        )

    def describe_model(self, cache_key: str) -> ModelSpec:
        """Describe the model without building it. `cache_key` and the weights identify it among converted models."""
        stream = self.stream
        classes = "zero-shot" if stream.prompts else stream.labels
        key = f"{stream.key} {stream.model} {self.local_weights.sha256}{stream.configuration} {classes} {cache_key}"
        has_windows = stream.window != Window()  # the default window is a single frame or excerpt
        has_steps_per_window = stream.steps is not None
        passes_are_long = has_windows or has_steps_per_window or stream.is_autoregressive
        first_run_inputs = FIRST_RUN_WINDOWS if passes_are_long else FIRST_RUN_FRAMES
        if stream.encodes:  # windows hold outputs of the model's `encode`, which the next runtime could not use
            first_run_inputs = 0  # convert at once
        usual_length = stream.get_usual_length()
        return ModelSpec(stream.model, self._build_model, key, passes_are_long, usual_length, first_run_inputs)

    def load(self, placement: Placement, cache_key: str) -> None:
        """Load the model. See `describe_model` for `cache_key`."""
        stream = self.stream
        spec = self.describe_model(cache_key)
        head = None if stream.prompts is None else stream.prompts.load_head(self.local_weights.path, spec.key)
        self.model = ModelRunner(spec, placement, head)
        device = getattr(self.model.runtime, "preprocessing_device", None)
        if device is not None:
            from .preprocessing.device_transform import DeviceTransform, can_transform_on_device

            transform: Any = stream.preprocess
            if can_transform_on_device(transform, device) and _collates_tensors(stream):
                self.device_transform = DeviceTransform(transform, device)
                self.chunk_size = DEVICE_CHUNK_SIZE

    def _build_model(self) -> nn.Module:
        weights = self.local_weights
        model = self.stream.build_model(weights.path)
        if verify_weights(weights.path, weights.record) != weights.sha256:  # the metadata has this digest
            raise WeightsError(f"{weights.path}: the file changed during the run; rerun the command")
        return model


def choose_batch_size(stream: Stream, model: ModelRunner, requested: int | None) -> int:
    """Return the number of windows per forward pass, given the user's batch size or None for the default."""
    if requested is not None:
        return min(requested, model.runtime.max_rows or requested)
    return default_batch_size(
        stream.window.size, model.device, precision=model.precision, outputs_are_images=stream.is_frame_sized
    )


def _collates_tensors(stream: Stream) -> bool:
    """Whether `collate` accepts tensors: a plug-in's may support only arrays."""
    import torch

    window = [torch.zeros(3, 2, 2)] * stream.window.size
    try:
        return all(isinstance(leaf, torch.Tensor) for leaf in iter_leaves(stream.collate(window)))
    except (TypeError, ValueError, AttributeError, RuntimeError):
        return False
