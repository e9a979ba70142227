"""A flow model for tests that are about frames and files, and not about the values of the flow."""

import torch


class LightFlow(torch.nn.Module):
    """A fast substitute for PWC-Net, whose flow is the difference between two frames."""

    def __init__(self) -> None:
        super().__init__()
        self.moduleExtractor, self.moduleTwo = torch.nn.AvgPool2d(4), torch.nn.Identity()

    def encode(self, frames: torch.Tensor) -> torch.Tensor:
        return self.moduleExtractor(frames[:, :2] / 255)

    def forward(self, pair: tuple[torch.Tensor, torch.Tensor]) -> tuple[torch.Tensor, None]:
        first, second = pair
        return self.moduleTwo(second - first), None
