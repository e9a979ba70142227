"""Rank whole videos by the cosine similarity of their mean embeddings to a query. The means are cached."""

from collections.abc import Iterator, Sequence

import numpy as np

from ...results.vectors import Vectors, l2_normalize, to_vectors
from ...results.video_means import average_video
from ...storage.caches.index_cache import ChunkWriter
from .indexed_output import ListedOutput
from .ranking import SearchHit

MEAN_CHUNK = -3  # the chunk number of an output's start, end and normalized mean, all as float64


def cache_mean(output: ListedOutput, writer: ChunkWriter) -> None:
    """Add an output's mean to the cache. Raises OutputError."""
    writer.put(output.version, MEAN_CHUNK, _encode_mean(output))


def _encode_mean(output: ListedOutput) -> bytes:
    features = output.load_searched()
    key = next(iter(features.values))
    mean = average_video(features, key)
    (direction,) = l2_normalize(to_vectors(mean, key))
    return np.concatenate([mean.start_seconds, mean.end_seconds, direction]).astype("<f8").tobytes()


def rank_videos(outputs: Sequence[ListedOutput], queries: Vectors) -> Iterator[Iterator[SearchHit]]:
    """Yield, for each query embedding in `queries` (Q, D), a lazy iterator with one hit per output, best first."""
    times = np.empty((len(outputs), 2))
    means = np.empty((len(outputs), queries.shape[1]), np.float32)
    for position, output in enumerate(outputs):
        content = output.cache.get(output.version, MEAN_CHUNK) or _encode_mean(output)
        numbers = np.frombuffer(content, "<f8")
        times[position], means[position] = numbers[:2], numbers[2:]
    candidates = np.flatnonzero(means.any(axis=1))  # a mean that is zero or NaN matches nothing

    def iter_hits(scores: Vectors) -> Iterator[SearchHit]:
        for position in candidates[np.argsort(-scores[candidates], kind="stable")]:
            start, end = times[position].tolist()
            yield SearchHit(outputs[position].item.video, start, end, (start + end) / 2, float(scores[position]))

    for direction in l2_normalize(queries.astype(np.float32)):
        yield iter_hits(means @ direction)
