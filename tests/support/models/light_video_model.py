"""Replaces a video model in tests that do not depend on its weights."""

import torch


class Means(torch.nn.Module):
    """A fast substitute for a video model: `size` local means of a clip."""

    def __init__(self, size: int) -> None:
        super().__init__()
        self._size = size

    def forward(self, clips: torch.Tensor) -> torch.Tensor:
        return torch.nn.functional.adaptive_avg_pool3d(clips, (2, 16, 16)).flatten(1)[:, : self._size]
