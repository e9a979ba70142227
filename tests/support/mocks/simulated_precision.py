"""bf16, fp16 and TF32 on any CPU, by rounding fp32 values. Models must run with `runtime=torch`."""

import re
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from unittest.mock import patch

import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_map_only

from video_features.runtimes import model_runner, openvino
from video_features.runtimes.pytorch import DTYPES, TorchRuntime

PRODUCTS = re.compile(r"conv|linear|matmul|einsum|(add|b|baddb)?mm|scaled_dot_product")
DROPPED_BITS = 13  # TF32 keeps 10 of the 23 bits of the mantissa


class Rounding(TorchDispatchMode):
    """Rounds the factors of every product and, in half precision, the result of every operation.

    Sums accumulate in fp32, as in hardware. Real runtimes round at other places, and their errors can be larger.

    Attributes:
        largest: The largest result of a product so far.
    """

    def __init__(self, number_format: str, products: re.Pattern[str] = PRODUCTS) -> None:
        super().__init__()
        self.largest = 0.0
        self._format = number_format
        self._products = products

    def round(self, tensor: torch.Tensor) -> torch.Tensor:
        if tensor.dtype != torch.float32:
            return tensor
        if self._format == "tf32":
            bits = tensor.view(torch.int32) + (1 << (DROPPED_BITS - 1))
            return (bits >> DROPPED_BITS << DROPPED_BITS).view(torch.float32)
        return tensor.to(DTYPES[self._format]).float()

    def __torch_dispatch__(self, function, types, args=(), kwargs=None):
        is_product = self._products.match(function.__name__)
        if is_product:
            args = (*tree_map_only(torch.Tensor, self.round, args[:3]), *args[3:])  # the fourth is attention's mask
        result = function(*args, **(kwargs or {}))
        if is_product:
            self.largest = max(self.largest, float(result.abs().max()))
        if self._format == "tf32" or function.is_view or not isinstance(result, torch.Tensor):
            return result
        return result.copy_(self.round(result)) if function._schema.is_mutable else self.round(result)


@contextmanager
def simulated_rounding(rounding: Rounding) -> Iterator[None]:
    """Round in every forward pass, whatever the model's precision."""
    with (
        patch.object(TorchRuntime, "_autocast", lambda runtime: rounding),
        patch.object(torch.backends.mha, "get_fastpath_enabled", return_value=False),  # it would hide the products
    ):
        yield


@contextmanager
def simulated_bf16_cpu() -> Iterator[None]:
    """A CPU with bf16 instructions."""

    def autocast(runtime):
        return Rounding("bf16") if " bf16 " in runtime.name else nullcontext()

    with (
        patch.object(model_runner, "has_openvino", return_value=True),
        patch.object(openvino, "cpu_capabilities", return_value=["FP32", "INT8", "BF16", "BIN"]),
        patch.object(TorchRuntime, "_autocast", autocast),
    ):
        yield
