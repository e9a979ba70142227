"""The frame rates that `frame_step="auto"` approaches, and which settings give a video the same input.

The models' pages name the source of each rate. Saved outputs record only "auto", so changing a rate changes their
meaning: it needs a new `REVISION`.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from fractions import Fraction
from typing import Any, Final

from .feature_traits import get_traits

AUTO_STEP: Final = "auto"
# With any of these settings, `frame_step="auto"` is off.
FRAME_CHOOSING_SETTINGS = ("extraction_fps", "extraction_total", "steps", "window")
MAX_DROPPED_SHARE = Fraction(1, 5)  # of a video, with tail="auto"
RATE_TOLERANCE = Fraction(1, 20)  # 29.97 fps counts as 30, and so does the average rate of a phone's video


@dataclass(frozen=True)
class TrainedRate:
    """The frame rates that suit a model's weights, in frames per second."""

    lowest: float
    highest: float

    def choose_step(self, video_fps: Fraction) -> Fraction:
        """Return the distance between sampled frames, at least 1. A whole number is preferred, as it keeps motion even.

        video's fps        10    25     30    50     60
        step for 15        1     5/3    2     10/3   4
        step for 25–30     1     1      1     2      2
        """
        lowest, highest = Fraction(self.lowest), Fraction(self.highest)
        step = math.ceil(video_fps / (highest * (1 + RATE_TOLERANCE)))
        if step <= 1:
            return Fraction(1)
        if video_fps / step >= lowest * (1 - RATE_TOLERANCE):
            return Fraction(step)
        return video_fps / lowest


# {feature: {pattern of model names: rate}}. The first matching pattern applies.
TRAINED_RATES = {
    "i3d": {"*": TrainedRate(25, 30)},
    "i3d_resnet50": {"*": TrainedRate(15, 15)},
    "r21d": {"r2plus1d_34_*": TrainedRate(15, 30), "*": TrainedRate(15, 15)},
    "torchvision_video": {"mvit*": TrainedRate(7.5, 7.5), "*": TrainedRate(15, 15)},
    # The model for Something-Something V2 got 16 frames of a video that lasts about 4 s.
    "videomae_v2": {"*_ssv2": TrainedRate(4, 4), "*": TrainedRate(7.5, 7.5)},
}
# The normalization and size that these families have if the settings are None: those of their usual extraction scripts.
# The families build their transforms from this table. Their defaults differ from it.
UNSET_PIXEL_SETTINGS: dict[str, dict[str, Any]] = {
    "i3d_resnet50": {"mean": (0.5, 0.5, 0.5), "std": (0.5, 0.5, 0.5)},
    "s3d": {"mean": (0, 0, 0), "std": (1, 1, 1), "resize": "224"},
    "videomae_v2": {"mean": (0, 0, 0), "std": (1, 1, 1)},
}


def get_trained_rate(feature: str, model_name: str) -> TrainedRate | None:
    """Return the rate of a built-in model, or None if its family has no `frame_step="auto"`."""
    for pattern, rate in TRAINED_RATES.get(feature, {}).items():
        if fnmatchcase(model_name, pattern):
            return rate
    return None


def turns_off_auto_step(settings: Mapping[str, Any]) -> bool:
    """Return whether recorded settings choose their frames in another way than `frame_step="auto"`."""
    return any(settings.get(name) is not None for name in FRAME_CHOOSING_SETTINGS)


def get_unset_normalization(feature: str) -> dict[str, Any]:
    """Return the `mean` and `std` of the family's `ImageTransform`."""
    return {name: tuple(map(float, UNSET_PIXEL_SETTINGS[feature][name])) for name in ("mean", "std")}


def list_redundant_settings(feature: str, settings: Mapping[str, Any]) -> list[str]:
    """Return the names of the pixel settings whose value has the same effect as None."""
    redundant = []
    for name, unset_value in UNSET_PIXEL_SETTINGS.get(feature, {}).items():
        value = settings.get(name)
        if isinstance(value, list):
            value = tuple(value)
        if value == unset_value:
            redundant.append(name)
    return redundant


def get_effective_settings(feature: str, settings: Mapping[str, Any], source_fps: float | None) -> dict[str, Any]:
    """Return a built-in feature's recorded settings, with None for each value that has no effect on a video.

    Two sets of settings give that video the same features if the results are equal. If the video's rate is unknown,
    `frame_step="auto"` is assumed to have an effect.
    """
    effective = dict(settings) | dict.fromkeys(list_redundant_settings(feature, settings))
    rate = get_trained_rate(feature, str(settings.get("model_name", "")))
    step = settings.get("frame_step")
    if rate is not None and step == AUTO_STEP and source_fps:
        step = rate.choose_step(Fraction(source_fps))
    if rate is not None and step == 1:
        effective["frame_step"] = None
    return effective


def may_have_dropped_tail(settings: Mapping[str, Any], num_clips: int, duration_seconds: float | None) -> bool:
    """Return whether `tail="pad"` may add a clip to an output that was saved with `tail="drop"` and these settings."""
    if settings.get("first_clip"):
        return False
    fps, clip_length, step = (settings.get(name) for name in ("extraction_fps", "stack_size", "step_size"))
    has_segments = settings.get("segments") or settings.get("per")
    if has_segments or not (fps and clip_length and step and duration_seconds):
        return True
    num_frames = math.floor(duration_seconds * fps + 0.5)  # as FFmpeg's fps filter counts
    return bool(num_frames > (num_clips - 1) * step + clip_length)


def may_gain_final_clip(feature: str, settings: Mapping[str, Any], source_fps: float | None, seconds: float) -> bool:
    """Return whether `tail="auto"` and `tail="drop"` may differ for a video or segment of this duration."""
    if settings.get("first_clip"):
        return False
    size, step = settings.get("stack_size"), settings.get("step_size")
    if not (size and step and source_fps):
        return True
    num_frames = _count_sampled_frames(get_effective_settings(feature, settings, source_fps), source_fps, seconds)
    size += get_traits(feature).extra_clip_frames
    return bool(step <= size <= num_frames and (num_frames - size) % step > MAX_DROPPED_SHARE * num_frames)


def is_shorter_than_clip(feature: str, settings: Mapping[str, Any], source_fps: float | None, seconds: float) -> bool:
    """Return whether a segment of this duration may get an embedding with `tail="auto"`, and none with "drop"."""
    size = settings.get("stack_size")
    if not (size and source_fps):
        return True
    if settings.get("streams") != "rgb":
        size += get_traits(feature).extra_clip_frames
    if settings.get("frame_step") == AUTO_STEP:  # it takes every frame, if that is needed for one clip
        settings = {**settings, "frame_step": 1}
    return bool(_count_sampled_frames(settings, source_fps, seconds) < size)


def _count_sampled_frames(settings: Mapping[str, Any], source_fps: float, seconds: float) -> int:
    fps: float | None = settings.get("extraction_fps")
    step: int | Fraction | None = settings.get("frame_step")
    if fps and step is None:
        return math.floor(seconds * fps + 0.5)  # as FFmpeg's fps filter counts
    return math.ceil(round(seconds * source_fps) / (step or 1))
