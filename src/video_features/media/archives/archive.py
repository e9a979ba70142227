"""`Archive`: lists the members of an archive once, caches the listing on disk, and looks up videos by name."""

import io
import json
import logging
import os
import posixpath
import re
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import cache, cached_property, partial
from itertools import count, islice
from pathlib import Path, PurePosixPath
from typing import IO

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped
from ...errors import MediaError
from ...messages import Hint
from ...storage.atomic_write import hash_files, short_hash
from ...storage.caches.disk_cache import cache_folder, read_cache_entry, write_cache_entry
from ...storage.paths.locations import display_location, is_remote
from ...storage.paths.member_paths import join_member_path, normalize_member_name, suggest_unpacking
from ..checks.placeholders import describe_pointer_file
from ..file_kinds import IMAGE_SUFFIXES, VIDEO_SUFFIXES, classify_file
from ..formats.npy import NPY_SUFFIX
from ..identification.sample_digest import hash_samples
from ..sources.image_folders import is_series_path, list_images
from .archive_file import ArchiveFile
from .base import BROKEN_LINK, ArchiveReader, DamagedArchiveError, Member, translate_damage
from .packed_video import PackedVideo
from .tar import TarReader

log = logging.getLogger(__name__)

LISTING_VERSION = 2
# How much of a member of a compressed archive is read to detect its type. This is enough to tell an animated GIF from a
# still GIF, which requires the second frame.
MAX_SNIFFED_BYTES = 4 << 20
MAX_LINK_DEPTH = 40  # as on Linux
# Matches WebDataset field names, such as `.video` in `KEY.video.mp4`, but not the decimals in `ID_60.0_210.0.mp4`.
FIELD_NAME = re.compile(r"(\.[a-z][a-z0-9_-]*)+")
SAMPLE_SUFFIXES = (".json", ".txt", ".cls")  # the label files of a WebDataset sample
# The member lists of recent archives stay in memory, because a shuffled list of videos keeps returning to every shard
# of a dataset. Each member takes about 500 bytes.
MAX_KEPT_ARCHIVES = 2048
MAX_KEPT_MEMBERS = 1_000_000


