"""Matches the clips in a folder's journal with the sources of a run, which may have moved."""

import logging
import os
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ..errors import MediaError
from ..media import Identity, identify
from ..media.identification.fingerprint import Fingerprint
from ..media.sources.source_paths import source_exists
from ..outputs.readers.index import describe_paths
from ..outputs.readers.videos.relation import Relation, compare_contents, is_identical, relate
from ..outputs.source_metadata import SourceMetadata
from ..storage.journal import WrittenFile
from ..storage.paths.locations import canonical_location, is_remote
from ..storage.paths.spellings import fold_name
from .source_names import SourceNames, find_hashed_folders, join_source_name

log = logging.getLogger(__name__)

SOURCE_VERSION = "version of the source"  # the key of [size, modification time] in `FileEntry.inputs`
SOURCE_SHA256 = "SHA-256 of the source"  # likewise
MAX_HASHED_BYTES = 1 << 28  # hashing a larger source could take longer than cutting a clip from it


@dataclass(frozen=True)
class FileEntry(WrittenFile):
    """What `cut` records about a file that it wrote. For metadata.csv, only the fields of `WrittenFile` are set.

    Attributes:
        origin: [source, start, end]. The source is a name below `source_folder`, or else a full path or URL.
        source_folder: A hash of the sources' common folder. It is empty in memory once the full path is known, and in
            legacy journals.
        source_digest: The source's `Fingerprint.sample_digest`, if it is known.
        inputs: The settings that the clip was cut with, and the source's size, modification time and SHA-256.
        content: The clip's actual times and number of frames, named as the fields of `Clip`.
        rows: For each table row that led to this clip, its cells other than the path and times.
        text_column: The column that the clip's text file was written from.
    """

    origin: list[Any] = field(default_factory=list)
    source_folder: str = ""
    source_digest: str | None = None
    inputs: dict[str, Any] = field(default_factory=dict)
    content: dict[str, Any] = field(default_factory=dict)
    rows: list[dict[str, Any]] = field(default_factory=list)
    text_column: str | None = None

    @property
    def stem(self) -> str:
        return self.file.rpartition(".")[0]

    @property
    def key(self) -> str:
        return fold_name(self.stem)

    @property
    def source(self) -> str:
        return str(self.origin[0])

    def with_source(self, source: str, source_folder: str = "") -> FileEntry:
        return replace(self, origin=[source, *self.origin[1:]], source_folder=source_folder)

    def describe_source(self) -> SourceMetadata:
        size_bytes, modified_ns = self.inputs[SOURCE_VERSION]
        sha256 = self.inputs.get(SOURCE_SHA256)
        return SourceMetadata(self.source, size_bytes, modified_ns, sha256=sha256, sample_digest=self.source_digest)

    def has_same_footage(self, other: FileEntry) -> bool:
        """Return whether two clips show the same time range of the same video, whatever their settings."""
        if self.origin[1:] != other.origin[1:]:
            return False
        if compare_contents(self.describe_source(), other.describe_source()) is Relation.REPLACED:
            return False
        return self.source == other.source or None not in (self.source_digest, other.source_digest)


