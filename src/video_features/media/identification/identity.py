"""Finds a source's output name, size and modification time without decoding it."""

import logging
import os
import stat
import urllib.parse
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from os import PathLike
from pathlib import Path, PurePosixPath
from typing import IO, Any, Protocol, TypedDict

import numpy as np
import numpy.typing as npt

from ..._utils.hints import is_command_running
from ..._utils.logs import log_and_ignore
from ...errors import MediaError, remove_session
from ...storage.base import SMALL_BUFFER_BYTES
from ...storage.paths.locations import (
    EMPTY_PATH_MESSAGE,
    LIVE_STREAM_MESSAGE,
    NOT_UTF8,
    WRONG_ENCODING_MESSAGE,
    describe_special_file,
    describe_stat_error,
    display_location,
    is_http_url,
    is_live_stream,
    is_redacted,
    is_remote,
    local_address,
    to_local_path,
)
from ...storage.paths.member_paths import (
    MemberPath,
    join_member_path,
    split_member_path,
    stat_archive,
    strip_archive_suffix,
)
from ...storage.paths.memory_address import UNHASHED_ADDRESS, MemoryAddress
from ..archives.archive import open_archive
from ..archives.packed_video import PackedVideo
from ..formats.npy import NPY_SUFFIX
from ..parsers.tiff_pages import TIFF_SUFFIXES, is_multipage_tiff
from ..sources.image_folders import is_series_path
from ..sources.memory_frames import FrameIterator, FrameList, check_frame_array, hash_frames
from ..sources.memory_sources import PIPE_LOCATION, MemoryVideo
from ..sources.pipe_formats import MJPEG_SUFFIXES, is_raw_mjpeg
from ..sources.remote_files import get_remote_size, open_remote
from ..sources.source_paths import (
    ArchiveMember,
    FileVersion,
    FrameFolder,
    FrameSeries,
    LocalFile,
    RemoteFile,
    ResolvedPath,
    VersionedPath,
    stat_unpacked_path,
)

log = logging.getLogger(__name__)

NAMED_PIPE_HINT = 'in Python, pass the open pipe: extractor.iter_extract(open(path, "rb"))'


class PilImage(Protocol):
    def getbands(self) -> tuple[str, ...]: ...


class SupportsArray(Protocol):
    def __array__(self) -> npt.NDArray[Any]: ...


class FrameDecoder(Protocol):
    def get_frame_at(self, index: int) -> Any: ...


class FileCell(TypedDict):
    """How `datasets` stores a video."""

    bytes: bytes | None
    path: str | None


Source = str | PathLike[str] | npt.NDArray[np.uint8] | MemoryVideo
# Video in memory: uint8 frames as a tensor (T, H, W, 3) or (T, 3, H, W), a list or iterator of frames or PIL images, an
# encoded video, or a decoder.
Frames = (
    SupportsArray
    | PilImage
    | Sequence[SupportsArray | PilImage]
    | Iterator[SupportsArray | PilImage]
    | bytes
    | IO[bytes]
    | FileCell
    | FrameDecoder
)


@dataclass(frozen=True)
class Identity:
    """The identity and current version of a source.

    Attributes:
        name: Name for the outputs: the file name without its suffix, or the name of the folder or array.
        location: For messages: the path or array name as the user wrote it, or the URL without secrets.
        address: For the saved metadata: an absolute path (see `local_address`), a URL without secrets, or
            `UNHASHED_ADDRESS`.
        size_bytes: Size of the file, of all images together, or of the array. None if unknown.
        modified_ns: Modification time of the file or of the newest image, in Unix nanoseconds. A member of an archive
            has the archive's time. None unless the source is local.
        is_stills: True for an image folder, a multi-page TIFF, raw MJPEG or an array, which have no frame rate.
        inode: The inode number. If it changes, another file of equal size and time may have replaced the file.
        changed_ns: The ctime in nanoseconds. If both the inode number and the ctime change, the file was replaced.
        resolved: What the source's path refers to. None for a source in memory.
        unhashed: A video in memory whose address lacks its digest.
    """

    name: str
    location: str
    address: str
    size_bytes: int | None = None
    modified_ns: int | None = None
    is_stills: bool = False
    inode: int | None = field(default=None, compare=False)
    changed_ns: int | None = field(default=None, compare=False)
    resolved: ResolvedPath | None = field(default=None, compare=False, repr=False)
    unhashed: npt.NDArray[np.uint8] | MemoryVideo | None = field(default=None, compare=False, repr=False)

    @cached_property
    def content_address(self) -> str:
        """The address, which for a video in memory always has its digest."""
        video = self.unhashed
        if video is None:
            return self.address
        digest = hash_frames(video) if isinstance(video, np.ndarray) else video.compute_sha256()
        return str(MemoryAddress(digest))

    @property
    def packed(self) -> PackedVideo | None:
        """The object that reads the video from its archive, or None if the video is not in an archive."""
        return self.resolved.packed if isinstance(self.resolved, ArchiveMember) else None

    @property
    def local_path(self) -> VersionedPath | None:
        """`resolved` if the source is on a local file system, where it can be hashed and checked for changes."""
        if self.modified_ns is None or isinstance(self.resolved, RemoteFile):
            return None
        return self.resolved

    def with_version(self, version: FileVersion) -> Identity:
        return replace(self, **version._asdict())


