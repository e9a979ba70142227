"""`ModelProbe`: finds out what a model computes, by running it on two inputs.

    A             the shape of the output
    B
    A again       the same values, unless the model samples or keeps a state
    A and B       the same values as alone, unless the inputs of a batch affect each other

A and B are generated, and run on a copy of the model that is freed before the run loads the model. A user's model is
also tested with:

    quiet, loud   the quiet input has the same values alone as beside the loud input
    B first       with the model built again: the same values, unless it has random weights or remembers A

If the model or its transform rejects generated inputs, the probe is deferred: A and B are then the first real inputs.
For any further input size, only the layout of the outputs is measured. `BatchCheck` later tests a real batch.
If the settings select submodules, earlier passes locate the submodules: see `layers/tracing.py`.
"""

import json
import logging
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import asdict, dataclass, field, replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

import numpy as np

from ...errors import InputRejectedError, MediaError, SettingsError
from ...messages import Message, to_message
from ...outputs.model_signature import ModelSignature
from ...outputs.provenance import get_recorded_settings
from ...runtimes.base import Array
from ...runtimes.devices import CPU, Device, choose_device
from ...runtimes.forward_lock import exclusive_forward
from ...runtimes.model_runner import ModelRunner
from ...settings import FeatureSettings
from ...storage.caches.disk_cache import disk_cached
from ..inference.model_host import ModelHost
from ..preprocessing.image_transform import ImageTransform
from ..stream import UNKNOWN_SHAPE, Stream
from .batch_check import TOLERANCES, BatchCheck, Outputs, is_close, run_one_by_one
from .device_check import FRAME_HEIGHT, FRAME_WIDTH
from .generated_inputs import GeneratedInputs, preprocess_or_explain
from .probe_result import BatchFactory, ProbeFindings, ProbeResult, Shape

if TYPE_CHECKING:
    from torch import nn

    from .model_measurer import ModelMeasurer

log = logging.getLogger(__name__)

FindingsByKey = Mapping[str, ProbeFindings[Any]]  # by `ModelProbe.key`

# Tried in order, before any video is open. A model whose transform keeps the aspect ratio may reject some sizes.
TEST_FRAME_SIZES = ((FRAME_HEIGHT, FRAME_WIDTH), (360, 640), (224, 224))


@dataclass(frozen=True)
class ProbeOptions:
    """How this process probes the models that it builds.

    Attributes:
        known: Results of earlier probes to reuse, for example from an extractor that is already loaded.
        ask_worker: A function that probes the user's models in a worker process, and returns the findings.
        avoids_gpu: Probe on the CPU, because the GPUs are reserved for the worker processes.
        only_plans: Set in a dry run and in Ray's driver. The models may be meant for another machine, so a model that
            cannot be built here causes only a warning.
    """

    known: FindingsByKey = field(default_factory=dict)
    ask_worker: Callable[[], FindingsByKey] | None = None
    avoids_gpu: bool = False
    only_plans: bool = False


_options: ContextVar[ProbeOptions] = ContextVar("probe_options")


@contextmanager
def probe_options(**changes: Any) -> Iterator[None]:
    """Change fields of `ProbeOptions` for the extractors that are built within the block."""
    token = _options.set(replace(_options.get(ProbeOptions()), **changes))
    try:
        yield
    finally:
        _options.reset(token)


@dataclass(frozen=True, kw_only=True)
class ProbeContext:
    """What a probe needs to know about the extractor of its stream.

    Attributes:
        model_key: See `model_cache_key`.
        num_samples: The number of audio samples in a generated item, or None for a model without audio.
    """

    feature: str
    settings: FeatureSettings
    model_key: str
    has_frames: bool
    num_samples: int | None
    is_built_in: bool
    has_several_streams: bool
    get_host: Callable[[Stream], ModelHost]


def get_probe(stream: Stream) -> ModelProbe[Any] | None:
    """Return a stream's probe, if its model needs probing."""
    probe = stream.probe
    assert probe is None or isinstance(probe, ModelProbe)
    return probe


