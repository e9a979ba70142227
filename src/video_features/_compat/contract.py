"""Keeps the legacy attributes and constructor keywords of `Stream` and `Extractor` working for plug-ins.

In earlier releases, `Stream` had fields such as `margin`, which are now methods that a subclass overrides. It also had
the methods that are now in `ModelHost`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from .._utils.legacy_names import add_attribute_aliases, rename_keywords
from ..extraction.extractor import Extractor, count_test_samples, has_local_weights
from ..extraction.inference.batching import Batcher, collate_crop
from ..extraction.inference.model_host import ModelHost, get_model_host
from ..extraction.stream import REMOVED_FIELDS, RENAMED_FIELDS, ModelSlot, Stream, list_outputs, split_outputs
from ..extraction.time_steps import TimeSteps
from .attributes import add_method_aliases

STREAM_ATTRIBUTES = {
    "frames_per_row": "frames_per_embedding",
    "row_shape": "output_shape",  # `row_shape` included the axis of the crops
    "rows": "count_embeddings",
    "rows_are_large": "has_large_output",
    "rows_are_pictures": "is_frame_sized",
    "rows_that_fit": "get_max_batch_size",
}

# These fields are now called `vf_model_file` and so on, because plug-ins may use the plain names for their own
# attributes. A plain name still reaches our field if the plug-in does not define it.
PREFIXED_FIELDS = ("model_file", "model_slot", "parts", "structure")
STREAM_METHODS: dict[str, Callable[..., Any]] = {
    "list_outputs": lambda stream: list_outputs([stream]),
    "unpack": split_outputs,
}
EXTRACTOR_METHODS: dict[str, Callable[..., Any]] = {
    "count_test_samples": count_test_samples,
    "has_local_weights": has_local_weights,
    "list_outputs": lambda extractor: list_outputs(extractor.streams),
}


def adapt_extraction(package: Any) -> None:
    add_attribute_aliases(TimeSteps, {"rows": "count_steps"})
    add_attribute_aliases(Batcher, {"run_all": "flush_all"})
    add_attribute_aliases(ModelHost, {"model": "runner"})
    add_attribute_aliases(ModelSlot, {"runner": "host"})
    _add_stream_attributes(Stream)
    _add_extractor_attributes(Extractor)
    _add_fallbacks(Stream, STREAM_METHODS)
    _add_fallbacks(Extractor, EXTRACTOR_METHODS)


def _add_fallbacks(cls: Any, methods: Mapping[str, Callable[..., Any]]) -> None:
    """Give a class a `__getattr__` that provides `methods` and `PREFIXED_FIELDS`.

    Python calls `__getattr__` only for missing attributes, so a plug-in's own attributes take precedence.
    """

    def get_missing_attribute(self: object, name: str) -> Any:
        if name in methods:
            return partial(methods[name], self)
        return object.__getattribute__(self, f"vf_{name}" if name in PREFIXED_FIELDS else name)

    cls.__getattr__ = get_missing_attribute


def _add_prefixes(instance: Any, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Rename keywords such as `parts` to `vf_parts`, unless the instance has its own attribute of that name."""
    own_names = {*object.__dir__(instance), *instance.__dataclass_fields__}
    return rename_keywords(fields, {name: f"vf_{name}" for name in PREFIXED_FIELDS if name not in own_names})


def _add_stream_attributes(cls: Any) -> None:
    """Add the attribute and method names of earlier releases to the `Stream` class, for plug-ins that use them."""
    add_attribute_aliases(cls, STREAM_ATTRIBUTES)
    add_method_aliases(cls, {"at": "for_frame_rate"})
    cls.margin = property(lambda self: self.get_margin())
    cls.usual_length = property(lambda self: self.get_usual_length())
    cls.generate = property(lambda self: self.generate_embeddings if self.is_autoregressive else None)
    cls.collate_at = None
    cls.run = property(lambda self: get_model_host(self).runner)
    cls.local_weights = property(lambda self: get_model_host(self).local_weights)
    cls.fetch_command = property(lambda self: get_model_host(self).fetch_command)
    cls.batch_size = lambda self, requested: get_model_host(self).choose_batch_size(self, requested)
    cls.on = _load
    cls.input = collate_crop


def _load(stream: Stream, placement: Any, cache_key: str) -> None:
    host = get_model_host(stream)
    host.stream = stream
    host.load(placement, cache_key)


def _add_extractor_attributes(cls: Any) -> None:
    add_attribute_aliases(cls, {"line": "create_pipeline", "shots": "segmenter"})
    add_method_aliases(cls, {"on": "load_on", "division": "create_segmentation", "get_runner": "vf_get_host"})
    cls.previews = False


def construct_extractor(
    construct: Callable[..., None], extractor: Extractor, /, *arguments: Any, **keywords: Any
) -> None:
    keywords.pop("previews", None)  # replaced by the setting `preview`
    construct(extractor, *arguments, **_add_prefixes(extractor, keywords))


def construct_stream(construct: Callable[..., None], stream: Stream, /, *arguments: Any, **fields: Any) -> None:
    overrides = _pop_removed_fields(fields)
    construct(stream, *arguments, **_add_prefixes(stream, fields))
    _override_methods(stream, overrides)


def change_stream(changed: Callable[..., Stream], original: Stream, /, **fields: Any) -> Stream:
    """Call `Stream.changed` with legacy keywords translated to the current fields and methods."""
    if fields.get("crops", original.crops) > 1 and isinstance(fields.get("row_shape"), tuple):
        # The legacy `row_shape` starts with the axis of the crops, which the current field does not include.
        fields["row_shape"] = fields["row_shape"][1:]
    overrides = _pop_removed_fields(fields)
    stream = changed(original, **rename_keywords(_add_prefixes(original, fields), RENAMED_FIELDS))
    _override_methods(stream, overrides)
    return stream


def _pop_removed_fields(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: fields.pop(name) for name in REMOVED_FIELDS if name in fields}


def _override_methods(stream: Stream, overrides: Mapping[str, Any]) -> None:
    """Apply legacy constructor keywords of `Stream` that have since become methods.

    For example, `margin=2` makes `get_margin()` return 2. The methods go into a new subclass, which becomes the class
    of `stream`, so that copies of the stream have them too.
    """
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
        # `at` is the legacy name of `for_frame_rate`. Overriding either name overrides both.
        if collate_at is None:
            methods["at"] = Stream.for_frame_rate
        else:
            methods["at"] = lambda self, fps: self.changed(collate=collate_at(fps))
    if methods:
        base = type(stream)
        subclass = type(base.__name__, (base,), methods)
        object.__setattr__(stream, "__class__", subclass)  # the dataclass is frozen
