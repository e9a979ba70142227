"""A change of settings can be taken back, a recipe's files follow their outputs, and a project can move."""

import json
import os
import shutil
from contextlib import suppress
from fractions import Fraction
from pathlib import Path
from unittest.mock import patch

import fsspec
import h5py
import numpy as np
import pytest

from support.media.media_files import write_video
from support.mocks.s3_server import s3
from support.models import transparent_models
from support.outputs.viewer_run import fetch, serving
from support.running import check_line, extract_all
from support.stress.changing_settings import RECIPE
from support.warning_lists import assert_warnings, get_warnings
from video_features import OutputError, convert, extract, iter_features, load_features, open_index, status
from video_features.analysis.saved_model import restore_model_settings
from video_features.outputs.datasets.dataset_sink import DatasetSink
from video_features.outputs.file_sink import FileSink
from video_features.outputs.readers.videos.expected_videos import list_run_groups
from video_features.outputs.run_log import RunLog
from video_features.runner.resume.pending import iter_unfinished
from video_features.settings.reference_config import MODEL_DEFAULTS

__all__ = ["s3"]

FAILING = {"fps": 4, "video_stream": "7", "overwrite": True}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """Three videos of one second, so that the number of rows is the rate."""
    transparent_models.register(monkeypatch)
    (tmp_path / "old/v").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "old")
    Path("mine.yaml").write_text(RECIPE)
    for number, name in enumerate("abc"):
        write_video(Path(f"v/{name}.mp4"), np.full((4, 4, 4, 3), 60 * number, np.uint8), fps=Fraction(4))


@pytest.fixture
def move(tmp_path, monkeypatch):
    def move(function=shutil.move):
        monkeypatch.chdir(tmp_path)
        function("old", "new")
        monkeypatch.chdir("new")

    return move


def run(output="out", videos="v", **settings):
    outcomes = extract_all(videos, "pixels", output, runtime="torch", **settings)
    return {Path(outcome.location).stem: outcome.status for outcome in outcomes}


def run_one_video(**settings):
    """Stop a run after video a. It computes ahead, so the other videos must not reach the disk."""
    write = FileSink.write

    def write_only_a(sink, name, *arguments):
        if name != "a":
            raise KeyboardInterrupt
        return write(sink, name, *arguments)

    with patch.object(FileSink, "write", write_only_a), suppress(KeyboardInterrupt):
        for _ in extract("v", "pixels", output="out", runtime="torch", **settings):
            break


def count_rows(folder="out"):
    return {features.name: len(features.embeddings) for features in iter_features(folder)}


def count_recipe_rows():
    rows = {path.stem: len(np.load(path)) for path in Path("out/mine").glob("*.npy")}
    shared = {}
    if Path("out/mine/all.h5").exists():
        with h5py.File("out/mine/all.h5") as file:
            shared = {name: len(file[name]) for name in file}
    assert shared == rows
    return rows


def check_failed_overwrite_is_undone(output, format, caplog):
    run(output, fps=2, format=format)
    saved = np.array(load_features(output, video="c").embeddings)
    Path("v/c.mp4").unlink()
    assert run(output, format=format, **FAILING) == {"a": "failed", "b": "failed"}
    assert "to restore the folder, run the previous command again" in caplog.text
    (dated,) = [note.partition(" keeps")[0] for note in status(output)[0].notes if " keeps 3" in note]
    assert np.array_equal(load_features(dated, video="c").embeddings, saved)
    assert run(output, fps=2, format=format) == {"a": "skipped", "b": "skipped"}
    assert count_rows(output) == {"a": 2, "b": 2, "c": 2}
    assert np.array_equal(load_features(output, video="c").embeddings, saved)
    assert not any(" keeps" in note for report in status(output) for note in report.notes)


@pytest.mark.sample(quick=["numpy", "parquet"], ci=6)
@pytest.mark.parametrize("format", ["numpy", "safetensors", "parquet", "hdf5", "lance", "webdataset"])
def test_old_command_undoes_a_failed_overwrite(format, caplog):
    check_failed_overwrite_is_undone("out", format, caplog)
    assert not Path("out/.replaced").exists()


