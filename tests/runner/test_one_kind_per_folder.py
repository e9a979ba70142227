"""A model's folder holds one kind of value: a run that would add another stops, and readers refuse a mixture."""

import json
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
from torch import nn

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.mocks.chat_server import serving_chats
from support.models import transparent_models
from support.running import check_line, extract_all, extract_refused
from support.warning_lists import get_warnings
from video_features import (
    OutputError,
    classify,
    convert,
    find_duplicates,
    iter_features,
    load_features,
    plan,
    search,
    stack_features,
    status,
)
from video_features.errors import ServerError
from video_features.extraction import WithHead
from video_features.media import decoding_differences
from video_features.models import registry
from video_features.outputs.comparison.one_kind import Example, Mixture, find_common_provenance
from video_features.outputs.provenance import OutputMetadata, Provenance
from video_features.outputs.source_metadata import SourceMetadata

pytestmark = needs_ffmpeg
OLD_DEFAULTS: dict[str, Any] = {"as_stored": True, "colors": "bt601"}
RUN = "extract pixels v -o out --runtime torch"


class Second(transparent_models.Pixels):
    name = "second"


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    transparent_models.register(monkeypatch, Second)
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()


@pytest.fixture
def checks() -> Iterator[mock.Mock]:
    """Counts how often an old video is decoded to compare settings."""
    compare = decoding_differences.decodes_differently
    with mock.patch.object(decoding_differences, "decodes_differently", wraps=compare) as spy:
        yield spy


def write(name: str, *, is_tagged: bool = False, color: str = "0x20c040") -> None:
    """Write four frames. BT.709 and BT.601 give them other colors, so only a tagged video is touched."""
    tag = ["-colorspace", "bt709"] if is_tagged else []
    source = ["-f", "lavfi", "-i", f"color={color}:s=4x4:r=4:d=1"]
    ffmpeg(*source, "-c:v", "libx264", "-pix_fmt", "yuv420p", *tag, "-metadata", f"title={name}", f"v/{name}.mp4")


def run(videos: Any = "v", output: str = "out", **settings: Any) -> dict[str, str]:
    outcomes = extract_all(videos, "pixels", output, runtime="torch", **settings)
    return {Path(outcome.location).stem: outcome.status for outcome in outcomes}


def refuse(videos: Any = "v", **settings: Any) -> str:
    return extract_refused(videos, "pixels", runtime="torch", **settings)


def run_as_old_release(**settings: Any) -> None:
    """Extract with the former defaults, and save the metadata without `as_stored`, as 0.15 did."""
    run(**OLD_DEFAULTS, **settings)
    for path in Path("out").rglob("*.json"):
        document = json.loads(path.read_text())
        for provenance in document.get("made_by", [document]):
            del provenance["format_version"], provenance["settings"]["as_stored"]
        document.get("source", {}).pop("corrections", None)
        path.write_text(json.dumps(document))


def read_files() -> dict[Path, bytes]:
    """Return the files of the output folder, except for its caches."""
    files = (path for path in Path("out").rglob("*") if path.is_file())
    return {path: path.read_bytes() for path in files if not re.search("catalog|verdicts", str(path))}


def follow_hint(output: str) -> str:
    """Return the options that an error says to set."""
    match = re.search(r"[-;] set (.*?) to resume", output)
    assert match, output
    return match[1].replace(" and set ", " ")


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_refused_run_writes_nothing(format: str) -> None:
    write("b")
    run(fps=2, format=format)
    write("a")
    before = read_files()
    for videos in ("v", "v/a.mp4"):
        error = refuse(videos, fps=4, format=format)
        assert "fps was 2 and is 4" in error and "set fps=2 to resume" in error and "overwrite=True" in error
    assert read_files() == before
    assert run(fps=2, format=format) == {"a": "done", "b": "skipped"}


def test_dry_run_stops_with_the_error_of_the_run() -> None:
    write("a")
    run(normalize=True)
    write("b")
    with pytest.raises(OutputError) as caught:
        list(plan("v/b.mp4", "pixels", output="out"))
    assert str(caught.value) == refuse("v/b.mp4")


def test_overwrite_must_cover_all_outputs_that_differ() -> None:
    write("a")
    write("b")
    run(frame_step=2)
    assert re.search(r"1 of their videos is not among the inputs, such as .*b\.mp4", refuse("v/a.mp4", overwrite=True))
    assert run(overwrite=True, shard="1/2") == {"a": "done"}  # another job has the other video
    assert [features.name for features in iter_features("out")] == ["a"]
    assert run(overwrite=True) == {"a": "skipped", "b": "done"}


