"""The samplers of `frame_step="auto"`, for videos that have more frames than the model was trained on.

If that step would leave a video or segment without a clip, one clip is spread over its frames:

    frames      0 1 2 3 4 5 6 7 8 9        a step of 4, and clips of 4 frames
    step 4      0       4       8          too few
    step 10/4   0   2     5   7

At a variable frame rate, frames are sampled by time instead.
"""

import logging
import math
from collections.abc import Iterator
from dataclasses import replace
from fractions import Fraction
from functools import cached_property

from ..._utils.logs import log_and_ignore
from ...errors import MediaError, pluralize
from ...media import Frame
from ...runtimes.memory_budget import get_memory_budget
from ...settings import VisualSettings
from ..chunks import Chunk
from .frame_sampler import FrameSampler
from .index_samplers import StrideSampler
from .timeline import FrameTimeline
from .visual_sampler import FrameSource

log = logging.getLogger(__name__)

HEADER_MARGIN = 2  # a header may declare too many frames, so it must have this many times those of a clip


class TrainedRateSampler(StrideSampler):
    """Counts the frames before decoding, unless the header shows that there are plenty.

    Args:
        required: The number of frames that one embedding needs.
    """

    rate_hint = ""  # a video that is too short has had all its frames selected

    def __init__(self, settings: VisualSettings, frames: FrameSource, *, required: int, limit: int) -> None:
        super().__init__(settings, frames, limit=limit)
        self._required = required
        self._is_salvaged = settings.shared.salvage

    def describe(self, count: int) -> str:
        return pluralize(count, "frame")

    def count_frames_now(self) -> None:
        """Scan the file, which the samplers of its segments cannot do during decoding."""
        with log_and_ignore(MediaError, log, "Cannot count the frames"):  # decoding reports the error
            _ = self._timeline

    @cached_property
    def _stride(self) -> Fraction:
        with log_and_ignore(MediaError, log, "Cannot count the frames"):  # decoding reports the error
            trusts_header = self.track.is_length_stated and self.track.has_constant_rate and not self._is_salvaged
            if not trusts_header or not self._fills_clip(self.count_source_frames() // HEADER_MARGIN):
                return self._choose_stride(len(self._inside))
        return self._usual_step

    @property
    def _usual_step(self) -> Fraction:
        return self.choices.choose_frame_step(self.track.fps)  # a scan may correct the header's rate

    def _fills_clip(self, num_frames: int) -> bool:
        return math.ceil(num_frames / self._usual_step) >= self._required

    def _choose_stride(self, num_frames: int) -> Fraction:
        if self._fills_clip(num_frames):
            return self._usual_step
        return max(Fraction(1), Fraction(num_frames, self._required))


class VariableRateSampler(FrameSampler):
    """Selects frames as `extraction_fps` does at the trained rate, or spreads one clip over a short time range."""

    rate_hint = ""

    def __init__(
        self, settings: VisualSettings, frames: FrameSource, timeline: FrameTimeline, *, required: int, limit: int
    ) -> None:
        frames = replace(frames, read_frame_times=lambda: timeline.times)  # no scan during decoding
        super().__init__(settings, frames, limit=limit)
        start, end = self.segment.overlap(timeline.start, timeline.end)
        rate = self.choices.variable_video_fps
        assert rate is not None
        if (end - start) * rate >= required + 1:  # a sampling time at either end may miss the frames
            self._requested_fps = rate
        elif (end - start) * rate >= required or len(timeline.find_frames(self.segment)) >= required:
            self._total = required


class LiveTrainedRateSampler(TrainedRateSampler):
    """For a source that can be read only once: holds the first frames until they fill a clip, or the source ends."""

    def __init__(self, settings: VisualSettings, frames: FrameSource, *, required: int, limit: int) -> None:
        super().__init__(settings, frames, required=required, limit=limit)
        self._stride = self._usual_step
        self._waiting: list[Chunk[Frame]] = []
        self._num_waiting = 0
        self._has_chosen_stride = False

    def count_frames_now(self) -> None:
        """A live source cannot be scanned."""

    @property
    def is_sparse(self) -> bool:
        return False

    def release(self) -> None:
        super().release()
        self._waiting = []

    def _take(self, frames: Chunk[Frame]) -> Iterator[Chunk[Frame]]:
        self._waiting.append(frames)
        self._num_waiting += len(frames)
        rgb_bytes = 3 * math.prod(frames.items[-1].size or ())
        exceeds_memory = self._num_waiting * rgb_bytes > get_memory_budget().limit
        if self._has_chosen_stride or self._fills_clip(self._num_waiting) or exceeds_memory:
            yield from self._take_waiting()

    def _select_remaining(self) -> Iterator[Chunk[Frame]]:
        if not self._has_chosen_stride:
            self._stride = self._choose_stride(self._num_waiting)
            yield from self._take_waiting()
        yield from super()._select_remaining()

    def _take_waiting(self) -> Iterator[Chunk[Frame]]:
        self._has_chosen_stride = True
        waiting, self._waiting = self._waiting, []
        for frames in waiting:
            yield from super()._take(frames)
