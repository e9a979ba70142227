"""Serializes PyTorch forward passes, and retries GPU allocations that failed while a pass was running."""

from __future__ import annotations

import gc
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from .._utils.process import on_fork
from .devices import is_out_of_memory

T = TypeVar("T")

# Shared by all models, as concurrent passes slow each other down. Reentrant, as MPS also holds it around a pass.
_lock = threading.RLock()


def _reset_lock() -> None:
    global _lock
    _lock = threading.RLock()


on_fork(in_child=_reset_lock)


@contextmanager
def exclusive_forward() -> Iterator[None]:
    """Within the block, no other forward pass runs or holds activations."""
    with _lock:
        try:
            yield
        except RuntimeError as error:
            if is_out_of_memory(error):
                traceback.clear_frames(error.__traceback__)  # their locals keep the activations alive
                gc.collect()  # a failed video's error and its encodings form a reference cycle
            raise


def retry_on_oom(function: Callable[[], T]) -> T:
    """Call a function that allocates memory on a GPU. If memory runs out, retry once between two passes."""
    try:
        return function()
    except RuntimeError as error:
        if not is_out_of_memory(error):
            raise
    with exclusive_forward():
        return function()
