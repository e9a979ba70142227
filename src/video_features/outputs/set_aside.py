"""Moves outputs out of a model's folder before others take their place, and back if their settings return.

    out/clip/ViT-B_32/a_clip.npy   ⇄   out/.replaced/20270108-100436/clip/ViT-B_32/a_clip.npy.replaced

Readers of `out` skip hidden folders, and `load_features` opens the dated folder like any other. An output is copied
(on a disk, linked) before it is removed, so it is complete in at least one place at every moment. It is deleted once
its video has a new output.
"""

import logging
import os
import posixpath
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from datetime import datetime
from functools import cached_property, partial
from pathlib import Path, PurePosixPath

from .._utils.logs import log_and_ignore
from ..errors import OutputError
from ..storage import Storage, open_storage
from ..storage.atomic_write import remove_file, translate_write_errors
from ..storage.locks.folder_lock import folder_lock
from ..storage.owned_files import EDITED_SUFFIX, choose_free_suffix, warn_about_set_aside
from ..storage.paths.locations import Location, display_location
from ..storage.replaced_storage import REPLACED_FOLDER, REPLACED_SUFFIX
from .datasets.dataset import DAMAGED_SUFFIX, UNPACKED_FOLDER, ShardedDataset
from .datasets.packer import Packer
from .edited_files import is_edited, is_extended
from .file_names import holds_end_times, is_foreign_bundle, list_array_endings, order_for_removal
from .formats import DatasetFormat, list_array_formats
from .readers.base import SavedOutput
from .readers.caching.cached_folder import CachedFolder
from .readers.caching.catalog_entry import CatalogEntry
from .readers.layouts.dataset_outputs import DatasetOutput
from .readers.layouts.discovery import list_subfolder_outputs
from .readers.layouts.reference_outputs import NATIVE_ONLY_KEYS, ReferenceOutput
from .readers.layouts.sidecar_outputs import SidecarOutput, read_sidecar
from .readers.videos.name_origins import has_default_name
from .readers.videos.relation import relate
from .source_metadata import SourceMetadata

log = logging.getLogger(__name__)

LOCK_POLL_SECONDS = 2

type Leftovers = Mapping[str, Sequence[str]]  # {output name: its files, in the order of their removal}


def has_values(output: SavedOutput) -> bool:
    """Return whether other programs would read an output: its main array exists, if only as a broken link."""
    return not isinstance(output, SidecarOutput) or output.is_finished or bool(output.main_files)


@contextmanager
def lock_model_folder(storage: Storage, model_folder: str, lease_seconds: float) -> Iterator[None]:
    """Keep other jobs from moving or packing a model's outputs. The lock of a job that has died expires."""
    has_waited = False
    while True:
        with folder_lock(storage, model_folder, lease_seconds, blocking=True) as is_acquired:
            if is_acquired:
                yield
                return
        if not has_waited:
            log.info("Waiting for another run that works in %s", display_location(storage.location(model_folder)))
            has_waited = True
        time.sleep(LOCK_POLL_SECONDS)


def list_leftovers(storage: Storage, model_folder: str, feature: str, outputs: Iterable[SavedOutput]) -> Leftovers:
    """Return the arrays in a model's folder that belong to none of its `outputs`, as after an interrupted write."""
    claimed = {_to_name(storage, file) for output in outputs for file in output.files}
    formats = list_array_formats()
    suffixes = tuple(format.suffix for format in formats)
    files = []
    for file in storage.stat_files(model_folder):
        is_other = f"/{UNPACKED_FOLDER}/" in file or posixpath.basename(file).startswith(".")
        if file.endswith(suffixes) and file not in claimed and not is_other:
            files.append(file)
    keys = [*NATIVE_ONLY_KEYS, feature]
    endings = {ending for format in formats for ending in list_array_endings(keys, feature, format)}
    stems = {file.removesuffix(ending) for file in files for ending in endings if file.endswith(ending)}
    leftovers = defaultdict[str, list[str]](list)
    for file in order_for_removal(files):
        stem = file
        while stem and stem not in stems:  # the longest stem wins: `a_b_clip.npy` is not of `a`
            stem = stem.rpartition("_")[0]
        if stem:
            leftovers[stem.removeprefix(f"{model_folder}/")].append(file)
    return leftovers


