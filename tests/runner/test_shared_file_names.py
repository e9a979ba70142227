"""Videos of one file name in several folders keep their own outputs, and nobody gets the wrong one silently."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from support.stress.changing_archive import encode, to_content
from support.warning_lists import assert_warnings, get_warnings
from video_features import load_features, open_index
from video_features.cli.main import cli

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for content, path in enumerate(map(Path, ["run1/a.avi", "run2/a.avi", "run1/b.avi"]), start=1):
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(encode(content))


def extract_list(*rows: str, format: str = "npy", header: str = "path") -> None:
    Path("list.csv").write_text("\n".join([header, *rows]))
    line = f"extract colour --from-list list.csv -o out --format {format} --overwrite --device cpu"
    result = CliRunner().invoke(cli, line.split())
    assert result.exit_code == 0, result.output


def test_run_reports_once_that_a_name_is_taken(caplog: pytest.LogCaptureFixture) -> None:
    for path in ("run1/a.avi", "run2/a.avi", "run2/a.avi"):
        extract_list(path)
    (warning,) = [message for message in caplog.messages if "is saved as" in message]
    assert "as run2/a," in warning and str(Path("run1/a.avi")) in warning


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", ["npy", "parquet"])
@pytest.mark.parametrize("through_index", [False, True])
def test_name_that_fits_several_videos_warns(
    format: str, through_index: bool, caplog: pytest.LogCaptureFixture
) -> None:
    def load(name: str) -> int:
        features = open_index("out").load(name) if through_index else load_features("out", video=name)
        return to_content(features.embeddings[0])

    extract_list("run1/a.avi", "run1/b.avi", format=format)
    assert load("a") == 1
    extract_list("run2/a.avi", format=format)
    assert [load(name) for name in ("run1/a.avi", "run1/a", "run2/a", "b")] == [1, 1, 2, 3]
    assert_warnings(get_warnings(caplog), "is saved as")
    for name in ("a", "a.avi"):
        caplog.clear()
        assert [load(name), load(name)] == [1, 1]
        (warning,) = caplog.messages
        assert "several videos" in warning and str(Path("run2/a.avi")) in warning


def test_same_id_replaces_the_outputs() -> None:
    extract_list("run1/a.avi")
    extract_list("run2/a.avi,a", header="path,id")
    assert to_content(load_features("out").embeddings[0]) == 2


def test_two_naming_rules_in_one_list_are_reported(caplog: pytest.LogCaptureFixture) -> None:
    """No folder tells two files apart that differ only in their suffix."""
    Path("run2/a.avi").rename("run1/a.mkv")
    extract_list("run1/a.avi", "run1/a.mkv", "run1/b.avi")
    assert {video.name for video in open_index("out").videos} == {"a", "run1/a", "b"}
    assert_warnings(get_warnings(caplog), "id=COLUMN")


def list_names() -> list[str]:
    return sorted(video.name for video in open_index("out").videos)


def test_all_outputs_are_named_alike_if_names_repeat(caplog: pytest.LogCaptureFixture) -> None:
    extract_list("run1/a.avi", "run1/b.avi", "run2/a.avi")
    assert list_names() == ["run1/a", "run1/b", "run2/a"]
    assert not get_warnings(caplog)


def test_names_have_as_many_folders_as_tell_the_videos_apart() -> None:
    paths = ["day1/cam/raw/a.avi", "day2/cam/raw/a.avi", "day2/cam/raw/b.avi"]
    for content, path in enumerate(map(Path, paths), start=4):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(encode(content))
    extract_list(*paths)
    assert list_names() == [path.removesuffix(".avi") for path in paths]


def test_names_lack_the_folders_that_all_videos_share() -> None:
    Path("c.avi").write_bytes(encode(9))
    extract_list("run1/a.avi", "run2/a.avi", "c.avi")
    assert list_names() == ["c", "run1/a", "run2/a"]


def test_existing_outputs_keep_their_names_when_names_begin_to_repeat(caplog: pytest.LogCaptureFixture) -> None:
    extract_list("run1/a.avi", "run1/b.avi")
    Path("run1/b.avi").rename("run2/b.avi")
    extract_list("run1/a.avi", "run2/a.avi", "run2/b.avi")
    assert list_names() == ["a", "b", "run2/a"]
    assert_warnings(get_warnings(caplog), "as run2/a", "kept 2 outputs")
