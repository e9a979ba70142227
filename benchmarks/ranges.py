"""Measures how the CPU time of a list of time ranges grows with the length of their files, and with shuffling.

    python benchmarks/ranges.py [--seconds 60] [--recordings 100]

The models only average their input, so nearly all of the time goes into decoding and saving. Startup is excluded.
"""

import argparse
import random
import tempfile
import time
from pathlib import Path
from typing import Any

import numpy as np
from harness import cached, ffmpeg, print_table
from torch import nn

import video_features as vf
from video_features.models.base import ClipModel
from video_features.weights import Weights

SECONDS_PER_ROW = 6
RANGE_SECONDS = 2
RECORDING_SECONDS = 300
ROWS_PER_RECORDING = 20
ENCODERS = {
    "mp4": "-c:v libx264 -preset veryfast -c:a aac -aac_coder fast",
    "webm": "-c:v libvpx-vp9 -deadline realtime -cpu-used 8 -c:a libopus",
    "avi": "-c:v mpeg4 -c:a libmp3lame",
    "ts": "-c:v libx264 -preset veryfast -c:a mp2",
    "mp3": "-vn",
}
SUFFIXES = {
    "audio": ("mp4", "webm", "avi", "ts", "mp3"),
    "frames": ("mp4", "webm", "avi", "ts"),
    "deinterlaced": ("mp4", "ts"),
    "audio-visual": ("mp4", "ts"),
}


class FramesWithAudio(ClipModel):
    name, dimension, clip_length, weights = "frames_with_audio", 3, 4, Weights(path=Path(__file__))

    def get_audio_rate(self) -> int:
        return 16_000

    def transform(self, item: Any) -> Any:
        rgb, samples = item
        return np.full((3, 1, 1), rgb.mean() + samples.mean(), np.float32)

    def build_model(self, checkpoint: Path) -> nn.Module:
        return nn.Sequential(nn.AdaptiveAvgPool3d(1), nn.Flatten())


def make_recording(suffix: str, seconds: int) -> Path:
    inputs = ["-f", "lavfi", "-i", "testsrc2=s=160x120:r=25", "-f", "lavfi", "-i", "sine=r=48000"]
    options = ["-t", seconds, "-g", 50, *ENCODERS[suffix].split()]
    return cached(f"recording_{seconds}s.{suffix}", lambda path: ffmpeg(*inputs, *options, path))


def list_ranges(suffix: str, seconds: int) -> list[vf.Video]:
    """Return evenly spread time ranges of a recording, in random order."""
    path = make_recording(suffix, seconds)
    rows = [vf.Video(path, start, start + RANGE_SECONDS) for start in range(3, seconds, SECONDS_PER_ROW)]
    return shuffle(rows)


def list_utterances(folder: Path, count: int, seconds: int, rows_per_file: int) -> list[vf.Video]:
    """Write `count` MP3 files that differ only in their tags, and return evenly spread ranges, sorted by file."""
    content = make_recording("mp3", seconds).read_bytes()
    rows = []
    for number in range(count):
        path = folder / f"{seconds}s_{number}.mp3"
        path.write_bytes(content + b"TAG" + path.stem.encode().ljust(125, b"\0"))
        step = seconds // rows_per_file
        rows += [vf.Video(path, start - RANGE_SECONDS, start) for start in range(step, seconds + 1, step)]
    return rows


def shuffle(rows: list[vf.Video]) -> list[vf.Video]:
    return random.Random(0).sample(rows, len(rows))


def measure_cpu_seconds(videos: list[vf.Video], extractor: vf.Extractor) -> float:
    with tempfile.TemporaryDirectory() as output:
        started = time.process_time()
        for outcome in vf.extract(videos, extractor, output=output):
            if outcome.status != "done":
                raise SystemExit(outcome.reason)
        return time.process_time() - started


def measure_one_file(extractors: dict[str, vf.Extractor], seconds: int) -> None:
    rows = []
    for kind, suffixes in SUFFIXES.items():
        extractor = extractors[kind]
        measure_cpu_seconds([vf.Video(make_recording("mp4", seconds), 0, 2)], extractor)  # warm up
        for suffix in suffixes:
            short = measure_cpu_seconds(list_ranges(suffix, seconds), extractor)
            long = measure_cpu_seconds(list_ranges(suffix, 10 * seconds), extractor)
            whole = measure_cpu_seconds([vf.Video(make_recording(suffix, 10 * seconds))], extractor)
            rows.append(
                [f"{kind}, .{suffix}", f"{short:.2f} s", f"{long:.2f} s", f"×{long / short:.1f}", f"{whole:.2f} s"]
            )
    count = seconds // SECONDS_PER_ROW
    lists = [f"{count} ranges in {seconds} s", f"{10 * count} ranges in {10 * seconds} s"]
    print_table(["input", *lists, "growth", f"all {10 * seconds} s"], rows)


def measure_many_files(extractor: vf.Extractor, count: int) -> None:
    rows = []
    with tempfile.TemporaryDirectory() as folder:
        for divisor in (10, 1):
            seconds = RECORDING_SECONDS // divisor
            utterances = list_utterances(Path(folder), count, seconds, ROWS_PER_RECORDING // divisor)
            in_order = measure_cpu_seconds(utterances, extractor)
            shuffled = measure_cpu_seconds(shuffle(utterances), extractor)
            label = f"{len(utterances)} ranges in {count} files of {seconds} s"
            rows.append([label, f"{in_order:.1f} s", f"{shuffled:.1f} s", f"×{shuffled / in_order:.2f}"])
    print_table(["audio, .mp3", "sorted", "shuffled", "ratio"], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=60, help="length of the shorter file, a multiple of 6")
    parser.add_argument("--recordings", type=int, default=100, help="number of files in the list of utterances")
    arguments = parser.parse_args()
    mean_color = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())
    extractors = {
        "audio": vf.load(nn.AdaptiveAvgPool1d(4), sample_rate=16_000, runtime="torch"),
        "frames": vf.load(mean_color, fps=1, runtime="torch"),
        "deinterlaced": vf.load(mean_color, fps=1, deinterlace=True, runtime="torch"),
        "audio-visual": vf.load(FramesWithAudio, fps=2, runtime="torch"),
    }
    measure_one_file(extractors, arguments.seconds)
    measure_many_files(extractors["audio"], arguments.recordings)


if __name__ == "__main__":
    main()
