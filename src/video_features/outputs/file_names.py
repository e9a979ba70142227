"""The file names of one feature of one video, and the checks that they are unique and short enough."""

import os
import posixpath
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cache, cached_property
from itertools import permutations, takewhile
from pathlib import Path, PurePosixPath, PureWindowsPath

from ..errors import LongNameError, OutputError
from ..storage import Storage
from ..storage.atomic_write import short_hash, temporary_path
from ..storage.mounts import find_forbidden_characters
from ..storage.paths.locations import Location, display_location
from .formats import SIDECAR_SUFFIX, UNPACKED_FORMAT, BundleFormat, DatasetFormat, Format, list_array_formats
from .provenance import OutputMetadata, Provenance

SHORTENED_STEM_BYTES = 150  # leaves room for a digest, a time range and the longest suffix
DIGEST_DIGITS = 8
BUNDLE_KEYS_BYTES = 1 << 16  # a `.pt` file names its arrays within this many bytes of its start
TIME_KEYS = ("timestamps_ms", "end_timestamps_ms")


@dataclass(frozen=True)
class ExtraFiles:
    """Which optional files to write next to the arrays: class predictions, and a preview video of optical flow."""

    predictions: bool = False
    preview: bool = False


@dataclass(frozen=True)
class OutputPaths:
    """The paths of one feature of one video, relative to the root of a `Storage`.

    {folder}/{stem}_{key}.npy               one file per array
    {folder}/{stem}_{feature}.json          the sidecar
    {folder}/{stem}_{feature}_pred.jsonl    predictions
    {folder}/{stem}_{feature}_preview.mp4   the flow preview
    """

    folder: str
    stem: str
    feature: str

    @classmethod
    def for_video(cls, name: str, provenance: Provenance) -> OutputPaths:
        folder, stem = posixpath.split(name)
        return cls(posixpath.join(get_model_folder(provenance), folder).rstrip("/"), stem, provenance.feature)

    def check_no_collision(self, storage: Storage, keys: Sequence[str] = TIME_KEYS) -> None:
        """Raise OutputError if a file would collide with a file of another video. See `get_colliding_names`."""
        # Each check would cost a request to object storage. The process that has listed the folder checks instead.
        if not storage.has_fast_size:
            return
        for stem in get_colliding_names(self.stem, keys):
            sidecar = replace(self, stem=stem).sidecar
            if storage.size(sidecar) is not None:
                other = display_location(storage.location(sidecar))
                raise OutputError(
                    f"one of its outputs would have the same name as one of the outputs of {other}: give the video an "
                    "id (a CSV with the columns path and id), or use a separate output folder"
                )

    def check_length(self, format: Format | DatasetFormat, extras: ExtraFiles, limits: NameLimits) -> None:
        """Raise LongNameError if a file name or path would exceed the limits of the file system."""
        suffix_length, temporary_length = _get_suffix_lengths(self.feature, format, extras)
        name_length = len(os.fsencode(self.stem)) + suffix_length
        path_length = limits.root + len(os.fsencode(self.folder)) + 1 + max(name_length, temporary_length)
        for noun, length, limit in (("names", name_length, limits.name), ("paths", path_length, limits.path)):
            if length > limit:
                raise LongNameError(
                    f"the {noun} of the outputs would be up to {length} bytes long, and the file system allows {limit}",
                    hints=["give the video a short id (a CSV with the columns path and id)"],
                )

    def array(self, key: str, format: Format | DatasetFormat) -> str:
        (ending,) = list_array_endings([key], self.feature, format)
        return self._with_suffix(ending)

    @cached_property
    def sidecar(self) -> str:
        return self._with_suffix(f"_{self.feature}{SIDECAR_SUFFIX}")

    @property
    def predictions(self) -> str:
        return self._with_suffix(f"_{self.feature}_pred.jsonl")

    @property
    def preview(self) -> str:
        return self._with_suffix(f"_{self.feature}_preview.mp4")

    def list_extras(self, extras: ExtraFiles) -> list[str]:
        files = [self.predictions] if extras.predictions else []
        if extras.preview:
            files.append(self.preview)
        return files

    def list_files(self, metadata: OutputMetadata, format: Format, extras: ExtraFiles) -> list[str]:
        """Return the arrays in the metadata and the requested extra files, without the sidecar."""
        endings = list_array_endings(metadata.arrays, self.feature, format)
        return [*map(self._with_suffix, endings), *self.list_extras(extras)]

    def list_all_formats(self, keys: Iterable[str]) -> set[str]:
        """Return every file that an output with these array keys can have in any format, without the sidecar."""
        arrays = {self.array(key, format) for format in list_array_formats() for key in (*keys, "padded_frames")}
        return {*arrays, self.predictions, self.preview}

    def _with_suffix(self, suffix: str) -> str:
        return f"{self.folder}/{self.stem}{suffix}" if self.folder else self.stem + suffix


def list_array_endings(keys: Iterable[str], feature: str, format: Format | DatasetFormat) -> list[str]:
    """Return the names of the files that hold these arrays, without the video's stem."""
    if isinstance(format, BundleFormat):
        return [f"_{feature}{format.suffix}"]
    return [f"_{key}{format.suffix}" for key in keys]


def order_for_removal(files: Iterable[str]) -> list[str]:
    """Return an output's data files with the end times last, and otherwise in the given order.

    Without a sidecar, only the end times show that the other arrays are ours. If a kill left those arrays alone, they
    would pass for a finished output of v-iashin/video_features.
    """
    return sorted(files, key=holds_end_times)


