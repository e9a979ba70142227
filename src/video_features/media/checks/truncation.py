"""Detects truncated files, in which the last box, chunk or packet extends beyond the end of the file.

A stream that ends before its declared duration does not prove truncation. Some cutting tools keep the duration of the
original file, and some files have timestamps that do not start at 0.
"""

import io
import re
from fractions import Fraction
from typing import IO, TYPE_CHECKING

from ..audio.losses import MAX_MP3_FRAME_BYTES, has_last_ogg_page, skip_tags
from ..containers.container import MATROSKA, MP4, Container
from ..formats.wav import WavHeader
from ..parsers import container_elements

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

# FFmpeg derives the duration of these formats from the timestamps, so truncation leaves no trace.
FORMATS_WITHOUT_LENGTH = {"mpeg", "mpegts", "nut", "ogg"}
# These hold only compressed frames, so that zeros are never silence or black. FFmpeg may return the zeros at the end of
# such a file as a packet, or as a part of the last one. "mp3" includes MP2.
RAW_AUDIO_FORMATS = {"aac", "ac3", "dts", "eac3", "flac", "loas", "mlp", "mp3", "truehd"}
RAW_VIDEO_FORMATS = {"h264", "hevc", "ivf", "jpeg_pipe", "m4v", "mjpeg", "mpegvideo"}
RAW_FORMATS = RAW_AUDIO_FORMATS | RAW_VIDEO_FORMATS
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
SECTOR_BYTES = 512
MIN_UNFILLED_BYTES = 8  # a complete frame may end in a few zeros
AC3_SYNC_WORD = re.compile(rb"\x0b\x77")
IVF_FRAME_HEADER_BYTES = 12  # the position of a packet includes them, but its size does not
JPEG_END = b"\xff\xd9"
ID3_HEADER_BYTES = 10  # of an ID3v2 tag at the start of a file
MP3_LENGTH_HEADERS = (b"Xing", b"Info", b"VBRI")  # in the first frame
# (bytes per packet, offset of the sync byte from FFmpeg's position). M2TS adds a timestamp, and DVB may add parity.
TS_LAYOUTS = ((188, 0), (192, 0), (192, 4), (204, 0), (204, 16))
PACK_BYTES = 2048  # of most MPEG program streams
ID3_TAG_BYTES = 128  # an ID3v1 tag at the end of a file
CRC_POLYNOMIAL = 0x8005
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
    if container.is_live:
        return 0
    size = container.handle.size or 0
    max_padding = min(MAX_PADDING_SHARE * size, MAX_PADDING_BYTES)
    is_raw = container.format in RAW_FORMATS
    if last_packet is not None:  # sparse decoding bypasses the track, which then has no last packet
        filled_bytes = len(bytes(last_packet).rstrip(b"\0")) if is_raw else last_packet.size
        if size - (last_packet.pos or 0) - filled_bytes <= max_padding:
            return 0
    if not _lacks_declared_length(container):
        return 0
    with container.open_binary() as file:
        data_end = _find_trailing_zeros(file, size)
    zeros = size - data_end
    if zeros <= max_padding:
        return 0
    # Zeros that the index covers may be the uncompressed silence or black frames of any stream.
    if not is_raw and size - find_last_indexed_byte(container) <= max_padding:
        return 0
    if zeros <= MAX_SHORT_FILE_PADDING_BYTES and not _looks_unfinished(container, last_packet, data_end, size):
        return 0
    return zeros / size


def _lacks_declared_length(container: Container) -> bool:
    """Besides `FORMATS_WITHOUT_LENGTH`, this is true for raw streams, fragmented MP4, and files written to a pipe."""
    if container.format == MP4:
        return not any(stream.frames for stream in container.handle.streams)
    if container.format == "mp3":
        return not _has_mp3_length_header(container)
    if container.format in (*ELEMENT_PARSERS, "flac", "ivf"):
        return container.end_seconds is None
    return container.format in (*FORMATS_WITHOUT_LENGTH, *RAW_FORMATS)


def _has_mp3_length_header(container: Container) -> bool:
    with container.open_binary() as file:
        file.seek(0)
        file.seek(skip_tags(file.read(ID3_HEADER_BYTES)))
        first_frame = file.read(MAX_MP3_FRAME_BYTES)
    return any(header in first_frame for header in MP3_LENGTH_HEADERS)


