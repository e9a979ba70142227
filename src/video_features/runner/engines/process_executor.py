"""Runs tasks in worker processes, one per device, so that a crash or a hang fails only one video."""

import errno
import logging
import multiprocessing
import os
import signal
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from multiprocessing.connection import wait
from typing import Any, NamedTuple

from ..._utils.logs import is_verbose
from ..._utils.process import available_cpus
from ...errors import (
    SettingsError,
    VideoFeaturesError,
    describe_os_error,
    escape_unprintable,
    format_exception,
)
from ...extraction.probing.probe import FindingsByKey, probe_options
from ...inputs.tasks import Task
from ...messages import Hint, Message
from ...results import Outcome
from ...runtimes.conversion_status import MAX_CONVERSION_SECONDS, ConversionEnded, ConversionStarted
from ...runtimes.devices import CPU, available_devices, choose_device
from ...runtimes.memory_budget import default_memory_limit
from ...settings import RunSettings
from ...storage.caches.disk_cache import on_cache_miss
from ..worker_config import WorkerConfig
from .base import SHUTDOWN_SECONDS, Observer
from .channel import Channel, ChannelClosed, LogRelay
from .forkserver import get_start_method, start_forkserver, start_worker
from .retries import Worker, may_lack_resources
from .worker_loop import (
    ComputeProgress,
    LoadModels,
    ModelsLoaded,
    ProbeDone,
    ProbeModels,
    ReadProgress,
    ReadWaiting,
    SetShare,
    StartFailed,
    TaskDone,
    VideoRead,
    WorkerMessage,
    run_worker_process,
)
from .worker_pool import WorkerLostCallback, WorkerPool

log = logging.getLogger(__name__)

MAX_STARTS = 3  # failed starts after which the run continues without that process
PROBE_EXIT_SECONDS = 1.0  # grace period before an unused probe process is killed
RESTART_PAUSE_SECONDS = 0.5  # a dying fork server refuses requests before `multiprocessing` sees that it has ended
REGROW_PAUSE_SECONDS = 60.0  # so that a run with many bad videos does not spend its time on loading models
ORPHAN_EXIT_CODE = 255  # what `multiprocessing` reports for all children of a dead fork server, even if they still run
# The fork server's socket cannot be created in the temporary directory.
TEMPORARY_FOLDER_ERRNOS = (errno.ENOENT, errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOSPC, errno.EOPNOTSUPP)


def prepare_worker_processes(config: WorkerConfig) -> None:
    """Start the forkserver. Raises SettingsError if worker processes cannot be started."""
    if getattr(multiprocessing.current_process(), "_inheriting", False):
        # This is a child process that is importing a script without a `__main__` guard. The parent explains the error.
        raise SystemExit(1)
    if str(getattr(sys.modules["__main__"], "__file__", "")).endswith("<stdin>"):
        raise SettingsError(
            "Python cannot start processes from a script on standard input",
            hints=[
                Hint(
                    "save the script as a file, or do not use {workers}, {devices}, {isolate} and {time_limit_seconds}"
                )
            ],
        )
    try:
        start_forkserver(on_cpu=set(config.run.device_names) == {"cpu"}, features=config.features)
    except OSError as error:
        hints = []
        if "too long" in str(error):  # Python's own error about a socket's path has no errno
            hints.append("the path of the temporary directory is too long for a socket, so set TMPDIR to a shorter one")
        elif error.errno in TEMPORARY_FOLDER_ERRNOS:
            hints.append("set TMPDIR to a writable folder on a local disk")
        raise SettingsError(f"worker processes cannot be started ({describe_os_error(error)})", hints=hints) from error


class AddedWorkers(NamedTuple):
    """Workers that join a run that is under way.

    Attributes:
        devices: The device of each new worker.
        gpu_bytes: For each of those devices, the memory that every worker on it may reserve.
    """

    devices: list[str | None]
    gpu_bytes: dict[str | None, int]


