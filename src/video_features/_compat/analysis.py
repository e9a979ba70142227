"""The released keywords and fields of search, table, classify, compare and duplicates."""

from __future__ import annotations

import copy
import dataclasses
import functools
from collections.abc import Callable
from typing import Any

from .signatures import adapt_class, adapt_function, rename_keywords

FOLDER = {"output_path": "folder"}
FOLDER_AND_OUTPUT = {**FOLDER, "save_to": "output"}
# {function: {released keyword: current keyword}}
RENAMED_KEYWORDS = {
    "classify": FOLDER,
    "compare": {"scores": "metrics", "save_summary": "output"},
    "find_duplicates": FOLDER_AND_OUTPUT,
    "search": FOLDER_AND_OUTPUT,
    "table": FOLDER_AND_OUTPUT,
}
RENAMED_PAIR_FIELDS = {
    "video": "path",
    "start": "start_seconds",
    "end": "end_seconds",
    "twin": "match_path",
    "twin_start": "match_start_seconds",
    "twin_end": "match_end_seconds",
}


def adapt_analysis(api: Any) -> None:
    """Adapt the functions that `api` exports."""
    for name, renamed in RENAMED_KEYWORDS.items():
        adapted = adapt_function(getattr(api, name), renamed)
        adapted.__module__ = api.__name__  # where pickle looks
        setattr(api, name, adapted)
    api.table = _stream_to_released_destination(api.table)


def _stream_to_released_destination(table: Callable[..., Any]) -> Callable[..., Any]:
    """Unlike `output=`, `save_to=` returns None, and so never holds the table in memory."""
    from ..analysis.table.table import open_table

    @functools.wraps(table)
    def adapted(*arguments: Any, **keywords: Any) -> Any:
        if keywords.get("save_to") is None or "output" in keywords:
            return table(*arguments, **keywords)
        with open_table(*arguments, **rename_keywords(keywords, FOLDER_AND_OUTPUT)):
            return None

    return adapted


def adapt_duplicates(duplicate_pairs: Any) -> None:
    """`dataclasses.asdict` and pandas keep seeing the released fields of `Pair`, which the table of pairs also has."""
    cls = duplicate_pairs.Pair
    construct = cls.__init__

    def rename(values: dict[str, Any]) -> dict[str, Any]:
        # A current name takes precedence, as `dataclasses.replace` also passes every released one.
        released = {new: values[old] for old, new in RENAMED_PAIR_FIELDS.items() if old in values}
        return released | {name: value for name, value in values.items() if name not in RENAMED_PAIR_FIELDS}

    def initialize(self: Any, *arguments: Any, **keywords: Any) -> None:
        construct(self, *arguments, **rename(keywords))

    def restore(self: object, state: dict[str, Any]) -> None:
        vars(self).update(rename(state))

    adapt_class(cls, RENAMED_PAIR_FIELDS)
    cls.__init__ = functools.wraps(cls.__init__)(initialize)
    cls.__setstate__ = restore
    released_names = {new: old for old, new in RENAMED_PAIR_FIELDS.items()}
    fields = list(map(copy.copy, dataclasses.fields(cls)))
    for field in fields:
        field.name = released_names.get(field.name, field.name)
    cls.__dataclass_fields__ = {field.name: field for field in fields}
