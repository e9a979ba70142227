"""Chooses the executor of one machine, for a local run and inside each Ray worker."""

from ...runtimes.devices import choose_device
from ..video_processor import VideoProcessor
from ..worker_config import WorkerConfig
from .base import Executor, Observer
from .process_executor import ProcessExecutor
from .thread_executor import ThreadExecutor


def create_local_executor(
    config: WorkerConfig, processor: VideoProcessor, observer: Observer, *, threads: int | None = None
) -> Executor:
    """Create an executor that runs tasks on this machine, in worker processes or in a thread.

    `threads` limits the number of CPU threads if there is a single worker process.
    """
    if config.run.in_processes:
        return ProcessExecutor(config, observer, processor.context.remove_temporary_files, threads=threads)
    return ThreadExecutor(processor, choose_device(config.run.device), observer, config.max_in_progress)
