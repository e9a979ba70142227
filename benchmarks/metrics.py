"""Measures `compare` on two large runs, against reading their embeddings once.

    python benchmarks/metrics.py [--videos 4000] [--steps 250]

The embeddings are 512 random numbers, in `.npy` files. Each measurement has its own process. Linux only.
"""

import argparse
import tempfile
from pathlib import Path

import numpy as np
from harness import print_table
from saved_runs import measure_in_process, write_run

from video_features import compare, iter_features


def read_once(*runs: Path) -> None:
    for run in runs:
        for features in iter_features(run):
            np.array(features.values["resnet"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=int, default=4000, help="videos in each of the larger runs")
    parser.add_argument("--steps", type=int, default=250, help="embeddings per video")
    arguments, random = parser.parse_args(), np.random.default_rng(0)
    rows = []
    for videos in (arguments.videos // 10, arguments.videos):
        with tempfile.TemporaryDirectory(prefix="metrics") as folder:
            runs = [
                write_run(
                    Path(folder, name),
                    (random.standard_normal((arguments.steps, 512), np.float32) for _ in range(videos)),
                )
                for name in "ab"
            ]
            reading = measure_in_process(read_once, *runs).seconds
            results = [measure_in_process(compare, *runs, metrics) for metrics in ("fd", "fd,kd")]
        times = [f"{seconds:.1f} s" for seconds in (reading, *(each.seconds for each in results))]
        rows.append([f"{videos * arguments.steps:,}", *times, f"{results[-1].megabytes:.0f} MB"])
    print_table(["embeddings per run", "reading once", "`fd`", "`fd,kd`", "peak memory"], rows)


if __name__ == "__main__":
    main()
