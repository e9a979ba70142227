"""Queries NVIDIA's driver for its GPUs, and matches them with builds of PyTorch.

PyTorch does not report a GPU's compute mode, and reports no GPU at all if the driver is too old. This module therefore
calls the CUDA driver API, which numbers the GPUs as PyTorch does. The calls create no CUDA context, so a GPU in
exclusive mode stays free for a worker process.
CUDA reports free memory only within a context, so free memory comes from NVML, the library behind nvidia-smi.
"""

import ctypes
import logging
import re
import sys
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from uuid import UUID

log = logging.getLogger(__name__)

COMPUTE_MODE, CAPABILITY_MAJOR, CAPABILITY_MINOR = 20, 75, 76  # CUdevice_attribute in cuda.h
PROHIBITED, EXCLUSIVE_PROCESS = 2, 3  # CUcomputemode
VOLTA, AMPERE = 70, 80  # compute capabilities
# The GPUs of Jetson boards, as in `DEVICE_REQUIREMENT` of `torch.cuda`. Before CUDA 13.2, they need their own kernels.
JETSON_CAPABILITIES = (53, 62, 72, 87, 101, 110)
JETSON_UNIFIED_CUDA = (13, 2)
JETSON_BUILDS = "https://docs.nvidia.com/deeplearning/frameworks/install-pytorch-jetson-platform/"
# The chips TU116 and TU117 have the compute capability of a T4, but no tensor cores.
WITHOUT_TENSOR_CORES = re.compile(r"\b(GTX 16\d\d|MX\d{3}|T\d{3,4})\b")
# PyTorch builds as (uv's `--torch-backend`, the driver's minimum CUDA version, compute capabilities), newest first.
TORCH_BUILDS = (
    ("cu132", (13, 0), range(75, 130)),
    ("cu126", (12, 0), range(50, 100)),  # until PyTorch 2.14
    ("cu128", (12, 8), range(100, 130)),  # until 2.11
)


@dataclass(frozen=True)
class NvidiaGpu:
    """A GPU as its driver reports it.

    Attributes:
        capability: Compute capability, 86 for 8.6.
        driver_cuda: The newest CUDA version that the driver supports, such as (12, 4).
        uuid: The GPU's ID in NVML, which has its own order and ignores CUDA_VISIBLE_DEVICES. None before CUDA 11.4.
    """

    name: str
    capability: int
    compute_mode: int
    driver_cuda: tuple[int, int]
    uuid: UUID | None = None

    @property
    def tensor_core_formats(self) -> tuple[str, ...]:
        if self.capability >= AMPERE:
            return ("fp16", "bf16", "tf32")
        if self.capability >= VOLTA and not WITHOUT_TENSOR_CORES.search(self.name):
            return ("fp16",)
        return ()


class _NvmlMemory(ctypes.Structure):
    """nvmlMemory_t in nvml.h, in bytes."""

    _fields_ = (("total", ctypes.c_ulonglong), ("free", ctypes.c_ulonglong), ("used", ctypes.c_ulonglong))


class _NvmlUtilization(ctypes.Structure):
    """nvmlUtilization_t in nvml.h, in percent."""

    _fields_ = (("gpu", ctypes.c_uint), ("memory", ctypes.c_uint))