@pytest.mark.parametrize("is_saved", [False, True])
@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_interrupted_overwrite_names_the_way_back_only_if_nothing_is_saved(format, is_saved, caplog):
    run(fps=2, format=format)
    sink_class = FileSink if format == "numpy" else DatasetSink
    write = sink_class.write

    def interrupt(sink, *arguments):
        if is_saved:
            write(sink, *arguments)
        raise KeyboardInterrupt

    with patch.object(sink_class, "write", interrupt), pytest.raises(KeyboardInterrupt):
        run(fps=4, format=format, overwrite=True)
    assert ("this run has saved nothing" in caplog.text) is not is_saved


@pytest.mark.parametrize(
    ("function", "target", "can_go_back"),
    [("link", "/c_pixels.npy.replaced", True), ("replace", "/pixels/a_pixels.json", False)],
)
def test_way_back_after_an_interrupt_between_two_files(function, target, can_go_back, caplog):
    """The interrupt comes while the old outputs are set aside, or between a new output's arrays and its sidecar."""
    run(fps=2)
    publish = getattr(os, function)

    def interrupt(source, destination, **options):
        if Path(destination).as_posix().endswith(target):
            raise KeyboardInterrupt
        publish(source, destination, **options)

    with patch.object(os, function, interrupt), pytest.raises(KeyboardInterrupt):
        run(fps=4, overwrite=True)
    assert ("run the previous command again" in caplog.text) is can_go_back
    run(fps=2, overwrite=not can_go_back)
    assert count_rows() == {"a": 2, "b": 2, "c": 2}


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_old_command_undoes_a_failed_overwrite_in_a_bucket(format, s3, tmp_path, caplog):
    check_failed_overwrite_is_undone(f"{s3}/{tmp_path.name}", format, caplog)


@pytest.mark.long
@pytest.mark.slow
def test_legacy_files_in_a_bucket_are_renamed_by_a_run_that_saves(s3, tmp_path):
    url = f"{s3}/{tmp_path.name}"
    run(url, fps=2)
    Path("v/c.mp4").unlink()
    run(url, fps=4, overwrite=True)
    bucket = fsspec.filesystem("s3", use_listings_cache=False)
    files = bucket.find(f"{url}/.replaced")
    for file in files:
        bucket.mv(file, file.removesuffix(".replaced"))
    shutil.copy("v/a.mp4", "v/d.mp4")
    run(url, fps=4)
    assert files and bucket.find(f"{url}/.replaced") == files


def test_dry_run_predicts_what_returns():
    run(fps=2)
    run(**FAILING)
    output = check_line("extract pixels v -o out --runtime torch --fps 2 --dry-run")
    assert "would take back 3 outputs" in output and output.count("would be taken back") == 3
    assert not list(Path("out").rglob("*.npy"))


def test_output_of_a_deleted_video_returns_with_its_settings():
    run(fps=2, recipe="mine.yaml")
    Path("v/c.mp4").unlink()
    run(fps=4, recipe="mine.yaml", overwrite=True)
    assert count_rows() == count_recipe_rows() == {"a": 4, "b": 4}
    (file,) = Path("out/.replaced").rglob("c_pixels.npy*")
    assert len(load_features(file)) == 2 and convert(file.parent.parent, "numpy", "plain").run().done == 1
    run(fps=2, recipe="mine.yaml", overwrite=True)
    assert count_rows() == count_recipe_rows() == {"a": 2, "b": 2, "c": 2}


def test_output_of_a_missing_namesake_does_not_return_to_be_overwritten():
    run(fps=2)
    saved = np.array(load_features("out", video="c").embeddings)
    Path("v/c.mp4").unlink()
    run(fps=4, overwrite=True)
    Path("w").mkdir()
    write_video(Path("w/c.mp4"), np.full((4, 4, 4, 3), 250, np.uint8), fps=Fraction(4))
    assert run(videos=["v/a.mp4", "v/b.mp4", "w/c.mp4"], fps=2, overwrite=True)["c"] == "done"
    assert np.array_equal(load_features("out/.replaced").embeddings, saved)


