"""The number of cores to use, and a process's two thread pools: preprocessing and inference.

Videos are decoded outside these pools. PyTorch's thread count is set only if PyTorch is already imported.
"""

import gc
import logging
import os
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .._utils.logs import log_and_ignore
from .._utils.process import available_cpus, is_user_worker, on_fork, set_cpu_share

log = logging.getLogger(__name__)

MAX_CONCURRENT_PASSES = 4  # each needs memory for activations
MAX_PREPROCESSING_THREADS = 64
# One Python process can feed a GPU about 1,000 frames per second, and this many cores can decode that many frames.
CORES_PER_GPU_PROCESS = 4
MAX_FORK_DELAY_SECONDS = 60


class ThreadPools:
    """Thread pools for `threads` cores in total. Each pool starts its tasks in submission order.

    A task may wait only for tasks submitted before it. Otherwise waiting tasks could occupy every thread and deadlock.
    """

    def __init__(self, threads: int) -> None:
        self.threads = threads
        self.num_inference_threads, _ = plan_concurrency(threads, are_long=False)
        self.num_preprocessing_threads = min(threads, MAX_PREPROCESSING_THREADS)
        self.inference = ThreadPoolExecutor(self.num_inference_threads, "inference")
        self.preprocessing = _create_preprocessing_pool(self.num_preprocessing_threads)
        self.warm_ups: set[Future[None]] = set()

    def warm_up(self, prepare: Callable[[int], None], batch_size: int) -> None:
        """Prepare a runtime in the background."""
        future = self.inference.submit(prepare, batch_size)
        self.warm_ups.add(future)
        future.add_done_callback(self.warm_ups.discard)


