"""Runs tasks on a Ray cluster.

Ray places the workers, restarts them when they or their machines die, and reports lost calls. This module assigns tasks
in bundles, and reassigns a lost worker's tasks. Only tasks and outcomes cross the network: each worker decodes,
computes and writes by itself.
"""

import logging
import math
import time
from collections import deque
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

from ...._utils.logs import is_verbose, log_traceback
from ....errors import VideoFeaturesError, escape_unprintable
from ....inputs.tasks import Task
from ....messages import Message, to_message
from ....runtimes.devices import DeviceLabel
from ...worker_config import WorkerConfig
from ..base import SHUTDOWN_SECONDS, Observer
from ..retries import Worker
from ..worker_pool import WorkerLostCallback, WorkerPool
from .cluster import connect_to_cluster, count_worker_slots, get_worker_resources, import_ray
from .ray_worker import BundleDone, RayWorker, WorkerReady, find_interrupted_conversion

log = logging.getLogger(__name__)

# How many times Ray may start one worker. After that, a new worker is requested, unless no start seems to succeed.
MAX_STARTS = 3
# A bundle is the list of tasks that a worker gets in one call. It should take about this long.
BUNDLE_SECONDS = 10.0
MAX_BUNDLE_SIZE = 64  # tasks
IDLE_SECONDS = 60.0  # a worker is stopped after it has been idle for this long
# How often to repeat the warning that no worker fits on the cluster.
WARN_INTERVAL_SECONDS = 60.0
SCALE_UP_INTERVAL_SECONDS = 5.0
# The retry of a failed video waits at most this long for another worker to start.
MAX_START_SECONDS = 300.0


@dataclass(eq=False)
class WorkerHandle(Worker):
    """The driver's view of a worker. Its `site` is Ray's node ID, which is known once the worker has started."""

    actor: Any
    is_ready: bool = False
    conversion_key: str = ""
    requested_at: float = 0.0  # time.monotonic()
    bundle: list[Task] = field(default_factory=list)  # the tasks in progress
    free_since: float = 0.0  # time.monotonic()


@dataclass(frozen=True)
class CallResult:
    """The result of a call to a worker: `WorkerReady`, `BundleDone`, or an error that Ray raised."""

    worker: WorkerHandle
    is_bundle: bool
    future: Future[Any]