def select_arrays(leftovers: Leftovers, keys: Collection[str]) -> Leftovers:
    """Keep the files of a model's own arrays. Others are the user's, such as `a_labels.npy`."""
    selected = {}
    for name, files in leftovers.items():
        stems = {f"{posixpath.basename(name)}_{key}" for key in keys}
        selected[name] = [file for file in files if PurePosixPath(file).stem in stems]
    return selected


def set_aside(storage: Storage, model_folder: str, outputs: Sequence[SavedOutput], leftovers: Leftovers) -> str:
    """Move outputs into a new dated folder, and return it. Hold `lock_model_folder`. Raises OutputError.

    An output that another job has moved or rewritten since it was listed stays where it is.
    """
    target = _choose_target(storage, model_folder)
    if any(isinstance(output, ReferenceOutput) for output in outputs):  # they have no sidecar to check
        now = list_subfolder_outputs(storage.root, model_folder)
        names = {(output.name, output.feature) for output in now if isinstance(output, ReferenceOutput)}
        outputs = [one for one in outputs if not isinstance(one, ReferenceOutput) or (one.name, one.feature) in names]

    def copy(file: str) -> None:
        storage.copy(file, f"{target}/{file}{REPLACED_SUFFIX}")

    with_files = [output for output in outputs if not isinstance(output, DatasetOutput)]
    list(storage.map(partial(_move_output, storage, copy), with_files))
    list(storage.map(partial(_move_files, storage, copy), leftovers.values()))
    for (folder, format), in_dataset in _group_by_dataset(storage, outputs).items():
        dataset = ShardedDataset(storage, folder, format)
        if _is_all_of_copied_table(dataset, model_folder, in_dataset):
            _move_files(storage, copy, list(storage.stat_files(posixpath.dirname(folder))))
        else:
            aside = ShardedDataset(open_storage(storage.location(target)), folder, format)
            _move_from_dataset(dataset, copy, aside, in_dataset)
    return target


def _is_all_of_copied_table(dataset: ShardedDataset, model_folder: str, outputs: Sequence[DatasetOutput]) -> bool:
    """Return whether the outputs make up the user's copy of a table, which moves together with its manifests."""
    table = posixpath.dirname(_to_name(dataset.storage, dataset.shards.location))
    is_copy = bool(dataset.format.data) and posixpath.dirname(table) != model_folder
    return is_copy and len(outputs) == sum(1 for _ in dataset.iter_videos())


def _choose_target(storage: Storage, model_folder: str) -> str:
    dated = f"{REPLACED_FOLDER}/{datetime.now():%Y%m%d-%H%M%S}"
    target, number = dated, 1
    while storage.stat_files(f"{target}/{model_folder}"):
        number += 1
        target = f"{dated}-{number}"
    return target


def _move_output(storage: Storage, copy: Callable[[str], None], output: SavedOutput) -> None:
    if isinstance(output, SidecarOutput):
        current = read_sidecar(CachedFolder(storage, output.folder.name), output.sidecar_name)
        if not _is_same_output(output.entry, current):
            return
    _move_files(storage, copy, _list_files(storage, output))


def _move_files(storage: Storage, copy: Callable[[str], None], files: Sequence[str]) -> None:
    for file in sorted(files, key=holds_end_times, reverse=True):  # the end times first; see `order_for_removal`
        with suppress(FileNotFoundError):
            copy(file)
    if not isinstance(storage.root, Path):
        storage.remove(files)
        return
    for file in files:  # unlike `storage.remove`, this waits for a file that is in use, and reports a failure
        with translate_write_errors(storage.root / file):
            remove_file(storage.root / storage.get_stored_name(file))


def _list_files(storage: Storage, output: SavedOutput) -> list[str]:
    """Return an output's files, with its sidecar last."""
    files = [_to_name(storage, file) for file in output.files]
    if isinstance(output, SidecarOutput):
        sidecar, *others = files
        others += map(output.folder.path, output.broken_links)
        main_files = set(map(output.folder.path, output.main_files))
        others.sort(key=main_files.__contains__)  # while these exist, the output stops a run with other settings
        return [*(file for file in order_for_removal(others) if not is_foreign_bundle(storage, file)), sidecar]
    return files


