"""`RecipeFolder`: writes and removes the files of a recipe, without destroying what users have put there."""

import json
import logging
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from string import Formatter
from typing import Any

from .._utils.logs import log_and_ignore
from ..errors import DamagedError, WriteError, describe_os_error, pluralize
from ..messages import Message
from ..outputs.edited_files import can_open
from ..outputs.readers.layouts.array_files import translate_read_errors
from ..settings import RunSettings
from ..settings.recipes import BenchmarkFile
from ..storage import open_storage
from ..storage.caches.disk_cache import read_cache_entry, write_cache_entry
from ..storage.journal import Journal, WrittenFile
from ..storage.locks.claims import hold_claim
from ..storage.owned_files import USERS_FILES, OwnedFiles, Policy

log = logging.getLogger(__name__)

# Returns whether a file holds only what the recipe builds from the saved features, or None if that cannot be decided.
Comparison = Callable[[Path], bool | None]
LEGACY_TIME_KEY = ""  # in the index: the time at which a release without a journal last wrote it
MAX_NAMED_FILES = 3
RECIPES_FOLDER = ".video_features/recipes"
INDEX_SUFFIX, JOURNAL_SUFFIX, LAYOUT_SUFFIX = ".json", ".jsonl", ".layout"


@dataclass(frozen=True)
class FileLayout:
    """Where one of a recipe's files puts the values of which models. A run without the recipe needs to know that too.

    Attributes:
        path: The file name, with `{video}` and `{crop}`.
        datasets: The names in a file that holds all videos, with `{video}`. Empty for any other file.
        kinds: {model's folder: its `KindMarker.kind`}. For legacy files, {feature: ""}.
    """

    path: str
    datasets: list[str]
    kinds: dict[str, str]

    @classmethod
    def from_file(cls, file: BenchmarkFile, kinds: dict[str, str]) -> FileLayout:
        return cls(file.path, list(file.arrays) if file.is_shared else [], kinds)

    def has_values_of(self, model_folder: str) -> bool:
        return model_folder in self.kinds or model_folder.partition("/")[0] in self.kinds

    def matches(self, name: str) -> bool:
        fields = {"video": ".+", "crop": r"\d+", None: ""}
        parts = (re.escape(text) + fields[field] for text, field, *_ in Formatter().parse(self.path))
        return re.fullmatch("".join(parts), name) is not None


