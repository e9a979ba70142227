"""Which frames `cut` writes, and when they are displayed. The ffmpeg command makes the sources and reads the clips."""

import math
import os
import random
from fractions import Fraction
from itertools import pairwise
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np
import pytest

from plugins import colour
from support.media.corpus import retimed
from support.media.cut_files import H264, cut_one, probe, read_numbers, read_times, write_numbered
from support.media.ffmpeg_cli import ffmpeg
from support.media.interlaced import h264
from support.media.numbered_frames import cut_before, read_index
from video_features import SegmentRow, convert, cut, extract
from video_features.inputs import tasks
from video_features.media.video.video_track import VideoFileTrack

pytestmark = pytest.mark.slow

COUNT = 120
RATES = ["25", "30000/1001", "24000/1001", "60", "5", "25/2"]
ENCODINGS = [
    (".mp4", f"{H264} -bf 0"),
    (".mp4", f"{H264} -bf 3 -b_strategy 0"),
    (".mp4", f"{H264} -bf 2 -b_strategy 0 -x264-params open-gop=1"),
    (".mov", f"{H264} -bf 2 -b_strategy 0"),
    (".mkv", f"{H264} -bf 3 -b_strategy 0"),
    (".ts", f"{H264} -bf 2 -b_strategy 0"),
    (".webm", "-c:v libvpx-vp9 -pix_fmt yuv420p -deadline realtime -threads 1"),
    (".mkv", "-c:v mpeg4 -q:v 2 -bf 2"),
    (".avi", "-c:v mpeg4 -q:v 2"),
]
# How a table may give the start of the frame that is displayed from `start`, after the one at `previous`.
NOTATIONS = {
    "exact": lambda previous, start: start,
    "rounded": lambda previous, start: round(start, 3),
    "truncated": lambda previous, start: math.floor(round(start * 1000, 6)) / 1000,
    "between frames": lambda previous, start: (previous + start) / 2,
}


