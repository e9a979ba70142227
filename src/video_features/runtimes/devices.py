"""Device discovery and selection, and the number of worker processes per GPU."""

import importlib.util
import logging
import os
import re
import sys
import warnings
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any, Literal, NamedTuple

from .._utils.log_once import log_once
from .._utils.logs import log_and_ignore
from .._utils.process import available_cpus, leak_after_fork, on_fork
from .._utils.signals import signals_blocked
from ..errors import SettingsError, iter_causes, one_line_message, pluralize
from ..messages import Hint, Message, either, to_message
from .memory_budget import format_gigabytes, machine_memory
from .nvidia import EXCLUSIVE_PROCESS, explain_unusable, query_free_bytes, query_gpus
from .thread_pools import CORES_PER_GPU_PROCESS, get_num_cores

log = logging.getLogger(__name__)

DEFAULT_FRAMES_PER_BATCH = {"cuda": 128, "mps": 16}  # in fp32, a CPU gains nothing from batching
BF16_FRAMES_PER_BATCH = 8  # for bf16 on a CPU, where smaller batches are limited by reading the weights from memory
LARGEST_DEFAULT_BATCH = max(DEFAULT_FRAMES_PER_BATCH.values())
MAX_PROCESSES_PER_GPU = 4
BYTES_PER_PROCESS = 16 * 10**9  # GPU memory for the models and a large batch
BYTES_PER_SMALL_PROCESS = 5 * 10**9  # if all models are small
HOST_BYTES_PER_PROCESS = 4 * 10**9  # RAM for PyTorch, the CUDA libraries, a checkpoint and decoded frames
# A GPU with less free memory counts as full, because a CUDA context and its kernels alone take up to 1 GB.
MIN_FREE_BYTES = 2 * 10**9
# Device files of the GPUs that PyTorch supports: NVIDIA, NVIDIA Jetson, AMD, and any GPU under WSL.
LINUX_GPU_FILES = ("nvidia[0-9]*", "nvhost*", "nvgpu*", "kfd", "dxg")
PCI_VENDOR_NVIDIA, PCI_CLASS_DISPLAY = "0x10de", "0x03"
WINDOWS_DRIVERS = ("nvcuda.dll", "amdhip64*.dll")
# Substrings of the out-of-memory errors of PyTorch, cuBLAS, cuDNN 9 and MPS.
OUT_OF_MEMORY_MESSAGES = ("out of memory", "_STATUS_ALLOC_FAILED", "_ALLOCATION_FAILED", "Invalid buffer size")
# Before 2.14, PyTorch asks NVML which processes have filled the GPU. That fails on MIG slices and on Jetson, and this
# assertion replaces the out-of-memory error.
NVML_ASSERTION = re.compile(r"NVML_SUCCESS == .*INTERNAL ASSERT FAILED.*CUDACachingAllocator")
# Substrings of the errors about host memory, from PyTorch, OpenVINO and C++.
HOST_MEMORY_MESSAGES = ("DefaultCPUAllocator", "Failed to allocate", "bad_alloc", "bad allocation")
DEVICE_NAME = re.compile(r"cpu|mps|cuda:[0-9]+")
AMD_VARIABLES = {"HIP_VISIBLE_DEVICES", "ROCR_VISIBLE_DEVICES"}


@dataclass(frozen=True)
class Device:
    """A device, usable without importing PyTorch. `str()` gives PyTorch's name, such as `cuda:0`."""

    type: Literal["cpu", "cuda", "mps"]
    index: int | None = None  # only for cuda
    # True for an automatically chosen device that may not work. If a model fails on it, the model runs on the CPU.
    is_provisional: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        return self.type if self.index is None else f"{self.type}:{self.index}"


CPU = Device("cpu")


