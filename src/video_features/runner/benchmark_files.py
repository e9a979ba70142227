"""Converts the outputs of a run with a recipe into the files that the benchmark's own code reads."""

from __future__ import annotations

import filecmp
import importlib.util
import json
import logging
import zipfile
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property, partial
from itertools import product
from pathlib import Path
from typing import IO, Any

import numpy as np
import numpy.typing as npt

from ..errors import DamagedError, OutputError, SettingsError, WriteError, describe_os_error, missing_extra_message
from ..extraction import Extractor
from ..messages import Hint, Message
from ..models.registry import names
from ..outputs.code_versions import get_linked_settings
from ..outputs.formats import Format, list_array_formats, pt
from ..outputs.integrity import check_array_file
from ..outputs.provenance import Provenance
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.layouts.discovery import iter_outputs
from ..outputs.run_log import CONFIGS_FOLDER
from ..results import Features
from ..settings import RunSettings
from ..settings.recipes import BenchmarkArray, BenchmarkFile, Recipe
from ..settings.recipes.benchmark_spec import TORCH_SUFFIXES
from ..storage import open_storage
from ..storage.atomic_write import short_hash
from ..storage.caches.disk_cache import read_cache_entry, write_cache_entry
from ..storage.locks.claims import hold_claim
from ..storage.write_guard import WriteGuard
from .request import Request

log = logging.getLogger(__name__)

Array = npt.NDArray[Any]
# Records which files were written: {relative path: [digest of the inputs, size in bytes, ...]}. If each crop has its
# own file, the key is the first crop's path, and there is one size per crop.
BenchmarkIndex = dict[str, list[str | int | None]]
STEP_TOLERANCE_SECONDS = 0.002  # some containers round timestamps to milliseconds


def get_recipe_to_write(request: Request, extractors: Iterable[Extractor]) -> Recipe | None:
    """Return the recipe whose files a run writes, if any. Raises SettingsError if the features do not fit it."""
    run, recipe = request.run, request.recipe
    if recipe is None or run.on_extraction == "print":
        return None
    _check_recipe_name(recipe, run)
    _check_one_model_per_feature(recipe, request)
    needs_hdf5 = any(file.is_shared for file in recipe.files)
    if needs_hdf5 and importlib.util.find_spec("h5py") is None:
        raise SettingsError(missing_extra_message(f"the recipe {recipe.name}", "datasets", library="h5py"))
    needed_keys = _list_needed_keys(recipe)
    recipe.check({extractor.feature: extractor.vf_output_spec.count_crops(needed_keys) for extractor in extractors})
    if isinstance(run.output_path, str):  # a URL; a local folder is a Path
        log.warning(
            Message(
                "the files of {} are written only to a local folder",
                recipe.name,
                hints=[Hint("download the outputs, and run the same command with their folder as {output_path}")],
            )
        )
        return None
    return recipe


def _check_recipe_name(recipe: Recipe, run: RunSettings) -> None:
    """Raise SettingsError if the folder for the recipe's files would collide with another part of the output."""
    if not recipe.files:
        return
    if recipe.name in (*names(), *recipe.features, CONFIGS_FOLDER) or recipe.name.startswith("."):
        raise SettingsError(f"recipe {run.recipe}: OUTPUT/{recipe.name} is reserved for other files; rename the recipe")


def _check_one_model_per_feature(recipe: Recipe, request: Request) -> None:
    """Raise SettingsError unless each feature in the recipe's files runs under its own name, with a single model."""
    features = [request.get_feature(name) for name in request.features]
    for name in sorted({name for file in recipe.files for name in file.features}):
        feature = request.get_feature(name)
        if features.count(name) > 1 or feature != name:
            raise SettingsError(
                f"recipe {request.run.recipe}: its files need {feature} under that name, with one model; "
                "extract other models in another run"
            )


def _list_needed_keys(recipe: Recipe) -> list[str]:
    """Return the keys of the outputs from which the recipe's files are assembled."""
    keys = []
    for file in recipe.files:
        for array in file.arrays.values():
            keys += [key for _feature, key in array.outputs]
    return keys


