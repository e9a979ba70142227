"""Reads outputs that consist of one file per array and a JSON sidecar, as written by `FileSink`."""

import json
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from itertools import product
from posixpath import basename

from ....errors import VERDICT_ERRNOS, OutputError, format_exception
from ....results import Features
from ....storage.paths.locations import Location, display_location, join_location
from ....storage.paths.spellings import fold_name
from ...file_names import ExtraFiles, OutputPaths, get_model_folder, list_array_endings
from ...formats import SIDECAR_SUFFIX, Format, list_array_formats
from ...metadata_format import NewerFormatError
from ...provenance import OutputMetadata
from ..base import PREDICTIONS, PREVIEW, CatalogedOutput
from ..caching.cached_folder import CachedFolder
from ..caching.catalog import hash_file_states, make_key
from ..caching.catalog_entry import STEM, CatalogEntry, OutputKind
from .array_files import load_array_files


class UnreadableSidecarError(OutputError):
    """A sidecar file exists, but cannot be read. Unlike an unreadable folder or shard, it hides only one output."""


@dataclass(eq=False)
class SidecarOutput(CatalogedOutput):
    """Array files with a sidecar. Unless `is_finished`, some of the arrays are missing."""

    folder: CachedFolder
    format: Format
    is_finished: bool = True

    @property
    def sidecar_name(self) -> str:
        return f"{self.entry.stem}_{self.feature}{SIDECAR_SUFFIX}"

    @property
    def paths(self) -> OutputPaths:
        return OutputPaths(self.folder.name, self.entry.stem, self.feature)

    @property
    def files(self) -> list[Location]:
        others = sorted(name for name in list_possible_files(self.entry) if name in self.folder.files)
        return [join_location(self.folder.location, name) for name in (self.sidecar_name, *others)]

    @property
    def main_files(self) -> list[str]:
        """The names of the files with its first array, in any format. They may be broken links."""
        key = next(iter(self.entry.kind.step_shapes))
        paths = OutputPaths("", self.entry.stem, self.feature)
        names = (paths.array(key, format) for format in list_array_formats())
        return [name for name in names if name in self.folder.files or name in self.folder.broken_links]

    @property
    def broken_links(self) -> list[str]:
        """The names of its files whose content has not been fetched, as with git-annex."""
        return sorted(self.folder.broken_links & list_possible_files(self.entry))

    @property
    def version(self) -> str:
        endings = list_array_endings(self.entry.kind.step_shapes, self.feature, self.format)
        names = [self.entry.stem + ending for ending in endings]
        if not self.entry.key:
            names.append(self.sidecar_name)
        key = self.entry.key or make_key(self.entry.details)  # the details include the checksums
        return f"{key} {self.folder.get_version(names)}"

    def list_checksums(self) -> list[str | None]:
        checksums = self.stored_metadata.checksums or {}
        endings = list_array_endings(sorted(self.stored_metadata.arrays), self.feature, self.format)
        return [checksums.get(self.entry.stem + ending) for ending in endings]

    @property
    def has_predictions(self) -> bool:
        return basename(self.paths.predictions) in self.folder.files

    @property
    def contents(self) -> set[str]:
        paths = OutputPaths("", self.entry.stem, self.feature)
        key = next(iter(self.entry.kind.step_shapes))
        files = {format.suffix: paths.array(key, format) for format in list_array_formats()}
        files |= {PREDICTIONS: paths.predictions, PREVIEW: paths.preview}
        return {content for content, file in files.items() if file in self.folder.files}

    @property
    def suffix(self) -> str:
        return self.format.suffix

    @property
    def local_folder(self) -> str | None:
        return self.folder.output_folder

    def load(self, *, verify: bool = False) -> Features:
        """Load the arrays that this output's sidecar file describes. `verify` also compares their checksums."""
        metadata = self.stored_metadata
        extras = ExtraFiles(predictions=self.has_predictions)
        return load_array_files(
            self.folder.storage,
            self.paths,
            metadata,
            self.format,
            extras,
            metadata.shapes,
            verify=verify,
            is_unchanged=self._has_same_sidecar,
        )

    def hash_array_states(self) -> int | None:
        """Return a hash of the sizes and times of the output's files, except for the sidecar.

        Returns None in object storage, and if a file is inaccessible or too new for its timestamp to be trusted.
        """
        if self.folder.local_path is None:
            return None
        prefix = self.folder.local_path + os.sep + self.entry.stem
        return hash_file_states([prefix + ending for ending in _list_endings(self.entry.kind, self.format)])

    def _has_same_sidecar(self) -> bool:
        """Return True if one `stat` shows that the sidecar has not changed since it was cataloged."""
        # In object storage, file versions come from a cached listing, so they would not show a later change.
        if not self.entry.key or self.folder.local_path is None:
            return False
        return self.folder.get_catalog_key(self.sidecar_name) == self.entry.key


@lru_cache(maxsize=1024)
def _list_endings(kind: OutputKind, format: Format) -> list[str]:
    """Return the names of an output's arrays and extra files, without the stem. Legacy metadata lists no extras."""
    paths = OutputPaths("", "", kind.provenance.feature)
    extras = [paths.predictions, paths.preview]
    if kind.sized_files is not None:
        extras = [ending for ending in extras if STEM + ending in kind.sized_files]
    return [*list_array_endings(kind.arrays, paths.feature, format), *extras]


