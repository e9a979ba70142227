"""Converts the outputs of a run with a recipe into the files that the benchmark's own code reads."""

import importlib.util
import io
import json
import logging
import zipfile
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path, PurePath
from typing import IO, Any, NamedTuple

import numpy as np
import numpy.typing as npt

from .._utils.logs import log_and_ignore
from ..errors import OutputError, SettingsError, is_access_error, missing_extra_message, pluralize
from ..extraction import ExtractorCore
from ..media.timeline.segments import Segment
from ..messages import Hint, Message
from ..model_info.trained_inputs import AUTO_STEP
from ..models.registry import is_restorable
from ..outputs.comparison.one_kind import Example, ExampleComparer
from ..outputs.comparison.policies import ADD_TO_FOLDER
from ..outputs.file_names import get_model_folder
from ..outputs.formats import Format, list_array_formats, pt
from ..outputs.kind_marker import KindMarker
from ..outputs.provenance import Provenance, get_revision
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.index import OutputIndex, describe_paths
from ..outputs.readers.layouts.discovery import iter_outputs
from ..outputs.readers.omissions import Omissions
from ..outputs.readers.videos.name_origins import find_given_id
from ..outputs.readers.videos.relation import Relation, compare_contents, relate
from ..outputs.readers.videos.saved_videos import SavedSource, locate_video
from ..outputs.run_log import CONFIGS_FOLDER
from ..results import Features
from ..results.time_ranges import ROUNDING_TOLERANCE_SECONDS
from ..settings import RunSettings
from ..settings.recipes import BenchmarkArray, BenchmarkFile, Recipe
from ..settings.recipes.benchmark_spec import TORCH_SUFFIXES
from ..settings.recipes.recipe import list_features_with_rows
from ..storage.atomic_write import short_hash
from ..storage.owned_files import choose_free_suffix
from ..storage.paths.locations import display_location, parse_location
from ..storage.replaced_storage import REPLACED_SUFFIX
from .recipe_folder import FileLayout, RecipeFolder
from .recipe_gaps import Rows, fill_gaps, may_have_gaps
from .recipe_withdrawal import list_hdf5_items
from .request import Request

log = logging.getLogger(__name__)

Array = npt.NDArray[Any]
OutputsByVideo = Mapping[str, Mapping[str, SavedOutput]]  # {video: {feature: output}}
FIRST_JOURNAL_REVISION = 9  # features of this revision or later are newer than any legacy file


def get_recipe_to_write(request: Request, extractors: Sequence[ExtractorCore]) -> Recipe | None:
    """Return the recipe whose files a run writes, if any. Raises SettingsError if the features do not fit it."""
    run, recipe = request.run, request.recipe
    if recipe is None or run.on_extraction == "print":
        return None
    _check_recipe_name(recipe, run)
    _warn_if_output_is_ignored(recipe, run)
    _check_one_model_per_feature(recipe, request)
    needs_hdf5 = any(file.is_shared for file in recipe.files)
    if needs_hdf5 and importlib.util.find_spec("h5py") is None:
        raise SettingsError(missing_extra_message(f"the recipe {recipe.name}", "datasets", library="h5py"))
    needed_keys = [key for _feature, key in _list_needed_outputs(recipe)]
    recipe.check({extractor.feature: extractor.output_spec.count_crops(needed_keys) for extractor in extractors})
    _warn_about_varying_stride(recipe, extractors)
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
    if is_restorable(recipe.name) or recipe.name in (*recipe.features, CONFIGS_FOLDER) or recipe.name.startswith("."):
        raise SettingsError(f"recipe {run.recipe}: OUTPUT/{recipe.name} is reserved for other files; rename the recipe")


def _warn_about_varying_stride(recipe: Recipe, extractors: Sequence[ExtractorCore]) -> None:
    """Warn if the user has asked for `frame_step="auto"`. It is not the default in a recipe's files."""
    for extractor in extractors:
        shared = extractor.settings.shared
        has_rows = extractor.feature in list_features_with_rows(recipe.files) and not (shared.every or shared.segments)
        if has_rows and getattr(extractor.settings, "frame_step", None) == AUTO_STEP:
            log.warning(
                Message(
                    "recipe {}: its files have no times, and with {frame_step}, their stride depends on the frame rate",
                    recipe.name,
                    frame_step=AUTO_STEP,
                    hints=[Hint("for one stride, use {frame_step} or {extraction_fps}", frame_step=1)],
                )
            )


