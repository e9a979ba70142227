"""Facts about this process: its CPU and cgroup limits, and who started it. Also the hooks that run on a fork."""

import ctypes
import logging
import math
import os
import platform
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from weakref import WeakValueDictionary

from .logs import log_and_ignore

log = logging.getLogger(__name__)

# `datasets` uses `multiprocess`, a fork of the standard module.
MULTIPROCESSING_MODULES = ("multiprocessing.process", "multiprocess.process")
ARCHITECTURE_NAMES = {"amd64": "x86_64", "aarch64": "arm64"}  # operating systems use different names

_first_pid = os.getpid()
_owner_pid: int | None = None
_cpu_share: int | None = None
_leaked_after_fork: WeakValueDictionary[int, object] = WeakValueDictionary()  # by `id`

# Keeps an object from ever being freed. A normal reference would be dropped at exit.
leak: Callable[[object], None] = ctypes.PYFUNCTYPE(None, ctypes.py_object)(("Py_IncRef", ctypes.pythonapi))


def on_fork(
    *,
    before: Callable[[], object] = lambda: None,
    in_parent: Callable[[], object] = lambda: None,
    in_child: Callable[[], object],
) -> None:
    """Register hooks that run on every fork, if the platform can fork.

    Use them to reset locks: a lock that another thread held during the fork would stay locked forever in the child.
    """
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=before, after_in_parent=in_parent, after_in_child=in_child)


def leak_after_fork(value: object) -> None:
    """Keep forked processes from ever freeing an object, even if it is already garbage at the time of the fork.

    The destructor of a native object may wait for its threads, which a forked process does not have.
    """
    _leaked_after_fork[id(value)] = value


def _leak_inherited_objects() -> None:
    for value in _leaked_after_fork.values():
        leak(value)


on_fork(in_child=_leak_inherited_objects)


def mark_as_own_process() -> None:
    """Declare that this package started the process, and may therefore manage its CPU cores and GPU memory."""
    global _owner_pid
    _owner_pid = os.getpid()


def is_own_process() -> bool:
    """Whether this process is the CLI or one of this package's workers, and not a program that imports the package."""
    return os.getpid() == _owner_pid


def is_user_worker() -> bool:
    """Whether this is a child process of the user's program, such as a DataLoader worker."""
    if is_own_process():
        return False
    modules = [sys.modules[name] for name in MULTIPROCESSING_MODULES if name in sys.modules]
    return os.getpid() != _first_pid or any(module.parent_process() is not None for module in modules)


def get_architecture() -> str:
    """Return the CPU architecture, such as "x86_64" or "arm64"."""
    machine = platform.machine().lower()
    return ARCHITECTURE_NAMES.get(machine, machine)


def available_cpus(root: Path = Path("/")) -> int:
    """Return the number of logical CPUs that this process may use. System files are read under `root`."""
    # GPU benchmarks run a copy of the package on an older Python, which lacks `process_cpu_count`.
    cpus = (os.process_cpu_count() if hasattr(os, "process_cpu_count") else len(os.sched_getaffinity(0))) or 1
    return min(cpus, cpu_quota(root) or cpus)


def set_cpu_share(cpus: int) -> None:
    """Declare that this process is a worker with this many of the machine's CPUs."""
    global _cpu_share
    _cpu_share = cpus


def get_cpu_share() -> int | None:
    """Return the number of CPUs of this worker, or None if the process was not given a share."""
    return _cpu_share


def cpu_quota(root: Path = Path("/")) -> int | None:
    """Return the cgroup's limit in CPUs, rounded up, or None if there is no limit.

    `docker --cpus` and Kubernetes set this limit, which the CPU affinity does not reflect.
    """
    quotas = []
    for folder in iter_cgroup_folders("cpu", root):
        with log_and_ignore((OSError, ValueError), log, "No CPU limit in %s", folder), suppress(FileNotFoundError):
            if (folder / "cpu.max").exists():
                text = (folder / "cpu.max").read_bytes().replace(b"max", b"-1")  # cgroup v2 writes "max" for no limit
                quota, period = map(int, text.split())
            else:
                quota = int((folder / "cpu.cfs_quota_us").read_bytes())  # -1 for no limit
                period = int((folder / "cpu.cfs_period_us").read_bytes())
            if quota > 0 and period > 0:
                quotas.append(math.ceil(quota / period))
    return min(quotas, default=None)


def iter_cgroup_folders(controller: str, root: Path) -> Iterator[Path]:
    """Yield the folders that may hold a controller's limits: this process's cgroups, v1 and v2, and their parents."""
    try:
        lines = (root / "proc/self/cgroup").read_text(encoding="utf-8").splitlines()
    except OSError, ValueError:
        return
    for line in lines:
        _, controllers, group = line.split(":", 2)
        if controllers and controller not in controllers.split(","):
            continue
        # A cgroup v2 line lists no controllers. cgroup v1 may mount several controllers in one folder, such as
        # `cpu,cpuacct`, usually with a symlink for each controller.
        mounts = {controllers, controller} if controllers else {""}
        group_path = Path(group.lstrip("/"))
        for mount in mounts:
            for parent in (group_path, *group_path.parents):  # in a container, the group may be mounted as the root
                yield root / "sys/fs/cgroup" / mount / parent
