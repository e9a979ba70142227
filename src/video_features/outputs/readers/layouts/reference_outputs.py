"""Reads outputs without a sidecar, as written by the reference tool, v-iashin/video_features."""

import logging
import posixpath
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from ....errors import DamagedError, OutputError, format_exception
from ....results import SCALE_SUFFIX, TEXTS_KEY, Features, LazyArrays
from ....storage import Storage
from ....storage.paths.locations import Location, display_location, join_location
from ...file_names import OutputPaths
from ...formats import BundleFormat, Format, list_array_formats
from ...provenance import Provenance
from ..base import SavedOutput
from ..caching.cached_folder import CachedFolder
from .array_files import get_lazy_array, read_array, read_bundle, translate_read_errors

log = logging.getLogger(__name__)

# v-iashin/video_features never writes these arrays. Without a sidecar, they indicate an interrupted run of ours.
NATIVE_ONLY_KEYS = ("end_timestamps_ms", "padded_frames")
TIMING_KEYS = ("fps", "timestamps_ms")
I3D_KEYS = ("rgb", "flow")  # every other feature uses its own name as its key


@dataclass(frozen=True, eq=False)
class ReferenceOutput(SavedOutput):
    """Array files without metadata. `names` maps array keys to file names, with the feature values first."""

    folder: CachedFolder
    stem: str
    feature: str
    format: Format
    names: dict[str, str]

    @property
    def name(self) -> str:
        return self.stem

    @property
    def version(self) -> str:
        return self.folder.get_version(self.names.values())

    @property
    def files(self) -> list[Location]:
        return [join_location(self.folder.location, name) for name in self.names.values()]

    @property
    def stored_metadata(self) -> None:
        return None

    @property
    def metadata_json(self) -> dict[str, Any]:
        parts = self.folder.parts
        settings = {"model_name": parts[-1]} if parts[-2:-1] == (self.feature,) else {}  # in FEATURE/MODEL/
        return {"feature": self.feature, "settings": settings, "source": {"path": self.stem}}

    def load(self, *, verify: bool = False) -> Features:
        try:
            return self._load()
        except Exception as error:  # each format raises its own types
            location = display_location(self.files[0])
            raise OutputError(f"{location}: features cannot be read ({format_exception(error)})") from error

    def _load(self) -> Features:
        """Load arrays that have no sidecar, as v-iashin/video_features writes them. Unknown times become NaN."""
        storage = self.folder.storage

        def read(key: str) -> Any:
            name = self.folder.path(self.names[key])
            if isinstance(self.format, BundleFormat):
                return read_bundle(storage, name, self.format)[key]
            if self.format.is_npy and key not in TIMING_KEYS:
                return get_lazy_array(storage, name)
            return read_array(storage, name, self.format)

        values = LazyArrays({key: read(key) for key in self.names if key not in TIMING_KEYS})
        shapes = {key: values.shape(key) for key in values}
        if not all(shapes.values()):
            raise ValueError("expected an array, found a scalar")
        num_steps = next(iter(shapes.values()))[0]
        start = end = np.full(num_steps, np.nan)
        if "timestamps_ms" in self.names:
            # Optical flow has one timestamp more than it has steps.
            times = np.ravel(read("timestamps_ms")).astype(np.float64)[:num_steps] / 1000
            if len(times) != num_steps:
                raise ValueError(f"{num_steps} time steps, but {len(times)} timestamps")
            if self.feature == "i3d":  # the reference tool saves the time of each clip's last frame
                end = times
            else:
                start = times
        return Features(
            values=values,
            start_seconds=start,
            end_seconds=end,
            fps=float(read("fps")) if "fps" in self.names else np.nan,
            record={**self.metadata_json, "shapes": {key: list(shape) for key, shape in shapes.items()}},
        )


def find_bare_arrays(
    storage: Storage, paths: OutputPaths, provenance: Provenance, format: Format
) -> tuple[ReferenceOutput, bool] | None:
    """Return the arrays at `paths`, even broken links, and whether this package wrote them. Lists no folder."""
    if isinstance(format, BundleFormat):
        return _find_bare_bundle(storage, paths, format)

    def find_files(keys: Iterable[str], video_paths: OutputPaths = paths) -> dict[str, str]:
        names = {key: video_paths.array(key, format) for key in keys}
        return {key: posixpath.basename(name) for key, name in names.items() if storage.has_entry(name)}

    keys = tuple(provenance.weights) or (provenance.feature,)
    if provenance.feature == "i3d":
        keys = I3D_KEYS
    feature_files = find_files(keys)
    if not feature_files:
        return None
    is_native = bool(find_files(NATIVE_ONLY_KEYS))  # only this package writes arrays such as the end times
    # The file `v_end_timestamps_ms` is ambiguous: it has the end times of the video `v`, or the start times of a video
    # `v_end`. If `v_end` has features, decide by that video's files instead.
    end_video_paths = replace(paths, stem=f"{paths.stem}_end")
    if is_native and find_files(keys, end_video_paths):
        is_native = bool(find_files(NATIVE_ONLY_KEYS, end_video_paths))
    names = feature_files | find_files(TIMING_KEYS)
    output = ReferenceOutput(CachedFolder(storage, paths.folder), paths.stem, provenance.feature, format, names)
    return output, is_native


