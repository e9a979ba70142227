"""Describes the installation and the machine."""

import logging
import platform
from collections.abc import Callable, Iterator

from ... import __version__
from ..._utils.logs import log_traceback
from ...errors import format_exception
from ...runtimes.base import import_torch
from ...runtimes.cache_limit import disk_usage
from ...runtimes.devices import available_devices, describe_device, unusable_gpus
from ...runtimes.memory_budget import format_gigabytes, machine_memory
from ...storage.caches.disk_cache import cache_folder, torch_hub_folder
from ...weights.hub_cache import hub_cache_root
from .extras import describe_core, describe_extras

log = logging.getLogger(__name__)

CODECS = ("h264", "hevc", "av1", "vp9", "vp8", "mpeg4", "mpeg2video", "prores", "aac", "mp3", "opus", "flac")


def describe_environment() -> Iterator[tuple[str, str]]:
    """Yield (topic, text) for each line of the report. A section that fails reports its error."""
    sections: dict[str, Callable[[], list[str]]] = {
        "version": lambda: [f"video_features {__version__}"],
        "python": lambda: [f"{platform.python_version()} ({platform.python_implementation()})"],
        "system": lambda: [f"{platform.platform()}, {format_gigabytes(machine_memory())} of memory"],
        "packages": describe_core,
        "pytorch": _describe_pytorch,
        "devices": _describe_devices,
        "decoders": _describe_decoders,
        "extras": describe_extras,
        "caches": _describe_caches,
    }
    for topic, describe in sections.items():
        try:
            lines = describe()
        except Exception as error:  # such as a library that cannot be imported
            log_traceback(log, f"Listing the {topic} failed", error)
            lines = [f"error: {format_exception(error)}"]
        for number, line in enumerate(lines):
            label = topic if number == 0 else ""
            yield label, line


def _describe_pytorch() -> list[str]:
    import_torch()
    import torch

    if torch.version.hip:
        return [f"{torch.__version__}, built for ROCm {torch.version.hip}"]
    if torch.version.cuda:
        return [f"{torch.__version__}, built for CUDA {torch.version.cuda}"]
    return [f"{torch.__version__}, built without CUDA"]


def _describe_devices() -> list[str]:
    default, *others = map(describe_device, available_devices())
    unusable = [f"{name} is not usable: {reason}" for name, reason in unusable_gpus().items()]
    return [f"{default}, the default", *others, *unusable]


def _describe_decoders() -> list[str]:
    import av

    available = [codec for codec in CODECS if codec in av.codecs_available]
    missing = [codec for codec in CODECS if codec not in available]
    line = f"FFmpeg {av.ffmpeg_version_info} in PyAV: {', '.join(available)}"
    return [line, f"missing: {', '.join(missing)}"] if missing else [line]


def _describe_caches() -> list[str]:
    return [
        f"weights by URL: {torch_hub_folder() / 'checkpoints'}",
        f"Hugging Face weights: {hub_cache_root()}",
        f"converted models: {cache_folder()} ({format_gigabytes(disk_usage(cache_folder()))})",
    ]
