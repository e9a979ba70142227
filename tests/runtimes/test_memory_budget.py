"""The memory budget between pipeline stages, and its default limit."""

import sys
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

from video_features._utils.process import available_cpus, cpu_quota
from video_features.runtimes import memory_budget as module
from video_features.runtimes.memory_budget import (
    MemoryBudget,
    default_memory_limit,
    get_memory_budget,
    machine_memory,
    set_memory_limit,
)
from video_features.settings import RunSettings
from video_features.settings.parsing import ByteSize


def group(root: Path, entry: str, limits: dict[str, str]) -> Path:
    """Write a process's cgroup below `root`, with `limits` as {file: content}."""
    (root / "proc/self").mkdir(parents=True, exist_ok=True)
    with (root / "proc/self/cgroup").open("a") as file:
        file.write(f"{entry}\n")
    for name, content in limits.items():
        path = root / "sys/fs/cgroup" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{content}\n")
    return root


@pytest.mark.skipif(sys.platform != "linux", reason="Windows and macOS have no control groups")
@pytest.mark.parametrize(
    ("entry", "limits", "expected"),
    [
        ("0::/", {"memory.max": "1000000"}, 1_000_000),  # as a container sees its own group
        ("0::/a/b", {"a/memory.max": "2000000", "a/b/memory.max": "max"}, 2_000_000),
        ("0::/a/b", {"a/memory.max": "2000000", "a/b/memory.max": "1500000"}, 1_500_000),
        ("5:cpu,memory:/jobs/7", {"memory/jobs/7/memory.limit_in_bytes": "3000000"}, 3_000_000),
        ("5:memory:/docker/0123", {"memory/memory.limit_in_bytes": "4000000"}, 4_000_000),
        ("5:cpu:/jobs/7", {"memory/jobs/7/memory.limit_in_bytes": "3000000"}, None),
        ("0::/", {"memory.max": "max"}, None),
        ("0::/", {"memory.max": "9" * 19}, None),
    ],
)
def test_cgroup_limit_applies(tmp_path: Path, entry: str, limits: dict[str, str], expected: int | None) -> None:
    machine = machine_memory(tmp_path)  # without any group
    total = next(line for line in Path("/proc/meminfo").read_text().splitlines() if line.startswith("MemTotal"))
    assert machine == pytest.approx(int(total.split()[1]) * 1024, rel=0.05)
    assert machine_memory(group(tmp_path, entry, limits)) == (expected or machine)


def test_physical_memory_is_the_same_by_the_rule_for_windows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    expected = pytest.approx(psutil.virtual_memory().total, rel=0.05)
    assert machine_memory(tmp_path) == expected
    monkeypatch.setattr(module, "sys", SimpleNamespace(platform="win32"))
    assert machine_memory(tmp_path) == expected


def test_processes_share_the_default_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "machine_memory", lambda: 16 * 10**9)
    assert (default_memory_limit(1), default_memory_limit(4)) == (4 * 10**9, 10**9)
    limits = []
    for run in (
        RunSettings(),
        RunSettings(devices=("cpu,cpu",)),
        RunSettings(devices=("cpu,cpu",), memory_limit=ByteSize(7_000_000)),
    ):
        set_memory_limit(run)
        limits.append(get_memory_budget().limit)
    assert limits == [4 * 10**9, 2 * 10**9, 7_000_000]
    monkeypatch.setattr(module, "available_cpus", lambda: 16)
    set_memory_limit(RunSettings(engine="ray"))  # four workers of four CPUs
    assert get_memory_budget().limit == 10**9


def test_memory_counts_until_it_is_released_or_unreferenced() -> None:
    budget = MemoryBudget(100)
    frames, batch = budget.reserve(60), budget.reserve(30)
    assert budget.has_room(10) and not budget.has_room(11)
    frames.release()
    frames.release()  # has no effect
    assert budget.has_room(70) and not budget.has_room(71)
    del batch
    assert budget.has_room(100)


@pytest.mark.parametrize(
    ("entry", "limits", "expected"),
    [
        ("0::/", {"cpu.max": "150000 100000"}, 2),  # docker --cpus 1.5
        ("0::/", {"cpu.max": "max 100000"}, None),
        ("0::/pod/app", {"pod/cpu.max": "25000 100000", "pod/app/cpu.max": "400000 100000"}, 1),
        ("4:cpu,cpuacct:/a", {"cpu,cpuacct/cpu.cfs_quota_us": "150000", "cpu,cpuacct/cpu.cfs_period_us": "50000"}, 3),
        ("1:cpu:/a", {"cpu/a/cpu.cfs_quota_us": "100000", "cpu/a/cpu.cfs_period_us": "100000"}, 1),
        ("1:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, None),
        ("3:cpuset:/", {"cpu/cpu.cfs_quota_us": "100000", "cpu/cpu.cfs_period_us": "100000"}, None),
    ],
)
def test_cpu_quota_of_the_cgroup(entry: str, limits: dict[str, str], expected: int | None, tmp_path: Path) -> None:
    unlimited = available_cpus(tmp_path)
    assert cpu_quota(group(tmp_path, entry, limits)) == expected
    assert available_cpus(tmp_path) == min(unlimited, expected or unlimited)
