"""Which GPUs a run uses, on simulated machines: a driver, its GPUs, and a build of PyTorch."""

import ctypes
import logging
import shlex
import struct
import sys
import warnings
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any, NamedTuple
from uuid import UUID

import pytest
import torch

from support.running import check_line
from video_features import SettingsError
from video_features._utils.log_once import log_once
from video_features.runtimes import devices, gpu_allocator, gpu_lock
from video_features.runtimes.devices import (
    assign_gpu_processes,
    available_devices,
    choose_device,
    unusable_gpus,
)


class Card(NamedTuple):
    name: str
    gigabytes: int
    major: int
    minor: int
    mode: int = 0  # CUcomputemode: 0 default, 2 prohibited, 3 exclusive process
    used: float = 0  # gigabytes, by other processes
    is_mig_slice: bool = False


K80, GTX_1080, V100 = Card("Tesla K80", 12, 3, 7), Card("GeForce GTX 1080", 8, 6, 1), Card("Tesla V100", 32, 7, 0)
T400, A100, RTX_3060 = Card("T400", 4, 7, 5), Card("A100", 80, 8, 0), Card("GeForce RTX 3060", 12, 8, 6)
RTX_3070, RTX_4090 = Card("GeForce RTX 3070", 8, 8, 6), Card("GeForce RTX 4090", 24, 8, 9)
RTX_5090 = Card("GeForce RTX 5090", 32, 12, 0)
ORIN = Card("Orin", 8, 8, 7)
# `torch.version.cuda` and `torch.cuda.get_arch_list()` of published builds.
CPU_BUILD = (None, "")
CU126 = ("12.6", "sm_50 sm_60 sm_70 sm_75 sm_80 sm_86 sm_90")
CU132 = ("13.2", "sm_75 sm_80 sm_86 sm_90 sm_100 sm_120")
CU126_ARM = ("12.6", "sm_80 sm_90")


class Driver:
    """The functions of cuda.h that need no context. A call of any other function is an AttributeError."""

    def __init__(self, cards: Sequence[Card], version: int, init_error: int) -> None:
        self._cards, self._version, self._init_error = cards, version, init_error

    def cuInit(self, flags: int) -> int:
        return self._init_error

    def cuDriverGetVersion(self, version: Any) -> int:
        return self._write(version, self._version)

    def cuDeviceGetCount(self, count: Any) -> int:
        return self._write(count, len(self._cards))

    def cuDeviceGet(self, device: Any, ordinal: int) -> int:
        return self._write(device, ordinal)

    def cuDeviceGetName(self, name: Any, length: int, device: int) -> int:
        name.value = self._cards[device].name.encode()[: length - 1]
        return 0

    def cuDeviceGetAttribute(self, value: Any, attribute: int, device: int) -> int:
        card = self._cards[device]
        return self._write(value, {20: card.mode, 75: card.major, 76: card.minor}[attribute])

    def cuDeviceGetUuid_v2(self, uuid: Any, device: int) -> int:
        uuid.raw = bytes([0, 0xAB + device] * 8)
        return 0

    def _write(self, pointer: Any, value: int) -> int:
        ctypes.cast(pointer, ctypes.POINTER(ctypes.c_int))[0] = value
        return 0


