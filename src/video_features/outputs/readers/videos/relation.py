"""The relation of a saved record to a file. Every command asks `relate`, and acts on its answer.

    the file has                                     at the recorded path    at another path
    the recorded size and modification time          SAME                    MOVED, or COPY if the original exists
    the recorded content, and another time           TOUCHED                 MOVED, or COPY
    other content                                    REPLACED                REPLACED
    another time, and no saved hash that can tell    UNVERIFIED              UNVERIFIED

Only proof makes a video REPLACED or MISSING, so no output is removed or left out on a guess.
"""

import logging
import os
from enum import Enum, auto
from pathlib import Path, PureWindowsPath

from ....errors import MediaError, is_access_error, redact_location
from ....media.checks.placeholders import describe_pointer_file
from ....media.identification.fingerprint import Content, Fingerprint
from ....media.identification.identity import identify
from ....media.sources.source_paths import stat_source
from ....storage.file_versions import is_unchanged, is_unchanged_at, may_have_kept_time
from ....storage.paths.locations import is_remote
from ....storage.paths.member_paths import split_member_path
from ....storage.paths.spellings import fold_name
from ....weights.digests import get_file_digests
from ...source_metadata import SourceMetadata

log = logging.getLogger(__name__)


class Relation(Enum):
    """How a file relates to the video that a record describes."""

    SAME = auto()
    TOUCHED = auto()
    MOVED = auto()
    COPY = auto()
    REPLACED = auto()
    MISSING = auto()
    UNKNOWN = auto()  # the file cannot be examined: a URL, an array, a Git LFS pointer, an I/O error
    UNVERIFIED = auto()  # the file can be examined, but the record says too little

    @property
    def has_same_content(self) -> bool:
        return self in (Relation.SAME, Relation.TOUCHED, Relation.MOVED, Relation.COPY)

    @property
    def is_at_new_path(self) -> bool:
        return self in (Relation.MOVED, Relation.COPY)

    @property
    def may_have_changed(self) -> bool:
        """Whether a run needs `overwrite` for this file."""
        return self in (Relation.REPLACED, Relation.UNVERIFIED)

    @property
    def is_gone(self) -> bool:
        """Whether the recorded video is certainly not at this path."""
        return self in (Relation.REPLACED, Relation.MISSING)


def relate(saved: SourceMetadata, path: str, content: Content | None = None, *, in_full: bool = True) -> Relation:
    """Return how the file at `path` relates to the video that `saved` describes. An unchanged file costs one `stat`.

    Args:
        content: The file's digests, if it is an input that a command has already identified. The command will record
            the answer, so at another path an equal size and time are then not enough.
        in_full: Compare the SHA-256 of a file with a new modification time, and not only a few sampled kilobytes.
    """
    if content is not None:
        return _relate_input(saved, path, content, in_full=in_full)
    if not saved.is_local:
        return Relation.UNKNOWN
    relation = Relation.SAME if is_unchanged_at(path, saved) else _relate_file(saved, path, in_full=in_full)
    if relation.has_same_content and path != saved.path:
        return _tell_move_from_copy(saved)
    return relation


def compare_contents(saved: Content, other: Content, *, in_full: bool = True) -> Relation:
    """The part of `relate` that ignores paths. Returns SAME, REPLACED, UNVERIFIED or, after a read error, UNKNOWN.

    A file is read in full only if its size and its sampled bytes match. If either SHA-256 is unknown, the modification
    times are compared instead, which is weaker: files from one archive can have equal sizes, times and samples.
    """
    if saved.size_bytes is None:
        return Relation.UNVERIFIED
    if not _may_be_same_content(saved, other):
        return Relation.REPLACED
    if in_full and saved.sha256 is not None and other.sha256 is not None:
        return Relation.SAME if saved.sha256 == other.sha256 else Relation.REPLACED
    if isinstance(other, Fingerprint) and other.error is not None:
        return Relation.UNKNOWN
    has_same_sample = saved.sample_digest is not None and other.sample_digest is not None
    if (has_same_sample and not in_full) or may_have_kept_time(saved, other):
        return Relation.SAME
    return Relation.UNVERIFIED


def is_identical(saved: Content, other: Content) -> bool:
    """Return whether SHA-256 proves two contents equal, so that the results for one file also serve the other."""
    return saved.sha256 is not None and _may_be_same_content(saved, other) and saved.sha256 == other.sha256


def is_same_video(first: SourceMetadata, second: SourceMetadata) -> bool:
    """Return whether two records describe one video. Without SHA-256, they must share a size, a time and a path."""
    if first.sha256 is not None and second.sha256 is not None:
        return is_identical(first, second)
    return is_unchanged(first, second) and not set(first.known_paths).isdisjoint(second.known_paths)