def choose_device(requested: str | None) -> Device:
    """Return the requested device, by default the first available. Warns if all GPUs are unusable or full.

    Raises:
        SettingsError: The requested device does not exist or cannot be used.
    """
    if requested == "cpu":
        log.debug("Using cpu, as requested")
        return CPU
    if requested is not None and "," in requested:
        raise SettingsError(
            Message("{device} takes one device"),
            hints=[Hint("for several, use {devices}", devices=_spell_indices(requested))],
        )
    if requested is None:
        return _choose_default_device()
    available = {str(device): device for device in available_devices()}
    name = "cuda:0" if requested in ("cuda", "gpu") else requested
    if not DEVICE_NAME.fullmatch(name):
        raise _explain_device_name(name)
    if name in available:
        log.debug("Using %s, as requested", name)
        return replace(available[name], is_provisional=False)
    reason = unusable_gpus().get(name)
    if reason:
        raise SettingsError(f"device {requested!r} cannot be used (available: {', '.join(available)}): {reason}")
    raise SettingsError(f"device {name!r} is not available on this machine; available: {', '.join(available)}")


def choose_available_device(requested: str | None) -> Device:
    """Return the device. If it is unavailable, warn and return the machine's only GPU, or else the CPU."""
    try:
        return choose_device(requested)
    except SettingsError as error:
        gpus = [gpu for gpu in available_devices() if gpu.type == "cuda"]
        # A Slurm job sees its GPU as cuda:0, whichever it is.
        if len(gpus) == 1 and str(requested).startswith("cuda:"):
            log.warning("%s; using the only GPU, %s, instead", error, gpus[0])
            return gpus[0]
        log.warning("%s; using the CPU instead", error)
        return CPU


def _choose_default_device() -> Device:
    devices = available_devices()
    default = devices[0]
    if default == CPU:
        reasons = list(unusable_gpus().values())
        if reasons:
            log_once(f"using the CPU: {reasons[0]}")
    elif default.type == "cuda":
        _warn_if_full(default)
    log.debug("Using %s, the first of the usable devices: %s", default, ", ".join(map(str, devices)))
    return default


def _spell_indices(names: str) -> list[str]:
    """Split a comma-separated list of devices, and expand bare indices: "0,1" → ["cuda:0", "cuda:1"]."""
    return [f"cuda:{name}" if name.isdigit() else name for name in map(str.strip, names.split(","))]


def _explain_device_name(name: str) -> SettingsError:
    """Return the error for an invalid device name, such as `0` or `GPU:1`."""
    gpu = re.fullmatch(r"(?:cuda|gpu)?[:_ ]?([0-9]*)", name, re.IGNORECASE)
    if gpu is not None:
        hint = f"write cuda:{int(gpu[1] or 0)}"
    else:
        hint = "write cpu, mps, or cuda:N for the NVIDIA or AMD GPU with the index N"
    return SettingsError(f"{name!r} is not the name of a device", hints=[hint])


def _warn_if_full(gpu: Device) -> None:
    """Warn if a GPU has almost no free memory.

    The GPU is used anyway, because a small model may still fit, and a large model could take days on the CPU.
    """
    import torch

    if get_free_bytes(gpu) + torch.cuda.memory_reserved(gpu.index) < MIN_FREE_BYTES:
        cause = f"{gpu} has less than {format_gigabytes(MIN_FREE_BYTES)} free, so it may run out of memory"
        log_once(to_message(cause, hints=[either("stop other programs on it", Hint("use {device}", device="cpu"))]))


class DeviceLabel(NamedTuple):
    """A device's name for display, such as `CPU (8 cores)` or `NVIDIA H200 (cuda:0)`."""

    name: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.name} ({self.detail})" if self.detail else self.name


def get_device_label(device: Device) -> DeviceLabel:
    """Initializes CUDA for a CUDA device, which takes a second."""
    if device.type == "cpu":
        return DeviceLabel("CPU", pluralize(get_num_cores(), "core"))
    if device.type == "mps":
        return DeviceLabel("Apple GPU", "mps")
    import torch

    with suppress(RuntimeError, AssertionError):  # an unusable GPU is reported when a model is loaded
        return DeviceLabel(torch.cuda.get_device_name(device.index), str(device))
    return DeviceLabel(str(device))


