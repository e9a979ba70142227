"""How many cores are used: as many as PyTorch would use, found without importing PyTorch."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import torch

import video_features
from support.programs import needs_program
from video_features.extraction.inference.batching import Batcher
from video_features.runtimes import thread_pools

VARIABLES = ("MKL_NUM_THREADS", "OMP_NUM_THREADS")
COMPARE_WITH_TORCH = """
import sys
from video_features.extraction.inference.batching import Batcher
from video_features.runtimes import thread_pools
found = thread_pools.get_num_cores()
thread_pools.get_thread_pools()
assert "torch" not in sys.modules
import torch
print(found, torch.get_num_threads())
"""


@pytest.mark.long
@pytest.mark.slow
@needs_program("taskset")
def test_core_count_matches_pytorch() -> None:
    path = str(Path(video_features.__file__).parents[1])
    environment = {name: value for name, value in os.environ.items() if name not in VARIABLES}
    one_core = ["taskset", "-c", str(min(os.sched_getaffinity(0)))]
    for command in ([], one_core):
        found = subprocess.check_output(
            [*command, sys.executable, "-c", COMPARE_WITH_TORCH], env={**environment, "PYTHONPATH": path}, text=True
        )
        ours, theirs = map(int, found.split())
        assert ours == theirs and (ours == 1 or not command)


@pytest.mark.slow
def test_python_cpu_count_limits_the_cores_although_pytorch_ignores_it() -> None:
    code = (
        "import torch; torch.set_num_threads(2)\n"
        "from video_features.runtimes import thread_pools as pools\n"
        "print(pools.available_cpus(), pools.default_num_cores(), pools.get_num_cores())"
    )
    found = subprocess.check_output([sys.executable, "-c", code], env={**os.environ, "PYTHON_CPU_COUNT": "1"})
    assert found.split() == [b"1", b"1", b"1"]


def test_environment_variables_lower_the_core_count(monkeypatch: pytest.MonkeyPatch) -> None:
    def cores(**variables: str) -> int:
        for name in VARIABLES:
            monkeypatch.delenv(name, raising=False)
        for name, value in variables.items():
            monkeypatch.setenv(name, value)
        return thread_pools.default_num_cores()

    most = cores()
    assert cores(OMP_NUM_THREADS="1") == cores(OMP_NUM_THREADS=" 1 ") == cores(OMP_NUM_THREADS="1,2") == 1
    assert cores(OMP_NUM_THREADS=str(most), MKL_NUM_THREADS="1") == 1
    for wrong in ("10000", "0", "-2", "all", ""):  # never more than there are
        assert cores(OMP_NUM_THREADS=wrong) == most


@pytest.fixture
def unknown_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    """Forget the cores and the pools of this process within a test."""
    monkeypatch.setattr(thread_pools, "_cores", None)
    monkeypatch.setattr(thread_pools, "_pools", None)


@pytest.mark.usefixtures("unknown_cores")
def test_torch_set_num_threads_is_respected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thread_pools, "available_cpus", lambda: 1000)
    before = torch.get_num_threads()
    try:
        torch.set_num_threads(before + 3)
        assert thread_pools.get_num_cores() == before + 3
    finally:
        torch.set_num_threads(before)
    assert thread_pools.get_num_cores() == before + 3, "found on the first call"


@pytest.mark.usefixtures("unknown_cores")
def test_explicit_core_count_applies_to_the_pools_and_pytorch() -> None:
    before = torch.get_num_threads()
    try:
        thread_pools.set_num_cores(3)
        assert thread_pools.get_num_cores() == 3
        pools = thread_pools.get_thread_pools()
        assert (pools.threads, pools.num_preprocessing_threads) == (3, 3)
        assert torch.get_num_threads() == 3
        assert {pools.preprocessing.submit(torch.get_num_threads).result() for _ in range(9)} == {1}
    finally:
        torch.set_num_threads(before)


@pytest.mark.usefixtures("unknown_cores")
def test_gpu_runs_ignore_omp_num_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(thread_pools, "_imported_torch", lambda: None)
    monkeypatch.setattr(thread_pools, "_physical_cores", lambda: 6)
    monkeypatch.setattr(thread_pools, "available_cpus", lambda: 12)
    monkeypatch.setenv("OMP_NUM_THREADS", "1")
    Batcher()  # a run creates it before loading a model, so it must not fix the core count
    thread_pools.use_all_cores()
    assert thread_pools.get_thread_pools().num_preprocessing_threads == 6


@pytest.mark.usefixtures("unknown_cores")
def test_cpu_quota_limits_the_core_count(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features._utils.process.cpu_quota", lambda root: 1)
    assert thread_pools.get_num_cores() == thread_pools.default_num_cores() == 1