def test_overwrite_does_not_take_a_deleted_video_for_its_identical_copy() -> None:
    write("a")
    shutil.copy2("v/a.mp4", "v/b.mp4")
    run(frame_step=2)
    Path("v/a.mp4").unlink()
    assert run(overwrite=True) == {"b": "done"}
    assert [len(features) for features in iter_features("out")] == [4]
    assert [path.name for path in Path("out/.replaced").rglob("*_pixels.npy.replaced")] == ["a_pixels.npy.replaced"]


def test_prune_keeps_the_only_output_of_a_region_that_an_identical_copy_still_has() -> None:
    write("a")
    shutil.copy2("v/a.mp4", "v/b.mp4")
    run()
    assert run("v/a.mp4", box=(0, 0, 4, 4), overwrite=True) == {"a": "done"}
    Path("v/a.mp4").unlink()
    run(prune=True)
    assert Path("out/pixels/a_pixels.npy").exists()


def test_prune_keeps_a_backup_with_other_settings_while_a_copy_of_its_video_exists() -> None:
    write("a")
    shutil.copy2("v/a.mp4", "v/b.mp4")
    run(frame_step=2)
    Path("out/pixels/before").mkdir()
    backup = [Path(shutil.copy2(file, "out/pixels/before")) for file in Path("out/pixels").glob("a_*")]
    run(overwrite=True)
    Path("v/a.mp4").unlink()
    run(overwrite=True, prune=True)
    assert backup and all(list(Path("out/.replaced").rglob(f"before/{file.name}.replaced")) for file in backup)


def test_untouched_old_outputs_stay_done_and_are_checked_once(
    checks: mock.Mock, caplog: pytest.LogCaptureFixture
) -> None:
    write("a")
    write("b")
    run_as_old_release()
    write("c", is_tagged=True)
    assert run() == {"a": "skipped", "b": "skipped", "c": "done"}
    assert set(run().values()) == {"skipped"}
    Path("v/a.mp4").unlink()  # it was checked while it existed
    write("d")
    assert run("v/d.mp4") == {"d": "done"}
    (report,) = status("out")
    assert (report.done, report.conflicting.total(), checks.call_count) == (4, 0, 2)
    assert len(list(iter_features("out"))) == len(set(stack_features("out").names)) == 4
    assert [warning for warning in get_warnings(caplog) if "not found" not in warning] == []


def test_touched_old_output_stops_the_run_and_the_hint_continues_it(checks: mock.Mock) -> None:
    write("a")
    write("b", is_tagged=True)
    run_as_old_release()
    write("c", is_tagged=True)
    before = read_files()
    error = check_line(RUN, exit_code=1)
    assert error.count("Error") == 1 and "'b', which is from an older release" in error and "--overwrite" in error
    assert check_line(RUN, exit_code=1) == error and checks.call_count == 2
    assert read_files() == before
    assert follow_hint(error) == "--as-stored --colors bt601"
    check_line(f"{RUN} {follow_hint(error)}")
    assert np.array_equal(load_features("out", video="c").embeddings, load_features("out", video="b").embeddings)


def test_overwrite_computes_only_the_touched_outputs() -> None:
    write("a")
    write("b", is_tagged=True)
    run_as_old_release()
    assert run(overwrite=True) == {"a": "skipped", "b": "done"}
    run(output="new")
    assert np.array_equal(stack_features("out").embeddings, stack_features("new").embeddings)
    assert "remove as_stored and remove colors to resume" in refuse(**OLD_DEFAULTS)


@pytest.mark.parametrize("pixel_format", ["yuv420p", "yuv420p10le"])
def test_overwrite_gives_the_values_of_a_new_folder(pixel_format: str) -> None:
    ffmpeg("-f lavfi -i testsrc2=64x64:d=1:r=4,scale=4:4 -c:v ffv1 -pix_fmt", pixel_format, "v/a.mkv")
    run(as_stored=True, colors="tagged")
    old = load_features("out").embeddings.copy()
    run(output="new")
    new = load_features("new").embeddings
    assert run(overwrite=True) == {"a": "skipped" if np.array_equal(old, new) else "done"}
    np.testing.assert_array_equal(load_features("out").embeddings, new)


def test_stereo_video_is_touched() -> None:
    ffmpeg("-f lavfi -i testsrc2=4x4:d=1:r=4 -pix_fmt yuv420p -metadata:s:v stereo_mode=left_right", "v/a.mkv")
    assert run(**OLD_DEFAULTS) == {"a": "done"}
    assert "that changes this video" in refuse(square_pixels=False)


