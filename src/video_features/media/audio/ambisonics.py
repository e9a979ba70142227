"""Finds the omnidirectional channel (W) of ambisonic audio. The other channels hold directions, which cancel out.

| format | declaration |
|---|---|
| Opus, and others that FFmpeg recognizes | the channel layout |
| MP4, MOV | the box `SA3D` in the sample entry. The AAC decoder replaces the layout that FFmpeg reads from it |
| WAV (.amb) | the B-format GUID in the header |
"""

from __future__ import annotations

import struct
from typing import IO, TYPE_CHECKING

from ..containers.container import MP4, Container, once_per_stream
from ..parsers.container_elements import find_mp4_track, find_sample_entry, iter_boxes, unpack_at

if TYPE_CHECKING:
    from av.audio.stream import AudioStream

FIRST_ORDER_CHANNELS = 4
AUDIO_ENTRY_BYTES = {0: 28, 1: 44, 2: 64}  # the fixed fields of an audio sample entry, by its version
B_FORMAT_GUID_END = bytes.fromhex("2107d3118644c8c1ca000000")
WAV_HEADER_BYTES = 1024


@once_per_stream
def find_omnidirectional_channel(container: Container, stream: AudioStream) -> int | None:
    """Return the index of the channel W, or None if the stream is not declared as ambisonic."""
    count = stream.codec_context.channels
    if count < FIRST_ORDER_CHANNELS:
        return None
    if container.format == MP4:
        with container.open_binary() as file:
            channel_map = _read_sa3d_map(file, stream.id, count)
        if 0 in channel_map:
            return channel_map.index(0)
    if container.format == "wav" and B_FORMAT_GUID_END in container.read_first_bytes(WAV_HEADER_BYTES):
        return 0
    layout = container.custom_layouts.get(stream.index) or stream.codec_context.layout.name
    return 0 if layout.startswith("ambisonic") else None


def _read_sa3d_map(file: IO[bytes], track_id: int, count: int) -> tuple[int, ...]:
    """Return the ambisonic component of each of a track's `count` channels, or () if it has no valid `SA3D` box."""
    track = find_mp4_track(file, track_id)
    entry = None if track is None else find_sample_entry(file, track)
    if entry is None:
        return ()
    try:
        (version,) = unpack_at(file, entry.start, ">8xH")
        for box in iter_boxes(file, entry.start + AUDIO_ENTRY_BYTES.get(version, AUDIO_ENTRY_BYTES[0]), entry.end):
            if box.name == b"SA3D":
                (declared_count,) = unpack_at(file, box.start, ">8xI")
                return unpack_at(file, box.start + 12, f">{min(count, declared_count)}I")
    except struct.error:  # a truncated box
        return ()
    return ()
