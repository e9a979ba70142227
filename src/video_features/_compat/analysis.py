"""The released keyword `save_to` of `table`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ..analysis.table.table import open_table


def save_table(table: Callable[..., Any], /, *arguments: Any, save_to: Any, **keywords: Any) -> Any:
    """Unlike `output=`, `save_to=` returns None, and so never holds the table in memory."""
    if "output" in keywords:
        raise TypeError("table() got both output and save_to, its former name")
    if save_to is None:
        return table(*arguments, **keywords)
    with open_table(*arguments, output=save_to, **keywords):
        return None
