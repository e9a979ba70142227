"""PWC-Net, with the parameter names of sniklaus's conversion.

Sun et al.: PWC-Net: CNNs for Optical Flow Using Pyramid, Warping, and Cost Volume, 2018,
https://arxiv.org/abs/1709.02371. The model follows https://github.com/sniklaus/pytorch-pwc, without its CUDA kernels.
"""

from pathlib import Path

import torch
from torch import Tensor, nn
from torch.nn.functional import grid_sample, interpolate, leaky_relu, pad

from ...weights import load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init
from .rescaling import FLOW_SCALE, round_up_side

SEARCH_RADIUS = 4  # the largest shift that the correlation tries, in pixels of a pyramid level's feature map
NEIGHBORS = (2 * SEARCH_RADIUS + 1) ** 2
NEGATIVE_SLOPE = 0.1  # of the leaky ReLUs
CHANNELS = {1: 16, 2: 32, 3: 64, 4: 96, 5: 128, 6: 196}  # by pyramid level; each level halves the size of the maps
GROWTH = (128, 128, 96, 64, 32)  # channels that each layer of a decoder adds

Pyramid = tuple[Tensor, ...]


class PwcNet(nn.Module):
    """PWC-Net with the published parameter names."""

    def __init__(self) -> None:
        super().__init__()
        self.moduleExtractor = FeaturePyramid()
        self.moduleTwo = Decoder(2)
        self.moduleThr = Decoder(3)
        self.moduleFou = Decoder(4)
        self.moduleFiv = Decoder(5)
        self.moduleSix = Decoder(6)
        self.moduleRefiner = Refiner()

    def encode(self, frames: Tensor) -> Pyramid:
        """Frames uint8 (B, 3, H, W), RGB → feature pyramid of the frames resized to (H', W')."""
        size = [round_up_side(side) for side in frames.shape[2:]]
        bgr = frames.flip(1).float() / 255
        return self.moduleExtractor(interpolate(bgr, size, mode="bilinear", align_corners=False))

    def forward(self, pair: tuple[Pyramid, Pyramid]) -> tuple[Tensor, None]:
        """Pyramids of both frames → flow (B, 2, H'/4, W'/4), and None instead of logits.

        The flow is in pixels of the resized frames (H', W'), divided by `FLOW_SCALE` as in training.
        """
        decoders = (self.moduleSix, self.moduleFiv, self.moduleFou, self.moduleThr, self.moduleTwo)
        flow = features = None
        first_pyramid, second_pyramid = pair
        for first, second, decoder in zip(reversed(first_pyramid), reversed(second_pyramid), decoders, strict=True):
            flow, features = decoder(first, second, flow, features)
        return flow + self.moduleRefiner(features), None


class FeaturePyramid(nn.Module):
    """Images (B, 3, H', W') → levels 2 to 6; level k has the shape (B, CHANNELS[k], H' / 2^k, W' / 2^k)."""

    def __init__(self) -> None:
        super().__init__()
        self.moduleOne = _make_level(3, CHANNELS[1])
        self.moduleTwo = _make_level(CHANNELS[1], CHANNELS[2])
        self.moduleThr = _make_level(CHANNELS[2], CHANNELS[3])
        self.moduleFou = _make_level(CHANNELS[3], CHANNELS[4])
        self.moduleFiv = _make_level(CHANNELS[4], CHANNELS[5])
        self.moduleSix = _make_level(CHANNELS[5], CHANNELS[6])

    def forward(self, images: Tensor) -> Pyramid:
        two = self.moduleTwo(self.moduleOne(images))
        three = self.moduleThr(two)
        four = self.moduleFou(three)
        five = self.moduleFiv(four)
        return two, three, four, five, self.moduleSix(five)


