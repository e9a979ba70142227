"""The settings of optical flow plug-ins of the first release."""

from dataclasses import dataclass
from typing import Literal

from video_features.extraction import Resize
from video_features.models import _flow
from video_features.models._flow import FRAME_PAIRS as PAIRS
from video_features.settings import setting

__all__ = ["PAIRS", "FlowSettings"]


@dataclass(frozen=True, kw_only=True)
class FlowSettings(_flow.FlowSettings):
    """Settings of optical flow features. `dtype` is always set to the value of `flow_dtype`."""

    dtype: Literal["float32", "float16"] = setting("float32", "Use flow_dtype.", changes_values=False)

    def __post_init__(self) -> None:
        super().__post_init__()
        object.__setattr__(self, "dtype", self.flow_dtype)

    @property
    def resize(self) -> Resize:
        """The resize that is applied to each frame before flow is computed."""
        return Resize(self.side_size, smaller=self.resize_to_smaller_edge)