def _find_bare_bundle(
    storage: Storage, paths: OutputPaths, format: BundleFormat
) -> tuple[ReferenceOutput, bool] | None:
    """Return the output in a multi-array file without a sidecar, and whether this package wrote that file.

    Returns None if the file does not exist.
    """
    name = paths.array(paths.feature, format)
    if not storage.has_entry(name):
        return None
    keys = [paths.feature]  # assumed if the file cannot be read
    try:
        with translate_read_errors(storage, name):
            keys = list(read_bundle(storage, name, format))
    except DamagedError as error:
        log.debug("%s is damaged, or from another program: %s", name, error)
    is_native = not set(keys).isdisjoint(NATIVE_ONLY_KEYS)  # only this package writes these keys
    feature_keys = [key for key in keys if key not in (*NATIVE_ONLY_KEYS, TEXTS_KEY) and not key.endswith(SCALE_SUFFIX)]
    files_by_key = dict.fromkeys(feature_keys if is_native else [paths.feature], posixpath.basename(name))
    return ReferenceOutput(
        CachedFolder(storage, paths.folder), paths.stem, paths.feature, format, files_by_key
    ), is_native


def iter_reference_outputs(
    folder: CachedFolder, names: Collection[str], *, include: str = ""
) -> Iterator[ReferenceOutput]:
    """Yield the outputs among files that belong to no sidecar.

    An array counts as a feature if its folder or that folder's parent is named after the feature, if it has timing
    files next to it, or if it is the file `include`.
    """
    for format in list_array_formats():
        if isinstance(format, BundleFormat):  # a bundle without a sidecar is unfinished, or is a checkpoint
            continue
        for stem, files in sorted(_group_by_stem(names, format).items()):
            # These arrays are from an interrupted run of this package, so the output is unfinished.
            if not files.keys().isdisjoint(NATIVE_ONLY_KEYS):
                continue
            timing_files = {key: files[key] for key in TIMING_KEYS if key in files}
            for feature, feature_files in _group_by_feature(files).items():
                if timing_files or feature in folder.parts[-2:] or include in feature_files.values():
                    yield ReferenceOutput(folder, stem, feature, format, feature_files | timing_files)


def _group_by_stem(names: Collection[str], format: Format) -> dict[str, dict[str, str]]:
    """Return `{video stem: {array key: file name}}` for the files in one format."""
    videos: dict[str, dict[str, str]] = {}
    for name in names:
        if name.endswith(format.suffix) and not name.startswith("."):
            stem, key = _split_stem_and_key(name.removesuffix(format.suffix))
            videos.setdefault(stem, {})[key] = name
    _reassign_times(videos)
    return videos


def _group_by_feature(files: dict[str, str]) -> dict[str, dict[str, str]]:
    """Return `{feature: {array key: file name}}` for the files of one video, without its timing files."""
    features: dict[str, dict[str, str]] = {}
    for key in sorted(files.keys() - TIMING_KEYS, reverse=True):  # rgb before flow, as in I3D's metadata
        feature = "i3d" if key in I3D_KEYS else key
        features.setdefault(feature, {})[key] = files[key]
    return features


def _reassign_times(videos: dict[str, dict[str, str]]) -> None:
    """Treat `v_end_timestamps_ms.npy` as the start times of the video `v_end`, if that video has no other times."""
    for stem, files in videos.items():
        other = videos.get(f"{stem}_end", {})
        if "end_timestamps_ms" in files and other and not other.keys() & {*NATIVE_ONLY_KEYS, "timestamps_ms"}:
            other["timestamps_ms"] = files.pop("end_timestamps_ms")


def _split_stem_and_key(name: str) -> tuple[str, str]:
    """Split a file name without its suffix: `a_b_timestamps_ms` → (`a_b`, `timestamps_ms`)."""
    for key in (*NATIVE_ONLY_KEYS, *TIMING_KEYS):  # end_timestamps_ms must be tried before timestamps_ms
        if name.endswith(f"_{key}"):
            return name.removesuffix(f"_{key}"), key
    stem, _, key = name.rpartition("_")
    return stem, key
