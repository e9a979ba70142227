"""Runs a model to find its output keys, shapes and dtypes. Users' models are run even with declared shapes."""

import math
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ...errors import SettingsError
from ...runtimes.base import Array
from ...settings.feature_settings import get_segmentation_settings
from ...settings.sampling_choices import SamplingChoices
from ..extractor import ExtractorCore, create_probe_context, has_local_weights
from ..layers.selection import RESERVED_KEYS
from ..stream import UNKNOWN_SHAPE, Stream
from .probe import ModelProbe
from .probe_result import BatchFactory, PackedLayout, ProbeResult, Shape

if TYPE_CHECKING:
    from torch import nn


def infer_shapes(extractor: ExtractorCore, device: str | None, *, is_dry_run: bool = False) -> ExtractorCore:
    """Return a copy of the extractor whose output shapes were found by running the models on test input (probing).

    A stream is probed if it declares no shape, or if its model is the user's own.

    A dry run downloads weights only if it needs them to find a shape.

    Raises:
        SettingsError: A model whose shape is unknown returns outputs that cannot be saved.
    """
    streams = []
    for stream in extractor.streams:
        if stream.probe is not None:  # `select_outputs` has already probed this stream
            streams.append(stream)
        elif stream.embedding_shape == UNKNOWN_SHAPE:
            if not _has_one_pass_per_embedding(stream):
                raise SettingsError(f"{stream.model} lacks `dimension`", hints=["add it as a class attribute"])
            streams.append(_OutputProbe(create_probe_context(extractor), stream, device).attach())
        elif stream.is_custom and (not is_dry_run or has_local_weights(extractor)):
            streams.append(_probe_declared(extractor, stream, device))
        else:
            streams.append(stream)
    return extractor.changed(streams=streams)


def _has_one_pass_per_embedding(stream: Stream) -> bool:
    return bool(stream.chain()) and not (stream.encodes or stream.steps or stream.join or stream.is_autoregressive)


def _probe_declared(extractor: ExtractorCore, stream: Stream, device: str | None) -> Stream:
    if stream.is_frame_sized or not _has_one_pass_per_embedding(stream):
        return stream
    return _OutputProbe(create_probe_context(extractor), stream, device).attach()


class _OutputProbe(ModelProbe[PackedLayout]):
    """Probes a model's own output, which is a tensor or a dictionary of tensors."""

    def attach(self) -> Stream:
        """Probe the model. Unless it is known to return one tensor of floats, wrap it in `PackedOutputs`."""
        stream = super().attach()
        if self.is_deferred or self.has_layout_per_size or self.has_integers or self.test_result.details.is_in_list:
            stream = stream.changed(build_model=self._build_packed)
            self._host.stream = stream
        return stream

    def report(self, result: ProbeResult[PackedLayout]) -> None:
        super().report(result)
        model = self.stream.model
        for name in result.details.part_shapes:
            if name in RESERVED_KEYS or not re.fullmatch(r"\w[\w.-]*", name):
                cause = f"{model} returns the key {name!r}, which is reserved or cannot be part of a file name"
                raise SettingsError(cause, hints=["rename it"])
        if result.details.integer_dtypes and self._takes_means():
            self.warn_once(f"the integers of {model} are averaged over each time step, and saved as floats")

    @property
    def has_declared_shape(self) -> bool:
        return self.stream.embedding_shape != UNKNOWN_SHAPE

    @property
    def has_layout_per_size(self) -> bool:
        return bool(self.test_result.details.part_shapes)

    @property
    def has_integers(self) -> bool:
        return bool(self.test_result.details.integer_dtypes)

    def prepare_model(self, model: nn.Module, make_batch: BatchFactory) -> tuple[nn.Module, PackedLayout]:
        from .packed_outputs import PackedOutputs

        packed = PackedOutputs(model, self.stream.model)
        return packed, packed.layout

    def parse_details(self, values: dict[str, Any]) -> PackedLayout:
        return PackedLayout(**values)

    def split_features(self, features: Array, details: PackedLayout) -> list[Array]:
        if not details.part_shapes:
            return [features]
        part_ends = np.cumsum([math.prod(shape) for shape in details.part_shapes.values()])
        return np.split(features, part_ends[:-1], axis=1)

    def fit_to_items(self, stream: Stream, item_shape: Shape) -> Stream:
        layout = self.run(item_shape).details
        parts = {self._to_key(name): tuple(shape) for name, shape in layout.part_shapes.items()}
        if layout.integer_dtypes and not self._takes_means():
            dtypes = {self._to_key(name): dtype for name, dtype in layout.integer_dtypes.items()}
            stream = stream.changed(integer_dtypes=dtypes)
        return super().fit_to_items(stream, item_shape).changed(parts=parts or stream.parts)

    def _build_packed(self, checkpoint: Path) -> nn.Module:
        from .packed_outputs import PackedOutputs

        return PackedOutputs(self.stream.build_model(checkpoint), self.stream.model)

    def _to_key(self, name: str) -> str:
        if not name:
            return self.stream.key
        return f"{self.stream.key}_{name}" if self._context.has_several_streams else name

    def _takes_means(self) -> bool:
        settings = self._context.settings
        _, reduction = get_segmentation_settings(settings)
        return SamplingChoices.from_settings(settings).has_steps or reduction == "mean"
