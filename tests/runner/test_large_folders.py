"""What commands cost on a folder that was seen before, as counts, and that its catalog changes no answer."""

import os
import pickle
import shutil
import time
from collections import Counter
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video
from support.mocks.file_calls import record_path_calls
from support.mocks.s3_server import delayed, s3
from video_features import extract, iter_features, load_features, open_index, search, status
from video_features.outputs.readers.caching import catalog
from video_features.outputs.readers.caching.catalog_entry import CatalogEntry
from video_features.outputs.readers.layouts import discovery
from video_features.outputs.readers.videos import output_listing
from video_features.storage.caches.disk_cache import cache_folder

__all__ = ["s3"]  # a fixture
pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]
COUNT = 12


def write(path, number):
    """A video of one color, whose red level is `20 * number`."""
    path.parent.mkdir(exist_ok=True)
    frames = [np.full((2, 2, 3), (20 * number, 100, 250 - 20 * number), np.uint8)] * 2
    return write_video(path, frames, codec="rawvideo", pix_fmt="bgr24")


def get_number(features):
    return round(float(features.embeddings[0, 0]) / 20)


def restart():
    """Forget what this process holds in memory, and let the file system's clock tick."""
    discovery._recent_catalogs.clear()
    catalog._open_catalogs.clear()
    time.sleep(2 * catalog.FINE_TICK_NS / 1e9)


class Folder:
    def __init__(self, base, format):
        self.videos, self.out, self.format = base / "videos", base / "out", format

    def run(self, videos=None, **settings):
        outcomes = extract(
            videos or self.videos, "colour", output=self.out, format=self.format, device="cpu", **settings
        )
        return list(outcomes)

    def count_statuses(self):
        return Counter(outcome.status for outcome in self.run())


@pytest.fixture
def folder(request, tmp_path, monkeypatch):
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setattr("video_features.runtimes.model_runner.has_openvino", lambda: False)
    monkeypatch.setattr(catalog, "MIN_LOCAL_OUTPUTS", 0)
    folder = Folder(tmp_path.resolve(), getattr(request, "param", "numpy"))
    for number in range(COUNT):
        write(folder.videos / f"v{number:02}.avi", number)
    for _ in range(2):
        folder.run()
        restart()
    return folder


both_layouts = pytest.mark.parametrize("folder", ["numpy", "parquet"], indirect=True)


@pytest.fixture
def opened(folder, monkeypatch):
    """The names of the output files that are opened from now on."""
    names = []

    def record(path, mode="r", *arguments, **keywords):
        if str(path).startswith(str(folder.out / "colour")) and Path(path).exists():
            names.append(Path(path).name)
        return open(path, mode, *arguments, **keywords)  # noqa: PTH123

    monkeypatch.setattr("video_features.storage.local_storage.open", record, raising=False)
    return names


@pytest.fixture
def restored(folder, monkeypatch):
    """The names of the outputs whose metadata is restored from now on."""
    names = set()
    to_metadata = CatalogEntry.to_metadata
    monkeypatch.setattr(CatalogEntry, "to_metadata", lambda self: names.add(self.name) or to_metadata(self))
    return names


@both_layouts
def test_rerun_and_status_open_no_output(folder, opened, restored):
    outcomes = folder.run()
    restart()
    (report,) = status(folder.out)
    assert [outcome.status for outcome in outcomes] == ["skipped"] * COUNT and report.done == COUNT
    # The first video is an example of its kind, and decides whether the model is loaded early.
    assert not [name for name in opened if not name.startswith("v00_")] and restored == {"v00"}
    assert [get_number(outcome.features) for outcome in pickle.loads(pickle.dumps(outcomes))] == list(range(COUNT))


def test_rerun_takes_one_stat_per_output_file(folder, monkeypatch):
    calls = record_path_calls(monkeypatch, folder.out / "colour")
    folder.run()
    files = [Path(path) for path in calls if "v07" in path]
    assert sorted(files) == sorted((folder.out / "colour").glob("v07*")) and len(files) == 5


def test_shard_touches_only_its_own_files(folder, monkeypatch):
    calls = record_path_calls(monkeypatch, folder.out.parent)
    outcomes = folder.run(shard="2/6")
    names = {Path(path).name[:3] for path in calls if Path(path).name.startswith(("v0", "v1"))}
    assert len(outcomes) == 2 and names == {Path(outcome.location).stem for outcome in outcomes}


def test_shards_agree_on_a_name_that_two_videos_want(folder):
    write(folder.videos / "v00.mov.avi", 1).rename(folder.videos / "v00.mkv")
    outcomes = {Path(outcome.location).name: outcome for shard in ("1/2", "2/2") for outcome in folder.run(shard=shard)}
    assert outcomes["v00.avi"].status == "skipped" and "which comes first" in outcomes["v00.mkv"].reason


