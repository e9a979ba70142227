"""Tables and label rates in the forms that published datasets have."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import PIL.Image
import pytest

import video_features as vf
from support.media.media_files import gray_frames, write_video
from support.running import check_line, extract_colour
from support.warning_lists import assert_warnings, get_warnings

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("options", "frames"),
    [
        ("--every 1f --anchor center", list(range(38))),
        ("--fps 5 --every 1/5s --anchor center", [2, 7, 12, 17, 22, 27, 32, 37]),
        ("--frame-step 25", [0, 25]),
        ("--every 0.5s --window 1f --anchor end", [12, 24, 37, 37]),
    ],
)
def test_options_that_match_labels(options: str, frames: list[int], caplog: pytest.LogCaptureFixture) -> None:
    write_video(Path("a.mp4"), gray_frames(38), fps=Fraction(25))
    check_line(f"extract colour a.mp4 -o out {options}")
    assert [round((gray - 16) / 6) for gray in vf.load_features("out").embeddings[:, 0]] == frames
    assert_warnings(get_warnings(caplog))


@pytest.mark.parametrize(
    ("settings", "fitting"),
    [({"fps": 15, "every": "1f"}, "1/15s"), ({"frame_step": 2, "every": "1/30s"}, "2f")],
)
def test_steps_closer_than_frames_warn_once(
    settings: dict[str, Any], fitting: str, caplog: pytest.LogCaptureFixture
) -> None:
    write_video(Path("a.mp4"), gray_frames(6), fps=Fraction(30))
    videos = [vf.Video("a.mp4"), vf.Video("a.mp4", 0, 4 / 30)]
    assert [len(outcome.features) for outcome in extract_colour(videos, **settings)] == [6, 4]
    outcomes = extract_colour(videos, "fitting", **settings | {"every": fitting})
    assert [len(outcome.features) for outcome in outcomes] == [3, 2]
    assert_warnings(get_warnings(caplog), fitting)


@pytest.mark.parametrize(
    "table",
    [
        "path,start,end a.mp4,-0.25,1 a.mp4,-0.5,2",
        "path,start,duration a.mp4,-0.25,1.25 a.mp4,-0.5,2.5",
        "path,start,start_ms,end a.mp4,-0.25,-250,1 a.mp4,-0.5,-500,2",
        'path,segment a.mp4,"[-0.25,1]" a.mp4,"[-0.5,2]"',
    ],
)
def test_negative_start_counts_from_zero(table: str, caplog: pytest.LogCaptureFixture) -> None:
    Path("t.csv").write_text(table.replace(" ", "\n"))
    assert [(row.start_seconds, row.end_seconds) for row in vf.read_segment_table("t.csv")] == [(0, 1), (0, 2)]
    assert_warnings(get_warnings(caplog), "2 ranges with a negative start from 0 s; the lowest start is -0.5 s")


@pytest.mark.parametrize(
    ("table", "file", "pattern"),
    [
        ("Emotion,Dialogue_ID,Utterance_ID,StartTime joy,0,1,5", "0_1.mp4", "{Dialogue_ID}_{Utterance_ID}.mp4"),
        ("video_id,clip_id,text abc,7,hello", "abc/7.mp4", "{video_id}/{clip_id}.mp4"),
        ("video_id,clip_id,text ab7,7,hello", "ab7/7.mp4", "{video_id}/{clip_id}.mp4"),
        ("video_id,segment_number abc,7", "abc_7.mp4", "{video_id}_{segment_number}.mp4"),
        ("id|folder|signer may|may/1/*.png|S1", "may/1/0.png", "{id}/1"),
        ("name|video|start|end may|may/1/*.png|-1|-1", "may/0.png", "{name}"),
    ],
)
def test_pattern_is_advised(table: str, file: str, pattern: str, caplog: pytest.LogCaptureFixture) -> None:
    Path("t.csv").write_text(table.replace(" ", "\n"))
    path = Path("clips", file)
    path.parent.mkdir(parents=True)
    PIL.Image.new("RGB", (8, 8)).save(path, "png")
    try:
        vf.read_list("t.csv", "clips", precut=True)
        (message,) = get_warnings(caplog)
    except vf.SettingsError as error:
        message = str(error)
    assert f"clips/{pattern}" in message
    (video,) = vf.read_list("t.csv", f"clips/{pattern}", precut=True)
    assert Path(video.path) in (path, path.parent)


def test_pattern_is_advised_if_no_column_is_recognized() -> None:
    Path("t.csv").write_text("Dialogue_ID,Utterance_ID,Emotion\n1,2,joy\n")
    with pytest.raises(vf.SettingsError, match=r"DIR/\{Dialogue_ID\}_\{Utterance_ID\}\.mp4"):
        vf.read_list("t.csv")
    (video,) = vf.read_list("t.csv", "clips/{Dialogue_ID}_{Utterance_ID}.mp4")
    assert Path(video.path) == Path("clips/1_2.mp4")


def test_coordinates_are_no_range(caplog: pytest.LogCaptureFixture) -> None:
    Path("t.csv").write_text('path,place\na.mp4,"-33.8, 151.2"')
    assert vf.read_list("t.csv") == [vf.Video("a.mp4")]
    assert_warnings(get_warnings(caplog))
