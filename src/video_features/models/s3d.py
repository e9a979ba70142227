"""S3D: a Kinetics-400 video model, one embedding per clip.

The weights were converted by kylemin (https://github.com/kylemin/S3D) and are published by the reference tool,
v-iashin/video_features at a2f61b7a4cf0. The model is torchvision's `s3d`, which has the same tensors in the same order
under different names. The reference resizes frames to 224 pixels and scales them to [0, 1]. The defaults follow the
training instead: 256 pixels, and [-1, 1].

    s3d   float32 (N, 1024): the last feature map, averaged over space and then over time
"""

import math
import re
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from ..errors import SettingsError
from ..extraction import ImageTransform, ModelCard, Paper, Training
from ..extraction.layers.selection import ModelStructure
from ..extraction.preprocessing.resizing import BILINEAR_WITHOUT_ANTIALIASING
from ..messages import Message
from ..model_info.model_catalog import get_dimension
from ..model_info.model_facts import ModelFacts
from ..model_info.trained_inputs import UNSET_PIXEL_SETTINGS, get_unset_normalization
from ..settings import setting
from ..settings.player_defaults import AUTO
from ..settings.shared import Group
from ..settings.trained_settings import TrainedSettings, mean_setting, std_setting
from ..settings.visual_settings import step_size_setting
from ..weights import REFERENCE_WEIGHTS_URL, Weights
from ._kinetics import get_kinetics_400_labels
from .base import ClipModel

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="xie2018rethinking",
    title="Rethinking Spatiotemporal Feature Learning: Speed-Accuracy Trade-offs in Video Classification",
    authors="Xie, Saining and Sun, Chen and Huang, Jonathan and Tu, Zhuowen and Murphy, Kevin",
    venue="Proceedings of the European Conference on Computer Vision (ECCV)",
    year=2018,
    url="https://arxiv.org/abs/1712.04851",
)
# The smallest clip length and crop size (in pixels) for which the last feature map is as large as the final pooling
# window of 2 time steps and 7 × 7 positions.
MIN_FRAMES, MIN_CROP = 13, 209
SHORTER_SIDE, CROP = 256, 224  # as in training
# torchvision's layer numbers within a block → the published names. A separable convolution is a spatial convolution
# (s) followed by a temporal one (t).
LAYERS = {"0": "conv", "1": "bn", "0.0": "conv_s", "0.1": "bn_s", "1.0": "conv_t", "1.1": "bn_t"}


def to_kylemin_module(name: str) -> str:
    """Convert torchvision's name of a block or a branch to its name in the published checkpoint."""
    is_block = re.fullmatch(r"features(\.\d+(\.branch\d)?)?", name)
    return name.replace("features", "base") if is_block else name


class S3DTransform(ImageTransform):
    """Resizes the shorter side as the reference tool does, which passes PyTorch a scale factor instead of a size."""

    def size(self, height: int, width: int) -> tuple[int, int]:
        if len(self.resize) == 2:
            return super().size(height, width)
        side = self.resize[0]
        ratio = side / min(height, width)
        return max(side, math.floor(height * ratio)), max(side, math.floor(width * ratio))

    def scale(self, height: int, width: int) -> float | None:
        if len(self.resize) == 2:
            return None
        side, shorter = self.resize[0], min(height, width)
        # For some sizes, such as 568, rounding makes the scale factor yield 223 pixels instead of 224. The crop needs
        # 224 pixels, so return None in that case, which resizes to an exact size.
        return side / shorter if math.floor(shorter * (side / shorter)) >= side else None


class TrainedTransform(S3DTransform):
    """Leaves a frame of the crop's size alone: it has been resized and cropped before, and must not lose more."""

    def size(self, height: int, width: int) -> tuple[int, int]:
        return (height, width) if (height, width) == self.crop else super().size(height, width)


TRAINED_TRANSFORM = TrainedTransform(
    resize=(SHORTER_SIDE,),
    interpolation=BILINEAR_WITHOUT_ANTIALIASING,
    crop=(CROP, CROP),
    **get_unset_normalization("s3d"),
)


