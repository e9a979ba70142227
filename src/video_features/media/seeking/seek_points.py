"""Starts decoding in the middle of AVI, MPEG-TS and similar files, and yields the same frames as a full decode.

FFmpeg's own seeking is not enough in these formats: it may miss the keyframe, and a timestamp may occur twice. So the
packets are first scanned, without decoding, for seek points: keyframes up to which the stream is regular.

    packets       K . . . K . . . K . . . K . . ! . K . . .      K: keyframe, !: a clock reset, a gap or a loss
    seek points   0       1       2       3
    to start at 2         s - - - d d d d …                      seek to point 1, skip to the packet of point 2, decode

The scan goes only as far as needed, and the next time range of the file continues it. It ends at the first
irregularity, because the times of all later frames may depend on how the decoding pass has repaired it.

What a decoder makes of damaged data depends on all that it has decoded before. So once the demuxer skips damaged bytes,
a pass from the start of the file takes over.
"""

import logging
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from fractions import Fraction
from itertools import chain, islice
from typing import TYPE_CHECKING, NamedTuple

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped
from ...errors import MediaError
from ..checks.skipped_bytes import COUNTED_FORMATS, SkipDetector
from ..containers.container import get_time_base, iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..containers.file_track import BROADCAST_FORMATS, decode_track
from ..containers.scan_cache import ScanCache
from ..parsers.h264 import NalParser
from ..parsers.lasting_tags import LastingTagFinder
from ..source import Frame
from ..timeline.timestamps import CLOCK_RESET_SECONDS, FRAME_COUNT_TOLERANCE, LONG_HOLD_SECONDS
from ..video.video_metadata import MAX_FRAME_COUNT_ERROR
from ..video.video_track import VideoFileTrack, is_repeat_packet
from .frame_times import decode_frame_times
from .packet_index import MAX_PLACEHOLDER_BYTES, MPEG_CODECS, SCANNABLE_FORMATS, has_sequence_header
from .regular_packets import has_independent_keyframes
from .seek import FramesOrError, decode_after, find_first_exact_frame, open_unread
from .stream_start import decode_alone, decode_first_keyframe

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

log = logging.getLogger(__name__)

FORMATS = SCANNABLE_FORMATS | {"asf", "mpeg"}
MIN_POINT_DISTANCE_SECONDS = Fraction(1, 2)  # keeps the list short if every frame is a keyframe
MAX_DELAY_FRAMES = 18  # between decoding a frame and displaying it: 16 B-frames, and two levels of reordering
MARGIN_FRAMES = 2  # in AVI, a keyframe may be displayed this much later than FFmpeg's guess of its PTS
MAX_ATTEMPTS = 3  # how many seek points are tried before the video is decoded from its start


class _SeekPoint(NamedTuple):
    """A keyframe's packet, with enough of its properties to recognize it after a seek."""

    pts: int
    dts: int
    position: int  # in bytes
    size: int
    # Whether any earlier packet had an out-of-order PTS. From then on, `DecodingTimes` knows that the PTS are real.
    follows_reordering: bool

    def matches(self, packet: Packet[Stream]) -> bool:
        return (packet.pts, packet.dts, packet.pos, packet.size) == (self.pts, self.dts, self.position, self.size)


@dataclass
class _Scan:
    """What the packets so far have shown. Unless it has ended, the scan has paused right after its last seek point."""

    points: list[_SeekPoint] = field(default_factory=list)
    has_ended: bool = False  # at the end of the file, or at an irregularity
    num_packets: int = 0
    has_one_frame_per_packet: bool = True  # False if that is in doubt
    is_reordered: bool = False
    parameter_sets: tuple[bytes, ...] | None = None  # of the first keyframe; None before that keyframe
    is_old_x264: bool = False  # according to the first keyframe
    tags: frozenset[bytes] = frozenset()  # of the first keyframe
    last_dts: int | None = None
    first_step: int | None = None  # the ticks between the first two packets
    uneven_dts: int | None = None  # of the first packet that follows another step
    recent_pts: deque[int] = field(default_factory=lambda: deque(maxlen=MAX_DELAY_FRAMES))

    def add_timestamps(self, pts: int, dts: int) -> None:
        if self.last_dts is not None:
            step = dts - self.last_dts
            self.first_step = self.first_step or step
            if step != self.first_step and self.uneven_dts is None:
                self.uneven_dts = dts
            self.is_reordered |= pts < self.recent_pts[-1]
        self.num_packets += 1
        self.last_dts = dts
        self.recent_pts.append(pts)

    def copy(self) -> _Scan:
        return replace(self, points=self.points.copy(), recent_pts=self.recent_pts.copy())


