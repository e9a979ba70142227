"""Moves finished videos from their own files into shards, in a background thread during a run and at its end."""

import logging
import math
import posixpath
import sys
import threading
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass

from ..._utils.signals import raise_if_stopped, set_stop_condition
from ...errors import (
    DamagedError,
    OutputError,
    VideoFeaturesError,
    WriteError,
    error_message,
    format_exception,
    pluralize,
)
from ...messages import to_message
from ...results import Features, Outcome
from ...storage import FileStat
from ...storage.locks.folder_lock import folder_lock
from ...storage.owned_files import EDITED_SUFFIX, choose_free_suffix, warn_about_set_aside
from ...storage.paths.locations import display_location
from ..base import Sink
from ..formats import UNPACKED_FORMAT, ShardReader, VideoArrays
from ..provenance import Provenance
from ..readers.layouts.array_files import translate_read_errors
from .dataset import ShardedDataset, ShardVideo, open_shard
from .dataset_sink import DatasetSink
from .shard_index import ShardEntry, ShardIndex
from .table_schema import TableSchema

log = logging.getLogger(__name__)

MAX_SHARD_BYTES = 1 << 28  # a shard with a single video may be larger
MAX_SHARD_VIDEOS = 10_000
MAX_SHARD_PREDICTIONS_BYTES = 1 << 24  # predictions are in the header, which readers limit to 100 MB
VIDEO_OVERHEAD_BYTES = 1 << 14  # an upper bound on what a format adds per video
FLOAT32_BYTES = 4
UNPACKED_HINT = "the finished videos stay in the folder `unpacked`, and the next run packs them"


class _ConcurrentChangeError(OutputError):
    """Another run has changed a video that was being packed. That run packs the folder when it ends."""


class _LeftoverError(WriteError):
    """All videos are packed, but their single files cannot be removed."""


@dataclass(frozen=True)
class _UnpackedVideo:
    video: ShardVideo
    stat: FileStat

    @property
    def shard_fraction(self) -> float:
        """The fraction of a shard that the video fills.

        Arrays and predictions have separate size limits, and the larger of the two fractions counts.
        """
        predictions = self.video.entry.predictions or ""
        return max(self.stat.size_bytes / MAX_SHARD_BYTES, len(predictions) / MAX_SHARD_PREDICTIONS_BYTES)


