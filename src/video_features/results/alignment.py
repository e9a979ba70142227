"""`align`: resamples several features of one video onto one time grid.

Each cell of the grid takes the time steps that overlap it. With `method="mean"`, their weight is the overlap:

    seconds   0           1           2           3
    steps     |---a---|---b---|---c---|
    grid      |-----------|-----------|-----------|
    result     (2a + b)/3  (b + 2c)/3   uncovered
"""

import math
from collections.abc import Iterable, Mapping
from numbers import Integral, Real
from typing import Any, Literal, cast, get_args

import numpy as np
import numpy.typing as npt

from ..errors import SettingsError, short_repr
from ..messages import Message
from .features import Features, Outcome
from .lazy_arrays import LazyArrays
from .selectors import matches_selector
from .time_ranges import NANOSECONDS, Times, check_timestamps, has_uneven_steps, to_nanosecond_ranges

Method = Literal["mean", "nearest"]
Missing = Literal["error", "drop", "nan", "nearest"]
MIN_STEP_SECONDS = 0.001
MAX_STEPS = 1_000_000
MILLISECOND = NANOSECONDS // 1000
EDGE_TOLERANCE = 2  # nanoseconds; the edges of equal cells are rounded


def align[Array](
    features: Iterable[Features[Array] | Outcome] | Mapping[str, Features[Array] | Outcome],
    *,
    step_seconds: float | None = None,
    steps: int | None = None,
    like: str | None = None,
    method: Method = "mean",
    missing: Missing = "error",
) -> Features[Array]:
    """Put several features of one video on one time grid, such as its frame and audio embeddings.

    A feature covers a cell of the grid if one of its time steps overlaps the cell, however briefly. Features that
    already have the same time steps need no `step_seconds`, `steps` or `like`, and keep their values. Time steps
    with the same start and end, such as the objects of a frame, are averaged wherever a single step would be taken.

    Args:
        features: The features, or the outcomes of `extract` for one video. All items must have the same `source` or the
            same `name`. An item's key in the result is the name that was given to `extract`, `load` or `load_features`,
            or else its feature or model name. Pass `{key: features}` to choose the keys.
        step_seconds: Use a regular grid with cells of this length. Cells start at multiples of the length, and reach
            from the earliest to the latest time step of any feature.
        steps: Divide the time that the features cover into this many equal cells. Each cell gets the unweighted mean of
            the time steps that start in it. A cell in which no step starts gets the latest overlapping step. Unlike in
            `extract`, the mean is never normalized again.
        like: The name of one of `features`, such as "clip", whose time steps become the grid. The name that was given
            to `extract` works too. That feature's embeddings and texts are unchanged.
        method: How to combine the time steps that overlap a cell. "mean" weights each by the duration of its overlap,
            and does not normalize the result. "nearest" takes the step whose center is closest to the cell's, and the
            earlier step in a tie. For features extracted with `keyframes` or `min_change`, "nearest" takes the step
            that covers the cell's center.
        missing: What to do with a cell that a feature does not cover, because it ends earlier or has a gap: raise an
            "error", "drop" the cell from all features, fill it with "nan", or repeat the "nearest" time step.

    Returns:
        Features with one time step per cell, and float32 `values` by name. A feature with several arrays has several
        keys, such as `i3d_rgb` and `i3d_flow`. The values are tensors if the first feature has tensors.

    Raises:
        SettingsError: An argument is invalid, the features are of different videos or lack timestamps, an outcome has
            failed, or a cell is not covered.

    Examples:
        ```python
        both = align(extract("a.mp4", ["clip", "vggish"]), step_seconds=1, missing="drop")
        both.values["clip"], both.values["vggish"]  # (N, 512) and (N, 128)
        ```
    """
    _check_choice("method", method, get_args(Method))
    _check_choice("missing", missing, get_args(Missing))
    named = _name_features(features)
    like = None if like is None else _resolve_like(named, like)
    # The names of the features that are already on the grid. Resampling would blur their overlapping time steps.
    on_grid = {like}
    if (step_seconds, steps, like) == (None, None, None):
        _check_same_steps(named)
        like = next(iter(named))
        on_grid = set(named)
    start_seconds, end_seconds, fps = _make_grid(named, step_seconds, steps, like)
    cells = to_nanosecond_ranges(start_seconds, end_seconds)
    resamplers = {
        name: _Resampler(item, *cells, by_start=steps is not None)
        for name, item in named.items()
        if name not in on_grid
    }
    kept_cells = _select_cells(named, resamplers, missing, start_seconds, end_seconds)
    values = _resample_arrays(named, resamplers, kept_cells, method, missing)

    first = next(iter(named.values()))
    arrays = LazyArrays.wrap(first.values).with_arrays(values)  # tensors if `first` has tensors
    grid_texts = None if like is None else named[like].texts
    return Features(
        values=cast("Mapping[str, Array]", arrays),
        start_seconds=start_seconds[kept_cells],
        end_seconds=end_seconds[kept_cells],
        fps=fps,
        record=_merge_metadata(named, values),
        texts=None if grid_texts is None else [grid_texts[cell] for cell in kept_cells],
        output_name=first.name,
        warnings=tuple(dict.fromkeys(warning for item in named.values() for warning in item.warnings)),
    )


