"""The released keywords of the functions in `api`."""

from __future__ import annotations

from typing import Any

from .analysis import adapt_analysis


def adapt_api(api: Any) -> None:
    adapt_analysis(api)
