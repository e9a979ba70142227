"""`ModelProbe`: finds out what a model computes by running it on two fixed inputs, once for each input size.

    A          the shape of the output
    B
    A again    the same values, unless the model samples or keeps a state
    A and B    the same values as alone, unless the inputs of a batch affect each other
    B first    with a user's model built again: the same values, unless it has random weights or remembers A

If the settings select submodules, up to three earlier passes locate the submodules: see `layers/tracing.py`.
"""

from __future__ import annotations

import logging
import pickle
import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Generic

import numpy as np

from ..._utils.logs import log_and_ignore
from ...errors import SettingsError, VideoFeaturesError, format_exception
from ...media import RGB
from ...messages import Hint, to_message
from ...outputs.model_signature import ModelSignature
from ...runtimes.base import Array, building_models, iter_leaves, stack_inputs
from ...runtimes.devices import CPU, Device, choose_device
from ...runtimes.forward_lock import exclusive_forward
from ...storage.caches.disk_cache import disk_cached
from ..extractor import Extractor, count_test_samples, model_cache_key
from ..inference.batching import collate_crop
from ..preprocessing.image_transform import ImageTransform
from ..stream import Stream
from .device_check import FRAME_HEIGHT, FRAME_WIDTH, TOLERANCE, make_test_item, measure_difference
from .probe_result import Details, ProbeResult

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)

Shape = tuple[int, ...]
BatchFactory = Callable[..., Any]  # maps indices of test inputs to a new batch on the device

# Tried in order, before any video is open. A model whose transform keeps the aspect ratio may reject some sizes.
TEST_FRAME_SIZES = ((FRAME_HEIGHT, FRAME_WIDTH), (360, 640), (224, 224))
NUM_INPUTS = 2
ITEMS_PER_INPUT = 3  # a longer clip repeats the items
NUM_SAMPLED_VALUES = 16
MAX_CHOSEN_SEED = 2**32  # unless a program sets a seed, PyTorch draws one of 53 or 64 bits
TRANSFORM_REPEATS = 16
TRANSFORM_REPEATS_IF_DRAWING = 256  # if the transform draws random numbers: an augmentation may apply only rarely


