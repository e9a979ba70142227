"""R(2+1)D: Kinetics-400 video models, one embedding per clip.

The 34-layer models were pretrained on IG-65M and converted from Caffe2 by
https://github.com/moabitcoin/ig65m-pytorch (release v1.0.0). All models are built from torchvision's `VideoResNet`.
Preprocessing follows the reference tool, v-iashin/video_features at a2f61b7a4cf0, except that it takes every frame.

    r21d   float32 (N, 512): the pooled features before `fc`
"""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from ...extraction import ImageTransform, ModelCard, Paper, Training
from ...extraction.layers.selection import ModelStructure
from ...extraction.preprocessing.resizing import BILINEAR_WITHOUT_ANTIALIASING
from ...model_info.model_catalog import get_dimension
from ...model_info.model_facts import ModelFacts
from ...settings import setting
from ...settings.trained_settings import TrainedRateSettings
from ...weights import Weights, sha256_prefix_from_url
from .._kinetics import get_kinetics_400_labels
from ..base import ClipModel

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="tran2018closer",
    title="A Closer Look at Spatiotemporal Convolutions for Action Recognition",
    authors="Tran, Du and Wang, Heng and Torresani, Lorenzo and Ray, Jamie and LeCun, Yann and Paluri, Manohar",
    venue="Proceedings of the IEEE Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2018,
    url="https://arxiv.org/abs/1711.11248",
)
IG65M_PAPER = Paper(
    key="ghadiyaram2019large",
    title="Large-Scale Weakly-Supervised Pre-Training for Video Action Recognition",
    authors="Ghadiyaram, Deepti and Tran, Du and Mahajan, Dhruv",
    venue="Proceedings of the IEEE/CVF Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2019,
    url="https://arxiv.org/abs/1905.00561",
)
IG65M = "https://github.com/moabitcoin/ig65m-pytorch/releases/download/v1.0.0/"


class Variant(NamedTuple):
    layers: int
    clip_length: int
    is_from_ig65m: bool
    url: str


VARIANTS = {
    "r2plus1d_18_16_kinetics": Variant(
        layers=18,
        clip_length=16,
        is_from_ig65m=False,
        url="https://download.pytorch.org/models/r2plus1d_18-91a641e6.pth",
    ),
    "r2plus1d_34_32_ig65m_ft_kinetics": Variant(
        layers=34,
        clip_length=32,
        is_from_ig65m=True,
        url=f"{IG65M}r2plus1d_34_clip32_ft_kinetics_from_ig65m-ade133f1.pth",
    ),
    "r2plus1d_34_8_ig65m_ft_kinetics": Variant(
        layers=34,
        clip_length=8,
        is_from_ig65m=True,
        url=f"{IG65M}r2plus1d_34_clip8_ft_kinetics_from_ig65m-0aa0550b.pth",
    ),
}


class R2Plus1D(ClipModel):
    name = "r21d"
    model_facts = ModelFacts(shares_gpu=True, is_cpu_tuned=True, convolves_in_tf32=True, prefers_channels_last=False)
    structure = ModelStructure(feature_maps="layer4")
    dimension = get_dimension("r21d")
    transform = ImageTransform(
        resize=(128, 171),
        interpolation=BILINEAR_WITHOUT_ANTIALIASING,
        crop=(112, 112),
        mean=(0.43216, 0.394666, 0.37645),
        std=(0.22803, 0.22145, 0.216989),
    )
    weights: ClassVar = {
        name: Weights(
            url=variant.url,
            sha256=sha256_prefix_from_url(variant.url),
            # The license of https://github.com/facebookresearch/VMZ. torchvision declares none for its own weights.
            license="apache-2.0" if variant.is_from_ig65m else "",
            paper=(IG65M_PAPER if variant.is_from_ig65m else PAPER).url,
            trained_on="IG-65M, then Kinetics-400" if variant.is_from_ig65m else "Kinetics-400",
        )
        for name, variant in VARIANTS.items()
    }
    card = ModelCard(
        embedding="One clip: the pooled features before the classifier.",
        papers=(PAPER, IG65M_PAPER),
        bt601_decoder="The authors' code reads videos with PyAV before version 17 ([torchvision](https://github.com/"
        "pytorch/vision/blob/010984d4ad55/torchvision/io/video.py)) or with libswscale's defaults ([VMZ](https://"
        "github.com/facebookresearch/VMZ/blob/4cc542d58c1c/ops/av_decoder.cc))",
        training=(
            Training(
                models="18 layers",
                range="Kinetics' mean and std",
                rate="15 fps",
                source="[torchvision's metadata of the weights](https://pytorch.org/vision/stable/"
                "models.html#video-classification)",
            ),
            Training(
                models="34 layers",
                range="Kinetics' mean and std",
                rate="15 to 30 fps",
                source="[VMZ](https://github.com/facebookresearch/VMZ)'s `kinetics_train.md`, and "
                "[ig65m-pytorch](https://github.com/moabitcoin/ig65m-pytorch)",
            ),
        ),
    )

    @dataclass(frozen=True, kw_only=True)
    class Settings(TrainedRateSettings):
        feature = "r21d"
        model_name: str = setting("r2plus1d_18_16_kinetics", f"Model: {', '.join(VARIANTS)}.", metavar="NAME")
        stack_size: int | None = setting(
            None, "Frames per clip.  [default: 16, 32 or 8, as in the model's name]", metavar="N"
        )

    settings: Settings

    @property
    def clip_length(self) -> int:  # type: ignore[override]
        return VARIANTS[self.model_name].clip_length

    def get_labels(self) -> list[str]:
        return get_kinetics_400_labels()

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .._torchvision.modeling_torchvision import load
        from .modeling_r21d import r2plus1d_34

        architectures = {
            name: r2plus1d_34 if variant.layers == 34 else "r2plus1d_18" for name, variant in VARIANTS.items()
        }
        return load(architectures[self.model_name], checkpoint, others=architectures)
