"""Detects that a demuxer has skipped damaged bytes, which FFmpeg does without an error.

A pause in a screen recording looks the same in the timestamps. What differs is the container between the two packets:

    a pause     video  audio  audio  audio  video        each element ends where the next begins
    a loss      video  audio  au00000000io  video        this chain is broken

Following the chain takes a second read, so it is done only where two packets lie unusually far apart.
In NUT, the evidence is instead that many bytes between the two packets belong to no stream's packets.

AVI stores no timestamps, and FFmpeg numbers the packets that it finds. So it does in MXF, if a part of the index is
lost too. The packets after a loss are therefore moved back to their true times.
"""

import io
import math
import re
import struct
from bisect import bisect_right
from collections.abc import Callable
from fractions import Fraction
from operator import attrgetter
from typing import IO, TYPE_CHECKING, NamedTuple

import numpy as np
import numpy.typing as npt

from ..containers.container import HEADER_BYTES, MATROSKA, MP4, Container, get_time_base
from ..parsers.container_elements import parse_ebml_element, parse_flv_tag, parse_riff_chunk, unpack_at
from ..timeline.timestamps import LONG_HOLD_SECONDS
from .truncation import TS_LAYOUTS, find_last_indexed_byte

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

COUNTED_FORMATS = {"avi", "mxf"}
ALWAYS_CHECKED_SECONDS = Fraction(1, 2)  # a step of this length is checked even if a longer one was intact
PAUSE_RATIO = 1.5  # unless it is less than this factor longer than the previous step, as in a slideshow
JITTER_RATIO = 1.2  # distances that exceed an intact distance by less than this factor are not checked
MAX_HEADER_BYTES = 64  # containers need about this much between two packets, which is too little to hide a third
MAX_INDEX_SHARE = 0.05  # of a file's size
MAX_NUT_UNREAD_BYTES = 4096  # besides the file's header, which NUT repeats
NUT_SYNCPOINT = bytes.fromhex("4e4be4adeeca4569")  # the first one ends the header
BLOCK_BYTES = 1 << 20
MATROSKA_BLOCKS = (b"\xa3", b"\xa1")  # SimpleBlock, Block
MATROSKA_PARENTS = (b"\x18\x53\x80\x67", b"\x1f\x43\xb6\x75", b"\xa0")  # Segment, Cluster, BlockGroup
MATROSKA_SHORT_IDS = bytes.fromhex("a0 a1 a3 a4 a7 ab bf e7 ec 8e 9b fa fb fd")  # all one-byte IDs within a cluster
MAX_VINT_BYTES = 8
MAX_EMPTY_BLOCK_BYTES = 8  # a block that has only its header repeats a frame, and FFmpeg returns no packet for it
RIFF_HEADER_BYTES = 8
ASF_FILE_PROPERTIES = bytes.fromhex("a1dcab8c47a9cf118ee400c00c205365")
ASF_PACKET_SIZE_OFFSET = 92  # in that object
ASF_PACKET_START = 0x82  # announces two bytes for error correction, which practically all muxers write
MXF_KEY_START = bytes.fromhex("060e2b34")
TS_SYNC_BYTE = 0x47
TS_PROGRAM_TABLE_PID = 0
TS_PAYLOAD_FLAG, TS_ADAPTATION_FLAG, TS_DISCONTINUITY_FLAG = 0x10, 0x20, 0x80
PACK_START_CODE, END_CODE = 0xBA, 0xB9  # of MPEG program streams
# A Video CD's first pack has only a system header and padding, and 20 zeros follow each of its audio packs.
VIDEO_CD = re.compile(rb"\0\0\x01\xbb\0\x09.{9}\0\0\x01\xbe|\0{22}\x01\xba[\x21-\x2f]", re.DOTALL)
CD_SECTOR_SYNC = b"\0" + b"\xff" * 10 + b"\0"  # in a .dat or .bin file, the sectors' headers lie between the packs


class PacketPlace(NamedTuple):
    position: int  # in bytes
    size: int
    ticks: int  # the DTS; in Matroska and NUT, which store none, the latest PTS so far
    bytes_before: int  # in the earlier packets of all streams, with `MAX_HEADER_BYTES` for each


