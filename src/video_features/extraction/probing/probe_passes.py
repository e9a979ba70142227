"""Helpers that build and run a model for `ModelMeasurer` without changing global state, such as random seeds."""

import gc
import pickle
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from ...runtimes.base import Array, building_models, stack_inputs
from ...runtimes.devices import Device
from ...runtimes.gpu_allocator import configure_allocator, retry_with_spilling
from ...runtimes.pytorch import DTYPES, allow_tf32, stack_on_device
from ...runtimes.triton_overrides import disable_triton_overrides
from ...settings.feature_settings import Precision
from .batch_check import copy_arrays, is_close

# A larger initial seed means that the program has set no seed: PyTorch's own seeds have 53 or 64 bits.
MAX_CHOSEN_SEED = 2**32
TRANSFORM_REPEATS = 16
# A transform that draws random numbers is repeated more often, because an augmentation may apply only rarely.
TRANSFORM_REPEATS_IF_DRAWING = 256


class ProbePasses:
    """Runs models on two inputs, which have the indices 0 and 1."""

    def __init__(self, inputs: Sequence[Any], device: Device) -> None:
        self._inputs = inputs
        self._device = torch.device(str(device))

    def make_batch(self, *indices: int) -> Any:
        """Stack the inputs at `indices` into a new batch on the device."""
        selected = [copy_arrays(self._inputs[index]) for index in indices]
        return stack_inputs(selected, partial(stack_on_device, self._device, uses_copy_stream=False))

    def compute(self, model: nn.Module, *indices: int) -> Array:
        """Return the features of the inputs at `indices`, as one batch."""
        features, _ = retry_with_spilling(lambda: model(self.make_batch(*indices)))
        return np.array(features.float().numpy(force=True))  # a copy: the model may reuse its output buffer


class PrecisionRecorder(TorchFunctionMode):
    """Finds the lowest precision in which a model computes within the block, from its weights and activations."""

    def __init__(self, model: nn.Module) -> None:
        super().__init__()
        # Start with the weights' dtypes, because operators inside TorchScript do not reach `__torch_function__`.
        self._dtypes = {parameter.dtype for parameter in model.parameters()}

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        if isinstance(result, Tensor):
            self._dtypes.add(result.dtype)
        return result

    @property
    def precision(self) -> Precision:
        if torch.bfloat16 in self._dtypes:
            return "bf16"
        return "fp16" if torch.float16 in self._dtypes else "fp32"


class CpuOnly(TorchFunctionMode):
    """Within the block, putting a tensor on a GPU raises RuntimeError instead of creating a CUDA context."""

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        names = [str(value) for value in (*args, *kwargs.values()) if isinstance(value, str | torch.device)]
        if func is Tensor.cuda or any(name.startswith("cuda") for name in names):
            raise RuntimeError("the model needs a GPU")
        return func(*args, **kwargs)


@contextmanager
def probing_on(device: Device, precision: Precision = "fp32") -> Iterator[None]:
    """Select the device and the precision, turn off gradients and TF32, and fork the random generators."""
    configure_allocator(device)
    disable_triton_overrides(device)
    with building_models(fixes_cores=False), torch.inference_mode(False), torch.no_grad(), ExitStack() as stack:
        if device.type == "cuda":
            stack.enter_context(torch.cuda.device(device.index))
            stack.enter_context(allow_tf32(False))
        if precision != "fp32":
            stack.enter_context(torch.autocast(device.type, DTYPES[precision]))
        stack.enter_context(fork_random_states())
        yield


def is_seeded() -> bool:
    return torch.initial_seed() <= MAX_CHOSEN_SEED


def build_on(device: Device, build_model: Callable[[], nn.Module]) -> nn.Module:
    """Build a model on the device. A program that sets a seed gets the same random weights each time."""
    release_memory(device)
    with torch.random.fork_rng(devices=[], enabled=is_seeded()):
        model = build_model().eval()
    return retry_with_spilling(lambda: model.to(str(device)))


def release_memory(device: Device) -> None:
    """Free the GPU memory of models that are no longer used: a second copy may not fit."""
    if device.type != "cpu":
        gc.collect()  # hooks often put a model into a reference cycle
    if device.type == "cuda":
        with torch.cuda.device(device.index):
            torch.cuda.empty_cache()


def describe_hardware(device: Device) -> str:
    if device.type == "cuda":
        return torch.cuda.get_device_name(device.index)
    if device.type == "cpu":
        return torch.backends.cpu.get_cpu_capability()
    return device.type


@contextmanager
def fork_random_states(seed: int | None = None) -> Iterator[None]:
    """Restore the global random generators after the block. A `seed` makes the block's random numbers repeatable."""
    with torch.random.fork_rng(devices=[]), ExitStack() as stack:
        stack.callback(random.setstate, random.getstate())
        stack.callback(np.random.set_state, np.random.get_state())
        if seed is not None:
            random.seed(seed)
            np.random.seed(seed)
            torch.default_generator.manual_seed(seed)
        yield


def is_random_transform(transform_again: Callable[[], Array], first_result: Array) -> bool:
    """Return whether a transform gives other results for the same input."""

    def pickle_random_states() -> bytes:
        return pickle.dumps([random.getstate(), np.random.get_state(), torch.get_rng_state().numpy()])

    before = pickle_random_states()
    for repeat in range(TRANSFORM_REPEATS_IF_DRAWING):
        if repeat == TRANSFORM_REPEATS and pickle_random_states() == before:
            return False  # the transform draws no random numbers, so further repeats would show nothing
        if not is_close(transform_again(), first_result):
            return True
    return False
