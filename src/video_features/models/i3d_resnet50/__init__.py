"""I3D-ResNet50: Kinetics-400 video models, one embedding per clip.

The model is the inflated ResNet-50 of https://github.com/facebookresearch/video-nonlocal-net at 4b5d2dd105aa.
Sizes follow https://github.com/GowthamGottimukkala/I3D_Feature_Extraction_resnet at 4cd6a1d98160, which is
used for the features of UCF-Crime, ShanghaiTech and XD-Violence. That script takes every frame and scales pixels to
[-1, 1]. The defaults follow the training instead: 15 fps, and (x − 0.45) / 0.225.

    i3d_resnet50   float32 (N, 2048): the last feature map, averaged over time and space
"""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from ...errors import SettingsError
from ...extraction import ImageTransform, ModelCard, Paper, StreamFields, Training
from ...messages import Message
from ...model_info.model_catalog import get_dimension
from ...model_info.model_facts import ModelFacts
from ...model_info.trained_inputs import get_unset_normalization
from ...settings import setting
from ...settings.trained_settings import TrainedRateSettings, mean_setting, std_setting
from ...settings.visual_settings import check_crop_size, step_size_setting
from ...weights import Weights
from .. import i3d
from .._kinetics import get_kinetics_400_labels
from ..base import ClipModel

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="wang2018nonlocal",
    title="Non-local Neural Networks",
    authors="Wang, Xiaolong and Girshick, Ross and Gupta, Abhinav and He, Kaiming",
    venue="Proceedings of the IEEE Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2018,
    url="https://arxiv.org/abs/1711.07971",
)
WEIGHTS = {
    name: Weights(
        url=f"https://dl.fbaipublicfiles.com/video-nonlocal/i3d_{name}_32x2_IN_pretrain_400k.pkl",
        has_unique_name=True,
        license="cc-by-nc-4.0",
        paper=PAPER.url,
        trained_on="ImageNet-1k, then Kinetics-400",
    )
    for name in ("baseline", "nonlocal")
}
MIN_FRAMES = 7  # a shorter clip has no time steps left after temporal pooling
MIN_CROP = 32  # the model's total stride


class I3DResNet50(ClipModel):
    name = "i3d_resnet50"
    model_facts = ModelFacts(is_cpu_tuned=True, convolves_in_tf32=True)
    dimension = get_dimension("i3d_resnet50")
    loops_short_videos = True  # video-nonlocal-net, customized_video_io.cc
    transform = ImageTransform(  # the script's range, which the defaults of `mean` and `std` replace
        resize=(256, 340), interpolation="lanczos", crop=(224, 224), **get_unset_normalization("i3d_resnet50")
    )
    weights = WEIGHTS
    card = ModelCard(
        embedding="One clip: the last feature map, averaged over time and space.",
        papers=(PAPER, i3d.PAPER),
        bt601_decoder="The [authors' code](https://github.com/facebookresearch/video-nonlocal-net/blob/c253ed5eb004/"
        "caffe2_customized_ops/video/customized_video_decoder.cc) reads videos with libswscale's defaults",
        training=(
            Training(
                range="mean 0.45, std 0.225",
                rate="15 fps: every second frame of Kinetics",
                source="[`config.py`](https://github.com/facebookresearch/video-nonlocal-net/blob/c253ed5eb004/lib/"
                "core/config.py) and `run_i3d_baseline_400k_32f.sh`",
            ),
        ),
    )

    @dataclass(frozen=True, kw_only=True)
    class Settings(TrainedRateSettings):
        feature = "i3d_resnet50"
        model_name: str = setting("baseline", "Model: baseline, or nonlocal (with non-local blocks).", metavar="NAME")
        stack_size: int = setting(16, f"Frames per clip, at least {MIN_FRAMES}.", metavar="N")
        step_size: int = step_size_setting(16)
        mean: tuple[float, ...] | None = mean_setting((0.45, 0.45, 0.45))
        std: tuple[float, ...] | None = std_setting((0.225, 0.225, 0.225))

        def __post_init__(self) -> None:
            super().__post_init__()
            check_crop_size(self, "i3d_resnet50", MIN_CROP)
            if self.stack_size < MIN_FRAMES:
                raise SettingsError(
                    Message("i3d_resnet50 needs a {stack_size} of at least {}, got {}", MIN_FRAMES, self.stack_size)
                )

    settings: Settings

    def get_labels(self) -> list[str]:
        return get_kinetics_400_labels()

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_i3d_resnet50 import load

        return load(checkpoint, non_local=self.model_name == "nonlocal")

    def get_stream_fields(self) -> StreamFields:
        return {**super().get_stream_fields(), "model": f"i3d_{self.model_name}"}
