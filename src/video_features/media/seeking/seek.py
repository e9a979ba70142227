"""Starts decoding in the middle of a file, and yields the same frames as a full decode.

The decoder needs a real keyframe and the right H.264 or HEVC parameter sets (SPS and PPS). Parameter sets apply until
they are replaced. In concatenated clips, new sets may be stored only once, with the first keyframe of each clip:

    packets      S K . . . K . . . S K . . . K . . .      K: keyframe, S: parameter sets
                                             ^ a decoder that starts here would use the sets in the file's header

The same holds for the version of x264 that encoded each clip, and for the tags in `lasting_tags`.
See `stream_start` for the state from the first keyframe.
"""

import logging
import math
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from fractions import Fraction
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..containers.container import MATROSKA, MP4, get_time_base, iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..containers.file_track import decode_track
from ..containers.scan_cache import cached_scan
from ..parsers.h264 import NalParser
from ..parsers.lasting_tags import LastingTagFinder
from ..source import Frame
from ..video.video_track import VideoFileTrack
from .stream_start import decode_first_keyframe

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream
    from av.video.stream import VideoStream

log = logging.getLogger(__name__)

FramesOrError = Generator[Frame | MediaError]  # an error is the last item

SEEKABLE_FORMATS = {MP4, MATROSKA}  # these have a keyframe index and preserve the encoder's timestamps
SEEKABLE_AUDIO_FORMATS = {*SEEKABLE_FORMATS, "wav", "flac"}
# Decoders of these codecs can start at any keyframe, once they have seen the first.
DELIVERY_CODECS = {"av1", "h264", "hevc", "mpeg1video", "mpeg2video", "mpeg4", "vp8", "vp9"}
SEEKABLE_CODECS = DELIVERY_CODECS | {"dnxhd", "ffv1", "mjpeg", "prores"}
HIDDEN_FRAME_CODECS = {"vp8"}  # a packet may hold a reference frame that is never displayed
CHECKED_PACKETS = 32  # how many packets are checked for plausible timestamps
# If decoding from a keyframe is inexact, seek this much earlier. Each further attempt goes back
# BACKOFF_FACTOR times as far.
FIRST_BACKOFF_SECONDS = Fraction(1, 10)
BACKOFF_FACTOR = 4
SCANNED_MJPEG_STEP = 25  # each frame is a keyframe, and a joined clip has more frames than this


class _StateChanges(NamedTuple):
    """What the keyframes of a file change in a decoder that has seen the header and the first keyframe."""

    parameter_sets: list[int]  # the PTS of the keyframes whose parameter sets differ from the header's
    tags: dict[bytes, int]  # for each new tag, the PTS of the first keyframe that has it


def decode_from(track: VideoFileTrack, seconds: Fraction) -> FramesOrError:
    """Yield frames, starting at or slightly before `seconds`. Yields nothing if the frames might be inexact.

    Reopens the file, starts at the nearest preceding keyframe, and tries earlier keyframes until decoding is exact.
    Also yields nothing if that keyframe is the start of the video, where seeking saves no work.
    """
    if not is_seekable(track):
        return
    target = seconds
    backoff = FIRST_BACKOFF_SECONDS
    while target > track.start_seconds:
        with track.reopen() as reopened:
            reopened.decodes_all_packets = False
            reopened.timing.corrects_times = False
            keyframe = _seek(reopened, target)
            # Seeking to the first keyframe saves nothing.
            if keyframe is not None and keyframe <= track.start_seconds:
                return
            if keyframe is not None and keyframe <= seconds:  # a container that seeks by DTS may land later
                frames = _decode_from_keyframe(reopened, keyframe, seconds)
                first = next(frames, None)
                if first is not None:
                    yield first
                    yield from frames
                    return
        target -= backoff
        backoff *= BACKOFF_FACTOR


def decode_after(track: VideoFileTrack, seconds: Fraction, *, may_seek: bool) -> FramesOrError:
    """Yield the frames that end after `seconds`, to take over from another pass. The track must be unread."""
    samples = _seek_or_decode(track, seconds) if may_seek else decode_track(track)
    for sample in samples:
        if isinstance(sample, MediaError):
            yield sample
        elif sample.end_seconds > seconds:
            yield _drop_yielded_part(sample, seconds)
        del sample  # free a large frame before the next one is decoded


def _seek_or_decode(track: VideoFileTrack, seconds: Fraction) -> FramesOrError:
    has_seeked = False
    if track.can_start_at_keyframes:
        for sample in decode_from(track, seconds):
            has_seeked = True
            yield sample
    if not has_seeked:
        yield from decode_track(track)


