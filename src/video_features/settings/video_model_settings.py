"""The settings of a `VideoModel`. They cover decoding and storage; the model's code samples and preprocesses."""

from dataclasses import dataclass, fields
from typing import Literal

from .feature_settings import AudioSettings, setting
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
