"""Times the same `key=value` commands in a clone of v-iashin/video_features and here, with the same synthetic weights.

    python benchmarks/reference.py CLONE [CASE ...] [--device cuda:0] [--chart docs/images/speed.svg]

Run it on an idle machine. All cases take about 80 minutes on two cores. It needs the extra `dev`, what harness.py
needs, and the clone's own dependencies omegaconf, resampy and soundfile. peers/run_reference.py has the substitutions.
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import harness
import numpy as np
from harness import Timing
from original_models import get_weights
from speed import PEER_SCRIPTS

SAMPLE_VIDEO = "sample/v_GGSY1Qvo990.mp4"
# {the start of a published file's name: the family and name of its synthetic checkpoint}
CHECKPOINTS = {
    "resnet50": ("resnet", "resnet50"),
    "r2plus1d_18": ("r21d", "r2plus1d_18_16_kinetics"),
    "S3D": ("s3d", "s3d"),
    "i3d_rgb": ("i3d", "i3d_rgb"),
    "i3d_flow": ("i3d", "i3d_flow"),
    "raft": ("raft", "raft"),
    "vggish-": ("vggish", "vggish"),
    "vggish_pca": ("vggish", "pca"),
}
I3D_WEIGHTS = {"weights.rgb": "i3d_rgb", "weights.flow": "i3d_flow", "weights.raft": "raft"}
TEXT_COLOR, BAR_COLOR = "#737d87", "#3f83e0"  # both are readable on white and on black


@dataclass(frozen=True)
class Case:
    label: str
    arguments: str
    weights: Mapping[str, str]  # {our setting: a key of `CHECKPOINTS`}
    num_frames: int | None = None  # None takes the whole sample video


CASES = {
    "i3d-overlap": Case("I3D, overlapping clips", "feature_type=i3d stack_size=16 step_size=4", I3D_WEIGHTS, 41),
    "i3d": Case("I3D", "feature_type=i3d", I3D_WEIGHTS, 65),
    "i3d-rgb": Case("I3D, RGB only", "feature_type=i3d streams=rgb", {"weights.rgb": "i3d_rgb"}),
    "s3d": Case("S3D", "feature_type=s3d", {"weights": "S3D"}),
    "r21d": Case("R(2+1)D", "feature_type=r21d", {"weights": "r2plus1d_18"}),
    "resnet": Case("ResNet-50", "feature_type=resnet", {"weights": "resnet50"}),
    "raft": Case("RAFT", "feature_type=raft", {"weights": "raft"}, 17),
    "vggish": Case("VGGish", "feature_type=vggish", {"weights": "vggish-"}),
}


@dataclass(frozen=True)
class Result:
    case: Case
    theirs: Timing
    ours: Timing
    first: Timing
    difference: float

    @property
    def speedup(self) -> float:
        return self.theirs.seconds / self.ours.seconds

    def cells(self) -> list[object]:
        costs = [f"{run.seconds:.1f} s, {run.peak_mb:,.0f} MB" for run in (self.theirs, self.ours, self.first)]
        arguments = self.case.arguments.removeprefix("feature_type=")
        return [
            f"`{arguments}`",
            self.case.num_frames or "all",
            *costs,
            f"×{self.speedup:.2f}",
            f"{self.difference:.0e}",
        ]


def measure(case: Case, clone: Path, device: str, repeats: int, folder: Path) -> Result:
    """Run our command once with an empty cache, and then both commands in turns."""
    video = clone / SAMPLE_VIDEO
    if case.num_frames is not None:
        harness.ffmpeg("-i", video, "-frames:v", case.num_frames, "-an", folder / video.name)
        video = folder / video.name
    files = {start: str(get_weights(*checkpoint)) for start, checkpoint in CHECKPOINTS.items()}
    their_program = [sys.executable, PEER_SCRIPTS / "run_reference.py", clone, json.dumps(files)]
    our_program = [*harness.VIDEO_FEATURES, *(f"{key}={files[start]}" for key, start in case.weights.items())]
    shared = [*case.arguments.split(), f"video_paths={video}", f"device={device}", "on_extraction=save_numpy"]

    def run(program: Sequence[object], name: str) -> Timing:
        paths = [f"output_path={folder / name}", f"tmp_path={folder / 'tmp'}"]
        timing = harness.run([*program, *shared, *paths], {"TORCH_HOME": str(folder / "torch")})
        if not any((folder / name).rglob("*.npy")):  # the reference exits with 0 after an error
            raise SystemExit(f"{case.label}: {name} saved nothing:\n{timing.stdout}{timing.stderr}")
        print(f"{case.label}, {name}: {timing.seconds:.1f} s ({timing.cpu_seconds:.1f} s of CPU)", file=sys.stderr)
        return timing

    first = run(our_program, "first")
    theirs, ours = [], []
    for number in range(repeats):
        theirs.append(run(their_program, f"reference-{number}"))
        ours.append(run(our_program, f"ours-{number}"))
    difference = compare_outputs(folder / "ours-0", folder / "reference-0")
    return Result(case, harness.median(theirs), harness.median(ours), first, difference)


def compare_outputs(ours: Path, theirs: Path) -> float:
    """Return the largest difference of any feature array, relative to the largest value of the reference's array."""
    differences = []
    for file in theirs.rglob("*.npy"):
        if file.stem.endswith(("_fps", "_timestamps_ms")):
            continue
        expected, actual = np.load(file), np.load(ours / file.relative_to(theirs))
        if actual.shape != expected.shape:
            raise SystemExit(f"{file.name} has the shape {actual.shape}, and the reference's {expected.shape}")
        differences.append(np.abs(actual - expected).max() / np.abs(expected).max())
    return float(np.max(differences))