def write_benchmark_files(recipe: Recipe, root: Path, provenances: Iterable[Provenance], run: RunSettings) -> int:
    """Write the files of all finished videos to `root / recipe.name`, and return how many were written.

    Up-to-date files are kept. A video's files are removed if its features no longer have the needed crops or shapes.
    The files have no checksums to verify, so `run.verify` rewrites all of them from the features.

    Args:
        provenances: The run's features. Outputs with other settings are ignored.
    """
    provenances = list(provenances)
    files = _list_files(recipe, root, provenances)
    index_path = _get_index_path(recipe, root)
    written = _read_index(recipe, root)  # the files written so far; `update` adds to this index
    outdated = [file for file in files if run.verify or not file.is_complete(written)]
    if not outdated:
        return 0
    with hold_claim(root, index_path, run.claim_seconds):  # locks the index against other processes
        written = _read_index(recipe, root)  # another process may have written the same files
        # List the outputs again: a file with all videos must include the videos that other processes have finished.
        if any(file.is_shared for file in recipe.files):
            outdated = _list_files(recipe, root, provenances)
        try:
            pending = (file for file in outdated if run.verify or not file.is_complete(written))
            return sum(file.update(written, overwrite=run.overwrite) for file in pending)
        finally:
            write_cache_entry(index_path, recipe.name, json.dumps(written))


def remove_benchmark_files(recipe: Recipe, root: Path, videos: Iterable[str], run: RunSettings) -> None:
    """Remove the recipe's files for the videos with these output names."""
    index_path = _get_index_path(recipe, root)
    with hold_claim(root, index_path, run.claim_seconds):
        written = _read_index(recipe, root)  # the files written so far; each removal updates this index
        videos = list(videos)
        for file in recipe.files:
            if file.is_shared:  # one HDF5 file holds all videos
                _SharedFile(file, root / recipe.name, {}).remove_videos(videos, written)
            else:
                for video in videos:
                    _VideoFile(file, root / recipe.name, video, {}).remove(written)
        write_cache_entry(index_path, recipe.name, json.dumps(written))


def _list_files(recipe: Recipe, root: Path, provenances: Iterable[Provenance]) -> list[_VideoFile | _SharedFile]:
    """List the recipe's files for all videos that have the features that the files need."""
    outputs_by_video: defaultdict[str, dict[str, SavedOutput]] = defaultdict(dict)
    for provenance in provenances:
        for output in _find_outputs(root, provenance):
            outputs_by_video[output.name][output.feature] = output
    files: list[_VideoFile | _SharedFile] = []
    for file in recipe.files:
        files_by_video = {}
        for video, outputs in sorted(outputs_by_video.items()):
            has_needed_features = file.features <= outputs.keys()
            if has_needed_features:
                inputs = {name: outputs[name] for name in sorted(file.features)}
                files_by_video[video] = _VideoFile(file, root / recipe.name, video, inputs)
        if file.is_shared and files_by_video:  # one HDF5 file holds all videos
            files.append(_SharedFile(file, root / recipe.name, files_by_video))
        else:
            files += files_by_video.values()
    return files


def _get_index_path(recipe: Recipe, root: Path) -> Path:
    return root / ".video_features" / "recipes" / f"{recipe.name}.json"


def _read_index(recipe: Recipe, root: Path) -> BenchmarkIndex:
    return json.loads(read_cache_entry(_get_index_path(recipe, root), recipe.name) or "{}")


def _find_outputs(root: Path, provenance: Provenance) -> Iterator[SavedOutput]:
    try:
        outputs = iter_outputs(root / provenance.feature)
    except OutputError:  # every video has failed
        return
    settings = get_linked_settings(provenance.as_json())
    yield from (output for output in outputs if get_linked_settings(output.metadata_json) == settings)


