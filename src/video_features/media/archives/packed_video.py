"""`PackedVideo`: the bytes of a video in an archive, which are read in place or from a temporary copy.

Only the command decompresses, in the order of the archive. A worker gets a link to the copy along with its task:

    archive ──► the command's two latest copies ──► `hand_over` ──► the worker decodes ──► `release`

A process without that link, such as a worker on another machine, decompresses the member by itself.
"""

from __future__ import annotations

import errno
import logging
import os
import shutil
import threading
import uuid
import weakref
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path, PurePosixPath
from typing import IO, cast

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped
from ...errors import MediaError
from ...storage.locations import display_location, is_remote
from ...storage.member_paths import join_member_path
from ...storage.temporary_download import create_temporary_folder
from ..remote_files import BLOCK_BYTES, InterruptibleFile
from .archive_file import ArchiveFile, open_local_range
from .base import ArchiveReader, Member, translate_damage

log = logging.getLogger(__name__)

NUM_KEPT_COPIES = 2


class _Copy:
    """A temporary file with some members, in their stored order. It has a random name, never that of a member."""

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
    """A readable member, with the part of the interface of `Path` that decoders and digests use."""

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
        if is_remote(path):
            return cast(IO[bytes], InterruptibleFile(self.open()))
        url = SubfileUrl(f"subfile,,start,{self.start},end,{self.start + self.member.size},,:file:{path}")
        url.file = self
        return url


class SubfileUrl(str):
    """FFmpeg's name for a range of a local file, which it reads as fast as any file. It keeps a copy alive."""

    file: MemberFile


@dataclass(eq=False)
class PackedVideo:
    """A member, or the members that are the frames of one video. It can be pickled, and read without a listing.

    Attributes:
        name: Its path in the archive.
    """

    archive: ArchiveFile
    name: str
    members: Sequence[Member]
    is_frames: bool = False
    _link: str | None = None

    @property
    def size_bytes(self) -> int:
        return sum(member.size for member in self.members)

    def list_files(self, reader: ArchiveReader | None = None) -> list[MemberFile]:
        """Return the members, which are first decompressed if need be. Raises OSError or DamagedArchiveError.

        Args:
            reader: One that has just reached the video.
        """
        if all(member.is_in_place for member in self.members):
            return [MemberFile(self.archive, member, member.position) for member in self.members]
        stored = sorted(self.members, key=lambda member: member.position)
        if self._link is not None and Path(self._link).exists():
            copy = _Copy(self._link, is_owner=False)
        else:
            copy = _get_unpacker(os.getpid()).unpack(self.archive, self.name, stored, reader)
        starts = {}
        end = 0
        for member in stored:
            starts[member.name] = end
            end += member.size
        return [MemberFile(self.archive, member, starts[member.name], copy) for member in self.members]

    def hand_over(self) -> None:
        """Keep a decompressed copy for another thread or process, until either calls `release`."""
        with log_and_ignore((OSError, MediaError), log, "Leaving %s to its worker", self.name):
            copy = self.list_files()[0].copy
            if copy is None:
                return
            link = f"{copy.path}-{uuid.uuid4().hex}"
            weakref.finalize(self, _remove, link, os.getpid())
            try:
                os.link(copy.path, link)
            except OSError:  # no hard links
                shutil.copyfile(copy.path, link)
            self._link = link

    def release(self) -> None:
        if self._link is not None:
            _remove(self._link, os.getpid())


class _Unpacker:
    """Decompresses videos to temporary files. It keeps its place in the latest archive, and the latest copies."""

    def __init__(self) -> None:
        self._folder = create_temporary_folder(self)
        self._copies: dict[tuple[ArchiveFile, str], _Copy] = {}
        self._readers: dict[ArchiveFile, ArchiveReader] = {}  # at most one
        self._lock = threading.Lock()

    def unpack(self, archive: ArchiveFile, name: str, members: Sequence[Member], reader: ArchiveReader | None) -> _Copy:
        with self._lock, translate_damage():
            if (archive, name) in self._copies:
                return self._copies[archive, name]
            if len(self._copies) == NUM_KEPT_COPIES:
                del self._copies[next(iter(self._copies))]
            if reader is None:
                reader = self._readers.pop(archive, None) or archive.reader_type(archive.open())
                copy = self._write(reader, members)
                self._readers = {archive: reader} if reader.is_sequential else {}  # not after an error
            else:
                copy = self._write(reader, members)
            self._copies[archive, name] = copy
            return copy

    def _write(self, reader: ArchiveReader, members: Sequence[Member]) -> _Copy:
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
    """A forked process must not share a position in a file, or a lock, with its parent."""
    return _Unpacker()