def plan_concurrency(threads: int, *, are_long: bool) -> tuple[int, int]:
    """Return the number of concurrent forward passes on `threads` cores, and the cores per pass.

    `are_long` means that a video needs only a few slow passes. Half as many passes then run at once, each on twice as
    many cores, because the last pass would otherwise leave most cores idle.
    """
    passes = min(threads, MAX_CONCURRENT_PASSES)
    if are_long:
        passes = max(1, passes // 2)
    return passes, max(1, threads // passes)


_pools: ThreadPools | None = None
_pools_lock = threading.Lock()


def get_thread_pools() -> ThreadPools:
    global _pools
    with _pools_lock:
        if _pools is None:
            _pools = ThreadPools(get_num_cores())
        return _pools


def _create_preprocessing_pool(size: int) -> ThreadPoolExecutor:
    """Create a pool whose threads each use one PyTorch thread, to avoid oversubscribing the cores."""
    pool = ThreadPoolExecutor(size, "prepare")
    torch = _imported_torch()
    if torch is None:
        return pool
    before = torch.get_num_threads()
    barrier = threading.Barrier(size)  # makes each thread of the pool run `initialize` once

    def initialize() -> None:
        torch.get_num_threads()  # the first call in a thread resets its thread count to the global count
        torch.set_num_threads(1)
        barrier.wait()

    for started in [pool.submit(initialize) for _ in range(size)]:
        started.result()
    torch.set_num_threads(before)  # `initialize` has also changed the default for new threads, so restore it
    return pool


_cores: int | None = None


def set_num_cores(number: int) -> None:
    """Set the number of cores that this process uses. Thread pools of another size finish their tasks, and then end."""
    global _cores, _pools
    with _pools_lock:
        _cores = number
        if _pools is not None and _pools.threads != number:
            _pools = None
    set_cpu_share(number)
    torch = _imported_torch()
    if torch is not None:
        torch.set_num_threads(number)


def get_num_cores() -> int:
    """Return the number of cores that this process uses. By default, PyTorch's thread count at the first call.

    In a worker process of the user's program, such as a DataLoader worker, the number of other workers is unknown. Such
    a process uses one core, unless its thread count was lowered with OMP_NUM_THREADS (as joblib does) or
    `torch.set_num_threads`. In that case it uses that count.
    """
    global _cores
    if _cores is None:
        torch = _imported_torch()
        threads = default_num_cores() if torch is None else int(torch.get_num_threads())
        is_unconfigured_worker = is_user_worker() and threads >= _usable_cores()
        _cores = 1 if is_unconfigured_worker else min(threads, available_cpus())
    return _cores


def use_all_cores() -> None:
    """Use all cores to feed a GPU, ignoring OMP_NUM_THREADS, which many clusters set to 1.

    Has no effect once the number of cores has been set. A worker of the user's program takes only a few cores.
    """
    global _cores
    if _pools is None and _cores is None:
        _cores = min(_usable_cores(), CORES_PER_GPU_PROCESS) if is_user_worker() else _usable_cores()


@contextmanager
def limit_torch_threads(*, fixes_cores: bool = True) -> Iterator[None]:
    """Within the block, set PyTorch's thread count to `get_num_cores()`.

    In the main thread of a user's child process, such as a DataLoader worker, the thread count is always 1.

    Args:
        fixes_cores: If False, keep the current thread count. Pass False until the device has been chosen, because the
            right number of cores depends on the device, and `get_num_cores` caches its first result.
    """
    torch = _imported_torch()
    if torch is None:
        yield
        return
    before = torch.get_num_threads()  # the first call in a thread resets its thread count to the global count
    if is_user_worker() and threading.current_thread() is threading.main_thread():
        threads = 1  # after a fork, OpenMP would wait forever for threads that exist only in the parent
    else:
        threads = get_num_cores() if fixes_cores else before
    if threads == before:
        yield
        return
    torch.set_num_threads(threads)
    try:
        yield
    finally:
        torch.set_num_threads(before)


_opencv_lock = threading.Lock()
_opencv_users = 0
_opencv_threads = 0  # the user's setting, while it is overridden


@contextmanager
def single_threaded_opencv() -> Iterator[None]:
    """Turn off OpenCV's own threads while any pool thread is in this block: the pool already uses every core."""
    global _opencv_users, _opencv_threads
    if is_user_worker():  # after a fork, `setNumThreads` would wait forever for the parent's threads
        yield
        return
    import cv2

    with _opencv_lock:
        if _opencv_users == 0:
            _opencv_threads = cv2.getNumThreads()
            cv2.setNumThreads(1)
        _opencv_users += 1
    try:
        yield
    finally:
        with _opencv_lock:
            _opencv_users -= 1
            if _opencv_users == 0:
                cv2.setNumThreads(_opencv_threads)


def _finish_warm_ups() -> None:
    """Wait for warm-ups before a fork, so that the child does not inherit a half-loaded library."""
    if _pools is not None:
        wait(_pools.warm_ups.copy(), MAX_FORK_DELAY_SECONDS)


def _forget_pools() -> None:
    global _pools, _pools_lock, _cores
    if _pools is not None:
        # Never collect inherited objects: freeing a decoder or a model would wait for threads that the child lacks.
        gc.freeze()
    _pools = None
    _pools_lock = threading.Lock()
    _cores = None


on_fork(before=_finish_warm_ups, in_child=_forget_pools)


def _imported_torch() -> Any | None:
    """Return the torch module, or None if it is not imported or another thread has only begun to import it."""
    torch = sys.modules.get("torch")
    return torch if hasattr(torch, "set_num_threads") else None


def default_num_cores() -> int:
    """Return PyTorch's default thread count: the usable cores, or fewer if the environment asks for that."""
    cores = _usable_cores()
    for name in ("MKL_NUM_THREADS", "OMP_NUM_THREADS"):  # MKL's comes first, as in PyTorch
        first = os.environ.get(name, "").partition(",")[0].strip()  # OpenMP takes a list: one number for each level
        if first.isdecimal() and int(first) > 0:
            return min(int(first), cores)
    return cores


def _usable_cores() -> int:
    """Return the number of physical cores within the affinity, the CPU quota and `PYTHON_CPU_COUNT`."""
    cpus = available_cpus()
    return min(cpus, _physical_cores() or cpus)


def _physical_cores(root: Path = Path("/")) -> int | None:
    """Return the number of usable physical cores, or None if unknown. System files are read under `root`."""
    if sys.platform == "linux":
        folder = root / "sys/devices/system/cpu"
        with log_and_ignore(OSError, log, "Counting logical cores as physical ones"):
            files = [folder / f"cpu{cpu}/topology/thread_siblings_list" for cpu in os.sched_getaffinity(0)]
            return len({file.read_text(encoding="ascii") for file in files})
    if sys.platform == "darwin":
        # On Apple silicon, level 0 is the performance cores.
        return _sysctl("hw.perflevel0.physicalcpu") or _sysctl("hw.physicalcpu")
    return None


def _sysctl(name: str) -> int | None:
    import subprocess

    with log_and_ignore((OSError, ValueError), log, "sysctl does not report %s", name):
        return int(subprocess.run(["sysctl", "-n", name], capture_output=True, check=False).stdout)
    return None
