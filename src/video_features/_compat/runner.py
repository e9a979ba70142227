"""The released fields of `Status`."""

from __future__ import annotations

import inspect
from typing import Any

from .signatures import adapt_class

RENAMED_STATUS_FIELDS = {"otherwise": "conflicting"}


def adapt_status(status: Any) -> None:
    signature = inspect.signature(status.Status)
    adapt_class(status.Status, RENAMED_STATUS_FIELDS)
    status.Status.__signature__ = signature  # `conflicting` was released too, as a positional parameter
