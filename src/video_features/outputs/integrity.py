"""Detects damaged outputs. The `check_*` functions raise DamagedError, or OutputError if a file is inaccessible.

                 local files                      object storage
by default       sizes match, and files open      sizes match, which the listing provides
with `verify`    all data is read: checksums match if there are any, and no value is NaN or infinite
"""

import io
import math
from pathlib import Path
from posixpath import basename

import numpy as np

from ..errors import DamagedError, OutputError
from ..results import Features
from ..results.lazy_arrays import read_npy_header
from ..results.predictions import load_predictions
from ..storage import Storage
from ..storage.paths.locations import display_location
from .file_names import ExtraFiles, OutputPaths
from .formats import BundleFormat, Format
from .provenance import OWN_CODE_RUNTIME, OutputMetadata
from .readers.layouts.array_files import (
    NPY_HEADER_BYTES,
    load_array_files,
    open_stored_file,
    read_with_lf,
    translate_read_errors,
)
from .readers.layouts.reference_outputs import ReferenceOutput

PROBE_ABOVE_BYTES = 1 << 20  # above this size, a format's `probe` is much faster than loading the array
FINITE_CHECK_BLOCK_SIZE = 1 << 22  # optical flow may not fit in memory


def check_sidecar_output(
    storage: Storage, paths: OutputPaths, metadata: OutputMetadata, format: Format, extras: ExtraFiles, *, verify: bool
) -> None:
    """Check an output's arrays for damage, and also its predictions and preview if they are requested or exist.

    File sizes are always compared with the sidecar file's `metadata`. Local files are also opened. The arrays are
    loaded only with `verify`, or if the metadata lacks their sizes.
    """
    is_local = isinstance(storage.root, Path)
    if is_local or verify:
        extras = _with_existing_extras(storage, paths, metadata, extras)
    declared_sizes = metadata.bytes or {}
    expected_sizes = {name: declared_sizes.get(basename(name)) for name in paths.list_files(metadata, format, extras)}
    value_files = {paths.array(key, format) for key in metadata.shapes}
    sizes = _check_file_sizes(storage, expected_sizes, value_files)
    lacks_sizes = None in expected_sizes.values()  # the metadata is legacy, or was written for another format
    if verify or lacks_sizes:
        features = load_array_files(storage, paths, metadata, format, extras, metadata.shapes, verify=verify)
        if verify:
            check_finite(features, display_location(storage.location(paths.sidecar)))
    elif is_local:
        _check_array_shapes(storage, paths, metadata, format, sizes)
        if extras.predictions:
            with translate_read_errors(storage, paths.predictions):
                load_predictions(storage.read(paths.predictions).decode())
    if extras.preview and (is_local or verify):
        _check_preview(storage, paths.preview)


def _with_existing_extras(
    storage: Storage, paths: OutputPaths, metadata: OutputMetadata, extras: ExtraFiles
) -> ExtraFiles:
    """Add the extra files that exist to the extra files that were requested."""
    return ExtraFiles(
        predictions=extras.predictions or storage.size(paths.predictions) is not None,
        preview=extras.preview or (metadata.preview_bytes is not None and storage.size(paths.preview) is not None),
    )


def _check_file_sizes(storage: Storage, expected_sizes: dict[str, int | None], value_files: set[str]) -> dict[str, int]:
    """Check the files whose expected size is known, and return their sizes.

    The `value_files` must exist even if their size is unknown. They are loaded lazily, so loading the output would not
    reveal a missing file.
    """
    return {
        name: _check_file_size(storage, name, size)
        for name, size in expected_sizes.items()
        if size is not None or name in value_files
    }


