"""Measures `compare` on two large runs, against reading their rows once.

    python benchmarks/scores.py [--videos 4000] [--rows 250]

The rows are 512 random numbers in `.npy` files. Each measurement has a process of its own. Linux only.
"""

from __future__ import annotations

import argparse
import tempfile
from pathlib import Path

import numpy as np
from saved_runs import in_a_process, write_run

from video_features import compare, iter_features


def read_once(*runs: Path) -> None:
    for run in runs:
        for features in iter_features(run):
            np.array(features.values["resnet"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=int, default=4000, help="of each of the larger runs")
    parser.add_argument("--rows", type=int, default=250, help="of each video")
    arguments, random = parser.parse_args(), np.random.default_rng(0)
    print("| rows of each run | reading once | `fd` | `fd,kd` | peak memory |\n|---|---|---|---|---|")
    for videos in (arguments.videos // 10, arguments.videos):
        with tempfile.TemporaryDirectory(prefix="scores") as folder:
            runs = [
                write_run(
                    Path(folder, name),
                    (random.standard_normal((arguments.rows, 512), np.float32) for _ in range(videos)),
                )
                for name in "ab"
            ]
            reading = in_a_process(read_once, *runs).seconds
            found = [in_a_process(compare, *runs, scores) for scores in ("fd", "fd,kd")]
        times = " | ".join(f"{one.seconds:.1f} s, ×{one.seconds / reading:.1f}" for one in found)
        print(f"| {videos * arguments.rows:,} | {reading:.1f} s | {times} | {found[-1].megabytes:.0f} MB |")


if __name__ == "__main__":
    main()