class SkippedBytes(NamedTuple):
    """Two consecutive packets of a stream, between which the file is damaged."""

    before: PacketPlace
    after: PacketPlace
    is_estimate: bool = False  # whether the times from `after` on rest on the bit rate, for lack of an index

    @property
    def num_bytes(self) -> int:
        return self.after.position - self.before.position - self.before.size


class SkipDetector:
    """Watches the packets of one stream, from any position on, in the order in which the demuxer returns them."""

    def __init__(self, container: Container, stream: Stream) -> None:
        self._container = container
        self._stream = stream
        self._uses_pts = container.format in (MATROSKA, "nut")
        self._always_checked_ticks = ALWAYS_CHECKED_SECONDS // get_time_base(stream)
        # The fields of a `PacketPlace`. Creating one for each packet would slow down a scan by a fifth.
        self._previous: tuple[int, int, int, int] | None = None
        self._first: PacketPlace | None = None
        self._previous_step = 0  # in ticks
        # The largest distances so far between two packets without damage.
        self._longest_step = 0
        self._most_bytes = MAX_HEADER_BYTES
        self._skipped_ticks = 0  # in `COUNTED_FORMATS`, by how much FFmpeg's timestamps have become early

    @classmethod
    def create(cls, container: Container, stream: Stream) -> SkipDetector | None:
        """Return None for a pipe, and for formats such as MP4, whose demuxers return damaged packets too."""
        is_supported = container.format in CHAIN_CHECKS or container.format == "nut"
        if not is_supported or container.is_live or not stream.time_base:
            return None
        return cls(container, stream)

    def check(self, packet: Packet[Stream], bytes_before: int) -> SkippedBytes | None:
        """Add the stream's next packet, and return the damage since the previous packet, if there is any.

        In `COUNTED_FORMATS`, this corrects the timestamps of the packets after a loss.
        """
        if self._skipped_ticks:
            _delay(packet, self._skipped_ticks)
        previous, position = self._previous, packet.pos
        ticks = packet.pts if self._uses_pts else packet.dts
        if position is None or ticks is None:
            return None
        if previous is None:
            self._previous = position, packet.size, ticks, bytes_before
            self._first = PacketPlace(*self._previous)
            return None
        previous_position, previous_size, previous_ticks, _ = previous
        if self._uses_pts and ticks < previous_ticks:
            ticks = previous_ticks
        self._previous = current = position, packet.size, ticks, bytes_before
        if position <= previous_position:
            return None
        step = ticks - previous_ticks
        num_bytes = position - previous_position - previous_size
        is_pause = step > self._always_checked_ticks and step > PAUSE_RATIO * self._previous_step
        self._previous_step = step
        # The file is checked only where two packets lie unusually far apart, in ticks or in bytes.
        if not is_pause and step <= self._longest_step and num_bytes <= self._most_bytes:
            return None
        before, after = PacketPlace(*previous), PacketPlace(*current)
        if not self._is_intact(before, after):
            skipped = SkippedBytes(before, after)
            return self._restore_times(skipped, packet) if self._container.format in COUNTED_FORMATS else skipped
        self._longest_step = max(self._longest_step, math.ceil(step * JITTER_RATIO))
        self._most_bytes = max(self._most_bytes, math.ceil(num_bytes * JITTER_RATIO))
        return None

    def _restore_times(self, skipped: SkippedBytes, packet: Packet[Stream]) -> SkippedBytes:
        """Delay the packet after a loss, and all later ones, by the duration of what FFmpeg has not counted."""
        before, after, _ = skipped
        if self._container.format == "mxf" and after.ticks - before.ticks > PAUSE_RATIO * (packet.duration or 1):
            return skipped  # FFmpeg has found the packet in the index
        ticks = _count_skipped_ticks(self._stream, skipped) if self._container.format == "avi" else None
        is_estimate = ticks is None
        if ticks is None:
            first = self._first or before
            ticks = (after.ticks - first.ticks) * skipped.num_bytes // (before.position + before.size - first.position)
        _delay(packet, ticks)
        self._skipped_ticks += ticks
        self._previous = after = after._replace(ticks=after.ticks + ticks)
        return SkippedBytes(before, after, is_estimate and ticks > 0)

    def _is_intact(self, before: PacketPlace, after: PacketPlace) -> bool:
        if self._container.format == "nut":
            return _is_nut_intact(self._container, before, after)
        is_transport_stream = self._container.format == "mpegts"
        if not is_transport_stream and after.position - before.position - before.size <= MAX_HEADER_BYTES:
            return True
        with self._container.open_binary() as file:
            try:
                return CHAIN_CHECKS[self._container.format](file, self._stream, before, after)
            except struct.error:
                return False


