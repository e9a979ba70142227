"""The work of `table` and `search` grows linearly with the separately extracted time ranges of one video."""

import cProfile
import math
import pstats
import random
from fractions import Fraction
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

import video_features as vf
from support.media.media_files import gray_frames, write_video
from support.running import extract_all
from video_features.analysis.search.ranking import SearchHit, drop_repeated_hits
from video_features.analysis.table.range_matching import choose_ranges
from video_features.media.timeline.segments import Segment
from video_features.models.base import VideoModel

FEW, MANY = 20, 160
LAYOUTS = {
    "adjacent": lambda count: [(k, k + 1) for k in range(count)],
    "sliding": lambda count: [(k, k + count // 2) for k in range(count)],
    "nested": lambda count: [(k, 2 * count - k) for k in range(count)],
    "after a long one": lambda count: [(0, count), *((count + k, count + k + 1) for k in range(count))],
}


class Notes(VideoModel):
    name = "notes"

    def read(self, video):
        return video.start_seconds, video.end_seconds

    def compute(self, model, times):
        start, end = times
        return {"texts": ["A bicycle."], "level": [start], "start_seconds": [start], "end_seconds": [end]}


def count_calls(function):
    function()  # imports and caches
    with cProfile.Profile() as profile:
        function()
    return pstats.Stats(profile).total_calls


def to_segments(ranges):
    return [Segment(Fraction(start), None if end == math.inf else Fraction(end)) for start, end in ranges]


def to_rows(ranges):
    return [vf.SegmentRow("a.mp4", start, None if end == math.inf else end) for start, end in ranges]


def make_output():
    return Mock(metadata=None, output=SimpleNamespace(feature="notes"))


def make_hits(ranges, outputs):
    return [(output, SearchHit("a.mp4", *times, 0, 1)) for times, output in zip(ranges, outputs, strict=True)]


def draw_ranges(generator, count):
    starts = [generator.randrange(40) / 2 for _ in range(count)]
    return [(start, start + generator.choice([0.5, 0.5, 1, 1, 2, 3.5, 8, 16])) for start in starts]


def overlap(first, second):
    return min(first[1], second[1]) - max(first[0], second[0])


def test_row_gets_the_shortest_range_that_overlaps_it_most_or_else_the_nearest():
    segments = to_segments([(0, 10), (2, 4), (9, 14)])
    assert choose_ranges(segments, to_rows([(2, 3), (3, 5), (9, 12), (20, 21)])) == [1, 0, 2, 2]
    assert choose_ranges([*segments, None], to_rows([(2, 3)])) == [3]


@pytest.mark.parametrize("seed", range(12))
def test_chosen_ranges_equal_those_of_comparing_all_pairs(seed):
    generator = random.Random(seed)
    open_ended = [(generator.randrange(4) * 6, math.inf) for _ in range(seed % 3)]
    ranges = [*draw_ranges(generator, 2 + 3 * seed), *open_ended]
    rows = [*draw_ranges(generator, 60), (0, math.inf), (7, math.inf), (5, 5), (50, 51)]

    def rate(row, times):
        return overlap(row, times), times == (0, math.inf), times[0] - times[1]

    expected = [ranges.index(max(ranges, key=partial(rate, row))) for row in rows]
    assert choose_ranges(to_segments(ranges), to_rows(rows)) == expected


@pytest.mark.parametrize("seed", range(12))
def test_dropped_hits_equal_those_of_comparing_all_pairs(seed):
    generator = random.Random(seed)
    ranges = [*draw_ranges(generator, 30), *((start, start) for start in range(0, 20, 3))]
    generator.shuffle(ranges)
    outputs = generator.choices([make_output() for _ in range(1 + seed)], k=len(ranges))
    kept = []
    for times, output in zip(ranges, outputs, strict=True):
        others = [other for other, source in kept if source is not output]
        if not any(overlap(times, other) > 0 or times[0] == other[0] for other in others):
            kept.append((times, output))
    hits = drop_repeated_hits(make_hits(ranges, outputs))
    assert [(hit.start_seconds, hit.end_seconds) for hit in hits] == [times for times, _ in kept]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_overlapping_ranges_are_not_compared_in_pairs(layout):
    def count_both(count):
        ranges = LAYOUTS[layout](count)
        segments, rows = to_segments(ranges), to_rows((start + 0.5, end + 0.5) for start, end in ranges)
        hits = make_hits(ranges, [make_output() for _ in ranges])
        return count_calls(lambda: choose_ranges(segments, rows)), count_calls(lambda: list(drop_repeated_hits(hits)))

    for few, many in zip(count_both(FEW), count_both(MANY), strict=True):
        assert many / few < 2 * MANY / FEW  # a binary search takes a few more steps


@pytest.mark.long
@pytest.mark.slow
def test_calls_of_table_and_search_grow_linearly(tmp_path):
    video = write_video(tmp_path / "a.mp4", list(gray_frames(1)) * MANY, fps=Fraction(1))

    def count_both(count):
        folder = tmp_path / str(count)
        rows = [vf.SegmentRow(str(video), start, start + 1) for start in range(count)]
        extract_all([row.to_video() for row in rows], Notes, folder)
        tabulate, search = partial(vf.table, folder, segments=rows), partial(vf.search, folder, said="bicycle")
        assert [row.level for row in tabulate()] == [hit.start_seconds for hit in search()] == list(range(count))
        return count_calls(tabulate), count_calls(search)

    for few, many in zip(count_both(FEW), count_both(MANY), strict=True):
        assert many / few < 1.1 * MANY / FEW
