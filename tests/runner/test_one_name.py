"""A video has one output per model, however it was given."""

from pathlib import Path
from typing import Any

import pytest

from support.outputs.tracked_projects import write_gray_video
from support.running import check_line, extract_colour
from video_features import iter_features, status

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_gray_video("data/box/a.avi", 10)
    write_gray_video("data/box/b.avi", 20)
    write_gray_video("data/cup/a.avi", 30)


def get_levels() -> dict[str, int]:
    return {features.name: round(float(features.embeddings[0, 0])) for features in iter_features("out")}


@pytest.mark.sample(quick=3, ci=8)
@pytest.mark.parametrize("format", ["numpy", "parquet"])
@pytest.mark.parametrize("videos", ["data/box", "data/cup/a.avi", ["data/box", "data/cup"], "data/*/b.avi"])
def test_part_of_a_tree_is_not_saved_again(videos: Any, format: str) -> None:
    extract_colour("data", recursive=True, format=format)
    assert {outcome.status for outcome in extract_colour(videos, format=format)} == {"skipped"}
    assert get_levels() == {"box/a": 10, "box/b": 20, "cup/a": 30}
    assert [(report.videos, report.done) for report in status("out")] == [(3, 3)]


def test_copy_does_not_take_the_output_of_its_original() -> None:
    write_gray_video("data/a.avi", 30)
    extract_colour("data", recursive=True)
    extract_colour("data/cup")
    folders = {features.name: Path(features.source).parent.name for features in iter_features("out")}
    assert folders == {"a": "data", "box/a": "box", "box/b": "box", "cup/a": "cup"}


def test_replaced_video_gets_no_second_name() -> None:
    extract_colour("data", recursive=True)
    write_gray_video("data/cup/a.avi", 40, is_large=True)
    assert extract_colour("data/cup")[0].status == "failed"
    extract_colour("data/cup", overwrite=True)
    assert get_levels() == {"box/a": 10, "box/b": 20, "cup/a": 40}


@pytest.mark.parametrize("inputs", ["data/box/a.avi data/box/b.avi data/cup/a.avi", "data/box data/cup"])
def test_repeated_file_names_get_their_folders(inputs: str) -> None:
    check_line(f"extract colour {inputs} -o out")
    assert get_levels() == {"box/a": 10, "box/b": 20, "cup/a": 30}


def test_distinct_file_names_get_no_folders() -> None:
    extract_colour(["data/box/b.avi", "data/cup/a.avi", "./data/cup/a.avi"])
    assert get_levels() == {"a": 30, "b": 20}


def test_existing_output_keeps_its_name() -> None:
    extract_colour(["data/box/a.avi"])
    extract_colour(["data/cup/a.avi", "data/box/a.avi"])
    assert get_levels() == {"a": 10, "cup/a": 30}


def test_reference_syntax_keeps_the_file_names() -> None:
    command = "feature_type=colour device=cpu on_extraction=save_numpy output_path=out video_paths="
    check_line(f"{command}[data/box/a.avi,data/cup/a.avi]", exit_code=1)
    assert get_levels() == {"a": 10}
