"""The settings and the base class of the optical flow families."""

from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import numpy as np

from ..extraction import ImageTransform, StreamFields, Window
from ..messages import Message
from ..settings import Bounds, FrameSettings, setting
from ..settings.shared import Group, list_settings
from .base import ModelFamily

FLOW_DESCRIPTION = "Two consecutive frames: the displacement of each pixel to the right (x) and down (y), in pixels."
FRAME_PAIRS = Window(size=2, step=1)


@dataclass(frozen=True, kw_only=True)
class FlowSettings(
    FrameSettings, without=(*list_settings(Group.LAYERS, Group.STEPS, Group.SKIPPING), "mean", "std", "normalize")
):
    """Settings of optical flow features. N frames yield N − 1 flow fields (2, H, W): x and y displacement in pixels."""

    side_size: int | None = setting(
        None,
        "Resize frames so that one side, by default the shorter side, has this length.  [default: no resizing]",
        metavar="PIXELS",
        bounds=Bounds(1, 8192, "8K video is 7680 pixels wide"),
    )
    resize_to_smaller_edge: bool = setting(
        True, Message("Whether {side_size} sets the length of a frame's shorter side (on) or longer side (off).")
    )
    batch_size: int | None = setting(
        None,
        "Frame pairs per forward pass.  [default: on a GPU, 16, and fewer if frames are large or memory runs out; on "
        "a CPU, 1]",
        metavar="N",
        changes_values=False,
    )
    flow_dtype: Literal["float32", "float16"] = setting(
        "float32", "Data type of the flow; float16 halves the file size."
    )
    preview: bool = setting(
        False,
        "Also write a preview video that shows each frame above its color-coded flow.",
        changes_values=False,
        group=Group.STORAGE,
    )

    @property
    def resized(self) -> tuple[tuple[int, ...], float | None]:
        """The `resize` and `longest` arguments of the `ImageTransform` that is applied before computing flow."""
        resize = () if self.side_size is None else (self.side_size,)
        longest = None if self.resize_to_smaller_edge else 1.0
        return resize, longest

    @property
    def saved_dtype(self) -> type[np.floating[Any]]:
        """`flow_dtype` as a NumPy type."""
        return np.float16 if self.flow_dtype == "float16" else np.float32


class FlowModel(ModelFamily):
    """A model that encodes each frame once, and computes flow (2, H, W) from consecutive encodings.

    Args:
        resize: Replaces the `side_size` setting when another family, such as I3D, uses this model to compute flow. It
            has the format of `ImageTransform.resize`.
    """

    dimension = 2
    returns_logits = True
    transform_class: ClassVar[type[ImageTransform]] = ImageTransform
    settings: FlowSettings

    def __init__(self, settings: FlowSettings, resize: tuple[int, ...] | None = None, *, predict: bool = False) -> None:
        super().__init__(settings, predict=predict)
        self.weights_setting = "weights" if resize is None else f"weights.{self.name}"
        side, longest = settings.resized
        resize = side if resize is None else resize
        self.transform: ImageTransform = self.transform_class(resize=resize, longest=longest, keeps_levels=True)

    def get_stream_fields(self) -> StreamFields:
        return {
            **super().get_stream_fields(),
            "weights_setting": self.weights_setting,
            "embedding_shape": lambda height, width: (2, *self.transform.size(height, width)),
            "encodes": True,
            "window": FRAME_PAIRS,
            "collate": list,
            "dtype": self.settings.saved_dtype,
        }
