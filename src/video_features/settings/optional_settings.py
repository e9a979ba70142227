"""The shared settings that only some families have. A family adds each one by name, and needs no base class for it:

model_kwargs: ModelKwargs | None = optional_setting("model_kwargs")
"""

import copy
import dataclasses
from typing import Any, Literal

from ..messages import Message
from .feature_settings import processing_setting, setting
from .model_kwargs import ModelKwargs
from .shared import Group, shared_settings


@shared_settings
@dataclasses.dataclass(frozen=True, kw_only=True)
class _Declarations:
    # For the families whose models timm or open_clip creates.
    model_kwargs: ModelKwargs | None = setting(
        None,
        "Arguments for the library's create_model, such as img_size=224 global_pool=avg for timm, or "
        "force_image_size=256 for open_clip. Preprocessing follows the model's input size.",
        group=Group.WEIGHTS,
        metavar="NAME=VALUE…",
    )
    # For models whose published features come from several versions of torchvision.
    crop_rounding: Literal["even", "up"] = processing_setting(
        "even",
        "How to round the center crop's offset if it falls on half a pixel: to the even number, or up, as in "
        "torchvision 0.8, which v-iashin/video_features used until January 2024.",
        group=Group.SIZE,
    )
    continuous: bool = processing_setting(
        False,
        Message(
            "With {every} or {steps}, for models with a state every 20 ms, such as wav2vec 2.0 and Whisper: encode the "
            "audio as without time steps, and average the states in each step's window.  [default: encode each window "
            "alone]"
        ),
        group=Group.STEPS,
    )


def optional_setting(name: Literal["model_kwargs", "crop_rounding", "continuous"]) -> Any:
    """Return the field with which a family declares one of these settings."""
    return copy.copy(_Declarations.__dataclass_fields__[name])
