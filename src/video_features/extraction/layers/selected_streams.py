"""Makes the streams of any extractor return the layers, submodules or feature map that its settings select."""

from __future__ import annotations

import math
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ...errors import SettingsError
from ...messages import Hint, Message, to_message
from ...runtimes.base import Array
from ..extractor import Extractor
from ..inference.fast_mode import FastChoices
from ..predictions.zero_shot import to_unit_length
from ..probing.probe import BatchFactory, ModelProbe, Shape
from ..probing.probe_result import ProbeResult
from ..stream import Stream, normalize_embeddings, split_outputs
from .selection import OutputSelection, TracedOutputs

if TYPE_CHECKING:
    from torch import nn


# The other arrays and columns that the output formats store beside the features.
RESERVED_KEYS = (
    *("fps", "timestamps_ms", "end_timestamps_ms", "start_seconds", "end_seconds", "padded_frames", "texts", "shots"),
    *("video", "feature", "model", "index", "fingerprint", "source", "values"),
)


def select_outputs(extractor: Extractor, device: str | None) -> Extractor:
    """Apply the settings of `OutputSettings`. The first time, this loads the model to probe it.

    Raises:
        SettingsError: The model has no such output.
        WeightsError: Its checkpoint cannot be loaded.
    """
    structure = extractor.streams[0].vf_structure
    selection = OutputSelection.from_settings(extractor.settings, redeclared=structure.redeclared)
    if selection.is_default or (structure.selects_layers and not selection.modules):
        return extractor
    streams = [_select_in_stream(extractor, stream, selection, device) for stream in extractor.streams]
    # A family declares `tolerates_bf16` only for its final embedding, so `fast` must keep the precision here.
    fast_values = {name: value for name, value in extractor.fast_choices.values.items() if name != "precision"}
    return extractor.changed(streams=streams, fast_choices=FastChoices(fast_values))


def _select_in_stream(extractor: Extractor, stream: Stream, selection: OutputSelection, device: str | None) -> Stream:
    if stream.is_frame_sized or stream.encodes or stream.join or stream.is_autoregressive or not stream.chain():
        cause = Message("{}: {} does not compute its embedding in one forward pass", selection.setting, extractor.name)
        raise SettingsError(cause, hints=["remove this setting"])
    if stream.steps is not None:
        selection = selection.for_time_steps(stream.model)
    probe = SelectionProbe(extractor, stream, selection, device)
    selected = probe.attach().changed(
        build_model=probe.build_reader,
        postprocess=probe.postprocess,
        is_normalized=stream.postprocess is normalize_embeddings,
        load_text_encoder=None,
    )
    extractor.vf_get_host(stream).stream = selected  # the probe has created the host with the original stream
    return selected


class SelectionProbe(ModelProbe[TracedOutputs]):
    """Locates the selected tensors, and probes the model that returns them in place of its embedding."""

    def __init__(self, extractor: Extractor, stream: Stream, selection: OutputSelection, device: str | None) -> None:
        super().__init__(extractor, stream, device)
        self._selection = selection
        self._key_prefix = f"{stream.key}_" if len(extractor.streams) > 1 else ""
        self._traces: list[TracedOutputs] = []  # by input size

    def prepare_model(self, model: nn.Module, make_batch: BatchFactory) -> tuple[nn.Module, TracedOutputs]:
        from .token_pooling import SubmoduleReader
        from .tracing import ModelTrace

        trace = ModelTrace(model, make_batch, self.stream.model, self.stream.vf_structure).select(self._selection)
        self._with_shapes(self.stream, trace)  # refuses what cannot be pooled
        return SubmoduleReader(model, [trace], self._selection, predicts=False), trace

    def parse_details(self, values: dict[str, Any]) -> TracedOutputs:
        return TracedOutputs.from_json(values)

    def report(self, result: ProbeResult[TracedOutputs]) -> None:
        super().report(result)
        trace = result.details
        self._traces.append(trace)
        if not trace.is_certain:
            cause = f"{self.stream.model} has no single map that is plainly pooled, so the last pooled tensor is saved"
            self.warn_once(to_message(cause, hints=[Hint("to choose a tensor, give {modules}")]))
        for name, layout in zip(trace.names, trace.layouts, strict=True):
            doubt = self._selection.describe_doubt([layout], name)
            if doubt is not None:
                self.warn_once(doubt)

    def fit_to_items(self, stream: Stream, item_shape: Shape) -> Stream:
        return self._with_shapes(stream, self.run(item_shape).details)

    def build_reader(self, checkpoint: Path) -> nn.Module:
        from .token_pooling import SubmoduleReader

        model = self.stream.build_model(checkpoint)
        return SubmoduleReader(model, self._traces, self._selection, predicts=self.stream.labels is not None)

    def postprocess(self, features: Array, item_shape: Shape) -> Array:
        """Replace the family's `postprocess`, which is meant for the final embedding. Only normalization is kept."""
        if self.stream.postprocess is not normalize_embeddings:
            return features
        stream = self.fit_to_items(self.stream, item_shape)
        if not stream.vf_parts:
            return to_unit_length(features)
        parts = [part.reshape(*features.shape[:-1], -1) for part in split_outputs(stream, features).values()]
        return np.concatenate(parts, axis=-1)

    def _with_shapes(self, stream: Stream, trace: TracedOutputs) -> Stream:
        """Return the stream with the shapes that the traced tensors have after pooling."""
        selection = self._selection
        if not selection.saves_by_name(len(trace.names)):
            return stream.changed(embedding_shape=selection.get_shape(trace.layouts, stream.model))
        parts = {}
        for name, layout in zip(trace.names, trace.layouts, strict=True):
            key = self._key_prefix + name
            if key in RESERVED_KEYS:
                cause = Message("{modules}: {} is the name of another array in the outputs", key)
                raise SettingsError(cause, hints=["choose the last submodule inside it"])
            parts[key] = selection.get_shape([layout], name)
        return stream.changed(embedding_shape=(sum(map(math.prod, parts.values())),), vf_parts=parts)