class RayExecutor(WorkerPool[WorkerHandle]):
    """Runs bundles of tasks on Ray actors, one bundle per actor at a time.

    A bundle is sized to take about ten seconds, based on the videos so far, so long videos run one at a time. Videos
    are retried individually, to isolate the cause of a failure.
    """

    worker_name = "worker"
    tries = 3
    is_remote = True

    def __init__(self, config: WorkerConfig, observer: Observer, on_worker_lost: WorkerLostCallback) -> None:
        # Drop the verified weights, whose paths may differ on other machines.
        super().__init__(replace(config, weights={}), observer, on_worker_lost)
        self._ray = import_ray()
        self._has_connected = False  # this run opened the connection, so it must close it
        self._actor_class: Any = None
        self._workers: list[WorkerHandle] = []
        self._free: deque[WorkerHandle] = deque()  # started, with no bundle
        self._num_given_up = 0  # workers that are not replaced
        self._num_slots = 0  # how many workers fit on the cluster
        self._results: SimpleQueue[CallResult] = SimpleQueue()
        self._waiting: deque[Task] = deque()  # not assigned to a worker yet
        self._seconds_per_task = BUNDLE_SECONDS  # a moving average
        self._scaled_up_at = self._warned_at = float("-inf")

    def has_room(self) -> bool:
        num_free = sum(worker.takes_new_tasks for worker in self._free)
        return len(self._waiting) < self._bundle_size * max(1, num_free)

    def is_idle(self) -> bool:
        return not (self._completed or self._waiting or self._retries or any(worker.bundle for worker in self._workers))

    def submit(self, task: Task) -> None:
        self._waiting.append(task)
        if len(self._waiting) >= self._bundle_size:
            self._assign()

    def shutdown(self) -> None:
        self._stop_workers(self._workers)
        if self._has_connected:
            self._ray.shutdown()

    @property
    def _bundle_size(self) -> int:
        return max(1, min(MAX_BUNDLE_SIZE, int(BUNDLE_SECONDS / self._seconds_per_task)))

    def _assign(self) -> None:
        """Send a bundle (a list of tasks) to each free worker, and request more workers if tasks remain."""
        usable = self._list_usable_workers() if self._retries else []  # needed only to place retried tasks
        for worker in reversed(self._free.copy()):  # most recently used first, so that surplus workers can time out
            if not self._retries and not self._waiting:
                break
            worker.bundle = self._take_bundle(worker, usable)
            if worker.bundle:
                self._free.remove(worker)
                self._await(worker, worker.actor.extract.remote(worker.bundle), is_bundle=True)
        if (self._retries or self._waiting) and time.monotonic() - self._scaled_up_at > SCALE_UP_INTERVAL_SECONDS:
            self._scaled_up_at = time.monotonic()
            self._scale_up()

    def _take_bundle(self, worker: WorkerHandle, usable: list[WorkerHandle]) -> list[Task]:
        retried = self._retries.take(worker, usable)
        if retried is not None:
            return [retried]
        if not worker.takes_new_tasks:
            return []
        # Divide the waiting tasks evenly among the free workers. A worker with recent failures gets only one task.
        share = math.ceil(len(self._waiting) / len(self._free))
        size = 1 if worker.num_failures else self._bundle_size
        return [self._waiting.popleft() for _ in range(min(share, size))]

    def _list_usable_workers(self) -> list[WorkerHandle]:
        """Return the workers that have started or will probably start soon.

        A faulty worker is often the first to be ready, so its failed videos must be able to wait for the others.
        """
        ready = [worker for worker in self._workers if worker.is_ready]
        recently = time.monotonic() - MAX_START_SECONDS
        starting = [worker for worker in self._workers if not worker.is_ready and worker.requested_at > recently]
        return ready + starting[: max(0, self._num_slots - len(ready))]

    def _retire(self, worker: WorkerHandle) -> None:
        self._discard(worker)
        self._num_given_up += 1

    def _discard(self, worker: WorkerHandle) -> None:
        self._ray.kill(worker.actor)
        self._workers.remove(worker)
        if worker in self._free:
            self._free.remove(worker)
        self._on_worker_lost(worker.bundle)
        self._requeue(worker, worker.bundle)

    def _scale_up(self) -> None:
        """Request as many workers as fit on the cluster, at least one. Ray starts each when resources are free."""
        if self._actor_class is None:  # the first call: connect, and define the actor
            self._has_connected = connect_to_cluster(self._ray, self._config.run.address)
            self._observer.ready("ray", DeviceLabel("Ray cluster"))
            cpus, gpus = get_worker_resources(self._config.run, self._nodes())
            # Two concurrent calls, so that `stop` can interrupt a bundle.
            options = {"num_cpus": cpus, "num_gpus": gpus, "max_restarts": MAX_STARTS - 1, "max_concurrency": 2}
            self._actor_class = self._ray.remote(**options, scheduling_strategy="SPREAD")(RayWorker)
            self._cpus, self._gpus = cpus, gpus
            # Ray leaves a node's GPUs visible to workers that have not reserved any, so force the CPU.
            if not gpus:
                self._config = replace(self._config, run=replace(self._config.run, device="cpu"))
        self._num_slots = slots = count_worker_slots(self._cpus, self._gpus, self._nodes())
        if not slots and time.monotonic() - self._warned_at > WARN_INTERVAL_SECONDS:
            self._warned_at = time.monotonic()
            log.warning(
                Message(
                    "no node of the cluster has room for a worker with {:g} CPUs and {:g} GPUs "
                    "({cpus_per_worker}, {gpus_per_worker}); waiting for room",
                    self._cpus,
                    self._gpus,
                )
            )
        # Workers that failed permanently are not replaced.
        wanted = max(1, (self._config.run.workers or slots) - self._num_given_up)
        for _ in range(wanted - len(self._workers)):
            worker = WorkerHandle(self._actor_class.remote(self._config, self._cpus, str(Path.cwd()), is_verbose()))
            self._workers.append(worker)
            self._await_ready(worker)

    def _check_workers(self) -> None:
        """Stop a worker that has been idle for IDLE_SECONDS, so that an autoscaling cluster can shrink."""
        idle_since = time.monotonic() - IDLE_SECONDS
        if not self._waiting and not self._retries and self._free and self._free[0].free_since < idle_since:
            self._stop_workers([self._free.popleft()])

    def _stop_workers(self, workers: list[WorkerHandle]) -> None:
        """Ask workers to stop, kill them after a grace period, and clean up after those that did not answer."""
        calls = {worker.actor.stop.remote(): worker for worker in workers if worker.is_ready}
        unanswered = list(calls)
        if unanswered:
            _, unanswered = self._ray.wait(unanswered, num_returns=len(unanswered), timeout=SHUTDOWN_SECONDS)
        for worker in workers:
            self._ray.kill(worker.actor)
        for call in unanswered:
            self._on_worker_lost(calls[call].bundle)
        self._workers = [worker for worker in self._workers if worker not in workers]

    def _nodes(self) -> list[dict[str, Any]]:
        return [node for node in self._ray.nodes() if node["Alive"]]

    def _await_ready(self, worker: WorkerHandle) -> None:
        """Ask to be notified when a worker has started. Ray restarts a dead worker, for up to MAX_STARTS starts."""
        worker.is_ready = False
        worker.requested_at = time.monotonic()
        # `max_task_retries=-1` repeats the call after every restart of the worker.
        ready = worker.actor.ready.options(max_task_retries=-1)
        self._await(worker, ready.remote(has_conversion_failed=self._config.has_conversion_failed), is_bundle=False)

    def _await(self, worker: WorkerHandle, call: Any, *, is_bundle: bool) -> None:
        call.future().add_done_callback(lambda future: self._results.put(CallResult(worker, is_bundle, future)))

    def _listen(self, seconds: float) -> None:
        with suppress(Empty):
            self._handle(self._results.get(timeout=seconds))
            while True:
                self._handle(self._results.get(timeout=0))

    def _handle(self, result: CallResult) -> None:
        """Handle a worker's reply, or the error with which Ray reports that the worker has failed or died."""
        worker = result.worker
        if worker not in self._workers:  # it was retired during the call
            return
        error = result.future.exception()
        reply = result.future.result() if error is None else error
        if error is not None:
            log_traceback(log, f"Worker {worker.name} failed", error)
        match reply:
            case WorkerReady() as ready:
                worker.site, worker.name = ready.node, ready.name
                worker.conversion_key = ready.conversion_key
                worker.is_ready = True
                for entry in ready.logged:
                    self._log_relay.log(worker.name, entry)
                self._set_free(worker)
            case BundleDone() as done:
                self._handle_bundle(worker, done)
            case self._ray.exceptions.RayTaskError():  # the worker is alive, but its code raised
                host = worker.name or getattr(reply, "ip", None)  # missing if Ray has wrapped one of our exceptions
                where = f" (on {host})" if host else ""
                self._remove(worker, Message("{}{}", _describe_error(error), where))
            case _ if result.is_bundle:  # the worker died while it was extracting videos
                self._handle_exit(worker, _describe_error(error))
            case _:
                reason = f"it died while starting ({_describe_error(error)})"
                # Request a replacement only if this worker has started before, or if another worker is running.
                # Otherwise a run whose workers can no longer start would never end.
                can_start = bool(worker.site) or any(other.is_ready for other in self._workers)
                self._remove(worker, reason, is_permanent=not can_start)

    def _handle_bundle(self, worker: WorkerHandle, done: BundleDone) -> None:
        for entry in done.logged:
            self._log_relay.log(worker.name, entry)
        for task, outcomes in zip(worker.bundle, done.outcomes, strict=True):
            if task.index in done.retried:
                self._mark_as_retry(task)
            self._handle_outcomes(worker, task, outcomes)
        if not worker.num_failures:  # failures are fast, and would distort the average
            self._seconds_per_task = (self._seconds_per_task + done.elapsed_seconds / len(worker.bundle)) / 2
        worker.bundle = []
        self._set_free(worker)
        self._observer.timed(done.seconds)

    def _set_free(self, worker: WorkerHandle) -> None:
        worker.free_since = time.monotonic()
        self._free.append(worker)

    def _handle_exit(self, worker: WorkerHandle, reason: str) -> None:
        """Retry a dead worker's tasks. The death counts against each, unless a lost node or a conversion caused it."""
        is_node_lost = worker.site not in [node["NodeID"] for node in self._nodes()]
        bundle, worker.bundle = worker.bundle, []
        self._on_worker_lost(bundle)
        model = None if is_node_lost else find_interrupted_conversion(worker.conversion_key)
        suspects = [] if is_node_lost or model else bundle
        self._requeue(worker, bundle, suspects, reason)
        if model:
            self._continue_in_pytorch(model, f"killed the worker ({worker.name}: {reason})")
        else:
            others = f" and {len(bundle) - 1} more" if len(bundle) > 1 else ""
            first = escape_unprintable(bundle[0].location)
            log.warning("%s%s: the worker died (%s: %s)", first, others, worker.name, reason)
        self._await_ready(worker)

    def _remove(self, worker: WorkerHandle, reason: str, *, is_permanent: bool = True) -> None:
        """Drop a worker that cannot start. Raises VideoFeaturesError if the last worker fails permanently."""
        self._discard(worker)
        if is_permanent:
            self._num_given_up += 1
        if is_permanent and not self._workers:
            raise VideoFeaturesError(Message("no worker can start on the Ray cluster: {}", reason))
        next_step = "continuing with the other workers" if is_permanent else "requesting another worker"
        log.warning(Message("a worker cannot start: {}", reason, hints=[next_step]))


def _describe_error(error: BaseException | None) -> str:
    """Return the message of a VideoFeaturesError that Ray has wrapped. For other errors, return the last line."""
    cause = getattr(error, "cause", error)
    if isinstance(cause, VideoFeaturesError):
        return to_message(cause)
    lines = [line.strip() for line in str(cause).splitlines() if line.strip()]
    return to_message(lines[-1] if lines else type(error).__name__, hints=getattr(cause, "vf_hints", ()))
