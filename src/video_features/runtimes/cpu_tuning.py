"""Speeds up the built-in convolutional models in PyTorch, for fp32 on an x86 CPU. Results change only by rounding."""

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.utils import fuse_conv_bn_weights
from torch.overrides import TorchFunctionMode

from .pytorch import to_channels_last


class CpuTunedModel(nn.Module):
    """Runs a model with folded batch norms, the channels-last layout and separable max pooling.

    The model is changed in place. Folding also makes it quicker to export.
    """

    def __init__(self, model: nn.Module) -> None:
        super().__init__()
        _fold_batch_norms(model)
        self.model = to_channels_last(model)

    def forward(self, batch: Any) -> Any:
        if torch.compiler.is_compiling():  # exporting to OpenVINO, whose own pooling is faster
            return self.model(batch)
        with _SeparableMaxPool():
            return self.model(batch)


@torch.no_grad()
def _fold_batch_norms(model: nn.Module) -> None:
    """Fold each batch norm into the convolution that is declared just before it.

    The order of declaration does not prove that the norm takes that convolution's output, so this suits only
    architectures that were checked: `ModelFacts.is_cpu_tuned`.
    """
    for parent in list(model.modules()):
        for (_, conv), (name, norm) in pairwise(list(parent.named_children())):
            if isinstance(conv, nn.Conv2d | nn.Conv3d) and isinstance(norm, nn.BatchNorm2d | nn.BatchNorm3d):
                assert norm.running_mean is not None and norm.running_var is not None
                conv.weight, conv.bias = fuse_conv_bn_weights(
                    conv.weight, conv.bias, norm.running_mean, norm.running_var, norm.eps, norm.weight, norm.bias
                )
                setattr(parent, name, nn.Identity())


class _SeparableMaxPool(TorchFunctionMode):
    """Computes this thread's `max_pool3d` one axis at a time, which gives exactly the same values.

    PyTorch's CPU kernel also finds the index of each maximum, and takes a third of the time of I3D and S3D.
    """

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        if func is not nn.functional.max_pool3d or kwargs["dilation"] != 1:
            return func(*args, **kwargs)
        x, kernel = args
        # An empty batch costs nothing, and lets PyTorch check the arguments and compute the output's size.
        output_size = func(x.new_empty(0, *x.shape[1:]), kernel, **kwargs).shape
        kernel, stride, padding = map(_per_axis, (kernel, kwargs["stride"] or kernel, kwargs["padding"]))
        for axis in (-3, -2, -1):
            x = _pool_axis(x, axis, output_size[axis], kernel[axis], stride[axis], padding[axis])
        return x


def _per_axis(size: int | Sequence[int]) -> Sequence[int]:
    return (size, size, size) if isinstance(size, int) else size


def _pool_axis(x: Tensor, axis: int, num_windows: int, kernel: int, stride: int, padding: int) -> Tensor:
    """Max-pool one axis of (B, C, T, H, W), by comparing one strided view for each position in the window.

    With kernel 3, stride 2 and padding 1, `a b c d e` has three windows:

        offset -1     . b d
        offset  0     a c e
        offset +1     b d .
    """
    if kernel == stride == 1:
        return x
    size = list(x.shape)
    size[axis] = num_windows
    maxima = torch.empty(size, dtype=x.dtype, device=x.device, memory_format=torch.channels_last_3d).fill_(-torch.inf)
    for offset in range(-padding, kernel - padding):
        num_padded = len(range(offset, 0, stride))  # the leading windows in which this offset is padding
        windows = maxima.movedim(axis, 0)[num_padded:]
        values = x.movedim(axis, 0)[num_padded * stride + offset :: stride]
        count = min(len(windows), len(values))
        torch.maximum(windows[:count], values[:count], out=windows[:count])
    return maxima
