"""Converts the models of an extractor from `load` to OpenVINO in a detached process, so that its calls never wait.

The process receives one batch, and saves the converted model in the cache. A thread cannot replace the process, because
exporting a model blocks all other forward passes in the same process.
"""

import logging
import os
import pickle
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from ..errors import SettingsError
from ..extraction.extractor import ExtractorCore, model_cache_key
from ..extraction.stream import Stream
from ..models.extractor import Extractor, get_core, load_core
from ..runtimes.devices import CPU
from ..runtimes.model_runner import create_torch_runtime
from ..storage.caches.disk_cache import torch_hub_folder

log = logging.getLogger(__name__)

CONVERT_FIRST_VARIABLE = "VIDEO_FEATURES_CONVERT_FIRST"
# A low CPU priority, so that the conversion does not slow down the user's calls.
NICENESS = 10
# The script of the background process. It reads the parent's `sys.path` before it unpickles the function to call, so
# that it imports the same code and plug-ins as the parent.
PROGRAM = f"""
import sys
sys.path = [folder for folder in sys.path if folder]  # without the working directory
import os, pickle
if sys.platform != "win32":
    os.nice({NICENESS})
sys.path[:] = pickle.load(sys.stdin.buffer)
pickle.load(sys.stdin.buffer)()
"""

_process_slot = threading.Lock()  # held while a process runs, because each needs gigabytes of memory


def defer_conversions(extractor: Extractor) -> None:
    """Make a loaded extractor convert its models to OpenVINO in a background process, so that its calls never wait."""
    if os.environ.get(CONVERT_FIRST_VARIABLE, "0") not in ("", "0"):
        return
    runners = {}
    for index, (owner, stream) in enumerate(_list_streams(load_core(extractor))):
        runner = owner.get_host(stream).runner
        if owner.settings.runtime == "auto" and runner.runtime.name.startswith("openvino"):
            runners[index] = runner
    if not runners:
        return
    try:
        pickled = pickle.dumps(extractor)
    except (SettingsError, pickle.PicklingError, AttributeError, TypeError) as error:
        log.debug("%s is converted in this process, because it cannot be pickled: %s", extractor.name, error)
        return
    for index, runner in runners.items():
        runner.defer_conversions(partial(_start_batch_conversion, pickled, index))


def _list_streams(extractor: ExtractorCore) -> list[tuple[ExtractorCore, Stream]]:
    owners = [extractor] if extractor.segmenter is None else [extractor, extractor.segmenter]
    return [(owner, stream) for owner in owners for stream in owner.all_streams()]


def _start_batch_conversion(pickled: bytes, stream_index: int, method: str, batch: Any) -> threading.Event | None:
    return _start_process(partial(_convert_for_batch, torch_hub_folder(), pickled, stream_index, method, batch))


def _start_process(function: Callable[[], None]) -> threading.Event | None:
    """Call a function in a detached process, which may outlive the current process.

    Returns an event that is set when the process has exited or has failed to start, or None if an earlier process
    is still running.
    """
    if not _process_slot.acquire(blocking=False):
        return None
    has_ended = threading.Event()
    try:
        # With a pipe instead of a file, the write would block until the child had finished its imports.
        with tempfile.TemporaryFile() as file:
            file.write(pickle.dumps(sys.path) + pickle.dumps(function))
            file.seek(0)
            process = subprocess.Popen(
                [sys.executable, "-c", PROGRAM],
                stdin=file,
                # If the child inherited our output, a shell pipeline or a CI step would wait for it to exit.
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
                creationflags=getattr(subprocess, "DETACHED_PROCESS", 0),  # Windows
            )
    except OSError as error:
        log.debug("Cannot start a process to convert the model: %s", error)
        _process_slot.release()
        has_ended.set()
        return has_ended

    def wait() -> None:
        process.wait()
        _process_slot.release()
        has_ended.set()

    threading.Thread(target=wait, daemon=True).start()
    return has_ended


def _convert_for_batch(hub_folder: Path, pickled: bytes, stream_index: int, method: str, batch: Any) -> None:
    """In the background process, convert one stream's model with `batch` as the example input."""
    import torch

    from ..runtimes.openvino import OpenVinoRuntime

    torch.hub.set_dir(hub_folder)  # our cache is inside this folder
    extractor, stream = _list_streams(get_core(pickle.loads(pickled)))[stream_index]
    spec = extractor.get_host(stream).describe_model(model_cache_key(extractor.settings))
    placement = extractor.placement(CPU)
    OpenVinoRuntime(spec, placement, partial(create_torch_runtime, spec, placement)).convert(method, batch)