def holds_end_times(file: str) -> bool:
    return PurePosixPath(file).stem.endswith("_end_timestamps_ms")


def is_foreign_bundle(storage: Storage, name: str) -> bool:
    """Return whether a `.pt` file exists that another program wrote. Our own files always include timestamps."""
    bundles = (format for format in list_array_formats() if isinstance(format, BundleFormat))
    if not any(name.endswith(format.suffix) for format in bundles):
        return False
    try:
        with storage.open(name) as file:
            head = file.read(BUNDLE_KEYS_BYTES)
    except FileNotFoundError:
        return False
    return not all(key.encode() in head for key in TIME_KEYS)


def check_characters(name: str, storage: Storage) -> None:
    """Raise OutputError if the file system refuses an output name. The OS would only report "No such file"."""
    root = storage.local_path("")
    forbidden = [] if root is None else find_forbidden_characters(root, name)
    if forbidden:
        raise OutputError(
            f"the file system of {storage.root} does not allow these characters in a name: {' '.join(forbidden)}",
            hints=["rename the video, or give it an id (a CSV with the columns path and id)"],
        )


def get_model_folder(provenance: Provenance) -> str:
    """Return the folder of a model's outputs, relative to the output root: `clip/ViT-B_32`."""
    name = provenance.model_name.replace("/", "_").replace(":", "_")
    if provenance.measures and name.startswith("."):  # a server may list `./checkpoint`; readers skip hidden folders
        name = f"_{name}"
    return posixpath.join(provenance.feature, name).rstrip("/")


@cache
def _get_suffix_lengths(feature: str, format: Format | DatasetFormat, extras: ExtraFiles) -> tuple[int, int]:
    """Return the length of the longest text after the stem, and the length of a temporary file name."""
    paths = OutputPaths("", "", feature)
    names = (paths.array("end_timestamps_ms", format), paths.sidecar, *paths.list_extras(extras))
    return max(map(len, names)), len(temporary_path(Path(paths.sidecar)).name)


def is_too_long(name: str, format: Format | DatasetFormat) -> bool:
    """Return whether the files of an output name would exceed the limit of common file systems."""
    file_format = UNPACKED_FORMAT if isinstance(format, DatasetFormat) else format
    suffix_length, _ = _get_suffix_lengths("", file_format, ExtraFiles())
    return len(os.fsencode(name)) + suffix_length > NameLimits.name


def shorten_stem(stem: str) -> str:
    """Return the start of a stem, in whole characters, and a digest that keeps it unique."""
    start = stem
    while len(os.fsencode(start)) > SHORTENED_STEM_BYTES:
        start = start[:-1]
    return f"{start}-{short_hash(stem, DIGEST_DIGITS)}"


def list_qualified_names(name: str, address: str, max_depth: int) -> list[str]:
    """Return the output names to try for a video, in order of preference, in case other videos have the same name.

    For the path `/2024/day1/a.mp4`, these are `a`, `day1/a`, `2024/day1/a`, and `a-` followed by a hash of the path.
    """
    qualified = dict.fromkeys(qualify_name(name, address, depth) for depth in range(max_depth + 1))
    return [*qualified, f"{name}-{short_hash(address, DIGEST_DIGITS)}"]


def list_parent_folders(address: str) -> tuple[str, ...]:
    """Return the folders of a path or URL, without its root. Both kinds of slash separate them."""
    return PureWindowsPath(address).parts[1:-1]


def get_common_folders(paths: Iterable[tuple[str, ...]]) -> tuple[str, ...]:
    """Return the folders with which all of these split paths start."""
    levels = zip(*paths, strict=False)
    return tuple(names[0] for names in takewhile(lambda names: len(set(names)) == 1, levels))


def qualify_name(name: str, address: str, depth: int) -> str:
    """Return an output name that starts with up to `depth` parent folders of its video."""
    if depth == 0:
        return name
    folders = [folder.lstrip(".") or "_" for folder in list_parent_folders(address)]
    return posixpath.join(*folders[-depth:], name)


def get_colliding_names(name: str, keys: Sequence[str] = TIME_KEYS) -> list[str]:
    """Return the names of videos that would share a file with the outputs of a video.

    `v_end_timestamps_ms.npy` holds the end times of the video `v`, and the start times of the video `v_end`. The same
    happens with any two array `keys` if one key ends with the other.
    """
    names = []
    for longer, shorter in permutations(keys, 2):
        if longer.endswith(f"_{shorter}"):
            suffix = "_" + longer.removesuffix(f"_{shorter}")
            names.append(name + suffix)
            if name.endswith(suffix):
                names.append(name.removesuffix(suffix))
    return names


@dataclass(frozen=True)
class NameLimits:
    """The length limits of a file system, in bytes.

    `name` limits a file name, and `path` limits a full path. `root` is the length of the output folder's path, which
    counts toward the limit `path`.
    """

    name: int = 255  # every common file system allows this
    path: int = sys.maxsize
    root: int = 0

    @classmethod
    def for_location(cls, root: Location) -> NameLimits:
        try:
            max_name = os.pathconf(root, "PC_NAME_MAX")
            max_path = os.pathconf(root, "PC_PATH_MAX") - 1  # the limit includes the terminating zero
            return cls(min(cls.name, max_name), max_path, len(os.fsencode(root)) + 1)
        except AttributeError, OSError, ValueError:  # Windows, object storage, or no known limit
            return cls()
