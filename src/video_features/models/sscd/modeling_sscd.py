"""SSCD: torchvision's ResNet-50 with generalized mean (GeM) pooling, whose last layer outputs the descriptor."""

from functools import partial
from pathlib import Path

from torch import Tensor, nn
from torch.nn.functional import normalize
from torchvision.models import resnet50

from ...extraction.predictions.heads import WithHead
from ...weights import load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init


def load(path: Path, width: int) -> nn.Module:
    """Load a `.torchvision.pt` checkpoint. Checkpoints with a Classy Vision backbone raise WeightsError."""
    model = build_without_init(partial(Descriptor, width))
    load_state_dict_strict(model, read_checkpoint(path), path)
    return WithHead(model, head=None)


class Descriptor(nn.Module):
    """Images (B, 3, H, W) → L2-normalized descriptors (B, width)."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.backbone = resnet50(num_classes=width)
        self.backbone.avgpool = GeMPooling()

    def forward(self, images: Tensor) -> Tensor:
        return normalize(self.backbone(images))


class GeMPooling(nn.Module):
    """Generalized mean with p = 3: (B, C, H, W) → (B, C)."""

    def forward(self, maps: Tensor) -> Tensor:
        cubes = maps.float().clamp_min(1e-6) ** 3  # would overflow and underflow in float16
        return cubes.mean(dim=(2, 3)).pow(1 / 3).to(maps.dtype)