class ClipSources:
    """The sources of a run. In memory, a source is its canonical location, in which links are resolved."""

    def __init__(self, identities: Iterable[Identity]) -> None:
        self._fingerprints: dict[str, Fingerprint] = {}
        self._addresses: dict[str, str] = {}  # in which a link to a video keeps its own name
        self._by_name_and_size: defaultdict[tuple[str, int | None], set[str]] = defaultdict(set)
        self._current_addresses = {identity.address: identity for identity in identities}
        for address, identity in self._current_addresses.items():
            source = self._add_address(address)
            self._fingerprints.setdefault(source, Fingerprint(identity))
            if not is_remote(source):
                for path in (source, address):
                    self._by_name_and_size[Path(path).name, identity.size_bytes].add(source)

    def get_digest(self, source: str) -> str | None:
        return self._fingerprints[source].sample_digest

    def add_sha256(self, entry: FileEntry) -> FileEntry:
        """Complete the entry of a new clip, so that a later run can prove that a source has only a new time."""
        file = self._fingerprints[entry.source]
        if (file.size_bytes or 0) > MAX_HASHED_BYTES or file.sha256 is None:
            return entry
        return replace(entry, inputs={**entry.inputs, SOURCE_SHA256: file.sha256})

    def follow_new_times(self, entries: Mapping[str, FileEntry], *, overwrite: bool) -> dict[str, FileEntry]:
        """Give the located entries the present modification time of their source, if it has the same content.

        If only the size and the sampled bytes can be compared, a clip is kept too, unless `overwrite` is set.
        """
        result = dict(entries)
        unverified = set[str]()
        for name, entry in entries.items():
            file = None if entry.source_folder else self._fingerprints.get(entry.source)
            if file is None:  # not a source of this run
                continue
            relation = relate(entry.describe_source(), entry.source, file)
            is_probably_same = relation is Relation.UNVERIFIED and entry.source_digest is not None and not overwrite
            if is_probably_same:
                unverified.add(entry.source)
            if is_probably_same or (relation.has_same_content and file.modified_ns is not None):
                version = [file.size_bytes, file.modified_ns]
                result[name] = replace(entry, inputs={**entry.inputs, SOURCE_VERSION: version})
        if unverified:
            cause = "%s: has a new modification time, but the same size and sampled bytes, so its clips are kept"
            log.warning(f"{cause}; if you have edited it, delete them", describe_paths(unverified))
        return result

    def locate(self, entries: Mapping[str, FileEntry]) -> dict[str, FileEntry]:
        """Give each entry the present location of its source, as far as that can be found."""
        hashes = {entry.source_folder for entry in entries.values()} - {""}
        folders = find_hashed_folders(hashes, self._current_addresses)
        located: dict[tuple[object, ...], tuple[str, str]] = {}  # the clips of one source share the search
        result = {}
        for name, entry in entries.items():
            key = (entry.source, entry.source_folder, entry.source_digest, *entry.inputs[SOURCE_VERSION])
            if key not in located:
                located[key] = self._locate_source(entry, folders)
            result[name] = entry.with_source(*located[key])
        return result

    def name_sources(self, entries: Iterable[FileEntry], *, with_current: bool) -> SourceNames:
        """Name the located sources of `entries` and, with `with_current`, all sources of the run."""
        sources = {entry.source for entry in entries if not entry.source_folder}
        if with_current:
            sources.update(self._fingerprints)
        return SourceNames(self._addresses.get(source, source) for source in sources)

    def make_public(self, entry: FileEntry, names: SourceNames) -> FileEntry:
        """Return an entry as it is saved, without the folders above its source. A caption stays as it is."""
        rows = [
            {column: cell if column == entry.text_column else names.hide_folders(cell) for column, cell in row.items()}
            for row in entry.rows
        ]
        if not entry.source_folder:
            entry = entry.with_source(*names.get(self._addresses.get(entry.source, entry.source)))
        return replace(entry, rows=rows)

    def _add_address(self, address: str) -> str:
        source = canonical_location(address)
        self._addresses.setdefault(source, source if is_remote(source) else address)
        return source

    def _locate_source(self, entry: FileEntry, folders: Mapping[str, str]) -> tuple[str, str]:
        """Return the `source` and `source_folder` for an entry."""
        source, folder_hash = entry.source, entry.source_folder
        file_name = Path(source).name
        if folder_hash in folders:
            source, folder_hash = self._add_address(join_source_name(folders[folder_hash], source)), ""
        size_bytes, _ = entry.inputs[SOURCE_VERSION]
        namesakes = self._by_name_and_size.get((file_name, size_bytes), set())
        if not folder_hash and (is_remote(source) or os.path.lexists(source) or source_exists(source)):
            may_be_copied = bool(namesakes) and source not in self._fingerprints
            if not may_be_copied:
                return source, ""
            if entry.source_folder:  # the original's folder was found beside its copy
                copies = [one for one in namesakes if is_identical(entry.describe_source(), self._fingerprints[one])]
                return (copies[0] if len(copies) == 1 else source), ""
            # A legacy journal has full paths, which in a copied project lead to the original's videos.
            try:
                entry = replace(entry, source_digest=Fingerprint(identify(source)).sample_digest)
            except MediaError as error:
                log.debug("Not comparing %s with the sources of this run: %s", source, error)
                return source, ""
        # The source has moved if exactly one source of the run has the same file name and content.
        saved = entry.describe_source()
        relations = {other: compare_contents(saved, self._fingerprints[other], in_full=False) for other in namesakes}
        matches = [other for other, relation in relations.items() if relation is Relation.SAME]
        if len(matches) > 1:
            matches = self._select_by_folders(matches, entry.source)
        return (matches[0], "") if len(matches) == 1 else (source, folder_hash)

    def _select_by_folders(self, sources: Sequence[str], old_path: str) -> list[str]:
        """Return the sources whose paths have the longest ending in common with `old_path`."""
        old_parts = Path(old_path).parts
        for length in range(len(old_parts), 1, -1):
            ending = old_parts[-length:]
            matches = [source for source in sources if Path(self._addresses[source]).parts[-length:] == ending]
            if matches:
                return matches
        return list(sources)
