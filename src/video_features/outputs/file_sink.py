"""`FileSink`: saves the files of each video. Each file is written atomically, and the sidecar last."""

import json
import os
import shutil
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from posixpath import basename
from typing import IO, TYPE_CHECKING, Any, cast

import numpy as np

from ..errors import DamagedError, OutputError, format_exception, is_access_error
from ..media import Frame
from ..messages import Hint, either
from ..results import Features, LazyArrays, LazyFeatures
from ..results.predictions import dump_predictions
from ..storage import Storage, open_storage
from ..storage.atomic_write import create_file, remove_temporary, translate_write_errors
from ..storage.owned_files import set_aside_edited
from ..storage.paths.locations import Location, display_location
from ..storage.paths.spellings import fold_name
from .base import BareArrays, ExistingOutput, SinkResult
from .buffers import Array, NpyFileBuffer, OutputBuffer, Staging
from .checksums import checksum_file
from .comparison.differences import diff
from .edited_files import is_edited, set_aside_if_extended
from .file_names import (
    ExtraFiles,
    NameLimits,
    OutputPaths,
    check_characters,
    is_foreign_bundle,
    list_array_endings,
    order_for_removal,
)
from .formats import SIDECAR_SUFFIX, BundleFormat, Format, list_array_formats
from .integrity import check_reference_output, check_sidecar_output
from .metadata_format import VERSION_KEY, NewerFormatError
from .provenance import OutputMetadata, Provenance
from .readers.base import CatalogedFeatures, SavedOutput
from .readers.caching.cached_folder import CachedFolder
from .readers.caching.catalog import IntactFiles, open_catalog
from .readers.caching.catalog_entry import CatalogEntry
from .readers.layouts.array_files import check_not_replaced, get_lazy_array, load_array_files
from .readers.layouts.reference_outputs import NATIVE_ONLY_KEYS, find_bare_arrays
from .readers.layouts.sidecar_outputs import SidecarOutput, read_sidecar
from .readers.videos.relation import Relation, compare_contents
from .source_metadata import SourceMetadata

if TYPE_CHECKING:
    from .flow_preview import FlowPreviewWriter