def _check_array_shapes(
    storage: Storage, paths: OutputPaths, metadata: OutputMetadata, format: Format, sizes: dict[str, int]
) -> None:
    """Check that each array file opens and, unless it is a bundle of arrays, has the declared shape."""
    keys_by_file = {paths.array(key, format): key for key in metadata.arrays}
    for name, key in keys_by_file.items():
        if isinstance(format, BundleFormat):
            shape = None
        elif key in metadata.shapes:
            shape = metadata.shapes[key]
        elif key == "fps":
            shape = []
        else:  # timestamps, scales and texts have one value per time step
            shape = [metadata.num_steps]
        check_array_file(storage, name, format, sizes[name], shape)


def check_reference_output(output: ReferenceOutput, *, verify: bool) -> None:
    """Check array files that have no sidecar. A file that opens counts as intact, even if it does not hold features."""
    storage = output.folder.storage
    if not verify and not isinstance(storage.root, Path):  # remote files are read only with `verify`
        return
    for name in map(output.folder.path, output.names.values()):
        size = _check_file_size(storage, name, None)  # raises if the file is missing
        check_array_file(storage, name, output.format, size)
    if verify:
        try:
            features = output.load()
        except OutputError:  # intact files that do not fit together, or hold something else
            return
        check_finite(features, display_location(output.files[0]))


def check_array_file(storage: Storage, name: str, format: Format, size: int, shape: list[int] | None = None) -> None:
    """Check that an array's file of `size` bytes opens, and has `shape` if given. Reads as little as possible."""
    with translate_read_errors(storage, name):
        if format.is_npy:
            with io.BytesIO(storage.read(name, NPY_HEADER_BYTES)) as head:
                actual_shape, dtype, _ = read_npy_header(head)
                if not dtype.hasobject and size < head.tell() + math.prod(actual_shape) * dtype.itemsize:
                    raise ValueError("the file is truncated")
        else:
            with open_stored_file(storage, name) as file:
                # A format's `probe` checks a file without loading the array. For a large file, skip the shape check.
                if format.probe is not None and (shape is None or size > PROBE_ABOVE_BYTES):
                    format.probe(file)
                    return
                actual_shape = np.shape(format.load(file))
        if shape is not None and list(actual_shape) != shape:
            raise ValueError(f"expected shape {tuple(shape)}, found {actual_shape}")


def check_finite(features: Features, location: str) -> None:
    """Check that no value is NaN or infinite, as extraction never saves them. A `VideoModel` or `ask` may save NaN."""
    allows_nan = OWN_CODE_RUNTIME in features.record.get("runtime", {}).values() or "measures" in features.record
    arrays = [*features.values.values(), *(features.scales or {}).values()]
    # Only our own outputs record weights. In outputs of v-iashin/video_features, NaN stands for an unknown time.
    if features.record.get("weights"):
        arrays += [features.start_seconds, features.end_seconds]
    for array in arrays:
        numbers = np.ravel(array, order="K")
        if numbers.dtype.kind != "f":
            continue
        for start in range(0, numbers.size, FINITE_CHECK_BLOCK_SIZE):
            block = numbers[start : start + FINITE_CHECK_BLOCK_SIZE]
            is_invalid = np.isinf(block) if allows_nan else ~np.isfinite(block)
            if is_invalid.any():
                raise DamagedError.at(location, "the features contain NaN or infinity")


def _check_file_size(storage: Storage, name: str, expected: int | None) -> int:
    size = storage.size(name)
    if size is not None and expected is not None and size > expected and name.endswith(".jsonl"):
        with translate_read_errors(storage, name):
            if len(read_with_lf(storage, name)) == expected:
                return size
    if size is None or expected not in (None, size):
        problem = "the file is missing" if size is None else f"expected {expected} bytes, found {size}"
        raise DamagedError.at(display_location(storage.location(name)), problem)
    return size


def _check_preview(storage: Storage, name: str) -> None:
    import av

    with (
        translate_read_errors(storage, name),
        open_stored_file(storage, name) as file,
        av.open(file, "r", format="mp4") as container,
    ):
        if not container.streams.video:
            raise ValueError("no video stream")
