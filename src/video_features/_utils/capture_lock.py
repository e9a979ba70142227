"""Keeps other threads off the GPU while a CUDA graph is captured, as PyTorch requires.

This is a readers-writer lock: any number of threads may be in `gpu_work`, or one thread in `exclusive_capture`.
Forward passes need not take it, because a capture is part of a forward pass, and only one runs at a time.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from .process import on_fork

# Preprocessing and copies take milliseconds. A user's function may take any time, or wait for the capturing thread.
MAX_WAIT_SECONDS = 2.0


class _State:
    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.working_threads: list[int] = []  # a thread is listed once for each nested block
        self.capturing_thread: int | None = None


_state = _State()


def _reset_state() -> None:
    global _state
    _state = _State()


on_fork(in_child=_reset_state)


@contextmanager
def gpu_work() -> Iterator[None]:
    """Mark a block that may use a GPU outside a forward pass. It waits until a running capture has ended."""
    state, thread = _state, threading.get_ident()
    with state.changed:
        if thread not in state.working_threads:
            state.changed.wait_for(lambda: state.capturing_thread in (None, thread))
        state.working_threads.append(thread)
    try:
        yield
    finally:
        with state.changed:
            state.working_threads.remove(thread)
            state.changed.notify_all()


@contextmanager
def exclusive_capture() -> Iterator[None]:
    """Within the block, no other thread is in `gpu_work`. Raises TimeoutError if another thread does not finish."""
    state, thread = _state, threading.get_ident()
    try:
        with state.changed:
            state.capturing_thread = thread
            if not state.changed.wait_for(lambda: set(state.working_threads) <= {thread}, MAX_WAIT_SECONDS):
                raise TimeoutError("another thread is using the GPU")
        yield
    finally:
        with state.changed:
            state.capturing_thread = None
            state.changed.notify_all()
