"""Lets features with `segments=shots` reuse the shot detector's frames, so that the video is decoded only once.

The detector confirms a cut only some frames later. Decoded frames are held until then, and then passed on:

    frames     0 1 2 3 4 | 5 6 7 8 9 10 11 12 13 14
               released          | held
    segments   [0, 5)      [5, …                          the last one is open until its cut is confirmed
"""

import copy
import logging
import math
from bisect import bisect_left
from collections import deque
from collections.abc import Callable
from fractions import Fraction
from functools import cached_property

from ...errors import MediaError
from ...media import Frame, MediaSource
from ...media.timeline.segments import Segment
from ...media.timeline.shot_boundaries import ShotTracker
from ...media.video.video_track import VideoFileTrack
from ...messages import Hint, Message
from ...results import Features
from ...results.vectors import SHOTS
from ...runtimes.memory_budget import MemoryReservation, format_gigabytes, get_memory_budget
from ..chunks import Chunk, iter_packed, pack_frames
from ..pipelines.feature_pipeline import FeaturePipeline
from .segmentation import clip_segments, to_segment

log = logging.getLogger(__name__)

# Usually, 200 to 400 frames are held: the frames that the detector is still processing, plus 2 s of video in which two
# nearby cuts may still be merged.
MAX_HELD_FRAMES = 512
BYTES_PER_PIXEL = 3  # of a decoded 10-bit 4:2:0 frame; an 8-bit frame needs half as much


class ShotFollower:
    """Holds back the detector's frames, and passes each frame to other pipelines once its shot is known.

    If too many frames accumulate, as in a very long dissolve, they are dropped, and `finish` decodes them again.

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
        """The video track whose frames can be shared with the detector, or None if a second pass is needed."""
        return _get_holdable_track(self._detector) if self._detector and self._tracker else None

    def add(self, *pipelines: FeaturePipeline) -> None:
        """Add pipelines that were created with this follower as the `shots` argument."""
        assert self._detector is not None and self.track is not None
        self.pipelines += pipelines
        self._detector.on_frames = self._hold

    def finish(self, shots: Features, on_progress: Callable[[float], object] = lambda _: None) -> None:
        """Given the detector's result, push the remaining frames and end the pipelines. The source must be open."""
        self.segments[:] = self._to_segments(*zip(shots.start_seconds, shots.end_seconds, strict=True))
        if self._has_overflowed:
            self._decode_remainder(on_progress)
        self._release(len(self._held))
        for pipeline in self.pipelines:
            pipeline.end()

    def _hold(self, frames: Chunk[Frame]) -> None:
        """Pass on the held frames whose shot is now known, and hold `frames`. If too many are held, drop them all."""
        if self._has_overflowed:  # `finish` will decode the frames again
            return
        self._update_segments()
        # `_held` has (frame, memory reservation) pairs, oldest first. Shots are known up to `_released_until`.
        self._release(bisect_left(self._held, self._released_until, key=lambda held: held[0].end_seconds))
        budget = get_memory_budget()
        for frame in frames.items:
            frame_bytes = math.prod(frame.size or (0,)) * BYTES_PER_PIXEL
            if len(self._held) >= MAX_HELD_FRAMES or len(self._held) * frame_bytes >= budget.limit:
                log.info("Decoding a video twice: shot detection fell too far behind, as in a very long dissolve")
                self._has_overflowed = True
                self._held.clear()
                return
            # Hold a copy. The original may cache its RGB conversion, which would take much more memory.
            self._held.append((copy.copy(frame), budget.reserve(frame_bytes)))

    def _release(self, count: int) -> None:
        for frames in iter_packed(self._held.popleft()[0] for _ in range(count)):
            self._push(frames)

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
        """Convert shots as `create_segmentation` does: rounded to floats, and clipped to the time range."""
        segments = (to_segment(float(start), None if end is None else float(end)) for start, end in times)
        return clip_segments(segments, self._bounds)

    def _decode_remainder(self, on_progress: Callable[[float], object]) -> None:
        """Decode the video again, and push the frames that the pipelines have not received yet."""
        assert self.track is not None
        reported_seconds = 0
        for _, sample in self._source.samples([self.track]):
            if isinstance(sample, MediaError):
                self._push(sample)
                return
            assert isinstance(sample, Frame)
            if sample.end_seconds >= self._released_until:
                self._push(pack_frames([sample]))
            if self.segments and self.segments[-1].ends_by(sample.end_seconds):
                return
            if sample.seconds >= reported_seconds + 1:
                reported_seconds = int(sample.seconds)
                on_progress(reported_seconds)

    def _push(self, sample: Chunk[Frame] | MediaError) -> None:
        for pipeline in self.pipelines:
            # Do not check `is_done`: it means only that the shots known so far have ended, and more shots may follow.
            if pipeline.error is None:
                pipeline.push(sample)


def _get_holdable_track(detector: FeaturePipeline) -> VideoFileTrack | None:
    """Return the detector's video track, or None if its decoded frames cannot be held for other features."""
    track = detector.sampler.track
    # NVDEC has too few frame buffers to hold frames. With `bit_depth`, converting a frame modifies it in place, so it
    # cannot be converted again.
    if not isinstance(track, VideoFileTrack) or track.options.gpu is not None or track.options.bit_depth is not None:
        return None
    pixels = track.stream.codec_context.width * track.stream.codec_context.height
    needed = MAX_HELD_FRAMES * pixels * BYTES_PER_PIXEL
    if needed > get_memory_budget().limit:
        # Add 1%, so that the suggested limit is still enough after it is rounded for display.
        limit = format_gigabytes(needed * 1.01)
        hint = Hint("one pass needs a {memory_limit} of {}", limit)
        log.info(Message("Decoding twice, for shots and for features", hints=[hint]))
        return None
    return track
