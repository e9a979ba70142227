"""Arrays of ticks give exactly what fractions give."""

import random
from fractions import Fraction
from itertools import pairwise

from video_features.media.timeline.segments import Segment
from video_features.media.timeline.tick_ranges import TickRanges


def to_seconds(ranges):
    return [(ranges.get_start(row), ranges.get_end(row)) for row in range(len(ranges))]


def test_ranges_with_different_timescales_are_joined():
    halves, thirds = TickRanges.from_ticks([0, 1], [1, 2], 2), TickRanges.from_ticks([3], [4], 3)
    joined = TickRanges.concatenate([halves, thirds])
    assert (joined.starts.tolist(), joined.ends.tolist(), joined.timescale) == ([0, 3, 6], [3, 6, 8], 6)


def test_timescale_beyond_64_bits_stays_exact():
    rng = random.Random(0)
    edges = [k + Fraction(rng.randrange(1000), rng.randrange(1000, 10**6)) for k in range(20)]
    pairs = list(pairwise(edges))
    ranges = TickRanges.concatenate([TickRanges.from_ticks([start], [end]) for start, end in pairs])
    assert ranges.timescale > 2**64
    assert to_seconds(ranges) == pairs
    assert ranges.to_floats().T.tolist() == [[float(start), float(end)] for start, end in pairs]
    segment = Segment(Fraction(7, 3), Fraction(100, 7))
    assert to_seconds(ranges.overlap(segment.start, segment.end)) == [segment.overlap(*pair) for pair in pairs]
    assert ranges.count_ending_by(edges[5]) == 5


def test_timescale_of_a_sliding_window_does_not_grow():
    window = TickRanges.from_ticks([0], [0])
    for denominator in (7, 11, 13, 17):
        window = TickRanges.concatenate([window[-1:], TickRanges.from_ticks([1], [2], denominator)])
    assert window.timescale == 13 * 17
