"""Finds and reads the finished videos of one model, both in shards and not yet packed."""

import logging
import posixpath
import re
import struct
import threading
import uuid
import weakref
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from posixpath import basename
from tarfile import TarError
from tokenize import TokenError
from typing import Any, ClassVar

from ...errors import DamagedError, OutputError, VideoFeaturesError, format_exception, is_access_error
from ...messages import to_message
from ...results import Features
from ...storage import FileStat, Storage
from ...storage.owned_files import choose_free_suffix, set_aside_edited
from ...storage.paths.locations import Location, display_location
from ..checksums import checksum_features, checksum_texts
from ..formats import UNPACKED_FORMAT, DatasetFormat, ShardReader
from ..integrity import check_finite
from ..metadata_format import NewerFormatError
from ..provenance import OutputMetadata
from ..readers.caching.cached_folder import CachedFolder
from ..readers.caching.catalog import Catalog, ShardHeader, open_catalog
from ..readers.caching.catalog_entry import CatalogEntry
from ..readers.layouts.array_files import REPLACED_MESSAGE, translate_read_errors
from .shard_index import ShardEntry, ShardIndex

log = logging.getLogger(__name__)

UNPACKED_FOLDER = "unpacked"

# Such as clip-00000-1f3a9c2e.parquet, but not the file `._NAME` in which macOS keeps a shard's attributes
SHARD_NAME_PATTERN = re.compile(r"(?!\._).+-(\d{5,})-[0-9a-f]{8}\.\w+")
APPLE_DOUBLE_MAGIC = b"\0\5\x16\7"  # the start of such a file
DAMAGED_SUFFIX = ".damaged"  # appended to the name of a damaged shard, which is then ignored
# Several shards stay open, because search hits alternate between shards, and reopening a shard parses its index.
MAX_OPEN_SHARDS = 4
# What parsers raise on corrupt content. The last two come from NumPy's `.npy` header parser.
CORRUPTION_ERRORS = (
    ValueError,
    LookupError,
    TypeError,
    AttributeError,
    EOFError,
    OverflowError,
    TarError,
    struct.error,
    SyntaxError,
    TokenError,
)


class ShardVideo:
    """A video in a shard, or in its own file before packing. Its full metadata, `entry`, is parsed on first use."""

    def __init__(self, file: str, listed: CatalogEntry) -> None:
        self.file = file
        self.listed = listed

    @classmethod
    def from_entry(cls, file: str, entry: ShardEntry, start: int = 0, key: int = 0) -> ShardVideo:
        extra = [start, entry.fps, entry.predictions, entry.checksum, entry.texts_checksum]
        return cls(file, CatalogEntry.from_metadata(key, entry.name, entry.metadata, entry.id, extra))

    @cached_property
    def entry(self) -> ShardEntry:
        _, *fields = self.listed.extra
        return ShardEntry(self.listed.name, self.listed.id, self.listed.to_metadata(), *fields)

    @property
    def start(self) -> int:
        """The index of the video's first row in its file."""
        return int(self.listed.extra[0])

    @property
    def has_predictions(self) -> bool:
        return self.listed.extra[2] is not None

    @property
    def has_texts(self) -> bool:
        return self.listed.extra[4] is not None

    @property
    def is_packed(self) -> bool:
        return SHARD_NAME_PATTERN.fullmatch(basename(self.file)) is not None


