"""torchvision's RAFT, split into a per-frame encoder and the flow estimation between two encodings.

Teed, Deng: RAFT: Recurrent All-Pairs Field Transforms for Optical Flow, 2020, https://arxiv.org/abs/2003.12039. A
checkpoint has torchvision's tensor names or those of the authors (https://github.com/princeton-vl/RAFT), which begin
with `module.`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from copy import copy
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.functional import grid_sample, interpolate, pad, unfold
from torchvision.models.optical_flow import raft_large, raft_small

from ...weights import ModelVariants, load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init
from ...weights.selection import has_component
from . import STRIDE, compute_padding

# Patterns of torchvision's names → the authors' names, replaced in this order. In torchvision's `convnormrelu`, layer 0
# is a convolution and layer 1 is its norm.
PRINCETON_NAMES = {
    r"feature_encoder\.": "module.fnet.",
    r"context_encoder\.": "module.cnet.",
    r"convnormrelu\.0\.": "conv1.",
    r"convnormrelu\.1\.": "norm1.",
    r"convnormrelu(\d)\.0\.": r"conv\1.",
    r"convnormrelu(\d)\.1\.": r"norm\1.",
    r"net\.conv\.": "net.conv2.",
    r"update_block\.motion_encoder\.": "module.update_block.encoder.",
    r"convcorr(\d)\.0\.": r"convc\1.",
    r"convflow(\d)\.0\.": r"convf\1.",
    r"encoder\.conv\.0\.": "encoder.conv.",
    r"update_block\.recurrent_block\.convgru(\d)\.conv([zrq])": r"module.update_block.gru.conv\2\1",
    r"^update_block\.flow_head\.": "module.update_block.flow_head.",
    r"mask_predictor\.convrelu\.0\.": "module.update_block.mask.0.",
    r"mask_predictor\.conv\.": "module.update_block.mask.2.",
}
# {alias: name} of tensors that the authors' checkpoints of the large model contain twice. The tensor is read under
# the second name.
ALIASES = {
    f"module.cnet.layer{layer}.0.norm3.{tensor}": f"module.cnet.layer{layer}.0.downsample.1.{tensor}"
    for layer in (2, 3)
    for tensor in ("weight", "bias", "running_mean", "running_var", "num_batches_tracked")
}
MAX_GRID_SAMPLE_BATCH = 65535  # cuDNN's limit


class Raft(nn.Module):
    """Wraps torchvision's model so that each frame is encoded only once, although it is part of two pairs."""

    def __init__(self, model: Any, updates: int) -> None:
        super().__init__()
        self.model = model
        self.updates = updates

    def encode(self, frames: Tensor) -> tuple[Tensor, Tensor]:
        """Frames uint8 (B, 3, H, W) → features and context, each (B, D, H'/8, W'/8). H' and W' include the padding."""
        height, width = frames.shape[2:]
        images = pad(frames.float() / 255 * 2 - 1, compute_padding(height, width), mode="replicate")
        return self.model.feature_encoder(images), self.model.context_encoder(images)

    def forward(self, pair: tuple[tuple[Tensor, Tensor], tuple[Tensor, Tensor]]) -> tuple[Tensor, None]:
        """Encodings of both frames → flow (B, 2, H', W') in pixels, and None instead of logits."""
        (first, context), (second, _) = pair
        # The correlation block keeps the pair's correlation pyramid, which is large. A copy is freed after each pair.
        correlations = copy(self.model.corr_block)
        correlations.build_pyramid(first, second)
        pyramid = [maps.float() for maps in correlations.corr_pyramid]  # convert once, not at every lookup
        steps = torch.arange(-correlations.radius, correlations.radius + 1, device=first.device)
        offsets = torch.stack(torch.meshgrid(steps, steps, indexing="ij"), dim=2)  # (9, 9, 2), in pixels of a level
        update = self.model.update_block
        hidden = context[:, : update.hidden_state_size].tanh()
        context = context[:, update.hidden_state_size :].relu()
        origin = target = coords_grid(first)  # (B, 2, H'/8, W'/8), in pixels of the feature maps
        for _ in range(self.updates):
            local_correlations = look_up_correlations(pyramid, target, offsets)
            hidden, delta_flow = update(hidden, context, local_correlations, target - origin)
            del local_correlations  # 40 MB per pair of 1080p frames
            target = target + delta_flow
        return self._upsample(target - origin, hidden), None

    def _upsample(self, flow: Tensor, hidden: Tensor) -> Tensor:
        """Upsample flow (B, 2, h, w) → (B, 2, 8 h, 8 w).

        Each fine pixel is a convex combination of its 3×3 coarse neighbors, with weights that the model predicts.
        The small model does not predict weights and upsamples bilinearly.
        """
        if self.model.mask_predictor is None:
            return interpolate(STRIDE * flow, scale_factor=STRIDE, mode="bilinear", align_corners=True)
        batch, _, height, width = flow.shape
        weights = self.model.mask_predictor(hidden).view(batch, 1, 9, STRIDE, STRIDE, height, width).softmax(dim=2)
        neighbors = unfold(STRIDE * flow, 3, padding=1).view(batch, 2, 9, 1, 1, height, width)
        upsampled: Tensor = (weights * neighbors).sum(dim=2)  # (B, 2, 8, 8, h, w)
        return upsampled.permute(0, 1, 4, 2, 5, 3).reshape(batch, 2, STRIDE * height, STRIDE * width)