@dataclass(frozen=True)
class _VideoFile:
    """One of a recipe's files for one video. If each spatial crop is saved separately, this covers all crops."""

    file: BenchmarkFile
    folder: Path
    video: str
    outputs: Mapping[str, SavedOutput]  # by feature

    @property
    def name(self) -> str:
        return self.file.path.format(video=self.video, crop=0)

    @cached_property
    def paths(self) -> list[Path]:
        """The video's file paths, one per spatial crop if each crop has its own file.

        Empty, with a warning, if the features have the wrong shapes for the recipe.
        """
        shapes = {
            name: {key: tuple(shape) for key, shape in output.metadata_json["shapes"].items()}
            for name, output in self.outputs.items()
        }
        try:
            # Computing each array's shape validates it. The first shape, (N, crops, …), gives the number of crops.
            shape, *_ = [array.shape(shapes) for array in self.file.arrays.values()]
        except ValueError as error:
            where = self.folder / self.file.path.format(video=self.video, crop="N")
            result = f"{self.video} is left out" if self.file.is_shared else "no file is written"
            log.warning("%s: %s; %s", where, error, result)
            return []
        num_crops = shape[1] if self.file.has_crops else 1
        return self._crop_paths(num_crops)

    def _written_paths(self, written: BenchmarkIndex) -> list[Path]:
        _digest, *sizes = written.get(self.name, [""])
        return self._crop_paths(len(sizes))

    def _crop_paths(self, count: int) -> list[Path]:
        return [self.folder / self.file.path.format(video=self.video, crop=crop) for crop in range(count)]

    @cached_property
    def input_digest(self) -> str:
        # Stored in the index: a change to the repr of `BenchmarkFile` makes every file count as outdated.
        inputs = f"{self.file} {[output.metadata_json for output in self.outputs.values()]}"
        for name, array in self.file.arrays.items():
            if array.full_steps or array.transposed:
                inputs += f" {name} {array.full_steps} {array.transposed}"
            if not array.time_axis:
                inputs += f" {name} without time"
        return short_hash(inputs)

    def build_arrays(self) -> dict[str, Array]:
        features = {name: output.load() for name, output in self.outputs.items()}
        return {name: _build_array(array, features) for name, array in self.file.arrays.items()}

    def is_complete(self, written: BenchmarkIndex) -> bool:
        """Return True if there is nothing to write and nothing to remove."""
        expected = [self.input_digest, *map(_file_size, self.paths)] if self.paths else None
        return written.get(self.name) == expected and all(map(_is_readable, self.paths))

    def remove(self, written: BenchmarkIndex, keep: int = 0) -> None:
        """Remove the files that were written, but keep the files of the first `keep` crops."""
        for path in self._written_paths(written)[keep:]:
            try:
                path.unlink(missing_ok=True)
            except OSError as error:
                raise WriteError(f"{path}: cannot be removed ({describe_os_error(error)})") from error
        if not keep:
            written.pop(self.name, None)

    def update(self, written: BenchmarkIndex, *, overwrite: bool) -> int:
        """Write the video's file, or one file per spatial crop, and return how many files were written.

        `written` is the index of the files that we wrote, and is updated in place. Raises OutputError if another file
        is in the way, such as the benchmark's published file, unless `overwrite`.
        """
        previously_written = self._written_paths(written)
        self.remove(written, keep=len(self.paths))  # a previous run may have had more crops
        if not self.paths:  # the features have the wrong shapes for this file
            return 0
        arrays = self.build_arrays()
        for crop, path in enumerate(self.paths):
            contents = {name: array[:, crop] for name, array in arrays.items()} if self.file.has_crops else arrays
            with WriteGuard().write(path) as temporary:
                with temporary.open("xb") as file:
                    _dump(path.suffix, self.video, contents, file)
                # A run that was killed may have written the same file without updating the index.
                is_same = partial(filecmp.cmp, temporary, path, shallow=False)
                if not overwrite and path not in previously_written:
                    WriteGuard().check_replaceable(path, "extract", is_same)
        written[self.name] = [self.input_digest, *map(_file_size, self.paths)]
        return len(self.paths)


@dataclass(frozen=True)
class _SharedFile:
    """An HDF5 file with all videos. It is always rewritten in full, as an interrupted edit would corrupt it."""

    file: BenchmarkFile
    folder: Path
    videos: Mapping[str, _VideoFile]

    @property
    def path(self) -> Path:
        return self.folder / self.file.path

    @cached_property
    def input_digest(self) -> str:
        return short_hash(json.dumps({video: part.input_digest for video, part in self.videos.items()}))

    def is_complete(self, written: BenchmarkIndex) -> bool:
        import h5py

        return written.get(self.file.path) == [self.input_digest, _file_size(self.path)] and h5py.is_hdf5(self.path)

    def update(self, written: BenchmarkIndex, *, overwrite: bool) -> int:
        """Write the HDF5 file with all videos, and return the number of files written, which is always 1.

        `written` is the index of the files that we wrote, and is updated in place. Raises OutputError if a file that we
        did not write is in the way, unless `overwrite`.
        """
        import h5py

        # A video has no `paths` if its features have the wrong shapes for the recipe.
        valid_videos = [entry for entry in self.videos.values() if entry.paths]
        with WriteGuard().write(self.path) as temporary:
            with h5py.File(temporary, "w-", locking=False) as file:
                for entry in valid_videos:
                    for name, array in entry.build_arrays().items():
                        file[name.format(video=entry.video)] = array
            if not overwrite and self.file.path not in written:
                # A run that was killed may have written the same file without updating the index.
                is_same = partial(filecmp.cmp, temporary, self.path, shallow=False)
                WriteGuard().check_replaceable(self.path, "extract", is_same)
        written[self.file.path] = [self.input_digest, _file_size(self.path)]
        return 1

    def remove_videos(self, videos: Iterable[str], written: BenchmarkIndex) -> None:
        """Rewrite the HDF5 file without the datasets of these videos, and mark it as outdated in the index."""
        import h5py

        removed_datasets = {name.format(video=video) for video, name in product(videos, self.file.arrays)}
        # Leave the file alone if there is nothing to remove, if we did not write it, or if it is missing or damaged.
        if not removed_datasets or self.file.path not in written or not h5py.is_hdf5(self.path):
            return
        with (
            WriteGuard().write(self.path) as temporary,
            h5py.File(self.path, "r", locking=False) as old,
            h5py.File(temporary, "w-", locking=False) as new,
        ):
            paths: list[str] = []
            old.visit(paths.append)
            for name in paths:
                if name not in removed_datasets and isinstance(old[name], h5py.Dataset):
                    new[name] = old[name][()]
        written[self.file.path] = ["", _file_size(self.path)]  # an empty input digest never matches