class ProcessExecutor(WorkerPool["_WorkerProcess"]):
    """Runs and supervises one worker process per device.

    A process works on several videos at once, so it may be unclear which video caused a crash or a timeout. A video
    that is retried therefore runs alone in its process.

    A process counts as dead once its channel has closed, and only `_receive` concludes that. Whatever ends a process,
    `_end_process` queues its tasks again, so a task is always in one process, in the retry queue, or completed.

    Added workers must fail no video. So a video that may have lacked memory or time is retried by the original workers:

        original workers ── add_workers ──► all workers ── a video fails ──► original workers, restarted
                                                 ▲                            │ it fails again    │ it succeeds
                                                 └────────────────────────────┘                   ▼ they continue alone

    Args:
        threads: CPU threads if there is only one process, by default all. Several processes share the cores evenly.
    """

    worker_name = "process"
    tries = 2

    def __init__(
        self,
        config: WorkerConfig,
        observer: Observer,
        on_worker_lost: WorkerLostCallback,
        *,
        threads: int | None = None,
    ) -> None:
        prepare_worker_processes(config)
        super().__init__(config, observer, on_worker_lost)
        devices = config.run.device_names
        self._max_in_progress = config.max_in_progress
        self._threads = threads
        self._processes = _create_processes(devices, first_number=1)
        self._displaced: dict[int, list[_WorkerProcess]] = {}  # by the index of the task that needed their memory
        self._added: AddedWorkers | None = None
        self._num_before_growth: int | None = None  # set while `_processes` ends with the added workers
        self._may_grow_at = 0.0  # time.monotonic()
        self._retried_without_added: set[int] = set()  # the indices of tasks
        self.keeps_order = len(devices) == 1

    @property
    def is_loading(self) -> bool:
        return any(process.is_loading for process in self._processes)

    @property
    def _is_grown(self) -> bool:
        return self._num_before_growth is not None

    def add_workers(self, added: AddedWorkers) -> None:
        """Start more workers, and divide the machine among all. A new worker gets videos once it has loaded."""
        self._added = added
        self.keeps_order = False
        self._adjust_added_workers()

    def has_room(self) -> bool:
        return bool(self._list_free_processes())

    def is_idle(self) -> bool:
        return not self._completed and not self._retries and not any(process.tasks for process in self._processes)

    def submit(self, task: Task) -> None:
        free = self._list_free_processes()
        self._dispatch(min(free, key=lambda process: (process.num_failures, len(process.tasks))), task)

    def shutdown(self) -> None:
        stop_probe_process()
        running = [process for process in self._processes if process.is_started]
        for process in running:
            process.request_stop()
        deadline = time.monotonic() + SHUTDOWN_SECONDS
        for process in running:
            if process.is_ready or process.tasks:  # an added worker that is still loading has nothing to clean up
                process.join(max(0.0, deadline - time.monotonic()))
            process.kill()
            self._on_worker_lost(process.tasks)

    def _list_usable_workers(self) -> list[_WorkerProcess]:
        """Return the processes that may get tasks. With added workers, no task waits for a process to load."""
        if not self._is_grown:
            return self._processes
        return [process for process in self._processes if process.is_started and process.is_ready] or self._processes

    def _list_free_processes(self) -> list[_WorkerProcess]:
        """Return the processes that have room for a new task and have no retry waiting for them."""
        usable = self._list_usable_workers()
        return [
            process
            for process in usable
            if self._has_room(process) and process.takes_new_tasks and not self._retries.find(process, usable)
        ]

    def _has_room(self, process: _WorkerProcess) -> bool:
        if process.tasks and self._is_retry(process.tasks[0]):
            return False
        return process.reading is None and len(process.tasks) < self._max_in_progress

    def _dispatch(self, process: _WorkerProcess, task: Task) -> None:
        if not process.is_started:
            self._start(process)
        process.send_task(task)

    def _start(self, process: _WorkerProcess) -> None:
        threads = self._count_threads() if len(self._processes) > 1 else self._threads
        process.start(self._config, threads, num_sharing=len(self._list_sharing(process)))
        if self._is_grown:
            self._send_share(process)

    def _count_threads(self) -> int:
        return max(1, available_cpus() // len(self._processes))

    def _send_share(self, process: _WorkerProcess) -> None:
        assert self._added is not None
        memory_limit = self._config.run.memory_limit or default_memory_limit(len(self._processes))
        share = SetShare(self._count_threads(), memory_limit, self._added.gpu_bytes.get(process.device))
        with suppress(ChannelClosed):  # a dead process is detected by the next read
            process.channel.send(share)

    def _adjust_added_workers(self) -> None:
        """Stop the added workers while a task is retried without them, and otherwise keep all workers started."""
        if self._added is None:
            return
        if self._retried_without_added:
            self._shrink()
            return
        has_gpu_for_one = any(self._displaced.values())  # see `_stop_sharing`
        if not self._is_grown and not has_gpu_for_one and time.monotonic() >= self._may_grow_at:
            self._grow(self._added)
        try:
            for process in self._processes:
                if self._is_grown and not process.is_started:
                    self._start(process)
        except (OSError, VideoFeaturesError) as error:  # such as a limit on processes or open files
            log.warning("a worker cannot be started (%s); continuing without the added workers", error)
            self._shrink()
            self._added = None

    def _grow(self, added: AddedWorkers) -> None:
        self._may_grow_at = time.monotonic() + REGROW_PAUSE_SECONDS
        self._num_before_growth = len(self._processes)
        self._processes += _create_processes(added.devices, first_number=len(self._config.run.device_names) + 1)
        for process in self._processes:
            if process.is_started:
                self._send_share(process)

    def _shrink(self) -> None:
        """Remove the added workers, if they are running. The others restart with their original shares."""
        if not self._is_grown:
            return
        for process in self._processes:
            if process.is_started:
                self._end_process(process)
        del self._processes[self._num_before_growth :]
        self._num_before_growth = None

    def _retry_without_added_workers(self, task: Task) -> None:
        location, count = escape_unprintable(task.location), len(self._processes)
        log.warning("%s: failed with %d workers; retrying without the added workers", location, count)
        self._retried_without_added.add(task.index)
        self._deaths[task.index] = 0
        self._retries.extend([task])

    def _complete(self, task: Task, outcomes: list[Outcome], *, is_workers_fault: bool) -> None:
        lacks_resources = any(map(may_lack_resources, outcomes))
        if lacks_resources and self._is_grown:
            self._retry_without_added_workers(task)
            return
        if task.index in self._retried_without_added:
            self._retried_without_added.remove(task.index)
            if not lacks_resources:
                self._added = None
        super()._complete(task, outcomes, is_workers_fault=is_workers_fault)

    def _list_sharing(self, process: _WorkerProcess) -> list[_WorkerProcess]:
        return [other for other in self._processes if other.device == process.device]

    def _stop_sharing(self, process: _WorkerProcess) -> None:
        """Restart a process as the only one on its GPU, with all of the GPU's memory, and repeat its oldest task."""
        text = "%s is out of memory with %d workers; continuing with one"
        log.warning(text, process.device or "the GPU", process.num_sharing)
        self._observer.has_filled_gpu = True
        task = process.tasks.popleft()
        self._displaced[task.index] = [other for other in self._list_sharing(process) if other is not process]
        for other in self._displaced[task.index]:
            self._retire(other)
        self._end_process(process)
        self._mark_as_retry(task)
        self._dispatch(process, task)

    def _handle_full_gpu(self, process: _WorkerProcess, message: TaskDone) -> None:
        """Give a task the whole GPU once. If that does not help, fail it and bring the other workers back."""
        if self._is_grown:
            self._retry_without_added_workers(process.tasks.popleft())
            return
        index = process.tasks[0].index
        if process.shares_gpu and index not in self._displaced:
            self._stop_sharing(process)
            return
        displaced = self._displaced.get(index, [])
        self._handle(process, replace(message, lacked_gpu_memory=False))
        if displaced:
            if process.is_started:
                self._end_process(process)  # it restarts with its share of the memory
            self._processes += displaced
            displaced.clear()

    def _assign(self) -> None:
        usable = self._list_usable_workers()
        for process in usable:
            task = None if process.tasks else self._retries.take(process, usable)
            if task is not None:
                self._dispatch(process, task)

    def _listen(self, seconds: float) -> None:
        busy = {process.channel.connection: process for process in self._processes if process.is_busy}
        for connection in wait(list(busy), seconds):
            self._receive(busy[connection])

    def _receive(self, process: _WorkerProcess) -> None:
        """Handle all messages that a process has sent, and then its death if it has died."""
        try:
            while process.is_busy:
                message = process.channel.receive(partial(self._log_relay.log, process.name), timeout=0)
                if message is None:
                    break
                self._handle(process, message)
        except ChannelClosed:
            self._handle_death(process)

    def _handle(self, process: _WorkerProcess, message: WorkerMessage) -> None:
        """Update a worker's state and the progress display with one of the worker's messages.

        The time limit counts from `process.timed_since`. `process.current` is the task that the worker is decoding or
        waiting for.
        """
        process.last_message_at = time.monotonic()
        match message:
            case ModelsLoaded():
                process.is_ready = True
                process.timed_since = process.last_message_at
                process.failed_starts = 0
                self._observer.ready(process.name, message.device)
            case ConversionStarted():
                process.conversion = message
                process.converting_since = process.last_message_at
                self._observer.converting(message)
            case ConversionEnded():
                process.conversion = None
                process.timed_since = min(process.timed_since + message.seconds, process.last_message_at)
                self._observer.converting(message)
            case ReadProgress():
                self._observer.progress(process.name, process.current, message.seconds, message.length)
            case ReadWaiting():
                process.awaited = next((task for task in process.tasks if task.index == message.task_index), None)
                # The wait for an earlier task is over, so restart the time limit.
                if message.task_index is None:
                    process.timed_since = process.last_message_at
            case VideoRead():
                process.reading = None
                self._observer.idle(process.name)
            case ComputeProgress():
                self._observer.progress(process.name, process.tasks[0], message.seconds, message.length)
            case TaskDone(lacked_gpu_memory=True):
                self._handle_full_gpu(process, message)
            case StartFailed(lacked_gpu_memory=True) if process.shares_gpu and not self._is_grown:
                self._stop_sharing(process)
            case TaskDone():
                process.timed_since = process.last_message_at
                self._observer.timed(message.seconds)
                self._observer.add_usage(message.usage)
                self._handle_outcomes(process, process.tasks.popleft(), message.outcomes)
                if message.is_exiting:
                    process.join(SHUTDOWN_SECONDS)
                    self._end_process(process)
            case StartFailed():
                self._drop_process(process, message.error)

    def _end_process(self, process: _WorkerProcess, suspect: Task | None = None, cause: str = "") -> list[Task]:
        """Kill a process if it is still running, remove its partially written files, and requeue all of its tasks.

        `suspect` may have killed the process, and fails if that has happened before. Returns the queued tasks.
        """
        process.kill()
        tasks = process.take_tasks()
        self._observer.idle(process.name)
        self._on_worker_lost(tasks)
        if suspect is None:
            return self._requeue(process, tasks)
        others = [task for task in tasks if task is not suspect]
        return self._requeue(process, [suspect, *others], [suspect], cause)

    def _handle_death(self, process: _WorkerProcess) -> None:
        """End a dead process, and count the death against its conversion, its start, or one of its tasks."""
        process.join(SHUTDOWN_SECONDS)  # so that its exit code is known
        cause = _describe_exit(process.exit_code)
        if self._has_died_of_conversion(process):
            self._abandon_conversion(process, f"killed the worker ({cause})")
            return
        suspect = process.suspect
        retried = self._end_process(process, suspect, cause)
        if not process.is_ready:
            process.failed_starts += 1
        if process.failed_starts == MAX_STARTS:
            self._drop_process(process, _create_start_error(cause))
        elif suspect is None:
            log.debug("Replacing process %s, which died between videos (%s)", process.name, cause)
        elif suspect in retried:
            log.warning(
                "%s: the process reading it died (%s); retrying once", escape_unprintable(suspect.location), cause
            )

    def _has_died_of_conversion(self, process: _WorkerProcess) -> bool:
        if process.conversion is None:
            return False
        if not process.conversion.is_cached:
            return True
        # Every worker compiles while it decodes its first video, and a bad video must not slow down the whole run.
        return process.may_lack_memory and self._is_retry(process.current)

    def _abandon_conversion(self, process: _WorkerProcess, cause: str) -> None:
        """End a process that has died or hangs during a conversion, without blaming any of its tasks."""
        assert process.conversion is not None
        self._end_process(process)
        self._continue_in_pytorch(process.conversion.model, cause)
        self._observer.converting(ConversionEnded(time.monotonic() - process.converting_since))

    def _drop_process(self, process: _WorkerProcess, error: VideoFeaturesError) -> None:
        """Continue without a process that cannot start. Raises `error` if it was the last process."""
        self._retire(process)
        if not self._processes:
            raise error
        log.warning("%s: %s; continuing with the other processes", process.name, error)

    def _retire(self, worker: _WorkerProcess) -> None:
        if worker.is_started:
            self._end_process(worker)
        self._processes.remove(worker)

    def _check_workers(self) -> None:
        self._kill_late_processes()
        self._adjust_added_workers()

    def _kill_late_processes(self) -> None:
        """Kill the processes that have exceeded the time limit for a video, or have stopped making progress."""
        now = time.monotonic()
        time_limit = self._config.run.time_limit_seconds
        stall_limit = self._config.run.stall_limit_seconds
        conversion_limit = max(MAX_CONVERSION_SECONDS, stall_limit)
        for process in self._processes:
            if not process.tasks:
                continue
            may_be_late = time_limit is not None or now - process.last_message_at > stall_limit
            if not may_be_late and process.conversion is None:
                continue
            # A process with unread messages is not stalled. Messages may arrive while this loop kills another process.
            if wait([process.channel.connection], 0):
                continue
            if process.conversion is not None:
                if now - process.converting_since > conversion_limit:
                    self._abandon_conversion(process, f"took more than {conversion_limit:g} s")
                continue
            if not process.is_ready:
                continue
            if time_limit is not None and now - process.timed_since > time_limit:
                self._kill_timed_out(
                    process, Message("not done within {time_limit_seconds}", time_limit_seconds=time_limit)
                )
            elif now - process.last_message_at > stall_limit:
                reason = Message(
                    "no new frame within {stall_limit_seconds}: the decoder or the model hangs",
                    stall_limit_seconds=stall_limit,
                )
                self._kill_timed_out(process, reason)

    def _kill_timed_out(self, process: _WorkerProcess, reason: str) -> None:
        """Kill a process, fail the task that it is stuck on if that task is known, and requeue the other tasks."""
        culprit = process.tasks[0] if len(process.tasks) == 1 else process.awaited
        if culprit is None:
            first, num_others = escape_unprintable(process.tasks[0].location), len(process.tasks) - 1
            log.warning(Message("{} and {} more: {}; retrying each video alone", first, num_others, reason))
            self._end_process(process)
        else:
            process.tasks.remove(culprit)
            self._end_process(process)
            self._on_worker_lost([culprit])
            self._fail(process, culprit, reason)


class _Child(NamedTuple):
    """A started process.

    Attributes:
        liveness: A pipe that carries no data. Each side sees it close when the other side ends.
    """

    process: Any  # the `multiprocessing` types differ by platform
    channel: Channel
    liveness: Any

    def kill(self) -> None:
        """Kill the process if it is still running, wait until it has ended, and close its pipes."""
        self.channel.close()
        if self.process.is_alive():
            self.process.kill()
        elif self.process.exitcode == ORPHAN_EXIT_CODE and sys.platform == "linux":
            has_ended = wait([self.liveness], 0)
            if not has_ended:
                with suppress(ProcessLookupError):
                    os.kill(self.process.pid, signal.SIGKILL)
        self.process.join()
        if self.process.exitcode == ORPHAN_EXIT_CODE:  # `join` has not waited
            wait([self.liveness], SHUTDOWN_SECONDS)
        self.process.close()
        self.liveness.close()


# Holds at most one entry: the process that has probed a run's models, kept to become that run's first worker.
_probe_processes: list[tuple[RunSettings, _Child]] = []


@dataclass(eq=False)
class _WorkerProcess(Worker):
    """A worker process that is started on first use, and restarted after it dies.

    Attributes:
        tasks: The tasks in progress, oldest first.
        reading: The task that the process is decoding, or decodes next.
        awaited: The earlier task that is being computed, while `reading` waits for it.
        has_missed_task: Whether the process was already dead when `reading` was sent.
        timed_since: The time from which `time_limit_seconds` is measured. It is reset when a task begins, ends or stops
            waiting, so that one task's time does not count against another task.
        conversion: The conversion to OpenVINO that is in progress, whose time counts against no task.
    """

    device: str | None
    tasks: deque[Task] = field(default_factory=deque)
    reading: Task | None = None
    awaited: Task | None = None
    has_missed_task: bool = False
    timed_since: float = 0.0  # time.monotonic()
    last_message_at: float = 0.0  # time.monotonic()
    conversion: ConversionStarted | None = None
    converting_since: float = 0.0  # time.monotonic()
    is_ready: bool = False
    failed_starts: int = 0
    num_sharing: int = 1  # the number of processes on the device when this process started
    _child: _Child | None = None

    @property
    def is_started(self) -> bool:
        return self._child is not None

    @property
    def is_loading(self) -> bool:
        return self.is_started and not self.is_ready

    @property
    def is_busy(self) -> bool:
        """Whether the process owes a message."""
        return bool(self.tasks) or self.is_loading

    @property
    def shares_gpu(self) -> bool:
        return self.device != "cpu" and self.num_sharing > 1

    @property
    def exit_code(self) -> int | None:
        return self._running.process.exitcode

    @property
    def may_lack_memory(self) -> bool:
        """Whether the process has ended with the signal that the system sends when memory runs out."""
        return sys.platform != "win32" and self.exit_code == -signal.SIGKILL

    @property
    def channel(self) -> Channel:
        return self._running.channel

    @property
    def _running(self) -> _Child:
        assert self._child is not None
        return self._child

    @property
    def current(self) -> Task:
        """The task that the process is decoding or waiting for."""
        return self.awaited or self.reading or self.tasks[0]

    @property
    def suspect(self) -> Task | None:
        """The task that may have killed the process. None if it died while it was starting or idle."""
        if not self.is_ready:
            return None
        if self.has_missed_task:
            return self.tasks[0] if len(self.tasks) > 1 else None
        return self.current

    def start(self, config: WorkerConfig, threads: int | None, num_sharing: int) -> None:
        """Start the process, or reuse the probe process, and have it load the models."""
        self._child = _take_or_start_process(config.run, self.device)
        self.is_ready = False
        self.num_sharing = num_sharing
        self.conversion = None
        with suppress(ChannelClosed):  # a dead process is detected by the next read
            self.channel.send(LoadModels(config, self.device, threads, num_sharing))

    def send_task(self, task: Task) -> None:
        self.tasks.append(task)
        self.reading = task
        self.timed_since = self.last_message_at = time.monotonic()
        try:
            self.channel.send(task)
        except ChannelClosed:  # the next read detects the death
            self.has_missed_task = True

    def take_tasks(self) -> deque[Task]:
        """Remove and return the tasks of a process that will not finish them."""
        tasks = self.tasks
        self.tasks = deque()
        self.reading = None
        self.awaited = None
        self.has_missed_task = False
        return tasks

    def request_stop(self) -> None:
        if not self.tasks or sys.platform == "win32":
            self.channel.close()  # the process notices at its next frame
        else:
            self._running.process.terminate()

    def join(self, seconds: float) -> None:
        self._running.process.join(seconds)

    def kill(self) -> None:
        child = self._running
        self._child = None
        child.kill()


def _create_processes(devices: list[str | None], *, first_number: int) -> list[_WorkerProcess]:
    return [
        _WorkerProcess(device, name=f"{number}: {device or 'default'}", site=str(device))
        for number, device in enumerate(devices, first_number)
    ]


def _describe_exit(exit_code: int | None) -> str:
    if exit_code is None:
        return "its connection broke"
    if exit_code == ORPHAN_EXIT_CODE and get_start_method() == "forkserver":
        return f"exit status {exit_code}, or unknown because the fork server died too"
    if exit_code >= 0:
        return f"exit status {exit_code}"
    try:
        name = signal.Signals(-exit_code).name
    except ValueError:
        name = str(-exit_code)
    out_of_memory = "; possibly out of memory" if name == "SIGKILL" else ""
    return f"signal {name}{out_of_memory}"


@contextmanager
def probing_in_worker(config: WorkerConfig) -> Iterator[None]:
    """Within the block, let the first worker process probe the models, if the run has worker processes.

    The parent process then needs no GPU, and avoids the slow import of PyTorch when model metadata is not cached.
    """
    if not config.run.in_processes:
        yield
        return
    ask_worker = cache(partial(_probe_models_in_worker, config))

    def load_metadata() -> None:
        log.info("Importing PyTorch to load model metadata (first run only)")
        ask_worker()  # the worker fills the disk cache, which this process then reads

    name = config.run.device_names[0]
    device = available_devices()[0] if name is None else choose_device(name)
    # A provisional device was chosen automatically, and may not work. In that case, this process probes on the CPU.
    uses_gpu = device != CPU and not device.is_provisional
    with on_cache_miss(load_metadata), probe_options(ask_worker=ask_worker if uses_gpu else None, avoids_gpu=True):
        yield


def hash_video_models_in_worker(config: WorkerConfig, names: tuple[str, ...]) -> dict[str, dict[str, str]]:
    """Return the `loaded_tensors` of these `VideoModel`s from a process that loads them, and then ends.

    Raises:
        VideoFeaturesError: A model cannot be loaded.
    """
    try:
        return _ask_probe_process(ProbeModels(config, None, names)).loaded_tensors
    finally:
        stop_probe_process()  # `load_model` runs once in a process, and may hold the GPU


def _probe_models_in_worker(config: WorkerConfig) -> FindingsByKey:
    return _ask_probe_process(ProbeModels(config, _get_seeded_rng_state())).findings


def _ask_probe_process(request: ProbeModels) -> ProbeDone:
    """Have a worker process probe the models and cache their metadata. The reply is empty if the worker dies.

    The run's first `_WorkerProcess` reuses this process, which has already imported its libraries.

    Raises:
        VideoFeaturesError: The extractors cannot be built, for example because of invalid settings or weights.
    """
    prepare_worker_processes(request.config)
    stop_probe_process()
    child = _start_process()
    _probe_processes.append((request.config.run, child))
    try:
        child.channel.send(request)
        reply: ProbeDone = child.channel.receive(on_log=partial(LogRelay().log, "first worker"))
    except ChannelClosed:
        stop_probe_process()
        return ProbeDone()
    if reply.error is not None:
        raise reply.error
    return reply


def _get_seeded_rng_state() -> bytes | None:
    """Return the state of PyTorch's generator, if the user's program has set a seed."""
    if "torch" not in sys.modules:
        return None
    import torch

    from ...extraction.probing.probe_passes import is_seeded

    return torch.get_rng_state().numpy().tobytes() if is_seeded() else None


def stop_probe_process() -> None:
    """Stop the process that has probed the models, unless a `_WorkerProcess` has taken it."""
    while _probe_processes:
        _, child = _probe_processes.pop()
        child.channel.close()
        child.process.join(PROBE_EXIT_SECONDS)
        child.kill()


def _take_or_start_process(run: RunSettings, device: str | None) -> _Child:
    """Return the process that has probed this run's models on this device, or else start a new worker process."""
    if _probe_processes:
        probed_run, child = _probe_processes[0]
        if probed_run is not run:
            stop_probe_process()  # it may hold the GPU
        elif device == run.device_names[0]:
            _probe_processes.clear()
            return child
    return _start_process()


def _start_process() -> _Child:
    """Start a worker process, retrying if it or the fork server dies meanwhile. Raises VideoFeaturesError."""
    attempts = 0
    while True:
        try:
            return _try_to_start_process()
        except (ConnectionError, EOFError, RuntimeError) as error:
            attempts += 1
            if attempts == MAX_STARTS:
                raise _create_start_error(format_exception(error)) from error
            log.debug("Retrying the start of a worker process: %s", format_exception(error))
            time.sleep(RESTART_PAUSE_SECONDS)


def _create_start_error(cause: str) -> VideoFeaturesError:
    return VideoFeaturesError(
        f"a worker process died {MAX_STARTS} times while starting ({cause}). In a script, put the "
        "code that calls extract below `if __name__ == '__main__':`"
    )


def _try_to_start_process() -> _Child:
    connection, worker_connection = multiprocessing.Pipe()
    liveness, worker_liveness = multiprocessing.Pipe()
    with worker_connection, worker_liveness:
        process = start_worker(run_worker_process, worker_connection, worker_liveness, is_verbose())
    return _Child(process, Channel(connection), liveness)
