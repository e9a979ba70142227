"""Proves from its packets that a video in a container without a reliable index, such as MPEG-TS or AVI, is regular.

In a regular video, each packet yields one frame at a known time, so frames can be counted and skipped as in MP4:

    regular      K . . . K . . . K . . .       K: keyframe
    regular      K . . . K . . .   K . . .     no frame depends on what is missing before a keyframe
    irregular    K . . . K .   . K . . .       a pause or a lost packet, which only decoding can tell apart
    irregular    K . . . K . ! . K . . .       the demuxer has flagged a packet, or has skipped bytes

An irregular video is decoded in order, which also reports its damage.
"""

import logging
from dataclasses import replace
from itertools import islice
from weakref import WeakKeyDictionary

import numpy as np

from ..._utils.logs import log_and_ignore
from ..containers.container import get_time_base
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..containers.file_track import BROADCAST_FORMATS, END_ROUNDING_SECONDS, decode_track
from ..source import Frame
from ..timeline.timestamps import FRAME_COUNT_TOLERANCE, LONG_HOLD_SECONDS, FrameTimes
from ..video.decoding_times import FORMATS_WITHOUT_PTS
from ..video.video_track import VideoFileTrack, starts_with_progressive_frame
from .packet_index import MAX_PLACEHOLDER_BYTES, MPEG_CODECS, SCANNABLE_FORMATS, PacketIndex, scan_packets
from .seek import HIDDEN_FRAME_CODECS, SEEKABLE_CODECS

log = logging.getLogger(__name__)

FORMATS = SCANNABLE_FORMATS | {"asf", "dv", "mpeg", "nut", "ogg", "yuv4mpegpipe"}
# Like those of intra-only codecs, these decoders can start at any keyframe, once they have seen the first.
LEGACY_CODECS = {"flv1", "h263", "msmpeg4v2", "msmpeg4v3", "theora", "wmv1", "wmv2"}
CODECS = (SEEKABLE_CODECS - HIDDEN_FRAME_CODECS) | LEGACY_CODECS
MAX_PADDED_PLACEHOLDER_BYTES = 19  # FFmpeg's limit for the placeholder after packed B-frames
# Intervals between frames, relative to the median. Rounding and 3:2 pulldown stay within these limits, whereas a packet
# with one field gives 0.5, and a missing packet gives 2.
MIN_STEP_RATIO = 0.6
MAX_STEP_RATIO = 1.6
CHECKED_FIRST_FRAMES = 4  # a keyframe, and the B-frames that are displayed before it

_indexes: WeakKeyDictionary[VideoFileTrack, PacketIndex | None] = WeakKeyDictionary()


def get_regular_index(track: VideoFileTrack) -> PacketIndex | None:
    """Return the packet index of a regular video, or else None. The first call for a track scans the file."""
    if track not in _indexes:
        _indexes[track] = _build_regular_index(track) if _may_be_regular(track) else None
        track.is_proven_regular = _indexes[track] is not None
    return _indexes[track]


def predict_frame_times(track: VideoFileTrack) -> FrameTimes | None:
    """Predict the frame times of an AVI, FLV, MPEG-TS or MXF file from its packets, also at a variable frame rate.

    Returns None for other formats, and if any packet may not yield exactly one frame at its timestamp.
    """
    if track.container.format not in SCANNABLE_FORMATS or track.codec in HIDDEN_FRAME_CODECS:
        return None
    packets = _scan_complete_gops(track)
    if packets is None or not packets.starts_with_keyframe or _may_lack_pts(track, packets):
        return None
    return packets.frame_times(track)


def has_independent_keyframes(track: VideoFileTrack) -> bool:
    """Return whether the track's codec allows decoding from any keyframe on."""
    context = track.stream.codec_context
    if not track.can_start_at_keyframes or track.fields is not None:
        return False
    if context.format is None or context.format.has_palette:  # any packet may change a palette
        return False
    return track.codec in CODECS or bool(context.codec.intra_only)


def _may_be_regular(track: VideoFileTrack) -> bool:
    container, stream = track.container, track.stream
    if container.format not in FORMATS or not container.is_cheap_to_scan or not has_independent_keyframes(track):
        return False
    # Interlaced MJPEG may have one field per packet. In MPEG-4, interlaced B-frames depend on their decoder thread.
    if track.codec == "mjpeg" or _may_have_packed_frames(track):
        return starts_with_progressive_frame(container, stream)
    return True


def _may_have_packed_frames(track: VideoFileTrack) -> bool:
    return track.codec == "mpeg4" and bool(track.stream.codec_context.has_b_frames)


