"""Substitutes for parts of a user's model, from which its alias digests are computed.

Two versions of a model that share any digest count as the same model. See `outputs.code_versions`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import product
from typing import Any

import numpy as np

from ...extraction.extractor import Extractor
from ...outputs.provenance import REVISION_KEY, get_library_versions
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.saved_videos import SavedVideo
from ...results import Features, Outcome
from ...results.lazy_arrays import LazyArrays
from .base import ModelIdentity

Substitute = Callable[[object], object]  # returns the values that it does not replace


def to_meaning(feature: str, value: object) -> object:
    """Replace one of our objects by what determines its values, and a structured array by its unpadded fields."""
    if isinstance(value, np.ndarray | np.void) and value.dtype.names:
        return [(name, value[name]) for name in value.dtype.names]
    if isinstance(value, Extractor) and value.vf_loader is not None:
        provenance = value.provenance()
        settings = provenance.get_compared_settings()
        results = [signature.cache_key for signature in provenance.signatures.values()]
        return [str(value.feature), sorted(settings.items()), provenance.fast is None, value.predicts, results]
    if isinstance(value, Outcome):
        return [value.location, value.features]
    if isinstance(value, Features):
        times = [value.start_seconds, value.end_seconds, float(value.fps), value.padded_frames]
        return [value.name, LazyArrays.wrap(value.values), value.scales, times, value.texts, value.predictions]
    if isinstance(value, LazyArrays):  # hashed here, because each memory map would keep a file open
        return [(key, value.shape(key), hashlib.sha256(value.view(key).ravel().data).digest()) for key in value]
    if isinstance(value, OutputIndex | SavedVideo):
        outputs = value.listing.outputs if isinstance(value, OutputIndex) else value.all_outputs
        return {output.copy() for output in outputs if output.feature != feature}  # without the model's own outputs
    if isinstance(value, SavedOutput):
        checksums = value.metadata.checksums
        return [value.name, value.model_label, sorted(checksums.items()) if checksums else value.version]
    return value


def list_legacy_substitutes() -> list[Substitute]:
    """Return substitutes that reproduce the digests of 0.4.0 and 0.5.0, which saved no aliases. Add no release."""
    installed = get_library_versions()["video_features"]  # an editable install keeps its version number
    return [partial(_as_released, *release) for release in product({"0.4.0", "0.5.0", installed}, ["5", "6"])]


def _as_released(version: str, revision: str, value: Any) -> object:
    if isinstance(value, ModelIdentity):
        return replace(value, aliases=[], aliases_without_paths=[], details={}, checkpoints="", covers_weights=False)
    is_record = isinstance(value, dict) and {"feature", "versions", "shapes"} <= value.keys()
    if not is_record or not isinstance(value["versions"], dict):
        return value
    versions = {name: text for name, text in value["versions"].items() if name != "opencv"}  # added since
    if versions != get_library_versions():  # only fresh `Features` change with the release
        return value
    record = value | {"versions": versions | {"video_features": version, REVISION_KEY: revision}}
    if "code" in record:
        released = ("digest", "digest_without_paths", "tensors", "time_steps", "part_hashes")
        record["code"] = {name: item for name, item in record["code"].items() if name in released}
    return record
