"""ResNet-50 inflated to I3D, with optional non-local blocks, using the parameter names of Tushar-N's conversion.

Wang et al.: Non-local Neural Networks, 2017, https://arxiv.org/abs/1711.07971. The weights come from
https://github.com/facebookresearch/video-nonlocal-net at 4b5d2dd105aa. https://github.com/Tushar-N/pytorch-resnet3d at
8d3e1da2c2bb converts them to PyTorch.
"""

from functools import partial
from pathlib import Path

from torch import Tensor, nn
from torch.nn.functional import max_pool3d, relu, scaled_dot_product_attention

from ...extraction.predictions.heads import WithHead
from ...weights import ModelVariants
from ...weights.meta_init import build_without_init
from .._resnet3d import modeling_resnet3d as blocks


def load(path: Path, *, non_local: bool) -> nn.Module:
    """Load a Caffe2 or PyTorch checkpoint."""
    model = build_without_init(partial(I3DResNet50, non_local=non_local))
    factories = {name: partial(I3DResNet50, non_local=name == "nonlocal") for name in ("baseline", "nonlocal")}
    variants = ModelVariants("model_name", factories)
    blocks.load_resnet3d_checkpoint(model, path, from_blob_name=blocks.from_caffe2_name, others=variants)
    return WithHead(model, model.fc)


class I3DResNet50(nn.Module):
    """Clips (B, 3, T, H, W), T ≥ 7 → mean of the last feature map (B, 2048). `forward` skips the classifier `fc`.

    With `non_local`, every second block of the second and third stage ends with a non-local block.
    """

    def __init__(self, *, non_local: bool) -> None:
        super().__init__()
        self.conv1 = nn.Conv3d(3, 64, (5, 7, 7), 2, (2, 3, 3), bias=False)
        self.bn1 = nn.BatchNorm3d(64)
        self.layer1 = blocks.make_stage(64, 64, [3, 3, 3], stride=1)
        self.layer2 = blocks.make_stage(256, 128, [3, 1, 3, 1], stride=2)
        self.layer3 = blocks.make_stage(512, 256, [3, 1, 3, 1, 3, 1], stride=2)
        self.layer4 = blocks.make_stage(1024, 512, [1, 3, 1], stride=2)
        self.fc = nn.Linear(2048, 400)
        if non_local:
            for layer, width in ((self.layer2, 128), (self.layer3, 256)):
                for index in range(1, len(layer), 2):
                    layer[index] = NonLocalBottleneck(width)

    def forward(self, clip: Tensor) -> Tensor:
        x = max_pool3d(relu(self.bn1(self.conv1(clip))), (2, 3, 3), 2)  # (B, 64, T / 4, 55, 55)
        x = max_pool3d(self.layer1(x), (2, 1, 1))  # (B, 256, T / 8, 55, 55)
        return self.layer4(self.layer3(self.layer2(x))).mean((2, 3, 4))


class NonLocalBottleneck(blocks.Bottleneck):
    """A residual block without temporal convolution or stride, followed by a non-local block."""

    def __init__(self, width: int) -> None:
        super().__init__(width * blocks.EXPANSION, width, temporal_kernel=1, stride=1)
        self.nl = NonLocal(width * blocks.EXPANSION)

    def forward(self, x: Tensor) -> Tensor:
        return self.nl(super().forward(x))


class NonLocal(nn.Module):
    """Self-attention over space and time on (B, C, T, H, W). Keys and values are max-pooled 2 × 2 in space."""

    def __init__(self, channels: int) -> None:
        super().__init__()
        self.theta, self.phi, self.g = (nn.Conv3d(channels, channels // 2, 1) for _ in range(3))
        self.out = nn.Conv3d(channels // 2, channels, 1)
        self.bn = nn.BatchNorm3d(channels)

    def forward(self, x: Tensor) -> Tensor:
        pooled = max_pool3d(x, (1, 2, 2))
        projected = self.theta(x), self.phi(pooled), self.g(pooled)
        query, key, value = (maps.flatten(2).transpose(1, 2) for maps in projected)  # (B, T · H · W, C / 2)
        attended = scaled_dot_product_attention(query, key, value).transpose(1, 2)
        return x + self.bn(self.out(attended.reshape(projected[0].shape)))
