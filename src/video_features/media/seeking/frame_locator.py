"""`FrameLocator`: numbers the frames of a time range, and decodes them by number.

If possible, frames are counted from the packet index, without decoding. Each decoded frame is then checked against the
index, because the packets that follow a lost packet may yield no frames:

    packets    K . . . . .   . . . . . K . .      a keyframe is lost
    frames     0 1 2 3 4 5             6 7 8

If the index is wrong, the locator decodes the video in order, as extraction does.
"""

import copy
import logging
from bisect import bisect_left
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing
from fractions import Fraction
from functools import lru_cache
from typing import Any

import numpy as np

from ...errors import MediaError, pluralize
from ..source import Frame, FramePredicate, FramesFrom, FrameTrack, IndexPredicate, ReadOptions, Track
from ..sources.source_handle import SourceHandle
from ..timeline.frame_ranges import FrameRange
from ..timeline.segments import Segment, format_seconds
from ..timeline.timestamps import FrameTimes
from ..video.video_track import VideoFileTrack
from .frame_times import ReadableFrames, collect_frame_times, get_exact_frame_times
from .regular_packets import get_regular_index
from .seek import SEEKABLE_FORMATS
from .seek_points import decode_from_seek_point, has_uneven_packets_before
from .sparse_decoding import get_skipping_index

log = logging.getLogger(__name__)

MIN_HOLE_RATIO = 1.5  # a frame that lasts this many times the median duration may precede a lost packet
MAX_CHECKED_HOLES = 8  # more holes in the timestamps suggest a variable frame rate, and take too long to check
FRAMES_CHECKED_PER_HOLE = 4
NEW_PASS_FRAMES = 48  # opening the file and verifying its index costs about as much as decoding this many frames
MIN_PLANNED_FRAMES = 1024
# Decoding a segment that is this short and ends this early is faster than scanning the whole file.
SHORT_SEGMENT_SHARE = Fraction(1, 100)
EARLY_END_SHARE = Fraction(1, 10)


class FrameMismatchError(MediaError):
    """The decoded frames do not match the frame times that `FrameLocator` has counted."""


