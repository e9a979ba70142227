"""Feeds the features that are segmented by shots from the shot detector's own decoding pass.

The detector confirms a cut only some frames after it. Decoded frames are held until then, and the features follow:

    frames     0 1 2 3 4 | 5 6 7 8 9 10 11 12 13 14
               released          | held
    segments   [0, 5)      [5, …                          the last one is open until its cut is confirmed
"""

from __future__ import annotations

import copy
import logging
from collections import deque
from collections.abc import Callable
from fractions import Fraction
from functools import cached_property

from ...errors import MediaError
from ...media import AudioChunk, Frame, MediaSource
from ...media.timeline.segments import Segment
from ...media.timeline.shot_boundaries import ShotTracker
from ...media.video.video_track import VideoFileTrack
from ...messages import Hint, Message
from ...results import Features
from ...results.vectors import SHOTS
from ...runtimes.memory_budget import MemoryReservation, format_gigabytes, get_memory_budget
from ..pipelines.feature_pipeline import FeaturePipeline
from .segmentation import clip_segments, to_segment

log = logging.getLogger(__name__)

# Usually, 200 to 400 frames are held: the detector's windows in flight, and 2 s in which two cuts may still merge.
MAX_HELD_FRAMES = 512
BYTES_PER_PIXEL = 3  # of a decoded 10-bit 4:2:0 frame; an 8-bit frame needs half as much


class ShotFollower:
    """Holds back the detector's frames, and pushes each to other pipelines once it is certain which shot it is in.

    If a transition stays undecided for too long, the follower lets go of its frames, and `finish` decodes them again.

    Attributes:
        segments: The shots so far, for the pipelines' `Segmentation`.
    """

    def __init__(self, source: MediaSource, detector: FeaturePipeline | None) -> None:
        self.segments: list[Segment] = []
        self.pipelines: list[FeaturePipeline] = []
        self._source = source
        self._detector = detector
        joiner = None if detector is None else detector.get_joiner(SHOTS)
        self._tracker: ShotTracker | None = getattr(joiner, "tracker", None)
        self._held: deque[tuple[Frame, MemoryReservation]] = deque()
        self._num_final = 0  # the number of segments whose end is confirmed
        self._released_until = Fraction(0)  # frames that end before this time have been pushed
        self._has_overflowed = False

    @cached_property
    def track(self) -> VideoFileTrack | None:
        """The track whose frames can be followed, or None if the features need a pass of their own."""
        return _get_holdable_track(self._detector) if self._detector and self._tracker else None

    def add(self, *pipelines: FeaturePipeline) -> None:
        """Add pipelines that were created with this follower as their shots."""
        assert self._detector is not None and self.track is not None
        self.pipelines += pipelines
        self._detector.on_frame = self._hold

    def finish(self, shots: Features, on_progress: Callable[[float], object] = lambda _: None) -> None:
        """Given the detector's result, push the remaining frames and end the pipelines. The source must be open."""
        self.segments[:] = self._to_segments(*zip(shots.start_seconds, shots.end_seconds, strict=True))
        if self._has_overflowed:
            self._decode_remainder(on_progress)
        while self._held:
            self._push(self._held.popleft()[0])
        for pipeline in self.pipelines:
            pipeline.end()

    def _hold(self, frame: Frame) -> None:
        """Push the held frames whose shot is now certain, and hold this one. If too many are held, drop them all."""
        if self._has_overflowed:
            return
        self._update_segments()
        while self._held and self._held[0][0].end_seconds < self._released_until:
            self._push(self._held.popleft()[0])
        height, width = frame.size or (0, 0)
        size = height * width * BYTES_PER_PIXEL
        budget = get_memory_budget()
        if len(self._held) < MAX_HELD_FRAMES and len(self._held) * size < budget.limit:
            # A copy, because the detector's frame is about to cache its much larger RGB conversion.
            self._held.append((copy.copy(frame), budget.reserve(size)))
        else:
            log.info("Decoding a video twice: shot detection fell too far behind, as in a very long dissolve")
            self._has_overflowed = True
            self._held.clear()

    def _update_segments(self) -> None:
        """Append the shots that the detector has confirmed, and the shot that is still open, to `segments`."""
        tracker = self._tracker
        assert tracker is not None
        final = self._to_segments(*tracker.advance())
        is_open = tracker.start_seconds < tracker.settled_seconds
        still_open = self._to_segments((tracker.start_seconds, None)) if is_open else []
        self.segments[self._num_final :] = final + still_open
        self._num_final += len(final)
        self._released_until = max(tracker.settled_seconds, self._bounds.start)

    @property
    def _bounds(self) -> Segment:
        return self._source.segment or Segment()

    def _to_segments(self, *times: tuple[Fraction | float, Fraction | float | None]) -> list[Segment]:
        """Convert shots as `Extractor.create_segmentation` does: rounded to floats, and clipped to the time range."""
        segments = (to_segment(float(start), None if end is None else float(end)) for start, end in times)
        return clip_segments(segments, self._bounds)

    def _decode_remainder(self, on_progress: Callable[[float], object]) -> None:
        """Decode the video again, and push the frames that were not pushed before the held ones were dropped."""
        assert self.track is not None
        reported = 0
        for _, sample in self._source.samples([self.track]):
            if isinstance(sample, MediaError) or sample.end_seconds >= self._released_until:
                self._push(sample)
            if isinstance(sample, MediaError) or (self.segments and self.segments[-1].ends_by(sample.end_seconds)):
                return
            if sample.seconds >= reported + 1:
                reported = int(sample.seconds)
                on_progress(reported)

    def _push(self, sample: Frame | AudioChunk | MediaError) -> None:
        for pipeline in self.pipelines:
            if pipeline.error is None:  # `is_done` only means that the segments so far have ended
                pipeline.push(sample)


def _get_holdable_track(detector: FeaturePipeline) -> VideoFileTrack | None:
    """Return the detector's track if its frames can be held within the memory limit, and converted a second time."""
    track = detector.sampler.track
    # NVDEC has only a few frame buffers, and `bit_depth` scales a frame in place.
    if not isinstance(track, VideoFileTrack) or track.options.gpu is not None or track.options.bit_depth is not None:
        return None
    pixels = track.stream.codec_context.width * track.stream.codec_context.height
    needed = MAX_HELD_FRAMES * pixels * BYTES_PER_PIXEL
    if needed > get_memory_budget().limit:
        limit = format_gigabytes(needed * 1.01)  # so that rounding cannot suggest too little
        hint = Hint("one pass needs a {memory_limit} of {}", limit)
        log.info(Message("Decoding twice, for shots and for features", hints=[hint]))
        return None
    return track
