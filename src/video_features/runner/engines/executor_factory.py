"""Checks the requirements of a run's engine, and creates its executor."""

from contextlib import AbstractContextManager

from ...errors import SettingsError
from ...extraction.probing.probe import probe_options
from ...messages import Message
from ...runtimes.devices import Device, choose_device
from ...settings import RunSettings
from ...storage.paths.locations import Location
from ..video_processor import VideoProcessor
from ..worker_config import WorkerConfig
from .base import Executor, Observer
from .local_executor import create_local_executor
from .process_executor import probing_in_worker


def get_local_devices(run: RunSettings) -> list[Device]:
    """Return the local devices of a run. The list is empty with Ray, whose workers choose their own devices.

    Raises:
        SettingsError: A device is not available, or Ray is not installed.
    """
    if run.engine == "ray":
        from .ray.cluster import import_ray

        import_ray()
        return []
    return [choose_device(name) for name in run.device_names]


def check_engine_output_path(run: RunSettings, root: Location | None) -> None:
    if root is None and run.engine == "ray":
        raise SettingsError(
            Message(
                "{engine} needs an {output_path} that its workers can write to, and any format but print: features "
                "are not sent back over the network",
                engine="ray",
            )
        )


def probing_for_engine(config: WorkerConfig) -> AbstractContextManager[None]:
    """Return a context for building extractors, in which this process avoids the GPUs if workers will use them."""
    if config.run.engine == "ray":
        return probe_options(avoids_gpu=True)
    return probing_in_worker(config)


def choose_executor(config: WorkerConfig, processor: VideoProcessor, observer: Observer) -> Executor:
    """Create the executor for the run's `engine`. `processor` was built from `config` in this process."""
    if config.run.engine == "ray":
        from .ray.ray_executor import RayExecutor

        return RayExecutor(config, observer, on_worker_lost=processor.context.remove_temporary_files)
    return create_local_executor(config, processor, observer)
