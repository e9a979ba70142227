"""Turns a shot detector's per-frame scores into shots.

frame       0 1 2 3 4 5 6 7 8 9 10 11
cut         . . x . . . . x . . .  .       a cut after frame 2, and a dissolve
within      . . x . . . x x x x .  .
keep        a a a b b b b b c c c  c
drop        a a a b b b         c  c
"""

import math
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from fractions import Fraction
from itertools import groupby, pairwise
from statistics import median
from typing import NamedTuple

from .frame_rates import as_fraction

# A frame next to a cut is part of the transition above this probability. The value is low, because the model is less
# confident at the ends of a fade.
TRANSITION_THRESHOLD = 0.3
BLACK_THRESHOLD = 0.15  # a frame is black if its brightest pixel is below this value
MAX_BLACK_SECONDS = 2  # a longer run of black frames is a shot


class FrameScores(NamedTuple):
    seconds: Fraction
    end_seconds: Fraction
    cut: float  # the probability that this is the last frame of its shot
    within: float  # the probability that it is part of a transition
    brightest: float  # its brightest pixel, 0 … 1


class Transition(NamedTuple):
    """A transition between two shots, over the frames [first, stop). `middle` is the first frame after the cut."""

    first: int
    middle: int
    stop: int
    probability: float


class Shot(NamedTuple):
    """A shot over the frames [first, stop), with the probability and duration of the transition that ends it."""

    first: int
    stop: int
    probability: float = 0
    transition_seconds: float = 0


ScoredFrames = Sequence[FrameScores]


def find_transitions(frames: ScoredFrames, threshold: float) -> list[Transition]:
    """Return the cuts and gradual transitions. Every shot around them has at least one frame."""
    transitions: list[Transition] = []
    _add_transitions(transitions, frames, range(len(frames)), threshold)
    return transitions


