"""Building models without weight initialization, for loading a checkpoint or comparing shapes with one."""

from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch.overrides import TorchFunctionMode

# The in-place operations that layers use for initialization. They dominate build time, even on the meta device.
RANDOM_OPS = {"normal_", "uniform_", "kaiming_uniform_", "erfinv_"}
INIT_OPS = RANDOM_OPS | {"clamp_", "fill_", "zero_", "add_", "mul_", "div_"}


class _SkipOps(TorchFunctionMode):
    """Turns the named in-place tensor operations into no-ops.

    With `zeros`, they fill the tensor with zeros instead. Otherwise, an initializer that resamples until all values are
    in range could loop forever on uninitialized memory.
    """

    def __init__(self, operations: Container[str], *, zeros: bool = False) -> None:
        super().__init__()
        self._operations = operations
        self._zeros = zeros

    def __torch_function__(
        self, function: Callable[..., Any], types: Any, args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        kwargs = kwargs or {}
        if getattr(function, "__name__", "") in self._operations:
            tensor = args[0] if args else kwargs["tensor"]  # torch.nn.init passes it by keyword
            if self._zeros:
                tensor.detach().zero_()
            return tensor
        return function(*args, **kwargs)


@contextmanager
def init_on_meta() -> Iterator[None]:
    """Build models on the meta device, where tensors have shapes but no data."""
    with torch.device("meta"), _SkipOps(INIT_OPS):
        yield


def build_without_init[ModelT](build: Callable[[], ModelT]) -> ModelT:
    """Build a model without random initialization, which takes seconds. The caller must load its weights."""
    with _SkipOps(RANDOM_OPS, zeros=True):
        return build()
