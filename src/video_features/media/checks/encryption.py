"""Detects encryption from the container's metadata. Without the key, FFmpeg would decode the data to gray frames.

| container | where encryption is declared |
|---|---|
| MP4, MOV | the sample description: `encv`, `enca` (CENC, cbcs), `drmi`, `drms` (FairPlay); side data of packets |
| Matroska, WebM | `ContentEncryption` of the track |
| MPEG-TS | the scrambling bits of each packet; the type of the stream (SAMPLE-AES) |
| MPEG-PS | the scrambling bits of each packet (CSS) |
| ASF, WMV | an object in the header |
"""

import io
import re
import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from itertools import pairwise
from typing import IO, TYPE_CHECKING

from ..containers.container import MATROSKA, MP4, Container, once_per_stream
from ..parsers.container_elements import Element, find_boxes, find_matroska_track, find_mp4_track, iter_boxes

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

FAIRPLAY_ENTRIES = {b"drmi", b"drms", b"drmt"}
ENCRYPTED_ENTRIES = FAIRPLAY_ENTRIES | {b"encv", b"enca", b"enct", b"encs", b"encm"}
MAX_TABLE_BYTES = 1 << 20
TABLE_HEADER_BYTES = 8  # in an MP4 table, the version, flags and entry count precede the entries
CHUNK_ENTRY = struct.Struct(">3I")  # in `stsc`: first chunk, samples per chunk, 1-based description index
# Matroska elements in a TrackEntry: ContentEncodings, ContentEncoding, ContentEncryption.
CONTENT_ENCRYPTION = [bytes.fromhex(name) for name in ("6D80", "6240", "5035")]
SAMPLE_AES_STREAM_TYPES = {0xC1, 0xC2, 0xCF, 0xDB}
TS_PACKET_SIZES = (188, 192, 204)  # plain, with a timecode prefix, with trailing parity bytes
TS_PROBE_COUNT = 16  # evenly spaced places at which a transport stream is inspected
SCRAMBLING_PROBE_BYTES = 1 << 16


@dataclass(frozen=True)
class Encryption:
    scheme: str  # such as "cenc"
    spans: Sequence[tuple[int, float]] | None = None  # encrypted DTS ranges in ticks; None for the entire stream


class EncryptionGuard:
    """Detects encrypted packets by their side data, or by their timestamps if only some time ranges are encrypted."""

    def __init__(self, container: Container, stream: Stream) -> None:
        self._container = container
        self._stream = stream
        encryption = detect_encryption(container, stream) if container.is_local else None
        self._scheme = ""
        self.spans: Sequence[tuple[int, float]] = ()  # the encrypted DTS ranges of a partly encrypted stream
        if encryption is not None:
            self._scheme = encryption.scheme
            self.spans = encryption.spans or ()

    def error_message(self, packet: Packet[Stream]) -> str | None:
        """Return why a packet cannot be decoded, or None if it is not encrypted."""
        if self.spans:  # the encrypted DTS ranges that the container declares
            # FFmpeg may drop the encrypted packets and end the stream early. The final flush packet, which has no DTS,
            # therefore counts as the start of the first encrypted range.
            ticks = self.spans[0][0] if packet.dts is None else packet.dts
            if not any(start <= ticks < stop for start, stop in self.spans):
                return None
            scheme = self._scheme
        elif packet.has_sidedata("encryption_info"):
            ticks = (packet.pts if packet.pts is not None else packet.dts) or 0
            # The side data starts with the scheme's four-character code, such as `cenc`.
            scheme = bytes(packet.get_sidedata("encryption_info"))[:4].decode("latin-1")
        else:
            return None
        start = self._container.to_seconds(self._stream, ticks)
        return encryption_message(self._container, self._stream, scheme, max(Fraction(0), start))


def encryption_message(container: Container, stream: Stream, scheme: str, start: Fraction = Fraction(0)) -> str:
    """Return the error message for a stream that is encrypted from `start` seconds on."""
    where = ""
    remedy = "decrypt the file first"
    if start:
        where = f" from {float(start):.2f} s on"
        remedy += ", or read only the part before"
    return f"{container.location}: the {stream.type} is encrypted{where} ({scheme}); {remedy}"


