"""Finds the omnidirectional channel (W) of ambisonic audio. The other channels hold directions, which cancel out.

| format | declaration |
|---|---|
| Opus, and others that FFmpeg recognizes | the channel layout |
| MP4, MOV | the box `SA3D` in the sample entry. The AAC decoder replaces the layout that FFmpeg reads from it |
| WAV (.amb) | the B-format GUID in the header |
"""

import struct
from collections.abc import Iterator
from typing import IO, TYPE_CHECKING

from ..containers.container import MP4, Container, once_per_stream
from ..parsers.container_elements import Element, find_mp4_track, find_sample_entry, iter_boxes

if TYPE_CHECKING:
    from av.audio.stream import AudioStream

FIRST_ORDER_CHANNELS = 4
AUDIO_ENTRY_BYTES = {0: 28, 1: 44, 2: 64}  # the fixed fields of an audio sample entry, by its version
B_FORMAT_GUID_END = bytes.fromhex("2107d3118644c8c1ca000000")
WAV_HEADER_BYTES = 1024
MAX_SA3D_BYTES = 4096  # enough for 1000 channels


@once_per_stream
def find_omnidirectional_channel(container: Container, stream: AudioStream) -> int | None:
    """Return the index of the channel W, or None if the stream is not declared as ambisonic."""
    count = stream.codec_context.channels
    if count < FIRST_ORDER_CHANNELS:
        return None
    channel_map = _parse_channel_map(read_sa3d(container, stream) or b"", count)
    if 0 in channel_map:
        return channel_map.index(0)
    if container.format == "wav" and B_FORMAT_GUID_END in container.read_first_bytes(WAV_HEADER_BYTES):
        return 0
    return 0 if stream.codec_context.layout.name.startswith("ambisonic") else None


def read_sa3d(container: Container, stream: AudioStream) -> bytes | None:
    """Return the payload of a stream's `SA3D` box, or None if it has none."""
    if container.format != MP4 or stream.codec_context.channels < FIRST_ORDER_CHANNELS:
        return None
    with container.open_binary() as file:
        track = find_mp4_track(file, stream.id)
        if track is None:
            return None
        for box in iter_audio_entry_boxes(file, track):
            if box.name == b"SA3D":
                file.seek(box.start)
                return file.read(min(box.end - box.start, MAX_SA3D_BYTES))
    return None


def iter_audio_entry_boxes(file: IO[bytes], track: Element) -> Iterator[Element]:
    """Yield the boxes inside an audio track's first sample description."""
    entry = find_sample_entry(file, track)
    if entry is not None:
        file.seek(entry.start + 8)
        version = int.from_bytes(file.read(2), "big")
        yield from iter_boxes(file, entry.start + AUDIO_ENTRY_BYTES.get(version, AUDIO_ENTRY_BYTES[0]), entry.end)


def _parse_channel_map(sa3d: bytes, count: int) -> tuple[int, ...]:
    """Return the ambisonic component of each of a track's `count` channels, or () if the box is truncated."""
    try:
        (declared_count,) = struct.unpack_from(">8xI", sa3d)
        return struct.unpack_from(f">12x{min(count, declared_count)}I", sa3d)
    except struct.error:
        return ()
