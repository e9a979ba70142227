"""Kill and restart workers on one output folder at random moments, then check the outputs.

    PYTHONPATH=tests python -m support.stress.killing --kills 100                    # one worker process per command
    PYTHONPATH=tests python -m support.stress.killing --kills 100 --format parquet   # many videos per shard
    PYTHONPATH=tests python -m support.stress.killing --kills 100 --format parquet --store   # on a local S3 server

The script prints a summary of the kills. The script fails if an output is incomplete, if an output differs from an
undisturbed run, if a video is done twice, or if a video is restarted although its worker was not killed.
`make test-slow` runs the same check with fewer kills and lighter workers.
"""

import argparse
import json
import multiprocessing
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import Any, Protocol

import fsspec
import numpy as np

from plugins import command, install
from support.media.media_files import write_video
from support.mocks.s3_server import objects, served

FRAMES = 4
SECONDS_PER_FRAME = 0.03
VIDEOS_PER_SHARD = 7  # so that workers are also killed while they pack
PATIENCE_SECONDS = 600  # for the last workers to finish
PAUSE_SECONDS = (0.01, 0.15)  # between kills
# What workers would otherwise import one by one.
PRELOADED = [
    "support.stress.killing",
    "plugins.trouble",
    "video_features.runner.job",
    "video_features.outputs.formats.parquet",
    "av",
    "openvino",
    "pandas",
    "s3fs",
]


class Worker(Protocol):
    """A running worker."""

    def is_running(self) -> bool: ...

    def reader(self) -> int:
        """Return the id of the process that reads videos."""

    def kill(self, rng: random.Random) -> None:
        """Kill the worker or one of its processes."""


def start_preloaded_server() -> None:
    """Start the fork server of `ForkedWorker`."""
    from multiprocessing import forkserver  # not available on every system

    multiprocessing.set_forkserver_preload(PRELOADED)
    forkserver.ensure_running()


class ForkedWorker:
    """A process that calls `extract`, forked from a preloaded server so that it starts quickly."""

    def __init__(self, videos: list[Path], out: Path | str, format: str = "numpy") -> None:
        context = multiprocessing.get_context("forkserver")
        self._process = context.Process(target=_work, args=(videos, out, format, dict(os.environ)))
        self._process.start()

    def is_running(self) -> bool:
        return self._process.is_alive()

    def reader(self) -> int:
        return self._process.pid or 0

    def kill(self, rng: random.Random) -> None:
        self._process.kill()
        self._process.join()


def _work(videos: list[Path], out: Path | str, format: str, environment: dict[str, str]) -> None:
    from video_features import extract
    from video_features.outputs.datasets import packer

    packer.MAX_SHARD_VIDEOS = VIDEOS_PER_SHARD
    os.environ.update(environment)  # the fork server may have an older environment
    for _ in extract(videos, "trouble", output=out, format=f"save_{format}", device="cpu"):
        pass


