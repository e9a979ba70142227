"""Decides, for all lanes and plots, which time steps cover which time.

The starts and ends of the steps divide the time into pieces. Each piece is covered by the same steps throughout:

    steps     |---------- 0 ----------|       |- 2 -|
                      |- 1 -|
    pieces    |   0   | 0,1 |    0    | none  |  2  |

A lane has a bin for each piece. If there are too many pieces, neighboring short ones share a bin.
"""

from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from .time_ranges import ROUNDING_TOLERANCE_SECONDS
from .vectors import Floats

Seconds = npt.NDArray[np.float64]
Indices = npt.NDArray[np.intp]

INSTANT_FPS = 25  # for steps without a duration, if the source has no frame rate
GRID_TOLERANCE_SECONDS = 1e-9


@dataclass(frozen=True)
class BinSteps:
    """Pairs of a bin and a time step, sorted by bin. A bin without any pair is a gap."""

    num_bins: int
    bins: Indices
    steps: Indices

    def highest(self, values: Floats) -> Floats:
        """Return the maximum in each bin, or NaN without any number. `values` has one number per pair."""
        highest = np.full(self.num_bins, np.nan, np.result_type(values, np.float32))
        np.fmax.at(highest, self.bins, values)
        return highest

    def mean(self, values: Floats) -> Floats:
        """Like `highest`, but the mean."""
        is_number = ~np.isnan(values)
        sums = np.bincount(self.bins[is_number], values[is_number], self.num_bins)
        counts = np.bincount(self.bins[is_number], minlength=self.num_bins)
        return np.divide(sums, counts, out=np.full(self.num_bins, np.nan), where=counts > 0)

    def count(self) -> Indices:
        return np.bincount(self.bins, minlength=self.num_bins)

    def thin(self, max_per_bin: int) -> BinSteps:
        """Keep at most `max_per_bin` evenly spaced steps in each bin."""
        counts = self.count()
        kept_counts = counts.clip(max=max_per_bin)
        bins, ranks = _expand_ranges(np.zeros_like(counts), kept_counts)
        first_pairs = np.cumsum(counts) - counts
        pairs = first_pairs[bins] + ranks * counts[bins] // kept_counts[bins]
        return BinSteps(self.num_bins, bins, self.steps[pairs])


@dataclass(frozen=True)
class Bins:
    """M adjacent time ranges, and their time steps.

    Attributes:
        edges: (M + 1,) seconds.
        overlapping: All steps that overlap each bin.
        at_middle: The steps that cover one time near the middle of each bin, for values that are costly to read.
        is_exact: Whether each bin is one piece, so that its steps cover all of it.
    """

    edges: Seconds
    overlapping: BinSteps
    at_middle: BinSteps
    is_exact: bool

    @property
    def is_gap(self) -> npt.NDArray[np.bool_]:
        return self.overlapping.count() == 0

    def list_covered_ranges(self) -> Seconds:
        """Return the (n, 2) starts and ends of the runs of bins that have steps."""
        changes = np.flatnonzero(np.diff(self.is_gap, prepend=True, append=True))
        return self.edges[changes].reshape(-1, 2)


