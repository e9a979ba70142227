"""Reads outputs that consist of one file per array and a JSON sidecar, as written by `FileSink`."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from posixpath import basename

from ...errors import OutputError, format_exception
from ...results import Features
from ...storage.locations import Location, join_location
from ..file_names import ExtraFiles, OutputPaths, get_model_folder
from ..formats import SIDECAR_SUFFIX, Format, list_array_formats
from ..provenance import OutputMetadata, Provenance, SourceMetadata
from .array_files import load_array_files
from .base import PREDICTIONS, PREVIEW, SavedOutput
from .output_folder import OutputFolder


@dataclass(eq=False)
class SidecarOutput(SavedOutput):
    """Array files with a sidecar."""

    folder: OutputFolder
    sidecar_name: str
    stem: str
    sidecar: OutputMetadata
    format: Format

    def __post_init__(self) -> None:
        provenance = self.sidecar.provenance
        prefix = _get_name_prefix(self.folder.name, self.folder.parts, provenance.feature, provenance.model_name)
        self._name = prefix + self.stem

    @property
    def name(self) -> str:
        return self._name

    @property
    def feature(self) -> str:
        return self.sidecar.provenance.feature

    @property
    def model_label(self) -> str:
        return self.sidecar.provenance.model_label

    @property
    def files(self) -> list[Location]:
        others = sorted(list_possible_files(self.stem, self.sidecar) & self.folder.files)
        return [join_location(self.folder.location, name) for name in (self.sidecar_name, *others)]

    @property
    def version(self) -> str:
        values = [f"{self.stem}_{key}{self.format.suffix}" for key in self.sidecar.shapes]
        return self.folder.get_version([self.sidecar_name, *values])

    @property
    def stored_metadata(self) -> OutputMetadata:
        return self.sidecar

    @property
    def has_predictions(self) -> bool:
        return basename(OutputPaths(self.folder.name, self.stem, self.feature).predictions) in self.folder.files

    @property
    def contents(self) -> set[str]:
        paths = OutputPaths("", self.stem, self.feature)
        key = next(iter(self.sidecar.shapes))
        files = {format.suffix: paths.array(key, format) for format in list_array_formats()}
        files |= {PREDICTIONS: paths.predictions, PREVIEW: paths.preview}
        return {content for content, file in files.items() if file in self.folder.files}

    @property
    def suffix(self) -> str:
        return self.format.suffix

    @property
    def local_folder(self) -> str | None:
        return self.folder.local_path

    def with_source(self, source: SourceMetadata) -> SidecarOutput:
        return replace(self, sidecar=replace(self.sidecar, source=source))

    def load(self, *, verify: bool = False) -> Features:
        paths = OutputPaths(self.folder.name, self.stem, self.feature)
        extras = ExtraFiles(predictions=self.has_predictions)
        return load_array_files(
            self.folder.storage, paths, self.sidecar, self.format, extras, self.sidecar.shapes, verify=verify
        )


@lru_cache(maxsize=1024)
def _get_name_prefix(folder: str, parts: tuple[str, ...], feature: str, model_name: str) -> str:
    """Return the subfolders of the model's folder, such as `2023/`, given a folder's relative and absolute path."""
    model_folder = get_model_folder(Provenance(feature, {"model_name": model_name}, {}, {}))
    if f"{folder}/".startswith(f"{model_folder}/"):  # even if the videos have a folder of that name too
        return f"{folder}/".removeprefix(f"{model_folder}/")
    model_parts = tuple(model_folder.split("/"))
    for end in range(len(parts), len(model_parts) - 1, -1):
        if parts[end - len(model_parts) : end] == model_parts:
            return "".join(f"{part}/" for part in parts[end:])
    return ""


def iter_sidecars(folder: OutputFolder) -> Iterator[tuple[str, str, OutputMetadata]]:
    """Yield the file name, the video's stem and the metadata of each readable sidecar in a folder, sorted by name."""
    names = sorted([name for name in folder.files if name.endswith(SIDECAR_SUFFIX)])
    for name, sidecar in zip(names, folder.storage.map(partial(_read_if_permitted, folder), names), strict=True):
        if sidecar is not None:
            yield name, *sidecar


def _read_if_permitted(folder: OutputFolder, name: str) -> tuple[str, OutputMetadata] | None:
    with folder.skipping_forbidden():
        return read_sidecar(folder, name)
    return None


def read_sidecar(folder: OutputFolder, name: str) -> tuple[str, OutputMetadata] | None:
    """Return the video's stem and the metadata, or None if the file is damaged or not a sidecar."""
    try:
        metadata = folder.read_cached(name, lambda: _parse_sidecar(folder.storage.read(folder.path(name))))
    except (FileNotFoundError, ValueError, KeyError, TypeError, AttributeError):
        return None  # being replaced, or some other JSON file
    except OSError as error:
        location = join_location(folder.location, name)
        raise OutputError(f"{location}: cannot be read ({format_exception(error)})") from error
    suffix = f"_{metadata.provenance.feature}{SIDECAR_SUFFIX}"
    return (name.removesuffix(suffix), metadata) if name.endswith(suffix) and metadata.shapes else None


def _parse_sidecar(content: bytes) -> OutputMetadata:
    return OutputMetadata.from_json(json.loads(content))


def list_possible_files(stem: str, metadata: OutputMetadata) -> set[str]:
    """Return the names of all files that may accompany a sidecar."""
    return OutputPaths("", stem, metadata.provenance.feature).list_all_formats(metadata.arrays)


def list_formats_by_preference(preferred_suffix: str = "") -> list[Format]:
    return sorted(list_array_formats(), key=lambda format: (format.suffix != preferred_suffix, not format.is_npy))


def find_array_files(
    folder: OutputFolder, stem: str, metadata: OutputMetadata, formats: Sequence[Format]
) -> tuple[Format, list[str]] | None:
    """Return the first format in which all arrays of a sidecar exist, and their file names."""
    for format in formats:
        names = [f"{stem}_{key}{format.suffix}" for key in metadata.arrays]
        if names and folder.files.issuperset(names):
            return format, names
    return None