class ModelProbe(ABC, Generic[Details]):
    """Probes a separately built copy of a stream's model, so that the test inputs cannot affect the extraction.

    A subclass wraps the model so that it returns the features to save, and describes those features in its `Details`.

    Args:
        device: The setting `device`. Once the model is loaded, its own device applies.
    """

    def __init__(self, extractor: Extractor, stream: Stream, device: str | None) -> None:
        self.stream = stream
        self._extractor = extractor
        self._host = extractor.vf_get_host(stream)
        self._model_key = self._host.describe_model(model_cache_key(extractor.settings)).key
        self._device_name = device
        self._has_random_transform = False
        self._test_items: list[Array] = []
        self._results: dict[Shape, ProbeResult[Details]] = {}
        self._warnings: set[str] = set()

    def attach(self) -> Stream:
        """Probe at a test size, and return the stream with its shapes. Raises SettingsError if the model fails."""
        errors: dict[Shape, SettingsError] = {}
        for size in TEST_FRAME_SIZES:
            self._test_items = [self._make_item(index, size) for index in range(NUM_INPUTS * ITEMS_PER_INPUT)]
            shape = self._test_items[0].shape
            if shape in errors:
                continue
            try:
                stream = self.fit_to_items(self.stream, shape)
            except SettingsError as error:
                errors[shape] = error
                continue
            slot = self.stream.vf_model_slot
            slot.probe = self
            if slot.is_custom and not isinstance(self.stream.preprocess, ImageTransform):
                self._check_transform(size)
            return stream
        first_error = next(iter(errors.values()))
        raise first_error

    @property
    def has_fixed_size(self) -> bool:
        """Whether the shapes at the test size are known to hold for all videos."""
        if self._extractor.audio is not None:
            return True
        transform = self.stream.preprocess
        return isinstance(transform, ImageTransform) and bool(transform.output_size)

    @property
    def test_result(self) -> ProbeResult[Details]:
        """The result at the test size, which does not depend on any video."""
        return self._results[self._test_items[0].shape]

    @property
    def has_integers(self) -> bool:
        """Whether any saved output holds integers."""
        return False

    @property
    def needs_plain_pytorch(self) -> bool:
        """Whether a conversion or a CUDA graph would freeze the model's state, or round its integers."""
        return not self.test_result.is_deterministic or self.has_integers

    def create_signature(self) -> ModelSignature:
        result = self.test_result
        if self._has_random_transform:
            return ModelSignature([], [], result.hardware)
        shapes = [list(self._test_items[0].shape), list(result.shape)]
        samples = result.samples if result.is_deterministic else []
        return ModelSignature(shapes, samples, result.hardware, has_integers=self.has_integers)

    def run(self, item_shape: Shape) -> ProbeResult[Details]:
        """Return the result for preprocessed items of this shape. Raises SettingsError if the model fails."""
        if self._extractor.audio is not None:  # the last window of every file may have another length
            item_shape = self._test_items[0].shape
        if item_shape not in self._results:
            with exclusive_forward():
                if item_shape not in self._results:
                    result = self._load_or_measure(item_shape)
                    self.report(result)
                    self._results[item_shape] = result
        return self._results[item_shape]

    def fit_to_items(self, stream: Stream, item_shape: Shape) -> Stream:
        """Return the stream with the shapes that it has for preprocessed items of this shape."""
        embeddings = stream.postprocess(np.ones((1, *self.run(item_shape).shape), np.float32), item_shape)
        return stream.changed(embedding_shape=embeddings.shape[1:])

    def fit_to_frames(self, stream: Stream, get_frame_size: Callable[[], tuple[int, int]]) -> Stream:
        """Return the stream with the shapes that it has for a video, without reading more than its frame size."""
        if self.has_fixed_size:
            return stream
        return self.fit_to_items(stream, self._make_item(0, get_frame_size()).shape)

    @abstractmethod
    def prepare_model(self, model: nn.Module, make_batch: BatchFactory) -> tuple[nn.Module, Details]:
        """Return a wrapper that computes the features to save, and their details.

        The wrapper holds the model in its attribute `model`. It may fill in the details during its first forward pass.
        """

    @abstractmethod
    def parse_details(self, values: dict[str, Any]) -> Details:
        """Restore the details of a result from JSON."""

    def split_features(self, features: Array, details: Details) -> list[Array]:
        """Split a batch's features into the outputs that are compared separately, because their scales may differ."""
        return [features]

    def report(self, result: ProbeResult[Details]) -> None:
        """Warn about what a new result shows."""
        log.debug("The probe of %s found %s", self.stream.model, result)
        name = self.stream.model
        if not result.is_deterministic:
            cause = f"{name} has random weights, samples or keeps a state, so the features of a video may vary"
            hints = [
                "load all of its weights, turn off its sampling, or reset its state in `forward`",
                "a VideoModel gets a whole video at once",
            ]
            self.warn_once(to_message(cause, hints=hints))
        elif not result.is_batch_independent and (self._extractor.settings.batch_size or 1) > 1:
            self.warn_once(f"{name} runs with batches of one, because it mixes or rejects several inputs")

    def warn_once(self, message: str) -> None:
        if message not in self._warnings:
            self._warnings.add(message)
            log.warning(message)

    def _check_transform(self, frame_size: tuple[int, int]) -> None:
        """Warn if the transform gives other results for the same input."""
        import torch

        def pickle_random_states() -> bytes:
            return pickle.dumps([random.getstate(), np.random.get_state(), torch.get_rng_state().numpy()])

        before = pickle_random_states()
        for repeat in range(TRANSFORM_REPEATS_IF_DRAWING):
            if repeat == TRANSFORM_REPEATS and pickle_random_states() == before:
                return  # the transform draws no random numbers, so further repeats would show nothing
            if not _agree(self._make_item(0, frame_size), self._test_items[0]):
                self._has_random_transform = True
                cause = "the transform is random or keeps a state, so features differ between runs"
                self.warn_once(to_message(cause, hints=["pass the evaluation transform"]))
                return

    def _make_item(self, index: int, frame_size: tuple[int, int]) -> Array:
        """Return a preprocessed test item. Raises SettingsError if the transform fails."""
        item = self._make_raw_item(index, frame_size)
        try:
            return np.asarray(self.stream.preprocess(item))
        except VideoFeaturesError:
            raise
        except Exception as error:  # raised by the user's transform
            cause = f"the transform of {self.stream.model} fails ({format_exception(error)})"
            hint = "it gets uint8 arrays (H, W, 3), so start a torchvision transform with ToPILImage()"
            has_frames = self._extractor.audio is None
            raise SettingsError(cause, hints=[hint] if has_frames else []) from error

    def _make_raw_item(self, index: int, frame_size: tuple[int, int]) -> Any:
        """Generate what `Stream.preprocess` takes: an embedding, a frame, audio samples, or a frame with its audio."""
        if self.stream.over is not None:
            shape = self.stream.over.output_shape
            if callable(shape):
                shape = shape(*frame_size)
            return np.random.RandomState(index).normal(0, 1 + index, shape).astype(np.float32)
        num_samples = count_test_samples(self._extractor)
        if num_samples is None:
            return _make_frame(index, *frame_size)
        noise = make_test_item(index, has_frames=False, num_samples=num_samples)
        samples = noise / (1 + index)  # each item is quieter than the previous item
        if self._extractor.audio is not None:
            return samples
        return _make_frame(index, *frame_size), samples

    def _load_or_measure(self, item_shape: Shape) -> ProbeResult[Details]:
        """Read the result from the disk cache, or else run the model."""
        device = self.choose_device()

        # The arguments only form the cache key. A user's model is never cached, because its code may read any file.
        @disk_cached("torch", unless=lambda *arguments: self.stream.vf_model_slot.is_custom)
        def probe_model(model_key: str, input_shape: list[int], device_type: str) -> dict[str, Any]:
            result = self._measure(self._make_inputs(item_shape), device)
            if device.type == "cuda":
                import torch

                torch.cuda.empty_cache()  # worker processes need the memory
            return asdict(result)

        values = probe_model(self._model_key, [self.stream.window.size, *item_shape], device.type)
        values["details"] = self.parse_details(values["details"])
        return ProbeResult(**values)

    def choose_device(self) -> Device:
        """Return the loaded model's device, or else the requested device if it is known to work here, or the CPU."""
        if hasattr(self._host, "runner"):
            return self._host.runner.device
        try:
            device = choose_device(self._device_name)
        except SettingsError as error:  # only the workers of a cluster may have the device
            log.debug("Probing %s on the CPU: %s", self.stream.model, error)
            return CPU
        return CPU if device.is_provisional else device

    def _make_inputs(self, item_shape: Shape) -> list[Any]:
        stream = self.stream
        items = [_resize_nearest(item, item_shape) for item in self._test_items]
        stream.check_memory(stream.window.size, items[0].nbytes)
        inputs = []
        for first in range(0, len(items), ITEMS_PER_INPUT):
            window = [items[first + index % ITEMS_PER_INPUT] for index in range(stream.window.size)]
            inputs.append(collate_crop(stream, window, crop=0))
        return inputs

    def _measure(self, inputs: Sequence[Any], device: Device) -> ProbeResult[Details]:
        """Build the model on the device, and run the passes that this module's docstring lists."""
        make_batch = partial(_make_batch, inputs, device)
        with _probing_on(device) as hardware:
            model = self._build_model()
            with self._explain_failure(inputs[0]):
                with _fork_random_states(seed=0):
                    model, details = self.prepare_model(model.to(str(device)), make_batch)
                    result, second_features = self._compare_passes(model, make_batch, details, hardware)
                is_test_size = not self._results
                if result.is_deterministic and self.stream.vf_model_slot.is_custom and is_test_size:
                    with log_and_ignore(Exception, log, "Cannot build %s again", self.stream.model):
                        rebuilt_features = self._run_rebuilt_model(model, make_batch, device)
                        result = replace(result, is_deterministic=_agree(rebuilt_features, second_features))
                return result

    def _build_model(self) -> nn.Module:
        import torch

        # A program that sets a seed gets the same random weights in every run.
        is_seeded = torch.initial_seed() <= MAX_CHOSEN_SEED
        with torch.random.fork_rng(devices=[], enabled=is_seeded), self._host.load_options.apply():
            return self.stream.build_model(self._host.local_weights.path).eval()

    def _run_rebuilt_model(self, wrapper: nn.Module, make_batch: BatchFactory, device: Device) -> Array:
        """Replace the wrapper's model with a newly built model, and return the features of the second input."""
        del wrapper.model  # two models may not fit in memory
        wrapper.model = self._build_model().to(str(device))
        with _fork_random_states(seed=1):
            return self._compute_features(wrapper, make_batch(1))

    @contextmanager
    def _explain_failure(self, test_input: Any) -> Iterator[None]:
        """Turn an exception from the user's model into a SettingsError that gives the shape of the batch."""
        try:
            yield
        except VideoFeaturesError:
            raise
        except Exception as error:
            shapes = " and ".join(str((1, *leaf.shape)) for leaf in iter_leaves(test_input))
            cause = f"{self.stream.model} fails on a batch of shape {shapes} ({format_exception(error)})"
            other_inputs = Hint("a module gets clips with {stack_size}, and audio with {sample_rate}")
            hint = "check its transform, and that it accepts float32"
            raise SettingsError(cause, hints=[hint, other_inputs]) from error

    def _compare_passes(
        self, model: nn.Module, make_batch: BatchFactory, details: Details, hardware: str
    ) -> tuple[ProbeResult[Details], Array]:
        """Run both test inputs alone and as one batch. Return the result, and the features of the second input."""
        split = partial(self.split_features, details=details)

        def all_outputs_agree(actual: Array, expected: Array) -> bool:
            return all(map(_agree, split(actual), split(expected)))

        first, second, first_again = (self._compute_features(model, make_batch(index)) for index in (0, 1, 0))
        if first.ndim < 2 or len(first) != 1:
            raise SettingsError(
                f"{self.stream.model} returns the shape {first.shape} for a batch of one input",
                hints=["make it return (batch, dimension), as with flatten(1) instead of squeeze()"],
            )
        try:
            together = self._compute_features(model, make_batch(0, 1))
            is_batch_independent = all_outputs_agree(together, np.concatenate([first, second]))
        except Exception as error:  # raised by the user's model
            log.debug("%s fails on a batch of two inputs: %s", self.stream.model, format_exception(error))
            is_batch_independent = False
        samples = [_project(np.append(*pair)) for pair in zip(split(first), split(second), strict=True)]
        is_deterministic = all_outputs_agree(first_again, first)
        return ProbeResult(first.shape[1:], samples, is_deterministic, is_batch_independent, details, hardware), second

    def _compute_features(self, model: nn.Module, batch: Any) -> Array:
        features, _ = model(batch)
        return np.array(features.float().numpy(force=True))  # a copy: the model may reuse its output buffer