def _find_trailing_zeros(file: IO[bytes], end: int) -> int:
    """Return the position at which the zeros before `end` start."""
    while end > 0:
        start = file.seek(max(0, end - MAX_CLUSTER_BYTES))
        data = file.read(end - start).rstrip(b"\0")
        if data:
            return start + len(data)
        end = start
    return 0


def _looks_unfinished(container: Container, last_packet: Packet[Stream] | None, data_end: int, size: int) -> bool:
    """A download has the size of the complete file, and stops anywhere. A recorder pads after a whole packet."""
    if container.format in RAW_FORMATS:
        if last_packet is None:
            return False
        return _stops_within_frame(container, last_packet) or _has_room_for_whole_frames(container, last_packet, size)
    packet_position = 0 if last_packet is None else last_packet.pos or 0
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


def _stops_within_frame(container: Container, last_packet: Packet[Stream]) -> bool:
    """Return True if the zeros of a raw stream start inside its last frame, as far as the format shows that."""
    frame = bytes(last_packet)
    filled = frame.rstrip(b"\0")
    if not filled:  # in IVF, a header has announced this frame; elsewhere, the packet is merely the zeros
        return container.format == "ivf" and not last_packet.is_corrupt
    if container.format == "flac":
        return not _ends_with_crc(filled)
    if container.format in ("ac3", "eac3"):  # a packet may have several frames, and the CRC omits their sync words
        return not any(_ends_with_crc(filled[sync.end() :]) for sync in AC3_SYNC_WORD.finditer(filled))
    if container.format in ("jpeg_pipe", "mjpeg"):
        return JPEG_END not in filled
    has_frame_sizes = container.format in ("aac", "ivf", "loas", "mp3")
    zeros = len(frame) - len(filled)
    ends_file = (container.handle.size or 0) - (last_packet.pos or 0) - len(frame) <= IVF_FRAME_HEADER_BYTES
    if not has_frame_sizes or ends_file or zeros < MIN_UNFILLED_BYTES:
        return False
    # Some encoders end every silent or static frame in zeros. The previous frame then ends in many zeros too.
    with container.open_binary() as file:
        file.seek(max(0, (last_packet.pos or 0) - zeros // 2))
        return any(file.read(zeros // 2))


def _has_room_for_whole_frames(container: Container, last_packet: Packet[Stream], size: int) -> bool:
    """Return True if more frames at the same bit rate would exactly fill an audio file."""
    if container.format != "mp3" or not any(bytes(last_packet)):
        return False
    room = size - (last_packet.pos or 0) - last_packet.size
    is_padded_to_cluster = room <= MAX_CLUSTER_BYTES and size % SECTOR_BYTES == 0
    frame_bytes = _get_mean_frame_bytes(last_packet)
    if room <= 0 or is_padded_to_cluster:
        return False
    # At 44.1 kHz, some frames have one more byte, which keeps the bit rate exact. Other encoders never add that byte.
    return room % last_packet.size == 0 or abs(room - round(room / frame_bytes) * frame_bytes) < 1


def _get_mean_frame_bytes(packet: Packet[Stream]) -> Fraction:
    """Return the mean size of MP2 or MP3 frames at this frame's bit rate, which is a whole number of kbit/s."""
    seconds = (packet.duration or 0) * (packet.time_base or 0)
    if not seconds:
        return Fraction(packet.size)
    kilobits_per_second = max(1, round(8 * packet.size / seconds / 1000))
    return Fraction(1000 * kilobits_per_second * seconds, 8)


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
    return _ends_with_crc(bytes(packet))


def _ends_with_crc(frame: bytes) -> bool:
    """Verify the CRC-16 in the last two bytes of a FLAC or AC-3 frame, which a tag and zeros may follow."""
    frame = frame.rstrip(b"\0")  # zeros do not change whether the CRC is 0
    tag_start = frame.find(b"TAG", max(0, len(frame) - ID3_TAG_BYTES))
    if tag_start >= 0:
        frame = frame[:tag_start]
    checksum = 0
    for byte in frame:
        checksum ^= byte << 8
        for _ in range(8):
            has_carry = checksum & 0x8000
            checksum = (checksum << 1) & 0xFFFF
            if has_carry:
                checksum ^= CRC_POLYNOMIAL
    return checksum == 0  # the CRC of data that ends with its own CRC is 0


LAST_PACKET_CHECKS = {"flac": _is_complete_flac_frame, "mp3": _is_complete_mp3_frame}
