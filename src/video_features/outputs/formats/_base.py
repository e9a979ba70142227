"""The interfaces of file formats, `Format` for one array and `DatasetFormat` for many videos, and their lookup by name.

A format is a module that defines `FORMAT`, either in this folder or in the entry point group `video_features.formats`.
"""

import copyreg
import importlib
import logging
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import IO, Any, Protocol

import numpy as np
import numpy.typing as npt

from ..._utils.logs import log_and_ignore
from ..._utils.plugins import find_builtin_modules, warn_shadowed_builtin, with_entry_points
from ...errors import SettingsError, missing_extra_message, one_line_message
from ...messages import Message, Setting
from ...settings import unknown_name_message

log = logging.getLogger(__name__)

Arrays = Mapping[str, npt.NDArray[Any]]

ENTRY_POINT_GROUP = "video_features.formats"
SIDECAR_SUFFIX = ".json"
SAVE_H5_HINTS = (
    'for one HDF5 file, save `{feature: r21d, files: [{path: features.h5, arrays: {"{video}/r21d": r21d}}]}` as '
    "h5.yaml, with your feature's name (I3D's arrays are i3d.rgb and i3d.flow), and run "
    "`video-features feature_type=… recipe=h5.yaml on_extraction=save_numpy`",
    "besides the .npy files, all devices then share one file, with float32 arrays by video stem, and no timestamps",
)
SAVE_PREFIX = "save_"  # on_extraction=save_NAME selects the format NAME
# The formats in which `convert` exports shots, transcripts and other texts
TABLE_FORMATS = ("csv", "json", "parquet")
SUBTITLE_FORMATS = ("srt", "vtt")
TEXT_FORMATS = (*SUBTITLE_FORMATS, "txt")
TIMELINE_FORMATS = ("edl", "otio")
SEGMENT_FORMATS = (*TABLE_FORMATS, *TEXT_FORMATS, *TIMELINE_FORMATS)
# Listed here so that a file's format is known without importing every format's library.
DATASET_FORMAT_SUFFIXES = {
    "safetensors": ".safetensors",
    "parquet": ".parquet",
    "hdf5": ".h5",
    "webdataset": ".tar",
    "lance": ".lance",
}
FORMAT_ALIASES = {"npy": "numpy", "pkl": "pickle", "h5": "hdf5"}
FORMAT_EXTRAS = {"parquet": "datasets", "hdf5": "datasets", "lance": "lance"}  # the extra that each format needs


@dataclass(frozen=True)
class VideoArrays:
    """What a shard stores for one video, besides its index entry. The arrays are as in `Features`.

    Attributes:
        name: The output name, `a` or `folder/a`.
        model: The model name, which may be empty.
        fingerprint: A hash of the settings and weights.
        source: The video's path or URL.
        scales: Keyed as they are saved, such as `clip_scale`.
        texts: Not part of `as_dict`, because each format has its own way to store strings.
    """

    name: str
    feature: str
    model: str
    fingerprint: str
    source: str
    values: Arrays
    start_seconds: npt.NDArray[np.float64]
    end_seconds: npt.NDArray[np.float64]
    padded_frames: npt.NDArray[np.int64] | None = None
    scales: Arrays = field(default_factory=dict)
    texts: Sequence[str] | None = None

    def as_dict(self) -> dict[str, npt.NDArray[Any]]:
        """Return all numeric arrays by key."""
        times = {"start_seconds": self.start_seconds, "end_seconds": self.end_seconds}
        padded = {} if self.padded_frames is None else {"padded_frames": self.padded_frames}
        return {**self.values, **self.scales, **times, **padded}


class ShardReader(Protocol):
    """An open shard. `index` is the text that was passed to `DatasetFormat.write`."""

    index: str

    @property
    def is_outdated(self) -> bool:
        """Whether the shard has a legacy layout, which other tools cannot read together with new shards."""
        return False

    def read_video(self, name: str, start: int, count: int) -> dict[str, npt.NDArray[Any]]:
        """Return a video's arrays, as in `VideoArrays.as_dict`, and its `texts`, if any, as an array of objects.

        The video occupies `count` rows from row `start`. There may be none.
        """

    def has_additions(self, num_videos: int, num_rows: int) -> bool:
        """Return whether the shard holds anything that `write` does not write and `read_video` does not return.

        The arguments are the totals of the shard's index.
        """
        return False

    def close(self) -> None: ...


