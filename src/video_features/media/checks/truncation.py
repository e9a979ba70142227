"""Detects truncated files, in which the last box, chunk or packet extends beyond the end of the file.

A stream that ends before its declared duration does not prove truncation. Some cutting tools keep the duration of the
original file, and some files have timestamps that do not start at 0.
"""

from __future__ import annotations

import io
from typing import IO, TYPE_CHECKING

from ..audio.losses import has_last_ogg_page
from ..containers.container import MATROSKA, MP4, Container
from ..formats.wav import WavHeader
from ..parsers import container_elements

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

# FFmpeg derives the duration of these formats from the timestamps, so truncation leaves no trace.
FORMATS_WITHOUT_LENGTH = {"mpeg", "mpegts", "nut", "ogg"}
ELEMENT_PARSERS: dict[str, container_elements.ElementParser] = {
    MP4: container_elements.parse_mp4_box,
    MATROSKA: container_elements.parse_ebml_element,
    "avi": container_elements.parse_riff_chunk,
    "aiff": container_elements.parse_aiff_chunk,
    "asf": container_elements.parse_asf_object,
    "flv": container_elements.parse_flv_tag,
}
WAV_FORMATS = ("wav", "w64")
# Zeros at the end of a file are a recorder's padding, or what an unfinished download has not filled yet.
MAX_PADDING_SHARE = 0.05
MAX_PADDING_BYTES = 16 << 20  # even in a large file
MAX_SHORT_FILE_PADDING_BYTES = 1 << 20  # whatever their share, unless the file looks unfinished
MAX_CLUSTER_BYTES = 1 << 16
TS_LAYOUTS = ((188, 0), (192, 0), (192, 4), (204, 0))  # (bytes per packet, offset of the sync byte); M2TS has 192
PACK_BYTES = 2048  # of most MPEG program streams
ID3_TAG_BYTES = 128  # an ID3v1 tag at the end of a file
FLAC_CRC_POLYNOMIAL = 0x8005
# kbit/s by an MP3 frame's bit rate index, for MPEG-2 and for MPEG-1.
MP3_BIT_RATES = (
    (0, 8, 16, 24, 32, 40, 48, 56, 64, 80, 96, 112, 128, 144, 160, 0),
    (0, 32, 40, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320, 0),
)


def can_prove_truncation(container: Container) -> bool:
    """Return whether the format's index, element sizes or last packet reveal missing bytes."""
    return container.format in (*ELEMENT_PARSERS, *LAST_PACKET_CHECKS, *WAV_FORMATS)


def is_truncated(container: Container, last_packet: Packet[Stream] | None) -> bool:
    """Return True if bytes are missing at the end of a file.

    A format that has no check counts as truncated, except for live streams and `FORMATS_WITHOUT_LENGTH`.
    """
    # Without a declared length, truncation leaves no trace, so the file counts as complete.
    if container.format in FORMATS_WITHOUT_LENGTH or container.is_live:
        return False
    if container.format in LAST_PACKET_CHECKS:
        return last_packet is None or not LAST_PACKET_CHECKS[container.format](last_packet)
    with container.open_binary() as file:
        size = file.seek(0, io.SEEK_END)
        if container.format in WAV_FORMATS:
            header = WavHeader.read(file)
            return header is not None and header.start + header.size > size
        if container.format not in ELEMENT_PARSERS:  # there is no check for this format
            return True
        end = 0  # the declared end of the latest box or chunk, in bytes
        for _, _, end in container_elements.iter_elements(file, ELEMENT_PARSERS[container.format]):
            if end > size:
                return True
    if container.format == MP4 and find_last_indexed_byte(container) > size:
        return True
    # AIFF's sizes wrap around at 4 GB, so any data after the last chunk and its padding byte would go unread.
    return container.format == "aiff" and end < size - 1


