"""Numbered series that overlap are separate videos."""

from collections.abc import Iterable
from datetime import datetime
from itertools import product
from pathlib import Path

import PIL.Image
import pytest

from video_features import MediaError, extract, open_index, open_video
from video_features.media import ReadOptions, open_source

DEFAULTS = ReadOptions(as_stored=False)


def write_images(folder: Path, names: Iterable[str]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name in names:
        PIL.Image.new("RGB", (64, 48), (len(folder.name) * 20, 0, 0)).save(folder / name)


@pytest.mark.parametrize(
    "templates",
    [
        "img_%05d.jpg flow_x_%05d.jpg",
        "%d.color.jpg %d.depth.png",
        "cam1_%d.png cam2_%d.png",
        "%03d.jpg %03d.png",
        "000007.%03d.jpg 000008.%03d.jpg",
        "1a7.frame_%d.jpg 2a9.frame_%d.jpg",
        "01_%04d.png 02_%04d.png",
        "05_01_%04d.png 05_02_%04d.png",
        "S01-01_%04d.png S01-02_%04d.png",
        "cam1_12-30-%02d.png cam2_12-30-%02d.png",
        "cam1.%03d.png cam2.%03d.png",
        "2024-05-01_01_%04d.png 2024-05-01_02_%04d.png",
    ],
)
def test_overlapping_series_must_be_chosen(templates: str, tmp_path: Path) -> None:
    write_images(tmp_path, (template % k for template in templates.split() for k in range(11)))
    for template in templates.split():
        with pytest.raises(MediaError, match=template):
            open_source(tmp_path, fps=1)
        with open_source(tmp_path / template, fps=1) as source:
            assert source.video.end_seconds == 11


@pytest.mark.parametrize("stems", ["a1 a2 b3 b4", "1.0 1.5 2.0 2.5", "0101_0900 0101_1000 0102_0900 0102_1000"])
def test_continued_numbers_and_times_are_one_video(stems: str, tmp_path: Path) -> None:
    write_images(tmp_path, (f"{stem}.png" for stem in stems.split()))
    with open_source(tmp_path, fps=1) as source:
        assert source.frame_track(DEFAULTS).end_seconds == 4 and not source.warnings.texts()


@pytest.mark.parametrize(
    "form",
    [
        "00-00-0{}.{}",
        "0h00m0{}s{}",
        "t{}.{}",
        "2024-05-0{}_0{}",
        "0{}.05.2024_0{}",
        "2024-05-01T06-30-0{}-{}",
        "day{}_0{}",
        "frame{}.{}",
        "frame_{}s_{}ms",
        "00_0{}_{}",
        "sec{}_ms{}",
        "0{}May2024_0{}",
    ],
)
def test_frames_named_by_their_time_are_one_video(form: str, tmp_path: Path) -> None:
    write_images(tmp_path, (form.format(major, minor) + ".png" for major in (1, 2, 3) for minor in (250, 500, 750)))
    with open_source(tmp_path, fps=1) as source:
        assert source.frame_track(DEFAULTS).end_seconds == 9 and not source.warnings.texts()


@pytest.mark.parametrize(
    ("form", "minors"), [("00-00-0{}.{:02d}", (0, 1, 2)), ("0{}_{:03d}", (0, 333, 667)), ("t{}.{:02d}", (0, 33, 67))]
)
def test_timecodes_and_fractions_are_one_video(form: str, minors: tuple[int, ...], tmp_path: Path) -> None:
    write_images(tmp_path, (form.format(second, minor) + ".png" for second in (0, 1) for minor in minors))
    with open_source(tmp_path, fps=3) as source:
        assert source.frame_track(DEFAULTS).end_seconds == 2


@pytest.mark.parametrize("form", ["clip_00{}_%04d.png", "{}.%d.png", "video10{}_frame%04d.png"])
def test_several_clips_are_refused(form: str, tmp_path: Path) -> None:
    write_images(tmp_path, (form.format(clip) % frame for clip in (1, 2) for frame in range(4)))
    with pytest.raises(MediaError, match=r"several clips.*as_stored=True") as raised:
        open_video(tmp_path, source_fps=4).get_frames_at([0])
    assert f"{tmp_path}/{form.format(1)}" in str(raised.value)
    with open_video(tmp_path / form.format(1), source_fps=4) as video:
        assert len(list(video)) == 4
    with open_video(tmp_path, source_fps=4, as_stored=True) as video:
        assert len(list(video)) == 8


DAYLIGHT = [datetime(2024, 5, day, hour) for day in (1, 2, 3) for hour in range(6, 20)]
TIME_LAPSES = {
    "daylight": DAYLIGHT,
    "whole days": [datetime(2024, 5, day, hour) for day in (1, 2) for hour in range(24)],
    "a day with a break": [time for time in DAYLIGHT[:14] if time.hour not in (12, 13)],
    "weekdays": [datetime(2024, 5, day) for day in range(1, 25) if datetime(2024, 5, day).weekday() < 5],
}


@pytest.mark.parametrize(
    ("form", "name"),
    [
        *product(
            ["cam_%Y%m%d%H", "%y%m%d%H", "%Y-%m-%d_%H", "%y%m%d_%H", "%Y_%j_%H", "%Y%m%dT%H"], list(TIME_LAPSES)[:3]
        ),
        *product(["%m%d%H", "%m%d_%H", "%m-%d_%H", "%d%m%Y_%H", "cam_%b%d_%H"], ["daylight", "whole days"]),
        ("cam_%d_%H", "daylight"),
        *product(["hour_%H", "%Hh"], ["a day with a break"]),
        *product(["%Y%m%d", "%Y-%m-%d", "%y%m%d", "%Y%j", "day%d"], ["weekdays"]),
    ],
)
def test_images_named_by_date_or_hour_are_consecutive_frames(form: str, name: str, tmp_path: Path) -> None:
    times = TIME_LAPSES[name]
    write_images(tmp_path, (f"{time:{form}}.png" for time in times))
    with open_source(tmp_path, fps=1) as source:
        assert source.frame_track(DEFAULTS).end_seconds == len(times)
        assert not source.warnings.texts()


@pytest.mark.parametrize("form", ["%06d.png", "2024-05-01_%04d.png", "20240501_%05d.png", "match_%02d.png"])
def test_frame_numbers_beside_a_date_keep_their_holes(form: str, tmp_path: Path) -> None:
    write_images(tmp_path, (form % number for number in range(20) if number not in (7, 8)))
    with open_source(tmp_path, fps=10) as source:
        assert source.frame_track(DEFAULTS).end_seconds == 2


def test_pattern_selects_a_series_in_each_folder(tmp_path: Path) -> None:
    for name in ("run", "walk"):
        write_images(tmp_path / "raw" / name, ["img_1.png", "img_2.png", "flow_1.png", "flow_2.png", "flow_3.png"])
    for pattern, status in [("img_%d.png", "done"), ("*/img_%d.png", "skipped"), ("flow_%d.png", "done")]:
        outcomes = extract(
            tmp_path / "raw", "quality", pattern=pattern, source_fps=1, output=tmp_path / "out", prune=True
        )
        assert [outcome.status for outcome in outcomes] == [status, status]
    videos = open_index(tmp_path / "out").videos
    assert {video.name for video in videos if not video.is_missing} == {"run", "walk", "run_flow", "walk_flow"}


@pytest.mark.parametrize(
    ("form", "videos", "frames"),
    [
        ("{}-%d.png", (1, 2, 3), (1, 2)),
        ("{}-%d.png", (99, 100, 101), (1, 2)),
        ("{:02d}_%02d.png", (1, 2), (0, 1, 2)),
        ("clip_{:02d}_%02d.png", (1, 2), tuple(range(24))),
        ("{:04d}_%04d.png", (7, 31), (0, 30, 60)),
        ("video{}_frame%d.png", (100, 101, 102), (1, 2)),
        ("{}-%02d.png", (101, 102), tuple(range(60))),
        ("item_{}_%03d.png", (5001, 7002), (1, 2, 3)),
    ],
)
def test_frames_of_many_videos_offer_the_last_number(
    form: str, videos: tuple[int, ...], frames: tuple[int, ...], tmp_path: Path
) -> None:
    write_images(tmp_path, (form.format(video) % frame for video in videos for frame in frames))
    with pytest.raises(MediaError) as raised:
        open_video(tmp_path, source_fps=1).get_frames_at([0])
    assert f"{tmp_path}/{form.format(videos[0])}" in str(raised.value)


@pytest.mark.parametrize(
    "form",
    ["2024050{}_000{}", "2024-05-0{}_{}", "12-0{}-0{}", "IMG_20240501_12000{}_00{}", "171455000{}_00{}", "day{}_{}"],
)
def test_counters_after_dates_and_times_are_quiet(form: str, tmp_path: Path) -> None:
    write_images(tmp_path, (form.format(major, minor) + ".png" for major in (1, 2) for minor in (1, 2, 3)))
    with open_video(tmp_path, source_fps=1) as video:
        assert len(list(video)) == 6


def test_videos_may_start_at_different_frames(tmp_path: Path) -> None:
    write_images(tmp_path, (f"10{video}_{video + frame:04d}.png" for video in (1, 2) for frame in range(4)))
    with pytest.raises(MediaError, match=r"101_%04d\.png"):
        open_video(tmp_path, source_fps=1).get_frames_at([0])
