"""Collects the demo's results for one video."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from pathlib import Path

import numpy as np
import numpy.typing as npt

from ...results import Features, Prediction
from ...results.vectors import cosine_similarity_matrix
from .findings import Label, Similarity, confident_labels, most_frequent_labels, top_probability

TILE_SECONDS = 1.5  # longer shots are split into tiles of about this length


@dataclass(frozen=True)
class Tile:
    """A segment of a shot, with the index of a representative frame."""

    start_seconds: float
    end_seconds: float
    frame: int


@dataclass(frozen=True)
class VideoTimeline:
    """The demo's results for a video of T frames.

    Attributes:
        frames: An embedding and a prediction for every frame.
        shots: None without the packages for the figure, like `quality`.
    """

    path: Path
    frames: Features
    shots: Features | None = None
    quality: Features | None = None

    @property
    def end_seconds(self) -> float:
        return float(self.frames.end_seconds[-1])

    @property
    def size(self) -> str:
        return "{width}×{height}".format_map(self.frames.record["source"])

    @cached_property
    def first_frames(self) -> list[int]:
        """The index of each shot's first frame."""
        return [0] if self.shots is None else self.frames.timestamps_ms.searchsorted(self.shots.timestamps_ms).tolist()

    @property
    def cut_seconds(self) -> list[float]:
        return self.frames.start_seconds[self.first_frames[1:]].tolist()

    @property
    def has_audio(self) -> bool:
        return self.quality is not None and not np.isnan(self.quality.measures["loudness"]).all()

    @property
    def _predictions(self) -> list[Prediction]:
        (predictions,) = (self.frames.predictions or {}).values()
        return predictions

    @cached_property
    def probabilities(self) -> npt.NDArray[np.float64]:
        """The top-1 probability of each frame, (T,)."""
        return np.array([top_probability(prediction) for prediction in self._predictions])

    @cached_property
    def labels(self) -> list[Label]:
        """The runs of frames with a confident prediction."""
        return confident_labels(self._predictions)

    @cached_property
    def top_labels(self) -> dict[str, float]:
        """The most frequent top-1 classes, confident or not, with their shares of the frames."""
        return most_frequent_labels(self._predictions)

    @cached_property
    def similarities(self) -> Similarity:
        """The cosine similarity of each pair of frame embeddings, (T, T)."""
        return cosine_similarity_matrix(self.frames.embeddings)

    def iter_tiles(self) -> Iterator[Tile]:
        """Yield consecutive segments that cover the video. None of them crosses a cut."""
        edges = [*self.frames.start_seconds.tolist(), self.end_seconds]
        for first, end in pairwise([*self.first_frames, len(self.frames)]):
            count = max(1, round((edges[end] - edges[first]) / TILE_SECONDS))
            for indices in np.array_split(np.arange(first, end), count):
                most_confident = int(indices[self.probabilities[indices].argmax()])
                yield Tile(edges[indices[0]], edges[indices[-1] + 1], most_confident)