class Packer:
    """Packs the finished videos of one dataset. Only one process may do so at a time.

    `is_claimed` returns whether a process is working on the video of an unpacked file, and so may rewrite it.
    """

    def __init__(
        self, dataset: ShardedDataset, feature: str, is_claimed: Callable[[str], bool] = lambda file: False
    ) -> None:
        self._storage = dataset.storage
        self._dataset = dataset
        self._shards = dataset.shards
        self._feature = feature
        self._is_claimed = is_claimed
        self._schemas: dict[tuple[str, str], TableSchema] = {}  # by file and `ShardEntry.id`; a shard needs no id
        self._removal_error: WriteError | None = None

    def is_needed(self) -> bool:
        """Return whether there is anything to pack or to clean up."""
        shards = self._shards
        shards.refresh()
        return bool(
            shards.list_replaced() or shards.damaged or self._dataset.list_unpacked() or self._find_stale_shards()
        )

    def pack(self, *, everything: bool) -> int:
        """Move finished videos from their own files into shards, and count them. Raises OutputError or WriteError.

        A shard is written atomically, and only then are its source files removed. Leftovers of an interrupted call are
        cleaned up. With `everything`, also write partial shards and drop superseded versions of videos.
        """
        self._removal_error = None
        self._finish_previous_call()
        for file in self._shards.damaged:
            self._shards.set_aside(file)
        count = 0
        for group in self._group_into_shards(everything=everything):
            schema = self._unify_table([item.video for item in group])
            self._write_shard([item.video for item in group], sum(item.stat.size_bytes for item in group), schema)
            self._commit_and_remove_replaced()
            self._remove_unpacked({item.video.file: item.stat for item in group})
            count += len(group)
        if everything:
            self._remove_stale()
            if self._removal_error is not None:
                hint = "all videos are packed; allow deleting, and the next run removes their single files"
                raise _LeftoverError(self._removal_error, hints=[hint])
        return count

    def drop(self, entries: Collection[ShardEntry]) -> None:
        """Remove videos from the dataset, unless they have been written again. Raises OutputError or WriteError."""
        self._finish_previous_call()
        videos = self._find_unchanged(entries)
        self._remove_stale(dropped={video.entry.name for video in videos})
        self._storage.remove(video.file for video in videos if not video.is_packed)
        self._dataset.refresh()
        remaining = [*self._shards.list_replaced(), *(video.file for video in self._find_unchanged(entries))]
        if remaining:
            location = display_location(self._storage.location(remaining[0]))
            raise WriteError(f"{location}: cannot be removed; check its permissions, and close programs that read it")

    def add_from(self, source: ShardedDataset, videos: Iterable[ShardVideo]) -> None:
        """Copy videos from another dataset, with their IDs and metadata. A damaged video is left out."""

        def add(video: ShardVideo) -> None:
            entry = video.entry
            try:
                arrays = entry.to_video_arrays(source.load(video, verify=True))
            except DamagedError as error:
                log.warning("%s", error)
                return
            with self._storage.atomic_write(self._dataset.get_unpacked_path(entry.name, self._feature)) as path:
                UNPACKED_FORMAT.write(path, ShardIndex([entry]).as_text(), [arrays])

        list(self._storage.map(add, videos))
        self.pack(everything=True)

    def _find_unchanged(self, entries: Collection[ShardEntry]) -> list[ShardVideo]:
        """Return the videos of these entries, except for videos that have been rewritten or removed since."""
        ids = {entry.id for entry in entries}
        latest = (self._dataset.find(entry.name, self._feature) for entry in entries)
        return [video for video in latest if video is not None and video.entry.id in ids]

    def _finish_previous_call(self) -> None:
        """Complete an interrupted `pack` or `drop`: update the manifest, and remove the replaced shards."""
        self._shards.check_no_broken_links()
        self._shards.refresh()
        if self._dataset.format.commit is not None:  # a manifest cannot list shards of different types
            self._unify_table([])
        self._commit_and_remove_replaced()

    def _commit_and_remove_replaced(self) -> None:
        self._commit()
        for file in self._shards.list_replaced():
            self._shards.remove(file)

    def _iter_unpacked(self) -> Iterator[_UnpackedVideo]:
        """Yield the videos that are not in a shard yet. Then remove the leftover files of already packed videos.

        Videos without time steps fit any schema. They come last, so that they can join the shard of another video.
        """
        stats = self._dataset.list_unpacked()
        packed_ids = {video.listed.id for video in self._shards.iter_videos()}
        files = sorted(stats)
        already_packed = set()
        deferred = []
        for file, entry in zip(files, self._dataset.read_entries(files), strict=True):
            raise_if_stopped()
            if entry is None:
                continue
            if entry.id in packed_ids:
                already_packed.add(file)
            elif entry.fits_any_schema and self._dataset.format.has_schema:
                deferred.append(_UnpackedVideo(ShardVideo.from_entry(file, entry), stats[file]))
            else:
                yield _UnpackedVideo(ShardVideo.from_entry(file, entry), stats[file])
        yield from deferred
        self._remove_unpacked({file: stat for file, stat in stats.items() if file in already_packed})

    def _remove_unpacked(self, stats: dict[str, FileStat]) -> None:
        """Remove the single-video files that were packed, unless another process has rewritten or claimed them."""
        self._schemas = {key: schema for key, schema in self._schemas.items() if key[0] not in stats}
        try:
            self._storage.remove_unchanged({file: stat for file, stat in stats.items() if not self._is_claimed(file)})
        except WriteError as error:  # a leftover file must not keep the other videos from being packed
            self._removal_error = self._removal_error or error

    def _group_into_shards(self, *, everything: bool) -> Iterator[list[_UnpackedVideo]]:
        """Yield groups of as many videos as fit into a shard. If the format has a schema, group by schema too.

        Groups that do not fill a shard are yielded only with `everything`.
        """
        groups: dict[str, list[_UnpackedVideo]] = {}
        filled_fraction: dict[str, float] = {}  # the fraction of a shard that each group takes
        schema = ""
        for item in self._iter_unpacked():
            # A video that fits any schema joins the group of the previous video.
            if self._dataset.format.has_schema and not item.video.entry.fits_any_schema:
                schema = item.video.entry.schema
            # If the video would overflow a group that is not empty, finish that group first.
            if filled_fraction.get(schema, 0) and filled_fraction[schema] + item.shard_fraction > 1:
                yield groups.pop(schema)
                filled_fraction[schema] = 0
            groups.setdefault(schema, []).append(item)
            filled_fraction[schema] = filled_fraction.get(schema, 0) + item.shard_fraction
            if len(groups[schema]) == MAX_SHARD_VIDEOS:
                yield groups.pop(schema)
                filled_fraction[schema] = 0
        if everything:
            yield from groups.values()

    def _may_vary_in_type(self, videos: Iterable[ShardVideo]) -> bool:
        return self._dataset.format.has_schema and any(video.entry.metadata.is_from_own_model for video in videos)

    def _unify_table(self, new_videos: Sequence[ShardVideo]) -> TableSchema | None:
        """Choose column types that hold both the new videos and the existing shards, and rewrite shards to match.

        Returns the common schema, or None if there is nothing to unify: only a user's model may vary its types, and
        only table formats need them to agree. The caller adds the rewritten shards to the manifest.
        """
        shard_videos = self._pick_video_per_shard(new_videos)
        if not self._may_vary_in_type(new_videos or shard_videos):
            return None
        videos = [*shard_videos, *new_videos]
        with_rows = [video for video in videos if video.listed.num_steps]
        # After a change of the settings, a folder may hold Parquet files with different shapes. Unify only the files
        # that have the shapes of the latest video.
        in_latest_table = [video for video in with_rows if video.entry.schema == with_rows[-1].entry.schema]
        schema = self._find_common_schema(in_latest_table) if in_latest_table else self._read_schema(videos[0])
        for video in shard_videos:
            is_in_table = video in in_latest_table or not video.listed.num_steps
            if is_in_table and self._read_schema(video) != schema:
                self._cast_shard(video.file, schema)
        return schema

    def _pick_video_per_shard(self, new_videos: Sequence[ShardVideo]) -> list[ShardVideo]:
        """Return one video per shard, from which to read the shard's schema. Videos with time steps are preferred.

        A shard is left out if `new_videos` replace all of its videos. Lance is the exception, because its manifest
        briefly lists the old and the new shard together.
        """
        # Only a format with a manifest, such as Lance, has a `commit` function.
        superseded = set() if self._dataset.format.commit else {video.listed.name for video in new_videos}
        videos = []
        for file, index in self._shards.get_current().items():
            entries = [entry for entry in index.entries if entry.name not in superseded]
            if entries:
                videos.append(ShardVideo(file, max(entries, key=lambda entry: entry.num_steps)))
        return videos

    def _find_common_schema(self, videos: Sequence[ShardVideo]) -> TableSchema:
        """Return column types that hold all values in these videos' files.

        Only files that need a cast are read in full.
        """
        schemas = list(self._storage.map(self._read_schema, videos))
        common = TableSchema.promote(schemas)
        for video, schema in zip(videos, schemas, strict=True):
            if schema != common:
                in_file = self._list_latest_videos(video.file) if video.is_packed else [video]
                common = common.widen_to_hold(self._read(other) for other in in_file if other.listed.num_steps)
        return common

    def _cast_shard(self, file: str, schema: TableSchema) -> None:
        """Replace a shard with a copy that is cast to `schema`."""
        # A video that is about to be superseded may have other shapes, and is dropped.
        videos = [video for video in self._list_latest_videos(file) if schema.has_shapes_of(video.entry)]
        if videos:
            self._write_shard(videos, sum(video.entry.max_bytes for video in videos), schema, replaces=[file])
        else:
            self._shards.remove(file)
            self._shards.refresh()

    def _list_latest_videos(self, file: str) -> list[ShardVideo]:
        """Return the videos of a shard that have no newer version in another shard.

        A video is also left out if it is damaged and a recomputed version is waiting to be packed.
        """
        unpacked = self._dataset.list_unpacked()
        videos = []
        for video in self._shards.iter_videos():
            if video.file != file:
                continue
            is_recomputed = self._dataset.get_unpacked_path(video.listed.name, self._feature) in unpacked
            if not is_recomputed or self._is_readable(video, verify=True):
                videos.append(video)
        return videos

    def _read_schema(self, video: ShardVideo) -> TableSchema:
        """Return the schema of a video's file, without reading its rows."""
        # A shard never changes, whereas an unpacked file may be rewritten with a new ID.
        version = "" if video.is_packed else video.entry.id
        key = video.file, version
        if key not in self._schemas:
            with translate_read_errors(self._storage, video.file), self._open(video) as reader:
                self._schemas[key] = TableSchema.from_arrays(video.entry, reader.read_video(video.entry.key, 0, 0))
        return self._schemas[key]

    def _cast_entry(self, video: ShardVideo, schema: TableSchema | None) -> ShardEntry:
        """Return a video's index entry with the shapes and checksums that it has after a cast to `schema`.

        The old checksum is verified first. Otherwise, damaged data would get a valid new checksum.
        """
        if schema is None:
            return video.entry
        has_same_order = list(video.entry.metadata.shapes) == list(schema.columns)
        if video.listed.num_steps and has_same_order and self._read_schema(video) == schema:
            return video.entry
        return video.entry.with_arrays_of(schema.cast(self._dataset.load(video, verify=True)))

    def _write_shard(
        self,
        videos: Sequence[ShardVideo],
        size_bytes: int,
        schema: TableSchema | None = None,
        replaces: Sequence[str] = (),
    ) -> None:
        """Write a shard atomically, and check that its index can be read back. Cast the videos to `schema`, if any."""
        entries = [self._cast_entry(video, schema) for video in videos]
        index = ShardIndex(entries, [posixpath.basename(file) for file in replaces])
        name = self._shards.make_shard_name(self._feature)
        location = self._storage.location(name)
        log.info("Packing %s into %s", pluralize(len(videos), "video"), location)
        with self._storage.atomic_write(name, packed_bytes=size_bytes + VIDEO_OVERHEAD_BYTES * len(videos)) as path:
            try:
                self._dataset.format.write(path, index.as_text(), self._iter_arrays(videos, schema))
            except VideoFeaturesError, OSError:
                raise
            except Exception as error:  # each library raises its own types
                raise WriteError(
                    f"{display_location(location)}: cannot be written ({format_exception(error)})"
                ) from error
        self._shards.refresh()
        if name not in self._shards.get_current():
            self._storage.remove([name])
            raise WriteError(f"{display_location(location)}: cannot be read back")

    def _commit(self, without: str = "") -> None:
        """Update the dataset's manifest to list all shards except `without`. Call this before removing a shard."""
        if self._dataset.format.commit is None or self._storage.suffix:  # shards that were set aside have none either
            return
        files = [self._storage.location(file) for file in self._shards.get_current() if file != without]
        if without or files:
            self._set_aside_edited_rows(without)
        if without and not files:  # a manifest cannot be empty, so delete the manifest along with the last shard
            root = posixpath.dirname(posixpath.dirname(without))
            data_prefix = f"{posixpath.dirname(without)}/"
            stats = self._storage.stat_files(root)
            # The manifest is everything except hidden files and the folder that holds the shards.
            self._storage.remove(name for name in stats if not name.startswith((data_prefix, f"{root}/.")))
        elif files:
            try:
                self._dataset.format.commit([file if isinstance(file, str) else file.as_posix() for file in files])
            except Exception as error:  # each library raises its own types
                location = display_location(files[-1])
                reason = error_message(error)
                cause = f"{location}: cannot be added to its dataset ({reason.cause})"
                raise WriteError(cause, hints=reason.hints) from error

    def _set_aside_edited_rows(self, without: str) -> None:
        """Keep the user's edits of the rows that are about to leave the manifest, as a dataset of their own."""
        copy_edits = self._dataset.format.copy_edits
        if copy_edits is None:
            return
        shards = list(self._shards.get_current())
        root = posixpath.dirname(posixpath.dirname(without or shards[0]))
        kept = [posixpath.basename(file) for file in shards if file != without]
        suffix = choose_free_suffix(self._storage, root, EDITED_SUFFIX)
        location = self._storage.location(root)
        try:
            is_edited = copy_edits(str(location), kept, f"{location}{suffix}")
        except Exception as error:  # each library raises its own types
            cause = f"{display_location(location)}: cannot be checked for edits ({format_exception(error)})"
            raise WriteError(cause) from error
        if is_edited:
            warn_about_set_aside(self._storage, root, suffix)

    def _iter_arrays(self, videos: Sequence[ShardVideo], schema: TableSchema | None) -> Iterator[VideoArrays]:
        for video in videos:
            features = self._read(video)
            yield video.entry.to_video_arrays(features if schema is None else schema.cast(features))

    def _read(self, video: ShardVideo) -> Features:
        raise_if_stopped()
        if video.is_packed:
            with _reporting_removal(video):
                return self._shards.read(video)
        with self._open(video) as reader:
            return video.entry.to_features(reader.read_video(video.entry.key, 0, video.listed.num_steps))

    @contextmanager
    def _open(self, video: ShardVideo) -> Iterator[ShardReader]:
        format = self._dataset.format if video.is_packed else UNPACKED_FORMAT
        with _reporting_removal(video), closing(open_shard(self._storage, video.file, format)) as reader:
            if video.entry.id not in reader.index:  # a substring search is faster than parsing the index again
                raise _ConcurrentChangeError(f"{video.file} was rewritten while it was being packed")
            yield reader

    def _find_stale_shards(
        self, outdated: Collection[str] = (), dropped: Collection[str] = ()
    ) -> dict[str, list[ShardVideo]]:
        """Return `{shard: videos to keep}` for the shards that must be rewritten.

        A shard must be rewritten if it is in `outdated`, if it holds a video that is named in `dropped`, or if one of
        its videos has a newer version in another shard.
        """
        indexes = self._shards.get_current()
        latest: dict[str, list[ShardVideo]] = {file: [] for file in indexes}
        for video in self._shards.iter_videos():
            if video.listed.name not in dropped:
                latest[video.file].append(video)
        return {
            file: kept for file, kept in latest.items() if file in outdated or len(kept) < len(indexes[file].entries)
        }

    def _remove_stale(self, dropped: Collection[str] = ()) -> None:
        """Rewrite the shards that hold superseded or `dropped` videos, or have a legacy layout."""
        outdated = {file for file, index in self._shards.get_current().items() if index.is_outdated}
        for file, kept in self._find_stale_shards(outdated, dropped).items():
            try:
                self._rewrite(file, kept)
                self._shards.remove(file)
            except DamagedError:  # one of the videos to keep is damaged
                self._rewrite(file, list(filter(self._is_readable, kept)))
                self._shards.set_aside(file)
            self._shards.refresh()

    def _rewrite(self, file: str, kept: Sequence[ShardVideo]) -> None:
        """Write a shard that replaces `file` and has only the `kept` videos. The caller removes the old file."""
        if kept:
            self._write_shard(kept, sum(video.entry.max_bytes for video in kept), replaces=[file])
            self._commit()
        else:
            self._commit(without=file)

    def _is_readable(self, video: ShardVideo, *, verify: bool = False) -> bool:
        try:
            self._shards.read(video, verify=verify)
        except DamagedError as error:
            log.warning("%s", error)
            return False
        return True


