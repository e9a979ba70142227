"""Times the families of the reference tool against a plain PyTorch script, as whole commands with synthetic weights.

    python benchmarks/original_models.py [FEATURE ...] [--repeats 3]

Run it on an idle machine. One repeat takes about six minutes on two cores. It needs what speed.py needs.
"""

import argparse
import os
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

import harness
from speed import MAX_DIFFERENCE, PEER_SCRIPTS, Benchmark, Job, check_agreement

TESTS = Path(__file__).parents[1] / "tests"
SAVE_WEIGHTS = """
import sys, torch
from support.models.published_forms import state_dict

family, checkpoint, path = sys.argv[1:]
torch.save(state_dict(family, checkpoint), path)
"""


@dataclass(frozen=True)
class Case:
    checkpoint: str
    seconds: float  # of input
    warm_up_seconds: float  # enough for one forward pass
    options: tuple[str, ...] = ()
    tolerance: float = MAX_DIFFERENCE


CASES = {
    "resnet": Case("resnet18", 16, 1, ("--model", "resnet18")),
    "r21d": Case("r2plus1d_18_16_kinetics", 16, 1, ("--frame-step", "1")),
    "s3d": Case("s3d", 16, 3, ("--mean", "0", "--std", "1", "--resize", "224")),
    "i3d": Case("i3d_rgb", 16, 3, ("--streams", "rgb")),
    "raft": Case("raft", 1, 0.1),
    "pwc": Case("pwc", 1, 0.1, tolerance=2e-3),  # rounding can move a sample across its threshold for the border
    "vggish": Case("vggish", 300, 2),
}


def get_weights(feature: str, checkpoint: str = "") -> Path:
    """Write them in another process: `harness.run` would count this one's PyTorch as a command's memory."""
    checkpoint = checkpoint or CASES[feature].checkpoint
    command = [sys.executable, "-c", SAVE_WEIGHTS, feature, checkpoint]
    return harness.cached(f"{checkpoint}.pth", lambda path: harness.run([*command, path], {"PYTHONPATH": str(TESTS)}))


def get_input(feature: str, seconds: float) -> Path:
    """Return looped footage: 16 kHz mono audio, or video of Kinetics' usual size at 25 fps."""
    if feature == "vggish":
        name, source, options = f"mono_{seconds}s.wav", "bigbuckbunny.mp4", ["-ac", 1, "-ar", 16_000]
    else:
        name, source, options = f"340x256_{seconds}s.mp4", "bikes.mp4", ["-vf", "scale=340:256,setsar=1"]
    arguments = ["-stream_loop", -1, "-i", harness.footage(source), *options, "-t", seconds]
    return harness.cached(name, lambda path: harness.ffmpeg(*arguments, path))


def measure(benchmark: Benchmark, feature: str) -> list[str]:
    case, weights = CASES[feature], get_weights(feature)
    jobs = [
        Job(feature, (feature, *case.options, "--weights", weights)),
        Job(f"{feature} script", (PEER_SCRIPTS / "run_original_model.py", feature, weights), is_peer=True),
    ]
    ours, script = benchmark.measure(jobs, get_input(feature, case.seconds), get_input(feature, case.warm_up_seconds))
    difference = check_agreement(ours.array, script.array, tolerance=case.tolerance)
    return [f"`{' '.join([feature, *case.options])}`", f"{case.seconds} s", *ours.compare(script), f"{difference:.0e}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("features", nargs="*", metavar="FEATURE", help=f"{', '.join(CASES)}; by default, all")
    parser.add_argument("--repeats", type=int, default=1, help="runs of each command; the median is reported")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.features if name not in CASES]:
        parser.error(f"unknown feature {', '.join(unknown)}; choose from {', '.join(CASES)}")
    if arguments.repeats < 1:
        parser.error("--repeats must be positive")
    with tempfile.TemporaryDirectory() as folder:
        os.environ["TORCH_HOME"] = str(Path(folder, "torch"))  # keeps the converted models out of the user's cache
        benchmark = Benchmark(Path(folder), arguments.repeats)
        rows = [measure(benchmark, feature) for feature in arguments.features or CASES]
    harness.print_table(["feature", "input", "video-features", "script", "speedup", "difference"], rows, "torchcodec")


if __name__ == "__main__":
    main()
