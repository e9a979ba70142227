"""PWC-Net: optical flow, one flow field per pair of consecutive frames.

The model and its Sintel weights were converted by sniklaus (https://github.com/sniklaus/pytorch-pwc) and are published
by the reference tool, v-iashin/video_features at bd827df5e543. This implementation needs no custom CUDA kernels, so it
runs on any device.

    pwc   float32 (N − 1, 2, H, W): each pixel's displacement to the right (x) and down (y), in pixels
"""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from ...extraction import ModelCard, Paper, StreamFields, Training
from ...model_info.model_facts import ModelFacts
from ...weights import Weights
from .._flow import FLOW_DESCRIPTION, FlowModel, FlowSettings
from .rescaling import rescale_to_frame

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="sun2018pwcnet",
    title="PWC-Net: CNNs for Optical Flow Using Pyramid, Warping, and Cost Volume",
    authors="Sun, Deqing and Yang, Xiaodong and Liu, Ming-Yu and Kautz, Jan",
    venue="Proceedings of the IEEE Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2018,
    url="https://arxiv.org/abs/1709.02371",
)
IMPLEMENTATION = Paper(
    key="niklaus2018pwc",
    title="A Reimplementation of PWC-Net Using PyTorch",
    authors="Niklaus, Simon",
    year=2018,
    url="https://github.com/sniklaus/pytorch-pwc",
)
CARD = ModelCard(
    embedding=f"{FLOW_DESCRIPTION} The model upscales width and height to multiples of 64, and scales pixel values "
    "to [0, 1].",
    papers=(PAPER, IMPLEMENTATION),
    training=(
        Training(
            range="0 to 1, as BGR",
            rate="consecutive frames",
            source="[the authors' `script_pwc.py`](https://github.com/NVlabs/PWC-Net)",
        ),
    ),
)
URL = (  # an older commit, because the reference tool has since removed the file
    "https://github.com/v-iashin/video_features/raw/bd827df5e543ef3270946bcf63e47e18abcdd9ab/"
    "models/pwc/checkpoints/pwc_net_sintel.pt"
)
WEIGHTS = Weights(
    url=URL,
    git_blob="003fc9d54635881f84758edb5c3fea5918e54f83",
    license="cc-by-nc-sa-4.0",  # of the authors' release, https://github.com/NVlabs/PWC-Net
    paper=PAPER.url,
    trained_on="Sintel",
)


@dataclass(frozen=True, kw_only=True)
class PwcNetSettings(FlowSettings):
    pass


class PwcNet(FlowModel):
    name = "pwc"
    model_facts = ModelFacts(convolves_in_tf32=True, prefers_channels_last=False)
    card = CARD
    weights: ClassVar = {"pwc_net_sintel": WEIGHTS}
    selects_model = False
    Settings = PwcNetSettings
    settings: PwcNetSettings

    def get_stream_fields(self) -> StreamFields:
        return {**super().get_stream_fields(), "postprocess": rescale_to_frame}

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_pwc import load

        return load(checkpoint)
