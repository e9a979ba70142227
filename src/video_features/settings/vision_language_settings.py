"""The settings that `caption` and `ask` share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from ..messages import Message
from .feature_settings import Precision, processing_setting, setting
from .shared import Group, list_settings
from .validation import Bounds
from .visual_settings import ClipSettings, VisualSettings

DEFAULT_MODEL = "HuggingFaceTB/SmolVLM2-500M-Video-Instruct"
# The settings that choose frames in other ways than by spreading `stack_size` frames over a time step.
RATE_SETTINGS = ("extraction_fps", "extraction_total", "frame_step", "step_size", "tail")
PROCESSOR_SETTINGS = ("channel_order", "mean", "std", "interpolation")  # the model's own processor decides these
EMBEDDING_SETTINGS = (*list_settings(Group.LAYERS), "normalize", "dtype", "per")


@dataclass(frozen=True, kw_only=True)
class VisionLanguageSettings(ClipSettings, without=(*RATE_SETTINGS, *PROCESSOR_SETTINGS, *EMBEDDING_SETTINGS)):
    """Settings of the features that send each time step's frames to a chat model."""

    model_name: str = setting(
        DEFAULT_MODEL,
        "A chat model that takes images: OWNER/NAME[@REVISION] on the Hugging Face Hub, or a folder.",
        metavar="NAME|DIR",
    )
    stack_size: int = setting(
        8,
        "Frames per time step, from the middles of equal parts of its window. No frame is sent twice.",
        metavar="N",
        changes_model=False,
    )
    max_side: int = setting(
        768,
        "Shrink frames whose longer side exceeds this many pixels.",
        metavar="PIXELS",
        changes_model=False,
        bounds=Bounds(32, 8192, "models split frames into patches, and 8K video is 7680 pixels wide"),
    )
    batch_size: int | None = setting(
        None,
        "Has no effect: the model takes one clip at a time.",
        metavar="N",
        changes_values=False,
    )
    precision: Precision = setting(
        "fp32",
        "Data type of the weights and the computation: fp32, bf16 or fp16. The last two halve the memory, are faster "
        "on a GPU, and may change the wording of an answer.",
    )
    colours: Literal["bt601", "tagged"] = processing_setting(
        "tagged",
        VisualSettings.__dataclass_fields__["colours"].metadata["help"],
        is_recorded_by_default=True,
    )

    def __post_init__(self) -> None:
        if self.every is None and self.steps is None:
            object.__setattr__(self, "steps", 1)
        super().__post_init__()


def explain_removed_setting(name: str) -> str | None:
    """Return why `caption` and `ask` lack a setting of other clip models, or None for any other setting."""
    if name in RATE_SETTINGS:
        return Message("it spreads {stack_size} frames over each time step of {every} or {steps}")
    if name in PROCESSOR_SETTINGS:
        return "the model's own processor prepares the frames"
    if name == "per":
        return Message("it has one time step per video, or per shot with {segments}", segments="shots")
    return None
