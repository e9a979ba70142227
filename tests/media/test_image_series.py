"""Numbered series that overlap are separate videos."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import PIL.Image
import pytest

from video_features import MediaError, extract, open_index
from video_features.media import open_source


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
        assert source.video.end_seconds == 4 and not source.warnings.texts()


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
        assert source.video.end_seconds == 9 and not source.warnings.texts()


@pytest.mark.parametrize(
    ("form", "minors"), [("00-00-0{}.{:02d}", (0, 1, 2)), ("0{}_{:03d}", (0, 333, 667)), ("t{}.{:02d}", (0, 33, 67))]
)
def test_timecodes_and_fractions_are_one_video(form: str, minors: tuple[int, ...], tmp_path: Path) -> None:
    write_images(tmp_path, (form.format(second, minor) + ".png" for second in (0, 1) for minor in minors))
    with open_source(tmp_path, fps=3) as source:
        assert source.video.end_seconds == 2


def test_second_and_frame_are_one_video_with_a_warning(tmp_path: Path) -> None:
    write_images(tmp_path, (f"{second}.{frame}.png" for second in (1, 2) for frame in range(4)))
    with open_source(tmp_path, fps=4) as source:
        assert source.video.end_seconds == 2
        assert "1.%d.png, 2.%d.png" in source.warnings.texts()[0]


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
    try:
        with open_source(tmp_path, fps=1) as source:
            (message,) = source.warnings.texts()
    except MediaError as error:
        message = str(error)
    assert f"{tmp_path}/{form.format(videos[0])}" in message


@pytest.mark.parametrize(
    "form",
    ["2024050{}_000{}", "2024-05-0{}_{}", "12-0{}-0{}", "IMG_20240501_12000{}_00{}", "171455000{}_00{}", "day{}_{}"],
)
def test_counters_after_dates_and_times_are_quiet(form: str, tmp_path: Path) -> None:
    write_images(tmp_path, (form.format(major, minor) + ".png" for major in (1, 2) for minor in (1, 2, 3)))
    with open_source(tmp_path, fps=1) as source:
        assert not source.warnings.texts()


def test_videos_may_start_at_different_frames(tmp_path: Path) -> None:
    write_images(tmp_path, (f"10{video}_{video + frame:04d}.png" for video in (1, 2) for frame in range(4)))
    with open_source(tmp_path, fps=1) as source:
        (message,) = source.warnings.texts()
    assert "101_%04d.png" in message
