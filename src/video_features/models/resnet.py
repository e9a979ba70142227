"""ResNet: torchvision's ImageNet models, one embedding per frame.

Models, weights (`IMAGENET1K_V1`) and preprocessing are torchvision's: resize the shorter side to 256 with Pillow
(bilinear), center-crop to 224, and normalize with the ImageNet mean and standard deviation. If torchvision's file is
neither cached nor reachable, timm's copy of it is used.

    resnet   float32 (N, 512) for resnet18 and resnet34, else (N, 2048): the pooled features before `fc`
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from ..extraction import ModelCard, Paper, Training, from_pil
from ..extraction.layers.selection import ModelStructure
from ..model_info.model_catalog import get_dimension
from ..model_info.model_facts import ModelFacts
from ..settings import FrameSettings, ResizeSettings, optional_setting, setting
from ..weights import Weights, disk_cached, sha256_prefix_from_url
from ..weights.copies import RESNET_COPIES
from ._library_transforms import build_image_transform, describe_transform
from ._torchvision import get_checkpoint_size
from .base import FrameModel

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="he2016deep",
    title="Deep Residual Learning for Image Recognition",
    authors="He, Kaiming and Zhang, Xiangyu and Ren, Shaoqing and Sun, Jian",
    venue="Proceedings of the IEEE Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2016,
    url="https://arxiv.org/abs/1512.03385",
)
BASIC, BOTTLENECK = 512, get_dimension("resnet")  # the dimension for each type of block
DIMENSIONS = {
    "resnet18": BASIC,
    "resnet34": BASIC,
    "resnet50": BOTTLENECK,
    "resnet101": BOTTLENECK,
    "resnet152": BOTTLENECK,
}


class ResNet(FrameModel):
    name = "resnet"
    model_facts = ModelFacts(
        shares_gpu=True,
        is_cpu_tuned=True,
        convolves_in_tf32=True,
        prefers_channels_last=True,
        fp16_models=("resnet50",),
        bf16_models=("resnet18", "resnet34", "resnet50"),
    )
    structure = ModelStructure(feature_maps="layer4")
    card = ModelCard(
        embedding="One frame: the pooled features before the classifier.",
        papers=(PAPER,),
        training=(
            Training(
                range="ImageNet's mean and std",
                rate="still images",
                source="[torchvision's transform of the weights](https://pytorch.org/vision/stable/models/resnet.html)",
            ),
        ),
    )

    @dataclass(frozen=True, kw_only=True)
    class Settings(FrameSettings, ResizeSettings):
        model_name: str = setting("resnet50", f"Model: {', '.join(DIMENSIONS)}.", metavar="NAME")
        crop_rounding: Literal["even", "up"] = optional_setting("crop_rounding")

    settings: Settings

    @property
    def dimension(self) -> int:  # type: ignore[override]  # a property, so that a subclass can declare its own
        return DIMENSIONS.get(self.model_name, BOTTLENECK)  # a subclass may add models, such as ResNeXt

    @classmethod
    def list_models(cls) -> list[str]:
        return list(DIMENSIONS)

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        cls.check_model_name(model_name)
        info = _inspect_weights(model_name)
        weights = Weights(
            url=info["url"],
            sha256=sha256_prefix_from_url(info["url"]),
            paper=PAPER.url,
            trained_on="ImageNet-1k",
            size_bytes=info["size_bytes"],
        )
        copy = RESNET_COPIES.get(model_name)
        if copy is None:
            return weights
        mirror = replace(
            weights,
            url="",
            repository=copy.repository,
            revision=copy.revision,
            filenames=("model.safetensors",),
            sha256=copy.sha256,
            size_bytes=copy.size_bytes,
        )
        return replace(weights, mirror=mirror)

    def get_transform(self) -> Callable[[Any], Any]:
        return build_image_transform(
            _inspect_weights(self.model_name)["transform"],
            lambda: from_pil(_get_weights_enum(self.model_name).transforms()),
            self.settings,
        )

    def get_labels(self) -> list[str]:
        return _inspect_weights(self.model_name)["labels"]

    def build_model(self, checkpoint: Path) -> nn.Module:
        from ._torchvision.modeling_torchvision import load

        # With the other names, the error for a wrong checkpoint can name the right model.
        others = {name: name for name in DIMENSIONS}
        return load(self.model_name, checkpoint, others=others)


@disk_cached("torchvision")
def _inspect_weights(model_name: str) -> dict[str, Any]:
    weights = _get_weights_enum(model_name)
    return {
        "url": weights.url,
        "size_bytes": get_checkpoint_size(weights),
        "transform": describe_transform(weights.transforms()),
        "labels": weights.meta["categories"],
    }


def _get_weights_enum(model_name: str) -> Any:
    from torchvision.models import get_model_weights

    return get_model_weights(model_name).IMAGENET1K_V1
