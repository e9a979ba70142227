"""Support for the legacy call `table(save_to=…)`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ..analysis.table.table import open_table


def save_table(table: Callable[..., Any], /, *arguments: Any, save_to: Any, **keywords: Any) -> Any:
    """Run `table(save_to=…)`, which writes the table to a file and returns None, without holding it in memory."""
    if "output" in keywords:
        raise TypeError("table() got both output and save_to, its former name")
    if save_to is None:
        return table(*arguments, **keywords)
    # Opening the table writes the file.
    with open_table(*arguments, output=save_to, **keywords):
        return None