@lru_cache(maxsize=1024)
def _get_name_prefix(folder: str, parts: tuple[str, ...], model_folder: str) -> str:
    """Return the part of a folder's path below the model's folder: `2023/` for `clip/ViT-B_32/2023`.

    `folder` is relative to the folder that the user opened. `parts` are the components of the absolute path.
    """
    # Try the start of the path first, because a mirrored video folder may also be named like the model's folder.
    if f"{folder}/".startswith(f"{model_folder}/"):
        return f"{folder}/".removeprefix(f"{model_folder}/")
    # The user opened some other level of the tree. Find the model's folder in the absolute path, from the end.
    model_parts = tuple(model_folder.split("/"))
    for end in range(len(parts), len(model_parts) - 1, -1):
        if parts[end - len(model_parts) : end] == model_parts:
            return "".join(f"{part}/" for part in parts[end:])
    return ""


def iter_sidecars(folder: CachedFolder, names: Sequence[str]) -> Iterator[CatalogEntry]:
    """Yield a catalog entry for each of the named files that is a readable sidecar."""
    read = partial(_read_if_permitted, folder)
    batch_size = folder.batch_size or max(len(names), 1)
    for start in range(0, len(names), batch_size):
        yield from filter(None, folder.storage.map(read, names[start : start + batch_size]))


def _read_if_permitted(folder: CachedFolder, name: str) -> CatalogEntry | None:
    try:
        return read_sidecar(folder, name)
    except OutputError as error:
        folder.raise_unless_forbidden(error)
        return None


def read_sidecar(folder: CachedFolder, name: str, key: int = 0) -> CatalogEntry | None:
    """Return the metadata in the sidecar file `name`, or None if the file is missing, damaged or not a sidecar.

    The folder's catalog caches parsed sidecars under a key that changes with the file. Passing that `key` saves a
    `stat` call; 0 means that it is unknown.
    """
    key = key or folder.get_catalog_key(name)
    if folder.catalog is None or not key:  # a missing or very new file has no key, and is not cached
        return _parse_sidecar(folder, name, 0)
    entry = folder.catalog.entries.get(key)
    if entry is None:
        entry = _parse_sidecar(folder, name, key)
        if entry is not None:
            folder.catalog.entries.add(entry)
    return entry


def _parse_sidecar(folder: CachedFolder, name: str, key: int) -> CatalogEntry | None:
    """Parse a sidecar file into an entry with the cache key `key`. Returns None if it is missing or not a sidecar."""
    try:
        metadata = OutputMetadata.from_json(json.loads(folder.storage.read(folder.path(name))))
    except FileNotFoundError, ValueError, KeyError, TypeError, AttributeError:
        return None  # being replaced, or some other JSON file
    except NewerFormatError as error:
        raise error.at(display_location(join_location(folder.location, name))) from None
    except OSError as error:
        if error.errno in VERDICT_ERRNOS:  # the file cannot exist, for example because its name is too long
            return None
        location = join_location(folder.location, name)
        raise UnreadableSidecarError(f"{location}: cannot be read ({format_exception(error)})") from error
    provenance = metadata.provenance
    suffix = f"_{provenance.feature}{SIDECAR_SUFFIX}"
    if not name.endswith(suffix) or not metadata.shapes:
        return None
    prefix = _get_name_prefix(folder.name, folder.parts, get_model_folder(provenance))
    output_name = prefix + name.removesuffix(suffix)
    return CatalogEntry.from_metadata(key, output_name, metadata)


def respell_like_arrays(folder: CachedFolder, entry: CatalogEntry) -> CatalogEntry:
    """Read `A_clip.json` as `a_clip.json` if its array is `a_clip.npy`, as on a case-insensitive file system."""
    # The first array is enough to show how the stem is spelled.
    for key, format in product(entry.kind.arrays[:1], list_array_formats()):
        (ending,) = list_array_endings([key], entry.kind.provenance.feature, format)
        array = folder.files_by_folded_name.get(fold_name(entry.stem + ending))
        if array is not None:
            sidecar = OutputPaths("", array.removesuffix(ending), entry.kind.provenance.feature).sidecar
            if sidecar not in folder.files:
                return read_sidecar(folder, sidecar) or entry
    return entry


def list_possible_files(entry: CatalogEntry) -> set[str]:
    """Return the names of all files that may accompany a sidecar."""
    return OutputPaths("", entry.stem, entry.kind.provenance.feature).list_all_formats(entry.kind.arrays)


def list_formats_by_preference(preferred_suffix: str = "") -> list[Format]:
    return sorted(list_array_formats(), key=lambda format: (format.suffix != preferred_suffix, not format.is_npy))


def find_array_format(folder: CachedFolder, entry: CatalogEntry, formats: Sequence[Format]) -> Format | None:
    """Return the first format in which all arrays of a sidecar exist."""
    stem, keys, files = entry.stem, entry.kind.arrays, folder.files
    if not keys:
        return None
    for format in formats:
        for ending in list_array_endings(keys, entry.kind.provenance.feature, format):
            if stem + ending not in files:
                break
        else:
            return format
    return None