def test_new_video_touches_no_other_output_and_a_copy_is_still_found(folder, monkeypatch):
    calls = record_path_calls(monkeypatch, folder.out.parent)
    (new,) = folder.run(write(folder.videos / "new.avi", COUNT))
    assert new.status == "done" and not [path for path in calls if "v0" in Path(path).name]
    (copy,) = folder.run(shutil.copy(folder.videos / "v03.avi", folder.videos / "copy.avi"))
    assert copy.reason == f"same as {folder.videos / 'v03.avi'}"


def test_output_that_another_user_has_added_is_found(folder, monkeypatch, tmp_path):
    with monkeypatch.context() as patch:
        patch.setenv("TORCH_HOME", str(tmp_path / "colleague"))
        folder.run(write(folder.videos / "theirs.avi", COUNT))
    restart()
    (outcome,) = folder.run((folder.videos / "theirs.avi").rename(folder.videos / "mine.avi"))
    assert outcome.change == "moved"


@both_layouts
def test_loading_and_searching_restore_only_what_they_return(folder, restored):
    assert get_number(open_index(folder.out).load("v07.avi")) == 7 and restored == {"v07"}
    search(folder.out, like=folder.videos / "v07.avi")
    restart()
    restored.clear()
    (hit,) = search(folder.out, like=folder.videos / "v05.avi", top=1)
    assert hit.path == str(folder.videos / "v05.avi") and restored <= {"v00", "v04", "v05", "v06"}


def truncate(path):
    path.write_bytes(path.read_bytes()[:-4])


def overwrite_and_keep_size_and_time(path):
    before = path.stat()
    path.write_bytes(bytes(before.st_size))
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.sample(ci=3)
@pytest.mark.parametrize("file", ["v03_colour.npy", "v03_fps.npy", "v03_colour.json"])
@pytest.mark.parametrize("damage", [truncate, overwrite_and_keep_size_and_time, Path.unlink])
def test_checked_output_is_redone_after_damage(folder, damage, file):
    if os.name == "nt" and damage is overwrite_and_keep_size_and_time:
        pytest.skip("Windows has no time of the last change")
    damage(folder.out / "colour" / file)
    restart()
    (report,) = status(folder.out)
    assert (report.done, report.left) == (COUNT - 1, 1)
    assert folder.count_statuses() == {"skipped": COUNT - 1, "done": 1}
    assert get_number(load_features(folder.out, video="v03")) == 3


def corrupt(path):
    content = path.read_bytes()
    path.write_bytes(content.replace(b"v03", b"v02", 1) if b"v03" in content else content[::-1])


@both_layouts
@pytest.mark.parametrize("damage", [truncate, corrupt, Path.unlink])
def test_damaged_catalog_changes_no_answer(folder, damage):
    files = list((cache_folder() / "catalogs").glob("*/*"))
    assert files
    for path in files:
        damage(path)
    found = [(features.name, get_number(features)) for features in iter_features(folder.out)]
    assert found == [(f"v{number:02}", number) for number in range(COUNT)]
    assert folder.count_statuses() == {"skipped": COUNT}


def test_catalog_is_extended_and_not_rewritten(folder):
    before = {path: path.read_bytes() for path in (cache_folder() / "catalogs").glob("*/entries-*")}
    write(folder.videos / "new.avi", COUNT)
    folder.run()
    after = {path: path.read_bytes() for path in (cache_folder() / "catalogs").glob("*/entries-*")}
    (added,) = after.keys() - before.keys()
    assert before.items() < after.items() and b'"new"' in after[added] and b"v03" not in after[added]


def test_moved_videos_are_grouped_alike_in_batches_and_one_by_one(folder, monkeypatch):
    monkeypatch.setattr(output_listing, "BATCH_OUTPUTS", 2)
    (folder.videos / "v00.avi").rename(folder.videos / "z.avi")
    folder.run()
    expected = [(f"v{number:02}", number) for number in range(1, COUNT)] + [("z", 0)]
    assert [(features.name, get_number(features)) for features in iter_features(folder.out)] == expected
    index = pickle.loads(pickle.dumps(open_index(folder.out)))
    video = index.find("v00")
    assert video.path == str(folder.videos / "z.avi") and video is index.videos[-1] and len(index.videos) == COUNT


def test_load_by_name_does_not_list_the_videos_in_object_storage(folder, s3):
    url = f"{s3}/by_name"
    list(extract(folder.videos, "colour", output=url, device="cpu"))
    with delayed(seconds=0) as proxy:
        assert get_number(load_features(url, video="v07", feature="colour")) == 7
        requests = [line.replace("%2F", "/") for line in proxy.requests]
    assert not [line for line in requests if "prefix=by_name/colour/&" in line], "\n".join(requests)
    assert len(requests) <= 20, "\n".join(requests)