def _drop_yielded_part(frame: Frame, end: Fraction) -> Frame:
    """Shorten a frame that was already yielded up to `end`, before it turned out that the next frames are lost."""
    if frame.seconds >= end or frame.loss is None:
        return frame
    rest = frame.retimed(end, frame.end_seconds)
    rest.loss = frame.loss._replace(start=max(end, frame.loss.start))
    rest.precedes_error = frame.precedes_error
    return rest


def open_unread(track: VideoFileTrack, claim_container: Callable[[], bool]) -> AbstractContextManager[VideoFileTrack]:
    """Return a copy of a track at the start of its file, for a pass that seeks.

    Args:
        claim_container: Returns True if the track's own container is unread and may be used. That saves reopening
            the file, which reads its entire index and decodes a frame.
    """
    if claim_container():
        return nullcontext(track.copy_unread())
    return track.reopen()


def is_seekable(track: VideoFileTrack) -> bool:
    return track.container.format in SEEKABLE_FORMATS and track.codec in SEEKABLE_CODECS and track.time_scale == 1


def find_first_exact_frame(keyframe: Frame, later: Iterator[Any]) -> Frame | None:
    """Return the first frame after a seek that equals its counterpart in a full decode, or None if decoding ends.

    A deinterlaced frame depends on the frame before it, so a deinterlaced keyframe is inexact.
    """
    if not keyframe.is_deinterlaced:
        return keyframe
    following = next(later, None)
    return following if isinstance(following, Frame) else None


def are_pts_in_decoding_order(stream: VideoStream, pts: list[int]) -> bool:
    """Return whether the PTS are really DTS: they never decrease although the codec reorders frames (B-frames)."""
    return bool(stream.codec_context.has_b_frames) and pts == sorted(pts)


def can_start_at(track: VideoFileTrack, packets: Sequence[Packet[Stream]]) -> bool:
    """Return whether decoding from `packets`, the first packets after a seek, gives the same frames as a full decode.

    This resets the track's decoder, and the caller must seek again afterward.
    """
    # New codec parameters are delivered only once, so they would be lost when the caller seeks again.
    if any(packet.has_sidedata("new_extradata") for packet in packets):
        return False
    if not _is_keyframe(track, packets):
        return False
    return not _needs_earlier_parameter_sets(track, packets[0]) and not _follows_encoder_change(track, packets[0])


def _seek(track: VideoFileTrack, seconds: Fraction) -> Fraction | None:
    """Seek an unread track to the last keyframe before `seconds`. Returns its time, or None if that is unreliable."""
    with log_and_ignore((MediaError, *FFMPEG_ERRORS), log, "The first keyframe cannot be decoded"):
        decode_first_keyframe(track)
    handle, stream = track.container.handle, track.stream
    ticks = math.floor(seconds / get_time_base(stream)) + track.container.start_ticks(stream)
    try:
        handle.seek(ticks, stream=stream)
        packets = list(islice(iter_packets(handle, stream), CHECKED_PACKETS))
        # Check that decoding from here gives the same frames as a full decode. This consumes packets, so seek again.
        is_exact = bool(packets) and can_start_at(track, packets) and not _follows_other_tags(track, packets[0])
        handle.seek(ticks, stream=stream)
    except FFMPEG_ERRORS:
        return None
    if not is_exact or not packets[0].is_keyframe:
        return None
    pts: list[Any] = [packet.pts for packet in packets if packet.size]  # the final flush packet is empty and has no PTS
    if not pts or None in pts or are_pts_in_decoding_order(stream, pts):
        return None
    return track.container.to_seconds(stream, pts[0])


def _decode_from_keyframe(track: VideoFileTrack, keyframe: Fraction, seconds: Fraction) -> FramesOrError:
    """Decode from the keyframe that the track was seeked to, and yield the frames from `seconds` on.

    `keyframe` is the keyframe's time. Yields nothing if the frames' timestamps turn out to be unreliable.
    """
    samples: Iterator[Any] = decode_track(track)
    # Skip the leading frames of an open GOP: they are displayed before the keyframe, and may need earlier frames.
    first = next((sample for sample in samples if isinstance(sample, MediaError) or sample.seconds >= keyframe), None)
    if not isinstance(first, Frame) or first.seconds != keyframe:  # decoding did not start at the expected keyframe
        return
    first = find_first_exact_frame(first, samples)
    if first is None or first.seconds > seconds:
        return
    pending: list[Frame | MediaError] = [first]  # the frame that is displayed at `seconds`, and any error after it
    while _ends_before(pending[-1], seconds):
        following = next(samples, None)
        if following is None:
            break
        if isinstance(following, MediaError):
            pending.append(following)
        else:
            pending = [following]
    if not track.timing.clock.is_unreliable:
        yield from pending
        yield from samples


