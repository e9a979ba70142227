"""Finds the frames that a `FramePredicate` selects, without testing each frame."""

from collections.abc import Iterator, Sequence
from fractions import Fraction
from itertools import pairwise

from ..source import FramePredicate, IndexPredicate

MAX_UNSPLIT_FRAMES = 8  # testing this many frames one by one is faster than bisecting them


def find_wanted_frames(starts: Sequence[Fraction], wants: FramePredicate) -> Iterator[int]:
    """Yield the indices of the wanted frames, in any order. The last frame, which has no known end, is not tested.

    Bisects the frames, so that `wants` is called once for a long range without a wanted frame.
    """
    if isinstance(wants, IndexPredicate):
        yield from wants.indices
        return
    ranges = [(0, len(starts) - 1)]
    while ranges:
        start, stop = ranges.pop()
        if start == stop or not wants(starts[start], starts[stop]):
            continue
        if stop - start <= MAX_UNSPLIT_FRAMES:
            for index, (seconds, end_seconds) in enumerate(pairwise(starts[start : stop + 1]), start):
                if wants(seconds, end_seconds):
                    yield index
        else:
            middle = (start + stop) // 2
            ranges += [(start, middle), (middle, stop)]