@once_per_stream
def detect_encryption(container: Container, stream: Stream) -> Encryption | None:
    """Return the encryption that the container declares for a stream, if any."""
    if container.format == MP4:
        return _detect_in_mp4(container, stream)
    scheme = None
    if container.format == MATROSKA:
        with container.open_binary() as file:
            if find_matroska_track(file, stream.index, *CONTENT_ENCRYPTION) is not None:
                scheme = "ContentEncryption"
    elif container.format == "mpegts":
        scheme = _detect_in_transport_stream(container, stream)
    elif container.format == "mpeg":
        head = container.read_first_bytes(SCRAMBLING_PROBE_BYTES)
        scheme = "CSS" if _is_program_stream_scrambled(head, stream.id & 0xFF) else None
    elif container.format == "asf":
        scheme = container.handle.metadata.get("ASF_Protection_Type")
    return None if scheme is None else Encryption(scheme)


def _detect_in_mp4(container: Container, stream: Stream) -> Encryption | None:
    """Check a track's sample descriptions. If only some are encrypted, find the time ranges that use them."""
    with container.open_binary() as file:
        track = find_mp4_track(file, stream.id)
        if track is None:
            return None
        descriptions = _read_box(file, track, b"mdia", b"minf", b"stbl", b"stsd")
        chunks = _read_box(file, track, b"mdia", b"minf", b"stbl", b"stsc")
    schemes = list(_parse_schemes(descriptions))
    if not any(schemes):
        return None
    scheme = next(scheme for scheme in schemes if scheme)
    if all(schemes):
        return Encryption(scheme)
    spans = _find_encrypted_spans(chunks, schemes, [entry.timestamp for entry in stream.index_entries])
    if spans:
        return Encryption(scheme, spans)
    # A fragmented file has an empty chunk table. FFmpeg then uses only the first description.
    is_fragmented = len(chunks) <= TABLE_HEADER_BYTES
    if is_fragmented and not schemes[0]:  # FFmpeg would take the encrypted samples for unencrypted samples
        return Encryption(scheme)
    return None


def _read_box(file: IO[bytes], within: Element, *names: bytes) -> bytes:
    """Return the payload of the first MP4 box at this path; empty if there is none."""
    _, start, end = next(find_boxes(file, *names, within=within), Element(b"", 0, 0))
    file.seek(start)
    return file.read(min(end - start, MAX_TABLE_BYTES))


def _parse_schemes(descriptions: bytes) -> Iterator[str | None]:
    """Yield the encryption scheme, or None, of each sample description in an `stsd` payload.

    Offsets count from a box's name, which is followed by 4 bytes of version and flags:

        schm   8: the scheme, 4 characters
        tenc   10: whether samples are encrypted by default
    """
    for name, start, end in iter_boxes(io.BytesIO(descriptions), TABLE_HEADER_BYTES):
        entry = descriptions[start:end]
        schm, tenc = entry.find(b"schm"), entry.find(b"tenc")
        # Even if samples are unencrypted by default, some may be encrypted. `EncryptionGuard` detects them later.
        is_clear = tenc >= 0 and entry[tenc + 10 : tenc + 11] == b"\0"
        if name not in ENCRYPTED_ENTRIES or is_clear:
            yield None
        elif name in FAIRPLAY_ENTRIES:
            yield "FairPlay"
        else:
            yield entry[schm + 8 : schm + 12].decode("latin-1") if schm >= 0 else "unknown scheme"


