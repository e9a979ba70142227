"""The extraction pipeline (sampling, preprocessing, batching), and the building blocks for adding a model.

`__all__` is the public API for model authors. The names imported as `X as X` are for this package's own code.
"""

from typing import TYPE_CHECKING, Any

from ..media import RGB as RGB
from ..media.timeline.windows import AudioWindow as AudioWindow
from ..media.timeline.windows import Window
from ..model_info.model_card import ModelCard as ModelCard
from ..model_info.model_card import Paper as Paper
from ..model_info.model_card import Training as Training
from .extractor import ExtractorCore as ExtractorCore
from .layers.selection import ModelStructure
from .preprocessing.array_ops import as_clip as as_clip
from .preprocessing.array_ops import channels_first as channels_first
from .preprocessing.array_ops import take_crops as take_crops
from .preprocessing.image_transform import ImageTransform, from_pil
from .preprocessing.image_transform import resize_bilinear as resize_bilinear
from .preprocessing.image_transform import unit_range as unit_range
from .stream import Stream, StreamFields
from .stream import identity as identity
from .time_steps import TimeSteps

if TYPE_CHECKING:
    from .predictions.heads import WithHead

__all__ = ["ImageTransform", "ModelStructure", "Stream", "StreamFields", "TimeSteps", "Window", "WithHead", "from_pil"]


# `WithHead` is imported lazily, because it imports PyTorch.
def __getattr__(name: str) -> Any:
    if name != "WithHead":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from .predictions.heads import WithHead

    return WithHead
