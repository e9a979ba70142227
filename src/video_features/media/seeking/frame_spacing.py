"""Reads the spacing of frames from an MP4's index. `has_constant_rate` compares average rates, and misses gaps."""

from fractions import Fraction
from itertools import pairwise

from ..containers.container import MP4, get_time_base
from ..source import FrameTrack
from ..video.video_track import VideoFileTrack


def has_even_frames(track: FrameTrack) -> bool:
    """Return whether the index of an MP4 file shows that frame k starts exactly k / fps after the first frame."""
    if not isinstance(track, VideoFileTrack) or track.container.format != MP4 or not track.has_constant_rate:
        return False
    ticks = [entry.timestamp for entry in track.stream.index_entries if not entry.is_discard]
    # These are decoding times. With B-frames, a gap among the last frames shows only in the track's end.
    if len(ticks) != track.frame_count() or track.end_seconds != track.start_seconds + len(ticks) / track.fps:
        return False
    intervals = {later - earlier for earlier, later in pairwise(ticks)}
    return all(interval * get_time_base(track.stream) == 1 / track.fps for interval in intervals)


def estimate_frame_start(track: FrameTrack, index: int) -> Fraction:
    """Return the start of a frame in seconds, without a scan, for a track with `has_constant_rate`."""
    if isinstance(track, VideoFileTrack) and track.container.format == MP4 and track.fps != track.stream.guessed_rate:
        entries = track.stream.index_entries
        if index < len(entries) == track.frame_count():
            return track.start_seconds + (entries[index].timestamp - entries[0].timestamp) * get_time_base(track.stream)
    return track.start_seconds + index / track.fps