def _warn_if_output_is_ignored(recipe: Recipe, run: RunSettings) -> None:
    """Warn if the run does not use the recipe's `output_path`. The command always has an output folder of its own."""
    wanted = recipe.settings.get("output_path")
    if wanted and parse_location(str(wanted)) != run.output_path:
        log.warning(
            Message(
                "recipe {}: its output_path has no effect, and the outputs go to {}",
                run.recipe,
                display_location(run.output_path or ""),
                hints=[Hint("remove it from the recipe, and choose the folder with {output_path}")],
            )
        )


def _check_one_model_per_feature(recipe: Recipe, request: Request) -> None:
    """Raise SettingsError unless each feature in the recipe's files runs under its own name, with a single model."""
    features = [request.get_feature_name(name) for name in request.features]
    for name in sorted({name for file in recipe.files for name in file.features}):
        feature = request.get_feature_name(name)
        if features.count(name) > 1 or feature != name:
            raise SettingsError(
                f"recipe {request.run.recipe}: its files need {feature} under that name, with one model; "
                "extract other models in another run"
            )


def _list_needed_outputs(recipe: Recipe) -> list[tuple[str, str]]:
    """Return the outputs from which the recipe's files are assembled, as (feature, key) pairs."""
    outputs = []
    for file in recipe.files:
        for array in file.arrays.values():
            outputs += array.outputs
    return outputs


def write_benchmark_files(recipe: Recipe, root: Path, provenances: Iterable[Provenance], run: RunSettings) -> int:
    """Write the files of all finished videos to `root / recipe.name`, and return how many were written.

    No file is written from the outputs of a video that has changed since. Its time would make it look up to date.

    Up-to-date files are kept. A video's files are removed if its features no longer have the needed crops or shapes.
    `run.verify` rewrites all files from the features. See `RecipeFolder` for files that the user has edited.

    Args:
        provenances: The run's features. Outputs with other settings are ignored.
    """
    provenances = list(provenances)
    outputs_by_video = _group_outputs(root, provenances)
    _check_arrays_exist(recipe, outputs_by_video)
    folder = RecipeFolder(recipe.name, root, run)
    files = _list_files(recipe, folder, outputs_by_video)
    outdated = [file for file in files if run.verify or not file.is_complete()]
    num_written = 0
    if outdated:
        with folder.lock():
            # List the outputs again: a file with all videos must include the videos that other processes have finished.
            omissions = Omissions()
            if any(file.is_shared for file in recipe.files):
                outdated = _list_files(recipe, folder, _group_outputs(root, provenances, omissions))
            outdated = [file for file in outdated if run.verify or not file.is_complete()]
            outdated = _drop_changed_videos(outdated, root, verify=run.verify)
            paths = {file.file.path for file in outdated}
            layouts = [_describe_layout(one, provenances) for one in recipe.files if one.path in paths]
            _clear_other_kinds(folder, layouts, files)
            folder.save_layouts(layouts)
            for file in outdated:
                num_written += file.update()
                if isinstance(file, _SharedFile):
                    _warn_about_broken_links(file, omissions)
            _warn_about_filled_gaps(recipe, outdated)
    folder.finish()
    return num_written


def _warn_about_filled_gaps(recipe: Recipe, files: Iterable[_VideoFile | _SharedFile]) -> None:
    added_rows: dict[tuple[str, str], int] = {}  # by video and feature
    for file in files:
        for part in file.list_parts():
            for feature, rows in part.filled_rows.items():
                if part.crop_names:
                    added_rows[part.video, feature] = len(rows) - part.outputs[feature].num_steps
    for (video, feature), count in added_rows.items():
        log.warning(
            "%s: the files of the recipe %s repeat a neighboring row for %s of %s that the video lacks, "
            "so that the other rows stay in place",
            video,
            recipe.name,
            pluralize(count, "time step"),
            feature,
        )


def _warn_about_broken_links(file: _SharedFile, omissions: Omissions) -> None:
    problem = omissions.describe_broken_links()
    if problem is not None:
        log.warning(Message("{} lacks videos: {}", file.path, problem, hints=["then run the command again"]))


