"""The released fields of `Status`."""

from __future__ import annotations

from typing import Any

from .signatures import adapt_class

RENAMED_STATUS_FIELDS = {"otherwise": "conflicting"}


def adapt_status(status: Any) -> None:
    adapt_class(status.Status, RENAMED_STATUS_FIELDS)
