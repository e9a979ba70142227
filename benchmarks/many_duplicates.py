"""Measures `duplicates` on large runs: time, memory, and the recall of its approximate neighbor search.

    python benchmarks/many_duplicates.py [--videos 4000] [--steps 250] [--kinds unstructured topics narrow]

The embeddings are 512 seeded random numbers, in `.npy` files. Every 20th video is a copy of the previous one, with a
cosine of 0.95 at each time step. Each search has its own process. Linux only.
"""

import argparse
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import numpy as np
from harness import print_table
from saved_runs import measure_in_process, write_run

from video_features import find_duplicates
from video_features.analysis.duplicates.neighbor_search import SEARCH_ROUNDS, NeighborSearch
from video_features.results.vectors import Vectors, l2_normalize

DIMENSIONS, COSINE, COPY_INTERVAL = 512, 0.95, 20
KINDS = {"unstructured": (1, 0.0), "topics": (300, 0.5), "narrow": (1, 0.8)}  # topics, and the cosine within one


def generate_videos(kind: str, count: int, steps: int) -> Iterator[Vectors]:
    random, (topics, within) = np.random.default_rng(1), KINDS[kind]
    centers, video = l2_normalize(random.standard_normal((topics, DIMENSIONS), np.float32)), np.empty(0, np.float32)
    for number in range(count):
        near, cosine = (video, COSINE) if number % COPY_INTERVAL == 1 else (random.choice(centers, steps), within**0.5)
        noise = random.standard_normal((steps, DIMENSIONS), np.float32)
        orthogonal = l2_normalize(noise - (noise * near).sum(axis=1, keepdims=True) * near)
        yield (video := cosine * near + (1 - cosine**2) ** 0.5 * orthogonal)


def measure_neighbor_recall(kind: str, count: int, steps: int) -> float:
    """Return the share of near pairs that fall into the same cluster in any round of the search."""
    clusters = NeighborSearch(np.concatenate(list(generate_videos(kind, count, steps))))
    everything = np.arange(count * steps)
    copies = everything[everything // steps % COPY_INTERVAL == 1]
    met = np.zeros(len(copies), bool)
    for _ in range(SEARCH_ROUNDS):
        labels = everything.copy()
        for cluster in clusters.partition(everything):
            labels[cluster] = cluster[0]
        met |= labels[copies] == labels[copies - steps]
    return float(met.mean())


def search(run: Path) -> tuple[int, float]:
    """Return the number of duplicates, and the CPU seconds to find them."""
    started = time.process_time()
    return len(find_duplicates(run, COSINE - 0.01, with_flat=True).pairs), time.process_time() - started


def measure(kind: str, count: int, steps: int) -> list[str]:
    with tempfile.TemporaryDirectory(prefix="duplicates") as folder:
        run = write_run(Path(folder), generate_videos(kind, count, steps))
        (pairs, cpu_seconds), _, megabytes = measure_in_process(search, run)
    recall, copies = measure_neighbor_recall(kind, count, steps), len(range(1, count, COPY_INTERVAL))
    cost = [f"{cpu_seconds:.1f} s", f"{megabytes:,.0f} MB"]
    return [kind, f"{count * steps:,}", *cost, f"{recall:.1%}", f"{pairs} of {copies}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=int, default=4000, help="videos in the larger run")
    parser.add_argument("--steps", type=int, default=250, help="embeddings per video")
    parser.add_argument("--kinds", nargs="+", choices=list(KINDS), default=list(KINDS))
    arguments = parser.parse_args()
    counts = arguments.videos // 10, arguments.videos
    header = ["distribution", "embeddings", "CPU time", "peak memory", "near pairs found", "copies found"]
    print_table(header, [measure(kind, count, arguments.steps) for kind in arguments.kinds for count in counts])


if __name__ == "__main__":
    main()