def measure_unfilled_end(container: Container, last_packet: Packet[Stream] | None) -> float:
    """Return the share of zeros at the end of a preallocated file that declares no length, or 0 for mere padding."""
    if container.is_live or not _lacks_declared_length(container):
        return 0
    size = container.handle.size or 0
    max_padding = min(MAX_PADDING_SHARE * size, MAX_PADDING_BYTES)
    position = 0
    if last_packet is not None:  # sparse decoding bypasses the track, which then has no last packet
        position = last_packet.pos or 0
        if size - position - last_packet.size <= max_padding:
            return 0
    with container.open_binary() as file:
        data_end = _find_trailing_zeros(file, size)
    zeros = size - data_end
    # Zeros that the index covers may be the uncompressed silence or black frames of any stream.
    if zeros <= max_padding or size - find_last_indexed_byte(container) <= max_padding:
        return 0
    if zeros <= MAX_SHORT_FILE_PADDING_BYTES and not _looks_unfinished(container, position, data_end, size):
        return 0
    return zeros / size


def _lacks_declared_length(container: Container) -> bool:
    """Besides `FORMATS_WITHOUT_LENGTH`, this is true for a fragmented MP4, and a file that was written to a pipe."""
    if container.format == MP4:
        return not any(stream.frames for stream in container.handle.streams)
    if container.format in ELEMENT_PARSERS:
        return container.end_seconds is None
    return container.format in FORMATS_WITHOUT_LENGTH


def _find_trailing_zeros(file: IO[bytes], end: int) -> int:
    """Return the position at which the zeros before `end` start."""
    while end > 0:
        start = file.seek(max(0, end - MAX_CLUSTER_BYTES))
        data = file.read(end - start).rstrip(b"\0")
        if data:
            return start + len(data)
        end = start
    return 0


def _looks_unfinished(container: Container, packet_position: int, data_end: int, size: int) -> bool:
    """A download has the size of the complete file, and stops anywhere. A recorder pads after a whole packet."""
    if container.format == "ogg":
        with container.open_binary() as file:
            return not has_last_ogg_page(file, packet_position)
    exceeds_cluster = size - data_end > MAX_CLUSTER_BYTES
    if container.format == "mpegts":
        lengths = [length for length, offset in TS_LAYOUTS if (packet_position + offset) % length == 0]
    elif container.format == "mpeg":
        lengths = [PACK_BYTES]
    else:
        return exceeds_cluster
    return any(size % length == 0 and (exceeds_cluster or data_end % length != 0) for length in lengths)


def find_last_indexed_byte(container: Container) -> int:
    streams = container.handle.streams
    return max((entry.pos + entry.size for stream in streams for entry in stream.index_entries), default=0)


def _is_complete_mp3_frame(packet: Packet[Stream]) -> bool:
    """Return whether a frame has as many bytes as its bit rate and duration imply."""
    header = int.from_bytes(bytes(packet)[:4], "big")
    is_mpeg1 = (header >> 19) & 1
    rate_index = (header >> 12) & 15
    bits = 1000 * MP3_BIT_RATES[is_mpeg1][rate_index] * (packet.duration or 0) * (packet.time_base or 0)
    return packet.size >= max(4, int(bits / 8))


def _is_complete_flac_frame(packet: Packet[Stream]) -> bool:
    """Verify the CRC-16 in the last two bytes of a frame."""
    frame = bytes(packet)
    if frame[-ID3_TAG_BYTES:].startswith(b"TAG"):
        frame = frame[:-ID3_TAG_BYTES]
    checksum = 0
    for byte in frame:
        checksum ^= byte << 8
        for _ in range(8):
            has_carry = checksum & 0x8000
            checksum = (checksum << 1) & 0xFFFF
            if has_carry:
                checksum ^= FLAC_CRC_POLYNOMIAL
    return checksum == 0  # the CRC of data that ends with its own CRC is 0


LAST_PACKET_CHECKS = {"flac": _is_complete_flac_frame, "mp3": _is_complete_mp3_frame}
