"""On Windows, a file that a virus scanner has open cannot be renamed, replaced or removed."""

import errno
import threading
from collections import Counter
from functools import partialmethod
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from video_features import extract
from video_features.errors import WriteError
from video_features.storage import atomic_write


def deny(monkeypatch: pytest.MonkeyPatch, folder: Path, winerror: int | None, times: float) -> list[float]:
    """Fail the first renames and removals of each file in a folder. Returns the list of pauses, which take no time."""
    tries: Counter[tuple[str, Path]] = Counter()
    real = {name: getattr(Path, name) for name in ("replace", "unlink")}

    def change(path: Path, name: str, *others: Any, **options: Any) -> Any:
        tries[name, path] += 1
        if path.parent == folder and path.exists() and tries[name, path] <= times:
            error = PermissionError(errno.EACCES, "Access is denied", str(path))
            error.winerror = winerror
            raise error
        return real[name](path, *others, **options)

    for name in real:
        monkeypatch.setattr(Path, name, partialmethod(change, name))
    pauses: list[float] = []
    monkeypatch.setattr(atomic_write, "time", SimpleNamespace(sleep=pauses.append))
    return pauses


@pytest.mark.slow
@pytest.mark.usefixtures("installed_families")
@pytest.mark.parametrize("winerror", [5, 32])  # ERROR_ACCESS_DENIED, ERROR_SHARING_VIOLATION
def test_outputs_are_written_and_replaced(
    carphone: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, winerror: int
) -> None:
    pauses = deny(monkeypatch, tmp_path / "colour", winerror, times=3)
    for fps, frames in ((1, 4), (2, 8)):  # of 4 s
        (outcome,) = extract(carphone, "colour", fps=fps, output=tmp_path, overwrite=True)
        assert outcome.status == "done", outcome.reason
        assert len(np.load(outcome.files[0])) == frames
    assert pauses


@pytest.mark.parametrize(
    ("winerror", "is_folder", "is_retried"), [(32, False, True), (None, False, False), (5, True, False)]
)
def test_lasting_denial_is_an_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, winerror: int | None, is_folder: bool, is_retried: bool
) -> None:
    if is_folder:
        (tmp_path / "a").mkdir()
    pauses = deny(monkeypatch, tmp_path, winerror, times=float("inf"))
    with pytest.raises(WriteError, match="Access is denied"):
        atomic_write.write_file_atomically(tmp_path / "a", lambda file: file.write(b"new"))
    assert bool(pauses) == is_retried


def test_open_file_is_replaced_once_it_is_closed(tmp_path: Path) -> None:
    """Without a mock: Python's `open` blocks a replacement on Windows as a scanner does."""
    path = tmp_path / "a"
    path.write_bytes(b"old")
    with path.open("rb") as reader:
        threading.Timer(0.05, reader.close).start()
        atomic_write.write_file_atomically(path, lambda file: file.write(b"new"))
    assert path.read_bytes() == b"new"
