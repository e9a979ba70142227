"""Starts worker processes. On Linux, they fork from a server that has imported the modules that every worker needs.

Keep this module's imports light: the command starts the server before it imports anything else.
"""

import multiprocessing
import os
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import pairwise
from multiprocessing.process import BaseProcess

from ..._installation import explain_unsupported
from ..._utils.logs import VERBOSE_FLAGS
from ..._utils.option_names import BOOLEANS, HELP_FLAGS
from ..._utils.signals import signals_blocked
from ...model_info.feature_traits import TRAITS
from ...runtimes.cache_limit import OPENVINO_CACHE_FOLDER
from ...runtimes.devices import has_openvino, may_have_gpu
from ...storage.caches.disk_cache import cache_folder

PACKAGE = __name__.partition(".")[0]
KEY_VALUE = re.compile(r"\w[\w.-]*=")
FEATURES_WITHOUT_RUNTIME = {name for name, traits in TRAITS.items() if traits.may_need_no_runtime}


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
    from .private_forkserver import ensure_running

    # Preload the runtime that the workers will probably use. If the guess is wrong, they import the other runtime
    # themselves. The first run after installation needs PyTorch. In that run, the cache has neither model metadata (the
    # "facts" folder) nor converted models.
    caches = [cache_folder() / name for name in ("facts", OPENVINO_CACHE_FOLDER)]
    is_first_run = not any(map(os.path.exists, caches))  # `Path.exists` raises in a folder that cannot be entered
    can_use_openvino = has_openvino() and not explain_unsupported("openvino")
    uses_openvino = not is_first_run and can_use_openvino and (on_cpu or not may_have_gpu())
    runtime = "runtimes.openvino" if uses_openvino else "runner.engines.preload_pytorch"
    modules = [f"{PACKAGE}.runner.engines.worker_loop"]
    if not features or not set(features) <= FEATURES_WITHOUT_RUNTIME:
        modules.append(f"{PACKAGE}.{runtime}")
    with _starting_child():
        ensure_running(modules)


def start_worker(target: Callable[..., None], *arguments: object) -> BaseProcess:
    """Start a daemon process. It has SIGINT and SIGTERM blocked until it calls `unblock_signals`."""
    process: BaseProcess
    if get_start_method() == "forkserver":
        from .private_forkserver import PrivateForkServerProcess

        process = PrivateForkServerProcess(target=target, args=arguments, daemon=True)
    else:
        process = multiprocessing.get_context("spawn").Process(target=target, args=arguments, daemon=True)
    with _starting_child():
        process.start()
    return process


@contextmanager
def _starting_child() -> Iterator[None]:
    """Block signals for a child process to inherit, and leave the program free to choose its own start method."""
    if sys.platform != "win32":
        from multiprocessing import resource_tracker

        resource_tracker.ensure_running()  # before blocking signals, because starting the tracker unblocks them
    has_start_method = multiprocessing.get_start_method(allow_none=True) is not None
    try:
        with signals_blocked(always=True):
            yield
    finally:
        if not has_start_method:  # early releases of Python 3.14 fix the default whenever any process starts
            multiprocessing.set_start_method(None, force=True)


def prestart_forkserver(args: Sequence[str]) -> None:
    """Start the server before the CLI is imported, if the command-line arguments suggest that it will be needed.

    The arguments are those of `extract`, or in the `key=value` syntax. A wrong guess only costs time.
    """
    words = [word for word in args if word not in VERBOSE_FLAGS]
    if not words or any(word in HELP_FLAGS for word in words):
        return
    if words[0] == "extract":
        words = words[1:]
        values = _read_options(words)
        feature = next((word for word in words if set(word.split(",")) <= FEATURES_WITHOUT_RUNTIME), "")
    elif all(KEY_VALUE.match(word) for word in words):
        values = _read_key_values(words)
        feature = values.get("feature_type", "")
    else:
        return
    may_have_videos = len(words) > 1 or "config" in values
    if may_have_videos and _may_use_workers(values):
        devices = re.findall(r"[\w:]+", values.get("devices") or values.get("device", ""))
        with suppress(OSError):  # reported later, when the run starts its workers
            start_forkserver(on_cpu=set(devices) == {"cpu"}, features=feature.split(","))


def _read_options(words: Sequence[str]) -> dict[str, str]:
    """Return {setting: value} for `--device cpu`, `--device=cpu` and the flags that rule out workers."""
    values = {}
    for word, following in pairwise([*words, ""]):
        if not word.startswith("--"):
            continue
        option, equals, value = word.removeprefix("--").partition("=")
        name = option.replace("-", "_")
        if name == "dry_run":
            values[name] = "true"
        elif name == "no_isolate":
            values["isolate"] = "false"
        elif name == "isolate":
            values[name] = "true"
        else:
            values[name] = value if equals else following
    return values


def _read_key_values(words: Sequence[str]) -> dict[str, str]:
    values = {}
    for word in words:
        key, _, value = word.partition("=")
        values[key] = value.strip("'\" ")  # YAML's quotes
    return values


def _may_use_workers(values: Mapping[str, str]) -> bool:
    is_dry_run = BOOLEANS.get(values.get("dry_run", "").lower(), False)
    is_isolated = BOOLEANS.get(values.get("isolate", "").lower(), True)
    return is_isolated and not is_dry_run and values.get("engine") != "ray"
