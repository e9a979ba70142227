"""Reads array files, and assembles the arrays that a sidecar lists into `Features`."""

import io
import json
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from posixpath import basename
from typing import IO, Any

import numpy as np

from ....errors import DamagedError, OutputError, VideoFeaturesError, format_exception, is_access_error
from ....results import SCALE_SUFFIX, TEXTS_KEY, DeferredArray, Features, LazyArrays
from ....results.lazy_arrays import parse_npy, read_npy_header
from ....results.predictions import load_predictions
from ....storage import Storage
from ....storage.paths.locations import display_location
from ....storage.temporary_download import TemporaryDownload
from ...buffers import Array
from ...checksums import checksum_file
from ...comparison.differences import has_same_values
from ...file_names import ExtraFiles, OutputPaths
from ...formats import BundleFormat, Format
from ...provenance import OutputMetadata

REPLACED_MESSAGE = "another run has replaced these features; load them again"
NPY_HEADER_BYTES = 1 << 13  # far more than any `.npy` header needs


def load_array_files(
    storage: Storage,
    paths: OutputPaths,
    metadata: OutputMetadata,
    format: Format,
    extras: ExtraFiles,
    mapped_keys: Collection[str],
    *,
    verify: bool = False,
    is_unchanged: Callable[[], bool] = lambda: False,
) -> Features:
    """Load the files that the metadata lists.

    `.npy` feature arrays are memory-mapped if their key is in `mapped_keys`, or if they come from object storage. With
    `verify`, every file that has a checksum is read in full and compared. After loading, the sidecar is read again to
    detect a concurrent rewrite, unless `is_unchanged` returns True.

    Raises:
        DamagedError: A file is missing or damaged.
        OutputError: A file is inaccessible, or the output has been replaced since the metadata was read.
    """
    sizes = metadata.bytes or {}
    checksums = (metadata.checksums or {}) if verify else {}

    def load(key: str) -> Array | Path | DeferredArray:
        """Read one array into memory, or return a path or a deferred download to be memory-mapped on access."""
        name = paths.array(key, format)
        checksum = checksums.get(basename(name))
        can_map = key in metadata.shapes and format.is_npy  # `shapes` lists the features, but not the timestamps
        should_map = can_map and (key in mapped_keys or storage.local_path(name) is None)
        if not should_map:
            return read_array(storage, name, format, checksum)
        check = partial(check_not_replaced, storage, paths, metadata)
        array = get_lazy_array(storage, name, tuple(metadata.shapes[key]), sizes.get(basename(name)), check)
        if checksum is not None:
            local_file = array if isinstance(array, Path) else array.fetch()
            with local_file.open("rb") as file:
                _compare_checksum(storage, file, name, checksum)
        return array

    with _unreplaced(storage, paths, metadata, is_unchanged), translate_read_errors(storage, paths.sidecar):
        arrays: dict[str, Any]
        if isinstance(format, BundleFormat):
            bundle = paths.array(paths.feature, format)
            arrays = read_bundle(storage, bundle, format, checksums.get(basename(bundle)))
        else:
            arrays = dict(zip(metadata.arrays, storage.map(load, metadata.arrays), strict=True))
        features = _assemble_features(arrays, metadata)
        if extras.preview:
            _check_preview(storage, paths.preview, metadata.preview_bytes, checksums.get(basename(paths.preview)))
        if not extras.predictions:
            return features
        with io.BytesIO(read_with_lf(storage, paths.predictions)) as file:
            _compare_checksum(storage, file, paths.predictions, checksums.get(basename(paths.predictions)))
            return replace(features, predictions=load_predictions(file.read().decode()))


def _check_preview(storage: Storage, name: str, expected_bytes: int | None, checksum: str | None) -> None:
    if (storage.size(name) or 0) != expected_bytes:
        raise ValueError("the preview is incomplete")
    if checksum:
        with open_stored_file(storage, name) as file:
            _compare_checksum(storage, file, name, checksum)


@contextmanager
def _unreplaced(
    storage: Storage, paths: OutputPaths, metadata: OutputMetadata, is_unchanged: Callable[[], bool]
) -> Iterator[None]:
    """Raise OutputError if another run replaced the output before the `with` block finished reading it."""
    try:
        yield
    except DamagedError:
        # A replaced output looks damaged, because its shapes and checksums differ. Report the replacement instead.
        check_not_replaced(storage, paths, metadata)
        raise
    if not is_unchanged():
        check_not_replaced(storage, paths, metadata)


