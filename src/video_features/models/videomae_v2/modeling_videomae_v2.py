"""VideoMAE V2's encoder: a vision transformer over patches of two frames, with the published parameter names.

Wang et al.: VideoMAE V2: Scaling Video Masked Autoencoders with Dual Masking, 2023, https://arxiv.org/abs/2303.16727.
Sizes, names and weights come from https://github.com/OpenGVLab/VideoMAEv2 at 29eab1e8a588.
"""

from collections import OrderedDict
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.functional import linear, scaled_dot_product_attention

from ...errors import WeightsError
from ...extraction.predictions.heads import WithHead
from ...messages import Hint
from ...weights import ModelVariants, load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init

FRAMES_PER_PATCH = 2
CLASSES = 710
NORM_EPSILON = 1e-6
# By the authors' model names
SIZES: dict[str, dict[str, int]] = {
    "vit_giant_patch14_224": {"patch": 14, "width": 1408, "depth": 40, "heads": 16, "hidden": 6144},
    "vit_base_patch16_224": {"patch": 16, "width": 768, "depth": 12, "heads": 12, "hidden": 3072},
    "vit_small_patch16_224": {"patch": 16, "width": 384, "depth": 12, "heads": 6, "hidden": 1536},
}


def load(name: str, frames: int, path: Path, *, side: int, predict: bool = False) -> nn.Module:
    """Load the model for clips of `frames` frames of `side` pixels. The checkpoint determines the number of classes."""
    state = read_checkpoint(path)
    classes = state["head.bias"].numel() if "head.bias" in state else CLASSES
    if predict and classes != CLASSES:  # only the class names of Kinetics-710 are known
        raise WeightsError(
            f"{path}: expected the {CLASSES} classes of Kinetics, found {classes}",
            hints=[Hint("leave {show_pred} out")],
        )
    # All sizes are listed, so that the error for a mismatched checkpoint can name the size that it belongs to.
    build = partial(VideoTransformer, frames=frames, classes=classes, side=side)
    factories = {key: partial(build, **size) for key, size in SIZES.items()}
    model = build_without_init(factories[name])
    load_state_dict_strict(model, state, path, others=ModelVariants("model_name", factories), classifier=["head"])
    return WithHead(model, model.head)


class VideoTransformer(nn.Module):
    """Clips (B, 3, frames, side, side) → layer-normalized mean of the tokens (B, width).

    `patch` is the patch size in pixels, and `hidden` the width of the MLPs. `forward` skips the classifier `head`.
    """

    positions: Tensor  # (tokens, width)

    def __init__(
        self,
        *,
        frames: int,
        side: int,
        patch: int,
        width: int,
        depth: int,
        heads: int,
        hidden: int,
        classes: int = CLASSES,
    ) -> None:
        super().__init__()
        kernel = (FRAMES_PER_PATCH, patch, patch)
        self.patch_embed = _named_sequential(proj=nn.Conv3d(3, width, kernel, stride=kernel))
        tokens = frames // FRAMES_PER_PATCH * (side // patch) ** 2
        # The published checkpoints do not contain the position embeddings, so keep them out of the state dict.
        self.register_buffer("positions", sine_cosine_positions(tokens, width), persistent=False)
        self.blocks = nn.Sequential(*(Block(width, heads, hidden) for _ in range(depth)))
        self.fc_norm = nn.LayerNorm(width, eps=NORM_EPSILON)
        self.head = nn.Linear(width, classes)

    def forward(self, clip: Tensor) -> Tensor:
        patches = self.patch_embed(clip)  # (B, width, frames / 2, side / patch, side / patch)
        tokens = patches.flatten(2).transpose(1, 2) + self.positions  # (B, tokens, width)
        return self.fc_norm(self.blocks(tokens).mean(dim=1))


class Block(nn.Module):
    """Pre-norm transformer block on tokens (B, n, width)."""

    def __init__(self, width: int, heads: int, hidden: int) -> None:
        super().__init__()
        self.norm1 = nn.LayerNorm(width, eps=NORM_EPSILON)
        self.attn = Attention(width, heads)
        self.norm2 = nn.LayerNorm(width, eps=NORM_EPSILON)
        self.mlp = _named_sequential(fc1=nn.Linear(width, hidden), act=nn.GELU(), fc2=nn.Linear(hidden, width))

    def forward(self, tokens: Tensor) -> Tensor:
        tokens = tokens + self.attn(self.norm1(tokens))
        return tokens + self.mlp(self.norm2(tokens))


class Attention(nn.Module):
    """Multi-head self-attention on (B, n, width). The keys have no bias, as in BEiT."""

    def __init__(self, width: int, heads: int) -> None:
        super().__init__()
        self.heads = heads
        self.qkv = nn.Linear(width, 3 * width, bias=False)
        self.q_bias = nn.Parameter(torch.zeros(width))
        self.v_bias = nn.Parameter(torch.zeros(width))
        self.proj = nn.Linear(width, width)

    def forward(self, tokens: Tensor) -> Tensor:
        bias = torch.cat((self.q_bias, torch.zeros_like(self.q_bias), self.v_bias))
        qkv = linear(tokens, self.qkv.weight, bias)  # (B, n, 3 · width)
        per_head = qkv.reshape(*qkv.shape[:2], 3, self.heads, -1)  # (B, n, 3, heads, width / heads)
        queries, keys, values = per_head.permute(2, 0, 3, 1, 4).unbind()  # (B, heads, n, width / heads) each
        attended = scaled_dot_product_attention(queries, keys, values)
        return self.proj(attended.transpose(1, 2).flatten(2))


def sine_cosine_positions(count: int, width: int) -> Tensor:
    """Return fixed position embeddings (count, width): sines in even columns, cosines in odd ones.

    Vaswani et al.: Attention Is All You Need, 2017, section 3.5. Computed in float64, like the original.
    """
    rates = 10_000.0 ** (-np.arange(0, width, 2) / width)
    angles = np.arange(count)[:, None] * rates  # (count, width / 2)
    table = np.stack([np.sin(angles), np.cos(angles)], axis=-1).reshape(count, width)
    return torch.from_numpy(table.astype(np.float32))


def _named_sequential(**layers: Any) -> nn.Sequential:
    return nn.Sequential(OrderedDict(layers))
