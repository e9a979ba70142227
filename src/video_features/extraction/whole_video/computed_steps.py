"""Checks what `VideoModel.compute` returns, and converts it to the arrays that are stored."""

import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from ...errors import MediaError, pluralize, short_repr
from ...media.timeline.frame_ranges import ROUNDING_SECONDS
from ...media.timeline.segments import Segment
from ...messages import Hint, Message, to_message
from ...results import SCALE_SUFFIX, TEXTS_KEY, quantize_int8
from ...runtimes.base import Array
from ..layers.selection import RESERVED_KEYS

TIME_KEYS = ("start_seconds", "end_seconds")
TEXT_LENGTH_KEY = "text_length"  # every output needs an array, so a result with only texts gets their lengths
ROUNDING_SAMPLE_SIZE = 1 << 14  # about this many values of an array are checked for destructive rounding
# Rounding causes a warning if its error exceeds this fraction of the range of an array's values.
MAX_ROUNDING_SHARE = 0.1
# Values that differ by less than this many float epsilons, relative to their size, count as constant.
NOISE_ULPS = 100


@dataclass(frozen=True)
class ComputedSteps:
    """N time steps: arrays (N, …) by key, and their times (N,)."""

    values: dict[str, Array]
    start_seconds: Array
    end_seconds: Array
    texts: list[str] | None = None

    @classmethod
    def from_result(cls, result: object, name: str, start_seconds: float, end_seconds: float) -> ComputedSteps:
        """Validate and convert the result of `compute`. Raises MediaError if the result cannot be stored.

        A bare array gets the key `name`. A result without its own times becomes a single time step from `start_seconds`
        to `end_seconds`.
        """
        if isinstance(result, tuple) and any(getattr(item, "ndim", 0) for item in result):
            # `return features, logits` means several outputs, which must not be stacked.
            hint = "return several outputs as a dictionary, or stack the arrays of one output"
            raise MediaError(f"compute returns tuple for {name}", hints=[hint])
        named = dict(result) if isinstance(result, Mapping) else {name: result}
        texts = _to_texts(named.pop(TEXTS_KEY)) if TEXTS_KEY in named else None
        values = {key: _to_array(key, value) for key, value in named.items()}
        times = [values.pop(key).astype(np.float64) for key in TIME_KEYS if key in values]  # [starts, ends]
        if texts is not None and not values:  # an output needs at least one array, so save the texts' lengths
            lengths = np.array([len(text) for text in texts], np.int64)
            # Without times, the time axis is added below.
            values[TEXT_LENGTH_KEY] = lengths if times else lengths.squeeze()
        _check_keys(list(values), has_texts=texts is not None)
        if len(times) == 1:
            raise MediaError("compute returns only one of start_seconds and end_seconds", hints=["add the other"])
        if times:
            steps = cls(values, times[0], times[1], texts)
            steps._check_times()
        else:
            one_step = {key: array[None] for key, array in values.items()}
            steps = cls(one_step, np.array([start_seconds]), np.array([end_seconds]), texts)
        steps._check_texts()
        return steps

    def _check_times(self) -> None:
        starts, ends = self.start_seconds, self.end_seconds
        has_one_row_each = all(array.shape[:1] == starts.shape for array in self.values.values())
        if starts.ndim != 1 or ends.shape != starts.shape or not has_one_row_each:
            shapes = ", ".join(f"{key} {array.shape}" for key, array in self.values.items())
            raise MediaError(
                f"compute returns start_seconds {starts.shape}, end_seconds {ends.shape} and {shapes}",
                hints=["for N time steps, return times of shape (N,), and arrays of shape (N, …)"],
            )
        if np.isnan(starts + ends).any():
            raise MediaError("compute returns NaN in start_seconds or end_seconds", hints=["omit those time steps"])
        if (ends < starts).any():
            raise MediaError(f"compute returns a time step that ends before its start, {starts[ends < starts][0]:g} s")

    def _check_texts(self) -> None:
        num_steps = len(self.start_seconds)
        if self.texts is not None and len(self.texts) != num_steps:
            raise MediaError(
                f"compute returns {pluralize(len(self.texts), 'text')} for {pluralize(num_steps, 'time step')}",
                hints=["return start_seconds and end_seconds for each text, or join the texts"],
            )

    @classmethod
    def concatenate(cls, parts: Sequence[ComputedSteps], name: str) -> ComputedSteps:
        """Join the steps of a video's segments. Raises MediaError if their shapes differ. Types are promoted."""
        # Ignore segments without time steps. If all are empty, keep one for its keys and shapes.
        parts = [part for part in parts if len(part.start_seconds)] or parts[:1]
        if not parts:
            return cls({name: np.zeros(0, np.float32)}, np.zeros(0), np.zeros(0))
        first, *others = parts
        if not others:
            return first
        for part in others:
            if part._describe_step() != first._describe_step():
                raise MediaError(
                    f"compute returns {first._describe_step()} for one segment and {part._describe_step()} for another",
                    hints=["pass the segments as a list of time ranges, so that each gets its own output"],
                )
        texts = [text for part in parts for text in part.texts or ()]
        return cls(
            {key: np.concatenate([part.values[key] for part in parts]) for key in first.values},
            np.concatenate([part.start_seconds for part in parts]),
            np.concatenate([part.end_seconds for part in parts]),
            texts=None if first.texts is None else texts,
        )

    def check_not_all_nan(self) -> None:
        """Raise MediaError if every value is NaN, which suggests that the model is broken."""
        arrays = [array for array in self.values.values() if array.size]
        if arrays and all(np.isnan(array).all() for array in arrays):
            hints = ["if there is nothing to measure, also return a count, or empty start_seconds and end_seconds"]
            raise MediaError("compute returns only NaN", hints=hints) from FloatingPointError()

    def check_not_before(self, segment: Segment) -> None:
        """Raise MediaError if a time step ends before the segment, as when times count from the segment's start."""
        earliest = float(segment.start - ROUNDING_SECONDS)
        if segment.start and (self.end_seconds < earliest).any():
            raise MediaError(
                f"compute returns a time step that ends at {self.end_seconds.min():g} s, "
                f"before the range {segment.describe()}",
                hints=["times count from the start of the file, so add video.start_seconds"],
            )

    def convert(self, dtype: str) -> tuple[dict[str, Array], dict[str, Array]]:
        """Convert the float arrays to `dtype`. Return all arrays, and the scales of the arrays quantized to int8."""
        values = dict(self.values)
        scales = {}
        for key, array in self.values.items():
            if array.dtype.kind != "f":
                continue
            with np.errstate(over="ignore"):
                floats = array.astype(np.float16 if dtype == "float16" else np.float32, copy=False)
            if floats is not array and np.isinf(floats).any():
                hints = [Hint("use {dtype}", dtype="float32")] if dtype == "float16" else []
                raise MediaError(f"the values of {key} are too large for {floats.dtype}", hints=hints)
            values[key] = floats
            if dtype == "int8":
                values[key], scales[key] = _quantize_steps(key, floats)
        return values, scales

    def iter_warnings(self, stored: Mapping[str, Array], scales: Mapping[str, Array]) -> Iterator[tuple[str, Message]]:
        """Yield (topic, warning) if the values contain NaN, and for each array that rounding makes useless.

        `stored` and `scales` are the results of `convert`.
        """
        floats = {key: array for key, array in self.values.items() if array.dtype.kind == "f" and array.size}
        with_nan = [key for key, array in floats.items() if np.isnan(array).any()]
        if with_nan:
            cause = f"compute returns NaN in {', '.join(with_nan)}, which is saved as not measured"
            yield "NaN", to_message(cause, hints=["analysis skips those time steps, in other videos too"])
        for key, array in floats.items():
            if stored[key].dtype.itemsize < array.dtype.itemsize and _is_destroyed(array, stored[key], scales.get(key)):
                cause = f"rounding to {stored[key].dtype} loses the differences between the values of {key}"
                advice = "subtract an offset, rescale the values, or return integers, which are saved exactly"
                yield f"rounding of {key}", to_message(cause, hints=[advice])

    def _describe_step(self) -> str:
        arrays = ", ".join(f"{key} {array.shape[1:]}" for key, array in sorted(self.values.items()))
        return arrays if self.texts is None else f"{arrays} with texts"


