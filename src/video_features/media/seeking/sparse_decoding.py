"""Decodes only the frames that a low frame rate needs, with results identical to a full decode.

A fast first pass indexes the packets without decoding. The second pass decodes each GOP that contains a wanted frame,
from its keyframe to its last wanted frame. It skips all other GOPs, the rest of each GOP, and non-reference frames:

    GOPs         K . . . . . . . K . . . . . . . K . . . . . . . K . . . . . . .      K: keyframe
    wanted             x                                 x
    decoded      d d n d                         d d n n d                            n: only if a frame refers to it

A frame that is deinterlaced also needs the frames before and after it.
The first keyframe is always decoded, because it sets some of the decoder's state.
To verify the index, the first few frames and the last frame are also decoded, unless only keyframes are wanted.
"""

import itertools
import logging
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from fractions import Fraction
from typing import TYPE_CHECKING, Any, NamedTuple, TypeGuard

from ..._utils.log_once import log_once
from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ...messages import Message
from ..containers.container import iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..containers.file_track import BROADCAST_FORMATS
from ..rendering.frame_converter import NO_NEIGHBORS, Neighbors
from ..source import ExactPredicate, Frame, FramePredicate, IndexPredicate, KeyframePredicate
from ..timeline.segments import Segment, format_seconds
from ..timeline.tick_ranges import Ticks
from ..timeline.wanted_frames import find_wanted_frames
from ..video.decoding_times import DecodingTimes
from ..video.video_track import VideoFileTrack
from .frame_times import get_index_of_frames
from .keyframe_times import can_decode_only_keyframes, report_erased_keyframes
from .packet_index import PacketIndex, get_packet_index, has_unknown_order, was_indexed
from .seek import CHECKED_PACKETS, SEEKABLE_FORMATS, FramesOrError, decode_after, is_seekable, open_unread

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream
    from av.video.frame import VideoFrame

log = logging.getLogger(__name__)

# If a segment covers less than this fraction of the file, decoding all its frames is faster than indexing the file.
MIN_SEGMENT_SHARE = Fraction(1, 10)
MIN_KEYFRAME_SEGMENT_SHARE = Fraction(1, 100)
MAX_PACKETS_TO_SKIP = 50  # seek over longer runs of unneeded packets instead of reading them
# Outside of MP4 and Matroska, FFmpeg derives some timestamps from earlier packets, so reading starts this much earlier.
PREROLL_PACKETS = 32
# These have no index. A search by time would read much of the file, and may miss the keyframe.
BYTE_SEEK_FORMATS = {*BROADCAST_FORMATS, "flv"}
# For an `ExactPredicate`, an unwanted frame is yielded only after this many others, so that the caller sees progress.
MAX_WITHHELD_FRAMES = 32


class _PacketMismatch(Exception):
    """A decoded frame contradicts the packet index, so the index cannot be trusted for the skipped frames either."""


class _InterlacedFrame(Exception):
    """A frame is to be deinterlaced, but its neighbors were skipped."""


def decode_sparsely(
    track: VideoFileTrack, segment: Segment | None, wants: FramePredicate, claim_container: Callable[[], bool]
) -> FramesOrError:
    """Yield a track's frames. Each run of unwanted frames is merged into one placeholder frame without pixels.

    Yields nothing if the result might differ from a full decode. If a frame contradicts the packet index, or the video
    turns interlaced, after other frames were already yielded, all remaining frames are decoded without skipping.
    See `open_unread` for `claim_container`.
    """
    wants_keyframes = isinstance(wants, KeyframePredicate)
    packets = _get_usable_index(track, segment, wants_keyframes=wants_keyframes)
    if packets is None:
        return
    if not isinstance(wants, KeyframePredicate | IndexPredicate) and _would_change_rate(track, segment, packets):
        return
    track.skips_frames = True
    end: Fraction | None = None  # the end of the last frame that was yielded
    trusts_index = True
    is_interlaced = False
    reasons_to_stop = _PacketMismatch, _InterlacedFrame, *FFMPEG_ERRORS
    with (
        log_and_ignore(reasons_to_stop, log, "Sparse decoding has stopped"),
        open_unread(track, claim_container) as reopened,
    ):
        try:
            for frame in _read_frames(reopened, packets, wants):
                yield frame
                end = frame.end_seconds
            # The sparse reader bypasses the track, so update the track before its end-of-stream checks.
            reopened.decoded_until = end
            reopened.decodes_all_packets = False
            yield from reopened.finish(packets.file_end)
            packets.check_header(track)
        except MediaError as error:
            yield error
        except _PacketMismatch:
            trusts_index = False
            raise
        except _InterlacedFrame:
            is_interlaced = True
            raise
        return
    # `log_and_ignore` has caught an error of sparse decoding.
    # If no frame was yielded yet, the caller decodes the video instead.
    if wants_keyframes and is_interlaced:
        log_once(Message("{keyframes}: all frames of interlaced video are decoded, to deinterlace it"))
    elif wants_keyframes:
        track.container.warnings.add(
            f"keyframes: all frames from {format_seconds(end or track.start_seconds)} on are decoded, "
            "as a frame is damaged or does not match its packet"
        )
    if end is not None:
        with track.reopen() as reopened:
            yield from decode_after(reopened, end, may_seek=trusts_index)


