"""Makes the streams of any extractor return the layers, submodules or feature map that its settings select."""

import logging
import math
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ...errors import SettingsError
from ...messages import LOGGED_BY_PARENT, Message
from ..extractor import ExtractorCore, create_probe_context
from ..probing.probe import ModelProbe, ProbeContext
from ..probing.probe_result import BatchFactory, Shape
from ..stream import Stream, identity
from .selection import RESERVED_KEYS, OutputSelection, TracedOutputs

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)


def select_outputs(extractor: ExtractorCore, device: str | None) -> ExtractorCore:
    """Return an extractor that computes what `pool`, `layers` or `modules` select. This may run the model.

    Raises:
        SettingsError: The model has no such output.
        WeightsError: Its checkpoint cannot be loaded.
    """
    structure = extractor.streams[0].structure
    selection = OutputSelection.from_settings(extractor.settings)
    # Nothing changes if the default output is wanted, or if the model implements `pool` and `layers` itself.
    if selection.is_default or (structure.selects_layers and not selection.modules):
        return extractor
    streams = [_select_in_stream(extractor, stream, selection, device) for stream in extractor.streams]
    # Half precision is known to be accurate only for a model's final embedding.
    return extractor.changed(streams=streams, fast_choices=extractor.fast_choices.without_half_precision())


def _select_in_stream(
    extractor: ExtractorCore, stream: Stream, selection: OutputSelection, device: str | None
) -> Stream:
    """Return a copy of a stream (a model with its preprocessing) that outputs the selected layers or modules.

    The model's host, which loads and runs it, is switched to the copy. Raises SettingsError unless a single forward
    pass computes the embedding, which rules out optical flow and speech recognition, for example.
    """
    if stream.is_frame_sized or stream.encodes or stream.join or stream.is_autoregressive or not stream.chain():
        cause = Message("{}: {} does not compute its embedding in one forward pass", selection.setting, extractor.name)
        raise SettingsError(cause, hints=["remove this setting"])
    if stream.steps is not None:  # the model returns several time steps per window
        selection = selection.for_time_steps(stream.model)
    probe = SelectionProbe(create_probe_context(extractor), stream, selection, device)
    selected = probe.attach().changed(
        build_model=probe.build_reader,
        postprocess=identity,  # the family's postprocessing suits only its final embedding
        is_normalized=False,
        load_text_encoder=None,
    )
    extractor.get_host(stream).stream = selected  # the probe has created the host with the original stream
    return selected


class SelectionProbe(ModelProbe[TracedOutputs]):
    """Finds the tensors that `pool`, `layers` or `modules` select, and probes a wrapped model that returns them."""

    def __init__(self, context: ProbeContext, stream: Stream, selection: OutputSelection, device: str | None) -> None:
        super().__init__(context, stream, device)
        self._selection = selection
        self._key_prefix = f"{stream.key}_" if context.has_several_streams else ""
        self._is_built_in = context.is_built_in and not stream.is_custom
        self._is_attached = False
        self._reported_topics: set[str] = set()

    def attach(self) -> Stream:
        stream = super().attach()
        self._is_attached = True
        return stream

    def prepare_model(self, model: nn.Module, make_batch: BatchFactory) -> tuple[nn.Module, TracedOutputs]:
        from .token_pooling import SubmoduleReader
        from .tracing import ModelTrace

        trace = ModelTrace(model, make_batch, self.stream.model, self.stream.structure).select(self._selection)
        self._with_shapes(self.stream, trace)  # called only to raise SettingsError if the tensors cannot be pooled
        return SubmoduleReader(model, [trace], self._selection, predicts=False), trace

    def parse_details(self, values: dict[str, Any]) -> TracedOutputs:
        return TracedOutputs.from_json(values)

    def fit_to_items(self, stream: Stream, item_shape: Shape) -> Stream:
        trace = self.run(item_shape).details
        self._warn_about_guesses(trace)
        return self._with_shapes(stream, trace)

    def _warn_about_guesses(self, trace: TracedOutputs) -> None:
        guess = trace.guess
        # The guessed tensor might hold class scores instead of features. Built-in models never pool class scores, so
        # they get a warning only if the guess is ambiguous.
        if guess is not None and (guess.is_ambiguous or not self._is_built_in):
            warning = guess.describe(self.stream.model, trace.input_size[0])
            # Deduplicate by place: the warning's text contains shapes, which differ between input sizes.
            self._warn_once_per_run(warning, topic=guess.place)
        for name, layout in zip(trace.names, trace.layouts, strict=True):
            doubt = self._selection.describe_doubt([layout], name)
            if doubt is not None:
                self._warn_once_per_run(doubt, topic=doubt)

    def _warn_once_per_run(self, warning: Message, *, topic: str) -> None:
        """Log a warning once per topic.

        The parent process logs the same warnings during `attach`, so a worker forwards only later warnings.
        """
        if topic not in self._reported_topics:
            self._reported_topics.add(topic)
            log.warning(warning, extra={LOGGED_BY_PARENT: not self._is_attached})

    def build_reader(self, checkpoint: Path) -> nn.Module:
        from .token_pooling import SubmoduleReader

        model = self.stream.build_model(checkpoint)
        return SubmoduleReader(model, self.findings.details, self._selection, predicts=self.stream.labels is not None)

    def _with_shapes(self, stream: Stream, trace: TracedOutputs) -> Stream:
        """Return the stream with the shapes that the traced tensors have after pooling."""
        selection = self._selection
        if not selection.saves_by_name(len(trace.names)):  # all tensors go into one array
            return stream.changed(embedding_shape=selection.get_shape(trace.layouts, stream.model))
        # Each tensor gets its own array. Until they are stored, the arrays are flattened into a single vector.
        shapes_by_key = {}
        for name, layout in zip(trace.names, trace.layouts, strict=True):
            key = self._key_prefix + name
            if key in RESERVED_KEYS:
                cause = Message("{modules}: {} is the name of another array in the outputs", key)
                raise SettingsError(cause, hints=["choose the last submodule inside it"])
            shapes_by_key[key] = selection.get_shape([layout], name)
        flat_size = sum(map(math.prod, shapes_by_key.values()))
        return stream.changed(embedding_shape=(flat_size,), parts=shapes_by_key)