def _drop_changed_videos(
    files: Sequence[_VideoFile | _SharedFile], root: Path, *, verify: bool
) -> list[_VideoFile | _SharedFile]:
    """Return the files that remain to be written without the videos that have changed, and warn about these videos."""
    parts = [part for file in files for part in file.list_parts()]
    outputs = dict.fromkeys(output for part in parts for output in part.outputs.values())
    changes = _find_changes(OutputIndex(root, list(outputs)))
    if not changes:
        return list(files)
    _warn_about_changes(changes.values())

    def is_current(part: _VideoFile) -> bool:
        return not any(output in changes for output in part.outputs.values())

    kept: list[_VideoFile | _SharedFile] = []
    for file in files:
        if isinstance(file, _SharedFile):
            reduced = replace(file, videos={video: part for video, part in file.videos.items() if is_current(part)})
            if reduced.videos and (verify or not reduced.is_complete()):
                kept.append(reduced)
        elif is_current(file):
            kept.append(file)
    return kept


class _Change(NamedTuple):
    """Why a video's outputs may be stale. The warning starts with `path`."""

    path: str
    cause: str


def _warn_about_changes(changes: Iterable[_Change]) -> None:
    paths_by_cause = defaultdict[str, set[str]](set)
    for change in changes:
        paths_by_cause[change.cause].add(change.path)
    for cause, paths in paths_by_cause.items():
        hint = Hint("if the file is a version of the same video, extract it again with {overwrite}", overwrite=True)
        log.warning(
            Message("{}: {}, so the recipe's new files leave it out", describe_paths(paths), cause, hints=[hint])
        )


def _find_changes(index: OutputIndex) -> dict[SavedOutput, _Change]:
    """Return the outputs whose video has, or may have, other content now."""
    sources_by_place = defaultdict[tuple[str, Segment | None], list[SavedSource]](list)
    relations: dict[SavedSource, Relation] = {}
    for video in index.videos:
        for source in video.sources:
            location = locate_video(source.metadata, source.outputs[0].local_folder, in_full=True)
            path, relations[source] = location.path, location.relation
            if location.relation is Relation.MISSING:  # the index may have found it under another path
                path, relations[source] = source.path, source.verified_relation
            sources_by_place[path, source.metadata.segment].append(source)
    changes = {}
    for (path, _), sources in sources_by_place.items():
        for source in sources:
            if not relations[source].may_have_changed:
                continue
            # A program may write one video after another to the same path, and extract each under its own ID.
            others = (other.metadata for other in sources if other.outputs[0].name != source.outputs[0].name)
            is_reused_path = any(compare_contents(source.metadata, other) is Relation.REPLACED for other in others)
            for output in source.outputs:
                if not is_reused_path or find_given_id(output) is None:
                    changes[output] = _describe_change(source, path, relations[source])
    return changes


def _describe_change(source: SavedSource, path: str, relation: Relation) -> _Change:
    """Explain why the file at `path` does not match a source."""
    recorded = source.metadata
    if relation is Relation.UNVERIFIED and recorded.sample_digest is not None:
        return _Change(path, "has a new modification time, and cannot be verified because it was only partly read")
    if path != recorded.path and relate(recorded, recorded.path, in_full=False).has_same_content:
        cause = "is unchanged, but its outputs were copied or moved beside a different file at the same relative path"
        return _Change(recorded.path, cause)
    return _Change(path, "changed since extraction")


def remove_unjournaled_files(
    recipe: Recipe, root: Path, videos: Collection[str], provenances: Iterable[Provenance], run: RunSettings
) -> None:
    """Remove these videos' legacy files while their outputs still exist, since only these can reveal an edit."""
    folder = RecipeFolder(recipe.name, root, run)
    if not videos or not folder.has_unjournaled_files:
        return
    with folder.lock():
        for file in _list_files(recipe, folder, _group_outputs(root, provenances)):
            if any(part.video in videos for part in file.list_parts()):
                file.remove()


