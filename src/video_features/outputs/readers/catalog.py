"""Lists an output folder without reading the sidecar files that have not changed since the last listing.

The catalog is only a cache, in the user's cache folder. An entry is used only while its sidecar has the same size and
modification time, so deleting the catalog changes no answer.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
from typing import Any, TypeVar

from ...media.timeline.segments import make_segment
from ...storage.index_cache import LISTING_KEY, IndexCache, has_index_cache
from ...storage.locations import Location
from ..provenance import OutputMetadata, Provenance, SourceMetadata
from .base import SavedOutput
from .discovery import iter_outputs
from .output_folder import ListingCache

T = TypeVar("T")
MIN_LOCAL_SIDECARS = 200  # fewer are read faster than the catalog is opened
ENTRIES_PER_CHUNK = 10_000
SHARED_FIELDS = ("provenance", "runtime", "arrays", "gathered")  # of `OutputMetadata`; equal for most videos of a run


def list_outputs(
    root: Location,
    *,
    subfolders: Collection[str] | None = None,
    with_unfinished: bool = False,
    limit: int | None = None,
    listing: ListingCache | None = None,
) -> list[SavedOutput]:
    """Return the first `limit` outputs of `iter_outputs`, by default all.

    Args:
        listing: Pass the same one, initially `{}`, to repeated calls, to keep the catalog in memory between them.
    """
    listing = {} if listing is None else listing
    if not listing and has_index_cache(root):
        listing.update(_read_catalog(root))
    before = dict(listing)  # a scan replaces the entries of each folder that it visits
    outputs = list(islice(iter_outputs(root, listing, subfolders=subfolders, with_unfinished=with_unfinished), limit))
    if subfolders is None and limit is None:
        deleted_folders = [folder for folder, files in listing.items() if files is before.get(folder)]
        for folder in deleted_folders:
            del listing[folder]
    is_worthwhile = not isinstance(root, Path) or len(outputs) >= MIN_LOCAL_SIDECARS
    if is_worthwhile and _list_versions(listing) != _list_versions(before):
        _write_catalog(root, listing)
    return outputs


def _list_versions(listing: ListingCache) -> list[str]:
    entries = (entry for files in listing.values() for entry in files.values())
    return [version for version, content in entries if isinstance(content, OutputMetadata)]


def _write_catalog(root: Location, listing: ListingCache) -> None:
    entries = [
        (folder, name, version, content)
        for folder, files in listing.items()
        for name, (version, content) in files.items()
        if isinstance(content, OutputMetadata)  # a shard has its own index
    ]
    chunks = [entries[start : start + ENTRIES_PER_CHUNK] for start in range(0, len(entries), ENTRIES_PER_CHUNK)]
    with closing(IndexCache(root)) as cache:
        for number, chunk in enumerate(chunks):
            cache.put(LISTING_KEY, number, _encode(chunk))
        cache.put(LISTING_KEY, len(chunks), b"")  # marks the end: a longer catalog may have left more chunks


def _encode(entries: list[tuple[str, str, str, OutputMetadata]]) -> bytes:
    """Serialize sidecars as JSON. The `SHARED_FIELDS` are written once for each combination of their values."""
    combinations: list[dict[str, Any]] = []
    rows = []
    for folder, name, version, metadata in entries:
        shared = {field: getattr(metadata, field) for field in SHARED_FIELDS}
        if shared not in combinations:
            combinations.append(shared)
        own = {field: value for field, value in vars(metadata).items() if field not in shared and value is not None}
        rows.append([folder, name, version, combinations.index(shared), {**own, "source": metadata.source.as_json()}])
    combinations = [{**shared, "provenance": shared["provenance"].as_json()} for shared in combinations]
    return json.dumps([combinations, rows], separators=(",", ":")).encode()


def _read_catalog(root: Location) -> ListingCache:
    listing: ListingCache = {}
    # If the catalog is damaged, the remaining sidecars are read from their files.
    with closing(IndexCache(root)) as cache, suppress(ValueError, LookupError, TypeError, AttributeError):
        number = 0
        while chunk := cache.get(LISTING_KEY, number):
            _decode(chunk, listing)
            number += 1
    return listing


def _decode(chunk: bytes, listing: ListingCache) -> None:
    """Add the sidecars that `_encode` has serialized to `listing`."""
    combinations, rows = json.loads(chunk)
    for shared in combinations:
        shared["provenance"] = Provenance.from_json(shared["provenance"])
    for folder, name, version, combination, fields in rows:
        fields.update(combinations[combination])
        source = fields["source"]
        if "segment" in source:
            source["segment"] = make_segment(**source["segment"])
        fields["source"] = _restore(SourceMetadata, source)
        listing.setdefault(folder, {})[name] = version, _restore(OutputMetadata, fields)


def _restore(cls: type[T], fields: dict[str, Any]) -> T:
    """Create a dataclass from fields that were validated before, as `pickle` does. `__init__` is ten times slower."""
    instance = object.__new__(cls)
    object.__setattr__(instance, "__dict__", fields)
    return instance
