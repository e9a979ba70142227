"""Inspects a folder's file system: its clock, its type, and the characters that it forbids in names."""

import errno
import logging
import os
import sys
import time
from functools import lru_cache
from itertools import islice
from pathlib import Path

from .atomic_write import remove_temporary, temporary_path

log = logging.getLogger(__name__)

CLOCK_READING_SECONDS = 10  # how long a reading of the file system's clock is reused
MAX_SAMPLED_FILES = 1000
BUCKET_MOUNTS = ("blobfuse", "blobfuse2", "gcsfuse", "geesefs", "goofys", "mountpoint-s3", "rclone", "s3fs")
LOCAL_MOUNTS = ("btrfs", "ext2", "ext3", "ext4", "f2fs", "overlay", "squashfs", "tmpfs", "xfs", "zfs")
NETWORK_MOUNTS = ("9p", "beegfs", "ceph", "cifs", "glusterfs", "gpfs", "lustre", "nfs", "nfs4", "smb3", "sshfs")
UNPORTABLE_CHARACTERS = frozenset('"*:<>?\\|')  # forbidden in file names on FAT, exFAT, NTFS and SMB


def read_clock(folder: Path) -> float:
    """Return the current Unix time according to a folder's file system, which may be on another machine.

    For a read-only folder, this falls back to the local clock.
    """
    seconds = time.monotonic()
    return seconds + _measure_clock_offset(folder, period=seconds // CLOCK_READING_SECONDS)


@lru_cache(maxsize=16)
def _measure_clock_offset(folder: Path, period: float) -> float:
    """Return the file system's time minus the monotonic time. `period` only makes the cached result expire."""
    try:
        now = _create_probe(folder).st_mtime
    except OSError as error:
        log.debug("Using this machine's clock for %s: %s", folder, error)
        now = time.time()
    return now - time.monotonic()


def updates_folder_times(folder: Path) -> bool:
    """Return whether the file system updates a folder's mtime when a file is added. Cloud drives do not.

    The test is that the folder is at least as new as a sample of its files.
    """
    try:
        files = islice(folder.iterdir(), MAX_SAMPLED_FILES)
        latest_ns = max((file.stat().st_mtime_ns for file in files), default=0)
        return folder.stat().st_mtime_ns >= latest_ns
    except OSError as error:
        log.debug("Not relying on the times of folders beside %s: %s", folder, error)
        return False


def find_forbidden_characters(folder: Path, name: str) -> list[str]:
    """Return the characters of a name that the file system of an existing folder refuses."""
    forbidden = []
    for character in sorted(UNPORTABLE_CHARACTERS.intersection(name)):
        try:
            _create_probe(folder, f"{character}.tmp")
        except OSError as error:  # other errors are reported later, when the real file is written
            if error.errno in (errno.ENOENT, errno.EINVAL, errno.EILSEQ) and folder.is_dir():
                forbidden.append(character)
    return forbidden


def _create_probe(folder: Path, ending: str = "") -> os.stat_result:
    """Create and remove an empty file, and return its status."""
    path = Path(f"{temporary_path(folder / 'probe')}{ending}")
    try:
        path.touch(exist_ok=False)
        return path.stat()
    finally:
        remove_temporary(path)


def is_on_local_disk(path: Path) -> bool:
    """Return True if a file is known to be on a file system that no other machine can change."""
    if sys.platform == "darwin":
        return path.stat().st_dev == Path("/Users").stat().st_dev
    return get_mount_type(path) in LOCAL_MOUNTS


def get_mount_type(path: Path) -> str:
    """Return the type of a path's file system, such as `ext4`, `nfs4` or `rclone`, or "" if it is unknown."""
    if sys.platform == "win32":  # psutil reports a share as NTFS, and waits for disconnected drives
        return ""
    import psutil

    try:
        mounts = psutil.disk_partitions(all=True)
    except OSError as error:
        log.debug("The type of the file system at %s is unknown: %s", path, error)
        return ""
    types = {}  # by mount point
    for mount in mounts:
        # A FUSE mount names its driver either in the type, as in `fuse.rclone`, or as the device.
        types[mount.mountpoint] = mount.device if mount.fstype == "fuse" else mount.fstype.removeprefix("fuse.")
    real = Path(os.path.realpath(path))
    # The innermost mount point that contains the path decides.
    return next((types[str(folder)] for folder in (real, *real.parents) if str(folder) in types), "")
