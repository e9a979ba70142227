"""Measures `video-features view` and `load_features` on a run of 200 videos, and on one of ten times as many.

    python benchmarks/view.py [--videos 200] [--rows 250] [--format parquet]

The rows are 512 random numbers. A browser opens the page and plays the first video; searches are by a part of a video,
which needs no network. Needs Linux, playwright, and chromium on the PATH.
"""

from __future__ import annotations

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
from pathlib import Path
from statistics import median

import numpy as np
from bookkeeping import timed
from playwright.sync_api import Page, sync_playwright
from saved_runs import peak_megabytes, write_run

from video_features import convert, iter_features, load_features

DIMENSIONS = 512
PLAYING = "video => video.play()"


def usual(work: Callable[[], object]) -> float:
    return median(timed(work) for _ in range(41))


def measure(outputs: Path, videos: int, page: Page) -> dict[str, float]:
    """Return the lines of the table: milliseconds, and megabytes."""
    names = (f"video{number:04d}" for number in np.random.default_rng(0).permutation(videos))
    seconds = {
        "`load_features` of one video": usual(lambda: load_features(outputs, video=next(names))),
        "`iter_features`, for each video": timed(
            lambda: [found.values["resnet"].sum() for found in iter_features(outputs)]
        )
        / videos,
    }
    environment = {**os.environ, "TORCH_HOME": str(outputs.parent / "cache")}
    command, began = [sys.executable, "-m", "video_features", "view", str(outputs)], time.perf_counter()
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as server:
        try:
            address = server.stdout.readline().strip()

            def search(more: str = "") -> bool:
                with urllib.request.urlopen(f"{address}api/features/0/search?start=1&end=2{more}") as answer:
                    return json.load(answer)["is_final"]

            page.goto(address)
            page.locator(".videos a").first.wait_for()
            seconds["from the command to the list of videos"] = time.perf_counter() - began
            page.locator(".videos a").first.click()
            page.locator("video[src]").evaluate(PLAYING)
            seconds["… until the first video plays"] = time.perf_counter() - began
            page.go_back()
            page.get_by_text("Similar moments lie together").wait_for(timeout=0)
            while not search():
                pass
            seconds["… until all rows are read, once"] = time.perf_counter() - began
            page.close()
            seconds["a search, first answer"] = usual(lambda: search("&first"))
            seconds["a search, all rows"] = usual(search)
            megabytes = peak_megabytes(server.pid)
        finally:
            server.terminate()
    return {
        **{f"{what}, ms": 1000 * value for what, value in seconds.items()},
        "peak memory, MB": megabytes,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--videos", type=int, default=200, help="of the smaller run")
    parser.add_argument("--rows", type=int, default=250, help="of each video")
    parser.add_argument("--format", default="npy")
    arguments = parser.parse_args()
    counts, results = (arguments.videos, 10 * arguments.videos), []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        for videos in counts:
            with tempfile.TemporaryDirectory(prefix="view") as folder:
                random, shape = np.random.default_rng(0), (arguments.rows, DIMENSIONS)
                outputs = write_run(Path(folder), (random.standard_normal(shape, np.float32) for _ in range(videos)))
                if arguments.format != "npy":
                    for outcome in convert(outputs, arguments.format, outputs := Path(folder, "converted")):
                        assert outcome.status == "done", outcome.reason
                results.append(measure(outputs, videos, browser.new_page()))
    print(f"| {arguments.format} | {counts[0]:,} videos | {counts[1]:,} videos | ratio |\n|---|---|---|---|")
    for what, few in results[0].items():
        many, digits = results[1][what], int(few < 10)
        print(f"| {what} | {few:,.{digits}f} | {many:,.{digits}f} | ×{many / few:.1f} |")


if __name__ == "__main__":
    main()
