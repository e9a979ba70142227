"""`RecipeFolder`: writes and removes the files of a recipe, without destroying what users have put there."""

from __future__ import annotations

import filecmp
import json
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from .._utils.logs import log_and_ignore
from ..errors import DamagedError, WriteError, describe_os_error, pluralize
from ..messages import Message
from ..outputs.edited_files import can_open, set_aside_edited
from ..outputs.readers.layouts.array_files import translate_read_errors
from ..settings import RunSettings
from ..settings.recipes import Recipe
from ..storage import open_storage
from ..storage.atomic_write import hash_files
from ..storage.caches.disk_cache import read_cache_entry, write_cache_entry
from ..storage.locks.claims import hold_claim
from ..storage.write_guard import Journal, WriteGuard, WrittenFile

log = logging.getLogger(__name__)

# Returns whether a file holds only what the recipe builds from the saved features, or None if that cannot be decided.
Comparison = Callable[[Path], bool | None]
LEGACY_TIME_KEY = ""  # in the index: the time at which a release without a journal last wrote it
MAX_NAMED_FILES = 3


class RecipeFolder:
    """The folder `root / recipe.name`. An edited file stays in place while it is up to date, and is then set aside.

    The journal identifies each version of a file that we wrote. Legacy files are only in the index, until a run has
    confirmed their content.

    Attributes:
        index: {file name: [digest of the inputs, size in bytes, ...]}. If each crop has its own file, the key is the
            first crop's name, and there is one size per crop.
    """

    def __init__(self, recipe: Recipe, root: Path, run: RunSettings) -> None:
        self.path = root / recipe.name
        self.storage = open_storage(self.path)
        self._root = root
        self._name = recipe.name
        self._run = run
        self._index_path = root / ".video_features" / "recipes" / f"{recipe.name}.json"
        self._journal = Journal(self._index_path.with_suffix(".jsonl"), WrittenFile)
        self._edited = set[str]()  # the edited files that stay in place
        self._touched: list[WrittenFile] = []  # unedited files whose time the journal lacks, as in a copied folder
        self._read()

    def _read(self) -> None:
        self.index: dict[str, list[Any]] = json.loads(read_cache_entry(self._index_path, self._name) or "{}")
        with translate_read_errors(open_storage(self._journal.path.parent), self._journal.path.name):
            self._versions = self._journal.read()

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Keep other processes from changing the folder, and save the index afterward."""
        with hold_claim(self._root, self._index_path, self._run.claim_seconds):
            self._read()  # another process may have written the same files
            if LEGACY_TIME_KEY not in self.index:
                self.index[LEGACY_TIME_KEY] = [self._index_path.stat().st_mtime_ns if self.index else 0]
            try:
                yield
            finally:
                write_cache_entry(self._index_path, self._name, json.dumps(self.index))

    def get_sizes(self, key: str) -> list[int]:
        return self.index.get(key, [])[1:]

    def add_to_index(self, input_digest: str, key: str, names: Sequence[str]) -> None:
        self.index[key] = [input_digest, *(self._versions[name][-1].size_bytes for name in names)]

    def is_up_to_date(self, input_digest: str, key: str, files: Mapping[str, Comparison]) -> bool:
        """Return whether exactly these files were written from these inputs, and still open."""
        if key not in self.index:
            return not files
        digest, *sizes = self.index[key]
        if digest != input_digest or len(sizes) != len(files):
            return False
        return all(map(self._can_stay, files, sizes, files.values()))

    def _can_stay(self, name: str, size: int, compare: Comparison) -> bool:
        """Return whether a file needs no rewriting. An unchanged file costs one `stat`."""
        try:
            status = (self.path / name).stat()
        except OSError:  # writing the file reports the cause
            return False
        if status.st_size == size and name not in self._versions:  # a legacy file
            if not can_open(self.storage, name):
                return False
            version = WrittenFile(name, size_bytes=size, modified_ns=status.st_mtime_ns, sha256=self._hash(name))
            has_our_content = _try_to_compare(compare, self.path / name)
            if has_our_content:
                self._touched.append(version)
            if has_our_content is not False:
                return True
        elif status.st_size == size:
            latest = self._versions[name][-1]
            if status.st_mtime_ns == latest.modified_ns:
                return True
            if self._hash(name) == latest.sha256:
                self._touched.append(replace(latest, modified_ns=status.st_mtime_ns))
                return True
        if self._run.overwrite or not can_open(self.storage, name) or self._is_in_journal(name):
            return False  # a version in the journal is ours, but a kill has kept it out of the index
        self._edited.add(name)
        return True

    def _is_in_journal(self, name: str) -> bool:
        size = self.storage.size(name)
        digests = {version.sha256 for version in self._versions.get(name, ()) if version.size_bytes == size}
        return bool(digests) and self._hash(name) in digests

    def _hash(self, name: str) -> str:
        with translate_read_errors(self.storage, name):
            return hash_files([self.path / name])

    def set_aside_if_edited(self, name: str, old_size: int | None, compare: Comparison) -> None:
        """Rename a file that still opens and is not what we wrote. `old_size` is its size in the index."""
        self._edited.discard(name)
        if not can_open(self.storage, name) or self._is_in_journal(name):
            return
        if name in self._versions or not self._is_legacy_file_unedited(self.path / name, old_size, compare):
            set_aside_edited(self.storage, name)

    def _is_legacy_file_unedited(self, path: Path, old_size: int | None, compare: Comparison) -> bool:
        status = path.stat()
        if status.st_size != old_size:
            return False
        has_our_content = _try_to_compare(compare, path)
        if has_our_content is None:
            return bool(status.st_mtime_ns <= self.index[LEGACY_TIME_KEY][0])  # the index was written last
        return has_our_content

    @contextmanager
    def write(self, name: str, old_size: int | None, compare: Comparison) -> Iterator[Path]:
        """Yield a temporary path, and rename it to `name` if the block succeeds.

        Raises OutputError if a file that we never wrote is in the way, such as the benchmark's published file.
        """
        path = self.path / name
        with WriteGuard().write(path) as temporary:
            yield temporary
            is_same = partial(filecmp.cmp, temporary, path, shallow=False)
            if old_size is None and name not in self._versions and not self._run.overwrite:
                WriteGuard().check_replaceable(path, "extract", is_same)
            elif self.storage.size(name) is not None and not is_same():  # `Path.exists` hides errors since Python 3.14
                self.set_aside_if_edited(name, old_size, compare)
            self._journal.path.parent.mkdir(parents=True, exist_ok=True)
            versions = self._versions.setdefault(name, [])
            if not versions and path.exists():  # a legacy file must still be recognized if the rename fails
                versions.append(self._journal.add(WrittenFile(name), path))
            versions.append(self._journal.add(WrittenFile(name), temporary))

    def remove(self, name: str) -> None:
        try:
            (self.path / name).unlink(missing_ok=True)
        except OSError as error:
            raise WriteError(f"{self.path / name}: cannot be removed ({describe_os_error(error)})") from error

    def finish(self) -> None:
        """Warn about the edited files that stay in place, and save the new times of unedited files."""
        if self._touched:
            with log_and_ignore(OSError, log, "The next run hashes the files of %s again", self._name):
                self._journal.append(self._touched)
        if not self._edited:
            return
        names = ", ".join(sorted(self._edited)[:MAX_NAMED_FILES])
        if len(self._edited) > MAX_NAMED_FILES:
            names += f" and {pluralize(len(self._edited) - MAX_NAMED_FILES, 'other file')}"
        log.warning(
            Message(
                "{}: keeping your changes to {}, but a run that has to update a changed file renames it to NAME.edited",
                self.path,
                names,
                hints=["save your changes under another name"],
            )
        )


def _try_to_compare(compare: Comparison, path: Path) -> bool | None:
    with log_and_ignore(DamagedError, log, "%s cannot be compared with its features", path):
        return compare(path)
    return None
