"""Finds the presentation times of all frames of a file: from its packets if they prove them, or else by decoding."""

import copy
from collections.abc import Iterable
from fractions import Fraction
from typing import NamedTuple
from weakref import WeakKeyDictionary

from ...errors import MediaError
from ..containers.file_track import decode_track
from ..containers.scan_cache import cached_scan
from ..source import Frame
from ..timeline.timestamps import FrameTimes
from ..video.video_track import VideoFileTrack
from .packet_index import MAX_PLACEHOLDER_BYTES, PacketIndex, get_packet_index
from .regular_packets import get_regular_index
from .seek import HIDDEN_FRAME_CODECS, SEEKABLE_FORMATS

# Caches the results of `decode_frame_times`, by track and by the argument `until`.
_decoded_times: WeakKeyDictionary[VideoFileTrack, dict[Fraction | None, ReadableFrames]] = WeakKeyDictionary()


class ReadableFrames(NamedTuple):
    """The times of a video's frames, up to the error that ends decoding, if there is one."""

    times: FrameTimes
    error: MediaError | None = None


def read_frame_times(track: VideoFileTrack) -> FrameTimes:
    """Return the real presentation times from the packet index, or else by decoding, which may raise MediaError.

    The header cannot be trusted: a browser's WebM declares neither duration nor rate, an edit list hides frames, and
    concatenated transport streams continue past the end that FFmpeg finds.
    """
    packets = get_index_of_frames(track)
    if packets is not None:
        packets.check_header(track)
        return packets.frame_times(track)
    times, error = decode_frame_times(track)
    if error is not None:
        raise error
    return times


def get_exact_frame_times(
    track: VideoFileTrack, until: Fraction | None = None, *, trusts_packets: bool = True
) -> ReadableFrames:
    """Return the frames' presentation times, and the error that ended decoding early, if any.

    The times come from the packets if each packet is sure to yield a frame. Otherwise, the video is decoded, and the
    result is cached.

    Args:
        until: Frames after this time are not needed, and may be missing from the result.
        trusts_packets: If False, the times always come from decoding.
    """
    packets = get_index_of_frames(track) if trusts_packets else None
    if packets is not None and _has_frame_per_packet(track, packets):
        if until is None:
            packets.check_header(track)
        return ReadableFrames(packets.frame_times(track))
    cached = _decoded_times.setdefault(track, {})
    if until not in cached:
        times, error = decode_frame_times(track, until)
        cached[until] = ReadableFrames(times, copy.copy(error))  # without the traceback, which refers to the track
    return cached[until]


def get_index_of_frames(track: VideoFileTrack) -> PacketIndex | None:
    """Return the index that numbers the frames of a video in any container, or None if only decoding can do so."""
    if track.container.format not in SEEKABLE_FORMATS:
        return get_regular_index(track)
    return None if track.codec in HIDDEN_FRAME_CODECS else get_packet_index(track)


def _has_frame_per_packet(track: VideoFileTrack, packets: PacketIndex) -> bool:
    """Packets before the first keyframe may yield no frames, and only decoding reports that a file is truncated."""
    if track.container.format not in SEEKABLE_FORMATS:  # `get_regular_index` has proven it
        return True
    # A placeholder is a tiny packet without a frame of its own, as after Xvid's packed B-frames.
    has_placeholders = track.codec == "mpeg4" and packets.smallest_packet_bytes <= MAX_PLACEHOLDER_BYTES
    return packets.starts_with_keyframe and packets.reaches_end(track) and not has_placeholders


def decode_frame_times(track: VideoFileTrack, until: Fraction | None = None) -> ReadableFrames:
    """Find the frame times by decoding. Without `until`, this also checks the header, and corrects `track.fps`."""
    if until is None:
        readable, track.fps = _decode_all_frame_times(track, original=track)
        return ReadableFrames(readable.times, copy.copy(readable.error))  # raising the cached error would change it
    with track.reopen() as reopened:
        return collect_frame_times(decode_track(reopened), until)


@cached_scan(max_hours=4)  # an hour of video takes about 12 MB
def _decode_all_frame_times(track: VideoFileTrack, *, original: VideoFileTrack) -> tuple[ReadableFrames, Fraction]:
    """Return the times of all frames, and the corrected frame rate. `track` is a reopened copy of `original`."""
    original.keep_frames_from(track)
    times, error = collect_frame_times(decode_track(track), None)
    return ReadableFrames(times, copy.copy(error)), track.fps


def collect_frame_times(samples: Iterable[Frame | MediaError], until: Fraction | None) -> ReadableFrames:
    """Collect the times of decoded frames. Stop at an error, or after the first frame at or beyond `until` seconds."""
    starts: list[Fraction] = []
    end = Fraction(0)
    for sample in samples:
        if isinstance(sample, MediaError):
            return ReadableFrames(FrameTimes(starts, end), sample)
        starts.append(sample.seconds)
        end = sample.end_seconds
        if until is not None and sample.seconds >= until:
            break
    return ReadableFrames(FrameTimes(starts, end))
