"""`Archive`: lists the members of an archive once, keeps the listing in the cache folder, and finds videos in it."""

from __future__ import annotations

import json
import os
import posixpath
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import cache, cached_property
from itertools import count
from pathlib import Path

from ..._utils.signals import raise_if_stopped
from ...errors import MediaError
from ...storage.atomic_write import hash_files, short_hash
from ...storage.disk_cache import cache_folder, read_cache_entry, write_cache_entry
from ...storage.locations import display_location, is_remote
from ...storage.member_paths import join_member_path, normalize_member_name
from ..checks.placeholders import describe_pointer_file
from ..image_folders import AUDIO_SUFFIXES, IMAGE_SUFFIXES, VIDEO_SUFFIXES, is_series_path, list_images
from ..sample_digest import hash_samples
from .archive_file import ArchiveFile
from .base import ArchiveReader, DamagedArchiveError, Member, translate_damage
from .packed_video import PackedVideo

LISTING_VERSION = 1
# Listings stay in memory, because a shuffled table visits all shards of a dataset in turn. A member takes about 500 B.
MAX_KEPT_ARCHIVES = 2048
MAX_KEPT_MEMBERS = 1_000_000


class Archive:
    """One version of an archive. Its methods raise OSError or MediaError if the file cannot be read.

    Attributes:
        is_sequential: Whether reaching a member means decompressing those before it.
        damage: Once the archive is listed, why members may be missing, or "".
    """

    def __init__(self, file: ArchiveFile) -> None:
        self.file = file
        with file.open() as opened:
            self.is_sequential = file.reader_type(opened).is_sequential
        self.damage = ""
        self._members: list[Member] = []  # so far
        self._by_name: dict[str, Member] = {}
        self._is_complete = False
        self._scanner: Iterator[Member] | None = None
        self._lock = threading.RLock()

    @property
    def is_listed(self) -> bool:
        """Whether all members are known without reading the archive."""
        with self._lock:
            if not self._is_complete:
                self._load_listing()
            return self._is_complete

    @property
    def num_listed(self) -> int:
        return len(self._members)

    def may_have_videos(self) -> bool:
        with self.file.open() as opened, translate_damage():
            return self.file.reader_type(opened).may_have_videos()

    def iter_members(self) -> Iterator[Member]:
        """Yield the members in their stored order. A video can be read without rewinding right after it is yielded."""
        for index in count():
            with self._lock:
                while index >= len(self._members) and not self._is_complete:
                    self._advance()
            if index >= len(self._members):
                return
            yield self._members[index]

    def get_member(self, name: str) -> Member | None:
        with self._lock:
            if name not in self._by_name:
                while not self._is_complete:  # to the end, so that the next run has the listing
                    self._advance()
            return self._by_name.get(name)

    @cached_property
    def frame_folders(self) -> dict[str, list[Member]]:
        """The members of each folder that has images, unless the damage may have taken some of them."""
        folders = defaultdict[str, list[Member]](list)
        visited: list[str] = []
        for member in self.iter_members():
            folder = posixpath.dirname(member.name)
            folders[folder].append(member)
            if member.name.lower().endswith(IMAGE_SUFFIXES) and visited[-1:] != [folder]:
                visited.append(folder)
        if self.damage:
            is_interleaved = len(set(visited)) < len(visited)
            visited = [] if is_interleaved else visited[:-1]
        return {folder: folders[folder] for folder in visited}

    def has(self, name: str) -> bool:
        """Return whether a name is that of a member, of a folder of frames, or of a series in one."""
        return self.get_member(name) is not None or _get_frame_folder(name) in self.frame_folders

    def find_video(self, name: str, location: str) -> PackedVideo:
        """Return a member, or a folder or series of frames. Errors start with `location`."""
        member = self.get_member(name)
        if member is not None:
            if not member.size:
                raise MediaError(f"{location}: an empty file")
            return PackedVideo(self.file, name, [member])
        if self.damage and not (name and self.has(name)):
            raise MediaError(f"{location}: the archive is {self.damage}")
        if not name:
            name = self._find_only_frame_folder(location)
        if not self.has(name):
            raise MediaError(f"{location}: no such file in the archive")
        members = {Path(member.name): member for member in self.frame_folders[_get_frame_folder(name)]}
        images = list_images(Path(name), location, {path: member.size for path, member in members.items()})
        return PackedVideo(self.file, name, [members[path] for path in images.paths], is_frames=True)

    def _find_only_frame_folder(self, location: str) -> str:
        media = [member.name for member in self._members if self._is_media(member)]
        if not media and ("" in self.frame_folders or len(self.frame_folders) == 1):
            return min(self.frame_folders)
        examples = media or list(self.frame_folders)
        if not examples:
            raise MediaError(f"{location}: the archive has no videos, audio files or frames")
        hint = f"give one of its members, such as {join_member_path(location, examples[0])}"
        raise MediaError(f"{location}: an archive, not one video", hints=[hint])

    def _is_media(self, member: Member) -> bool:
        return self.file.reader_type.has_only_videos or member.name.lower().endswith((*VIDEO_SUFFIXES, *AUDIO_SUFFIXES))

    def _advance(self) -> None:
        """Read one more member, or complete the listing."""
        if self._scanner is None and self.is_listed:
            return
        scanner = self._scanner or self._scan()
        self._scanner = None  # after an I/O error or an interrupt, the next call starts over
        try:
            member = next(scanner, None)
        except DamagedArchiveError as error:
            self.damage = describe_pointer_file(self.file) or str(error)
            member = None
        if member is None:
            self._is_complete = True
            self._save_listing()
            return
        self._scanner = scanner
        if member.name not in self._by_name:
            self._members.append(member)
            self._by_name[member.name] = member

    def _scan(self) -> Iterator[Member]:
        occurrences = Counter[str]()
        with self.file.open() as file, translate_damage():
            reader = self.file.reader_type(file)
            for stored in reader.iter_members():
                raise_if_stopped()
                name = normalize_member_name(stored.name) or "_"
                while name in occurrences:  # a second a.mp4 becomes a~2.mp4
                    occurrences[name] += 1
                    stem, suffix = posixpath.splitext(name)
                    name = f"{stem}~{occurrences[name]}{suffix}"
                occurrences[name] = 1
                member = stored._replace(name=name)
                yield self._with_digests(member, reader) if self.is_sequential and self._is_media(member) else member

    def _with_digests(self, member: Member, reader: ArchiveReader) -> Member:
        """With these, a member is recognized after a move without decompressing it again."""
        files = PackedVideo(self.file, member.name, [member]).list_files(reader)
        return member._replace(sample_digest=hash_samples(files), sha256=hash_files(files))

    @cached_property
    def _cache_key(self) -> str:
        """The costly listing of a sequential archive is found after a move. Its samples include the final checksum."""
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
            self._members = [Member(*row) for row in rows]
            self._by_name = {member.name: member for member in self._members}
            self._is_complete = True
            self._scanner = None

    def _save_listing(self) -> None:
        has_secrets = any(member.target != display_location(member.target) for member in self._members if member.target)
        if not has_secrets:
            write_cache_entry(self._cache_path, self._cache_key, json.dumps([self.damage, self._members]))


def _get_frame_folder(name: str) -> str:
    return posixpath.dirname(name) if is_series_path(name) else name


def open_archive(location: str) -> Archive:
    """Return an archive as it is now, which takes one `stat`. Raises OSError or MediaError."""
    file = ArchiveFile.stat(location)
    kept = _get_kept_archives(os.getpid())
    archive = kept.get(file)
    if archive is None:
        num_members = 0
        for age, older in enumerate(reversed(list(kept.values()))):
            if num_members > MAX_KEPT_MEMBERS or age >= MAX_KEPT_ARCHIVES:
                kept.pop(older.file, None)
            num_members += older.num_listed
        archive = kept.setdefault(file, Archive(file))
    return archive


@cache
def _get_kept_archives(pid: int) -> dict[ArchiveFile, Archive]:
    """A forked process must not continue its parent's scan."""
    return {}
