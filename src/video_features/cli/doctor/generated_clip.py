"""Generates the clip that models are checked on."""

from __future__ import annotations

import math
from pathlib import Path

import av
import numpy as np

from ...extraction import Extractor

FPS = 25
HEIGHT, WIDTH = 240, 320
SAMPLE_RATE = 16_000
TONE_HERTZ = 440
SPLIT_AUDIO_SECONDS = 3  # for windows of any length; Whisper retries one of 4 s or more if its text skips "speech"


def choose_clip_seconds(extractor: Extractor) -> float:
    """Return a duration that gives every stream at least one window."""
    if extractor.splitting is not None:
        return SPLIT_AUDIO_SECONDS
    if extractor.audio is not None:
        return extractor.audio.size / extractor.audio.rate + 0.1
    frames = max(stream.frames_per_embedding for stream in extractor.streams)
    return (frames + 1) / (getattr(extractor.settings, "extraction_fps", None) or FPS)


def write_clip(path: Path, seconds: float, *, speed: int = 1) -> None:
    """Write a moving color pattern with a tone. `speed` scales the motion and the pitch."""
    y, x = np.mgrid[:HEIGHT, :WIDTH]
    pattern = np.stack([x, y, x ^ y], axis=-1).astype(np.uint8)
    times = np.arange(math.ceil(seconds * SAMPLE_RATE)) / SAMPLE_RATE
    tone = 0.3 * np.sin(2 * np.pi * TONE_HERTZ * speed * times)
    # NVDEC is used for H.264, but not for MPEG-4, which every FFmpeg build can encode.
    codec = "libx264" if "libx264" in av.codecs_available else "mpeg4"
    with av.open(str(path), "w") as container:
        video = container.add_stream(codec, rate=FPS, width=WIDTH, height=HEIGHT)
        assert isinstance(video, av.VideoStream)
        audio = container.add_stream("aac", rate=SAMPLE_RATE, layout="mono")
        for index in range(math.ceil(seconds * FPS)):
            shifted = np.roll(pattern, 2 * speed * (index + 1), axis=1)
            container.mux(video.encode(av.VideoFrame.from_ndarray(shifted, format="rgb24")))
        samples = av.AudioFrame.from_ndarray(tone[None].astype(np.float32), format="fltp", layout="mono")
        samples.sample_rate, samples.pts = SAMPLE_RATE, 0
        container.mux([*audio.encode(samples), *audio.encode(), *video.encode()])