class Archive:
    """Lists the members of an archive and looks up videos by name.

    An instance is valid until the file changes. Its methods raise OSError or MediaError if the file cannot be read.

    Attributes:
        is_sequential: Whether reaching a member means decompressing all members before it.
        has_rows: Whether the archive is a Parquet file, whose members are the cells of a table.
        damage: The reason why the archive could not be listed to its end. Empty if no damage has been found.
    """

    def __init__(self, file: ArchiveFile) -> None:
        self.file = file
        with file.open() as opened:
            reader = file.create_reader(opened)
        self.is_sequential = reader.is_sequential
        self.has_rows = reader.has_rows  # true for a Parquet file
        self._has_samples = isinstance(reader, TarReader)  # only a tar file may hold WebDataset samples
        self.damage = ""  # why the archive could not be listed to its end
        self._members: list[Member] = []  # the members that have been listed so far
        self._by_name: dict[str, Member] = {}
        self._is_complete = False
        self._scanner: Iterator[Member] | None = None
        self._lock = threading.RLock()

    def load_cached_listing(self) -> bool:
        """Load the cached listing, if any. Return whether all members are known without reading the archive."""
        with self._lock:
            if not self._is_complete:
                self._load_listing()
            return self._is_complete

    @property
    def num_listed(self) -> int:
        return len(self._members)

    def may_have_videos(self) -> bool:
        with self.file.open() as opened, translate_damage():
            return self.file.create_reader(opened).may_have_videos()

    def iter_members(self) -> Iterator[Member]:
        """Yield the members in their stored order.

        Read each video right after it is yielded. Reading it later may require decompressing the archive again.
        """
        has_videos = False
        for index in count():
            # If a remote archive has no videos, a second pass reads its audio files or frames. To avoid a second
            # download, cache the server's responses until the first video appears.
            caching = nullcontext() if has_videos else self.file.cache_responses()
            with self._lock, caching:
                while index >= len(self._members) and not self._is_complete:
                    self._advance()
            if index >= len(self._members):
                return
            has_videos = has_videos or self._members[index].kind == "video"
            yield self._members[index]

    def list_members(self) -> list[Member]:
        """Read the archive to its end, and return all members.

        If a file is stored several times, its older versions have `is_optional` set. `iter_members` cannot guarantee
        this, because it may yield an old version before it reaches the new version.
        """
        with self._lock:
            if not self.load_cached_listing():
                with self.file.cache_responses():
                    while not self._is_complete:
                        self._advance()
            return self._members

    def get_member(self, name: str) -> Member | None:
        with self._lock:
            if name not in self._by_name:
                self.list_members()  # list the entire archive, because only a complete listing is cached
            return self._by_name.get(name)

    @cached_property
    def frame_folders(self) -> dict[str, list[Member]]:
        """The members of each folder that has images.

        In a damaged archive, folders that may be incomplete are left out. If the folders are stored one after another,
        only the last folder can be incomplete. If their files are interleaved, all folders are left out.
        """
        folders = defaultdict[str, list[Member]](list)
        image_folders: list[str] = []  # in stored order; a folder recurs if another folder's images interrupt it
        for member in self.list_members():
            if member.is_optional:  # such as an overwritten version of a file
                continue
            folder = posixpath.dirname(member.name)
            folders[folder].append(member)
            if member.name.lower().endswith(IMAGE_SUFFIXES) and image_folders[-1:] != [folder]:
                image_folders.append(folder)
        if self.damage:
            is_interleaved = len(set(image_folders)) < len(image_folders)
            image_folders = [] if is_interleaved else image_folders[:-1]
        return {folder: folders[folder] for folder in image_folders}

    def has(self, name: str) -> bool:
        """Return whether a name refers to a member, a folder of frames, or a series of frames."""
        return self.get_member(name) is not None or _get_frame_folder(name) in self.frame_folders

    def has_only_frames(self, folder: str) -> bool:
        """Return whether a folder has images, and no videos beside them."""
        members = self.frame_folders.get(folder, [])
        return bool(members) and not any(member.name.lower().endswith(VIDEO_SUFFIXES) for member in members)

    def find_video(self, name: str, location: str) -> PackedVideo:
        """Return the video called `name`: a single member, a folder of frames or a numbered series of frames.

        If `name` is empty, the archive must consist of the frames of one video. `location` is used in error messages.
        """
        member = self.get_member(name)
        if member is not None:
            if member.problem:
                raise MediaError(f"{location}: {member.problem}", hints=["unpack the archive"])
            if not member.size:
                raise MediaError(f"{location}: an empty file")
            return PackedVideo(self.file, name, [member], is_sequential=self.is_sequential, has_key=self._has_key(name))
        if self.damage and not (name and self.has(name)):  # the video may be in the unreadable part
            raise self._explain_damage(location)
        if not name:
            name = self._find_only_frame_folder(location)
        if not self.has(name):
            raise MediaError(f"{location}: no such file in the archive")
        return self._find_frames(name, location)

    def _explain_damage(self, location: str) -> MediaError:
        hints = []
        if self.file.parts:
            hints.append(f"is the part after {Path(self.file.parts[-1].path).name} missing?")
        elif "part" in Path(location).name:
            hints.append("if it is one part of a split archive, join all parts with `cat`")
        return MediaError(f"{location}: the archive is {self.damage}", hints=hints)

    def _find_frames(self, name: str, location: str) -> PackedVideo:
        """Return the images of a folder or a series as one video."""
        members = {Path(member.name): member for member in self.frame_folders[_get_frame_folder(name)]}
        images = list_images(Path(name), location, {path: member.size for path, member in members.items()})
        frames = [members[path] for path in images.paths]
        return PackedVideo(self.file, name, frames, is_frames=True, is_sequential=self.is_sequential)

    def _has_key(self, name: str) -> bool:
        """Return whether a member is named like a field of a WebDataset sample, such as `KEY.video.mp4`.

        Returns False if the dots are part of a video ID, or if the archive also has a video named `KEY.mp4`.
        """
        folder, stem = posixpath.split(posixpath.splitext(name)[0])
        key, dot, _ = stem.partition(".")
        if not (self._has_samples and key and dot):  # only tar files have samples
            return False
        sample = posixpath.join(folder, key)
        is_sample = FIELD_NAME.fullmatch(stem.removeprefix(key)) is not None
        if not is_sample and not self.is_sequential:  # in a sequential archive, the lookup would take another pass
            # Look for the sample's label file, such as `KEY.json`.
            is_sample = any(self.get_member(sample + suffix) for suffix in SAMPLE_SUFFIXES)
        return is_sample and sample not in self._video_stems

    @cached_property
    def _video_stems(self) -> set[str]:
        return {posixpath.splitext(member.name)[0] for member in self.list_members() if member.kind == "video"}

    def _find_only_frame_folder(self, location: str) -> str:
        """Return the folder of frames in an archive that holds a single video. Otherwise, raise MediaError."""
        media = [member.name for member in self._members if member.kind in ("video", "audio")]
        if not media and ("" in self.frame_folders or len(self.frame_folders) == 1):
            # The top-level folder, "", sorts first.
            return min(self.frame_folders)
        examples = media or list(self.frame_folders)
        if not examples:
            raise self._explain_missing_videos(location)
        hint = f"give one of its members, such as {join_member_path(location, examples[0])}"
        raise MediaError(f"{location}: an archive, not one video", hints=[hint])

    def _explain_missing_videos(self, location: str) -> MediaError:
        for member in self._members:
            if member.kind == "archive":
                cause = f"{location}: has nested archives, such as {member.name}"
                return MediaError(cause, hints=[f"{suggest_unpacking(location)}, and give those"])
        hints = []
        if any(member.name.endswith(NPY_SUFFIX) for member in self._members):
            hints.append(Hint("{pattern} reads arrays of frames", pattern=f"*{NPY_SUFFIX}"))
        return MediaError(f"{location}: the archive has no videos, audio files or frames", hints=hints)

    def _advance(self) -> None:
        """Read one more member, or complete the listing."""
        if self._scanner is None and self.load_cached_listing():
            return
        scanner = self._scanner
        if scanner is None:  # start a new scan, and skip the members that are already listed
            scanner = islice(self._scan(), len(self._members), None)
        self._scanner = None  # after an I/O error or an interrupt, the next call starts over
        try:
            member = next(scanner, None)
        except DamagedArchiveError as error:
            self.damage = describe_pointer_file(self.file) or str(error)
            member = None
        if member is None:
            self._set_listing(_resolve_symlinks(_prefer_last_versions(self._members)))
            self._save_listing()
            return
        self._scanner = scanner
        self._members.append(member)
        self._by_name[member.name] = member

    def _set_listing(self, members: list[Member]) -> None:
        self._members = members
        self._by_name = {member.alias: member for member in members if member.alias}
        self._by_name.update((member.name, member) for member in members)
        self._is_complete = True
        self._scanner = None

    def _scan(self) -> Iterator[Member]:
        """Read the members from the file, give them unique names, and resolve hard links."""
        occurrences = Counter[str]()
        latest: dict[str, Member] = {}  # by stored name
        with self.file.open() as file, translate_damage():
            reader = self.file.create_reader(file)
            for stored in reader.iter_members():
                raise_if_stopped()
                path = posixpath.normpath(stored.name).lstrip("/")
                name = normalize_member_name(stored.name) or "_"
                while name in occurrences:  # the second `a.mp4` becomes `a~2.mp4`
                    occurrences[name] += 1
                    name = _number_name(name, occurrences[name])
                occurrences[name] = 1
                member = self._inspect(stored._replace(name=name), reader)
                # A symlink has a `problem` until it is resolved, after the scan.
                is_hard_link = member.link is not None and not member.problem
                if is_hard_link:
                    member = _follow_link(member, latest.get(str(member.link)))
                # If a path is stored again, note the name of its first version. Parquet rows never replace each other.
                if path in latest and not self.has_rows:
                    member = member._replace(replaces=latest[path].replaces or latest[path].name)
                latest[path] = member
                yield member

    def _inspect(self, member: Member, reader: ArchiveReader) -> Member:
        """Return a copy of the member with `kind` set to its file type, such as "video".

        In a sequential archive, where reaching a member again is costly, video and audio are also hashed now.
        """
        name = posixpath.basename(member.name)
        kind = member.kind or classify_file(name)
        if member.link is not None or member.problem:  # there is no content to inspect
            return member._replace(kind=kind)
        open_member: Callable[[], IO[bytes]] = partial(reader.open, member)
        if self.is_sequential and kind in ("video", "audio"):
            files = PackedVideo(self.file, member.name, [member]).list_files(reader)
            member = member._replace(sample_digest=hash_samples(files), sha256=hash_files(files))
            open_member = files[0].open
        elif self.is_sequential:
            open_member = partial(_read_start, reader, member)
        elif is_remote(self.file.location):  # classify by name alone, which saves a request per member
            return member._replace(kind=kind)
        # A damaged member fails when it is read.
        with log_and_ignore(DamagedArchiveError, log, "Judging %s by its name", name), translate_damage():
            kind = member.kind or classify_file(name, open_member)
        return member._replace(kind=kind)

    @cached_property
    def _cache_key(self) -> str:
        """The key of the cached listing.

        Listing a local compressed archive is slow, so its key omits the path and stays valid if the file is moved. The
        key still identifies the content, because the hashed bytes include the checksum at the archive's end.
        """
        file = self.file
        key: list[object] = [LISTING_VERSION, file.size_bytes, file.modified_ns, hash_samples([file])]
        if not self.is_sequential or is_remote(file.location):
            key += [display_location(file.location), file.changed_ns]
        return json.dumps(key)

    @property
    def _cache_path(self) -> Path:
        return cache_folder() / "archives" / f"{short_hash(self._cache_key)}.json"

    def _load_listing(self) -> None:
        text = read_cache_entry(self._cache_path, self._cache_key)
        if text is not None:
            self.damage, rows = json.loads(text)
            self._set_listing([Member(*row) for row in rows])

    def _save_listing(self) -> None:
        # A Parquet row may refer to a URL with credentials, which must not be written to the cache.
        has_secrets = any(member.target != display_location(member.target) for member in self._members if member.target)
        if not has_secrets:
            write_cache_entry(self._cache_path, self._cache_key, json.dumps([self.damage, self._members]))


