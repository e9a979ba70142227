"""Settings of the built-in clip models whose defaults follow their training, and not their usual extraction scripts.

For these settings, None gives the scripts' input. A value with the same effect is stored as None, so that both give
the same metadata.
"""

from dataclasses import dataclass
from typing import Any, ClassVar, Literal

from ..messages import Message
from ..model_info.trained_inputs import (
    AUTO_STEP,
    UNSET_PIXEL_SETTINGS,
    TrainedRate,
    get_trained_rate,
    list_redundant_settings,
)
from .feature_settings import FrameStep, processing_setting
from .shared import Group
from .visual_settings import ClipSettings, ResizeSettings, auto_tail_setting


def mean_setting(default: tuple[float, float, float]) -> Any:
    return processing_setting(
        default,
        "Mean to subtract from pixel values scaled to the range 0 to 1: one number, or one per channel.",
        group=Group.PIXELS,
        metavar="R,G,B",
    )


def std_setting(default: tuple[float, float, float]) -> Any:
    return processing_setting(
        default,
        "Standard deviation to divide the pixels by: one number, or one per channel.",
        group=Group.PIXELS,
        metavar="R,G,B",
    )


@dataclass(frozen=True, kw_only=True)
class TrainedSettings(ClipSettings, ResizeSettings):
    """Stores `mean`, `std` and `resize` as None if they have the same effect as None."""

    feature: ClassVar[str]  # the family's name in `model_info.trained_inputs`
    tail: Literal["auto", "drop", "pad"] = auto_tail_setting()  # type: ignore[assignment]

    def __post_init__(self) -> None:
        super().__post_init__()
        values = {name: getattr(self, name) for name in UNSET_PIXEL_SETTINGS.get(self.feature, ())}
        for name in list_redundant_settings(self.feature, values):
            object.__setattr__(self, name, None)


@dataclass(frozen=True, kw_only=True)
class TrainedRateSettings(TrainedSettings):
    """Makes `frame_step="auto"` the default. It yields to every other setting that chooses the frames."""

    frame_step: FrameStep | Literal["auto"] | None = processing_setting(  # type: ignore[assignment]
        AUTO_STEP,
        Message(
            "Sample every Nth frame (0, N, 2N and so on) instead of using {extraction_fps}; 1 keeps every frame. auto "
            "chooses the step for each video, to approach the frame rate that the model was trained at. It repeats no "
            "frame, and uses a smaller step if the video would be too short for one clip. A video with a variable "
            "frame rate is sampled by time instead, which repeats the frames of a still screen."
        ),
        group=Group.FRAMES,
        metavar="N|auto",
    )
    extraction_fps: float | None = processing_setting(
        None,
        Message(
            "Frames sampled per second, exactly as by FFmpeg's fps filter. Use null for every frame.  [default: see "
            "{frame_step}]"
        ),
        metavar="FPS",
    )

    @classmethod
    def complete_given(cls, given: dict[str, Any]) -> dict[str, Any]:
        if "extraction_fps" in given:  # also None, which asks for every frame
            return {"frame_step": None, **given}
        return given

    def __post_init__(self) -> None:
        has_other_rate = self.extraction_fps is not None or self.extraction_total is not None
        spreads_clips = self.window is not None or self.steps is not None
        if self.frame_step == AUTO_STEP and (has_other_rate or spreads_clips):
            object.__setattr__(self, "frame_step", None)
        if self.frame_step == 1 and not has_other_rate and self.sampling == "middle":  # else the checks need the 1
            object.__setattr__(self, "frame_step", None)
        super().__post_init__()

    @property
    def trained_rate(self) -> TrainedRate | None:
        """The rate to approach, or None unless `frame_step` is "auto"."""
        if self.frame_step != AUTO_STEP:
            return None
        return get_trained_rate(self.feature, getattr(self, "model_name", ""))
