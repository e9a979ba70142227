"""torchvision's video classifiers, such as R3D, MViT and Video Swin, one embedding per clip.

Covers R3D, MC3, R(2+1)D, S3D, MViT, Video Swin, and any model that later versions of torchvision add. Weights,
preprocessing and labels come from each model's weight enum.

    torchvision_video   float32 (N, D): the features before the classifier
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..errors import SettingsError, one_line_message
from ..extraction import ModelCard, Paper, Training, from_pil
from ..messages import Hint, Message
from ..model_info.model_facts import ModelFacts
from ..settings import setting
from ..settings.trained_settings import TrainedRateSettings
from ..weights import Weights, disk_cached, sha256_prefix_from_url
from . import r21d, s3d
from ._library_transforms import build_image_transform, describe_transform
from ._torchvision import get_checkpoint_size
from .base import ClipModel

if TYPE_CHECKING:
    from torch import nn

MVIT = Paper(
    key="fan2021multiscale",
    title="Multiscale Vision Transformers",
    authors="Fan, Haoqi and Xiong, Bo and Mangalam, Karttikeya and Li, Yanghao and Yan, Zhicheng and "
    "Malik, Jitendra and Feichtenhofer, Christoph",
    venue="Proceedings of the IEEE/CVF International Conference on Computer Vision (ICCV)",
    year=2021,
    url="https://arxiv.org/abs/2104.11227",
)
MVIT_V2 = Paper(
    key="li2022mvitv2",
    title="MViTv2: Improved Multiscale Vision Transformers for Classification and Detection",
    authors="Li, Yanghao and Wu, Chao-Yuan and Fan, Haoqi and Mangalam, Karttikeya and Xiong, Bo and "
    "Malik, Jitendra and Feichtenhofer, Christoph",
    venue="Proceedings of the IEEE/CVF Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2022,
    url="https://arxiv.org/abs/2112.01526",
)
SWIN = Paper(
    key="liu2022video",
    title="Video Swin Transformer",
    authors="Liu, Ze and Ning, Jia and Cao, Yue and Wei, Yixuan and Zhang, Zheng and Lin, Stephen and Hu, Han",
    venue="Proceedings of the IEEE/CVF Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2022,
    url="https://arxiv.org/abs/2106.13230",
)
CARD = ModelCard(
    embedding="One clip: the features before the classifier.",
    papers=(r21d.PAPER, s3d.PAPER, MVIT, MVIT_V2, SWIN),
    shown=("r3d_18", "mc3_18", "r2plus1d_18", "s3d", "mvit_v1_b", "mvit_v2_s", "swin3d_t", "swin3d_s", "swin3d_b"),
    bt601_decoder="The authors of R3D, MC3, R(2+1)D, S3D and MViT read videos with [PyAV](https://github.com/pytorch/"
    "vision/blob/010984d4ad55/torchvision/io/video.py) before version 17 or with torchvision's [own decoder](https://"
    "github.com/pytorch/vision/blob/01224a54dd96/torchvision/csrc/io/decoder/video_sampler.cpp)",
    training=(
        Training(
            models="MViT",
            range="as in the weights' transform",
            rate="7.5 fps",
            source="[torchvision's metadata of the weights](https://pytorch.org/vision/stable/"
            "models.html#video-classification)",
        ),
        Training(
            models="others",
            range="as in the weights' transform",
            rate="15 fps",
            source="[torchvision's metadata of the weights](https://pytorch.org/vision/stable/"
            "models.html#video-classification)",
        ),
    ),
)
# For weights that torchvision ported: {prefix of their `recipe` URL: license of the original release}.
AUTHOR_LICENSES = {
    "https://github.com/facebookresearch/pytorchvideo/": "apache-2.0",
    "https://github.com/facebookresearch/SlowFast/": "apache-2.0",
    "https://github.com/SwinTransformer/": "mit",  # of https://github.com/SwinTransformer/storage, which has the files
}


class TorchvisionVideo(ClipModel):
    name = "torchvision_video"
    model_facts = ModelFacts(convolves_in_tf32=True)
    card = CARD

    @dataclass(frozen=True, kw_only=True)
    class Settings(TrainedRateSettings):
        feature = "torchvision_video"
        model_name: str = setting(
            "r3d_18",
            "Model, such as swin3d_t. `video-features models torchvision_video` lists all models.",
            metavar="NAME",
        )

    settings: Settings

    @staticmethod
    @disk_cached("torchvision")
    def list_models() -> list[str]:
        """Return all architectures (with default weights), and `architecture.TAG` for each of their weights."""
        from torchvision.models import get_model_weights, list_models, video

        names = list_models(module=video)
        tagged = [f"{name}.{weights.name}" for name in names for weights in get_model_weights(name)]
        return sorted(names + tagged)

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        cls.check_model_name(model_name)
        info = _inspect_weights(model_name)
        return Weights(
            url=info["url"],
            sha256=sha256_prefix_from_url(info["url"]),
            license=info["license"],
            size_bytes=info["size_bytes"],
            paper=info["paper"],
            trained_on=f"{info['tag']}, clips of {info['clip_len']} frames at {info['frame_rate']} fps",
        )

    @property
    def clip_length(self) -> int:  # type: ignore[override]
        info = _inspect_weights(self.model_name)
        if info["clip_len"] == "unknown":
            raise SettingsError(
                f"torchvision does not document the clip length of {info['name']}",
                hints=[Hint("give {stack_size} and {step_size}")],
            )
        return int(info["clip_len"])

    @property
    def loops_short_videos(self) -> bool:  # type: ignore[override]
        return self.model_name.startswith("swin3d")  # Video-Swin-Transformer, the default of `SampleFrames`

    @property
    def dimension(self) -> tuple[int, ...]:  # type: ignore[override]
        return tuple(_infer_output_shape(self.model_name, self.settings.stack_size or self.clip_length))

    def get_transform(self) -> Callable[[Any], Any]:
        # torchvision rounds resized pixels to integers. Our floating-point arithmetic differs slightly, so at most 3 in
        # 100,000 pixel values of a random image round to the neighboring integer.
        fields = _inspect_weights(self.model_name)["transform"]
        return build_image_transform(fields, self._build_library_transform, self.settings)

    def _build_library_transform(self) -> Callable[[Any], Any]:
        from torchvision.transforms.functional import pil_to_tensor

        transform = _get_weights_enum(self.model_name).transforms()  # of clips: uint8 (T, 3, H, W) → (3, T, h, w)
        return from_pil(lambda image: transform(pil_to_tensor(image)[None])[:, 0])

    def get_labels(self) -> list[str]:
        return _inspect_weights(self.model_name)["labels"]

    def build_model(self, checkpoint: Path) -> nn.Module:
        from ._torchvision.modeling_torchvision import load

        others = {name: name for name in self.list_models() if "." not in name}
        return load(_get_architecture(self.model_name), checkpoint, others=others)


@disk_cached("torchvision")
def _inspect_weights(model_name: str) -> dict[str, Any]:
    """Return torchvision's metadata about a model's pretrained weights as plain values, without downloading them."""
    from torchvision.models import get_model_builder

    weights = _get_weights_enum(model_name)
    transform = weights.transforms()
    builder = get_model_builder(_get_architecture(model_name))
    papers = re.findall(r"https://arxiv\.org/abs/[\d.]+", builder.__doc__ or "")
    return {
        "name": str(weights),
        "tag": weights.name,
        "url": weights.url,
        "license": weights.meta.get("license") or _get_license(weights.meta["recipe"]),
        "size_bytes": get_checkpoint_size(weights),
        "paper": papers[-1] if papers else "",  # MViT v2 first cites the paper of v1
        "clip_len": _get_documented_value(weights, "clip_len"),
        "frame_rate": _get_documented_value(weights, "frame_rate"),
        "labels": weights.meta["categories"],
        "crop_size": list(transform.crop_size),
        "transform": describe_transform(transform),
    }


def _get_license(recipe: str) -> str:
    """Return the license of the project at the URL `recipe`, or "" for weights that torchvision trained itself."""
    return next((name for prefix, name in AUTHOR_LICENSES.items() if recipe.startswith(prefix)), "")


def _get_weights_enum(model_name: str) -> Any:
    from torchvision.models import get_model_weights

    architecture, _, tag = model_name.partition(".")
    return get_model_weights(architecture)[tag or "DEFAULT"]


def _get_architecture(model_name: str) -> str:
    return model_name.partition(".")[0]


def _get_documented_value(weights: Any, parameter: str) -> str:
    """Return an evaluation parameter that torchvision only mentions in the weights' docs, as in `clip_len=16`."""
    match = re.search(rf"{parameter}=([\d.]+)", weights.meta["_docs"])
    return match[1] if match else "unknown"


@disk_cached("torchvision", "torch")
def _infer_output_shape(model_name: str, frames: int) -> tuple[int, ...]:
    from ._torchvision.modeling_torchvision import infer_torchvision_output_shape

    info = _inspect_weights(model_name)
    try:
        return infer_torchvision_output_shape(_get_architecture(model_name), (3, frames, *info["crop_size"]))
    except RuntimeError as error:
        raise SettingsError(
            Message(
                "{} cannot take {stack_size}: it was trained on {} frames ({})",
                model_name,
                info["clip_len"],
                one_line_message(error),
                stack_size=frames,
            )
        ) from error
