"""The size and the unit in which PWC-Net computes flow, and the conversion to those of the frame."""

import numpy as np
import numpy.typing as npt

from ...extraction import resize_bilinear

SIZE_MULTIPLE = 64  # so that all six pyramid levels have integer sizes
FLOW_SCALE = 20.0  # PWC-Net was trained on flow divided by 20


def rescale_to_frame(flow: npt.NDArray[np.float32], frame_shape: tuple[int, ...]) -> npt.NDArray[np.float32]:
    """Convert the model's output (B, 2, h, w) to flow (B, 2, H, W) in pixels of the frame (3, H, W)."""
    _, height, width = frame_shape
    scale = np.array([width / round_up_side(width), height / round_up_side(height)], np.float32)
    resized = resize_bilinear(np.float32(FLOW_SCALE) * flow, (height, width))
    resized *= scale[:, None, None]
    return resized


def round_up_side(side: int) -> int:
    """Round up to a multiple of 64: the length to which the model resizes a side of a frame."""
    return -(-side // SIZE_MULTIPLE) * SIZE_MULTIPLE
