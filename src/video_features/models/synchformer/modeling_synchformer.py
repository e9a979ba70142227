"""Synchformer's visual encoder, with the published parameter names.

Iashin, Xie, Rahtu, Zisserman: Synchformer: Efficient Synchronization from Sparse Cues, 2024,
https://arxiv.org/abs/2401.16423. It is a ViT-B/16 on pairs of frames, whose layers attend over time and then over space
(Bertasius, Wang, Torresani: Is Space-Time Attention All You Need for Video Understanding?, 2021,
https://arxiv.org/abs/2102.05095), plus one layer that aggregates the patches of each pair into a vector.
"""

from collections import OrderedDict
from pathlib import Path

import torch
from torch import Tensor, nn
from torch.nn.functional import gelu, scaled_dot_product_attention

from ...extraction.predictions.heads import WithHead
from ...weights import load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init
from ...weights.selection import has_component, select_backbone, strip_prefix

WIDTH, HEADS, LAYERS = 768, 12, 12
STEPS, PATCHES = 8, 14 * 14  # pairs of frames in a clip, and patches in a pair
TIME, SPACE = "time", "space"
ENCODER_PREFIX = "vfeat_extractor."
PRETRAINED_ENCODER = "v_encoder"  # its name in the authors' checkpoints of the first training stage
# The checkpoint also holds the audio encoder, the synchronization module, and an unused 2D patch embedding.
UNUSED_PREFIXES = ("afeat_extractor.", "vproj.", "aproj.", "transformer.", f"{ENCODER_PREFIX}patch_embed.")


def load(path: Path) -> nn.Module:
    """Load the visual encoder from a checkpoint of the full model, or of its contrastive pretraining."""
    model = build_without_init(VisualEncoder)
    state = read_checkpoint(path)
    if has_component(state, PRETRAINED_ENCODER) and not has_component(state, "vfeat_extractor"):
        state = {name: tensor for name, tensor in state.items() if f"{PRETRAINED_ENCODER}.patch_embed." not in name}
        load_state_dict_strict(model, state, path)  # finds the encoder by its prefix
        return WithHead(model, head=None)
    shapes = {ENCODER_PREFIX + name: tensor.shape for name, tensor in model.state_dict().items()}
    prefix, state = select_backbone(state, shapes, path)
    state = {
        name: tensor for name, tensor in strip_prefix(state, prefix).items() if not name.startswith(UNUSED_PREFIXES)
    }
    load_state_dict_strict(model, state, path, published_name=lambda name: ENCODER_PREFIX + name)
    return WithHead(model, head=None)


class VisualEncoder(nn.Module):
    """Clips (B, 3, 16, 224, 224) in [-1, 1] → one vector per pair of frames (B, 8, 768)."""

    def __init__(self) -> None:
        super().__init__()
        tubelet = (2, 16, 16)  # frames, height, width
        self.patch_embed_3d = nn.Sequential(OrderedDict(proj=nn.Conv3d(3, WIDTH, tubelet, tubelet)))
        self.cls_token = nn.Parameter(torch.zeros(1, 1, WIDTH))
        self.pos_embed = nn.Parameter(torch.zeros(1, 1 + PATCHES, WIDTH))  # the class token's comes first
        self.temp_embed = nn.Parameter(torch.zeros(1, STEPS, WIDTH))
        self.blocks = nn.Sequential(*(Block() for _ in range(LAYERS)))
        self.norm = _make_norm()
        self.spatial_attn_agg = SpatialAggregator()

    def forward(self, clips: Tensor) -> Tensor:
        patches = self.patch_embed_3d(clips).flatten(3).permute(0, 2, 3, 1)  # (B, steps, patches, D)
        patches = patches + self.pos_embed[:, None, 1:] + self.temp_embed[:, :, None]
        class_token = (self.cls_token + self.pos_embed[:, :1]).expand(patches.shape[0], -1, -1)
        tokens = self.blocks(torch.cat([class_token, patches.flatten(1, 2)], dim=1))  # (B, 1 + steps · patches, D)
        patches = self.norm(tokens[:, 1:]).reshape(-1, PATCHES, WIDTH)  # (B · steps, patches, D)
        pooled: Tensor = self.spatial_attn_agg(patches)
        return pooled.reshape(-1, STEPS, WIDTH)


