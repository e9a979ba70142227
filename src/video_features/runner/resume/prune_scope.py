"""`PruneScope`: checks that a recorded video is really gone from the input folders before its outputs are pruned."""

import errno
import logging
import os
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import cache, cached_property
from pathlib import Path

from ...errors import MediaError, describe_os_error, escape_unprintable, pluralize
from ...inputs.scanning.globbing import FolderWalk, Glob, get_scan_coverage
from ...inputs.scanning.selection import is_plain_table, may_hold_videos
from ...media.archives.archive import open_archive
from ...media.file_kinds import IMAGE_SUFFIXES
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.name_origins import get_relative_location
from ...outputs.readers.videos.relation import Relation, get_fingerprint, relate
from ...outputs.readers.videos.saved_videos import SavedSource, SavedVideo, split_path
from ...outputs.source_metadata import SourceMetadata
from ...settings import RunSettings
from ...storage.paths.locations import Location, is_system_file
from ...storage.paths.member_paths import get_holding_file, is_archive, split_member_path, without_later_parts
from ...storage.paths.spellings import StoredSpellings

log = logging.getLogger(__name__)

# An empty folder counts as the mount point of an unmounted disk if it held at least this many videos, or more than half
# of the videos in its input folder.
MIN_VIDEOS_ON_A_DISK = 20
PathParts = tuple[str, ...]


def _is_file_gone(source: SavedSource) -> bool:
    """Return whether a file is missing or replaced. Each call checks the file system again."""
    if not source.metadata.is_local:
        return False
    member = split_member_path(source.path)
    # Never prune a member of an archive that still exists: the archive may be only partly copied.
    if member is not None and os.path.lexists(member.archive):
        return False
    relation = relate(source.metadata, source.path, in_full=False)
    if relation.has_same_content:
        # On a case-insensitive file system, the old path still opens a file whose name has only changed case.
        return source.is_former and StoredSpellings().get(source.path) != source.path
    # In a project that has moved, a damaged, edited or unreadable file is still the video, as it is for a run.
    place = get_relative_location(source.outputs[0])
    if place is not None and place != source.path and not source.is_former:
        in_place = relate(source.metadata, place, in_full=False)
        if in_place is not Relation.MISSING and not in_place.has_same_content:
            return False
    return relation.is_gone