def identify(
    source: Source,
    *,
    array_name: str = "array",
    get_address: Callable[[str], str] = local_address,
    hashes_memory: bool = True,
) -> Identity:
    """Return the identity of anything that `open_source` accepts.

    A file's content is not read, except for the headers of TIFF and MJPEG files. For a member of an archive, the
    archive is listed.

    Args:
        get_address: Returns the `address` of a local file.
        hashes_memory: Whether the address of a video in memory is its digest, which saved outputs need.

    Raises:
        MediaError: The source does not exist or is of an unsupported type.
    """
    if isinstance(source, np.ndarray | MemoryVideo):
        identity = _identify_in_memory(source, array_name)
        return replace(identity, address=identity.content_address, unhashed=None) if hashes_memory else identity
    if not isinstance(source, (str, os.PathLike)):
        raise MediaError(f"expected a path, a URL or frames as a NumPy array, found {type(source).__name__}")
    location = os.fspath(source)
    if not location.strip():
        raise MediaError(EMPTY_PATH_MESSAGE)
    member = split_member_path(location)
    if member is not None:
        return _identify_member(location, member, get_address)
    if is_remote(location):
        return _identify_remote(location)
    return _identify_local(location, get_address)


def _identify_in_memory(source: npt.NDArray[np.uint8] | MemoryVideo, array_name: str) -> Identity:
    if isinstance(source, FrameIterator):
        source = source.array
    if isinstance(source, np.ndarray):
        check_frame_array(source, array_name)
        return Identity(array_name, array_name, UNHASHED_ADDRESS, source.nbytes, is_stills=True, unhashed=source)
    # "array" is the default, so it means that the caller gave no name.
    name = source.name if source.name and array_name == "array" else array_name
    label = PIPE_LOCATION if source.is_from_pipe and name == "array" else name
    is_stills = isinstance(source, FrameList)
    return Identity(name, label, UNHASHED_ADDRESS, source.size_bytes, is_stills=is_stills, unhashed=source)


def _identify_local(location: str, get_address: Callable[[str], str]) -> Identity:
    """Identify a local file, an image folder or a numbered series of images. A file costs a single `stat` call."""
    # Creating a Path is the slowest step of this function, so do it only if the string needs normalizing.
    folder, name = os.path.split(location)
    file = location
    if not name.strip(".") or ":" in folder:  # ends with `/`, `.` or `..`, or may be a `file://` URL
        path = to_local_path(location)
        file, name = str(path), path.name
    try:
        status = stat_unpacked_path(file)
        if stat.S_ISDIR(status.st_mode):
            return _identify_folder(Path(file), location)
        address = get_address(file)
    except (OSError, ValueError) as error:
        raise MediaError(f"{location}: {describe_stat_error(Path(file), error)}") from None
    if not stat.S_ISREG(status.st_mode):
        kind = describe_special_file(status.st_mode)
        if kind:
            pipe_hint = "save its data to a file first" if is_command_running() else NAMED_PIPE_HINT
            hints = [pipe_hint] if stat.S_ISFIFO(status.st_mode) else []
            raise MediaError(f"{location}: expected a file, found {kind}", hints=hints)
    if status.st_size == 0:
        raise MediaError(f"{location}: an empty file")
    is_stills = _is_frame_stack(name, lambda: Path(file).open("rb", SMALL_BUFFER_BYTES))  # noqa: SIM115
    return Identity(
        get_stem(name),
        location,
        address,
        status.st_size,
        status.st_mtime_ns,
        is_stills,
        status.st_ino,
        status.st_ctime_ns,
        LocalFile(file),
    )


def get_stem(name: str) -> str:
    """Return the same as `Path(name).stem`, without the cost of creating a Path."""
    stem, _, suffix = name.rpartition(".")
    return stem if stem and suffix else name


