"""Adapts the released `Stream` and `Extractor` to the current ones.

A released stream had a field for what is now an overridden method, and held its own loaded model.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from ..extraction.batching import Batcher, collate_crop
from ..extraction.extractor import Extractor
from ..extraction.model_card import ModelCard
from ..extraction.stream import Stream, normalize_embeddings
from ..extraction.stream_model import StreamModel
from ..extraction.time_steps import TimeSteps
from .signatures import adapt_class, add_attribute_aliases, add_method_aliases, rename_keywords

STREAM_KEYWORDS = {"build_network": "build_model", "row_shape": "embedding_shape"}
STREAM_ATTRIBUTES = {
    "frames_per_row": "frames_per_embedding",
    "row_shape": "output_shape",  # it included the crops
    "rows": "count_embeddings",
    "rows_are_large": "has_large_output",
    "rows_are_pictures": "is_frame_sized",
    "rows_that_fit": "get_max_batch_size",
}
METHOD_FIELD_DEFAULTS = {"margin": 0, "usual_length": None, "generate": None, "collate_at": None}


class _Inferred(int):
    """A true `is_normalized` that was not declared, but follows from `postprocess=normalize_embeddings`."""


def adapt_extraction(package: Any) -> None:
    adapt_class(ModelCard, {"row": "embedding"})
    add_attribute_aliases(TimeSteps, {"rows": "count_steps"})
    add_attribute_aliases(Batcher, {"run_all": "flush_all"})
    _adapt_stream(Stream)
    _adapt_extractor(Extractor)


def _adapt_stream(cls: Any) -> None:
    copy_with = cls.changed

    def changed(self: Stream, **fields: Any) -> Stream:
        """Return a copy with some fields replaced. It shares the loaded model."""
        if fields.get("crops", self.crops) > 1 and isinstance(fields.get("row_shape"), tuple):
            fields["row_shape"] = fields["row_shape"][1:]
        fields = rename_keywords(fields, STREAM_KEYWORDS)
        overrides = _pop_method_fields(fields)
        stream = copy_with(self, **fields)
        _complete_stream(stream, overrides)
        return stream

    adapt_class(cls, STREAM_KEYWORDS, METHOD_FIELD_DEFAULTS, _initialize_stream)
    add_attribute_aliases(cls, STREAM_ATTRIBUTES)
    add_method_aliases(cls, {"at": "for_frame_rate"})
    cls.changed = changed
    cls.margin = property(lambda self: self.get_margin())
    cls.usual_length = property(lambda self: self.get_usual_length())
    cls.generate = property(lambda self: self.generate_embeddings if self.is_autoregressive else None)
    cls.collate_at = None
    cls.run = property(lambda self: _get_runner(self).model)
    cls.local_weights = property(lambda self: _get_runner(self).local_weights)
    cls.fetch_command = property(lambda self: _get_runner(self).fetch_command)
    cls.batch_size = lambda self, requested: _get_runner(self).choose_batch_size(self, requested)
    cls.on = _load
    cls.input = collate_crop


def _initialize_stream(stream: Stream, construct: Callable[..., None], keywords: dict[str, Any]) -> None:
    overrides = _pop_method_fields(keywords)
    construct(**keywords)
    _complete_stream(stream, overrides)


def _pop_method_fields(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: fields.pop(name) for name in METHOD_FIELD_DEFAULTS if name in fields}


def _complete_stream(stream: Stream, overrides: Mapping[str, Any]) -> None:
    """Infer `is_normalized`, and move the stream to a subclass with the methods that replace the released fields."""
    if not stream.is_normalized or isinstance(stream.is_normalized, _Inferred):
        vars(stream)["is_normalized"] = _Inferred(True) if stream.postprocess is normalize_embeddings else False
    methods: dict[str, Any] = {}
    if "margin" in overrides:
        methods["get_margin"] = lambda self: overrides["margin"]
    if "usual_length" in overrides:
        methods["get_usual_length"] = lambda self: overrides["usual_length"]
    if "generate" in overrides:
        generate = overrides["generate"]
        methods["generate_embeddings"] = Stream.generate_embeddings if generate is None else staticmethod(generate)
    if "collate_at" in overrides:
        collate_at = overrides["collate_at"]
        methods["collate_at"] = staticmethod(collate_at)
        methods["at"] = (
            Stream.for_frame_rate if collate_at is None else lambda self, fps: self.changed(collate=collate_at(fps))
        )
    if methods:
        object.__setattr__(stream, "__class__", type(type(stream).__name__, (type(stream),), methods))


def _get_runner(stream: Stream) -> StreamModel:
    return vars(stream.identity).setdefault("runner", StreamModel(stream))


def _load(stream: Stream, placement: Any, cache_key: str) -> None:
    runner = _get_runner(stream)
    runner.stream = stream
    runner.load(placement, cache_key)


def _adapt_extractor(cls: Any) -> None:
    get_own_runner = cls.get_runner

    def get_runner(self: Extractor, stream: Stream) -> StreamModel:
        """Also attach the runner to the stream, so that it can be reached from there and from other extractors."""
        own = get_own_runner(self, stream)
        runner = vars(stream.identity).setdefault("runner", own)
        runner.fetch_command = own.fetch_command
        return runner

    adapt_class(cls, {"sound": "audio", "sound_rate": "audio_rate"}, {"previews": False}, _initialize_extractor)
    add_attribute_aliases(cls, {"line": "create_pipeline", "shots": "segmenter"})
    add_method_aliases(cls, {"on": "load_on", "division": "create_segmentation"})
    cls.previews = False
    cls.get_runner = get_runner


def _initialize_extractor(extractor: Extractor, construct: Callable[..., None], keywords: dict[str, Any]) -> None:
    keywords.pop("previews", None)  # the setting `preview` decides
    construct(**keywords)