def _read_start(reader: ArchiveReader, member: Member) -> IO[bytes]:
    return io.BytesIO(reader.open(member).read(min(member.size, MAX_SNIFFED_BYTES)))


def _number_name(name: str, number: int) -> str:
    """Add a number to a repeated file name: the second `a.mp4` becomes `a~2.mp4`."""
    stem, suffix = posixpath.splitext(name)
    return f"{stem}~{number}{suffix}"


def _prefer_last_versions(members: list[Member]) -> list[Member]:
    """Rename the files that are stored several times, so that the last version has the original name.

    This matches the result of unpacking the archive. Older versions get numbered names, such as `a~1.mp4`.
    """
    # Every version after the first already has a numbered name, and `replaces` holds its original name.
    last_versions = {member.replaces: member for member in members if member.replaces}
    renamed = []
    for member in members:
        if member.name in last_versions:  # the first of several versions
            member = member._replace(name=_number_name(member.name, 1), is_optional=True)
        elif member.replaces and member is last_versions[member.replaces]:
            member = member._replace(name=member.replaces, alias=member.name)
        elif member.replaces:  # a version in between, which already has a numbered name
            member = member._replace(is_optional=True)
        renamed.append(member)
    return renamed


def _follow_link(link: Member, target: Member | None) -> Member:
    """Return a member that has the link's name and the target's content. Without a target, mark the link as broken."""
    if target is None:
        return link._replace(problem=BROKEN_LINK)
    has_same_suffix = posixpath.splitext(link.name)[1] == posixpath.splitext(target.name)[1]
    kind = target.kind if has_same_suffix else link.kind
    return target._replace(name=link.name, kind=kind, alias=None, replaces=link.replaces, is_optional=link.is_optional)


