"""The disk cache of models converted to OpenVINO: one folder per model, with one subfolder per input shape."""

from __future__ import annotations

import json
import logging
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from .._utils.logs import log_and_ignore
from ..errors import one_line_message
from ..storage.atomic_write import atomic_write, short_hash
from ..storage.caches.disk_cache import cache_folder
from ..storage.locks.file_lock import file_lock
from ..weights.digests import get_file_crc32
from .cache_limit import OPENVINO_CACHE_FOLDER, cache_entry_path, evict_cache_entries, mark_used

log = logging.getLogger(__name__)

MODEL_XML = "network.xml"  # OpenVINO writes the weights to network.bin in the same folder
MANIFEST = "manifest.json"  # the shape, and the checksums of the other files
LOCK_FOLDER = "locks"  # lock files are kept outside the cache entries, which may be evicted at any time


class OpenVinoCache:
    """The conversions of one model, keyed by a `shape` string (method and input shapes). Safe across processes.

    Args:
        version: Identifies OpenVINO and anything else that changes the conversion.
    """

    def __init__(self, key: str, version: str) -> None:
        self._folder = cache_entry_path(OPENVINO_CACHE_FOLDER, key)
        self._version = version

    def list_shapes(self) -> set[str]:
        """Return the shapes that any version of OpenVINO has converted."""
        shapes = set()
        with log_and_ignore(OSError, log, "Cannot list the converted models"):
            for manifest in self._folder.glob(f"*/{MANIFEST}"):
                with log_and_ignore((OSError, ValueError, KeyError, TypeError), log, "Skipping %s", manifest):
                    shapes.add(str(json.loads(manifest.read_text(encoding="utf-8"))["shape"]))
        return shapes

    def contains(self, shape: str) -> bool:
        return os.path.isdir(self._get_entry(shape))  # noqa: PTH112  # `Path.is_dir` raises in an unreadable folder

    def check_writable(self) -> None:
        """Raise OSError if a converted model cannot be saved."""
        self._folder.mkdir(parents=True, exist_ok=True)
        if not os.access(self._folder, os.W_OK):
            raise PermissionError(f"{self._folder} is read-only")

    def load(self, shape: str, compile_file: Callable[[Path], Any]) -> Any | None:
        """Return the compiled model for a shape, or None if it is missing or damaged."""
        folder = self._get_entry(shape)
        try:
            if not folder.is_dir():
                log.debug("The cache has no converted model for %s in %s", shape, self._folder)
                return None
            mark_used(folder)
            _verify_checksums(folder)
            log.debug("Using the converted model for %s from %s", shape, folder)
            return compile_file(folder / MODEL_XML)
        except PermissionError as error:
            log.debug("The converted model in %s cannot be read: %s", folder, error)
            return None
        except Exception as error:  # OpenVINO raises many types
            log.warning("%s: damaged (%s); converting the model again", folder, one_line_message(error))
            shutil.rmtree(folder, ignore_errors=True)
            return None

    @contextmanager
    def lock_conversion(self, shape: str, model_name: str) -> Iterator[None]:
        """Let only one process convert a model to OpenVINO for this input shape, while the others wait.

        A process that had to wait runs the block without the lock. Normally it finds the model in the cache by then. If
        caching has failed, all waiting processes convert in parallel instead of one after another.
        """
        path = cache_folder() / LOCK_FOLDER / f"{self._folder.name}-{self._get_entry(shape).name}.lock"
        has_waited = False

        def report_wait() -> None:
            nonlocal has_waited
            has_waited = True
            log.info("Waiting for another process to convert %s to OpenVINO (first run only)", model_name)

        with ExitStack() as lock:
            # Locking fails if the cache is read-only, or if the lock's holder is suspended.
            with log_and_ignore(OSError, log, "Converting without a lock"):
                path.parent.mkdir(parents=True, exist_ok=True)
                lock.enter_context(file_lock(path, report_wait))
            if has_waited:
                lock.close()
            yield

    def save(self, shape: str, model: Any) -> None:
        """Write a model atomically. A failure is only logged."""
        import openvino

        folder = self._get_entry(shape)
        try:
            with atomic_write(folder) as temporary:
                temporary.mkdir()
                openvino.save_model(model, temporary / MODEL_XML, compress_to_fp16=False)
                checksums = {file.name: get_file_crc32(file) for file in temporary.iterdir()}
                (temporary / MANIFEST).write_text(json.dumps({"shape": shape, "crc32": checksums}), encoding="utf-8")
        except (OSError, RuntimeError) as error:  # the disk is full
            if not folder.is_dir():  # otherwise another process wrote it first
                log.warning("%s: converted models cannot be cached there (%s)", self._folder, one_line_message(error))
        else:
            log.debug("Saved the converted model in %s", folder)
            evict_cache_entries(keep=folder)

    def _get_entry(self, shape: str) -> Path:
        return self._folder / short_hash(f"{self._version} {shape}")


def _verify_checksums(folder: Path) -> None:
    """Raise ValueError if a file does not match the manifest. Checksums of unchanged files come from a cache."""
    for name, expected in json.loads((folder / MANIFEST).read_text(encoding="utf-8"))["crc32"].items():
        if get_file_crc32(folder / name) != expected:
            raise ValueError(f"the checksum of {name} does not match {MANIFEST}")
