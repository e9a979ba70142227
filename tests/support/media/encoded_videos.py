"""Videos of moving noise in many codecs and containers, and copies of videos with an edited header."""

import functools
import itertools
import struct
from collections.abc import Callable, Iterator
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt

from support.media.media_files import make_reproducible, tones

COUNT = 100  # frames per video, at 25 fps if the rate is constant; most videos have a keyframe every 10 frames


def moving(count: int) -> list[npt.NDArray[np.uint8]]:
    """Return frames of moving noise, with a cut every 37 frames. Motion makes the codec refer to other frames."""
    noise = np.random.default_rng(0).integers(0, 255, (24, 32, 3), np.uint8).repeat(4, 0).repeat(4, 1)
    shifted = (np.roll(noise, (2 * k, 3 * k), (0, 1))[:48, :64] for k in range(count))
    return [255 - rgb if k // 37 % 2 else rgb for k, rgb in enumerate(shifted)]


def written(
    path: Path,
    *,
    codec: str = "libx264",
    options: dict[str, str] | None = None,
    gop: int = 10,
    b_frames: int | None = 3,
    pix_fmt: str = "yuv420p",
    fps: Fraction = Fraction(25),
    pts: Callable[[int], int] = lambda k: k,
    change: Callable[[av.Packet], None] = lambda packet: None,
    muxing: dict[str, str] | None = None,
    sound: npt.NDArray[np.int16] | None = None,
) -> Path:
    """Write a video of `moving`. `pts(k)` is the time of frame k in ticks of 1/fps. `change` edits every packet."""
    with av.open(str(path), "w", options=muxing or {}) as container:
        video: Any = container.add_stream(codec, rate=fps)
        video.width, video.height, video.pix_fmt = 64, 48, pix_fmt
        audio: Any = None if sound is None else container.add_stream("aac", rate=48_000, layout="mono")
        video.codec_context.time_base = video.time_base = 1 / fps
        given = {} if b_frames is None else {"bf": str(b_frames)}
        video.codec_context.options = {"g": str(gop), **given, **(options or {})}
        make_reproducible(video)
        packets: list[av.Packet] = []
        for k, rgb in enumerate(moving(COUNT)):
            frame = av.VideoFrame.from_ndarray(np.ascontiguousarray(rgb), format="rgb24")
            frame.pts, frame.time_base = pts(k), 1 / fps
            packets += video.encode(frame)
        packets += video.encode()
        for packet in packets:
            change(packet)
        if sound is not None:
            for start in range(0, len(sound), 1024):
                piece = sound[start : start + 1024].astype(np.float32).reshape(1, -1) / 32768
                audio_frame = av.AudioFrame.from_ndarray(piece, format="fltp", layout="mono")
                audio_frame.sample_rate, audio_frame.pts, audio_frame.time_base = 48_000, start, Fraction(1, 48_000)
                packets += audio.encode(audio_frame)
            packets += audio.encode()
            packets.sort(key=lambda packet: (packet.dts or 0) * packet.time_base)
        for packet in packets:
            container.mux(packet)
    return path


def shift_back(packet: av.Packet) -> None:
    """Shift a packet back by seven frames. An edit list then cuts off the first seven frames."""
    packet.pts, packet.dts = packet.pts - 7, packet.dts - 7


def turned(path: Path) -> Path:
    """Write a video with a rotation of 90 degrees, as phones do."""
    data = bytearray(written(path).read_bytes())
    matrix = data.index(b"tkhd") + 4 + 4 + 20 + 16
    for place, value in zip((0, 4, 12, 16), (0, 1, -1, 0), strict=True):
        struct.pack_into(">i", data, matrix + place, value << 16)
    path.write_bytes(data)
    return path


def without_order(packet: av.Packet) -> None:
    """Set the display time to the decoding time, as happens when an AVI file is remuxed."""
    packet.pts = packet.dts


VARIABLE = [20 * tick for tick in itertools.accumulate(1 + 7 * k * k % 5 for k in range(COUNT))]
OPEN_GOP = {"x264-params": "open-gop=1:b-adapt=0:scenecut=0"}
X265 = {"x265-params": "log-level=none:keyint=10:min-keyint=10:open-gop=1:bframes=3:b-adapt=0"}
X265_RADL = {"x265-params": "log-level=none:keyint=10:min-keyint=10:open-gop=0:radl=2:bframes=3:b-adapt=0"}
WRITE: dict[str, Callable[[Path], Path]] = {
    "h264.mp4": written,
    "h264.mkv": written,
    "open.mp4": functools.partial(written, options=OPEN_GOP),
    "open.mkv": functools.partial(written, options=OPEN_GOP),
    "hevc.mp4": functools.partial(written, codec="libx265", b_frames=None, options=X265),
    "decodable_leading.mp4": functools.partial(written, codec="libx265", b_frames=None, options=X265_RADL),
    "one_keyframe.mp4": functools.partial(written, gop=1000, options={"x264-params": "scenecut=0"}),
    "refreshed.mp4": functools.partial(written, b_frames=0, options={"x264-params": "intra-refresh=1"}),
    "mpeg4.mp4": functools.partial(written, codec="mpeg4", b_frames=2),
    "mpeg2.mkv": functools.partial(written, codec="mpeg2video", b_frames=2),
    "vp9.webm": functools.partial(written, codec="libvpx-vp9", b_frames=None),
    "ffv1.mkv": functools.partial(written, codec="ffv1", b_frames=None, pix_fmt="bgr0"),
    "prores.mov": functools.partial(written, codec="prores_ks", b_frames=None, pix_fmt="yuv422p10le"),
    "variable.mp4": functools.partial(written, fps=Fraction(1000), pts=VARIABLE.__getitem__),
    "variable.mkv": functools.partial(written, fps=Fraction(1000), pts=VARIABLE.__getitem__),
    "ntsc.mkv": functools.partial(written, fps=Fraction(30000, 1001)),
    "turned.mp4": turned,
    "starts_late.mp4": functools.partial(written, pts=lambda k: k + 200),
    "after_sound.mp4": functools.partial(written, pts=lambda k: k + 13, sound=tones(5, 48_000)),
    "after_sound.mkv": functools.partial(written, pts=lambda k: k + 13, sound=tones(5, 48_000)),
    "edit_list.mp4": functools.partial(
        written, change=shift_back, muxing={"avoid_negative_ts": "disabled", "use_editlist": "1"}
    ),
    "fragments.mp4": functools.partial(written, muxing={"movflags": "frag_keyframe+empty_moov"}),
    "no_index.webm": functools.partial(written, codec="libvpx-vp9", b_frames=None, muxing={"live": "1"}),
    "wrong_times.mp4": functools.partial(written, change=without_order),
    "wrong_times_open.mp4": functools.partial(written, change=without_order, options=OPEN_GOP),
    "h264.ts": written,
    "mpeg4.avi": functools.partial(written, codec="mpeg4", b_frames=2),
}


def swapped(packet: av.Packet) -> None:
    """Swap the display times of the fourth and fifth frame of every ten frames."""
    assert packet.pts is not None
    packet.pts += {3: 1, 4: -1}.get(packet.pts % 10, 0)


# {how a player shows the stored frame: the 2×2 part of the display matrix in MP4, rows (a b) and (c d)}
MATRICES = {
    "clockwise": ((0, 1, -1, 0), lambda rgb: np.rot90(rgb, -1)),
    "upside down": ((-1, 0, 0, -1), lambda rgb: np.rot90(rgb, 2)),
    "anticlockwise": ((0, -1, 1, 0), lambda rgb: np.rot90(rgb, 1)),
    "mirrored": ((-1, 0, 0, 1), lambda rgb: rgb[:, ::-1]),
    "flipped": ((1, 0, 0, -1), lambda rgb: rgb[::-1]),
    "transposed": ((0, 1, 1, 0), lambda rgb: np.swapaxes(rgb, 0, 1)),
}


def with_matrix(plain: Path, turned: Path, numbers: tuple[int, ...]) -> Path:
    """Write a copy of an MP4 with a display matrix: the numbers a, b, c and d."""
    data = bytearray(plain.read_bytes())
    # tkhd: version and flags, times, ID and duration, then 16 other bytes, then the matrix in 16.16 fixed point.
    matrix = data.index(b"tkhd") + 4 + 4 + 20 + 16
    for place, value in zip((0, 4, 12, 16), numbers, strict=True):
        struct.pack_into(">i", data, matrix + place, value << 16)
    turned.write_bytes(data)
    return turned


def faststart(source: Path, target: Path) -> Path:
    """Copy the packets and put the header first, so that a truncated file still opens."""
    with av.open(str(source)) as read, av.open(str(target), "w", options={"movflags": "faststart"}) as written:
        stream = read.streams.video[0]
        copy = written.add_stream_from_template(stream)
        for packet in packets(read.demux(stream)):
            packet.stream = copy
            written.mux(packet)
    return target


def packets(demuxed: Iterator[av.Packet]) -> Iterator[av.Packet]:
    return (packet for packet in demuxed if packet.dts is not None)
