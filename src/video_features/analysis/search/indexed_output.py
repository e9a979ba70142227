"""The 8-bit copy of one output's embeddings, which bounds their similarity to a query without reading the output.

The embeddings are normalized and stored in chunks. Neighboring time steps are alike, so quantizing their differences
from the chunk's mean loses far less than quantizing the embeddings themselves:

    unit vector = center + scale × int8 residual + remainder        error = ‖remainder‖

For a unit query, the true cosine similarity is thus within `error` of the estimate (Cauchy-Schwarz).
"""

import json
import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from ...outputs.readers.base import SavedOutput
from ...results import Features, Prediction
from ...results.lanes import fill_missing_ends
from ...results.step_coverage import find_gaps
from ...results.vectors import Vectors, l2_normalize, to_vectors
from ...results.video_means import MIN_STEP_SECONDS
from ...storage.caches.index_cache import ChunkWriter, IndexCache
from ..classification.layer_keys import select_array
from .folder_items import FeatureItem, FolderItems, get_index_key

CHUNK_ROWS = 256  # small enough to fit into the CPU cache as float32
BLOCK_ROWS = 1024  # chunks are scanned together, in blocks of about this many embeddings
CLASSES_CHUNK = -1  # the chunk number under which an output's class statistics are stored
ROUNDING_ERROR = 1e-5  # of a float32 dot product of unit vectors

Seconds = npt.NDArray[np.float64]


class ClassStats(NamedTuple):
    """One predicted class of an output.

    Attributes:
        probability, step: Of the class's peak. If it is the top prediction somewhere, only those steps count.
        top_ranges: The [start, end] seconds in which the class is the top prediction. They do not overlap.
    """

    probability: float
    step: int
    top_ranges: list[list[float]]

    @property
    def seconds(self) -> float:
        return sum(end - start for start, end in self.top_ranges)


@dataclass(frozen=True)
class Chunk:
    """The quantized embeddings of consecutive time steps.

    `center` is the mean of their unit vectors, weighted by duration. `rows` has each step's times, and its int8
    difference from the center.
    """

    center: Vectors
    rows: npt.NDArray[Any]

    @classmethod
    def quantize(cls, vectors: Vectors, starts: Seconds, ends: Seconds) -> Chunk:
        """Store vectors (N, D) as their mean, weighted by duration, and each vector's int8 difference from the mean."""
        rows = np.empty(len(vectors), _row_dtype(vectors.shape[1]))
        weights = _to_weights(starts, ends)
        center = (weights / weights.sum()).astype(np.float32) @ vectors
        residuals = vectors - center
        # Map each row's largest magnitude to 127, the int8 maximum. `initial` avoids a scale of 0.
        scales = np.abs(residuals).max(axis=1, keepdims=True, initial=1e-12) / 127
        levels = np.rint(residuals / scales)
        rows["start"], rows["end"] = starts, ends
        rows["scale"] = scales[:, 0]
        rows["residual"] = levels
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

    def find_unit_vectors(self) -> npt.NDArray[np.bool_]:
        """Return a mask of the valid embeddings.

        They have a norm near 1, whereas invalid embeddings are stored as 0.
        """
        vectors = self.center + self.rows["scale"][:, None] * self.rows["residual"]
        return np.linalg.norm(vectors, axis=1) > 0.5

    def dot(self, matrix: Vectors) -> Vectors:
        """Multiply the embeddings (n, D) by a matrix (D, K)."""
        return _dot_residuals(self.rows, matrix) + self.center @ matrix


@dataclass(frozen=True)
class Block:
    """Several chunks in one array. Scanning short videos one by one would spend most of the time in Python.

    Attributes:
        owners: The position of each chunk's output, (C,).
        centers: (C, D).
        first_rows: Where each chunk starts in `rows`, (C,).
    """

    owners: Sequence[int]
    centers: Vectors
    first_rows: npt.NDArray[np.intp]
    rows: npt.NDArray[Any]

    @classmethod
    def from_chunks(cls, owners: Sequence[int], contents: Sequence[bytes], dim: int) -> Block:
        center_bytes = 4 * dim  # float32
        dtype = _row_dtype(dim)
        centers = np.frombuffer(b"".join([content[:center_bytes] for content in contents]), "<f4").reshape(-1, dim)
        rows = [memoryview(content)[center_bytes:] for content in contents]
        first_rows = np.cumsum([0, *map(len, rows[:-1])]) // dtype.itemsize
        return cls(owners, centers, first_rows, np.frombuffer(b"".join(rows), dtype))

    def dot_residuals(self, matrix: Vectors) -> Vectors:
        """Multiply the differences between the embeddings and their centers, (n, D), by a matrix (D, K)."""
        return _dot_residuals(self.rows, matrix)


