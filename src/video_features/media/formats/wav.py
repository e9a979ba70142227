"""Parses WAV, RF64 and W64 headers, and replaces a header that FFmpeg would misread.

FFmpeg trusts the header. So it misses audio that a recorder wrote after its last header update, or beyond 4 GB, where
32-bit sizes wrap around. It also decodes noise from samples that have fewer valid bits than they occupy.
"""

import io
import math
import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass, replace
from fractions import Fraction
from typing import IO, NamedTuple, cast

import numpy as np
import numpy.typing as npt

from ..archives.base import FileSlice
from ..containers.container import AvInput, to_binary_file
from ..identification.identity import Identity
from ..parsers.container_elements import (
    Element,
    iter_elements,
    parse_aiff_chunk,
    parse_riff_chunk,
    parse_w64_chunk,
)
from ..source import SourceWarnings

# A writer that does not know the data size in advance stores 0, or at least this value.
MIN_UNKNOWN_SIZE = 0x7FFFF000
MIN_UNKNOWN_LARGE_SIZE = 1 << 62  # in RF64 and W64
PCM, IEEE_FLOAT, A_LAW, MU_LAW, EXTENSIBLE = 1, 3, 6, 7, 0xFFFE  # format tags
CONSTANT_RATE_TAGS = (PCM, IEEE_FLOAT, A_LAW, MU_LAW)
NEGLIGIBLE_SECONDS = 0.01  # extra data after the declared end is ignored if it is this short, as it is probably a tag
SIZE_MODULUS = 1 << 32
UNKNOWN_SIZE = 0xFFFFFFFF
MAX_BLOCK_ALIGN = 0xFFFF
MAX_SAMPLE_BYTES = 8
MAX_PADDED_SAMPLE_BYTES = 4  # as for 24 valid bits in 32
RIFF_HEADER_BYTES, W64_HEADER_BYTES = 12, 40  # before the first chunk
MAX_FMT_BYTES = 1 << 16
W64_GUID = b"riff\x2e\x91\xcf\x11\xa5\xd6\x28\xdb\x04\xc1\x00\x00"
# Chunks that can follow the audio. If the data size is unknown, the last SEARCHED_BYTES are searched for them.
TRAILING_CHUNK = re.compile(
    rb"LIST|id3 |ID3 |bext|cue |iXML|_PMX|smpl|inst|fact|PEAK|JUNK|junk|PAD |FLLR|axml|chna|minf|acid|afsp"
)
SEARCHED_BYTES = 4 << 20
CHECKED_BYTES = 1 << 12  # `_sample_blocks` reads CHECKED_BYTES at each of about CHECKED_PLACES places in the audio
CHECKED_PLACES = 32


class _FormatExtension(NamedTuple):
    size: int
    valid_bits: int
    channel_mask: int
    subformat: int


@dataclass(frozen=True)
class WavFormat:
    """The `fmt ` chunk."""

    tag: int  # the sample encoding
    channels: int
    rate: int
    bytes_per_second: int
    block_align: int  # bytes per sample, for all channels together
    bits: int  # per stored sample; some writers put the valid bits here instead
    extra: bytes  # the rest, such as the valid bits and the channel mask

    @classmethod
    def parse(cls, chunk: bytes, order: str = "<") -> WavFormat | None:
        if len(chunk) < 16:
            return None
        tag, channels, rate, bytes_per_second, block_align, bits = struct.unpack_from(f"{order}HHIIHH", chunk)
        return cls(tag, channels, rate, bytes_per_second, block_align, bits, chunk[16:])

    @property
    def encoding(self) -> int:
        """The format tag, or the subformat of an extensible format."""
        return self.tag if self._extension is None else self._extension.subformat

    @property
    def valid_bits(self) -> int:
        return self.bits if self._extension is None else self._extension.valid_bits

    @property
    def _extension(self) -> _FormatExtension | None:
        """The further fields of an extensible format."""
        if self.tag != EXTENSIBLE or len(self.extra) < 10:
            return None
        return _FormatExtension(*struct.unpack_from("<HHIH", self.extra))

    @property
    def actual_bytes_per_second(self) -> int:
        """The byte rate, computed where possible, because some writers declare it wrongly."""
        return self.rate * self.block_align if self.encoding in CONSTANT_RATE_TAGS else self.bytes_per_second

    def with_sample_size(self, sample_bytes: int) -> WavFormat:
        """Return this format with samples of the given size, all of whose bits are valid."""
        block, bits = self.channels * sample_bytes, 8 * sample_bytes
        extra = self.extra if self._extension is None else self.extra[:2] + struct.pack("<H", bits) + self.extra[4:]
        byte_rate = min(UNKNOWN_SIZE, self.rate * block)
        return replace(self, block_align=block, bits=bits, bytes_per_second=byte_rate, extra=extra)

    def to_chunk(self) -> bytes:
        fields = self.tag, self.channels, self.rate, self.bytes_per_second, self.block_align, self.bits
        payload = struct.pack("<HHIIHH", *fields) + self.extra
        return b"fmt " + struct.pack("<I", len(payload)) + payload