@dataclass(frozen=True)
class ListedShard:
    """The index of a shard, with each video as a compact `CatalogEntry`. `ShardIndex` describes the fields."""

    entries: list[CatalogEntry]
    replaces: Sequence[str]
    is_outdated: bool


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
        self.local_folder = storage.resolve_output_folder(folder)
        self._problems: dict[str, dict[str, str]] = {}  # {verified shard: {video: error message}}
        self.unpacked_folder = posixpath.join(folder, UNPACKED_FOLDER, format.name.removeprefix("save_"))

    def get_unpacked_path(self, name: str, feature: str) -> str:
        return posixpath.join(self.unpacked_folder, f"{name}_{feature}{UNPACKED_FORMAT.suffix}")

    def find(self, name: str, feature: str) -> ShardVideo | None:
        """Return the latest version of a video, or None. Raises DamagedError if its unpacked file is damaged."""
        path = self.get_unpacked_path(name, feature)
        if not self._cache_listings or path in self._get_cached_listing():
            try:
                return ShardVideo.from_entry(path, read_shard_index(self.storage, path, UNPACKED_FORMAT).entries[0])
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

    def iter_videos(self) -> Iterator[ShardVideo]:
        """Yield the latest version of every video."""
        unpacked_names = set[str]()
        files = sorted(self.list_unpacked())
        for file, entry in zip(files, self.read_entries(files), strict=True):
            if entry is not None:
                unpacked_names.add(entry.name)
                yield ShardVideo.from_entry(file, entry)
        self.shards.refresh()
        yield from (video for video in self.shards.iter_videos() if video.listed.name not in unpacked_names)

    def list_unpacked(self) -> dict[str, FileStat]:
        stats = self.storage.stat_files(self.unpacked_folder)
        files = [file for file in stats if file.endswith(UNPACKED_FORMAT.suffix)]
        return {file: stats[file] for file in files if not self._is_apple_double(file)}

    def _is_apple_double(self, file: str) -> bool:
        """Return whether macOS wrote this file. The name is not proof, because a video's ID may start with `._`."""
        if not basename(file).startswith("._"):
            return False
        try:
            return self.storage.read(file, len(APPLE_DOUBLE_MAGIC)) == APPLE_DOUBLE_MAGIC
        except OSError as error:  # reading its index reports the error, or finds that it was just packed
            log.debug("Taking %s for an output: %s", file, error)
            return False

    def read_entries(self, files: Iterable[str]) -> Iterator[ShardEntry | None]:
        """Yield the entry of each unpacked file, or None if the file is damaged or was just packed."""

        def read_entry(file: str) -> ShardEntry | None:
            try:
                return read_shard_index(self.storage, file, UNPACKED_FORMAT).entries[0]
            except FileNotFoundError, DamagedError:  # the next run recomputes a damaged video
                return None

        return self.storage.map(read_entry, files)

    def load(self, video: ShardVideo, *, verify: bool = False) -> Features:
        """Read a video, even if it was packed since it was found. See `ShardFiles.read`."""
        try:
            return self._read(video, verify)
        except FileNotFoundError:
            return self.load_by_name(video.entry.name, video.entry.metadata, verify=verify)

    def load_by_name(self, name: str, metadata: OutputMetadata, *, verify: bool = False) -> Features:
        """Read a video from the file that now holds it.

        Raises OutputError if the output no longer matches `metadata`.
        """
        for _ in range(2):  # retry once, because the video may have been packed since the last listing
            video = self.find(name, metadata.provenance.feature)
            if video is not None and video.entry.has_values_of(metadata):
                with suppress(FileNotFoundError):
                    return self._read(video, verify)
            self.refresh()
        if video is None:
            raise DamagedError.at(name, f"its features are no longer in {display_location(self.shards.location)}")
        raise OutputError(f"{display_location(self.location(video))}: {name}: {REPLACED_MESSAGE}")

    def verify(self, video: ShardVideo) -> None:
        """Read a video in full. Raises DamagedError, or OutputError if its file is inaccessible.

        The first call for a shard verifies all of its videos, so that the shard is opened only once.
        """
        if not video.is_packed:  # the video still has a file of its own
            self._verify(video)
            return
        with self.shards.verify_lock:
            if video.file not in self._problems:
                problems: dict[str, str] = {}  # error messages by video name
                in_shard = [other for other in self.shards.iter_videos() if other.file == video.file]
                for other in in_shard or [video]:
                    try:
                        self._verify(other)
                    except DamagedError as error:
                        problems[other.entry.name] = to_message(error)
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


