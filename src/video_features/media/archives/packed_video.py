"""`PackedVideo`: the bytes of a video in an archive, which are read in place or from a temporary copy.

Normally, the main process decompresses the videos in the order of the archive. A worker gets a hard link to the
temporary copy along with its task:

    archive ──► the main process's two latest copies ──► `hand_over` ──► the worker decodes ──► `release`

A process without that link, such as a worker on another machine, decompresses the member by itself.
"""

import errno
import logging
import os
import shutil
import threading
import uuid
import weakref
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache, lru_cache
from pathlib import Path, PurePosixPath
from typing import IO, cast

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped
from ...errors import MediaError
from ...storage.paths.locations import display_location, is_remote
from ...storage.paths.member_paths import join_member_path
from ...storage.temporary_download import create_temporary_folder
from ..sources.remote_files import BLOCK_BYTES, InterruptibleFile
from .archive_file import ArchiveFile, open_local_range
from .base import ArchiveReader, DamagedArchiveError, Member, translate_damage

log = logging.getLogger(__name__)

NUM_KEPT_COPIES = 2
# Added to the modification time of a member that replaces an older member. The value exceeds the tolerance of
# `is_unchanged`, and is odd so that the result does not look like a time that a file system has rounded.
APPENDED_DELAY_NS = 1_001


class _Copy:
    """A temporary file that holds the concatenated contents of decompressed members. The file's name is random."""

    def __init__(self, path: str, *, is_owner: bool) -> None:
        self.path = path
        if is_owner:
            weakref.finalize(self, _remove, path, os.getpid())


def _remove(path: str, pid: int) -> None:
    if os.getpid() == pid:  # after a fork, the parent may still need the file
        with log_and_ignore(OSError, log, "Leaving %s until the process ends", path):
            Path(path).unlink(missing_ok=True)


@dataclass(frozen=True)
class MemberFile:
    """An archive member that can be opened like a `Path`, for decoding and hashing."""

    archive: ArchiveFile
    member: Member
    start: int
    copy: _Copy | None = None

    def __str__(self) -> str:
        return display_location(join_member_path(self.archive.location, self.member.name))

    @property
    def name(self) -> str:
        return PurePosixPath(self.member.name).name

    @property
    def suffix(self) -> str:
        return PurePosixPath(self.member.name).suffix

    def open(self, mode: str = "rb", buffering: int = -1) -> IO[bytes]:
        if self.copy is None:
            return self.archive.open_range(self.start, self.member.size)
        return open_local_range(self.copy.path, self.start, self.member.size)

    def to_av_input(self) -> str | IO[bytes]:
        path = self.archive.location if self.copy is None else self.copy.path
        if self.copy is None and (is_remote(path) or self.archive.parts):
            return cast(IO[bytes], InterruptibleFile(self.open()))
        url = SubfileUrl(f"subfile,,start,{self.start},end,{self.start + self.member.size},,:file:{path}")
        url.file = self
        return url


class SubfileUrl(str):
    """FFmpeg's URL for a byte range of a local file. `file` keeps a temporary copy from being deleted."""

    file: MemberFile


