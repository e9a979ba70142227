"""Handling of Ctrl-C (SIGINT), SIGTERM and SIGHUP, and cooperative cancellation of threads."""

import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import contextmanager

SIGNALS = {signal.SIGINT, signal.SIGTERM}
EXIT_INTERRUPTED = 130
POLL_SECONDS = 0.1  # how often a waiting thread checks for cancellation


def exit_on_interrupt() -> None:
    """Make signals exit the process immediately, with a one-line message and status 130.

    Meant for startup, when there is nothing to clean up. A KeyboardInterrupt would propagate through whatever is
    being imported, and some packages then abort the process or swallow it.
    """
    _handle_signals(_exit)


def raise_on_interrupt() -> None:
    """Undo `exit_on_interrupt`: signals raise KeyboardInterrupt, so that partial files are cleaned up."""
    if signal.getsignal(signal.SIGTERM) is _exit:
        _handle_signals(signal.default_int_handler)


def _handle_signals(handler: Callable[..., object]) -> None:
    signal.signal(signal.SIGTERM, handler)
    for name in ("SIGINT", "SIGHUP"):
        number = getattr(signal, name, None)  # Windows has no SIGHUP
        # `nohup` ignores SIGHUP, and shell scripts ignore SIGINT in background jobs.
        if number is not None and signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, handler)


def _exit(*_: object) -> None:
    line = '{"event": "interrupted"}\n' if "--log-json" in sys.argv else "interrupted\n"
    if os.isatty(2):  # end the progress line, after which the terminal has echoed ^C
        line = f"\n{line}"
    os.write(2, line.encode())  # `print` is not reentrant
    os._exit(EXIT_INTERRUPTED)


@contextmanager
def signals_blocked(*, always: bool = False) -> Iterator[None]:
    """Defer SIGINT and SIGTERM in this thread until the end of the block, where the platform supports it.

    Child processes inherit the signal mask until they call `unblock_signals`. While `exit_on_interrupt` is in effect,
    nothing is blocked by default. Pass `always=True` around the start of a child process, which needs the mask anyway.
    """
    exits_immediately = signal.getsignal(signal.SIGTERM) is _exit and not always
    if not hasattr(signal, "pthread_sigmask") or exits_immediately:
        yield
        return
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)


def unblock_signals() -> None:
    """Clear the mask that a child process inherited from `signals_blocked`."""
    if hasattr(signal, "pthread_sigmask"):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)


class _ThreadState(threading.local):
    is_stopping: Callable[[], bool] | None = None


_this_thread = _ThreadState()


def set_stop_condition(is_stopping: Callable[[], bool] | None) -> None:
    """Make `raise_if_stopped` and `wait_for_result` raise in this thread once `is_stopping` returns True."""
    _this_thread.is_stopping = is_stopping


def raise_if_stopped() -> None:
    """Raise KeyboardInterrupt if this thread was canceled. Signals only reach the main thread."""
    if _this_thread.is_stopping is not None and _this_thread.is_stopping():
        raise KeyboardInterrupt


def wait_for_result[T](future: Future[T]) -> T:
    """Like `future.result()`, but raises KeyboardInterrupt if this thread is canceled while waiting."""
    raise_if_stopped()
    # Poll if this thread can be canceled, and on Windows, where Ctrl-C does not interrupt a wait.
    if _this_thread.is_stopping is not None or sys.platform == "win32":
        while not future.done() and not wait([future], POLL_SECONDS).done:
            raise_if_stopped()
    return future.result()
