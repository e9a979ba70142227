"""`ModelHost`: the weights, the loaded model and the batch size of a `Stream`."""

import copy
import logging
import math
import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..._utils.capture_lock import gpu_work
from ..._utils.process import get_architecture
from ...errors import WeightsError
from ...media import Frame
from ...media.timeline.windows import Window
from ...outputs.model_signature import ModelSignature
from ...outputs.provenance import IN_MEMORY_SOURCE
from ...runtimes.base import Array, ModelSpec, Placement, iter_leaves
from ...runtimes.devices import BF16_FRAMES_PER_BATCH, DEFAULT_FRAMES_PER_BATCH
from ...runtimes.fallbacks import suggest_plain_pytorch
from ...runtimes.model_runner import ModelRunner
from ...runtimes.thread_pools import get_thread_pools
from ...weights import LocalWeights, Weights
from ...weights.load_warnings import cache_load_warnings
from ...weights.resolve import FETCH_COMMAND, resolve_weights, verify_weights
from ...weights.selection import LoadOptions
from ..preprocessing.image_transform import ImageTransform
from ..stream import Stream
from ..warn_once import ModelWarnings

if TYPE_CHECKING:
    import torch
    from torch import nn

log = logging.getLogger(__name__)

DEVICE_CHUNK_SIZE = 16  # frames preprocessed together on a GPU, to amortize kernel launches
# Small frames decode so fast that the GPU needs larger chunks to keep up. A larger chunk is used only if the
# preprocessed frames are small too, because they stay in GPU memory.
SMALL_FRAME_PIXELS = 640 * 360
SMALL_FRAME_CHUNK_SIZE = 64
ONE_THREAD_CHUNK_SIZE = 16  # of small frames; with one core, smaller chunks only add switches between threads
# The number of values in a typical preprocessed frame. Larger frames get a smaller default batch size on a GPU.
USUAL_FRAME_VALUES = 3 * 256 * 256
# Optical flow on a GPU: a pass launches thousands of kernels, but its memory grows with the square of the frame size.
SMALL_FLOW_FRAME_VALUES = 3 * 256 * 512
SMALL_FLOW_BATCH, LARGE_FLOW_BATCH = 16, 4  # the most pairs of small frames, and of large frames


class WeightsInMemory(Weights):
    """The weights of a model that needs no checkpoint. `sha256` is the digest of its tensors."""

    @property
    def source(self) -> str:
        return IN_MEMORY_SOURCE


