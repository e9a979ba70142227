"""Every way to give a time range selects the same frames, and none from outside it.

Frames carry their index in their pixels, so the expected values follow from how a file was built.
`RANGE_SEEDS=500 pytest tests/media/timeline/test_frame_ranges.py` tries more random cases.
"""

import math
import os
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from fractions import Fraction
from itertools import accumulate, cycle, islice, pairwise
from pathlib import Path
from typing import Any

import numpy as np
import PIL.Image
import pytest

from plugins import colour
from support.media.media_files import write_video
from support.media.numbered_frames import cut_before, numbered, read_index
from video_features import Features, MediaError, SettingsError, Video, convert, extract, load, plan, read_list

NTSC, FILM = Fraction(30000, 1001), Fraction(24000, 1001)
COUNT = 60
KINDS = ["mp4", "mkv", "ts", "avi", "images", "variable.mp4", "variable.mkv"]


@pytest.fixture(autouse=True)
def index_family(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the embedding of `colour` the index of its frame."""
    colour.change_stream(monkeypatch, preprocess=read_index, embedding_shape=(1,))


def indices(features: Features | None) -> list[int]:
    assert features is not None
    return [int(index) for index in features.values["colour"].ravel()]


def extracted(videos: Any, **settings: Any) -> list[Features]:
    outcomes = [outcome for outcome in extract(videos, "colour", **settings) if outcome.feature == "colour"]
    assert [outcome.reason for outcome in outcomes if outcome.status == "failed"] == []
    return [outcome.features for outcome in outcomes if outcome.features is not None]


def write_table(file: Path, video: Path, ranges: Any, columns: str = "start_seconds,end_seconds") -> Path:
    file.write_text("\n".join([f"path,{columns}", *(",".join(map(str, [video, *row])) for row in ranges)]))
    return file


@dataclass
class Sample:
    """A video. times: the start of each frame and the end of the last one, before the container rounds them"""

    path: Path
    times: list[Fraction]
    fps: Fraction
    settings: dict[str, Any]


def random_video(rng: random.Random, kind: str, folder: Path) -> Sample:
    fps = Fraction(rng.choice([5, 12, FILM, 25, NTSC, 30, 2 * NTSC, 4 * NTSC, 240, 480, 960]))
    path, frames = folder / f"video.{kind}", numbered(COUNT)
    if kind == "images":
        path.mkdir()
        for k, rgb in enumerate(frames):
            PIL.Image.fromarray(rgb).save(path / f"{k}.png")
        return Sample(path, [k / fps for k in range(COUNT + 1)], fps, {"source_fps": float(fps)})
    if kind.endswith("mkv"):  # its timestamps are milliseconds
        fps = min(fps, Fraction(480))
    steps = [rng.choice([1, 1, 2, 4]) if "variable" in kind else 1 for _ in range(COUNT - 1)]
    ticks, offset = [0, *accumulate([*steps, 1])], 0 if kind == "avi" else rng.choice([0, 0, 37])
    codec: dict[str, Any] = {"codec": "ffv1", "pix_fmt": "bgr0"} if kind == "avi" else {"b_frames": 2}
    write_video(path, frames, fps=fps, pts=lambda k: ticks[k] + offset, **codec)
    return Sample(path, [tick / fps for tick in ticks], fps, {})


def random_notation(rng: random.Random, video: Sample) -> Callable[[int], float]:
    """Return a function that writes the boundary before a frame as some program would."""
    times = video.times
    notations: list[Callable[[int], float]] = [lambda k: float(times[k])]
    if video.fps <= 240 or not video.path.name.endswith("mkv"):
        notations.append(lambda k: round(float(times[k]), 3))
    if video.fps <= 120:
        notations.append(lambda k: math.floor(1000 * times[k]) / 1000)
        notations.append(lambda k: float(times[k] - (times[k] - times[k - 1]) * Fraction(2, 5)) if k else 0)
    return rng.choice(notations)


@pytest.mark.slow
@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("seed", range(int(os.environ.get("RANGE_SEEDS", "7"))))
def test_all_ways_agree_and_select_no_frame_from_outside(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each seed tries every way and every sampling setting on one kind of video. The pairings rotate with the seed."""
    rng = random.Random(seed)
    video = random_video(rng, KINDS[seed % len(KINDS)], tmp_path)
    cuts = sorted({*rng.sample(range(1, COUNT), 3), cut := rng.randrange(1, COUNT - 1), cut + 1})
    cut_before(monkeypatch, cuts)
    wanted = [list(range(first, stop)) for first, stop in pairwise([0, *cuts, COUNT])]
    ranges = list(pairwise(map(random_notation(rng, video), [0, *cuts, COUNT])))
    table = write_table(tmp_path / "ranges.csv", video.path, ranges)
    extracted(video.path, segments="shots", output=tmp_path / "out", **video.settings)
    shots_csv = next(convert(tmp_path / "out", "csv", tmp_path / "lists")).files[0]

    as_videos = [[Video(video.path, *times) for times in ranges], read_list(table), read_list(shots_csv)]
    ways = cycle(zip(as_videos, [table, shots_csv, "shots"], strict=True))
    ways = islice(ways, seed % len(as_videos), None)

    def next_ways(**settings: Any) -> Iterator[list[list[int]]]:
        """Yield the frames of each range, first from a list of videos and then from the segments of one."""
        videos, segments = next(ways)
        settings |= video.settings
        yield [indices(features) for features in extracted(videos, **settings)]
        (features,) = extracted(video.path, segments=segments, **settings)
        ends = [end for _, end in features.record["source"]["segments"]]
        # An embedding ends within its segment.
        numbers = np.searchsorted(ends, features.end_seconds - 1e-7)
        yield [np.array(indices(features))[numbers == number].tolist() for number in range(len(ends))]

    for found in next_ways():
        assert found == wanted
    rate = float(video.fps) * rng.choice([0.01, 0.04, 0.1, 0.3, 0.5, 1, 1.2, 3])
    for found in next_ways(fps=min(rate, 1000)):
        for selected, inside in zip(found, wanted, strict=True):
            assert selected and set(selected) <= set(inside) and selected == sorted(selected)
    total = rng.choice([1, 2, 5, 16])
    for found in next_ways(extraction_total=total):
        for selected, inside in zip(found, wanted, strict=True):
            assert len(selected) == total and set(selected) <= set(inside)


@pytest.fixture
def video(tmp_path: Path) -> Path:
    """Four seconds at 25 fps."""
    return write_video(tmp_path / "a.mp4", numbered(100))


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("start", "end", "frames", "times"),
    [
        (0.9, 1.08, [26], [1]),  # in the full video, this tick selects frame 37
        (0.9, 2.2, [37, 54], [1, 2]),
        (1.1, 1.4, [34], [1.36]),  # no tick
        (3.7, None, [99], [3.96]),
        (3.99, None, [99], [3.99]),
        (1.01, 1.02, [25], [1.01]),  # no frame starts in it
    ],
)
def test_range_keeps_the_grid_of_the_full_video(
    video: Path, start: float, end: float | None, frames: list[int], times: list[float]
) -> None:
    part = Video(video, start, end)
    features = load("colour", fps=1).extract(part)
    assert indices(features) == frames and features.start_seconds == pytest.approx(times)
    assert next(plan(part, "colour", fps=1)).shapes == {"colour": features.shapes}


