"""Lets only one of a user's commands fill a GPU. Commands that start at once would all count its memory as free."""

import errno
import logging
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from ..storage.caches.disk_cache import cache_folder
from ..storage.locks.file_lock import file_lock
from .devices import Device
from .nvidia import query_gpus

log = logging.getLogger(__name__)

_held: set[int] = set()  # the indices of the GPUs that this process has locked


@contextmanager
def try_locking_gpu(gpu: Device) -> Iterator[bool]:
    """Yield False if another command fills the GPU. Otherwise, keep other commands from filling it within the block."""
    index = gpu.index or 0
    if index in _held:
        yield True
        return
    gpus = query_gpus()
    path = cache_folder() / "gpus" / f"{socket.gethostname()}-{gpus[index].uuid if index < len(gpus) else index}.lock"
    with ExitStack() as stack:
        is_ours = True
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            stack.enter_context(file_lock(path, timeout=0))
        except OSError as error:
            log.debug("%s is not locked: %s", gpu, error)
            is_ours = error.errno != errno.EDEADLK
        else:
            _held.add(index)
            stack.callback(_held.remove, index)
        yield is_ours
