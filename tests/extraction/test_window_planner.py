"""The items of each window, compared with explicit lists and with brute force."""

import random
from itertools import product

import pytest

from video_features.extraction.chunks import create_chunk
from video_features.extraction.inference.window_planning import WindowPlanner
from video_features.media.timeline.tick_ranges import TickRanges
from video_features.media.timeline.windows import Window


def plan_windows(window: Window, next_window: Window | None, items: list[int], chunk: int) -> list[list[int]]:
    """Return the items of each window that is computed, if they come in chunks."""
    windows, kept, found = WindowPlanner(window, next_window), list[int](), list[range]()
    for start in range(0, len(items), chunk):
        some = items[start : start + chunk]
        needed = windows.select_needed(create_chunk(some, TickRanges.from_ticks(some, some)))
        kept += needed.items
        found += windows.add(len(needed))
    return [[kept[number] for number in numbers] for numbers in [*found, *windows.end()]]


@pytest.mark.parametrize(
    ("size", "step", "items", "expected", "tail"),
    [
        (1, 1, 7, [[0], [1], [2], [3], [4], [5], [6]], None),
        (3, 3, 7, [[0, 1, 2], [3, 4, 5]], [6]),
        (3, 3, 6, [[0, 1, 2], [3, 4, 5]], None),
        (3, 2, 7, [[0, 1, 2], [2, 3, 4], [4, 5, 6]], None),
        (3, 2, 8, [[0, 1, 2], [2, 3, 4], [4, 5, 6]], [6, 7]),
        (4, 1, 6, [[0, 1, 2, 3], [1, 2, 3, 4], [2, 3, 4, 5]], None),
        (2, 3, 7, [[0, 1], [3, 4]], [6]),
        (2, 3, 6, [[0, 1], [3, 4]], None),  # frame 5 lies in a gap
        (8, 1, 7, [], [0, 1, 2, 3, 4, 5, 6]),
        (8, 4, 3, [], [0, 1, 2]),
        (3, 3, 0, [], None),
    ],
)
def test_windows_overlap_touch_or_leave_gaps_and_the_tail_is_dropped_or_kept(
    size: int, step: int, items: int, expected: list[list[int]], tail: list[int] | None
) -> None:
    for kind, chunk in product(("drop", "pad"), (1, 4)):
        window, padded = Window(size, step, kind), [tail] if kind == "pad" and tail else []
        assert plan_windows(window, None, list(range(items)), chunk) == expected + padded
        assert window.rows(items) == len(expected + padded)


def test_frame_pairs_are_computed_only_for_complete_stacks() -> None:
    """Flow under I3D: compare with all pairs of all stacks, for any sizes, gaps and chunks."""
    choose = random.Random(0)
    for _ in range(300):
        size, step, frames, chunk = (choose.randint(1, most) for most in (6, 9, 40, 5))
        pairs = plan_windows(Window(2), Window(size, step), list(range(frames)), chunk)
        stacks = [range(start, start + size) for start in range(0, frames - size, step)]
        assert pairs == sorted({(k, k + 1): [k, k + 1] for stack in stacks for k in stack}.values())


@pytest.mark.parametrize(("frames", "pairs"), [(5, 4), (6, 5), (9, 8)])
def test_padded_stack_takes_the_remaining_pairs(frames: int, pairs: int) -> None:
    assert len(plan_windows(Window(2), Window(4, 4, "pad"), list(range(frames)), 4)) == pairs


def test_items_are_kept_as_long_as_a_window_may_need_them() -> None:
    windows = WindowPlanner(Window(4, 3))
    assert [(windows.add(1), windows.oldest_needed)[1] for _ in range(8)] == [0, 0, 0, 3, 3, 3, 6, 6]
    held_back = WindowPlanner(Window(2), Window(3, 3))
    assert [(held_back.add(1), held_back.oldest_needed)[1] for _ in range(7)] == [0, 0, 0, 3, 3, 3, 6]
