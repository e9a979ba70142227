"""`Fingerprint`: identifies the content of a local video, whatever its name, folder and modification time."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Protocol

from ..._utils.signals import raise_if_stopped
from ...errors import MediaError
from ...storage.atomic_write import Readable, hash_files
from ...storage.file_versions import FileFacts, is_unchanged
from ...storage.paths.locations import describe_stat_error
from ..sources.source_paths import ArchiveMember, FileVersion, VersionedPath
from .identity import Identity
from .sample_digest import hash_samples

SMALL_FILE_BYTES = 1 << 20  # files up to this size are always hashed: FFmpeg reads about as much just to open them
SECONDS_READ_PER_SEEK = 10  # how much video a seek is assumed to read, if keyframes are far apart


class Content(FileFacts, Protocol):
    """What is known about a video's content: a `Fingerprint`, or the saved metadata. Each value may be unknown."""

    @property
    def sample_digest(self) -> str | None: ...

    @property
    def sha256(self) -> str | None: ...


def reads_most_of_file(
    settings: Mapping[str, Any], size_bytes: int | None, seconds_read: float | None, duration: float | None
) -> bool:
    """Return whether an extraction reads at least half of a file, so that hashing the entire file adds little I/O.

    Args:
        settings: The recorded settings of the feature.
        seconds_read: The total length of the time ranges that are extracted, or None for the entire video.
    """
    if (size_bytes or 0) <= SMALL_FILE_BYTES:  # FFmpeg reads about this much just to open a file
        return True
    if settings.get("first_clip"):
        return False
    if not duration:
        return seconds_read is None  # no estimate is possible, so only an entire video counts
    seconds = duration if seconds_read is None else seconds_read
    num_frames = settings.get("extraction_total")
    if not num_frames:
        # Without a sampling rate, all frames are read. Assuming 1 fps gives the same result below, because even that
        # rate reads the entire time range.
        fps = settings.get("extraction_fps") or 1
        num_frames = seconds * fps
    decoded_seconds = min(seconds, num_frames * SECONDS_READ_PER_SEEK)
    return decoded_seconds >= duration / 2


@dataclass
class Fingerprint:
    """The digests of a file or an image folder, each computed on first use.

    The digests are None for a URL, an array and a playlist, and if the source cannot be read or has changed.

    Attributes:
        error: Why a digest of a local source is missing.
    """

    identity: Identity
    digests: dict[str, str | None] = field(default_factory=dict, repr=False)
    error: Exception | None = None

    def __post_init__(self) -> None:
        packed = self.identity.packed
        # A member of a local compressed archive was already hashed when the archive was listed.
        if packed is not None and self.modified_ns is not None and packed.members[0].sha256 is not None:
            self.digests = {"sample": packed.members[0].sample_digest, "sha256": packed.members[0].sha256}

    @property
    def size_bytes(self) -> int | None:
        return self.identity.size_bytes

    @property
    def modified_ns(self) -> int | None:
        return self.identity.modified_ns

    @property
    def sample_digest(self) -> str | None:
        """A digest of three small blocks. It distinguishes videos, but misses an edit between the blocks."""
        return self._get_digest("sample", hash_samples)

    @property
    def sha256(self) -> str | None:
        """The SHA-256 of the file, as `sha256sum` prints it, or of a folder's concatenated images."""
        return self.compute_sha256(raise_if_stopped)

    @property
    def known_sha256(self) -> str | None:
        """`sha256`, if it has been computed."""
        return self.digests.get("sha256")

    def compute_sha256(self, on_block: Callable[[], object]) -> str | None:
        """Return `sha256`, and call `on_block` regularly while reading."""
        if self.sample_digest is None:
            return None
        return self._get_digest("sha256", lambda files: hash_files(files, on_block))

    def check_unchanged(self, source: VersionedPath) -> None:
        """Raise MediaError if a source that was just read no longer matches `identity`, or is gone."""
        location = self.identity.location
        try:
            is_same = self.is_same_file(source, source.read_version())
        except OSError as error:
            cause = describe_stat_error(Path(source.path), error)
            raise MediaError(f"{location}: became inaccessible while it was being read ({cause})") from error
        if not is_same:
            raise MediaError(f"{location}: changed while it was being read", hints=["run the command again"])

    def is_same_file(self, source: VersionedPath, version: FileVersion) -> bool:
        """Return whether a source, which now has `version`, is still the file that was identified.

        This also detects a swap with another file of the same size and time. A new inode number alone does not prove a
        swap, because FUSE mounts renumber files.
        """
        if not is_unchanged(self.identity, version):  # compares the size and the modification time
            return False
        if version.inode == self.identity.inode:
            return True
        # The inode differs. Accept the file only if its ctime and its partial hash, if known, still match.
        if version.changed_ns != self.identity.changed_ns:
            return False
        sample_digest = self.digests.get("sample")
        return sample_digest is None or sample_digest == hash_samples(source.list_files())

    def _get_digest(self, name: str, compute: Callable[[Sequence[Readable]], str | None]) -> str | None:
        if name not in self.digests:
            self.digests[name] = self._compute_digest(compute)
        return self.digests[name]

    def _compute_digest(self, compute: Callable[[Sequence[Readable]], str | None]) -> str | None:
        """Hash the source's files with `compute`. Returns None for a source that is not local.

        If the files are unreadable or have changed, store the error in `self.error` and return None.
        """
        source = self.identity.local_path
        if source is None:
            return None
        if not isinstance(source, ArchiveMember):  # an archive's path is absolute already
            source = replace(source, path=self.identity.address)  # the working directory may have changed
        try:
            digest = compute(source.list_files())
            self.check_unchanged(source)
        except (OSError, MediaError) as error:
            self.error = error
            return None
        return digest
