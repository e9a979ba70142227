"""Converts features of any dtype and shape to (N, D) vectors, and normalizes, compares and projects the vectors."""

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

import numpy as np
import numpy.typing as npt

from ..model_info.feature_traits import get_traits
from .lazy_arrays import LazyArrays
from .predictions import Prediction
from .quality_measures import get_measure_units

Floats = npt.NDArray[np.floating[Any]]
Vectors = npt.NDArray[np.float32]
SHOTS = "shots"
SPEECH = "speech"
CAPTION = "caption"
TRUNCATED_MEASURE = "caption_truncated"  # the only measure of `caption`
SENTENCES = "sentences"
BOX, KEYPOINTS = "box", "keypoints"
SEGMENTING_FEATURES = {SHOTS: SHOTS, SENTENCES: SPEECH}  # {value of the setting `segments`: the feature it needs}


class FeaturesLike(Protocol):
    """The attributes of `Features` that its helper modules need. Importing the class itself would be circular."""

    def __len__(self) -> int: ...
    @property
    def name(self) -> str: ...
    @property
    def feature(self) -> str: ...
    @property
    def values(self) -> Mapping[str, Any]: ...
    @property
    def scales(self) -> Mapping[str, npt.NDArray[np.float32]] | None: ...
    @property
    def start_seconds(self) -> npt.NDArray[np.float64]: ...
    @property
    def end_seconds(self) -> npt.NDArray[np.float64]: ...
    @property
    def record(self) -> Mapping[str, Any]: ...
    @property
    def predictions(self) -> Mapping[str, Sequence[Prediction]] | None: ...
    @property
    def texts(self) -> Sequence[str] | None: ...


def is_flow(shape: Sequence[int], settings: Mapping[str, Any] | None = None) -> bool:
    """Return whether an array is optical flow, (N, 2, H, W).

    A 2 × 2 grid of tokens, (N, 2, 2, D), also fits that shape, so the settings are needed to rule it out.
    """
    has_tokens = settings is not None and (settings.get("pool") == "tokens" or settings.get("layers"))
    return len(shape) == 4 and shape[1] == 2 and not has_tokens


def is_detection(key: str, shape: Sequence[int]) -> bool:
    """Return whether an array holds positions in pixels: `box` (N, 4) or `keypoints` (N, K, 2)."""
    return (key == BOX and tuple(shape[1:]) == (4,)) or (key == KEYPOINTS and tuple(shape[2:]) == (2,))


def holds_words(key: str, shape: Sequence[int]) -> bool:
    """Return whether an array holds the probabilities of words. A plug-in may use the same key for an embedding."""
    return get_traits(key).finds_words and tuple(shape[1:]) == (1,)


def is_measurement(key: str, shape: Sequence[int]) -> bool:
    """Return whether an array holds shots, words or quality measures."""
    return get_traits(key).finds_shots or holds_words(key, shape) or bool(get_measure_units(key, shape, {}))


def has_vector_shapes(
    shapes: Mapping[str, Sequence[int]], settings: Mapping[str, Any] | None = None, measures: Sequence[str] = ()
) -> bool:
    """Return whether the arrays are non-empty embeddings, as opposed to optical flow, shots, words or measures.

    `settings` and `measures` are those of the output's metadata.
    """
    has_measurements = bool(measures) or any(map(is_measurement, shapes, shapes.values(), strict=False))
    return (
        bool(shapes)
        and not has_measurements
        and all(shape[0] and not is_flow(shape, settings) for shape in shapes.values())
    )


def get_vector_dim(shape: Sequence[int]) -> int:
    return shape[-1] if len(shape) > 1 else 1


def to_vectors(features: FeaturesLike, key: str, steps: npt.NDArray[np.intp] | slice = slice(None)) -> Vectors:
    """Return time steps as dequantized float32 (n, D). Tokens, crops or layers, (N, …, D), are mean-pooled."""
    array = features.values.view(key) if isinstance(features.values, LazyArrays) else features.values[key]
    values = np.asarray(array[steps], np.float32)
    if 0 in values.shape[1:]:  # there is nothing to average, as in a video without detections
        return np.full((len(values), get_vector_dim(values.shape)), np.nan, np.float32)
    if values.ndim > 2:
        values = values.mean(axis=tuple(range(1, values.ndim - 1)))
    values = values.reshape(len(values), get_vector_dim(values.shape))
    scales = (features.scales or {}).get(key)
    return values if scales is None else values * scales[steps, None]


def l2_normalize(vectors: npt.NDArray[Any]) -> npt.NDArray[Any]:
    """Scale (…, D) vectors to unit length. Zero and non-finite vectors become zero."""
    norms = np.sqrt(np.einsum("...d,...d->...", vectors, vectors))[..., None]
    return np.divide(vectors, norms, out=np.zeros_like(vectors), where=np.isfinite(norms) & (norms > 0))


def cosine_similarity_matrix(vectors: Floats) -> npt.NDArray[np.float64]:
    """Return the (N, N) pairwise cosine similarity of (N, D) vectors."""
    normalized = l2_normalize(vectors.astype(np.float64))
    return normalized @ normalized.T


def sample_evenly(count: int, limit: int) -> npt.NDArray[np.intp]:
    """Return at most `limit` indices below `count`, at the centers of equal intervals."""
    size = min(count, limit)
    return (2 * np.arange(size) + 1) * count // max(1, 2 * size)


def compute_principal_axes(sample: Vectors, count: int) -> Vectors:
    """Return the first principal axes of (n, D) vectors as (D, count), zero-padded if there are fewer."""
    _, _, components = np.linalg.svd(sample - sample.mean(axis=0), full_matrices=False)
    axes = components[:count].T
    axes *= np.where(axes.sum(axis=0) < 0, -1, 1)  # the sign of a component is arbitrary
    return np.pad(axes, [(0, 0), (0, count - axes.shape[1])])
