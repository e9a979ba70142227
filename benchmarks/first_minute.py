"""Times a newcomer's first commands in this source tree and in another, and checks that their results agree.

    python benchmarks/first_minute.py OTHER/src [--cases demo clip-1fps] [--repeats 3]

A cold run starts with an empty cache, but with CLIP's weights downloaded (`video-features weights fetch clip`). A warm
run follows once the models are converted.
"""

from __future__ import annotations

import argparse
import compileall
import tempfile
from collections import defaultdict
from pathlib import Path

import numpy as np
from harness import VIDEO_FEATURES, Command, Timing, footage, median, print_table, run

SOURCE = Path(__file__).resolve().parents[1] / "src"
TOLERANCE = 1e-4  # of an array's largest value
VIDEO = footage("bikes.mp4")  # 10 s, 250 frames
CASES: dict[str, Command] = {
    "demo": ["demo"],
    "clip": ["extract", "clip", VIDEO],
    "clip-1fps": ["extract", "clip", VIDEO, "--fps", 1],
    "quality": ["extract", "quality", VIDEO],
}
STATES = ("cold", "warm")


def run_case(case: str, source: Path, output: Path) -> Timing:
    """Run a case with the cache beside `output`."""
    environment = {"PYTHONPATH": str(source), "TORCH_HOME": str(output.with_name("cache")), "HF_HUB_OFFLINE": "1"}
    if case == "demo" and output.name == "warm":  # the first demo may have left a model unconverted
        run([*VIDEO_FEATURES, "demo", "--output", output.with_name("second")], environment)
    return run([*VIDEO_FEATURES, *CASES[case], "--output", output], environment)


def check_equal(folder: Path, expected_folder: Path) -> None:
    files = list(expected_folder.rglob("*.npy"))
    if not files:
        raise SystemExit(f"{expected_folder} has no features")
    for file in files:
        expected, actual = np.load(file), np.load(folder / file.relative_to(expected_folder))
        largest = np.abs(expected[np.isfinite(expected)]).max(initial=0)
        np.testing.assert_allclose(actual, expected, atol=TOLERANCE * largest, err_msg=file.name)


def compare(case: str, other: Path, repeats: int) -> list[list[str]]:
    """Return the table's rows for a case."""
    timings = defaultdict(list)
    for _ in range(repeats):
        with tempfile.TemporaryDirectory() as folder:
            for state in STATES:
                for name, source in (("other", other), ("this", SOURCE)):
                    timings[name, state].append(run_case(case, source, Path(folder, name, state)))
                if case != "demo":  # its models differ between releases
                    check_equal(Path(folder, "this", state), Path(folder, "other", state))
    rows = []
    for state in STATES:
        theirs, ours = median(timings["other", state]), median(timings["this", state])
        cells = [f"{timing.seconds:.1f} s ({timing.cpu_seconds:.1f} s)" for timing in (theirs, ours)]
        rows.append([f"{case}, {state}", *cells, f"×{theirs.seconds / ours.seconds:.2f}"])
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("other", type=Path, help="the folder that holds the other video_features package")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=["demo", "clip-1fps", "quality"])
    parser.add_argument("--repeats", type=int, default=1)
    arguments = parser.parse_args()
    other = arguments.other.resolve()
    if not (other / "video_features").is_dir():
        parser.error(f"{other} does not hold the package video_features")
    for source in (other, SOURCE):
        compileall.compile_dir(source, quiet=1)  # as pip does
    rows = [row for case in arguments.cases for row in compare(case, other, arguments.repeats)]
    print_table(["run", "other tree (CPU time)", "this tree (CPU time)", "speedup"], rows)


if __name__ == "__main__":
    main()