def test_readers_refuse_a_folder_that_is_partly_overwritten() -> None:
    write("plain")
    for name in "ab":
        write(name, is_tagged=True, color="red" if name == "a" else "blue")
    run(**OLD_DEFAULTS)
    files = {path: path.read_bytes() for path in Path("out/pixels").glob("b_*")}
    log = Path("out/.video_features/verdicts.jsonl")
    assert run(overwrite=True) == {"a": "done", "b": "done", "plain": "skipped"}
    assert len(stack_features("out").embeddings) == 12
    for path, content in files.items():  # as if the run had been killed before it reached b
        path.unlink()
        path.write_bytes(content)
    log.write_text(log.read_text().splitlines()[0] + "\n")
    for read in (stack_features, find_duplicates, lambda folder: convert(folder, format="pt", output="copy")):
        with pytest.raises(OutputError, match="decoded with different corrections"):
            read("out")
    assert run(overwrite=True) == {"a": "skipped", "b": "done", "plain": "skipped"}
    assert len(stack_features("out").embeddings) == 12


def test_hint_restores_a_single_correction() -> None:
    write("a", is_tagged=True)
    run_as_old_release(tone_map="mobius", fps=2)
    write("b")
    options = follow_hint(check_line(RUN, exit_code=1))
    assert options == "--fps 2 --as-stored --colors bt601 --tone-map mobius"
    check_line(f"{RUN} {options}")


def test_hint_keeps_the_corrections_if_they_touch_no_video() -> None:
    write("a")
    run_as_old_release(fps=2)
    assert follow_hint(check_line(RUN, exit_code=1)) == "--fps 2"


def test_hint_continues_all_models_of_a_run() -> None:
    write("a", is_tagged=True)
    run_as_old_release()
    extract_all("v", "second", runtime="torch", fps=2, **OLD_DEFAULTS)
    write("b")
    command = RUN.replace("pixels", "pixels,second")
    options = follow_hint(check_line(command, exit_code=1))
    assert options == "--as-stored --colors bt601 --second.fps 2"
    check_line(f"{command} {options}")


@pytest.mark.parametrize(("fps", "given"), [(15, ""), (60, ""), (60, "--fps 30")])
def test_hint_restores_the_range_and_rate(fps: int, given: str, monkeypatch: pytest.MonkeyPatch) -> None:
    model = WithHead(nn.Sequential(nn.AdaptiveAvgPool3d(1), nn.Flatten(), nn.Linear(3, 2048)), head=None)
    monkeypatch.setattr(registry.family("i3d_resnet50"), "build_model", lambda self, path: model)
    ffmpeg("-f", "lavfi", "-i", f"testsrc2=s=32x32:r={fps}", "-frames:v", 16, "-pix_fmt", "yuv420p", "v/a.mp4")
    Path("weights.pt").write_text("unused")
    command = "extract i3d_resnet50 v -o out --runtime torch --weights weights.pt"
    extract_all("v", "i3d_resnet50", runtime="torch", weights="weights.pt", mean=None, std=None, frame_step=None)
    error = check_line(f"{command} {given}", exit_code=1)
    options = follow_hint(error).removesuffix(" and remove --fps")
    assert options == "--frame-step 1 --mean 0.5,0.5,0.5 --std 0.5,0.5,0.5"
    assert "skipped" in check_line(f"{command} {options}")
    # The model was trained at 15 fps, so only faster videos get other frames by default.
    check_line(f"{command} --mean 0.5 --std 0.5", exit_code=int(fps > 15))


def test_old_output_of_a_gone_video_counts_as_touched() -> None:
    write("a")
    run_as_old_release()
    Path("v/a.mp4").unlink()
    write("b")
    error = refuse()
    assert "cannot be opened" in error and "prune" not in error
    assert run(overwrite=True) == {"b": "done"}
    assert [features.name for features in iter_features("out")] == ["b"]


def test_old_output_of_a_moved_video_is_checked() -> None:
    write("a")
    run_as_old_release()
    write("b")
    Path("v").rename("w")
    assert run("w") == {"a": "skipped", "b": "done"}


def test_old_videos_in_a_compressed_archive_are_checked(checks: mock.Mock) -> None:
    write("a")
    write("b")
    archive = shutil.make_archive("clips", "gztar", "v")
    run_as_old_release(videos=archive)
    write("c", color="red")
    assert run("v/c.mp4") == {"c": "done"} and checks.call_count == 2


def test_changed_served_model_stops_the_run_until_overwrite() -> None:
    def caption(**settings: Any) -> list[str]:
        return [outcome.status for outcome in extract_all("v", "caption", server=server.address, **settings)]

    def list_models() -> list[str]:
        return [features.record["served_model"] for features in iter_features("out")]

    with serving_chats(edit=lambda completion: completion.update(model="vision-may")) as server:
        write("a")
        caption()
        write("b", color="red")
        server.edit = lambda completion: completion.update(model="vision-november")
        with pytest.raises(ServerError, match=r"from vision-may to vision-november.*overwrite=True"):
            caption()
        assert list_models() == ["vision-may"]
        assert caption(overwrite=True) == ["done", "done"]
        assert list_models() == ["vision-november"] * 2


