"""The 8-bit copy of one output's embeddings, which bounds their similarity to a query without reading the output.

The embeddings are normalized and stored in chunks. Neighboring time steps are alike, so quantizing their differences
from the chunk's mean loses far less than quantizing the embeddings themselves:

    unit vector = center + scale × int8 residual + remainder        error = ‖remainder‖

For a unit query, the true cosine similarity is thus within `error` of the estimate (Cauchy-Schwarz).
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

import numpy as np
import numpy.typing as npt

from ...results import Features, Prediction
from ...results.lanes import compute_step_edges
from ...results.vectors import Vectors, l2_normalize, to_vectors
from ...storage.index_cache import IndexCache
from .catalog_items import CatalogFeatures

CHUNK_ROWS = 256  # small enough to fit into the CPU cache as float32
CLASSES_CHUNK = -1  # the chunk with the class statistics, which is written last
ROUNDING_ERROR = 1e-5  # of a float32 dot product of unit vectors
MIN_STEP_SECONDS = 1e-6  # the weight of a time step without duration

Seconds = npt.NDArray[np.float64]


@dataclass(frozen=True)
class Chunk:
    """Consecutive time steps. `center` is their mean unit vector, weighted by duration; see `_row_dtype` for `rows`."""

    center: Vectors
    rows: npt.NDArray[Any]

    @classmethod
    def quantize(cls, vectors: Vectors, starts: Seconds, ends: Seconds) -> Chunk:
        rows = np.empty(len(vectors), _row_dtype(vectors.shape[1]))
        weights = _to_weights(starts, ends)
        center = (weights / weights.sum()).astype(np.float32) @ vectors
        residuals = vectors - center
        scales = np.abs(residuals).max(axis=1, keepdims=True, initial=1e-12) / 127
        levels = np.rint(residuals / scales)
        rows["start"], rows["end"], rows["scale"], rows["residual"] = starts, ends, scales[:, 0], levels
        rows["error"] = np.linalg.norm(residuals - scales * levels, axis=1) + ROUNDING_ERROR
        return cls(center, rows)

    @classmethod
    def from_bytes(cls, content: bytes, dim: int) -> Chunk:
        center = np.frombuffer(content, "<f4", dim)
        return cls(center, np.frombuffer(content, _row_dtype(dim), offset=center.nbytes))

    def to_bytes(self) -> bytes:
        return self.center.astype("<f4").tobytes() + self.rows.tobytes()

    @property
    def seconds(self) -> float:
        return float(_to_weights(self.rows["start"], self.rows["end"]).sum())

    def dot(self, matrix: Vectors) -> Vectors:
        """Multiply the embeddings (n, D) by a matrix (D, K)."""
        return self.rows["residual"].astype(np.float32) @ matrix * self.rows["scale"][:, None] + self.center @ matrix


class IndexedOutput:
    """One output in the index cache, which it is added to if need be. Raises OutputError if it cannot be read."""

    def __init__(self, saved: CatalogFeatures, cache: IndexCache) -> None:
        self.saved, self._cache = saved, cache
        self._get_content(CLASSES_CHUNK)

    def load_class_stats(self) -> dict[str, list[float]]:
        """Return, for each predicted class: its seconds as the top prediction, its highest probability, and where."""
        return json.loads(self._get_content(CLASSES_CHUNK))

    def iter_chunks(self) -> Iterator[Chunk]:
        return map(self._get_chunk, range(-(-self.saved.num_steps // CHUNK_ROWS)))

    def vector(self, step: int) -> Vectors:
        chunk = self._get_chunk(step // CHUNK_ROWS)
        row = chunk.rows[step % CHUNK_ROWS]
        return chunk.center + row["scale"] * row["residual"]

    def dot(self, matrix: Vectors) -> Vectors:
        """Multiply the quantized unit vectors (N, D) by a matrix (D, K)."""
        return np.concatenate([chunk.dot(matrix) for chunk in self.iter_chunks()])

    def _get_chunk(self, number: int) -> Chunk:
        return Chunk.from_bytes(self._get_content(number), self.saved.dim)

    def _get_content(self, number: int) -> bytes:
        if (found := self._cache.get(self.saved.version, number)) is None:
            for other, content in _encode(self.saved.output.load()):
                self._cache.put(self.saved.version, other, content)
                found = content if other == number else found
        assert found is not None, "loaded features have the shapes in their metadata"
        return found


def iter_unit_vectors(features: Features) -> Iterator[tuple[slice, Vectors]]:
    """Yield the normalized embeddings of the first array in chunks. Those with NaN or infinity become zero."""
    key = next(iter(features.values))
    for start in range(0, len(features), CHUNK_ROWS):
        steps = slice(start, start + CHUNK_ROWS)
        yield steps, l2_normalize(to_vectors(features, key, steps))


def get_step_times(features: Features) -> tuple[Seconds, Seconds]:
    """Return the starts and ends, with missing ends inferred. Raises ValueError without timestamps."""
    starts, ends = features.start_seconds, features.end_seconds
    return starts, np.where(np.isnan(ends), compute_step_edges(starts, ends)[1:], ends)


def _encode(features: Features) -> Iterator[tuple[int, bytes]]:
    starts, ends = get_step_times(features)
    for number, (steps, vectors) in enumerate(iter_unit_vectors(features)):
        yield number, Chunk.quantize(vectors, starts[steps], ends[steps]).to_bytes()
    predictions = (features.predictions or {}).get(next(iter(features.values)), [])
    durations = np.diff(compute_step_edges(starts, ends)).tolist()
    yield CLASSES_CHUNK, json.dumps(_compute_class_stats(predictions, durations)).encode()


def _compute_class_stats(predictions: Sequence[Prediction], durations: Sequence[float]) -> dict[str, list[float]]:
    """`durations` excludes the overlap of neighboring steps."""
    by_label: dict[str, list[float]] = {}
    for step, prediction in enumerate(predictions):
        for rank, predicted in enumerate(prediction.classes):
            stats = by_label.setdefault(predicted.label, [0, predicted.probability, step])
            if rank == 0:
                stats[0] += durations[step]
            if predicted.probability > stats[1]:
                stats[1:] = predicted.probability, step
    return by_label


def _to_weights(starts: Seconds, ends: Seconds) -> Seconds:
    return np.maximum(ends - starts, MIN_STEP_SECONDS)


@cache
def _row_dtype(dim: int) -> np.dtype[Any]:
    times = [("start", "<f8"), ("end", "<f8")]
    return np.dtype([*times, ("scale", "<f4"), ("error", "<f4"), ("residual", "i1", (dim,))])