def _read_frames(track: VideoFileTrack, packets: PacketIndex, wants: FramePredicate) -> Iterator[Frame]:
    """Yield a `_SparseReader`'s frames. If the first frame is to be deinterlaced, start over with the neighbors."""
    frames = _SparseReader(track, packets, wants).frames()
    try:
        first = list(itertools.islice(frames, 1))
    except _InterlacedFrame:
        if isinstance(wants, KeyframePredicate):  # the frame before a keyframe needs its whole GOP
            raise
    else:
        yield from itertools.chain(first, frames)
        return
    with track.reopen() as reopened:
        yield from _SparseReader(reopened, packets, wants, decodes_neighbors=True).frames()


def get_skipping_index(track: VideoFileTrack) -> PacketIndex | None:
    """Return the index by which any of a track's frames can be skipped, or None if that would be inexact."""
    has_unknown_codec = track.container.format in SEEKABLE_FORMATS and not is_seekable(track)
    if has_unknown_codec or not track.container.is_cheap_to_scan:
        return None
    packets = get_index_of_frames(track)
    # The first CHECKED_PACKETS are always decoded, to verify the index.
    return packets if _allows_skipping(packets) and len(packets.display_order) > CHECKED_PACKETS else None


def _allows_skipping(packets: PacketIndex | None) -> TypeGuard[PacketIndex]:
    """If the demuxer has skipped bytes, only a full decode finds what is lost."""
    return packets is not None and packets.can_skip_gops and not packets.has_skipped_bytes


def _get_usable_index(track: VideoFileTrack, segment: Segment | None, *, wants_keyframes: bool) -> PacketIndex | None:
    """Return the track's packet index, or None if sparse decoding would be inexact or would save no time."""
    try:
        if wants_keyframes:
            return _get_index_of_keyframes(track, segment)
        has_index = was_indexed(track) or track.is_proven_regular
        return None if not has_index and _is_short(track, segment, MIN_SEGMENT_SHARE) else get_skipping_index(track)
    except MediaError:  # a full decode fails too, and reports the error to the other tracks
        return None


def _get_index_of_keyframes(track: VideoFileTrack, segment: Segment | None) -> PacketIndex | None:
    if not can_decode_only_keyframes(track) or track.needs_every_frame:
        return None
    if _is_short(track, segment, MIN_KEYFRAME_SEGMENT_SHARE) and is_seekable(track):
        log_once("keyframes: all frames of a very short time range are decoded, which is faster than indexing")
        return None
    packets = get_packet_index(track)
    if not _allows_skipping(packets):
        return None
    report_erased_keyframes(track, packets, segment or Segment())
    return packets


def _would_change_rate(track: VideoFileTrack, segment: Segment | None, packets: PacketIndex) -> bool:
    """Return whether the index would correct a frame rate that a pass which ends with the segment leaves as it is."""
    if track.container.format in SEEKABLE_FORMATS or segment is None or segment.end is None:
        return False
    return track.contradicts_rate(packets.frame_times(track).extent(track.fps))


def _is_short(track: VideoFileTrack, segment: Segment | None, min_share: Fraction) -> bool:
    """Return whether a segment is so short that seeking to it and decoding all its frames beats indexing the file."""
    if segment is None or not track.end_seconds:
        return False
    return segment.coverage(track.start_seconds, track.end_seconds) < min_share


@dataclass
class PacketRun:
    first: int  # index of a keyframe packet
    stop: int  # exclusive