def _delay(packet: Packet[Stream], ticks: int) -> None:
    if packet.pts is not None:
        packet.pts += ticks
    if packet.dts is not None:
        packet.dts += ticks


def _count_skipped_ticks(stream: Stream, skipped: SkippedBytes) -> int | None:
    """Return the duration of the chunks that an AVI's index lists between two packets, or None without an index."""
    entries = stream.index_entries
    first, stop = (_find_avi_chunk(stream, packet.position) for packet in (skipped.before, skipped.after))
    if first is None or stop is None or stop == len(entries) - 1:  # FFmpeg also indexes the chunks that it has read
        return None
    first = min(first + 1, stop)
    length: int = entries[stop].timestamp - entries[first].timestamp
    counts_bytes = (
        stream.type == "audio" and entries[first + 1].timestamp - entries[first].timestamp == entries[first].size
    )
    bit_rate = None if stream.codec_context is None else stream.codec_context.bit_rate
    if counts_bytes and bit_rate:
        return round(Fraction(8 * length, bit_rate) / get_time_base(stream))
    return length


def _find_avi_chunk(stream: Stream, position: int) -> int | None:
    """Return the number of the index entry whose chunk holds this byte."""
    entries = stream.index_entries
    number = bisect_right(entries, position, key=attrgetter("pos")) - 1
    is_inside = number >= 0 and position < entries[number].pos + RIFF_HEADER_BYTES + entries[number].size
    return number if is_inside else None


def has_unread_end(container: Container, last_packet: Packet[Stream] | None) -> bool:
    """Return whether more bytes follow a stream's last packet than an index takes, as in an unfinished download."""
    if last_packet is None or last_packet.pos is None or container.format not in CHAIN_CHECKS or container.is_live:
        return False
    size = container.handle.size or 0
    return size - last_packet.pos - last_packet.size > MAX_INDEX_SHARE * size


def has_unread_fragments(container: Container) -> bool:
    """Return whether an MP4 has further fragments behind a damaged place, where FFmpeg has stopped reading."""
    if container.format != MP4 or container.is_live or any(stream.frames for stream in container.handle.streams):
        return False
    position = find_last_indexed_byte(container)
    with container.open_binary() as file:
        file.seek(position)
        name = file.read(8)[4:]
        if not name or name.isalpha():  # the end of the file, or an intact box
            return False
        while len(block := file.read(BLOCK_BYTES)) > 8:
            if b"\0\0\0\x10mfhd" in block:  # the first box in each fragment
                return True
            file.seek(-8, io.SEEK_CUR)
    return False


def _is_nut_intact(container: Container, before: PacketPlace, after: PacketPlace) -> bool:
    unread = after.position - before.position - (after.bytes_before - before.bytes_before)
    if unread <= MAX_NUT_UNREAD_BYTES:
        return True
    header_bytes = container.read_first_bytes(BLOCK_BYTES).find(NUT_SYNCPOINT)
    return header_bytes < 0 or unread <= MAX_NUT_UNREAD_BYTES + header_bytes


def _is_matroska_intact(file: IO[bytes], stream: Stream, before: PacketPlace, after: PacketPlace) -> bool:
    """A packet's position is that of its block's payload. The block's header has a variable length, so try each."""
    for header_bytes in range(2, 2 + MAX_VINT_BYTES):
        start = before.position - header_bytes
        name, size_field = unpack_at(file, start, "cB")
        is_header = name in MATROSKA_BLOCKS and 9 - size_field.bit_length() == header_bytes - 1
        if is_header and _is_next_block(file, start, after.position):
            return True
    return False