@dataclass(frozen=True)
class DatasetFormat:
    """A file format that holds many videos per file.

    Attributes:
        name: The value of `on_extraction` that selects the format.
        suffix: The file suffix, such as `.parquet`.
        write: Writes a shard, given its path, the index as text, and the videos in index order.
        open: Opens a binary file for reading. May raise any exception if the file is damaged.
        check: Raises ValueError, suggesting another format, if it cannot store time steps of these shapes. A shape is
            None if it depends on the video.
        has_schema: Whether all rows of a shard must have the same dtypes and shapes.
        data: The subfolder of the shards, if the dataset is a folder of its own such as `clip.lance`.
        commit: Updates the dataset's manifest, given the paths or URLs of all shards. None if the format has no
            manifest. With a manifest, all shards must share one schema.
        copy_edits: Takes the dataset's path or URL, the file names of the shards that stay in it, and a new path or
            URL. If the user has edited the other rows through the manifest, copies them there and returns True.
    """

    name: str
    suffix: str
    write: Callable[[Path, str, Iterable[VideoArrays]], object]
    open: Callable[[IO[bytes]], ShardReader]
    check: Callable[[Sequence[tuple[int, ...] | None]], object] = lambda shapes: None
    has_schema: bool = False
    data: str = ""
    commit: Callable[[Sequence[str]], object] | None = None
    copy_edits: Callable[[str, Sequence[str], str], bool] | None = None


@dataclass(frozen=True)
class Format:
    """A file format for one array of any shape and dtype.

    Attributes:
        suffix: The file suffix, such as `.npy`. It must not be `.json`, which sidecar files use.
        dump: Writes an array to an open binary file.
        load: Reads an array from an open binary file. May raise any exception if the file is damaged.
        is_npy: Whether the files are `.npy` files, which can be streamed to and memory-mapped.
        probe: Raises any exception if an open file is malformed, without reading the array's data. If given, a resumed
            run checks large files with it instead of with `load`.
    """

    suffix: str
    dump: Callable[[npt.NDArray[Any], IO[bytes]], object]
    load: Callable[[IO[bytes]], npt.NDArray[np.generic]]
    is_npy: bool = False
    probe: Callable[[IO[bytes]], object] | None = None

    def __post_init__(self) -> None:
        if not self.suffix.startswith(".") or self.suffix == SIDECAR_SUFFIX:
            raise ValueError(f"suffix must start with a dot and not be {SIDECAR_SUFFIX}, got {self.suffix!r}")


@dataclass(frozen=True, kw_only=True)
class BundleFormat(Format):
    """A format that keeps all arrays of a video in one file, which is named after the feature."""

    dump_all: Callable[[Arrays, IO[bytes]], object]
    load_all: Callable[[IO[bytes]], dict[str, npt.NDArray[Any]]]


@cache
def _get_builtin_formats() -> dict[str, str]:
    """Return `{name: module}` of the formats in this folder."""
    return find_builtin_modules(importlib.import_module(__package__))


@cache
def _get_format_modules() -> dict[str, str]:
    """Return `{name: module}` of all formats. A plug-in shadows a built-in format of the same name."""
    return with_entry_points(_get_builtin_formats(), ENTRY_POINT_GROUP)


def _get_readable_formats() -> dict[str, str]:
    """Return `{module: name}` of all formats, including built-in formats that a plug-in shadows."""
    return {module: name for name, module in (*_get_builtin_formats().items(), *_get_format_modules().items())}


def list_format_names() -> list[str]:
    """Return the valid values of `on_extraction`."""
    return ["print", *(SAVE_PREFIX + name for name in sorted(_get_format_modules()))]


def list_short_format_names() -> list[str]:
    """Return the values of `on_extraction` without their optional prefix."""
    return [name.removeprefix(SAVE_PREFIX) for name in list_format_names()]


def list_convert_formats() -> list[str]:
    """Return the formats that `convert` writes."""
    return list(dict.fromkeys([*sorted([*_get_format_modules(), "npy"]), *SEGMENT_FORMATS]))


def describe_formats() -> str:
    """Return the formats by kind, for the help of `on_extraction`."""
    per_video = [name for name in sorted(_get_format_modules()) if name not in DATASET_FORMAT_SUFFIXES]
    return f"Files per video: {', '.join(per_video)}. Sharded datasets: {', '.join(sorted(DATASET_FORMAT_SUFFIXES))}."