class RecipeFolder:
    """The folder `root / recipe.name`. An edited file stays in place while it is up to date, and is then set aside.

    The index tracks which files are up to date, and `OwnedFiles` which are ours. Legacy files are only in the index,
    until a run has confirmed their content.

    Attributes:
        index: {file name: [digest of the inputs, size in bytes, ...]}. If each crop has its own file, the key is the
            first crop's name, and there is one size per crop.
        layouts: By path, also those of earlier versions of the recipe. A layout is saved before its first file.
    """

    def __init__(self, name: str, root: Path, run: RunSettings) -> None:
        self.path = root / name
        self.storage = open_storage(self.path)
        self._root = root
        self._name = name
        self._run = run
        self._metadata = open_storage(root / RECIPES_FOLDER)
        self._index_path = root / RECIPES_FOLDER / f"{name}{INDEX_SUFFIX}"
        self._edited = set[str]()  # the edited files that stay in place
        self._touched: list[WrittenFile] = []  # unedited files whose time the journal lacks, as in a copied folder
        self._read()

    def _read(self) -> None:
        self.index: dict[str, list[Any]] = json.loads(read_cache_entry(self._index_path, self._name) or "{}")
        journal = Journal(self._metadata, self._name + JOURNAL_SUFFIX, WrittenFile)
        self._files = OwnedFiles(self.storage, journal, records_times=True)
        self._versions = journal.versions
        self.layouts: dict[str, FileLayout] = {}
        with log_and_ignore((FileNotFoundError, ValueError, TypeError), log, "%s has no saved layout", self._name):
            saved = json.loads(self._metadata.read(self._name + LAYOUT_SUFFIX))
            self.layouts = {layout.path: layout for layout in (FileLayout(**fields) for fields in saved)}

    def save_layouts(self, layouts: Iterable[FileLayout]) -> None:
        merged = self.layouts | {layout.path: layout for layout in layouts}
        if merged != self.layouts:
            self._metadata.write(self._name + LAYOUT_SUFFIX, json.dumps(list(map(asdict, merged.values()))).encode())
            self.layouts = merged

    @property
    def has_unjournaled_files(self) -> bool:
        return bool(self.index.keys() - self._versions.keys() - {LEGACY_TIME_KEY})

    def has_written(self, name: str) -> bool:
        return name in self._versions or name in self.index

    def list_files(self, path: str) -> list[str]:
        """Return the existing files that were written with the layout `path`. The longest pattern that fits counts."""
        layouts = sorted(self.layouts.values(), key=lambda layout: len(layout.path), reverse=True)
        names = []
        for name in filter(self.storage.has_entry, self._versions):
            if path == next((layout.path for layout in layouts if layout.matches(name)), None):
                names.append(name)
        return names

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
        return all(map(self._can_stay, files, sizes, files.values(), strict=False))

    def _can_stay(self, name: str, size: int, compare: Comparison) -> bool:
        """Return whether a file needs no rewriting. An unchanged file costs one `stat`."""
        try:
            status = (self.path / name).stat()
        except OSError:  # writing the file reports the cause
            return False
        if status.st_size == size and name not in self._versions:  # a legacy file
            if not can_open(self.storage, name):
                return False
            with translate_read_errors(self.storage, name):
                version = self._files.describe(WrittenFile(name), self.path / name)
            has_our_content = _try_to_compare(compare, self.path / name)
            if has_our_content:
                self._touched.append(version)
            if has_our_content is not False:
                return True
        elif status.st_size == size and self._versions[name][-1].has_size_and_time(status):
            return True
        entry = self._files.find_entry(name)
        if entry is not None:
            # Another version is ours too, but a kill has kept it out of the index.
            is_latest = entry.size_bytes == size and entry.has_same_content(self._versions[name][-1])
            if is_latest:
                self._touched.append(replace(entry, modified_ns=status.st_mtime_ns))
            return is_latest
        if self._run.overwrite or not can_open(self.storage, name):
            return False
        self._edited.add(name)
        return True

    def _choose_policy(self, name: str, old_size: int | None, compare: Comparison) -> Policy:
        """Return the policy for a file whose size in the index is `old_size`."""
        if old_size is None and name not in self._versions:  # such as the benchmark's published file
            return Policy(set_aside=USERS_FILES if self._run.overwrite else (), command="`extract`")

        def is_disposable(name: str) -> bool:
            if not can_open(self.storage, name):
                return True
            return name not in self._versions and self._is_legacy_file_unedited(self.path / name, old_size, compare)

        return Policy(set_aside=USERS_FILES, is_disposable=is_disposable)

    def set_aside_if_edited(self, name: str, old_size: int | None, compare: Comparison = lambda path: None) -> None:
        """Rename a file that still opens and is not what we wrote. `old_size` is its size in the index."""
        self._edited.discard(name)
        self._files.protect_users_file(name, self._choose_policy(name, old_size, compare))

    def _is_legacy_file_unedited(self, path: Path, old_size: int | None, compare: Comparison) -> bool:
        status = path.stat()
        if status.st_size != old_size:
            return False
        has_our_content = _try_to_compare(compare, path)
        if has_our_content is None:
            return bool(status.st_mtime_ns <= self.index[LEGACY_TIME_KEY][0])  # the index was written last
        return has_our_content

    def write(
        self, name: str, old_size: int | None, compare: Comparison = lambda path: None
    ) -> AbstractContextManager[Path]:
        """Yield a temporary path, and rename it to `name` if the block succeeds.

        Raises OutputError if a file that we never wrote is in the way, such as the benchmark's published file.
        """
        self._edited.discard(name)
        return self._files.write(name, self._choose_policy(name, old_size, compare))

    def remove(self, name: str) -> None:
        try:
            (self.path / name).unlink(missing_ok=True)
        except OSError as error:
            raise WriteError(f"{self.path / name}: cannot be removed ({describe_os_error(error)})") from error

    def finish(self) -> None:
        """Warn about the edited files that stay in place, and save the new times of unedited files."""
        if self._touched:
            with log_and_ignore(WriteError, log, "The next run hashes the files of %s again", self._name):
                self._files.journal.add(*self._touched)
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
