"""The `Storage` contract, locally and in object storage: locking, unusual names, and large folders."""

import errno
import os
import socket
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.mocks.s3_server import delayed, objects, put_all, s3
from support.outputs.packed_datasets import check, extracted, videos
from support.platforms import IS_WINDOWS, is_allowed_name, press_ctrl_c
from support.waiting import wait_until
from video_features import OutputError, iter_features
from video_features.storage import Storage, open_storage, temporary_download
from video_features.storage.concurrency import map_concurrently
from video_features.storage.local_storage import LocalStorage
from video_features.storage.locks.file_lock import file_lock

__all__ = ["s3"]
pytestmark = pytest.mark.usefixtures("installed_families")
NAMES = ["a[1]", "a1", "b*", "bc", "c?", "cd", "d #1", "50% + 1", "e&f", "é ü", "x::y", "::z", "_u", "__v", ".w"]


@pytest.fixture(params=["disk", "store"])
def storage(request: pytest.FixtureRequest, tmp_path: Path) -> Storage:
    if request.param == "disk":
        return open_storage(tmp_path / ("a [b]" if IS_WINDOWS else "a [b] * ::c"))
    return open_storage(f"{request.getfixturevalue('s3')}/{request.node.callspec.id} [b] * ::c")


@pytest.mark.sample(quick=3)
@pytest.mark.parametrize("number", [errno.ENOSYS, errno.EINVAL, errno.ENOTSUP, errno.ENOLCK])
@pytest.mark.parametrize("format", ["numpy", "parquet", "hdf5"])
def test_extraction_works_without_native_locks(
    format: str, number: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def flock(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(pytest.importorskip("fcntl", reason="Windows has no flock"), "flock", flock)
    given = videos(3)
    assert set(extracted(given, tmp_path, format).values()) == {"done"}
    check(iter_features(tmp_path), given)
    assert set(extracted(given, tmp_path, format).values()) == {"already extracted"}


@pytest.mark.parametrize("has_locks", [True, False])
def test_file_lock_is_mutually_exclusive(has_locks: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    if not has_locks:

        def flock(*_: object) -> None:
            raise OSError(errno.ENOTSUP, "Operation not supported")

        monkeypatch.setattr(pytest.importorskip("fcntl", reason="Windows has no flock"), "flock", flock)
    inside, most, waited = [0], [0], list[int]()

    def work() -> None:
        for _ in range(5):
            with file_lock(tmp_path / "a.lock", on_wait=lambda: waited.append(1)):
                inside[0] += 1
                most[0] = max(most[0], inside[0])
                wait_until(lambda: waited or most[0] > 1)  # the first holder stays until another thread has tried
                threading.Event().wait(0.002)
                inside[0] -= 1

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert most == [1] and waited


@pytest.mark.skipif(IS_WINDOWS, reason="Windows cannot fork")
def test_file_lock_is_released_although_a_forked_process_has_its_file_open(tmp_path: Path) -> None:
    read_end, write_end = os.pipe()
    with file_lock(tmp_path / "a.lock"):
        pid = os.fork()
        if pid == 0:
            os.read(read_end, 1)
            os._exit(0)
    try:
        with file_lock(tmp_path / "a.lock", on_wait=lambda: pytest.fail("the lock is still held")):
            pass
    finally:
        os.write(write_end, b"x")
        os.waitpid(pid, 0)
        os.close(read_end)
        os.close(write_end)


@pytest.mark.slow
def test_special_characters_in_names_are_literal(storage: Storage) -> None:
    allowed = list(filter(is_allowed_name, NAMES))
    names = {f"{folder}/{name}": f"{folder}{name}".encode() for folder in ("f", "f/g [h]") for name in allowed}
    for name, content in names.items():
        storage.write(name, content)
    assert {name: storage.read(name) for name in names} == names
    assert storage.stat_files("").keys() == names.keys()
    assert storage.list_folder("f") == {**dict.fromkeys(allowed, False), "g [h]": True}
    assert {name: storage.size(name) for name in names} == {name: len(content) for name, content in names.items()}
    patterns = [name for name in names if set(name.rpartition("/")[2]) & set("[*?")]
    storage.remove(patterns)
    storage.add_suffix("f/é ü", ".old")
    left = names.keys() - patterns - {"f/é ü"} | {"f/é ü.old"}
    assert storage.stat_files("").keys() == left
    storage.remove([*left, "f/never there"])
    assert storage.stat_files("") == {}


@pytest.mark.slow
def test_listing_is_paginated(s3: str) -> None:
    storage, names = open_storage(f"{s3}/large"), [f"f/{number}" for number in range(1100)]
    put_all(f"{s3}/large", dict.fromkeys(names, b"x"))
    assert len(storage.list_folder("f")) == len(storage.stat_files("")) == 1100
    storage.remove(names)
    assert not objects(f"{s3}/large")


@pytest.mark.long
@pytest.mark.slow
def test_object_storage_requests_are_concurrent(s3: str, tmp_path: Path) -> None:
    """Each video costs one request, for its sidecar, and a listing returns up to 1,000 files.

    The check of the folder's settings reads 8 more sidecars, however many there are.
    """
    given: dict[str, Any] = {f"v{k}": np.full((1, 4, 6, 3), k % 251, np.uint8) for k in range(120)}
    extracted(given, tmp_path, "numpy")
    outputs = {path.relative_to(tmp_path).as_posix(): path for path in tmp_path.glob("colour/*")}
    put_all(f"{s3}/slow", {name: path.read_bytes() for name, path in outputs.items()})
    with delayed(awaited_at_once=10) as store:
        assert set(extracted(given, f"{s3}/slow", "numpy").values()) == {"already extracted"}
        kinds = Counter("list" if "list-type" in request else request.split()[0] for request in store.requests)
    assert kinds["GET"] <= len(given) + 2 + 8 and kinds["list"] <= 8 and store.most_at_once >= 10, kinds


def test_interrupt_does_not_wait_for_hung_calls() -> None:
    answers = threading.Event()

    def hang_at_first(number: int) -> None:
        if number == 0:
            threading.Timer(0.1, press_ctrl_c).start()  # not sooner: outside `next`, Ctrl-C would end pytest
            answers.wait(60)

    results = map_concurrently(hang_at_first, range(3), 2)
    with pytest.raises(KeyboardInterrupt):
        next(results)
    assert not answers.is_set()
    answers.set()


def test_error_waits_for_running_calls() -> None:
    ended, has_begun = [], threading.Event()

    def work(number: int) -> None:
        if number == 0:
            assert has_begun.wait(60)
            raise OSError("first")
        has_begun.set()
        threading.Event().wait(0.05)
        ended.append(number)

    with pytest.raises(OSError, match="first"):
        list(map_concurrently(work, range(2), 2))
    assert ended == [1]


def test_permission_error_is_not_treated_as_corruption(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Object storage raises such errors without an errno, for archived objects or missing permissions."""
    given = videos(3)
    extracted(given, tmp_path, "parquet")
    with monkeypatch.context() as refused:
        refused.setattr("video_features.outputs.readers.caching.catalog._open_catalogs", {})  # as in a new process
        refused.setattr(LocalStorage, "open", lambda *_: (_ for _ in ()).throw(PermissionError("Access Denied")))
        with pytest.raises(OutputError, match=r"cannot be read .*Access Denied"):
            extracted(given, tmp_path, "parquet")
    assert set(extracted(given, tmp_path, "parquet").values()) == {"already extracted"}


def test_outputs_of_a_relative_path_are_read_from_another_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    extracted(given := videos(2), "out", "numpy")
    found = list(iter_features("out"))
    monkeypatch.chdir("/")
    check(iter(found), given)


def test_temporary_folders_of_dead_processes_are_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    ended = subprocess.Popen([sys.executable, "-c", ""])
    ended.wait()
    here = socket.gethostname()
    dead, alive, elsewhere = (
        tmp_path / f"video_features-{host}-{process}-abc"
        for host, process in ((here, ended.pid), (here, os.getpid()), (f"{here}-2", ended.pid))
    )
    for folder in (dead, alive, elsewhere, tmp_path / "video_features-mine"):
        (folder / "0.mp4").parent.mkdir()
        (folder / "0.mp4").touch()
    temporary_download._remove_leftovers.cache_clear()
    owner = Owner()
    own = temporary_download.create_temporary_folder(owner)
    assert set(tmp_path.iterdir()) == {own, alive, elsewhere, tmp_path / "video_features-mine"}
    del owner
    assert not own.exists()


class Owner:
    pass
