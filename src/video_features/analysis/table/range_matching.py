"""Chooses, for each row of a table, one of the time ranges of its video that were extracted separately.

A row gets the range that overlaps it most. Comparing every row with every range would take quadratic time. But a range
lies in one of four positions, and within each position, the order of the ranges is the same for all rows:

    row              |------|
    around        |------------|      the shortest is best
    earlier       |------|            the one that ends last
    later                |-----|      the one that starts first
    within             |--|           the longest

So one sweep per position finds its best range for every row, and only these four ranges are compared.
"""

import math
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple

from ...media.timeline.segments import Segment
from ...outputs.segments import SegmentRow

Fit = tuple[float, bool, float, int]  # the greatest is best


class _Range(NamedTuple):
    start: float
    end: float
    number: int  # the index in the caller's list


class _Position(NamedTuple):
    """Where a range lies relative to a row. An edge that equals the row's counts as both early and late."""

    starts_early: bool
    ends_early: bool

    def start_key(self, item: _Range) -> float:
        """A range is in this position if neither of its two keys exceeds the row's."""
        return item.start if self.starts_early else -item.start

    def end_key(self, item: _Range) -> float:
        return item.end if self.ends_early else -item.end

    def rank(self, item: _Range) -> Fit:
        """Return a range's fit, without the terms of the overlap that come from the row."""
        end = item.end if self.ends_early else 0
        start = 0 if self.starts_early else item.start
        return _rate(item, overlap=end - start)


def choose_ranges(segments: Sequence[Segment | None], rows: Sequence[SegmentRow]) -> list[int]:
    """Return, for each row, the index of the segment that overlaps it most, or else is nearest.

    A segment of None stands for the entire video.
    """
    if len(segments) == 1:
        return [0] * len(rows)
    ranges = [_to_range(segment or Segment(), number) for number, segment in enumerate(segments)]
    wanted = [_Range(row.start_seconds or 0, row.end_seconds or math.inf, number) for number, row in enumerate(rows)]
    finalists: list[list[_Range]] = [[] for _ in rows]
    for starts_early, ends_early in product((True, False), repeat=2):
        for row, best in _sweep(_Position(starts_early, ends_early), ranges, wanted):
            finalists[row.number].append(best)
    return [_choose_best(finalists[row.number], row).number for row in wanted]


def _to_range(segment: Segment, number: int) -> _Range:
    return _Range(float(segment.start), float(segment.end or math.inf), number)


def _choose_best(ranges: Sequence[_Range], row: _Range) -> _Range:
    return max(ranges, key=lambda item: _rate(item, overlap=min(item.end, row.end) - max(item.start, row.start)))


def _rate(item: _Range, *, overlap: float) -> Fit:
    """Ties go to the entire video, then to the shortest range, and then to the first."""
    is_entire_video = item.start == 0 and item.end == math.inf
    return overlap, is_entire_video, item.start - item.end, -item.number


def _sweep(position: _Position, ranges: Sequence[_Range], rows: Sequence[_Range]) -> Iterator[tuple[_Range, _Range]]:
    """Yield each row that has a range in this position, with the best such range."""
    pending = deque(sorted(ranges, key=position.start_key))
    # The ranges whose start is in position, in ascending order of both end key and rank. Any other range is never the
    # best, because a range with a higher rank is in position whenever it is.
    leaders: list[_Range] = []
    for row in sorted(rows, key=position.start_key):
        while pending and position.start_key(pending[0]) <= position.start_key(row):
            item = pending.popleft()
            first = bisect_right(leaders, position.end_key(item), key=position.end_key)
            stop = bisect_left(leaders, position.rank(item), key=position.rank)
            if first <= stop:  # no leader before it has a higher rank
                leaders[first:stop] = [item]
        count = bisect_right(leaders, position.end_key(row), key=position.end_key)
        if count:
            yield row, leaders[count - 1]
