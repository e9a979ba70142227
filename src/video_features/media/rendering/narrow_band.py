"""Detects 16-bit frames that lose their contrast in 8 bits, because their values lie in a narrow band.

A thermal camera that counts hundredths of a kelvin records a room like this:

    stored   0 ............ 29300 ▒▒ 30700 ............ 65535
    8 bits   0 .............. 114 ▒▒ 119 ................ 255
"""

import threading
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

import numpy as np
import numpy.typing as npt

from ...messages import shell_quote
from ..identification.identity import Identity

MAX_NARROW_LEVELS = 32  # an eighth of the 256 levels
VIDEO_BLACK, VIDEO_WHITE = 16 << 8, 235 << 8  # limited-range luma in 16 bits
MAX_MATROSKA_FPS = 1000  # its timestamps are milliseconds
# Without a time base, ffmpeg rounds the times of a variable frame rate to a constant rate.
MATROSKA_OUTPUT = ("-enc_time_base", "1/1000", "stretched.mkv")
MOV_OUTPUT = ("stretched.mov",)

ColorModel = Literal["gray", "rgb", "yuv"]


@dataclass(frozen=True)
class FfmpegInput:
    """How the ffmpeg command reads a track: its arguments up to the filters, and the track's frame rate."""

    arguments: tuple[str, ...]
    fps: float = 0


def get_ffmpeg_path(identity: Identity) -> str:
    """Return a local file's absolute path, or else a placeholder: a URL may hold secrets."""
    return identity.address if identity.local_path is not None and identity.packed is None else "INPUT"


class ValueBand:
    """The range of values in a track's 16-bit frames. Thread-safe.

    The smallest and the largest possible value do not count: dead and saturated pixels have them, and so do borders.

    Args:
        bits: The number of bits in use.
        ffmpeg_input: None if the ffmpeg command cannot read the track.
        format_bits: The depth that the pixel format declares.

    Attributes:
        peak: The largest value.
        is_hdr: HDR has a fixed scale, which must not be stretched, so it has only a `peak`.
        has_detail: Whether a frame has more distinct values than a narrow band has levels.
    """

    def __init__(self, bits: int, ffmpeg_input: FfmpegInput | None, *, format_bits: int = 16) -> None:
        self.bits = bits
        self.peak = 0
        self.is_hdr = False
        self.has_detail = False
        self._format_bits = format_bits
        self.ffmpeg_input = ffmpeg_input
        self._max_value = (1 << bits) - 1
        self._low = self._max_value
        self._high = 0
        self._color_model: ColorModel = "gray"
        self._lock = threading.Lock()

    def count_levels(self, bits: int) -> int:
        """Return the number of 8-bit levels that the band covers if so many bits are in use."""
        shift = bits - 8
        return max(0, (self._high >> shift) - (self._low >> shift) + 1)

    @property
    def accepts_bit_depth(self) -> bool:
        return self._format_bits == 16

    @property
    def is_wide(self) -> bool:
        return self.count_levels(self.bits) > MAX_NARROW_LEVELS

    @property
    def loses_detail(self) -> bool:
        """Whether stretching the band would show more. Flat frames have nothing more to show."""
        return self.has_detail and not self.is_wide

    def include(self, planes: Sequence[npt.NDArray[np.uint16]], color_model: ColorModel, *, is_hdr: bool) -> None:
        """Extend the band to a frame's values. A wide band stays wide, so it needs no further frames."""
        if self.is_wide:
            return
        peak = max(int(plane.max()) for plane in planes)
        with self._lock:
            self.peak = max(self.peak, peak)
            self.is_hdr = is_hdr
        if is_hdr:
            return
        if color_model == "yuv":
            planes = planes[:1]  # chroma is close to its middle value in any video
        for plane in planes:
            if not self.is_wide:
                self._include_plane(plane)
        self._color_model = color_model

    def _include_plane(self, values: npt.NDArray[np.uint16]) -> None:
        low, high = int(values.min()), int(values.max())
        if low == 0 or high >= self._max_value:
            values = values[(values > 0) & (values < self._max_value)]
            if not values.size:
                return
            low, high = int(values.min()), int(values.max())
        with self._lock:
            self._low = min(self._low, low)
            self._high = max(self._high, high)
        if not self.has_detail and not self.is_wide and high - low >= MAX_NARROW_LEVELS:
            distinct_values = np.count_nonzero(np.bincount(values.ravel()))
            if distinct_values > MAX_NARROW_LEVELS:
                self.has_detail = True

    def describe(self) -> str:
        return (
            f"the {self._format_bits}-bit frames have values from {self._low} to {self._high}, "
            f"so they keep only {self.count_levels(self.bits)} of 256 brightness levels"
        )

    def suggest_stretching(self) -> str:
        """Return how to write a copy with full contrast. It has 8 bits, so `bit_depth` does not affect it."""
        source = self.ffmpeg_input
        if source is None:
            return "stretch that range to 0–255 and save the frames with 8 bits, for example in ImageJ"
        output = MOV_OUTPUT if source.fps > MAX_MATROSKA_FPS else MATROSKA_OUTPUT
        command = shell_quote("ffmpeg", *source.arguments, "-vf", self._build_filters(), "-c:v", "ffv1", *output)
        return f"stretch that range with `{command}`, and use the copy"

    def _build_filters(self) -> str:
        """Return the filters. The first names a 16-bit format, or FFmpeg may reduce the frames to 8 bits too early."""
        shift = 16 - self._format_bits
        low = self._low << shift
        span = (self._high - self._low) << shift
        if self._color_model == "yuv":
            luma = f"(val-{low})*{VIDEO_WHITE - VIDEO_BLACK}/{span}+{VIDEO_BLACK}"
            return f"format=yuv444p16le,lutyuv=y={luma},format=yuv444p"
        stretched = f"(val-{low})*65535/{span}"
        if self._color_model == "rgb":
            return f"format=rgba64le,lutrgb=r={stretched}:g={stretched}:b={stretched},format=bgra"
        return f"format=gray16le,lut=c0={stretched},format=gray"
