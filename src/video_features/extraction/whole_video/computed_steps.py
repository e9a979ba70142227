"""Checks what `VideoModel.compute` returns, and converts it to the arrays that are stored."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from ...errors import MediaError, short_repr
from ...media.timeline.frame_ranges import ROUNDING_SECONDS
from ...media.timeline.segments import Segment
from ...messages import Hint
from ...results import SCALE_SUFFIX, quantize_int8
from ...runtimes.base import Array
from ..layers.selected_streams import RESERVED_KEYS

TIME_KEYS = ("start_seconds", "end_seconds")


@dataclass(frozen=True)
class ComputedSteps:
    """N time steps: arrays (N, …) by key, and their times (N,)."""

    values: dict[str, Array]
    start_seconds: Array
    end_seconds: Array

    @classmethod
    def from_result(cls, result: object, name: str, start_seconds: float, end_seconds: float) -> ComputedSteps:
        """Validate and convert the result of `compute`. Raises MediaError if the result cannot be stored.

        A bare array gets the key `name`. A result without its own times becomes a single time step from `start_seconds`
        to `end_seconds`.
        """
        named = result if isinstance(result, Mapping) else {name: result}
        values = {key: _to_array(key, value) for key, value in named.items()}
        times = [values.pop(key).astype(np.float64) for key in TIME_KEYS if key in values]
        _check_keys(list(values))
        if not times:
            one_step = {key: array[None] for key, array in values.items()}
            return cls(one_step, np.array([start_seconds]), np.array([end_seconds]))
        if len(times) == 1:
            raise MediaError("compute returns only one of start_seconds and end_seconds", hints=["add the other"])
        starts, ends = times
        has_one_row_each = all(array.shape[:1] == starts.shape for array in values.values())
        if starts.ndim != 1 or ends.shape != starts.shape or not has_one_row_each:
            shapes = ", ".join(f"{key} {array.shape}" for key, array in values.items())
            raise MediaError(
                f"compute returns start_seconds {starts.shape}, end_seconds {ends.shape} and {shapes}",
                hints=["for N time steps, return times of shape (N,), and arrays of shape (N, …)"],
            )
        if (ends < starts).any():
            raise MediaError(f"compute returns a time step that ends before its start, {starts[ends < starts][0]:g} s")
        return cls(values, starts, ends)

    @classmethod
    def concatenate(cls, parts: Sequence[ComputedSteps], name: str) -> ComputedSteps:
        """Join the steps of a video's segments. Raises MediaError if their arrays differ."""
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
        return cls(
            {key: np.concatenate([part.values[key] for part in parts]) for key in first.values},
            np.concatenate([part.start_seconds for part in parts]),
            np.concatenate([part.end_seconds for part in parts]),
        )

    def check_not_before(self, segment: Segment) -> None:
        """Raise MediaError for times that seem to count from the start of a range."""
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
            if floats is not array and not np.isfinite(floats).all():
                hints = [Hint("use {dtype}", dtype="float32")] if dtype == "float16" else []
                raise MediaError(f"the values of {key} are too large for {floats.dtype}", hints=hints)
            values[key] = floats
            if dtype == "int8":
                values[key] = np.empty(floats.shape, np.int8)
                scales[key] = np.empty(len(floats), np.float32)
                for index, step in enumerate(floats):
                    values[key][index], scales[key][index] = quantize_int8(step)
        return values, scales

    def _describe_step(self) -> str:
        return ", ".join(f"{key} {array.dtype} {array.shape[1:]}" for key, array in sorted(self.values.items()))


def _to_array(key: object, value: object) -> Array:
    """Convert one output of `compute` to an array of floats, uint8 or int64, which all formats can store.

    The array is a copy, because the model may reuse its buffer.
    """
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.Tensor):
        is_narrow_float = value.is_floating_point() and value.dtype != torch.float64  # NumPy has no bfloat16
        value = (value.float() if is_narrow_float else value).numpy(force=True)
    cause = f"compute returns {type(value).__name__} for {key}"
    hints = ["return an array or tensor of real numbers, or a dictionary of them"]
    if isinstance(value, tuple) and any(map(np.ndim, value)):  # several outputs, which must not be stacked
        raise MediaError(cause, hints=hints)
    try:
        array = np.asarray(value)
    except (ValueError, TypeError, RuntimeError) as error:  # a ragged list, or a list of tensors on a GPU
        raise MediaError(cause, hints=hints) from error
    if array.dtype.kind == "f":
        if not np.isfinite(array).all():
            raise MediaError(f"compute returns NaN or infinity in {key}") from FloatingPointError()
        return array.copy()
    for dtype in (np.uint8, np.int64):
        if np.can_cast(array.dtype, dtype):
            return array.astype(dtype, order="C")
    if array.dtype.kind == "u":
        hints = ["convert it to int64"]
    raise MediaError(f"{cause}, with the dtype {array.dtype}", hints=hints)


def _check_keys(keys: Sequence[object]) -> None:
    """Raise MediaError unless every key can be used as the name of a file and of a column."""
    if not keys:
        raise MediaError("compute returns no values", hints=["add an array to its dictionary"])
    taken = {*RESERVED_KEYS, *(f"{key}{SCALE_SUFFIX}".casefold() for key in keys)}
    for key in keys:
        if not isinstance(key, str) or not re.fullmatch(r"\w[\w-]*", key):
            raise MediaError(f"compute returns the key {short_repr(key)}", hints=["use letters, digits, _ and -"])
        if key.casefold() in taken:
            raise MediaError(f"compute returns the key {key}, which is taken", hints=[f"rename it, as to my_{key}"])
        taken.add(key.casefold())