def plan_packet_runs(packets: PacketIndex, is_needed: bytearray) -> list[PacketRun]:
    """Return the runs of packets to decode, in order. `is_needed` has a 1 for each packet whose frame is needed."""
    runs: list[PacketRun] = []
    is_needed_by_next_gop = False
    stop = len(packets.pts)
    while stop > 0:
        # Go back to the previous GOP if the next one refers to it, or else to the last GOP that has a needed frame.
        last = stop - 1 if is_needed_by_next_gop else is_needed.rfind(1, 0, stop)
        if last < packets.keyframes[0]:
            break
        first = packets.keyframes[packets.find_gop(last)]
        if is_needed_by_next_gop:
            runs[-1].first = first  # extend the next GOP's run back over this entire GOP
        else:
            runs.append(PacketRun(first, last + 1))
        # In an open GOP, a frame that is decoded after the keyframe but displayed before it may need the previous GOP.
        is_needed_by_next_gop = any(
            is_needed[k] and packets.pts[k] < packets.pts[first] for k in range(first, last + 1)
        )
        stop = first
    return runs[::-1]


class _IndexedFrame(NamedTuple):
    display_index: int
    decoded: VideoFrame
    neighbors: Neighbors = NO_NEIGHBORS


def _attach_neighbors(frames: Iterator[_IndexedFrame], count: int) -> Iterator[_IndexedFrame]:
    """Yield those frames of a video of `count` frames whose neighbors are all among `frames`."""
    recent: dict[int, VideoFrame] = {}  # by display index
    for index, decoded, _ in frames:
        recent = {earlier: recent[earlier] for earlier in (index - 2, index - 1) if earlier in recent}
        recent[index] = decoded
        if index - 1 in recent and (index - 2 in recent or index == 1):
            yield _IndexedFrame(index - 1, recent[index - 1], (recent.get(index - 2), decoded))
        if index == count - 1 and (index - 1 in recent or index == 0):
            yield _IndexedFrame(index, decoded, (recent.get(index - 1), None))


