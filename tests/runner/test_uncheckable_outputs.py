"""Outputs from before 0.15.0 open in every reader, but a run needs `assume_unchanged` or `overwrite` to add to them."""

import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.media_files import write_video
from support.running import check_line, extract_all, extract_refused
from video_features import compare, iter_features, load_features, stack_features, status
from video_features.outputs.provenance import REVISION_KEY, get_library_versions

REVISION_OF_0_14, REVISION_OF_0_15 = "11", "12"
COMMAND = "extract colour v -o out --device cpu"
LEVELS = {"a": 40, "b": 120, "c": 200}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()


def write(names: str) -> None:
    for name in names:
        write_video(Path(f"v/{name}.mp4"), np.full((3, 16, 16, 3), LEVELS[name], np.uint8))


def run(**settings: Any) -> dict[str, str]:
    feature = None if "recipe" in settings else "colour"
    return {Path(outcome.location).stem: outcome.status for outcome in extract_all("v", feature, **settings)}


def save_as_older(revision: str = REVISION_OF_0_14, **settings: Any) -> None:
    write("ab")
    with pytest.MonkeyPatch.context() as older:
        older.setitem(get_library_versions(), REVISION_KEY, revision)
        run(**settings)


def list_revisions(folder: Path | str = "out") -> dict[str, str]:
    return {features.name: features.record["versions"][REVISION_KEY] for features in iter_features(folder)}


def count_states() -> tuple[int, int]:
    (report,) = status("out")
    assert not report.failed
    return report.done, report.conflicting.total()


def test_outputs_of_0_15_stay_done() -> None:
    save_as_older(REVISION_OF_0_15)
    write("c")
    assert run() == {"a": "skipped", "b": "skipped", "c": "done"}


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_run_stops_until_the_outputs_are_accepted(format: str) -> None:
    save_as_older(format=format)
    write("c")
    error = extract_refused("v", "colour", format=format)
    assert "before 0.15.0" in error and "assume_unchanged=True" in error and "overwrite=True" in error
    assert sorted(list_revisions()) == ["a", "b"] and count_states() == (0, 2)
    assert run(format=format, assume_unchanged=True) == {"a": "skipped", "b": "skipped", "c": "done"}
    assert set(run(format=format).values()) == set(run(format=format, overwrite=True).values()) == {"skipped"}
    assert count_states() == (3, 0)


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_output_without_its_video_is_set_aside_and_can_return(format: str) -> None:
    save_as_older(format=format)
    saved = np.array(load_features("out", video="a").embeddings)
    Path("v/a.mp4").unlink()
    assert count_states() == (0, 2)
    assert run(format=format, overwrite=True) == {"b": "done"}
    (replaced,) = Path("out/.replaced").iterdir()
    assert list_revisions(replaced) == {"a": REVISION_OF_0_14}
    assert run(format=format) == {"b": "skipped"} and list(list_revisions()) == ["b"]
    run(format=format, assume_unchanged=True)
    assert np.array_equal(load_features("out", video="a").embeddings, saved)


def test_dry_run_accepts_nothing() -> None:
    save_as_older()
    assert "--assume-unchanged" in check_line(f"{COMMAND} --dry-run", 1)
    assert check_line(f"{COMMAND} --dry-run --assume-unchanged").count("would skip") == 2
    assert check_line(f"{COMMAND} --dry-run --overwrite").count("would extract") == 2
    assert "--assume-unchanged" in check_line("status out")
    check_line(COMMAND, 1)


@pytest.mark.parametrize(("option", "status"), [("assume_unchanged", "skipped"), ("overwrite", "done")])
def test_recipe(option: str, status: str) -> None:
    Path("mine.yaml").write_text('feature: colour\nfiles: [{path: "{video}.npy", array: colour}]')
    save_as_older(recipe="mine.yaml")
    write("c")
    assert "before 0.15.0" in extract_refused("v", None, recipe="mine.yaml")
    assert run(recipe="mine.yaml", **{option: True}) == {"a": status, "b": status, "c": "done"}
    for name, level in LEVELS.items():
        assert np.load(f"out/mine/{name}.npy")[:, :3] == pytest.approx(level, abs=2)


def test_only_commands_that_work_are_suggested() -> None:
    save_as_older(fps=10)
    with pytest.MonkeyPatch.context() as older:  # a folder from before each folder had one kind of value
        older.setitem(get_library_versions(), REVISION_KEY, REVISION_OF_0_14)
        extract_all("v/b.mp4", "colour", "other", fps=10, as_stored=True)
    shutil.copytree("other/colour", "out/colour", dirs_exist_ok=True)
    Path("v/b.mp4").unlink()
    lines = check_line(f"{COMMAND} --fps 10", 1).splitlines()
    (resume,) = (line for line in lines if "video-features" in line and "--assume-unchanged" in line)
    check_line(resume.strip().removeprefix("video-features"))


def test_readers_open_the_outputs_and_compare_warns() -> None:
    save_as_older()
    assert list(stack_features("out").names) == [*"aaabbb"]
    assert "before 0.15.0" in str(compare("out", "out").warnings)