_scans = ScanCache[_Scan](max_hours=64)


def decode_from_seek_point(
    track: VideoFileTrack, seconds: Fraction, claim_container: Callable[[], bool] = lambda: False
) -> FramesOrError:
    """Yield the frames from a keyframe before `seconds` on. Yields nothing if there is no seek point to try.

    See `open_unread` for `claim_container`.
    """
    if not _is_supported(track) or seconds - track.start_seconds < MIN_POINT_DISTANCE_SECONDS:
        return
    ticks = _to_ticks(track, seconds - MARGIN_FRAMES / track.fps)
    points = _scan_until(track, ticks).points
    nearest = bisect_right(points, ticks, key=lambda point: point.pts) - 1
    if nearest < 1:  # starting at point 0 would save nothing
        return
    yielded_until = Fraction(0)
    for index in islice(range(nearest, 0, -1), MAX_ATTEMPTS):
        with open_unread(track, claim_container) as unread:
            samples = None
            with log_and_ignore((MediaError, *FFMPEG_ERRORS), log, "Decoding cannot start at this keyframe"):
                samples = _start_decoding(unread, points[index - 1], points[index], seconds)
            if samples is None:
                continue
            for sample in _with_header_check(track, unread, samples):
                if unread.has_skipped_bytes:
                    break
                yield sample
                if isinstance(sample, Frame):
                    yielded_until = sample.end_seconds
                del sample  # free a large frame before the next one is decoded
            else:
                return
            break
    with track.reopen() as unread:
        yield from _with_header_check(track, unread, decode_after(unread, yielded_until, may_seek=False))


def has_uneven_packets_before(track: VideoFileTrack, seconds: Fraction) -> bool:
    """Return whether the packets that `decode_from_seek_point` skips to reach a time differ in duration."""
    ticks = _to_ticks(track, seconds)
    uneven_dts = _scan_until(track, ticks).uneven_dts
    return uneven_dts is not None and uneven_dts <= ticks


def _to_ticks(track: VideoFileTrack, seconds: Fraction) -> int:
    return seconds // get_time_base(track.stream) + track.container.start_ticks(track.stream)


def _is_supported(track: VideoFileTrack) -> bool:
    if track.container.format not in FORMATS or not track.container.is_cheap_to_scan or not track.stream.time_base:
        return False
    return has_independent_keyframes(track)


def _scan_until(track: VideoFileTrack, ticks: int | None) -> _Scan:
    """Return a scan with all seek points up to a PTS or, with None, up to the end of the file."""
    scan = _scans.get(track) or _Scan()
    if scan.has_ended or _has_passed(scan, ticks):
        return scan
    scan = scan.copy()  # another thread may be using the cached scan
    with log_and_ignore(FFMPEG_ERRORS, log, "The scan for seek points ended early"), track.reopen() as reopened:
        if not scan.points or _seek(reopened, scan.points[-2], scan.points[-1]) is not None:
            # Scanning twice as far as before keeps ascending time ranges from each reopening the file for a scan.
            if scan.points and ticks is not None:
                ticks = max(ticks, 2 * scan.points[-1].pts - scan.points[0].pts)
            _Scanner(reopened, scan).read_until(ticks)
        else:  # the scan cannot be resumed, so do it again in one piece
            scan = _Scan()
            with track.reopen() as unread:
                _Scanner(unread, scan).read_until(None)
        _scans.put(track, scan)
    return scan