def look_up_correlations(pyramid: Sequence[Tensor], target: Tensor, offsets: Tensor) -> Tensor:
    """Return the correlations (B, levels · n², h, w) in a window around each pixel's target in the second frame.

    Args:
        pyramid: All-pairs correlations for each level, (B · h · w, 1, h / 2^level, w / 2^level).
        target: The (x, y) position that each pixel maps to, (B, 2, h, w), in pixels of the finest level.
        offsets: The window, (n, n, 2), in pixels of each level.
    """
    batch, _, height, width = target.shape
    centers = target.permute(0, 2, 3, 1).reshape(-1, 1, 1, 2)
    levels = [sample_bilinear(maps, centers / 2**level + offsets) for level, maps in enumerate(pyramid)]
    return torch.cat(levels, dim=1).view(batch, height, width, -1).permute(0, 3, 1, 2)


def sample_bilinear(maps: Tensor, points: Tensor) -> Tensor:
    """Sample maps (N, 1, h, w) at (x, y) pixel coordinates (N, n, n, 2) → (N, n²)."""
    height, width = maps.shape[2:]
    x, y = points.unbind(dim=3)
    grid = torch.stack([2 * x / (width - 1) - 1, 2 * y / (height - 1) - 1], dim=3)  # in [-1, 1]
    chunks = zip(torch.split(maps, MAX_GRID_SAMPLE_BATCH), torch.split(grid, MAX_GRID_SAMPLE_BATCH), strict=True)
    return torch.cat([grid_sample(*chunk, align_corners=True) for chunk in chunks]).flatten(1)


def coords_grid(maps: Tensor) -> Tensor:
    """Return the coordinates (x, y) of each pixel of the maps (B, D, h, w): float32 (B, 2, h, w)."""
    batch, _, height, width = maps.shape
    rows, columns = torch.arange(height, device=maps.device), torch.arange(width, device=maps.device)
    y, x = torch.meshgrid(rows, columns, indexing="ij")
    return torch.stack([x, y]).float().repeat(batch, 1, 1, 1)


def load(path: Path, *, is_small: bool, updates: int, others: Mapping[str, bool]) -> nn.Module:
    """Load the small or large model. `others`, {finetuned_on: is_small}, lets errors name the variant that fits."""
    model = build_without_init(raft_small if is_small else raft_large)
    state = read_checkpoint(path)
    factories = {name: raft_small if small else raft_large for name, small in others.items()}
    variants = ModelVariants("finetuned_on", factories)
    if has_component(state, "fnet"):  # the authors' names, under their prefix or another one
        aliases = {alias.removeprefix("module."): name.removeprefix("module.") for alias, name in ALIASES.items()}
        load_state_dict_strict(
            model,
            state,
            path,
            published_name=lambda name: to_princeton_name(name).removeprefix("module."),
            aliases=aliases,
            others=variants,
        )
    else:
        load_state_dict_strict(model, state, path, others=variants)
    return Raft(model, updates)


def to_princeton_name(name: str) -> str:
    """Map a torchvision key to that of the authors' checkpoints."""
    for pattern, replacement in PRINCETON_NAMES.items():
        name = re.sub(pattern, replacement, name)
    return name
