"""`overwrite` sets outputs aside before it writes, and a model's folder holds one kind of value at every moment."""

import json
import shlex
import shutil
from pathlib import Path
from unittest import mock

import av
import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.models import transparent_models
from support.platforms import SYMLINKS_NEED_PRIVILEGE, skip_on_windows
from support.running import check_line, extract_all, extract_refused, run_cli
from support.stress.changing_settings import check_sequence, watching
from video_features import (
    Video,
    classify,
    compare,
    convert,
    extract,
    find_duplicates,
    iter_features,
    load_features,
    open_index,
    search,
    stack_features,
    status,
    table,
)
from video_features.cli import reference
from video_features.errors import OutputError
from video_features.outputs.file_sink import FileSink
from video_features.runner.job import Job
from video_features.runner.request import Request

AS_STORED = {"as_stored": True, "colors": "bt601"}
RUN = "extract pixels v -o out --runtime torch"
COLORS = {"a": "0x20c040", "b": "0xc02040", "c": "0x2040c0", "d": "0xc0c040"}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    transparent_models.register(monkeypatch)
    monkeypatch.chdir(tmp_path)


def write(names, *options, folder="v"):
    """Write four frames in one second for each letter."""
    Path(folder).mkdir(parents=True, exist_ok=True)
    for name in names:
        source = ["-f", "lavfi", "-i", f"color={COLORS[name]}:s=4x4:r=4:d=1"]
        ffmpeg(*source, "-c:v", "libx264", "-pix_fmt", "yuv420p", *options, f"{folder}/{name}.mp4")


def run(videos="v", output="out", **settings):
    outcomes = extract_all(videos, "pixels", output, runtime="torch", **settings)
    return {Path(outcome.location).stem: outcome.status for outcome in outcomes}


def age_to_0_15(folder="out"):
    for path in Path(folder, "pixels").glob("*.json"):
        metadata = json.loads(path.read_text())
        del metadata["format_version"], metadata["settings"]["as_stored"], metadata["source"]["corrections"]
        metadata["versions"]["video_features_revision"] = "12"
        path.write_text(json.dumps(metadata))


@pytest.mark.sample(quick=1, ci=8)
@pytest.mark.parametrize("seed", range(60))
def test_folder_has_one_kind_at_every_moment(seed):
    check_sequence(seed)


@needs_ffmpeg
@pytest.mark.sample(quick=["parquet-numpy"], ci=5)
@pytest.mark.parametrize("new", ["numpy", "parquet"])
@pytest.mark.parametrize("old", ["numpy", "safetensors", "parquet", "hdf5", "lance", "webdataset"])
def test_only_outputs_without_a_video_stay_aside(old, new, caplog):
    write("abc")
    run(fps=2, format=old)
    saved = np.array(load_features("out", video="a").embeddings)
    Path("v/a.mp4").unlink()
    assert run(fps=4, format=new, dtype="float16", overwrite=True) == {"b": "done", "c": "done"}
    assert list(stack_features("out").names) == [*"bbbbcccc"]
    (folder,) = Path("out/.replaced").iterdir()
    assert f"{folder} keeps 1 old output" in caplog.text
    assert [features.name for features in iter_features(folder)] == ["a"]
    assert np.array_equal(load_features(folder, video="a").embeddings, saved)
    assert "would remove a (pixels)" in check_line(f"{RUN} --fps 4 --format {new} --dtype float16 --prune --dry-run")
    run(fps=4, format=new, dtype="float16", prune=True)
    assert not list(iter_features(folder))


@needs_ffmpeg
def test_old_output_is_deleted_as_soon_as_its_video_has_a_new_one():
    write("abc")
    run(fps=2)
    outcomes = iter(extract("v", "pixels", output="out", runtime="torch", fps=4, overwrite=True))
    next(outcomes)
    assert sorted(path.name[0] for path in Path("out/.replaced").rglob("*_pixels.npy.replaced")) == ["b", "c"]
    list(outcomes)
    assert not Path("out/.replaced").exists()


@needs_ffmpeg
def test_namesake_does_not_delete_the_output_of_a_missing_video():
    write("a")
    run(fps=2)
    Path("v/a.mp4").unlink()
    write("b", folder="w")
    Path("w/b.mp4").rename("w/a.mp4")
    run("w", fps=4, overwrite=True)
    (folder,) = Path("out/.replaced").iterdir()
    assert load_features(folder).source == str(Path("v/a.mp4").resolve())


