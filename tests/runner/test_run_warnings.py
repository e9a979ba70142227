"""What a run reports once: an ignored color tag, and rows that differ only in ignored columns."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from support import transparent_models
from support.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media_files import gray_frames, write_video
from video_features import extract, read_list
from video_features.cli.main import cli


@pytest.fixture(autouse=True)
def inputs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    transparent_models.register(monkeypatch)
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.mp4"), gray_frames(4, 4, 4))


@needs_ffmpeg
@pytest.mark.parametrize(
    ("tag", "settings", "count"),
    [
        ("bt709", {}, 1),
        ("bt709", {"colors": "bt601"}, 0),
        ("bt709", {"pixels": {"colors": "bt601"}}, 0),
        ("bt709", {"colors": "tagged"}, 0),
        ("smpte170m", {}, 0),  # this is BT.601
    ],
)
def test_ignored_color_tag(tag: str, settings: dict[str, Any], count: int, caplog: pytest.LogCaptureFixture) -> None:
    ffmpeg("-i", "a.mp4", "-colorspace", tag, "b.mp4", "-colorspace", tag, "c.mkv")
    for _ in range(2):  # the second run skips all videos
        assert not extract(["a.mp4", "b.mp4", "c.mkv"], "pixels", output="out", **settings).run().failed
    assert caplog.text.count("is tagged") == caplog.text.count("b.mp4 is tagged BT.709") == count


@pytest.mark.parametrize(
    ("rows", "count"),
    [
        (["left,0.1,0,5", "middle,0.1,1,5", "right,0.1,2,5"], 1),
        (["short,0.05,0,5", "long,0.1,2,5"], 0),
        (["one,0.1,0,5", "same,0.1,0,5"], 0),
    ],
)
def test_rows_that_differ_only_in_boxes(rows: list[str], count: int, caplog: pytest.LogCaptureFixture) -> None:
    lines = ["path,start_seconds,id,end_seconds,x,y", *(f"a.mp4,0,{row}" for row in rows)]
    Path("boxes.csv").write_text("\n".join(lines))
    assert extract(read_list("boxes.csv"), "pixels").run().done == len(rows)
    assert caplog.text.count("ignored columns (x)") == count
    result = CliRunner().invoke(cli, ["extract", "pixels", "--from-list", "boxes.csv"])
    assert result.exit_code == 0 and caplog.text.count("ignored columns (x)") == 2 * count
