"""MPS is compared with the CPU before it is used. Here it computes on the CPU, with planted faults."""

import platform
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from support.models.cores import get_core
from support.warning_lists import assert_warnings, get_warnings
from video_features import load
from video_features.runtimes import devices, model_runner
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.pytorch import TorchRuntime

pytestmark = pytest.mark.usefixtures("installed_families")

FRAMES = np.full((2, 4, 6, 3), 100, np.uint8)
COLOUR = [100, 100, 100, 4, 6]  # the mean and the size of each frame
# As on GitHub's Macs: https://github.com/actions/runner-images/issues/9918
CANNOT_ALLOCATE = "MPS backend out of memory (MPS allocated: 0 bytes, other allocations: 0 bytes, max allowed: 7.93 GB)"


class Mac:
    """Attributes:
    loads: The device of each model that was loaded.
    fault: Changes the features on MPS.
    """

    def __init__(self) -> None:
        self.loads: list[str] = []
        self.can_allocate = True
        self.fault: Callable[[torch.Tensor], torch.Tensor] = lambda features: features

    def create_runtime(self, spec: ModelSpec, placement: Placement, *_: Any) -> TorchRuntime:
        self.loads.append(str(placement.device))
        model = spec.build()
        if placement.device != CPU:
            if not self.can_allocate:
                raise RuntimeError(CANNOT_ALLOCATE)
            model.register_forward_hook(lambda module, inputs, outputs: (self.fault(outputs[0]), outputs[1]))
        runtime = TorchRuntime(model, Placement(CPU))
        runtime.name = str(placement.device)
        return runtime


@pytest.fixture
def mac(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Mac:
    mac = Mac()
    monkeypatch.setattr("video_features.extraction.probing.device_check.cache_folder", lambda: tmp_path)
    monkeypatch.setattr(devices, "may_have_gpu", lambda: True)
    monkeypatch.setattr(devices, "query_gpus", list)
    monkeypatch.setattr(torch.cuda, "device_count", lambda: 0)
    monkeypatch.setattr(torch.backends.mps, "is_available", lambda: True)
    monkeypatch.setattr(model_runner, "create_runtime", mac.create_runtime)
    return mac


def extract_colour(**settings: Any) -> tuple[str, list[float]]:
    """Return the device in the metadata, and the first embedding."""
    features = load("colour", runtime="torch", **settings).extract(FRAMES, source_fps=1)
    return features.record["runtime"]["colour"], features.values["colour"][0].tolist()


def test_agreement_is_checked_once_per_version(
    mac: Mac, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    mac.fault = lambda features: features * 1.00001
    for _ in range(2):
        assert extract_colour() == ("mps", pytest.approx(COLOUR, rel=1e-4))
    assert mac.loads.count("cpu") == 1
    monkeypatch.setattr(platform, "platform", lambda: "macOS-26.1-arm64-arm-64bit")
    extract_colour()
    assert mac.loads.count("cpu") == 2
    monkeypatch.setattr("video_features.extraction.extractor.get_library_versions", lambda: {"torch": "9.0"})
    extract_colour()
    assert mac.loads.count("cpu") == 3 and get_warnings(caplog) == []


@pytest.mark.parametrize("factor", [1.01, float("nan")])
def test_wrong_values_fall_back_to_the_cpu(mac: Mac, caplog: pytest.LogCaptureFixture, factor: float) -> None:
    mac.fault = lambda features: features * factor
    for _ in range(2):
        assert extract_colour() == ("cpu", COLOUR)
    assert mac.loads.count("mps") == 1 and caplog.text.count("colour differs from the CPU") == 2


def test_fault_that_spares_the_first_input_is_found(mac: Mac) -> None:
    mac.fault = lambda features: torch.cat([features[:1], features[1:] * 2])
    assert extract_colour() == ("cpu", COLOUR)


@pytest.mark.parametrize("has_agreed_before", [False, True])
def test_failed_allocation_falls_back_to_the_cpu_for_one_run(
    mac: Mac, caplog: pytest.LogCaptureFixture, has_agreed_before: bool
) -> None:
    if has_agreed_before:
        extract_colour()
    mac.can_allocate = False
    assert extract_colour() == ("cpu", COLOUR) and CANNOT_ALLOCATE in caplog.text
    mac.can_allocate = True
    assert extract_colour() == ("mps", COLOUR)


def test_missing_operation_falls_back_to_the_cpu(mac: Mac, caplog: pytest.LogCaptureFixture) -> None:
    def refuse(features: torch.Tensor) -> torch.Tensor:
        raise NotImplementedError("The operator 'aten::max_pool3d' is not currently implemented for the MPS device.")

    mac.fault = refuse
    assert extract_colour() == ("cpu", COLOUR) and "aten::max_pool3d" in caplog.text


def test_requested_mps_is_checked_but_not_replaced(mac: Mac, caplog: pytest.LogCaptureFixture) -> None:
    mac.fault = torch.zeros_like
    assert extract_colour(device="mps") == ("mps", [0] * 5)
    assert "may give wrong values on mps (colour differs from the CPU" in caplog.text
    mac.can_allocate = False
    with pytest.raises(RuntimeError, match="out of memory"):
        extract_colour(device="mps")


class Noise(torch.nn.Module):
    def forward(self, frames: torch.Tensor) -> torch.Tensor:
        return torch.randn(len(frames), 3)


def test_requested_mps_is_not_blamed_for_a_random_model(mac: Mac, caplog: pytest.LogCaptureFixture) -> None:
    get_core(load(Noise(), runtime="torch", device="cpu")).load_on(devices.choose_device("mps"))
    assert mac.loads == ["cpu", "mps"]
    assert_warnings(get_warnings(caplog), "random weights")


def test_default_device_of_a_worker_process_is_checked(mac: Mac) -> None:
    extractor = load("colour", runtime="torch", device="cpu")
    mac.fault = torch.zeros_like
    get_core(extractor).load_on(devices.available_devices()[0])
    assert extractor.extract(FRAMES, source_fps=1).values["colour"][0].tolist() == COLOUR
