"""SlowFast: Kinetics-400 video models, one embedding per clip.

The models come from pytorchvideo (https://github.com/facebookresearch/pytorchvideo at f3142bb05cdb), whose
`website/docs/tutorial_torchhub_inference.md` specifies frame rate, sampling and preprocessing. The Caffe2 models come
from PySlowFast (https://github.com/facebookresearch/SlowFast). HERO_Video_Feature_Extractor (see `_hero.py`) uses a
Caffe2 model for the QVHighlights, Charades-STA and TVSum features that Moment-DETR and its successors train on.

    slowfast   float32 (N, 2304): the last feature maps of the slow pathway (2048) and of the fast pathway (256),
               averaged over time and space. `slow_r50` has only the slow pathway: (N, 2048)
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

import numpy.typing as npt

from ...errors import SettingsError
from ...extraction import ImageTransform, ModelCard, Paper, Stream, StreamFields, Training, as_clip
from ...extraction.layers.selection import ModelStructure
from ...extraction.preprocessing.array_ops import repeat_last
from ...extraction.preprocessing.resizing import BILINEAR_WITHOUT_ANTIALIASING
from ...messages import Hint, Message
from ...model_info.model_catalog import get_dimension
from ...model_info.model_facts import ModelFacts
from ...settings import ClipSettings, ResizeSettings, setting
from ...settings.visual_settings import auto_tail_setting, check_crop_size
from ...weights import Weights
from .._hero import HERO
from .._kinetics import get_kinetics_400_labels
from ..base import ClipModel

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="feichtenhofer2019slowfast",
    title="SlowFast Networks for Video Recognition",
    authors="Feichtenhofer, Christoph and Fan, Haoqi and Malik, Jitendra and He, Kaiming",
    venue="Proceedings of the IEEE/CVF International Conference on Computer Vision (ICCV)",
    year=2019,
    url="https://arxiv.org/abs/1812.03982",
)
CARD = ModelCard(
    embedding="One clip: the last feature maps of the slow and the fast pathway, averaged over time and space.",
    papers=(PAPER,),
    bt601_decoder="The [authors' code](https://github.com/facebookresearch/pytorchvideo/blob/f3142bb05cdb/"
    "pytorchvideo/data/encoded_video_pyav.py) reads videos with PyAV before version 17",
    training=(
        Training(
            range="mean 0.45, std 0.225",
            rate="30 fps, of which the model takes every second frame; `slow_r50` every eighth",
            source="[PySlowFast's configs](https://github.com/facebookresearch/SlowFast/tree/287ec0076846/configs/"
            "Kinetics) and their `defaults.py`",
        ),
    ),
)
DOWNLOAD_ROOT = "https://dl.fbaipublicfiles.com/"
SLOW = "slow_r50"
URLS = {
    "slowfast_r50": f"{DOWNLOAD_ROOT}pytorchvideo/model_zoo/kinetics/SLOWFAST_8x8_R50.pyth",
    "slowfast_4x16_r50": f"{DOWNLOAD_ROOT}pytorchvideo/model_zoo/kinetics/SLOWFAST_4x16_R50.pyth",
    "slowfast_r101": f"{DOWNLOAD_ROOT}pytorchvideo/model_zoo/kinetics/SLOWFAST_8x8_R101.pyth",
    "slowfast_16x8_r101_50_50": f"{DOWNLOAD_ROOT}pytorchvideo/model_zoo/kinetics/SLOWFAST_16x8_R101_50_50.pyth",
    "slowfast_r50.pyslowfast": f"{DOWNLOAD_ROOT}pyslowfast/model_zoo/kinetics400/SLOWFAST_8x8_R50.pkl",
    "slowfast_4x16_r50.pyslowfast": f"{DOWNLOAD_ROOT}pyslowfast/model_zoo/kinetics400/SLOWFAST_4x16_R50.pkl",
    SLOW: f"{DOWNLOAD_ROOT}pytorchvideo/model_zoo/kinetics/SLOW_8x8_R50.pyth",
}
# The authors publish no hashes. Several unrelated projects have recorded this one.
SHA256 = {"slowfast_r50": "454f39e1c1f985df2bee2aa27887ed53ff56e74ed8b8cca11203a1a1264d7cc2"}
# Arguments of `modeling_slowfast.SlowFast`
ARCHITECTURES: dict[str, dict[str, int]] = {
    "slowfast_r50": {"fused_frames": 7},
    "slowfast_4x16_r50": {"ratio": 8},
    "slowfast_r101": {"layers": 101},
    "slowfast_16x8_r101_50_50": {"layers": 101, "temporal_blocks": 6, "frames": 64},
}
FRAMES = 32  # the number of frames that the fast pathway takes
SAMPLING_RATE = 2  # the fast pathway takes every second frame
SLOW_FRAMES, SLOW_SAMPLING_RATE = 8, 8
HERO_FPS, HERO_SIDE = 30, 224
MIN_CROP = 193  # the last feature map then has the 7 × 7 positions of the final pooling window
# uint8 (H, W, 3) → float32 (3, 256, 256)
preprocess = ImageTransform(
    resize=(256,),
    interpolation=BILINEAR_WITHOUT_ANTIALIASING,
    crop=(256, 256),
    mean=(0.45, 0.45, 0.45),
    std=(0.225, 0.225, 0.225),
)
preprocess_hero = replace(
    preprocess, resize=(HERO_SIDE,), interpolation="bicubic", crop=(HERO_SIDE, HERO_SIDE), rounds_centre_down=True
)


@dataclass(frozen=True, kw_only=True, eq=False)
class HeroStream(Stream):
    """Samples the frames of a clip as HERO_Video_Feature_Extractor does.

    HERO decodes every video at 30 fps, but computes the frame indices from the video's native rate, rounded down. For a
    25 fps video, the sampled frames therefore cover only the first 1.8 s of a 2 s clip. For a 60 fps video, half of the
    indices are past the end of the clip, and repeat its last frame.
    """

    frames: int

    def for_frame_rate(self, fps: Fraction) -> Stream:
        ratio = Fraction(math.floor(fps), HERO_FPS)
        return self.changed(collate=partial(sample_clip, frames=self.frames, rate_ratio=ratio))


class HeroStreamFields(StreamFields):
    frames: int


def _get_published_name(module: str) -> str:
    from .modeling_slowfast import to_pytorchvideo_module

    return to_pytorchvideo_module(module)


def _get_published_slow_name(module: str) -> str:
    from .modeling_slowfast import to_slow_module

    return to_slow_module(module)


class SlowFastFamily(ClipModel):
    name = "slowfast"
    model_facts = ModelFacts(is_cpu_tuned=True, convolves_in_tf32=True)
    structure = ModelStructure(
        feature_maps={"slow": "slow.layer4", "fast": "fast.layer4"}, published_name=_get_published_name
    )
    dimension = get_dimension("slowfast")
    card = CARD
    weights: ClassVar = {  # both pytorchvideo and PySlowFast release them under Apache 2.0
        name: Weights(
            url=url,
            sha256=SHA256.get(name, ""),
            has_unique_name=True,
            license="apache-2.0",
            paper=PAPER.url,
            trained_on="Kinetics-400",
        )
        for name, url in URLS.items()
    }

    @dataclass(frozen=True, kw_only=True)
    class Settings(ClipSettings, ResizeSettings):
        model_name: str = setting("slowfast_r50", f"Model: {', '.join(URLS)}.", metavar="NAME")
        extraction_fps: float | None = setting(
            30.0, "Frames sampled per second, as by FFmpeg's fps filter. Use null for every frame.", metavar="FPS"
        )
        stack_size: int | None = setting(
            None,
            Message(
                "Frames per clip, of which the model uses every second (slow_r50: every eighth). Keep the default, "
                "since shorter clips are padded with their last frame. For 32 consecutive frames, use {every} with "
                "{window}.  [default: 64, or 128 for the 16x8 model]",
                window="32f",
            ),
            metavar="N",
        )
        tail: Literal["auto", "drop", "pad"] = auto_tail_setting()  # type: ignore[assignment]
        preprocessing: Literal["pytorchvideo", "hero"] = setting(
            "pytorchvideo",
            "How frames are sampled and resized: pytorchvideo (256 × 256 pixels, the authors' evaluation setup), or "
            "hero (224 × 224 pixels, with frame sampling that depends on the video's native rate, as for the "
            "published QVHighlights features).",
        )

        def __post_init__(self) -> None:
            super().__post_init__()
            check_crop_size(self, "slowfast", MIN_CROP)
            if self.preprocessing == HERO and (self.resize or self.crop_size):
                cause = Message("{preprocessing} has its own frame size", preprocessing=HERO)
                raise SettingsError(cause, hints=[Hint("remove it, or remove {resize} and {crop_size}")])

    settings: Settings

    @classmethod
    def get_model_facts(cls, settings: Settings) -> ModelFacts:
        decoded_side = HERO_SIDE if settings.preprocessing == HERO else None
        return replace(super().get_model_facts(settings), decoded_side=decoded_side)

    def __init__(self, settings: Settings, *, predict: bool = False) -> None:
        self.check_model_name(settings.model_name)
        self.architecture = settings.model_name.partition(".")[0]  # without the suffix ".pyslowfast"
        if self.architecture == SLOW:  # the slow pathway alone
            if settings.preprocessing == HERO:
                raise SettingsError(
                    Message("{preprocessing} does not apply to {}", SLOW, preprocessing=HERO), hints=["leave it out"]
                )
            self.frames, self.sampling_rate = SLOW_FRAMES, SLOW_SAMPLING_RATE
            self.dimension = 2048
            self.structure = ModelStructure(feature_maps="slow.layer4", published_name=_get_published_slow_name)
        else:
            self.frames = ARCHITECTURES[self.architecture].get("frames", FRAMES)
            self.sampling_rate = SAMPLING_RATE
        self.clip_length = self.frames * self.sampling_rate  # the model takes every `sampling_rate`-th frame
        # HERO is a video-language model whose published SlowFast features use their own preprocessing.
        self.transform = preprocess_hero if settings.preprocessing == HERO else preprocess
        self.stream_class = HeroStream if settings.preprocessing == HERO else Stream
        super().__init__(settings, predict=predict)  # needs `clip_length`, the default of `stack_size`
        if settings.stack_size is not None and settings.stack_size > self.clip_length:
            raise SettingsError(
                Message(
                    "{} takes at most {} frames, got {stack_size}",
                    self.model_name,
                    self.clip_length,
                    stack_size=settings.stack_size,
                ),
                hints=[Hint("use {step_size} for clips that are further apart")],
            )

    def get_stream_fields(self) -> StreamFields:
        fields = super().get_stream_fields()
        fields["collate"] = partial(sample_clip, frames=self.frames, sampling_rate=self.sampling_rate)
        if self.settings.preprocessing != HERO:
            return fields
        hero_fields: HeroStreamFields = {**fields, "frames": self.frames, "pad": pad_like_hero}
        return hero_fields

    def get_streams(self) -> list[Stream]:
        positions = _choose_positions(self.frames, self.sampling_rate)
        return [stream.changed(clip_positions=positions) for stream in super().get_streams()]

    def get_labels(self) -> list[str]:
        return get_kinetics_400_labels()

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_slowfast import load, load_slow

        if self.architecture == SLOW:
            return load_slow(checkpoint, is_from_cache=self.settings.weights is None)
        return load(checkpoint, self.architecture, ARCHITECTURES)


def sample_clip(
    window: Sequence[Any], *, frames: int, sampling_rate: int = SAMPLING_RATE, rate_ratio: Fraction = Fraction(1)
) -> npt.NDArray[Any]:
    """Sample a window of frames (C, H, W) → clip (C, frames, H, W). Its last frame fills any later position."""
    positions = _choose_positions(frames, sampling_rate, rate_ratio)
    return as_clip([window[min(position, len(window) - 1)] for position in positions])


def _choose_positions(frames: int, sampling_rate: int, rate_ratio: Fraction = Fraction(1)) -> list[int]:
    """Return `frames` evenly spaced positions from 0 to frames · sampling_rate · rate_ratio − 1, rounded down."""
    last = max(Fraction(0), frames * sampling_rate * rate_ratio - 1)
    return [int(k * last / (frames - 1)) for k in range(frames)]


def pad_like_hero(items: Sequence[Any], size: int) -> list[Any]:
    """Pad a clip to `size` frames: repeat the last frame to complete a second, then repeat that whole second."""
    padded = repeat_last(items, math.ceil(len(items) / HERO_FPS) * HERO_FPS)
    while len(padded) < size:
        padded += padded[-HERO_FPS:]
    return padded[:size]
