"""Reads outputs that consist of one file per array and a JSON sidecar, as written by `FileSink`."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from posixpath import basename

from ...errors import OutputError, format_exception
from ...results import Features
from ...storage.locations import Location, join_location
from ..file_names import ExtraFiles, OutputPaths, get_model_folder
from ..formats import SIDECAR_SUFFIX, Format, list_array_formats
from ..provenance import OutputMetadata
from .array_files import load_array_files
from .base import SavedOutput
from .output_folder import OutputFolder


@dataclass(frozen=True, eq=False)
class SidecarOutput(SavedOutput):
    """Array files with a sidecar."""

    folder: OutputFolder
    sidecar_name: str
    stem: str
    sidecar: OutputMetadata
    format: Format

    @property
    def name(self) -> str:
        location = self.folder.location
        parts = location.parts if isinstance(location, Path) else tuple(location.split("/"))
        model_parts = tuple(get_model_folder(self.sidecar.provenance).split("/"))
        for end in range(len(parts), len(model_parts) - 1, -1):
            if parts[end - len(model_parts) : end] == model_parts:  # what follows was added by `layout=mirror`
                return "/".join([*parts[end:], self.stem])
        return self.stem

    @property
    def feature(self) -> str:
        return self.sidecar.provenance.feature

    @property
    def files(self) -> list[Location]:
        return [join_location(self.folder.location, name) for name in self._list_files()]

    @property
    def version(self) -> str:
        return self.folder.get_version(self._list_files())

    @property
    def stored_metadata(self) -> OutputMetadata:
        return self.sidecar

    @property
    def has_predictions(self) -> bool:
        return basename(OutputPaths(self.folder.name, self.stem, self.feature).predictions) in self.folder.files

    def load(self, *, verify: bool = False) -> Features:
        paths = OutputPaths(self.folder.name, self.stem, self.feature)
        extras = ExtraFiles(predictions=self.has_predictions)
        return load_array_files(
            self.folder.storage, paths, self.sidecar, self.format, extras, self.sidecar.shapes, verify=verify
        )

    def _list_files(self) -> list[str]:
        return [self.sidecar_name, *sorted(list_possible_files(self.stem, self.sidecar) & self.folder.files)]


def read_sidecar(folder: OutputFolder, name: str) -> tuple[str, OutputMetadata] | None:
    """Return the video's stem and the metadata, or None if the file is damaged or not a sidecar."""
    file = folder.path(name)
    try:
        metadata = folder.read_cached(file, lambda: OutputMetadata.from_json(json.loads(folder.storage.read(file))))
    except (FileNotFoundError, ValueError, KeyError, TypeError, AttributeError):
        return None  # being replaced, or some other JSON file
    except OSError as error:
        location = join_location(folder.location, name)
        raise OutputError(f"{location}: cannot be read ({format_exception(error)})") from error
    suffix = f"_{metadata.provenance.feature}{SIDECAR_SUFFIX}"
    return (name.removesuffix(suffix), metadata) if name.endswith(suffix) and metadata.shapes else None


def list_possible_files(stem: str, metadata: OutputMetadata) -> set[str]:
    """Return the names of all files that may accompany a sidecar."""
    return OutputPaths("", stem, metadata.provenance.feature).list_all_formats(metadata.arrays)


def detect_array_format(
    folder: OutputFolder, stem: str, metadata: OutputMetadata, preferred_suffix: str = ""
) -> Format | None:
    """Return a format in which all arrays of a sidecar exist, or None."""
    paths = OutputPaths("", stem, metadata.provenance.feature)
    for format in sorted(list_array_formats(), key=lambda item: (item.suffix != preferred_suffix, not item.is_npy)):
        if metadata.arrays and {paths.array(key, format) for key in metadata.arrays} <= folder.files:
            return format
    return None