class ShardFiles:
    """The shards in `folder`, which is relative to the root of `storage`."""

    _instances: ClassVar[weakref.WeakValueDictionary[int, ShardFiles]] = weakref.WeakValueDictionary()  # by `id`

    def __init__(self, storage: Storage, folder: str, format: DatasetFormat) -> None:
        self._storage = storage
        self._prefix = f"{folder}/" if folder else ""
        self._folder = folder
        self._format = format
        # The folder's version at the last refresh. No storage reports -1, so the first `find` always refreshes.
        self._folder_version: int | None = -1
        self._indexes: dict[str, ListedShard] = {}  # sorted by shard number
        self._videos: dict[str, tuple[str, CatalogEntry]] = {}  # by name, with their shard
        self._readers: dict[str, ShardReader] = {}  # by file, the most recently used last
        # Shards stay open between reads, and the public API has no `close`, so close them when this object is
        # collected. `__del__` could run too late: Python may finalize the open files first, which emits a
        # ResourceWarning.
        weakref.finalize(self, _close_readers, self._readers)
        self._read_lock = threading.Lock()
        self.lookup_lock = threading.Lock()
        self.verify_lock = threading.Lock()
        self.damaged: dict[str, DamagedError] = {}
        self._instances[id(self)] = self

    def __reduce__(self) -> Any:
        return type(self), (self._storage, self._folder, self._format)  # another process reads the indexes again

    @property
    def location(self) -> Location:
        return self._storage.location(self._folder)

    def find(self, name: str) -> ShardVideo | None:
        """Return the latest version of a video, or None."""
        with self.lookup_lock:  # only one thread reads the indexes
            version = self._storage.folder_version(self._folder)
            if version != self._folder_version:
                self.refresh()
                self._folder_version = version
            found = self._videos.get(name)
        return None if found is None else ShardVideo(*found)

    @cached_property
    def _catalog(self) -> Catalog:
        return open_catalog(self._storage.root)

    def refresh(self) -> None:
        """Read the indexes of new shards, and forget shards that are gone.

        Damaged shards are skipped with a warning. Raises OutputError if the folder or a shard is inaccessible.
        """
        numbers = {}  # {shard: its number}
        for name in self._storage.list_folder(self._folder):
            number = self._parse_number(name)
            if number is not None:
                numbers[self._prefix + name] = number
        self.damaged = {file: error for file, error in self.damaged.items() if file in numbers}
        files = sorted(numbers, key=lambda file: (numbers[file], file))
        if files == list(self._indexes):  # no shard was added or removed
            return
        folder = CachedFolder(self._storage, self._folder, self._catalog)
        indexes = self._storage.map(partial(self._load_index, folder), files)
        self._indexes = {file: index for file, index in zip(files, indexes, strict=True) if index is not None}
        self._videos = {
            entry.name: (file, entry) for file, index in self.get_current().items() for entry in index.entries
        }
        self._catalog.save()

    def check_no_broken_links(self) -> None:
        """Raise OutputError if a shard is a broken link. Its videos are unknown, and so would be saved twice."""
        if self._storage.local_path("") is None:  # saves a request
            return
        for name in sorted(self._storage.scan_folder(self._folder).broken_links):
            if self._parse_number(name) is not None:
                raise OutputError(
                    f"{self._storage.location(self._prefix + name)}: is a broken link, so its videos are unknown",
                    hints=["fetch all shards before changing the dataset, or delete the link to give up its videos"],
                )

    def _parse_number(self, name: str) -> int | None:
        """Return the number in a shard's file name, or None if the file is not a shard of this format."""
        match = SHARD_NAME_PATTERN.fullmatch(name)
        return int(match[1]) if match is not None and name.endswith(self._format.suffix) else None

    def _load_index(self, folder: CachedFolder, file: str) -> ListedShard | None:
        """Return a shard's index from memory, the catalog or the file. Return None if the shard is damaged or gone.

        The index lists the shard's videos. The catalog caches it on disk: a header under `key`, and the videos' entries
        under `key`, `key + 1`, and so on.
        """
        if file in self._indexes or file in self.damaged:
            return self._indexes.get(file)
        key = folder.get_catalog_key(basename(file), is_immutable=True)  # 0 if the shard cannot be cached
        header = self._catalog.shards.get(key)
        if header is not None:
            entries = self._catalog.get_entries(range(key, key + header.num_videos))
            if entries:
                return ListedShard(entries, header.replaces, header.is_outdated)
        try:
            index = read_shard_index(self._storage, file, self._format)
        except FileNotFoundError:  # just replaced
            return None
        except DamagedError as error:
            log.warning("%s; a run of the same videos extracts them again, and renames the file", error.problem)
            self.damaged[file] = error
            return None
        entries = [
            ShardVideo.from_entry(file, entry, start, key + position).listed
            for position, (start, entry) in enumerate(index.iter_with_offsets())
        ]
        if key:
            for entry in entries:
                self._catalog.entries.add(entry)
            self._catalog.shards.add(ShardHeader(key, len(entries), list(index.replaces), index.is_outdated))
        return ListedShard(entries, index.replaces, index.is_outdated)

    def get_current(self) -> dict[str, ListedShard]:
        """Return the index of each shard that no other shard replaces."""
        replaced = set(self.list_replaced())
        return {file: index for file, index in self._indexes.items() if file not in replaced}

    def list_replaced(self) -> list[str]:
        """Return the shards that have been replaced but not yet removed."""
        replaced = {f"{self._prefix}{name}" for index in self._indexes.values() for name in index.replaces}
        return [file for file in self._indexes if file in replaced]

    def make_shard_name(self, feature: str) -> str:
        """Return a name with the next shard number, and a random part that keeps processes from colliding."""
        numbers = (self._parse_number(basename(file)) for file in (*self._indexes, *self.damaged))
        latest = max((number for number in numbers if number is not None), default=-1)
        return f"{self._prefix}{feature}-{latest + 1:05d}-{uuid.uuid4().hex[:8]}{self._format.suffix}"

    def iter_videos(self) -> Iterator[ShardVideo]:
        """Yield the latest version of every video."""
        return (ShardVideo(file, entry) for file, entry in self._videos.values())

    def read(self, video: ShardVideo, *, verify: bool = False) -> Features:
        """Read a video; `verify` compares its checksum. Raises FileNotFoundError, DamagedError or OutputError.

        A video is first saved in a file of its own, and later packed into a shard with other videos. FileNotFoundError
        means that the video's file has been removed or replaced since it was listed.
        """
        entry = video.entry
        location = display_location(self._storage.location(video.file))
        with self._read_lock:
            try:
                reader = self._get_reader(video.file)
                if not video.is_packed and entry.id not in reader.index:  # the unpacked file has been rewritten
                    raise FileNotFoundError(video.file)
                arrays = reader.read_video(entry.key, video.start, entry.metadata.num_steps)
                features = entry.to_features(arrays)
            except VideoFeaturesError, FileNotFoundError:
                raise
            except Exception as error:  # each library raises its own types
                _close_readers(self._readers)  # an open file could keep another process from repairing the shard
                if video.is_packed and basename(video.file) not in self._storage.list_folder(self._folder):
                    raise FileNotFoundError(video.file) from error  # replaced after it was opened
                cause = f"features cannot be read ({entry.key}: {format_exception(error)})"
                if _is_corruption(error):
                    raise DamagedError.at(location, cause) from error
                raise OutputError(f"{location}: {cause}") from error
        if verify:
            _verify_checksums(features, entry, location)
        return features

    def _get_reader(self, file: str) -> ShardReader:
        reader = self._readers.pop(file, None)
        if reader is None:
            if len(self._readers) == MAX_OPEN_SHARDS:
                least_recently_used = next(iter(self._readers))
                self._readers.pop(least_recently_used).close()
            reader = open_shard(self._storage, file, self._format)
        self._readers[file] = reader
        return reader

    def remove(self, file: str) -> None:
        """Remove a shard that is no longer needed, or set it aside if it has been edited."""
        self._close_in_all_instances(file)
        try:
            with translate_read_errors(self._storage, file):
                self._check_unedited(file)
        except DamagedError as error:  # the shard did open when it was listed
            log.debug("%s", error.problem)
            if self._storage.size(file) is not None:
                set_aside_edited(self._storage, file)
        else:
            self._storage.remove([file])

    def _check_unedited(self, file: str) -> None:
        """Read a shard in full, and raise an error unless it holds exactly what its index describes."""
        with closing(open_shard(self._storage, file, self._format)) as reader:
            index = ShardIndex.from_text(reader.index)
            for start, entry in index.iter_with_offsets():
                arrays = reader.read_video(entry.key, start, entry.metadata.num_steps)
                features = entry.to_features(arrays)
                _verify_checksums(features, entry, file)
                if len(arrays) > len(entry.to_video_arrays(features).as_dict()) + entry.has_texts:
                    raise ValueError(f"{entry.key} has added arrays")
            num_rows = sum(entry.metadata.num_steps for entry in index.entries)
            has_additions = getattr(reader, "has_additions", None)  # a plug-in's reader may lack this method
            if has_additions is not None and has_additions(len(index.entries), num_rows):
                raise ValueError("the shard has additions")

    def set_aside(self, file: str) -> None:
        """Rename a damaged shard, so that it is ignored."""
        self._close_in_all_instances(file)
        self._storage.add_suffix(file, choose_free_suffix(self._storage, file, DAMAGED_SUFFIX))

    @classmethod
    def _close_in_all_instances(cls, file: str) -> None:
        """Close a shard in every `ShardFiles` of this process, because Windows cannot remove or rename an open file.

        Comparing base names is enough, because each shard's name has a random part.
        """
        for reference in cls._instances.valuerefs():  # a copy, since other threads may add instances
            shards = reference()
            if shards is not None and basename(file) in map(basename, list(shards._readers)):
                shards.close()

    def close(self) -> None:
        """Close the open shards. The next read opens its shard again."""
        with self._read_lock:
            _close_readers(self._readers)