def query_gpus() -> list[NvidiaGpu]:
    """Return the visible GPUs in CUDA's order; none if the driver is missing or does not start."""
    try:
        driver = ctypes.CDLL("nvcuda.dll" if sys.platform == "win32" else "libcuda.so.1")
    except OSError:
        return []

    def query(function: str, *arguments: int) -> int:
        """Call a driver function that returns an int through its first argument."""
        value = ctypes.c_int()
        getattr(driver, function)(ctypes.byref(value), *arguments)
        return value.value

    if driver.cuInit(0) != 0:
        return []
    version = query("cuDriverGetVersion")  # 12040 for 12.4
    driver_cuda = (version // 1000, version % 1000 // 10)
    gpus = []
    for index in range(query("cuDeviceGetCount")):
        device = query("cuDeviceGet", index)
        name = ctypes.create_string_buffer(256)
        driver.cuDeviceGetName(name, len(name), device)
        major, minor, mode = (
            query("cuDeviceGetAttribute", attribute, device)
            for attribute in (CAPABILITY_MAJOR, CAPABILITY_MINOR, COMPUTE_MODE)
        )
        gpus.append(NvidiaGpu(name.value.decode(), 10 * major + minor, mode, driver_cuda, _query_uuid(driver, device)))
    return gpus


def _query_uuid(driver: ctypes.CDLL, device: int) -> UUID | None:
    # The older `cuDeviceGetUuid` is no substitute: for a MIG partition, it returns the UUID of the whole card.
    if not hasattr(driver, "cuDeviceGetUuid_v2"):
        return None
    uuid = ctypes.create_string_buffer(16)
    driver.cuDeviceGetUuid_v2(uuid, device)
    return UUID(bytes=uuid.raw)


def query_free_bytes(gpu: NvidiaGpu) -> int | None:
    """Return the memory that no process uses, or None if it is unknown, as on Jetson."""
    memory = _NvmlMemory()
    with _open_nvml(gpu) as query:
        return int(memory.free) if query("nvmlDeviceGetMemoryInfo", memory) else None


def sample_utilization(gpu: NvidiaGpu) -> Generator[float]:
    """On each `next`, yield the share of the last second or less in which a kernel of any process ran.

    Yields nothing if the driver gives no figure, as for a MIG slice.
    """
    rates = _NvmlUtilization()
    with _open_nvml(gpu) as query:
        while query("nvmlDeviceGetUtilizationRates", rates):
            yield rates.gpu / 100


@contextmanager
def _open_nvml(gpu: NvidiaGpu) -> Iterator[Callable[[str, ctypes.Structure], bool]]:
    """Yield a function that calls an NVML query about a GPU, and returns whether it has filled in the result."""
    handle = ctypes.c_void_p()

    def call(function: str, *arguments: object) -> bool:
        status = getattr(nvml, function)(*arguments)
        if status != 0:
            log.debug("%s has returned the error %d for %s", function, status, gpu.name)
        return bool(status == 0)

    nvml = None if gpu.uuid is None else _load_nvml()
    if nvml is None or not call("nvmlInit_v2"):
        yield lambda function, result: False
        return
    try:
        # CUDA does not report whether a UUID is that of a card or of a MIG slice.
        names = (f"{prefix}-{gpu.uuid}".encode() for prefix in ("GPU", "MIG"))
        is_found = any(call("nvmlDeviceGetHandleByUUID", name, ctypes.byref(handle)) for name in names)
        yield lambda function, result: is_found and call(function, handle, ctypes.byref(result))
    finally:
        nvml.nvmlShutdown()  # reference-counted, so other users of NVML in this process are not affected


def _load_nvml() -> ctypes.CDLL | None:
    try:
        return ctypes.CDLL("nvml.dll" if sys.platform == "win32" else "libnvidia-ml.so.1")
    except OSError as error:
        log.debug("NVML cannot be loaded: %s", error)
        return None


def explain_unusable(gpu: NvidiaGpu, cuda: str | None, architectures: Sequence[str]) -> str | None:
    """Return why a build of PyTorch cannot use a GPU and what to do about it, or None if it can.

    Args:
        cuda: `torch.version.cuda`.
        architectures: `torch.cuda.get_arch_list()`.
    """
    if gpu.compute_mode == PROHIBITED:
        return f"{gpu.name} is in the compute mode Prohibited. As root, run: nvidia-smi --compute-mode=DEFAULT"
    if cuda is None:
        cause = f"the installed PyTorch is a CPU build, so it cannot use {gpu.name}"
    elif gpu.driver_cuda[0] < int(cuda.partition(".")[0]):  # minor versions are compatible
        supported = "{}.{}".format(*gpu.driver_cuda)
        cause = f"the driver of {gpu.name} supports CUDA {supported}, but the installed PyTorch needs CUDA {cuda}"
    elif architectures and not any(_runs_on(architecture, gpu) for architecture in architectures):
        cause = f"the installed PyTorch has no kernels for {gpu.name} (compute capability {gpu.capability / 10})"
    else:
        return None
    return f"{cause}. {_install_advice(gpu)}"


def _runs_on(architecture: str, gpu: NvidiaGpu) -> bool:
    """Machine code (`sm_80`) runs on later GPUs of the same major version, PTX (`compute_80`) on all later GPUs."""
    built_for = int(re.sub(r"\D", "", architecture))
    if architecture.startswith("compute"):
        return built_for <= gpu.capability
    if gpu.capability in JETSON_CAPABILITIES and gpu.driver_cuda < JETSON_UNIFIED_CUDA:
        return built_for == gpu.capability
    return built_for <= gpu.capability and built_for // 10 == gpu.capability // 10


def _install_advice(gpu: NvidiaGpu) -> str:
    if gpu.capability in JETSON_CAPABILITIES:
        return f"Install the build of PyTorch for your version of JetPack: {JETSON_BUILDS}"
    for build, cuda, capabilities in TORCH_BUILDS:
        if gpu.driver_cuda >= cuda and gpu.capability in capabilities:
            return (
                f'Install a matching build with uv (pip install uv): uv pip install --python "{sys.executable}" '
                f"--torch-backend {build} --reinstall-package torch --reinstall-package torchvision torch torchvision"
            )
    if any(gpu.capability in capabilities for _, _, capabilities in TORCH_BUILDS):
        return "Update the NVIDIA driver: no supported release of PyTorch runs on this one"
    return "See https://pytorch.org/get-started/locally/ for the GPUs and drivers that PyTorch supports"
