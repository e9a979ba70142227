"""Tallies the audio that cannot be decoded, and recognizes the tags and padding that are no loss."""

import re
from fractions import Fraction
from typing import IO

from ...errors import pluralize
from ..losses import LossWarning

MIN_INTACT_SECONDS = 0.1  # less audio between two losses does not separate them, because garbage sometimes decodes
MAX_LISTED_PLACES = 5
# ID3v2 with its size in 7-bit digits, the header (not the footer) of APEv2 with its size, or a whole ID3v1 tag.
TAG = re.compile(
    rb"\0*ID3[\2-\4]\0.(?P<id3>[\0-\x7f]{4})|APETAGEX.{4}(?P<ape>.{4}).{7}[\xa0\xe0].{8}|TAG.{125}", re.DOTALL
)
XING_HEADER = re.compile(rb"(Xing|Info)\0{3}[\x03\x07\x0b\x0f].{4}(?P<size>.{4})", re.DOTALL)
MAX_MP3_FRAME_BYTES = 1441
BLOCK_BYTES = 1 << 20


class AudioLosses:
    """The undecodable parts of a track. Times are in seconds."""

    def __init__(self) -> None:
        self.total = Fraction(0)
        self.filled = Fraction(0)  # the part of `total` that silence replaces
        self._starts: list[Fraction] = []
        self._end = Fraction(0)  # of the last loss

    def add(self, start: Fraction, seconds: Fraction, *, is_filled: bool) -> None:
        if not self._starts or start - self._end >= MIN_INTACT_SECONDS:
            self._starts.append(start)
        self._end = start + seconds
        self.total += seconds
        if is_filled:
            self.filled += seconds

    @property
    def last_range(self) -> tuple[Fraction, Fraction]:
        return self._starts[-1], self._end

    def list_warnings(self) -> list[str]:
        if not self._starts:
            return []
        places = [f"{float(start):.2f} s" for start in self._starts[:MAX_LISTED_PLACES]]
        if len(self._starts) > len(places):
            places.append(f"and {pluralize(len(self._starts) - len(places), 'other place')}")
        repair = "replaced with silence" if self.filled else "skipped"
        if 0 < self.filled < self.total:
            repair += f", except for {float(self.total - self.filled):.2f} s that are skipped"
        text = f"{float(self.total):.2f} s of the audio cannot be decoded, at {', '.join(places)}: {repair}"
        return [LossWarning(text, "audio")]


def skip_tags(data: bytes, position: int = 0) -> int:
    """Return the offset after the consecutive tags at `position`. It may lie beyond `data`."""
    while match := TAG.match(data, position):
        size = int.from_bytes(match["ape"] or b"", "little")
        for digit in match["id3"] or b"":
            size = size * 128 + digit
        position = match.end() + size
    return position


def read_between(file: IO[bytes], position: int, before: bytes, after: bytes) -> bytes:
    """Return up to `BLOCK_BYTES` that lie between two packets, without leading tags.

    The packets are searched from `position` on, because FFmpeg's positions omit the bytes that it has dropped.
    """
    file.seek(position)
    data = file.read(BLOCK_BYTES)
    start = skip_tags(data, data.find(before) + len(before))
    between, _, _ = data[start:].partition(after)
    return between


def has_last_ogg_page(file: IO[bytes], position: int) -> bool:
    """Return whether a page with the end-of-stream flag follows. An unfinished download has none."""
    file.seek(position)
    return re.search(rb"OggS\0[\4-\7]", file.read(BLOCK_BYTES)) is not None


def is_padded_after(file: IO[bytes], first_byte: int, end_byte: int) -> bool:
    """Return whether only tags and zeros follow the audio packets that lie between two offsets.

    An unfinished download may also end in zeros, so an MP3 must first reach any size that its header declares.
    """
    header_start = file.seek(max(0, first_byte - MAX_MP3_FRAME_BYTES))
    header = XING_HEADER.search(file.read(first_byte - header_start))
    if header and end_byte < header_start + int.from_bytes(header["size"], "big") - MAX_MP3_FRAME_BYTES:
        return False
    file.seek(end_byte)
    file.seek(end_byte + skip_tags(file.read(BLOCK_BYTES)))
    has_zeros = False
    while block := file.read(BLOCK_BYTES):
        rest = block.lstrip(b"\0")
        if skip_tags(rest) < len(rest):
            return False
        has_zeros = True
    return has_zeros
