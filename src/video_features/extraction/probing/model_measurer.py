"""`ModelMeasurer`: runs the test passes of a `ModelProbe`, on a temporary copy of a model or on the loaded model."""

import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any, Protocol

import numpy as np
from torch import nn

from ..._utils.logs import log_and_ignore
from ...errors import InputRejectedError, SettingsError, VideoFeaturesError, format_exception
from ...messages import Hint
from ...outputs.model_signature import ModelSignature
from ...runtimes.base import Array, iter_leaves
from ...runtimes.devices import CPU, Device
from ...runtimes.model_runner import ModelRunner
from ...runtimes.pytorch import TorchRuntime
from ..inference.model_host import ModelHost
from ..stream import Stream
from .batch_check import TOLERANCES, is_close
from .generated_inputs import GeneratedInputs
from .probe_passes import (
    CpuOnly,
    PrecisionRecorder,
    ProbePasses,
    build_on,
    describe_hardware,
    fork_random_states,
    probing_on,
)
from .probe_result import BatchFactory, ProbeResult

log = logging.getLogger(__name__)

NUM_SAMPLED_VALUES = 16
CLIP_AXES = 4  # (C, T, H, W)


class MeasuredProbe[Details](Protocol):
    """The inputs, outputs and device of the test passes. `ModelProbe` implements and documents it."""

    stream: Stream

    @property
    def generated_inputs(self) -> GeneratedInputs: ...
    @property
    def is_deferred(self) -> bool: ...
    @property
    def test_result(self) -> ProbeResult[Details]: ...
    def choose_device(self) -> Device: ...
    def prepare_model(self, model: nn.Module, make_batch: BatchFactory) -> tuple[nn.Module, Details]: ...
    def split_features(self, features: Array, details: Details) -> list[Array]: ...
    def outputs_agree(self, details: Details, tolerance: float, actual: Array, expected: Array) -> bool: ...


