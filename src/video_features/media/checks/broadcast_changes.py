"""Checks what FFmpeg makes of a transport stream whose stream IDs (PIDs) change.

FFmpeg joins a new ID to the stream that had its place in the program map, whatever it carries:

    program             video 256    audio 257
    advert              video 300    audio 301                right, unless the codecs differ
    with description    video 256    audio 302    audio 257   wrong: 302 and 257 take turns in one stream

It does not connect the streams of another program to those of the first.
"""

import io
import logging
from contextlib import closing
from typing import TYPE_CHECKING

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..containers.container import Container, get_stream, get_time_base, iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..losses import LossWarning
from .skipped_bytes import TS_SYNC_BYTE
from .truncation import TS_LAYOUTS

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

log = logging.getLogger(__name__)

MIN_UNREAD_SHARE = 0.05
MAX_SAMPLE_BYTES = 1 << 21  # broadcasts repeat their program map at least twice a second
SAMPLE_ERRORS = (MediaError, *FFMPEG_ERRORS)
SYNC_BYTES = bytes([TS_SYNC_BYTE]) * 4  # this many packets show which layout a file has
MAX_PACKET_BYTES = max(size for size, _ in TS_LAYOUTS)
MAX_REMOTE_FALSE_ALARMS = 8  # each check may fetch a block again, and a variable frame rate is always irregular
PID_MASK = 0x1FFF
# A replaced ID may still have packets for this long. If it has packets in the following second, its stream continues.
HANDOVER_SECONDS = 0.5


class StreamIdFilter:
    """Rejects the packets that FFmpeg has wrongly joined to a stream.

    A packet's ID must be read from the file, so it is checked only where the stream is irregular. All payloads are
    checked after an ID was rejected, and in local audio with long payloads, of which even one would be audible.
    """

    def __init__(self, container: Container, stream: Stream) -> None:
        self.last_position: int | None = None  # of the last accepted packet that has one, in bytes
        self.has_changed_codec = False
        self._container = container
        self._stream = stream
        self._current_id: int = stream.id
        self._is_accepted = {self._current_id: True}  # by ID
        self._accepts_payload = True  # of the packets that share a payload, only the first has a position
        self._next_dts: int | None = None
        self._checks_all = False
        self._was_irregular = False
        self._num_false_alarms = 0

    def accepts(self, packet: Packet[Stream], *, has_failed: bool = False) -> bool:
        """Return whether a packet belongs to the stream. If it then fails to decode, ask again with `has_failed`."""
        if not packet.size:
            return True
        if packet.pos is None:
            self._checks_all |= self._container.is_local and self._stream.type == "audio"
        else:
            is_irregular = has_failed or self._is_off_time(packet)
            # Of two streams that take turns, one always seems to be on time.
            if self._checks_all or is_irregular or self._was_irregular:
                self._accepts_payload = self._check_id(packet, packet.pos)
            self._was_irregular = is_irregular
            if self._accepts_payload:
                self.last_position = packet.pos
        if self._accepts_payload:
            self._next_dts = packet.dts + packet.duration if packet.dts is not None and packet.duration else None
        return self._accepts_payload

    def _is_off_time(self, packet: Packet[Stream]) -> bool:
        if self._num_false_alarms >= MAX_REMOTE_FALSE_ALARMS and not self._container.is_local:
            return False
        if self._next_dts is None or packet.dts is None or not packet.duration:
            return self.last_position is None  # after a seek, the first packet may have any ID
        return abs(packet.dts - self._next_dts) > packet.duration // 4

    def _check_id(self, packet: Packet[Stream], position: int) -> bool:
        stream_id = _read_stream_id(self._container, position)
        if stream_id is None:  # as in the last packets of the file
            return self._accepts_payload
        if stream_id == self._current_id:
            self._num_false_alarms += 1
            return True
        if stream_id not in self._is_accepted:
            self._is_accepted[stream_id] = self._is_successor(stream_id, packet, position)
        if not self._is_accepted[stream_id]:
            self._checks_all = True
            return False
        if self.last_position is not None and self._stream.type == "video" and not packet.is_keyframe:
            self._warn(packet, "is damaged up to the next keyframe, because its stream ID changes there")
        self._current_id = stream_id
        return True

    def _is_successor(self, stream_id: int, packet: Packet[Stream], position: int) -> bool:
        """Return whether a new ID has the stream's codec, and replaces the current ID."""
        with (
            log_and_ignore(SAMPLE_ERRORS, log, "Accepting a stream ID that cannot be checked"),
            _open_sample(self._container, position) as sample,
        ):
            streams = {stream.id: stream for stream in sample.handle.streams}
            if stream_id not in streams:
                return True
            if _continues_beside(sample, self._current_id, stream_id):
                return False
            codec = _get_codec(streams[stream_id])
            if codec != _get_codec(self._stream):
                self.has_changed_codec = True
                self._warn(packet, f"is not read for as long as it has another codec ({codec})")
                return False
        return True

    def _warn(self, packet: Packet[Stream], text: str) -> None:
        ticks = self._next_dts if packet.pts is None else packet.pts
        seconds = 0 if ticks is None else self._container.to_seconds(self._stream, ticks)
        kind = self._stream.type
        self._container.warnings.add(LossWarning(f"the {kind} from {float(seconds):.2f} s on {text}", kind))

    def continues_as_other_program(self) -> bool:
        """Return whether the last packet is followed by packets of the same type in a stream with another ID."""
        size = self._container.identity.size_bytes
        if not size or self.last_position is None or size - self.last_position < MIN_UNREAD_SHARE * size:
            return False
        known_ids = {*self._is_accepted, *(stream.id for stream in self._container.handle.streams)}
        with (
            log_and_ignore(SAMPLE_ERRORS, log, "The end of the file is no transport stream"),
            _open_sample(self._container, max(self.last_position, size - MAX_SAMPLE_BYTES)) as tail,
        ):
            streams = (get_stream(packet) for packet in iter_packets(tail.handle) if packet.size)
            kind = self._stream.type
            return tail.format == "mpegts" and any(one.type == kind and one.id not in known_ids for one in streams)
        return False


