"""A GPU that computes nothing: its tensors have a shape, a layout, a dtype and a device, but no values.

PyTorch then rejects what it would reject on a GPU: tensors on two devices in one operation, a product of two dtypes,
a view that the layout does not allow. Operations that synchronize with the CPU are rejected too: branching on values,
and host-to-device copies on the compute stream. Only a real GPU rejects an assignment of another dtype.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from typing import Any
from unittest import mock

import numpy as np
import numpy.typing as npt
import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import FakeTensorMode
from torch.utils._python_dispatch import TorchDispatchMode

from video_features.runtimes.devices import Device

GPU = Device("cuda", 0)
CUDNN_BATCH = 65535  # a larger one is not supported: https://github.com/pytorch/pytorch/issues/88380


@contextmanager
def simulated_cuda() -> Iterator[None]:
    """Within the block, this thread has the device `cuda:0`. Arrays that are copied from there are zeros."""
    copies = _WithoutCopies()
    replaced = {
        "torch.cuda.amp.common.amp_definitely_not_available": lambda: False,
        "torch.cuda.is_bf16_supported": lambda: True,
        "torch.cuda.device": nullcontext,
        "torch.cuda.Event": mock.Mock(),
        "torch.cuda.current_stream": mock.Mock(),
        "torch.cuda.stream": lambda stream: mock.patch.object(copies, "are_allowed", True),
        "torch.nn.Module.to": _move_module,
        "torch.Tensor.record_stream": mock.Mock(),
        "torch.Tensor.numpy": _zeros,
        # Its cache must not keep a mock for a real GPU.
        "video_features.runtimes.pytorch._get_copy_stream": mock.Mock(),
    }
    with ExitStack() as stack:
        for name, function in replaced.items():
            stack.enter_context(mock.patch(name, function))
        library = stack.enter_context(torch.library._scoped_library("aten", "IMPL"))
        library.impl("cudnn_grid_sampler", _grid_sample, "Meta")
        stack.enter_context(FakeTensorMode(allow_non_fake_inputs=True))
        stack.enter_context(copies)
        yield


class _WithoutCopies(TorchDispatchMode):
    """Rejects host-to-device copies. A scalar is not a copy: kernels take it as an argument."""

    are_allowed = False  # True on the copy stream

    def __torch_dispatch__(
        self, function: Callable[..., Any], types: Any, args: Any = (), kwargs: dict[str, Any] | None = None
    ) -> Any:
        result = function(*args, **(kwargs or {}))
        from_cpu = any(isinstance(each, Tensor) and each.device.type == "cpu" and each.dim() for each in args)
        if from_cpu and isinstance(result, Tensor) and result.device.type == "cuda" and not self.are_allowed:
            raise RuntimeError(f"{function} copies from the CPU, which waits for the GPU")
        return result


def _move_module(model: nn.Module, device: torch.device) -> nn.Module:
    """Replace `Module.to`. It also works on a model that has been on a simulated GPU before."""
    moved: dict[Tensor, Tensor] = {}
    for module in model.modules():
        for tensors in (module._parameters, module._buffers):
            for name, tensor in tensors.items():
                if tensor is None:
                    continue
                if tensor not in moved:
                    like = torch.empty_strided(tensor.shape, tensor.stride(), dtype=tensor.dtype, device=device)
                    is_parameter = isinstance(tensor, nn.Parameter)
                    moved[tensor] = nn.Parameter(like, requires_grad=False) if is_parameter else like
                tensors[name] = moved[tensor]  # type: ignore[assignment]
    return model


def _zeros(tensor: Tensor, *, force: bool = False) -> npt.NDArray[Any]:
    if tensor.device.type != "cpu" and not force:
        raise TypeError(f"can't convert {tensor.device} device type tensor to numpy")
    return np.zeros(tuple(tensor.shape), str(tensor.dtype).removeprefix("torch."))


def _grid_sample(maps: Tensor, grid: Tensor) -> Tensor:
    """Meta kernel of cuDNN's grid sampler: maps (B, C, h, w) and a grid (B, H, W, 2) → (B, C, H, W)."""
    if len(maps) > CUDNN_BATCH:
        raise RuntimeError("cuDNN error: CUDNN_STATUS_NOT_SUPPORTED")
    return maps.new_empty(*maps.shape[:2], *grid.shape[1:3])
