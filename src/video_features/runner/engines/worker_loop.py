"""The worker side: the task loop of a thread or a process, and the entry point of a worker process.

The next video is decoded while earlier videos get their last embeddings and are saved. A worker and the scheduling
process exchange these messages, over a `Channel` or a queue:

    scheduler -> worker    worker -> scheduler
    ProbeModels            ProbeDone                                 processes only, optional
    LoadModels             ModelsLoaded or StartFailed               processes only
    SetShare                                                         processes only, at any time after `LoadModels`
    Task                   ReadProgress or ReadWaiting ...,
                           VideoRead,                                the next task may follow `VideoRead`
                           ComputeProgress ..., TaskDone
                           ConversionStarted, ConversionEnded        processes only, at any time after `LoadModels`
                           PassAdvanced                              likewise
"""

import logging
import os
import signal
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from multiprocessing.connection import Connection

from ..._utils.garbage_collection import garbage_collection_paused
from ..._utils.log_once import warn_about_unsupported_libraries
from ..._utils.logs import PACKAGE, log_and_ignore, log_traceback
from ..._utils.process import mark_as_own_process, on_fork
from ..._utils.signals import unblock_signals
from ...errors import (
    UnexpectedError,
    VideoFeaturesError,
    error_message,
    escape_unprintable,
    format_exception,
    iter_causes,
)
from ...extraction.extractor import collect_findings
from ...extraction.inference.backlog import Stage
from ...extraction.probing.probe import FindingsByKey, probe_options
from ...extraction.whole_video.video_extractor import VideoExtractor
from ...inputs.tasks import Task
from ...messages import Hint, Message
from ...results import Outcome
from ...runtimes.conversion_status import ConversionEvent, PassAdvanced, set_conversion_listener
from ...runtimes.devices import (
    Device,
    DeviceLabel,
    available_devices,
    choose_device,
    get_device_label,
    is_out_of_memory,
)
from ...runtimes.gpu_allocator import configure_allocator, get_peak_gpu_bytes, limit_allocator
from ...runtimes.memory_budget import get_memory_budget, get_peak_host_bytes
from ...runtimes.thread_pools import set_num_cores
from ...runtimes.timing import pop_timings
from ..video_processor import VideoInProgress, VideoProcessor
from ..worker_config import WorkerConfig
from .background_saver import BackgroundSaver
from .base import Usage
from .channel import ChannelClosed, WorkerChannel

log = logging.getLogger(__name__)

PROGRESS_INTERVAL_SECONDS = 0.2
LINGER_SECONDS = 0.02  # how long a video's last windows wait for the next video to fill their batch
SAVING = Stage("saver", "waiting for writing")


@dataclass(frozen=True)
class ProbeModels:
    """Asks a new worker to probe the models (run them on test inputs), and to cache their metadata on disk.

    Attributes:
        rng_state: The state of PyTorch's generator in a parent that has set a seed. The worker probes with this
            state, so that a model with random weights gives the same results as it would in the parent.
        video_models: The names of the `VideoModel`s to load, for their `loaded_tensors`.
    """

    config: WorkerConfig
    rng_state: bytes | None
    video_models: tuple[str, ...] = ()


@dataclass(frozen=True)
class LoadModels:
    """Asks a worker to load its models. `device=None` is the default device, and `threads=None` uses all cores."""

    config: WorkerConfig
    device: str | None
    threads: int | None
    num_sharing: int = 1  # the number of workers on this device


@dataclass(frozen=True)
class SetShare:
    """Gives a worker its share of the machine, after the run has added workers. A GPU without a limit keeps its own."""

    threads: int
    memory_limit: int
    gpu_bytes: int | None


@dataclass(frozen=True)
class ProbeDone:
    """The reply to `ProbeModels`. `error` is set if the models cannot be built with the run's settings."""

    error: VideoFeaturesError | None = None
    findings: FindingsByKey = field(default_factory=dict)
    loaded_tensors: dict[str, dict[str, str]] = field(default_factory=dict)