def test_a_loaded_extractor_takes_one_time_range(video: Path) -> None:
    extractor = load("colour")
    assert indices(extractor.extract(Video(video), start_seconds=3.9)) == [98, 99]
    assert indices(extractor.extract(Video(np.stack(numbered(9)), 1, 2), source_fps=2)) == [2, 3]
    with pytest.raises(SettingsError, match=r"already has a time range \(from 1 s to 2 s\)"):
        extractor.extract(Video(video, 1, 2), end_seconds=3)


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("name", ["a.mp4", "a.mkv"])
@pytest.mark.parametrize(("fps", "written"), [(NTSC, 29.97), (FILM, 23.976), (FILM, 23.98), (2 * NTSC, 59.94)])
@pytest.mark.parametrize("skipped", [0, 80_000])
def test_frame_numbers_with_a_rounded_rate(
    name: str, fps: Fraction, written: float, skipped: int, tmp_path: Path
) -> None:
    """The second frame is displayed for long, so that the others have high numbers."""
    video = write_video(tmp_path / name, numbered(30), fps=fps, pts=lambda k: k + skipped * (k > 1))
    parts = list(pairwise([3, 4, 10, 17, 28]))
    rows = [(first + skipped, stop + skipped, written) for first, stop in parts]
    table = write_table(tmp_path / "parts.csv", video, rows, "start_frame,end_frame,fps")
    assert [indices(features) for features in extracted(read_list(table))] == [list(range(*part)) for part in parts]
    assert indices(*extracted(video, segments=table)) == list(range(3, 28))


def test_rounded_times_at_the_rate_of_the_video(tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", numbered(40), fps=FILM)
    table = write_table(tmp_path / "scenes.csv", video, [(1.168, 1.335)])
    for videos, settings in ((read_list(table), {}), (video, {"segments": table})):
        assert indices(*extracted(videos, fps=23.976, **settings)) == [28, 29, 30, 31]


def test_range_has_only_the_segments_that_overlap_it(video: Path) -> None:
    extractor = load("colour", segments=write_table(video.parent / "ranges.csv", video, [(0, 1), (1, 1.1)]))
    assert indices(extractor.extract(Video(video, 0.9995, 2))) == [25, 26, 27]
    with pytest.raises(MediaError, match="no segment lies from 2 s to 3 s"):
        extractor.extract(Video(video, 2, 3))


def test_a_slide_belongs_to_every_range_that_shows_it(tmp_path: Path) -> None:
    video = write_video(tmp_path / "slides.mp4", numbered(4), pts=lambda k: 250 * k)
    table = write_table(tmp_path / "ranges.csv", video, [(7, 13)])
    for videos, settings in ((read_list(table), {}), (video, {"segments": table})):
        (features,) = extracted(videos, **settings)
        assert indices(features) == [0, 1] and features.start_seconds.tolist() == [7, 10]
        assert indices(*extracted(videos, fps=1, **settings)) == [0, 0, 0, 1, 1, 1]


def test_extraction_total_after_a_gap(tmp_path: Path) -> None:
    video = write_video(tmp_path / "gap.ts", numbered(60), pts=lambda k: k + 1500 * (k >= 20), codec="mpeg2video")
    assert indices(*extracted(Video(video, 61.2, 62), extraction_total=4)) == [32, 37, 42, 47]
