"""Runs in projects that other tools copy, link into a store and delete outputs from."""

import csv
import json
import os
import random
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Barrier
from typing import Any

import av
import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.outputs.tracked_projects import (
    assert_store_is_intact,
    break_links,
    copy_project,
    link_into_store,
    write_gray_video,
)
from support.platforms import require, skip_on_windows
from support.running import check_line, extract_colour, extract_refused, run_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import OutputError, iter_features, load_features, open_index, stack_features, status
from video_features.outputs.readers.index import _warn_once
from video_features.storage import open_storage

pytestmark = [pytest.mark.usefixtures("installed_families"), skip_on_windows("read-only files cannot be removed")]

RANGES = "path,start_seconds,end_seconds\nv/match.avi,0,0.2\nv/match.avi,1,1.2\n"
LISTED = "extract colour --from-list ranges.csv -o out"


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


def enter_copy(*, keeps_original: bool = False) -> None:
    original = Path.cwd()
    copy = original.with_name(f"{original.name}_copy")
    copy_project(original, copy, keeps_original=keeps_original)
    os.chdir(copy)


def get_levels() -> list[tuple[str, int]]:
    """Return the name and the gray level of every output."""
    return sorted((features.name, round(float(features.embeddings[0, 0]))) for features in iter_features("out"))


def get_statuses(videos: Any = "v", **settings: Any) -> list[str]:
    return [outcome.status for outcome in extract_colour(videos, **settings)]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("format", ["numpy", "parquet", "lance"])
@pytest.mark.parametrize("link", [os.symlink, os.link])
def test_linked_folder_takes_changes(link: Any, format: str, tmp_path: Path) -> None:
    write_gray_video("v/a.avi", 10)
    extract_colour(format=format)
    log = Path("out/outcomes.jsonl").read_text()
    link_into_store("out", tmp_path / "store", link)
    write_gray_video("v/a.avi", 20)
    write_gray_video("v/b.avi", 30)
    assert get_statuses(format=format, overwrite=True) == ["done", "done"]
    assert get_levels() == [("a", 20), ("b", 30)]
    assert Path("out/outcomes.jsonl").read_text().startswith(log)
    assert [path.name for path in Path("out").glob(".*")] == [".video_features"]
    for path in map(Path, ["out/outcomes.jsonl", "out/.video_features/outcomes.lock"]):
        assert not path.is_symlink() and path.stat().st_nlink == 1
    assert_store_is_intact(tmp_path / "store")


@pytest.mark.parametrize("link", [os.symlink, os.link])
def test_concurrent_appends_to_a_link_lose_no_line(link: Any, tmp_path: Path) -> None:
    open_storage(Path("out")).append("log", b"first\n")
    link_into_store("out", tmp_path / "store", link)
    barrier = Barrier(4)

    def append(number: int) -> None:
        barrier.wait()
        open_storage(Path("out")).append("log", f"{number}\n".encode())

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(append, range(4)))
    assert sorted(Path("out/log.jsonl").read_text().split()) == ["0", "1", "2", "3", "first"]
    assert_store_is_intact(tmp_path / "store")


