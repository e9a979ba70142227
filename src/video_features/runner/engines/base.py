"""The interfaces of a run: an `Executor` runs tasks, and an `Observer` follows their progress."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Protocol

from ...inputs.tasks import Task
from ...results import Outcome
from ...runtimes.conversion_status import ConversionEvent
from ...runtimes.devices import DeviceLabel

MAX_WAIT_SECONDS = 0.5  # longest single wait: on some systems, waiting for a thread blocks Ctrl-C
SHUTDOWN_SECONDS = 10.0  # grace period before a worker is killed


@dataclass(frozen=True)
class Usage:
    """What a worker's process has used: its CPU time since its previous task, and its peak memory so far."""

    cpu_seconds: float = 0.0
    peak_gpu_bytes: int = 0
    peak_host_bytes: int = 0


class Observer:
    """Receives the events of a run. This base class only accumulates timings.

    Attributes:
        seconds: The time that all workers together have spent on each activity.
        cpu_seconds: The CPU time that the local workers have spent on videos.
        peak_gpu_bytes: The most GPU memory that PyTorch has reserved in one local worker.
        peak_host_bytes: The most RAM that one local worker has held, or 0 if that is unknown.
        has_filled_gpu: Whether workers that share a GPU have run out of memory.
    """

    cpu_seconds = 0.0
    peak_gpu_bytes = 0
    peak_host_bytes = 0
    has_filled_gpu = False

    def __init__(self) -> None:
        self.seconds: defaultdict[str, float] = defaultdict(float)

    def ready(self, worker: str, device: DeviceLabel) -> None:
        """A worker has loaded its models."""

    def converting(self, event: ConversionEvent) -> None:
        """A worker process has started or ended a conversion to OpenVINO."""

    def waiting(self) -> None:
        """Called about twice a second while nothing else happens, so that a display can update its clock."""

    def progress(self, worker: str, task: Task, seconds: float, length: float | None) -> None:
        """A worker has finished `seconds` of a video whose duration is `length` seconds, or None if unknown."""

    def idle(self, worker: str) -> None:
        """A worker is not decoding any video."""

    def timed(self, seconds: Mapping[str, float]) -> None:
        """Add the time that a worker has spent on each activity since its last report."""
        for activity, spent in seconds.items():
            self.seconds[activity] += spent

    def add_usage(self, usage: Usage) -> None:
        self.cpu_seconds += usage.cpu_seconds
        self.peak_gpu_bytes = max(self.peak_gpu_bytes, usage.peak_gpu_bytes)
        self.peak_host_bytes = max(self.peak_host_bytes, usage.peak_host_bytes)

    def ended(self, outcomes: Sequence[Outcome]) -> None:
        """A video has finished, with one outcome per feature."""

    def done_elsewhere(self) -> None:
        """Called just before `ended` for a video that another process has extracted during this run."""

    def hidden(self) -> AbstractContextManager[None]:
        """Return a context in which the run may print, because the observer has cleared its display."""
        return nullcontext()

    def close(self) -> None:
        """The run is over; no events follow."""


@dataclass(frozen=True)
class Completed:
    """A finished task.

    Attributes:
        task: The task that was submitted.
        outcomes: One outcome per feature.
        was_retried: Whether another attempt came first, which may have written some of the outputs.
    """

    task: Task
    outcomes: list[Outcome]
    was_retried: bool = False


class Executor(Protocol):
    """Runs tasks, possibly several at a time. Each engine implements this interface.

    Attributes:
        keeps_order: Whether tasks complete in the order of submission.
    """

    keeps_order: bool

    def has_room(self) -> bool:
        """Return True if another task can be submitted."""

    def submit(self, task: Task) -> None:
        """Start a task. Raises VideoFeaturesError if no worker can run it."""

    def completed(self, timeout: float | None = None) -> Iterator[Completed]:
        """Yield the tasks that have completed.

        Also returns as soon as there is room for another task, so that the caller can submit it without delay.

        Args:
            timeout: The longest wait, in seconds. By default, waits until a task has completed.
        """

    def is_idle(self) -> bool:
        """Return True if no task is in progress."""

    def shutdown(self) -> None:
        """Cancel the tasks in progress and remove their partially written files."""