def _build_regular_index(track: VideoFileTrack) -> PacketIndex | None:
    packets = _scan_complete_gops(track)
    if packets is None or packets.has_skipped_bytes or packets.has_unread_end or packets.has_dependent_keyframes:
        return None
    if _may_have_packed_frames(track) and packets.smallest_packet_bytes <= MAX_PADDED_PLACEHOLDER_BYTES:
        return None
    if track.container.format == "avi" and len(packets.pts) != track.frame_count():
        return None
    if not _has_real_times(track, packets) or not _has_even_steps(track, packets):
        return None
    # A later correction of the frame rate must not move the end.
    packets = replace(packets, last_duration=packets.last_duration or 1 / track.fps)
    return packets if packets.starts_with_keyframe else _confirm_first_frames(track, packets)


def _scan_complete_gops(track: VideoFileTrack) -> PacketIndex | None:
    """Return the index if the packets form well-ordered GOPs up to the declared end, and each can hold a frame."""
    packets = None
    with log_and_ignore(FFMPEG_ERRORS, log, "Decoding to find the frame times"):
        packets = scan_packets(track)
    if packets is None or not packets.can_skip_gops or packets.smallest_packet_bytes <= MAX_PLACEHOLDER_BYTES:
        return None
    if track.end_seconds is not None and packets.file_end + END_ROUNDING_SECONDS >= track.end_seconds:
        return packets
    return packets if packets.reaches_end(track) and not track.lacks_bytes() else None  # which may read every header


def _has_real_times(track: VideoFileTrack, packets: PacketIndex) -> bool:
    """Return whether a full decode would give the frames the times of the index. See `DecodingTimes`."""
    if packets.frame_times(track).starts[0] < 0:  # `PresentationClock` would move it to 0 s
        return False
    if track.timing.decoding_times.uses_dts:
        return bool(np.all(np.diff(packets.pts) > 0))
    if _may_lack_pts(track, packets):
        return False
    if track.container.format not in FORMATS_WITHOUT_PTS:
        return True
    if track.stream.codec_context.has_b_frames:  # each frame is displayed when the next packet is decoded
        return np.array_equal(np.sort(packets.pts)[:-1], packets.dts[1:])
    return packets.pts == packets.dts


def _may_lack_pts(track: VideoFileTrack, packets: PacketIndex) -> bool:
    """Return whether FFmpeg may have derived the PTS from the DTS, because the file stores no PTS.

    Derived PTS increase in decoding order. So do real PTS, if the codec allows B-frames but the video has none. Real
    PTS are recognized because they are later than the DTS by exactly the decoder's reordering delay.
    """
    if not packets.are_pts_in_decoding_order:
        return False
    delay = track.stream.codec_context.reorder_depth  # in frames
    # A delay of one frame proves nothing, because FFmpeg uses the same delay for derived PTS. MPEG-1 and MPEG-2 are
    # exceptions, for which FFmpeg reads the real frame order from the bitstream.
    may_be_assumed = delay == 1 and track.codec not in MPEG_CODECS
    # With real PTS, the first PTS equals the DTS of packet number `delay`. Slicing avoids an IndexError if the video
    # has fewer packets.
    return may_be_assumed or packets.pts[:1] != packets.dts[delay : delay + 1]


def _has_even_steps(track: VideoFileTrack, packets: PacketIndex) -> bool:
    """Return whether the frames are evenly spaced, except for short pauses that cannot affect any other frame."""
    order = np.asarray(packets.display_order)
    ticks = np.asarray(packets.dts if track.timing.decoding_times.uses_dts else packets.pts)[order]
    steps = np.diff(ticks)
    if not len(steps) or steps.max() >= LONG_HOLD_SECONDS // get_time_base(track.stream):
        return False
    ratios = steps / np.median(steps)
    if ratios.min() < MIN_STEP_RATIO:
        return False
    is_hole = ratios > MAX_STEP_RATIO
    is_hole &= ~np.isin(order[1:], packets.keyframes)
    if track.container.format in BROADCAST_FORMATS:  # a recording may stop before the B-frames of its last frames
        is_hole &= ticks[1:] <= packets.dts[-1]
    if track.container.format == "avi" and not track.stream.codec_context.has_b_frames:
        # Muxers repeat a frame or two, with empty chunks, to keep the audio in sync.
        return bool(np.sum(ratios[is_hole] - 1) <= FRAME_COUNT_TOLERANCE)
    return not is_hole.any()


def _confirm_first_frames(track: VideoFileTrack, packets: PacketIndex) -> PacketIndex | None:
    """Decode the start of a video that begins within a GOP or with an open GOP, and return the index that fits it.

    Only decoding shows whether the frames before the first keyframe can be displayed. It also warns about them.
    """
    with track.reopen() as reopened:
        first = list(islice(decode_track(reopened), CHECKED_FIRST_FRAMES))
    starts = [sample.seconds for sample in first if isinstance(sample, Frame) and not sample.is_damaged]
    from_keyframe = packets.display_order[packets.display_order.index(packets.keyframes[0]) :]
    for candidate in (packets, replace(packets, display_order=from_keyframe)):
        if len(starts) == CHECKED_FIRST_FRAMES and starts == candidate.frame_times(track).starts[:CHECKED_FIRST_FRAMES]:
            return candidate
    return None
