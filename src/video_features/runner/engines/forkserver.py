"""Starts the `multiprocessing` forkserver on Linux, preloaded with the modules that every worker needs.

Keep this module's imports light: the command starts the server before it imports anything else.
"""

from __future__ import annotations

import multiprocessing
import os
import sys
from collections.abc import Sequence
from contextlib import suppress

from ..._installation import explain_unsupported
from ..._utils.signals import signals_blocked
from ...runtimes.cache_limit import OPENVINO_CACHE_FOLDER
from ...runtimes.devices import has_openvino, may_have_gpu
from ...storage.caches.disk_cache import cache_folder

PACKAGE = __name__.partition(".")[0]
NO_WORKER_ARGS = {"-h", "--help", "--dry-run", "--dry_run", "--no-isolate", "--no_isolate", "ray"}
FEATURE_WITHOUT_MODEL = "quality"


def get_start_method() -> str:
    return "forkserver" if sys.platform == "linux" else "spawn"


def start_forkserver(*, on_cpu: bool = False, features: Sequence[str] = ()) -> None:
    """Start the server, which imports its modules in the background.

    Does nothing if the server is already running, or if the system is not Linux.

    The server must only import libraries: GPU state and threads do not survive a fork.

    Args:
        on_cpu: The models will run on the CPU even if there is a GPU.
        features: The run's features, if they are known.
    """
    if get_start_method() != "forkserver":
        return
    from multiprocessing import forkserver, resource_tracker  # not available on every system

    # Preload the runtime that the workers will probably use. If the guess is wrong, they import the other runtime
    # themselves. The first run after installation needs PyTorch. In that run, the cache has neither model metadata (the
    # "facts" folder) nor converted models.
    caches = [cache_folder() / name for name in ("facts", OPENVINO_CACHE_FOLDER)]
    is_first_run = not any(map(os.path.exists, caches))  # `Path.exists` raises in a folder that cannot be entered
    can_use_openvino = has_openvino() and not explain_unsupported("openvino")
    uses_openvino = not is_first_run and can_use_openvino and (on_cpu or not may_have_gpu())
    runtime = "runtimes.openvino" if uses_openvino else "runner.engines.preload_pytorch"
    modules = [f"{PACKAGE}.runner.engines.worker_loop"]
    if set(features) != {FEATURE_WITHOUT_MODEL}:
        modules.append(f"{PACKAGE}.{runtime}")
    multiprocessing.set_forkserver_preload(modules)
    # Start the resource tracker before blocking signals, because starting the tracker unblocks them.
    resource_tracker.ensure_running()
    with signals_blocked(always=True):
        forkserver.ensure_running()


def prestart_forkserver(args: Sequence[str]) -> None:
    """Start the server before the CLI is imported, if the command-line arguments suggest that it will be needed."""
    if args[:1] == ["extract"] and len(args) > 2 and not NO_WORKER_ARGS.intersection(args):
        features = [FEATURE_WITHOUT_MODEL] if FEATURE_WITHOUT_MODEL in args else []  # a wrong guess only costs time
        with suppress(OSError):  # reported later, when the run starts its workers
            start_forkserver(on_cpu="cpu" in args, features=features)
