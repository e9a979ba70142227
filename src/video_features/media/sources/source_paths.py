"""What the path of a video refers to.

    clips/a.mp4             LocalFile
    clips/walk              FrameFolder
    clips/img_%05d.jpg      FrameSeries
    shard.tar/clips/a.mp4   ArchiveMember, also if the archive is remote
    s3://bucket/a.mp4       RemoteFile

`identify` resolves each path once, and stores the result in `Identity.resolved`, so that workers need not resolve it
again. A file may still change after that, which `read_version` detects.

The functions at the end look up paths that have not been identified, such as the paths in saved metadata.
"""

import os
import stat
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from ...errors import MediaError
from ...storage.atomic_write import Readable
from ...storage.paths.locations import is_remote, to_local_path
from ...storage.paths.member_paths import join_member_path, split_member_path, stat_archive
from ..archives.archive import open_archive
from ..archives.packed_video import PackedVideo
from .image_folders import is_series_path, list_images


class FileVersion(NamedTuple):
    """The values from `stat` that reveal a change of a video. See `Identity`."""

    size_bytes: int
    modified_ns: int
    inode: int
    changed_ns: int

    @classmethod
    def from_status(cls, status: os.stat_result) -> FileVersion:
        return cls(status.st_size, status.st_mtime_ns, status.st_ino, status.st_ctime_ns)


@dataclass(frozen=True)
class LocalFile:
    """A regular file."""

    path: str

    def read_version(self) -> FileVersion:
        """Return the file's current size, times and inode number. Raises OSError."""
        return FileVersion.from_status(os.stat(self.path))  # noqa: PTH116  # a Path takes longer than the system call

    def list_files(self) -> Sequence[Readable]:
        return [Path(self.path)]


@dataclass(frozen=True)
class FrameFolder:
    """A local folder whose images are the frames of one video."""

    path: str

    @property
    def folder(self) -> Path:
        """The folder that contains the images."""
        return Path(self.path)

    def read_version(self, location: str = "") -> FileVersion:
        """Return the total size and the latest modification time of the images. Raises OSError or MediaError.

        Args:
            location: The folder's name in error messages. By default, its path.
        """
        status = self.folder.stat()
        if not stat.S_ISDIR(status.st_mode):  # a file has replaced the folder
            return FileVersion.from_status(status)
        images = list_images(Path(self.path), location or self.path).statuses
        size_bytes = sum(image.st_size for image in images)
        modified_ns = max(image.st_mtime_ns for image in images)
        return FileVersion(size_bytes, modified_ns, status.st_ino, status.st_ctime_ns)

    def list_files(self) -> Sequence[Readable]:
        return list_images(Path(self.path), self.path).paths


class FrameSeries(FrameFolder):
    """The images of a local folder whose names match a template, such as `walk/img_%05d.jpg`."""

    @property
    def folder(self) -> Path:
        return Path(self.path).parent


@dataclass(frozen=True)
class ArchiveMember:
    """A file, a folder of frames or a series of frames in a local or remote archive.

    Attributes:
        archive_name: The archive's file name, such as `shard.tar`.
        name: The rest of the path, such as `clips/a.mp4`. Empty if the whole archive holds the frames of one video.
        packed: Where the bytes are in the archive.
    """

    archive_name: str
    name: str
    packed: PackedVideo = field(repr=False)

    @property
    def path(self) -> str:
        return join_member_path(self.packed.archive.location, self.name)

    def read_version(self) -> FileVersion:
        """Return the member's size with the current times of its archive, which must be local. Raises OSError.

        The archive is not opened. If its size has changed, the member's size is unknown, and is given as 0.
        """
        archive = self.packed.archive
        status = stat_archive(archive.location)
        known_sizes = [archive.size_bytes, *(part.size for part in archive.parts)]
        size_bytes = self.packed.size_bytes if status.st_size in known_sizes else 0
        modified_ns = self.packed.get_modified_ns(status.st_mtime_ns)
        return FileVersion(size_bytes, modified_ns, status.st_ino, status.st_ctime_ns)

    def list_files(self) -> Sequence[Readable]:
        return self.packed.list_files()


@dataclass(frozen=True)
class RemoteFile:
    """A file on an HTTP server or in object storage."""

    path: str = field(repr=False)  # the URL, with its credentials


VersionedPath = LocalFile | FrameFolder | ArchiveMember  # these have `read_version` and `list_files`
ResolvedPath = VersionedPath | RemoteFile


def resolve_unpacked_path(location: str) -> ResolvedPath:
    """Resolve a path that is known not to lead into an archive. Unlike `identify`, this accepts a missing file."""
    if is_remote(location):
        return RemoteFile(location)
    path = to_local_path(location)
    if path.is_dir():
        return FrameFolder(str(path))
    if is_series_path(path) and not path.exists():
        return FrameSeries(str(path))
    return LocalFile(str(path))


def stat_source(path: str | Path) -> os.stat_result:
    """Return `os.stat` for a video's path. Raises OSError.

    For a numbered series of images, the result describes the folder. For a video in an archive, it describes the
    archive, which is not opened to check that the video is in it.
    """
    member = split_member_path(str(path))
    if member is not None:
        return stat_archive(member.archive)
    return stat_unpacked_path(path)


def stat_unpacked_path(path: str | Path) -> os.stat_result:
    """Like `stat_source`, for a path that is known not to lead into an archive."""
    try:
        return os.stat(path)  # noqa: PTH116  # a Path takes longer than the system call
    except FileNotFoundError:
        if not is_series_path(path):
            raise
    return Path(path).parent.stat()


def source_exists(path: str | Path) -> bool:
    try:
        stat_source(path)
    except OSError, ValueError:
        return False
    return True


def source_or_member_exists(path: str) -> bool:
    """Return whether a video exists. For a path into an archive, also check that the archive contains the video."""
    if not source_exists(path):
        return False
    member = split_member_path(path)
    if member is None or not member.name:
        return True
    try:
        return open_archive(member.archive).has(member.name)
    except OSError, MediaError:  # the member may exist; the error is reported when the video is read
        return True
