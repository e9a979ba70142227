"""Runs each line of the table of datasets in inputs.md, on small files in the published layouts."""

import json
import re
import shlex
from fractions import Fraction
from pathlib import Path

import PIL.Image
import pytest
from click.testing import CliRunner

from support.media.archives import write_archive
from support.media.media_files import gray_frames, write_video
from video_features import iter_features
from video_features.cli.main import cli

PAGE = (Path(__file__).parents[2] / "docs" / "inputs.md").read_text(encoding="utf-8")
SECTION = PAGE.partition("## Published datasets")[2].partition("\n## ")[0]
LINES = dict(re.findall(r"^\| (.+) \| `(.+)` \|$", SECTION, flags=re.MULTILINE))


@pytest.fixture(autouse=True)
def datasets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each has one clip of 2 s."""
    monkeypatch.chdir(tmp_path)
    clip = write_video(Path("clip.mp4"), gray_frames(4), fps=Fraction(2)).read_bytes()

    write_archive("k400/train/part_0.tar.gz", {"./-Abcdefghij_000117_000119.mp4": clip})
    Path("k400/train.csv").write_text("label,youtube_id,time_start,time_end,split\ndiving,-Abcdefghij,117,119,train")

    Path("anet/train").mkdir(parents=True)
    write_video(Path("anet/train/v_Abcdefghijk.mkv"), gray_frames(4), fps=Fraction(2))
    entry = {"subset": "training", "annotations": [{"segment": [0.5, 1.5], "label": "Sailing"}]}
    Path("activity_net.v1-3.min.json").write_text(json.dumps({"version": "1.3", "database": {"Abcdefghijk": entry}}))
    captions = {"duration": 2.0, "timestamps": [[0, 2]], "sentences": ["A boat sails."]}
    Path("val_1.json").write_text(json.dumps({"v_Abcdefghijk": captions}))

    write_archive("train_val_videos.zip", {"TrainValVideo/video0.mp4": clip})
    videos = [{"video_id": "video0", "start time": 137.7, "end time": 139.6, "id": 0}]
    sentences = [{"video_id": "video0", "caption": "gray", "sen_id": 0}]
    Path("train_val_videodatainfo.json").write_text(json.dumps({"info": {}, "videos": videos, "sentences": sentences}))

    PIL.Image.new("RGB", (64, 48)).save("frame.jpg")
    frames = dict.fromkeys((f"./frame_{k:010d}.jpg" for k in range(1, 241)), Path("frame.jpg").read_bytes())
    write_archive("EPIC-KITCHENS/P01/rgb_frames/P01_01.tar", frames)
    Path("EPIC_100_train.csv").write_text(
        "narration_id,participant_id,video_id,start_timestamp,stop_timestamp,start_frame,stop_frame,narration\n"
        "P01_01_0,P01,P01_01,00:00:01.00,00:00:03.00,60,180,open door"
    )

    write_archive("shards/00000.tar", {"00000000.json": b"{}", "00000000.mp4": clip, "00000000.txt": b"gray"})
    write_archive("dataset/data/train-00000-of-00001.parquet", {"clip.mp4": clip})

    webm = write_video(Path("1.webm"), gray_frames(4), fps=Fraction(2), codec="libvpx-vp9").read_bytes()
    write_archive("joined.tar.gz", {"20bn-something-something-v2/1.webm": webm})
    joined = Path("joined.tar.gz").read_bytes()
    Path("20bn-something-something-v2-00").write_bytes(joined[: len(joined) // 2])
    Path("20bn-something-something-v2-01").write_bytes(joined[len(joined) // 2 :])


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("dataset", LINES)
def test_line_extracts_the_clip(dataset: str) -> None:
    result = CliRunner().invoke(cli, ["extract", "quality", *shlex.split(LINES[dataset]), "-o", "out"])
    assert result.exit_code == 0, result.output
    (features,) = iter_features("out")
    assert features.end_seconds[-1] - features.start_seconds[0] == pytest.approx(2)
