"""Lets a transform read only the pixels of a frame that it needs."""

from types import EllipsisType

import numpy as np
import numpy.typing as npt

from ...media import Frame
from .array_ops import channels_first


class FrameView:
    """A frame as a lazy uint8 array (3, H, W). `view[..., rows, columns]` converts only that region."""

    def __init__(self, frame: Frame) -> None:
        self.frame = frame

    @property
    def shape(self) -> tuple[int, int, int]:
        return 3, *self.frame.shape

    def __getitem__(self, index: tuple[EllipsisType, slice, slice]) -> npt.NDArray[np.uint8]:
        _, rows, columns = index
        return channels_first(self.frame.region(rows, columns))