def _has_passed(scan: _Scan, ticks: int | None) -> bool:
    """Return whether a scan can pause. It needs two seek points to resume."""
    return ticks is not None and len(scan.points) >= 2 and scan.points[-1].pts > ticks


class _Scanner:
    """Adds a track's packets, from the container's current position, to a scan."""

    def __init__(self, track: VideoFileTrack, scan: _Scan) -> None:
        self._track = track
        self._scan = scan
        self._parser = NalParser.from_stream(track.stream)
        self._tag_finder = LastingTagFinder(track.stream)
        is_counted = track.container.format in COUNTED_FORMATS  # then the timestamps do not show a loss
        self._skip_detector = SkipDetector.create(track.container, track.stream) if is_counted else None
        self._has_b_frames = bool(track.stream.codec_context.has_b_frames)
        self._uses_dts = track.timing.decoding_times.uses_dts
        time_base = get_time_base(track.stream)
        self._min_distance_ticks = MIN_POINT_DISTANCE_SECONDS // time_base
        self._max_step_ticks = LONG_HOLD_SECONDS // time_base
        self._max_delay_ticks = max(CLOCK_RESET_SECONDS, MAX_DELAY_FRAMES / track.fps) // time_base

    def read_until(self, ticks: int | None) -> None:
        scan = self._scan
        for packet in iter_packets(self._track.container.handle, self._track.stream):
            if not packet.size and not is_repeat_packet(packet):
                break
            if not self._try_add(packet):
                scan.has_one_frame_per_packet = False
                break
            if packet.is_keyframe:
                raise_if_stopped()
                if _has_passed(scan, ticks):
                    return
        scan.has_ended = True

    def _try_add(self, packet: Packet[Stream]) -> bool:
        """Add a packet, or return False if it is irregular."""
        scan = self._scan
        if self._skip_detector is not None and self._skip_detector.check(packet, bytes_before=0):
            return False
        dts = packet.dts
        pts = dts if self._uses_dts else packet.pts
        if pts is None or dts is None or not self._are_regular(pts, dts):
            return False
        if packet.is_corrupt or packet.has_sidedata("new_extradata"):
            return False
        if packet.is_keyframe and packet.size > MAX_PLACEHOLDER_BYTES and not self._try_add_keyframe(packet):
            return False
        if packet.size <= MAX_PLACEHOLDER_BYTES or scan.parameter_sets is None:
            scan.has_one_frame_per_packet = False
        scan.add_timestamps(pts, dts)
        return True

    def _are_regular(self, pts: int, dts: int) -> bool:
        """Return whether a packet's timestamps follow those of the earlier packets, without a gap or a step back."""
        scan = self._scan
        if scan.last_dts is None:
            return True
        if not 0 < dts - scan.last_dts <= self._max_step_ticks:
            return False
        if not self._has_b_frames:
            return 0 < pts - scan.recent_pts[-1] <= self._max_step_ticks
        return 0 <= pts - dts <= self._max_delay_ticks and pts not in scan.recent_pts

    def _try_add_keyframe(self, packet: Packet[Stream]) -> bool:
        """Make a keyframe a seek point if it is suitable. Returns False if it changes the decoder's state."""
        scan = self._scan
        parameter_sets = () if self._parser is None else self._parser.parameter_sets(packet)
        is_old_x264 = None if self._parser is None else self._parser.is_old_x264(packet)
        tags = self._tag_finder.find(packet)
        if scan.parameter_sets is None:
            scan.parameter_sets = parameter_sets
            scan.is_old_x264 = bool(is_old_x264)
            scan.tags = tags
        if not tags <= scan.tags:
            return False
        if not set(parameter_sets) <= set(scan.parameter_sets) or is_old_x264 not in (None, scan.is_old_x264):
            return False
        if packet.pts is None or packet.dts is None or packet.pos is None:
            return True
        is_far_enough = not scan.points or packet.pts - scan.points[-1].pts >= self._min_distance_ticks
        if is_far_enough and self._is_self_contained(packet):
            scan.points.append(_SeekPoint(packet.pts, packet.dts, packet.pos, packet.size, scan.is_reordered))
        return True

    def _is_self_contained(self, keyframe: Packet[Stream]) -> bool:
        if self._track.codec in MPEG_CODECS:
            return has_sequence_header(keyframe)
        if self._track.codec not in ("h264", "hevc") or self._scan.is_reordered:
            return True
        # `DecodingTimes` gives the first frame the time of its own packet, which is wrong in an open GOP.
        return self._parser is not None and self._parser.starts_closed_gop(keyframe)


