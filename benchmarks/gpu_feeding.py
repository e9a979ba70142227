"""The CPU time that it takes to feed a GPU with one frame, as a multiple of bare decoding.

Runs on the CUDA stub in tests/support/cuda_stub, whose kernels compute nothing, so it needs no GPU. What remains is the
host's work in all threads: decoding, copies to pinned memory, PyTorch's dispatch, batching and timestamps. The
time in NVIDIA's driver is missing, and the models run as CUDA graphs, as with `--fast`.

Bare decoding is a PyAV loop in one thread that discards its YUV frames. Beyond that, the copy is the largest part.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

import av
import numpy as np
from harness import CACHE, cached, ffmpeg, footage, looped, print_table

import video_features
from video_features.media.video.video_track import MAX_FFMPEG_THREADS

sys.path.append(str(Path(__file__).parents[1] / "tests"))
from support import cuda_stub


class Encoding(NamedTuple):
    """An H.264 video of 25 fps, with a bit rate as on the web."""

    width: int
    height: int
    profile: str
    kbits: int
    repeats: int  # of 250 frames

    def __str__(self) -> str:
        return f"{self.width} × {self.height}, {self.profile.title()}, {self.kbits / 1000:g} Mbit/s"


FEATURES = ("clip", "r21d")
ENCODINGS = (
    Encoding(480, 360, "baseline", 500, repeats=4),
    Encoding(480, 360, "high", 700, repeats=4),
    Encoding(1920, 1080, "high", 3000, repeats=1),
)
WARM_UP_RUNS = 2  # a CUDA graph is captured in the second pass of each shape, also that of a video's last batch


def build_video(encoding: Encoding) -> Path:
    width, height, profile, kbits, repeats = encoding
    codec = ["-c:v", "libx264", "-preset", "veryfast", "-profile:v", profile, "-b:v", f"{kbits}k"]
    scale = f"scale={width}:{height},setsar=1"  # pixels that are not square would be stretched on the CPU
    encode = partial(ffmpeg, "-i", footage("bikes.mp4"), "-vf", scale, *codec)
    return looped(cached(f"bikes_{width}x{height}_{profile}_{kbits}k.mp4", encode), repeats)


def decode(video: Path, threads: int = 1) -> int:
    """Decode a video to YUV, and return the number of frames."""
    with av.open(str(video)) as container:
        stream = container.streams.video[0]
        stream.codec_context.thread_type = "AUTO"
        stream.codec_context.thread_count = threads
        return sum(1 for _ in container.decode(stream))


def measure_cpu_seconds(function: Callable[[Path], object], video: Path) -> float:
    started = time.process_time()
    function(video)
    return time.process_time() - started


def load_extractor(feature: str) -> video_features.Extractor:
    from model_cases import CASES

    case = CASES[feature]
    case.prepare(CACHE)
    return video_features.load(feature, device="cuda", fast=True, precision="fp32", **case.all_settings(CACHE, "auto"))


def measure(extractors: Sequence[video_features.Extractor], video: Path, runs: int) -> list[str]:
    """Alternate between decoding and the extractions, and return the table's cells with the medians."""
    frames = decode(video)
    for extractor in extractors:
        for _ in range(WARM_UP_RUNS):
            extractor.extract(video)
    threads = min(len(os.sched_getaffinity(0)) + 1, MAX_FFMPEG_THREADS)  # as in an extraction
    functions = [partial(decode, threads=threads), *(extractor.extract for extractor in extractors)]
    decoding_seconds, ratios = [], []
    for _ in range(runs):
        seconds = measure_cpu_seconds(decode, video)
        decoding_seconds.append(seconds)
        ratios.append([measure_cpu_seconds(function, video) / seconds for function in functions])
    milliseconds = 1000 * np.median(decoding_seconds) / frames
    return [f"{milliseconds:.2f} ms", *(f"×{ratio:.2f}" for ratio in np.median(ratios, axis=0))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    arguments = parser.parse_args()
    videos = {encoding: build_video(encoding) for encoding in ENCODINGS}
    if "STUB_COUNTERS" not in os.environ:  # the stub has to be loaded when the process starts
        with tempfile.TemporaryDirectory() as counters:
            sys.exit(subprocess.call([sys.executable, *sys.argv], env=cuda_stub.get_environment(counters)))
    extractors = [load_extractor(feature) for feature in FEATURES]
    rows = [[encoding, *measure(extractors, video, arguments.runs)] for encoding, video in videos.items()]
    print_table(["video", "bare decoding", "decoding in threads", *(f"`{feature}`" for feature in FEATURES)], rows)


if __name__ == "__main__":
    main()
