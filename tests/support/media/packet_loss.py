"""Transport streams in which chosen frames have lost packets."""

import io
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import av

from support.media.encoded_videos import written

PACKET = 188
VIDEO_PID = 0x100  # FFmpeg's ID for the first stream
DAMAGED_FRAMES = (13, 20, 44, 45, 57, 70)  # 44 and 45 are neighbors; 20 and 70 are keyframes
# No B-frames: after packet loss, FFmpeg outputs reordered frames in a different order.
# A low, constant quantizer gives every frame several packets.
CODECS: dict[str, dict[str, Any]] = {
    "h264": {"options": {"x264-params": "qp=8:bframes=0:scenecut=0"}},
    "hevc": {"codec": "libx265", "options": {"x265-params": "log-level=none:qp=8:keyint=10:min-keyint=10:bframes=0"}},
    "mpeg2": {"codec": "mpeg2video", "options": {"qmin": "1", "qmax": "1"}},
    "mpeg4": {"codec": "mpeg4", "options": {"qmin": "1", "qmax": "1"}},
}


def packets(path: Path, codec: str) -> list[bytes]:
    """Write a transport stream of a hundred noisy frames, and return its packets."""
    data = written(path, b_frames=None, **CODECS[codec]).read_bytes()
    return [data[at : at + PACKET] for at in range(0, len(data), PACKET)]


def group_by_frame(found: list[bytes]) -> list[list[int]]:
    """Return the indices of each frame's packets."""
    frames: list[list[int]] = []
    for index, packet in enumerate(found):
        pid = int.from_bytes(packet[1:3], "big") & 0x1FFF
        starts_frame = packet[1] & 0x40  # payload_unit_start_indicator
        if pid == VIDEO_PID:
            if starts_frame:
                frames.append([])
            frames[-1].append(index)
    return frames


def lossy(path: Path, *, codec: str = "h264", frames: Sequence[int] = DAMAGED_FRAMES, suffix: str = ".ts") -> Path:
    """Write a transport stream in which these frames lost their last two packets, or copy it to another container.

    Other losses may damage no frame: a packet can hold a table, a frame's header, or little more than padding.
    """
    found = packets(path.with_suffix(".ts"), codec)
    packets_by_frame = group_by_frame(found)
    assert all(len(packets_by_frame[frame]) > 2 for frame in frames), "each frame must keep its header"
    lost_packets = {index for frame in frames for index in packets_by_frame[frame][-2:]}
    kept = b"".join(packet for index, packet in enumerate(found) if index not in lost_packets)
    if suffix == ".ts":
        path.with_suffix(suffix).write_bytes(kept)
        return path.with_suffix(suffix)
    with av.open(io.BytesIO(kept)) as lost, av.open(str(path.with_suffix(suffix)), "w") as copy:
        stream = copy.add_stream_from_template(lost.streams.video[0])
        for packet in lost.demux(video=0):
            if packet.size:
                packet.stream = stream
                copy.mux(packet)
    return path.with_suffix(suffix)
