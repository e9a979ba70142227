"""The settings of a `VideoModel`. They cover decoding and storage; the model's code samples and preprocesses."""

from __future__ import annotations

from dataclasses import dataclass, fields
from typing import Literal

from .feature_settings import AudioSettings, processing_setting, setting
from .shared import Group, list_settings
from .visual_settings import VisualSettings

# `gaps` is implemented by the frame samplers, which a VideoModel does not use.
_DECODING_SETTINGS = set(list_settings(Group.DECODING, Group.RENDERING, Group.REGION)) - {"gaps"}
SUPPORTED_SETTINGS = {*_DECODING_SETTINGS, "decoder", "weights", "runtime", "dtype", "segments"}
_INHERITED = (*fields(VisualSettings), *fields(AudioSettings))
UNSUPPORTED_SETTINGS = [field.name for field in _INHERITED if field.name not in SUPPORTED_SETTINGS]


@dataclass(frozen=True, kw_only=True)
class VideoModelSettings(VisualSettings, AudioSettings, without=UNSUPPORTED_SETTINGS):
    """Settings of a `VideoModel`. Derive from it to add your own."""

    runtime: Literal["auto", "torch"] = setting(
        "auto", "Inference runtime. auto and torch both run the model's code unmodified.", changes_values=False
    )
    colours: Literal["bt601", "tagged"] = processing_setting(
        "tagged",
        "Matrix for YUV to RGB conversion: tagged uses the matrix declared in the file; bt601 uses BT.601 for every "
        "video.",
    )
