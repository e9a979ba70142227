"""Declaration, parsing and validation of settings."""

from ..errors import SettingsError
from .feature_settings import AudioSettings, FeatureSettings, setting
from .run_settings import RunSettings
from .validation import Bounds, check_known, unknown_name_message
from .video_model_settings import VideoModelSettings
from .visual_settings import (
    ClipSettings,
    CropSettings,
    FrameSettings,
    ResizeSettings,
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
    "VideoModelSettings",
    "VisualSettings",
    "check_covers",
    "check_known",
    "setting",
    "unknown_name_message",
]
