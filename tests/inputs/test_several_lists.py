"""Several `--from-list` options are one list."""

import io
from pathlib import Path

import pytest

import video_features as vf
from support.media.media_files import gray_frames, write_video
from support.running import check_line
from video_features.cli.runs.config import ParsedConfig

pytestmark = pytest.mark.usefixtures("installed_families")

BOTH = "--from-list train.txt --from-list splits/val.csv"


@pytest.fixture(autouse=True)
def lists(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for count, name in enumerate(["train/a.mp4", "train/b.mp4", "val/a.mp4"], 2):
        Path(name).parent.mkdir(exist_ok=True)
        write_video(Path(name), gray_frames(count))
    Path("train.txt").write_text("train/a.mp4\ntrain/b.mp4\n")
    Path("splits").mkdir()
    Path("splits/val.csv").write_text("video,label\ntrain/b.mp4,cat\nval/a.mp4,dog\n")


def count_frames(folder: str) -> dict[str, int]:
    return {features.name: len(features) for features in vf.iter_features(folder)}


def test_lists_share_their_names_and_their_status() -> None:
    check_line(f"extract colour {BOTH} -o out")
    assert count_frames("out") == {"train/a": 2, "train/b": 3, "val/a": 4}
    assert [(status.done, status.videos) for status in vf.status("out")] == [(3, 3)]


def test_shards_divide_the_joined_list() -> None:
    check_line(f"extract colour {BOTH} --shard 1/2 -o out")
    assert count_frames("out") == {"train/a": 2, "val/a": 4}


def test_standard_input_is_read_once_and_replaces_the_lists_of_a_config(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("val/a.mp4\n"))
    config = ParsedConfig(list_files=("splits/val.csv",)).with_overrides({}, (), ["-", "train.txt", "-"])
    videos = config.to_request(["colour"], {}).videos
    assert [video.path for video in videos] == ["val/a.mp4", "train/a.mp4", "train/b.mp4"]


def test_streamed_lists_keep_their_order_and_are_opened_before_the_run() -> None:
    settings = {"engine": "ray", "output_path": "out"}
    request = ParsedConfig(list_files=("splits/val.csv", "train.txt")).to_request(["colour"], settings)
    assert [video.path for video in request.videos] == ["train/b.mp4", "val/a.mp4", "train/a.mp4", "train/b.mp4"]
    with pytest.raises(vf.SettingsError, match=r"test\.txt: no such file"):
        ParsedConfig(list_files=("train.txt", "test.txt")).to_request(["colour"], settings)