def _clear_other_kinds(
    folder: RecipeFolder, layouts: Sequence[FileLayout], files: Sequence[_VideoFile | _SharedFile]
) -> None:
    """Before the first file with other values is written, as after a change of the model, clear away the old files.

    A file that the current outputs cannot replace is renamed, because it may be the only copy of its values.
    """
    orphans = []
    for layout in layouts:
        old = folder.layouts.get(layout.path, layout)
        if old.kinds == layout.kinds or not all(old.kinds.values()):
            continue
        current = set[str]()
        for file in files:
            if file.file.path == layout.path:
                current.update([layout.path] if isinstance(file, _SharedFile) else file.crop_names)
                if not file.is_complete():
                    file.remove()
        orphans += [name for name in folder.list_files(layout.path) if name not in current]
    for name in orphans:
        folder.storage.add_suffix(name, choose_free_suffix(folder.storage, name, REPLACED_SUFFIX))
    if orphans:
        message = "%s: renamed %s with other values, such as %s, to NAME%s, because their videos have no new features"
        log.warning(message, folder.path, pluralize(len(orphans), "file"), orphans[0], REPLACED_SUFFIX)


def _describe_layout(file: BenchmarkFile, provenances: Iterable[Provenance]) -> FileLayout:
    markers = (KindMarker.from_provenance(one) for one in provenances if one.feature in file.features)
    return FileLayout.from_file(file, {marker.model_folder: marker.kind.decode() for marker in markers})


def _group_outputs(root: Path, provenances: Iterable[Provenance], omissions: Omissions | None = None) -> OutputsByVideo:
    outputs_by_video: defaultdict[str, dict[str, SavedOutput]] = defaultdict(dict)
    for provenance in provenances:
        for output in _find_outputs(root, provenance, omissions):
            outputs_by_video[output.name][output.feature] = output
    return outputs_by_video


def _check_arrays_exist(recipe: Recipe, outputs_by_video: OutputsByVideo) -> None:
    """Raise SettingsError if the recipe names an array that no video has. A `VideoModel` does not declare its keys."""
    saved_keys: defaultdict[str, set[str]] = defaultdict(set)  # by feature
    for outputs in outputs_by_video.values():
        for feature, output in outputs.items():
            shapes = output.metadata_json["shapes"]
            if any(shape[0] for shape in shapes.values()):  # an empty output says nothing about the model's keys
                saved_keys[feature].update(shapes)
    for feature, key in _list_needed_outputs(recipe):
        if feature in saved_keys and key not in saved_keys[feature]:
            available = ", ".join(sorted(saved_keys[feature]))
            raise SettingsError(
                f"the recipe {recipe.name} needs {key} of {feature}, but the saved features have only {available}",
                hints=["correct the recipe's files and run the command again; the features are not computed again"],
            )


def _list_files(
    recipe: Recipe, folder: RecipeFolder, outputs_by_video: OutputsByVideo
) -> list[_VideoFile | _SharedFile]:
    files: list[_VideoFile | _SharedFile] = []
    for file in recipe.files:
        files_by_video = _list_video_files(file, folder, outputs_by_video)
        if file.is_shared and files_by_video:  # one HDF5 file holds all videos
            files.append(_SharedFile(file, folder, files_by_video))
        else:
            files += files_by_video.values()
    return files


def _list_video_files(
    file: BenchmarkFile, folder: RecipeFolder, outputs_by_video: OutputsByVideo
) -> dict[str, _VideoFile]:
    """Return the file of each video that has the features that the file needs."""
    files_by_video = {}
    for video, outputs in sorted(outputs_by_video.items()):
        if file.features <= outputs.keys():
            inputs = {name: outputs[name] for name in sorted(file.features)}
            files_by_video[video] = _VideoFile(file, folder, video, inputs)
    return files_by_video


def _find_outputs(root: Path, provenance: Provenance, omissions: Omissions | None) -> Iterator[SavedOutput]:
    _, _, model_folder = get_model_folder(provenance).partition("/")
    try:
        outputs = iter_outputs(root / provenance.feature, omissions, required=(model_folder,))
    except OutputError as error:
        if is_access_error(error):
            raise
        return  # every video has failed
    comparer = ExampleComparer(provenance, ADD_TO_FOLDER)
    for output in outputs:
        if output.provenance.is_known and comparer.find_conflict(Example.from_output(output)) is None:
            yield output