def test_broken_links_are_kept_except_for_the_log(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("v/a.avi", 10)
    extract_colour()
    break_links("out", "*")
    write_gray_video("v/b.avi", 20)
    outcomes = extract_colour()
    assert [outcome.status for outcome in outcomes] == ["failed", "done"]
    assert "a_colour.json: is a broken link" in outcomes[0].reason
    assert_warnings(get_warnings(caplog), "outcomes.jsonl is a broken link")
    assert get_statuses(overwrite=True) == ["done", "skipped"]
    assert get_levels() == [("a", 10), ("b", 20)]


def test_broken_sidecar_without_arrays_is_kept() -> None:
    write_gray_video("v/a.avi", 10)
    Path("out/colour").mkdir(parents=True)
    Path("out/colour/a_colour.json").symlink_to("absent")
    assert get_statuses() == ["failed"]
    assert get_statuses(overwrite=True) == ["done"]


def test_dataset_with_a_broken_shard_is_not_changed() -> None:
    write_gray_video("v/a.avi", 10)
    extract_colour(format="parquet")
    break_links("out", "*.parquet")
    with pytest.raises(OutputError, match="is a broken link, so its videos are unknown"):
        extract_colour(format="parquet", overwrite=True)
    assert "is a broken link" in check_line("extract colour v -o out --format parquet --dry-run", exit_code=1)
    assert "is a broken link" in run_line("status out").output
    with pytest.raises(OutputError, match="1 shard or folder cannot be read because of broken links"):
        stack_features("out")


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("link", [os.symlink, os.link])
def test_cut_continues_in_a_linked_folder(link: Any, tmp_path: Path) -> None:
    write_video(Path("a.mp4"), gray_frames(20))
    for name, start, end in [("first", 0, 0.2), ("second", 0.2, 0.4)]:
        Path("clips.csv").write_text(f"path,start_seconds,end_seconds,id\na.mp4,{start},{end},{name}\n")
        check_line("cut clips.csv -o clips")
        link_into_store("clips", tmp_path / "store", link)
    assert_store_is_intact(tmp_path / "store")
    with Path("clips/metadata.csv").open(newline="") as file:
        assert [row["file_name"] for row in csv.DictReader(file)] == ["first.mp4", "second.mp4"]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("format", ["numpy", "parquet"])
@pytest.mark.parametrize("level", [10, 20])
@pytest.mark.parametrize("keeps_original", [False, True])
def test_ranges_keep_their_names_in_a_copy(
    keeps_original: bool, level: int, format: str, caplog: pytest.LogCaptureFixture
) -> None:
    write_gray_video("v/match.avi", 10, is_large=True)
    Path("ranges.csv").write_text(RANGES)
    check_line(f"{LISTED} --format {format}")
    names = [name for name, _ in get_levels()]
    enter_copy(keeps_original=keeps_original)
    write_gray_video("v/match.avi", level, is_large=True)
    output = check_line(f"{LISTED} --format {format}", exit_code=1)
    assert "changed since it was extracted" in output and "--overwrite" in output
    check_line(f"{LISTED} --format {format} --overwrite")
    assert len(get_warnings(caplog)) == (1 if keeps_original and level != 10 else 0)
    assert get_levels() == [(name, level) for name in names]


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", ["numpy", "parquet"])
@pytest.mark.parametrize("keeps_original", [False, True])
def test_stale_duplicates_are_reported_and_pruned(
    keeps_original: bool, format: str, caplog: pytest.LogCaptureFixture
) -> None:
    write_gray_video("v/match.avi", 10, is_large=True)
    Path("ranges.csv").write_text(RANGES)
    command = f"{LISTED} --format {format}"
    check_line(command)
    num_rows = len(stack_features("out").embeddings)
    enter_copy(keeps_original=keeps_original)
    check_line(f"{command} --layout mirror --input-root .")  # the names that older releases fell back to
    caplog.clear()
    assert len(stack_features("out").embeddings) == num_rows
    assert_warnings(get_warnings(caplog), "ignoring 2 stale duplicates")
    caplog.clear()
    check_line(command)
    assert_warnings(get_warnings(caplog), "ignoring 2 stale duplicates")
    write_gray_video("other/b.avi", 20)
    assert "would remove" not in check_line(f"extract colour other -o out --format {format} --prune --dry-run")
    assert "would remove" not in check_line("extract quality --from-list ranges.csv -o out --prune --dry-run")
    assert check_line(f"{command} --prune --dry-run").count("would remove") == 2
    for _ in range(2):
        caplog.clear()
        check_line(f"{command} --prune")
        assert_warnings(get_warnings(caplog), "removes only stale duplicates")
    caplog.clear()
    assert len(open_index("out").videos) == 2 and get_warnings(caplog) == []
    assert get_levels() == [("v/match_0_0.2", 10), ("v/match_1_1.2", 10)]


def test_stale_duplicate_is_kept_if_its_replacement_is_corrupt(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("v/match.avi", 10, is_large=True)
    Path("ranges.csv").write_text(RANGES)
    check_line(LISTED)
    enter_copy()
    check_line(f"{LISTED} --layout mirror --input-root .")
    corrupt = Path("out/colour/v/match_0_0.2_colour.npy")
    np.save(corrupt, np.load(corrupt) + 1)  # the same size, so only the checksum shows it
    caplog.clear()
    check_line(f"{LISTED} --prune")
    assert [path.name for path in Path("out/colour").glob("*_colour.npy")] == ["match_0_0.2_colour.npy"]
    assert_warnings(get_warnings(caplog), "removes only stale", "keeping the outputs of", "ignoring 1 stale duplicate")


def test_output_with_an_id_is_no_stale_duplicate() -> None:
    write_gray_video("v/a.avi", 10)
    Path("list.csv").write_text("path,id\nv/a.avi,take3\n")
    check_line("extract colour --from-list list.csv -o out")
    enter_copy(keeps_original=True)
    check_line("extract colour v -o out --prune")
    assert sorted(path.name for path in Path("out/colour").glob("*_colour.npy")) == ["a_colour.npy", "take3_colour.npy"]


READERS = {
    "stack_features": lambda: stack_features("out"),
    "iter_features": lambda: list(iter_features("out")),
    "load_features": lambda: load_features("out", video="a"),
    "index.load": lambda: open_index("out").load("a"),
    "table": lambda: check_line("table out"),
    "convert": lambda: check_line("convert out -o converted --format pickle"),
}


def replace_video_in_a_copy(*, keeps_original: bool, **settings: Any) -> str:
    """Enter a copy of a project with two videos, replace one of them, and return its path."""
    write_gray_video("v/a.avi", 10)
    write_gray_video("v/b.avi", 20)
    extract_colour(**settings)
    enter_copy(keeps_original=keeps_original)
    write_gray_video("v/a.avi", 30)
    return str(Path("v/a.avi").resolve())


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("format", ["numpy", "parquet"])
@pytest.mark.parametrize("keeps_original", [True, False])
def test_readers_warn_about_a_video_replaced_in_a_copy(
    keeps_original: bool, format: str, caplog: pytest.LogCaptureFixture
) -> None:
    path = replace_video_in_a_copy(keeps_original=keeps_original, format=format)
    for name, read in READERS.items():
        caplog.clear()
        _warn_once.cache_clear()
        read()
        missing = ["not found"] if name in ("table", "convert") and not keeps_original else []
        assert_warnings(get_warnings(caplog), *missing, f"{path}: changed since extraction")
    assert [video.is_changed for video in open_index("out").videos] == [True, False]
    extract_colour(format=format, overwrite=True)
    caplog.clear()
    assert get_levels() == [("a", 30), ("b", 20)] and get_warnings(caplog) == []


@pytest.mark.parametrize("keeps_original", [True, False])
def test_status_agrees_with_extract_about_a_video_replaced_in_a_copy(keeps_original: bool) -> None:
    def summarize() -> tuple[int, int, list[list[str]]]:
        (report,) = status("out")
        return report.videos, report.done, list(report.conflicting_videos.values())

    path = replace_video_in_a_copy(keeps_original=keeps_original)
    assert summarize() == (2, 1, [[path]])
    assert get_statuses() == ["failed", "skipped"]
    assert summarize() == (2, 1, [[path]])
    assert get_statuses(overwrite=True) == ["done", "skipped"]
    assert summarize() == (2, 2, [])


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("format", ["numpy", "parquet"])
@pytest.mark.parametrize("videos", ["v", ["v/a.avi", "v/b.avi"]])
def test_status_of_a_copy_ignores_a_change_in_the_original(videos: Any, format: str) -> None:
    write_gray_video("v/a.avi", 10)
    write_gray_video("v/b.avi", 20)
    extract_colour(videos, format=format)
    enter_copy(keeps_original=True)
    write_gray_video("../project/v/a.avi", 30)
    for _ in range(2):
        assert [(report.videos, report.done) for report in status("out")] == [(2, 2)]
        assert get_statuses(videos, format=format) == ["skipped", "skipped"]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("format", ["numpy", "parquet"])
@pytest.mark.parametrize("has_run", [True, False])
@pytest.mark.parametrize("deleted", ["v/day1/b.avi", "v/day2"])
def test_video_deleted_from_a_copy_is_kept_with_a_warning(
    deleted: str, has_run: bool, format: str, caplog: pytest.LogCaptureFixture
) -> None:
    for path, level in {"v/day1/a.avi": 10, "v/day1/b.avi": 20, "v/day2/c.avi": 30}.items():
        write_gray_video(path, level)
    extract_colour(recursive=True, format=format)
    enter_copy(keeps_original=True)
    if has_run:
        extract_colour(recursive=True, format=format)
    READERS["table"]()
    assert get_warnings(caplog) == []
    Path(deleted).rename("../trash")
    path = "v/day2/c.avi" if deleted == "v/day2" else deleted
    original = Path("../project", path).resolve()
    warning = f"{Path(path).resolve()}: not found in this copy, so the original is listed instead, as {original}"
    READERS["table"]()
    extract_colour(recursive=True, format=format, prune=True)
    assert_warnings(get_warnings(caplog), warning, warning)
    assert get_levels() == [("day1/a", 10), ("day1/b", 20), ("day2/c", 30)]


def test_video_that_moved_back_within_a_project_is_no_copy(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("v/a.avi", 10)
    write_gray_video("v/b.avi", 20)
    extract_colour()
    Path("v").rename("keep")
    extract_colour("keep")
    os.renames("keep/b.avi", "v/b.avi")
    open_index("out").warn_about_missing()
    assert get_warnings(caplog) == []


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("destination", ["../out", "results/out", "../other/out"])
def test_outputs_that_moved_alone_are_no_copy(destination: str, caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("v/a.avi", 10)
    write_gray_video("../other/v/b.avi", 20)
    extract_colour()
    os.renames("out", destination)
    open_index(destination).warn_about_missing()
    assert get_warnings(caplog) == []


@pytest.mark.slow
@pytest.mark.parametrize("is_copy", [False, True])
def test_recipe_file_is_not_written_from_former_content(
    is_copy: bool, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    Path("plain.yaml").write_text('feature: colour\nfiles: [{path: "{video}.npy", array: colour}]\n')
    write_gray_video("v/a.avi", 10)
    write_gray_video("v/b.avi", 20)
    check_line("extract --recipe plain.yaml v/a.avi -o out")
    if is_copy:
        enter_copy(keeps_original=True)
    link_into_store("out", tmp_path / "store")
    write_gray_video("v/a.avi", 30)
    Path("out/plain/a.npy").unlink()
    check_line("extract --recipe plain.yaml v/b.avi -o out")
    assert_warnings(get_warnings(caplog), "a.avi: is unchanged, but" if is_copy else "a.avi: changed since extraction")
    check_line("extract --recipe plain.yaml v/a.avi -o out", exit_code=1)
    assert [path.name for path in Path("out/plain").iterdir()] == ["b.npy"]
    check_line("extract --recipe plain.yaml v/a.avi -o out --overwrite")
    assert np.load("out/plain/a.npy")[0, 0] == 30
    assert_store_is_intact(tmp_path / "store")


def list_shared_file(inputs: str) -> list[str]:
    """Run a recipe with one HDF5 file, and return the videos in that file."""
    h5py = require("h5py")
    Path("one.yaml").write_text('feature: colour\nfiles: [{path: all.h5, arrays: {"{video}": colour}}]\n')
    check_line(f"extract --recipe one.yaml {inputs} -o out")
    with h5py.File("out/one/all.h5") as file:
        return list(file)


def test_shared_recipe_file_keeps_the_ids_of_a_reused_path(caplog: pytest.LogCaptureFixture) -> None:
    for level, name in enumerate(["one", "two"]):
        write_gray_video("scratch.avi", level)
        Path("list.csv").write_text(f"path,id\nscratch.avi,{name}\n")
        list_shared_file("--from-list list.csv")
    write_gray_video("scratch.avi", 10)
    write_gray_video("b.avi", 20)
    assert list_shared_file("b.avi") == ["b", "one", "two"]
    assert get_warnings(caplog) == []


def test_shared_recipe_file_warns_about_broken_links(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("a.avi", 10)
    write_gray_video("b.avi", 20)
    list_shared_file("a.avi")
    break_links("out", "a_*")
    assert list_shared_file("b.avi") == ["b"]
    assert_warnings(get_warnings(caplog), "all.h5 lacks videos: 1 output cannot be read because of broken links")


def test_recipe_cannot_verify_a_touched_range(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("v/match.avi", 10, is_large=True)
    write_gray_video("b.avi", 20)
    Path("ranges.csv").write_text(RANGES)
    list_shared_file("--from-list ranges.csv")
    os.utime("v/match.avi", (1e9, 1e9))
    assert list_shared_file("b.avi") == ["b"]
    assert_warnings(get_warnings(caplog), "cannot be verified")


def test_shared_recipe_file_leaves_out_a_changed_video(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("v/a.avi", 10)
    write_gray_video("v/b.avi", 20)
    list_shared_file("v/a.avi")
    write_gray_video("v/a.avi", 30)
    assert list_shared_file("v/b.avi") == ["b"]
    assert_warnings(get_warnings(caplog), "a.avi: changed since extraction")


def test_overwriting_a_namesake_warns(caplog: pytest.LogCaptureFixture) -> None:
    for level in (1, 2, 3):
        write_gray_video(f"mouse{level}/top.avi", level)
    extract_colour("mouse1/top.avi", overwrite=True)
    extract_colour("mouse2/top.avi", overwrite=True)
    shutil.rmtree("mouse2")
    extract_colour("mouse3/top.avi", overwrite=True)
    warning, kept = get_warnings(caplog)
    assert "mouse1" in warning and 'layout="mirror"' in warning
    assert "keeps 1 old output" in kept


def test_overwriting_a_namesake_warns_after_two_moves(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("mouse1/top.avi", 1)
    write_gray_video("mouse2/top.avi", 2)
    extract_colour("mouse1/top.avi")
    enter_copy()
    Path("results").mkdir()
    Path("out").rename("results/out")
    extract_colour("mouse2/top.avi", "results/out", overwrite=True)
    assert_warnings(get_warnings(caplog), "another video of the same name")
    assert str(Path("mouse1/top.avi").resolve()) in caplog.text


def test_output_in_another_format_is_not_deleted() -> None:
    write_gray_video("v/a.avi", 10)
    extract_colour(format="pickle")
    saved = {path: path.read_bytes() for path in Path("out/colour").iterdir()}
    assert Path("out/colour/a_colour.pkl") in saved
    assert "fps was not set" in extract_refused("v", "colour", fps=1)
    assert {path: path.read_bytes() for path in Path("out/colour").iterdir()} == saved


def test_deleted_main_file_needs_no_overwrite(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("v/a.avi", 10)
    extract_colour()
    write_gray_video("v/a.avi", 20)
    break_links("out", "a_colour.npy")
    assert get_statuses() == ["failed"]
    Path("out/colour/a_colour.npy").unlink()
    np.save("out/colour/a_timestamps_ms.npy", [7.0])
    Path("out/colour/a_fps.pkl").write_text("mine")
    assert get_statuses(fps=1) == ["done"]
    assert Path("out/colour/a_fps.pkl").read_text() == "mine"
    assert get_levels() == [("a", 20)]
    assert np.load("out/colour/a_timestamps_ms.npy.edited").tolist() == [7.0]
    assert_warnings(get_warnings(caplog), "a_timestamps_ms.npy has changed since it was written")


def test_output_of_other_content_is_no_duplicate(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("v/a.avi", 10)
    extract_colour()
    enter_copy()
    write_gray_video("v/a.avi", 20)
    check_line("extract colour v -o out --layout mirror --input-root . --prune")
    assert get_levels() == [("a", 10), ("v/a", 20)]
    assert [video.is_missing for video in open_index("out").videos] == [True, False]
    assert "stale duplicate" not in caplog.text


def test_outputs_moved_beside_a_different_video_name_their_own(caplog: pytest.LogCaptureFixture) -> None:
    write_gray_video("day1/v/a.avi", 10)
    write_gray_video("day2/v/a.avi", 20)
    extract_colour("day1/v", "day1/out")
    shutil.move("day1/out", "day2/out")
    original = str(Path("day1/v/a.avi").resolve())
    (outcome,) = extract_colour("day2/v", "day2/out")
    assert outcome.status == "failed" and original in outcome.reason and "another video" not in outcome.reason
    extract_colour("day2/v", "day2/out", overwrite=True)
    assert_warnings(get_warnings(caplog), "which is unchanged")
    assert original in caplog.text and "another video" not in caplog.text


@pytest.mark.parametrize("recursive", [False, True])
def test_status_of_a_copy_ignores_the_inputs_of_the_original(recursive: bool) -> None:
    write_gray_video("v/a.avi", 10)
    extract_colour(recursive=recursive)
    enter_copy(keeps_original=True)
    write_gray_video("v/a.avi", 20)
    extract_colour(recursive=recursive, overwrite=True, prune=True)
    (report,) = status("out")
    assert (report.videos, report.done) == (1, 1)
    assert open_index("out").find_unfinished("colour") == {}


def test_status_keeps_a_failed_namesake_outside_the_project(tmp_path: Path) -> None:
    (tmp_path / "a.avi").write_text("no video")
    write_gray_video("a.avi", 10)
    extract_colour(tmp_path / "a.avi")
    extract_colour("a.avi")
    (report,) = status("out")
    assert (report.videos, report.done) == (2, 1)


def test_outputs_from_work_folders_can_be_merged() -> None:
    for level, name in enumerate("ab"):
        write_gray_video(f"v/{name}.avi", level)
        work = Path("work", name)
        work.mkdir(parents=True)
        shutil.copy(f"v/{name}.avi", work)
        extract_colour(work / f"{name}.avi", work / "out")
        shutil.copytree(work / "out" / "colour", "out/colour", dirs_exist_ok=True)
    shutil.rmtree("work")
    assert get_statuses() == ["skipped", "skipped"]
    assert json.loads(Path("out/colour/b_colour.json").read_text())["source"]["path"] == str(Path("v/b.avi").resolve())


@pytest.mark.slow
@pytest.mark.sample(ci=8)
@pytest.mark.parametrize("seed", range(40))
def test_random_steps(seed: int, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """After each run, no input has two outputs, no row is stale without a message, and the store is unchanged."""
    rng = random.Random(seed)
    levels = {"v/a.avi": 1, "v/day2/a.avi": 2, "v/match.avi": 3}
    rows = ["v/a.avi,,", "v/day2/a.avi,,", "v/match.avi,0,0.2", "v/match.avi,1,1.2"]
    options = f"--format {rng.choice(['numpy', 'numpy', 'pt', 'parquet'])} --fps 5"
    options += rng.choice(["", " --layout mirror --input-root v"])
    store = tmp_path / "store"

    def write(path: str) -> None:
        write_gray_video(path, levels[path], is_large="match" in path)

    def run(selected: list[str], *, overwrite: bool) -> Any:
        Path("list.csv").unlink(missing_ok=True)
        Path("list.csv").write_text("\n".join(["path,start_seconds,end_seconds", *selected]))
        return run_line(f"extract colour --from-list list.csv -o out {options}" + (" --overwrite" if overwrite else ""))

    for path in levels:
        write(path)
    assert run(rows, overwrite=False).exit_code == 0
    names = [name for name, _ in get_levels()]
    link_into_store("out", store)
    for _ in range(6):
        for step in rng.sample(["replace", "copy", "link", "delete"], rng.randint(1, 2)):
            if step == "replace":
                path = rng.choice(sorted(levels))
                levels[path] = max(levels.values()) + 1
                write(path)
            elif step == "copy":
                enter_copy(keeps_original=rng.random() < 0.5)
            elif step == "link":
                link_into_store("out", store, rng.choice([os.symlink, os.link]))
            elif arrays := sorted([*Path("out").rglob("*_colour.npy"), *Path("out").rglob("*_colour.pt")]):
                rng.choice(arrays).unlink()
        overwrite = rng.random() < 0.5
        result = run(rng.sample(rows, rng.randint(1, len(rows))), overwrite=overwrite)
        assert result.exit_code == 0 or (not overwrite and "--overwrite" in result.output), result.output
        assert "another video" not in result.output + caplog.text
        assert_store_is_intact(store)
        caplog.clear()
        saved = list(iter_features("out"))
        assert len({features.name for features in saved}) == len(saved) and {one.name for one in saved} <= set(names)
        for features in saved:
            path = Path(features.source)  # in the original, if only that still has the content
            if not path.is_file() or read_level(path) != features.embeddings[0, 0]:
                assert any("changed since extraction" in warning for warning in get_warnings(caplog))
    assert run(rows, overwrite=True).exit_code == 0
    expected = [levels[row.partition(",")[0]] for row in rows]
    assert [name for name, _ in get_levels()] == names
    assert sorted(level for _, level in get_levels()) == sorted(expected)


def read_level(path: Path) -> int:
    with av.open(str(path)) as container:
        return int(next(container.decode(video=0)).to_ndarray(format="rgb24")[0, 0, 0])
