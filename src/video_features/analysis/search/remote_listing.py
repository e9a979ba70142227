"""List the outputs in object storage without downloading every sidecar file for every search."""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import datetime

from ...outputs.provenance import OutputMetadata
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.discovery import iter_outputs
from ...outputs.readers.output_folder import ListingCache
from ...storage import FileStat
from ...storage.locations import Location
from .index_cache import LISTING_KEY, IndexCache


def list_remote_outputs(root: Location, cache: IndexCache) -> list[SavedOutput]:
    """Like `iter_outputs`, but only the sidecars that changed since the previous call are read."""
    stored, listing = cache.get(LISTING_KEY, 0), ListingCache()
    with suppress(ValueError, KeyError, TypeError, AttributeError):  # damaged: the rest is read again
        for folder, path, size, version, modified, metadata in json.loads(stored or "[]"):
            stat = FileStat(size, version, datetime.fromisoformat(modified))
            listing.setdefault(folder, {})[path] = stat, OutputMetadata.from_json(metadata)
    outputs = list(iter_outputs(root, listing))
    sidecars = [
        (folder, path, stat.size_bytes, stat.version, stat.modified.isoformat(), content.as_json())
        for folder, files in listing.items()
        for path, (stat, content) in files.items()
        if isinstance(content, OutputMetadata)
    ]
    if (current := json.dumps(sidecars).encode()) != stored:
        cache.put(LISTING_KEY, 0, current)
    return outputs
