"""VideoMAE V2: Kinetics-710 video transformers, used for temporal action detection, one embedding per clip.

Models, clips and sizes follow `extract_tad_feature.py` of https://github.com/OpenGVLab/VideoMAEv2 at
29eab1e8a588, which produced the features that OpenTAD and ActionFormer train on: with a stride of 4 frames for
THUMOS14, and 16 for FineAction. That script takes every frame and does not normalize it. The defaults follow the
training instead: every fourth frame at 30 fps, with ImageNet's mean and std.

    videomae_v2   float32 (N, D): the layer-normalized mean of the tokens. D is 1408 (giant), 768 (base) or 384 (small)

A checkpoint may have any number of classes. Content-debiased FVD (recipe `fvd-videomae`) is defined on the giant model
fine-tuned on Something-Something V2.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from ...errors import SettingsError
from ...extraction import ImageTransform, ModelCard, Paper, Training
from ...extraction.preprocessing.image_transform import with_sizes
from ...extraction.preprocessing.resizing import BILINEAR_WITHOUT_ANTIALIASING
from ...messages import Hint, Message
from ...model_info.model_catalog import get_dimension
from ...model_info.model_facts import ModelFacts
from ...model_info.trained_inputs import get_unset_normalization
from ...settings import setting
from ...settings.trained_settings import TrainedRateSettings, mean_setting, std_setting
from ...settings.visual_settings import check_crop_size, step_size_setting
from ...weights import Weights
from .._kinetics import KINETICS_710_LABELS, get_kinetics_710_labels
from ..base import ClipModel

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="wang2023videomaev2",
    title="VideoMAE V2: Scaling Video Masked Autoencoders with Dual Masking",
    authors="Wang, Limin and Huang, Bingkun and Zhao, Zhiyu and Tong, Zhan and He, Yinan and Wang, Yi and "
    "Wang, Yali and Qiao, Yu",
    venue="Proceedings of the IEEE/CVF Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2023,
    url="https://arxiv.org/abs/2303.16727",
)
CARD = ModelCard(
    embedding="One clip of 16 frames: the layer-normalized mean of the encoder's tokens.",
    papers=(PAPER,),
    training=(
        Training(
            models="Kinetics",
            range="ImageNet's mean and std",
            rate="7.5 fps: every fourth frame",
            source="[`datasets.py`](https://github.com/OpenGVLab/VideoMAEv2/blob/29eab1e8a588/dataset/datasets.py) "
            "and `vit_g_k710_ft.sh`",
        ),
        Training(
            models="`_ssv2`",
            range="ImageNet's mean and std",
            rate="4 fps: 16 frames of a video of about 4 s",
            source="[`datasets.py`](https://github.com/OpenGVLab/VideoMAEv2/blob/29eab1e8a588/dataset/datasets.py)",
        ),
    ),
)
GIANT = "vit_giant_patch14_224"
GIANT_WIDTH = get_dimension("videomae_v2")
SSV2 = "_ssv2"  # suffix of the models fine-tuned on Something-Something V2


@dataclass(frozen=True)
class ModelVariant:
    file: str  # in the authors' Hub repository
    size_bytes: int  # approximate
    width: int  # the embedding size
    trained_on: str = f"Kinetics-710, distilled from {GIANT}"
    sha256: str = ""


VARIANTS = {
    GIANT: ModelVariant(
        "mae-g/vit_g_hybrid_pt_1200e_k710_ft.pth", 2_030_000_000, GIANT_WIDTH, "UnlabeledHybrid, then Kinetics-710"
    ),
    "vit_base_patch16_224": ModelVariant("distill/vit_b_k710_dl_from_giant.pth", 174_000_000, 768),
    "vit_small_patch16_224": ModelVariant("distill/vit_s_k710_dl_from_giant.pth", 44_000_000, 384),
    GIANT + SSV2: ModelVariant(
        "mae-g/vit_g_hybrid_pt_1200e_ssv2_ft.pth",
        2_024_000_000,
        GIANT_WIDTH,
        "UnlabeledHybrid, then Something-Something V2",
        "5a210a92f035dff30c53b46157b612e7a1a5d3c99700e1b2d71da5c399ca7e70",
    ),
}
SIDE = 224  # of a frame, in pixels
MIN_CROP = 16  # one patch


@dataclass(frozen=True, kw_only=True)
class Settings(TrainedRateSettings, without=["crops"]):
    feature = "videomae_v2"
    model_name: str = setting(
        GIANT, f"Model: {', '.join(VARIANTS)}. The giant models are slow without a GPU.", metavar="NAME"
    )
    stack_size: int = setting(16, "Frames per clip, an even number. The models were trained on 16.", metavar="N")
    step_size: int = step_size_setting(4)
    mean: tuple[float, ...] | None = mean_setting((0.485, 0.456, 0.406))
    std: tuple[float, ...] | None = std_setting((0.229, 0.224, 0.225))

    def __post_init__(self) -> None:
        super().__post_init__()
        check_crop_size(self, "videomae_v2", MIN_CROP)
        if self.stack_size % 2:
            raise SettingsError(
                Message("videomae_v2 takes frames in pairs: {stack_size} must be even, got {}", self.stack_size)
            )


class VideoMaeV2(ClipModel):
    name = "videomae_v2"
    model_facts = ModelFacts(convolves_in_tf32=True)
    card = CARD
    # Ignores the aspect ratio. The defaults of `mean` and `std` add the normalization.
    transform: ImageTransform = ImageTransform(
        resize=(SIDE, SIDE), interpolation=BILINEAR_WITHOUT_ANTIALIASING, **get_unset_normalization("videomae_v2")
    )
    weights: ClassVar = {
        name: Weights(
            repository="OpenGVLab/VideoMAE2",
            filenames=(variant.file,),
            labels=None if name.endswith(SSV2) else KINETICS_710_LABELS,
            sha256=variant.sha256,
            license="apache-2.0",
            paper=PAPER.url,
            trained_on=variant.trained_on,
            size_bytes=variant.size_bytes,
        )
        for name, variant in VARIANTS.items()
    }
    settings: Settings
    Settings = Settings

    @property
    def dimension(self) -> int:  # type: ignore[override]
        return VARIANTS[self.model_name].width

    def get_transform(self) -> Callable[[Any], Any]:
        return with_sizes(self.transform, self.settings, keeps_size=True)

    def get_labels(self) -> list[str]:
        if self.model_name.endswith(SSV2):
            raise SettingsError(
                Message("{show_pred}: the class names of {} are not known", self.model_name),
                hints=[Hint("leave {show_pred} out")],
            )
        return get_kinetics_710_labels(self.name, self.model_name)

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_videomae_v2 import load

        name, side = self.model_name.removesuffix(SSV2), self.settings.crop_size or SIDE
        return load(name, self.settings.stack_size, checkpoint, predict=self.predicts, side=side)