class Command:
    """`video-features extract` with a child process that reads the videos; `kill` ends one of the two."""

    def __init__(self, videos: list[Path], out: Path | str, format: str = "numpy") -> None:
        how = ("--format", f"save_{format}")
        args = command("extract", "trouble", *videos, "--output", out, *how, "--device", "cpu")
        self._process = subprocess.Popen(args, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def is_running(self) -> bool:
        return self._process.poll() is None

    def reader(self) -> int:
        readers = [child for server in _children(self._process.pid) for child in _children(server)]
        return readers[0] if readers else self._process.pid

    def kill(self, rng: random.Random) -> None:
        victim = rng.choice([self._process.pid, self.reader()])
        with suppress(ProcessLookupError):
            os.kill(victim, signal.SIGKILL)
        if victim == self._process.pid:
            self._process.wait()


def _children(process: int) -> list[int]:
    try:
        return [int(child) for child in Path(f"/proc/{process}/task/{process}/children").read_text().split()]
    except OSError:
        return []


def make_videos(folder: Path, count: int) -> list[Path]:
    """Write short lossless videos. Red identifies the video, green the frame."""
    folder.mkdir()
    return [
        write_video(
            folder / f"{k:03}.avi",
            [np.full((16, 16, 3), (10 + k, 10 + frame, 100), np.uint8) for frame in range(FRAMES)],
            codec="rawvideo",
            pix_fmt="bgr24",
        )
        for k in range(count)
    ]


def run_with_kills(
    start: Callable[[list[Path], Path | str], Worker],
    videos: list[Path],
    out: Path | str,
    trace: Path,
    *,
    kills: int,
    workers: int = 3,
    seed: int = 0,
) -> list[int]:
    """Start workers, kill and restart them `kills` times, then let them finish. Return the ids of the killed processes.

    A quarter of the kills hit a worker at any time, even during startup. The other kills wait until the worker has
    begun a video. Object storage has no claims, so there each worker gets its own share of the videos.
    """
    rng = random.Random(seed)
    parts = [videos if isinstance(out, Path) else videos[k::workers] for k in range(workers)]
    running = [start(part, out) for part in parts]
    is_spared = [True] * workers  # no kill during startup
    killed: list[int] = []
    while len(killed) < kills:
        time.sleep(rng.uniform(*PAUSE_SECONDS))
        k = rng.randrange(workers)
        if not running[k].is_running():
            if not any(worker.is_running() for worker in running):
                break
            continue
        reader = running[k].reader()
        if is_spared[k] and f"\n{reader} " not in f"\n{trace.read_text() if trace.exists() else ''}":
            continue
        running[k].kill(rng)
        killed.append(reader)
        is_spared[k] = rng.random() < 0.75
        if not running[k].is_running():
            running[k] = start(parts[k], out)
    deadline = time.monotonic() + PATIENCE_SECONDS
    while any(worker.is_running() for worker in running):
        assert time.monotonic() < deadline, "the workers did not finish"
        time.sleep(0.05)
    return killed


def check(
    videos: list[Path], out: Path | str, undisturbed: Path, trace: Path, killed: list[int], format: str = "numpy"
) -> dict[str, Any]:
    """Check that every output is complete, correct and written once. Return counts of kills and restarts.

    `undisturbed` holds the outputs of a run without kills, in the `numpy` format.
    """
    from video_features import extract

    again = extract(videos, "trouble", output=out, format=f"save_{format}", device="cpu")
    statuses = Counter(outcome.status for outcome in again)
    assert statuses == {"skipped": len(videos)}, statuses
    actual = _files(out)
    if format == "numpy":
        assert actual == _files(undisturbed), actual ^ _files(undisturbed)
    else:
        assert not [name for name in actual if "/unpacked/" in name], "all videos must be packed at the end"
    if format == "lance":
        import lance

        rows = lance.dataset(f"{out}/trouble/trouble.lance", storage_options={"allow_http": "true"}).count_rows()
        assert rows == FRAMES * len(videos), "Lance must know all files, and no other"
    compare(out, undisturbed)

    started_by: dict[int, list[int]] = {k: [] for k in range(len(videos))}  # process ids by video number
    for line in trace.read_text().splitlines():
        process, red, green = map(int, line.split())
        if green == 10:
            started_by[red - 10].append(process)
    for k, processes in started_by.items():
        survivors = [process for process in processes if process not in killed]
        assert processes, f"video {k} was never begun"
        assert len(set(processes)) == len(processes) and len(survivors) <= 1, (
            f"video {k} was begun by processes {processes}"
        )
    done: Counter[str] = Counter()
    for file in fsspec.open_files(f"{out}/outcomes{'.jsonl' if isinstance(out, Path) else '/*'}"):
        with file as lines:
            for line in lines:
                with suppress(ValueError):  # a killed process may leave a partial line
                    entry = json.loads(line)
                    done[entry["location"]] += entry["status"] == "done"
    assert max(done.values()) == 1, "a kill must not make any video done twice"
    return {"kills": len(killed), "begun again": sum(len(processes) - 1 for processes in started_by.values())}


def _files(folder: Path | str) -> set[str]:
    """Return the names of the files with features."""
    if isinstance(folder, str):
        return {name for name in objects(folder) if name.startswith("trouble/")}
    return {path.relative_to(folder).as_posix() for path in folder.glob("trouble/**/*") if path.is_file()}


def compare(out: Path | str, undisturbed: Path) -> None:
    """Check that both folders have the same features of the same videos, each once."""
    from video_features import iter_features

    expected = {features.source: features for features in iter_features(undisturbed)}
    actual = list(iter_features(out))
    assert Counter(features.source for features in actual) == Counter(list(expected)), "each video must be there once"
    for features in actual:
        for key, array in expected[features.source].arrays().items():
            np.testing.assert_allclose(features.arrays()[key], array, rtol=1e-5, err_msg=f"{key} of {features.source}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kills", type=int, default=100)
    parser.add_argument("--videos", type=int, default=200)
    parser.add_argument("--workers", type=int, default=3)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--format", default="numpy")
    parser.add_argument("--store", action="store_true", help="write to an S3 server that this script starts")
    arguments = parser.parse_args()
    global PAUSE_SECONDS
    PAUSE_SECONDS = (0.5, 6.0)  # a command takes seconds to start
    with tempfile.TemporaryDirectory() as name, served() if arguments.store else nullcontext() as bucket:
        folder = Path(name)
        out = folder / "out" if bucket is None else f"{bucket}/out"
        os.environ.update(install(folder / "site"))
        sys.path.insert(0, str(folder / "site"))
        videos = make_videos(folder / "videos", arguments.videos)
        subprocess.run(command("extract", "trouble", *videos, "--output", folder / "undisturbed"), check=True)
        trace = folder / "trace.txt"
        os.environ.update(TROUBLE_SECONDS=str(1.0), TROUBLE_TRACE=str(trace))
        killed = run_with_kills(
            partial(Command, format=arguments.format),
            videos,
            out,
            trace,
            kills=arguments.kills,
            workers=arguments.workers,
            seed=arguments.seed,
        )
        os.environ.pop("TROUBLE_TRACE")
        print(check(videos, out, folder / "undisturbed", trace, killed, arguments.format))


if __name__ == "__main__":
    main()