def draw_chart(speedups: Mapping[str, float], device: str, path: Path) -> None:
    """Save a bar for each case, and one for the reference, on a transparent background."""
    from matplotlib.figure import Figure

    labels = sorted(speedups, key=speedups.get)
    figure = Figure(figsize=(6, 0.25 * (len(labels) + 2)), layout="constrained")
    axes = figure.subplots()
    colors = [TEXT_COLOR, *[BAR_COLOR] * len(labels)]
    bars = axes.barh(["v-iashin/video_features", *labels], [1, *map(speedups.get, labels)], height=0.65, color=colors)
    axes.bar_label(bars, fmt="%.1f×", padding=4, color=TEXT_COLOR, weight="bold")
    axes.tick_params(left=False, bottom=False, labelbottom=False, labelcolor=TEXT_COLOR)
    axes.set_title(f"Speed on a {'CPU' if device == 'cpu' else 'GPU'}", color=TEXT_COLOR, weight="bold", loc="left")
    axes.margins(x=0.1, y=0.01)
    axes.set_frame_on(False)
    figure.savefig(path, transparent=True, metadata={"Date": None})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("clone", type=Path, metavar="CLONE", help="a clone of 2024 or later, with unedited configs")
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"{', '.join(CASES)}; by default, all")
    parser.add_argument("--device", default="cpu", help="the device of both tools")
    parser.add_argument("--repeats", type=int, default=3, help="runs of each command; the median is reported")
    parser.add_argument("--chart", type=Path, metavar="FILE", help="also save a bar chart of the speedups")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.cases if name not in CASES]:
        parser.error(f"unknown case {', '.join(unknown)}; choose from {', '.join(CASES)}")
    if arguments.repeats < 1:
        parser.error("--repeats must be positive")
    if not (arguments.clone / SAMPLE_VIDEO).is_file():
        parser.error(f"{arguments.clone} has no {SAMPLE_VIDEO}; give a clone of v-iashin/video_features")
    # Both tools would use the CPU in place of a missing GPU.
    harness.run([sys.executable, "-c", f"import torch; torch.zeros(1, device={arguments.device!r})"])
    results = []
    for name in arguments.cases or CASES:
        with tempfile.TemporaryDirectory() as folder:
            clone = arguments.clone.resolve()
            results.append(measure(CASES[name], clone, arguments.device, arguments.repeats, Path(folder)))
    header = ["`feature_type=`", "frames", "the reference", "video-features", "our first run", "speedup", "difference"]
    harness.print_table(header, [result.cells() for result in results], "torchvision")
    if arguments.chart:
        draw_chart({result.case.label: result.speedup for result in results}, arguments.device, arguments.chart)


if __name__ == "__main__":
    main()
