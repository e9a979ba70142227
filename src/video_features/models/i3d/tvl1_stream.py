"""TV-L1 optical flow, used by I3D's authors and for many published features. OpenCV computes it on the CPU.

The steps follow the GPU version of dense_flow (https://github.com/yjxiong/dense_flow at 4490b4e406fe).
"""

from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from ...errors import SettingsError, missing_extra_message
from ...extraction import ImageTransform, Paper, Stream
from ...media import RGB
from ...messages import Setting
from ...runtimes.thread_pools import single_threaded_opencv
from ...weights import Weights
from .._flow import FRAME_PAIRS
from . import tvl1

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="zach2007tvl1",
    title="A Duality Based Approach for Realtime TV-L1 Optical Flow",
    authors="Zach, Christopher and Pock, Thomas and Bischof, Horst",
    venue="Pattern Recognition (DAGM)",
    year=2007,
    url="https://doi.org/10.1007/978-3-540-74936-3_22",
)


class GrayTransform(ImageTransform):
    """Converts the resized frame to grayscale, (h, w)."""

    def __call__(self, rgb: RGB) -> npt.NDArray[np.uint8]:
        import cv2

        resized = super().__call__(rgb).transpose(1, 2, 0)
        with single_threaded_opencv():
            return np.asarray(cv2.cvtColor(resized, cv2.COLOR_RGB2GRAY))


def build_frame_pair_stream(resize: tuple[int, ...]) -> Stream:
    """Build a stream of pairs of consecutive grayscale frames, (2, H, W), resized as by `ImageTransform`.

    The flow is computed later, in the preprocessing of I3D's flow stream, because preprocessing runs on all cores.
    """
    try:
        from cv2 import optflow  # noqa: F401  # missing from the plain opencv-python package
    except ImportError:
        raise SettingsError(missing_extra_message(Setting("flow_type", "tvl1"), "tvl1")) from None
    transform = GrayTransform(resize=resize, keeps_levels=True)
    return Stream(
        key="tvl1",
        model="tvl1",
        weights=Weights(path=Path(tvl1.__file__), license="apache-2.0", paper=PAPER.url),
        build_model=_build_identity,
        embedding_shape=lambda height, width: (2, *transform.size(height, width)),
        preprocess=transform,
        window=FRAME_PAIRS,
        collate=np.stack,
    )


def _build_identity(path: Path) -> nn.Module:
    from torch import nn

    from ...extraction.predictions.heads import WithHead

    return WithHead(nn.Identity(), head=None)
