"""Declaration, parsing and validation of settings.

`__all__` is the public API for model authors. The names imported as `X as X` are for this package's own code.
"""

from ..errors import SettingsError as SettingsError
from .feature_settings import AudioSettings, setting
from .feature_settings import FeatureSettings as FeatureSettings
from .optional_settings import optional_setting as optional_setting
from .run_settings import RunSettings as RunSettings
from .validation import Bounds
from .validation import check_known as check_known
from .validation import unknown_name_message as unknown_name_message
from .video_model_settings import VideoModelSettings
from .visual_settings import ClipSettings, CropSettings, FrameSettings, ResizeSettings
from .visual_settings import VisualSettings as VisualSettings
from .visual_settings import check_covers as check_covers

__all__ = [
    "AudioSettings",
    "Bounds",
    "ClipSettings",
    "CropSettings",
    "FrameSettings",
    "ResizeSettings",
    "VideoModelSettings",
    "setting",
]
