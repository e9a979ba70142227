"""The columns of the table. Each class computes one group of them, for all rows of a video at once."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt

from ...results.quality_measures import MEASURE_UNITS, QUALITY
from ...results.time_ranges import TimeRanges, find_steps, find_words
from ...results.transcript import get_words, join_words
from ...results.vectors import l2_normalize
from .saved_videos import LoadedVideo, SavedRun

Cells = dict[str, Sequence[Any]]  # one value per row; columns without values may be left out
DECIMALS = 4
PAIRWISE_MEASURES = ("camera_motion", "object_motion", "frozen")  # these compare a step with its neighbors


class ColumnGroup(Protocol):
    @property
    def types(self) -> Mapping[str, type]: ...
    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells: ...


def to_cells(values: npt.NDArray[np.float64], decimals: int = DECIMALS) -> list[float | None]:
    """Round values as they are saved, so that a condition gives the same rows here and on the file. NaN is None."""
    return [None if value != value else value for value in (values.round(decimals) + 0.0).tolist()]


class SourceColumns:
    """The duration of the row, and the upright size, rate and duration of its video."""

    @property
    def types(self) -> Mapping[str, type]:
        return {"seconds": float, "width": int, "height": int, "fps": float, "source_seconds": float}

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        source, count = video.source, len(ranges.starts)
        # Without a declared end, the time steps of a time range do not reveal that of the video.
        duration = source.duration_seconds if video.saved.segment else video.end_seconds
        fps, duration = to_cells(np.array([source.fps, duration], float), 6)
        width, height = (source.height, source.width) if source.transposed else (source.width, source.height)
        constants = {"width": width, "height": height, "fps": fps, "source_seconds": duration}
        seconds = to_cells(ranges.ends - ranges.starts, 6)
        return {"seconds": seconds, **{name: [value] * count for name, value in constants.items()}}


class QualityColumns:
    """The mean of each measure of `quality`. Loudness is averaged as power, not in decibels."""

    @property
    def types(self) -> Mapping[str, type]:
        return dict.fromkeys(MEASURE_UNITS, float)

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        if (features := video.get(QUALITY)) is None:
            return {}
        lookup, cells = find_steps(features, ranges), Cells()
        # `quality` cannot recognize a jump cut or a dissolve, but a range usually ends there.
        interior = lookup.without_edges() if ranges.steps_of is None else lookup
        for name, values in features.measures.items():
            if name == "loudness":
                cells[name] = to_cells(10 * np.log10(lookup.mean(10 ** (values.astype(np.float64) / 10))), 2)
            else:
                cells[name] = to_cells((interior if name in PAIRWISE_MEASURES else lookup).mean(values))
        return cells


class PredictionColumns:
    """The class with the highest mean probability. A step counts as 0 for classes that are not among its top five."""

    def __init__(self, label: str, prefix: str) -> None:
        self._label = label
        self.types = {f"{prefix}prediction": str, f"{prefix}probability": float}

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        if (features := video.get(self._label)) is None or not features.predictions:
            return {}
        lookup, streams = find_steps(features, ranges), list(features.predictions.values())
        names, probabilities = [], []
        for part in lookup.slices():
            totals, weights = Counter[str | None](), lookup.weights[part] / lookup.weights[part].sum() / len(streams)
            for step, weight in zip(lookup.steps[part].tolist(), weights.tolist(), strict=True):
                for predictions in streams:
                    totals.update({score.label: weight * score.probability for score in predictions[step].classes})
            name, probability = max(totals.items(), key=lambda item: item[1], default=(None, np.nan))
            names.append(name)
            probabilities.append(probability)
        return dict(zip(self.types, (names, to_cells(np.array(probabilities))), strict=True))


def find_prediction_columns(run: SavedRun, feature: str | None) -> Iterator[PredictionColumns]:
    """Yield the columns of each feature with predictions. If there are several, their names start with the feature."""
    labels = [label for label, outputs in run.by_label.items() if any(output.has_predictions for output in outputs)]
    labels = [label for label in labels if label in run.find_labels(feature)] or labels
    features = [run.by_label[label][0].feature for label in labels]
    for label, name in zip(labels, features, strict=True):
        run.choose_label((other for other in labels if run.by_label[other][0].feature == name), "predictions")
        run.warn_if_incomplete(label, "their predictions are empty")
        yield PredictionColumns(label, f"{name}_" if labels[1:] else "")


class TranscriptColumn:
    def __init__(self, label: str) -> None:
        self._label = label
        self.types = {"transcript": str}

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        if (features := video.get(self._label)) is None:
            return {}
        lookup, words = find_words(features, ranges), get_words(features)
        return {"transcript": [join_words(words[step] for step in lookup.steps[part]) for part in lookup.slices()]}


class SimilarityColumns:
    """The mean cosine similarity of the embeddings to each text: `similarity`, `similarity_2` and so on."""

    def __init__(self, run: SavedRun, texts: Sequence[str], feature: str | None) -> None:
        from ..search.catalog_items import CatalogItems
        from ..search.feature_choice import select_embeddings
        from ..search.queries import compute_query_vectors
        from ..search.query_parsing import TextQuery

        queries = [TextQuery(text) for text in texts]
        outputs = select_embeddings(CatalogItems(run.index), queries, feature)
        self.label = outputs[0].model
        self.types = dict.fromkeys(name_similarity_columns(len(texts)), float)
        self._embed = partial(compute_query_vectors, run.index, outputs, queries)
        self._vectors: npt.NDArray[np.float32] | None = None  # embedded on first use, after the condition is checked

    def compute(self, video: LoadedVideo, ranges: TimeRanges) -> Cells:
        if not (features := video.get(self.label)):
            return {}
        if self._vectors is None:
            self._vectors = l2_normalize(self._embed())
        blocks = video.saved.outputs[self.label].iter_vectors(next(iter(features.values)), features)
        cosines = np.concatenate([l2_normalize(block) @ self._vectors.T for block in blocks])  # (N, texts)
        lookup = find_steps(features, ranges)
        return {name: to_cells(lookup.mean(values)) for name, values in zip(self.types, cosines.T, strict=True)}


def name_similarity_columns(count: int) -> list[str]:
    return [f"similarity_{number}" if number > 1 else "similarity" for number in range(1, count + 1)]