def check_not_replaced(storage: Storage, paths: OutputPaths, metadata: OutputMetadata) -> None:
    """Raise OutputError if the sidecar no longer matches `metadata`.

    One check after reading the arrays is enough, because a writer removes the sidecar before it touches the arrays.
    """
    with translate_read_errors(storage, paths.sidecar):
        current = OutputMetadata.from_json(json.loads(storage.read(paths.sidecar)))
    if not has_same_values(metadata, current):
        raise OutputError(f"{display_location(storage.location(paths.sidecar))}: {REPLACED_MESSAGE}")


def _assemble_features(arrays: dict[str, Any], metadata: OutputMetadata) -> Features:
    """Invert `Features.arrays`. Raises ValueError for an unexpected shape, and KeyError for a missing array."""
    values = LazyArrays({key: arrays[key] for key in metadata.shapes})
    for key, shape in metadata.shapes.items():
        actual = values.shape(key)
        if list(actual) != shape:
            raise ValueError(f"{key} has shape {actual}, expected {shape}")
    loaded = {key: array for key, array in arrays.items() if isinstance(array, np.ndarray)}
    return Features(
        values=values,
        start_seconds=loaded["timestamps_ms"] / 1000,
        end_seconds=loaded["end_timestamps_ms"] / 1000,
        fps=float(loaded["fps"]),
        padded_frames=loaded.get("padded_frames"),
        record=metadata.as_json(),
        warnings=tuple(metadata.source.losses or ()),
        scales={key: loaded[key + SCALE_SUFFIX] for key in values if key + SCALE_SUFFIX in loaded} or None,
        texts=loaded[TEXTS_KEY].tolist() if TEXTS_KEY in loaded and TEXTS_KEY not in values else None,
    )


@contextmanager
def translate_read_errors(storage: Storage, name: str) -> Iterator[None]:
    """Convert errors from reading a file: access errors become OutputError, and all others become DamagedError."""
    try:
        yield
    except VideoFeaturesError:
        raise
    except Exception as error:  # each format raises its own types
        path = display_location(storage.location(name))
        cause = f"features cannot be read ({format_exception(error)})"
        if is_access_error(error):
            raise OutputError(f"{path}: {cause}") from error
        raise DamagedError.at(path, cause) from error


def open_stored_file(storage: Storage, name: str) -> IO[bytes]:
    """Open a file. A remote file is fetched up front, so that a network error is never mistaken for damage."""
    return storage.open(name) if isinstance(storage.root, Path) else io.BytesIO(storage.read(name))


def read_with_lf(storage: Storage, name: str) -> bytes:
    """Read a JSON Lines file as it was written. A checkout on Windows changes its line ends to CRLF."""
    return storage.read(name).replace(b"\r\n", b"\n")


def read_array(storage: Storage, name: str, format: Format, checksum: str | None = None) -> Array:
    """Read an array into memory. A missing or damaged file can raise any exception."""
    with io.BytesIO(storage.read(name)) if format.is_npy else open_stored_file(storage, name) as file:
        _compare_checksum(storage, file, name, checksum)
        try:
            return parse_npy(file.read()).copy(order="K") if format.is_npy else format.load(file)
        except Exception as error:
            raise ValueError(f"{basename(name)}: {format_exception(error)}") from error


def read_bundle(storage: Storage, name: str, format: BundleFormat, checksum: str | None = None) -> dict[str, Array]:
    """Like `read_array`, for all arrays of a video."""
    with open_stored_file(storage, name) as file:
        _compare_checksum(storage, file, name, checksum)
        return format.load_all(file)


def _compare_checksum(storage: Storage, file: IO[bytes], name: str, expected: str | None) -> None:
    """Raise DamagedError if a file does not match the `expected` checksum, if given. Rewinds the file."""
    if expected is not None:
        actual = checksum_file(file)
        if actual != expected:
            location = display_location(storage.location(name))
            raise DamagedError.at(location, f"expected checksum {expected}, found {actual}")
        file.seek(0)


def get_lazy_array(
    storage: Storage,
    name: str,
    shape: tuple[int, ...] | None = None,
    size: int | None = None,
    check: Callable[[], None] | None = None,
) -> Path | DeferredArray:
    """Return a `.npy` file in a form that `LazyArrays` maps on access.

    Pass `shape` and `size` if they are known. A remote file is accepted only if `check` passes after its download.
    """
    path = storage.local_path(name)
    if path is not None:
        return path
    shape = shape or read_npy_header(io.BytesIO(storage.read(name, NPY_HEADER_BYTES)))[0]
    url = str(storage.location(storage.get_stored_name(name)))
    return DeferredArray(shape, TemporaryDownload(url, size, check=check))
