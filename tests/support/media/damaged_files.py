"""Recordings whose frames show their index, and damage that is placed by frame."""

from collections.abc import Iterable
from fractions import Fraction
from pathlib import Path

import av
import numpy as np

from support.media.media_files import make_reproducible, tones
from support.media.numbered_frames import numbered

FPS, GOP, FRAMES, RATE = 25, 25, 200, 48_000
X264 = "libx264", {"preset": "veryfast", "x264-params": "scenecut=0"}
X265 = "libx265", {"preset": "ultrafast", "x265-params": "log-level=none:open-gop=0:scenecut=0:pools=none"}
# {file name: (the video codec and its options, the audio codec)}
FORMATS = {
    "h264.mp4": (X264, "aac"),
    "hevc.mov": (X265, "aac"),
    "h264.mkv": (X264, "aac"),
    "vp9.webm": (("libvpx-vp9", {"deadline": "realtime", "cpu-used": "8", "keyint_min": str(GOP)}), "libopus"),
    "h264.ts": (X264, "aac"),
    "h264.m2ts": (X264, "ac3"),
    "h264.flv": (X264, "aac"),
    "mpeg2.mpg": (("mpeg2video", {"sc_threshold": "1000000000"}), "mp2"),
    "mpeg4.avi": (("mpeg4", {"sc_threshold": "1000000000"}), "pcm_s16le"),
    "wmv2.wmv": (("wmv2", {"sc_threshold": "1000000000"}), "wmav2"),
    "h264.nut": (X264, "mp2"),
}


def write_recording(
    folder: Path, name: str, *, indices: Iterable[int] = range(FRAMES), audio: bool = True, movflags: str = "faststart"
) -> Path:
    """Write the frames with these indices, each at its own time. Noise gives all packets a similar size."""
    (codec, options), audio_codec = FORMATS[name]
    path = folder / name
    frames = numbered(FRAMES)
    noise = np.random.default_rng(0).integers(0, 256, (FRAMES, 32, 64, 3), np.uint8)
    with av.open(str(path), "w", options={"movflags": movflags} if path.suffix in (".mp4", ".mov") else {}) as file:
        video = file.add_stream(codec, rate=FPS, options=dict(options))
        video.width, video.height, video.pix_fmt = 64, 64, "yuv420p"
        video.gop_size, video.bit_rate = GOP, 300_000
        make_reproducible(video)
        sound = file.add_stream(audio_codec, rate=RATE, layout="mono") if audio else None
        if sound is not None and audio_codec == "wmav2":
            sound.bit_rate = 64_000
        samples = tones(FRAMES / FPS, RATE).reshape(FRAMES, 1, -1)
        indices = set(indices)
        for index in range(FRAMES):
            if index in indices:
                frame = av.VideoFrame.from_ndarray(np.concatenate([frames[index], noise[index]]), format="rgb24")
                frame.pts, frame.time_base = index, Fraction(1, FPS)
                file.mux(video.encode(frame))
            if sound is not None:
                chunk = av.AudioFrame.from_ndarray(samples[index], format="s16", layout="mono")
                chunk.sample_rate, chunk.pts, chunk.time_base = RATE, index * RATE // FPS, Fraction(1, RATE)
                file.mux(sound.encode(chunk))
        for stream in file.streams:
            file.mux(stream.encode())
    return path


def list_packets(path: Path) -> list[tuple[int | None, bytes]]:
    """Return the position and content of each video packet, in decoding order."""
    with av.open(str(path)) as file:
        return [(packet.pos, bytes(packet)) for packet in file.demux(video=0) if packet.size]


def find_position(path: Path, packet: int) -> int:
    """Return where a video packet, or the next one that has a position, starts in the file."""
    return next(position for position, _ in list_packets(path)[packet:] if position is not None)


def overwrite(path: Path, start: int, data: bytes) -> Path:
    with path.open("r+b") as file:
        file.seek(start)
        file.write(data)
    return path


def erase_packets(path: Path, first: int, stop: int) -> Path:
    """Write zeros from the start of one video packet to that of another, and so also over the audio in between."""
    start = find_position(path, first)
    return overwrite(path, start, bytes(find_position(path, stop) - start))


def spoil_packets(path: Path, packets: Iterable[int]) -> Path:
    """Make video packets undecodable, and leave the container intact. Not for MPEG streams, which split packets."""
    data, contents = path.read_bytes(), list_packets(path)
    for packet in packets:
        _, content = contents[packet]
        overwrite(path, data.index(content), b"\x7f" + b"\xff" * (len(content) - 1))
    return path


def truncate(path: Path, packet: int) -> Path:
    """End a file in the middle of a video packet."""
    path.write_bytes(path.read_bytes()[: find_position(path, packet) + 40])
    return path