def _identify_member(location: str, member: MemberPath, get_address: Callable[[str], str]) -> Identity:
    """Identify a video whose path goes through an archive, such as `videos.zip/a.mp4`."""
    try:
        if is_remote(location):
            return _identify_remote_member(location, member)
        packed = open_archive(member.archive).find_video(member.name, display_location(location))
        inode = stat_archive(member.archive).st_ino
    except (OSError, ValueError) as error:
        cause = describe_stat_error(Path(member.archive), error)
        raise MediaError(f"{display_location(location)}: {cause}") from error
    address = str(Path(get_address(member.archive), member.name))
    return _build_member_identity(location, member, packed, address, inode)


def _identify_remote_member(url: str, member: MemberPath) -> Identity:
    """Identify a member of a remote archive, or a file in a remote folder that is only named like an archive."""
    displayed = display_location(url)
    try:
        archive = open_archive(member.archive)
    except MediaError:  # not an archive after all
        return _identify_remote(url)
    if member.name and not archive.has(member.name) and not archive.num_listed:
        # What looks like an empty archive may be the server's index page for a folder.
        with log_and_ignore(MediaError, log, "%s is not a file of its own", displayed):
            return _identify_remote(url)
    packed = archive.find_video(member.name, displayed)
    address = display_location(join_member_path(member.archive, member.name))
    return _build_member_identity(url, member, packed, address, inode=None)


def _build_member_identity(
    location: str, member: MemberPath, packed: PackedVideo, address: str, inode: int | None
) -> Identity:
    """Return a member's identity, with the name that it would have if `a.zip` were unpacked into a folder `a`."""
    archive_name = Path(display_location(member.archive)).name
    unpacked = PurePosixPath(strip_archive_suffix(archive_name), member.name)
    if not packed.is_frames:  # a single file
        name = unpacked.stem
    elif is_series_path(member.name):  # numbered images, such as `clip/%04d.jpg`
        name = unpacked.parent.name
    else:  # a folder of images
        name = unpacked.name
    archive = packed.archive
    return Identity(
        name,
        display_location(location),
        address,
        size_bytes=packed.size_bytes,
        modified_ns=None if archive.modified_ns is None else packed.get_modified_ns(archive.modified_ns),
        is_stills=packed.is_frames or _is_frame_stack(unpacked.name, lambda: packed.list_files()[0].open()),
        inode=inode,
        changed_ns=archive.changed_ns,
        resolved=ArchiveMember(archive_name, member.name, packed),
    )


def _identify_remote(url: str) -> Identity:
    """Return the name, address and size of the file at a URL. Raises MediaError for a live stream."""
    if NOT_UTF8.search(url):
        raise MediaError(f"{url}: {WRONG_ENCODING_MESSAGE}")
    if is_live_stream(url):
        raise MediaError(f"{display_location(url)}: {LIVE_STREAM_MESSAGE}")
    # A redacted URL has lost its credentials or its query, so it cannot be requested.
    size = None if is_redacted(url) else get_remote_size(url)
    path = PurePosixPath(url)  # in object storage, `?` and `#` are part of the key
    address = display_location(url)
    if is_http_url(url):
        parts = urllib.parse.urlsplit(url)
        path = PurePosixPath(urllib.parse.unquote(remove_session(parts.path)))
        # Drop the query: it may hold a signature, which is secret and changes.
        address = display_location(parts._replace(query="", fragment="").geturl())
    is_stills = not is_redacted(url) and _is_frame_stack(path.name, partial(open_remote, url))
    return Identity(path.stem, display_location(url), address, size, is_stills=is_stills, resolved=RemoteFile(url))


def _is_frame_stack(name: str, open_file: Callable[[], IO[bytes]]) -> bool:
    """Return True for a NumPy file, a multi-page TIFF or raw MJPEG. Only TIFF and MJPEG files are opened."""
    name = name.lower()
    if name.endswith(NPY_SUFFIX):
        return True
    is_mjpeg = name.endswith(MJPEG_SUFFIXES)
    if not is_mjpeg and not name.endswith(TIFF_SUFFIXES):
        return False
    try:
        with closing(open_file()) as file:
            return is_raw_mjpeg(file) if is_mjpeg else is_multipage_tiff(file)
    except OSError:  # reported when the file is read
        return False


def _identify_folder(path: Path, location: str) -> Identity:
    """Identify a folder of frames, or a series of frames. Both are named after the folder."""
    address = local_address(path)
    frames: FrameFolder
    if is_series_path(path):
        frames = FrameSeries(str(path))
        name = Path(address).parent.name
    else:
        frames = FrameFolder(str(path))
        name = Path(address).name
    identity = Identity(name, str(path), address, is_stills=True, resolved=frames)
    return identity.with_version(frames.read_version(location))