@dataclass(eq=False)
class PackedVideo:
    """A video in an archive: a single member, or one member per frame.

    The object can be pickled, and another process can read the video without listing the archive again.

    Attributes:
        name: The video's path in the archive.
        is_sequential: Whether reaching a member means decompressing all members before it.
        has_key: Whether the name consists of a WebDataset sample key and a field name, like `KEY.video.mp4`.
    """

    archive: ArchiveFile
    name: str
    members: Sequence[Member]
    is_frames: bool = False
    is_sequential: bool = False
    has_key: bool = False
    _link: str | None = None

    @property
    def size_bytes(self) -> int:
        return sum(member.size for member in self.members)

    def get_modified_ns(self, archive_modified_ns: int) -> int:
        """Return the video's modification time, given the archive's time.

        A member that replaces an earlier member of the same name gets a slightly later time. Otherwise the outputs of
        the earlier member would seem up to date.
        """
        is_appended = any(member.replaces for member in self.members)
        return archive_modified_ns + APPENDED_DELAY_NS if is_appended else archive_modified_ns

    def list_files(self, reader: ArchiveReader | None = None) -> list[MemberFile]:
        """Return the members as readable files, decompressing them if needed. Raises OSError or DamagedArchiveError.

        Args:
            reader: A reader that is positioned at this video, which avoids rewinding the archive.
        """
        if all(member.is_in_place for member in self.members):  # readable directly from the archive
            return [MemberFile(self.archive, member, member.position) for member in self.members]
        by_position = {member.position: member for member in self.members}  # a link has its target's position
        distinct_members = [by_position[position] for position in sorted(by_position)]
        if self._link is not None and Path(self._link).exists():  # `hand_over` has already decompressed them
            copy = _Copy(self._link, is_owner=False)
        else:
            copy = _get_unpacker(os.getpid()).unpack(self.archive, distinct_members, reader)
        # The copy is one temporary file in which the members are concatenated.
        offsets_in_copy = {}
        end = 0
        for member in distinct_members:
            offsets_in_copy[member.position] = end
            end += member.size
        return [MemberFile(self.archive, member, offsets_in_copy[member.position], copy) for member in self.members]

    def verify(self) -> None:
        """Check the CRCs of the members that are read in place. Other members are checked when they are unpacked."""
        for member in self.members:
            has_crc = member.is_in_place and member.crc is not None
            if has_crc and _compute_crc(self.archive, member.position, member.size) != member.crc:
                raise DamagedArchiveError(f"damaged: {member.name} fails its CRC", hints=["copy the archive again"])

    def hand_over(self) -> None:
        """Decompress the video for a worker thread or process, and keep the copy until `release` is called."""
        with log_and_ignore((OSError, MediaError), log, "Leaving %s to its worker", self.name):
            if not self.is_sequential and self.archive.is_read_by_requests:  # workers download in parallel
                return
            copy = self.list_files()[0].copy  # all members share one temporary file
            if copy is None:  # the members can be read directly from the archive
                return
            # A hard link keeps the data alive after the unpacker has evicted the copy from its cache.
            link = f"{copy.path}-{uuid.uuid4().hex}"
            weakref.finalize(self, _remove, link, os.getpid())
            try:
                os.link(copy.path, link)
            except OSError:  # the file system may not support hard links
                shutil.copyfile(copy.path, link)
            self._link = link

    def release(self) -> None:
        if self._link is not None:
            _remove(self._link, os.getpid())


@lru_cache(16)  # cached, because a run may process many segments of the same video
def _compute_crc(archive: ArchiveFile, start: int, size: int) -> int:
    crc = 0
    with archive.open_range(start, size) as file:
        while block := file.read(BLOCK_BYTES):
            raise_if_stopped()
            crc = zlib.crc32(block, crc)
    return crc


class _Unpacker:
    """Decompresses videos to temporary files, and caches the most recent files.

    The last sequential archive stays open, so that reading its next video does not decompress it from the start.
    """

    def __init__(self) -> None:
        self._folder = create_temporary_folder(self)
        self._copies: dict[tuple[ArchiveFile, tuple[int, ...]], _Copy] = {}  # by archive and member positions
        self._readers: dict[ArchiveFile, ArchiveReader] = {}  # at most one
        self._lock = threading.Lock()

    def unpack(self, archive: ArchiveFile, members: Sequence[Member], reader: ArchiveReader | None) -> _Copy:
        """Return a temporary file with the decompressed members. The most recent files are cached.

        Without a `reader`, the archive is opened here. If it can only be read sequentially, its reader is kept, so that
        the next call does not decompress it from the start.
        """
        key = archive, tuple(member.position for member in members)
        with self._lock, translate_damage():
            if key in self._copies:
                return self._copies[key]
            if len(self._copies) == NUM_KEPT_COPIES:
                oldest_key = next(iter(self._copies))
                del self._copies[oldest_key]
            if reader is None:
                reader = self._readers.pop(archive, None) or archive.create_reader(archive.open())
                copy = self._write(reader, members)
                self._readers = {archive: reader} if reader.is_sequential else {}  # an error above discards the reader
            else:
                copy = self._write(reader, members)
            self._copies[key] = copy
            return copy

    def _write(self, reader: ArchiveReader, members: Sequence[Member]) -> _Copy:
        """Decompress archive members, one after another, into a single new temporary file."""
        self._folder.mkdir(0o700, exist_ok=True)  # a long-lived process may outlast a cleanup of /tmp
        size = sum(member.size for member in members)
        if size > shutil.disk_usage(self._folder).free:
            raise OSError(errno.ENOSPC, f"no room for {size:,} bytes in {self._folder.parent}, which TMPDIR sets")
        copy = _Copy(str(self._folder / uuid.uuid4().hex), is_owner=True)
        with Path(copy.path).open("xb") as output:
            for member in members:
                with reader.open(member) as file:
                    remaining = member.size
                    while remaining:
                        raise_if_stopped()
                        block = file.read(min(remaining, BLOCK_BYTES))
                        if not block:
                            raise EOFError(f"it ends within {member.name}")
                        remaining -= output.write(block)
        return copy


@cache
def _get_unpacker(pid: int) -> _Unpacker:
    """Return this process's unpacker. A forked process must not share a file position or a lock with its parent."""
    return _Unpacker()
