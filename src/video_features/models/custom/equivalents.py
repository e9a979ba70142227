"""What the digest of a user's model contains in place of our own objects.

The digest never walks their internals, so that a release can rename or add fields without changing it.
"""

import hashlib
from dataclasses import MISSING, Field, fields, is_dataclass
from typing import Any

import numpy as np

from ...extraction.extractor import ExtractorCore
from ...outputs.comparison.differences import get_identifying_values
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.saved_videos import SavedVideo
from ...results import Features, Outcome
from ...results.lazy_arrays import LazyArrays
from ..extractor import Extractor, get_core

PACKAGE = __name__.partition(".")[0]


def to_meaning(value: object, feature: str) -> object:
    """Replace one of our objects by what determines its values. Return any other object unchanged.

    `feature` is the name of the model that holds the object.
    """
    if isinstance(value, Extractor):
        return _describe_extractor(get_core(value))
    if isinstance(value, Outcome):
        return [value.location, value.features]
    if isinstance(value, Features):
        times = [value.start_seconds, value.end_seconds, float(value.fps), value.padded_frames]
        return [value.name, LazyArrays.wrap(value.values), value.scales, times, value.texts, value.predictions]
    if isinstance(value, LazyArrays):
        return [(key, _read_array(value, key)) for key in value]
    if isinstance(value, OutputIndex | SavedVideo):
        outputs = value.listing.outputs if isinstance(value, OutputIndex) else value.all_outputs
        return {output.copy() for output in outputs if output.feature != feature}  # without the model's own outputs
    if isinstance(value, SavedOutput):
        checksums = value.metadata.checksums
        return [value.name, value.model_label, sorted(checksums.items()) if checksums else value.version]
    if extends_our_dataclass(type(value)):
        return [type(value), _list_chosen_arguments(value), _list_own_attributes(value)]
    return value


def extends_our_dataclass(cls: type) -> bool:
    return is_dataclass(cls) and any(_is_ours(base) and is_dataclass(base) for base in cls.__mro__)


def describe_array(array: np.ndarray[Any, Any]) -> list[object]:
    return [str(array.dtype), array.shape, hashlib.sha256(array.tobytes()).digest()]


def _is_ours(cls: type) -> bool:
    return str(cls.__module__).startswith(f"{PACKAGE}.")


def _read_array(arrays: LazyArrays, key: str) -> object:
    """Return an array, or for a file, a description that has the same digest: each memory map keeps a file open."""
    is_in_memory = key not in arrays.files and not arrays.is_remote
    return arrays.view(key) if is_in_memory else describe_array(arrays.view(key))


def _describe_extractor(extractor: ExtractorCore) -> list[object]:
    provenance = extractor.provenance()
    settings = sorted(get_identifying_values(provenance).items())  # which a new setting does not change
    results = [signature.cache_key for signature in provenance.signatures.values()]
    return [extractor.feature, settings, provenance.fast is None, extractor.predicts, results]


def _list_chosen_arguments(value: Any) -> list[tuple[str, object]]:
    """Return the arguments of a dataclass's constructor that differ from their defaults, sorted by name."""
    chosen = []
    for field in sorted(fields(value), key=lambda field: field.name):
        if not field.init:
            continue
        argument = getattr(value, field.name)
        default = _get_default(field)
        # A user's factory is in no class attribute, so the class's digest does not cover its result.
        has_users_factory = field.default_factory is not MISSING and not _is_our_field(type(value), field)
        if has_users_factory or type(argument) is not type(default) or np.any(argument != default):
            chosen.append((field.name, argument))
    return chosen


def _list_own_attributes(value: Any) -> list[tuple[str, object]]:
    """Return the attributes that a user's subclass sets besides its constructor's arguments."""
    ours = next(base for base in type(value).__mro__ if _is_ours(base))
    if ours is type(value):
        return []
    arguments = {field.name for field in fields(value) if field.init}
    known = {*arguments, *dir(ours), *getattr(ours, "__dataclass_fields__", ())}
    return [(name, attribute) for name, attribute in vars(value).items() if name not in known]


def _is_our_field(cls: type, field: Field[Any]) -> bool:
    our_bases = filter(_is_ours, cls.__mro__)
    return any(getattr(base, "__dataclass_fields__", {}).get(field.name) is field for base in our_bases)


def _get_default(field: Field[Any]) -> object:
    return field.default if field.default_factory is MISSING else field.default_factory()