class FileSink:
    """A `Sink` that writes `{root}/{feature}/{model}/{name}_{key}.npy`, the layout of v-iashin/video_features.

    Args:
        overwrite: When writing an output, also remove its arrays in other formats.
        verify: Read existing outputs in full when they are opened.
        cache_listings: List object storage once, instead of requesting each file.
        writes_copies: Whether the same output always gives the same bytes, as in `convert`. An edit can then be
            recognized even if no sidecar lists the file.
    """

    def __init__(
        self,
        root: Location,
        format: Format,
        *,
        overwrite: bool = False,
        verify: bool = False,
        cache_listings: bool = False,
        writes_copies: bool = False,
    ) -> None:
        self.root = root
        self.storage = open_storage(root, cache_listings=cache_listings)
        self._format = format
        self._overwrite = overwrite
        self._verify = verify
        self._writes_copies = writes_copies
        self._limits = NameLimits.for_location(root)
        self._last_folders: dict[str, tuple[str, CachedFolder]] = {}  # {model label: (subfolder, folder)}
        self._fresh_sidecars = set[str]()
        self._resolved_folders: dict[str, str | None] = {}

    def note_fresh(self, name: str, provenance: Provenance) -> None:
        """Note that a worker has just written this output, so that the next lookup skips the check for damage."""
        if not self._verify:
            self._fresh_sidecars.add(self.get_marker_name(name, provenance))

    def find(self, name: str, provenance: Provenance, extras: ExtraFiles) -> ExistingOutput | None:
        paths = OutputPaths.for_video(name, provenance)
        is_fresh = paths.sidecar in self._fresh_sidecars
        self._fresh_sidecars.discard(paths.sidecar)
        metadata = self._read_sidecar(paths)
        if metadata is None:
            return None
        paths = self._keep_spelling(paths, metadata)
        return ExistingOutput(
            self.storage.location(paths.sidecar),
            metadata,
            partial(self._open, paths, metadata, extras, is_fresh),
            self._resolve_folder(paths.folder),
            partial(self._is_deleted, paths, metadata),
        )

    def _check_no_broken_links(self, names: Iterable[str]) -> None:
        """Raise OutputError if a file is a broken link, unless `overwrite` is set. Its content may exist elsewhere."""
        if self._overwrite:
            return
        name = next(filter(self.storage.is_broken_link, names), None)
        if name is not None:
            raise OutputError(
                f"{self.storage.location(name)}: is a broken link, so it is kept",
                hints=[either("fetch its content", Hint("set {overwrite} to replace it", overwrite=True))],
            )

    def _is_deleted(self, paths: OutputPaths, metadata: OutputMetadata) -> bool:
        """Return whether an output's first array exists in no format. Raises OutputError if that is unknown."""
        key = next(iter(metadata.shapes))
        names = (paths.array(key, format) for format in (self._format, *list_array_formats()))
        return not any(map(self.storage.has_entry, names))

    def find_bare_arrays(self, name: str, provenance: Provenance) -> BareArrays | None:
        paths = OutputPaths.for_video(name, provenance)
        match = find_bare_arrays(self.storage, paths, provenance, self._format)
        if match is None:
            self._check_no_broken_links([paths.sidecar])
            return None
        output, is_native = match
        self._check_no_broken_links([paths.sidecar, *map(output.folder.path, output.names.values())])
        if is_native and self.storage.size(paths.sidecar) is not None:
            raise DamagedError.at(display_location(self.storage.location(paths.sidecar)), "the metadata cannot be read")
        check_reference_output(output, verify=self._verify)
        return BareArrays(output, is_native)

    def check_name(self, name: str, provenance: Provenance, extras: ExtraFiles) -> None:
        paths = OutputPaths.for_video(name, provenance)
        paths.check_length(self._format, extras, self._limits)
        paths.check_no_collision(self.storage)

    def get_marker_name(self, name: str, provenance: Provenance) -> str:
        return OutputPaths.for_video(name, provenance).sidecar

    def stage(self, name: str, provenance: Provenance, extras: ExtraFiles) -> FileStaging:
        check_characters(name, self.storage)
        new_path = partial(self.storage.temporary_path, self.get_marker_name(name, provenance))
        return FileStaging(new_path, stream_to_files=self._format.is_npy, with_preview=extras.preview)

    def write(self, name: str, features: Features, staging: Staging) -> SinkResult:
        """Write a video's arrays and sidecar to temporary files, and then publish them in place of any old output."""
        assert isinstance(staging, FileStaging)
        streamed = features.values.files if isinstance(features.values, LazyArrays) else {}  # already on disk
        arrays = {key: array for key, array in features.arrays().items() if key not in streamed}
        metadata = OutputMetadata.from_json(features.record)
        paths = OutputPaths.for_video(name, metadata.provenance)
        previous = self._read_sidecar(paths)
        if previous is not None and not self._overwrite:
            paths = self._reuse_stored_paths(paths, previous, metadata.source)
        source = metadata.source.with_relative_path(self._resolve_folder(paths.folder), is_resolved=True)
        metadata = replace(metadata, source=source, arrays=[*streamed, *arrays], gathered=list(streamed))
        paths.check_no_collision(self.storage, metadata.arrays)  # a colliding output may have appeared meanwhile

        staged = self._stage_files(paths, features, arrays, streamed, staging)
        metadata = _with_sizes_and_checksums(metadata, staged, paths)
        staged[paths.sidecar] = staging.write_text(metadata.as_text())

        replaced = self._list_replaced_files(paths, metadata, previous) - staged.keys()
        self._set_aside_edits(paths, [*staged, *replaced], metadata, previous)

        # Publish first the arrays that v-iashin/video_features never writes. If this write is interrupted, the next run
        # can then tell the partial output from a finished output of that tool, which has no sidecar either.
        native_files = [paths.array(key, self._format) for key in NATIVE_ONLY_KEYS]
        native = {file: staged[file] for file in native_files if file in staged}
        if previous is not None:  # the old sidecar must not describe a new array
            self.storage.remove([paths.sidecar])
        self.storage.publish(native | staged, order_for_removal(replaced))
        if isinstance(self.root, Path):  # local files were renamed, so there is nothing to clean up
            staging.forget(staged.values())
        if streamed:
            values = arrays | self._open_streamed_arrays(paths, metadata)
            features = replace(features, values=LazyArrays({key: values[key] for key in features.values}))
        return SinkResult(replace(features, record=metadata.as_json()), tuple(map(self.storage.location, staged)))

    def retract(self, name: str, provenance: Provenance) -> None:
        paths = OutputPaths.for_video(name, provenance)
        metadata = self._read_sidecar(paths)
        if metadata is not None and not diff(provenance, metadata.provenance):  # or the other job has replaced it
            self.storage.remove([*(f"{paths.folder}/{file}" for file in metadata.bytes or ()), paths.sidecar])

    def _set_aside_edits(
        self, paths: OutputPaths, names: Iterable[str], metadata: OutputMetadata, previous: OutputMetadata | None
    ) -> None:
        """Rename the edited files among `names`, which are about to be replaced or removed."""
        versions = [metadata] if self._writes_copies else []
        if previous is not None:
            versions.append(previous)
        for name in sorted(names):
            if is_edited(self.storage, name, *versions):
                set_aside_edited(self.storage, name)
        if previous is not None:
            set_aside_if_extended(self.storage, paths.sidecar, previous)

    def _reuse_stored_paths(self, paths: OutputPaths, previous: OutputMetadata, source: SourceMetadata) -> OutputPaths:
        """Return the paths in the letter case of the previous output.

        Raises OutputError if the letter case differs and the previous output belongs to a different video.
        """
        stored_paths = self._keep_spelling(paths, previous)
        if stored_paths != paths and not _may_be_respelled(previous.source, source):
            raise OutputError(
                f"its output name differs only in letter case from the output name of {previous.source.path}",
                hints=["give each video an id (a CSV with the columns path and id)"],
            )
        return stored_paths

    def _stage_files(
        self,
        paths: OutputPaths,
        features: Features,
        arrays: Mapping[str, Array],
        streamed: Mapping[str, Path],
        staging: FileStaging,
    ) -> dict[str, Path]:
        """Stage all files except for the sidecar, and return `{final name: temporary file}`.

        `arrays` are still in memory, whereas the `streamed` arrays already have temporary files.
        """
        staged = {paths.array(key, self._format): path for key, path in streamed.items()}
        if isinstance(self._format, BundleFormat):
            bundle = paths.array(paths.feature, self._format)
            staged[bundle] = staging.write_file(partial(self._format.dump_all, arrays))
        else:
            for key, array in arrays.items():
                staged[paths.array(key, self._format)] = staging.write_file(partial(self._format.dump, array))
        if features.predictions is not None:
            staged[paths.predictions] = staging.write_text(dump_predictions(features.predictions))
        if staging.preview is not None:
            staged[paths.preview] = staging.preview
        return staged

    def _open_streamed_arrays(self, paths: OutputPaths, metadata: OutputMetadata) -> dict[str, Any]:
        """Return lazy references to the published files of the arrays that were streamed to disk."""
        assert metadata.bytes is not None
        check = partial(check_not_replaced, self.storage, paths, metadata)
        arrays = {}
        for key in metadata.gathered:
            file = paths.array(key, self._format)
            shape = tuple(metadata.shapes[key])
            arrays[key] = get_lazy_array(self.storage, file, shape, metadata.bytes[basename(file)], check)
        return arrays

    def is_intact(self, output: SavedOutput) -> bool:
        """Return True for an intact output, and False for an output in another format. Damage raises OutputError."""
        if not isinstance(output, SidecarOutput) or output.format.suffix != self._format.suffix:
            return False
        entry, catalog = output.entry, output.folder.catalog
        # Skip the check if the files have passed it before and are unchanged. Read their sizes and times before the
        # check, so that a file that changes during the check is not cached as intact.
        state = None
        if entry.key and not self._verify:
            state = output.hash_array_states()
        if catalog is not None and state is not None and catalog.intact.get(entry.key) == (entry.key, state):
            return True
        check_sidecar_output(
            self.storage, output.paths, entry.to_metadata(), self._format, ExtraFiles(), verify=self._verify
        )
        if catalog is not None and state is not None:
            catalog.intact.add(IntactFiles(entry.key, state))
        return True

    def find_intact(self, name: str, provenance: Provenance) -> tuple[CatalogEntry, SinkResult] | None:
        """Return a finished, undamaged local output, or None.

        Unchanged files that were checked before are not opened.
        """
        if not isinstance(self.root, Path):
            return None
        folder, stem = self._get_folder(name, provenance), name.rpartition("/")[2]
        sidecar = f"{stem}_{provenance.feature}{SIDECAR_SUFFIX}"
        try:
            catalog_key = folder.get_catalog_key(sidecar)  # 0 if the sidecar is missing or cannot be cached
            entry = read_sidecar(folder, sidecar, catalog_key) if catalog_key else None
            if entry is None or not self.is_intact(SidecarOutput(entry, folder, self._format)):
                return None
        except OutputError:  # a later call of `find` reports the error
            return None
        endings = list_array_endings(entry.kind.arrays, provenance.feature, self._format)
        file_names = [*(stem + ending for ending in endings), sidecar]
        features = CatalogedFeatures(partial(_load_entry, self.storage, folder.name, entry, self._format), entry)
        return entry, SinkResult(features, tuple(map(cast(Path, folder.location).joinpath, file_names)))

    def _get_folder(self, name: str, provenance: Provenance) -> CachedFolder:
        """Return an output's folder. Each model's last folder is cached, because a run proceeds folder by folder."""
        subfolder = name.rpartition("/")[0]
        last_subfolder, folder = self._last_folders.get(provenance.model_label, (None, None))
        if folder is None or last_subfolder != subfolder:
            folder = CachedFolder(self.storage, OutputPaths.for_video(name, provenance).folder, open_catalog(self.root))
            self._last_folders[provenance.model_label] = subfolder, folder
        return folder

    def update_source(self, name: str, provenance: Provenance, source: SourceMetadata) -> None:
        paths = OutputPaths.for_video(name, provenance)
        metadata = self._read_sidecar(paths)
        if metadata is None:
            raise DamagedError.at(display_location(self.storage.location(paths.sidecar)), "the metadata cannot be read")
        paths = self._keep_spelling(paths, metadata)
        source = source.with_relative_path(self.storage.local_path(paths.folder))
        set_aside_if_extended(self.storage, paths.sidecar, metadata)
        self.storage.write(paths.sidecar, metadata.updated(source, provenance).as_text().encode())

    def to_lazy_features(self, name: str, features: Features) -> Features:
        metadata = OutputMetadata.from_json(features.record)
        paths = OutputPaths.for_video(name, metadata.provenance)
        record = metadata.as_json()
        load = partial(_load_from_files, self.storage, paths, record, self._format, ExtraFiles())
        return LazyFeatures(load, record, features.predictions)

    def _keep_spelling(self, paths: OutputPaths, metadata: OutputMetadata) -> OutputPaths:
        """Return the paths in the letter case with which the files were saved.

        On a case-insensitive file system, looking up the video `A` also finds the files of the video `a`.
        """
        # The keys of `metadata.bytes` are file names, which start with the stem as it was saved.
        stem = next(iter(metadata.bytes or ()), "")[: len(paths.stem)]
        if stem == paths.stem or fold_name(stem) != fold_name(paths.stem):
            return paths
        stored_paths = replace(paths, stem=stem)
        return stored_paths if self._read_sidecar(stored_paths) == metadata else paths

    def _resolve_folder(self, folder: str) -> str | None:
        """Return a folder's real path, or None in object storage. Cached, to save system calls."""
        if folder not in self._resolved_folders:
            self._resolved_folders[folder] = self.storage.resolve_output_folder(folder)
        return self._resolved_folders[folder]

    def _read_sidecar(self, paths: OutputPaths) -> OutputMetadata | None:
        """Return the sidecar's metadata, or None if the sidecar is missing or damaged.

        Raises OutputError if the file is inaccessible or newer, or if another program wrote it and `overwrite` is
        not set.
        """
        try:
            content = json.loads(self.storage.read(paths.sidecar))
            if _is_foreign_json(content) and not self._overwrite:
                raise OutputError(
                    f"{display_location(self.storage.location(paths.sidecar))} has the name of a sidecar file, but "
                    "other content",
                    hints=[either("move it", Hint("set {overwrite} to replace it", overwrite=True))],
                )
            metadata = OutputMetadata.from_json(content)
            return metadata if metadata.shapes else None
        except NewerFormatError as error:
            raise error.at(display_location(self.storage.location(paths.sidecar))) from None
        except OutputError:  # also if object storage is unreachable
            raise
        except Exception as error:  # damage can cause an error of any type
            if is_access_error(error):
                location = display_location(self.storage.location(paths.sidecar))
                raise OutputError(f"{location}: cannot be read ({format_exception(error)}), so it is kept") from error
            return None

    def _open(
        self, paths: OutputPaths, metadata: OutputMetadata, extras: ExtraFiles, is_fresh: bool
    ) -> SinkResult | None:
        """Check an output's files, and return its lazily loaded features. Returns None if it lacks a requested file.

        With `is_fresh`, the output was just written, so it is not checked for damage.
        """
        names = paths.list_files(metadata, self._format, extras)
        # `metadata.bytes` lists the files that were written with the sidecar, and their sizes.
        unlisted = (name for name in names if basename(name) not in (metadata.bytes or {}))
        if self.storage.has_fast_size and any(self.storage.size(name) is None for name in unlisted):
            self._check_no_broken_links(names)
            return None  # not damaged: written in another format, or without these extras
        if not is_fresh:
            try:
                check_sidecar_output(self.storage, paths, metadata, self._format, extras, verify=self._verify)
            except DamagedError:
                self._check_no_broken_links(names)
                raise
        record = metadata.as_json()  # shared by both objects, so that it is pickled only once
        load = partial(_load_from_files, self.storage, paths, record, self._format, extras)
        features = LazyFeatures(load, record, reads_predictions=extras.predictions)
        return SinkResult(features, tuple(map(self.storage.location, (*names, paths.sidecar))))

    def _list_replaced_files(
        self, paths: OutputPaths, metadata: OutputMetadata, previous: OutputMetadata | None
    ) -> set[str]:
        """Return the files to remove when an output is rewritten, so that no stale file outlives the old sidecar."""
        if previous is None and not self.storage.has_fast_size:
            return set()  # writing a new video to object storage must not require delete permission
        replaced = {paths.sidecar, paths.predictions, paths.preview}
        if not self._overwrite:  # keep the arrays that another tool may have written
            if previous is not None and self._is_deleted(paths, previous):
                listed = previous.bytes or {}
                replaced.update(name for name in paths.list_all_formats(previous.arrays) if basename(name) in listed)
            return replaced
        previous_keys = previous.arrays if previous else ()
        possible = paths.list_all_formats({*metadata.arrays, *previous_keys})
        return replaced | {name for name in possible if not is_foreign_bundle(self.storage, name)}


