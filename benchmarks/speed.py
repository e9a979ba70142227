"""Times whole commands that embed a 1080p video at 1 fps, beside a torchcodec and PyTorch script.

    python benchmarks/speed.py [siglip] [resnet] [--repeats 3] [--seconds 120]

Run it on an idle machine. Needs the extra `dev`, what harness.py needs, and network access on first use, to install
torchcodec into the cache folder and to download weights.
"""

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import harness
import numpy as np
import numpy.typing as npt
from harness import Command, Timing

from video_features import load_features

PEER_SCRIPTS = Path(__file__).with_name("peers")
MODELS = {"siglip": ("hf_image", "google/siglip-base-patch16-224"), "resnet": ("timm", "resnet50.a1_in1k")}
MAX_DIFFERENCE = 1e-4  # relative to the largest value; fp32 rounding stays well below it
VIDEO_SECONDS = 120


@dataclass(frozen=True)
class Job:
    """A command, without its video and its output path."""

    label: str
    arguments: tuple[object, ...]
    is_peer: bool = False

    def command(self, video: Path, output: Path) -> Command:
        if self.is_peer:
            return [sys.executable, *self.arguments, video, output.with_suffix(".npy")]
        return [*harness.VIDEO_FEATURES, "extract", *self.arguments, video, "--device", "cpu", "-o", output]


@dataclass(frozen=True)
class Result:
    timing: Timing
    output: Path

    @property
    def array(self) -> npt.NDArray[np.float32]:
        """A peer's output, or our embeddings."""
        if self.output.is_dir():
            (values,) = load_features(self.output).values.values()
            return np.asarray(values)
        return np.load(self.output.with_suffix(".npy"))

    def compare(self, script: Result) -> list[str]:
        """Return a table's cells: our time and memory, the script's, and the speedup."""
        costs = [f"{timing.seconds:.1f} s, {timing.peak_mb:,.0f} MB" for timing in (self.timing, script.timing)]
        return [*costs, f"×{script.timing.seconds / self.timing.seconds:.2f}"]


class Benchmark:
    """Runs each job `repeats` times, with its outputs in `folder`."""

    def __init__(self, folder: Path, repeats: int) -> None:
        self._folder, self._repeats = folder, repeats
        self._peers = harness.cached("peers", install_peers)
        sys.path.insert(0, str(self._peers))  # for their versions

    def measure(self, jobs: Sequence[Job], video: Path, warm_up: Path) -> list[Result]:
        """Return the median run of each job. The jobs take turns, so that a drifting machine affects all alike."""
        for job in jobs:  # downloads weights, converts our model and fills the page cache
            self.run(job, warm_up)
        runs: dict[Job, list[Result]] = {job: [] for job in jobs}
        for _ in range(self._repeats):
            for job, results in runs.items():
                results.append(self.run(job, video))
        return [Result(harness.median(each.timing for each in results), results[0].output) for results in runs.values()]

    def run(self, job: Job, video: Path) -> Result:
        output = Path(tempfile.mkdtemp(dir=self._folder), "output")
        paths = os.pathsep.join(filter(None, [str(self._peers), os.environ.get("PYTHONPATH")]))
        timing = harness.run(job.command(video, output), {"PYTHONPATH": paths} if job.is_peer else None)
        print(f"{job.label}, {video.name}: {timing.seconds:.1f} s ({timing.cpu_seconds:.1f} s of CPU)", file=sys.stderr)
        return Result(timing, output)


def install_peers(folder: Path) -> None:
    """Install torchcodec without its dependencies, so that it uses the same PyTorch as we do."""
    harness.run([sys.executable, "-m", "pip", "install", "--no-deps", "--target", folder, "torchcodec"])


def check_agreement(
    values: npt.NDArray[np.float32], expected: npt.NDArray[np.float32], tolerance: float = MAX_DIFFERENCE
) -> float:
    """Return the largest difference relative to the largest value. Exits if the two did not compute the same thing."""
    if values.shape != expected.shape:
        raise SystemExit(f"the embeddings have the shape {values.shape}, and the script's {expected.shape}")
    difference = float(np.abs(values - expected).max() / np.abs(expected).max())
    if not difference <= tolerance:  # NaN fails too
        raise SystemExit(f"the embeddings differ from the script's by {difference:.1e}")
    return difference


def compare(benchmark: Benchmark, name: str, video: Path) -> list[str]:
    feature, model = MODELS[name]
    jobs = [
        Job(name, (feature, "--model", model, "--fps", "1")),
        Job(f"{name} script", (PEER_SCRIPTS / "embed_frames.py", model), is_peer=True),
    ]
    ours, script = benchmark.measure(jobs, video, harness.short_clip())
    difference = check_agreement(ours.array, script.array)
    return [f"`{model}`", *ours.compare(script), f"{difference:.0e}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("models", nargs="*", metavar="MODEL", help=f"{', '.join(MODELS)}; by default, all")
    parser.add_argument("--repeats", type=int, default=1, help="runs of each command; the median is reported")
    parser.add_argument(
        "--seconds", type=int, default=VIDEO_SECONDS, help="length of the 1080p video, a multiple of 20"
    )
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.models if name not in MODELS]:
        parser.error(f"unknown model {', '.join(unknown)}; choose from {', '.join(MODELS)}")
    if arguments.repeats < 1 or arguments.seconds < 1 or arguments.seconds % harness.EXCERPT_SECONDS:
        parser.error(f"--repeats must be positive, and --seconds a positive multiple of {harness.EXCERPT_SECONDS}")
    video = harness.video_1080p(arguments.seconds)
    with tempfile.TemporaryDirectory() as folder:
        os.environ["TORCH_HOME"] = str(Path(folder, "torch"))  # keeps the converted models out of the user's cache
        benchmark = Benchmark(Path(folder), arguments.repeats)
        rows = [compare(benchmark, name, video) for name in arguments.models or MODELS]
    harness.print_table(["model", "video-features", "torchcodec script", "speedup", "difference"], rows, "torchcodec")


if __name__ == "__main__":
    main()