def may_be_moved(first: SourceMetadata, second: SourceMetadata) -> bool:
    """Given two missing files with the same content, return whether they may have been one file, and not copies.

    A rename keeps the modification time, and a move keeps the file name.
    """
    names = {PureWindowsPath(record.path).name for record in (first, second)}  # this splits at both kinds of slash
    return is_unchanged(first, second) or len(names) == 1


def _may_be_same_content(saved: Content, current: Content) -> bool:
    """Return False if the file sizes or the sample digests differ. This reads only three small blocks of the file."""
    if saved.size_bytes is None or saved.size_bytes != current.size_bytes:
        return False
    return saved.sample_digest is None or current.sample_digest in (None, saved.sample_digest)


def _relate_file(saved: SourceMetadata, path: str, *, in_full: bool) -> Relation:
    """Examine a file that `stat` has not shown to be unchanged."""
    try:
        stat_source(path)  # unlike `identify`, this distinguishes a missing file from an invalid one
        file = Fingerprint(identify(path))
        if file.size_bytes == saved.size_bytes and is_unchanged(saved, file):  # a folder of frames
            return Relation.SAME
        if in_full and saved.sha256 is not None and _may_be_same_content(saved, file):
            _use_cached_sha256(file)
    except (OSError, ValueError, MediaError) as error:
        may_be_in_damaged_archive = isinstance(error, MediaError) and split_member_path(path) is not None
        if is_access_error(error) or may_be_in_damaged_archive:
            log.debug("%s cannot be compared with its outputs: %s", path, error)
            return Relation.UNKNOWN
        if not isinstance(error, MediaError):
            return Relation.MISSING
        # Something exists at the path, but is not a valid input.
        return Relation.UNVERIFIED if saved.size_bytes is None else Relation.REPLACED
    relation = compare_contents(saved, file, in_full=in_full)
    if relation is Relation.REPLACED and describe_pointer_file(Path(path)):  # as in a clone before `git lfs pull`
        return Relation.UNKNOWN
    return Relation.TOUCHED if relation is Relation.SAME else relation


def _use_cached_sha256(file: Fingerprint) -> None:
    """Readers record nothing, so without the disk cache, each of them would hash a touched file again."""
    path = Path(file.identity.address)
    if file.identity.packed is None and path.is_file():
        file.digests["sha256"] = get_file_digests(path, with_git_blob=False, reread=False).sha256


def _relate_input(saved: SourceMetadata, path: str, content: Content, *, in_full: bool) -> Relation:
    saved_path = redact_location(saved.path)  # legacy metadata may contain credentials
    if is_unchanged(saved, content):
        if saved_path == path or _is_public_path_of(saved, path):
            return Relation.SAME
        if _is_same_file(saved_path, path):
            # If a symlink or a different spelling is the reason, report a move, so that the saved path is updated.
            # Older releases recorded a symlink's target instead of its own path.
            has_link = os.path.realpath(path) != path or Path(saved_path).is_symlink()
            is_respelled = fold_name(saved_path) == fold_name(path)
            return Relation.MOVED if has_link or is_respelled else Relation.SAME
    relation = compare_contents(saved, content, in_full=in_full)
    if relation is not Relation.SAME:
        return relation
    if saved_path == path:
        return Relation.TOUCHED
    if in_full and saved.sha256 is None and saved.is_local:
        return _compare_with_original(saved, content)
    return _tell_move_from_copy(saved)


def _compare_with_original(saved: SourceMetadata, content: Content) -> Relation:
    """Relate a file at another path, of which only the size, the time and the sampled bytes are known to match.

    That is accepted as a move if the recorded file is gone. If it still exists, both files are hashed in full.
    """
    original = relate(saved, saved.path, in_full=False)
    if original is Relation.MISSING:
        return Relation.MOVED
    file = get_fingerprint(saved.path) if original.has_same_content else None
    if file is None or file.sha256 is None or content.sha256 is None:
        return Relation.UNVERIFIED
    return Relation.COPY if file.sha256 == content.sha256 else Relation.REPLACED


def _tell_move_from_copy(saved: SourceMetadata) -> Relation:
    return Relation.COPY if saved.is_local and is_unchanged_at(saved.path, saved) else Relation.MOVED


def _is_public_path_of(saved: SourceMetadata, url: str) -> bool:
    """Return whether `push` may have shortened this URL to the saved path. A URL has no time and no hash."""
    return is_remote(url) and saved.modified_ns is None and url.endswith(f"/{saved.path.removeprefix('./')}")


def _is_same_file(path: str, other: str) -> bool:
    try:
        return os.path.samefile(path, other)  # noqa: PTH121
    # The caller falls back to comparing the contents.
    except OSError, ValueError:
        return False


def get_fingerprint(path: str) -> Fingerprint | None:
    """Return the fingerprint of a local file or image folder, or None if there is no such video."""
    try:
        return None if is_remote(path) else Fingerprint(identify(path))
    except MediaError:
        return None