def _make_batch(inputs: Sequence[Any], device: Device, *indices: int) -> Any:
    """Stack the inputs at `indices` into a new batch on the device."""
    import torch

    selected = [inputs[index] for index in indices]
    return stack_inputs(selected, lambda arrays: torch.from_numpy(np.stack(arrays)).contiguous().to(str(device)))


@contextmanager
def _probing_on(device: Device) -> Iterator[str]:
    """Select the device, turn off gradients and TF32, and fork the random generators. Yield the hardware's name."""
    import torch

    from ...runtimes.gpu_allocator import configure_allocator
    from ...runtimes.pytorch import allow_tf32

    configure_allocator(device)
    with building_models(fixes_cores=False), torch.inference_mode(False), torch.no_grad(), ExitStack() as stack:
        hardware = _describe_hardware(device)
        if device.type == "cuda":
            stack.enter_context(torch.cuda.device(device.index))
            stack.enter_context(allow_tf32(False))
        stack.enter_context(_fork_random_states())
        yield hardware


def _describe_hardware(device: Device) -> str:
    import torch

    if device.type == "cuda":
        return torch.cuda.get_device_name(device.index)
    if device.type == "cpu":
        return torch.backends.cpu.get_cpu_capability()
    return device.type


@contextmanager
def _fork_random_states(seed: int | None = None) -> Iterator[None]:
    """Restore the global generators afterward. With a seed, a model that samples gets the same verdict in every run."""
    import torch

    with torch.random.fork_rng(devices=[]), ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        stack.callback(np.random.set_state, np.random.get_state())
        if seed is not None:
            random.seed(seed)
            np.random.seed(seed)
            torch.default_generator.manual_seed(seed)
        yield


def _agree(actual: Array, expected: Array) -> bool:
    """Compare within `TOLERANCE`. NaN counts as zero here; the run reports any NaN in the features of a real video."""
    return measure_difference(np.nan_to_num(actual), np.nan_to_num(expected)) <= TOLERANCE


def _project(values: Array) -> list[float]:
    """Reduce the values to a few sums with fixed random weights. Each value contributes to exactly one sum."""
    weighted = np.nan_to_num(values) * np.random.RandomState(0).standard_normal(len(values))
    return [float(f"{block.sum():.6g}") for block in np.array_split(weighted, NUM_SAMPLED_VALUES)]


def _make_frame(index: int, height: int, width: int) -> RGB:
    """Return colored tiles. Each frame is brighter than the previous frame, so that even their means differ."""
    brightest = 256 * (index + 1) // (NUM_INPUTS * ITEMS_PER_INPUT)
    tiles = np.random.RandomState(index).randint(0, brightest, (15, 20, 3), np.uint8)  # the same in every NumPy
    return _resize_nearest(tiles, (height, width, 3))


def _resize_nearest(array: Array, shape: Shape) -> Array:
    for axis, size in enumerate(shape):
        array = array.take(np.arange(size) * array.shape[axis] // size, axis)
    return array
