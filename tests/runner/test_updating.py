"""An output folder follows its videos when they are moved, renamed, touched, copied, changed and deleted."""

import errno
import gc
import hashlib
import json
import os
import re
import shutil
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fsspec
import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner, Result
from torch.nn import Identity

from plugins import channel, colour
from support.media.media_files import gray_frames, write_video
from support.mocks.file_calls import fail_to_read, make_read_only
from support.platforms import is_case_sensitive, portable
from support.running import extract_colour, extract_refused
from support.stress import changing_archive
from support.stress.changing_archive import check_users_outputs, encode, to_content
from video_features import (
    Outcome,
    OutputError,
    SettingsError,
    Video,
    extract,
    iter_features,
    load_features,
    open_index,
    plan,
    status,
)
from video_features.cli.main import cli
from video_features.errors import WriteError
from video_features.extraction import WithHead
from video_features.inputs.tasks import Task
from video_features.media.identification import fingerprint, sample_digest
from video_features.outputs.datasets import dataset
from video_features.viewer.folder_contents import FolderContents

DESTINATIONS = ["numpy", "parquet", "lance", "numpy in object storage"]


@pytest.fixture(autouse=True)
def embedded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The content of each frame that the model has seen."""
    contents: list[int] = []

    def preprocess(rgb: Any) -> Any:
        contents.append(to_content(rgb[0, 0]))
        return colour.mean_and_size(rgb)

    colour.change_stream(monkeypatch, preprocess=preprocess)
    monkeypatch.chdir(tmp_path)
    return contents


@pytest.fixture
def bytes_read(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The size of each sample and of each whole file that is hashed."""
    sizes: list[int] = []

    class Counting:
        def __init__(self) -> None:
            self.digest = hashlib.new("sha256")
            self.hexdigest = self.digest.hexdigest

        def update(self, block: bytes) -> None:
            sizes.append(len(block))
            self.digest.update(block)

    def hash_files(paths: list[Path], on_block: Any) -> str:
        sizes.extend(path.stat().st_size for path in paths)
        return hash_whole_files(paths, on_block)

    hash_whole_files = fingerprint.hash_files
    monkeypatch.setattr(fingerprint, "hash_files", hash_files)
    monkeypatch.setattr(sample_digest, "hashlib", type("hashlib", (), {"sha256": Counting}))
    return sizes


@pytest.fixture(params=DESTINATIONS)
def destination(request: pytest.FixtureRequest) -> Iterator[dict[str, str]]:
    is_remote = "object storage" in request.param
    yield {"output": "memory://updating/out" if is_remote else "out", "format": request.param.split()[0]}
    if is_remote:
        fsspec.filesystem("memory").rm("/updating", recursive=True)


def write(**contents: int) -> None:
    """`write(v__a=1)` writes `v/a.avi`."""
    for name, content in contents.items():
        write_file(f"{name.replace('__', '/')}.avi", encode(content))


def write_file(path: str, content: bytes) -> None:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_bytes(content)


def write_large(path: str) -> Path:
    """Write 2 MB of uncompressed video."""
    Path(path).parent.mkdir(exist_ok=True)
    return write_video(Path(path), gray_frames(40, 128, 128), codec="rawvideo", pix_fmt="bgr24")


def edit_in_place(path: Path, share: float) -> None:
    with path.open("r+b") as file:
        file.seek(int(path.stat().st_size * share))
        file.write(b"edited")


def summarize(outcomes: list[Outcome]) -> list[tuple[str, str]]:
    return [(outcome.status, outcome.change) for outcome in outcomes]


def listed(folder: str = "out") -> dict[str, int]:
    index = open_index(folder)
    return {
        portable(os.path.relpath(video.path)): to_content(index.load(video).embeddings[0]) for video in index.videos
    }


def list_open_files() -> list[str]:
    return [os.path.realpath(link) for link in Path("/proc/self/fd").iterdir()]


def command(line: str) -> Result:
    return CliRunner().invoke(cli, line.split())


def remove_fingerprints(folder: str = "out") -> None:
    """Turn the sidecars into those of an older release."""
    for path in Path(folder).rglob("*_colour.json"):
        metadata = json.loads(path.read_text())
        for key in ("sha256", "sample_digest", "relative_path", "default_name"):
            del metadata["source"][key]
        path.write_text(json.dumps(metadata))


# Moving, renaming, touching and copying


def test_no_model_runs_for_known_content(destination: dict[str, str], embedded: list[int]) -> None:
    write(v__a=1, v__b=2, v__c=3)
    assert summarize(extract_colour(**destination)) == [("done", "new")] * 3
    Path("v").rename("w")
    Path("w/a.avi").rename("w/holiday.avi")
    os.utime("w/b.avi", (2e9, 2e9))
    shutil.copy("w/c.avi", "w/copy.avi")
    embedded.clear()
    outcomes = extract_colour("w", **destination)
    assert summarize(outcomes) == [("skipped", "moved"), ("skipped", "moved"), ("done", "new"), ("done", "moved")]
    assert [to_content(outcome.features.embeddings[0]) for outcome in outcomes] == [2, 3, 3, 1]
    assert not embedded
    folder = destination["output"]
    assert listed(folder) == {"w/b.avi": 2, "w/c.avi": 3, "w/copy.avi": 3, "w/holiday.avi": 1}
    assert sorted(features.name for features in iter_features(folder)) == ["b", "c", "copy", "holiday"]
    for old_name in ("a", "a.avi", "v/a.avi"):
        assert to_content(load_features(folder, video=old_name).embeddings[0]) == 1
        assert open_index(folder).find(old_name).path == os.path.realpath("w/holiday.avi")
    assert summarize(extract_colour("w", **destination)) == [("skipped", "")] * 4


def test_video_that_gets_its_first_stem_back_is_not_missing() -> None:
    write(v__a=1)
    extract_colour()
    for old, new in (("a.avi", "b.avi"), ("b.avi", "a.mov")):
        Path("v", old).rename(Path("v", new))
        extract_colour()
    assert listed() == {"v/a.mov": 1}


def test_rows_of_a_table_get_the_new_path() -> None:
    import pyarrow.parquet

    write(v__a=1)
    extract_colour(format="parquet")
    Path("v").rename("w")
    extract_colour("w", format="parquet")
    (shard,) = Path("out/colour").glob("*.parquet")
    assert pyarrow.parquet.read_table(shard)["source"].to_pylist() == [os.path.realpath("w/a.avi")] * 2


