"""The rule for a file that the user names, on the file systems and with the tools that projects use."""

import os
import shutil
from pathlib import Path

import fsspec
import pytest

from support.outputs.saved_captions import write_captions
from support.platforms import skip_on_windows
from video_features import OutputError, SegmentRow, SegmentTable, SettingsError, convert


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


def save(label, location="keep.csv"):
    SegmentTable([SegmentRow("a.mp4", 0, 1, {"label": label})]).save(location)


def list_visible():
    return sorted(path.name for path in Path().glob("[!.]*"))


def test_edit_with_the_same_size_and_time_is_noticed():
    save("cat")
    status = Path("keep.csv").stat()
    Path("keep.csv").write_bytes(Path("keep.csv").read_bytes().replace(b"cat", b"cow"))
    os.utime("keep.csv", ns=(status.st_atime_ns, status.st_mtime_ns))
    with pytest.raises(OutputError, match="has changed since it was written"):
        save("dog")
    save("cow")  # an equal file
    assert list_visible() == ["keep.csv"]


def test_copied_project_knows_its_files_and_names_no_folder(monkeypatch):
    save("cat")
    save("cat", "edited.csv")
    Path("edited.csv").write_text("mine")
    shutil.copytree(".", "../clone", copy_function=shutil.copy)
    monkeypatch.chdir("../clone")
    save("dog")
    with pytest.raises(OutputError):
        save("dog", "edited.csv")
    assert list_visible() == ["edited.csv", "keep.csv"]
    assert not any(b"project" in path.read_bytes() or b"clone" in path.read_bytes() for path in Path().iterdir())


def test_file_that_a_workflow_tool_has_removed_or_checked_out_is_written_again():
    save("cat")
    first = Path("keep.csv").read_bytes()
    Path("keep.csv").unlink()
    save("dog")
    Path("keep.csv").write_bytes(first)
    save("cow")
    assert list_visible() == ["keep.csv"]


@skip_on_windows("links need a privilege")
def test_links_into_a_store_are_replaced_and_not_followed():
    save("cat")
    store = Path("../store")
    shutil.copytree(".", store)
    for path in list(Path().iterdir()):
        path.unlink()
        path.symlink_to(store / path.name)
    before = {path: path.read_bytes() for path in store.iterdir()}
    save("dog")
    assert list_visible() == ["keep.csv"] and before == {path: path.read_bytes() for path in store.iterdir()}


def test_each_foreign_file_gets_its_own_name():
    for text in ("first", "second"):
        Path("keep.csv").write_text(text)
        Path(".keep.csv.written").unlink(missing_ok=True)
        save("cat")
    assert [Path(name).read_text() for name in ("keep.csv.edited", "keep.csv.edited-2")] == ["first", "second"]


def test_file_is_written_even_if_its_journal_cannot_be():
    Path(".keep.csv.written").mkdir()
    save("cat")
    save("dog")
    assert "cat" in Path("keep.csv.edited").read_text() and "dog" in Path("keep.csv").read_text()


@skip_on_windows("its paths are shorter")
def test_longest_file_name_has_a_journal():
    name = f"{'a' * 251}.csv"
    save("cat", name)
    save("dog", name)
    assert list_visible() == [name]


@skip_on_windows("it has no named pipes")
def test_pipe_is_refused_without_being_opened():
    os.mkfifo("keep.csv")
    with pytest.raises(SettingsError, match="pipe"):
        save("cat")


def test_object_storage_follows_the_same_rule(tmp_path):
    url = f"memory://{tmp_path.name}"
    bucket = fsspec.get_mapper(url)
    bucket["keep.csv"] = b"foreign"
    Path("a.mp4").write_text("video")
    for text in ("cat", "dog"):
        save(text, f"{url}/keep.csv")
        write_captions(Path("run"), Path("a.mp4").absolute(), [(0, 1)], [text])
        list(convert("run", "csv", url))
    assert {name: bucket[name] for name in bucket if "edited" in name} == {"keep.csv.edited": b"foreign"}
    for name in ("keep.csv", "caption.csv"):
        bucket[name] += b"mine"
    with pytest.raises(OutputError, match="has changed"):
        save("cow", f"{url}/keep.csv")
    with pytest.raises(OutputError, match="has changed"):
        convert("run", "csv", url)
