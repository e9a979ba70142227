"""SlowFast: a slow pathway on a few frames, and a fast pathway on all of them, with an eighth of the channels.

Feichtenhofer et al.: SlowFast Networks for Video Recognition, 2018, https://arxiv.org/abs/1812.03982. The names of the
published tensors follow https://github.com/facebookresearch/pytorchvideo at f3142bb05cdb, and the Caffe2
checkpoints of https://github.com/facebookresearch/SlowFast.
"""

import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.functional import avg_pool2d, max_pool3d, relu

from ...errors import WeightsError
from ...extraction.predictions.heads import WithHead
from ...weights import ModelVariants, load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init
from .._resnet3d import modeling_resnet3d as blocks

BLOCKS = {50: (3, 4, 6, 3), 101: (3, 4, 23, 3)}  # {depth: blocks per stage}
SLOW_WIDTH, FAST_WIDTH = 64, 8
SLOW_KERNELS = (1, 1, 3, 3)  # the temporal kernel size of each stage
FUSION_CHANNEL_FACTOR = 2  # a lateral connection outputs this many times as many channels as it takes
ALL_THIRD_STAGE_BLOCKS = BLOCKS[101][2]  # no depth has more blocks in its third stage
NUM_CLASSES = 400  # Kinetics-400
POOLED_SIDE = 7  # the height and width of the last feature map at the training resolution of 224 pixels
# Our module names inside a block → pytorchvideo's
PYTORCHVIDEO_BLOCK_NAMES = {
    "downsample.0": "branch1_conv",
    "downsample.1": "branch1_norm",
    **{f"conv{number}": f"branch2.conv_{letter}" for number, letter in enumerate("abc", 1)},
    **{f"bn{number}": f"branch2.norm_{letter}" for number, letter in enumerate("abc", 1)},
}


def load(path: Path, name: str, architectures: Mapping[str, Mapping[str, Any]]) -> nn.Module:
    """Load the model `name`. `architectures` maps all of the family's models to their `SlowFast` arguments."""
    factories = {other: partial(SlowFast, **arguments) for other, arguments in architectures.items()}
    model = build_without_init(factories[name])
    variants = ModelVariants("model_name", factories)
    blocks.load_resnet3d_checkpoint(
        model,
        path,
        published_name=to_pytorchvideo_name,
        from_blob_name=from_pyslowfast_name,
        others=variants,
        published_order=_get_pytorchvideo_position,
    )
    return WithHead(model, model.fc)


def load_slow(path: Path, *, is_from_cache: bool = False) -> nn.Module:
    model = build_without_init(Slow)
    state = read_checkpoint(path)
    # pytorchvideo's checkpoints for other datasets have the same file name, and so the same path in torch.hub's cache.
    bias = state.get(to_slow_name("fc.bias"))
    if is_from_cache and bias is not None and len(bias) != NUM_CLASSES:
        raise WeightsError(
            f"{path}: has {len(bias)} classes, so it is not the Kinetics-400 checkpoint of that name",
            hints=["move it out of the cache, and run again"],
        )
    load_state_dict_strict(
        model,
        state,
        path,
        published_name=to_slow_name,
        classifier=[to_slow_module("fc")],
        published_order=_get_pytorchvideo_position,
    )
    return WithHead(model, model.fc)


class Slow(nn.Module):
    """The slow pathway alone: clips (B, 3, 8, H, W) → features (B, 2048). `forward` skips the classifier `fc`."""

    def __init__(self) -> None:
        super().__init__()
        kernels = [[size] * count for size, count in zip(SLOW_KERNELS, BLOCKS[50], strict=True)]
        self.slow = Pathway(SLOW_WIDTH, fused=0, stem_kernel=1, kernels=kernels)
        self.fc = nn.Linear(SLOW_WIDTH * 8 * blocks.EXPANSION, NUM_CLASSES)

    def forward(self, x: Tensor) -> Tensor:
        for stage in range(5):  # the stem and four residual stages
            x = self.slow(x, stage)
        return _pool(x)