@pytest.mark.sample(ci=3)
@pytest.mark.parametrize("seed", range(int(os.environ.get("CUT_EXAMPLES", len(ENCODINGS)))))
def test_clips_have_exactly_the_frames_of_their_range(seed: int, tmp_path: Path) -> None:
    """The seeds take turns with the encodings, rates and notations. `CUT_EXAMPLES=500` tries more."""
    rng = random.Random(seed)
    suffix, options = ENCODINGS[seed % len(ENCODINGS)]
    gop = rng.choice([7, 30, 250])
    options += f" -g {gop} -sc_threshold {10**9 if 'mpeg4' in options else 0}"
    if suffix != ".avi":  # which has no timestamps
        options += f" -output_ts_offset {rng.choice([0, 0.7, 3600])}"
        options += rng.choice(["", " -vf setpts=N+2*floor(N/3)+floor(N/7) -vsync passthrough"])
    source = write_numbered(tmp_path / f"source{suffix}", COUNT, RATES[seed % len(RATES)], options)
    times = read_times(source)
    assert len(times) == COUNT
    notation = list(NOTATIONS.values())[seed % len(NOTATIONS)]
    bounds = [0, *(notation(*pair) for pair in pairwise(times)), None]
    for copy, count in ((False, 2), (True, 1)):
        ranges = [sorted(rng.sample(range(COUNT + 1), 2)) for _ in range(count)]
        if not copy:
            ranges[0] = rng.choice([[0, ranges[0][1]], [ranges[0][0], COUNT]])
        rows = [SegmentRow(str(source), bounds[first], bounds[stop]) for first, stop in ranges]
        for clip, (first, stop) in zip(cut(rows, output=tmp_path / f"copy_{copy}", copy=copy), ranges, strict=True):
            if copy and "open-gop" in options and first >= gop:
                assert clip.status == "failed" and "copy=True" in clip.reason
                continue
            assert clip.status == "done", clip.reason
            numbers = read_numbers(clip.file)
            if copy:
                assert first - gop <= numbers[0] <= first and stop - 1 <= numbers[-1] <= stop + 3
                assert clip.widened_seconds[0] == pytest.approx(times[first] - times[numbers[0]], abs=1e-4)
                assert (clip.widened_seconds[1] > 0) == (numbers[-1] >= stop)
                first, stop = numbers[0], numbers[-1] + 1
            assert numbers == list(range(first, stop)) and clip.frames == stop - first
            assert clip.start_seconds == pytest.approx(times[first], abs=1e-4)
            assert read_times(clip.file) == pytest.approx(np.subtract(times[first:stop], times[first]), abs=0.0011)


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("fps", [1, 16, 29.97, 50])
def test_fps_selects_the_frames_of_extract(fps: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    colour.change_stream(monkeypatch, preprocess=read_index, embedding_shape=(1,))
    source = write_numbered(tmp_path / "a.mp4", 250, "30000/1001")
    rows = [SegmentRow(str(source), *times) for times in [(7.007, None), (0.334, 1.168), (0.5, 0.6)]]
    outcomes = extract([row.to_video() for row in rows], "colour", fps=fps)
    for clip, outcome in zip(cut(rows, output=tmp_path / "clips", fps=fps), outcomes, strict=True):
        assert outcome.features is not None
        assert read_numbers(clip.file) == outcome.features.values["colour"][:, 0].tolist()
        assert np.diff(read_times(clip.file)) == pytest.approx(1 / fps, abs=1e-6)


def test_fps_selects_the_frames_of_ffmpeg(tmp_path: Path) -> None:
    source = write_numbered(tmp_path / "a.mp4")
    ffmpeg("-i", source, f"-vf fps=16,trim=1:3 {H264} -vsync passthrough", tmp_path / "expected.mp4")
    assert read_numbers(cut_one(source, tmp_path / "clips", 1, 3, fps=16)) == read_numbers(tmp_path / "expected.mp4")


@pytest.mark.parametrize(("name", "fps"), [("a.mp4", None), ("a.mkv", None), ("a.mp4", 16)])
def test_shots_have_no_frame_of_their_neighbors(
    name: str, fps: float | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cuts = [0, 28, 29, 62, 100]
    cut_before(monkeypatch, cuts[1:-1])
    list(extract(write_numbered(tmp_path / name, 100, "30000/1001"), "shots", output=tmp_path / "out"))
    table = next(convert(tmp_path / "out", "csv", tmp_path / "lists")).files[0]
    for clip, shot in zip(cut(table, output=tmp_path / "clips", fps=fps), pairwise(cuts), strict=True):
        numbers = read_numbers(clip.file)
        assert numbers == list(range(*shot)) if fps is None else set() < set(numbers) <= set(range(*shot))


def test_matroska_keeps_its_constant_rate(tmp_path: Path) -> None:
    clip = cut_one(write_numbered(tmp_path / "a.mkv", 60, "30000/1001"), tmp_path / "clips", 0.5, 1.5)
    assert Fraction(probe(clip)["streams"][0]["avg_frame_rate"]) == Fraction(30000, 1001)


def test_frames_trims_long_rows_and_never_pads_short_ones(tmp_path: Path) -> None:
    source = str(write_numbered(tmp_path / "a.mp4"))
    rows = [SegmentRow(source, *times) for times in [(1, 3), (2, 2.4), (2, 2.36), (3.8, 9)]]
    clips = cut(rows, output=tmp_path / "clips", frames=10)
    assert [clip.status for clip in clips] == ["done", "done", "too short", "too short"]
    assert [read_numbers(clip.file) for clip in clips[:2]] == [list(range(25, 35)), list(range(50, 60))]
    assert "9 frames" in clips[2].reason and len(list((tmp_path / "clips").glob("*.mp4"))) == 2


def test_more_overlapping_rows_than_encoders(tmp_path: Path) -> None:
    source = str(write_numbered(tmp_path / "a.mp4", 40))
    clips = cut([SegmentRow(source, k / 25, 1) for k in range(11, 0, -1)], output=tmp_path / "clips")
    assert [read_numbers(clip.file) for clip in clips] == [list(range(k, 25)) for k in range(11, 0, -1)]


def test_a_slide_lasts_as_long_as_the_range(tmp_path: Path) -> None:
    clip = cut_one(write_numbered(tmp_path / "a.mp4", 5, "1/8"), tmp_path / "clips", 10, 13)
    assert read_numbers(clip) == [1] and float(probe(clip)["format"]["duration"]) == pytest.approx(3)


@pytest.mark.parametrize(("name", "most_decoded"), [("a.mp4", 100), ("a.ts", 250)])
def test_a_source_is_decoded_once_and_long_gaps_are_skipped(
    name: str, most_decoded: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def counted(*arguments: Any) -> Any:
        decoded.append(None)
        return build_frame(*arguments)

    decoded: list[None] = []
    build_frame = VideoFileTrack.build_frame
    monkeypatch.setattr(VideoFileTrack, "build_frame", counted)
    source = str(write_numbered(tmp_path / name, 250, 2, f"{H264} -g 10 -sc_threshold 0 -b_strategy 0"))
    ranges = [(230, 240), (2, 12), (121, 126), (4, 14), (120, 130)]
    clips = cut([SegmentRow(source, first / 2, stop / 2) for first, stop in ranges], output=tmp_path / "clips")
    assert [read_numbers(clip.file) for clip in clips] == [list(range(*frames)) for frames in ranges]
    assert len(decoded) <= most_decoded


def test_copy_keeps_every_pixel(tmp_path: Path, bikes: Path) -> None:
    def checksums(path: Path | None) -> list[bytes]:
        assert path is not None
        lines = ffmpeg("-i", path, "-an -vsync passthrough -f framemd5 -").splitlines()
        return [line.split()[-1] for line in lines if not line.startswith(b"#")]

    (clip,) = cut([SegmentRow(str(bikes), 4, 5)], output=tmp_path, copy=True)
    first, stop = round((4 - clip.widened_seconds[0]) * 25), round((5 + clip.widened_seconds[1]) * 25)
    assert checksums(clip.file) == checksums(bikes)[first:stop]


@pytest.mark.parametrize("copy", [False, True])
def test_frames_that_an_edit_list_hides_stay_hidden(copy: bool, tmp_path: Path) -> None:
    ffmpeg("-ss 0.4 -i", write_numbered(tmp_path / "whole.mp4", 40), "-c copy", tmp_path / "a.mp4")
    numbers = read_numbers(cut_one(tmp_path / "a.mp4", tmp_path / "clips", 0, 0.2, copy=copy))
    assert numbers == list(range(10, numbers[-1] + 1 if copy else 15)) and numbers[-1] >= 14


def test_copy_refuses_timestamps_that_go_back(tmp_path: Path) -> None:
    source = retimed(tmp_path / "a.mkv", [400, 440, 480, 0, 40, 80])
    (clip,) = cut([SegmentRow(str(source))], output=tmp_path / "clips", copy=True)
    assert clip.status == "failed" and "copy=True" in clip.reason


def test_image_folders_need_a_rate(tmp_path: Path) -> None:
    (tmp_path / "frames").mkdir()
    write_numbered(tmp_path / "frames" / "%03d.png", 20, options="")
    assert read_numbers(cut_one(tmp_path / "frames", tmp_path / "clips", 0.5, 1, source_fps=10)) == [5, 6, 7, 8, 9]
    (clip,) = cut([SegmentRow(str(tmp_path / "frames"))], output=tmp_path / "clips")
    assert clip.status == "failed" and "source_fps" in clip.reason


def test_raw_stream_is_cut_again_at_another_source_fps(tmp_path: Path) -> None:
    levels = range(20, 220, 5)
    (tmp_path / "no_rate.h264").write_bytes(b"".join(h264(levels, whole=range(40), rate=None)))
    (tmp_path / "25_fps.h264").write_bytes(b"".join(h264(levels, whole=range(40))))
    rows = [SegmentRow(str(tmp_path / name), 0, 1) for name in ("no_rate.h264", "25_fps.h264")]

    clips = cut(rows, output=tmp_path / "clips", source_fps=10)
    assert [len(read_times(clip.file)) for clip in clips] == [10, 25]

    clips = cut(rows, output=tmp_path / "clips", source_fps=30, overwrite=True)
    assert [len(read_times(clip.file)) for clip in clips] == [30, 25]
    assert clips[1].status == "skipped"


def test_rerun_at_the_assumed_rate_skips_clips_and_opens_the_raw_stream_once(tmp_path: Path) -> None:
    video = tmp_path / "no_rate.h264"
    video.write_bytes(b"".join(h264(range(20, 220, 5), whole=range(40), rate=None)))
    rows = [SegmentRow(str(video), 0, 0.5), SegmentRow(str(video), 0.5, 1)]
    with (  # older releases assumed 25 fps
        patch("video_features.cutting.source_cutter.require_frame_rate"),
        patch("video_features.media.video.video_metadata.require_frame_rate"),
    ):
        cut(rows, output=tmp_path / "clips")

    with patch.object(tasks, "open_source", wraps=tasks.open_source) as open_source:
        clips = cut(rows, output=tmp_path / "clips", source_fps=25)
    assert [clip.status for clip in clips] == ["skipped", "skipped"]
    assert open_source.call_count == 1
    assert [clip.status for clip in cut(rows, output=tmp_path / "clips", source_fps=10)] == ["failed", "failed"]