@pytest.mark.parametrize("settings", [{"fps": 2}, {"normalize": True}, {"mean": 0}], ids=["rate", "scale", "range"])
def test_readers_refuse_a_mixture(settings: dict[str, Any]) -> None:
    write("a")
    write("b", color="red")
    run("v/a.mp4", "both/one")
    run("v/b.mp4", "both/two", **settings)
    Path("labels.csv").write_text("path,label\nv/a.mp4,green\nv/b.mp4,red\n")
    readers = [
        lambda: stack_features("both"),
        lambda: classify("both", "labels.csv"),
        lambda: search("both", like="v/a.mp4"),
        lambda: find_duplicates("both"),
        lambda: find_duplicates("both/one", against="both/two"),
        lambda: convert("both/two", "numpy", "both/one"),
    ]
    for read in readers:
        with pytest.raises(OutputError, match=f"differ in their \\w*{next(iter(settings))}"):
            read()


def test_saved_classifier_labels_a_continued_folder(caplog: pytest.LogCaptureFixture) -> None:
    colors = {f"{color}{number}": color for color in ("red", "blue") for number in range(2)}
    for name, color in colors.items():
        write(name, color=color)
    run_as_old_release()
    Path("labels.csv").write_text("path,label\n" + "".join(f"v/{name}.mp4,{color}\n" for name, color in colors.items()))
    classify("out", "labels.csv", save_classifier="colors.safetensors")
    write("new", color="blue", is_tagged=True)
    run()
    caplog.clear()
    for result in (classify("out", classifier="colors.safetensors"), classify("out", "labels.csv")):
        assert {Path(row.path).stem: row.columns["label"] for row in result.predictions}["new"] == "blue"
    assert get_warnings(caplog) == []


@pytest.mark.parametrize(("old_fps", "is_mixed"), [(25, False), (30, False), (60, True)])
def test_trained_rate_of_i3d_touches_only_fast_videos(old_fps: float, is_mixed: bool) -> None:
    def make_example(name: str, frame_step: str | None, fps: float) -> Example:
        provenance = Provenance("i3d", {"stack_size": 64, "frame_step": frame_step}, {}, {})
        return Example.from_metadata(name, OutputMetadata(provenance, SourceMetadata(name, fps=fps), {}))

    old, new = make_example("old", None, old_fps), make_example("new", "auto", 60)
    for examples in ([old, new], [new, old]):
        common = find_common_provenance(examples)
        assert isinstance(common, Mixture) if is_mixed else common == new.provenance


def test_reference_arrays_count_as_old_outputs() -> None:
    def extract(videos: Any = "v", **settings: Any) -> list[str]:
        return [outcome.status for outcome in extract_all(videos, "timm", **lite, **settings)]

    lite: dict[str, Any] = {"model": "tf_efficientnet_lite0", "runtime": "torch"}
    write("a")
    write("b", is_tagged=True)
    extract(**OLD_DEFAULTS)
    for path in [*Path("out/timm").rglob("*.json"), *Path("out/timm").rglob("*_end_timestamps_ms.npy")]:
        path.unlink()
    write("c", is_tagged=True)
    error = extract_refused("v", "timm", **lite)
    assert "'b', which has no metadata" in error and 'set as_stored=True and set colors="bt601" to resume' in error
    assert "only if their video is an input" in extract_refused("v/c.mp4", "timm", **lite)
    for path in Path("out/timm").rglob("b_*"):
        path.unlink()
    assert extract() == ["skipped", "done", "done"]
    write("d", color="red")
    assert extract("v/d.mp4") == ["done"]


def test_row_between_two_sampled_frames_gets_no_value() -> None:
    """At 1 fps, the frames at 0.5 s and 1.5 s are embedded. The row from 1 s to 1.25 s has neither."""
    ffmpeg("-f", "lavfi", "-i", "testsrc2=s=4x4:r=4:d=2", "-pix_fmt", "yuv420p", "v/a.mp4")
    write("b")
    run(fps=1)
    rows = "v/a.mp4,0,1,first\nv/a.mp4,1,1.25,short\nv/a.mp4,1.25,2,last\nv/b.mp4,0,1,first\n"
    Path("rows.csv").write_text(f"path,start_seconds,end_seconds,label\n{rows}")
    result = classify("out", "rows.csv")
    assert result.classifier.classes == ["first", "last"]
    assert any("no time step falls in 1 labeled range" in warning for warning in result.warnings)


def test_search_has_no_hit_in_a_replaced_video(caplog: pytest.LogCaptureFixture) -> None:
    for name, color in (("a", "red"), ("b", "red"), ("c", "blue")):
        write(name, color=color)
    run()
    write("b", color="white")
    for per in (None, "video"):
        assert [Path(hit.path).stem for hit in search("out", like="v/a.mp4", per=per, top=2)] == ["a", "c"]
    assert "b.mp4: changed since extraction, and so not searched" in caplog.text