class SlowFast(nn.Module):
    """Clips (B, 3, frames, H, W) → features (B, 2304): 2048 slow, then 256 fast. `forward` skips the classifier `fc`.

    Args:
        frames: Input frames of the fast pathway.
        ratio: Fast frames per slow frame; α in the paper.
        fused_frames: Temporal kernel size of the lateral connections.
        layers: ResNet depth, 50 or 101.
        temporal_blocks: How many blocks of the third stage have a temporal kernel size of 3.
    """

    slow_indices: Tensor  # the slow pathway's frames: evenly spaced, including the first and the last

    def __init__(
        self,
        *,
        frames: int = 32,
        ratio: int = 4,
        fused_frames: int = 5,
        layers: int = 50,
        temporal_blocks: int = ALL_THIRD_STAGE_BLOCKS,
    ) -> None:
        super().__init__()
        slow_kernels = _get_temporal_kernels(SLOW_KERNELS, layers, temporal_blocks)
        fast_kernels = _get_temporal_kernels((3, 3, 3, 3), layers, temporal_blocks)
        self.slow = Pathway(SLOW_WIDTH, fused=FUSION_CHANNEL_FACTOR * FAST_WIDTH, stem_kernel=1, kernels=slow_kernels)
        self.fast = Pathway(FAST_WIDTH, fused=0, stem_kernel=5, kernels=fast_kernels)

        # The fast pathway feeds into the slow pathway after the stem, and after each of the first three stages.
        fast_channels = [FAST_WIDTH, *(FAST_WIDTH * blocks.EXPANSION * 2**stage for stage in range(3))]
        self.fusions = nn.ModuleList(Fusion(channels, fused_frames, ratio) for channels in fast_channels)
        last_stage_width = (SLOW_WIDTH + FAST_WIDTH) * 8  # the width doubles three times
        self.fc = nn.Linear(last_stage_width * blocks.EXPANSION, NUM_CLASSES)

        # The slow pathway takes one in `ratio` frames, evenly spaced from the first frame to the last.
        num_slow_frames = frames // ratio
        indices = torch.tensor([k * (frames - 1) // (num_slow_frames - 1) for k in range(num_slow_frames)])
        self.register_buffer("slow_indices", indices, persistent=False)

    def forward(self, clip: Tensor) -> Tensor:
        slow, fast = clip.index_select(2, self.slow_indices), clip
        for stage, fuse in enumerate(self.fusions):
            slow, fast = self.slow(slow, stage), self.fast(fast, stage)
            slow = torch.cat([slow, fuse(fast)], dim=1)
        return torch.cat([_pool(self.slow(slow, 4)), _pool(self.fast(fast, 4))], dim=1)


class Pathway(nn.Module):
    """A ResNet backbone whose `forward` applies one stage, 0 to 4.

    `fused` is the number of channels from the other pathway that are concatenated to the stem's output. At later
    stages, that number grows in proportion to the pathway's own channels.
    `stem_kernel` and `kernels` (per stage and block) are temporal kernel sizes.
    """

    def __init__(self, width: int, fused: int, stem_kernel: int, kernels: list[list[int]]) -> None:
        super().__init__()
        self.conv1 = nn.Conv3d(3, width, (stem_kernel, 7, 7), (1, 2, 2), (stem_kernel // 2, 3, 3), bias=False)
        self.bn1 = nn.BatchNorm3d(width)
        self.layer1 = blocks.make_stage(width + fused, width, kernels[0], stride=1)
        self.layer2 = blocks.make_stage(4 * (width + fused), 2 * width, kernels[1], stride=2)
        self.layer3 = blocks.make_stage(8 * (width + fused), 4 * width, kernels[2], stride=2)
        self.layer4 = blocks.make_stage(16 * (width + fused), 8 * width, kernels[3], stride=2)

    def forward(self, x: Tensor, stage: int) -> Tensor:
        if stage == 0:
            return max_pool3d(relu(self.bn1(self.conv1(x))), (1, 3, 3), (1, 2, 2), (0, 1, 1))
        layers = (self.layer1, self.layer2, self.layer3, self.layer4)
        return layers[stage - 1](x)


class Fusion(nn.Module):
    """Lateral connection from the fast to the slow pathway: (B, C, T, H, W) → (B, 2 · C, T / ratio, H, W)."""

    def __init__(self, channels: int, frames: int, ratio: int) -> None:
        super().__init__()
        out = FUSION_CHANNEL_FACTOR * channels
        self.conv = nn.Conv3d(channels, out, (frames, 1, 1), (ratio, 1, 1), (frames // 2, 0, 0), bias=False)
        self.bn = nn.BatchNorm3d(out)

    def forward(self, fast: Tensor) -> Tensor:
        return relu(self.bn(self.conv(fast)))


def _get_temporal_kernels(stage_kernels: tuple[int, ...], layers: int, temporal_blocks: int) -> list[list[int]]:
    """Return the temporal kernel size of each block in each stage.

    Blocks use their stage's size. In the third stage, the blocks after the first `temporal_blocks` use size 1.
    """
    kernels = [[size] * count for size, count in zip(stage_kernels, BLOCKS[layers], strict=True)]
    kernels[2][temporal_blocks:] = [1] * len(kernels[2][temporal_blocks:])
    return kernels


def _pool(x: Tensor) -> Tensor:
    """(B, C, T, H, W) → (B, C): the mean over time and over all 7 × 7 windows, as in the classifier head.

    At 224 pixels there is one window. At 256 pixels there are four overlapping windows, so the center weighs more.
    """
    return avg_pool2d(x.mean(2), POOLED_SIDE, stride=1).mean((2, 3))


def to_pytorchvideo_name(name: str) -> str:
    """Map our state dict key to pytorchvideo's."""
    module, _, tensor = name.rpartition(".")
    return f"{to_pytorchvideo_module(module)}.{tensor}"


def to_pytorchvideo_module(module: str) -> str:
    """Convert our name of a submodule to pytorchvideo's, or return it unchanged if pytorchvideo has no equivalent.

    For example, `fast.layer2.0` becomes `blocks.2.multipathway_blocks.1.res_blocks.0`.
    """
    pathway, _, rest = module.partition(".")
    if pathway == "fc":
        return "blocks.6.proj"
    if pathway == "fusions":
        stage, _, part = rest.partition(".")
        names = {"conv": "conv_fast_to_slow", "bn": "norm", "": "activation"}
        return f"blocks.{stage}.multipathway_fusion.{names[part]}"
    prefix = f"multipathway_blocks.{('slow', 'fast').index(pathway)}"
    if rest in ("conv1", "bn1"):
        return f"blocks.0.{prefix}.{'conv' if rest == 'conv1' else 'norm'}"
    match rest.removeprefix("layer").split(".", 2):
        case [stage] if stage:
            return f"blocks.{stage}.{prefix}"
        case [stage, block]:
            return f"blocks.{stage}.{prefix}.res_blocks.{block}"
        case [stage, block, part] if part in PYTORCHVIDEO_BLOCK_NAMES:
            return f"blocks.{stage}.{prefix}.res_blocks.{block}.{PYTORCHVIDEO_BLOCK_NAMES[part]}"
    return module


def _get_pytorchvideo_position(name: str) -> str:
    """Return a sort key for pytorchvideo's names. Its tensors are ordered by stage, pathway, block and branch."""
    branch = re.split(r"[._](?:conv|norm|proj)", name)[0]  # within a branch, the order is the same as ours
    return re.sub(r"\d+", lambda number: number[0].zfill(2), branch)


def to_slow_name(name: str) -> str:
    """Map a state dict key of our `Slow` model to pytorchvideo's key."""
    module, _, tensor = name.rpartition(".")
    return f"{to_slow_module(module)}.{tensor}"


def to_slow_module(module: str) -> str:
    """Map the name of a submodule of our `Slow` model to pytorchvideo's name."""
    return "blocks.5.proj" if module == "fc" else to_pytorchvideo_module(module).replace(".multipathway_blocks.0", "")


def from_pyslowfast_name(blob: str) -> str:
    """Map a Caffe2 blob name to our state dict key. Blobs named `t_…` belong to the fast pathway."""
    if match := re.fullmatch(r"t_(?:pool1|res(\d)_\d+_branch2c_bn)_subsample(_bn)?_(\w+)", blob):
        stage, norm, tensor = match.groups()
        return f"fusions.{int(stage or 1) - 1}.{'bn' if norm else 'conv'}.{blocks.CAFFE2_TENSOR_NAMES[tensor]}"
    if blob.startswith("pred_"):
        return blocks.from_caffe2_name(blob)
    pathway = "fast" if blob.startswith("t_") else "slow"
    return f"{pathway}.{blocks.from_caffe2_name(blob.removeprefix('t_'))}"