def _file_size(path: Path) -> int | None:
    try:
        return path.stat().st_size
    except OSError:
        return None


def _is_readable(path: Path) -> bool:
    if path.suffix in (".npz", *TORCH_SUFFIXES):
        return zipfile.is_zipfile(path)
    try:
        check_array_file(open_storage(path.parent), path.name, _get_format(path.suffix), _file_size(path) or 0)
    except DamagedError:
        return False
    return True


def _get_format(suffix: str) -> Format:
    (format,) = (format for format in list_array_formats() if format.suffix == suffix)
    return format


def _dequantized_values(features: Features) -> dict[str, Array]:
    """Return the values, multiplied by their scales for `dtype=int8`."""
    values = dict(features.values)
    for key, scales in (features.scales or {}).items():
        other_axes = [1] * (values[key].ndim - 1)
        values[key] = values[key] * scales.reshape(-1, *other_axes)
    return values


def _ends_with_partial_step(features: Features) -> bool:
    lengths = features.end_seconds - features.start_seconds
    return len(lengths) > 1 and bool(lengths[-1] < lengths[-2] - STEP_TOLERANCE_SECONDS)


def _build_array(spec: BenchmarkArray, features: Mapping[str, Features]) -> Array:
    """Concatenate a video's features along the last axis, and lay them out as the benchmark's `spec` requires."""
    parts = [_dequantized_values(features[feature])[key] for feature, key in spec.outputs]
    array = np.concatenate([part[:, None] if part.ndim == 1 else part for part in parts], axis=-1)
    # Integers keep their own dtype if the recipe's dtype cannot hold them exactly.
    if all(part.dtype.kind == "f" or np.can_cast(part.dtype, spec.dtype) for part in parts):
        array = array.astype(spec.dtype)
    if not spec.time_axis:  # drop the axis of the only time step
        return array.reshape(parts[0].shape[1:]) if len(parts) == 1 else array[0]  # a single number stays a scalar
    if spec.full_steps and any(_ends_with_partial_step(features[feature]) for feature, _ in spec.outputs):
        array = array[:-1]
    if spec.crops:  # put the spatial crops in the benchmark's order
        array = array[:, list(spec.crops)]
    if spec.vectors:  # (N, …, D) → (rows, D)
        array = array.reshape(-1, array.shape[-1])
    if spec.rows is not None:  # cut or repeat to a fixed length
        array = array[np.arange(spec.rows) % len(array)]
    if spec.transposed:  # (N, …, D) → (…, D, N)
        array = np.ascontiguousarray(np.moveaxis(array, 0, -1))
    return array


def _dump(suffix: str, video: str, arrays: Mapping[str, Any], file: IO[bytes]) -> None:
    """Write arrays in the format that the file's suffix implies. The name "" stands for a single, bare array."""
    if suffix == ".npz":
        np.savez(file, **arrays)
    elif suffix in TORCH_SUFFIXES and list(arrays) == [""]:
        pt.dump(arrays[""], file)
    elif suffix == ".pt":
        pt.dump_all(arrays, file)
    elif suffix == ".pth":  # a batch of one video, with its ID
        import torch

        tensors = {name: torch.from_numpy(array[None]) for name, array in arrays.items()}
        torch.save({"id": [video], **tensors}, file)
    else:
        (array,) = arrays.values()
        _get_format(suffix).dump(array, file)