class FrameLocator:
    """Counts the frames in a segment and decodes them by index. Raises MediaError if they cannot be counted.

    Attributes:
        times: The times of the file's frames. Frames before and after the segment may be missing.
        seconds: The start of each frame in `times`, as a float64 array.
        indices: The indices in `times` of the frames that lie in the segment.
        skips_uneven_frames: Whether frames that are missing at the start of `times` differ in duration.
    """

    def __init__(self, handle: SourceHandle, options: ReadOptions, segment: Segment) -> None:
        self._handle = handle
        self._options = options
        self._segment = segment
        self._is_sequential = False
        self.skips_uneven_frames = False
        self._count_frames()
        if self._has_packet_times and self._has_lost_frames():
            self._is_sequential = True
            self._count_frames()

    def measure_fps(self) -> Fraction:
        """Return the average frame rate of the file, even if its header is wrong."""
        track = self._track
        if isinstance(track, VideoFileTrack):
            get_exact_frame_times(track, trusts_packets=not self._is_sequential)  # corrects `track.fps`
        return track.fps

    def find_video_extent(self) -> tuple[Fraction, Fraction]:
        """Return the start and the end of the whole video, for an error. `times` may end with the segment."""
        times, track = self.times, self._track
        if isinstance(track, VideoFileTrack) and self._segment.ends_by(times.end):
            times = get_exact_frame_times(track).times
        return times.starts[0], times.end

    def fall_back_to_sequential(self, mismatch: FrameMismatchError) -> None:
        """Count the frames again by decoding them, and stop seeking. Raises `mismatch` if that was already done."""
        if self._is_sequential:
            raise mismatch
        expected = len(self.indices)
        self._is_sequential = True
        self._count_frames()
        if len(self.indices) != expected:
            self._handle.get().warnings.add(
                f"decoding yields {pluralize(len(self.indices), 'frame')} instead of {expected}, "
                "so num_frames and the indices of the frames have changed"
            )

    def decode(
        self, wanted: Sequence[int], on_sample: Callable[[Track, Any], object] | None = None
    ) -> Generator[Frame]:
        """Yield the frames with these ascending indices in `times`. Frames are matched by their presentation times.

        Raises:
            FrameMismatchError: A frame is missing, or was not counted.
            MediaError: Decoding has failed.
        """
        wants_all = len(wanted) == len(self.times.starts)
        # The predicate lets the decoder skip unwanted frames. None decodes all frames.
        predicate: FramePredicate | None = None
        if (self._has_packet_times or not isinstance(self._track, VideoFileTrack)) and not wants_all:
            predicate = self._create_predicate(wanted)
        elif wanted and self._options.damaged == "keep":  # "drop" and "fail" must see every frame of the segment
            predicate = FramesFrom(self.times.starts[wanted[0]])
        with closing(self._iter_samples(predicate, on_sample)) as samples:
            numbered = self._number_frames(samples)
            covered = range(0)  # the indices that the current frame stands for
            for index in wanted:
                while index >= covered.stop:
                    try:
                        covered, frame = next(numbered)
                    except StopIteration:
                        break
                if index not in covered:
                    raise self._explain_mismatch(self.times.starts[index])
                yield frame
            if wants_all and self._segment.end is None:
                next(numbered, None)  # read to the end, where the decoder checks for truncation and a wrong header

    def decode_from(
        self, first: int, on_sample: Callable[[Track, Any], object] | None = None
    ) -> Generator[tuple[int, Frame]]:
        """Yield the index and the frame for each of the segment's frames from `first` on. Raises as `decode` does."""
        stop = self.indices.stop
        while first < stop:
            # Planning a pass takes time for each of its frames, so end it at a keyframe in the foreseeable future.
            later = range(first + MIN_PLANNED_FRAMES, stop) if self._can_skip_frames else ()
            planned = range(first, next(filter(self.times.is_keyframe, later), stop))
            with closing(self.decode(planned, on_sample)) as frames:
                yield from zip(planned, frames, strict=True)
            first = planned.stop

    def is_near(self, earlier: int, later: int) -> bool:
        """Return whether decoding on from one frame to a later frame is cheaper than a new pass."""
        if getattr(self._track, "has_random_access", False):  # see `Stills`
            return False
        if not self._can_skip_frames:
            return True
        return not any(map(self.times.is_keyframe, range(later, earlier + NEW_PASS_FRAMES, -1)))

    @property
    def _can_skip_frames(self) -> bool:
        track = self._track
        if not isinstance(track, VideoFileTrack) or not self._has_packet_times or self._options.damaged != "keep":
            return False
        return track.can_start_at_keyframes and get_skipping_index(track) is not None

    @property
    def _track(self) -> FrameTrack:
        return self._handle.get().frame_track(self._options)

    @property
    def _has_packet_times(self) -> bool:
        return self.times.keyframes is not None  # only the packet index provides keyframes

    @property
    def _counts_regular_packets(self) -> bool:
        track = self._track
        return self._has_packet_times and isinstance(track, VideoFileTrack) and get_regular_index(track) is not None

    def _count_frames(self) -> None:
        times, error = self._read_frame_times()
        if error is not None and not self._segment.ends_by(times.end):
            raise copy.copy(error)  # a traceback on a cached error would keep the track alive
        self.times = times
        self.seconds = times.edges[:-1]
        self.indices = self._find_indices(times)

    def _find_indices(self, times: FrameTimes) -> range:
        count = len(times.starts)
        indices = FrameRange(self._segment, self._track.fps).indices(count, times.start_of)
        if count and not indices and times.start_of(count - 1) <= self._segment.start < times.start_of(count):
            return range(count - 1, count)  # the segment starts during the video's last frame
        return indices

    def _read_frame_times(self) -> ReadableFrames:
        source, track = self._handle.get(), self._track
        if not isinstance(track, VideoFileTrack):
            return ReadableFrames(source.read_frame_times(self._options))
        if self._is_sequential:  # use the same pass as `decode`, because its handling of damage can change the count
            with closing(self._iter_samples()) as samples:
                return collect_frame_times(samples, self._segment.end)
        uses_index = _is_worth_indexing(track, source.segment)
        if source.segment == self._segment and (not uses_index or get_regular_index(track) is None):
            with closing(decode_from_seek_point(track, self._segment.start)) as samples:
                readable = collect_frame_times(samples, self._segment.end)
            # Without any frame in the segment, count from the start, so that the error can name the video's extent.
            if self._find_indices(readable.times):
                self.skips_uneven_frames = has_uneven_packets_before(track, self._segment.start)
                return readable
        # Use the end of the source's segment, which contains this segment, so that all locators share a cached result.
        until = None if source.segment is None else source.segment.end
        return get_exact_frame_times(track, until, trusts_packets=uses_index)

    def _has_lost_frames(self) -> bool:
        """Return whether frames that the packet index lists fail to decode.

        Only frames after timestamp gaps are tried and, with `salvage`, the segment's first and last frame.
        """
        suspects = self._list_frames_after_holes()
        if self._options.salvage and self.indices:
            suspects = sorted({self.indices[0], *suspects, self.indices[-1]})
        try:
            for _ in self.decode(suspects):
                pass
        except FrameMismatchError:
            return True
        except MediaError as error:
            log.debug("Other frames may still be readable: %s", error)
        return False

    def _list_frames_after_holes(self) -> list[int]:
        """Return the indices of the segment's first few frames after each hole in the timestamps.

        A hole is an unusually long interval between two frames, where a packet may have been lost.
        """
        durations = np.diff(self.seconds)
        if not self.indices or not len(durations):
            return []
        # Decoding starts at the keyframe before the segment, so holes from there on can affect the segment.
        keyframe = self.indices.start
        while keyframe > 0 and not self.times.is_keyframe(keyframe):
            keyframe -= 1
        after_holes = np.flatnonzero(durations > MIN_HOLE_RATIO * np.median(durations)) + 1
        after_holes = after_holes[(keyframe < after_holes) & (after_holes < self.indices.stop)]
        if len(after_holes) > MAX_CHECKED_HOLES:  # probably a variable frame rate, and too slow to check
            return []
        suspects: set[int] = set()
        for index in after_holes.tolist():
            first = max(index, self.indices.start)
            suspects.update(range(first, min(first + FRAMES_CHECKED_PER_HOLE, self.indices.stop)))
        return sorted(suspects)

    def _create_predicate(self, wanted: Sequence[int]) -> FramePredicate:
        get_start = lru_cache(self.times.starts.__getitem__)

        def is_wanted(start: Fraction, end: Fraction) -> bool:
            position = bisect_left(wanted, start, key=get_start)
            return position < len(wanted) and get_start(wanted[position]) < end

        return IndexPredicate(is_wanted, wanted)

    def _iter_samples(
        self, wants: FramePredicate | None = None, on_sample: Callable[[Track, Any], object] | None = None
    ) -> Generator[Frame | MediaError]:
        """Decode the track, and call `on_sample` for each frame. The decoder may skip frames that `wants` rejects."""
        # `in_step=True` turns off seeking.
        samples = self._handle.get().samples([self._track], wants, in_step=self._is_sequential)
        try:
            for track, sample in samples:
                assert isinstance(sample, Frame | MediaError)
                if on_sample is not None and isinstance(sample, Frame):
                    on_sample(track, sample)
                yield sample
        finally:
            if isinstance(samples, Generator):  # end the pass now, even if a traceback keeps it alive
                samples.close()

    def _number_frames(self, frames: Iterator[Frame | MediaError]) -> Iterator[tuple[range, Frame]]:
        """Yield each frame with its range of frame indices, which is longer than 1 if it replaces later frames.

        A frame's index is found by its start time in `self.times`. A frame at an unexpected time raises an error.
        """
        times = self.times
        index = 0
        may_skip = True  # a pass may begin with a seek
        for frame in frames:
            if isinstance(frame, MediaError):
                raise frame
            if may_skip and times.start_of(index) != frame.seconds:
                index = bisect_left(times.starts, frame.seconds, lo=index)
            if index == len(times.starts) or times.starts[index] != frame.seconds:
                raise self._explain_mismatch(frame.seconds)
            if frame.loss is not None and self._counts_regular_packets:  # such a file's lost frames have no index
                raise self._explain_mismatch(frame.end_seconds)
            stop = index + 1
            if self._options.damaged == "drop" or frame.loss is not None:  # it also replaces the frames after it
                stop = bisect_left(times.starts, frame.end_seconds, lo=stop)
            yield range(index, stop), frame
            index = stop
            may_skip = frame.size is None  # a frame without a size is a placeholder for frames that were skipped

    def _explain_mismatch(self, seconds: Fraction) -> FrameMismatchError:
        return FrameMismatchError(
            f"{self._handle.get().location}: the decoded frames do not match the packets at {format_seconds(seconds)}",
            hints=["is the file damaged?"],
        )


def _is_worth_indexing(track: VideoFileTrack, segment: Segment | None) -> bool:
    """Return False if all of a long file other than MP4 or Matroska would be read for a few seconds near its start."""
    if track.container.format in SEEKABLE_FORMATS or track.is_proven_regular:
        return True
    if segment is None or not track.end_seconds:
        return True
    start, end = track.start_seconds, track.end_seconds
    is_short = segment.coverage(start, end) < SHORT_SEGMENT_SHARE
    ends_early = segment.ends_by(start + EARLY_END_SHARE * (end - start))
    return not (is_short and ends_early)