@dataclass(frozen=True)
class WavHeader:
    magic: bytes  # the first four bytes of the file, such as RIFF
    format: WavFormat
    start: int  # offset of the audio data
    size: int  # its declared size in bytes; see MIN_UNKNOWN_SIZE

    @classmethod
    def read(cls, file: IO[bytes]) -> WavHeader | None:
        """Parse a file's header. Return None if the file is not WAV or has no data chunk."""
        file.seek(0)
        head = file.read(len(W64_GUID))
        magic = head[:4]
        byte_order = ">" if magic == b"RIFX" else "<"
        fmt = None
        ds64_size = 0
        for name, start, end in _iter_chunks(file, head):
            file.seek(start)
            if name == b"ds64":  # the 64-bit sizes of the file and of the audio data
                ds64_size = int.from_bytes(file.read(16)[8:], "little")
            elif name == b"fmt ":
                fmt = WavFormat.parse(file.read(min(end - start, MAX_FMT_BYTES)), byte_order)
            elif name == b"data" and fmt is not None:
                is_large = end - start == UNKNOWN_SIZE and magic in (b"RF64", b"BW64")
                return cls(magic, fmt, start, ds64_size if is_large else end - start)
        return None

    @property
    def seconds(self) -> Fraction | None:
        """The declared duration, if known. FFmpeg raises no error if the file is shorter than this."""
        if self.format.encoding not in CONSTANT_RATE_TAGS or not self.format.actual_bytes_per_second:
            return None
        is_known = 0 < self.size < (MIN_UNKNOWN_SIZE if self.magic == b"RIFF" else MIN_UNKNOWN_LARGE_SIZE)
        return Fraction(self.size, self.format.actual_bytes_per_second) if is_known else None


def _iter_chunks(file: IO[bytes], head: bytes) -> Iterator[Element]:
    """Yield the chunks of a file that starts with `head`. Yields nothing unless the file is a variant of WAV."""
    magic, form_type = head[:4], head[8:12]
    if head == W64_GUID:
        yield from iter_elements(file, parse_w64_chunk, W64_HEADER_BYTES)
    elif form_type == b"WAVE" and magic == b"RIFX":  # big-endian, like AIFF
        yield from iter_elements(file, parse_aiff_chunk, RIFF_HEADER_BYTES)
    elif form_type == b"WAVE" and magic in (b"RIFF", b"RF64", b"BW64"):
        yield from iter_elements(file, parse_riff_chunk, RIFF_HEADER_BYTES)


def repair_wav(file: AvInput, identity: Identity, warnings: SourceWarnings) -> AvInput:
    """Return the file with a corrected header if it is a WAV file that FFmpeg would misread, else unchanged."""
    try:
        binary = to_binary_file(file)
    except OSError:  # FFmpeg fails too, and reports why
        return file
    header = WavHeader.read(binary)
    if header is not None:
        file_bytes = identity.size_bytes or binary.seek(0, io.SEEK_END)
        overlay = _correct_header(binary, header, file_bytes, warnings)
        if overlay is not None:
            return cast(IO[bytes], overlay)
    # No repair is needed. Close the file if it was opened here from a path, or else rewind it for FFmpeg.
    if isinstance(file, str):
        binary.close()
    else:
        binary.seek(0)
    return file


def _correct_header(
    file: IO[bytes], header: WavHeader, file_bytes: int, warnings: SourceWarnings
) -> _HeaderOverlay | None:
    """Return a view of the file with a new header, or None if FFmpeg reads the original correctly."""
    if header.magic == b"RIFX":  # big-endian WAV, which FFmpeg reads as little-endian, so present it as AIFF-C
        is_size_known = 0 < header.size < MIN_UNKNOWN_SIZE
        size = header.size if is_size_known else min(file_bytes - header.start, MIN_UNKNOWN_SIZE)
        new_header = _build_aifc_header(header.format, size)
    else:
        fmt = _detect_format(file, header, file_bytes, warnings)
        size = _detect_data_size(file, replace(header, format=fmt), file_bytes, warnings)
        # Any garbage after the audio must be hidden, or FFmpeg would search it for chunks.
        ends_cleanly = _is_data_end(file, header.start + size, file_bytes)
        if fmt == header.format and size == header.size and ends_cleanly:
            return None
        new_header = _build_rf64_header(fmt, size)
    return _HeaderOverlay(file, new_header, header.start, min(header.start + size, file_bytes))