def _find_encrypted_spans(chunks: bytes, schemes: list[str | None], ticks: list[int]) -> list[tuple[int, float]]:
    """Return the (start, end) DTS ranges of an MP4 track's encrypted samples.

    `chunks` is the payload of the `stsc` box. Each of its entries describes a run of chunks as (first chunk, samples
    per chunk, number of the sample description). `schemes` has the encryption scheme of each sample description, or
    None. `ticks` has the DTS of each sample.
    """
    if not ticks:
        return []
    offsets = range(TABLE_HEADER_BYTES, len(chunks) - CHUNK_ENTRY.size + 1, CHUNK_ENTRY.size)
    entries = [CHUNK_ENTRY.unpack_from(chunks, offset) for offset in offsets]
    starts = [0]  # the index of each entry's first sample
    for (first_chunk, samples_per_chunk, _), (next_chunk, _, _) in pairwise(entries):
        starts.append(starts[-1] + (next_chunk - first_chunk) * samples_per_chunk)
    stops = [*starts[1:], len(ticks)]
    encrypted_descriptions = {number for number, scheme in enumerate(schemes, 1) if scheme}
    last_step = ticks[-1] - ticks[-2] if len(ticks) > 1 else 0
    past_the_end = ticks[-1] + last_step  # FFmpeg may have left the encrypted samples out of its index
    spans = []
    for start, stop, (_, _, description) in zip(starts, stops, entries, strict=False):
        if description in encrypted_descriptions:
            begin = ticks[start] if start < len(ticks) else past_the_end
            end = ticks[stop] if stop < len(ticks) else float("inf")
            spans.append((begin, end))
    return spans


def _get_stream_type(stream: Stream) -> int | None:
    """Return the MPEG-TS stream type, which FFmpeg reports as the first byte of the codec tag."""
    if stream.codec_context is None:
        return None
    return ord(stream.codec_context.codec_tag[0])


def _detect_in_transport_stream(container: Container, stream: Stream) -> str | None:
    """Return the encryption scheme of an MPEG-TS stream, or None. A partly scrambled stream only gets a warning."""
    if _get_stream_type(stream) in SAMPLE_AES_STREAM_TYPES:
        return "SAMPLE-AES"
    scrambled_flags: list[bool] = []  # one for each inspected packet
    with container.open_binary() as file:
        last_offset = max(0, file.seek(0, io.SEEK_END) - SCRAMBLING_PROBE_BYTES)
        num_probes = TS_PROBE_COUNT if container.is_local else 1
        # Inspect evenly spaced blocks of a local file, but only the first block of a remote file.
        for start in {k * last_offset // (TS_PROBE_COUNT - 1) for k in range(num_probes)}:
            file.seek(start)
            scrambled_flags += _read_scrambling_flags(file.read(SCRAMBLING_PROBE_BYTES), stream.id)
    if not any(scrambled_flags):
        return None
    if all(scrambled_flags):
        return "scrambled"
    container.warnings.add(f"parts of the {stream.type} are encrypted (scrambled) and are skipped")
    return None


def _read_scrambling_flags(data: bytes, pid: int) -> list[bool]:
    """Return, for each packet with this PID in a slice of a transport stream, whether its payload is scrambled."""
    # The slice may start mid-packet. Find the packet size and offset at which four packets line up.
    for size in TS_PACKET_SIZES:
        for start in range(size):
            if data[start : start + 4 * size : size] == b"GGGG":  # each packet begins with 0x47
                headers = [data[at : at + 4] for at in range(start, len(data) - 3, size)]
                stream_flags = [flags for _, high, low, flags in headers if (high & 0x1F) << 8 | low == pid]
                # In these flags, 0xC0 is the scrambling control, and 0x10 means that there is a payload.
                return [bool(flags & 0xC0) for flags in stream_flags if flags & 0x10]
    return []


def _is_program_stream_scrambled(data: bytes, stream_id: int) -> bool:
    """Return whether any MPEG-2 PES packet of a stream has its scrambling bits set."""
    header = re.escape(bytes([0, 0, 1, stream_id])) + b"..(.)"  # the start code, the length and the flags
    for match in re.finditer(header, data, re.DOTALL):
        flags = match[1][0]
        is_mpeg2 = (flags & 0xC0) == 0x80
        is_scrambled = bool(flags & 0x30)
        if is_mpeg2 and is_scrambled:
            return True
    return False
