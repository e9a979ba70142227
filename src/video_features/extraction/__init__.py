"""The extraction pipeline (sampling, preprocessing, batching), and the building blocks for adding a model."""

from typing import TYPE_CHECKING, Any

from ..media import RGB
from ..media.timeline.windows import AudioWindow, Window
from ..model_info.model_card import ModelCard, Paper
from .extractor import Extractor
from .layers.selection import ModelStructure
from .preprocessing.array_ops import as_clip, channels_first, take_crops
from .preprocessing.image_transform import ImageTransform, Resize, from_pil, resize_bilinear, resized_crops, unit_range
from .stream import Stream, StreamFields, identity
from .time_steps import TimeSteps

if TYPE_CHECKING:
    from .predictions.heads import PointwiseHead, WithHead

__all__ = [
    "RGB",
    "AudioWindow",
    "Extractor",
    "ImageTransform",
    "ModelCard",
    "ModelStructure",
    "Paper",
    "PointwiseHead",
    "Resize",
    "Stream",
    "StreamFields",
    "TimeSteps",
    "Window",
    "WithHead",
    "as_clip",
    "channels_first",
    "from_pil",
    "identity",
    "resize_bilinear",
    "resized_crops",
    "take_crops",
    "unit_range",
]


# The heads are imported lazily, because they import PyTorch.
def __getattr__(name: str) -> Any:
    if name not in ("PointwiseHead", "WithHead"):
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from .predictions import heads

    return getattr(heads, name)
