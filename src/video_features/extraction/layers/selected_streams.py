"""Makes the streams of any extractor return the layers, submodules or feature map that its settings select."""

from __future__ import annotations

import logging
import math
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ...errors import SettingsError
from ...messages import Hint, Message
from ...runtimes.base import Array, building_models
from ...storage.disk_cache import disk_cached
from ..batching import collate_crop
from ..device_check import FRAME_HEIGHT, FRAME_WIDTH, make_test_item
from ..extractor import Extractor, count_test_samples, model_cache_key
from ..fast_mode import FastChoices
from ..stream import Stream, normalize_embeddings, split_outputs
from ..zero_shot import to_unit_length
from .selection import ModuleOutput, OutputSelection

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)

# The other arrays and columns that the output formats store beside the features.
RESERVED_KEYS = (
    *("fps", "timestamps_ms", "end_timestamps_ms", "start_seconds", "end_seconds", "padded_frames", "texts", "shots"),
    *("video", "feature", "model", "index", "fingerprint", "source", "values"),
)


def select_outputs(extractor: Extractor) -> Extractor:
    """Apply the settings of `OutputSettings`. The first time, this loads the model to trace it.

    Raises:
        SettingsError: The model has no such output.
        WeightsError: Its checkpoint cannot be loaded.
    """
    structure = extractor.streams[0].vf_structure
    selection = OutputSelection.from_settings(extractor.settings, redeclared=structure.redeclared)
    if selection.is_default or (structure.selects_layers and not selection.modules):
        return extractor
    streams = [_select_in_stream(extractor, stream, selection) for stream in extractor.streams]
    # A family declares `tolerates_bf16` for its final embedding.
    fast_values = {name: value for name, value in extractor.fast_choices.values.items() if name != "precision"}
    return extractor.changed(streams=streams, fast_choices=FastChoices(fast_values))


def _select_in_stream(extractor: Extractor, stream: Stream, selection: OutputSelection) -> Stream:
    if stream.is_frame_sized or stream.encodes or stream.join or stream.is_autoregressive or not stream.chain():
        cause = Message("{}: {} does not compute its embedding in one forward pass", selection.setting, extractor.name)
        raise SettingsError(cause, hints=["remove this setting"])
    if stream.steps is not None:
        selection = selection.for_time_steps(stream.model)
    outputs = _find_outputs(extractor, stream, selection)
    parts = {}
    if selection.modules or (len(outputs) > 1 and not selection.has_layers):
        prefix = f"{stream.key}_" if len(extractor.streams) > 1 else ""
        parts = {prefix + name: selection.get_shape([output.shape], name) for name, output in outputs.items()}
        shape: tuple[int, ...] = (sum(map(math.prod, parts.values())),)
    else:
        shape = selection.get_shape([output.shape for output in outputs.values()], stream.model)
    for key in parts:
        if key in RESERVED_KEYS:
            cause = Message("{modules}: {} is the name of another array in the outputs", key)
            raise SettingsError(cause, hints=["choose the last submodule inside it"])

    def build_model(checkpoint: Path) -> nn.Module:
        from .pooling import SubmoduleReader

        model = stream.build_model(checkpoint)
        predicts = stream.labels is not None
        return SubmoduleReader(model, list(outputs.values()), selection, packs=bool(parts), predicts=predicts)

    selected = stream.changed(
        build_model=build_model,
        embedding_shape=shape,
        vf_parts=parts,
        is_normalized=stream.postprocess is normalize_embeddings,
        load_text_encoder=None,
    )
    selected = selected.changed(postprocess=partial(_postprocess, selected, shape))
    extractor.get_runner(stream).stream = selected  # it was created for the trace
    return selected


def _postprocess(stream: Stream, shape: tuple[int, ...], features: Array, input_shape: tuple[int, ...]) -> Array:
    """Replaces the family's own, which is meant for its final embedding."""
    if features.shape[-len(shape) :] != shape:
        raise SettingsError(
            f"the feature maps of {stream.model} depend on the size of the video",
            hints=[Hint("give them a fixed size with {token_grid}")],
        )
    if not stream.is_normalized:
        return features
    if not stream.vf_parts:
        return to_unit_length(features)
    parts = [part.reshape(*features.shape[:-1], -1) for part in split_outputs(stream, features).values()]
    return np.concatenate(parts, axis=-1)


def _find_outputs(extractor: Extractor, stream: Stream, selection: OutputSelection) -> dict[str, ModuleOutput]:
    spec = extractor.get_runner(stream).describe_model(model_cache_key(extractor.settings))
    item = preprocess_test_item(extractor, stream)

    @disk_cached("torch")
    def trace_modules(model_key: str, input_shape: list[int]) -> dict[str, dict[str, Any]]:
        from .tracing import ModelTrace

        stream.check_memory(stream.window.size, item.nbytes)
        example = collate_crop(stream, [item] * stream.window.size, crop=0)
        with building_models(fixes_cores=False):
            trace = ModelTrace(spec.build_model(), example, stream.model, stream.vf_structure)
        return {name: asdict(output) for name, output in trace.select(selection).items()}

    traced = trace_modules(spec.key, [stream.window.size, *item.shape])
    outputs = {name: ModuleOutput(**fields) for name, fields in traced.items()}
    log.debug("Reading from %s: %s", stream.model, outputs)
    return outputs


def preprocess_test_item(extractor: Extractor, stream: Stream) -> Array:
    if stream.over is None:
        item = make_test_item(0, extractor.audio is None, count_test_samples(extractor))
    else:
        shape = stream.over.output_shape
        item = np.zeros(shape(FRAME_HEIGHT, FRAME_WIDTH) if callable(shape) else shape, np.float32)
    return np.asarray(stream.preprocess(item))