@needs_ffmpeg
def test_later_video_at_the_same_path_does_not_delete_an_old_output():
    write("ab")
    run(fps=2)
    Path("v/a.mp4").unlink()
    run(fps=4, overwrite=True)
    write("c")
    Path("v/c.mp4").rename("v/a.mp4")
    assert run(fps=4)["a"] == "done"
    assert [path.name for path in Path("out/.replaced").rglob("*_pixels.npy.replaced")] == ["a_pixels.npy.replaced"]


@needs_ffmpeg
def test_output_that_lost_its_times_still_stops_other_settings():
    write("a")
    run(fps=2)
    Path("out/pixels/a_end_timestamps_ms.npy").unlink()
    write("b", folder="w")
    assert "fps was 2 and is 4" in extract_refused("w", "pixels", runtime="torch", fps=4)


@needs_ffmpeg
@pytest.mark.parametrize(
    "settings",
    [{"fps": 2, "format": "pickle", "overwrite": True}, {"fps": 4, "overwrite": True}, {"fps": 2, "prune": True}],
    ids=["other format", "other values", "prune"],
)
def test_arrays_keep_their_end_times_at_every_moment(settings):
    """Without the end times, an array that has lost its sidecar would pass for an output of the reference tool."""

    def check():
        for array in Path("out").rglob("?_pixels.npy"):
            if not array.with_name(f"{array.name[0]}_end_timestamps_ms.npy").exists():
                alone.add(array)

    write("abcd")
    run(fps=2)
    Path("out/pixels/c_pixels.json").unlink()  # as after an interrupted write
    Path("v/d.mp4").unlink()
    alone = set()
    with watching(check):
        assert run(**settings)["c"] == "done"
    assert not alone


@needs_ffmpeg
def test_users_own_arrays_stay_beside_an_interrupted_write():
    write("ab")
    run(fps=2)
    Path("out/pixels/b_pixels.json").unlink()
    own = [Path("out/pixels/b_labels.npy"), Path("out/pixels/b_pixels_pca.npy")]
    for path in own:
        np.save(path, [1, 2])
    run(fps=4, overwrite=True)
    assert all(path.exists() for path in own) and not Path("out/.replaced").exists()


@needs_ffmpeg
@skip_on_windows(SYMLINKS_NEED_PRIVILEGE)
def test_unfetched_arrays_stay_with_their_sidecar():
    write("ab")
    run(fps=2)
    Path("v/a.mp4").unlink()
    Path("out/pixels/a_pixels.npy").rename("elsewhere")
    Path("out/pixels/a_pixels.npy").symlink_to("../../object")
    run(fps=4, overwrite=True)
    Path("elsewhere").rename("object")
    (folder,) = Path("out/.replaced").iterdir()
    assert len(load_features(folder)) == 2 and list(stack_features("out").names) == [*"bbbb"]


@needs_ffmpeg
def test_two_tracks_under_two_ids_are_two_videos():
    write("ab")
    ffmpeg("-i", "v/a.mp4", "-i", "v/b.mp4", "-map", "0", "-map", "1", "-c", "copy", "both.mkv")
    run()
    for stream in "01":
        run([Video("both.mkv", id=f"cam{stream}")], video_stream=stream)
    index = open_index("out")
    for name, camera in (("a", "cam0"), ("b", "cam1")):
        assert np.array_equal(index.load(camera).embeddings, index.load(name).embeddings)


@needs_ffmpeg
def test_job_that_is_refused_does_not_stop_the_other():
    write("abc")
    save = FileSink.write
    prepared = []

    def prepare_the_other_job(sink, *arguments):
        if not prepared:
            prepared.append(
                Job(Request.from_settings("pixels", {"output_path": "out", "runtime": "torch", "fps": 4}, ["v/c.mp4"]))
            )
        return save(sink, *arguments)

    first = iter(extract(["v/a.mp4", "v/b.mp4"], "pixels", output="out", runtime="torch", fps=2))
    with mock.patch.object(FileSink, "write", prepare_the_other_job):
        next(first)
    with pytest.raises(OutputError, match="fps was 2 and is 4"):
        list(prepared[0].outcomes())
    assert [outcome.status for outcome in first] == ["done"]


@needs_ffmpeg
def test_advice_adds_the_folder_of_an_earlier_run():
    write("ab", folder="v/x")
    write("ac", folder="v/y")
    run(recursive=True, fps=2)
    write("d", folder="w")
    refusal = check_line("extract pixels w -o out --runtime torch --fps 4 --overwrite", exit_code=1)
    assert run_cli(*shlex.split(refusal.splitlines()[-1])[1:]).exit_code == 0
    stacked = stack_features("out")
    assert len(stacked.embeddings) == 20 and not Path("out/.replaced").exists()
    assert {"x/a", "x/b", "y/a", "y/c"} < {name.removeprefix("v/") for name in stacked.names}


