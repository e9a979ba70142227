"""Builds broadcasts and other recordings whose streams can be told apart by their color and pitch."""

import struct
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from support.media.ffmpeg_cli import ffmpeg

RATE = 48_000
H264 = "-c:v libx264 -preset ultrafast -pix_fmt yuv420p -g 10"
AUDIO_PID = 257


def picture(seconds: float, color: str = "gray") -> str:
    return f"-f lavfi -i color={color}:s=64x32:r=10:d={seconds}"


def tone(seconds: float, hertz: int = 440) -> str:
    return f"-f lavfi -i sine=f={hertz}:r={RATE}:d={seconds}"


def find_pitch(samples: Any) -> int:
    """Return the strongest frequency, rounded to 10 Hz, or 0 for silence."""
    if samples.std() < 0.01:
        return 0
    return 10 * round(np.abs(np.fft.rfft(samples.ravel())).argmax() * RATE / samples.size / 10)


class Part(NamedTuple):
    color: str
    hertz: int
    video_pid: int
    audio_pid: int
    options: str = ""


def write_broadcast(path: Path, *parts: Part, seconds: int = 8) -> Path:
    """Join transport streams on one clock, each with a new program map. They stay beside the file as 0.ts, 1.ts, …"""
    files = [path.with_name(f"{number}.ts") for number in range(len(parts))]
    for number, (part, file) in enumerate(zip(parts, files, strict=True)):
        pids = f"-streamid 0:{part.video_pid} -streamid 1:{part.audio_pid}"
        muxer = f"-output_ts_offset {1 + number * seconds} -tables_version {number} -muxrate 600k"
        inputs = f"{picture(seconds, part.color)} {tone(seconds, part.hertz)}"
        ffmpeg(f"{inputs} {H264} -b:a 64k {pids} {muxer} {part.options}", file)
    path.write_bytes(b"".join(file.read_bytes() for file in files))
    return path


def write_empty_audio(path: Path) -> Path:
    """Write 3 s of video that declares audio and has no packet of it."""
    if path.suffix != ".ts":
        ffmpeg(f"{picture(3)} {tone(3)} {H264} -af aselect=0 -c:a aac -movflags empty_moov", path)
        return path
    data = ffmpeg(f"{picture(3)} {tone(3)} {H264} -c:a aac -f mpegts -")
    packets = np.frombuffer(data, np.uint8).reshape(-1, 188)
    pids = (packets[:, 1] & 31).astype(int) * 256 + packets[:, 2]
    packets[pids != AUDIO_PID].tofile(path)
    return path


def build_box(name: bytes, payload: bytes) -> bytes:
    return struct.pack(">I4s", 8 + len(payload), name) + payload


def add_to_sample_entry(path: Path, entry: bytes, boxes: bytes) -> None:
    """Append boxes to the sample entry with this name, in an MP4 or MOV file whose `moov` box comes last."""
    data = bytearray(path.read_bytes())
    position = entry_position = data.index(entry, data.rindex(b"moov"))
    (entry_size,) = struct.unpack_from(">I", data, position - 4)
    for name in (entry, b"stsd", b"stbl", b"minf", b"mdia", b"trak", b"moov"):
        position = data.rindex(name, 0, position + 4)
        (size,) = struct.unpack_from(">I", data, position - 4)
        struct.pack_into(">I", data, position - 4, size + len(boxes))
    end = entry_position - 4 + entry_size
    path.write_bytes(data[:end] + boxes + data[end:])