def _select_cells(
    named: dict[str, Features],
    resamplers: dict[str, _Resampler],
    missing: Missing,
    start_seconds: Times,
    end_seconds: Times,
) -> npt.NDArray[np.intp]:
    """Return the indices of the cells (intervals of the common time grid) to keep.

    A feature covers a cell if one of its time steps overlaps the cell. With `missing="drop"`, only the cells that all
    features cover are kept. Otherwise all cells are kept, and SettingsError is raised if a gap cannot be filled.
    """
    keep = np.ones(len(start_seconds), bool)
    for name, resampler in resamplers.items():
        if missing == "drop":
            keep &= resampler.is_covered
        elif not resampler.is_covered.all():
            can_fill = missing == "nan" or (missing == "nearest" and len(named[name]) > 0)
            if not can_fill:
                raise _make_uncovered_error(name, named[name], ~resampler.is_covered, start_seconds, end_seconds)
    return np.flatnonzero(keep)


def _resample_arrays(
    named: dict[str, Features],
    resamplers: dict[str, _Resampler],
    cells: npt.NDArray[np.intp],
    method: Method,
    missing: Missing,
) -> dict[str, npt.NDArray[np.float32]]:
    """Return all arrays with one row per grid cell. A feature without a resampler is already on the grid."""
    values = {}
    for name, features in named.items():
        resampler = resamplers.get(name)
        for key in features.values:
            array = features.read_float32(key)
            aligned_key = _get_aligned_key(name, features, key)
            if aligned_key in values:
                raise SettingsError(f"two arrays would have the key {aligned_key!r}; choose other names in the dict")
            if resampler is None:
                values[aligned_key] = array[cells]
            else:
                values[aligned_key] = resampler.resample(array, cells, method, missing)
    return values


def _get_aligned_key(name: str, features: Features, key: str) -> str:
    """Return an array's key in the result: `clip`, or `i3d_rgb` if the feature has several arrays."""
    return name if len(features.values) == 1 else f"{name}_{key}"


def _merge_metadata(named: dict[str, Features], values: Mapping[str, npt.NDArray[np.float32]]) -> dict[str, Any]:
    return {
        "feature": ",".join(features.feature for features in named.values()),
        "source": next((features.record["source"] for features in named.values() if features.source), {}),
        "shapes": {key: list(array.shape) for key, array in values.items()},
    }