class Nvml:
    """The functions of nvml.h that report memory. Handles are in another order than CUDA's devices."""

    def __init__(self, cards: Sequence[Card], memory_error: int) -> None:
        self._cards, self._memory_error = cards[::-1], memory_error
        self._uuids = [
            f"{'MIG' if card.is_mig_slice else 'GPU'}-{UUID(f'00{0xAB + index:x}' * 8)}".encode()
            for index, card in enumerate(cards)
        ][::-1]
        self.num_users = 0

    def nvmlInit_v2(self) -> int:
        self.num_users += 1
        return 0

    def nvmlShutdown(self) -> int:
        self.num_users -= 1
        return 0

    def nvmlDeviceGetHandleByUUID(self, uuid: bytes, handle: Any) -> int:
        assert self.num_users == 1
        if uuid not in self._uuids:
            return 6  # NVML_ERROR_NOT_FOUND
        ctypes.cast(handle, ctypes.POINTER(ctypes.c_void_p))[0] = 1 + self._uuids.index(uuid)
        return 0

    def nvmlDeviceGetMemoryInfo(self, handle: ctypes.c_void_p, memory: Any) -> int:
        if self._memory_error:
            return self._memory_error
        card = self._cards[handle.value - 1]
        total, used = card.gigabytes << 30, int(card.used * 2**30)
        ctypes.memmove(memory, struct.pack("3Q", total, total - used, used), 24)
        return 0


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    def simulate(
        cards: Sequence[Card],
        build: tuple[str | None, str] = CU132,
        driver: int = 13000,
        init_error: int = 0,
        nvml_error: int | None = 0,
    ) -> None:
        """nvml_error: None if the library is missing"""
        nvml = Nvml(cards, nvml_error or 0)

        def load_library(name: str) -> Driver | Nvml:
            if name in ("libcuda.so.1", "nvcuda.dll"):
                return Driver(cards, driver, init_error)
            if name in ("libnvidia-ml.so.1", "nvml.dll") and nvml_error is not None:
                return nvml
            raise OSError(f"{name}: cannot open shared object file")

        cuda, architectures = build

        def is_available() -> bool:
            if cuda is not None and driver // 1000 < int(float(cuda)):
                warnings.warn("CUDA initialization: The NVIDIA driver on your system is too old", stacklevel=1)
                return False
            return cuda is not None and bool(cards) and not init_error

        properties = [SimpleNamespace(total_memory=card.gigabytes << 30) for card in cards]
        monkeypatch.setattr(ctypes, "CDLL", load_library)
        monkeypatch.setattr(torch.version, "cuda", cuda)
        monkeypatch.setattr(torch.version, "hip", None)
        monkeypatch.setattr(torch.cuda, "is_available", is_available)
        monkeypatch.setattr(torch.cuda, "device_count", lambda: len(cards) if cuda else 0)  # from NVML
        monkeypatch.setattr(torch.cuda, "get_arch_list", architectures.split)
        monkeypatch.setattr(torch.cuda, "get_device_properties", properties.__getitem__)
        monkeypatch.setattr(torch.backends.mps, "is_available", lambda: False)
        monkeypatch.setattr(devices, "may_have_gpu", lambda: True)
        monkeypatch.setattr(devices, "machine_memory", lambda: 256 << 30)
        log_once.cache_clear()

    return simulate


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize(
    ("card", "build", "driver", "cause", "advice"),
    [
        (V100, CU132, 13000, "no kernels for Tesla V100 (compute capability 7.0)", "--torch-backend cu126"),
        (GTX_1080, CU132, 13000, "no kernels for GeForce GTX 1080", "--torch-backend cu126"),
        (RTX_5090, CU126, 13010, "no kernels for GeForce RTX 5090", "--torch-backend cu132"),
        (A100, CU132, 12020, "supports CUDA 12.2, but the installed PyTorch needs CUDA 13.2", "--torch-backend cu126"),
        (RTX_5090, CU132, 12080, "supports CUDA 12.8", "--torch-backend cu128"),
        (V100, CU126, 11040, "supports CUDA 11.4", "Update the NVIDIA driver"),
        (RTX_4090, CPU_BUILD, 13000, "CPU build", "--torch-backend cu132"),
        (ORIN, CU126_ARM, 12060, "no kernels for Orin", "JetPack"),
        (ORIN, CU132, 12060, "supports CUDA 12.6", "JetPack"),
        (ORIN, CPU_BUILD, 12060, "CPU build", "JetPack"),
        (K80, CU132, 11040, "Tesla K80", "pytorch.org/get-started"),
        (A100._replace(mode=2), CU132, 13000, "Prohibited", "--compute-mode=DEFAULT"),
    ],
)
def test_unusable_gpu_falls_back_to_cpu_with_advice(
    machine: Callable[..., None],
    caplog: pytest.LogCaptureFixture,
    card: Card,
    build: tuple[str | None, str],
    driver: int,
    cause: str,
    advice: str,
) -> None:
    machine([card], build, driver)
    reason = unusable_gpus()["cuda:0"]
    assert cause in reason and advice in reason and "\n" not in reason
    assert str(choose_device("cpu")) == "cpu" and not caplog.messages
    assert [str(choose_device(None)) for _ in range(2)] == ["cpu", "cpu"]
    assert caplog.messages == [f"using the CPU: {reason}"]
    assert assign_gpu_processes(are_small=True) == []
    for name in ("cuda", "cuda:0"):
        with pytest.raises(SettingsError) as error:
            choose_device(name)
        assert reason in str(error.value)


