"""Keeps Python's garbage collector from slowing down a process that imports large libraries, and frees its heap."""

import ctypes
import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from .process import is_own_process


@contextmanager
def garbage_collection_paused() -> Iterator[None]:
    """Pause garbage collection, which accounts for a sixth of the time that importing PyTorch and timm takes.

    Does nothing when the package is used as a library in the user's process.
    """
    if not is_own_process() or not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        # Freezing and unfreezing moves all new objects to the oldest generation without scanning them.
        gc.freeze()
        gc.unfreeze()
        gc.enable()


def release_free_memory() -> None:
    """Return unused heap to the system on glibc."""
    if sys.platform == "linux":
        libc = ctypes.CDLL(None)
        if hasattr(libc, "malloc_trim"):
            libc.malloc_trim(0)