def describe_device(device: Device) -> str:
    return str(get_device_label(device))


def available_devices() -> list[Device]:
    """Return the usable devices, the default first: CUDA devices by their free memory, `mps`, `cpu`."""
    if not may_have_gpu():  # avoids importing PyTorch, which takes over a second
        log.debug("No GPU driver was found, or CUDA_VISIBLE_DEVICES hides all GPUs")
        return [CPU]
    unusable = unusable_gpus()
    import torch

    gpus = [Device("cuda", index) for index in range(torch.cuda.device_count())]
    gpus = [gpu for gpu in gpus if str(gpu) not in unusable]
    if len(gpus) > 1:
        # Cap the sort key, so that GPUs with enough free memory stay in index order and the default is stable.
        gpus.sort(key=lambda gpu: min(get_free_bytes(gpu), BYTES_PER_PROCESS), reverse=True)
        gpus.sort(key=_is_integrated)  # a stable sort, which only moves integrated GPUs to the end
    # MPS is provisional because it also appears in virtual machines, where it cannot allocate memory.
    if torch.backends.mps.is_available():
        gpus.append(Device("mps", is_provisional=True))
    return [*gpus, CPU]


def _is_integrated(gpu: Device) -> bool:
    """Whether this is the GPU in an AMD processor. It is slow, but may report system RAM as its own memory."""
    import torch

    return bool(torch.version.hip and torch.cuda.get_device_properties(gpu.index).is_integrated)


def unusable_gpus() -> dict[str, str]:
    """Map each GPU that PyTorch cannot use ("cuda:0") to the reason and a fix. Creates no CUDA context."""
    if not may_have_gpu():
        return {}
    with signals_blocked():  # an interrupt while PyTorch is being imported aborts the process
        import torch
    if torch.version.hip:  # `cuda:0` is then an AMD GPU
        return _find_unusable_amd_gpus()
    reasons = {}
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # PyTorch warns about an old driver
        # The count comes from NVML, which also lists GPUs that CUDA cannot use.
        if not torch.cuda.is_available():
            failure = (
                "CUDA does not start. Check the driver with nvidia-smi; after a driver update, restart the machine"
            )
            reasons = {f"cuda:{index}": failure for index in range(torch.cuda.device_count())}
    for index, gpu in enumerate(query_gpus()):
        reason = explain_unusable(gpu, torch.version.cuda, torch.cuda.get_arch_list())
        if reason:
            reasons[f"cuda:{index}"] = reason
    return reasons


def _find_unusable_amd_gpus() -> dict[str, str]:
    """Map each unusable AMD GPU to the reason: ROCm fails to start, or PyTorch has no kernels for the GPU."""
    import torch

    targets = [name.partition(":")[0] for name in torch.cuda.get_arch_list()]  # as in gfx90a:xnack-
    # Generic targets, such as gfx11-generic, support many GPUs. With those targets, the check by name is skipped.
    has_only_specific_targets = bool(targets) and all(re.fullmatch("gfx[0-9a-f]+", target) for target in targets)
    reasons = {}
    for index in range(torch.cuda.device_count()):
        try:
            gpu = torch.cuda.get_device_properties(index)
        except (RuntimeError, AssertionError) as error:
            reasons[f"cuda:{index}"] = f"ROCm does not start ({one_line_message(error)}). Check it with rocminfo"
            continue
        architecture = gpu.gcnArchName.partition(":")[0]
        if has_only_specific_targets and architecture not in targets:
            reasons[f"cuda:{index}"] = (
                f"the installed PyTorch has no kernels for {gpu.name} ({architecture}). Install a build that has them, "
                "or set HSA_OVERRIDE_GFX_VERSION to a compatible architecture"
            )
    return reasons