def _is_foreign_json(content: object) -> bool:
    """Return whether JSON content is another program's. A damaged sidecar is empty, or retains some of its keys."""
    if not isinstance(content, dict | list) or not content:
        return False
    if "feature" in content and VERSION_KEY in content:  # a newer version may have no other key of ours
        return False
    return "shapes" not in content and "weights" not in content


def _with_sizes_and_checksums(metadata: OutputMetadata, staged: dict[str, Path], paths: OutputPaths) -> OutputMetadata:
    sizes: dict[str, int] = {}
    checksums: dict[str, str] = {}
    for name, path in staged.items():
        with translate_write_errors(path.parent), path.open("rb", buffering=0) as file:
            sizes[basename(name)] = os.fstat(file.fileno()).st_size
            checksums[basename(name)] = checksum_file(file)
    return replace(metadata, bytes=sizes, checksums=checksums, preview_bytes=sizes.get(basename(paths.preview)))


def _load_entry(storage: Storage, folder: str, entry: CatalogEntry, format: Format) -> Features:
    metadata = entry.to_metadata()
    paths = OutputPaths(folder, entry.stem, metadata.provenance.feature)
    return load_array_files(storage, paths, metadata, format, ExtraFiles(), metadata.gathered)


def _load_from_files(
    storage: Storage, paths: OutputPaths, record: dict[str, Any], format: Format, extras: ExtraFiles
) -> Features:
    metadata = OutputMetadata.from_json(record)
    return load_array_files(storage, paths, metadata, format, extras, metadata.gathered)