class ModelHost:
    """Downloads a stream's weights and loads its model. If a download fails, the error suggests `fetch_command`.

    Attributes:
        signature: Identifies a user's model by its results on test inputs. Set by `tie_to_results`.
        cpu_batch_size: The default batch size in OpenVINO, for fp32. Set by `enable_cpu_batches`.
        silence_embedding: With `continuous`, the embedding of the steps without audio, once it has been computed.
    """

    runner: ModelRunner  # set by `load`
    device_transform: Callable[[Sequence[Frame]], Any] | None = None  # replaces `preprocess` on a GPU
    load_options = LoadOptions()
    chunk_size = 4  # items per preprocessing task; larger chunks gain little, and hold more full-size frames
    # For an audio model, the duration of one input.
    audio_seconds = 0.0
    signature: ModelSignature | None = None
    cpu_batch_size = 1
    silence_embedding: Array | None = None
    _borrowed_placement: Placement | None = None

    def __init__(self, stream: Stream) -> None:
        self.stream = stream
        self.fetch_command = FETCH_COMMAND
        self.warnings = ModelWarnings()
        # The number of values per crop in the last preprocessed item that `choose_batch_size` was given.
        self._item_values: int | None = None
        self._logged_batch_size: int | None = None

    @cached_property
    def local_weights(self) -> LocalWeights:
        """The verified local weights, downloaded if missing. Raises WeightsError."""
        stream = self.stream
        if isinstance(stream.weights, WeightsInMemory):
            return LocalWeights(Path(os.devnull), stream.weights.sha256, stream.weights)
        return resolve_weights(
            stream.weights,
            model=stream.model,
            setting=stream.weights_setting,
            command=self.fetch_command,
            allows_folder=stream.is_custom,
        )

    @cached_property
    def text_encoder(self) -> Any:
        """The loaded text encoder, for a stream that has one."""
        assert self.stream.load_text_encoder is not None
        return self.stream.load_text_encoder(self.local_weights.path)

    def lend(self, stream: Stream, placement: Placement) -> ModelHost:
        """Return a host for an identical stream of another extractor. This model is loaded with `placement`."""
        borrowed = copy.copy(self)
        borrowed.stream = stream
        borrowed.warnings = ModelWarnings()
        borrowed._borrowed_placement = placement
        return borrowed

    def warn_once(self, topic: str, message: str) -> None:
        self.warnings.warn_once(self.stream.model, topic, message)

    def describe_model(self, cache_key: str) -> ModelSpec:
        """Describe the model without building it. `cache_key` becomes part of its key in the OpenVINO cache."""
        stream = self.stream
        classes = "zero-shot" if stream.prompts else stream.labels
        key = f"{stream.key} {stream.model} {self.local_weights.sha256}{stream.configuration} {classes} {cache_key}"
        if self.signature is not None:
            key += self.signature.cache_key
        has_windows = stream.window != Window()  # the default window is a single frame or excerpt
        passes_are_long = has_windows or stream.steps is not None or stream.is_autoregressive
        return ModelSpec(stream.model, self.build_model, key, passes_are_long, stream.get_usual_length())

    @property
    def needs_plain_pytorch(self) -> bool:
        probe = self.stream.probe
        return probe is not None and probe.needs_plain_pytorch

    def load(self, placement: Placement, cache_key: str) -> None:
        """Load the model into `self.runner`, on the device and in the runtime that `placement` specifies.

        `cache_key` goes into the key under which converted models are cached; see `describe_model`.
        """
        # Another host may have shared its loaded model through `lend`.
        if placement == self._borrowed_placement:
            return
        stream = self.stream
        spec = self.describe_model(cache_key)
        zero_shot_head = None if stream.prompts is None else stream.prompts.load_head(self.local_weights.path, spec.key)
        if self.needs_plain_pytorch:
            if placement.runtime not in ("auto", "torch"):
                log.warning("%s runs in plain PyTorch, as it may return integers or keep a state", stream.model)
            # On a GPU, the default runtime without graphs already runs the model itself as it is.
            keeps_runtime = placement.device.type == "cuda" and placement.runtime == "auto"
            placement = replace(placement, runtime="auto" if keeps_runtime else "torch", cuda_graphs=False)
        if placement.runtime in ("auto", "torch"):
            spec = replace(spec, estimate_untiled_bytes=stream.estimate_untiled_bytes)
        if self._is_tuned_for_cpu(placement):
            spec = replace(spec, build_model=self._build_tuned_model)
        with gpu_work(), cache_load_warnings(self.local_weights.path, spec.key):
            self.runner = ModelRunner(spec, placement, zero_shot_head)
            device = getattr(self.runner.runtime, "preprocessing_device", None)
            if device is not None:
                self._choose_preprocessing(device)

    def _is_tuned_for_cpu(self, placement: Placement) -> bool:
        if not self.stream.is_cpu_tuned:
            return False
        is_x86 = placement.device.type == "cpu" and get_architecture() == "x86_64"  # ARM has other kernels
        return is_x86 and placement.precision == "fp32" and placement.runtime != "compile"

    def _build_tuned_model(self) -> nn.Module:
        from ...runtimes.cpu_tuning import CpuTunedModel

        return CpuTunedModel(self.build_model())

    @suggest_plain_pytorch()
    def _choose_preprocessing(self, device: torch.device) -> None:
        """Preprocess on the device if that gives the same results, or else log why not."""
        from ..preprocessing.device_transform import DeviceTransform, matches_cpu

        name, transform = self.stream.model, self.stream.preprocess
        if not isinstance(transform, ImageTransform):  # normal for many models, such as all that take audio
            log.debug("%s preprocesses on the CPU, because its transform is not an ImageTransform", name)
        elif not _collates_tensors(self.stream):
            log.info("%s preprocesses on the CPU, because its collate function does not support tensors", name)
        elif not matches_cpu(transform, device):
            log.info("%s preprocesses on the CPU, because its transform gives different values on %s", name, device)
        else:
            self.device_transform = DeviceTransform(transform, device)
            self.chunk_size = DEVICE_CHUNK_SIZE

    def choose_chunk_size(self, item: object) -> int:
        """Return how many items to preprocess in one task, if all have the size of `item`."""
        if not isinstance(item, Frame) or item.size is None or not is_small_frame(item):
            return self.chunk_size
        if self.device_transform is None:
            return ONE_THREAD_CHUNK_SIZE if get_thread_pools().num_preprocessing_threads == 1 else self.chunk_size
        transform = self.stream.preprocess
        assert isinstance(transform, ImageTransform)
        num_values = transform.crops * 3 * math.prod(transform.crop or transform.size(*item.size))
        return SMALL_FRAME_CHUNK_SIZE if num_values <= USUAL_FRAME_VALUES else self.chunk_size

    @property
    def needs_item_size(self) -> bool:
        """Whether the default batch size is only a guess until `choose_batch_size` gets an item of the next video."""
        return self.runner.device.type != "cpu" and (self._item_values is None or self.stream.is_frame_sized)

    def choose_batch_size(self, stream: Stream, requested: int | None, item: Any = None) -> int:
        """Return the number of inputs per forward pass. `ModelRunner` halves it if GPU memory runs out.

        Args:
            stream: This model's stream, as adapted to the video.
            requested: The user's batch size, or None for the default.
            item: A preprocessed item of the video, or its `ItemSize`. By default, the last item that was given.
        """
        if item is not None:
            self._item_values = math.prod(item.shape) // stream.crops  # the default batch size depends on this
        if requested is None:
            size = self._choose_default_batch_size(stream)
            reason = f"the default for its inputs on {self.runner.device}"
        else:
            runtime_limit = self.runner.runtime.max_rows
            size = requested
            if runtime_limit:
                size = min(requested, max(runtime_limit, self.cpu_batch_size))
            reason = "as requested" if size == requested else "the largest that is faster in its runtime"
        if item is None:  # the memory limit cannot be applied without an item's size
            return size
        max_size = stream.get_max_batch_size(stream.window.size * item.nbytes)
        if max_size < size:
            size, reason = max_size, "the largest that fits in memory_limit"
        if self.runner.select_for(item.shape) is not self.runner:
            size, reason = 1, "because it needs tiles"
        if size != self._logged_batch_size:
            self._logged_batch_size = size
            log.debug("%s uses batch size %d, %s", stream.model, size, reason)
        return size

    def _choose_default_batch_size(self, stream: Stream) -> int:
        """Return the device's target number of frames per batch, divided by the frames in one model input.

        One second of audio counts as one frame. On a GPU, a large frame counts as several.
        """
        frames_per_item = max(1.0, self.audio_seconds)
        if self.runner.device.type == "cpu":
            frames_per_batch = self._choose_cpu_frames_per_batch(stream)
        else:
            frames_per_batch = DEFAULT_FRAMES_PER_BATCH[self.runner.device.type]
            relative_frame_size = (self._item_values or 0) / USUAL_FRAME_VALUES
            frames_per_item = max(frames_per_item, relative_frame_size)
        size = max(1, int(frames_per_batch / (stream.window.size * frames_per_item)))
        if not stream.is_frame_sized:
            return size
        has_small_frames = self._item_values is not None and self._item_values <= SMALL_FLOW_FRAME_VALUES
        return min(size, SMALL_FLOW_BATCH if has_small_frames else LARGE_FLOW_BATCH)

    def _choose_cpu_frames_per_batch(self, stream: Stream) -> int:
        if self.runner.precision == "bf16" and not stream.is_frame_sized:  # optical flow is never batched
            return BF16_FRAMES_PER_BATCH
        is_openvino = self.runner.runtime.max_rows is not None
        # A borrowed model is compiled for single frames, and a second batch size would double its memory.
        if is_openvino and self._borrowed_placement is None:
            return self.cpu_batch_size
        return 1

    def build_model(self) -> nn.Module:
        """Build the model in PyTorch, and load its weights."""
        weights = self.local_weights
        with self.load_options.apply():
            model = self.stream.build_model(weights.path)
        if isinstance(self.stream.weights, WeightsInMemory):
            return model
        # The outputs will record `weights.sha256`, so check that the file that was just loaded still has this digest.
        if verify_weights(weights.path, weights.record) != weights.sha256:
            raise WeightsError(f"{weights.path}: the file changed during the run; rerun the command")
        return model


def is_small_frame(item: object) -> bool:
    return isinstance(item, Frame) and item.size is not None and math.prod(item.size) <= SMALL_FRAME_PIXELS


def _collates_tensors(stream: Stream) -> bool:
    """Whether `collate` accepts tensors: a plug-in's `collate` may support only arrays."""
    import torch

    window = [torch.zeros(3, 2, 2)] * stream.window.size
    try:
        return all(isinstance(leaf, torch.Tensor) for leaf in iter_leaves(stream.collate(window)))
    except TypeError, ValueError, AttributeError, RuntimeError:
        return False