def _move_from_dataset(
    dataset: ShardedDataset, copy: Callable[[str], None], aside: ShardedDataset, outputs: Sequence[DatasetOutput]
) -> None:
    """Copy the files that hold the outputs, and then drop from each side what belongs to the other."""
    ids, feature = {output.entry.id for output in outputs}, outputs[0].feature
    moved = [video for video in dataset.iter_videos() if video.listed.id in ids]
    for file in dict.fromkeys(video.file for video in moved):
        copy(file)
    Packer(dataset, feature).drop([video.entry for video in moved])
    others = [video.entry for video in aside.iter_videos() if video.listed.id not in ids]
    if others:
        Packer(aside, feature).drop(others)


def _get_place(output: SavedOutput) -> tuple[str, str]:
    """Return a key that no two outputs in a model's folder share. All formats with files per video share a sidecar."""
    if not isinstance(output, DatasetOutput):
        return output.name, ""
    return output.name, f"{_to_name(output.dataset.storage, output.dataset.shards.location)} {output.suffix}"


def select_returnable(outputs: Iterable[SavedOutput], in_folder: Iterable[SavedOutput]) -> list[SavedOutput]:
    """Return the old outputs whose places in the model's folder are free, or whose move was interrupted."""
    occupants = {_get_place(output): output for output in in_folder}
    returnable = []
    for output in outputs:
        occupant = occupants.get(_get_place(output))
        is_free = occupant is None or not has_values(occupant)
        is_finished = not isinstance(output, SidecarOutput) or output.is_finished
        is_same = occupant is not None and _is_same_output(output.entry, occupant.entry)
        if is_same or (is_free and is_finished):
            returnable.append(output)
    return returnable


def _is_same_output(entry: CatalogEntry, other: CatalogEntry | None) -> bool:
    return other is not None and (entry.kind_text, entry.details) == (other.kind_text, other.details)


def _group_by_dataset(
    storage: Storage, outputs: Iterable[SavedOutput]
) -> dict[tuple[str, DatasetFormat], list[DatasetOutput]]:
    groups = defaultdict[tuple[str, DatasetFormat], list[DatasetOutput]](list)
    for output in outputs:
        if isinstance(output, DatasetOutput):
            groups[_to_name(storage, output.dataset.shards.location), output.dataset.format].append(output)
    return groups


def _to_name(storage: Storage, location: Location) -> str:
    if isinstance(location, Path):
        return location.relative_to(storage.root).as_posix()
    return location.removeprefix(f"{str(storage.root).rstrip('/')}/")


def list_replaced_folders(storage: Storage) -> list[str]:
    """Return the dated folders in an output folder, oldest first."""
    if storage.local_path("") is None:  # for a missing folder, s3fs's `ls` would list the parent too
        return sorted({"/".join(file.split("/")[:2]) for file in storage.stat_files(REPLACED_FOLDER)})
    entries = storage.list_folder(REPLACED_FOLDER)
    return [f"{REPLACED_FOLDER}/{name}" for name in sorted(entries) if entries[name]]