class FileStaging(Staging):
    """Stages an output in temporary files, whose paths come from `new_path`."""

    def __init__(self, new_path: Callable[[], Path], *, stream_to_files: bool, with_preview: bool = False) -> None:
        self._new_path = new_path
        self._paths: list[Path] = []
        self._stream_to_files = stream_to_files
        self._with_preview = with_preview
        self._open_buffers: list[NpyFileBuffer | FlowPreviewWriter] = []
        self._preview_writer: FlowPreviewWriter | None = None

    def show(self, frame: Frame) -> None:
        if self._preview_writer is not None:
            self._preview_writer.add_frame(frame)

    def rows(self, key: str, dtype: type[np.generic]) -> OutputBuffer:
        buffer = super().rows(key, dtype)
        if self._stream_to_files:
            buffer = NpyFileBuffer(self._create_path(), dtype)
            self._open_buffers.append(buffer)
        if self._with_preview:
            from .flow_preview import FlowPreviewWriter  # imports FFmpeg

            buffer = self._preview_writer = FlowPreviewWriter(self._create_path(), buffer)
            self.preview = buffer.path
            self._open_buffers.append(buffer)
        return buffer

    def write_file(self, dump: Callable[[IO[bytes]], object]) -> Path:
        """Stage a file and return its temporary path. Raises WriteError."""
        path = self._create_path()
        with translate_write_errors(path.parent), create_file(path) as file:
            dump(file)
        return path

    def copy_preview(self, file: IO[bytes]) -> None:
        self.preview = self.write_file(partial(shutil.copyfileobj, file))

    def write_text(self, text: str) -> Path:
        return self.write_file(lambda file: file.write(text.encode()))

    def forget(self, renamed: Collection[Path]) -> None:
        """Stop tracking temporary files that now have their final names, so that `close` does not remove them."""
        self._paths = [path for path in self._paths if path not in renamed]

    def close(self) -> None:
        for buffer in self._open_buffers:
            buffer.close()
        for path in self._paths:
            remove_temporary(path)

    def _create_path(self) -> Path:
        self._paths.append(self._new_path())
        return self._paths[-1]


def _may_be_respelled(saved: SourceMetadata, source: SourceMetadata) -> bool:
    """Return whether a video has the recorded content. Without evidence, its path may differ only in letter case."""
    relation = compare_contents(saved, source, in_full=False)
    has_same_path = fold_name(saved.path) == fold_name(source.path)
    return relation is Relation.SAME or (relation is Relation.UNVERIFIED and has_same_path)
