"""Reads outputs from sharded datasets, as written by `DatasetSink`."""

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from ....errors import DamagedError, OutputError, is_access_error
from ....results import Features
from ....storage import open_storage
from ....storage.paths.locations import Location, display_location, join_location
from ...datasets.dataset import SHARD_NAME_PATTERN, UNPACKED_FOLDER, ShardedDataset, ShardVideo, read_shard_index
from ...formats import DATASET_FORMAT_SUFFIXES, UNPACKED_FORMAT, DatasetFormat, find_dataset_format
from ..base import CatalogedOutput
from ..caching.cached_folder import CachedFolder

UNPACKED_FOLDER_PATTERN = re.compile(rf"(.*)/({UNPACKED_FOLDER}/({'|'.join(DATASET_FORMAT_SUFFIXES)})(?:/.*)?)")


@dataclass(eq=False)
class DatasetOutput(CatalogedOutput):
    """One video in a sharded dataset."""

    dataset: ShardedDataset
    file: str

    @cached_property
    def video(self) -> ShardVideo:
        return ShardVideo(self.file, self.entry)

    @property
    def files(self) -> list[Location]:
        return [self.dataset.storage.location(self.file)]

    @property
    def version(self) -> str:
        return self.entry.id  # unchanged by packing

    def list_checksums(self) -> list[str | None]:
        return [self.video.entry.checksum, self.video.entry.texts_checksum]

    @property
    def has_predictions(self) -> bool:
        return self.video.has_predictions

    @property
    def has_texts(self) -> bool:
        return self.video.has_texts

    @property
    def suffix(self) -> str:
        return self.dataset.format.suffix

    @property
    def is_in_dataset(self) -> bool:
        return True

    @property
    def local_folder(self) -> str | None:
        return self.dataset.local_folder

    def load(self, *, verify: bool = False) -> Features:
        return self.dataset.load(self.video, verify=verify)


def iter_dataset_outputs(folder: CachedFolder, seen_ids: Collection[str]) -> Iterator[DatasetOutput]:
    """Yield the latest version of each video in a folder's datasets, packed or not.

    Videos that are not packed into a shard yet lie in a subfolder of their dataset, and are yielded with that dataset.
    `seen_ids` has their `ShardEntry.id`, so that they are not yielded again for the subfolder.
    """
    shards = {name.rpartition(".")[2]: name for name in folder.sorted_files if SHARD_NAME_PATTERN.fullmatch(name)}
    for name in shards.values():  # one shard per suffix is enough to identify each dataset
        format = find_dataset_format(name)
        if format is not None:
            dataset = ShardedDataset(folder.storage, folder.name, format)
            yield from (DatasetOutput(video.listed, dataset, video.file) for video in dataset.iter_videos())
            for error in dataset.shards.damaged.values():
                folder.record_error(error)
    yield from _iter_unpacked_outputs(folder, seen_ids)


def _iter_unpacked_outputs(folder: CachedFolder, seen_ids: Collection[str]) -> Iterator[DatasetOutput]:
    for name in folder.sorted_files:
        if name.endswith(UNPACKED_FORMAT.suffix) and not SHARD_NAME_PATTERN.fullmatch(name):
            try:
                outputs = list_shard_outputs(folder.location, name)
            except OutputError as error:
                if is_access_error(error):
                    raise
                is_ours = UNPACKED_FOLDER_PATTERN.fullmatch("/".join(folder.parts)) and not name.startswith("._")
                if is_ours and isinstance(error, DamagedError) and folder.omissions is not None:
                    location = display_location(join_location(folder.location, name))
                    folder.omissions.damaged.append(f"{location}, which does not open")
                continue  # just packed, or some other safetensors file
            yield from (output for output in outputs if output.version not in seen_ids)


def list_shard_outputs(folder: Location, name: str) -> list[DatasetOutput]:
    """Return the videos in a shard or unpacked file. Raises OutputError if the file is missing, damaged or not ours."""
    format = find_dataset_format(name)
    assert format is not None, "the caller has checked the suffix"
    dataset, prefix = _find_enclosing_dataset(folder, format)
    file = prefix + name
    try:
        index = read_shard_index(dataset.storage, file, format)
    except FileNotFoundError as error:
        raise OutputError(f"{display_location(join_location(folder, name))}: no such file") from error
    videos = (ShardVideo.from_entry(file, entry, start) for start, entry in index.iter_with_offsets())
    return [DatasetOutput(video.listed, dataset, file) for video in videos]


def _find_enclosing_dataset(folder: Location, format: DatasetFormat) -> tuple[ShardedDataset, str]:
    """Return the sharded dataset that a folder belongs to, and the folder's path within that dataset.

    Videos wait in a subfolder of the dataset until they are packed into shards. For such a subfolder, the enclosing
    dataset is returned, because a video may have moved into a shard by the time it is loaded.
    """
    text = folder.as_posix() if isinstance(folder, Path) else folder
    match = UNPACKED_FOLDER_PATTERN.fullmatch(text)
    if match is None:  # the folder is the dataset's root
        return ShardedDataset(open_storage(folder), "", format), ""
    root, subfolder, format_name = match.groups()
    shard_format = find_dataset_format(DATASET_FORMAT_SUFFIXES[format_name])
    assert shard_format is not None, "the pattern matches only dataset formats"
    storage = open_storage(Path(root) if isinstance(folder, Path) else root)
    return ShardedDataset(storage, "", shard_format), f"{subfolder}/"
