"""Detects a variable frame rate, at which every Nth frame is no fixed rate.

jitter      |  |  | |   |  |  |  |  |  |      each second has about the same number of frames
late end    |  |  |  |  |  |  |        |      a stream copy has cut off the last B-frames
variable    ||||||||||               |   |
"""

import logging
import struct
from collections.abc import Callable
from contextlib import suppress
from fractions import Fraction
from itertools import pairwise
from weakref import WeakKeyDictionary

import numpy as np
import numpy.typing as npt

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..containers.container import MP4, get_time_base
from ..formats.stills import ImageFolder
from ..parsers.container_elements import find_boxes, find_mp4_track
from ..source import FrameTrack, Track
from ..timeline.timestamps import FrameTimes, GapFinder
from .video_track import VideoFileTrack

log = logging.getLogger(__name__)

# By how much a second's worth of frames may last longer or shorter. A phone's jitter stays below it.
MAX_DEVIATION = 1 / 8
TOLERATED_FRAMES = 1.25  # one dropped frame with some jitter, which at a low rate exceeds MAX_DEVIATION
LONG_RUN_FRAMES = 16  # at a low rate, it takes this many frames to tell a change of rate from a dropped frame
LATE_RATIO = 1.5  # a frame is late if the interval before it is this much longer than the median
MAX_LATE_FRAMES = 4  # at each end; a stream copy that ends within a pyramid of 16 B-frames leaves this many
MAX_LATE_SECONDS = 1  # by which these frames may be late in all; in a long video, by MAX_DEVIATION of its duration

_verdicts: WeakKeyDictionary[Track, bool] = WeakKeyDictionary()


def has_variable_rate(track: FrameTrack, read_frame_times: Callable[[], FrameTimes]) -> bool:
    """Return whether the rate varies, apart from lost frames. The first call may scan the file, except for an MP4."""
    if track not in _verdicts:
        _verdicts[track] = False
        if not _is_known_to_be_constant(track):
            with log_and_ignore(MediaError, log, "Cannot read the frame times"):  # decoding reports the error
                times = read_frame_times()
                _verdicts[track] = is_variable(_measure_intervals(track, times), track.fps)
    return _verdicts[track]


def is_known_variable(track: Track) -> bool:
    """Return True if `has_variable_rate` has found so."""
    return _verdicts.get(track, False)


def _is_known_to_be_constant(track: FrameTrack) -> bool:
    if not isinstance(track, VideoFileTrack):
        return track.has_constant_rate or isinstance(track, ImageFolder)  # missing images are lost frames
    entries = track.stream.index_entries
    if track.container.format != MP4 or len(entries) < max(1, track.stream.frames) or not track.stream.frames:
        return False
    ticks = np.array([entry.timestamp for entry in entries]) + _read_composition_offsets(track, len(entries))
    ticks = np.sort(ticks[[not entry.is_discard for entry in entries]])
    return not is_variable(np.diff(ticks) * float(get_time_base(track.stream)), track.fps)


def _read_composition_offsets(track: VideoFileTrack, num_frames: int) -> npt.NDArray[np.int64]:
    """Return how much later than its entry in an MP4's index each frame is shown. That may hide a final pause."""
    with track.container.open_binary() as file, suppress(StopIteration, ValueError, struct.error):
        box = find_mp4_track(file, track.stream.id)
        if box is not None:
            table = next(find_boxes(file, b"mdia", b"minf", b"stbl", b"ctts", within=box))
            file.seek(table.start + 8)  # after the version, the flags and the number of runs
            runs = file.read(max(0, min(table.end - table.start - 8, 8 * num_frames)))
            counts, offsets = np.frombuffer(runs, ">i4").reshape(-1, 2).astype(np.int64).T
            if counts.sum() == num_frames:
                return np.repeat(offsets, counts)
    return np.zeros(num_frames, np.int64)


def _measure_intervals(track: FrameTrack, times: FrameTimes) -> npt.NDArray[np.float64]:
    """Return the seconds between consecutive frames, except across lost frames and gaps in the recording."""
    starts = times.edges[:-1]
    is_intact = np.ones(max(0, len(starts) - 1), bool)
    if isinstance(track, VideoFileTrack):
        holes = [(lost.start, lost.end) for lost in track.container.warnings.list_lost_ranges(track.kind)]
        if track.has_gap is not None:
            ranges = times.continuous_ranges(GapFinder(track.fps, track.has_gap))
            holes += [(before[1], after[0]) for before, after in pairwise(ranges)]
        for start, end in holes:
            middle = float(start + end) / 2
            is_intact &= (starts[1:] <= middle) | (starts[:-1] > middle)
    return np.diff(starts)[is_intact]


def is_variable(intervals: npt.NDArray[np.float64], fps: Fraction) -> bool:
    """Return whether any second's worth of frames lasts unlike the others, or unlike the average rate implies."""
    inner = _drop_late_ends(intervals)
    rate = float(fps)
    if len(inner) < len(intervals):  # the late frames may have lowered the average
        intervals = inner
        rate = 1 / inner.mean()
    per_second = max(1, round(rate))
    ends = np.concatenate([[0], np.cumsum(intervals)]) * rate  # in frames of average duration
    for run_frames in {per_second, max(per_second, LONG_RUN_FRAMES)}:
        count = min(run_frames, len(intervals))
        if not count:
            return False
        deviations = np.abs(ends[count:] - ends[:-count] - count)
        if deviations.max() > max(MAX_DEVIATION * count, TOLERATED_FRAMES):
            return True
    return False


def _drop_late_ends(intervals: npt.NDArray[np.float64]) -> npt.NDArray[np.float64]:
    """Return the intervals without a few long ones at the start and at the end, unless these amount to a pause."""
    usual = np.median(intervals) if len(intervals) else 0
    if not usual:
        return intervals
    is_regular = intervals < LATE_RATIO * usual
    late_at_start = int(is_regular.argmax())
    late_at_end = int(is_regular[::-1].argmax())
    inner = intervals[late_at_start : len(intervals) - late_at_end]
    delay = intervals.sum() - inner.sum() - (late_at_start + late_at_end) * usual
    is_pause = delay > max(MAX_LATE_SECONDS, MAX_DEVIATION * intervals.sum())
    if is_pause or max(late_at_start, late_at_end) > MAX_LATE_FRAMES or not inner.any():
        return intervals
    return inner
