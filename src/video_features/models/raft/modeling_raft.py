"""torchvision's RAFT, split into a per-frame encoder and the flow estimation between two encodings.

Teed, Deng: RAFT: Recurrent All-Pairs Field Transforms for Optical Flow, 2020, https://arxiv.org/abs/2003.12039. A
checkpoint has either torchvision's tensor names or the authors' (https://github.com/princeton-vl/RAFT), which begin
with `module.`.
"""

import math
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.functional import avg_pool2d, conv2d, grid_sample, interpolate, pad, unfold
from torchvision.models.optical_flow import raft_large, raft_small

from ...runtimes.base import Array
from ...runtimes.conversion_status import report_pass_advanced
from ...runtimes.pytorch import copy_to_host
from ...weights import ModelVariants, load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init
from ...weights.selection import has_component
from .padding import STRIDE, compute_padding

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
# The authors' checkpoints of the large model store some tensors under two names: {duplicate name: name to load}.
ALIASES = {
    f"module.cnet.layer{layer}.0.norm3.{tensor}": f"module.cnet.layer{layer}.0.downsample.1.{tensor}"
    for layer in (2, 3)
    for tensor in ("weight", "bias", "running_mean", "running_var", "num_batches_tracked")
}
MAX_GRID_SAMPLE_BATCH = 65535  # cuDNN's limit
MAX_CUDA_POOLED_VALUES = 2**31 - 1  # on CUDA, `avg_pool2d` refuses a larger output
# The most correlations in one tile. Small tiles waste less arithmetic, but on a GPU they need too many kernel launches.
MAX_CPU_TILE_VALUES = 2**18
MAX_GPU_TILE_VALUES = 2**26
MIN_TILE_PIXELS = 256  # such a tile is not split; even with the whole of a 4K frame, its correlations take only 133 MB

Encoding = tuple[Tensor, Tensor]  # the feature map and the context map


class Raft(nn.Module):
    """Wraps torchvision's model so that each frame is encoded only once, although it is part of two pairs."""

    uses_tiles = False  # see `ModelSpec.estimate_untiled_bytes`

    def __init__(self, model: Any, updates: int) -> None:
        super().__init__()
        self.model = model
        self.updates = updates

    def encode(self, frames: Tensor) -> Tensor | Encoding:
        """With tiles, leave the frames for `forward` to encode: at 4K, each queued encoding would hold 265 MB."""
        return frames if self.uses_tiles else self._encode(frames)

    def _encode(self, frames: Tensor) -> Encoding:
        """Frames uint8 (B, 3, H, W) → features and context, each (B, D, H'/8, W'/8). H' and W' include the padding."""
        height, width = frames.shape[2:]
        images = pad(frames.float() / 255 * 2 - 1, compute_padding(height, width), mode="replicate")
        return self.model.feature_encoder(images), self.model.context_encoder(images)

    def forward(self, pair: tuple[Tensor | Encoding, Tensor | Encoding]) -> tuple[Tensor, None]:
        """Encodings of both frames → flow (B, 2, H', W') in pixels, and None instead of logits."""
        (first, context), (second, _) = [self._encode(item) if isinstance(item, Tensor) else item for item in pair]
        block = self.model.corr_block
        correlation_class = TiledCorrelation if self.uses_tiles else CorrelationPyramid
        correlations = correlation_class(first, second, block.num_levels, block.radius)
        update = self.model.update_block
        hidden = context[:, : update.hidden_state_size].tanh()
        context = context[:, update.hidden_state_size :].relu()
        grus = [ConditionedGru(gru, context) for gru in update.recurrent_block.children()]
        # `target` is each pixel's estimated position in the second frame, so the flow is `target - origin`.
        origin = target = coords_grid(first)  # (B, 2, H'/8, W'/8), in pixels of the feature maps
        for _ in range(self.updates):
            motion = update.motion_encoder(target - origin, correlations.look_up(target))
            for gru in grus:
                hidden = gru(hidden, motion)
            target = target + update.flow_head(hidden)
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


class ConditionedGru:
    """Computes the same as torchvision's `ConvGRU`, for context features that stay fixed over all flow updates."""

    def __init__(self, gru: Any, context: Tensor) -> None:
        self._update = ConditionedConvolution(gru.convz, context)
        self._reset = ConditionedConvolution(gru.convr, context)
        self._candidate = ConditionedConvolution(gru.convq, context)

    def __call__(self, hidden: Tensor, motion: Tensor) -> Tensor:
        inputs = torch.cat([hidden, motion], dim=1)
        update = self._update(inputs).sigmoid()
        reset = self._reset(inputs).sigmoid()
        candidate = self._candidate(torch.cat([reset * hidden, motion], dim=1)).tanh()
        return hidden + update * (candidate - hidden)