def _verify_checksums(features: Features, entry: ShardEntry, location: str) -> None:
    if entry.checksum:
        checksum = checksum_features(features, entry.predictions)
        if checksum != entry.checksum:
            raise DamagedError.at(location, f"{entry.key}: expected checksum {entry.checksum}, found {checksum}")
    if checksum_texts(features.texts) != entry.texts_checksum:
        raise DamagedError.at(location, f"{entry.key}: the texts do not match their checksum")


def _close_readers(readers: dict[str, ShardReader]) -> None:
    while readers:
        readers.popitem()[1].close()


def open_shard(storage: Storage, file: str, format: DatasetFormat) -> ShardReader:
    """Open a shard. A damaged shard is closed at once, since Windows cannot rename it while it is open."""
    with ExitStack() as on_error:
        reader = format.open(on_error.enter_context(storage.open(file)))
        on_error.pop_all()
    return reader


def read_shard_index(storage: Storage, file: str, format: DatasetFormat) -> ShardIndex:
    """Read the list of a shard's videos. Raises FileNotFoundError, DamagedError, or OutputError if access fails."""
    location = display_location(storage.location(file))
    try:
        with closing(open_shard(storage, file, format)) as reader:
            return replace(ShardIndex.from_text(reader.index), is_outdated=reader.is_outdated)
    except NewerFormatError as error:
        raise error.at(location) from None
    except FileNotFoundError, VideoFeaturesError:
        raise
    except Exception as error:  # each library raises its own types
        if _is_corruption(error):
            raise DamagedError.at(location, f"damaged ({format_exception(error)})") from error
        raise OutputError(f"{location}: cannot be read ({format_exception(error)})") from error


def _is_corruption(error: Exception) -> bool:
    """Return whether an error comes from a file's content, as opposed to permissions or the network."""
    if is_access_error(error):
        return False
    if type(error) is OSError:  # h5py and pyarrow report corruption without an errno
        return error.errno is None
    return isinstance(error, CORRUPTION_ERRORS) or type(error) is RuntimeError  # h5py raises the latter
