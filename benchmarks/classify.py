"""Measures how `classify` scales with the number of embeddings.

    python benchmarks/classify.py [--videos 800]

Each video has 250 embeddings of 384 dimensions, from three overlapping Gaussian classes. A tenth of the videos has no
labels, and is predicted.
"""

import argparse
import json
import tempfile
from pathlib import Path

import numpy as np
from harness import VIDEO_FEATURES, print_table, run
from saved_runs import write_run

STEPS, DIMENSION, RANGES = 250, 384, 5  # per video of 10 s


def write_labeled_run(folder: Path, videos: int) -> tuple[Path, Path]:
    random = np.random.default_rng(0)
    centers, classes = random.normal(0, 0.1, (3, DIMENSION)), random.integers(3, size=(videos, RANGES))
    means = (centers[row].repeat(STEPS // RANGES, axis=0) for row in classes)
    outputs = write_run(folder, (random.normal(mean).astype(np.float32) for mean in means))
    labeled = np.ndenumerate(classes[: videos * 9 // 10])
    rows = (f"video{video:04d}.mp4,{2 * k},{2 * k + 2},{label}" for (video, k), label in labeled)
    (folder / "labels.csv").write_text("\n".join(["path,start_seconds,end_seconds,label", *rows]))
    return outputs, folder / "labels.csv"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=int, default=800, help="videos in the larger run")
    largest, rows = parser.parse_args().videos, []
    for videos in (largest // 10, largest):
        with tempfile.TemporaryDirectory(prefix="classify") as folder:
            outputs, labels = write_labeled_run(Path(folder), videos)
            for method in ("linear", "knn"):
                timing = run([*VIDEO_FEATURES, "classify", outputs, "--labels", labels, "--method", method, "--json"])
                accuracy = json.loads(timing.stdout)["accuracy"]
                cost = f"{timing.seconds:.1f} s", f"{timing.peak_mb:.0f} MB"
                rows.append([f"`{method}`", f"{videos * STEPS:,}", f"{accuracy:.1%}", *cost])
    print_table(
        ["method", "embeddings", "accuracy", "time", "peak memory"],
        sorted(rows, key=lambda row: row[0]),
        "scikit-learn",
    )


if __name__ == "__main__":
    main()
