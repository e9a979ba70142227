"""Runs tasks one after another in a background thread."""

import logging
import threading
import time
from collections.abc import Iterator
from queue import Empty, SimpleQueue

from ..._utils.signals import set_stop_condition
from ...errors import VideoFeaturesError, escape_unprintable
from ...inputs.tasks import Task
from ...messages import Hint, Message
from ...runtimes.conversion_status import MAX_CONVERSION_SECONDS, get_last_advance, is_converting
from ...runtimes.devices import Device, get_device_label
from ..video_processor import VideoProcessor
from .base import MAX_WAIT_SECONDS, Completed, Observer
from .worker_loop import (
    ComputeProgress,
    ReadProgress,
    TaskDone,
    VideoRead,
    WorkerFailed,
    WorkerMessage,
    WorkerStopped,
    run_worker_loop,
)

log = logging.getLogger(__name__)

STOP_SECONDS = 0.8  # how long `shutdown` waits for the thread, so that Ctrl-C takes less than a second


class ThreadExecutor:
    """An `Executor` with one thread, which decodes a video while earlier ones wait for their last embeddings."""

    keeps_order = True

    def __init__(self, processor: VideoProcessor, device: Device, observer: Observer, max_in_progress: int) -> None:
        self._processor = processor
        self._device = device
        self._observer = observer
        self._max_in_progress = max_in_progress
        self._tasks: list[Task] = []  # in progress
        self._reading: Task | None = None
        self._thread: threading.Thread | None = None
        self._submitted: SimpleQueue[Task | None] = SimpleQueue()  # None wakes the thread for shutdown
        self._messages: SimpleQueue[WorkerMessage] = SimpleQueue()
        self._is_stopping = False
        # The `time.monotonic()` of the thread's last activity. None after a warning about a stall.
        self._silent_since: float | None = None
        self._was_converting = False  # at the last check for a stall

    def has_room(self) -> bool:
        return self._reading is None and len(self._tasks) < self._max_in_progress

    def submit(self, task: Task) -> None:
        self._processor.load(self._device)  # lazily, because every video may be done already
        if self._thread is None:
            self._observer.ready(str(self._device), get_device_label(self._device))
            self._thread = threading.Thread(target=self._serve, name="reader", daemon=True)
            self._thread.start()
        self._tasks.append(task)
        self._reading = task
        self._silent_since = time.monotonic()
        self._submitted.put(task)

    def completed(self, timeout: float | None = None) -> Iterator[Completed]:
        """Handle the worker thread's messages until a task completes, and yield that one task.

        Yields nothing if no message arrives for `timeout` seconds. Without a timeout, yields nothing if the executor
        gets room for another task first.
        """
        wait_seconds = MAX_WAIT_SECONDS if timeout is None else timeout
        while self._tasks:
            try:
                message = self._messages.get(timeout=wait_seconds)
            except Empty:
                self._warn_if_stalled()
                self._observer.waiting()
                if timeout is None:
                    continue
                return
            self._silent_since = time.monotonic()
            if isinstance(message, TaskDone):
                self._observer.timed(message.seconds)
                self._observer.add_usage(message.usage)
                yield Completed(self._tasks.pop(0), message.outcomes)
                return
            self._handle(message)
            if timeout is None and self.has_room():
                return

    def is_idle(self) -> bool:
        return not self._tasks

    def shutdown(self) -> None:
        self._is_stopping = True
        self._submitted.put(None)
        if self._thread is not None:
            # The thread stops at its next frame. If a decoder or a server hangs, do not block the caller: the thread
            # stops whenever that call returns.
            self._thread.join(STOP_SECONDS)

    def _warn_if_stalled(self) -> None:
        """Warn once if the thread makes no progress. Unlike a process, a thread that hangs cannot be killed."""
        limit = self._processor.context.run.stall_limit_seconds
        hint = Hint("with {isolate}, a video that hangs fails, and the run continues", isolate=True)
        if is_converting():
            self._was_converting = True
            limit = max(limit, MAX_CONVERSION_SECONDS)
            hint = Hint("{runtime} skips the conversion to OpenVINO", runtime="torch")
        elif self._was_converting:
            self._was_converting = False
            self._silent_since = time.monotonic()
        if self._silent_since is None or time.monotonic() - max(self._silent_since, get_last_advance()) <= limit:
            return
        self._silent_since = None
        locations = escape_unprintable(", ".join(task.location for task in self._tasks))
        log.warning(Message("{}: no progress for {:g} s, still waiting", locations, limit, hints=[hint]))

    def _handle(self, message: WorkerMessage) -> None:
        worker = str(self._device)
        match message:
            case ReadProgress() if self._reading is not None:
                self._observer.progress(worker, self._reading, message.seconds, message.length)
            case VideoRead():
                self._reading = None
                self._observer.idle(worker)
            case ComputeProgress():
                self._observer.progress(worker, self._tasks[0], message.seconds, message.length)
            case WorkerFailed():
                raise message.error

    def _serve(self) -> None:
        set_stop_condition(lambda: self._is_stopping)
        try:
            run_worker_loop(self._processor, self._receive, self._send)
        except WorkerStopped:
            if not self._is_stopping:
                reason = f"{self._device} failed, and this process cannot use it again: start a new process"
                self._send(WorkerFailed(VideoFeaturesError(reason)))
        except BaseException as error:  # not caused by a video: re-raise it in the caller's thread
            self._send(WorkerFailed(error))

    def _receive(self, timeout: float | None) -> Task | None:
        try:
            task = self._submitted.get(timeout=timeout)
        except Empty:
            task = None
        self._raise_if_stopping()
        return task

    def _send(self, message: WorkerMessage) -> None:
        self._messages.put(message)
        if isinstance(message, ReadProgress):
            self._raise_if_stopping()

    def _raise_if_stopping(self) -> None:
        if self._is_stopping:
            raise WorkerStopped