def _ends_before(sample: Frame | MediaError, seconds: Fraction) -> bool:
    return isinstance(sample, Frame) and sample.end_seconds <= seconds


def _is_keyframe(track: VideoFileTrack, packets: Sequence[Packet[Stream]]) -> bool:
    """Return whether the first packet decodes to a keyframe.

    The packet's own flag is not enough: in an MP4 file without a keyframe table, every packet has the flag.
    """
    for count in (1, 2):  # a frame takes two packets if each field is coded separately
        try:
            frames = [frame for packet in packets[:count] for frame in track.stream.decode(packet)]
            frames += track.stream.decode(None)
        except FFMPEG_ERRORS:
            return False
        finally:
            track.stream.codec_context.flush_buffers()
        if frames:
            return bool(frames[0].key_frame) and not frames[0].is_corrupt
    return False


def _needs_earlier_parameter_sets(track: VideoFileTrack, keyframe: Packet[Stream]) -> bool:
    """Return whether this keyframe depends on parameter sets that came only with an earlier keyframe."""
    parser = NalParser.from_stream(track.stream)
    if parser is None or parser.parameter_sets(keyframe) or not track.container.is_cheap_to_scan:
        return False
    return keyframe.pts is None or any(ticks < keyframe.pts for ticks in _find_state_changes(track).parameter_sets)


def _follows_other_tags(track: VideoFileTrack, keyframe: Packet[Stream]) -> bool:
    """Return whether an earlier keyframe, other than the first, has tags that a full decode may keep here."""
    finder = LastingTagFinder(track.stream)
    if not finder.is_needed or not track.container.is_cheap_to_scan or keyframe.pts is None:
        return False
    earlier = {tag for tag, ticks in _find_state_changes(track).tags.items() if ticks < keyframe.pts}
    return not earlier <= finder.find(keyframe)


def _follows_encoder_change(track: VideoFileTrack, keyframe: Packet[Stream]) -> bool:
    """Return whether an earlier keyframe, other than the first, has turned the workaround for x264 on or off."""
    parser = NalParser.from_stream(track.stream)
    if parser is None or not parser.is_444:
        return False
    names_its_encoder = parser.is_old_x264(keyframe) is not None
    if names_its_encoder or not track.container.is_cheap_to_scan:  # scanning a URL's keyframes would download them all
        return False
    return keyframe.pts is None or any(ticks < keyframe.pts for ticks in _find_encoder_changes(track))


@cached_scan(max_hours=1024)
def _find_encoder_changes(track: VideoFileTrack) -> list[int]:
    """Return the PTS of the keyframes whose version of x264 needs other decoding than the first keyframe's."""
    parser = NalParser.from_stream(track.stream)
    assert parser is not None
    keyframes = [(pts, parser.is_old_x264(packet)) for pts, packet in _read_indexed_keyframes(track)]
    starts_old = bool(keyframes and keyframes[0][1])
    return [pts for pts, is_old in keyframes if is_old not in (None, starts_old)]


@cached_scan(max_hours=1024)
def _find_state_changes(track: VideoFileTrack) -> _StateChanges:
    """Reads every keyframe."""
    parser = NalParser.from_stream(track.stream)
    finder = LastingTagFinder(track.stream)
    header = track.stream.codec_context.extradata or b""
    changes = _StateChanges([], {})
    first_tags = None
    for pts, packet in _read_indexed_keyframes(track):
        if parser is not None and any(sets not in header for sets in parser.parameter_sets(packet)):
            changes.parameter_sets.append(pts)
        tags = finder.find(packet)
        if first_tags is None:
            first_tags = tags
        for tag in tags - first_tags:
            changes.tags.setdefault(tag, pts)
    return changes


def _read_indexed_keyframes(track: VideoFileTrack) -> Iterator[tuple[int, Packet[Stream]]]:
    """Yield the PTS and the packet of each keyframe in the file's index."""
    with log_and_ignore(FFMPEG_ERRORS, log, "The scan of keyframes ended early"):
        handle, stream = track.container.handle, track.stream
        handle.seek(0)  # FFmpeg loads a Matroska index only on the first seek
        # Copy the timestamps, because reading packets may extend the index.
        keyframes = [entry.timestamp for entry in stream.index_entries if entry.is_keyframe]
        step = SCANNED_MJPEG_STEP if track.codec == "mjpeg" else 1
        for timestamp in keyframes[::step]:
            handle.seek(timestamp, stream=stream)
            for packet in islice(iter_packets(handle, stream), 1):
                if packet.pts is not None:
                    yield packet.pts, packet