def _build_rf64_header(fmt: WavFormat, size: int) -> bytes:
    """Return an RF64 header (WAV with 64-bit sizes) for `size` bytes of audio."""
    unknown = struct.pack("<I", UNKNOWN_SIZE)
    chunk = fmt.to_chunk()
    riff_size = 4 + 36 + len(chunk) + 8 + size  # "WAVE", the ds64 chunk, the fmt chunk, and the data chunk
    sizes = struct.pack("<4sIQQQI", b"ds64", 28, riff_size, size, 0, 0)
    return b"RF64" + unknown + b"WAVE" + sizes + chunk + b"data" + unknown


def _build_aifc_header(fmt: WavFormat, size: int) -> bytes:
    """Return an AIFF-C header for `size` bytes of RIFX (big-endian WAV) audio, which FFmpeg reads as little-endian."""
    bits = min(64, 8 * fmt.block_align // max(1, fmt.channels))
    exponent = max(0, fmt.rate.bit_length() - 1)
    # AIFF stores the rate as an 80-bit float: an exponent with a bias of 16383, and a 64-bit mantissa.
    rate = struct.pack(">HQ", 16383 + exponent, fmt.rate << 63 - exponent)
    integer_codec = b"raw " if bits == 8 else b"NONE"  # 8-bit samples are unsigned
    codec = b"fl%d" % bits if fmt.encoding == IEEE_FLOAT else integer_codec
    common = struct.pack(">HIH", fmt.channels, size // max(1, fmt.block_align), bits) + rate + codec + bytes(2)
    chunks = b"COMM" + struct.pack(">I", len(common)) + common + b"SSND" + struct.pack(">III", 8 + size, 0, 0)
    return b"FORM" + struct.pack(">I", 4 + len(chunks) + size) + b"AIFC" + chunks


def _detect_format(file: IO[bytes], header: WavHeader, file_bytes: int, warnings: SourceWarnings) -> WavFormat:
    """Return the format with the real sample and block sizes. FFmpeg mistakes the valid bits for the sample size."""
    fmt = header.format
    if fmt.encoding not in (PCM, IEEE_FLOAT) or not fmt.channels or not fmt.rate:
        return fmt
    sample_bytes = _detect_sample_bytes(file, header, file_bytes)
    if sample_bytes is None:
        return fmt
    block_bytes = fmt.channels * sample_bytes
    is_plausible = 0 < sample_bytes <= MAX_SAMPLE_BYTES and block_bytes <= MAX_BLOCK_ALIGN
    is_header_right = fmt.block_align == block_bytes and math.ceil(fmt.valid_bits / 8) == sample_bytes
    if is_header_right or not is_plausible:
        return fmt
    if fmt.block_align != block_bytes:
        warnings.add(f"the header declares {fmt.block_align} bytes per sample, but there are {block_bytes}")
    return fmt.with_sample_size(sample_bytes)


def _detect_sample_bytes(file: IO[bytes], header: WavHeader, file_bytes: int) -> int | None:
    """Return the bytes that one sample occupies, or None if the format is best left to FFmpeg.

    The size can be derived from two header fields, `block_align` and `bits`. If `block_align` implies larger samples,
    the audio data is inspected to see whether the samples really are padded with zeros.
    """
    fmt = header.format
    size_by_block, remainder = divmod(fmt.block_align, fmt.channels)
    if not fmt.bits:
        return size_by_block
    size_by_bits = math.ceil(fmt.bits / 8)
    may_be_padded = remainder == 0 and size_by_bits < size_by_block <= MAX_PADDED_SAMPLE_BYTES
    if not may_be_padded:
        return size_by_bits
    blocks = _sample_blocks(file, header.start, file_bytes, fmt.block_align)
    if _are_cool_edit_floats(fmt, size_by_block, blocks):
        return None
    # In a padded sample, the valid bits are the upper bits, and the lower bytes are zero.
    lower_bytes = blocks.reshape(-1, size_by_block)[:, : size_by_block - size_by_bits]
    return size_by_bits if lower_bytes.any() else size_by_block


def _are_cool_edit_floats(fmt: WavFormat, declared: int, blocks: npt.NDArray[np.uint8]) -> bool:
    """Return True for floats that are labeled as 24-bit integers, as Cool Edit wrote them. FFmpeg handles these."""
    if (fmt.tag, fmt.bits, declared) != (PCM, 24, 4):
        return False
    levels = np.abs(blocks.view("<f4"))
    levels = levels[levels != 0]
    is_plausible = (levels > 2**-4) & (levels <= 2**24)  # integers that are read as floats are rarely in this range
    return len(levels) > 0 and float(np.mean(is_plausible)) > 0.9


def _sample_blocks(file: IO[bytes], start: int, end: int, block: int) -> npt.NDArray[np.uint8]:
    """Read and concatenate short, evenly spaced pieces of the file between the offsets `start` and `end`.

    The pieces are aligned to `block` bytes, so that no audio sample is split.
    """
    # `n // block * block` rounds n down to whole blocks.
    piece_bytes = max(1, CHECKED_BYTES // block) * block
    step = max(piece_bytes, (end - start) // CHECKED_PLACES // block * block)
    data = bytearray()
    last_position = start + max(0, end - start - piece_bytes) // block * block
    for position in (*range(start, last_position, step), last_position):
        file.seek(position)
        data += file.read(piece_bytes)
    return np.frombuffer(bytes(data[: len(data) // block * block]), np.uint8)


def _detect_data_size(file: IO[bytes], header: WavHeader, file_bytes: int, warnings: SourceWarnings) -> int:
    """Return the real size of the audio data. It exceeds the declared size if more audio follows the declared end.

    A truncated file keeps its declared size, so that the truncation is reported.
    """
    start = header.start
    declared = header.size
    available = file_bytes - start
    if declared > available:
        # A writer that does not know the size in advance declares a huge size, or 0.
        is_placeholder = declared >= MIN_UNKNOWN_SIZE
        return _find_data_end(file, start, file_bytes) - start if is_placeholder else declared
    if declared and _is_data_end(file, start + declared, file_bytes):
        return declared
    # 32-bit sizes wrap around at 4 GB, so the real size may be larger by a multiple of that.
    unwrapped_size = declared + (available - declared) // SIZE_MODULUS * SIZE_MODULUS
    has_wrapped = unwrapped_size > declared > 0 and _is_data_end(file, start + unwrapped_size, file_bytes)
    if declared and not has_wrapped and not _sample_blocks(file, start + declared, file_bytes, 1).any():
        return declared  # only zeros follow: space that a recorder preallocated
    size = unwrapped_size if has_wrapped else _find_data_end(file, start, file_bytes) - start
    if size - declared < header.format.actual_bytes_per_second * NEGLIGIBLE_SECONDS:
        return declared or size  # a declared size of 0 means unknown
    reason = "the size wrapped around at 4 GB; " if has_wrapped else ""
    warnings.add(f"the header declares {declared} bytes of audio, but the file holds {size}: {reason}reading all of it")
    return size


def _is_data_end(file: IO[bytes], position: int, file_bytes: int) -> bool:
    """Return True if the file ends, or another chunk begins, at this offset."""
    file.seek(position)
    after = file.read(32)
    # A known chunk name is enough, even if the chunk is truncated. One padding byte may precede the name.
    if TRAILING_CHUNK.match(after) or TRAILING_CHUNK.match(after, 1):
        return True
    # A W64 chunk is aligned to 8 bytes. Its size follows a 16-byte GUID, and includes that 24-byte header.
    padding_bytes = -position % 8
    (size,) = struct.unpack_from("<Q", after.ljust(32, b"\0"), padding_bytes + 16)
    is_w64_chunk = 24 <= size <= file_bytes - position
    return is_w64_chunk or any(_chunks_reach_end(file, at, file_bytes) for at in (position, position + 1))


def _find_data_end(file: IO[bytes], start: int, file_bytes: int) -> int:
    """Return the offset of the trailing chunks, or the file size if there are none."""
    first = max(start, file_bytes - SEARCHED_BYTES)
    file.seek(first)
    for match in TRAILING_CHUNK.finditer(file.read(SEARCHED_BYTES)):
        if _chunks_reach_end(file, first + match.start(), file_bytes):
            return first + match.start()
    return file_bytes


def _chunks_reach_end(file: IO[bytes], position: int, file_bytes: int) -> bool:
    """Return whether valid RIFF chunks fill the file from this offset to its end."""
    for _, start, end in iter_elements(file, parse_riff_chunk, position):
        if end > file_bytes:
            return False
        position = end + (end - start) % 2
    return position >= file_bytes - 1


class _HeaderOverlay(FileSlice):
    """A view of the first `end` bytes of `file`, with `header` in place of the first `replaced` bytes. Owns `file`."""

    def __init__(self, file: IO[bytes], header: bytes, replaced: int, end: int) -> None:
        self._header = header
        self._shift = len(header) - replaced
        super().__init__(file, 0, end + self._shift, owns_file=True)

    def _read_at(self, offset: int, count: int) -> bytes:
        data = self._header[offset : offset + count]
        if len(data) < count:
            data += super()._read_at(offset + len(data) - self._shift, count - len(data))
        return data
