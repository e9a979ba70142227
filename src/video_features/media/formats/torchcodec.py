"""Reads the frames of torchcodec's `VideoDecoder`, with their own timestamps."""

from fractions import Fraction

import numpy as np

from ..identification.identity import Identity
from ..source import RGB, Frame
from ..sources.memory_sources import DecoderVideo
from ..timeline.frame_rates import as_fraction
from ..timeline.segments import Segment
from ..timeline.timestamps import FrameTimes
from .stills import Stills

FLOAT_ERROR_SECONDS = 1e-9


class DecoderFrames(Stills):
    kind = "a VideoDecoder"

    def __init__(self, video: DecoderVideo, identity: Identity, segment: Segment | None) -> None:
        super().__init__(len(video.decoder), identity, fps=video.decoder.metadata.average_fps, segment=segment)
        self._video = video
        seconds = np.subtract(video.frame_boundaries, video.frame_boundaries[0])
        self.has_constant_rate = bool(np.abs(seconds - self._frame_times.edges).max() < FLOAT_ERROR_SECONDS)
        if not self.has_constant_rate:
            *starts, end = map(as_fraction, seconds.tolist())
            self._frame_times = FrameTimes(starts, end)

    @property
    def end_seconds(self) -> Fraction:
        return self._frame_times.end

    def _build_frame(self, k: int, start: Fraction, end: Fraction) -> Frame:
        # Decode now: lazy decoding in other threads would request frames out of order, which makes torchcodec seek.
        rgb = self._picture(k)
        return Frame(start, end, rgb.view, (rgb.shape[0], rgb.shape[1]))

    def _picture(self, k: int) -> RGB:
        rgb, _, _ = self._video.read_frame(k)
        return rgb