class Decoder(nn.Module):
    """Computes the flow at one pyramid level, from its feature maps and the flow of the next coarser level."""

    def __init__(self, level: int) -> None:
        """Build the densely connected flow decoder of one pyramid level. Attribute names match the checkpoint."""
        super().__init__()
        self.warp_scale = FLOW_SCALE / 2**level  # model output → pixels of this level
        channels = decoder_channels(level)
        if level < 6:  # level 6 is the coarsest, so it has no flow to upsample
            coarser_channels = decoder_channels(level + 1) + sum(GROWTH)
            self.moduleUpflow = nn.ConvTranspose2d(2, 2, 4, stride=2, padding=1)
            self.moduleUpfeat = nn.ConvTranspose2d(coarser_channels, 2, 4, stride=2, padding=1)
        self.moduleOne = _make_conv(channels, GROWTH[0])
        self.moduleTwo = _make_conv(channels + sum(GROWTH[:1]), GROWTH[1])
        self.moduleThr = _make_conv(channels + sum(GROWTH[:2]), GROWTH[2])
        self.moduleFou = _make_conv(channels + sum(GROWTH[:3]), GROWTH[3])
        self.moduleFiv = _make_conv(channels + sum(GROWTH[:4]), GROWTH[4])
        self.moduleSix = nn.Sequential(nn.Conv2d(channels + sum(GROWTH), 2, 3, padding=1))

    def forward(
        self, first: Tensor, second: Tensor, flow: Tensor | None, features: Tensor | None
    ) -> tuple[Tensor, Tensor]:
        """Return this level's flow (B, 2, h, w) and features, from the feature maps (B, D, h, w) of both frames.

        `flow` (B, 2, h/2, w/2) and `features` are the output of the level above, or None at the top level.
        """
        if flow is None:
            x = leaky_relu(correlation(first, second), NEGATIVE_SLOPE)
        else:
            flow, features = self.moduleUpflow(flow), self.moduleUpfeat(features)
            warped = warp(second, flow * self.warp_scale)
            cost_volume = leaky_relu(correlation(first, warped), NEGATIVE_SLOPE)
            x = torch.cat([cost_volume, first, flow, features], dim=1)
        for layer in (self.moduleOne, self.moduleTwo, self.moduleThr, self.moduleFou, self.moduleFiv):
            x = torch.cat([layer(x), x], dim=1)
        return self.moduleSix(x), x


class Refiner(nn.Module):
    """Computes a correction of the final flow from a wide context, with dilated convolutions."""

    def __init__(self) -> None:
        super().__init__()
        channels = (decoder_channels(2) + sum(GROWTH), 128, 128, 128, 96, 64, 32)
        dilations = (1, 2, 4, 8, 16, 1)
        layers: list[nn.Module] = []
        for index, dilation in enumerate(dilations):
            layers.extend(_make_conv(channels[index], channels[index + 1], dilation=dilation))
        self.moduleMain = nn.Sequential(*layers, nn.Conv2d(channels[-1], 2, 3, padding=1))

    def forward(self, features: Tensor) -> Tensor:
        return self.moduleMain(features)


def decoder_channels(level: int) -> int:
    """Return the number of input channels of a decoder.

    The top level only has correlations. All other levels also have the first frame's map, and the upsampled flow and
    features (2 channels each) of the level above.
    """
    return NEIGHBORS if level == 6 else NEIGHBORS + CHANNELS[level] + 2 + 2


def _make_level(channels_in: int, channels_out: int) -> nn.Sequential:
    return nn.Sequential(
        *_make_conv(channels_in, channels_out, stride=2),
        *_make_conv(channels_out, channels_out),
        *_make_conv(channels_out, channels_out),
    )


def _make_conv(channels_in: int, channels_out: int, *, stride: int = 1, dilation: int = 1) -> nn.Sequential:
    return nn.Sequential(
        nn.Conv2d(channels_in, channels_out, 3, stride, padding=dilation, dilation=dilation),
        nn.LeakyReLU(NEGATIVE_SLOPE),
    )


def correlation(first: Tensor, second: Tensor) -> Tensor:
    """Compute the cost volume of two maps (B, D, h, w) → (B, 81, h, w).

    Each channel is the mean over D of the product of `first` and a shifted `second`. Shifts reach up to 4 pixels on
    both axes, in row-major order. Pixels outside `second` are zero.
    """
    height, width = first.shape[2:]
    padded = pad(second, (SEARCH_RADIUS,) * 4)
    shifts = range(2 * SEARCH_RADIUS + 1)
    shifted = (padded[:, :, top : top + height, left : left + width] for top in shifts for left in shifts)
    return torch.stack([(first * maps).mean(dim=1) for maps in shifted], dim=1)


def warp(maps: Tensor, flow: Tensor) -> Tensor:
    """Warp maps (B, D, h, w) with flow (B, 2, h, w): each pixel is sampled at the position that its flow points to.

    Pixels whose position is not fully inside the maps are zero. The original code ran on PyTorch 1.2, whose
    `grid_sample` always behaved like `align_corners=True`. The default of later PyTorch versions would shift the
    samples by up to half a pixel.
    """
    batch, _, height, width = maps.shape
    x = torch.linspace(-1, 1, width, device=maps.device).view(1, 1, width).expand(batch, height, width)
    y = torch.linspace(-1, 1, height, device=maps.device).view(1, height, 1).expand(batch, height, width)
    grid = torch.stack([x + flow[:, 0] / ((width - 1) / 2), y + flow[:, 1] / ((height - 1) / 2)], dim=3)
    sampled = grid_sample(torch.cat([maps, torch.ones_like(maps[:, :1])], dim=1), grid, align_corners=True)
    warped = sampled[:, :-1]
    is_inside = sampled[:, -1:] > 0.999  # the added channel of ones is lower wherever zero padding was mixed in
    return warped * is_inside


def load(path: Path) -> nn.Module:
    model = build_without_init(PwcNet)
    load_state_dict_strict(model, read_checkpoint(path), path)
    return model
