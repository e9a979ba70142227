"""Classes that restore results which were pickled by an earlier release."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import lru_cache, partial
from typing import Any

from ..errors import OutputError
from ..outputs.readers.load_features import iter_features
from ..results import Features, LazyArrays
from ..results.lazy_features import LazyFeatures
from ..runner import dry_run


class Values(LazyArrays):
    """Unpickles the `LazyArrays` of an earlier release. Attributes that were added later get their defaults."""

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update({**vars(LazyArrays({})), **state})


class Plan(dry_run.Plan):
    """Unpickles the `Plan` of an earlier release. Attributes that were added later get their defaults."""

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update({**vars(dry_run.Plan("")), **state})


class Placeholder:
    """Stands in for a removed class or function that old pickles refer to. It only stores the pickled attributes."""

    def __init__(self, root: Any = None, *arguments: Any) -> None:
        self.root = root

    def load(self) -> None:
        """Do nothing. Old pickles refer to this method, so it has to exist."""


class StoragePlaceholder(Placeholder):
    """Stands in for the storage object in an old pickle, from which only the output folder is needed."""


class StoredFeatures(LazyFeatures):
    """Unpickles lazily loaded features of an earlier release.

    The pickled loader no longer works, so it is replaced by a loader that searches the output folder for features with
    the same metadata.
    """

    def __setstate__(self, state: dict[str, Any]) -> None:
        loader = state["load"]
        if loader.func is not _load_by_metadata:
            storage = next(part for part in _iter_parts(loader) if isinstance(part, StoragePlaceholder))
            root = vars(storage).get("_root") or storage.root  # prefer `_root`, which is an absolute path
            array_type = "torch" if "torch" in loader.args else "numpy"
            loader = partial(_load_by_metadata, str(root), _get_key(state["record"]), array_type)
        vars(self).update(state, load=loader)


def _iter_parts(value: Any) -> Iterator[Any]:
    """Yield a pickled loader and, recursively, the objects that it refers to."""
    yield value
    if isinstance(value, partial):
        parts = [getattr(value.func, "__self__", None), *value.args]
    else:
        parts = list(vars(value).values()) if isinstance(value, Placeholder) else []
    for part in parts:
        yield from _iter_parts(part)


def _get_key(metadata: dict[str, Any]) -> str:
    return json.dumps([metadata.get(name) for name in ("feature", "settings", "source")], sort_keys=True)


@lru_cache(maxsize=1)
def _list_features(root: str, array_type: Any) -> dict[str, LazyFeatures]:
    return {_get_key(features.record): features for features in iter_features(root, to=array_type)}


def _load_by_metadata(root: str, key: str, array_type: str) -> Features:
    features = _list_features(root, array_type).get(key)
    if features is None:
        raise OutputError(f"{root}: the pickled features are no longer in this folder; extract them again")
    return vars(features)["load"]()
