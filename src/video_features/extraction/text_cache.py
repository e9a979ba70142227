"""The disk cache of what is derived from text encoders: prompt embeddings, tokenizers and calibrations."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

from ..runtimes.cache_limit import TEXT_CACHE_FOLDER, cache_entry_path, evict_cache_entries, mark_used
from ..storage.disk_cache import read_cache_entry, write_cache_entry


def load_or_compute(key: Any, compute: Callable[[], Any]) -> Any:
    """Return the JSON value that is cached under a JSON key, computing it if it is missing or damaged."""
    name = json.dumps(key)
    path = cache_entry_path(TEXT_CACHE_FOLDER, name)
    if (text := read_cache_entry(path, name)) is not None:
        mark_used(path)
    else:
        write_cache_entry(path, name, text := json.dumps(compute()))
        evict_cache_entries(keep=path)
    return json.loads(text)