def test_identical_new_videos_are_embedded_once_and_keep_their_order(embedded: list[int]) -> None:
    write(v__a=1, v__b=1, v__c=2, v__d=1)
    assert [outcome.features.name for outcome in extract_colour()] == ["a", "b", "c", "d"]
    assert sorted(embedded) == [1, 1, 2, 2]
    assert listed() == {"v/a.avi": 1, "v/b.avi": 1, "v/c.avi": 2, "v/d.avi": 1}


def test_identical_videos_that_are_deleted_after_extraction_keep_both_ids() -> None:
    for number, name in enumerate(["first", "second"]):
        write_file(f"v/{name}.avi", encode(1))
        os.utime(f"v/{name}.avi", (number, number))
        extract_colour()
        Path(f"v/{name}.avi").unlink()
    assert [features.name for features in iter_features("out")] == ["first", "second"]


def test_features_that_are_not_extracted_again_follow_a_rename(installed_families: None) -> None:
    write(v__a=1)
    extract_colour()
    Path("v/a.avi").rename("v/b.avi")
    list(extract("v", "trouble", output="out", device="cpu", prune=True))
    (video,) = open_index("out").videos
    assert video.path == os.path.realpath("v/b.avi") and sorted(video.outputs) == ["colour", "trouble"]


def test_name_means_the_video_that_has_it_now(installed_families: None) -> None:
    write(v__a=1, v__b=2)
    list(extract("v", "colour,trouble", output="out", device="cpu"))
    write(v__a=2, v__b=1)
    extract_colour(overwrite=True)
    for name in ("a", "v/a.avi"):
        assert [
            to_content(load_features("out", video=name, feature=one).embeddings[0]) for one in ("colour", "trouble")
        ] == [2, 2]


def test_swapped_names_need_overwrite() -> None:
    write(v__a=1, v__b=2)
    extract_colour()
    write(v__a=2, v__b=1)
    assert summarize(extract_colour()) == [("failed", "changed")] * 2
    extract_colour(overwrite=True)
    assert listed() == {"v/a.avi": 2, "v/b.avi": 1}


def test_damaged_output_is_not_copied(embedded: list[int]) -> None:
    write(v__a=1)
    extract_colour()
    np.save("out/colour/a_colour.npy", np.zeros((2, 5), np.float32))
    shutil.copy("v/a.avi", "v/b.avi")
    assert to_content(extract_colour("v/b.avi")[0].features.embeddings[0]) == 1


def test_table_of_segments_is_not_carried_over_to_a_copy() -> None:
    write_large("v/a.avi")
    shutil.copy("v/a.avi", "v/b.avi")
    Path("parts.csv").write_text("path,start_seconds,end_seconds\nv/a.avi,0,0.2\nv/b.avi,0,0.4\n")
    assert [len(outcome.features) for outcome in extract_colour(segments="parts.csv")] == [5, 10]


def test_folder_of_frames_is_recognized(embedded: list[int]) -> None:
    import PIL.Image

    Path("frames").mkdir()
    for number in range(3):
        PIL.Image.new("RGB", (4, 4), changing_archive.get_color(number)).save(f"frames/{number}.bmp")
    extract_colour("frames", source_fps=1)
    shutil.copytree("frames", "copy", copy_function=shutil.copy)
    assert extract_colour("copy", source_fps=1)[0].status == "done" and embedded == [0, 1, 2]


# Fingerprints


def test_fingerprint_is_the_sha256_of_the_file() -> None:
    path = write_large("v/a.avi")
    assert extract_colour()[0].features.record["source"]["sha256"] == hashlib.sha256(path.read_bytes()).hexdigest()


@pytest.mark.parametrize("moves", [False, True])
def test_edit_of_the_same_size_is_never_accepted(moves: bool) -> None:
    path = write_large("v/a.avi")
    extract_colour()
    before = path.stat()
    edit_in_place(path, 0.3)  # in none of the sampled blocks
    if moves:
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
        Path("v").rename("w")
    else:
        assert open_index("out").videos[0].is_changed and status("out")[0].done == 0
    (outcome,) = extract_colour("w" if moves else "v")
    assert outcome.status == "failed" and "overwrite=True" in outcome.reason


def test_unchanged_video_is_not_read(bytes_read: list[int]) -> None:
    path = write_large("v/a.avi")
    extract_colour()
    assert path.stat().st_size in bytes_read
    bytes_read.clear()
    assert extract_colour()[0].status == "skipped" and status("out")[0].done == 1 and not bytes_read


def test_short_range_does_not_read_the_whole_file(bytes_read: list[int], embedded: list[int]) -> None:
    path = write_large("v/a.avi")
    extract_colour(Video(path, 0, 0.2))
    embedded.clear()
    Path("v").rename("w")
    assert summarize(extract_colour(Video("w/a.avi", 0, 0.2))) == [("skipped", "moved")] and not embedded
    os.utime("w/a.avi", (2e9, 2e9))
    assert "may have changed" in extract_colour(Video("w/a.avi", 0, 0.2))[0].reason
    assert sum(bytes_read) < Path("w/a.avi").stat().st_size / 4


def test_legacy_outputs_get_a_fingerprint_without_being_rewritten(embedded: list[int]) -> None:
    write(v__a=1, v__b=2)
    extract_colour()
    remove_fingerprints()
    sidecar = Path("out/colour/a_colour.json").read_bytes()
    embedded.clear()
    assert summarize(extract_colour()) == [("skipped", "")] * 2
    Path("v/b.avi").rename("v/c.avi")
    assert summarize(extract_colour()) == [("skipped", ""), ("done", "moved")]
    assert Path("out/colour/a_colour.json").read_bytes() == sidecar
    os.utime("v/a.avi", (2e9, 2e9))
    assert extract_colour()[0].status == "skipped" and not embedded
    assert listed() == {"v/a.avi": 1, "v/c.avi": 2}


def test_legacy_outputs_with_equal_size_and_time_are_not_guessed() -> None:
    write(v__a=1, w__c=3)
    for path in Path().glob("?/*.avi"):
        os.utime(path, (1e9, 1e9))  # as from one archive
    extract_colour()
    remove_fingerprints()
    shutil.rmtree("v")
    assert to_content(extract_colour("w")[0].features.embeddings[0]) == 3


def write_trials(*paths: str) -> None:
    """Write videos from one archive, whose sizes, times and samples are equal. Frame 12 has the content."""
    for content, path in enumerate(paths):
        frames = list(gray_frames(40, 128, 128))
        frames[12] = np.full((128, 128, 3), changing_archive.get_color(content), np.uint8)
        Path(path).parent.mkdir(exist_ok=True)
        write_video(Path(path), frames, codec="rawvideo", pix_fmt="bgr24")
        os.utime(path, (1.7e9, 1.7e9))