class ModelMeasurer[Details]:
    """Runs a model on test inputs, without ever holding two copies on a GPU. For `only_plans`, see `ProbeOptions`."""

    def __init__(self, probe: MeasuredProbe[Details], host: ModelHost, *, only_plans: bool) -> None:
        self._probe = probe
        self._stream = probe.stream
        self._host = host
        self._only_plans = only_plans
        self._spare_model: nn.Module | None = None  # see `measure_layout`

    def measure_copy(self, inputs: Sequence[Any], device: Device) -> ProbeResult[Details]:
        """Build a temporary model, and test its output shape, its determinism, and whether batching affects it.

        A user's model is also built a second time, to detect random weights or hidden state.
        """
        with probing_on(device):
            wrapper, result, second_features = self._compare_passes(self._build_model(device), inputs, device)
            if not result.is_deterministic or not self._stream.is_custom:
                return result
            if result.is_batch_independent and self._mixes_contrasting_inputs(wrapper, result, device):
                result = replace(result, is_batch_independent=False)
            del wrapper.model  # two models may not fit in memory
            with log_and_ignore(Exception, log, "Cannot build %s again", self._stream.model):
                wrapper.model = self._build_model(device)
                with fork_random_states(seed=1):
                    # Run the second input (index 1) through the rebuilt model.
                    rebuilt_features = ProbePasses(inputs, device).compute(wrapper, 1)
                result = replace(result, is_deterministic=is_close(rebuilt_features, second_features))
            return result

    def measure_first_real_inputs(self, runner: ModelRunner, inputs: Sequence[Any]) -> ProbeResult[Details]:
        """Test the loaded model on real inputs. A model that may be stateful is then rebuilt, to reset its state."""
        with self._borrow_wrapper(runner) as loaded:
            result = self._compare_passes(loaded.model, inputs, runner.device)[1]
            if not result.is_deterministic:
                del loaded.model
                loaded.model = self._build_model(runner.device)
        return result

    def measure_layout(self, inputs: Sequence[Any], runner: ModelRunner | None) -> ProbeResult[Details]:
        """Measure the output shape and details for a new input size. Other fields are copied from the first result."""

        def measure(model: nn.Module, device: Device) -> ProbeResult[Details]:
            passes = ProbePasses(inputs, device)
            with self._explain_failure(inputs[0]):
                wrapper, details = self._probe.prepare_model(model, passes.make_batch)
                return replace(self._probe.test_result, shape=passes.compute(wrapper, 0).shape[1:], details=details)

        if runner is not None and isinstance(runner.runtime, TorchRuntime) and self._probe.test_result.is_deterministic:
            with self._borrow_wrapper(runner) as loaded:
                return measure(loaded.model, runner.device)
        # Use a spare copy of the model. Either no PyTorch model is loaded (with OpenVINO, or in a dry run), or the
        # loaded model may be stateful and must not see test inputs.
        device = self._probe.choose_device() if runner is None else CPU
        with probing_on(device):
            if self._spare_model is None:
                self._spare_model = self._build_model(device)
            return measure(self._spare_model, device)

    def create_cpu_signature(self) -> ModelSignature | None:
        """Return what the model computes for one generated input on the CPU, or None if it cannot run there."""
        with log_and_ignore(Exception, log, "%s cannot run on the CPU", self._stream.model), probing_on(CPU), CpuOnly():
            item_shape = self._probe.generated_inputs.make_item(0).shape
            passes = ProbePasses(self._probe.generated_inputs.make_test_inputs(item_shape), CPU)
            wrapper, details = self._probe.prepare_model(self._build_model(CPU), passes.make_batch)
            outputs = self._probe.split_features(passes.compute(wrapper, 1), details)
            return ModelSignature([list(item_shape)], [_project(output.ravel()) for output in outputs], "cpu")
        return None

    def _compare_passes(
        self, model: nn.Module, inputs: Sequence[Any], device: Device
    ) -> tuple[nn.Module, ProbeResult[Details], Array]:
        """Test whether a model is deterministic, and whether two inputs give the same features in a batch as alone.

        Returns the model inside the wrapper that selects its outputs, the findings, and the second input's features.
        """
        passes = ProbePasses(inputs, device)
        with self._explain_failure(inputs[0]), fork_random_states(seed=0):
            wrapper, details = self._probe.prepare_model(model, passes.make_batch)
            first, second, first_again = (passes.compute(wrapper, index) for index in (0, 1, 0))
            if first.ndim < 2 or len(first) != 1:
                raise SettingsError(
                    f"{self._stream.model} returns the shape {first.shape} for a batch of one input",
                    hints=["make it return (batch, dimension), as with flatten(1) instead of squeeze()"],
                )
            recorder = PrecisionRecorder(wrapper)  # notes the lowest precision in which the model computes
            is_batch_independent = False
            with log_and_ignore(Exception, log, "%s fails on a batch of two inputs", self._stream.model), recorder:
                together = passes.compute(wrapper, 0, 1)
                tolerance = TOLERANCES[recorder.precision]
                alone = np.concatenate([first, second])
                is_batch_independent = self._probe.outputs_agree(details, tolerance, together, alone)
        split = partial(self._probe.split_features, details=details)
        outputs = zip(split(first), split(second), strict=True)
        result = ProbeResult(
            shape=first.shape[1:],
            # A few random projections of each output serve as a fingerprint of the model's results.
            samples=[_project(np.append(*pair)) for pair in outputs],
            # The same batch runs in the same kernels, so half precision needs no wider tolerance here.
            is_deterministic=self._probe.outputs_agree(details, TOLERANCES["fp32"], first_again, first),
            is_batch_independent=is_batch_independent,
            details=details,
            hardware=describe_hardware(device),
            precision=recorder.precision,
        )
        return wrapper, result, second

    def _mixes_contrasting_inputs(self, wrapper: nn.Module, result: ProbeResult[Details], device: Device) -> bool:
        with log_and_ignore(Exception, log, "%s rejects contrasting inputs", self._stream.model), fork_random_states(0):
            passes = ProbePasses(self._probe.generated_inputs.make_contrasting_inputs(), device)
            together = passes.compute(wrapper, 0, 1)
            # Check only whether the batch changes the features of the quiet or dark input.
            expected = np.concatenate([passes.compute(wrapper, 0), together[1:]])
            return not self._probe.outputs_agree(result.details, TOLERANCES[result.precision], together, expected)
        return False

    def _build_model(self, device: Device) -> nn.Module:
        try:
            with self._host.load_options.apply():
                return build_on(device, partial(self._stream.build_model, self._host.local_weights.path))
        except Exception as error:
            if isinstance(error, VideoFeaturesError) or not self._only_plans:
                raise
            cause = f"{self._stream.model} cannot be built on this machine ({format_exception(error)})"
            raise InputRejectedError(cause) from error

    @contextmanager
    def _borrow_wrapper(self, runner: ModelRunner) -> Iterator[Any]:
        """Yield the loaded model's wrapper, which holds the model in its attribute `model`."""
        assert isinstance(runner.runtime, TorchRuntime)
        # A model that rejected the generated inputs in fp32 may need autocast, so use the run's precision for it.
        precision = runner.precision if self._probe.is_deferred else "fp32"
        with probing_on(runner.device, precision), runner.runtime.lend_model() as wrapper:
            yield wrapper

    @contextmanager
    def _explain_failure(self, model_input: Any) -> Iterator[None]:
        """Turn an exception from the user's model into an InputRejectedError that gives the shape of the batch."""
        try:
            yield
        except VideoFeaturesError:
            raise
        except Exception as error:
            leaves = list(iter_leaves(model_input))
            shapes = " and ".join(str((1, *leaf.shape)) for leaf in leaves)
            cause = f"{self._stream.model} fails on a batch of shape {shapes} ({format_exception(error)})"
            hint = "check its transform, and that it accepts float32"
            if leaves[0].ndim > CLIP_AXES:
                hint = "the transform must return one frame: from a video model's processor, take `.pixel_values[0][0]`"
            other_inputs = Hint("a module gets clips with {stack_size}, and audio with {sample_rate}")
            raise InputRejectedError(cause, hints=[hint, other_inputs]) from error


def _project(values: Array) -> list[float]:
    """Reduce the values to a few sums with fixed random weights. Each value contributes to exactly one sum."""
    weighted = np.nan_to_num(values) * np.random.RandomState(0).standard_normal(len(values))
    return [float(f"{block.sum():.6g}") for block in np.array_split(weighted, NUM_SAMPLED_VALUES)]