class StepCoverage:
    """Time steps in any order, which may overlap, leave gaps or have no duration. `fps` is that of their source.

    Attributes:
        starts, ends: (N,), the time that each step covers.
        edges: (P + 1,), the edges of the pieces.
    """

    def __init__(self, starts: Seconds, ends: Seconds, fps: float | None) -> None:
        self.starts = starts
        self.ends = _close_rounding_gaps(starts, extend_instants(starts, ends, fps))
        self.edges = np.union1d(self.starts, self.ends)
        # Step k covers the pieces from `_firsts[k]` up to `_stops[k]`.
        self._firsts = np.searchsorted(self.edges, self.starts)
        self._stops = np.searchsorted(self.edges, self.ends)
        changes = np.bincount(self._firsts, minlength=len(self.edges)) - np.bincount(self._stops)
        steps_per_piece = np.cumsum(changes)[:-1]
        self._covered_pieces = np.flatnonzero(steps_per_piece)
        self.has_overlaps = bool(steps_per_piece.max() > 1)

    def divide(self, max_bins: int, start: float = 0, end: float = np.inf) -> Bins:
        """Return about `max_bins` bins or fewer, from `start` to `end` seconds. At least one has a step."""
        first = self._find_piece(start)
        stop = int(np.clip(np.searchsorted(self.edges, end), first + 1, len(self.edges) - 1))
        if stop == first + 1 and first not in self._covered_pieces:  # a gap gets its neighbors, so that lanes remain
            first, stop = first - 1, stop + 1
        if stop - first <= max_bins:
            return self._create_bins(np.arange(first, stop + 1))
        start, end = np.clip([start, end], self.edges[first], self.edges[stop])
        grid = np.linspace(start, end, max_bins + 1)
        on_grid = np.searchsorted(self.edges, grid - GRID_TOLERANCE_SECONDS)
        # A piece that is wide enough to be seen, such as a gap, must not get the values of its neighbors.
        wide = first + np.flatnonzero(np.diff(self.edges[first : stop + 1]) > grid[1] - grid[0])
        return self._create_bins(np.unique(np.concatenate([[first, stop], on_grid, wide, wide + 1])))

    def divide_around(self, seconds: float, radius: int) -> Bins:
        """Return exact bins: the piece at a time, and `radius` pieces before and after it."""
        piece = self._find_piece(seconds)
        return self._create_bins(np.arange(max(0, piece - radius), min(len(self.edges), piece + radius + 2)))

    def _find_piece(self, seconds: float) -> int:
        return int(np.searchsorted(self.edges[1:-1], seconds, "right"))

    def _create_bins(self, bounds: Indices) -> Bins:
        """Bin k has the pieces from `bounds[k]` up to `bounds[k + 1]`."""
        overlapping = self._pair(bounds[:-1], bounds[1:])
        if np.diff(bounds).max() == 1:
            return Bins(self.edges[bounds], overlapping, overlapping, is_exact=True)
        # Take the middle one of each bin's covered pieces. A gap has none, and keeps its only piece.
        ranks = np.searchsorted(self._covered_pieces, bounds)
        middles = self._covered_pieces[(ranks[:-1] + ranks[1:] - 1) // 2].clip(bounds[:-1], bounds[1:] - 1)
        return Bins(self.edges[bounds], overlapping, self._pair(middles, middles + 1), is_exact=False)

    def _pair(self, firsts: Indices, stops: Indices) -> BinSteps:
        """Pair sorted, disjoint ranges of pieces with the steps that overlap them."""
        first_bins = np.searchsorted(stops, self._firsts, "right")
        stop_bins = np.searchsorted(firsts, self._stops)
        steps, bins = _expand_ranges(first_bins, stop_bins)
        order = np.argsort(bins, kind="stable")
        return BinSteps(len(firsts), bins[order], steps[order])


def extend_instants(starts: Seconds, ends: Seconds, fps: float | None) -> Seconds:
    """Return the ends, such that a step without a duration lasts for one frame, but not beyond the next such step."""
    is_instant = ends <= starts
    instants = np.unique(starts[is_instant])
    next_instants = np.append(instants, np.inf)[np.searchsorted(instants, starts, "right")]
    return np.where(is_instant, np.minimum(starts + 1 / (fps or INSTANT_FPS), next_instants), ends)


def find_gaps(starts: Seconds, ends: Seconds) -> npt.NDArray[np.bool_]:
    """Return whether each time step but the last neither touches nor overlaps the next one, (N - 1,)."""
    pauses = np.maximum(starts[1:] - ends[:-1], starts[:-1] - ends[1:])
    return pauses > ROUNDING_TOLERANCE_SECONDS


def _close_rounding_gaps(starts: Seconds, ends: Seconds) -> Seconds:
    """Move each end to the nearest start, if only rounding separates the two."""
    candidates = np.unique(starts)
    nearest = candidates[np.searchsorted((candidates[:-1] + candidates[1:]) / 2, ends)]
    is_rounded = (np.abs(nearest - ends) <= ROUNDING_TOLERANCE_SECONDS) & (nearest > starts)
    return np.where(is_rounded, nearest, ends)


def _expand_ranges(firsts: Indices, stops: Indices) -> tuple[Indices, Indices]:
    """List all members of ranges, with the index of their range: 5:7 and 2:3 give [0, 0, 1] and [5, 6, 2]."""
    counts = stops - firsts
    owners = np.repeat(np.arange(len(counts)), counts)
    offsets = np.cumsum(counts) - counts
    return owners, firsts[owners] + np.arange(len(owners)) - offsets[owners]