@pytest.mark.parametrize("deletes_first", [False, True])
def test_equal_samples_are_no_proof_for_a_copy(deletes_first: bool) -> None:
    write_trials("v/a.avi", "v/b.avi")
    extract_colour(Video("v/a.avi", 0.48, 0.52))
    if deletes_first:
        Path("v/a.avi").unlink()
    (outcome,) = extract_colour(Video("v/b.avi", 0.48, 0.52))
    assert to_content(outcome.features.embeddings[0]) == 1 and len(open_index("out").videos) == 2


def test_equal_samples_are_no_proof_for_a_move_while_the_original_exists() -> None:
    write_trials("day1/a.avi", "day2/a.avi")
    extract_colour(Video("day1/a.avi", 0.48, 0.52))
    assert "belong to another video" in extract_colour(Video("day2/a.avi", 0.48, 0.52))[0].reason
    shutil.copytree("day1", "scratch")
    assert summarize(extract_colour(Video("scratch/a.avi", 0.48, 0.52))) == [("skipped", "moved")]


# Changes during a run, other runs and other users


def swap(first: str, second: str) -> None:
    Path(first).rename("spare")
    Path(second).rename(first)
    Path("spare").rename(second)


def assert_values_match_digests() -> None:
    for features in iter_features("out"):
        content = encode(to_content(features.embeddings[0]))
        assert features.record["source"]["sha256"] == hashlib.sha256(content).hexdigest()


@pytest.mark.parametrize("step", ["identify_again", "open", "check_unchanged"])
def test_metadata_names_the_file_that_was_decoded(step: str, monkeypatch: pytest.MonkeyPatch) -> None:
    write(v__a=1, v__b=2)
    for path in Path("v").iterdir():
        os.utime(path, (1e9, 1e9))
    original = getattr(Task, step)

    def swap_first(task: Task, *arguments: Any) -> Any:
        if threading.current_thread() is not threading.main_thread():
            swap("v/a.avi", "v/b.avi")
        return original(task, *arguments)

    monkeypatch.setattr(Task, step, swap_first)
    (outcome,) = extract_colour("v/a.avi")
    if step == "identify_again":  # while it was queued
        assert to_content(outcome.features.embeddings[0]) == 2
    else:
        assert "changed while it was being read" in outcome.reason and not list(iter_features("out"))
    assert_values_match_digests()


@pytest.mark.sample(quick=1)
def test_features_that_were_listed_are_not_paired_with_other_arrays(destination: dict[str, str]) -> None:
    write(v__a=1, v__b=2)
    extract_colour(**destination)
    index = open_index(destination["output"])
    skipped = extract_colour(**destination)[0].features
    write(v__a=3)
    extract_colour(**destination, overwrite=True)
    for load in (lambda: index.load("a"), lambda: skipped):
        with pytest.raises(OutputError, match="another run has replaced these features"):
            load().embeddings  # noqa: B018
    assert to_content(index.load("b").embeddings[0]) == 2


def test_features_that_were_listed_still_load_after_a_move(destination: dict[str, str]) -> None:
    write(v__a=1)
    extract_colour(**destination)
    index = open_index(destination["output"])
    Path("v").rename("w")
    extract_colour("w", **destination)
    assert to_content(index.load("a").embeddings[0]) == 1


def test_no_copy_is_taken_from_a_shard_that_another_run_replaced() -> None:
    write(v__a=1, v__b=2, w__copy_a=1, w__copy_b=2)
    for path in ("v/a.avi", "v/b.avi"):
        extract_colour(path, format="parquet")
    copies = extract("w", "colour", output="out", format="parquet", device="cpu")
    next(copies)
    write(v__b=3)
    extract_colour("v/b.avi", format="parquet", overwrite=True)
    assert [to_content(outcome.features.embeddings[0]) for outcome in copies] == [2]
    assert_values_match_digests()


def test_loading_warns_once_if_the_path_has_other_content(caplog: pytest.LogCaptureFixture) -> None:
    write(v__a=1, v__b=2)
    extract_colour()
    write(v__a=3, v__b=4)
    for _ in range(2):
        load_features("out", video="v/a.avi")
        open_index("out").load("b")
    assert [portable(message.split(": ")[0])[-7:] for message in caplog.messages] == ["v/a.avi", "v/b.avi"]
    assert "changed since extraction" in caplog.text


@pytest.mark.parametrize("has_namesake", [False, True])
def test_overwriting_one_changed_video_replaces_its_own_outputs(has_namesake: bool) -> None:
    write(v__2024__a=2, **({"v__a": 1} if has_namesake else {"v__b": 1}))
    extract_colour(recursive=True)
    write(v__2024__a=3)
    assert [outcome.features.name for outcome in extract_colour("v/2024/a.avi", overwrite=True)] == ["2024/a"]
    assert sorted(listed().values()) == [1, 3] and len(list(iter_features("out"))) == 2


def test_concurrent_runs_do_not_choose_the_same_name() -> None:
    write(site1__a=1, site1__z=2, site2__z=3)
    extract_colour("site1/a.avi")
    first = extract("site1", "colour", output="out", device="cpu", recursive=True, overwrite=True)
    next(first)
    extract_colour("site2", recursive=True, overwrite=True)
    assert [outcome.features.name for outcome in first] == ["z.avi"]
    assert listed() == {"site1/a.avi": 1, "site1/z.avi": 2, "site2/z.avi": 3}


@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO, errno.ESTALE])
@pytest.mark.parametrize("file", ["a_colour.json", "a_colour.npy", ".parquet"])
def test_unreadable_outputs_are_not_replaced(file: str, number: int, embedded: list[int]) -> None:
    write(v__a=1)
    format = "parquet" if file == ".parquet" else "numpy"
    extract_colour(format=format)
    embedded.clear()
    for path in Path("out/colour").glob("*.json"):  # otherwise the run may know the sidecar from its cache
        path.touch()
        path.parent.touch()
    with pytest.MonkeyPatch.context() as patch:
        fail_to_read(patch, file, number)
        if format == "parquet" or (file == "a_colour.json" and number != errno.EACCES):  # the folder's kind is unknown
            with pytest.raises(OutputError, match=re.escape(os.strerror(number))):
                extract_colour(format=format, overwrite=True)
        else:
            (outcome,) = extract_colour(format=format, overwrite=True)
            assert (outcome.status, outcome.fault) == ("failed", "storage") and os.strerror(number) in outcome.reason
    assert not embedded and listed() == {"v/a.avi": 1}


def test_unreadable_video_is_neither_changed_nor_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    write(v__a=1, v__b=2)
    extract_colour()
    fail_to_read(monkeypatch, "v/a.avi", errno.EIO)
    assert extract_colour(prune=True)[0].fault == "storage"
    video = open_index("out").videos[0]
    assert video.name == "a" and not video.is_missing and not video.is_changed


