"""The downloads of a list that was open before its video was replaced."""

from __future__ import annotations

import io
import json
import zipfile
from pathlib import Path

import pytest

from support.outputs.tracked_projects import write_gray_video
from support.outputs.viewer_run import fetch, serving
from support.running import extract_colour


@pytest.mark.usefixtures("installed_families")
def test_downloads_leave_out_and_count_a_replaced_video(tmp_path: Path) -> None:
    write_gray_video(tmp_path / "v/a.avi", 10)
    write_gray_video(tmp_path / "v/b.avi", 20)
    extract_colour(tmp_path / "v", tmp_path / "out")
    with serving(tmp_path / "out") as address:
        spans = [{"video": video["id"], "start": 0, "end": 0.2} for video in fetch(address, "api/run")[1]["videos"]]
        write_gray_video(tmp_path / "v/a.avi", 30, is_large=True)
        _, table, headers = fetch(address, "api/spans.csv", json.dumps(spans).encode())
        assert b"b.avi" in table and b"a.avi" not in table and headers["x-left-out"] == "1"
        _, content, headers = fetch(address, "api/clips.zip", json.dumps(spans).encode())
        assert fetch(address, "api/clips.zip", json.dumps(spans[:1]).encode())[0] == 400
    archive = zipfile.ZipFile(io.BytesIO(content))
    assert [name[0] for name in archive.namelist() if name.endswith(".mp4")] == ["b"]
    assert headers["x-failed-clips"] == "1" and b"a.avi: was replaced" in archive.read("failed.txt")