@dataclass(frozen=True)
class _VideoFile:
    """One of a recipe's files for one video. If each spatial crop is saved separately, this covers all crops."""

    file: BenchmarkFile
    folder: RecipeFolder
    video: str
    outputs: Mapping[str, SavedOutput]  # by feature

    @property
    def name(self) -> str:
        return self._get_crop_name(0)

    @cached_property
    def crop_names(self) -> list[str]:
        """The video's file names, one per spatial crop if each crop has its own file.

        Empty, with a warning, if the features have the wrong shapes for the recipe.
        """
        shapes = {
            name: {key: tuple(shape) for key, shape in output.metadata_json["shapes"].items()}
            for name, output in self.outputs.items()
        }
        for name, rows in self.filled_rows.items():
            shapes[name] = {key: (len(rows), *shape[1:]) for key, shape in shapes[name].items()}
        try:
            # Computing each array's shape validates it. The first shape, (N, crops, …), gives the number of crops.
            shape, *_ = [array.shape(shapes) for array in self.file.arrays.values()]
        except ValueError as error:
            where = self.folder.path / self.file.path.format(video=self.video, crop="N")
            result = f"{self.video} is left out" if self.file.is_shared else "no file is written"
            log.warning("%s: %s; %s", where, error, result)
            return []
        num_crops = shape[1] if self.file.has_crops else 1
        return [self._get_crop_name(crop) for crop in range(num_crops)]

    @cached_property
    def filled_rows(self) -> dict[str, Rows]:
        """For each feature that lacks time steps because of a gap, the time step that each row holds."""
        filled = {}
        for name, output in self.outputs.items():
            arrays = [array for array in self.file.arrays.values() if name in dict(array.outputs)]
            if may_have_gaps(output.metadata_json) and all(array.time_axis for array in arrays):
                rows = fill_gaps(output.load())
                if len(rows) > output.num_steps:
                    filled[name] = rows
        return filled

    def _get_crop_name(self, crop: int) -> str:
        return self.file.path.format(video=self.video, crop=crop)

    @cached_property
    def input_digest(self) -> str:
        # Stored in the index: a change to the repr of `BenchmarkFile` makes every file count as outdated.
        inputs = f"{self.file} {[output.metadata_json for output in self.outputs.values()]}"
        for name, array in self.file.arrays.items():
            if array.full_steps or array.transposed:
                inputs += f" {name} {array.full_steps} {array.transposed}"
            if not array.time_axis:
                inputs += f" {name} without time"
        for name, rows in self.filled_rows.items():
            inputs += f" {name} filled to {len(rows)}"
        return short_hash(inputs)

    @property
    def has_legacy_features(self) -> bool:
        """Whether a legacy file can have been built from these features, so that a difference means an edit."""
        versions = (output.metadata_json.get("versions", {}) for output in self.outputs.values())
        return all(get_revision(version) < FIRST_JOURNAL_REVISION for version in versions)

    def list_parts(self) -> list[_VideoFile]:
        return [self]

    def build_arrays(self) -> dict[str, Array]:
        features = {name: output.load() for name, output in self.outputs.items()}
        return {name: _build_array(array, features, self.filled_rows) for name, array in self.file.arrays.items()}

    def is_complete(self) -> bool:
        """Return True if there is nothing to write and nothing to remove."""
        files = {name: partial(self._compare, crop) for crop, name in enumerate(self.crop_names)}
        return self.folder.is_up_to_date(self.input_digest, self.name, files)

    def remove(self, keep: int = 0) -> None:
        """Remove the files that were written, but keep the files of the first `keep` crops."""
        sizes = self.folder.get_sizes(self.name)
        for crop in range(keep, len(sizes)):
            self.folder.set_aside_if_edited(self._get_crop_name(crop), sizes[crop], partial(self._compare, crop))
            self.folder.remove(self._get_crop_name(crop))
        if not keep:
            self.folder.index.pop(self.name, None)

    def update(self) -> int:
        """Write the video's file, or one file per spatial crop, and return how many files were written."""
        old_sizes = dict(enumerate(self.folder.get_sizes(self.name)))
        self.remove(keep=len(self.crop_names))  # a previous run may have had more crops
        if not self.crop_names:  # the features have the wrong shapes for this file
            return 0
        arrays = self.build_arrays()
        for crop, name in enumerate(self.crop_names):
            with (
                self.folder.write(name, old_sizes.get(crop), partial(self._compare, crop)) as temporary,
                temporary.open("xb") as file,
            ):
                self._dump_crop(arrays, crop, file)
        self.folder.add_to_index(self.input_digest, self.name, self.crop_names)
        return len(self.crop_names)

    def _dump_crop(self, arrays: Mapping[str, Array], crop: int, file: IO[bytes]) -> None:
        contents = {name: array[:, crop] for name, array in arrays.items()} if self.file.has_crops else arrays
        _dump(PurePath(self.name).suffix, self.video, contents, file)

    def _compare(self, crop: int, path: Path) -> bool | None:
        """See `Comparison`. A rebuilt file of another size comes from another recipe or library version."""
        if not self.outputs or crop >= len(self.crop_names):
            return None
        rebuilt = io.BytesIO()
        self._dump_crop(self.build_arrays(), crop, rebuilt)
        content = path.read_bytes()
        if content == rebuilt.getvalue():
            return True
        if path.suffix == ".npz" and _read_zip_members(io.BytesIO(content)) == _read_zip_members(rebuilt):
            return True  # ZIP headers differ between systems and versions of Python
        return False if len(content) == len(rebuilt.getvalue()) and self.has_legacy_features else None


