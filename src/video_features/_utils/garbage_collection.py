"""Keeps Python's garbage collector from slowing down a process that imports large libraries."""

from __future__ import annotations

import gc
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