class _SparseReader:
    """Reads a video once, and decodes only the packets that the wanted frames need."""

    def __init__(
        self, track: VideoFileTrack, packets: PacketIndex, wants: FramePredicate, *, decodes_neighbors: bool = False
    ) -> None:
        self._decodes_neighbors = decodes_neighbors
        self._track = track
        self._handle = track.container.handle
        self._packets = packets
        self._times = packets.frame_times(track)
        self._has_unknown_order = has_unknown_order(track)
        self._max_withheld = MAX_WITHHELD_FRAMES if isinstance(wants, ExactPredicate) else 0
        self._wanted = set(find_wanted_frames(self._times.starts, wants))
        needed_indices = self._list_needed_frames(wants)
        if decodes_neighbors:
            needed_indices = self._add_neighbors(needed_indices)
        self._is_needed = bytearray(len(packets.pts))  # one flag per packet, in decoding order
        for index in needed_indices:
            self._is_needed[packets.display_order[index]] = 1
        self._runs = plan_packet_runs(packets, self._is_needed)
        num_unwanted_decoded = sum(run.stop - run.first for run in self._runs) - len(needed_indices)
        if isinstance(wants, KeyframePredicate) and num_unwanted_decoded > len(packets.pts) / 2:
            log_once(
                Message(
                    "{keyframes}: most frames of some videos are decoded, as their keyframes are further apart than "
                    "{max_gap_seconds} or than their segments are long"
                )
            )
        self._needed = iter(needed_indices)  # display indices of the needed frames that are still to come
        self._unread: Iterator[Packet[Stream]] = self._demux()
        self._packet_index = 0  # index of the next packet

    def _list_needed_frames(self, wants: FramePredicate) -> list[int]:
        """Return the sorted display indices of the wanted frames, and of the frames that are decoded as a check."""
        indices = sorted(self._wanted)
        last = len(self._packets.display_order) - 1
        if not isinstance(wants, KeyframePredicate):
            return sorted({*indices, *self._frames_to_check(indices), last})  # the last frame reveals truncation
        if wants(self._times.starts[last], self._times.end):
            indices.append(last)
        return indices

    def _may_be_used(self, index: int) -> bool:
        return index in self._wanted or index in (0, len(self._packets.display_order) - 1)

    def _add_neighbors(self, indices: list[int]) -> list[int]:
        """Return the sorted display indices, with those before and after each frame that may be used."""
        count = len(self._packets.display_order)
        neighbors = {index + step for index in indices if self._may_be_used(index) for step in (-1, 1)}
        return sorted({*indices, *neighbors} - {-1, count})

    def frames(self) -> Iterator[Frame]:
        """Yield the decoded frames, and a placeholder without pixels for each run of skipped frames.

        Raises _PacketMismatch if a frame contradicts the packet index, and _InterlacedFrame. FFmpeg's errors propagate.
        """
        count = len(self._packets.display_order)
        next_index = 0  # display index of the next frame to yield
        decoded_frames = self._decode_verified()
        if self._decodes_neighbors:
            decoded_frames = _attach_neighbors(decoded_frames, count)
        for index, decoded, neighbors in decoded_frames:
            if not self._may_be_used(index) and index - next_index < self._max_withheld:
                continue
            start = self._get_ticks(index)
            if index > next_index:
                yield self._create_placeholder(self._get_ticks(next_index), start)
            frame = self._track.build_frame(decoded, start, self._get_ticks(index + 1), neighbors)
            frame.is_keyframe = self._times.is_keyframe(index)  # the track has not seen the packets
            yield frame
            next_index = index + 1
        if next_index < count:
            yield self._create_placeholder(self._get_ticks(next_index), self._get_ticks(count))

    def _get_ticks(self, index: int) -> Ticks:
        """Return the start of a frame, or the video's end, in the ticks of the track's frames."""
        return self._times.get_ticks(index, self._track.timing.timescale)

    def _create_placeholder(self, start: Ticks, end: Ticks) -> Frame:
        return Frame(start, end, self._fail_on_skipped_frame, timescale=self._track.timing.timescale)

    def _decode_verified(self) -> Iterator[_IndexedFrame]:
        """Yield the frames of all runs, after checking them against the packet index."""
        count = len(self._packets.display_order)
        last_decoded = -1
        next_needed = next(self._needed, count)  # display index of the next needed frame
        planner = self._track.converter.planner
        self._decode_stream_start()
        for run in self._runs:
            for decoded in self._decode(run):
                index = self._packets.find_frame(decoded.pts)
                # Frames must arrive in display order, and the decoder must not skip a needed frame.
                if index is None or not last_decoded < index <= next_needed:
                    raise _PacketMismatch
                if decoded.is_corrupt and not self._may_be_cut_off(index):
                    raise _PacketMismatch
                planner.note_frame(decoded)
                if planner.needs_deinterlacing(decoded) and not self._decodes_neighbors:
                    raise _InterlacedFrame
                last_decoded = index
                if index == next_needed:
                    next_needed = next(self._needed, count)
                yield _IndexedFrame(index, decoded)
        if next_needed < count:  # a needed frame never arrived
            raise _PacketMismatch

    def _may_be_cut_off(self, index: int) -> bool:
        """Return whether a frame has the last packet of a broadcast, whose recording may stop at any byte."""
        is_last = self._packets.display_order[index] == len(self._packets.pts) - 1
        return is_last and self._track.container.format in BROADCAST_FORMATS

    def _decode_stream_start(self) -> None:
        """Decode the first keyframe even if no run has it. See `stream_start` for what the decoder keeps from it."""
        first = self._packets.keyframes[0]
        if self._runs and self._runs[0].first > first:
            frames = list(self._decode_packets(PacketRun(first, first + 1)))
            # FFmpeg flags the packets of a broadcast that have lost data, except for the first.
            if self._track.container.format in BROADCAST_FORMATS and any(frame.is_corrupt for frame in frames):
                raise _PacketMismatch
            if frames:
                self._track.note_skipped_start(frames[0])

    def _fail_on_skipped_frame(self) -> Any:
        raise AssertionError(f"{self._track.container.location}: the pixels of a skipped frame were requested")

    def _decode(self, run: PacketRun) -> Iterator[VideoFrame]:
        """Yield the frames of a run in display order, from its keyframe on."""
        decoded = self._decode_without_pts(run) if self._has_unknown_order else self._decode_packets(run)
        if run.first > 0:  # in the middle of the file, drop leading frames that need the previous GOP
            keyframe = self._packets.pts[run.first]
            first = next((frame for frame in decoded if frame.pts is None or frame.pts >= keyframe), None)
            if first is None or first.pts != keyframe or not first.key_frame:
                raise _PacketMismatch  # decoding cannot start at this packet
            yield first
        yield from decoded

    def _decode_packets(self, run: PacketRun) -> Iterator[VideoFrame]:
        decoder = self._track.decoder
        for packet in self._read_run(run):
            is_skippable = self._packets.can_skip_nonreference and not self._is_needed[self._packet_index - 1]
            decoder.skip_frame = "NONREF" if is_skippable else "DEFAULT"
            yield from decoder.decode(packet)
        yield from decoder.decode(None)
        decoder.flush_buffers()  # the next run starts at a keyframe

    def _decode_without_pts(self, run: PacketRun) -> Iterator[VideoFrame]:
        """Decode a closed GOP until it has yielded one frame per packet of the run. Frame n gets the PTS of packet n.

        Any packet of the GOP may hold a needed frame, so none is skipped.
        """
        track, packets = self._track, self._packets
        times = DecodingTimes(track.container.format, track.codec, has_b_frames=True)
        gop = PacketRun(run.first, packets.get_gop_stop(run.first))
        index = run.first
        track.decoder.skip_frame = "DEFAULT"
        for packet in itertools.chain(self._read_run(gop), [None]):
            if packet is not None:
                times.add_packet(packet.pts, packet.dts)
            for frame in track.decoder.decode(packet)[: run.stop - index]:
                if times.take_time(frame.pts, frame.dts) != packets.dts[index]:
                    raise _PacketMismatch
                frame.pts = packets.pts[index]
                yield frame
                index += 1
            if index == run.stop:
                break
        track.decoder.flush_buffers()

    def _read_run(self, run: PacketRun) -> Iterator[Packet[Stream]]:
        """Yield the packets of a run. Seeks if the run is far ahead, else reads past the packets before it.

        A run is the range `first:stop` of packet indices. Raises _PacketMismatch if the file contradicts the index.
        """
        packets = self._packets
        if run.first - self._packet_index > MAX_PACKETS_TO_SKIP:
            if self._track.container.format in SEEKABLE_FORMATS:
                self._seek(run.first)
            else:
                self._seek_with_preroll(run.first)
        if self._packet_index > run.first:
            raise _PacketMismatch
        for packet in self._unread:
            if packet.pts != packets.pts[self._packet_index]:
                raise _PacketMismatch  # the file has changed since it was indexed
            self._packet_index += 1
            if self._packet_index > run.first:
                yield packet
            if self._packet_index == run.stop:
                return
        raise _PacketMismatch

    def _seek(self, packet_index: int) -> None:
        """Seek to a packet, and find out where the demuxer has landed, which may be earlier."""
        self._handle.seek(self._packets.seek_ticks(packet_index), stream=self._track.stream)
        self._unread = self._demux()
        for packet in self._unread:
            position = self._packets.find_frame(packet.pts)
            if position is not None:  # skip the packets that are never displayed
                self._packet_index = self._packets.display_order[position]
                self._unread = itertools.chain([packet], self._unread)
                return
        raise _PacketMismatch

    def _seek_with_preroll(self, packet_index: int) -> None:
        """Seek to an earlier keyframe, unless that is already near, and read up to a packet."""
        packets = self._packets
        gop = packets.find_gop(packet_index - PREROLL_PACKETS)
        keyframe = packets.keyframes[gop]
        if keyframe <= self._packet_index:
            return
        if self._track.container.format in BYTE_SEEK_FORMATS:
            self._handle.seek(packets.keyframe_positions[gop], unsupported_byte_offset=True)
        else:
            self._handle.seek(packets.seek_ticks(keyframe), stream=self._track.stream)
        self._unread = self._demux()
        position = packets.keyframe_positions[packets.find_gop(packet_index)]
        for packet in self._unread:
            if packet.pts == packets.pts[packet_index] and packet.pos in (position, None) and packet.is_keyframe:
                self._packet_index = packet_index
                self._unread = itertools.chain([packet], self._unread)
                return
            if (packet.pos or 0) > position:
                break
        raise _PacketMismatch

    def _demux(self) -> Iterator[Packet[Stream]]:
        return (packet for packet in iter_packets(self._handle, self._track.stream) if packet.size)

    def _frames_to_check(self, wanted: list[int]) -> Iterator[int]:
        """Yield the display indices of the first frames to decode, which are verified against the index."""
        packets, track = self._packets, self._track
        if track.container.format not in SEEKABLE_FORMATS and not track.stream.codec_context.has_b_frames:
            return  # the packets were proven regular, and are in display order
        first = packets.display_order[wanted[0]] if wanted else 0
        keyframe = packets.keyframes[packets.find_gop(first)]
        for pts in packets.pts[keyframe : keyframe + CHECKED_PACKETS]:
            index = packets.find_frame(pts)
            if index is not None and (keyframe == 0 or pts >= packets.pts[keyframe]):
                yield index
