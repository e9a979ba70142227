"""Measures the time and memory of `extract` for the optical flow of one pair of 1080p or 4K frames. Linux only.

    python benchmarks/large_flow.py --raft-small raft-small.pth [--only TEXT] [--output FOLDER]

The large RAFT and PWC-Net have synthetic weights. Memory is the sum of the peaks of the command's processes.
"""

import argparse
import os
import sys
import tempfile
import time
from contextlib import suppress
from itertools import islice
from pathlib import Path

import av
import psutil
import torch
from harness import print_table
from saved_runs import read_memory_mb

from video_features.cli.demo import packaged_video

sys.path.append(str(Path(__file__).parents[1] / "tests"))
from support.media.media_files import write_video
from support.models import synthetic_weights

ALL_PAIRS = "--runtime torch --memory-limit 8GB"
CASES = [
    ("raft_small", 1080, ALL_PAIRS),
    ("raft_small", 1080, "--memory-limit 1GB"),
    ("raft", 1080, ALL_PAIRS),
    ("raft", 1080, "--memory-limit 1GB"),
    ("raft", 2160, ""),
    ("pwc", 1080, ""),
    ("pwc", 2160, ""),
]


def write_pair(path: Path, height: int) -> Path:
    with av.open(packaged_video("bigbuckbunny")) as video:
        pair = islice(video.decode(video=0), 40, 42)
        frames = [frame.to_ndarray(format="rgb24", width=height * 16 // 9, height=height) for frame in pair]
    return write_video(path, frames, codec="ffv1", pix_fmt="bgr0")


def measure(arguments: list[object], cache: Path) -> tuple[str, str]:
    """Run the command, and return its CPU time and peak memory."""
    words = [sys.executable, "-m", "video_features", "extract", *map(str, arguments), "--device", "cpu"]
    command = psutil.Popen(words, env={**os.environ, "TORCH_HOME": str(cache)})
    seconds, mebibytes = {}, {}
    while command.poll() is None:
        with suppress(psutil.Error, OSError, ValueError):  # a process has just ended
            for process in [command, *command.children(recursive=True)]:
                times = process.cpu_times()
                seconds[process.pid] = times.user + times.system
                mebibytes[process.pid] = read_memory_mb("VmHWM", process.pid)
        time.sleep(0.2)
    if command.returncode:
        sys.exit(command.returncode)
    return f"{sum(seconds.values()):.0f} s", f"{sum(mebibytes.values()) * 2**20 / 1e9:.1f} GB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--raft-small", type=Path, required=True, help="the RAFT authors' checkpoint")
    parser.add_argument("--only", default="", help='such as "raft 1080p"')
    parser.add_argument("--output", type=Path, help="a new folder in which to keep the flow")
    options = parser.parse_args()
    rows = []
    for index, (model, height, flags) in enumerate(CASES):
        if options.only not in f"{model} {height}p {flags}":
            continue
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)
            if model == "raft_small":
                arguments = ["raft", "--model", model, "--weights", options.raft_small]
            else:
                torch.save(synthetic_weights.state_dict(model, model), folder / "weights.pth")
                arguments = [model, "--weights", folder / "weights.pth"]
            output = (options.output or folder) / str(index)
            arguments += [write_pair(folder / "pair.mkv", height), "-o", output, *flags.split()]
            rows.append([f"`{model}`", f"{height}p", f"`{flags}`" if flags else "", *measure(arguments, folder)])
    print_table(["model", "frames", "options", "CPU time", "peak memory"], rows)


if __name__ == "__main__":
    main()