class ReplacedOutputs:
    """The outputs of one model that are in one dated folder. They are listed on first use.

    Args:
        is_own: Whether this run has set them aside. Only then does a video with new content supersede the old one.
    """

    def __init__(self, storage: Storage, dated_folder: str, model_folder: str, *, is_own: bool = False) -> None:
        self._is_own = is_own
        self._has_removed = False
        self.location = storage.location(dated_folder)
        self._storage = storage
        self._aside = open_storage(self.location)
        self._dated_folder = dated_folder
        self._model_folder = model_folder
        self._due_in_datasets: list[SavedOutput] = []

    def count_finished(self) -> int:
        outputs = self._list() if self._has_removed else self.outputs
        return sum(not isinstance(output, SidecarOutput) or output.is_finished for output in outputs)

    @cached_property
    def outputs(self) -> list[SavedOutput]:
        return self._list()

    def _list(self) -> list[SavedOutput]:
        with log_and_ignore(OutputError, log, "Cannot list %s", self._dated_folder):  # it may be another user's
            return list_subfolder_outputs(self.location, self._model_folder, with_unfinished=True)
        return []

    def add_missing_suffixes(self) -> None:
        """Rename the legacy files, which patterns such as `*.npy` still match."""
        with log_and_ignore(OutputError, log, "Cannot rename the files in %s", self._dated_folder):
            files = self._storage.stat_files(f"{self._dated_folder}/{self._model_folder}")
            endings = {file: PurePosixPath(file).suffix for file in files if not file.endswith(REPLACED_SUFFIX)}
            kept = (EDITED_SUFFIX, DAMAGED_SUFFIX, ".tmp")
            legacy = [file for file, ending in endings.items() if not ending.startswith(kept)]
            list(self._storage.map(partial(self._storage.add_suffix, suffix=REPLACED_SUFFIX), legacy))

    def take_back(self, outputs: Collection[SavedOutput]) -> int:
        """Move outputs back where their places are free, and count them. Hold `lock_model_folder`.

        An output that another job has moved or deleted since it was listed is left out.
        """
        wanted = set(map(_get_place, outputs))
        in_folder = list_subfolder_outputs(self._storage.root, self._model_folder, with_unfinished=True)
        occupants = {_get_place(output): output for output in in_folder}
        returning = select_returnable((one for one in self._list() if _get_place(one) in wanted), in_folder)

        def move_back(output: SavedOutput) -> None:
            occupant = occupants.get(_get_place(output))
            if occupant is not None and not _is_same_output(output.entry, occupant.entry):  # it has no values
                self._storage.remove(_list_files(self._storage, occupant))
            _move_files(self._aside, self._copy_back, _list_files(self._aside, output))

        list(self._storage.map(move_back, [output for output in returning if not isinstance(output, DatasetOutput)]))
        for (folder, format), in_dataset in _group_by_dataset(self._aside, returning).items():
            self._take_back_videos(folder, format, in_dataset)
        self._has_removed = True
        vars(self).pop("outputs")
        return len(returning)

    def _copy_back(self, file: str) -> None:
        self._storage.copy(f"{self._dated_folder}/{self._aside.get_stored_name(file)}", file)

    def _take_back_videos(self, folder: str, format: DatasetFormat, outputs: Sequence[DatasetOutput]) -> None:
        aside, dataset = ShardedDataset(self._aside, folder, format), ShardedDataset(self._storage, folder, format)
        table = posixpath.dirname(folder)
        if _is_all_of_copied_table(aside, self._model_folder, outputs) and not self._storage.stat_files(table):
            _move_files(self._aside, self._copy_back, list(self._aside.stat_files(table)))
        present = {video.listed.id for video in dataset.iter_videos()}
        absent = [output.video for output in outputs if output.entry.id not in present]
        with closing(aside.shards):
            Packer(dataset, outputs[0].feature).add_from(aside, absent)
        present = {video.listed.id for video in dataset.iter_videos()}
        _remove_from_dataset(aside, [output for output in outputs if output.entry.id in present])

    @cached_property
    def _by_name_or_path(self) -> dict[str, list[SavedOutput]]:
        table = defaultdict[str, list[SavedOutput]](list)
        for output in self.outputs:
            for key in {output.name, output.entry.path}:
                table[key].append(output)
        return table

    @cached_property
    def _leftovers(self) -> Leftovers:
        feature = self._model_folder.partition("/")[0]
        return list_leftovers(self._aside, self._model_folder, feature, self.outputs)

    def remove_superseded(self, name: str, source: SourceMetadata) -> None:
        """Delete what a video's finished output in the model's folder supersedes. Datasets wait for `finish`."""
        keys = (name, *source.known_paths)
        candidates = dict.fromkeys(output for key in keys for output in self._by_name_or_path.get(key, ()))
        with log_and_ignore(OutputError, log, "Keeping the old output of %s", name):
            for output in candidates:
                if not self._is_superseded(output, name, source):
                    continue
                self._has_removed = True
                if isinstance(output, DatasetOutput):
                    self._due_in_datasets.append(output)
                else:
                    self._remove_files(output)
            if name in self._leftovers:
                self._aside.remove(self._leftovers[name])
                self._has_removed = True

    def _is_superseded(self, old: SavedOutput, name: str, new: SourceMetadata) -> bool:
        """Return whether an old output is of the video that now has the output `name`. In doubt, it is not."""
        if not old.entry.names_video:  # the reference tool's arrays
            return old.name == name
        if isinstance(old, DatasetOutput) and not self._is_in_model_dataset(old):
            return False
        source = old.metadata.source
        has_same_path = not set(source.known_paths).isdisjoint(new.known_paths)
        has_same_content = relate(source, new.path, new).has_same_content
        if old.name == name:
            return has_same_content or (source.path in new.known_paths and self._is_own)
        # Another name may be the user's backup, or the ID of another region.
        is_renamed = has_same_path and has_same_content and source.has_segment(new.segment)
        return is_renamed and has_default_name(old) and not _may_be_unmounted(source)

    def _is_in_model_dataset(self, output: DatasetOutput) -> bool:
        """Return False for the user's copy of a dataset in a subfolder, whose videos keep their names."""
        format = output.dataset.format
        folder = self._model_folder
        if format.data:
            folder += f"/{output.feature}{format.suffix}/{format.data}"
        return _to_name(self._aside, output.dataset.shards.location) == folder

    def _remove_files(self, output: SavedOutput) -> None:
        """Remove an output. Its edited files return to the model's folder, as `NAME.edited`."""
        files, metadata = _list_files(self._aside, output), output.stored_metadata
        if metadata is not None and self._aside.size(files[-1]) is not None:
            *others, sidecar = files
            edited = [file for file in others if is_edited(self._aside, file, metadata)]
            if is_extended(self._aside, sidecar, metadata):
                edited.append(sidecar)
            for file in edited:
                suffix = choose_free_suffix(self._storage, file, EDITED_SUFFIX)
                self._storage.copy(f"{self._dated_folder}/{self._aside.get_stored_name(file)}", file + suffix)
                warn_about_set_aside(self._storage, file, suffix)
        self._aside.remove(files)

    def finish(self, lease_seconds: float) -> None:
        """Delete the superseded outputs in datasets, and then the folders that are empty."""
        if not self._has_removed and not self._is_own:
            return
        with lock_model_folder(self._storage, self._model_folder, lease_seconds):
            for (folder, format), outputs in _group_by_dataset(self._aside, self._due_in_datasets).items():
                _remove_from_dataset(ShardedDataset(self._aside, folder, format), outputs)
            self._due_in_datasets = []
            if isinstance(self.location, Path):
                _remove_empty_folders(self.location / self._model_folder, until=self.location.parent.parent)