class _Resampler:
    """Computes a feature's embedding for each cell of a grid. Steps may overlap, leave gaps, and come in any order.

    Times are in nanoseconds, and steps are sorted by their start. With `by_start`, a cell gets the unweighted mean of
    the steps that start in it. Otherwise, the steps are weighted by their overlap with the cell.
    """

    def __init__(self, features: Features, cell_starts: Times, cell_ends: Times, *, by_start: bool) -> None:
        """Find the time steps of `features` that overlap each cell of the target grid. Times are in nanoseconds."""
        self._by_start = by_start
        starts, ends = to_nanosecond_ranges(features.start_seconds, features.end_seconds)
        self._order = np.argsort(starts, kind="stable")
        self._starts, self._ends = starts[self._order], ends[self._order]
        self._tolerance = MILLISECOND if _are_rounded(self._starts) else EDGE_TOLERANCE
        self._cell_starts, self._cell_ends = cell_starts, cell_ends
        self._has_uneven_steps = has_uneven_steps(features.record.get("settings", {}))
        # Steps may overlap, so their ends need not be sorted. Binary search uses their running maximum instead.
        self._latest_ends = np.maximum.accumulate(self._ends)
        # The steps before `first` end before the cell, and the steps from `stop` on start after it.
        self._first = np.searchsorted(self._latest_ends, cell_starts, "right")
        self._stop = np.searchsorted(self._starts, cell_ends, "left")
        self.is_covered = self._first < self._stop

    def resample(
        self, array: npt.NDArray[np.float32], cells: npt.NDArray[np.intp], method: Method, missing: Missing
    ) -> npt.NDArray[np.float32]:
        """Reduce (N, …) embeddings to one embedding for each of the `cells`.

        `cells` are indices of intervals in the target time grid. A cell that no time step overlaps stays NaN, unless
        `missing` is "nearest".
        """
        result = np.full((len(cells), *array.shape[1:]), np.nan, np.float32)
        for row, cell in enumerate(cells):
            start, end = self._cell_starts[cell], self._cell_ends[cell]
            # The steps that overlap the cell, numbered by start time. `_order` maps these numbers to rows of `array`.
            steps = np.arange(self._first[cell], self._stop[cell])
            steps = steps[self._ends[steps] > start]
            if not len(steps):
                if missing == "nearest":
                    result[row] = self._read_step(array, self._find_neighbor(cell))
            elif method == "nearest":
                result[row] = self._read_step(array, self._find_nearest(steps, start, end))
            elif self._by_start:  # the plain mean of the steps that start in the cell
                result[row] = array[self._order[self._find_starting(steps, start, end)]].mean(axis=0, dtype=np.float64)
            else:  # the mean, weighted by overlap
                overlaps = np.minimum(self._ends[steps], end) - np.maximum(self._starts[steps], start)
                result[row] = np.einsum("n,n...->...", overlaps / overlaps.sum(), array[self._order[steps]])
        return result

    def _read_step(self, array: npt.NDArray[np.float32], step: int) -> npt.NDArray[np.float64]:
        """Return a step's embedding, or the mean of all steps that have its times."""
        return array[self._order[self._find_simultaneous(step)]].mean(axis=0, dtype=np.float64)

    def _find_simultaneous(self, step: int) -> npt.NDArray[np.intp]:
        """Return the steps with this step's start and end. Steps with the same start are not sorted by their ends."""
        first = self._starts.searchsorted(self._starts[step])
        stop = self._starts.searchsorted(self._starts[step], side="right")
        return first + np.flatnonzero(self._ends[first:stop] == self._ends[step])

    def _find_nearest(self, steps: npt.NDArray[np.intp], start: float, end: float) -> int:
        """Among the steps that overlap a cell, return the step that is closest to the cell's center."""
        distances = np.abs(self._starts[steps] + self._ends[steps] - start - end)  # twice the distance of the centers
        if self._has_uneven_steps:  # measure from the edges, as the center of a long step may be far away
            distances -= self._ends[steps] - self._starts[steps]
        return int(steps[distances.argmin()])

    def _find_starting(self, steps: npt.NDArray[np.intp], start: float, end: float) -> npt.NDArray[np.intp]:
        """Return the overlapping steps that start inside a cell, or else the latest step that started before it."""
        starts = self._starts[steps].clip(0) + self._tolerance
        inside = steps[(start <= starts) & (starts < end)]
        if len(inside):
            return inside
        latest = max(0, int(starts.searchsorted(start)) - 1)
        return self._find_simultaneous(steps[latest])

    def _find_neighbor(self, cell: int) -> int:
        """Return the step with the shortest gap to a cell that no step overlaps."""
        after = int(self._stop[cell])
        if after == 0:
            return after
        # Among the steps before the cell, find the step that ends last.
        before = int(np.searchsorted(self._latest_ends, self._latest_ends[after - 1]))
        gap_after = self._starts[after] - self._cell_ends[cell] if after < len(self._starts) else math.inf
        return before if self._cell_starts[cell] - self._ends[before] <= gap_after else after


