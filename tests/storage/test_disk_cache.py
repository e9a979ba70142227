"""The disk cache: entries are used only for the same arguments, versions and code, and never if corrupt."""

import importlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import torch

from video_features.storage.caches import disk_cache
from video_features.storage.caches.disk_cache import cache_folder, disk_cached, torch_hub_folder

SOURCE = Path(disk_cache.__file__).parents[2]
# A module of another package. Each call of `square` adds a line to the file `calls`.
COUNTED = """
from pathlib import Path
from video_features.storage.caches.disk_cache import disk_cached

@disk_cached("a-library")
def square(number, sign=1):
    with (Path(__file__).parent / "calls").open("a") as file:
        file.write(f"{number}\\n")
    if number < 0:
        raise ValueError("negative")
    return {"square": sign * number * number, "tuple": [1, 2]}
"""


class Package:
    """A package with the module `counted` and a library that it uses, each process of which shares one cache."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder = folder
        self._patch = monkeypatch
        monkeypatch.syspath_prepend(folder)
        monkeypatch.setattr(sys, "dont_write_bytecode", True)  # of a module that changes within a second
        self.move_cache("torch")
        self.write(COUNTED)
        self.install("1.0")

    def move_cache(self, name: str) -> None:
        self._patch.setenv("TORCH_HOME", str(self.folder / name))

    def write(self, code: str) -> None:
        (self.folder / "counted.py").write_text(code)

    def install(self, version: str) -> None:
        info = self.folder / "a_library.dist-info"
        info.mkdir(exist_ok=True)
        (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: a-library\nVersion: {version}\n")

    def square(self, *arguments: int) -> object:
        """Call the function as a new process would, which has imported nothing yet."""
        sys.modules.pop("counted", None)
        importlib.invalidate_caches()
        disk_cache._version.cache_clear()
        disk_cache._code_digest.cache_clear()
        return importlib.import_module("counted").square(*arguments)

    @property
    def calls(self) -> list[str]:
        path = self.folder / "calls"
        return path.read_text().split() if path.exists() else []

    @property
    def entries(self) -> list[Path]:
        return sorted((self.folder / "torch" / "hub" / "video_features" / "facts").iterdir())


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Package]:
    yield Package(tmp_path, monkeypatch)
    disk_cache._version.cache_clear()


NINE = {"square": 9, "tuple": [1, 2]}


def test_key_covers_arguments_versions_and_code(package: Package) -> None:
    package.square(3)
    assert package.square(3, -1) == {"square": -9, "tuple": [1, 2]}
    assert package.calls == ["3", "3"]
    package.install("1.1")
    package.square(3)
    assert package.calls == ["3", "3", "3"]
    package.write(COUNTED.replace("sign * number * number", "sign * number"))
    assert package.square(3) == {"square": 3, "tuple": [1, 2]}


def test_library_without_a_version_disables_caching(package: Package) -> None:
    (package.folder / "a_library.dist-info" / "METADATA").unlink()
    (package.folder / "a_library.dist-info").rmdir()
    assert package.square(3) == package.square(3) == NINE
    assert package.calls == ["3", "3"]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("damage", ["cut", "empty", "byte", "list", "number", "other key", "not text"])
def test_corrupt_entry_is_recomputed(package: Package, damage: str) -> None:
    package.square(3)
    (entry,) = package.entries
    original = entry.read_text()
    stored = json.loads(original)
    entry.write_bytes(
        {
            "cut": original[: len(original) // 2].encode(),
            "empty": b"",
            "byte": original.replace('square\\": 9', 'square\\": 8').encode(),
            "list": b"[]",
            "number": json.dumps({**stored, "value": 9}).encode(),
            "other key": json.dumps({**stored, "key": stored["key"].replace("1.0", "1.1")}).encode(),
            "not text": b"\xff\xfe\x00",
        }[damage]
    )
    assert entry.read_text(errors="replace") != original
    assert package.square(3) == NINE
    assert package.calls == ["3", "3"]
    assert entry.read_text() == original and package.entries == [entry]


def test_bit_flips_never_return_a_wrong_value(tmp_path: Path) -> None:
    path = tmp_path / "entry.json"
    disk_cache.write_cache_entry(path, "key", "value")
    original = path.read_bytes()
    for index in range(len(original)):
        path.write_bytes(original[:index] + bytes([original[index] ^ 1]) + original[index + 1 :])
        assert disk_cache.read_cache_entry(path, "key") in (None, "value")
        assert disk_cache.read_cache_entry(path, "yek") is None


def test_errors_are_not_cached(package: Package) -> None:
    for _ in range(2):
        with pytest.raises(ValueError, match="negative"):
            package.square(-1)
    assert package.calls == ["-1", "-1"]


@pytest.mark.parametrize(
    "home",
    [
        "file",
        pytest.param(
            "/sys", marks=pytest.mark.skipif(sys.platform != "linux", reason="Windows and macOS have no /sys")
        ),
    ],
)
def test_unwritable_cache_is_bypassed(package: Package, home: str) -> None:
    """Even root cannot create a folder in a file, nor in /sys."""
    (package.folder / "file").write_text("")
    package.move_cache(home)
    assert package.square(3) == package.square(3) == NINE
    assert package.calls == ["3", "3"]


@pytest.fixture
def unwritable(tmp_path: Path) -> Iterator[Path]:
    folder = tmp_path / "torch"
    folder.mkdir()
    folder.chmod(0o555)
    yield folder
    folder.chmod(0o755)


@pytest.mark.skipif(os.name != "posix" or os.geteuid() == 0, reason="root may write anywhere; Windows has no modes")
def test_cache_without_write_permission_is_bypassed(package: Package, unwritable: Path) -> None:
    assert package.square(3) == NINE
    assert list(unwritable.iterdir()) == []


@pytest.mark.slow
def test_processes_share_the_cache(package: Package) -> None:
    command = [sys.executable, "-c", "import counted; print(counted.square(3)['square'])"]
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(SOURCE), str(package.folder)])}
    processes = [subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) for _ in range(3)]
    assert [process.communicate()[0] for process in processes] == ["9\n"] * 3
    assert len(package.entries) == 1, "no unfinished file is left"
    before = len(package.calls)
    assert package.square(3) == NINE and len(package.calls) == before


def test_caller_may_change_the_result(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    calls: list[int] = []

    @disk_cached()
    def count(number: int) -> list[int]:
        calls.append(number)
        return [number]

    count(1).append(2)
    assert count(1) == [1] and calls == [1]


@pytest.mark.skipif(os.name != "posix", reason="Windows has no file modes")
def test_entries_are_readable_by_other_users(tmp_path: Path) -> None:
    before = os.umask(0o022)
    try:
        disk_cache.write_cache_entry(tmp_path / "entry.json", "key", "value")
    finally:
        os.umask(before)
    assert (tmp_path / "entry.json").stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, "HOME/.cache/torch/hub"),
        ({"XDG_CACHE_HOME": "/a/b"}, "/a/b/torch/hub"),
        ({"XDG_CACHE_HOME": "~/b"}, "HOME/b/torch/hub"),
        ({"TORCH_HOME": "/a/b", "XDG_CACHE_HOME": "/c"}, "/a/b/hub"),
        ({"TORCH_HOME": "~/b"}, "HOME/b/hub"),
        ({"TORCH_HOME": "~nobody-of-this-name/b"}, "~nobody-of-this-name/b/hub"),
        ({"TORCH_HOME": "relative/"}, "relative/hub"),
        ({"TORCH_HOME": ""}, "hub"),
    ],
)
def test_hub_folder_matches_pytorch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, given: dict[str, str], expected: str
) -> None:
    for name in ("TORCH_HOME", "XDG_CACHE_HOME"):
        monkeypatch.delenv(name, raising=False)
    for name, value in {"HOME": str(tmp_path), "USERPROFILE": str(tmp_path), **given}.items():
        monkeypatch.setenv(name, value)
    assert torch_hub_folder() == Path(torch.hub.get_dir()), "PyTorch is used if it is imported"
    monkeypatch.delitem(sys.modules, "torch.hub")
    assert torch_hub_folder() == Path(torch.hub.get_dir()) == Path(expected.replace("HOME", str(tmp_path)))


def test_folder_follows_set_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(torch.hub, "_hub_dir", None)
    torch.hub.set_dir(tmp_path)
    assert torch_hub_folder() == tmp_path and cache_folder() == tmp_path / "video_features"


def test_folder_while_another_thread_imports_pytorch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TORCH_HOME", "/a")
    monkeypatch.delattr(torch.hub, "get_dir")
    assert torch_hub_folder() == Path("/a/hub")