class PruneScope:
    """Limits pruning to videos that were in the run's input folders, or in a former location of these folders.

    Args:
        other_videos: Videos of the same project outside `index`, which also show where the folders were before.
    """

    def __init__(
        self, index: OutputIndex, folders: Sequence[Location], run: RunSettings, other_videos: Sequence[SavedVideo] = ()
    ) -> None:
        self._videos = [*index.videos, *other_videos]
        self._run = run
        self._roots = [Path(os.path.realpath(folder)) for folder in folders]
        self._get_former_roots = cache(self._find_former_roots)
        self._group_by_sample = cache(self._read_samples)
        self._unmounted = set[Path]()

    def is_gone(self, source: SavedSource) -> bool:
        """Return whether a file is missing from a place that the run scans. Each call checks the file system again."""
        is_member = split_member_path(source.path) is not None
        return _is_file_gone(source) and self.covers(source, is_member=is_member)

    def covers(self, source: SavedSource, *, is_member: bool = False) -> bool:
        """Return whether the run's scan covers the place where a recorded file was, and its disk is mounted."""
        for root in self._roots:
            for relative_parts in self._list_places(source, root):
                # For an archive member, the scan must cover the archive file.
                path = Path(get_holding_file(str(root.joinpath(*relative_parts))))
                if is_member and os.path.lexists(path):  # the archive has moved with its folder
                    return False
                coverage = get_scan_coverage(
                    root, path.relative_to(root), self._run.pattern, recursive=self._run.recursive
                )
                if coverage.is_covered and not self._is_unmounted(root, path):
                    return True
        return False

    def find_files(self, content: SourceMetadata) -> set[str] | None:
        """Return the paths of existing files that may have this content, or None if the folders cannot be read."""
        if self._files_by_size is None:
            return None
        by_sample = self._group_by_sample(content.size_bytes)
        samples = list(by_sample) if content.sample_digest is None else [content.sample_digest, None]
        return {path for sample in samples for path in by_sample.get(sample, ())}

    def _read_samples(self, size: int | None) -> dict[str | None, list[str]]:
        """Group the files of `size` bytes by the digest of their sampled bytes. Unreadable files have the key None."""
        assert self._files_by_size is not None
        by_sample = defaultdict[str | None, list[str]](list)
        for path in self._files_by_size.get(size, ()):
            fingerprint = get_fingerprint(path)
            by_sample[None if fingerprint is None else fingerprint.sample_digest].append(path)
        for source in self._saved_by_size.get(size, ()):
            if not source.is_gone:
                by_sample[source.metadata.sample_digest].append(source.path)
        return by_sample

    @cached_property
    def _saved_by_size(self) -> dict[int | None, list[SavedSource]]:
        by_size = defaultdict[int | None, list[SavedSource]](list)
        for video in self._videos:
            if video.sources and video.sources[0].metadata.is_local:
                by_size[video.sources[0].metadata.size_bytes].append(video.sources[0])
        return by_size

    @cached_property
    def _files_by_size(self) -> dict[int | None, list[str]] | None:
        """The paths of all files and archive members in the folders, by size. None if some cannot be read.

        The run's pattern is ignored, because a video may have been renamed since the run began.
        """
        by_size = defaultdict[int | None, list[str]](list)
        try:
            for root in self._roots:
                # Walk twice: a single walk misses a file that is moved into a folder that was already visited.
                first_walk, second_walk = (_measure_files(root, self._run.output_path) for _ in range(2))
                for path, size in first_walk.items() | second_walk.items():
                    by_size[size].append(str(path))
                # Add the members of archives. A split archive is opened through its first part.
                for path in without_later_parts(list(first_walk | second_walk)):
                    if may_hold_videos(path) and not path.is_dir():
                        for member, size in _measure_members(path).items():
                            by_size[size].append(member)
        except OSError as error:
            text = "nothing is pruned, because %s cannot be read (%s); prune again once it can be read"
            log.warning(text, escape_unprintable(str(error.filename)), describe_os_error(error))
            return None
        return by_size

    def _is_unmounted(self, root: Path, path: Path) -> bool:
        """Return whether a missing file was in a folder that is now empty, like the mount point of a disk."""
        # The file's nearest ancestor that still exists.
        folder = next((parent for parent in path.parents if os.path.lexists(parent)), root)
        num_videos = self._videos_by_folder[folder]
        is_large = num_videos >= MIN_VIDEOS_ON_A_DISK or num_videos > self._videos_by_folder[root] / 2
        may_be_mount_point = is_large or folder == root
        if not may_be_mount_point or not _is_empty(folder):
            return False
        if folder not in self._unmounted:  # warn once per folder
            self._unmounted.add(folder)
            log.warning(
                "%s: is empty, like the mount point of a disk, so the outputs of its %s are kept; if they were "
                "deleted on purpose, remove the folder and prune again",
                escape_unprintable(str(folder)),
                pluralize(num_videos, "video"),
            )
        return True

    @cached_property
    def _videos_by_folder(self) -> Counter[Path]:
        """For each folder, the number of videos with outputs whose last known path is in it or in a subfolder."""
        parents = Counter(os.path.dirname(path) for path in {video.path for video in self._videos})  # noqa: PTH120
        counts = Counter[Path]()
        for parent, count in parents.items():
            for folder in (Path(parent), *Path(parent).parents):
                counts[folder] += count
        return counts

    def _list_places(self, source: SavedSource, root: Path) -> list[PathParts]:
        """Return the paths, relative to `root`, where a recorded file would be now. `root` itself may have moved."""
        parts, root_parts = tuple(split_path(source.path)), tuple(split_path(str(root)))
        places = [_strip_prefix(parts, root_parts)]
        # Where the file would be if it had moved together with the output folder.
        beside_outputs = tuple(split_path(get_relative_location(source.outputs[0]) or ""))
        for former_root, has_moved_entirely in self._get_former_roots(root_parts).items():
            relative_parts = _strip_prefix(parts, former_root)
            if has_moved_entirely or beside_outputs == root_parts + relative_parts:
                places.append(relative_parts)
        return [relative_parts for relative_parts in places if relative_parts]

    def _find_former_roots(self, root: PathParts) -> dict[PathParts, bool]:
        """Return the folders from which videos have moved into `root` while keeping their relative paths.

        For example, a video that has moved from /old/day1/a.mp4 to ROOT/day1/a.mp4 gives the former root /old.

        Each folder maps to True if it has moved as a whole: it no longer exists, and most of its videos are in `root`.
        """
        moved: Counter[PathParts] = Counter()  # the number of videos, by former folder
        folder_paths: dict[PathParts, str] = {}
        for video in self._videos:
            relative_parts = _strip_prefix(tuple(split_path(video.path)), root)
            if not relative_parts or video.is_missing:  # the video is not in `root` now
                continue
            for path in video.former_paths:
                parts = tuple(split_path(path))
                has_same_relative_path = parts[-len(relative_parts) :] == relative_parts
                if has_same_relative_path:
                    former_root = parts[: -len(relative_parts)]
                    moved[former_root] += 1
                    folder_paths[former_root] = path[: -len("/".join(relative_parts))]
        missing = [tuple(split_path(video.path)) for video in self._videos if video.is_missing]
        roots = {}
        for former_root, num_moved in moved.items():
            num_missing = sum(1 for parts in missing if _strip_prefix(parts, former_root))
            roots[former_root] = num_moved > num_missing and not os.path.lexists(folder_paths[former_root])
        return roots