def _check_choice(name: str, value: object, choices: tuple[str, ...]) -> None:
    if value not in choices:
        raise SettingsError(f"{name} must be one of {', '.join(choices)}, got {short_repr(value)}")


def _name_features(inputs: Iterable[object] | Mapping[str, object]) -> dict[str, Features]:
    """Return the features by name, after checking that they have timestamps and are of one video."""
    if not isinstance(inputs, Iterable) or isinstance(inputs, str):
        raise SettingsError(f"align takes a list of features, as in align([frames, audio]), got {short_repr(inputs)}")
    named: dict[str, Features] = {}
    pairs = inputs.items() if isinstance(inputs, Mapping) else (("", item) for item in inputs)
    items: list[tuple[str, Features]] = []
    # `inputs` may be a lazy extraction, so check each item at once, and fail before further videos are extracted.
    for chosen_name, item in pairs:
        items.append((chosen_name, _get_features(item)))
        _check_same_video(items[0][1], items[-1][1])
    for chosen_name, features in items:
        name = chosen_name or features.extractor_name or _get_default_name(features, [other for _, other in items])
        if name in named:
            raise SettingsError(f'two features are named {name!r}; name them in a dict: align({{"a": …, "b": …}})')
        check_timestamps(features.start_seconds, features.end_seconds, f"{name} of {features.name!r}")
        named[name] = features
    if not named:
        raise SettingsError("align got no features; an iterator such as the result of extract can be used only once")
    return named


def _get_default_name(features: Features, others: Iterable[Features]) -> str:
    """Return the feature's name, or its model name if `others` has the same feature from another model."""
    if any(other.feature == features.feature and other.model_name != features.model_name for other in others):
        return features.model_name
    return features.feature or next(iter(features.values))


def _get_features(item: Any) -> Features:
    if isinstance(item, Features):
        return item
    if not isinstance(item, Outcome):
        raise SettingsError(f"align takes Features or outcomes, which have timestamps, got {type(item).__name__}")
    if item.features is None:
        raise SettingsError(Message("{} cannot be aligned, because it failed: {}", item.extractor_name, item.reason))
    return item.features


def _check_same_video(first: Features, other: Features) -> None:
    if first.name != other.name and not (first.source and first.source == other.source):
        raise SettingsError(
            f"the features are of different videos, {first.name!r} and {other.name!r}; align one video at a time: "
            "`for video in videos: align(extract(video, names), …)`, or for saved features, "
            "`align([load_features(folder, video=video, feature=name) for name in names], …)`"
        )


def _check_same_steps(named: dict[str, Features]) -> None:
    ranges = {name: to_nanosecond_ranges(item.start_seconds, item.end_seconds) for name, item in named.items()}
    first, *others = ranges
    for other in others:
        if not np.array_equal(ranges[first], ranges[other]):
            raise SettingsError(
                f"{first} and {other} have different time steps, so align needs exactly one grid: "
                f"steps=32, step_seconds=1 or like={other!r}"
            )


def _are_rounded(starts: Times) -> bool:
    """Return whether evenly spaced times were rounded to milliseconds, as by Matroska: 0, 33, 67, 100."""
    intervals = np.diff(np.unique(starts))
    return len(intervals) > 1 and bool(np.ptp(intervals) == MILLISECOND)