def test_output_of_a_replaced_video_does_not_return_to_be_overwritten():
    run(fps=2)
    saved = np.array(load_features("out", video="c").embeddings)
    Path("v/c.mp4").unlink()
    run(fps=4, overwrite=True)
    write_video(Path("v/c.mp4"), np.full((8, 4, 4, 3), 250, np.uint8), fps=Fraction(4))
    assert run(fps=2, overwrite=True)["c"] == "done"
    assert np.array_equal(load_features("out/.replaced").embeddings, saved)


def save_reference_arrays(monkeypatch, names, **settings):
    """Save arrays without metadata, as v-iashin/video_features does."""
    monkeypatch.setitem(MODEL_DEFAULTS, "pixels", {})
    run("native", **settings)
    Path("out/pixels").mkdir(parents=True)
    for name in names:
        shutil.copy(f"native/pixels/{name}_pixels.npy", "out/pixels")


def count_plain_rows():
    return {path.name[0]: len(np.load(path)) for path in Path("out").rglob("*_pixels.npy")}


def test_arrays_without_metadata_return_only_to_undo_their_overwrite(monkeypatch):
    save_reference_arrays(monkeypatch, "abc", frame_step=2)
    Path("v/c.mp4").unlink()
    run(overwrite=True)
    run()
    assert count_plain_rows() == {"a": 4, "b": 4}
    run(**FAILING)
    run()
    assert count_plain_rows() == {"a": 4, "b": 4}


def test_returning_arrays_of_reencoded_videos_get_no_company(monkeypatch):
    save_reference_arrays(monkeypatch, "ab", fps=2)
    run(**FAILING)
    assert run(videos=["v/a.mp4", "v/b.mp4"], fps=2) == {"a": "skipped", "b": "skipped"}
    run(**FAILING)
    with pytest.raises(OutputError, match="re-encoded"):
        run(fps=2)
    assert count_plain_rows() == {"a": 2, "b": 2}


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_what_0_17_has_set_aside_stays_usable(format):
    run(fps=2, format=format, recipe="mine.yaml")
    stale = Path("out/mine/c.npy").read_bytes()
    Path("v/c.mp4").unlink()
    run(fps=4, format=format, recipe="mine.yaml", overwrite=True)
    for path in list(Path("out/.replaced").rglob("*.replaced")):
        path.rename(path.with_suffix(""))
    Path("out/mine/c.npy").write_bytes(stale)
    Path("out/.video_features/recipes/mine.layout").unlink()
    assert count_rows("out/.replaced") == {"c": 2}
    run(fps=4, format=format, recipe="mine.yaml")
    assert {path.suffix for path in Path("out/.replaced").rglob("*") if path.is_file()} == {".replaced"}
    assert count_recipe_rows() == {"a": 4, "b": 4}
    run(fps=2, format=format, overwrite=True)
    assert count_rows() == {"a": 2, "b": 2, "c": 2}


def test_run_without_the_recipe_withdraws_its_values_but_keeps_edits():
    run(fps=2, recipe="mine.yaml")
    Path("v/c.mp4").unlink()
    run(fps=2, prune=True)
    assert count_recipe_rows() == {"a": 2, "b": 2}
    np.save("out/mine/a.npy", [1, 2, 3])
    run(fps=4, overwrite=True)
    assert count_recipe_rows() == {} and np.load("out/mine/a.npy.edited").tolist() == [1, 2, 3]


@pytest.mark.parametrize(("fps", "kept"), [(2, "c.npy"), (4, "c.npy.replaced")])
def test_recipe_file_without_an_output_stays_only_among_its_kind(fps, kept):
    run(fps=2, recipe="mine.yaml")
    Path("v/c.mp4").unlink()
    shutil.rmtree("out/pixels")
    run(fps=fps, recipe="mine.yaml")
    assert {path.name for path in Path("out/mine").iterdir()} == {"a.npy", "b.npy", "all.h5", kept}


@pytest.mark.parametrize("how", ["move", "copy", "move a legacy log"])
def test_unfinished_videos_follow_their_project(how, move):
    run_one_video(fps=2)
    if "legacy" in how:
        for path in Path("out/.video_features/runs").glob("*.json"):
            path.write_text(
                json.dumps({key: value for key, value in json.loads(path.read_text()).items() if key != "root"})
            )
    move(shutil.copytree if how == "copy" else shutil.move)
    (report,) = status("out")
    assert (report.videos, report.done, report.left) == (3, 1, 2)
    unfinished = iter_unfinished(open_index("out"), list_run_groups(RunLog(Path("out"))))
    assert [one.video.path for one in unfinished] == [str(Path(f"v/{name}.mp4").resolve()) for name in "bc"]
    run_one_video(fps=2)
    assert [(report.videos, report.left) for report in status("out")] == [(3, 2)]


