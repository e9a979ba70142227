"""Times what it costs to identify videos by their content, against a checkout that does not.

    python benchmarks/updating.py CHECKOUT

The first extraction is ResNet-18 at 1 fps on six 1080p videos of 20 s. The other commands run on small videos with ten
SigLIP embeddings each, and load no model.
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

import harness
from harness import VIDEO_FEATURES, Command, Timing
from search import MANY_VIDEOS, MODEL, build_many_videos

REPEATS = 3


def build_1080p_videos(folder: Path) -> None:
    folder.mkdir()
    for number in range(6):
        harness.ffmpeg(
            "-i", harness.excerpt_1080p(), "-c", "copy", "-metadata", f"title={number}", folder / f"{number}.mp4"
        )


def compare(make_command: Callable[[], Command], checkout: Path) -> tuple[Timing, Timing]:
    """Return the medians of this checkout and the other one. They take turns, after a run that fills the caches."""
    versions = [{}, {"PYTHONPATH": str(checkout.absolute() / "src")}]
    timings = [[harness.run(make_command(), environment) for environment in versions] for _ in range(1 + REPEATS)]
    ours, theirs = zip(*timings[1:], strict=True)
    return harness.median(ours), harness.median(theirs)


def update(folder: Path, videos: str = "videos") -> Command:
    return [*VIDEO_FEATURES, "extract", MODEL, folder / videos, "--fps", 1, "-o", folder / "npy", "--quiet"]


def time_move(folder: Path) -> Timing:
    """Move the videos to another folder, and back."""
    timings = []
    for old, new in (("videos", "moved"), ("moved", "videos")):
        (folder / old).rename(folder / new)
        timings.append(harness.run(update(folder, new)))
    return harness.median(timings)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("checkout", type=Path)
    checkout = parser.parse_args().checkout
    large = harness.cached("six_1080p_videos", build_1080p_videos)
    many = harness.cached("search_many_videos", build_many_videos)
    few = harness.cached("few_videos", partial(build_many_videos, count=MANY_VIDEOS // 10))
    with tempfile.TemporaryDirectory() as folder:
        first = [*VIDEO_FEATURES, "extract", "timm", "--model", "resnet18.a1_in1k", large, "--fps", 1, "-o"]
        commands: dict[str, Callable[[], Command]] = {
            "a first extraction": lambda: [*first, tempfile.mkdtemp(dir=folder)],
            "a rerun over 20,000 finished videos": partial(update, many),
            "`status` of these": lambda: [*VIDEO_FEATURES, "status", many / "npy"],
            "`table` of these": lambda: [*VIDEO_FEATURES, "table", many / "npy", "--json"],
        }
        results = {name: compare(command, checkout) for name, command in commands.items()}
    rows = [
        [name, f"{ours.seconds:.1f} s", f"{theirs.seconds:.1f} s", f"{ours.seconds / theirs.seconds:.2f}"]
        for name, (ours, theirs) in results.items()
    ]
    harness.print_table(["", "time", checkout.name, "ratio"], rows)
    moves = {"2,000": time_move(few), "20,000": time_move(many)}
    harness.print_table(["moved videos", "time"], [[count, f"{one.seconds:.1f} s"] for count, one in moves.items()])


if __name__ == "__main__":
    main()
