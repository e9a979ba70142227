"""Compares `open_video` with torchcodec's exact mode, and a `VideoModel` with its own code in a plain loop.

    python benchmarks/video_model.py frames loop memory

`frames` needs torchcodec. `loop` and `memory` time whole commands, with this file as their model file.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from harness import Timing, cached, excerpt_1080p, ffmpeg, footage, looped, median, print_table, run

from video_features import open_video
from video_features.models.base import VideoModel

NUM_FRAMES = 16


class Colors(VideoModel):
    """Computes almost nothing, so that the cost of a run shows."""

    name = "mean_colors"
    read_ahead = True

    def read(self, video: Any) -> Any:
        return video.get_frames_at(np.arange(NUM_FRAMES) * (video.num_frames // NUM_FRAMES))

    def compute(self, model: Any, inputs: Any) -> Any:
        return inputs[:, ::8, ::8].mean((1, 2), dtype=np.float32)


class Embeddings(Colors):
    """ResNet-18 with random weights, on a quarter of each side."""

    name = "embeddings"

    def load_model(self, device: str) -> Any:
        import torch
        import torchvision

        torch.manual_seed(0)
        return torchvision.models.resnet18().to(device).eval().requires_grad_(False)

    def compute(self, model: Any, inputs: Any) -> Any:
        import torch

        return model(torch.from_numpy(inputs[:, ::4, ::4]).permute(0, 3, 1, 2) / 255).numpy()


def compare_frames(repeats: int) -> None:
    from torchcodec.decoders import VideoDecoder

    def ours(path: Path) -> Any:
        with open_video(path) as video:
            return video.get_frames_at(np.linspace(0, video.num_frames - 1, NUM_FRAMES).astype(int))

    def theirs(path: Path, threads: int = 1) -> Any:
        decoder = VideoDecoder(path, seek_mode="exact", dimension_order="NHWC", num_ffmpeg_threads=threads)
        return decoder.get_frames_at(np.linspace(0, len(decoder) - 1, NUM_FRAMES).astype(int).tolist()).data.numpy()

    rows = []
    videos = {
        "1920×1080": looped(excerpt_1080p(), 31),
        "640×272": looped(footage("bikes.mp4"), 61),
        # With a multiple of 15 repeats, the indices all fall on the same frame of the footage.
        "640×272, frames near keyframes": looped(footage("bikes.mp4"), 60),
    }
    for size, path in videos.items():
        np.testing.assert_array_equal(ours(path), theirs(path))
        for threads, label in ((1, "one (its default)"), (0, "all, like ours")):
            peer = partial(theirs, threads=threads)
            ratios = [measure(ours, path) / measure(peer, path) for _ in range(repeats)]
            rows.append([size, label, *(f"{ratio:.2f}" for ratio in np.median(ratios, axis=0))])
    print_table(["ten minutes of", "torchcodec's threads", "our time ÷ its", "our CPU time ÷ its"], rows, "torchcodec")


def measure(read: Callable[[Path], object], path: Path) -> Any:
    """Return the seconds and the CPU seconds."""
    started = np.array([time.perf_counter(), time.process_time()])
    read(path)
    return np.array([time.perf_counter(), time.process_time()]) - started


def write_clips(count: int) -> Path:
    """Two seconds each. A `free` box with a number makes them differ: a run does not extract identical files twice."""
    source = footage("bikes.mp4")
    clip = cached("bikes_2s.mp4", lambda path: ffmpeg("-i", source, "-t", 2, "-s", "320x240", path)).read_bytes()

    def build(folder: Path) -> None:
        folder.mkdir()
        for number in range(count):
            (folder / f"{number:05d}.mp4").write_bytes(clip + b"\0\0\0\x10free%08d" % number)

    return cached(f"bikes_2s_x{count}", build)


def run_plain_loop(clips: Path, output: Path) -> None:
    functions = Embeddings(Embeddings.Settings())
    model = functions.load_model("cpu")
    for path in sorted(clips.iterdir()):
        with open_video(path) as video:
            frames = functions.read(video)
        np.save(output / path.stem, functions.compute(model, frames))


def extract(model: type[VideoModel], clips: Path, output: Path) -> Timing:
    options = ["--device", "cpu", "-q", "-o", output]
    return run([sys.executable, "-m", "video_features", "extract", f"{__file__}:{model.__name__}", clips, *options])


def compare_loop(repeats: int) -> None:
    clips = write_clips(200)
    timings: dict[str, list[Timing]] = {"plain loop": [], "`extract`": []}
    for _ in range(repeats):
        with tempfile.TemporaryDirectory() as folder:
            output = Path(folder)
            timings["plain loop"].append(run([sys.executable, __file__, "--plain-loop", clips, output]))
            timings["`extract`"].append(extract(Embeddings, clips, output / "run"))
            (saved,) = np.load(output / "run" / "embeddings" / "00199_embeddings.npy")
            np.testing.assert_allclose(saved, np.load(output / "00199.npy"), atol=1e-4)
    medians = {name: median(runs) for name, runs in timings.items()}
    rows = [[name, f"{timing.seconds:.1f}", f"{timing.cpu_seconds:.1f}"] for name, timing in medians.items()]
    print_table(["200 clips", "seconds", "CPU seconds"], rows)


def measure_memory() -> None:
    rows = []
    for count in (200, 2000):
        with tempfile.TemporaryDirectory() as output:
            timing = extract(Colors, write_clips(count), Path(output))
        rows.append([count, f"{timing.peak_mb:.0f}", f"{timing.cpu_seconds:.1f}"])
    print_table(["clips", "peak MB", "CPU seconds"], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=["frames", "loop", "memory"])
    parser.add_argument("--repeats", type=int, default=3)
    parser.add_argument("--plain-loop", nargs=2, type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.plain_loop:
        run_plain_loop(*arguments.plain_loop)
        return
    if "memory" in arguments.parts:
        measure_memory()
    if "loop" in arguments.parts:
        compare_loop(arguments.repeats)
    if "frames" in arguments.parts:  # last, because it imports PyTorch, which would count toward the others' memory
        compare_frames(arguments.repeats)


if __name__ == "__main__":
    main()
