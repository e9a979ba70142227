"""Our own files stay ours after a checkout on Windows, a full disk or a kill."""

import errno
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from video_features.errors import OutputError, WriteError
from video_features.storage.atomic_write import temporary_path
from video_features.storage.write_guard import WriteGuard

TABLE = b'path,caption\r\na.mp4,"Two\nlines."\r\n'


@pytest.mark.parametrize("line_end", [b"\n", b"\r\n"])
@pytest.mark.parametrize(("name", "content"), [("a.csv", TABLE), ("a.srt", b'1\nSay "hi.\n'), ("a.edl", b"1\r\n2\r\n")])
def test_other_line_ends_are_no_edit(name: str, content: bytes, line_end: bytes, tmp_path: Path) -> None:
    path = tmp_path / name
    WriteGuard().write_bytes(path, content)
    converted = content.replace(b"\r\n", b"\n").replace(b"\n", line_end)
    path.write_bytes(converted + line_end)
    with pytest.raises(OutputError, match="has changed since it was written"):
        WriteGuard().check(path)
    path.write_bytes(converted)
    WriteGuard().write_bytes(path, b"new")
    assert [file.read_bytes() for file in tmp_path.glob("a.*")] == [b"new"]


def test_binary_file_has_no_line_ends(tmp_path: Path) -> None:
    WriteGuard().write_bytes(tmp_path / "a.png", b"PNG\n1")
    (tmp_path / "a.png").write_bytes(b"PNG\r\n1")
    with pytest.raises(OutputError, match="has changed since it was written"):
        WriteGuard().check(tmp_path / "a.png")


def fail_to_rename(patch: pytest.MonkeyPatch, ending: str) -> None:
    rename = Path.replace

    def replace(path: Path, target: Any) -> Path:
        if str(target).endswith(ending):
            raise OSError(errno.ENOSPC, "No space left on device")
        return rename(path, target)

    patch.setattr(Path, "replace", replace)


def test_file_is_not_written_without_its_record(tmp_path: Path) -> None:
    WriteGuard().write_bytes(tmp_path / "a.csv", b"first")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(WriteError, match="No space"):
        fail_to_rename(patch, ".written")
        WriteGuard().write_bytes(tmp_path / "a.csv", b"second")
    WriteGuard().write_bytes(tmp_path / "a.csv", b"third")
    assert [file.read_bytes() for file in tmp_path.glob("a.*")] == [b"third"]


def test_failed_write_keeps_the_record_of_the_old_file(tmp_path: Path) -> None:
    def write(content: bytes) -> None:
        with closing(WriteGuard().open_folder(tmp_path, "test")) as folder:
            folder.write_bytes("a.srt", content)

    write(b"first")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(WriteError, match="No space"):
        fail_to_rename(patch, "a.srt")
        write(b"second")
    write(b"third")
    assert [file.read_bytes() for file in tmp_path.glob("a.*")] == [b"third"]


def test_rerun_removes_only_its_own_temporary_files(tmp_path: Path) -> None:
    *_, other = temporaries = [
        temporary_path(tmp_path / name) for name in ("a.csv", ".a.csv.written", "a.srt", ".test.jsonl", "b.csv")
    ]
    for path in temporaries:
        path.write_bytes(b"half")
    WriteGuard().write_bytes(tmp_path / "a.csv", b"whole")
    WriteGuard().open_folder(tmp_path, "test").write_bytes("a.srt", b"whole")
    assert list(tmp_path.glob("*.tmp")) == [other]
