"""Measures how the CPU time of a list of time ranges grows with the length of their file.

    python benchmarks/ranges.py [--seconds 60]

The models only average their input, so nearly all of the time goes into decoding and saving. Startup is excluded.
"""

from __future__ import annotations

import argparse
import random
import tempfile
import time
from pathlib import Path

from harness import cached, ffmpeg, print_table
from torch import nn

import video_features as vf

SECONDS_PER_ROW = 6
RANGE_SECONDS = 2
ENCODERS = {
    "mp4": "-c:v libx264 -preset veryfast -c:a aac -aac_coder fast",
    "webm": "-c:v libvpx-vp9 -deadline realtime -cpu-used 8 -c:a libopus",
    "avi": "-c:v mpeg4 -c:a libmp3lame",
    "ts": "-c:v libx264 -preset veryfast -c:a mp2",
    "mp3": "-vn",
}


def make_recording(suffix: str, seconds: int) -> Path:
    inputs = ["-f", "lavfi", "-i", "testsrc2=s=160x120:r=25", "-f", "lavfi", "-i", "sine=r=48000"]
    options = ["-t", seconds, "-g", 50, *ENCODERS[suffix].split()]
    return cached(f"recording_{seconds}s.{suffix}", lambda path: ffmpeg(*inputs, *options, path))


def list_ranges(suffix: str, seconds: int) -> list[vf.Video]:
    """Return evenly spread time ranges of a recording, in random order."""
    path = make_recording(suffix, seconds)
    rows = [vf.Video(path, start, start + RANGE_SECONDS) for start in range(3, seconds, SECONDS_PER_ROW)]
    random.Random(0).shuffle(rows)
    return rows


def measure_cpu_seconds(videos: list[vf.Video], extractor: vf.Extractor) -> float:
    with tempfile.TemporaryDirectory() as output:
        started = time.process_time()
        for outcome in vf.extract(videos, extractor, output=output):
            if outcome.status != "done":
                raise SystemExit(outcome.reason)
        return time.process_time() - started


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=60, help="length of the shorter file, a multiple of 6")
    seconds = parser.parse_args().seconds
    extractors = {
        "audio": vf.load(nn.AdaptiveAvgPool1d(4), sample_rate=16_000, runtime="torch"),
        "frames": vf.load(nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten()), fps=1, runtime="torch"),
    }
    rows = []
    for kind, extractor in extractors.items():
        measure_cpu_seconds([vf.Video(make_recording("mp4", seconds), 0, 1)], extractor)  # warm up
        for suffix in ENCODERS:
            if (kind, suffix) == ("frames", "mp3"):
                continue
            short = measure_cpu_seconds(list_ranges(suffix, seconds), extractor)
            long = measure_cpu_seconds(list_ranges(suffix, 10 * seconds), extractor)
            whole = measure_cpu_seconds([vf.Video(make_recording(suffix, 10 * seconds))], extractor)
            rows.append(
                [f"{kind}, .{suffix}", f"{short:.2f} s", f"{long:.2f} s", f"×{long / short:.1f}", f"{whole:.2f} s"]
            )
    count = seconds // SECONDS_PER_ROW
    lists = [f"{count} ranges in {seconds} s", f"{10 * count} ranges in {10 * seconds} s"]
    print_table(["input", *lists, "growth", f"all {10 * seconds} s"], rows)


if __name__ == "__main__":
    main()