@needs_ffmpeg
@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_of_two_jobs_with_different_kinds_one_stops(format):
    write("abcd")
    first, second = (
        iter(extract(videos, "pixels", output="out", runtime="torch", fps=fps, format=format))
        for videos, fps in ((["v/a.mp4", "v/b.mp4"], 2), (["v/c.mp4", "v/d.mp4"], 4))
    )
    assert next(first).status == "done"
    with pytest.raises(OutputError, match="fps was 2 and is 4"):
        next(second)
    list(first)
    assert list(stack_features("out").names) == [*"aabb"]


@needs_ffmpeg
def test_job_retracts_an_output_that_another_job_has_not_seen():
    write("ab")
    save = FileSink.write

    def save_after_the_other_job(sink, name, *arguments):
        if name == "a":
            assert run("v/b.mp4", fps=4) == {"b": "done"}
        return save(sink, name, *arguments)

    with (
        mock.patch.object(FileSink, "write", save_after_the_other_job),
        pytest.raises(OutputError, match="another run"),
    ):
        run("v/a.mp4", fps=2)
    assert [path.name for path in Path("out").rglob("*_pixels.npy")] == ["b_pixels.npy"]


@needs_ffmpeg
@pytest.mark.parametrize("is_tagged", [False, True])
def test_merged_folder_is_judged_by_its_sidecars(is_tagged):
    write("a")
    run(**AS_STORED)
    age_to_0_15()
    write("b", *(["-colorspace", "bt709"] if is_tagged else []), folder="w")
    run("w", "other")
    assert load_features("other").record["source"]["corrections"] == (["colours"] if is_tagged else [])
    shutil.copytree("other/pixels", "out/pixels", dirs_exist_ok=True)
    for folder in ("v", "w", "out/.video_features"):
        shutil.rmtree(folder)
    assert len(list(iter_features("out"))) == 2 and len(load_features("out/pixels/a_pixels.npy")) == 4
    if is_tagged:
        for read in (lambda: stack_features("out"), lambda: open_index("out").load("a")):
            with pytest.raises(OutputError, match="different corrections"):
                read()
    else:
        assert len(stack_features("out").embeddings) == 8 and len(open_index("out").load("a")) == 4


@needs_ffmpeg
def test_first_rerun_of_an_old_folder_opens_each_video_once():
    write("abc")
    run(**AS_STORED)
    age_to_0_15()
    for expected in (3, 0):
        with mock.patch.object(av, "open", wraps=av.open) as spy:
            assert set(run().values()) == {"skipped"}
        assert spy.call_count == expected


@needs_ffmpeg
@pytest.mark.parametrize("feature", ["pixels", "r21d"])
def test_first_rerun_of_a_folder_of_0_16_opens_each_video_once(feature, small_r21d):
    sources = "-f lavfi -i testsrc=s=4x4:r=15:d=1.2 -f lavfi -i sine=d=1.2"
    ffmpeg(f"{sources} -c:v libx264 -pix_fmt yuv420p -ac 2 a.mp4")
    settings = {"weights": str(small_r21d), "resize": 16, "crop_size": 16} if feature == "r21d" else {}
    extract_all("a.mp4", feature, runtime="torch", **settings)
    (sidecar,) = Path("out", feature).rglob("a*.json")
    metadata = json.loads(sidecar.read_text())
    del metadata["source"]["corrections"]
    metadata["versions"]["video_features_revision"] = "13"
    sidecar.write_text(json.dumps(metadata))
    with mock.patch.object(av, "open", wraps=av.open) as spy:
        (outcome,) = extract_all("a.mp4", feature, runtime="torch", **settings)
    assert (outcome.status, spy.call_count) == ("skipped", 1)


@needs_ffmpeg
def test_possible_defect_of_a_missing_video_stops_no_run():
    write("ab")
    ffmpeg("-i", "v/a.mp4", "-c", "copy", "v/old.ts")
    run(**AS_STORED)
    age_to_0_15()
    Path("v/old.ts").unlink()
    write("c")
    assert run(**AS_STORED)["c"] == "done"
    (report,) = status("out")
    assert [note for note in report.notes if "old.ts: an older release may have" in note]


