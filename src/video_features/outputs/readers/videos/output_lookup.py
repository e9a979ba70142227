"""`OutputLookup`: finds outputs in a listing by their catalog entries, without restoring any metadata.

Two outputs can belong to one video only if a chain of equal stems connects them:

    output       video                                stems
    clip/a       /old/a.mp4                           a         ─┐
    shots/trip   /new/trip.mp4, formerly /old/a.mp4   trip, a   ─┴─ related, so they are grouped together
    clip/b       /old/b.mp4                           b             not looked at for a question about `a`
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import TypeVar

from ....media.identification.identity import get_stem
from ....storage.file_versions import is_unchanged_at
from ....storage.paths.locations import display_location, is_absolute_anywhere
from ....storage.paths.member_paths import get_sample_path
from ....storage.paths.spellings import fold_name
from ...legacy_fingerprints import LegacyFingerprints
from ...provenance import SourceMetadata
from ..caching.catalog_entry import CatalogEntry

Key = TypeVar("Key")


class OutputLookup:
    """Returns positions in a list of entries. Each table is built when it is first needed."""

    def __init__(self, entries: Sequence[CatalogEntry], fingerprints: LegacyFingerprints) -> None:
        self._entries = entries
        self._fingerprints = fingerprints

    def find_names(self, names: Iterable[str]) -> list[int]:
        """Return the outputs that paths or output names may mean, judging by their last part."""
        last_parts = map(_get_last_part, names)
        stems = {stem for part in last_parts for stem in (part, get_stem(part))}
        return [position for stem in stems for position in self._by_stem.get(stem, ())]

    def find_sample(self, sample_digest: str | None) -> Sequence[int]:
        return self._by_sample.get(sample_digest, ()) if sample_digest else ()

    def find_size_and_time(self, size_bytes: int | None, modified_ns: int | None) -> Sequence[int]:
        return self._by_size_and_time.get((size_bytes, modified_ns), ())

    def find_recorded_path(self, path: str) -> Sequence[int]:
        return self._by_path.get(path, ())

    def with_related(self, positions: Iterable[int]) -> list[int]:
        """Return these outputs and all that may belong to the same videos, in order."""
        found = set(positions)
        seen_stems = set[str]()
        pending = list(found)
        while pending:
            for stem in _list_stems(self._entries[pending.pop()]) - seen_stems:
                seen_stems.add(stem)
                pending += (position for position in self._by_stem[stem] if position not in found)
                found.update(self._by_stem[stem])
        return sorted(found)

    def list_contested(self) -> list[int]:
        """Return the outputs that may not be their video's only one of a model. Most are, which needs no grouping."""
        contested = set[int]()
        for positions in self._by_stem.values():
            if len(positions) > 1:
                entries = [self._entries[position] for position in positions]
                roles = {
                    (entry.kind_text and entry.kind.provenance.model_label, entry.segment_key) for entry in entries
                }
                if len(roles) < len(entries) or len({entry.path for entry in entries}) > 1:
                    contested.update(positions)
        return self.with_related(contested)

    def list_displaced(self) -> list[int]:
        """Return the outputs of local videos whose recorded path does not have the recorded size and time now."""
        return [
            position
            for position, entry in enumerate(self._entries)
            if is_absolute_anywhere(entry.path) and not is_unchanged_at(entry.path, entry)
        ]

    @cached_property
    def _by_stem(self) -> dict[str, list[int]]:
        by_stem = defaultdict[str, list[int]](list)
        for position, entry in enumerate(self._entries):
            for stem in _list_stems(entry):
                by_stem[stem].append(position)
        return by_stem

    @cached_property
    def _by_sample(self) -> dict[str | None, list[int]]:
        return _group_positions(entry.sample_digest or self._get_logged_sample(entry) for entry in self._entries)

    @cached_property
    def _by_size_and_time(self) -> dict[tuple[int | None, int | None], list[int]]:
        return _group_positions((entry.size_bytes, entry.modified_ns) for entry in self._entries)

    @cached_property
    def _by_path(self) -> dict[str, list[int]]:
        return _group_positions(entry.path for entry in self._entries)

    def _get_logged_sample(self, entry: CatalogEntry) -> str | None:
        return self._fingerprints.complete(
            SourceMetadata(entry.path, entry.size_bytes, entry.modified_ns)
        ).sample_digest


def _group_positions(keys: Iterable[Key]) -> dict[Key, list[int]]:
    groups = defaultdict[Key, list[int]](list)
    for position, key in enumerate(keys):
        groups[key].append(position)
    return groups


def _list_stems(entry: CatalogEntry) -> set[str]:
    """Return the last part of the output name, and the stems of the video's current and former paths."""
    stem = get_stem(_get_last_part(entry.path or entry.name))
    stems = {_get_last_part(entry.name), stem}
    if "." in stem and get_sample_path(entry.path) is not None:
        stems.add(stem.partition(".")[0])  # its WebDataset key
    for path in entry.former_paths or ():
        stems.add(get_stem(_get_last_part(path)))
    return stems


def _get_last_part(name: str) -> str:
    """Letter case and the form of accents are ignored, as on macOS."""
    if "://" in name:
        name = display_location(name)
    last = name.rstrip("/\\").rpartition("/")[2].rpartition("\\")[2]
    return fold_name(last)
