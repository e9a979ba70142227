"""Limits the size of the cached OpenVINO models and text embeddings. The least recently used entries are removed.

video_features/openvino/MODEL/SHAPE/    an entry: one model, converted for one input shape
video_features/texts/KEY                an entry: the embeddings of one list of texts
"""

import logging
import os
import shutil
from pathlib import Path

from .._utils.logs import log_and_ignore
from ..settings.parsing import ByteSize, coerce
from ..storage.atomic_write import atomic_replace, remove_file, short_hash, temporary_path
from ..storage.caches.disk_cache import cache_folder

log = logging.getLogger(__name__)

OPENVINO_CACHE_FOLDER = "openvino"
TEXT_CACHE_FOLDER = "texts"
CACHE_LIMIT_VARIABLE = "VIDEO_FEATURES_CACHE_LIMIT"
DEFAULT_CACHE_LIMIT = "10GB"


def get_cache_limit() -> int:
    """Return the limit in bytes. Raises SettingsError if the environment variable is not a size."""
    return int(coerce(CACHE_LIMIT_VARIABLE, os.environ.get(CACHE_LIMIT_VARIABLE) or DEFAULT_CACHE_LIMIT, ByteSize))


def cache_entry_path(folder: str, key: str) -> Path:
    return cache_folder() / folder / short_hash(key)


def mark_used(entry: Path) -> None:
    with log_and_ignore(OSError, log, "Cannot mark %s as used", entry):  # a read-only cache
        os.utime(entry)


def disk_usage(path: Path) -> int:
    """Return the bytes in a file or folder, which other processes may be changing."""
    total = 0
    files = [path]
    with log_and_ignore(OSError, log, "Cannot list %s", path):
        files.extend(path.rglob("*"))
    for file in files:
        with log_and_ignore(OSError, log, "Not counting %s", file):
            total += file.stat().st_size if file.is_file() else 0
    return total


def evict_cache_entries(*, keep: Path) -> None:
    """Remove the least recently used entries beyond the limit. `keep` stays even if it alone exceeds the limit."""
    last_used = {}
    entries: list[Path] = []
    with log_and_ignore(OSError, log, "Cannot list the cache"):
        for pattern in (f"{OPENVINO_CACHE_FOLDER}/*/*", f"{TEXT_CACHE_FOLDER}/*"):
            entries += cache_folder().glob(pattern)
    for entry in entries:
        with log_and_ignore(OSError, log, "Not evicting %s", entry):
            last_used[entry] = entry.stat().st_mtime_ns
    free_bytes = get_cache_limit() - disk_usage(keep)
    for entry in sorted(last_used.keys() - {keep}, key=last_used.__getitem__, reverse=True):
        free_bytes -= disk_usage(entry)
        if free_bytes < 0:
            with log_and_ignore(OSError, log, "Cannot evict %s", entry):  # owned by another user, or in use on Windows
                remove_cache_entry(entry)
                if not any(entry.parent.iterdir()):
                    entry.parent.rmdir()


def remove_cache_entry(path: Path) -> None:
    """Remove a file or folder. A folder is renamed first, so that no process sees it partly deleted."""
    if path.is_dir():
        hidden = temporary_path(path)
        atomic_replace(path, hidden)
        shutil.rmtree(hidden)
    else:
        remove_file(path)
