"""After a run, `status` names the videos that failed, and a conflict says how to resume."""

import json
import re
from pathlib import Path

import pytest

from support.media.media_files import gray_frames, write_video
from support.running import check_line, extract_colour
from video_features import Video, status

pytestmark = pytest.mark.usefixtures("installed_families")

MODEL = """
from video_features.models.base import VideoModel
from video_features.settings import VideoModelSettings, setting

class Mine(VideoModel):
    name = "mine"

    class Settings(VideoModelSettings):
        top: int | None = setting(5, "A limit, or null.")
        center: bool = setting(True, "A flag that is on by default.")

    def read(self, video):
        return None

    def compute(self, model, inputs):
        return [1.0]
"""


@pytest.fixture(autouse=True)
def video(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    write_video(Path("v/a.mp4"), gray_frames(30))


def list_names(videos_by_reason):
    return sorted([Path(video).name for video in videos] for videos in videos_by_reason.values())


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_status_names_the_failed_videos_until_they_succeed(format):
    empty = [f"empty{number}.mp4" for number in range(7)]
    for name in empty:
        Path("v", name).touch()
    Path("v/cut.mp4").write_bytes(Path("v/a.mp4").read_bytes()[:600])
    extract_colour(format=format)

    (state,) = json.loads(check_line("status out --json"))
    assert list_names(state["failed_videos"]) == [["cut.mp4"], empty]
    assert {reason: len(videos) for reason, videos in state["failed_videos"].items()} == state["failed"]
    text = check_line("status out")
    assert re.findall(r"\w+\.mp4|and \d more", text) == [*empty[:5], "and 2 more", "cut.mp4"]

    write_video(Path("v/cut.mp4"), gray_frames(3))
    extract_colour("v/cut.mp4", format=format)
    assert list_names(status("out")[0].failed_videos) == [empty]


def test_status_names_time_ranges_and_changed_videos():
    extract_colour([Video("v/a.mp4", 0, 1), Video("v/a.mp4", 50, 60)])
    assert list_names(status("out")[0].failed_videos) == [["a.mp4 [50-60 s]"]]
    extract_colour(output="whole")
    write_video(Path("v/a.mp4"), gray_frames(3))
    assert list_names(status("whole")[0].conflicting_videos) == [["a.mp4"]]


@pytest.mark.sample(quick=4)
@pytest.mark.parametrize(
    ("first", "second", "advice"),
    [
        ("colour --fps 2", "colour", "set --fps 2"),
        ("colour --fps 0.5", "colour --fps 1", "set --fps 0.5"),
        ("colour", "colour --fps 2", "remove --fps"),
        ("colour --fps 2", "colour --frame-step 3", "set --fps 2 and remove --frame-step"),
        ("colour --normalize --dtype float16", "colour", "set --dtype float16 and set --normalize"),
        ("colour --box 0,0,8,8", "colour", "set --box 0,0,8,8"),
        ("colour --every 0.5s", "colour", "set --every 0.5s"),
        ("colour --per video", "colour", "set --per video"),
        ("colour,channel", "colour,channel --fps 2", "remove --fps"),
        ("colour --fps 1", "colour --keyframes", "set --fps 1 and remove --keyframes"),
        ("colour", "colour --keyframes --min-gap-seconds 1", "remove --keyframes and remove --min-gap-seconds"),
        ("colour,channel --colour.fps 2", "colour,channel --colour.fps 2 --channel.fps 1", "remove --channel.fps"),
        ("colour", "colour --normalize", "remove --normalize"),
        ("mine.py --top null --no-center", "mine.py", "set --no-center and set --top null"),
        ("mine.py", "mine.py --top 3", "remove --top"),
        ("colour,channel --colour.fps 2", "colour,channel", "set --colour.fps 2"),
        ("colour --fps 2", "colour --colour.fps 3", "set --colour.fps 2"),
        ("colour", "colour --colour.fps 3", "remove --colour.fps"),
    ],
)
def test_conflict_first_offers_the_settings_that_resume(first, second, advice):
    Path("mine.py").write_text(MODEL)
    check_line(f"extract {first} v -o out")
    assert re.search(rf"[-;] {re.escape(advice)} to resume", check_line(f"extract {second} v -o out", 1))
    for step in advice.split(" and "):
        verb, option = step.split(" ", 1)
        second = f"{second} {option}" if verb == "set" else re.sub(rf"{option}( \d+)?", "", second)
    assert check_line(f"extract {second} v -o out").count("skipped: ") >= 1


@pytest.mark.parametrize("option", ["--dry-run", pytest.param("--isolate", marks=pytest.mark.slow)])
def test_conflict_names_only_given_options_in_dry_runs_and_workers(option):
    check_line("extract colour v -o out")
    text = check_line(f"extract channel,colour v -o out --colour.keyframes {option}", 1)
    assert "- remove --colour.keyframes to resume:" in text


def test_conflict_does_not_ask_to_remove_a_setting_of_the_recipe():
    Path("mine.yaml").write_text("feature: [colour, channel]\nabout: mine\ncolour.extraction_fps: 2\n")
    command = "extract colour,channel v --recipe mine.yaml"
    check_line("extract colour v -o plain")
    assert "is 2)\nTo continue:\n  - choose another output folder" in check_line(f"{command} -o plain", 1)
    check_line(f"{command} -o out")
    assert "- remove --normalize to resume" in check_line(f"{command} -o out --normalize", 1)
    assert "- remove --channel.fps to resume" in check_line(f"{command} -o out --channel.fps 1", 1)


def test_conflict_offers_no_value_that_was_saved_as_a_digest():
    Path("parts.csv").write_text("path,start,end\nv/a.mp4,0,1\n")
    check_line("extract colour v -o out --segments parts.csv --fps 2")
    assert "to resume" not in check_line("extract colour v -o out", 1)
