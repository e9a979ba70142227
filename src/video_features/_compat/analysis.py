"""The released keywords and fields of search, table, classify, compare and duplicates."""

from __future__ import annotations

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
        if keywords.get("save_to") is None:
            return table(*arguments, **keywords)
        with open_table(*arguments, **rename_keywords(keywords, FOLDER_AND_OUTPUT)):
            return None

    return adapted


def adapt_duplicates(duplicate_pairs: Any) -> None:
    """Adapt the results."""
    adapt_class(duplicate_pairs.Pair, RENAMED_PAIR_FIELDS)
