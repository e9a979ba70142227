"""Finds the shape of the embeddings of a model that does not declare it."""

from __future__ import annotations

from ..errors import SettingsError
from .extractor import Extractor
from .probe import ModelProbe
from .stream import UNKNOWN_SHAPE, Stream


def infer_shapes(extractor: Extractor, device: str | None) -> Extractor:
    """Replace each UNKNOWN_SHAPE. The first time, this loads the model. Raises SettingsError if it fails."""
    if all(stream.embedding_shape != UNKNOWN_SHAPE for stream in extractor.streams):
        return extractor
    return extractor.changed(streams=[_with_shape(extractor, stream, device) for stream in extractor.streams])


def _with_shape(extractor: Extractor, stream: Stream, device: str | None) -> Stream:
    if stream.embedding_shape != UNKNOWN_SHAPE:
        return stream
    if stream.encodes or stream.steps or stream.join or stream.is_autoregressive:
        raise SettingsError(f"{stream.model} lacks `dimension`", hints=["add it as a class attribute"])
    return ModelProbe(extractor, stream, device).attach()