@dataclass(frozen=True)
class ModelsLoaded:
    device: DeviceLabel


@dataclass(frozen=True)
class ReadProgress:
    """The progress of the task that is being decoded."""

    seconds: float  # decoded and computed so far
    length: float | None  # the video's duration in seconds, if known


@dataclass(frozen=True)
class ReadWaiting:
    """Decoding is paused until the earlier task `task_index` is computed. None means that decoding has resumed."""

    task_index: int | None


@dataclass(frozen=True)
class VideoRead:
    """The latest task is fully decoded. Its last embeddings may still be pending."""


@dataclass(frozen=True)
class ComputeProgress:
    """The progress of the oldest task, while nothing is being decoded. See `ReadProgress` for the fields."""

    seconds: float
    length: float | None


@dataclass(frozen=True)
class TaskDone:
    """The oldest task in progress has finished."""

    outcomes: list[Outcome]
    seconds: dict[str, float]  # time per activity since the previous task
    is_exiting: bool  # the device has failed, so the worker exits
    lacked_gpu_memory: bool = False
    usage: Usage = field(default_factory=Usage)


@dataclass(frozen=True)
class StartFailed:
    """The worker cannot load its models, and exits."""

    error: VideoFeaturesError
    lacked_gpu_memory: bool = False


@dataclass(frozen=True)
class WorkerFailed:
    """The worker stopped with an error that no video caused."""

    error: BaseException


WorkerMessage = (
    ProbeDone
    | ModelsLoaded
    | ConversionEvent
    | PassAdvanced
    | ReadProgress
    | ReadWaiting
    | VideoRead
    | ComputeProgress
    | TaskDone
    | StartFailed
    | WorkerFailed
)
Receive = Callable[[float | None], Task | None]  # takes a timeout (None: wait forever); returns None when it expires
Send = Callable[[WorkerMessage], object]


class WorkerStopped(Exception):
    """The worker was asked to stop, or its device has failed."""


def run_worker_process(connection: Connection, parent: Connection, is_verbose: bool) -> None:
    """Serve the parent at the other end of `connection`: probe the models if asked, load them, then run tasks.

    Probing runs the models on test inputs, to find metadata such as their output shapes.

    Args:
        parent: A pipe whose other end only the parent holds, so that it closes when the parent exits.
        is_verbose: Whether the parent wants the log messages of the level DEBUG.
    """
    mark_as_own_process()
    # A terminal sends Ctrl-C to all processes. Only the parent handles it, and then stops the workers.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    if hasattr(signal, "SIGHUP"):
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, _interrupt)  # so that partially written files are removed
    _keep_from_children(connection)
    _keep_from_children(parent)
    threading.Thread(target=_exit_with_parent, args=(parent,), daemon=True).start()
    channel = WorkerChannel(connection)
    channel.forward_logs()
    package_log = logging.getLogger(PACKAGE)
    # Hide INFO messages while building the extractors, because the parent has already logged the same messages.
    package_log.setLevel(logging.DEBUG if is_verbose else logging.WARNING)
    with suppress(KeyboardInterrupt, ChannelClosed, WorkerStopped):
        unblock_signals()
        request = channel.receive()
        reusable_findings: FindingsByKey = {}
        if isinstance(request, ProbeModels):
            with _using_rng_state(request.rng_state):
                probed = _probe_models(request.config, request.video_models)
            channel.send(probed)
            # Do not reuse what was probed with the parent's seed. The models are loaded without that seed, which may
            # change their weights.
            if request.rng_state is None:
                reusable_findings = probed.findings
            request = channel.receive()
        set_conversion_listener(partial(_send, channel))
        try:
            device = _claim_device(request.device, request.num_sharing)
            with probe_options(known=reusable_findings):
                processor = request.config.create_processor(request.threads, _get_probe_device(device))
            package_log.setLevel(logging.DEBUG if is_verbose else logging.INFO)
            processor.load(device)
        except Exception as error:
            log_traceback(log, "The models cannot be loaded", error)
            lacked_gpu_memory = any(map(is_out_of_memory, iter_causes(error)))
            channel.send(StartFailed(_to_start_error(error, request.device), lacked_gpu_memory))
            return
        channel.send(ModelsLoaded(get_device_label(device)))
        run_worker_loop(processor, partial(_receive_task, channel, device), partial(_send, channel))


