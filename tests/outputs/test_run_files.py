"""Readers parse each run's list of videos once, and the cache changes no answer."""

import errno
import shutil

import pytest

from support.media.media_files import gray_frames, write_video
from support.running import extract_colour
from video_features import OutputError, open_index
from video_features.outputs.run_log import RUNS_FOLDER, RunLog
from video_features.storage.local_storage import LocalStorage

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture
def out(tmp_path, monkeypatch):
    """Four runs, of which only the first had the damaged video x."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "cache"))
    for count, name in enumerate("abcd", 1):
        write_video(tmp_path / f"{name}.mp4", gray_frames(count))
    (tmp_path / "x.mp4").write_text("no video")
    for names in ("ax", "ab", "abc", "bcd"):
        extract_colour([f"{name}.mp4" for name in names])
    return tmp_path / "out"


def list_videos(out):
    return ["".join(video.path[-5] for video in run.videos) for run in RunLog(out).list_runs()]


def test_only_new_runs_are_read(out, monkeypatch):
    assert list_videos(out) == ["bcd", "a", "x"]
    extract_colour(["a.mp4", "b.mp4"])
    names, read = [], LocalStorage.read
    monkeypatch.setattr(LocalStorage, "read", lambda self, name, *rest: names.append(name) or read(self, name, *rest))
    assert list_videos(out) == ["ab", "cd", "x"]
    assert len(open_index(out).find_unfinished("colour")) == 1
    assert sum(name.startswith(RUNS_FOLDER) for name in names) == 1


@pytest.mark.parametrize("is_removed", [True, False])
def test_lost_run_no_longer_hides_earlier_runs(is_removed, out, tmp_path):
    list_videos(out)
    (latest,) = (path for path in (out / RUNS_FOLDER).iterdir() if "d.mp4" in path.read_text())
    latest.write_bytes(bytes(100))
    if is_removed:
        latest.unlink()
    assert list_videos(out) == ["abc", "x"]
    shutil.rmtree(tmp_path / "cache")
    assert list_videos(out) == ["abc", "x"]


def test_io_error_does_not_make_a_run_look_unfinished(out, monkeypatch):
    for path in list((out / RUNS_FOLDER).iterdir()):
        path.with_suffix(".end").write_text("3")
    read = LocalStorage.read

    def fail_on_end_files(storage, name, *rest):
        if name.endswith(".end"):
            raise OSError(errno.EIO, "Input/output error")
        return read(storage, name, *rest)

    monkeypatch.setattr(LocalStorage, "read", fail_on_end_files)
    with pytest.raises(OutputError, match="cannot be read"):
        list_videos(out)
