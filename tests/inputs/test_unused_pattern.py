"""`pattern` selects within folders and archives. For other inputs, the run says that it has no effect."""

from pathlib import Path

import numpy as np
import pytest

from support.media.archives import write_archive
from support.media.media_files import gray_frames, write_video
from support.running import check_line, extract_colour
from support.warning_lists import assert_warnings, get_warnings

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def inputs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("v1").mkdir()
    content = write_video(Path("v1/a.mp4"), gray_frames(2)).read_bytes()
    for name in ("s.zip", "s.tar.gz"):
        write_archive(name, {"val/a.mp4": content})
    Path("videos.txt").write_text("v1/a.mp4\n")
    Path("archives.txt").write_text("s.zip\n")


@pytest.mark.parametrize("paths", ["v1/a.mp4", "v1/*.mp4", "s.zip/val/a.mp4", "--from-list videos.txt --dry-run"])
def test_files_warn_once(paths: str, caplog: pytest.LogCaptureFixture) -> None:
    check_line(f"extract colour {paths} --pattern '*.mkv' -o out")
    assert_warnings(get_warnings(caplog), "has no effect")


def test_array_warns(caplog: pytest.LogCaptureFixture) -> None:
    extract_colour(np.stack(list(gray_frames(2))), pattern="*.mp4", source_fps=1)
    assert_warnings(get_warnings(caplog), "has no effect")


@pytest.mark.parametrize("paths", ["v1 v1/a.mp4", "v{1..1}", "*.tar.gz", "s.zip/val", "--from-list archives.txt"])
def test_folders_and_archives_are_quiet(paths: str, caplog: pytest.LogCaptureFixture) -> None:
    check_line(f"extract colour {paths} --pattern '*.mp4' -o out")
    assert_warnings(get_warnings(caplog))
