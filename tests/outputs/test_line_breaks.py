"""Line breaks and other control characters in names and texts stay within their line or cell."""

import csv
from pathlib import Path

import pytest

from support.media.media_files import gray_frames, write_video
from support.platforms import IS_WINDOWS
from video_features import SegmentRow, SegmentTable, read_list, read_segment_table

CHARACTERS = ["\n", "\r", "\r\n", "\v", "\f", "\x1b", "\x1c", "\x85", "\u2028", "\u2029"]

pytestmark = pytest.mark.parametrize("character", CHARACTERS, ids=ascii)


@pytest.mark.skipif(IS_WINDOWS, reason="Windows forbids control characters in file names")
def test_file_name_is_read_back(character: str, tmp_path: Path) -> None:
    path = write_video(tmp_path / f"two{character}lines.mp4", gray_frames(5))
    rows = SegmentTable([SegmentRow(str(path), 0, 0.2)])
    for suffix in ("edl", "txt", "csv"):
        rows.save(tmp_path / f"rows.{suffix}")
        (listed,) = read_list(tmp_path / f"rows.{suffix}")
        assert listed.path == str(path)

    assert len((tmp_path / "rows.txt").read_text("utf-8").splitlines()) == 1
    lines = (tmp_path / "rows.edl").read_text("utf-8").splitlines()
    assert all(line.isprintable() and line.startswith(("TITLE:", "FCM:", "001 ", "* ")) for line in lines if line)
    with (tmp_path / "rows.csv").open(encoding="utf-8", newline="") as file:
        assert [row["path"] for row in csv.DictReader(file)] == [str(path)]


@pytest.mark.parametrize("suffix", ["srt", "vtt", "csv"])
def test_text_stays_in_its_row(character: str, suffix: str, tmp_path: Path) -> None:
    text = f"one{character}{character}two"
    SegmentTable([SegmentRow("a.mp4", 0, 1, {"text": text})]).save(tmp_path / f"a.{suffix}")
    (row,) = read_segment_table(tmp_path / f"a.{suffix}", allow_names=True)
    assert row.text.startswith("one") and row.text.endswith("two")
