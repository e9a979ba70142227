"""Configures PyTorch's CUDA allocator.

The settings are process-wide, so they are applied only in this package's own processes, never in a user's program.
"""

import logging
import os
import sys
from collections.abc import Callable
from pathlib import Path

from .._utils.log_once import log_once
from .._utils.logs import log_and_ignore
from .._utils.process import is_own_process
from .devices import BYTES_PER_PROCESS, MIN_FREE_BYTES, Device, get_free_bytes, get_total_bytes, is_out_of_memory
from .forward_lock import retry_on_oom
from .memory_budget import format_gigabytes

log = logging.getLogger(__name__)


OPTION_VARIABLES = ("PYTORCH_ALLOC_CONF", "PYTORCH_CUDA_ALLOC_CONF", "PYTORCH_HIP_ALLOC_CONF")
# Keep the allocator from splitting large blocks. Otherwise, a small, long-lived tensor can occupy part of a block of
# several gigabytes, which can then be neither reused as a whole nor freed. `expandable_segments` would also help, but
# Windows lacks it, and it fails with some drivers: https://github.com/pytorch/pytorch/issues/192330
DEFAULT_OPTIONS = "max_split_size_mb:512"
USABLE_GPU_FRACTION = 0.9  # the rest is for what PyTorch does not count, such as kernels and decoded frames
WSL_GPU_FILE = Path("/dev/dxg")

_configured: set[Device] = set()
_limited_against_spilling: set[Device] = set()


def configure_allocator(device: Device, processes: int = 1) -> None:
    """Prevent fragmentation, and limit the memory where needed. Later calls only add a limit for sharing.

    PyTorch frees its cached memory, and `ModelRunner` halves a batch, only when an allocation fails. Without a limit,
    allocations fail too late in two cases. If several `processes` share the GPU, one process would starve the others.
    On Windows and WSL, the driver first spills into system RAM, which is many times slower.
    """
    # A program that only imports this package keeps its own allocator settings.
    if device.type != "cuda" or not is_own_process():
        return
    if device in _configured and processes == 1:
        return
    _configured.add(device)
    total_bytes = get_total_bytes(device)
    if not total_bytes:
        return  # an unusable GPU is reported when a model is loaded
    if not _get_user_options():
        with log_and_ignore((AttributeError, RuntimeError), log, "Keeping PyTorch's default allocator options"):
            _set_options(DEFAULT_OPTIONS)
    if processes > 1:
        # Guarantee a minimum: a restarted worker sees little free memory, because the other workers are running.
        min_bytes = min(BYTES_PER_PROCESS, total_bytes / processes)
    elif _driver_spills():
        min_bytes = min(MIN_FREE_BYTES, total_bytes)
    else:
        return
    limit = USABLE_GPU_FRACTION * max(get_free_bytes(device) / processes, min_bytes)
    limit_allocator(device, limit, may_lift=processes == 1)


def limit_allocator(device: Device, limit: float, *, may_lift: bool = False) -> None:
    """Limit the bytes that PyTorch reserves, unless the user has set a limit.

    With `may_lift`, `retry_with_spilling` removes the limit if it is too low.
    """
    if "per_process_memory_fraction" in _get_user_options():
        return
    import torch

    log.debug("Limiting this process to %s on %s", format_gigabytes(limit), device)
    torch.cuda.set_per_process_memory_fraction(limit / get_total_bytes(device), device.index)
    if may_lift:
        _limited_against_spilling.add(device)
    else:
        _limited_against_spilling.discard(device)


def get_peak_gpu_bytes() -> int:
    """Return the most memory that PyTorch has reserved for this process on any one GPU."""
    cuda = getattr(sys.modules.get("torch"), "cuda", None)
    if cuda is None or not cuda.is_initialized():
        return 0
    return max(int(cuda.max_memory_reserved(index)) for index in range(cuda.device_count()))


def _get_user_options() -> str:
    return "".join(os.environ.get(name, "") for name in OPTION_VARIABLES)


def _driver_spills() -> bool:
    return sys.platform == "win32" or WSL_GPU_FILE.exists()


def _set_options(options: str) -> None:
    """Set allocator options directly. An environment variable may come too late, and would affect child processes."""
    import torch

    torch._C._accelerator_setAllocatorSettings(options)


def retry_with_spilling[T](function: Callable[[], T]) -> T:
    """Call a function that needs GPU memory and cannot use a smaller batch.

    If it exceeds the limit that `configure_allocator` sets on Windows and WSL, remove the limit and retry. The driver
    may then use system RAM as GPU memory.
    """
    limited = _limited_against_spilling.copy()  # another thread may lift the limit meanwhile
    try:
        return retry_on_oom(function)
    except RuntimeError as error:
        if not limited or not is_out_of_memory(error):
            raise
    import torch

    for device in limited:
        log_once(f"the model needs more memory than {device} has free, so it may use system RAM, which is much slower")
        torch.cuda.set_per_process_memory_fraction(1.0, device.index)
        _limited_against_spilling.discard(device)
    return function()
