"""Declaration, parsing and validation of settings."""

from ..errors import SettingsError
from .feature_settings import AudioSettings, FeatureSettings, check_positive, setting
from .run_settings import RunSettings
from .validation import Bounds, check_known, check_tail, unknown_name_message
from .video_model_settings import VideoModelSettings
from .visual_settings import (
    ClipSettings,
    CropSettings,
    FrameSettings,
    ResizeSettings,
    SizeSettings,
    VisualSettings,
    check_covers,
)

__all__ = [
    "AudioSettings",
    "Bounds",
    "ClipSettings",
    "CropSettings",
    "FeatureSettings",
    "FrameSettings",
    "ResizeSettings",
    "RunSettings",
    "SettingsError",
    "SizeSettings",
    "VideoModelSettings",
    "VisualSettings",
    "check_covers",
    "check_known",
    "check_positive",
    "check_tail",
    "setting",
    "unknown_name_message",
]
