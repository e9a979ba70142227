"""A CPU with bf16 instructions, for machines that have none. Models must run with `runtime=torch`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from unittest.mock import patch

import torch
from torch.overrides import TorchFunctionMode

from video_features.runtimes import model_runner, openvino
from video_features.runtimes.pytorch import TorchRuntime

PRODUCTS = {"linear", "conv2d", "conv3d", "matmul", "bmm"}


def round_to_bf16(value):
    is_fp32 = isinstance(value, torch.Tensor) and value.dtype == torch.float32
    return value.bfloat16().float() if is_fp32 else value


class Bf16Rounding(TorchFunctionMode):
    """Rounds the factors of every product, and the result of every operation. Sums accumulate in fp32, as in hardware.

    OpenVINO fuses operations and autocast keeps some in fp32, so both round less often than this.
    """

    def __torch_function__(self, function, types, args=(), kwargs=None):
        if getattr(function, "__name__", "") in PRODUCTS:
            args = tuple(map(round_to_bf16, args))
        return round_to_bf16(function(*args, **(kwargs or {})))


@contextmanager
def simulated_bf16_cpu() -> Iterator[None]:
    def autocast(runtime):
        return Bf16Rounding() if " bf16 " in runtime.name else nullcontext()

    with (
        patch.object(model_runner, "has_openvino", return_value=True),
        patch.object(openvino, "cpu_capabilities", return_value=["FP32", "INT8", "BF16", "BIN"]),
        patch.object(TorchRuntime, "_autocast", autocast),
    ):
        yield