def _receive_task(channel: WorkerChannel, device: Device, timeout: float | None) -> Task | None:
    """Return the next task, after applying any new share. See `Receive`."""
    while True:
        message: Task | SetShare | None = channel.receive(timeout)
        if not isinstance(message, SetShare):
            return message
        log.debug("Continuing with %s", message)
        set_num_cores(message.threads)
        get_memory_budget().limit = message.memory_limit
        if message.gpu_bytes is not None:
            limit_allocator(device, message.gpu_bytes)


def _keep_from_children(connection: Connection) -> None:
    """Keep a process that a model starts from holding a pipe open, which would hide this worker's death."""
    if sys.platform != "win32":  # where the handles are not inherited anyway
        os.set_inheritable(connection.fileno(), False)
    on_fork(in_child=connection.close)


def _claim_device(name: str | None, num_sharing: int) -> Device:
    """Return this worker's device, and limit the worker to its share of a GPU before any model runs there."""
    device = _get_default_device() if name is None else choose_device(name)
    configure_allocator(device, num_sharing)
    return device


# Cached, so that the worker stays on the GPU where it probed the models, even if another now has more free memory.
@cache
def _get_default_device() -> Device:
    return available_devices()[0]  # not `choose_device(None)`: the parent has already warned about an unusable GPU


def _get_probe_device(device: Device) -> str:
    return "cpu" if device.is_provisional else str(device)


def _to_start_error(error: Exception, device_name: str | None) -> VideoFeaturesError:
    warn_about_unsupported_libraries(error)
    if isinstance(error, VideoFeaturesError):
        return error
    where = "" if device_name is None else f" on {device_name}"
    return UnexpectedError(Message("a worker process{} cannot start: {}", where, error_message(error)))


@contextmanager
def _using_rng_state(state: bytes | None) -> Iterator[None]:
    if state is None:
        yield
        return
    import torch

    with torch.random.fork_rng(devices=[]):
        torch.set_rng_state(torch.tensor(list(state), dtype=torch.uint8))
        yield


def _probe_models(config: WorkerConfig, video_models: tuple[str, ...]) -> ProbeDone:
    """Build the extractors on the run's first device, which probes their models and caches their metadata."""
    # Unexpected errors are only logged: the parent builds the extractors too, and then gets the same error.
    with log_and_ignore(Exception, log, "The models cannot be probed"), garbage_collection_paused():
        try:
            device = _claim_device(config.run.device_names[0], num_sharing=1)  # no other worker has started yet
            extractors = config.build(_get_probe_device(device))
            loaded_tensors = {}
            for extractor in extractors:
                if isinstance(extractor, VideoExtractor) and extractor.name in video_models:
                    extractor.call_load_model(device)
                    loaded_tensors[extractor.name] = extractor.loaded_tensors
            return ProbeDone(findings=collect_findings(extractors), loaded_tensors=loaded_tensors)
        except VideoFeaturesError as error:
            warn_about_unsupported_libraries(error)
            return ProbeDone(error)
    return ProbeDone()


