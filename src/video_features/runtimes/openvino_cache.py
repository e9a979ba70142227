"""The disk cache of models converted to OpenVINO: one folder per model, with one subfolder per input shape."""

import json
import logging
import os
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from .._utils.log_once import log_once
from .._utils.logs import log_and_ignore
from ..errors import one_line_message
from ..storage.atomic_write import atomic_write, remove_temporary, short_hash
from ..storage.caches.disk_cache import cache_folder
from ..storage.locks.file_lock import file_lock
from ..storage.paths.locations import glob_user_files
from ..weights.digests import get_file_crc32
from .cache_limit import OPENVINO_CACHE_FOLDER, cache_entry_path, evict_cache_entries, mark_used, remove_cache_entry
from .conversion_status import MAX_CONVERSION_SECONDS
from .memory_budget import format_gigabytes

log = logging.getLogger(__name__)

MODEL_XML = "network.xml"  # OpenVINO writes the weights to network.bin in the same folder
MANIFEST = "manifest.json"  # the shape, and the checksums of the other files
LOCK_FOLDER = "locks"  # lock files are kept outside the cache entries, which may be evicted at any time
MAX_WAIT_SECONDS = MAX_CONVERSION_SECONDS / 2  # for a lock; leaves time to convert without it
MIN_FREE_BYTES = 100_000_000  # left for the outputs, which may be on the same disk


class _DamagedEntryError(Exception):
    """The files of a cache entry do not match its manifest."""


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
        """Return the compiled model for a shape, or None if it is missing or unusable. Only damage removes it."""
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
        except _DamagedEntryError as error:
            log.warning("%s: damaged (%s); converting the model again", folder, error)
            with log_and_ignore(OSError, log, "Cannot remove %s", folder):
                remove_cache_entry(folder)
        except Exception as error:  # an I/O error, too little memory, or any of OpenVINO's errors
            log_once(
                f"{folder}: cannot be loaded ({one_line_message(error)}); converting the model again. "
                "If every run does so, remove that folder"
            )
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
            # Locking fails if the cache is read-only, or if the lock's holder is suspended or hangs.
            with log_and_ignore(OSError, log, "Converting without a lock"):
                path.parent.mkdir(parents=True, exist_ok=True)
                lock.enter_context(file_lock(path, report_wait, timeout=MAX_WAIT_SECONDS))
            if has_waited:
                lock.close()
            yield

    def save(self, shape: str, model: Any) -> None:
        """Write a model atomically. A failure is only logged."""
        folder = self._get_entry(shape)
        try:
            with _saving_alone(), atomic_write(folder) as temporary:
                temporary.mkdir()
                _write_model(model, temporary / MODEL_XML)
                checksums = {file.name: get_file_crc32(file) for file in glob_user_files(temporary, "*")}
                (temporary / MANIFEST).write_text(json.dumps({"shape": shape, "crc32": checksums}), encoding="utf-8")
        except (OSError, RuntimeError) as error:
            if not self.contains(shape):  # otherwise another process wrote it first
                log.warning(
                    "%s: converted models cannot be cached there (%s); TORCH_HOME selects another folder",
                    self._folder,
                    one_line_message(error),
                )
        else:
            log.debug("Saved the converted model in %s", folder)
            evict_cache_entries(keep=folder)

    def _get_entry(self, shape: str) -> Path:
        return self._folder / short_hash(f"{self._version} {shape}")


@contextmanager
def _saving_alone() -> Iterator[None]:
    """Keep other processes from saving a model, and remove the partial models that killed processes have left."""
    with ExitStack() as lock:
        with log_and_ignore(OSError, log, "Saving without a lock, and keeping temporary files"):
            lock.enter_context(file_lock(cache_folder() / LOCK_FOLDER / "saving.lock", timeout=MAX_WAIT_SECONDS))
            for temporary in cache_folder().glob(f"{OPENVINO_CACHE_FOLDER}/*/.*.tmp"):
                remove_temporary(temporary)
        yield


def _write_model(model: Any, xml: Path) -> None:
    """Write a model's graph and weights. Raises OSError if they do not fit."""
    import openvino

    num_bytes = sum(node.get_byte_size() for node in model.get_ops() if node.get_type_name() == "Constant")
    disk = shutil.disk_usage(xml.parent)
    if disk.total and disk.free < num_bytes + MIN_FREE_BYTES:  # some FUSE mounts report no size
        raise OSError(f"the disk is too full: {format_gigabytes(num_bytes + MIN_FREE_BYTES)} must be free")
    try:
        openvino.save_model(model, xml, compress_to_fp16=False)
        is_complete = xml.read_bytes().rstrip().endswith(b"</net>")
    except RuntimeError as error:
        if "iostream" not in str(error):  # C++ streams do not report why a write has failed
            raise
        is_complete = False
    if not is_complete:
        raise OSError("writing failed: the disk or your quota may be full, or the file too large")


def _verify_checksums(folder: Path) -> None:
    """Raise `_DamagedEntryError` unless all files match the manifest. Checksums of unchanged files are cached."""
    try:
        for name, expected in json.loads((folder / MANIFEST).read_text(encoding="utf-8"))["crc32"].items():
            if get_file_crc32(folder / name) != expected:
                raise _DamagedEntryError(f"the checksum of {name} does not match {MANIFEST}")
    except (FileNotFoundError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise _DamagedEntryError(one_line_message(error)) from error
