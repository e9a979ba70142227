"""Times a newcomer's first three commands in this source tree. Given another tree, it also compares times and results.

    python benchmarks/first_minute.py [OTHER/src] [--cases demo s3d] [--repeats 3]

The commands run one right after another, from an empty cache, each with a new output folder. CLIP's weights must be
downloaded (`video-features weights fetch clip`); the other models get synthetic weights.
"""

import argparse
import compileall
import sys
import tempfile
from pathlib import Path

import numpy as np
import original_models
from harness import VIDEO_FEATURES, Command, print_table, run

SOURCE = Path(__file__).resolve().parents[1] / "src"
TOLERANCE = 1e-4  # of an array's largest value
CASES = ("demo", "quality", "clip", "clip-1fps", *original_models.CASES)
ORDINALS = ("first", "second", "third")
SECONDS = 35
FLOW_SECONDS = 0.4  # optical flow takes about a second per frame


def get_arguments(case: str) -> Command:
    if case == "demo":
        return ["demo"]
    video = original_models.get_input(case, FLOW_SECONDS if case in ("raft", "pwc") else SECONDS)
    if case == "clip-1fps":
        return ["extract", "clip", video, "--fps", 1]
    if case in original_models.CASES:
        weights = original_models.get_weights(case)
        return ["extract", case, video, *original_models.CASES[case].options, "--weights", weights]
    return ["extract", case, video]


def run_three_times(case: str, source: Path, folder: Path) -> list[float]:
    """Return the seconds of each command, their sum, and the megabytes of the largest process, background or not."""
    environment = {"PYTHONPATH": str(source), "TORCH_HOME": str(folder / "cache"), "HF_HUB_OFFLINE": "1"}
    command = [*VIDEO_FEATURES, *get_arguments(case), "--output"]
    timings = [run([*command, folder / name], environment, waits_for_orphans=name == ORDINALS[-1]) for name in ORDINALS]
    seconds = [timing.seconds for timing in timings]
    print(f"{case}, {source}:", *(f"{value:.1f} s" for value in seconds), file=sys.stderr)
    return [*seconds, sum(seconds), max(timing.peak_mb for timing in timings)]


def check_equal(folder: Path, expected_folder: Path) -> None:
    files = list(expected_folder.rglob("*.npy"))
    if not files:
        raise SystemExit(f"{expected_folder} has no features")
    for file in files:
        expected, actual = np.load(file), np.load(folder / file.relative_to(expected_folder))
        largest = np.abs(expected[np.isfinite(expected)]).max(initial=0)
        np.testing.assert_allclose(actual, expected, atol=TOLERANCE * largest, err_msg=file.name)


def measure(case: str, repeats: int) -> list[str]:
    """Return the table's row for a case: the medians of this tree."""
    runs = []
    for _ in range(repeats):
        with tempfile.TemporaryDirectory() as folder:
            runs.append(run_three_times(case, SOURCE, Path(folder)))
    *times, peak_mb = np.median(runs, axis=0)
    return [case, *(f"{seconds:.1f} s" for seconds in times), f"{peak_mb:,.0f} MB"]


def compare(case: str, other: Path, repeats: int) -> list[str]:
    """Return the table's row for a case: the medians of the other tree and of this one."""
    theirs, ours = [], []
    for _ in range(repeats):
        with tempfile.TemporaryDirectory() as folder:
            theirs.append(run_three_times(case, other, Path(folder, "other")))
            ours.append(run_three_times(case, SOURCE, Path(folder, "this")))
            if case != "demo":  # its models differ between releases
                for name in ORDINALS:
                    check_equal(Path(folder, "this", name), Path(folder, "other", name))
    *times, (their_mb, our_mb) = zip(np.median(theirs, axis=0), np.median(ours, axis=0), strict=True)
    cells = [f"{before:.1f} → {after:.1f} s (×{before / after:.2f})" for before, after in times]
    return [case, *cells, f"{their_mb:,.0f} → {our_mb:,.0f} MB"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path, nargs="?", help="the folder that holds the other video_features package")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=["demo", "clip-1fps", "s3d", "i3d"])
    parser.add_argument("--repeats", type=int, default=1)
    arguments = parser.parse_args()
    compileall.compile_dir(SOURCE, quiet=1)  # as pip does
    if arguments.other is None:
        rows = [measure(case, arguments.repeats) for case in arguments.cases]
        print_table(["command", *ORDINALS, "together", "peak memory"], rows)
        return
    other = arguments.other.resolve()
    if not (other / "video_features").is_dir():
        parser.error(f"{other} does not hold the package video_features")
    compileall.compile_dir(other, quiet=1)
    rows = [compare(case, other, arguments.repeats) for case in arguments.cases]
    print_table(["other tree → this tree", *ORDINALS, "together", "peak memory"], rows)


if __name__ == "__main__":
    main()
