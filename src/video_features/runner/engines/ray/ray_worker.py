"""The Ray actor, which runs bundles of tasks and returns their outcomes."""

import logging
import os
import socket
import time
import uuid
from collections import deque
from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path

from ...._utils.hints import naming_unsupported_libraries
from ...._utils.logs import PACKAGE, log_and_ignore, route_hub_logs
from ...._utils.process import mark_as_own_process
from ....errors import OutputError
from ....inputs.tasks import Task
from ....messages import Hint, Message
from ....outputs.run_log import WorkerAddress
from ....results import Outcome
from ....runtimes.conversion_status import ConversionEvent, ConversionStarted, PassAdvanced, set_conversion_listener
from ....runtimes.devices import choose_device
from ...video_processor import VideoProcessor
from ...worker_config import WorkerConfig
from ..base import Completed, Observer
from ..channel import LogForwarder, LogMessage
from ..local_executor import create_local_executor
from ..process_executor import probing_in_worker

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class WorkerReady:
    node: str  # Ray's node ID
    logged: list[LogMessage]  # since the previous reply
    name: str = ""  # the host and the process
    conversion_key: str = ""  # see `ConversionTracker`


@dataclass(frozen=True)
class BundleDone:
    outcomes: list[list[Outcome]]  # per task, in bundle order
    seconds: dict[str, float]  # time per activity
    elapsed_seconds: float
    logged: list[LogMessage]  # since the previous reply
    retried: Collection[int] = ()  # the indices of the tasks that the worker has retried in a new child process


class ConversionTracker(Observer):
    """Keeps the name of the model that a worker is converting in Ray's key-value store, which outlives the worker."""

    def __init__(self) -> None:
        super().__init__()
        self.key = f"video_features/converting/{uuid.uuid4().hex}"

    def converting(self, event: ConversionEvent | PassAdvanced) -> None:
        if isinstance(event, PassAdvanced):
            return
        with log_and_ignore(Exception, log, "Cannot record the conversion"):  # the store is an experimental API
            from ray.experimental import internal_kv

            if not internal_kv._internal_kv_initialized():
                return
            if isinstance(event, ConversionStarted) and not event.is_cached:
                internal_kv._internal_kv_put(self.key, event.model.encode())
            else:
                internal_kv._internal_kv_del(self.key)


def find_interrupted_conversion(key: str) -> str | None:
    """Return the model that a dead worker was converting, if any, given its `ConversionTracker.key`."""
    with log_and_ignore(Exception, log, "Cannot look up the worker's conversion"):
        from ray.experimental import internal_kv

        model = internal_kv._internal_kv_get(key)
        return model.decode() if model else None
    return None


class RayWorker:
    """A Ray actor that runs bundles of tasks with the same executors as a local run.

    Args:
        cpus: The number of CPU threads to use, rounded down.
        folder: The working directory for relative paths. Ignored if it does not exist on this machine.
        is_verbose: Whether the driver wants the log messages of the level DEBUG.
    """

    def __init__(self, config: WorkerConfig, cpus: float, folder: str, is_verbose: bool = False) -> None:
        self._is_verbose = is_verbose
        self._config = config
        self._cpus = cpus
        self._folder = folder
        self._processor: VideoProcessor | None = None
        self._logged: list[LogMessage] = []

    def ready(self, *, has_conversion_failed: bool = False) -> WorkerReady:
        """Set up the worker, and load the models unless a child process runs them. Raises VideoFeaturesError."""
        import ray

        self._config = replace(self._config, has_conversion_failed=has_conversion_failed)
        with naming_unsupported_libraries():
            self._initialize()
        name = str(WorkerAddress.from_this_process())
        return WorkerReady(ray.get_runtime_context().get_node_id(), self._take_logged(), name, self._observer.key)

    def _initialize(self) -> None:
        """Set up logging and the working directory, check the output folder, and create the executor."""
        mark_as_own_process()
        forwarder = LogForwarder(self._logged.append)
        # The stream handler writes to Ray's logs, in case the worker dies before it returns its messages.
        logging.getLogger().handlers = [logging.StreamHandler(), forwarder]
        route_hub_logs()
        # Hide INFO messages, because the driver logged the same messages when it built its own extractors.
        logging.getLogger(PACKAGE).setLevel(logging.DEBUG if self._is_verbose else logging.WARNING)
        try:
            os.chdir(self._folder)
        except OSError as error:
            log.debug("Relative paths will not work, because the driver's folder cannot be entered: %s", error)
        self.stop()  # a bundle that Ray reported as lost may still be running
        root = self._config.run.output_path
        # The driver has created `.video_features`. If it is missing, this machine does not share the output folder.
        if isinstance(root, Path) and not (root / ".video_features").is_dir():
            raise OutputError(
                Message("{output_path}: does not exist on {}", socket.gethostname(), output_path=root),
                hints=[
                    Hint(
                        "with {engine} it must be the absolute path of a folder that all machines share, or a URL "
                        "such as s3://bucket/features",
                        engine="ray",
                    )
                ],
            )
        threads = max(1, int(self._cpus))
        self._observer = ConversionTracker()
        set_conversion_listener(self._observer.converting)
        with probing_in_worker(self._config):
            self._processor = self._config.create_processor(threads)
        self._executor = create_local_executor(self._config, self._processor, self._observer, threads=threads)
        if not self._config.run.in_processes:  # worker processes load their own models
            self._processor.load(choose_device(self._config.run.device))

    def extract(self, tasks: list[Task]) -> BundleDone:
        """Extract a bundle of videos, and return their outcomes in order, with the worker's timings and logs."""
        if self._processor is None:  # Ray restarted the worker, which died while it was idle
            with naming_unsupported_libraries():
                self._initialize()
        started_at = time.monotonic()
        executor = self._executor
        waiting = deque(tasks)
        outcomes: dict[int, list[Outcome]] = {}
        retried: set[int] = set()
        while waiting or not executor.is_idle():
            while waiting and executor.has_room():
                executor.submit(waiting.popleft())
            for completed in executor.completed():
                outcomes[completed.task.index] = self._without_arrays(completed)
                if completed.was_retried:
                    retried.add(completed.task.index)
        seconds = dict(self._observer.seconds)
        self._observer.seconds.clear()
        in_order = [outcomes[task.index] for task in tasks]
        return BundleDone(in_order, seconds, time.monotonic() - started_at, self._take_logged(), retried)

    def stop(self) -> None:
        """Cancel the bundle in progress and remove its partially written files."""
        if self._processor is not None:
            self._executor.shutdown()

    def _take_logged(self) -> list[LogMessage]:
        logged = self._logged.copy()
        del self._logged[: len(logged)]  # another thread may have logged more meanwhile
        return logged

    def _without_arrays(self, completed: Completed) -> list[Outcome]:
        """Return the outcomes with lazy features, so that no arrays are sent to the driver."""
        assert self._processor is not None
        sink, name = self._processor.context.sink, completed.task.name
        return [  # empty features have no files
            replace(outcome, features=sink.to_lazy_features(name, outcome.features)) if outcome.features else outcome
            for outcome in completed.outcomes
        ]