@dataclass(frozen=True)
class _SharedFile:
    """An HDF5 file with all videos. It is always rewritten in full, as an interrupted edit would corrupt it."""

    file: BenchmarkFile
    folder: RecipeFolder
    videos: Mapping[str, _VideoFile]

    @property
    def path(self) -> Path:
        return self.folder.path / self.file.path

    @cached_property
    def input_digest(self) -> str:
        return short_hash(json.dumps({video: part.input_digest for video, part in self.videos.items()}))

    @property
    def _old_size(self) -> int | None:
        return next(iter(self.folder.get_sizes(self.file.path)), None)

    def list_parts(self) -> list[_VideoFile]:
        return list(self.videos.values())

    def is_complete(self) -> bool:
        return self.folder.is_up_to_date(self.input_digest, self.file.path, {self.file.path: self._compare})

    def remove(self) -> None:
        if self.folder.has_written(self.file.path):
            self.folder.set_aside_if_edited(self.file.path, self._old_size, self._compare)
            self.folder.remove(self.file.path)

    def update(self) -> int:
        """Write the HDF5 file with all videos, and return the number of files written, which is always 1."""
        import h5py

        with (
            self.folder.write(self.file.path, self._old_size, self._compare) as temporary,
            h5py.File(temporary, "w-", locking=False) as file,
        ):
            for name, array, _ in self._iter_arrays():
                file[name] = array
        self.folder.add_to_index(self.input_digest, self.file.path, [self.file.path])
        return 1

    def _iter_arrays(self) -> Iterator[tuple[str, Array, _VideoFile]]:
        for entry in self.videos.values():
            if entry.crop_names:  # empty if the video's features have the wrong shapes for the recipe
                for name, array in entry.build_arrays().items():
                    yield name.format(video=entry.video), array, entry

    def _compare(self, path: Path) -> bool | None:
        """See `Comparison`. The file may lack the latest videos. Other names or shapes come from another recipe."""
        import h5py

        with h5py.File(path, "r", locking=False) as file:
            items = list_hdf5_items(file)
            if file.attrs or any(item.attrs for item in items.values()):
                return False
            datasets = {name: item for name, item in items.items() if isinstance(item, h5py.Dataset)}
            for name, array, entry in self._iter_arrays():
                saved = datasets.get(name)
                if saved is not None and (saved.shape, saved.dtype) == (array.shape, array.dtype):
                    if np.array_equal(saved, array, equal_nan=True):
                        del datasets[name]
                    elif entry.has_legacy_features:
                        return False
        return None if datasets else True


def _read_zip_members(file: io.BytesIO) -> dict[str, bytes] | None:
    with log_and_ignore(Exception, log, "Cannot read the arrays"), zipfile.ZipFile(file) as archive:
        return {name: archive.read(name) for name in archive.namelist()}
    return None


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
    return len(lengths) > 1 and bool(lengths[-1] < lengths[-2] - ROUNDING_TOLERANCE_SECONDS)


def _build_array(spec: BenchmarkArray, features: Mapping[str, Features], filled_rows: Mapping[str, Rows]) -> Array:
    """Concatenate a video's features along the last axis, and lay them out as the benchmark's `spec` requires."""
    parts = []
    for feature, key in spec.outputs:
        values = _dequantized_values(features[feature])[key]
        parts.append(values[filled_rows[feature]] if feature in filled_rows else values)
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