@pytest.mark.parametrize("forbidden", ["out/lost+found", "out/colour/theirs", "a_colour.json"])
def test_forbidden_part_of_an_output_folder_is_a_warning(
    forbidden: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    write(v__theirs__a=1, v__b=2)
    extract_colour(recursive=True)
    Path("out/lost+found").mkdir()
    fail_to_read(monkeypatch, forbidden, errno.EACCES)
    assert listed()["v/b.avi"] == 2 and "skipping the outputs there that cannot be read" in caplog.text


@pytest.mark.sample(quick=3)
@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO])
@pytest.mark.parametrize("is_list", [False, True])
@pytest.mark.parametrize(
    ("format", "ending"),
    [
        ("numpy", "out/colour"),
        ("numpy", "_colour.json"),
        ("safetensors", "out/colour"),
        ("parquet", "unpacked/parquet"),
        ("parquet", ".parquet"),
        ("hdf5", "unpacked/hdf5"),
        ("webdataset", "unpacked/webdataset"),
        ("lance", "unpacked/lance"),
    ],
)
def test_run_stops_if_it_cannot_list_its_outputs(format: str, ending: str, is_list: bool, number: int) -> None:
    def update(*paths: str) -> None:
        videos = pd.DataFrame({"path": paths}) if is_list else "v"
        extract_colour(videos, format=format, recursive=not is_list)

    write(v__a=1, v__sub__a=2)
    update("v/a.avi", "v/sub/a.avi")
    write(v__b=3)
    for folder in Path("out").rglob("*/"):
        os.utime(folder)  # otherwise, the run may use the listing that the first run has cached
    with pytest.MonkeyPatch.context() as patch:
        fail_to_read(patch, ending, number)
        with pytest.raises(OutputError, match=re.escape(os.strerror(number))):
            update("v/sub/a.avi", "v/b.avi")
    assert {features.name for features in iter_features("out")} == {"a", "sub/a"}


