"""Finds a video's keyframes without decoding it. A keyframe is a packet that `ffprobe -show_packets` flags with K."""

import logging
from collections.abc import Callable
from contextlib import suppress
from fractions import Fraction

from ..._utils.log_once import log_once
from ..._utils.logs import log_and_ignore
from ...errors import MediaError, pluralize
from ...messages import Message
from ..containers.container import MP4, get_time_base, iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..source import FrameTrack
from ..timeline.segments import Segment, format_seconds
from ..timeline.timestamps import FrameTimes
from ..video.video_track import VideoFileTrack
from .packet_index import SCANNABLE_FORMATS, PacketIndex, get_packet_index, was_indexed
from .seek import HIDDEN_FRAME_CODECS, SEEKABLE_CODECS, SEEKABLE_FORMATS

log = logging.getLogger(__name__)


def can_decode_only_keyframes(track: VideoFileTrack) -> bool:
    """Return whether the track's location, format and codec allow skipping to keyframes. No packets are checked."""
    return _find_unsupported_kind(track) is None


def report_erased_keyframes(track: VideoFileTrack, packets: PacketIndex, segment: Segment) -> None:
    """Warn if an MP4's index lists keyframes whose bytes are zeros. FFmpeg does not flag them, so none is decoded."""
    entries = track.stream.index_entries
    if track.container.format != MP4 or len(entries) != len(packets.pts):
        return
    flagged = set(packets.keyframes)
    unflagged = [index for index, entry in enumerate(entries) if entry.is_keyframe and index not in flagged]
    if not unflagged:
        return
    erased = []
    with track.container.open_binary() as file:
        for index in unflagged:
            seconds = track.container.to_seconds(track.stream, packets.pts[index])
            file.seek(entries[index].pos)
            if segment.start <= seconds and not segment.ends_by(seconds) and not any(file.read(8)):
                erased.append(seconds)
    if erased:
        count = pluralize(len(erased), "keyframe")
        track.warn_about_loss(f"damage has erased {count} of the video, the first at {format_seconds(erased[0])}")


def report_full_decode(track: VideoFileTrack) -> None:
    """Report why all frames are decoded although only keyframes were requested.

    A general reason, such as the codec, is logged only once. Unreliable timestamps cause a warning for each file.
    """
    if track.is_picture:  # a still image has no frames to skip
        return
    general_reason = _find_unsupported_kind(track) or _find_need_for_every_frame(track)
    if general_reason is not None:
        log_once(Message("{keyframes}: all frames are decoded {}", general_reason))
    elif was_indexed(track) and get_keyframe_times(track) is None:
        track.container.warnings.add(
            Message(
                "{keyframes}: all frames are decoded, as the file's packets or timestamps are too unreliable to skip "
                "any"
            )
        )


def _find_unsupported_kind(track: VideoFileTrack) -> str | None:
    """Return why the track cannot skip to keyframes, as the end of a log message, or None if it can."""
    if not track.container.is_cheap_to_scan:
        return "for videos that are not local files"
    if track.container.format not in SEEKABLE_FORMATS | SCANNABLE_FORMATS:
        return f"for videos in the container format {track.container.format}"
    if track.codec not in SEEKABLE_CODECS - HIDDEN_FRAME_CODECS:
        return f"for videos in the codec {track.codec}"
    return None if track.fields is None else "for field-coded H.264"


def _find_need_for_every_frame(track: VideoFileTrack) -> str | None:
    """Return which option makes the decoder read every frame, as the end of a log message, or None."""
    if track.needs_every_frame:
        return Message("with {deinterlace}") if track.can_start_at_keyframes else "for WebM with an alpha channel"
    return None if track.options.damaged == "keep" else Message("with {damaged}", damaged=track.options.damaged)


def get_keyframe_times(track: FrameTrack) -> FrameTimes | None:
    """Return the exact frame times and keyframes from the packet index, or None if the index is unreliable."""
    if isinstance(track, VideoFileTrack) and can_decode_only_keyframes(track):
        with suppress(MediaError):  # decoding fails too, and reports the error
            packets = get_packet_index(track)
            if packets is not None and packets.can_skip_gops:
                return packets.frame_times(track)
    return None


def estimate_keyframe_times(track: FrameTrack, read_frame_times: Callable[[], FrameTimes] | None) -> FrameTimes:
    """Return frame times and keyframes for a dry run, assuming that a file's packets have a constant rate."""
    if not isinstance(track, VideoFileTrack):
        assert read_frame_times is not None
        return read_frame_times()  # the source consists of images, which all count as keyframes
    count = track.frame_count()
    start, end = track.start_seconds, track.end_seconds
    step = 1 / track.fps
    if end and end > start:
        step = (end - start) / count
    keyframes = _scan_keyframes(track) if track.container.is_cheap_to_scan else _read_declared_keyframes(track, step)
    return FrameTimes([start + index * step for index in range(count)], start + count * step, keyframes)


def _scan_keyframes(track: VideoFileTrack) -> set[int]:
    """Return the frame indices of the keyframes, by reading all packets in a separate pass."""
    keyframes = set()
    with log_and_ignore(FFMPEG_ERRORS, log, "The scan of keyframes ended early"), track.reopen() as reopened:
        for index, packet in enumerate(iter_packets(reopened.container.handle, reopened.stream)):
            if packet.is_keyframe:
                keyframes.add(round(index / track.packets_per_frame))
    return keyframes


def _read_declared_keyframes(track: VideoFileTrack, step: Fraction) -> set[int]:
    """Return the frame indices of the keyframes in the container's index. Unlike a scan, this needs no download."""
    ticks = [entry.timestamp for entry in track.stream.index_entries if entry.is_keyframe]
    return {round((tick - ticks[0]) * get_time_base(track.stream) / step) for tick in ticks}
