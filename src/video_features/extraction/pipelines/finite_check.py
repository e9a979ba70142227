"""`FiniteCheck`: no video is saved with NaN or infinity."""

import math
import sys
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from ...errors import MediaError
from ...messages import AnyHint, Hint, Setting
from ...outputs.buffers import Array
from ..stream import (
    Stream,
)
from ..time_steps import EmbeddingChunk

MAX_REPORTED_EMBEDDINGS = 5


class FiniteCheck:
    """Fails a video whose embeddings or predictions contain NaN or infinity, or overflow the stored dtype."""

    def __init__(self, stream: Stream, settings: Mapping[str, Any]) -> None:
        self._stream = stream
        self._settings = settings  # for the hint in the error
        self._bad: list[tuple[int, float]] = []  # (index, start in seconds)
        self._is_overflow = True  # all bad values so far were finite before the cast

    def add(self, first: int, chunk: EmbeddingChunk, arrays: Sequence[Array]) -> None:
        """Check these arrays of a chunk, and its predictions. Its time steps count from `first`.

        Raises MediaError once `MAX_REPORTED_EMBEDDINGS` embeddings have failed the check.
        """
        peaks = np.zeros(len(chunk))
        for array in arrays:
            axes = tuple(range(1, array.ndim))
            # Unlike `abs`, this needs no copy. It propagates NaN.
            peaks = np.max([peaks, array.max(axes, initial=0), -array.min(axes, initial=0).astype(float)], axis=0)
        for row, annotation in enumerate(chunk.annotations):
            for score in annotation.classes:
                if not math.isfinite(score.logit) or not math.isfinite(score.probability):
                    peaks[row] = math.nan
        with np.errstate(over="ignore"):
            stored = peaks.astype(self._stream.dtype)  # infinite where a peak overflows the output dtype
        for row in np.flatnonzero(~np.isfinite(stored)).tolist():
            self._bad.append((first + row, float(chunk.times.get_start(row))))
            # The error blames the output dtype only if every failed embedding was finite before the cast.
            self._is_overflow &= math.isfinite(peaks[row])
            if len(self._bad) == MAX_REPORTED_EMBEDDINGS:
                raise self._error(" and perhaps more") from FloatingPointError()

    @property
    def num_good(self) -> int:
        """How many time steps precede the first that has failed the check."""
        return self._bad[0][0] if self._bad else sys.maxsize

    def finish(self) -> None:
        """Raise MediaError if any embedding was not finite."""
        if self._bad:
            # The FloatingPointError marks this as a failure that the device, and not the video, may have caused.
            raise self._error() from FloatingPointError()

    def _error(self, more: str = "") -> MediaError:
        steps = ", ".join(str(index) for index, _ in self._bad)
        seconds = ", ".join(f"{start:.2f}" for _, start in self._bad)
        noun = "time steps" if len(self._bad) > 1 else "time step"
        return MediaError(
            f"NaN or infinity in the output of {self._stream.key}, {noun} {steps}{more} "
            f"(counted from 0), at {seconds} s",
            hints=[self._hint()],
        )

    def _hint(self) -> AnyHint:
        dtype = np.dtype(self._stream.dtype)
        if self._is_overflow:
            name = "flow_dtype" if "flow_dtype" in self._settings else "dtype"
            return Hint("the values are too large for {}: use {}", str(dtype), Setting(name, "float32"))
        precision = self._settings.get("precision", "fp32")
        if precision != "fp32":
            # bf16 has the range of fp32, so it cannot overflow.
            cause = "be too large for" if precision == "fp16" else "come from the rounding of"
            return Hint("they may {} {}: use {precision}", cause, precision, precision="fp32")
        return f"{self._stream.model} cannot compute this video with these weights: check them, or omit the video"