def _strip_prefix(parts: PathParts, prefix: PathParts) -> PathParts:
    """Return the part of a path below a folder, which is empty if the path is not below it."""
    return parts[len(prefix) :] if parts[: len(prefix)] == prefix else ()


def _measure_files(root: Path, output_path: Location | None) -> dict[Path, int]:
    """Return the size of each file and folder of frames below `root`. Raises OSError if the listing is incomplete."""
    walk = FolderWalk(root, Glob(None, recursive=True), output_path, warns=False)
    if walk.errors:
        raise walk.errors[0]
    if _is_empty(root):
        raise FileNotFoundError(errno.ENOENT, "is its disk mounted?", str(root))
    sizes = defaultdict[Path, int](int)
    for file in walk.files:
        with suppress(FileNotFoundError):  # a broken link, or just renamed
            sizes[file] = file.stat().st_size
            if file.suffix.lower() in IMAGE_SUFFIXES and not is_system_file(file.name):
                sizes[file.parent] += sizes[file]
    return sizes


def _measure_members(path: Path) -> dict[str, int]:
    """Return the size of each file and folder of frames in an archive. Raises OSError if the listing is incomplete."""
    location = str(path)
    if is_plain_table(location):  # a Parquet file without media
        return {}
    if not is_archive(location):
        raise OSError(errno.ENOTSUP, "an unsupported archive: unpack it, or move it away", location)
    try:
        archive = open_archive(location)
        members = archive.list_members()
    except MediaError as error:
        raise OSError(errno.EIO, str(error), location) from None
    if archive.damage:
        raise OSError(errno.EIO, f"the archive is {archive.damage}", location)
    sizes = defaultdict[str, int](int)
    for member in members:
        # A nested archive or an unreadable member may hide a video. A link has no content of its own.
        if member.kind == "archive" or (member.problem and member.link is None):
            raise OSError(errno.ENOTSUP, "unpack the archive that holds it, or move it away", str(path / member.name))
        sizes[str(path / member.name)] = member.size
        # The size of a folder of frames is the sum of its images.
        if member.kind == "image" and not member.is_optional and not is_system_file(member.name):
            sizes[str((path / member.name).parent)] += member.size
    return sizes


def _is_empty(folder: Path) -> bool:
    """A folder that cannot be listed counts as empty, so that its videos' outputs are kept."""
    try:
        with os.scandir(folder) as entries:
            return all(is_system_file(entry.name) for entry in entries)
    except OSError:
        return True