class ConditionedConvolution:
    """A convolution over the concatenated channels (hidden, context, motion), whose context is fixed.

    The context's contribution to the output is computed once, and then acts as a bias. Each call therefore takes only
    the channels (hidden, motion).
    """

    def __init__(self, convolution: nn.Conv2d, context: Tensor) -> None:
        start = convolution.out_channels  # the context follows the hidden state, which has this many channels
        end = start + context.shape[1]
        weight = convolution.weight
        self._padding = convolution.padding
        context_weight = weight[:, start:end].contiguous()  # before PyTorch 2.14, MPS ignores the strides of weights
        self._bias = conv2d(context, context_weight, convolution.bias, padding=self._padding)
        # Under autocast, this casts once instead of in every update.
        self._weight = torch.cat([weight[:, :start], weight[:, end:]], dim=1).to(self._bias.dtype)

    def __call__(self, inputs: Tensor) -> Tensor:
        return conv2d(inputs, self._weight, padding=self._padding) + self._bias


class CorrelationPyramid:
    """The correlation of each pixel in one feature map (B, D, h, w) with every pixel in a second feature map.

    Each level of the pyramid halves the resolution of the second map.
    """

    def __init__(self, first: Tensor, second: Tensor, num_levels: int, radius: int) -> None:
        """Correlate all pixel pairs of two feature maps (B, C, H, W), and pool the result into a pyramid."""
        batch, channels, height, width = first.shape
        if first.is_cuda and batch * height * width * (height // 2) * (width // 2) > MAX_CUDA_POOLED_VALUES:
            # As for any volume that does not fit, the runner then halves the batch, or switches to tiles.
            raise torch.cuda.OutOfMemoryError("CUDA out of memory: the correlation volume is too large for avg_pool2d")
        # Scale before the matrix product. Scaling the product would copy it, which takes 4 GB at 1080p.
        first = first / math.sqrt(channels)
        maps = (first.flatten(2).transpose(1, 2) @ second.flatten(2)).view(-1, 1, height, width)  # one per pixel
        window = build_window(radius, first.device)
        self._num_points = len(window) // 2
        # (maps, scale, shift) per level. `target * scale + shift` gives the window's points for `grid_sample`.
        self._levels: list[tuple[Tensor, Tensor, Tensor]] = []
        for level in range(num_levels):
            if level > 0:
                maps = avg_pool2d(maps, 2)
            height, width = maps.shape[2:]
            # The size of a pixel in the coordinates of `grid_sample`, which span [-1, 1]
            pixel_sides = [torch.full((1,), 2 / (side - 1), device=first.device) for side in (width, height)]
            pixel_size = torch.cat(pixel_sides).repeat(self._num_points)
            self._levels.append((maps.float(), pixel_size / 2**level, pixel_size * window - 1))

    def look_up(self, target: Tensor) -> Tensor:
        """Return the correlations (B, levels · points, h, w) in a window around each pixel's target (B, 2, h, w)."""
        batch, _, height, width = target.shape
        # Repeat (x, y) along the last axis instead of broadcasting, because arithmetic on a last axis of length 2 is
        # not vectorized.
        centers = target.permute(0, 2, 3, 1).reshape(-1, 2).repeat(1, self._num_points)
        levels = [sample_bilinear(maps, centers * scale + shift) for maps, scale, shift in self._levels]
        return torch.cat(levels, dim=3).view(batch, height, width, -1).permute(0, 3, 1, 2)


class TiledCorrelation:
    """Computes the same as `CorrelationPyramid`, without storing the correlations of all pixel pairs.

    Pooling is linear, so the second map can be pooled instead of the correlations. In each update, a tile of the first
    map is then correlated only with the region of the second map that the windows around its targets cover.
    """

    def __init__(self, first: Tensor, second: Tensor, num_levels: int, radius: int) -> None:
        self._first = (first / math.sqrt(first.shape[1])).permute(0, 2, 3, 1).contiguous()  # (B, h, w, D)
        self._levels = [avg_pool2d(second, 2**level).permute(0, 2, 3, 1).contiguous() for level in range(num_levels)]
        self._radius = radius
        self._window = build_window(radius, first.device)
        self._max_values = MAX_CPU_TILE_VALUES if first.device.type == "cpu" else MAX_GPU_TILE_VALUES

    def look_up(self, target: Tensor) -> Tensor:
        """Return the correlations (B, levels · points, h, w) in a window around each pixel's target (B, 2, h, w)."""
        batch, _, height, width = target.shape
        report_pass_advanced()  # on a CPU, one pair of 4K frames takes minutes
        num_points = len(self._window) // 2
        host_target = np.nan_to_num(copy_to_host(target.contiguous()))  # the only wait for the device
        centers = target.permute(0, 2, 3, 1).repeat(1, 1, 1, num_points)
        result = target.new_empty(batch, height, width, len(self._levels), num_points)
        for level, second in enumerate(self._levels):
            points = centers / 2**level + self._window
            for pair in range(batch):
                tiles = self._split(slice(0, height), slice(0, width), host_target[pair] / 2**level, second[pair].shape)
                for rows, columns, region in tiles:
                    tile = pair, rows, columns
                    result[tile][:, :, level] = correlate_tile(self._first[tile], second[pair], region, points[tile])
        return result.flatten(3).permute(0, 3, 1, 2)

    def _split(
        self, rows: slice, columns: slice, target: Array, second_shape: torch.Size
    ) -> Iterator[tuple[slice, slice, tuple[slice, slice]]]:
        """Halve a tile until its correlations are few enough. Yield the rows, columns and region of each piece."""
        x, y = target[:, rows, columns]
        region = self._find_range(y, second_shape[0]), self._find_range(x, second_shape[1])
        num_values = x.size * math.prod(side.stop - side.start for side in region)
        if num_values <= self._max_values or x.size <= MIN_TILE_PIXELS:
            yield rows, columns, region
        elif x.shape[0] > x.shape[1]:
            for half in halve(rows):
                yield from self._split(half, columns, target, second_shape)
        else:
            for half in halve(columns):
                yield from self._split(rows, half, target, second_shape)

    def _find_range(self, centers: Array, size: int) -> slice:
        """Return the pixels of an axis that the windows read: at least two, which `sample_bilinear` needs."""
        start = math.floor(centers.min()) - self._radius
        stop = math.ceil(centers.max()) + self._radius + 1
        return slice(min(max(start, 0), size - 2), min(max(stop, 2), size))


def halve(span: slice) -> tuple[slice, slice]:
    middle = (span.start + span.stop) // 2
    return slice(span.start, middle), slice(middle, span.stop)


def correlate_tile(tile: Tensor, second: Tensor, region: tuple[slice, slice], points: Tensor) -> Tensor:
    """Correlate a tile (h, w, D) with a region of a map (H, W, D) at the map's points (h, w, 2 P) → (h, w, P)."""
    rows, columns = region
    height, width, _ = second[region].shape
    maps = (tile.flatten(0, 1) @ second[region].flatten(0, 1).T).view(-1, 1, height, width)
    x = (points[..., 0::2] - columns.start) * (2 / (width - 1))
    y = (points[..., 1::2] - rows.start) * (2 / (height - 1))
    return sample_bilinear(maps.float(), torch.stack([x, y], dim=3) - 1).view(x.shape)


def build_window(radius: int, device: torch.device) -> Tensor:
    """Return the offsets of the points that are sampled around a target, as x, y, x, y, …"""
    offsets = torch.arange(-radius, radius + 1, device=device)
    return torch.stack(torch.meshgrid(offsets, offsets, indexing="ij"), dim=2).flatten()


def sample_bilinear(maps: Tensor, points: Tensor) -> Tensor:
    """Sample maps (N, 1, h, w) at points (N, 2 P), given as x, y, x, y, … in [-1, 1] → (N, 1, 1, P)."""
    grid = points.view(len(maps), 1, -1, 2)
    if len(maps) <= MAX_GRID_SAMPLE_BATCH:
        return grid_sample(maps, grid, align_corners=True)
    chunks = zip(torch.split(maps, MAX_GRID_SAMPLE_BATCH), torch.split(grid, MAX_GRID_SAMPLE_BATCH), strict=True)
    return torch.cat([grid_sample(*chunk, align_corners=True) for chunk in chunks])


def coords_grid(maps: Tensor) -> Tensor:
    """Return the coordinates (x, y) of each pixel of the maps (B, D, h, w): float32 (B, 2, h, w)."""
    batch, _, height, width = maps.shape
    rows, columns = torch.arange(height, device=maps.device), torch.arange(width, device=maps.device)
    y, x = torch.meshgrid(rows, columns, indexing="ij")
    return torch.stack([x, y]).float().repeat(batch, 1, 1, 1)


def load(path: Path, *, is_small: bool, updates: int, others: Mapping[str, bool]) -> nn.Module:
    """Load a checkpoint of the small or the large model, with torchvision's or the authors' tensor names.

    `others` maps values of the `finetuned_on` setting to whether they select the small model. If the checkpoint is for
    the other size, the error suggests the matching value.
    """
    model = build_without_init(raft_small if is_small else raft_large)
    state = read_checkpoint(path)
    factories = {name: raft_small if small else raft_large for name, small in others.items()}
    variants = ModelVariants("finetuned_on", factories)
    if has_component(state, "fnet"):  # only the authors' checkpoints have this submodule
        # The name tables include the prefix that `DataParallel` added to the authors' tensors. Compare without it.
        aliases = {alias.removeprefix("module."): name.removeprefix("module.") for alias, name in ALIASES.items()}
        has_single_gru = has_component(state, "gru.convz")  # follow the file, so that an error can name its size
        load_state_dict_strict(
            model,
            state,
            path,
            published_name=lambda name: to_princeton_name(name, has_single_gru=has_single_gru).removeprefix("module."),
            aliases=aliases,
            others=variants,
        )
    else:
        load_state_dict_strict(model, state, path, others=variants)
    return Raft(model, updates)


def to_princeton_name(name: str, *, has_single_gru: bool = False) -> str:
    """Map a torchvision key to the matching key in the authors' checkpoints."""
    for pattern, replacement in PRINCETON_NAMES.items():
        name = re.sub(pattern, replacement, name)
    if has_single_gru:  # the small model's only GRU has no number
        name = re.sub(r"(gru\.conv[zrq])1", r"\1", name)
    return name
