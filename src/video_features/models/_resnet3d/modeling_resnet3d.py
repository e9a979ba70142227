"""3D ResNet blocks, and loading of their PyTorch and Caffe2 checkpoints.

He et al.: Deep Residual Learning for Image Recognition, 2015, https://arxiv.org/abs/1512.03385. Time is a third axis,
along which the first convolution of a block has a kernel size of 1 or 3.
"""

import re
from collections.abc import Callable, Sequence
from pathlib import Path

from torch import Tensor, nn
from torch.nn.functional import relu

from ...weights import ModelVariants, load_state_dict_strict, read_checkpoint

EXPANSION = 4  # output channels of a block / its inner channels
# Caffe2 names → PyTorch names: of top-level modules, of modules inside a block, and of their tensors.
CAFFE2_MODULE_NAMES = {"conv1": "conv1", "res_conv1_bn": "bn1", "pred": "fc"}
CAFFE2_BLOCK_NAMES = {
    "branch1": "downsample.0",
    "branch1_bn": "downsample.1",
    **{f"branch2{letter}": f"conv{number}" for number, letter in enumerate("abc", 1)},
    **{f"branch2{letter}_bn": f"bn{number}" for number, letter in enumerate("abc", 1)},
}
CAFFE2_TENSOR_NAMES = {"w": "weight", "s": "weight", "b": "bias", "rm": "running_mean", "riv": "running_var"}


class Bottleneck(nn.Module):
    """Residual block: (B, channels, T, H, W) → (B, 4 · width, T, H / stride, W / stride)."""

    def __init__(self, channels: int, width: int, temporal_kernel: int, stride: int) -> None:
        super().__init__()
        out = width * EXPANSION
        self.conv1 = nn.Conv3d(
            channels, width, (temporal_kernel, 1, 1), padding=(temporal_kernel // 2, 0, 0), bias=False
        )
        self.bn1 = nn.BatchNorm3d(width)
        self.conv2 = nn.Conv3d(width, width, (1, 3, 3), (1, stride, stride), (0, 1, 1), bias=False)
        self.bn2 = nn.BatchNorm3d(width)
        self.conv3 = nn.Conv3d(width, out, 1, bias=False)
        self.bn3 = nn.BatchNorm3d(out)
        self.downsample: nn.Module | None = None
        if stride > 1 or channels != out:
            projection = nn.Conv3d(channels, out, 1, (1, stride, stride), bias=False)
            self.downsample = nn.Sequential(projection, nn.BatchNorm3d(out))

    def forward(self, x: Tensor) -> Tensor:
        shortcut = x if self.downsample is None else self.downsample(x)
        x = relu(self.bn1(self.conv1(x)))
        x = relu(self.bn2(self.conv2(x)))
        return relu(self.bn3(self.conv3(x)) + shortcut)


def make_stage(channels: int, width: int, temporal_kernels: Sequence[int], stride: int) -> nn.Sequential:
    """Build one block per temporal kernel size. Only the first block is strided."""
    first = Bottleneck(channels, width, temporal_kernels[0], stride)
    return nn.Sequential(first, *(Bottleneck(width * EXPANSION, width, kernel, 1) for kernel in temporal_kernels[1:]))


def load_resnet3d_checkpoint(
    model: nn.Module,
    path: Path,
    *,
    published_name: Callable[[str], str] = str,
    from_blob_name: Callable[[str], str],
    others: ModelVariants,
    published_order: Callable[[str], str] | None = None,
) -> None:
    """Load a PyTorch or Caffe2 checkpoint with `load_state_dict_strict`.

    `published_name` maps the model's keys to a PyTorch checkpoint's keys, and `from_blob_name` maps Caffe2 blob
    names to the model's keys.
    """
    state = read_checkpoint(path)
    is_caffe2 = "conv1_w" in state
    blobs = {from_blob_name(blob): blob for blob in state} if is_caffe2 else {}  # {model key: blob name}
    # The classifier's names in Caffe2 and in PyTorch checkpoints.
    classifier = ["pred_w", "pred_b", published_name("fc.weight").removesuffix(".weight")]
    load_state_dict_strict(
        model,
        state,
        path,
        published_name=lambda name: blobs.get(name) or published_name(name),
        others=others,
        classifier=classifier,
        published_order=published_order,
    )


def from_caffe2_name(blob: str) -> str:
    """Map a blob name to a state dict key: `res2_0_branch2a_bn_rm` → `layer1.0.bn1.running_mean`."""
    module, _, tensor = blob.rpartition("_")
    if match := re.fullmatch(r"(res|nonlocal_conv)(\d)_(\d+)_(\w+)", module):
        block_type, stage, block, layer = match.groups()
        submodule = CAFFE2_BLOCK_NAMES.get(layer, layer) if block_type == "res" else f"nl.{layer}"
        module = f"layer{int(stage) - 1}.{block}.{submodule}"
    return f"{CAFFE2_MODULE_NAMES.get(module, module)}.{CAFFE2_TENSOR_NAMES.get(tensor, tensor)}"
