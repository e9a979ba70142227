"""Clips that a folder scan skips are reported, with a next step that works."""

import PIL.Image
import pytest

from support.media.media_files import gray_frames, write_video
from support.warning_lists import get_warnings
from video_features import plan

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.mark.parametrize("pattern", [None, "*"])
@pytest.mark.parametrize("stray", ["grid.png", "a.mp4"])
def test_frame_folders_beside_a_file_are_not_lost_silently(tmp_path, caplog, stray, pattern):
    for clip in ("c1", "c2"):
        (tmp_path / clip).mkdir()
        PIL.Image.new("RGB", (8, 8)).save(tmp_path / clip / "0.png")
    if stray == "a.mp4":
        write_video(tmp_path / stray, gray_frames(2))
    else:
        PIL.Image.new("RGB", (8, 8)).save(tmp_path / stray)
    list(plan(tmp_path, "colour", source_fps=8, pattern=pattern))
    assert "skipped subfolders of images, such as c1" in caplog.text and 'pattern="*/"' in caplog.text
    assert len(list(plan(tmp_path, "colour", source_fps=8, pattern="*/"))) == 2


def test_no_pattern_for_unsupported_archives_is_suggested(tmp_path, caplog):
    write_video(tmp_path / "a.mp4", gray_frames(2))
    (tmp_path / "clips.rar").touch()
    list(plan(tmp_path, "colour"))
    (warning,) = get_warnings(caplog)
    cause, hint = warning.split("; ")
    assert "clips.rar" in cause and hint.startswith("unpack with")
