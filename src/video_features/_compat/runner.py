"""The released fields of `Status`."""

from __future__ import annotations

from typing import Any


def adapt_status(status: Any) -> None:
    """Adapt the result."""
