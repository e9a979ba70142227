"""The released keywords of the functions in `api`."""

from __future__ import annotations

from typing import Any

from .analysis import adapt_analysis
from .signatures import adapt_function

# {function: {released keyword: current keyword}}
RENAMED = {
    "convert": {"output_path": "folder", "to": "format", "into": "output"},
    "cut": {"into": "output"},
    "push": {"output_path": "folder"},
    "status": {"output_path": "folder"},
}


def adapt_api(api: Any) -> None:
    for name, renamed in RENAMED.items():
        adapted = adapt_function(getattr(api, name), renamed)
        adapted.__module__ = api.__name__  # where pickle looks for it
        setattr(api, name, adapted)
    adapt_analysis(api)