@contextmanager
def _reporting_removal(video: ShardVideo) -> Iterator[None]:
    try:
        yield
    except FileNotFoundError:
        raise _ConcurrentChangeError(f"{video.file} was removed while it was being packed") from None


class BackgroundPacker:
    """Packs finished videos in a background thread whenever there are enough to fill a shard.

    Packing locks the folder. The lock expires after `claim_seconds` unless it is renewed.
    """

    def __init__(self, sink: DatasetSink, provenance: Iterable[Provenance], claim_seconds: float) -> None:
        self._storage = sink.storage
        self._claim_seconds = claim_seconds
        self._packers = {
            sink.get_folder(item): Packer(sink.get_dataset(item), item.feature, self._is_claimed) for item in provenance
        }
        self._pending_videos = self._pending_bytes = 0
        self._thread: threading.Thread | None = None
        self._closed = threading.Event()

    def add(self, outcome: Outcome) -> None:
        is_written = outcome.status == "done" or outcome.change == "moved"
        if not is_written or outcome.features is None:
            return
        self._pending_videos += 1
        self._pending_bytes += FLOAT32_BYTES * sum(math.prod(shape) for shape in outcome.features.shapes.values())
        is_busy = self._thread is not None and self._thread.is_alive()
        if not is_busy and (self._pending_videos >= MAX_SHARD_VIDEOS or self._pending_bytes >= MAX_SHARD_BYTES):
            self._pending_videos = self._pending_bytes = 0
            self._thread = threading.Thread(target=self._pack_in_background, name="packing", daemon=True)
            self._thread.start()

    def finish(self) -> None:
        """Pack the remaining videos, waiting for other processes that are packing. Raises WriteError."""
        if self._thread is not None:
            self._thread.join()
        self._pack(everything=True)

    def close(self) -> None:
        """Stop packing, and wait until the folder is unlocked. The next run packs what remains."""
        self._closed.set()
        # The garbage collector may call this method from the packing thread itself, or while Python exits. Joining the
        # thread would then fail or hang.
        if self._thread is not None and self._thread is not threading.current_thread() and not sys.is_finalizing():
            self._thread.join()

    def _pack_in_background(self) -> None:
        set_stop_condition(self._closed.is_set)
        with suppress(KeyboardInterrupt):  # from `close`
            self._pack(everything=False)

    def _pack(self, *, everything: bool) -> None:
        """Pack the finished videos of each dataset into shards.

        Errors in the background only log a warning, because the final call, with `everything=True`, tries again. An
        error in the final call fails the run.
        """
        failure = None
        for folder, packer in self._packers.items():
            try:
                self._pack_folder(packer, folder, everything=everything)
            except VideoFeaturesError as error:
                # Raise only the first error. A concurrent change is not a failure, because the other run packs the
                # folder when it ends.
                if everything and failure is None and not isinstance(error, _ConcurrentChangeError):
                    failure = error
                else:
                    log.warning(to_message(error, hints=_suggest_packing(error)))
        if failure is not None:
            raise WriteError(failure, hints=_suggest_packing(failure)) from failure

    def _pack_folder(self, packer: Packer, folder: str, *, everything: bool) -> None:
        if not packer.is_needed():
            return
        with folder_lock(self._storage, folder, self._claim_seconds, blocking=everything) as is_acquired:
            if is_acquired:
                packer.pack(everything=everything)
            elif everything:
                log.warning("%s: another run is packing these videos; the next run packs any that remain", folder)

    def _is_claimed(self, file: str) -> bool:
        return self._storage.get_claim_holder(file) is not None


def _suggest_packing(error: VideoFeaturesError) -> list[str]:
    return [] if isinstance(error, _LeftoverError) else [UNPACKED_HINT]


def create_background_packer(
    sink: Sink, provenance: Iterable[Provenance], claim_seconds: float
) -> BackgroundPacker | None:
    """Return a packer for the sink's datasets, or None if the sink does not write shards."""
    return BackgroundPacker(sink, provenance, claim_seconds) if isinstance(sink, DatasetSink) else None
