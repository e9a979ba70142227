"""Finds the shape of the embeddings of a model that does not declare it, by running it on a test input."""

from __future__ import annotations

from functools import partial
from typing import Any

import numpy as np

from ..errors import SettingsError, VideoFeaturesError, format_exception
from ..messages import Hint
from ..runtimes.base import Array, ModelSpec, building_models, iter_leaves, stack_inputs
from ..storage.disk_cache import disk_cached
from .batching import collate_crop
from .extractor import Extractor, model_cache_key
from .layers.selected_streams import preprocess_test_item
from .stream import UNKNOWN_SHAPE, Stream


def infer_shapes(extractor: Extractor) -> Extractor:
    """Replace each UNKNOWN_SHAPE. The first time, this loads the model. Raises SettingsError if it fails."""
    if all(stream.embedding_shape != UNKNOWN_SHAPE for stream in extractor.streams):
        return extractor
    return extractor.changed(streams=[_with_shape(extractor, stream) for stream in extractor.streams])


def _with_shape(extractor: Extractor, stream: Stream) -> Stream:
    if stream.embedding_shape != UNKNOWN_SHAPE:
        return stream
    if stream.encodes or stream.steps or stream.join or stream.is_autoregressive:
        raise SettingsError(f"{stream.model} lacks `dimension`", hints=["add it as a class attribute"])
    spec = extractor.get_runner(stream).describe_model(model_cache_key(extractor.settings))
    try:
        item = preprocess_test_item(extractor, stream)
    except VideoFeaturesError:
        raise
    except Exception as error:  # raised by the user's transform
        hints = []
        if extractor.audio is None:
            hints.append("it gets uint8 arrays (H, W, 3), so start a torchvision transform with ToPILImage()")
        raise SettingsError(
            f"the transform of {stream.model} fails ({format_exception(error)})", hints=hints
        ) from error

    @disk_cached("torch")
    def measure_shape(model_key: str, input_shape: list[int]) -> list[int]:
        stream.check_memory(stream.window.size, item.nbytes)
        with building_models(fixes_cores=False):
            features = _run_model(spec, collate_crop(stream, [item] * stream.window.size, crop=0))
        return list(stream.postprocess(features, item.shape).shape[1:])

    shape = tuple(measure_shape(spec.key, [stream.window.size, *item.shape]))
    return stream.changed(
        embedding_shape=shape,
        postprocess=partial(_postprocess, stream, shape),
        is_normalized=bool(stream.is_normalized),
    )


def _run_model(spec: ModelSpec, example: Any) -> Array:
    """Return the features of a batch of one input."""
    import torch

    model = spec.build_model().eval()
    batch = stack_inputs([example], lambda arrays: torch.from_numpy(np.stack(arrays)))
    try:
        with torch.no_grad():
            features, _ = model(batch)
    except Exception as error:  # raised by the user's model
        shapes = " and ".join(str(tuple(leaf.shape)) for leaf in iter_leaves(batch))
        cause = f"{spec.model} fails on a batch of shape {shapes} ({format_exception(error)})"
        other_inputs = Hint("a module gets clips with {stack_size}, and audio with {sample_rate}")
        raise SettingsError(cause, hints=["check its transform", other_inputs]) from error
    if not isinstance(features, torch.Tensor):
        cause = f"{spec.model} returns {type(features).__name__}, and not a tensor"
        raise SettingsError(cause, hints=["wrap it in a module whose `forward` returns the tensor to save"])
    if features.ndim < 2 or len(features) != 1:
        cause = f"{spec.model} returns the shape {tuple(features.shape)} for a batch of one input"
        raise SettingsError(cause, hints=["make it return (batch, dimension), as with flatten(1) instead of squeeze()"])
    return features.float().numpy(force=True)


def _postprocess(stream: Stream, shape: tuple[int, ...], features: Array, input_shape: tuple[int, ...]) -> Array:
    embeddings = stream.postprocess(features, input_shape)
    if embeddings.shape[1:] != shape:
        raise SettingsError(
            f"the output of {stream.model} depends on the size of its input: {embeddings.shape[1:]} here, "
            f"but {shape} for a test input",
            hints=["give the inputs a fixed size in its transform, or pool the output"],
        )
    return embeddings