def may_have_gpu(root: Path | None = None) -> bool:
    """Return False if the machine clearly has no supported, visible GPU. System files are under `root`."""
    if sys.platform not in ("linux", "win32"):
        return True  # on macOS, only PyTorch can find out
    # PyTorch for AMD reads CUDA_VISIBLE_DEVICES only if AMD's variables are unset.
    if os.environ.get("CUDA_VISIBLE_DEVICES") in ("", "-1") and not AMD_VARIABLES & os.environ.keys():
        return False
    if sys.platform == "win32":
        root = root or Path(os.environ.get("SYSTEMROOT", "C:/Windows"))
        return _has_file(root / "System32", WINDOWS_DRIVERS)
    root = root or Path("/")
    return _has_nvidia(root) or _has_file(root / "dev", LINUX_GPU_FILES)


def _has_file(folder: Path, patterns: tuple[str, ...]) -> bool:
    return any(list(folder.glob(pattern)) for pattern in patterns)


@cache  # every extraction asks several times, and the scan reads two files per PCI device
def _has_nvidia(root: Path) -> bool:
    """Whether Linux has an NVIDIA driver or card. Device files may not appear until the GPU is first used."""
    if (root / "proc/driver/nvidia").exists() or (root / "sys/module/nvidia").exists():
        return True
    for device in (root / "sys/bus/pci/devices").glob("*"):
        with log_and_ignore(OSError, log, "Skipping the PCI device %s", device):
            vendor, pci_class = ((device / name).read_text(encoding="ascii") for name in ("vendor", "class"))
            if vendor.startswith(PCI_VENDOR_NVIDIA) and pci_class.startswith(PCI_CLASS_DISPLAY):
                return True
    return False


def has_openvino() -> bool:
    return importlib.util.find_spec("openvino") is not None


_openvino_pid: int | None = None  # the process that started OpenVINO's threads


def mark_openvino_used(runtime: object) -> None:
    """Remember that this process has started OpenVINO's threads, which a forked process will lack."""
    global _openvino_pid
    _openvino_pid = os.getpid()
    leak_after_fork(runtime)


def is_openvino_inherited() -> bool:
    """Whether the parent used OpenVINO before the fork. OpenVINO would then wait forever for the parent's threads."""
    return _openvino_pid not in (None, os.getpid())


_is_compiler_inherited = False


def is_compiler_inherited() -> bool:
    """Whether the parent used torch.compile before the fork. Compiling would then hang in this process."""
    return _is_compiler_inherited


def _note_inherited_compiler() -> None:
    global _is_compiler_inherited
    _is_compiler_inherited = "torch._inductor.compile_fx" in sys.modules


on_fork(in_child=_note_inherited_compiler)


def is_device_failure(error: BaseException | None) -> bool:
    """Whether an error or one of its causes is a GPU failure, after which the process cannot use the GPU again."""
    accelerator_error: Any = getattr(sys.modules.get("torch"), "AcceleratorError", ())
    return any(
        isinstance(cause, accelerator_error) or (isinstance(cause, RuntimeError) and "CUDA error" in str(cause))
        for cause in iter_causes(error)
    )


def is_allocation_failure(error: BaseException) -> bool:
    """Whether a GPU or the host ran out of memory."""
    is_on_host = isinstance(error, RuntimeError) and any(message in str(error) for message in HOST_MEMORY_MESSAGES)
    return is_on_host or isinstance(error, MemoryError) or is_out_of_memory(error)


def is_out_of_memory(error: BaseException) -> bool:
    """Whether a GPU ran out of memory, which is recoverable."""
    if not isinstance(error, RuntimeError):
        return False
    text = str(error)
    return any(message in text for message in OUT_OF_MEMORY_MESSAGES) or NVML_ASSERTION.search(text) is not None