def _is_next_block(file: IO[bytes], start: int, payload: int) -> bool:
    """Return whether the track of the block at `start` has its next block at `payload`.

    After an invalid element, FFmpeg skips the intact rest of the cluster too.
    """
    element, position = parse_ebml_element(file, start)
    track = unpack_at(file, element.start, "B")
    while position < payload:
        element, position = parse_ebml_element(file, position)
        if element.start == payload:
            return True
        if len(element.name) == 1 and element.name not in MATROSKA_SHORT_IDS:  # garbage parses as tiny elements
            return False
        if element.name in MATROSKA_PARENTS:
            position = element.start
        has_frame = element.name in MATROSKA_BLOCKS and element.end - element.start > MAX_EMPTY_BLOCK_BYTES
        if has_frame and unpack_at(file, element.start, "B") == track:
            return False
    return False


def _is_flv_intact(file: IO[bytes], stream: Stream, before: PacketPlace, after: PacketPlace) -> bool:
    position = before.position
    while position < after.position:
        _, position = parse_flv_tag(file, position)
    return position == after.position


def _is_avi_intact(file: IO[bytes], stream: Stream, before: PacketPlace, after: PacketPlace) -> bool:
    position, stop = (_find_avi_header(file, stream, packet) for packet in (before, after))
    if position is None or stop is None:
        return True
    while position < stop:
        chunk, position = parse_riff_chunk(file, position)
        if chunk.name in (b"LIST", b"RIFF"):
            position = chunk.start + 4  # the list's type precedes its chunks
    return position == stop


def _find_avi_header(file: IO[bytes], stream: Stream, packet: PacketPlace) -> int | None:
    """Return the position of a packet's chunk. If FFmpeg has split or joined chunks, only the index has it."""
    if unpack_at(file, packet.position - 4, "<I") == (packet.size,):
        return packet.position - RIFF_HEADER_BYTES
    number = _find_avi_chunk(stream, packet.position)
    if number is None:
        return None
    entry = stream.index_entries[number]
    return entry.pos if unpack_at(file, entry.pos + 4, "<I") == (entry.size,) else None


def _is_asf_intact(file: IO[bytes], stream: Stream, before: PacketPlace, after: PacketPlace) -> bool:
    """A position is that of one of the file's packets, which all have the same size, or of the damage before it."""
    properties = file.read(HEADER_BYTES).find(ASF_FILE_PROPERTIES)
    if properties < 0:
        return True
    size, max_size = unpack_at(file, properties + ASF_PACKET_SIZE_OFFSET, "<II")
    if not size or size != max_size:
        return True
    starts = (unpack_at(file, position, "B")[0] for position in range(before.position, after.position + 1, size))
    return next(starts) != ASF_PACKET_START or all(start == ASF_PACKET_START for start in starts)


def _is_ogg_intact(file: IO[bytes], stream: Stream, before: PacketPlace, after: PacketPlace) -> bool:
    """A position is that of a page."""
    position = before.position
    while position < after.position:
        name, num_segments = unpack_at(file, position, "4s22xB")
        if name != b"OggS":
            return position == before.position
        position = file.tell() + num_segments + sum(file.read(num_segments))
    return True


def _is_mxf_intact(file: IO[bytes], stream: Stream, before: PacketPlace, after: PacketPlace) -> bool:
    """Each element has a key and a length. A packet without a key is a piece of one long element."""
    position = before.position
    while position < after.position:
        key_start, length = unpack_at(file, position, "4s12xB")
        if key_start != MXF_KEY_START:
            return position == before.position
        if length & 0x80:  # the number of bytes that hold the length
            length = int.from_bytes(file.read(length & 0x7F))
        position = file.tell() + length
    return True


