"""Serializes PyTorch forward passes, and retries GPU allocations that failed while a pass was running."""

import gc
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from .._utils.process import on_fork
from .devices import is_out_of_memory

# All models share this lock, because concurrent passes slow each other down. The lock is reentrant because on MPS, the
# caller of a pass already holds it.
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
                # The traceback's local variables keep the activations alive.
                traceback.clear_frames(error.__traceback__)
                gc.collect()  # a failed video's error and its encodings form a reference cycle
            raise


def retry_on_oom[T](function: Callable[[], T]) -> T:
    """Call a function that allocates GPU memory. If memory runs out, retry once while no forward pass is running."""
    try:
        return function()
    except RuntimeError as error:
        if not is_out_of_memory(error):
            raise
    with exclusive_forward():
        return function()