@needs_ffmpeg
def test_refusal_counts_like_status_and_each_command_works():
    write("abc")
    run(fps=2, output="other")
    write("d", folder="w")
    run("w", fps=4)
    shutil.copytree("other/pixels", "out/pixels", dirs_exist_ok=True)
    Path("v/c.mp4").unlink()
    write("c", folder="w")
    line = "extract pixels w -o out --runtime torch --fps 4"
    refusal = check_line(line, exit_code=1)
    assert "  - 3 outputs, such as 'a', which was extracted with other settings (--fps was 2 and is 4)" in refusal
    assert "  - 3 outputs, such as 'a'" in check_line(f"{line} --dry-run", exit_code=1)
    assert sum(status("out")[0].conflicting.values()) == 3
    commands = [shlex.split(text)[1:] for text in refusal.splitlines() if text.startswith("      video-features")]
    assert [run_cli(*words).exit_code for words in commands] == [0, 0]
    assert sorted(set(stack_features("out").names)) == [*"abcd"] and set(stack_features("out-2").names) == {*"cd"}


@needs_ffmpeg
def test_key_value_refusal_has_complete_commands():
    write("a")
    run(fps=2)
    write("b")
    words = ["feature_type=pixels", "video_paths=v/b.mp4", "on_extraction=save_numpy", "output_path=out"]
    with mock.patch("click.secho") as echo, pytest.raises(SystemExit):
        reference.main([*words, "extraction_fps=4", "as_stored=false", "colours=tagged"])
    assert f"video-features {' '.join(words)} as_stored=false colours=tagged extraction_fps=2" in echo.call_args.args[0]


@needs_ffmpeg
def test_convert_replaces_another_kind_in_any_format():
    write("ab")
    run(fps=2, output="slow")
    run(fps=4, output="fast")
    convert("slow", "numpy", "out").run()
    with pytest.raises(OutputError, match="extraction_fps"):
        convert("fast", "parquet", "out")
    convert("fast", "parquet", "out", overwrite=True).run()
    assert not list(Path("out").rglob("*.npy")) and len(stack_features("out").embeddings) == 8


@needs_ffmpeg
def test_no_command_chooses_between_settings():
    write("ab", folder="v/x")
    write("cd", folder="v/y")
    for dtype in ("float32", "float16"):
        run(recursive=True, dtype=dtype, output=f"out/{dtype}")
    for read in (stack_features, find_duplicates, table, lambda folder: search(folder, like="v/x/a.mp4@0")):
        with pytest.raises(OutputError, match=r"float16.*float32|float32.*float16"):
            read("out")
    names = {evaluation.feature for evaluation in classify("out", "v", folds=2).evaluations}
    assert names == {"pixels dtype=float32", "pixels dtype=float16"}


# For each effect that a folder may have, the settings of its first and of its second run.
ACCEPTED = {
    "fast": ({}, {"fast": True}),
    "source": ({}, {"video_stream": "0"}),
    "tables": ({"segments": "first.csv"}, {"segments": "second.csv"}),
    "region": ({"box": "0,0,4,4"}, {}),
    "decoding": (AS_STORED, {}),
}


@needs_ffmpeg
@pytest.mark.sample(quick=["region"], ci=5)
@pytest.mark.parametrize("effect", ACCEPTED)
def test_every_reader_finds_all_videos_of_an_accepted_folder(effect):
    Path("mine.yaml").write_text('{feature: pixels, files: [{path: "{video}.npy", array: pixels}]}')
    for names, table_name, settings in zip(("ac", "bd"), ("first", "second"), ACCEPTED[effect], strict=True):
        write(names[0], folder="v/x")
        write(names[1], folder="v/y")
        paths = [f"v/x/{names[0]}.mp4", f"v/y/{names[1]}.mp4"]
        Path(f"{table_name}.csv").write_text("path,start_seconds,end_seconds\n" + "".join(f"{p},0,1\n" for p in paths))
        assert set(run(paths, recipe="mine.yaml", **settings).values()) == {"done"}
    everyone = [*"abcd"]
    index = open_index("out")
    assert sorted(index.load(video).name for video in index.videos) == everyone
    assert sorted(features.name for features in iter_features("out")) == everyone
    assert (
        sorted(set(stack_features("out").names)) == sorted(set(stack_features(iter_features("out")).names)) == everyone
    )
    assert sorted(path.stem for path in Path("out/mine").glob("*.npy")) == everyone
    assert sorted({Path(row.path).stem for row in table("out")}) == everyone
    assert sorted({Path(hit.path).stem for hit in search("out", like="v/x/a.mp4@0", top=100)} | {"a"}) == everyone
    assert classify("out", "v", folds=2).evaluations[0].support == {"x": 2, "y": 2}
    assert sum(report.done for report in status("out")) == 4 and not any(one.conflicting for one in status("out"))
    find_duplicates("out")
    assert convert("out", "parquet", "copy").run().done == 4
    assert not compare("out", "copy", metrics=["fd"]).forced
