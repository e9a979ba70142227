"""TV-L1 optical flow, as OpenCV computes it. It has no weights: outputs record the digest of this file instead."""

from typing import Any

import numpy as np
import numpy.typing as npt


def flow_of(pair: npt.NDArray[Any]) -> npt.NDArray[np.float32]:
    """Two grey frames (2, H, W), levels 0 … 255 → flow float32 (2, H, W): to the right (x) and down (y), in pixels."""
    import cv2

    first, second = pair.astype(np.uint8)
    algorithm = cv2.optflow.DualTVL1OpticalFlow.create(medianFiltering=1)  # no filter, as in OpenCV's version for GPUs
    flow: npt.NDArray[np.float32] = algorithm.calc(first, second, None)
    return flow.transpose(2, 0, 1)