def _quantize_steps(key: str, floats: Array) -> tuple[Array, Array]:
    """Return the int8 levels, and the scale of each time step. A step that is all NaN gets NaN as its scale."""
    levels = np.zeros(floats.shape, np.int8)
    scales = np.full(len(floats), np.nan, np.float32)
    for index, step in enumerate(floats):
        is_nan = np.isnan(step)
        if not is_nan.any():
            levels[index], scales[index] = quantize_int8(step)
        elif not is_nan.all():
            raise MediaError(
                f"a time step of {key} has both numbers and NaN, which int8 cannot hold",
                hints=[Hint("use {dtype}", dtype="float16")],
            )
    return levels, scales


def _is_destroyed(array: Array, stored: Array, scales: Array | None) -> bool:
    """Return whether rounding `array` to `stored` has lost the differences between its values.

    If `stored` is quantized to int8, `scales` has the scale of each time step.
    """
    # Check a sample of rows, with the array viewed as a matrix with `width` columns.
    shape = array.squeeze().shape
    width = shape[-1] if len(shape) > 1 else 1
    rows = array.reshape(-1, width)
    sampled = _sample_measured_rows(rows)
    exact = rows[sampled].astype(np.float64)
    rounded = stored.reshape(-1, width)[sampled].astype(np.float64)
    if scales is not None:
        rows_per_step = len(rows) // len(scales)
        rounded *= scales[sampled // rows_per_step, None]
    non_nan = exact[~np.isnan(exact)]
    if not non_nan.size:
        return False
    errors = np.nan_to_num(np.abs(rounded - exact))
    float_noise = NOISE_ULPS * np.finfo(array.dtype).eps * np.abs(non_nan).max()
    # Compare the error with the range of the values, unless they are constant up to floating-point noise.
    if np.ptp(non_nan) > float_noise and errors.max() > MAX_ROUNDING_SHARE * np.ptp(non_nan):
        return True
    if scales is not None:  # int8 is expected to round the small columns of an embedding coarsely
        return False
    # Also check each column, to catch large counters or timestamps: their rounding error may be small relative to the
    # range, yet exceed both 1 and the average step between rows.
    column_errors = errors.max(axis=0)
    next_rows = rows[np.minimum(sampled + 1, len(rows) - 1)]
    increments = np.nan_to_num(np.abs(next_rows - exact))
    mean_increments = increments.sum(axis=0) / max(1, len(sampled) - 1)  # the last row has no increment
    return bool(((column_errors > 1) & (column_errors > mean_increments)).any())


def _sample_measured_rows(rows: Array) -> Array:
    """Return the indices of evenly spaced rows, from the start to the end of the array. Rows of NaN are left out."""
    measured = np.flatnonzero(~np.isnan(rows).all(axis=1))
    max_rows = max(2, ROUNDING_SAMPLE_SIZE // rows.shape[1])
    return measured[np.linspace(0, len(measured) - 1, min(len(measured), max_rows), dtype=int)]


def _to_texts(value: object) -> list[str]:
    """Convert a string, or a list of strings, to a list that can be saved as UTF-8."""
    texts = value.tolist() if isinstance(value, np.ndarray) else value
    if isinstance(texts, str):
        texts = [texts]
    if not isinstance(texts, list | tuple) or not all(isinstance(text, str) for text in texts):
        raise MediaError(f"compute returns {short_repr(value)} for texts", hints=["return one string per time step"])
    for text in texts:
        if re.search(r"[\0\ud800-\udfff]", text):
            cause = f"compute returns the text {short_repr(text)}, which has a null character or a surrogate"
            raise MediaError(cause, hints=["remove that character"])
    return [str(text) for text in texts]


def tensors_to_numpy(value: object) -> object:
    """Convert a tensor, or the tensors in nested lists, to NumPy arrays."""
    torch = sys.modules.get("torch")
    if torch is None:
        return value
    if isinstance(value, list | tuple):
        return [tensors_to_numpy(item) for item in value]
    if not isinstance(value, torch.Tensor):
        return value
    is_narrow_float = value.is_floating_point() and value.dtype != torch.float64  # NumPy has no bfloat16
    return (value.float() if is_narrow_float else value).numpy(force=True)


def _to_array(key: object, value: object) -> Array:
    """Convert one output of `compute` to an array of floats, uint8 or int64, which all formats can store.

    The array is a copy, because the model may reuse its buffer.
    """
    cause = f"compute returns {type(value).__name__} for {key}"
    hints = ["return an array or tensor of real numbers, or a dictionary of them"]
    try:
        array = np.asarray(tensors_to_numpy(value))
    except (ValueError, TypeError, RuntimeError) as error:
        if isinstance(value, list | tuple) and isinstance(error, ValueError):
            cause += ", and its items differ in shape"
            hints = ["concatenate the items and repeat their start_seconds and end_seconds, or pad them to one shape"]
        raise MediaError(cause, hints=hints) from error
    is_copied = isinstance(value, list | tuple) or not getattr(value, "is_cpu", True)  # stacked, or from a GPU
    if array.dtype.kind == "f":
        if np.isinf(array).any():
            hints = ["return NaN for what was not measured"]
            # The FloatingPointError marks this as a failure that the device, and not the video, may have caused.
            raise MediaError(f"compute returns infinity in {key}", hints=hints) from FloatingPointError()
        return array.astype(array.dtype, order="C", copy=not is_copied)
    for dtype in (np.uint8, np.int64):
        if np.can_cast(array.dtype, dtype):
            return array.astype(dtype, order="C", copy=not is_copied)
    if array.dtype.kind == "u":  # uint64, the only unsigned type that does not fit into int64
        hints = ["convert it to int64"]
    elif array.dtype.kind == "U":  # strings
        hints = [f"return strings in a dictionary, under the key {TEXTS_KEY}"]
    raise MediaError(f"{cause}, with the dtype {array.dtype}", hints=hints)


def _check_keys(keys: Sequence[object], *, has_texts: bool) -> None:
    """Raise MediaError unless every key can be used as the name of a file and of a column."""
    if not keys:
        raise MediaError("compute returns no values", hints=["add an array to the dictionary that compute returns"])
    taken = {*RESERVED_KEYS, *(f"{key}{SCALE_SUFFIX}".casefold() for key in keys)}
    if has_texts:
        taken.add("text")  # the column of the texts in a table
    for key in keys:
        if not isinstance(key, str) or not re.fullmatch(r"\w[\w-]*", key):
            raise MediaError(f"compute returns the key {short_repr(key)}", hints=["use letters, digits, _ and -"])
        if key.casefold() in taken:
            raise MediaError(f"compute returns the key {key}, which is taken", hints=[f"rename it, as to my_{key}"])
        taken.add(key.casefold())
