"""Keeps Python's garbage collector from slowing down a process that imports large libraries."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager

from .process import is_own_process


@contextmanager
def garbage_collection_paused() -> Iterator[None]:
    """Pause the collector, which takes a sixth of the import of PyTorch and timm. A user's process is left alone."""
    if not is_own_process() or not gc.isenabled():
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        # This pair moves the new objects to the oldest generation without scanning them.
        gc.freeze()
        gc.unfreeze()
        gc.enable()
