"""Finds a video's keyframes without decoding it. A keyframe is a packet that `ffprobe -show_packets` flags with K."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from fractions import Fraction

from ...errors import MediaError
from ..container import FFMPEG_ERRORS, iter_packets
from ..source import FrameTrack
from ..timestamps import FrameTimes
from ..video.video_track import VideoFileTrack
from .packet_index import get_packet_index
from .seek import HIDDEN_FRAME_CODECS, SEEKABLE_CODECS, SEEKABLE_FORMATS

# Seeking is inexact in these formats, but their packets can be indexed, and then read without being decoded.
SCANNABLE_FORMATS = {"avi", "flv", "mpegts", "mxf"}


def can_decode_only_keyframes(track: VideoFileTrack) -> bool:
    """Return whether the track's location, format and codec allow it. Its packets may still prove unreliable."""
    is_known_format = track.container.format in SEEKABLE_FORMATS | SCANNABLE_FORMATS
    is_known_codec = track.codec in SEEKABLE_CODECS - HIDDEN_FRAME_CODECS
    return track.container.is_local and is_known_format and is_known_codec and track.time_scale == 1


def get_keyframe_times(track: FrameTrack) -> FrameTimes | None:
    """Return the exact frame times and keyframes from the packet index, or None if there is no reliable one."""
    if isinstance(track, VideoFileTrack) and can_decode_only_keyframes(track):
        with suppress(MediaError):  # decoding fails too, and reports the error
            if (packets := get_packet_index(track)) is not None and packets.can_skip_gops:
                return packets.frame_times(track)
    return None


def estimate_keyframe_times(track: FrameTrack, read_frame_times: Callable[[], FrameTimes] | None) -> FrameTimes:
    """Return frame times and keyframes for a dry run, assuming that a file's packets have a constant rate."""
    if not isinstance(track, VideoFileTrack):
        assert read_frame_times is not None
        return read_frame_times()  # of images, which are all keyframes
    count, start = track.frame_count(), track.start_seconds
    step = (track.end_seconds - start) / count if track.end_seconds and track.end_seconds > start else 1 / track.fps
    keyframes = _scan_keyframes(track) if track.container.is_local else _read_declared_keyframes(track, step)
    return FrameTimes([start + index * step for index in range(count)], start + count * step, keyframes)


def _scan_keyframes(track: VideoFileTrack) -> set[int]:
    keyframes, per_frame = set(), 1 if track.fields is None else track.fields.packets_per_frame
    with suppress(*FFMPEG_ERRORS), track.reopen() as reopened:
        for index, packet in enumerate(iter_packets(reopened.container.handle, reopened.stream)):
            if packet.is_keyframe:
                keyframes.add(round(index / per_frame))
    return keyframes


def _read_declared_keyframes(track: VideoFileTrack, step: Fraction) -> set[int]:
    """Return the keyframes in the container's own index, which spares a download."""
    ticks = [entry.timestamp for entry in track.stream.index_entries if entry.is_keyframe]
    return {round((tick - ticks[0]) * track.stream.time_base / step) for tick in ticks}
