"""Packing loses and mixes up nothing, whatever else happens in the folder."""

import gc
import os
import shutil
import sys
import threading
import warnings
from collections import namedtuple
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import s3fs

from support.mocks.s3_server import objects, put, s3
from support.outputs.packed_datasets import SUFFIXES, check, extracted, files, videos
from video_features import OutputError, SettingsError, convert, extract, iter_features, load_features, open_index
from video_features._utils.signals import wait_for_result
from video_features.outputs import metadata_format
from video_features.outputs.datasets import packer, shard_index
from video_features.outputs.readers.caching import catalog
from video_features.storage.atomic_write import temporary_path
from video_features.storage.local_storage import LocalStorage
from video_features.storage.locks.claims import claim_path
from video_features.storage.object_storage import ObjectStorage

__all__ = ["s3"]  # a fixture
pytestmark = pytest.mark.usefixtures("installed_families")


def extract_without_packing(given: dict[str, np.ndarray], folder: Path | str, format: str, **settings: object) -> None:
    """Extract all videos, and stop before they are packed."""
    run = extract(
        given,
        "colour",
        output=folder,
        format=f"save_{format}",
        source_fps=25,
        device="cpu",
        **settings,  # type: ignore[arg-type]
    )
    for _ in given:
        next(run)
    run.close()


def test_foreign_files_are_kept(tmp_path: Path) -> None:
    extracted(videos(2), tmp_path, "parquet")
    others = [tmp_path / "colour" / name for name in ("train-00000-of-00001.parquet", "colour-00007.parquet")]
    for other in others:
        other.write_bytes(b"mine")
    extracted(videos(3), tmp_path, "parquet")
    assert [other.read_bytes() for other in others] == [b"mine"] * 2


def test_shard_of_a_newer_version_is_neither_read_nor_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as newer:
        for module in (metadata_format, shard_index, catalog):
            newer.setattr(module, "FORMAT_VERSION", 3)
        extracted(videos(2), tmp_path, "safetensors")
    before = {path: path.read_bytes() for path in tmp_path.rglob("colour-*.safetensors")}
    assert len(before) == 1
    with pytest.raises(Exception, match="written by a newer version of video_features"):
        extracted(videos(1, start=5), tmp_path, "safetensors")
    assert {path: path.read_bytes() for path in before} == before


def test_damaged_shard_is_set_aside(tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path, "parquet")
    (path,) = tmp_path.rglob("*.parquet")
    path.write_bytes(cut := path.read_bytes()[:-700])
    assert set(extracted(given, tmp_path, "parquet").values()) == {"done"}
    assert path.with_name(f"{path.name}.damaged").read_bytes() == cut and not path.exists()
    check(iter_features(tmp_path), given)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("share", [0.2, 0.7, 0.99])
def test_tar_truncated_anywhere_is_recomputed(share: float, tmp_path: Path) -> None:
    extracted(given := videos(8), tmp_path, "webdataset")
    (path,) = tmp_path.rglob("*.tar")
    path.write_bytes(path.read_bytes()[: int(share * (path.stat().st_size - 10240))])
    assert set(extracted(given, tmp_path, "webdataset").values()) == {"done"}
    check(iter_features(tmp_path), given)