def run_worker_loop(processor: VideoProcessor, receive: Receive, send: Send) -> None:
    """Run tasks in order until `receive` or `send` raises. Raises WorkerStopped if the device fails.

    Videos share batches, so a video stays in `in_progress` after it is decoded, until its last batch has run. While
    the backlog is full, no further video is read, so memory does not grow with the number of videos.
    """
    in_progress: deque[VideoInProgress] = deque()
    saver = BackgroundSaver()
    backlog = processor.batches.backlog
    reported_at = 0.0
    reported_cpu_seconds = time.process_time()
    last_computed: ComputeProgress | None = None

    def save(video: VideoInProgress) -> None:
        nonlocal reported_cpu_seconds
        outcomes = video.finish()
        warn_about_unsupported_libraries()
        cpu_seconds = time.process_time() - reported_cpu_seconds
        reported_cpu_seconds += cpu_seconds
        usage = Usage(cpu_seconds, get_peak_gpu_bytes(), get_peak_host_bytes())
        send(TaskDone(outcomes, pop_timings(), video.has_device_failed, video.lacked_gpu_memory, usage))

    def save_ready() -> None:
        saver.count_unfinished()  # raises the error of an earlier video
        while in_progress and in_progress[0].is_ready:
            video = in_progress[0]
            video.collect_results()
            in_progress.popleft()
            # The scheduler limits the number of a worker's videos, so the backlog only watches their memory.
            backlog.add(SAVING, saver.submit(partial(save, video)), capacity=sys.maxsize)
            if video.has_device_failed:
                saver.wait()
                raise WorkerStopped

    def report(seconds: float, length: float | None) -> None:
        nonlocal reported_at
        save_ready()
        if time.monotonic() - reported_at > PROGRESS_INTERVAL_SECONDS:
            reported_at = time.monotonic()
            send(ReadProgress(seconds, length))

    def report_computed() -> None:
        nonlocal last_computed
        save_ready()
        if not in_progress or saver.count_unfinished():
            return
        progress = ComputeProgress(in_progress[0].finished_seconds, in_progress[0].duration_seconds)
        # Send only changes. The parent detects a hanging model by the absence of messages.
        if progress != last_computed:
            last_computed = progress
            send(progress)

    try:
        while True:
            if backlog.is_full():
                backlog.wait_for_room(on_wait=report_computed)
                send(ReadWaiting(None))  # the next video's time limit starts now
            timeout = LINGER_SECONDS if in_progress or saver.count_unfinished() else None
            task = receive(timeout)
            if task is not None:
                in_progress.append(processor.read(task, report, lambda index: send(ReadWaiting(index))))
                send(VideoRead())
                save_ready()
            else:
                # No next video has arrived to fill the partial batches, so run them as they are.
                processor.batches.flush_all()
                report_computed()
    finally:
        for video in in_progress:
            video.cancel()
        saver.close()
        processor.audio_passes.close()


def _exit_with_parent(parent: Connection) -> None:
    """Exit as soon as the parent process ends, even while a decoder hangs."""
    with suppress(EOFError, OSError):
        parent.recv_bytes()
    os._exit(1)


def _interrupt(*_: object) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # a second signal must not interrupt the cleanup
    raise KeyboardInterrupt


def _send(channel: WorkerChannel, message: WorkerMessage) -> None:
    """Send a message to the parent. Raises KeyboardInterrupt if the parent has closed the channel.

    Features that cannot be pickled, such as a plug-in's, become failures, so that the parent does not wait forever.
    """
    try:
        channel.send(message)
    except ChannelClosed:
        # An ordinary exception would be caught and reported as a failure of the current video.
        raise KeyboardInterrupt from None
    except Exception as error:
        if not isinstance(message, TaskDone):
            raise
        reason = Message(
            "its features cannot be pickled ({})",
            format_exception(error),
            hints=[Hint("set {isolate}, without {workers} and {devices}", isolate=False)],
        )
        channel.send(replace(message, outcomes=[_as_failed(outcome, reason) for outcome in message.outcomes]))


def _as_failed(outcome: Outcome, reason: str) -> Outcome:
    reason = Message("{}: {}", escape_unprintable(outcome.location), reason)
    error, name = VideoFeaturesError.__name__, outcome.extractor_name
    return Outcome(outcome.location, outcome.feature, "failed", reason, error=error, extractor_name=name)