class ModelProbe[Details](ABC):
    """Runs a stream's model on test inputs to find its output shapes, and whether it is deterministic and batchable.

    A subclass wraps the model so that it returns the features to save, and describes those features in its `Details`.

    Args:
        device: The setting `device`. Once the model is loaded, its own device applies.

    Attributes:
        key: Identifies the stream in every process of a run.
        has_asked_worker: Whether the findings come from a worker process.
    """

    def __init__(self, context: ProbeContext, stream: Stream, device: str | None) -> None:
        self.stream = stream
        self._context = context
        self._host = context.get_host(stream)
        self._model_key = self._host.describe_model(context.model_key).key
        self._device_name = device
        self._options = _options.get(ProbeOptions())
        self._batch_check = BatchCheck(self._warn_about_batches)
        self._unprobed_shapes: set[Shape] = set()
        # `key` identifies this probe's findings when they are passed to another extractor or process.
        names = [context.feature, stream.key, stream.model, self._host.local_weights.sha256]
        self.key = json.dumps([*names, get_recorded_settings(context.settings)], default=str)
        self.findings: ProbeFindings[Details] = ProbeFindings()
        self.has_asked_worker = False

    def attach(self) -> Stream:
        """Run the probe on generated inputs, and return the stream with the output shapes that were found.

        Raises:
            SettingsError: The model's outputs cannot be saved, or its transform is random.
        """
        # Prefer the findings of an earlier probe. For a user's model, next ask a worker process. Otherwise probe here.
        findings = self._options.known.get(self.key)
        if findings is None and self.stream.is_custom and self._options.ask_worker is not None:
            findings = self._options.ask_worker().get(self.key)
            self.has_asked_worker = findings is not None
        if findings is None:
            self._check_transform()
            self._try_test_sizes()
        else:
            self.findings = findings
        self.stream = self.stream.changed(probe=self)  # from now on, the stream's batches go through `run_batch`
        if self.findings.test_shape is not None:
            return self.fit_to_items(self.stream, self.findings.test_shape)
        # The model rejected the generated inputs, so it will be probed on its first real inputs.
        stream = self.stream if self.has_declared_shape else self.stream.changed(embedding_shape=UNKNOWN_SHAPE)
        # Any preprocessing other than our own transform may fail on real inputs too, so wrap it to explain its errors.
        if isinstance(stream.preprocess, ImageTransform):
            return stream
        return stream.changed(preprocess=partial(preprocess_or_explain, stream, has_frames=self._context.has_frames))

    @property
    def is_deferred(self) -> bool:
        """Whether generated inputs have failed, so that nothing is known before the first real inputs."""
        return self.findings.test_shape is None

    @property
    def is_repeatable(self) -> bool:
        """Whether generated inputs have shown that the model gives the same features each time."""
        return not self.is_deferred and self.test_result.is_deterministic

    @property
    def has_declared_shape(self) -> bool:
        """Whether the stream declares the shape of the saved features, so that it can run without any probe."""
        return False

    @property
    def has_fixed_size(self) -> bool:
        """Whether the stream's shapes are known to hold for all videos."""
        if self.is_deferred:
            return self.has_declared_shape
        if not self._context.has_frames:
            return True
        transform = self.stream.preprocess
        return isinstance(transform, ImageTransform) and bool(transform.output_size)

    @property
    def test_result(self) -> ProbeResult[Details]:
        """The result of the first probe, which used generated inputs unless the model rejected them."""
        return next(iter(self.findings.results.values()))

    @property
    def has_integers(self) -> bool:
        """Whether any saved output holds integers."""
        return False

    @property
    def has_layout_per_size(self) -> bool:
        """Whether `Details` have to be measured for each input size."""
        return True

    @property
    def needs_plain_pytorch(self) -> bool:
        """Whether to avoid OpenVINO and CUDA graphs, which could freeze the model's state or round integer outputs."""
        return self.is_deferred or not self.test_result.is_deterministic or self.has_integers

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

    def create_signature(self) -> ModelSignature:
        """Summarize the model's results for the generated inputs, so that later runs can detect a changed model.

        Must not be called if the model has rejected the generated inputs (`is_deferred`).
        """
        assert self.findings.test_shape is not None
        result = self.test_result
        shapes = [list(self.findings.test_shape), list(result.shape)]
        samples = result.samples if result.is_deterministic else []
        return ModelSignature(shapes, samples, result.hardware, has_integers=self.has_integers)

    @cached_property
    def measurer(self) -> ModelMeasurer[Details]:
        from .model_measurer import ModelMeasurer  # imports PyTorch, which cached results do not need

        return ModelMeasurer(self, self._host, only_plans=self._options.only_plans)

    def choose_device(self) -> Device:
        """Return the device on which this process may run the model."""
        host = self._context.get_host(self.stream)
        if hasattr(host, "runner"):
            return host.runner.device
        return CPU if self._options.avoids_gpu else self._get_requested_device()

    def _get_requested_device(self) -> Device:
        """Return the run's device if it is known to work here, or else the CPU."""
        try:
            device = choose_device(self._device_name)
        # On a cluster, the device may exist only on the workers' machines.
        except SettingsError as error:
            log.debug("Probing %s on the CPU: %s", self.stream.model, error)
            return CPU
        return CPU if device.is_provisional else device

    # Results

    def find_result(self, item_shape: Shape) -> ProbeResult[Details] | None:
        """Return the result for preprocessed items of this shape, if the model has been probed at that size."""
        # One result serves all audio lengths, since the last window of each file may have a different length.
        if not self._context.has_frames and self.findings.results:
            return self.test_result
        return self.findings.results.get(item_shape)

    def has_measured(self, item_shape: Shape) -> bool:
        return self.find_result(item_shape) is not None

    def run(self, item_shape: Shape) -> ProbeResult[Details]:
        """Return the probe's result for inputs of this shape, running the model if needed. Raises SettingsError."""
        result = self.find_result(item_shape)
        if result is not None:
            return result
        with exclusive_forward():
            return self._add_result(item_shape, self._measure_further_size(item_shape, runner=None))

    def fit_to_items(self, stream: Stream, item_shape: Shape) -> Stream:
        """Return a copy of the stream with the output shapes that result from preprocessed items of `item_shape`."""
        embeddings = self.stream.postprocess(np.ones((1, *self.run(item_shape).shape), np.float32), item_shape)
        return stream.changed(embedding_shape=embeddings.shape[1:])

    def fit_to_frames(self, stream: Stream, get_frame_size: Callable[[], tuple[int, int]]) -> Stream:
        """Return the stream with the output shapes that result from a video's frame size."""
        if self.has_fixed_size or self.is_deferred:
            return stream
        item = self._generate_inputs(get_frame_size()).make_item(0)
        return self.fit_to_items(stream, item.shape)

    def _add_result(self, item_shape: Shape, result: ProbeResult[Details]) -> ProbeResult[Details]:
        self.report(result)
        self.findings.details.append(result.details)
        self.findings.results[item_shape] = result
        return result

    def report(self, result: ProbeResult[Details]) -> None:
        """Warn if a result shows that the model is not deterministic, or cannot run in batches."""
        log.debug("The probe of %s found %s", self.stream.model, result)
        name = self.stream.model
        if not result.is_deterministic:
            cause = f"{name} has random weights, samples or keeps a state, so the features of a video may vary"
            hints = [
                "load all of its weights, turn off its sampling, or reset its state in `forward`",
                "a VideoModel gets a whole video at once",
            ]
            self.warn_once(to_message(cause, hints=hints))
        if not result.is_batch_independent:
            wants_batches = (self._context.settings.batch_size or 1) > 1 or self.choose_device() != CPU
            if wants_batches:
                self._warn_about_batches()

    def _warn_about_batches(self) -> None:
        self.warn_once(f"{self.stream.model} runs with batches of one, because it mixes or rejects several inputs")

    def warn_once(self, message: str) -> None:
        if message not in self.findings.warnings:
            self.findings.warnings.add(message)
            log.warning(message)

    # Before the model is loaded

    @property
    def generated_inputs(self) -> GeneratedInputs:
        return self._generate_inputs(self.findings.frame_size)

    def _generate_inputs(self, frame_size: tuple[int, int]) -> GeneratedInputs:
        context = self._context
        return GeneratedInputs(self.stream, frame_size, has_frames=context.has_frames, num_samples=context.num_samples)

    def _check_transform(self) -> None:
        """Raise SettingsError if a user's transform gives different results for the same input."""
        if not self.stream.is_custom or isinstance(self.stream.preprocess, ImageTransform):
            return
        from .probe_passes import is_random_transform

        for frame_size in TEST_FRAME_SIZES:
            make_item = partial(self._generate_inputs(frame_size).make_item, 0)
            try:
                is_random = is_random_transform(make_item, make_item())
            except InputRejectedError as error:
                log.debug("The transform of %s rejects frames of %s: %s", self.stream.model, frame_size, error)
                continue
            if is_random:
                raise SettingsError(
                    f"the transform of {self.stream.model} is random or keeps a state, so features would differ "
                    "between runs",
                    hints=["pass the evaluation transform", "to augment on purpose, transform frames in a VideoModel"],
                )
            return

    def _try_test_sizes(self) -> None:
        """Probe with each test frame size until the model accepts one. If none works, wait for real inputs."""
        # Keep only the messages, because the errors' tracebacks would keep the model in memory.
        failures: list[Message] = []
        tried_shapes = set()
        can_wait_for_real_inputs = self.has_declared_shape
        for frame_size in TEST_FRAME_SIZES:
            self.findings = ProbeFindings(frame_size=frame_size, warnings=self.findings.warnings)
            try:
                first_item = self.generated_inputs.make_item(0)
                # Preprocessing may resize different frame sizes to a shape that has already failed.
                if first_item.shape not in tried_shapes:
                    tried_shapes.add(first_item.shape)
                    self._probe_test_size(first_item)
                    return
            except (SettingsError, MediaError) as error:
                log.debug("Probing %s on frames of %s failed: %s", self.stream.model, frame_size, error)
                # If the first failure is about the input and not the settings, real inputs may still work.
                if not failures and isinstance(error, InputRejectedError | MediaError):
                    can_wait_for_real_inputs = True
                failures.append(to_message(error))
        if not can_wait_for_real_inputs:
            raise SettingsError(failures[0])
        from .probe_passes import release_memory

        release_memory(self.choose_device())
        self.findings = ProbeFindings(warnings=self.findings.warnings)
        warning = Message(
            "{} is checked on its first real inputs, which may not reveal a state, and runs in plain PyTorch, "
            "as generated inputs failed: {}",
            self.stream.model,
            failures[0],
        )
        self.warn_once(warning)

    def _probe_test_size(self, first_item: Array) -> None:
        """Probe the model on generated inputs of the shape of `first_item`, and store the result in `findings`."""

        def measure() -> ProbeResult[Details]:
            from .probe_passes import release_memory

            device = self.choose_device()
            result = self.measurer.measure_copy(self.generated_inputs.make_test_inputs(first_item.shape), device)
            release_memory(device)
            return result

        self._add_result(first_item.shape, self._load_or_measure(first_item.shape, measure))
        self.fit_to_items(self.stream, first_item.shape)  # raises if the shape contradicts the declared shape
        self.findings.test_shape = first_item.shape

    def _load_or_measure(self, item_shape: Shape, measure: Callable[[], ProbeResult[Details]]) -> ProbeResult[Details]:
        """Read a result for generated inputs from the disk cache, or else measure it."""

        # The arguments only form the cache key. A user's model is never cached, because its code may read any file.
        @disk_cached("torch", unless=lambda *arguments: self.stream.is_custom)
        def probe_model(model_key: str, input_shape: list[int], device_type: str) -> dict[str, Any]:
            with exclusive_forward():
                return asdict(measure())

        values = probe_model(self._model_key, [self.stream.window.size, *item_shape], self._get_requested_device().type)
        values["details"] = self.parse_details(values["details"])
        return ProbeResult(**values)

    def outputs_agree(self, details: Details, tolerance: float, actual: Array, expected: Array) -> bool:
        pairs = zip(self.split_features(actual, details), self.split_features(expected, details), strict=True)
        return all(is_close(*pair, tolerance) for pair in pairs)

    # During the extraction

    def run_batch(self, runner: ModelRunner, item_shape: Shape, inputs: Sequence[Any], size: int) -> Outputs:
        """Run the loaded model on real inputs: as one batch, or one by one if a batch would change their features."""
        if self._needs_probing(item_shape):
            # Check again under the lock, because another thread may have probed this shape meanwhile.
            with exclusive_forward():
                if self._needs_probing(item_shape):
                    self._probe_loaded_model(runner, item_shape, [inputs[0], inputs[-1]])
        if item_shape in self._unprobed_shapes:  # probing has failed for this shape, so run without checks
            return runner(inputs, size)
        result = self.find_result(item_shape)
        if result is not None:
            return self._run_checked(runner, result, inputs, size)
        # The input size is new, but the model returns a single tensor, so this batch reveals the output shape.
        features, logits = self._run_checked(runner, self.test_result, inputs, size)
        self.findings.results.setdefault(item_shape, replace(self.test_result, shape=features.shape[1:]))
        return features, logits

    def _run_checked(
        self, runner: ModelRunner, result: ProbeResult[Details], inputs: Sequence[Any], size: int
    ) -> Outputs:
        """Run the model at batch size `size`, or on one input at a time if batching would change the features.

        `result` shows how the model behaved when it was probed. `_batch_check` verifies that on real inputs, by
        comparing a batch with the same inputs run one by one.
        """
        if size == 1:
            return runner(inputs, size)
        if not result.is_batch_independent:
            self._warn_about_batches()
            return run_one_by_one(runner, inputs)
        # Skip the batch check, because its extra passes could change the model's state.
        if not result.is_deterministic:
            return runner(inputs, size)
        precisions = [result.precision, runner.precision, "tf32" if runner.tf32 else "fp32"]
        tolerance = max(TOLERANCES[precision] for precision in precisions)
        return self._batch_check.run(runner, partial(self.outputs_agree, result.details, tolerance), inputs, size)

    def _needs_probing(self, item_shape: Shape) -> bool:
        if self.has_measured(item_shape) or item_shape in self._unprobed_shapes:
            return False
        return not self.findings.results or self.has_layout_per_size

    def _probe_loaded_model(self, runner: ModelRunner, item_shape: Shape, real_inputs: Sequence[Any]) -> None:
        """Probe the loaded model at a new input size. A failure raises SettingsError, unless a shape is declared."""
        try:
            if not self.findings.results:  # no input size has been probed yet
                result = self.measurer.measure_first_real_inputs(runner, real_inputs)
            elif self.is_deferred:  # the model rejects generated inputs, so further sizes need real inputs too
                result = self.measurer.measure_layout(real_inputs, runner)
            else:
                result = self._measure_further_size(item_shape, runner)
        except SettingsError as error:
            if not self.has_declared_shape:
                # Raise a plain SettingsError, so that outcomes do not show the name of an internal subclass.
                raise SettingsError(to_message(error)) from error
            # Run the model unchecked. It may have failed only because the probe uses batches of one.
            self._unprobed_shapes.add(item_shape)
            self.warn_once(Message("{} runs without checks: {}", self.stream.model, to_message(error)))
            return
        self._add_result(item_shape, result)

    def _measure_further_size(self, item_shape: Shape, runner: ModelRunner | None) -> ProbeResult[Details]:
        def measure() -> ProbeResult[Details]:
            return self.measurer.measure_layout(self.generated_inputs.make_test_inputs(item_shape), runner)

        return self._load_or_measure(item_shape, measure)