def _resolve_like(named: dict[str, Features], like: str) -> str:
    """Return the key in `named` that `like` selects."""
    if isinstance(like, str) and like in named:
        return like
    names = [name for name, item in named.items() if matches_selector(like, item.feature, item.model_name)]
    if len(names) != 1:
        raise SettingsError(f"like must be one of {', '.join(names or named)}, got {short_repr(like)}")
    return names[0]


def _make_grid(
    named: dict[str, Features], step_seconds: float | None, steps: int | None, like: str | None
) -> tuple[Times, Times, float]:
    """Return the starts and ends of the cells in seconds, and the `fps` of the result."""
    if sum(grid is not None for grid in (step_seconds, steps, like)) != 1:
        raise SettingsError(f"align needs exactly one grid: steps=32, step_seconds=1 or like={list(named)[-1]!r}")
    if like is not None:
        return named[like].start_seconds, named[like].end_seconds, named[like].fps
    if steps is not None:
        return _divide_equally(named, steps)
    return _make_regular_grid(named, step_seconds)


def _make_regular_grid(named: dict[str, Features], step_seconds: float | None) -> tuple[Times, Times, float]:
    """Return the starts, the ends and the rate of cells at multiples of `step_seconds` that cover all time steps."""
    if not isinstance(step_seconds, Real) or not MIN_STEP_SECONDS <= float(step_seconds) < math.inf:
        raise SettingsError(f"step_seconds must be a number from {MIN_STEP_SECONDS} up, got {short_repr(step_seconds)}")
    step = float(step_seconds)
    starts, ends = to_nanosecond_ranges(
        np.concatenate([item.start_seconds for item in named.values()]),
        np.concatenate([item.end_seconds for item in named.values()]),
    )
    if not len(starts):
        return np.zeros(0), np.zeros(0), 1 / step
    start_ns = max(0, starts.min())  # audio may begin a few milliseconds before 0 s, which gets no cell of its own
    end_ns = ends.max()
    first_cell = start_ns / NANOSECONDS // step - 1  # one spare cell at each end guards against rounding errors
    last_cell = end_ns / NANOSECONDS // step + 1
    indices = np.arange(first_cell, last_cell + 2)  # n cells have n + 1 edges
    edges = np.rint(indices * step * NANOSECONDS)
    is_used = (edges[1:] > start_ns) & (edges[:-1] < end_ns)
    return edges[:-1][is_used] / NANOSECONDS, edges[1:][is_used] / NANOSECONDS, 1 / step


def _divide_equally(named: dict[str, Features], steps: int) -> tuple[Times, Times, float]:
    """Return the starts, the ends and the rate of `steps` equal cells, from the earliest to the latest time step."""
    if isinstance(steps, bool) or not isinstance(steps, Integral) or not 1 <= steps <= MAX_STEPS:
        raise SettingsError(f"steps must be a whole number from 1 to {MAX_STEPS}, got {short_repr(steps)}")
    start = min(item.start_seconds.min(initial=math.inf) for item in named.values())
    end = max(item.end_seconds.max(initial=0) for item in named.values())
    start = max(0, start)
    if start >= end:
        raise SettingsError(f"the features cover no time that could be divided into {steps} steps")
    edges = np.linspace(start, end, steps + 1)
    return edges[:-1], edges[1:], float(steps / (end - start))


def _make_uncovered_error(
    name: str, features: Features, is_uncovered: npt.NDArray[np.bool_], start_seconds: Times, end_seconds: Times
) -> SettingsError:
    label = f"{name} of {features.name!r}"
    if not features:
        return SettingsError(f'{label} has no time steps; pass missing="nan" to fill it with NaN, or leave it out')
    first = is_uncovered.argmax()
    return SettingsError(
        f"{label} does not cover {is_uncovered.sum()} of the grid's {len(is_uncovered)} cells, first at "
        f'{start_seconds[first]:g}–{end_seconds[first]:g} s; pass missing="drop" to leave them out, or missing="nan" '
        'or missing="nearest" to fill them'
    )
