"""Detects a transport stream that continues as another program, whose streams FFmpeg does not connect to the first."""

from __future__ import annotations

import io
import logging
from contextlib import closing
from typing import TYPE_CHECKING

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..containers.container import Container, get_stream, iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

log = logging.getLogger(__name__)

MIN_UNREAD_SHARE = 0.05
MAX_TAIL_BYTES = 1 << 21  # broadcasts repeat their program map at least twice a second


def continues_as_other_program(container: Container, last_packet: Packet[Stream] | None) -> bool:
    """Return whether a stream's last packet is followed by packets of the same type in a stream with another ID."""
    size = container.identity.size_bytes
    if container.format != "mpegts" or container.is_live or not size or last_packet is None or last_packet.pos is None:
        return False
    unread_bytes = size - last_packet.pos - last_packet.size
    if unread_bytes < MIN_UNREAD_SHARE * size:
        return False
    with container.open_binary() as file:
        file.seek(size - min(unread_bytes, MAX_TAIL_BYTES))
        content = file.read(MAX_TAIL_BYTES)
    kind = get_stream(last_packet).type
    known_ids = {stream.id for stream in container.handle.streams}
    with (
        log_and_ignore((MediaError, *FFMPEG_ERRORS), log, "The end of the file is no transport stream"),
        closing(Container(io.BytesIO(content), container.identity, follows_stream_ids=False)) as tail,
    ):
        streams = (get_stream(packet) for packet in iter_packets(tail.handle) if packet.size)
        return tail.format == "mpegts" and any(one.type == kind and one.id not in known_ids for one in streams)
    return False