@pytest.mark.parametrize("when", ["while it is written", "before it is removed"])
def test_video_rewritten_during_packing_keeps_its_new_version(
    when: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    extract_without_packing(videos(3), tmp_path, "parquet")
    changed = {**videos(3), "v2": np.zeros_like(videos(3)["v2"])}  # same length, so only its id differs

    def change() -> None:
        monkeypatch.setattr(packer.Packer, "_write_shard", original)
        extract_without_packing({"v2": changed["v2"]}, tmp_path, "parquet", overwrite=True)

    def write(self: packer.Packer, *given: object) -> None:
        if when == "before it is removed":
            original(self, *given)  # type: ignore[arg-type]
            change()
        else:
            change()
            original(self, *given)  # type: ignore[arg-type]

    original = packer.Packer._write_shard
    monkeypatch.setattr(packer.Packer, "_write_shard", write)
    extracted(videos(2), tmp_path, "parquet")
    assert ("rewritten while it was being packed" in caplog.text) == (when == "while it is written")
    check(iter_features(tmp_path), changed)
    extracted(videos(2), tmp_path, "parquet")
    check(iter_features(tmp_path), changed)
    assert not list((tmp_path / "colour" / "unpacked").rglob("*.safetensors"))


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", SUFFIXES)
def test_after_an_interrupted_overwrite_the_new_version_is_read(format: str, tmp_path: Path) -> None:
    extracted(given := videos(3), tmp_path, format)
    changed = {**given, "v2": np.zeros((7, 4, 6, 3), np.uint8)}
    extract_without_packing(changed, tmp_path, format, overwrite=True)
    check(iter_features(tmp_path), changed)
    assert len(load_features(tmp_path, video="v2")) == 7


def test_one_folder_has_one_dtype(tmp_path: Path) -> None:
    extracted(videos(2), tmp_path, "parquet")
    with pytest.raises(
        SettingsError, match=r'dtype="int8": the features in .*colour are float32.*another output folder'
    ):
        extracted(videos(2), tmp_path, "parquet", dtype="int8")


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", SUFFIXES)
def test_every_video_name_is_packed(format: str, tmp_path: Path) -> None:
    from support.media.media_files import gray_frames, write_video

    folder = tmp_path / "in"
    names = ["a.avi", "a/colour.avi", ".hidden.avi", "50% 'off'.avi"]
    if sys.platform == "linux":  # the only system with names that are not Unicode
        names.append(os.fsdecode(b"caf\xe9.avi"))
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        write_video(folder / "new.avi", gray_frames(2 + names.index(name)))
        (folder / "new.avi").rename(folder / name)
    settings = {"output": tmp_path / "out", "format": f"save_{format}", "device": "cpu"}
    paths = [str(folder / name) for name in names]
    outcomes = list(extract(paths, "colour", layout="mirror", input_root=folder, **settings))
    assert [outcome.reason for outcome in outcomes] == [""] * len(names)
    assert len([features.values["colour"] for features in iter_features(tmp_path / "out")]) == len(names)
    assert not list((tmp_path / "out").rglob("*_colour.safetensors"))


def test_two_formats_in_one_folder_do_not_mix(tmp_path: Path) -> None:
    extract_without_packing(videos(3), tmp_path, "parquet")
    extracted(videos(3), tmp_path, "safetensors")
    extracted(videos(3), tmp_path, "parquet")
    assert files(tmp_path) == ["colour/colour-00000.parquet", "colour/colour-00000.safetensors"]


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", SUFFIXES)
def test_features_are_read_while_a_run_packs_them(format: str, tmp_path: Path) -> None:
    extract_without_packing(given := videos(4), tmp_path, format)
    found = iter_features(tmp_path)
    first = next(found)
    extracted(given, tmp_path, format)
    check(iter([first, *found]), given)


def test_video_packed_by_another_run_is_not_extracted_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """In object storage, a run lists the outputs only once."""
    monkeypatch.setattr("video_features.storage.locks.folder_lock.SETTLE_SECONDS", 0)
    store, given = f"memory://{tmp_path.name}", videos(4)
    waiting = {name: given[name] for name in ("v2", "v3")}
    extract_without_packing(waiting, store, "parquet")
    run = extract(given, "colour", output=store, format="save_parquet", source_fps=25, device="cpu")
    assert next(run).status == "done"
    extracted(waiting, store, "parquet")
    assert [outcome.status for outcome in run] == ["done", "skipped", "skipped"]
    check(iter_features(store), given)


@pytest.mark.parametrize("format", SUFFIXES)
def test_full_disk_loses_no_finished_video(format: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    given, usage = videos(3), namedtuple("usage", "free")(1000)
    with monkeypatch.context() as full:
        full.setattr(shutil, "disk_usage", lambda path: usage)
        with pytest.raises(OutputError, match=r"No space left on device.*the next run packs them"):
            extracted(given, tmp_path, format)
    check(iter_features(tmp_path), given)
    extracted(given, tmp_path, format)
    assert files(tmp_path) == [f"colour/colour-00000{SUFFIXES[format]}"]


def test_leftovers_of_a_killed_process_are_replaced(tmp_path: Path) -> None:
    left = tmp_path / "colour" / "packing"
    for path in (temporary_path(left), left.with_name(".packing.tmp"), claim_path(tmp_path, left)):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("of-a-process-that-has-ended.lease")
    extracted(videos(2), tmp_path, "parquet")
    assert [path.name for path in (tmp_path / "colour").glob(".*")] == []


@pytest.mark.slow
def test_replacing_videos_rewrites_each_a_bounded_number_of_times(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(packer, "MAX_SHARD_VIDEOS", 5)
    monkeypatch.setattr("video_features.outputs.datasets.packer.MAX_SHARD_VIDEOS", 5)
    extracted(given := videos(30), tmp_path, "parquet")
    written: list[int] = []
    original = packer.Packer._write_shard

    def write(self: packer.Packer, found: list[object], *more: object, **named: object) -> None:
        written.append(len(found))
        original(self, found, *more, **named)  # type: ignore[arg-type]

    monkeypatch.setattr(packer.Packer, "_write_shard", write)
    shuffled = {
        f"v{k}": np.full((k + 1, 4, 6, 3), 7, np.uint8) for k in np.random.default_rng(0).permutation(30) if k != 1
    }
    extracted(shuffled, tmp_path, "parquet", overwrite=True)
    assert sum(written) <= 2 * 30 and max(written) <= 5
    check(iter_features(tmp_path), {**shuffled, "v1.x": given["v1.x"]})


def test_local_files_are_removed_only_if_unchanged(tmp_path: Path) -> None:
    folder = tmp_path / "files"
    folder.mkdir()
    for name in ("a", "b"):
        (folder / name).write_bytes(b"old")
    storage = LocalStorage(tmp_path)
    stamps = storage.stat_files("files")
    (folder / "new").write_bytes(b"new")
    (folder / "new").replace(folder / "b")
    storage.remove_unchanged(stamps)
    assert [path.name for path in folder.iterdir()] == ["b"]


def test_object_that_is_rewritten_after_the_last_listing_is_kept(
    s3: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = f"{s3}/{tmp_path.name}"
    for name in ("a*", "ab", "c"):
        put(f"{url}/files/{name}", b"old")
    storage = ObjectStorage(url)
    stats = storage.stat_files("files")
    find = storage._fs.find

    def find_then_rewrite(*arguments: Any, **options: Any) -> Any:
        found = find(*arguments, **options)
        put(f"{url}/files/ab", b"newer")
        return found

    monkeypatch.setattr(storage._fs, "find", find_then_rewrite)
    storage.remove_unchanged(stats)
    assert objects(url) == {"files/ab": 5}


def test_unchanged_objects_are_removed_by_a_server_without_conditional_deletes(
    s3: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*arguments: Any, **options: Any) -> None:
        raise s3fs.errors.ERROR_CODE_TO_EXCEPTION["NotImplemented"]("the server answered 501")

    url = f"{s3}/{tmp_path.name}"
    for name in ("a", "b"):
        put(f"{url}/files/{name}", b"old")
    storage = ObjectStorage(url)
    stats = storage.stat_files("files")
    put(f"{url}/files/b", b"newer")
    monkeypatch.setattr(storage._fs, "call_s3", refuse)
    storage.remove_unchanged(stats)
    assert objects(url) == {"files/b": 5}


@pytest.mark.parametrize("command", ["extract", "convert"])
def test_closed_run_stops_packing(command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A packer that outlived its run would hold the lock, and remove files while the next run rewrites them."""
    is_packing = threading.Event()

    def pack_until_stopped(self: packer.Packer, *, everything: bool) -> None:
        is_packing.set()
        wait_for_result(Future())

    given, output = videos(3), tmp_path / "out"
    with monkeypatch.context() as patch:
        patch.setattr(packer, "MAX_SHARD_VIDEOS", 2)
        patch.setattr(packer.Packer, "pack", pack_until_stopped)
        if command == "extract":
            run = extract(given, "colour", output=output, format="parquet", source_fps=25, device="cpu")
        else:
            extracted(given, tmp_path / "arrays", "numpy")
            run = convert(tmp_path / "arrays", "parquet", output)
        assert [next(run).status for _ in given] == ["done"] * 3
        assert is_packing.wait(60)
        run.close()
    assert "packing" not in [thread.name for thread in threading.enumerate()]
    assert set(extracted(given, output, "parquet").values()) == {"already extracted"}
    assert files(output) == ["colour/colour-00000.parquet"]


def test_videos_stay_unpacked_if_their_shard_cannot_be_read_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    as_text = shard_index.ShardIndex.as_text
    with monkeypatch.context() as patch:
        patch.setattr(
            shard_index.ShardIndex, "as_text", lambda self: as_text(self) if len(self.entries) == 1 else "damaged"
        )
        with pytest.raises(OutputError, match="cannot be read back; the finished videos stay in the folder `unpacked`"):
            extracted(given := videos(5), tmp_path, "safetensors")
        assert files(tmp_path) == [f"colour/unpacked/safetensors/{name}_colour.safetensors" for name in given]
    assert set(extracted(given, tmp_path, "safetensors").values()) == {"already extracted"}
    assert files(tmp_path) == ["colour/colour-00000.safetensors"]
    check(iter_features(tmp_path), given)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", SUFFIXES)
def test_reader_in_a_reference_cycle_closes_its_shards(format: str, tmp_path: Path) -> None:
    """The garbage collector finalizes the objects of a cycle in any order, and an open file then warns."""
    extracted(videos(2), tmp_path, format)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", ResourceWarning)
        gc.disable()
        try:
            index = open_index(tmp_path)
            cycle: list[object] = [index, index.videos]
            gc.collect(0)  # the files will be in a younger generation than the reader, and so are finalized first
            assert len(index.load(index.videos[0]).embeddings)
            cycle.append(cycle)
            del index, cycle
            gc.collect()
        finally:
            gc.enable()
    assert [str(warning.message) for warning in caught if tmp_path.name in str(warning.message)] == []


def test_large_arrays_are_memory_mapped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.outputs.formats.safetensors.MIN_MAPPED_BYTES", 0)
    extracted(given := videos(3), tmp_path, "safetensors")
    assert isinstance(next(iter(iter_features(tmp_path))).values["colour"], np.memmap)
    check(iter_features(tmp_path), given)
