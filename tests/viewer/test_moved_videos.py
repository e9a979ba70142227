"""`search` and the viewer list each video once, where it is now, and match its names as the other commands do."""

from contextlib import closing
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.media_files import write_video
from support.outputs.viewer_run import fetch, hash_frames, serving
from video_features import SettingsError, Video, extract, search
from video_features.viewer.folder_contents import FolderContents
from video_features.viewer.payloads import ViewerApi
from video_features.viewer.static_export import export_viewer

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]
COLORS = {"day1/red.mp4": (200, 20, 20), "day2/blue.mp4": (20, 20, 200)}
OUT = Path("project/out")


def update(videos: Any = "project/videos", **settings: Any) -> None:
    settings = {"output": OUT, "fps": 1, "recursive": True, "device": "cpu", **settings}
    assert not [outcome for outcome in extract(videos, "colour", **settings) if outcome.status == "failed"]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    for name, color in COLORS.items():
        Path("project/videos", name).parent.mkdir(parents=True)
        write_video(Path("project/videos", name), [np.full((32, 32, 3), color, np.uint8)] * 100)
    update()


def rename_red() -> None:
    Path("project/videos/day1/red.mp4").rename("project/videos/day1/rose.mp4")
    update()


def test_a_renamed_video_is_listed_once_and_plays_after_moving_with_its_outputs() -> None:
    rename_red()
    Path("project").rename("moved")
    paths = [Path("moved/videos", name).resolve() for name in ("day1/rose.mp4", "day2/blue.mp4")]
    for name in ("rose.mp4", "red.mp4", "day1/red", paths[0]):
        assert [hit.path for hit in search("moved/out", like=f"{name}@1")] == list(map(str, paths))
    with serving(Path("moved/out")) as address:
        blue, rose = fetch(address, "api/run")[1]["videos"]
        assert (blue["name"], rose["name"], rose["is_missing"]) == ("blue.mp4", "rose.mp4", False)
        assert len(fetch(address, f"api/videos/{rose['id']}")[1]["features"]) == 1
        assert fetch(address, f"media/{rose['id']}")[1] == paths[0].read_bytes()


def test_a_missing_video_is_marked_and_reported_once(caplog: pytest.LogCaptureFixture) -> None:
    Path("project/videos/day2/blue.mp4").unlink()
    search(OUT, like=["red.mp4@1", "blue.mp4@1"])
    assert caplog.text.count("blue.mp4: not found") == 1
    with closing(ViewerApi(FolderContents(OUT, FolderContents(OUT)))) as api:
        assert [video["is_missing"] for video in api.run()["videos"]] == [True, False]
    assert caplog.text.count("blue.mp4: not found") == 2, "a rescan does not repeat it"


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize(
    "name", ["project/videos/day1/rose.mp4", "day1/rose.mp4", "rose", "day1/rose", "red.mp4", r"D:\day1\rose.mp4"]
)
def test_tables_and_exports_name_videos_by_path_end_or_id(name: str) -> None:
    rename_red()
    Path("labels.csv").write_text(f"video,start,end,label\n{name},1,2,flower\n")
    with closing(ViewerApi(FolderContents(OUT), ["labels.csv"])) as api:
        (blue,), (rose,) = (api.table_lanes(id) for id in api.contents.videos)
    assert not blue["lanes"] and [item["label"] for item in rose["lanes"][0]["ranges"]] == ["flower"]
    page = export_viewer(OUT, Path("page"), name)
    assert hash_frames(page.with_name("video.mp4")) == hash_frames(Path("project/videos/day1/rose.mp4"))


def test_an_ambiguous_name_in_a_table_is_refused() -> None:
    write_video(Path("project/videos/day2/red.mp4"), [np.full((32, 32, 3), 90, np.uint8)] * 25)
    update()
    Path("labels.csv").write_text("video,start,end,label\nred.mp4,0,1,flower\n")
    with pytest.raises(SettingsError, match=r"red\.mp4 may be .*day1.red\.mp4 or .*day2.red\.mp4"):
        ViewerApi(FolderContents(OUT), ["labels.csv"])


@pytest.mark.parametrize("settings", [{"recursive": False}, {"format": "save_parquet"}])
def test_another_output_of_a_video_repeats_no_hit(settings: dict[str, Any]) -> None:
    update("project/videos/day1/red.mp4", output=OUT / "other", **settings)
    hits = search(OUT, like="red.mp4@1", top=100, merge=False)
    expected = [(name, second) for name in ("blue", "red") for second in range(4)]
    assert sorted((Path(hit.path).stem, hit.start_seconds) for hit in hits) == expected


def test_overlapping_time_ranges_repeat_no_hit() -> None:
    path = "project/videos/day1/red.mp4"
    update([Video(path, 0, 2), Video(path, 1, 3)], output="ranges", recursive=False)
    steps = search("ranges", like=f"{path}@1", top=100, merge=False)
    assert sorted((hit.start_seconds, hit.end_seconds) for hit in steps) == [(0, 1), (1, 2), (2, 3)]
    assert len(search("ranges", like=f"{path}@1")) == 1
