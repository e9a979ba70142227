"""Detects from a file's size and timestamps whether it has changed, on any file system.

Inode numbers are not compared, because FUSE mounts renumber files at any time. Times may be as coarse as two seconds.
"""

import os
import time
from dataclasses import dataclass
from operator import attrgetter
from typing import Protocol

from .paths.member_paths import split_member_path, stat_archive

NTFS_TICK_NS = 100
FINE_TICK_NS = 20_000_000  # file timestamps come from a kernel clock whose resolution may be as coarse as 16 ms
SECOND_NS = 1_000_000_000
COARSE_TICK_NS = 2 * SECOND_NS  # the time resolution of FAT; sshfs, HFS+ and exFAT over FUSE have whole seconds
FRACTIONAL_TICKS_NS = (10_000_000, 1_000_000, 1_000)  # the time resolutions of exFAT, cloud drives and `utimes`


class FileFacts(Protocol):
    """A file's size and modification time, from `stat` or from saved metadata. URLs and arrays have no such time."""

    @property
    def size_bytes(self) -> int | None: ...

    @property
    def modified_ns(self) -> int | None: ...


@dataclass(slots=True)
class _Status:
    size_bytes: int | None
    modified_ns: int


def is_unchanged(saved: FileFacts, current: FileFacts) -> bool:
    """Return whether a video still has its saved size and modification time. Unknown values are not compared.

    False does not prove that the content has changed: the caller has to compare digests.
    """
    if saved.size_bytes != current.size_bytes and None not in (saved.size_bytes, current.size_bytes):
        return False
    before, after = saved.modified_ns, current.modified_ns
    if before == after or before is None or after is None:
        return True
    return before // NTFS_TICK_NS == after // NTFS_TICK_NS  # copying to Windows truncates the time


def is_unchanged_at(path: str, saved: FileFacts) -> bool:
    """Apply `is_unchanged` to the file at a path. Return False if the file is missing or inaccessible.

    For a member of an archive, only the archive's time is compared, so the archive is not opened.
    """
    member = split_member_path(path)
    try:
        status = os.stat(path) if member is None else stat_archive(member.archive)  # noqa: PTH116  # a Path is slower
    except OSError, ValueError:
        return False
    size = status.st_size if member is None else None
    return saved.modified_ns is not None and is_unchanged(saved, _Status(size, status.st_mtime_ns))


def may_have_kept_time(saved: FileFacts, current: FileFacts) -> bool:
    """Return whether a file still has its saved modification time, allowing for rounding.

    Moving a file to a file system with coarser timestamps, such as FAT, rounds its modification time.
    """
    if saved.modified_ns is None or current.modified_ns is None:
        return False
    tick_ns = estimate_tick_ns(current.modified_ns)
    is_coarser = tick_ns > estimate_tick_ns(saved.modified_ns)
    return is_unchanged(saved, current) or (is_coarser and abs(saved.modified_ns - current.modified_ns) < tick_ns)


def estimate_tick_ns(time_ns: int) -> int:
    """Guess a file system's timestamp resolution, in nanoseconds, from the trailing zeros of a timestamp."""
    if time_ns % SECOND_NS == 0:
        return COARSE_TICK_NS
    return next((tick_ns for tick_ns in FRACTIONAL_TICKS_NS if time_ns % tick_ns == 0), NTFS_TICK_NS)


# The fields of a file's status that go into a cache key. The ctime also reveals an edit that has restored the mtime.
get_version = attrgetter("st_size", "st_mtime_ns", "st_ctime_ns")


def is_racy(status: os.stat_result, fine_tick_ns: int = 0) -> bool:
    """Return whether a file changed so recently that a second change could get the same timestamp ("racy git").

    Args:
        fine_tick_ns: How long a change counts as recent on a file system with subsecond timestamps. The default, 0,
            suits files that are only replaced atomically.
    """
    has_subsecond_time = status.st_mtime_ns % SECOND_NS != 0
    if has_subsecond_time:
        return fine_tick_ns > 0 and time.time_ns() - status.st_ctime_ns < fine_tick_ns
    return time.time_ns() - max(status.st_mtime_ns, status.st_ctime_ns) < COARSE_TICK_NS
