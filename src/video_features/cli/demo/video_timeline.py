"""The demo's results for one video: its shots, its predicted labels and its most similar pair of frames."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby, pairwise
from pathlib import Path

import numpy as np
import numpy.typing as npt

from ...results import Features, Prediction
from ...results.vectors import cosine_similarity_matrix

TILE_SECONDS = 1.5  # longer shots are split into tiles of about this length
CONFIDENCE_THRESHOLD = 0.7
NUM_FREQUENT_LABELS = 3
MIN_DISTANCE_SECONDS = 1.0  # neighboring frames are always similar

Similarity = npt.NDArray[np.float64]


@dataclass(frozen=True)
class Tile:
    """A segment of a shot, with the index of a representative frame."""

    start_seconds: float
    end_seconds: float
    frame: int


@dataclass(frozen=True)
class Label:
    """A run of frames with the same confident top-1 class. `probability` is the maximum over the run."""

    name: str
    probability: float
    start_seconds: float
    end_seconds: float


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
        if self.shots is None:
            return [0]
        return self.frames.timestamps_ms.searchsorted(self.shots.timestamps_ms).tolist()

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
        return np.array([_top_probability(prediction) for prediction in self._predictions])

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


def most_frequent_labels(predictions: Sequence[Prediction]) -> dict[str, float]:
    """Return the most frequent top-1 classes, however low their probability, with their shares of the frames."""
    counts = Counter(map(_top_label, predictions)).most_common(NUM_FREQUENT_LABELS)
    return {name: count / len(predictions) for name, count in counts}


def confident_labels(predictions: Sequence[Prediction], threshold: float = CONFIDENCE_THRESHOLD) -> list[Label]:
    """Group consecutive predictions with the same top-1 class, keeping those that reach the threshold."""

    def get_confident_label(prediction: Prediction) -> str | None:
        return _top_label(prediction) if _top_probability(prediction) >= threshold else None

    labels = []
    for name, group in groupby(predictions, key=get_confident_label):
        run = list(group)
        if name is not None:
            labels.append(Label(name, max(map(_top_probability, run)), run[0].start_seconds, run[-1].end_seconds))
    return labels


def best_label_per_class(labels: Sequence[Label]) -> list[Label]:
    """Return the most probable label of each class, in temporal order."""
    best = {label.name: label for label in sorted(labels, key=lambda label: label.probability)}
    return sorted(best.values(), key=lambda label: label.start_seconds)


def most_similar_pair(
    similarities: Similarity, starts: npt.NDArray[np.float64], first_frames: Sequence[int]
) -> tuple[int, int, float] | None:
    """Return the indices and similarity of the most similar frames from different shots, or None if there are none.

    In a video with a single shot, the frames must be at least a second apart instead.

    Args:
        similarities: Shape (N, N).
        starts: The start time of each frame, in seconds.
        first_frames: The index of each shot's first frame.
    """
    if len(first_frames) > 1:
        shot = np.searchsorted(first_frames, np.arange(len(starts)), side="right")
        allowed = shot[:, None] < shot[None]
    else:
        allowed = starts[:, None] + MIN_DISTANCE_SECONDS <= starts[None]
    if not allowed.any():
        return None
    row, column = np.unravel_index(np.where(allowed, similarities, -np.inf).argmax(), similarities.shape)
    return int(row), int(column), float(similarities[row, column])


def _top_probability(prediction: Prediction) -> float:
    return prediction.classes[0].probability


def _top_label(prediction: Prediction) -> str:
    return prediction.classes[0].label.split(",")[0]  # ImageNet's labels list synonyms
