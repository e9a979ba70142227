"""Finds the tags in a keyframe that FFmpeg's decoder keeps for all later frames, unless these have their own.

joined clips   plain   tagged   plain
full decode    plain   tagged   tagged      so the tagged clip must not be skipped
"""

import re
from typing import TYPE_CHECKING

from .h264 import NalParser

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream
    from av.video.stream import VideoStream

HEADER_BYTES = 1024
TAG_PATTERNS = {
    # A sequence display extension that has a color description.
    "mpeg2video": re.compile(rb"\0\0\x01\xb5[\x21\x23\x25\x27\x29\x2b]...", re.DOTALL),
    # The visual object header with the color tags, and the encoder's name, which selects workarounds.
    "mpeg4": re.compile(rb"\0\0\x01\xb5.{1,5}?(?=\0\0\x01)|(?:DivX|XviD|Lavc|FFmpe|ffmpeg)[ -~]*", re.DOTALL),
    # Comments that declare the limited range of values, or that the frames are upside down.
    "mjpeg": re.compile(rb"CS=ITU601|Intel\(R\) JPEG Library, version 1|Metasoft MJPEG Codec"),
}


class LastingTagFinder:
    """Reads the keyframes of one stream."""

    def __init__(self, stream: VideoStream) -> None:
        self._pattern = TAG_PATTERNS.get(stream.codec_context.codec.canonical_name)
        self._parser = NalParser.from_stream(stream)
        self._header = stream.codec_context.extradata or b""

    @property
    def is_needed(self) -> bool:
        """False if the codec's keyframes replace all tags."""
        return self._pattern is not None or self._parser is not None

    def find(self, keyframe: Packet[Stream]) -> frozenset[bytes]:
        """Return a keyframe's tags, except those that the file's header has too."""
        tags: list[bytes] = []
        if self._parser is not None:
            tags = self._parser.list_lasting_tags(keyframe)
        elif self._pattern is not None:
            tags = self._pattern.findall(bytes(memoryview(keyframe)[:HEADER_BYTES]))
        return frozenset(tag for tag in tags if tag not in self._header)
