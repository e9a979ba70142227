"""Applies the shared setting `normalize` to the streams of any extractor."""

from functools import partial

import numpy as np

from ..errors import SettingsError
from ..messages import Hint, Message
from ..runtimes.base import Array
from .extractor import ExtractorCore
from .predictions.zero_shot import to_unit_length
from .probing.probe import get_probe
from .stream import Stream, is_unit_length, list_outputs


def apply_normalization(extractor: ExtractorCore) -> ExtractorCore:
    """Return an extractor whose vectors have unit length along their last axis, if `normalize` is set.

    Call this after the outputs were selected and probed.

    Raises:
        SettingsError: The model has no embeddings to normalize.
    """
    if not extractor.settings.shared.normalize:
        return extractor
    return extractor.changed(streams=[_with_unit_length(stream) for stream in extractor.streams])


def _with_unit_length(stream: Stream) -> Stream:
    hints = [Hint("remove {normalize}")]
    # Such streams never call `postprocess`.
    if stream.is_autoregressive or type(stream).create_chain is not Stream.create_chain:
        cause = Message("{normalize}: {} does not compute its embedding in one forward pass", stream.model)
        raise SettingsError(cause, hints=hints)
    normalized = stream.changed(is_normalized=True)
    keys = [output.key for output in list_outputs([stream]) if output.embedding_shape != ()]
    if not any(is_unit_length(normalized, key) for key in keys):
        raise SettingsError(Message("{normalize}: {} returns no vectors of floats", stream.model), hints=hints)
    return normalized.changed(postprocess=partial(_normalize, normalized))


def _normalize(stream: Stream, features: Array, item_shape: tuple[int, ...]) -> Array:
    embeddings = stream.postprocess(features, item_shape)
    probe = get_probe(stream)
    if probe is not None and probe.has_measured(tuple(item_shape)) and probe.has_layout_per_size:
        stream = probe.fit_to_items(stream, tuple(item_shape))
    if not stream.parts:
        return to_unit_length(embeddings)
    parts = stream.split(embeddings).values()
    return np.concatenate([part.reshape(*embeddings.shape[:-1], -1) for part in parts], axis=-1)