@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO])
def test_run_on_one_folder_stops_if_a_subfolder_of_its_outputs_cannot_be_listed(number: int) -> None:
    write(v__a=1, v__sub__a=2)
    extract_colour(recursive=True)
    write(v__sub__a=3)
    with pytest.MonkeyPatch.context() as patch:
        fail_to_read(patch, "out/colour/sub", number)
        with pytest.raises(OutputError, match=re.escape(os.strerror(number))):
            extract_colour("v/sub", overwrite=True)
    assert listed() == {"v/a.avi": 1, "v/sub/a.avi": 2}


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("forbidden", "recursive"), [("out/clip", True), ("out/colour/lost+found", True), ("a_colour.json", False)]
)
def test_run_continues_beside_what_others_own(forbidden: str, recursive: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    write(v__a=1, w__b=2)
    extract_colour()
    Path("out/clip").mkdir()
    Path("out/colour/lost+found").mkdir()
    fail_to_read(monkeypatch, forbidden, errno.EACCES)
    assert [outcome.status for outcome in extract_colour("w", recursive=recursive)] == ["done"]
    assert status("out")


def test_renamed_video_is_found_beside_another_users_sidecar(monkeypatch: pytest.MonkeyPatch) -> None:
    write(v__a=1, w__b=2)
    extract_colour()
    extract_colour("w")
    Path("w/b.avi").rename("w/c.avi")
    with monkeypatch.context() as patch:
        fail_to_read(patch, "a_colour.json", errno.EACCES)
        assert len(list(plan("w", colour.Colour, output="out"))) == 1
        extract_colour("w")
        assert [outcome.status for outcome in extract_colour("w", overwrite=True)] == ["skipped"]
    assert listed() == {"v/a.avi": 1, "w/c.avi": 2}


@pytest.mark.parametrize("forbidden", ["out/colour", "out/colour/a_colour.json"])
def test_forbidden_outputs_suggest_another_output_folder(forbidden: str, monkeypatch: pytest.MonkeyPatch) -> None:
    write(v__a=1)
    extract_colour()
    fail_to_read(monkeypatch, forbidden, errno.EACCES)
    with pytest.raises(OutputError, match=r"\); ask its owner for read permission, or use another output$"):
        extract_colour(recursive=True)
    outcomes = extract("v", colour.Colour, output="mine", recursive=True)
    assert [outcome.status for outcome in outcomes] == ["done"]


def test_run_needs_only_the_folder_of_its_own_model(monkeypatch: pytest.MonkeyPatch) -> None:
    def update(**settings: Any) -> list[str]:
        outcomes = extract("v", channel.Channel, model="red_1", output="out", recursive=True, **settings)
        return [outcome.status for outcome in outcomes]

    write(v__a=1)
    Path("out/channel/other").mkdir(parents=True)
    fail_to_read(monkeypatch, "out/channel/other", errno.EACCES)
    assert update() == ["done"]
    assert update(prune=True) == ["skipped"]
    fail_to_read(monkeypatch, "out/channel/red_1", errno.EACCES)
    with pytest.raises(OutputError, match="red_1: cannot be listed"):
        update()


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_finished_run_can_be_repeated_on_a_read_only_folder(format: str, monkeypatch: pytest.MonkeyPatch) -> None:
    write(v__a=1, v__b=2)
    extract_colour(format=format)
    Path("v").rename("w")
    make_read_only(monkeypatch, Path("out"))
    assert summarize(extract_colour("w", format=format)) == [("skipped", "moved")] * 2
    write(w__c=3)
    with pytest.raises(OutputError, match=r"cannot be written \(Read-only file system"):
        extract_colour("w", format=format)


# Videos and outputs that move together


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_copied_project_uses_its_own_videos(format: str) -> None:
    write(old__v__day1__a=1)
    extract_colour("old/v", output="old/out", format=format, recursive=True)
    shutil.copytree("old", "new", copy_function=shutil.copy)  # with new modification times
    assert listed("new/out") == listed("new/out/colour") == {"new/v/day1/a.avi": 1}
    assert not open_index("new/out").videos[0].is_changed
    assert [(report.videos, report.done, report.notes) for report in status("new/out")] == [(1, 1, [])]


@pytest.mark.parametrize("is_legacy", [False, True])
def test_outputs_from_windows_find_their_videos(is_legacy: bool) -> None:
    write(v__day1__a=1)
    extract_colour(recursive=True)
    if is_legacy:
        remove_fingerprints()
    sidecar = Path("out/colour/day1/a_colour.json")
    sidecar.write_text(sidecar.read_text().replace(os.path.realpath("v/day1/a.avi"), r"D:\\data\\v\\day1\\a.avi"))
    assert listed() == {"v/day1/a.avi": 1}
    assert load_features("out", video=r"D:\data\v\day1\a.avi").source == os.path.realpath("v/day1/a.avi")


def test_other_file_beside_moved_outputs_is_not_the_video() -> None:
    write(old__v__a=1, new__v__a=2)
    extract_colour("old/v", output="old/out")
    Path("old/out").rename("new/out")
    assert listed("new/out") == {"old/v/a.avi": 1}
    shutil.rmtree("old")
    assert open_index("new/out").videos[0].is_missing


# Recursive runs


def test_every_video_in_a_tree_gets_its_own_outputs() -> None:
    videos = [
        "top.avi",
        "2023/VID_1.avi",
        "2024/VID_1.AVI",
        "2024/VID_1.mov",
        "x/y/clip.insv",
        "x/raw",
    ]
    if is_case_sensitive(Path()):
        videos.append("2024/vid_1.avi")
    for content, name in enumerate(videos):
        write_file(f"v/{name}", encode(content))
    others = {
        "notes.txt": b"x",
        "app.ts": b"let x = 1;",
        "a.jpg": b"\xff\xd8",
        ".trash/a.avi": encode(9),
        "x/a.bin": b"1",
    }
    for name, content in others.items():
        write_file(f"v/{name}", content)
    Path("v/x/loop").symlink_to("..")
    assert command("extract colour v -r -o v/out --device cpu").exit_code == 0
    assert listed("v/out") == {f"v/{name}": content for content, name in enumerate(videos)}
    assert Path("v/out/colour/2023/VID_1_colour.npy").exists()


def test_recursive_names_stay_when_videos_are_added() -> None:
    write_file("v/day/a.mov", encode(1))
    extract_colour(recursive=True)
    write(v__day__a=2, w__day__a=3)
    assert [outcome.features.name for outcome in extract_colour(recursive=True)] == ["day/a.avi", "day/a"]
    assert summarize(extract_colour("v/day", recursive=True)) == [("skipped", "")] * 2
    assert summarize(extract_colour("w", recursive=True)) == [("done", "new")]
    assert listed() == {"v/day/a.avi": 2, "v/day/a.mov": 1, "w/day/a.avi": 3}


def test_path_means_the_video_that_is_there_now() -> None:
    write(v__a=1)
    extract_colour(recursive=True)
    Path("v/a.avi").rename("v/b.avi")
    extract_colour(recursive=True)
    write(v__a=2)
    assert summarize(extract_colour(recursive=True)) == [("done", "new"), ("skipped", "")]
    assert [to_content(load_features("out", video=name).embeddings[0]) for name in ("v/a.avi", "a")] == [2, 1]


def test_recursive_run_in_object_storage() -> None:
    memory = fsspec.filesystem("memory")
    memory.pipe({"/tree/a.avi": encode(1), "/tree/x/a.avi": encode(2), "/tree/x/notes.txt": b""})
    names = [outcome.features.name for outcome in extract_colour("memory:///tree", recursive=True)]
    memory.rm("/tree", recursive=True)
    assert names == ["a", "x/a"]


# Pruning


@pytest.mark.sample(quick=1)
def test_prune_removes_gone_videos_and_former_names(destination: dict[str, str]) -> None:
    write(v__a=1, v__b=2, v__c=3, v__sub__d=4, other__e=5)
    extract_colour(["v", "v/sub", "other"], **destination)
    Path("v/a.avi").rename("v/z.avi")
    for path in ("v/b.avi", "v/sub/d.avi", "other/e.avi"):
        Path(path).unlink()
    folder = destination["output"]
    extract_colour(**destination)
    assert len(listed(folder)) == 5 and load_features(folder, video="a").name == "a"
    extract_colour(**destination, prune=True)
    assert listed(folder) == {"v/c.avi": 3, "v/z.avi": 1, "v/sub/d.avi": 4, "other/e.avi": 5}
    assert not open_index(folder).find("z").former_outputs
    extract_colour(**destination, prune=True, recursive=True)
    assert sorted(listed(folder)) == ["other/e.avi", "v/c.avi", "v/z.avi"]
    (report,) = status(folder)
    assert (report.videos, report.done, report.failed) == (3, 3, {})
    assert not list(Path("out").rglob("[abd]_*"))


def test_prune_can_empty_a_lance_dataset(installed_families: None) -> None:
    import lance

    write(v__a=1)
    extract_colour(format="lance")
    Path("v/a.avi").unlink()
    write(v__b=2)
    list(extract("v", "trouble", output="out", device="cpu", prune=True))
    extract_colour(format="lance")
    assert lance.dataset("out/colour/colour.lance").to_table()["video"].to_pylist() == ["b", "b"]


def test_prune_follows_a_project_that_has_moved() -> None:
    write(old__v__a=1, old__v__b=2)
    extract_colour("old/v", output="old/out")
    Path("old").rename("new")
    Path("new/v/b.avi").unlink()
    extract_colour("new/v", output="new/out", prune=True)
    assert listed("new/out") == {"new/v/a.avi": 1}


@pytest.mark.parametrize("folder", ["old", "new"])
@pytest.mark.parametrize("content", [b"RIFF", b"version https://git-lfs.github.com/spec/v1\n"], ids=["cut", "pointer"])
def test_prune_keeps_the_features_of_a_damaged_video(folder: str, content: bytes) -> None:
    write(old__v__a=1, old__v__b=2)
    extract_colour("old/v", output="old/out")
    Path("old").rename(folder)
    write_file(f"{folder}/v/b.avi", content)
    extract_colour(f"{folder}/v", output=f"{folder}/out", prune=True)
    assert sorted(listed(f"{folder}/out").values()) == [1, 2]


def test_prune_follows_a_folder_that_was_copied_and_deleted(embedded: list[int]) -> None:
    write(v__x__a=1, v__b=2, v__c=3)
    extract_colour(recursive=True)
    shutil.copytree("v", "w")
    Path("w/c.avi").unlink()
    embedded.clear()
    assert summarize(extract_colour("w", recursive=True, prune=True)) == [("skipped", "moved")] * 2
    assert listed() == {"w/x/a.avi": 1, "w/b.avi": 2, "v/c.avi": 3}
    shutil.rmtree("v")
    extract_colour("w", recursive=True, prune=True)
    assert listed() == {"w/x/a.avi": 1, "w/b.avi": 2} and not embedded


def test_prune_keeps_an_unmounted_disk_from_which_one_video_was_taken() -> None:
    write(disk__a=1, disk__b=2, v__c=3)
    extract_colour(["disk", "v"])
    Path("disk/a.avi").rename("v/a.avi")
    Path("disk").rename("unmounted")
    extract_colour(prune=True)
    assert listed() == {"v/a.avi": 1, "disk/b.avi": 2, "v/c.avi": 3}


def test_time_ranges_and_other_formats_follow_a_rename_and_survive_pruning() -> None:
    write(v__a=1)
    extract_colour([Video("v/a.avi", 0, 0.04, "first"), Video("v/a.avi", 0.04, 0.08, "second"), "v/a.avi"])
    extract_colour(format="parquet")
    Path("v/a.avi").rename("v/b.avi")
    extract_colour(prune=True)
    assert sorted(features.name for features in iter_features("out")) == ["a", "b", "first", "second"]
    assert {(video.path, video.is_missing) for video in open_index("out").videos} == {
        (os.path.realpath("v/b.avi"), False)
    }
    assert not Path("out/colour/a_colour.npy").exists() and list(Path("out/colour").glob("*.parquet"))


def test_prune_keeps_what_the_run_cannot_judge(installed_families: None) -> None:
    write(v__a=1, v__b=2)
    write_file("v/c.mov", encode(3))
    list(extract("v", "colour,trouble", output="out", device="cpu"))
    shutil.copy("v/a.avi", "v/copy.avi")
    extract_colour()
    Path("v/a.avi").unlink()
    Path("v/c.mov").rename("v/d.mov")
    extract_colour(prune=True, pattern="*.avi")
    names = {(features.name, features.feature) for features in iter_features("out")}
    assert ("a", "colour") not in names and {("a", "trouble"), ("c", "colour")} <= names


@pytest.mark.parametrize("state", ["missing", "empty", "only system files"])
@pytest.mark.parametrize("recursive", [False, True])
def test_prune_refuses_an_unmounted_disk(state: str, recursive: bool) -> None:
    write(v__a=1, w__b=2)
    extract_colour(["v", "w"])
    shutil.rmtree("v")
    if state != "missing":
        Path("v").mkdir()
    if state == "only system files":
        write_file("v/.DS_Store", b"x")
    with pytest.raises(SettingsError, match=r"v: (no such folder|has no videos)"):
        extract_colour(["v", "w"], prune=True, recursive=recursive)
    assert len(listed()) == 2


def test_prune_keeps_the_outputs_of_a_renamed_video_that_failed() -> None:
    write(v__a=1, v__b=2)
    extract_colour()
    Path("v/a.avi").replace("v/b.avi")
    assert summarize(extract_colour(prune=True)) == [("failed", "changed")]
    assert to_content(load_features("out", video="a").embeddings[0]) == 1


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("change", ["unmount", "rename"])
def test_prune_looks_at_the_folder_as_it_is_after_the_extraction(change: str, destination: dict[str, str]) -> None:
    write(v__a=1, v__b=2)
    extract_colour(**destination)
    outcomes = extract("v", "colour", device="cpu", prune=True, **destination)
    next(outcomes)
    if change == "unmount":
        Path("v").rename("unplugged")
        Path("v").mkdir()
    else:
        Path("v/a.avi").rename("v/holiday.avi")
    list(outcomes)
    assert sorted(listed(destination["output"]).values()) == [1, 2]


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(
    ("on_disk", "others", "is_kept"), [(3, 2, True), (2, 2, False), (20, 21, True), (19, 21, False)]
)
def test_prune_takes_an_empty_subfolder_for_a_disk_if_it_held_many_videos(
    on_disk: int, others: int, is_kept: bool, caplog: pytest.LogCaptureFixture
) -> None:
    write(**{f"v__disk__day1__{k}": 1 for k in range(on_disk)}, **{f"v__{k}": 2 for k in range(others)})
    extract_colour(recursive=True)
    shutil.rmtree("v/disk/day1")
    extract_colour(recursive=True, prune=True)
    assert len(listed()) == others + on_disk * is_kept and ("remove the folder" in caplog.text) == is_kept
    Path("v/disk").rmdir()
    extract_colour(recursive=True, prune=True)
    assert len(listed()) == others


def test_prune_stays_inside_the_pattern() -> None:
    write(v__cam1__a=1, v__cam1__b=2, v__cam2__c=3)
    extract_colour(pattern="**/*.avi")
    Path("v/cam1/b.avi").unlink()
    Path("v/cam2/c.avi").unlink()
    extract_colour(pattern="cam1/**/*.avi", prune=True)
    assert sorted(listed()) == ["v/cam1/a.avi", "v/cam2/c.avi"]


def test_outputs_return_to_the_original_when_its_copy_is_deleted() -> None:
    write(archive__a=1, archive__b=2)
    extract_colour("archive")
    shutil.copytree("archive", "scratch")
    extract_colour("scratch")
    Path("scratch/a.avi").unlink()
    extract_colour("scratch", prune=True)
    assert listed() == {"archive/a.avi": 1, "scratch/b.avi": 2}


def test_prune_keeps_the_time_ranges_of_a_video_that_was_renamed_out_of_sight() -> None:
    write(v__a=1, v__b=2)
    extract_colour(Video("v/a.avi", 0, 0.04, "goal"))
    Path("v/sub").mkdir()
    Path("v/a.avi").rename("v/sub/match.mov")
    extract_colour(prune=True)
    assert to_content(load_features("out", video="goal").embeddings[0]) == 1


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_prune_keeps_predictions_until_the_new_name_has_them(format: str, monkeypatch: pytest.MonkeyPatch) -> None:
    colour.change_stream(monkeypatch, labels=list("rgbhw"), build_model=lambda _: WithHead(Identity(), Identity()))
    write(v__a=1)
    extract_colour(format=format, show_pred=True)
    Path("v/a.avi").rename("v/b.avi")
    extract_colour(format=format, prune=True)
    assert load_features("out", video="a").predictions
    extract_colour(format=format, prune=True, show_pred=True)
    assert load_features("out", video="b").predictions and not open_index("out").former_outputs


@pytest.mark.skipif(sys.platform != "linux", reason="lists the open files in /proc")
def test_pruning_and_loading_leave_no_shard_open(tmp_path: Path) -> None:
    """Windows could not remove it until the next garbage collection."""
    write(v__a=1)
    extract_colour(format="parquet")
    Path("v/a.avi").rename("v/b.avi")
    gc.disable()
    try:
        extract_colour(format="parquet", prune=True)
        assert to_content(load_features("out", video="b").embeddings[0]) == 1
        open_files = list_open_files()
    finally:
        gc.enable()
    assert not [path for path in open_files if path.startswith(str(tmp_path))]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("format", ["parquet", "hdf5", "safetensors", "webdataset"])
@pytest.mark.parametrize("setting", ["prune", "overwrite"])
def test_a_reader_in_the_same_process_does_not_keep_a_shard_from_being_removed(
    format: str, setting: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(v__a=1, v__b=2)
    extract_colour(format=format)
    [shard] = Path("out/colour").glob("colour-00000-*")
    index = open_index("out")
    assert to_content(index.load(index.videos[0]).embeddings[0]) == 1
    Path("v/a.avi").unlink()
    if setting == "overwrite":
        write(v__a=3)
    unlink = Path.unlink

    def unlink_like_windows(path: Path, missing_ok: bool = False) -> None:
        if os.path.realpath(path) in list_open_files():
            raise PermissionError(errno.EACCES, "the file is being used by another process", str(path))
        unlink(path, missing_ok)

    if sys.platform == "linux":
        monkeypatch.setattr(Path, "unlink", unlink_like_windows)
    extract_colour(format=format, **{setting: True})
    assert not shard.exists()
    assert to_content(index.load(index.videos[1]).embeddings[0]) == 2


@pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot remove an open file")
@pytest.mark.parametrize("format", ["parquet", "hdf5", "lance"])
def test_a_shard_that_is_replaced_during_a_read_is_not_damaged(format: str, monkeypatch: pytest.MonkeyPatch) -> None:
    write(v__a=1, v__b=2)
    extract_colour(format=format)
    index = open_index("out")
    [_, video] = index.videos
    Path("v/a.avi").unlink()
    open_shard = dataset.open_shard

    def open_and_prune(*arguments: Any) -> Any:
        monkeypatch.setattr(dataset, "open_shard", open_shard)
        reader = open_shard(*arguments)
        extract_colour(format=format, prune=True)
        return reader

    monkeypatch.setattr(dataset, "open_shard", open_and_prune)
    assert to_content(index.load(video).embeddings[0]) == 2
    assert listed() == {"v/b.avi": 2}


@pytest.mark.parametrize(("format", "shares_a_shard"), [("numpy", False), ("parquet", False), ("parquet", True)])
def test_prune_fails_if_an_output_cannot_be_removed(
    format: str, shares_a_shard: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(v__a=1)
    if not shares_a_shard:
        extract_colour(format=format)
    write(v__b=2)
    extract_colour(format=format)
    Path("v/a.avi").unlink()
    unlink = Path.unlink

    def unlink_unless_open(path: Path, missing_ok: bool = False) -> None:
        if path.suffix in (".npy", ".parquet"):
            raise PermissionError(errno.EACCES, "the file is being used by another process", str(path))
        unlink(path, missing_ok)

    with monkeypatch.context() as patch, pytest.raises(WriteError, match="cannot be removed"):
        patch.setattr(Path, "unlink", unlink_unless_open)
        extract_colour(format=format, prune=True)
    extract_colour(format=format, prune=True)
    assert listed() == {"v/b.avi": 2}
    assert len(list(Path("out").rglob("*.parquet"))) == (1 if format == "parquet" else 0)


def test_prune_keeps_the_old_name_if_the_copy_is_damaged() -> None:
    write(v__a=1)
    extract_colour()
    Path("v/a.avi").rename("v/b.avi")
    extract_colour()
    np.save("out/colour/b_colour.npy", np.zeros((2, 5), np.float32))
    extract_colour(prune=True)
    assert Path("out/colour/a_colour.npy").exists()


@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO])
def test_prune_with_a_subfolder_that_cannot_be_listed(number: int) -> None:
    write(v__a=1, v__b=2, v__sub__c=3)
    extract_colour(recursive=True)
    Path("v/b.avi").unlink()
    Path("v/sub/c.avi").unlink()
    with pytest.MonkeyPatch.context() as patch:
        fail_to_read(patch, "v/sub", number)
        extract_colour(recursive=True, prune=True)
    assert sorted(features.name for features in iter_features("out")) == ["a", "b", "sub/c"]


# Reports


def test_dry_run_prints_each_action_with_its_reason() -> None:
    write(v__a=1, v__b=2, v__c=3)
    extract_colour()
    shutil.copy("v/a.avi", "v/copy.avi")
    os.utime("v/b.avi", (2e9, 2e9))
    Path("out/colour/c_colour.npy").unlink()
    lines = [line.strip() for line in command("extract colour v -o out --dry-run").stdout.splitlines()]
    assert [line for line in lines if line.startswith("would")] == [
        "would skip: already extracted",
        "would update the path: same content, new modification time",
        f"would extract: {Path('out/colour/c_colour.npy')}: the file is missing",
        f"would copy: same as {os.path.realpath('v/a.avi')}",
    ]
    refused = command("extract colour v/a.avi -o out --fps 5 --dry-run")
    assert refused.exit_code == 1 and "--fps was not set and is 5" in refused.output


def test_dry_run_predicts_the_summary(caplog: pytest.LogCaptureFixture) -> None:
    write(v__a=1, v__b=2, v__c=3, v__d=4, v__e=5)
    extract_colour()
    Path("v/a.avi").rename("v/z.avi")
    Path("v/b.avi").unlink()
    write(v__c=6, v__f=7)
    write_file("v/e.mov", encode(8))
    before = sorted(Path("out").rglob("*"))
    planned = command("extract colour v -o out --dry-run")
    assert sorted(Path("out").rglob("*")) == before
    for result in (planned, command("extract colour v -o out --device cpu")):
        assert result.exit_code == 1 and "videos: 1 new, 1 moved, 1 changed, 1 missing" in result.output
        assert "v/e.mov: its outputs would have the same names as those of v/e.avi" in portable(result.output)
    removed = [f"{name} (colour): {os.path.realpath(f'v/{name}.avi')}" for name in "ab"]
    for option in ("--dry-run", "--device cpu"):
        output = command(f"extract colour v -o out --prune {option}").output + caplog.text
        assert all(line in output for line in removed) and "0 missing, 2 pruned" in output


def test_refused_run_leaves_status_and_the_viewer_as_they_were() -> None:
    def look() -> Any:
        videos = FolderContents("out").videos.values()
        shown = [(video.location, video.failures, video.unfinished) for video in videos]
        return [(report.done, report.failed.total(), report.began) for report in status("out")], shown

    write(v__a=1, v__b=2)
    write_file("v/broken.avi", b"no video")
    extract_colour(fps=25)
    before = look()
    refused = command("extract colour v -o out --fps 12.5 --device cpu")
    assert "'a', which was extracted with other settings (--fps was 25 and is 12.5)" in refused.output
    assert look() == before and before[0][0][:2] == (2, 1)


def test_renamed_video_is_refused_for_other_settings_too() -> None:
    write(v__a=1)
    extract_colour()
    Path("v/a.avi").rename("v/b.avi")
    assert "fps was not set and is 5" in extract_refused("v", "colour", fps=5)
    assert summarize(extract_colour()) == [("done", "moved")]


@pytest.mark.sample(quick=3)
@pytest.mark.parametrize("is_move_recorded", [False, True])
def test_overwrite_replaces_the_outputs_under_a_former_name(
    is_move_recorded: bool, destination: dict[str, str]
) -> None:
    write(v__a=1)
    extract_colour(**destination)
    Path("v/a.avi").rename("v/b.avi")
    if is_move_recorded:
        extract_colour(**destination)
    folder, format = destination["output"], destination["format"]
    dry_run = command(f"extract colour v -o {folder} --format {format} --frame-step 2 --overwrite --dry-run")
    assert f"would set aside {1 + is_move_recorded} output" in dry_run.output
    extract_colour(**destination, frame_step=2, overwrite=True)
    assert [video.name for video in open_index(folder).videos] == ["b"]
    assert [len(features) for features in iter_features(folder)] == [1]  # one of two frames
    assert [len(load_features(folder, video=name)) for name in ("v/a.avi", "a", "b")] == [1, 1, 1]


def test_overwrite_of_a_renamed_video_keeps_its_other_ids() -> None:
    write(v__a=1)
    extract_colour([Video("v/a.avi"), Video("v/a.avi", id="a_dense")])
    Path("v/a.avi").rename("v/b.avi")
    extract_colour("v/b.avi", frame_step=2, overwrite=True)
    assert [path.name for path in Path("out/.replaced").rglob("*_colour.npy.replaced")] == [
        "a_dense_colour.npy.replaced"
    ]
    assert list(map(len, iter_features("out"))) == [1]


@pytest.mark.sample(quick=2, ci=6)
@pytest.mark.parametrize("seed", range(60))
def test_copies_and_given_ids_survive_random_commands(seed: int, tmp_path: Path) -> None:
    check_users_outputs(tmp_path, seed)


def make_names_legacy() -> None:
    for sidecar in Path("out/colour").rglob("*.json"):
        metadata = json.loads(sidecar.read_text())
        del metadata["source"]["default_name"]
        sidecar.write_text(json.dumps(metadata))


@pytest.mark.parametrize("is_legacy", [False, True])
@pytest.mark.parametrize(("old_id", "new_id"), [("a.avi", None), (None, "z"), ("a", "z")])
def test_output_that_is_kept_after_a_rename_is_not_the_default(old_id, new_id, is_legacy) -> None:
    write(v__a=1)
    extract_colour([Video("v/a.avi", id=old_id)])
    if is_legacy:
        make_names_legacy()
    Path("v/a.avi").rename("v/z.avi")
    extract_colour([Video("v/z.avi", id=new_id)], frame_step=2, overwrite=True)
    assert len(open_index("out").load("v/z.avi")) == 1  # one of two frames


@pytest.mark.parametrize("is_legacy", [False, True])
def test_overwrite_spares_outputs_that_were_moved_aside(is_legacy) -> None:
    write(v__a=1)
    extract_colour()
    if is_legacy:
        make_names_legacy()
    os.renames(Path("out/colour").rename("aside"), "out/colour/before")
    extract_colour(frame_step=2, overwrite=True, recursive=True)
    (backup,) = Path("out/.replaced").rglob("before/a_colour.npy.replaced")
    assert [len(np.load(file)) for file in (backup, "out/colour/a_colour.npy")] == [2, 1]


@pytest.mark.parametrize("is_legacy", [False, True])
@pytest.mark.parametrize(("copies", "id"), [("before", "s1"), ("v", "s1.cam2.avi")])
def test_overwrite_removes_only_the_output_that_a_run_named(copies: str, id: str, is_legacy: bool) -> None:
    write(v__a=1)
    video = Path("v/a.avi").rename("v/s1.cam2.avi")
    extract_colour([Video(video), Video(video, id=id)])
    if is_legacy:
        make_names_legacy()
    shutil.copytree(shutil.copytree("out/colour", "backup"), f"out/colour/{copies}")
    video.rename("v/walk.avi")
    extract_colour(frame_step=2, overwrite=True)
    (kept,) = Path("out/.replaced").glob("*/colour")
    left = {path.relative_to(kept).with_suffix("").as_posix() for path in kept.rglob("*_colour.npy.replaced")}
    assert left == {f"{name}_colour.npy" for name in (id, f"{copies}/{id}", f"{copies}/s1.cam2")}
    assert len(load_features("out", video="v/walk.avi")) == 1


def test_overwrite_of_a_copy_keeps_the_outputs_of_an_unmounted_original() -> None:
    write(v__a=1, w__copy=1)
    extract_colour()
    Path("v").rename(".unmounted")
    Path("v").mkdir()
    extract_colour("w", frame_step=2, overwrite=True)
    assert list(Path("out/.replaced").rglob("a_colour.npy.replaced"))


def test_segments_of_a_renamed_video_hide_no_output() -> None:
    write(v__a=1)
    extract_colour()
    Path("v/a.avi").rename("v/b.avi")
    Path("parts.csv").write_text("path,start_seconds,end_seconds\nb,0,0.01\n")
    assert "segments was not set" in extract_refused("v", "colour", segments="parts.csv")
    assert list(map(len, iter_features("out"))) == [2]


def test_repair_of_a_renamed_video_keeps_its_former_path() -> None:
    write(v__a=1)
    extract_colour()
    Path("v/a.avi").rename("v/b.avi")
    extract_colour()
    Path("out/colour/b_colour.npy").write_bytes(b"")
    extract_colour()
    assert [video.name for video in open_index("out").videos] == ["b"]


def test_table_warns_about_a_replaced_video(caplog: pytest.LogCaptureFixture) -> None:
    write(v__a=1)
    extract_colour()
    write(v__a=2)
    assert command("table out").exit_code == 0 and "a.avi: changed since extraction" in caplog.text


def test_folder_that_was_refused_does_not_stay_failed() -> None:
    write(v__day1__a=1)
    assert "recursive=True" in extract_colour()[0].reason
    extract_colour(recursive=True)
    assert [(report.videos, report.done) for report in status("out")] == [(1, 1)]
    assert [video.failures for video in FolderContents("out").videos.values()] == [{}]


@pytest.mark.slow
@pytest.mark.sample(ci=6)
@pytest.mark.parametrize("seed", range(14))
@pytest.mark.parametrize("is_limited", [False, True])
def test_random_changes(seed: int, is_limited: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert changing_archive.check_sequence(tmp_path, seed, monkeypatch, is_limited=is_limited).total() >= 1


def test_overwritten_video_is_not_new() -> None:
    write(v__a=1)
    assert summarize(extract_colour()) == [("done", "new")]
    write(v__b=2)
    assert summarize(extract_colour(dtype="float16", overwrite=True)) == [("done", ""), ("done", "new")]
