"""Chooses the GPUs and the number of worker processes for `video-features extract`, unless the user has."""

import dataclasses
import logging
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from ...models import registry
from ...runner.request import Request
from ...runtimes.devices import Device, assign_gpu_processes, available_devices, choose_device
from ...runtimes.gpu_lock import try_locking_gpu
from ...settings import RunSettings
from ...settings.vision_language_settings import count_requests, needs_whole_gpu
from ...settings.visual_settings import has_enlarged_input
from ...storage.paths.member_paths import is_archive

log = logging.getLogger(__name__)


@contextmanager
def placed_on_gpus(request: Request) -> Iterator[Request]:
    """Yield the request with its devices filled in. A GPU that it fills stays locked until the block ends."""
    with ExitStack() as locks:
        run = _spread_over_gpus(request, locks)
        may_add_workers = _leaves_workers_open(request.run) and None not in run.device_names
        yield dataclasses.replace(request, run=run, may_add_workers=may_add_workers)


def _spread_over_gpus(request: Request, locks: ExitStack) -> RunSettings:
    """Fill all local GPUs with processes, or the first GPU for `--device cuda`, with at most one process per video."""
    run, videos = request.run, request.videos
    if run.engine != "local" or run.devices is not None or not run.in_processes:
        return run
    if run.on_extraction == "print":  # printed features are unlabeled, and only a single process keeps them in order
        return run
    if run.workers is None and any(map(count_requests, request.features.values())):
        return run  # each process would have `batch_size` requests in flight
    # Start no more processes than there are videos, because CPU cores are divided among all processes. The number of
    # videos is known only if all inputs are files, since a folder may hold many videos.
    max_processes = run.workers or sys.maxsize
    if isinstance(videos, tuple) and videos and all(map(_is_one_video, videos)):
        max_processes = min(max_processes, len(videos))
    if run.workers is not None:
        run = dataclasses.replace(run, workers=max_processes)
    are_small = all(_shares_gpu(request, name) for name in request.features)
    is_one_per_gpu = any(map(needs_whole_gpu, request.features.values()))
    gpus = []
    if run.device is None:
        gpus = assign_gpu_processes(are_small=are_small)
        if is_one_per_gpu:
            gpus = list(dict.fromkeys(gpus))
        gpus = gpus[:max_processes]
    elif run.device in ("cuda", "gpu"):
        gpu = choose_device(run.device)
        gpus = assign_gpu_processes(are_small=are_small, only=gpu)[: 1 if is_one_per_gpu else max_processes]
        _report_idle_gpus(gpu)
        if len(gpus) > 1 and run.workers is None and not locks.enter_context(try_locking_gpu(gpu)):
            log.info("Using one worker, because another command already fills %s", gpu)
            return run
    if len(gpus) > 1:
        return dataclasses.replace(run, device=None, devices=tuple(gpus))
    if not gpus:
        return run
    return dataclasses.replace(run, device=gpus[0])


def _shares_gpu(request: Request, name: str) -> bool:
    """Return whether an extractor's model and its input are small enough for more processes on one GPU."""
    settings = request.features[name]
    facts = registry.family(request.get_feature(name)).get_model_facts(settings)
    return facts.shares_gpu and not has_enlarged_input(settings)


def _leaves_workers_open(run: RunSettings) -> bool:
    """Return whether the user has chosen no number of processes. Several shards may share the machine."""
    return run.workers is None and run.devices is None and run.shard is None and run.device in (None, "cuda", "gpu")


def _is_one_video(path: object) -> bool:
    return os.path.isfile(str(path)) and not is_archive(str(path))  # noqa: PTH113


def _report_idle_gpus(used: Device) -> None:
    idle = [str(device) for device in available_devices() if device.type == "cuda" and device != used]
    if idle:
        log.info("Using %s, and leaving %s idle; without --device, a run uses all GPUs", used, ", ".join(idle))