class S3D(ClipModel):
    name = "s3d"
    model_facts = ModelFacts(shares_gpu=True, is_cpu_tuned=True, convolves_in_tf32=True, fp16_models=("s3d",))
    structure = ModelStructure(published_name=to_kylemin_module)
    dimension = get_dimension("s3d")
    loops_short_videos = True  # its training follows I3D's
    # The reference's transform. The defaults of `mean` and `std` change its range.
    transform = S3DTransform(
        resize=(int(UNSET_PIXEL_SETTINGS["s3d"]["resize"]),),
        interpolation=BILINEAR_WITHOUT_ANTIALIASING,
        crop=(CROP, CROP),
        **get_unset_normalization("s3d"),
    )
    weights = Weights(
        url=f"{REFERENCE_WEIGHTS_URL}s3d/checkpoint/S3D_kinetics400_torchified.pt",
        git_blob="65b27cbb412937b3dd705f4216cb822d679535df",
        license="mit",  # of the release, https://github.com/kylemin/S3D
        paper=PAPER.url,
        trained_on="Kinetics-400",
    )
    card = ModelCard(
        embedding="One clip: the last feature map, averaged over space and then over time.",
        papers=(PAPER,),
        bt601_decoder="The [authors' code](https://github.com/kylemin/S3D/blob/ecd3786ae8c6/main.py) reads JPEG files "
        "that the `ffmpeg` command wrote",
        training=(
            Training(
                range="−1 to 1",
                rate="25 fps, as I3D",
                source="[`main.py`](https://github.com/kylemin/S3D/blob/ecd3786ae8c6/main.py) and the [author's "
                "answer](https://github.com/kylemin/S3D/issues/6)",
            ),
        ),
    )

    @dataclass(frozen=True, kw_only=True)
    class Settings(TrainedSettings):
        feature = "s3d"
        extraction_fps: float | None = setting(
            25.0, "Frames sampled per second, as by FFmpeg's fps filter. Use null for every frame.", metavar="FPS"
        )
        stack_size: int = setting(64, f"Frames per clip, at least {MIN_FRAMES}.", metavar="N")
        step_size: int = step_size_setting(64)
        mean: tuple[float, ...] | None = mean_setting((0.5, 0.5, 0.5))
        std: tuple[float, ...] | None = std_setting((0.5, 0.5, 0.5))
        resize: str | None = setting(
            AUTO,
            "Frame size before cropping: 256 resizes the shorter side; 340x256 sets width and height, ignoring the "
            f"aspect ratio. auto is {SHORTER_SIDE}, except that frames of exactly the crop's size stay as they are.",
            changes_model=False,
            group=Group.SIZE,
            metavar="SIDE|WIDTHxHEIGHT",
        )

        def __post_init__(self) -> None:
            super().__post_init__()
            if self.stack_size < MIN_FRAMES:
                raise SettingsError(
                    Message("s3d needs a {stack_size} of at least {}, got {}", MIN_FRAMES, self.stack_size)
                )
            if self.crop_size is not None and self.crop_size < MIN_CROP:
                raise SettingsError(Message("s3d needs a {crop_size} of at least {}, got {}", MIN_CROP, self.crop_size))

    settings: Settings

    def __init__(self, settings: Settings, *, predict: bool = False) -> None:
        if settings.resize == AUTO:
            self.transform = TRAINED_TRANSFORM
        super().__init__(settings, predict=predict)

    def get_labels(self) -> list[str]:
        return get_kinetics_400_labels()

    def build_model(self, checkpoint: Path) -> nn.Module:
        from ._torchvision.modeling_torchvision import load

        build = partial(_build_s3d, get_last_map_side(self.settings.crop_size or CROP))
        return load(build, checkpoint, published_name=to_kylemin_name)


def get_last_map_side(crop_size: int) -> int:
    """Return the last feature map's height and width. Four layers halve them and round up, and the last rounds down."""
    return math.ceil(crop_size / 16) // 2


def _build_s3d(last_map_side: int) -> nn.Module:
    """Build the model so that it averages its whole last feature map. torchvision's slides a window of 7 × 7."""
    from torchvision.models.video import s3d

    model: Any = s3d()
    model.avgpool.kernel_size = (2, last_map_side, last_map_side)
    return cast("nn.Module", model)


def to_kylemin_name(name: str) -> str:
    """Map torchvision's name of a tensor to the tensor's name in the published checkpoint."""
    match = re.fullmatch(r"features\.(\d+(?:\.branch\d(?:\.[01])?)?)\.([01](?:\.[01])?)\.(\w+)", name)
    if match is None:
        return name.replace("classifier.1.", "fc.0.")
    block, layer, tensor = match.groups()
    if block.endswith("branch0"):  # a branch with a single layer, which torchvision does not number
        block += ".0"
    return f"base.{block}.{LAYERS[layer]}.{tensor}"