def normalize_format(name: str) -> str:
    """Return `save_parquet` for `parquet` or `save_parquet`. Raises SettingsError for an unknown format."""
    for candidate in (name, SAVE_PREFIX + name, SAVE_PREFIX + FORMAT_ALIASES.get(name, name)):
        if candidate in list_format_names():
            return candidate
    if name.startswith(SAVE_PREFIX):  # raise an error whose suggestions also start with `save_`
        check_format(name)
    if name in TEXT_FORMATS:
        raise SettingsError(
            f"{name} cannot hold features; extract speech or captions in the default format, then run "
            f"`video-features convert FOLDER --format {name}`"
        )
    raise SettingsError(unknown_name_message(Setting("on_extraction"), name, list_short_format_names()))


def check_format(on_extraction: str | None) -> None:
    """Raise SettingsError unless `on_extraction` is None, `print` or the name of a format."""
    names = list_format_names()
    if on_extraction == "save_h5" and on_extraction not in names:
        raise SettingsError("the format save_h5 of v-iashin/video_features is not supported", hints=SAVE_H5_HINTS)
    if on_extraction is not None and on_extraction not in names:
        raise SettingsError(unknown_name_message(Setting("on_extraction"), on_extraction, names))


def find_format(on_extraction: str) -> Format | DatasetFormat:
    """Return the format of `save_NAME`. Raises SettingsError if no such format exists or its module fails to import."""
    check_format(on_extraction)
    name = on_extraction.removeprefix(SAVE_PREFIX)
    module = _get_format_modules()[name]
    is_shadowing_builtin = _get_builtin_formats().get(name, module) != module
    if is_shadowing_builtin:
        warn_shadowed_builtin("format", name, module)
    format = _import_format(module, name)
    # A format with one file per video is missing from this list if a plug-in has taken its suffix.
    if isinstance(format, BundleFormat) and format not in list_array_formats():
        cause = Message("{on_extraction}: an installed plug-in also writes {} files", format.suffix, on_extraction=name)
        raise SettingsError(cause, hints=["use its format, or uninstall it"])
    return format


def list_array_formats() -> list[Format]:
    """Return all importable formats that write separate files for each video.

    If a plug-in writes one `.pt` file per array, the built-in `.pt` format, with one file per video, is left out.
    """
    formats = []
    for module, name in _get_readable_formats().items():
        # Built-in dataset formats, such as Parquet, hold many videos per file, and need not be imported.
        if name in DATASET_FORMAT_SUFFIXES and module == _get_builtin_formats()[name]:
            continue
        with log_and_ignore(SettingsError, log, "Skipping the format %s", name):
            format = _import_format(module, name)
            if isinstance(format, Format):
                formats.append(format)
    # A `BundleFormat` writes all arrays of a video to one file. A per-array format with the same suffix displaces it.
    taken = {format.suffix for format in formats if not isinstance(format, BundleFormat)}
    formats = [format for format in formats if not isinstance(format, BundleFormat) or format.suffix not in taken]
    return sorted(formats, key=lambda format: format.suffix)


def find_dataset_format(file_name: str) -> DatasetFormat | None:
    """Return the dataset format with a file's suffix, or None. Raises SettingsError if its library is missing."""
    for name, suffix in DATASET_FORMAT_SUFFIXES.items():
        if file_name.endswith(suffix):
            format = _import_format(_get_builtin_formats()[name], name)
            if isinstance(format, DatasetFormat):
                return format
    return None


def _import_format(module: str, name: str) -> Format | DatasetFormat:
    try:
        format: Format | DatasetFormat = importlib.import_module(module).FORMAT
    except Exception as error:
        cause = one_line_message(error)
        if isinstance(error, ModuleNotFoundError) and name in FORMAT_EXTRAS:
            message = missing_extra_message(f"the format {name}", FORMAT_EXTRAS[name], error.name)
            raise SettingsError(f"{message} ({cause})") from None
        raise SettingsError(
            Message("{on_extraction}: cannot be imported ({})", cause, on_extraction=SAVE_PREFIX + name)
        ) from error
    return format


def _reduce_format(format: Format | DatasetFormat) -> tuple[Callable[[str, str], Any], tuple[str, str]]:
    """Pickle a format as a reference to its module.

    Lazy features carry their format to other processes, and a format may hold lambdas, which cannot be pickled.
    """
    names = _get_readable_formats()
    module = next(module for module in names if getattr(sys.modules.get(module), "FORMAT", None) is format)
    return _import_format, (module, names[module])


copyreg.pickle(Format, _reduce_format)
copyreg.pickle(BundleFormat, _reduce_format)
copyreg.pickle(DatasetFormat, _reduce_format)
