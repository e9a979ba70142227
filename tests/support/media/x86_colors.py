"""FFmpeg's conversion from YUV to RGB as it rounds on x86, for tests on other CPUs."""

import torch

from video_features.extraction.preprocessing.device_transform import FrameBatch
from video_features.media.rendering.frame_converter import FrameConverter, get_yuv_planes
from video_features.media.rendering.side_data import UPRIGHT

convert_natively = FrameConverter._convert


def convert_as_on_x86(converter, decoded, format, plan):
    """A replacement for `FrameConverter._convert`. On x86, the tests of `FrameBatch` compare it with FFmpeg."""
    planes = get_yuv_planes(decoded, plan._replace(orientation=UPRIGHT))
    if planes is None or format != "rgb24":
        return convert_natively(converter, decoded, format, plan)
    return FrameBatch([planes], torch.device("cpu")).to_tensor()[0].permute(1, 2, 0).contiguous().numpy()
