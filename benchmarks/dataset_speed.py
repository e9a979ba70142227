"""Measures the time of one more file in a whole command, beside a PyAV script and torchcodec in a DataLoader.

    python benchmarks/dataset_speed.py [KIND ...] [--repeats 3]

The model costs nothing and has a GPU's batch size, so this is what limits a run on a GPU. Startup is subtracted.
Run it on an idle machine. It needs what short_clips.py needs.
"""

import argparse
import os
import statistics
import sys
import tempfile
from pathlib import Path

import harness
from harness import Command
from short_clips import get_clips
from speed import PEER_SCRIPTS, install_peers

FEW = 4
# {name: (FFmpeg's options, what is read: a number of frames, "all" or "audio", the number of files)}
KINDS = {
    "kinetics.mp4": ("-vf scale=340:256", "8", 100),
    "kinetics_all.mp4": ("-vf scale=340:256", "all", 50),
    "something.webm": ("-t 4 -r 12 -vf scale=426:240 -c:v libvpx-vp9 -cpu-used 8", "16", 200),
    "ucf101.avi": ("-t 7 -vf scale=320:240 -c:v libxvid -q:v 4", "8", 200),
    "audioset.m4a": ("-af aloop=1:300000 -t 10 -vn -ac 2 -ar 44100", "audio", 200),
    "esc50.wav": ("-t 5 -vn -ac 1 -ar 44100", "audio", 800),
    "tiny.mp4": ("-t 0.32 -vf scale=64:64", "all", 800),
}


def list_commands(wanted: str) -> dict[str, Command]:
    """Return each tool's command, which still needs an output and an input folder."""
    model = Path(__file__).with_name("free_audio_model.py" if wanted == "audio" else "free_model.py")
    ours = [*harness.VIDEO_FEATURES, "extract", model, "--runtime", "torch", "--batch-size", 128, "--device", "cpu"]
    if wanted.isdigit():
        ours += ["--extraction-total", wanted]
    script = [sys.executable, PEER_SCRIPTS / "read_dataset.py"]
    return {
        "one worker": [*ours, "-o"],
        "a worker per core": [*ours, "--workers", len(os.sched_getaffinity(0)), "-o"],
        "PyAV script": [*script, "pyav", wanted],
        "torchcodec": [*script, "torchcodec", wanted],
    }


def measure_seconds(command: Command, files: Path) -> float:
    with tempfile.TemporaryDirectory() as output:
        timing = harness.run([*command, output, files], {"PYTHONPATH": str(harness.cached("peers", install_peers))})
        if len(list(Path(output).rglob("*.npy"))) < len(list(files.iterdir())):
            raise SystemExit(f"{command} has left out files of {files}")
    return timing.seconds


def compare(kind: str, repeats: int) -> list[str]:
    """Return each tool's median time per file. The tools take turns."""
    encoding, wanted, count = KINDS[kind]
    source = "bigbuckbunny.mp4" if wanted == "audio" else "bikes.mp4"
    few, many = (get_clips(kind, encoding, size, source) for size in (FEW, FEW + count))
    commands = list_commands(wanted)
    seconds: dict[str, list[float]] = {label: [] for label in commands}
    for _ in range(repeats):
        for label, command in commands.items():
            seconds[label].append((measure_seconds(command, many) - measure_seconds(command, few)) / count)
    return [f"{1000 * statistics.median(times):.1f} ms" for times in seconds.values()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=f"{', '.join(KINDS)}; by default, all")
    parser.add_argument("--repeats", type=int, default=3, help="runs of each command; the median is reported")
    arguments = parser.parse_args()
    for command in list_commands("all").values():  # fills the caches
        measure_seconds(command, get_clips("tiny.mp4", KINDS["tiny.mp4"][0], FEW))
    rows = [[kind, *compare(kind, arguments.repeats)] for kind in arguments.kinds or KINDS]
    sys.path.append(str(harness.CACHE / "peers"))  # for torchcodec's version
    harness.print_table(["files", *list_commands("all")], rows, "torchcodec")


if __name__ == "__main__":
    main()
