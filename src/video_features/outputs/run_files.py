"""Reads the files in which runs have listed their videos, at a cost that does not grow with the number of reruns.

Each run on a growing folder lists all earlier videos again. Readers need only the latest run that had a video:

    run files    Wednesday: b c d     Tuesday: a b c     Monday: a b
    result       Wednesday: b c d     Tuesday: a

The result is cached, so each file is read only once.
"""

import json
import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping
from datetime import datetime
from operator import attrgetter
from typing import Any, NamedTuple

from .._utils.logs import log_and_ignore
from ..errors import OutputError, describe_os_error
from ..storage.atomic_write import short_hash
from ..storage.base import FileStat, Storage
from ..storage.caches.disk_cache import cache_folder, read_cache_entry, write_cache_entry

log = logging.getLogger(__name__)

MIN_CACHED_RUNS = 3  # fewer files are read about as fast as the cache


class RunFile(NamedTuple):
    name: str
    started_at: float  # seconds since 1970
    header: str  # the file's other fields, as JSON
    folders: list[str]
    videos: list[Any] | None  # each is a `Video.recorded_key`; None if the run streamed its list
    num_videos: int | None  # including those that later runs had too


def read_run_files(storage: Storage, stats: Mapping[str, FileStat]) -> list[RunFile]:
    """Return the runs, latest first, each without the videos of later runs with the same settings."""
    key = f"runs {storage.local_path('') or storage.root}"
    cache = cache_folder() / "catalogs" / short_hash(key) / "runs.json"
    versions, rows = json.loads(read_cache_entry(cache, RunFile.__name__) or "[{}, []]")
    shared: dict[Any, Any] = {}  # one object for a video that many runs list

    def read(names: Iterable[str]) -> list[RunFile]:
        return list(filter(None, storage.map(lambda name: _read_file(storage, name, stats[name], shared), names)))

    unchanged = {name for name, stat in stats.items() if versions.get(name) == stat.version}
    new = read(stats.keys() - unchanged)
    if versions.keys() - unchanged - {run.name for run in new}:  # a run is gone, and no longer hides earlier runs
        versions, rows = {}, []
        new += read(unchanged)
    if not new:
        return list(map(RunFile._make, rows))
    by_name = {run.name: run for run in (*map(RunFile._make, rows), *new)}
    runs = _drop_repeated_videos(by_name.values())
    versions |= {run.name: stats[run.name].version for run in new}
    if len(versions) >= MIN_CACHED_RUNS:
        with log_and_ignore(OSError, log, "The runs are not cached"):
            cache.parent.mkdir(0o700, parents=True, exist_ok=True)  # other users must not see the paths
            write_cache_entry(cache, RunFile.__name__, json.dumps([versions, runs]))
    return runs


def read_run_bytes(storage: Storage, name: str) -> bytes | None:
    """Return a file of a run, or None if it is absent or forbidden. Raises OutputError for other I/O errors."""
    try:
        return storage.read(name)
    except (FileNotFoundError, PermissionError) as error:  # just removed, or another user's
        log.debug("Leaving out %s: %s", name, error.strerror)
        return None
    except OSError as error:
        raise OutputError(f"{storage.location(name)}: cannot be read ({describe_os_error(error)})") from error


def _read_file(storage: Storage, name: str, stat: FileStat, shared: dict[Any, Any]) -> RunFile | None:
    text = read_run_bytes(storage, name)
    if text is None:
        return None
    with log_and_ignore((ValueError, KeyError, TypeError, AttributeError), log, "Leaving out the damaged run %s", name):
        data = json.loads(text)
        started_at = datetime.fromisoformat(data.pop("started_at")) if "started_at" in data else stat.modified
        folders, videos = data.pop("folders", []), data.pop("videos")
        count = None
        if videos is not None:
            count = len(videos)
            videos = [shared.setdefault(video, video) for video in map(tuple, videos)]
        return RunFile(name, started_at.timestamp(), json.dumps(data), folders, videos, count)
    return None


def _drop_repeated_videos(runs: Iterable[RunFile]) -> list[RunFile]:
    """Sort the runs, and drop what later runs repeat. A run is kept while it has a video or a folder of its own."""
    kept = []
    seen = defaultdict[str, set[Any]](set)  # the videos and folders, by header
    for run in sorted(runs, key=attrgetter("started_at", "name"), reverse=True):
        if run.videos is None:
            kept.append(run)
            continue
        later = seen[run.header]
        videos = [video for video in map(tuple, run.videos) if video not in later]
        if videos or not later or not later.issuperset(run.folders):
            kept.append(run._replace(videos=videos))
        later.update(videos, run.folders)
    return kept
