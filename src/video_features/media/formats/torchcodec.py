"""Reads the frames of torchcodec's `VideoDecoder`, with their own timestamps."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from fractions import Fraction
from itertools import pairwise

from ...errors import MediaError
from ..identification.identity import Identity
from ..source import Frame, FramePredicate, ReadOptions, Track
from ..sources.memory_sources import DecoderVideo
from ..timeline.frame_rates import as_fraction
from ..timeline.segments import Segment
from ..timeline.timestamps import FrameTimes
from .stills import Stills


class DecoderFrames(Stills):
    kind = "a VideoDecoder"

    def __init__(self, video: DecoderVideo, identity: Identity, segment: Segment | None) -> None:
        super().__init__(len(video.decoder), identity, fps=video.decoder.metadata.average_fps, segment=segment)
        self._video = video
        self._times = [as_fraction(seconds - video.frame_boundaries[0]) for seconds in video.frame_boundaries]
        self.has_constant_rate = all(end - start == 1 / self.fps for start, end in pairwise(self._times))

    @property
    def end_seconds(self) -> Fraction:
        return self._times[-1]

    def read_frame_times(self, options: ReadOptions) -> FrameTimes:
        return FrameTimes(self._times[:-1], self.end_seconds)

    def samples(
        self, tracks: Collection[Track], wants: FramePredicate | None = None, *, in_step: bool = False
    ) -> Iterator[tuple[Track, Frame | MediaError]]:
        for index, (start, end) in enumerate(pairwise(self._times)):
            active = self._active(tracks)
            if not active:
                return
            # Decode now: lazy decoding in other threads would request frames out of order, which makes torchcodec seek.
            rgb, _, _ = self._video.read_frame(index)
            for track in active:
                yield track, Frame(start, end, rgb.view, (rgb.shape[0], rgb.shape[1]))
