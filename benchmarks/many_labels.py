"""Measures how `classify` scales with the number of labeled videos.

    python benchmarks/many_labels.py FOLDER [--videos 100000]

Each video has one embedding of 32 dimensions, in one of ten classes. Ten videos share a recording, and a fifth of the
recordings is the test split. The synthetic datasets are kept in FOLDER.
"""

import argparse
import json
import shlex
from pathlib import Path

import numpy as np
from harness import VIDEO_FEATURES, print_table, run

CLASSES, DIMENSION, CLIPS_PER_RECORDING = 10, 32, 10
PROVENANCE = {"feature": "resnet", "settings": {"model_name": "resnet18"}, "weights": {}, "versions": {}}
OPTIONS = [
    "--labels ROOT/data",
    "--labels ROOT/all.csv --split-column split",
    "--path-pattern '{label}/g{recording}_*' --group recording --predict evaluated",
]


def write_dataset(root: Path, videos: int) -> None:
    """Write class folders, a table of labels, and the outputs and the run's metadata as `extract` would."""
    random = np.random.default_rng(0)
    centers = random.normal(0, 0.3, (CLASSES, DIMENSION))
    outputs = root / "out" / "resnet" / "resnet18"
    outputs.mkdir(parents=True, exist_ok=True)
    times = {"timestamps_ms": np.zeros(1), "end_timestamps_ms": np.full(1, 1000.0), "fps": np.array(1.0)}
    lines, inputs = ["path,label,split"], []
    for number in range(videos):
        recording, clip = divmod(number, CLIPS_PER_RECORDING)
        label = random.integers(CLASSES)
        video = root / "data" / f"class{label}" / f"g{recording:05}_c{clip}.mp4"
        video.parent.mkdir(parents=True, exist_ok=True)
        video.touch()
        arrays = {"resnet": random.normal(centers[label])[None].astype(np.float32), **times}
        for key, array in arrays.items():
            np.save(outputs / f"{video.stem}_{key}.npy", array)
        source = {"path": str(video), "size_bytes": 0, "modified_ns": video.stat().st_mtime_ns, "duration_seconds": 1}
        metadata = {**PROVENANCE, "source": source, "shapes": {"resnet": [1, DIMENSION]}, "arrays": list(arrays)}
        (outputs / f"{video.stem}_resnet.json").write_text(json.dumps(metadata))
        lines.append(f"{video},class{label},{'train' if recording % 5 else 'test'}")
        inputs.append([str(video), None, None, None])
    runs = root / "out" / ".video_features" / "runs"
    runs.mkdir(parents=True, exist_ok=True)
    (runs / "run.json").write_text(json.dumps({"made_by": [PROVENANCE], "settings": {}, "videos": inputs}))
    (root / "all.csv").write_text("\n".join(lines))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="where to keep the datasets")
    parser.add_argument("--videos", type=int, default=100_000, help="videos in the larger dataset")
    arguments = parser.parse_args()
    sizes = arguments.videos // 10, arguments.videos
    roots = [arguments.folder.resolve() / str(size) for size in sizes]
    for root, size in zip(roots, sizes, strict=True):
        if not (root / "all.csv").exists():
            write_dataset(root, size)
        run([*VIDEO_FEATURES, "status", root / "out"])  # builds the folder's catalog
    rows = []
    for options in OPTIONS:
        timings = []
        for root in roots:
            words = [word.replace("ROOT", str(root)) for word in shlex.split(options)]
            timings.append(run([*VIDEO_FEATURES, "classify", root / "out", *words]))
        small, large = timings
        costs = [f"{timing.cpu_seconds:.1f} s, {timing.peak_mb:.0f} MB" for timing in timings]
        rows.append([f"`{options.replace('ROOT/', '')}`", *costs, f"{large.cpu_seconds / small.cpu_seconds:.1f}"])
    print_table(["options", *(f"{size:,} videos" for size in sizes), "ratio of CPU time"], rows, "scikit-learn")


if __name__ == "__main__":
    main()
