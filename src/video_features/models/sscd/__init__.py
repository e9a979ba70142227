"""SSCD: descriptors trained for image copy detection, one embedding per frame.

Model and preprocessing follow https://github.com/facebookresearch/sscd-copy-detection at 95902662f221: resize to
320 × 320 (bilinear) regardless of the aspect ratio, and normalize with the ImageNet mean and standard deviation. The
authors publish each model in three equivalent files; this family reads `.torchvision.pt`.

    sscd   float32 (N, 512), L2-normalized
"""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from ...extraction import ImageTransform, ModelCard, Paper, Training
from ...model_info.model_catalog import get_dimension
from ...model_info.model_facts import ModelFacts
from ...settings import FrameSettings, ResizeSettings
from ...weights import Weights
from ..base import FrameModel

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="pizzi2022self",
    title="A Self-Supervised Descriptor for Image Copy Detection",
    authors="Pizzi, Ed and Roy, Sreya Dutta and Ravindra, Sugosh Nagavara and Goyal, Priya and Douze, Matthijs",
    venue="Proceedings of the IEEE Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2022,
    url="https://arxiv.org/abs/2202.10261",
)
URL = "https://dl.fbaipublicfiles.com/sscd-copy-detection/sscd_disc_mixup.torchvision.pt"
WEIGHTS = {"disc_mixup": Weights(url=URL, has_unique_name=True, license="mit", paper=PAPER.url, trained_on="DISC")}


class SSCD(FrameModel):
    name = "sscd"
    model_facts = ModelFacts(shares_gpu=True, convolves_in_tf32=True)
    dimension: int = get_dimension("sscd")
    transform = ImageTransform(resize=(320, 320), mean=(0.485, 0.456, 0.406), std=(0.229, 0.224, 0.225))
    is_normalized = True
    weights = WEIGHTS
    card = ModelCard(
        embedding="One frame: a unit vector that changes little when the image is edited.",
        papers=(PAPER,),
        training=(
            Training(
                range="ImageNet's mean and std",
                rate="still images",
                source="[the authors' README](https://github.com/facebookresearch/sscd-copy-detection)",
            ),
        ),
    )

    @dataclass(frozen=True, kw_only=True)
    class Settings(FrameSettings, ResizeSettings, without=["crops"]):
        pass

    settings: Settings

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_sscd import load

        return load(checkpoint, self.dimension)