def _may_be_unmounted(source: SourceMetadata) -> bool:
    """Return whether a video's folder is empty or gone. What looks like a move may then be a copy."""
    try:
        return not any(Path(source.path).parent.iterdir())
    except OSError:
        return True


def _remove_from_dataset(dataset: ShardedDataset, outputs: Collection[DatasetOutput]) -> None:
    ids = {output.entry.id for output in outputs}
    videos = list(dataset.iter_videos())
    due = [video for video in videos if video.listed.id in ids]
    if len(due) == len(videos):
        # An edited shard was kept as `NAME.edited` when it left the model's folder, so the shards need not be read.
        dataset.storage.remove(
            [*dataset.shards.list_replaced(), *dataset.shards.get_current(), *dataset.list_unpacked()]
        )
        if dataset.format.data:  # legacy tables have kept their manifests
            table = posixpath.dirname(_to_name(dataset.storage, dataset.shards.location))
            dataset.storage.remove(file for file in dataset.storage.stat_files(table) if f"{table}/_" in file)
    elif due:
        Packer(dataset, next(iter(outputs)).feature).drop([video.entry for video in due])


def _remove_empty_folders(folder: Path, *, until: Path) -> None:
    """Remove the empty folders in `folder`, and then the folder itself and its parents below `until`."""
    below = [Path(path) for path, _, _ in os.walk(folder, topdown=False)]
    for path in (*below, *(parent for parent in folder.parents if until in parent.parents)):
        with suppress(OSError):  # not empty
            path.rmdir()
