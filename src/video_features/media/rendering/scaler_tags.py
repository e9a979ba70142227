"""Hides the color tags that FFmpeg's scaler refuses, such as a logarithmic transfer or a reserved number.

The scaler checks these tags even if it only changes the size or the pixel format.
Tags are numbered as in ITU-T H.273.
"""

from typing import NamedTuple

from av.video.format import VideoFormat
from av.video.frame import VideoFrame

UNSPECIFIED = 2
RGB_MATRIX = 0
YUV_MATRICES = {1, 4, 5, 6, 7, 9}  # those that the scaler supports


class FrameTags(NamedTuple):
    """A frame's color tags, saved while the frame passes through a filter that hides them."""

    matrix: int
    primaries: int
    transfer: int

    @classmethod
    def read(cls, frame: VideoFrame) -> FrameTags:
        return cls(int(frame.colorspace), int(frame.color_primaries), int(frame.color_trc))

    @property
    def is_matrix_refused(self) -> bool:
        return self.matrix not in (RGB_MATRIX, UNSPECIFIED, *YUV_MATRICES)

    def restore(self, frame: VideoFrame) -> None:
        """Give a filtered frame the tags that `create_hiding_filter` has hidden."""
        frame.color_primaries, frame.color_trc = self.primaries, self.transfer
        if self.is_matrix_refused and frame.colorspace == UNSPECIFIED:  # otherwise, a filter has converted RGB to YUV
            frame.colorspace = self.matrix


def has_chroma(format: VideoFormat | None) -> bool:
    return format is not None and not format.is_rgb and len(format.components) >= 3


def create_hiding_filter(*, hides_matrix: bool = False) -> tuple[str, str]:
    """Return the (name, options) of a filter to put before the scaler. Our conversions do not use these tags."""
    options = "color_primaries=unknown:color_trc=unknown"
    return "setparams", f"{options}:colorspace=unknown" if hides_matrix else options
