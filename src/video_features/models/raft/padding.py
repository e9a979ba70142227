"""Pads frames to a multiple of RAFT's stride, and removes that padding from the flow."""

import numpy as np
import numpy.typing as npt

STRIDE = 8  # of RAFT's feature maps, in pixels of the frame


def compute_padding(height: int, width: int) -> tuple[int, int, int, int]:
    """Return the padding (left, right, top, bottom) that makes both sides multiples of 8.

    If the padding of an axis is odd, the right or the bottom gets the extra pixel.
    """
    horizontal, vertical = -width % STRIDE, -height % STRIDE
    return horizontal // 2, horizontal - horizontal // 2, vertical // 2, vertical - vertical // 2


def crop_padding(flow: npt.NDArray[np.float32], frame_shape: tuple[int, ...]) -> npt.NDArray[np.float32]:
    """Crop the model's output, whose sides are multiples of 8, to the size of the frame (3, H, W)."""
    _, height, width = frame_shape
    left, _, top, _ = compute_padding(height, width)
    return flow[:, :, top : top + height, left : left + width]
