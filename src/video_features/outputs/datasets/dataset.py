"""`ShardedDataset`: the finished videos of one model, both in shards and not yet packed."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress

from ...errors import DamagedError
from ...results import Features
from ...storage import FileStat, Storage
from ...storage.locations import Location, display_location
from ..formats import UNPACKED_FORMAT, DatasetFormat
from ..integrity import check_finite
from ..readers.output_folder import OutputFolder
from .shard_files import ShardFiles, ShardVideo, read_shard_index
from .shard_index import ShardEntry

UNPACKED_FOLDER = "unpacked"


class ShardedDataset:
    """The finished videos of one model in `folder`, which is relative to the root of `storage`.

        clip-00000-1f3a9c2e.parquet            a shard with many videos
        unpacked/parquet/a_clip.safetensors    a video that is not packed yet

    With `cache_listings`, the unpacked videos are listed once instead of being requested one by one, which suits object
    storage.
    """

    def __init__(self, storage: Storage, folder: str, format: DatasetFormat, *, cache_listings: bool = False) -> None:
        self.storage = storage
        self._cache_listings = cache_listings
        self._cached_listing: set[str] | None = None
        self.shards = ShardFiles(storage, folder, format)
        self.format = format
        path = storage.local_path(folder)
        self.local_folder = None if path is None else os.path.realpath(path)
        self._problems: dict[str, dict[str, str]] = {}  # {verified shard: {video: error message}}
        self.unpacked_folder = posixpath.join(folder, UNPACKED_FOLDER, format.name.removeprefix("save_"))

    def get_unpacked_path(self, name: str, feature: str) -> str:
        return posixpath.join(self.unpacked_folder, f"{name}_{feature}{UNPACKED_FORMAT.suffix}")

    def find(self, name: str, feature: str) -> ShardVideo | None:
        """Return the latest version of a video, or None. Raises DamagedError if its unpacked file is damaged."""
        path = self.get_unpacked_path(name, feature)
        if not self._cache_listings or path in self._get_cached_listing():
            try:
                return ShardVideo(path, read_shard_index(self.storage, path, UNPACKED_FORMAT).entries[0], 0)
            except FileNotFoundError:  # it may have been packed
                if self._cache_listings:
                    self.refresh()
        return self.shards.find(name)

    def _get_cached_listing(self) -> set[str]:
        with self.shards.lookup_lock:  # only one thread lists
            if self._cached_listing is None:
                self._cached_listing = set(self.list_unpacked())
            return self._cached_listing

    def add_unpacked(self, file: str) -> None:
        """Add a newly written file to the cached listing."""
        if self._cached_listing is not None:
            self._cached_listing.add(file)

    def refresh(self) -> None:
        """Pick up what other processes have written and packed."""
        self._cached_listing = None
        self.shards.refresh()

    def iter_videos(self, folder: OutputFolder | None = None) -> Iterator[ShardVideo]:
        """Yield the latest version of every video. Pass `folder` to use its cache."""
        unpacked = set[str]()
        files = sorted(self.list_unpacked())
        for file, entry in zip(files, self.read_entries(files), strict=True):
            if entry is not None:
                unpacked.add(entry.name)
                yield ShardVideo(file, entry, 0)
        self.shards.refresh(folder)
        yield from (video for video in self.shards.list_videos() if video.entry.name not in unpacked)

    def list_unpacked(self) -> dict[str, FileStat]:
        stats = self.storage.stat_files(self.unpacked_folder)
        return {file: stat for file, stat in stats.items() if file.endswith(UNPACKED_FORMAT.suffix)}

    def read_entries(self, files: Iterable[str]) -> Iterator[ShardEntry | None]:
        """Yield the entry of each unpacked file, or None if the file is damaged or was just packed."""

        def read_entry(file: str) -> ShardEntry | None:
            try:
                return read_shard_index(self.storage, file, UNPACKED_FORMAT).entries[0]
            except (FileNotFoundError, DamagedError):  # the next run recomputes a damaged video
                return None

        return self.storage.map(read_entry, files)

    def load(self, video: ShardVideo, *, verify: bool = False) -> Features:
        """Read a video, even if it was packed since it was found. See `ShardFiles.read`."""
        with suppress(FileNotFoundError):
            return self._read(video, verify)
        self.shards.refresh()
        if (moved := self.find(video.entry.name, video.entry.metadata.provenance.feature)) is not None:
            with suppress(FileNotFoundError):
                return self._read(moved, verify)
        location = display_location(self.location(video))
        raise DamagedError.at(video.entry.name, f"its features are no longer in {location}")

    def verify(self, video: ShardVideo) -> None:
        """Read a video in full. Raises DamagedError, or OutputError if its file is inaccessible.

        The first call for a shard verifies all of its videos, so that the shard is opened only once.
        """
        if not video.is_packed:
            self._verify(video)
            return
        with self.shards.verify_lock:
            if video.file not in self._problems:
                problems = {}
                for other in [other for other in self.shards.list_videos() if other.file == video.file] or [video]:
                    try:
                        self._verify(other)
                    except DamagedError as error:
                        problems[other.entry.name] = str(error)
                self._problems[video.file] = problems
        if problem := self._problems[video.file].get(video.entry.name):
            raise DamagedError(problem)

    def _verify(self, video: ShardVideo) -> None:
        check_finite(self.load(video, verify=True), f"{display_location(self.location(video))}: {video.entry.key}")

    def location(self, video: ShardVideo) -> Location:
        return self.storage.location(video.file)

    def _read(self, video: ShardVideo, verify: bool) -> Features:
        if video.is_packed:
            return self.shards.read(video, verify=verify)
        with closing(ShardFiles(self.storage, "", UNPACKED_FORMAT)) as files:
            return files.read(video, verify=verify)
