"""Writes small synthetic video and audio files."""

import os
import zlib
from collections.abc import Callable, Iterable
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt

Pictures = Iterable[npt.NDArray[np.uint8]]


def make_reproducible(stream: Any) -> None:
    """Make an encoder write the same bytes for the same frames. Call this after setting the encoder's options.

    The default number of threads follows the CPU affinity. With AVX-512, x264's rate control (mbtree) depends on
    uninitialized memory, and so on what the process did before; `cpu-independent` selects its C code.
    """
    context = stream.codec_context
    context.thread_count = 1
    if context.name == "libx264":
        parameters = [context.options.get("x264-params"), "cpu-independent=1"]
        context.options["x264-params"] = ":".join(filter(None, parameters))


def gray_frames(count: int, height: int = 48, width: int = 64) -> Pictures:
    """At most 40 pictures, identified by their brightness: picture k is grey 16 + 6k."""
    return (np.full((height, width, 3), 16 + 6 * k, np.uint8) for k in range(count))


def write_video(
    path: Path,
    pictures: Pictures,
    *,
    fps: Fraction = Fraction(25),
    pts: Callable[[int], int] = lambda k: k,
    codec: str = "libx264",
    pix_fmt: str = "yuv420p",
    b_frames: int = 0,
    options: dict[str, str] | None = None,
) -> Path:
    """Encode pictures; `pts(k)` is the time of picture k in ticks of 1/fps. options: of FFmpeg's muxer

    The title makes files with equal frames differ, because a run does not extract identical files twice.
    """
    with av.open(str(path), "w", options=options or {}) as container:
        container.metadata["title"] = f"{zlib.crc32(os.fsencode(Path(path).name)):08x}"
        stream = None
        for k, rgb in enumerate(pictures):
            if stream is None:
                stream = container.add_stream(codec, rate=fps)
                stream.height, stream.width = rgb.shape[:2]
                stream.pix_fmt = pix_fmt
                stream.bit_rate = 4_000_000
                if b_frames:
                    stream.codec_context.options = {"bf": str(b_frames)}
                stream.codec_context.time_base = 1 / fps
                stream.time_base = 1 / fps
                make_reproducible(stream)
            frame = av.VideoFrame.from_ndarray(rgb, format="rgb24")
            frame.pts, frame.time_base = pts(k), 1 / fps
            container.mux(stream.encode(frame))
        assert stream is not None
        container.mux(stream.encode())
    return path


def tones(seconds: float, rate: int = 16_000, channels: int = 1) -> npt.NDArray[np.int16]:
    """int16 (n, channels): quiet noise and a rising tone, different per channel, so that no two moments sound alike."""
    t = np.arange(round(seconds * rate)) / rate
    noise = np.random.default_rng(0).uniform(-0.02, 0.02, len(t))
    waves = [0.4 * np.sin(2 * np.pi * (200 + 50 * channel + 60 * t) * t) + noise for channel in range(channels)]
    return np.round(np.stack(waves, axis=1) * 32767).astype(np.int16)


def write_audio(
    path: Path,
    samples: npt.NDArray[np.int16],
    *,
    rate: int = 16_000,
    codec: str = "pcm_s16le",
    pts: Callable[[int], int] = lambda k: k,
    pictures: Pictures = (),
    picture_pts: Callable[[int], int] = lambda k: k,
    fps: Fraction = Fraction(25),
    options: dict[str, str] | None = None,
) -> Path:
    """Encode samples, int16 (n, channels), beside pictures at `fps` if there are any.

    pts(k): the time of sample k in ticks of 1/rate; picture_pts(k): the time of picture k in ticks of 1/fps
    """
    layout = {1: "mono", 2: "stereo"}[samples.shape[1]]
    with av.open(str(path), "w", options=options or {}) as container:
        stream = container.add_stream(codec, rate=rate, layout=layout)
        stream.time_base = Fraction(1, rate)
        frames = [av.VideoFrame.from_ndarray(rgb, format="rgb24") for rgb in pictures]
        video = container.add_stream("libx264", rate=fps) if frames else None
        if video is not None:
            video.width, video.height, video.pix_fmt = frames[0].width, frames[0].height, "yuv420p"
            make_reproducible(video)
            for k, frame in enumerate(frames):
                frame.pts, frame.time_base = picture_pts(k), 1 / fps
                container.mux(video.encode(frame))
            container.mux(video.encode())
        if not stream.codec_context.is_open:
            stream.codec_context.open()  # opening the codec sets its frame size
        convert = av.AudioResampler(format=stream.codec_context.format, layout=layout, rate=rate)
        size = stream.codec_context.frame_size or 1024
        for start in range(0, len(samples), size):
            piece = np.ascontiguousarray(samples[start : start + size]).reshape(1, -1)
            sound = av.AudioFrame.from_ndarray(piece, format="s16", layout=layout)
            sound.sample_rate, sound.pts, sound.time_base = rate, pts(start), Fraction(1, rate)
            for converted in convert.resample(sound):
                container.mux(stream.encode(converted))
        container.mux(stream.encode())
    return path