def _is_program_stream_intact(file: IO[bytes], stream: Stream, before: PacketPlace, after: PacketPlace) -> bool:
    header = file.read(HEADER_BYTES)
    if CD_SECTOR_SYNC in header:
        return True
    is_video_cd = VIDEO_CD.search(header) is not None
    position = before.position
    while position < after.position:
        prefix, code, length = unpack_at(file, position, ">3sBH")
        if is_video_cd and prefix == b"\0\0\0":  # whole sectors of zeros keep the bit rate constant, too
            file.seek(position)
            data = file.read(HEADER_BYTES)
            position += len(data) - len(data.lstrip(b"\0")) - 2  # a start code begins with two zeros
        elif prefix != b"\0\0\1" or code < END_CODE:
            return False
        elif code == END_CODE:
            position += 4
        elif code != PACK_START_CODE:
            position += 6 + length
        elif length >> 14 == 1:  # the pack header of MPEG-2 ends with up to 7 stuffing bytes
            position += 14 + (unpack_at(file, position + 13, "B")[0] & 7)
        else:
            position += 12
    return position == after.position


def _is_transport_stream_intact(file: IO[bytes], stream: Stream, before: PacketPlace, after: PacketPlace) -> bool:
    # Concatenated recordings may break the counters without a flag. Their long pauses are gaps, and not losses.
    checks_counters = 0 < (after.ticks - before.ticks) * get_time_base(stream) <= LONG_HOLD_SECONDS
    for packet_bytes, offset in TS_LAYOUTS:
        count, rest = divmod(after.position - before.position, packet_bytes)
        file.seek(before.position + offset)
        if not rest and _are_ts_packets_intact(file, count + 1, packet_bytes, stream.id if checks_counters else None):
            return True
    return False


def _are_ts_packets_intact(file: IO[bytes], count: int, packet_bytes: int, pid: int | None) -> bool:
    """Return whether the next packets all have a sync byte, and those of one stream (`pid`) are numbered in order.

    The numbers may restart at a packet that has the discontinuity flag. They may also restart at 0 if those of the
    program table do, because another recording begins there.
    """
    counted = np.zeros((0, packet_bytes), np.uint8)
    has_first_table = False
    while count > 0:
        data = file.read(min(count, BLOCK_BYTES // packet_bytes) * packet_bytes)
        rows = len(data) // packet_bytes
        if not rows:
            break
        count -= rows
        packets = np.frombuffer(data, np.uint8, rows * packet_bytes).reshape(rows, packet_bytes)
        if (packets[:, 0] != TS_SYNC_BYTE).any():
            return False
        pids = (packets[:, 1].astype(int) & 0x1F) << 8 | packets[:, 2]
        has_payload = packets[:, 3] & TS_PAYLOAD_FLAG > 0
        is_counted = (pids == pid) & (has_payload | _has_discontinuity_flag(packets))
        counted = np.concatenate([counted[-1:], packets[is_counted]])
        is_next = np.diff(counted[:, 3]) & 0xF == 1
        has_first_table |= bool(((pids == TS_PROGRAM_TABLE_PID) & (packets[:, 3] & 0xF == 0)).any())
        starts_recording = has_first_table & (counted[1:, 3] & 0xF == 0)
        if not (is_next | starts_recording | _has_discontinuity_flag(counted[1:])).all():
            return False
    return True


def _has_discontinuity_flag(packets: npt.NDArray[np.uint8]) -> npt.NDArray[np.bool_]:
    has_flags = (packets[:, 3] & TS_ADAPTATION_FLAG > 0) & (packets[:, 4] > 0)  # byte 4 is the field's length
    return has_flags & (packets[:, 5] & TS_DISCONTINUITY_FLAG > 0)


# Each returns whether a file is intact between two packets, or raises struct.error if it is not.
CHAIN_CHECKS: dict[str, Callable[[IO[bytes], Stream, PacketPlace, PacketPlace], bool]] = {
    MATROSKA: _is_matroska_intact,
    "asf": _is_asf_intact,
    "avi": _is_avi_intact,
    "flv": _is_flv_intact,
    "mpeg": _is_program_stream_intact,
    "mpegts": _is_transport_stream_intact,
    "mxf": _is_mxf_intact,
    "ogg": _is_ogg_intact,
}