def test_viewer_shows_and_exports_the_new_paths(move):
    Path("v/c.mp4").write_bytes(b"damaged")
    run(fps=2)
    move()
    with serving(Path("out")) as address:
        videos = fetch(address, "api/run")[1]["videos"]
        spans = json.dumps([{"video": number, "start": 0, "end": 1} for number in range(2)]).encode()
        exported = json.loads(fetch(address, "api/spans.json", spans)[1])
        shown = [fetch(address, f"api/videos/{number}")[1] for number in range(len(videos))]
    assert [video["name"] for video in videos] == ["a.mp4", "b.mp4", "c.mp4"]
    assert [Path(row["path"]).resolve() for row in exported] == [Path(f"v/{name}.mp4").resolve() for name in "ab"]
    assert "/old/" not in json.dumps([videos, shown])


def test_checkpoint_follows_its_project(move):
    Path("net.bin").write_bytes(b"weights")
    run(fps=2, weights="net.bin")
    move()
    (output,) = [one for one in open_index("out").outputs if one.name == "a"]
    assert Path(restore_model_settings(output.provenance, output)["weights"]).samefile("net.bin")
    assert [(report.done, report.notes) for report in status("out")] == [(3, [])]


def test_outputs_that_move_alone_keep_their_videos(tmp_path):
    run_one_video(fps=2)
    shutil.copytree("v", tmp_path / "other/v")
    shutil.move("out", tmp_path / "other/out")
    assert open_index(tmp_path / "other/out").list_unfinished_paths() == [
        str(Path(f"v/{n}.mp4").resolve()) for n in "bc"
    ]


def test_failed_video_is_retried_after_a_move(move):
    content = Path("v/c.mp4").read_bytes()
    Path("v/c.mp4").write_bytes(content[:50])
    run(fps=2)
    move()
    assert list(status("out")[0].failed_videos.values()) == [[str(Path("v/c.mp4").resolve())]]
    Path("v/c.mp4").write_bytes(content)
    assert run(fps=2, retry_failed=True) == {"c": "done"}
    assert run(fps=2, retry_failed=True) == {}


@pytest.mark.parametrize("how", [shutil.move, shutil.copytree])
def test_video_that_was_damaged_after_its_extraction_still_fails_after_a_move(how, move):
    run(fps=2)
    Path("v/c.mp4").write_bytes(b"damaged")
    assert run(fps=2, overwrite=True)["c"] == "failed"
    (before,) = status("out")
    move(how)
    (after,) = status("out")
    assert (after.done, after.left, after.failed, after.conflicting) == (2, 0, before.failed, before.conflicting)
    for _ in range(2):  # the rerun logs the video under its new path too
        assert status("out")[0].videos == 3
        (unfinished,) = iter_unfinished(open_index("out"), list_run_groups(RunLog(Path("out"))))
        assert unfinished.video.path == str(Path("v/c.mp4").resolve())
        assert open_index("out").list_unfinished_paths() == []  # it has its old output
        run(fps=2)


def test_prune_removes_an_old_output_after_a_move(move):
    run(fps=2)
    run(**FAILING)
    Path("v/c.mp4").unlink()
    move()
    run(fps=4, prune=True)
    assert not list(Path("out").rglob("c_*"))


def test_failure_with_other_settings_ends_with_its_video(caplog):
    Path("v/c.mp4").write_bytes(b"damaged")
    run(videos=["v/a.mp4", "v/c.mp4"], fps=2)
    caplog.clear()
    open_index("out")
    assert_warnings(get_warnings(caplog), "no features for 1 video")
    Path("v/c.mp4").unlink()
    run(videos=["v/a.mp4"], fps=4, overwrite=True)
    caplog.clear()
    open_index("out")
    assert_warnings(get_warnings(caplog))
