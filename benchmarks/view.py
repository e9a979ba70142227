"""Measures `video-features view` and `load_features` on a run of 200 videos, and on one of ten times as many.

    python benchmarks/view.py [--videos 200] [--steps 250] [--format parquet]

The embeddings are 512 random numbers. A browser opens the viewer and plays the first video. The search queries are
video segments, so no model is loaded. Needs Linux, playwright, and chromium on the PATH.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from itertools import cycle
from pathlib import Path
from statistics import median

import numpy as np
from harness import print_table, time_call
from playwright.sync_api import Page, sync_playwright
from saved_runs import read_memory_mb, write_run

from video_features import convert, iter_features, load_features

DIMENSIONS = 512
PLAYING = "video => video.play()"
TIMEOUT_MS = 300_000


def median_seconds(work: Callable[[], object]) -> float:
    return median(time_call(work)[0] for _ in range(41))


def measure(outputs: Path, videos: int, page: Page) -> dict[str, float]:
    """Return the measurements by label, in milliseconds or megabytes."""
    names = cycle(f"video{number:04d}" for number in np.random.default_rng(0).permutation(videos))
    reading_seconds, _ = time_call(lambda: [features.values["resnet"].sum() for features in iter_features(outputs)])
    seconds = {
        "`load_features` of one video": median_seconds(lambda: load_features(outputs, video=next(names))),
        "`iter_features`, per video": reading_seconds / videos,
    }
    environment = {**os.environ, "TORCH_HOME": str(outputs.parent / "cache")}
    command, started = [sys.executable, "-m", "video_features", "view", str(outputs)], time.perf_counter()
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as server:
        try:
            address = server.stdout.readline().strip()

            def search(more: str = "") -> bool:
                with urllib.request.urlopen(f"{address}api/features/0/search?start=1&end=2{more}") as answer:
                    return json.load(answer)["is_final"]

            page.goto(address)
            page.locator(".videos a").first.wait_for()
            seconds["from the command to the list of videos"] = time.perf_counter() - started
            page.locator(".videos a").first.click()
            page.locator("video[src]").evaluate(PLAYING)
            seconds["… until the first video plays"] = time.perf_counter() - started
            page.go_back()
            page.get_by_text("Hover to preview").wait_for(timeout=TIMEOUT_MS)  # the caption of the finished PCA plot
            while not search():
                pass
            seconds["… until all embeddings are indexed"] = time.perf_counter() - started
            page.close()
            seconds["a search, first answer"] = median_seconds(lambda: search("&first"))
            seconds["a search, exhaustive"] = median_seconds(search)
            megabytes = read_memory_mb("VmHWM", server.pid)
        finally:
            server.terminate()
    return {
        **{f"{label}, ms": 1000 * value for label, value in seconds.items()},
        "peak memory, MB": megabytes,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=int, default=200, help="videos in the smaller run")
    parser.add_argument("--steps", type=int, default=250, help="embeddings per video")
    parser.add_argument("--format", default="npy")
    arguments = parser.parse_args()
    counts, results = (arguments.videos, 10 * arguments.videos), []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        for videos in counts:
            with tempfile.TemporaryDirectory(prefix="view") as folder:
                random, shape = np.random.default_rng(0), (arguments.steps, DIMENSIONS)
                outputs = write_run(Path(folder), (random.standard_normal(shape, np.float32) for _ in range(videos)))
                if arguments.format != "npy":
                    for outcome in convert(outputs, arguments.format, outputs := Path(folder, "converted")):
                        assert outcome.status == "done", outcome.reason
                results.append(measure(outputs, videos, browser.new_page()))
    rows = [[label, *(f"{result[label]:,.1f}" for result in results)] for label in results[0]]
    print_table([arguments.format, *(f"{count:,} videos" for count in counts)], rows)


if __name__ == "__main__":
    main()