def _add_transitions(transitions: list[Transition], frames: ScoredFrames, within: range, threshold: float) -> None:
    """Append a transition for each run of frames in the range `within` whose cut probability exceeds `threshold`.

    A run that belongs to the same dissolve or blackout as the previous transition is merged into that transition.
    """
    for is_cut, run in groupby(within, lambda index: frames[index].cut > threshold):
        indices = list(run)
        if not is_cut or indices[-1] == len(frames) - 1:  # a cut after the last frame starts no new shot
            continue
        new = _expand_transition(frames, indices[0], indices[-1] + 1)
        if transitions and _is_same_transition(transitions[-1], new, frames):
            old = transitions.pop()
            new = Transition(old.first, (old.middle + new.middle) // 2, new.stop, max(old.probability, new.probability))
        transitions.append(new)


def _expand_transition(frames: ScoredFrames, first: int, middle: int) -> Transition:
    """Extend the cut frames [first, middle) to the adjacent frames that are part of the same gradual transition.

    The first and the last frame of the video are never included.
    """
    stop = middle
    probability = max(frame.cut for frame in frames[first:middle])
    # `within` is the probability that a frame is part of a transition.
    while first > 1 and frames[first - 1].within > TRANSITION_THRESHOLD:
        first -= 1
    while stop < len(frames) - 1 and frames[stop].within > TRANSITION_THRESHOLD:
        stop += 1
    is_hard_cut = stop - first <= 1  # a hard cut has no transition frames, so its range is empty
    first = stop if is_hard_cut else max(first, 1)
    return Transition(first, middle, stop, probability)


def _is_same_transition(old: Transition, new: Transition, frames: ScoredFrames) -> bool:
    """Whether two cuts lie within one dissolve, or on both sides of a brief blackout."""
    between = frames[old.stop : new.first]
    is_short = _duration(frames, old.stop, new.first) <= MAX_BLACK_SECONDS
    return not between or (is_short and median(frame.brightest for frame in between) < BLACK_THRESHOLD)


def shots_from_transitions(
    transitions: Iterable[Transition], frames: ScoredFrames, *, drop_transitions: bool, start: int = 0
) -> Iterator[Shot]:
    """Yield the shots from frame `start` on. Each transition's frames are dropped, or divided at its middle."""
    for first, middle, stop, probability in transitions:
        shot_stop = first if drop_transitions else middle
        yield Shot(start, shot_stop, probability, float(_duration(frames, first, stop)))
        start = stop if drop_transitions else middle
    if frames:
        yield Shot(start, len(frames))


class ShotTracker:
    """Detects shots incrementally while `frames` grows. A shot is reported once no later frame can change it.

    A calm frame is neither a cut nor part of a transition. A transition never extends across a calm frame, and merges
    with the next transition only within `MAX_BLACK_SECONDS`.

    Attributes:
        start_seconds: The start of the current shot.
        settled_seconds: The start of the latest frame that is certain to belong to the current shot.
    """

    def __init__(self, frames: ScoredFrames, threshold: float, *, drop_transitions: bool) -> None:
        self.start_seconds = self.settled_seconds = Fraction(0)
        self._frames = frames
        self._threshold = threshold
        self._drop_transitions = drop_transitions
        self._first = 0  # the index of the current shot's first frame
        self._calm = 0  # the latest calm frame; the frames before it have been searched
        self._pending: list[Transition] = []  # the latest transition, while it may still merge

    def advance(self) -> list[tuple[Fraction, Fraction]]:
        """Return the start and end in seconds of each shot that has become final since the last call.

        A calm frame is neither a cut nor part of a transition, so no transition extends across it. Each call searches
        for transitions from the previous call's last calm frame, `_calm`, to the newest calm frame.
        """
        frames = self._frames
        transitions = self._pending
        newest_first = range(len(frames) - 1, self._calm, -1)
        newest_calm = next((index for index in newest_first if self._is_calm(index)), None)
        if newest_calm is None:
            return []
        _add_transitions(transitions, frames, range(self._calm, newest_calm), self._threshold)
        self._calm = newest_calm
        self._pending = []
        if transitions and _duration(frames, transitions[-1].stop, newest_calm + 1) <= MAX_BLACK_SECONDS:
            self._pending.append(transitions.pop())  # it may still merge with a later transition
        *final_shots, current_shot = shots_from_transitions(
            transitions, frames, drop_transitions=self._drop_transitions, start=self._first
        )
        self._first = current_shot.first
        self.start_seconds = frames[current_shot.first].seconds
        # The last frame that is certain to belong to the current shot.
        settled = self._pending[0].first - 1 if self._pending else newest_calm
        self.settled_seconds = frames[settled].seconds
        return [(frames[shot.first].seconds, frames[shot.stop - 1].end_seconds) for shot in final_shots]

    def _is_calm(self, index: int) -> bool:
        """Return whether a frame is neither a cut nor part of a transition."""
        return self._frames[index].cut <= self._threshold and self._frames[index].within <= TRANSITION_THRESHOLD


def merge_short_shots(shots: Iterable[Shot], frames: ScoredFrames, seconds: float) -> list[Shot]:
    """Merge each shot shorter than `seconds` with a neighbor, across the less probable of its two transitions."""
    merged = list(shots)
    index = 0
    while len(merged) > 1 and index < len(merged):
        if _duration(frames, merged[index].first, merged[index].stop) >= as_fraction(seconds):
            index += 1
            continue
        # Transition k lies between the shots k and k + 1.
        adjacent = [k for k in (index - 1, index) if 0 <= k < len(merged) - 1]
        index = min(adjacent, key=lambda k: merged[k].probability)
        earlier, later = merged[index], merged.pop(index + 1)
        merged[index] = later._replace(first=earlier.first)
    return merged


def split_long_shot(shot: Shot, frames: ScoredFrames, seconds: float) -> list[Shot]:
    """Split a shot at frame boundaries into the fewest equal parts of at most `seconds`."""
    length = _duration(frames, shot.first, shot.stop)
    longest = as_fraction(seconds)
    count = math.ceil(length / longest)
    max_count = 2 * length / longest  # with very uneven frame durations, no count may fit
    while True:
        parts = _split_evenly(shot, frames, count)
        all_fit = all(stop - first == 1 or _duration(frames, first, stop) <= longest for first, stop in parts)
        if all_fit or count > max_count:
            break
        # Rounding to frames made a part too long, so try more parts. Growing by 1 % keeps the search short.
        count += 1 + count // 100
    shots = [Shot(first, stop) for first, stop in parts]
    shots[-1] = shot._replace(first=shots[-1].first)  # the last part keeps the shot's transition
    return shots


def _split_evenly(shot: Shot, frames: ScoredFrames, count: int) -> list[tuple[int, int]]:
    """Return the frame ranges [first, stop) of at most `count` parts of a shot, which last about equally long."""
    start = frames[shot.first].seconds
    length = _duration(frames, shot.first, shot.stop)
    boundaries = {shot.first, shot.stop}
    for part in range(1, count):
        time = start + length * part / count
        boundaries.add(bisect_left(frames, time, shot.first, shot.stop - 1, key=lambda frame: frame.seconds))
    return list(pairwise(sorted(boundaries)))


def _duration(frames: ScoredFrames, first: int, stop: int) -> Fraction:
    return frames[stop - 1].end_seconds - frames[first].seconds if stop > first else Fraction(0)
