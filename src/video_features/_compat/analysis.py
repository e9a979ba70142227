"""The released keywords and fields of search, table, classify, compare and duplicates."""

from __future__ import annotations

from typing import Any


def adapt_analysis(api: Any) -> None:
    """Adapt the functions that `api` exports."""


def adapt_duplicates(duplicate_pairs: Any) -> None:
    """Adapt the results."""