def assign_gpu_processes(*, are_small: bool, only: Device | None = None) -> list[str]:
    """Return the GPU of each worker process, for a run on all GPUs or `only` on one.

    `are_small` means that all models of the run are small, so that each process needs less GPU memory.

    A GPU gets several processes if there are enough cores and free memory, and it is not in exclusive compute mode.
    The host's RAM limits their total number. If all GPUs are full, the list is empty.
    """
    free_bytes = _get_free_bytes_by_gpu() if only is None else {str(only): get_free_bytes(only)}
    gpus = _drop_full_gpus(free_bytes)
    if not gpus:
        return []  # an unusable GPU is reported when a model is loaded
    bytes_per_process = BYTES_PER_SMALL_PROCESS if are_small else BYTES_PER_PROCESS
    cores = available_cpus()
    max_per_gpu = min(MAX_PROCESSES_PER_GPU, cores // (CORES_PER_GPU_PROCESS * len(gpus)))
    ram = machine_memory()
    max_processes = max(1, ram // HOST_BYTES_PER_PROCESS)
    assigned = _assign_round_robin(gpus, bytes_per_process, max_per_gpu)[:max_processes]

    if max_processes < len(gpus):
        log.info(
            "Using %d of %d GPUs, because there is only %s of RAM", max_processes, len(gpus), format_gigabytes(ram)
        )
    budget = format_gigabytes(bytes_per_process)
    log.debug("Budgeting %s and %d of %d cores per GPU process", budget, CORES_PER_GPU_PROCESS, cores)
    for name, size in free_bytes.items():
        if name in gpus:
            log.debug("Processes on %s, which has %s free: %d", name, format_gigabytes(size), assigned.count(name))
        else:
            log.info("Skipping %s, which has only %s free", name, format_gigabytes(size))
    return assigned


def _get_free_bytes_by_gpu() -> dict[str, int]:
    """Return the free memory of each usable GPU. Integrated GPUs count only if there is no discrete GPU."""
    usable = [device for device in available_devices() if device.type == "cuda"]
    discrete = [device for device in usable if not _is_integrated(device)]
    return {str(device): get_free_bytes(device) for device in discrete or usable}


def _drop_full_gpus(free_bytes: dict[str, int]) -> dict[str, int]:
    """Return the entries of `{GPU: free bytes}` that have enough memory for a worker process."""
    # If another GPU has room, a GPU with little free memory probably drives the display or runs another job.
    has_room = any(size >= BYTES_PER_SMALL_PROCESS for size in free_bytes.values())
    required = BYTES_PER_SMALL_PROCESS if has_room else MIN_FREE_BYTES
    return {name: size for name, size in free_bytes.items() if size >= required}


def _assign_round_robin(free_bytes: dict[str, int], bytes_per_process: int, max_per_gpu: int) -> list[str]:
    """Give every GPU one process, then a second process wherever it fits, and so on. Return each process's GPU."""
    exclusive = list_exclusive_gpus()
    assigned = list(free_bytes)
    for count in range(2, max_per_gpu + 1):
        for name, size in free_bytes.items():
            if name not in exclusive and count * bytes_per_process <= size:
                assigned.append(name)
    return assigned


def list_exclusive_gpus() -> list[str]:
    """Return the GPUs that only one process can use."""
    return [f"cuda:{index}" for index, gpu in enumerate(query_gpus()) if gpu.compute_mode == EXCLUSIVE_PROCESS]


def get_free_bytes(gpu: Device) -> int:
    """Return a GPU's free memory, or its total memory if the free memory is unknown. Creates no CUDA context."""
    import torch

    nvidia_gpus = [] if torch.version.hip else query_gpus()
    index = gpu.index or 0
    free = query_free_bytes(nvidia_gpus[index]) if index < len(nvidia_gpus) else None
    return get_total_bytes(gpu) if free is None else free


def get_total_bytes(gpu: Device) -> int:
    """Return a GPU's memory, or 0 if it does not respond. Creates no CUDA context, unlike `mem_get_info`."""
    import torch

    try:
        return int(torch.cuda.get_device_properties(gpu.index).total_memory)
    except (RuntimeError, AssertionError) as error:
        log.debug("%s does not respond: %s", gpu, error)
        return 0
