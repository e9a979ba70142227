"""TransNet V2, with the parameter names of the authors' port to PyTorch.

Souček and Lokoč: TransNet V2: An effective deep network architecture for fast shot transition detection, 2020,
https://arxiv.org/abs/2008.04838
"""

from pathlib import Path

import torch
from torch import Tensor, nn
from torch.nn.functional import conv3d, normalize, pad, relu

from ...extraction.predictions.heads import WithHead
from ...weights import load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init

DILATIONS = (1, 2, 4, 8)
LOOKUP_RADIUS = 50  # each frame is compared with this many frames before and after it


def load(path: Path) -> nn.Module:
    model = build_without_init(TransNetV2)
    load_state_dict_strict(model, read_checkpoint(path), path)
    return WithHead(model, head=None)


class TransNetV2(nn.Module):
    """uint8 (B, T, 27, 48, 3) → the `FrameScores` (B, T, 3): two transition probabilities and the peak brightness."""

    def __init__(self) -> None:
        super().__init__()
        self.SDDCNN = nn.ModuleList([StackedDdcnn(3, 64), StackedDdcnn(64, 128), StackedDdcnn(128, 256)])
        self.frame_sim_layer = FrameSimilarity(nn.Linear(64 + 128 + 256, 128))
        self.color_hist_layer = FrameSimilarity(nn.Identity())
        self.fc1 = nn.Linear(128 + 128 + 3 * 6 * 256, 1024)
        self.cls_layer1 = nn.Linear(1024, 1)
        self.cls_layer2 = nn.Linear(1024, 1)

    def forward(self, frames: Tensor) -> Tensor:
        pixels = frames.float() / 255
        x, means = pixels.movedim(-1, 1), []
        for stack in self.SDDCNN:
            x = stack(x)  # (B, C, T, H, W), finally (B, 256, T, 3, 6)
            means.append(x.mean(dim=(3, 4)).transpose(1, 2))
        colors = self.color_hist_layer(compute_color_histograms(frames))
        similarities = colors, self.frame_sim_layer(torch.cat(means, dim=2))
        x = relu(self.fc1(torch.cat([*similarities, x.movedim(1, -1).flatten(2)], dim=2)))  # (B, T, 1024)
        probabilities = torch.cat([self.cls_layer1(x), self.cls_layer2(x)], dim=2).float().sigmoid()
        return torch.cat([probabilities, pixels.flatten(2).amax(dim=2, keepdim=True)], dim=2)


class StackedDdcnn(nn.Module):
    """Two DDCNN cells, the second with a residual connection. Halves the height and the width."""

    def __init__(self, channels_in: int, channels: int) -> None:
        super().__init__()
        self.DDCNN = nn.ModuleList([DilatedDcnn(channels_in, channels), DilatedDcnn(channels, channels)])

    def forward(self, x: Tensor) -> Tensor:
        x = self.DDCNN[0](x).relu_()  # in place: allocating maps of this size is slow
        x = self.DDCNN[1](x).relu_().add_(x)
        # Average pooling as a convolution, which unlike `avg_pool3d` keeps the channels last in memory.
        channels = x.shape[1]
        return conv3d(x, x.new_full((channels, 1, 1, 2, 2), 1 / 4), stride=(1, 2, 2), groups=channels)


class DilatedDcnn(nn.Module):
    """Four parallel (2+1)D convolutions, with temporal dilations of 1, 2, 4 and 8."""

    def __init__(self, channels_in: int, channels: int) -> None:
        super().__init__()
        for dilation in DILATIONS:
            space = nn.Conv3d(channels_in, channels // 2, (1, 3, 3), padding=(0, 1, 1), bias=False)
            padding, dilations = (dilation, 0, 0), (dilation, 1, 1)
            time = nn.Conv3d(channels // 2, channels // 4, (3, 1, 1), 1, padding, dilations, bias=False)
            self.add_module(f"Conv3D_{dilation}", nn.ModuleDict({"layers": nn.Sequential(space, time)}))
        self.bn = nn.BatchNorm3d(channels, eps=1e-3)

    def forward(self, x: Tensor) -> Tensor:
        # Convert the memory format once here. Otherwise each of the four convolutions would convert it again.
        if x.device.type == "cpu":
            x = x.contiguous(memory_format=torch.channels_last_3d)
        return self.bn(torch.cat([self.get_submodule(f"Conv3D_{d}.layers")(x) for d in DILATIONS], dim=1))


class FrameSimilarity(nn.Module):
    """A vector for each frame (B, T, D) → features of its cosine similarities to the frames around it (B, T, 128)."""

    def __init__(self, projection: nn.Module) -> None:
        super().__init__()
        self.projection = projection
        self.fc = nn.Linear(2 * LOOKUP_RADIUS + 1, 128)

    def forward(self, vectors: Tensor) -> Tensor:
        x = normalize(self.projection(vectors), dim=2)
        similarities = pad(x @ x.transpose(1, 2), (LOOKUP_RADIUS, LOOKUP_RADIUS))  # (B, T, T + 100)
        batch, count, width = similarities.shape
        # Reshaping to rows that are one longer shifts row t left by t. Each row then starts with its frame's neighbors.
        sheared = pad(similarities.flatten(1), (0, count)).reshape(batch, count, width + 1)
        return relu(self.fc(sheared[:, :, : 2 * LOOKUP_RADIUS + 1]))


def compute_color_histograms(frames: Tensor) -> Tensor:
    """uint8 (B, T, H, W, 3) → pixel counts in 8 × 8 × 8 RGB bins (B, T, 512)."""
    red, green, blue = (frames.flatten(2, 3).long() // 32).unbind(dim=3)
    bins = 64 * red + 8 * green + blue  # (B, T, H·W)
    ones = torch.ones_like(bins, dtype=torch.float32)
    return torch.zeros_like(ones[:, :, :512]).scatter_add(2, bins, ones)