class Block(nn.Module):
    """Transformer block with divided attention: over time, then over space, then an MLP."""

    def __init__(self) -> None:
        super().__init__()
        self.norm3, self.timeattn = _make_norm(), Attention(TIME)
        self.norm1, self.attn = _make_norm(), Attention(SPACE)
        linear = OrderedDict(fc1=nn.Linear(WIDTH, 4 * WIDTH), gelu=nn.GELU(), fc2=nn.Linear(4 * WIDTH, WIDTH))
        self.norm2, self.mlp = _make_norm(), nn.Sequential(linear)

    def forward(self, tokens: Tensor) -> Tensor:
        tokens = tokens + self.timeattn(self.norm3(tokens))
        tokens = tokens + self.attn(self.norm1(tokens))
        return tokens + self.mlp(self.norm2(tokens))


class Attention(nn.Module):
    """Attention within groups of patches, on (B, 1 + steps · patches, D).

    A patch attends to the class token and to its group, and the class token to all tokens. With `over=TIME`, a group
    is the patches at one position; with `over=SPACE`, the patches of one time step.
    """

    def __init__(self, over: str) -> None:
        super().__init__()
        self.qkv = nn.Linear(WIDTH, 3 * WIDTH)
        self.proj = nn.Linear(WIDTH, WIDTH)
        self._group_axis = {TIME: 3, SPACE: 2}[over]  # of (B, heads, steps, patches, d)

    def forward(self, tokens: Tensor) -> Tensor:
        # (B, heads, 1 + steps · patches, d) each
        queries, keys, values = self.qkv(tokens).unflatten(2, (3, HEADS, -1)).permute(2, 0, 3, 1, 4)
        class_token = scaled_dot_product_attention(queries[:, :, :1], keys, values)
        grouped = scaled_dot_product_attention(self._group(queries)[:, :, 1:], self._group(keys), self._group(values))
        patches = torch.unflatten(grouped, 0, (tokens.shape[0], -1)).movedim(1, self._group_axis).flatten(2, 3)
        attended = torch.cat([class_token, patches], dim=2).transpose(1, 2).flatten(2)
        return self.proj(attended)

    def _group(self, tokens: Tensor) -> Tensor:
        """Return the class token and the patches of each group: (B · groups, heads, 1 + patches in a group, d)."""
        patches = torch.unflatten(tokens[:, :, 1:], 2, (STEPS, PATCHES)).movedim(self._group_axis, 1)
        class_token = tokens[:, None, :, :1].expand(-1, patches.shape[1], -1, -1, -1)
        return torch.cat([class_token, patches], dim=3).flatten(0, 1)


class SpatialAggregator(nn.Module):
    """Pools patches (B, patches, D) → (B, D) into the class token of one transformer layer.

    This equals an `nn.TransformerEncoderLayer`, with the same parameter names, but computes only the class token.
    """

    def __init__(self) -> None:
        super().__init__()
        self.cls_token = nn.Parameter(torch.zeros(1, 1, WIDTH))
        self.norm1, self.self_attn = _make_norm(), nn.MultiheadAttention(WIDTH, HEADS, batch_first=True)
        self.norm2 = _make_norm()
        self.linear1 = nn.Linear(WIDTH, 4 * WIDTH)
        self.linear2 = nn.Linear(4 * WIDTH, WIDTH)

    def forward(self, patches: Tensor) -> Tensor:
        class_token = self.cls_token.expand(patches.shape[0], -1, -1)
        tokens = self.norm1(torch.cat([class_token, patches], dim=1))
        attended, _ = self.self_attn(tokens[:, :1], tokens, tokens, need_weights=False)
        pooled = (class_token + attended).squeeze(1)
        return pooled + self.linear2(gelu(self.linear1(self.norm2(pooled))))


def _make_norm() -> nn.LayerNorm:
    return nn.LayerNorm(WIDTH, eps=1e-6)
