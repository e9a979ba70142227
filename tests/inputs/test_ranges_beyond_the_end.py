"""A table's range that lies far beyond its video fails. Other late ranges end with the video."""

from pathlib import Path
from typing import Any

import av
import pytest

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.media_files import gray_frames, write_video
from video_features import MediaError, Outcome, Video, cut, extract, load, open_video, plan, read_list


@pytest.fixture(autouse=True)
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.mp4"), 2 * list(gray_frames(25)))  # 2 s


def extract_row(text: str, *, is_list: bool = True, **settings: Any) -> Outcome:
    Path("table.csv").write_text(text)
    if is_list:
        (outcome,) = extract(read_list("table.csv"), "colour", **settings)
    else:
        (outcome,) = extract("a.mp4", "colour", segments="table.csv", **settings)
    return outcome


def get_range(outcome: Outcome) -> tuple[float, float]:
    assert outcome.features is not None, outcome.reason
    return outcome.features.start_seconds[0], outcome.features.end_seconds[-1]


@pytest.mark.parametrize("is_list", [True, False])
@pytest.mark.parametrize(
    ("times", "hint", "corrected", "expected"),
    [
        ("0,1200", "in ms, name the columns start_ms and end_ms", "start_ms,end_ms\na.mp4,0,1200", (0, 1.2)),
        ("400,1200", "in ms,", "start_ms,end_ms\na.mp4,400,1200", (0.4, 1.2)),
        ("1,30", "add a column fps with 25;", "start_frame,end_frame,fps\na.mp4,1,30,25", (0.04, 1.2)),
        ("1,99999", "leave the row's end empty", "start,end\na.mp4,1,", (1, 2)),
    ],
)
def test_row_fails_with_its_likely_unit(
    times: str, hint: str, corrected: str, expected: tuple[float, float], is_list: bool
) -> None:
    outcome = extract_row(f"path,start,end\na.mp4,{times}", is_list=is_list)
    assert outcome.status == "failed"
    assert "far beyond the end at 2 s" in outcome.reason and hint in outcome.reason
    assert get_range(extract_row(f"path,{corrected}", is_list=is_list)) == pytest.approx(expected)


def test_row_fails_in_a_dry_run_and_in_an_extractor() -> None:
    Path("table.csv").write_text("path,start,end\na.mp4,1,30")
    (row,) = read_list("table.csv")
    (planned,) = plan([row], "colour")
    assert "far beyond the end" in planned.reasons["colour"]
    with pytest.raises(MediaError, match="far beyond the end"):
        load("colour").extract(row)


@pytest.mark.parametrize("options", [{}, {"copy": True}])
def test_cut_fails_only_that_row(options: dict[str, Any]) -> None:
    Path("table.csv").write_text("path,start,end\na.mp4,1,30\na.mp4,0,2.5")
    far, late = cut("table.csv", output="clips", **options)
    assert (far.status, late.status) == ("failed", "done") and "in frames" in far.reason
    assert len(list(Path("clips").glob("*.mp4"))) == 1
    Path("table.csv").write_text("path,start,end\na.mp4,1,30")
    assert [clip.status for clip in cut("table.csv", output="other", **options)] == ["failed"]


@pytest.mark.parametrize("is_list", [True, False])
def test_row_that_ends_a_little_late_ends_with_the_video(is_list: bool) -> None:
    assert get_range(extract_row("path,start,end\na.mp4,0,4", is_list=is_list)) == (0, 2)


def test_a_few_segments_after_the_end_are_left_out() -> None:
    outcome = extract_row("path,start,end\na.mp4,0,1\na.mp4,1,2\na.mp4,50,60", is_list=False)
    assert get_range(outcome) == (0, 2)


def test_range_that_is_passed_in_seconds_ends_with_the_video() -> None:
    (outcome,) = extract(Video("a.mp4", 0, 60), "colour")
    assert get_range(outcome) == (0, 2)
    assert load("colour").extract("a.mp4", end_seconds=60).end_seconds[-1] == 2


def test_short_clip_among_cut_files_is_read() -> None:
    """As in Kinetics, whose rows last 10 s even if the video is shorter."""
    for name in "bc":
        write_video(Path(f"{name}.mp4"), 10 * list(gray_frames(25)))
    Path("table.csv").write_text("path,time_start,time_end\nb.mp4,30,40\na.mp4,0,10\nc.mp4,17,27")
    assert [get_range(outcome) for outcome in extract(read_list("table.csv"), "colour")] == [(0, 10), (0, 2), (0, 10)]


@needs_ffmpeg
def test_joined_recordings_are_as_long_as_their_frames() -> None:
    ffmpeg("-i", "a.mp4", "-c:v", "mpeg2video", "part.ts")
    Path("joined.ts").write_bytes(4 * Path("part.ts").read_bytes())
    assert get_range(extract_row("path,start,end\njoined.ts,0,7")) == pytest.approx((0, 7), abs=0.05)


@needs_ffmpeg
def test_video_that_ends_long_before_its_audio_is_read() -> None:
    ffmpeg("-i", "a.mp4", "-f", "lavfi", "-i", "sine=d=8", "-c:v", "copy", "long.mp4")
    assert get_range(extract_row("path,start,end\nlong.mp4,0,8")) == (0, 2)


@pytest.mark.parametrize("time_range", [(0, 0.04), (9, 10)])
def test_error_about_a_range_has_the_length_of_the_whole_video(time_range: tuple[float, float], tmp_path: Path) -> None:
    with av.open(tmp_path / "late.avi", "w") as file:  # with B-frames, an AVI starts one frame late
        stream = file.add_stream("mpeg4", 25, {"bf": "2"}, width=64, height=48)
        for frame in [*(av.VideoFrame.from_ndarray(rgb) for rgb in 4 * list(gray_frames(25))), None]:
            file.mux(stream.encode(frame))
    start, end = time_range
    video = open_video(tmp_path / "late.avi", start_seconds=start, end_seconds=end)
    with video, pytest.raises(MediaError, match=r"it lasts from 0\.04 s to 4\.04 s"):
        len(video)
