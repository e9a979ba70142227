"""Writes and reads frames of YUV noise, and compares their planes with FFmpeg's RGB."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import torch

from support.platforms import IS_X86, RGB_ROUNDING
from video_features.extraction.preprocessing.device_transform import FrameBatch
from video_features.media import Frame, ReadOptions, iter_samples, open_source

LIMITED, FULL = 1, 2
TAGS = {"bt709": 1, "none": 2, "fcc": 4, "bt601": 5, "smpte240m": 7, "bt2020": 9}


def write(
    path: Path,
    size: tuple[int, int],
    pix_fmt: str = "yuv420p",
    *,
    codec: str = "rawvideo",
    levels: int = LIMITED,
    tag: str = "none",
    options: dict[str, str] | None = None,
) -> Path:
    """Write two frames of noise with `size` as (height, width)."""
    with av.open(str(path), "w") as container:
        stream: Any = container.add_stream(codec, rate=25)
        (stream.height, stream.width), stream.pix_fmt = size, pix_fmt
        stream.codec_context.color_range, stream.codec_context.colorspace = levels, TAGS[tag]
        stream.codec_context.options = options or {}
        for k in range(2):
            frame = av.VideoFrame(stream.width, stream.height, pix_fmt)
            frame.pts, frame.time_base, frame.color_range, frame.colorspace = (
                k,
                Fraction(1, 25),
                levels,
                TAGS[tag],
            )
            for n, plane in enumerate(frame.planes):
                plane.update(np.random.default_rng(3 * k + n).bytes(plane.buffer_size))
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    return path


def read(path: Path, **options: Any) -> list[Frame]:
    with open_source(path) as source:
        return list(iter_samples(source, source.frame_track(ReadOptions(**options))))


def assert_converted_alike(frames: list[Frame]) -> None:
    planes = [each for frame in frames if (each := frame.planes())]
    found = FrameBatch(planes, torch.device("cpu")).to_tensor().permute(0, 2, 3, 1)
    difference = np.abs(found.numpy().astype(int) - np.stack([frame.rgb for frame in frames]))
    if not IS_X86:  # a last odd column, which a rotation may move to any edge, repeats its neighbor there
        difference = difference[:, 1:-1, 1:-1]
    assert difference.max(initial=0) <= RGB_ROUNDING


def assert_equal(found: list[Frame], expected: list[Frame]) -> None:
    for frame, by_cpu in zip(found, expected, strict=True):
        assert (frame.seconds, frame.end_seconds, frame.size) == (by_cpu.seconds, by_cpu.end_seconds, by_cpu.size)
        assert (frame.planes() is None) == (by_cpu.planes() is None)
    if found[0].planes() is not None:
        assert_converted_alike(found)
    assert all(np.array_equal(frame.rgb, by_cpu.rgb) for frame, by_cpu in zip(found, expected, strict=True))
