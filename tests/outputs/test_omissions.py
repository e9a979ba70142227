"""What a listing says about the outputs that it leaves out, and `open_index(strict=True)`."""

import errno
from collections.abc import Callable
from pathlib import Path

import pytest

from support.mocks.file_calls import fail_to_read
from support.outputs.tracked_projects import break_links, write_gray_video
from support.running import check_line, extract_colour
from support.warning_lists import assert_warnings, get_warnings
from video_features import OutputError, open_index, stack_features
from video_features.storage.locks.claims import hold_claim


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    for level, name in enumerate("ab"):
        write_gray_video(f"v/{name}.avi", level)


def list_names(*, strict: bool = False) -> list[str]:
    return [video.name for video in open_index("out", strict=strict).videos]


@pytest.mark.parametrize(
    ("damage", "cause"),
    [
        (lambda: break_links("out", "b_*"), "1 output cannot be read because of broken links"),
        (lambda: break_links("out", "b_*.json"), "1 output cannot be read because of broken links"),
        (lambda: break_links("out", "b_*.npy"), "1 output cannot be read because of broken links"),
        (lambda: Path("out/colour/b_colour.json").write_text("{"), "b_colour.json, which is not valid metadata"),
        (lambda: Path("out/colour/b_colour.npy").unlink(), "b_colour.json, which lacks some of its arrays"),
    ],
    ids=["links", "linked sidecar", "linked arrays", "truncated sidecar", "deleted array"],
)
def test_omission_is_a_warning_or_an_error(
    damage: Callable[[], object], cause: str, caplog: pytest.LogCaptureFixture
) -> None:
    extract_colour(fps=1)
    damage()
    assert list_names() == ["a"]
    assert_warnings(get_warnings(caplog), cause)
    with pytest.raises(OutputError, match=cause):
        list_names(strict=True)


def test_omission_does_not_hide_a_failed_video(caplog: pytest.LogCaptureFixture) -> None:
    Path("v/c.avi").write_text("no video")
    extract_colour(fps=1)
    Path("out/colour/b_colour.npy").unlink()
    caplog.clear()
    assert list_names() == ["a"]
    assert_warnings(get_warnings(caplog), "lacks some of its arrays", "no features for 2 videos")


def test_strict_listing_reports_an_unreadable_file_every_time(monkeypatch: pytest.MonkeyPatch) -> None:
    extract_colour(fps=1)
    Path("out/colour/b_colour.json").touch()  # so that it is not in the catalog
    fail_to_read(monkeypatch, "out/colour/b_colour.json", errno.EACCES)
    assert list_names() == ["a"]
    with pytest.raises(OutputError, match=r"b_colour\.json.*Permission denied"):
        list_names(strict=True)


def test_strict_listing_reports_a_damaged_shard() -> None:
    extract_colour(fps=1, format="parquet")
    (shard,) = Path("out").rglob("*.parquet")
    shard.write_bytes(shard.read_bytes()[:100])
    with pytest.raises(OutputError, match=f"{shard.name}: damaged"):
        list_names(strict=True)


def test_link_to_an_unmounted_folder_is_reported() -> None:
    extract_colour(fps=1)
    Path("out/timm").symlink_to("unmounted")
    with pytest.raises(OutputError, match=r"1 shard or folder .* such as out.timm"):
        list_names(strict=True)


def test_work_in_progress_and_other_files_are_no_error(caplog: pytest.LogCaptureFixture) -> None:
    extract_colour(fps=1)
    break_links("out", "outcomes.jsonl")
    Path("out/colour/notes.json").write_text("{}")
    Path("out/unfetched.mp4").symlink_to("absent")
    assert list_names(strict=True) == ["a", "b"]
    Path("out/colour/b_colour.npy").unlink()  # as by `--prune`, which holds the claim
    with hold_claim(Path("out").absolute(), Path("out/colour/b_colour.json").absolute(), lease_seconds=60):
        assert list_names(strict=True) == ["a"]
    assert_warnings(get_warnings(caplog), "no features for 1 video")
    caplog.clear()
    Path("out/colour/b_colour.json").unlink()  # the sidecar is written last
    assert list_names(strict=True) == ["a"]
    assert_warnings(get_warnings(caplog), "no JSON file describes the arrays of 1 output")


@pytest.mark.parametrize("format", ["numpy", "pt"])
def test_folder_without_usable_outputs_names_the_cause(format: str) -> None:
    extract_colour(fps=1, format=format)
    for sidecar in Path("out/colour").glob("*.json"):
        sidecar.unlink()
    with pytest.raises(OutputError, match="no JSON file describes the arrays of 2 outputs"):
        stack_features("out")
    break_links("out", "*")
    output = check_line("search out --like a.avi", exit_code=1)
    assert "2 outputs cannot be read because of broken links" in output and "first run" not in output