def create_id_filter(container: Container, stream: Stream) -> StreamIdFilter | None:
    """Return a filter if the container is a transport stream whose bytes can be read again."""
    return StreamIdFilter(container, stream) if container.format == "mpegts" and not container.is_live else None


def _read_stream_id(container: Container, position: int) -> int | None:
    """Return the ID of the packet at a position, or None if too few intact packets follow."""
    with container.open_binary() as file:
        file.seek(position)
        content = file.read(len(SYNC_BYTES) * MAX_PACKET_BYTES)
    for size, start in TS_LAYOUTS:
        if content[start::size].startswith(SYNC_BYTES):
            return int.from_bytes(content[start + 1 : start + 3], "big") & PID_MASK
    return None


def _open_sample(container: Container, position: int) -> closing[Container]:
    """Open the bytes from `position` on, with one stream per ID. Raises MediaError if FFmpeg cannot read them."""
    with container.open_binary() as file:
        file.seek(position)
        content = file.read(MAX_SAMPLE_BYTES)
    return closing(Container(io.BytesIO(content), container.identity, follows_stream_ids=False))


def _continues_beside(sample: Container, old_id: int, new_id: int) -> bool:
    """Return whether the old ID still has packets after the handover."""
    first_ticks = None
    seconds = 0.0  # since the new ID has begun
    for packet in iter_packets(sample.handle):
        stream = get_stream(packet)
        if stream.id == new_id and packet.dts is not None:
            if first_ticks is None:
                first_ticks = packet.dts
            seconds = float((packet.dts - first_ticks) * get_time_base(stream))
        if seconds > HANDOVER_SECONDS + 1:
            break
        if stream.id == old_id and packet.size and seconds > HANDOVER_SECONDS:
            return True
    return False


def _get_codec(stream: Stream) -> str:
    context = stream.codec_context
    return stream.type if context is None else context.codec.canonical_name