def _seek(track: VideoFileTrack, previous: _SeekPoint, point: _SeekPoint) -> Packet[Stream] | None:
    """Read up to a seek point, and return its packet, or None if the packet is not found.

    Reading begins at the previous point, because FFmpeg derives some timestamps from earlier packets.
    """
    handle, stream = track.container.handle, track.stream
    if track.container.format in BROADCAST_FORMATS:  # a later clock reset would mislead a search by time
        handle.seek(previous.position, unsupported_byte_offset=True)
    else:
        handle.seek(previous.pts, stream=stream)
    for packet in iter_packets(handle, stream):
        if point.matches(packet):
            return packet
        if (packet.pos or 0) > point.position:
            break
    return None


def _start_decoding(
    track: VideoFileTrack, previous: _SeekPoint, point: _SeekPoint, seconds: Fraction
) -> Iterator[Frame | MediaError] | None:
    """Return an unread track's frames from a seek point on, or None if they are inexact or begin after `seconds`."""
    first_keyframe = decode_first_keyframe(track)
    packet = _seek(track, previous, point)
    keyframe = decode_alone(track, packet)
    if packet is None or keyframe is None or first_keyframe is None:
        return None
    if (keyframe.width, keyframe.height) != (first_keyframe.width, first_keyframe.height):
        return None
    track.decodes_all_packets = False
    track.timing.corrects_times = not point.follows_reordering
    samples = decode_track(track, already_read=[packet])
    # Skip the leading frames of an open GOP: they are displayed before the keyframe, and may need earlier frames.
    for sample in islice(samples, MAX_DELAY_FRAMES):
        if isinstance(sample, MediaError) or sample.seconds > seconds:
            break
        if sample.is_keyframe and not sample.is_damaged:
            first = find_first_exact_frame(sample, samples)
            return None if first is None or first.seconds > seconds else chain([first], samples)
    return None


def _with_header_check(
    track: VideoFileTrack, decoding: VideoFileTrack, samples: Iterator[Frame | MediaError]
) -> FramesOrError:
    """Yield the samples of `decoding`, a copy of `track`. Before the video's last frame, check the header."""
    for sample in samples:
        if decoding.has_read_all_packets and isinstance(sample, Frame):
            _check_header(track, sample.end_seconds)
        yield sample
        del sample  # free a large frame before the next one is decoded


def _check_header(track: VideoFileTrack, end: Fraction) -> None:
    """Correct the frame rate and warn about a wrong header, as a pass from the start does when it reaches the `end`.

    Unless the number of packets clearly confirms the header, this decodes the video, once for all of its time ranges.
    """
    scan = _scan_until(track, None)
    count = scan.num_packets
    tolerance = max(Fraction(1), count * MAX_FRAME_COUNT_ERROR / 2)
    fits_rate = abs(count - (end - track.start_seconds) * track.fps) <= tolerance
    # Without a declared end, there is no count to confirm, and `frame_count` would change the frame rate.
    fits_count = track.end_seconds is None or abs(count - track.frame_count()) <= FRAME_COUNT_TOLERANCE
    if not (scan.has_one_frame_per_packet and fits_rate and fits_count):
        decode_frame_times(track)