def _resolve_symlinks(members: list[Member]) -> list[Member]:
    """Replace symlinks to files by their targets. Links to folders are ignored: a scan reaches the folder itself."""
    by_name = {member.name: member for member in members}
    parents = {posixpath.dirname(name) for name in by_name}
    # The dummy file name "_" makes `parents` include the folder itself.
    folders = {str(folder) for parent in parents for folder in PurePosixPath(parent, "_").parents}
    resolved = []
    for member in members:
        for _ in range(MAX_LINK_DEPTH):
            if member.link not in by_name:  # not a link, or its target is not a file in the archive
                break
            member = _follow_link(member, by_name[member.link])
        if member.link in folders:
            member = member._replace(kind="other", problem="")  # scans skip this kind of member
        resolved.append(member)
    return resolved


def _get_frame_folder(name: str) -> str:
    return posixpath.dirname(name) if is_series_path(name) else name


def open_archive(location: str) -> Archive:
    """Return the `Archive` at a location, reusing the cached instance if the file has not changed.

    Raises OSError or MediaError if the file cannot be read.
    """
    file = ArchiveFile.stat(location)
    kept = _get_kept_archives(os.getpid())
    archive = kept.get(file)
    if archive is None:
        _evict_oldest(kept)
        archive = kept.setdefault(file, Archive(file))
    return archive


def _evict_oldest(kept: dict[ArchiveFile, Archive]) -> None:
    """Drop the oldest archives beyond the limits on archives and members in memory."""
    num_members = 0
    for age, archive in enumerate(reversed(list(kept.values()))):
        if num_members > MAX_KEPT_MEMBERS or age >= MAX_KEPT_ARCHIVES:
            kept.pop(archive.file, None)
        num_members += archive.num_listed


@cache
def _get_kept_archives(pid: int) -> dict[ArchiveFile, Archive]:
    """Return this process's cache of archives.

    `pid` gives a forked process its own cache, so that it does not read from files that its parent has open.
    """
    return {}