class IndexedOutput:
    """Reads an output's chunks from the index cache. Missing chunks are computed, which may raise OutputError."""

    def __init__(self, item: FeatureItem, cache: IndexCache) -> None:
        self.item, self.cache = item, cache
        self.version, self.num_steps = item.version, item.num_steps

    def load_class_stats(self) -> dict[str, ClassStats]:
        return {label: ClassStats(*stats) for label, stats in json.loads(self.get_content(CLASSES_CHUNK)).items()}

    def iter_chunks(self) -> Iterator[Chunk]:
        return map(self._get_chunk, range(math.ceil(self.num_steps / CHUNK_ROWS)))

    def vector(self, step: int) -> Vectors:
        chunk = self._get_chunk(step // CHUNK_ROWS)
        row = chunk.rows[step % CHUNK_ROWS]
        return chunk.center + row["scale"] * row["residual"]

    def dot(self, matrix: Vectors) -> Vectors:
        """Multiply the quantized unit vectors (N, D) by a matrix (D, K)."""
        return np.concatenate([chunk.dot(matrix) for chunk in self.iter_chunks()])

    def _get_chunk(self, number: int) -> Chunk:
        return Chunk.from_bytes(self.get_content(number), self.item.dim)

    def get_content(self, number: int) -> bytes:
        return self.cache.get(self.version, number) or self._add_to_cache(number)

    def _add_to_cache(self, wanted: int) -> bytes:
        """Quantize the whole output into the cache, and return the content of the chunk with the number `wanted`."""
        found = None
        with closing(ChunkWriter(self.cache)) as writer:
            for number, content in _encode(self.item.select_searched(self.item.output.load())):
                writer.put(self.version, number, content)
                if number == wanted:
                    found = content
        assert found is not None, "loaded features have the shapes in their metadata"
        return found


class ListedOutput(IndexedOutput):
    """An `IndexedOutput` that creates its `FeatureItem` only when needed, because most outputs have no search hit."""

    def __init__(self, items: FolderItems, position: int, cache: IndexCache) -> None:
        listed = items.index.listing.outputs[position]
        self._items, self._position, self.cache = items, position, cache
        self._array_key = items.get_space(listed).array_key
        self.version: str = get_index_key(listed, self._array_key)
        self.num_steps = listed.num_steps

    @cached_property
    def item(self) -> FeatureItem:  # type: ignore[override]
        return self._items.get(self._position)

    @property
    def output(self) -> SavedOutput:
        return self._items.index.listing.outputs[self._position]

    def load_searched(self) -> Features:
        """Load the features, whose first array is the searched array or layer."""
        output = self.output.copy()
        features = output.load()
        return select_array(output, features, self._array_key) if self._array_key else features

    def write_chunks(self, writer: ChunkWriter) -> None:
        """Add the output to the cache. Raises OutputError, or ValueError if the output has no times."""
        for number, content in _encode(self.load_searched()):
            writer.put(self.version, number, content)


def iter_blocks(outputs: Sequence[IndexedOutput]) -> Iterator[Block]:
    """Yield the quantized embeddings of the outputs in blocks.

    The outputs must share a cache and an embedding space.
    """
    chunks: list[tuple[int, int]] = []  # the position of the output, and the number of the chunk
    num_rows = 0
    for position, output in enumerate(outputs):
        num_steps = output.num_steps
        for number, start in enumerate(range(0, num_steps, CHUNK_ROWS)):
            chunks.append((position, number))
            num_rows += min(CHUNK_ROWS, num_steps - start)
            if num_rows >= BLOCK_ROWS:
                yield _read_block(outputs, chunks)
                chunks, num_rows = [], 0
    if chunks:
        yield _read_block(outputs, chunks)


def _read_block(outputs: Sequence[IndexedOutput], chunks: Sequence[tuple[int, int]]) -> Block:
    """Read chunks, given as (position in `outputs`, chunk number). Chunks that the cache lacks are recomputed."""
    contents = outputs[0].cache.get_many([(outputs[position].version, number) for position, number in chunks])
    complete = [
        content or outputs[position].get_content(number)
        for content, (position, number) in zip(contents, chunks, strict=True)
    ]
    return Block.from_chunks([position for position, _ in chunks], complete, outputs[0].item.dim)


def iter_unit_vectors(features: Features) -> Iterator[tuple[slice, Vectors]]:
    """Yield the normalized embeddings of the first array in chunks. Vectors with NaN or infinity become zero."""
    key = next(iter(features.values))
    for start in range(0, len(features), CHUNK_ROWS):
        steps = slice(start, start + CHUNK_ROWS)
        yield steps, l2_normalize(to_vectors(features, key, steps))


def get_step_times(features: Features) -> tuple[Seconds, Seconds]:
    """Return the starts and ends, with missing ends inferred. Raises ValueError without timestamps."""
    starts, ends = features.start_seconds, features.end_seconds
    if not np.isnan(starts + ends).any():
        return starts, ends
    return starts, fill_missing_ends(starts, ends)


def _encode(features: Features) -> Iterator[tuple[int, bytes]]:
    """Yield the number and the content of each chunk of an output, and last its class statistics."""
    starts, ends = get_step_times(features)
    for number, (steps, vectors) in enumerate(iter_unit_vectors(features)):
        yield number, Chunk.quantize(vectors, starts[steps], ends[steps]).to_bytes()
    predictions = (features.predictions or {}).get(next(iter(features.values)), [])
    ranges = _list_step_ranges(starts, ends) if predictions else []
    yield CLASSES_CHUNK, json.dumps(_compute_class_stats(predictions, ranges)).encode()


def _list_step_ranges(starts: Seconds, ends: Seconds) -> list[list[float]]:
    """Return the [start, end] that each time step stands for. Overlaps are split in the middle."""
    edges = np.maximum.accumulate(np.concatenate([starts[:1], (ends[:-1] + starts[1:]) / 2, ends[-1:]]))
    ranges = np.stack([edges[:-1], edges[1:]], axis=1)
    before = np.flatnonzero(find_gaps(starts, ends))
    ranges[before, 1], ranges[before + 1, 0] = ends[before], starts[before + 1]
    return ranges.tolist()


def _compute_class_stats(predictions: Sequence[Prediction], ranges: Sequence[list[float]]) -> dict[str, ClassStats]:
    peaks: dict[str, tuple[bool, float, int]] = {}  # whether the class is first, its probability, and the step
    top_ranges = defaultdict[str, list[list[float]]](list)
    for step, (prediction, (start, end)) in enumerate(zip(predictions, ranges, strict=True)):
        for rank, predicted in enumerate(prediction.classes):
            peak = rank == 0, predicted.probability, step
            if predicted.label not in peaks or peak[:2] > peaks[predicted.label][:2]:
                peaks[predicted.label] = peak
        if prediction.classes:
            own = top_ranges[prediction.classes[0].label]
            if own and own[-1][1] == start:
                own[-1][1] = end
            else:
                own.append([start, end])
    return {label: ClassStats(probability, step, top_ranges[label]) for label, (_, probability, step) in peaks.items()}


def _dot_residuals(rows: npt.NDArray[Any], matrix: Vectors) -> Vectors:
    """Multiply the residuals by a matrix.

    Multiplying chunk by chunk is faster, because BLAS starts no threads for small matrices.
    """
    residuals = rows["residual"]
    starts = range(0, len(rows), CHUNK_ROWS)
    products = [residuals[start : start + CHUNK_ROWS].astype(np.float32) @ matrix for start in starts]
    return np.concatenate(products) * rows["scale"][:, None]


def _to_weights(starts: Seconds, ends: Seconds) -> Seconds:
    return np.maximum(ends - starts, MIN_STEP_SECONDS)


@cache
def _row_dtype(dim: int) -> np.dtype[Any]:
    times = [("start", "<f8"), ("end", "<f8")]
    return np.dtype([*times, ("scale", "<f4"), ("error", "<f4"), ("residual", "i1", (dim,))])
