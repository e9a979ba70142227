"""The released keywords of the functions in `api`."""

from __future__ import annotations

import inspect
from typing import Any

from .analysis import adapt_analysis
from .signatures import adapt_function, extend_signature

# {function: {released keyword: current keyword}}
RENAMED = {
    "convert": {"output_path": "folder", "to": "format", "into": "output"},
    "cut": {"into": "output"},
    "push": {"output_path": "folder"},
    "status": {"output_path": "folder"},
}
# These still work through `**settings`, but programs that read a signature must find them too.
FORMERLY_NAMED_SETTINGS = {
    "embed_text": ["model_name"],
    "extract": ["model_name", "extraction_fps", "output_path", "on_extraction"],
    "load": ["model_name", "extraction_fps"],
    "plan": ["model_name", "extraction_fps"],
}


def adapt_api(api: Any) -> None:
    for name, renamed in RENAMED.items():
        adapted = adapt_function(getattr(api, name), renamed)
        adapted.__module__ = api.__name__  # where pickle looks for it
        setattr(api, name, adapted)
    for name, settings in FORMERLY_NAMED_SETTINGS.items():
        function = getattr(api, name)
        function.__signature__ = extend_signature(inspect.signature(function), {}, dict.fromkeys(settings, api.DEFAULT))
    adapt_analysis(api)