@pytest.mark.parametrize(("build", "driver"), [(("12.6", "sm_87"), 12060), (CU132, 13020)])
def test_jetson_is_used_with_its_own_kernels_or_cuda_13_2(machine, build, driver):
    machine([ORIN], build, driver)
    assert unusable_gpus() == {}


def test_install_command_targets_this_environment(
    machine: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    machine([V100])
    monkeypatch.setattr(sys, "executable", "/home/my name/.venv/bin/python")
    words = shlex.split(unusable_gpus()["cuda:0"].rpartition(": ")[2])
    assert words[:5] == ["uv", "pip", "install", "--python", "/home/my name/.venv/bin/python"]


@pytest.mark.parametrize(
    ("card", "build", "driver"),
    [
        (RTX_4090, CU132, 13000),  # 8.9 runs the kernels of 8.6, and a driver of 13.0 runs CUDA 13.2
        (GTX_1080, CU126, 12000),
        (V100, CU126, 13000),
        (RTX_5090, ("12.6", "sm_80 sm_90a compute_90"), 12080),  # the driver compiles PTX
    ],
)
def test_usable_gpu_is_the_default(
    machine: Callable[..., None], card: Card, build: tuple[str, str], driver: int
) -> None:
    machine([card], build, driver)
    assert unusable_gpus() == {}
    assert str(choose_device(None)) == "cuda:0"


def test_unusable_gpu_beside_a_usable_one_is_skipped(
    machine: Callable[..., None], caplog: pytest.LogCaptureFixture
) -> None:
    machine([GTX_1080, A100])
    assert [str(device) for device in available_devices()] == ["cuda:1", "cpu"]
    assert str(choose_device(None)) == "cuda:1" and not caplog.messages
    with pytest.raises(SettingsError, match=r"available: cuda:1, cpu.*no kernels"):
        choose_device("cuda")


def test_driver_that_does_not_start(machine: Callable[..., None]) -> None:
    machine([A100], init_error=803)  # CUDA_ERROR_SYSTEM_DRIVER_MISMATCH
    assert "nvidia-smi" in unusable_gpus()["cuda:0"]
    assert str(choose_device(None)) == "cpu"


def test_rocm_build_ignores_nvidia_cards(machine: Callable[..., None], monkeypatch: pytest.MonkeyPatch) -> None:
    machine([V100], (None, "gfx90a gfx1100"))
    monkeypatch.setattr(torch.version, "hip", "7.2.0")
    assert unusable_gpus() == {}


@pytest.mark.parametrize(
    ("targets", "expected"),
    [
        ("gfx90a:xnack- gfx1100", ["cuda:1", "cpu"]),
        ("gfx90a gfx1036", ["cuda:1", "cuda:0", "cpu"]),
        ("gfx90a gfx10-3-generic", ["cuda:1", "cuda:0", "cpu"]),
        ("gfx1036", ["cuda:0", "cpu"]),
        ("gfx1100", ["cpu"]),
    ],
)
def test_integrated_amd_gpu_is_the_last_choice_and_needs_kernels(
    machine: Callable[..., None], monkeypatch: pytest.MonkeyPatch, targets: str, expected: list[str]
) -> None:
    gpus = [
        SimpleNamespace(name="AMD Radeon Graphics", gcnArchName="gfx1036", is_integrated=1, total_memory=32 << 30),
        SimpleNamespace(name="MI210", gcnArchName="gfx90a:sramecc+:xnack-", is_integrated=0, total_memory=64 << 30),
    ]
    machine([], (None, targets))
    monkeypatch.setattr(torch.version, "hip", "7.2.0")
    monkeypatch.setattr(torch.cuda, "device_count", lambda: len(gpus))
    monkeypatch.setattr(torch.cuda, "get_device_properties", gpus.__getitem__)
    assert [str(device) for device in available_devices()] == expected
    assert set(assign_gpu_processes(are_small=True)) == {expected[0]} - {"cpu"}
    assert all("no kernels" in reason for reason in unusable_gpus().values())


@pytest.mark.parametrize(("gigabytes", "expected"), [(2, "0"), (8, "01"), (12, "010"), (64, "01010101")])
def test_host_memory_limits_the_processes(
    machine: Callable[..., None], monkeypatch: pytest.MonkeyPatch, gigabytes: int, expected: str
) -> None:
    machine([A100] * 2)
    monkeypatch.setattr(devices, "available_cpus", lambda: 64)
    monkeypatch.setattr(devices, "machine_memory", lambda: gigabytes << 30)
    assert assign_gpu_processes(are_small=True) == [f"cuda:{index}" for index in expected]


@pytest.mark.parametrize(
    ("cards", "cores", "large", "small"),
    [
        ([], 16, "", ""),
        ([A100], 2, "0", "0"),
        ([A100], 16, "0000", "0000"),
        ([RTX_4090], 16, "0", "0000"),
        ([RTX_3060], 16, "0", "00"),
        ([RTX_3070], 16, "0", "0"),
        ([A100] * 2, 16, "0101", "0101"),
        ([A100] * 8, 8, "01234567", "01234567"),
        ([RTX_4090, RTX_3060], 32, "01", "010100"),
        ([A100, RTX_3070], 64, "01000", "01000"),
        ([T400] * 2, 8, "01", "01"),
        ([T400, A100], 8, "11", "11"),
        ([RTX_3060, GTX_1080], 8, "0", "00"),
        ([GTX_1080], 8, "", ""),
        ([A100._replace(mode=3)], 16, "0", "0"),
        ([A100._replace(mode=3), A100], 32, "01111", "01111"),
        ([A100._replace(used=79), A100], 16, "1111", "1111"),
        ([A100._replace(used=45)], 16, "00", "0000"),
        ([A100._replace(used=70), A100], 32, "10111", "101011"),
        ([A100._replace(used=77), A100._replace(used=79)], 16, "0", "0"),
        ([A100._replace(used=79)] * 2, 16, "", ""),
    ],
)
def test_processes_per_gpu(
    machine: Callable[..., None], monkeypatch: pytest.MonkeyPatch, cards: list[Card], cores: int, large: str, small: str
) -> None:
    """large, small: the GPU of each process, for such models"""
    machine(cards)
    monkeypatch.setattr(devices, "available_cpus", lambda: cores)
    for are_small, expected in ((False, large), (True, small)):
        assert assign_gpu_processes(are_small=are_small) == [f"cuda:{index}" for index in expected]


@pytest.mark.parametrize(
    ("used", "expected"), [((0, 0), 0), ((30, 0), 0), ((79, 30), 1), ((75, 70, 79), 1), ((79.9, 79.5), 1)]
)
def test_default_is_the_first_gpu_with_room_or_else_the_emptiest(
    machine: Callable[..., None], used: tuple[float, ...], expected: int
) -> None:
    machine([A100._replace(used=gigabytes) for gigabytes in used])
    assert choose_device(None).index == available_devices()[0].index == expected
    assert choose_device("cuda:0").index == 0


def test_occupied_mig_slice_is_avoided(machine: Callable[..., None], monkeypatch: pytest.MonkeyPatch) -> None:
    mig_slice = Card("A100 MIG 3g.40gb", 40, 8, 0, is_mig_slice=True)
    machine([mig_slice._replace(used=39.5), mig_slice])
    monkeypatch.setattr(devices, "available_cpus", lambda: 8)
    assert set(assign_gpu_processes(are_small=False)) == {"cuda:1"}


@pytest.mark.parametrize("nvml_error", [None, 3], ids=["missing", "NVML_ERROR_NOT_SUPPORTED"])
def test_total_memory_counts_if_free_memory_is_unknown(
    machine: Callable[..., None], monkeypatch: pytest.MonkeyPatch, nvml_error: int | None
) -> None:
    machine([T400, A100._replace(used=79)], nvml_error=nvml_error)
    monkeypatch.setattr(devices, "available_cpus", lambda: 8)
    assert assign_gpu_processes(are_small=False) == ["cuda:1", "cuda:1"]


@pytest.mark.parametrize(
    ("card", "processes", "gigabytes"),
    [
        (A100, 1, None),
        (A100, 4, 20),
        (RTX_4090, 4, 6),
        (A100._replace(used=40), 2, 20),
        (RTX_4090._replace(used=18), 4, 6),  # restarted, while the other three hold their shares
    ],
)
def test_processes_share_the_free_memory(
    machine: Callable[..., None], monkeypatch: pytest.MonkeyPatch, card: Card, processes: int, gigabytes: int | None
) -> None:
    machine([T400, card])
    limits = {}  # PyTorch's fraction is one of the total memory
    monkeypatch.setattr(
        torch.cuda,
        "set_per_process_memory_fraction",
        lambda share, index: limits.update({index: share * card.gigabytes}),
    )
    monkeypatch.setattr(gpu_allocator, "is_own_process", lambda: True)
    monkeypatch.setattr(gpu_allocator, "_configured", set())
    monkeypatch.setattr(gpu_allocator, "_driver_spills", lambda: False)
    monkeypatch.setenv("PYTORCH_ALLOC_CONF", "backend:native")  # keeps the options of this process as they are
    gpu_allocator.configure_allocator(choose_device("cpu"), processes)
    gpu_allocator.configure_allocator(choose_device("cuda:1"), processes)
    assert limits == ({} if gigabytes is None else {1: pytest.approx(0.9 * gigabytes)})


@pytest.fixture
def list_workers(machine, monkeypatch, tmp_path):
    """Return the device of each worker of a command, on two GPUs and 32 cores. `meanwhile` is called during its run."""
    machine([RTX_4090, RTX_4090])
    monkeypatch.setattr(devices, "available_cpus", lambda: 32)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))

    def list_workers(options, meanwhile=lambda: None):
        names = []

        def run(request, **_):
            names.extend(request.run.device_names)
            meanwhile()
            return 0

        monkeypatch.setattr("video_features.cli.runs.extract.run_and_report", run)
        check_line(f"extract r21d videos --isolate {options}")
        return "".join(name.removeprefix("cuda").removeprefix(":") or "0" for name in names)

    return list_workers


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("", "01010101"),
        ("--device cuda", "0000"),
        ("--device cuda:0", "0"),
        ("--workers 1", "0"),
        ("--workers 3", "010"),
        ("--workers 10", "0101010101"),
        ("--device cuda --workers 6", "000000"),
        ("--device cuda:1 --workers 3", "111"),
        ("--devices cuda:1,cuda:0 --workers 3", "101"),
    ],
)
def test_workers_of_a_command(options, expected, list_workers, caplog):
    caplog.set_level(logging.INFO)
    assert list_workers(options) == expected
    assert sum("cuda:1 idle" in message for message in caplog.messages) == ("cuda" in options.split())


def test_only_one_command_fills_a_named_gpu(list_workers, monkeypatch):
    second = []

    def run_second_command():
        monkeypatch.setattr(gpu_lock, "_held", set())  # as in a process of its own
        second.append(list_workers("--device cuda"))

    assert list_workers("--device cuda", run_second_command) == "0000"
    assert second == ["0"] and list_workers("--device cuda") == "0000"
