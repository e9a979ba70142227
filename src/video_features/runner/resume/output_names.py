"""`OutputNames`: gives the videos of a folder tree or a list output names that no other video has."""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path, PurePosixPath

from ...inputs.videos import Task
from ...media.fingerprint import is_same_content
from ...outputs.file_names import DIGEST_DIGITS, get_colliding_names, list_qualified_names
from ...outputs.readers.saved_videos import SavedSource
from ...settings import RunSettings
from ...storage.atomic_write import short_hash
from ...storage.locations import Location, canonical_location, is_http_url, relative_parent, split_location
from .known_videos import KnownVideos


class OutputNames:
    """Proposes names from a listing of the output folder. The update decision checks them against the files.

    Args:
        folders: The folders among the run's inputs.
        is_list: Whether the videos come from a list file, in which file names may repeat across folders.
    """

    def __init__(
        self, known: KnownVideos, run: RunSettings, folders: Sequence[Location], *, is_list: bool = False
    ) -> None:
        self._known = known
        self._run = run
        self._folders = folders
        self._is_list = is_list and not run.streams_list and run.input_root is None
        self._assigned_names = set[str]()

    def choose_name(self, task: Task) -> Task:
        """Give a video of a list or, with `recursive`, of a folder an output name that no other video has."""
        if not (self._run.recursive or self._is_list) or task.identity is None or task.video.id is not None:
            return task
        candidates = self._list_candidate_names(task)
        if not candidates:
            return task
        names = self._known.list_unchanged_names(task) or self._list_names_at_path(task)
        if names:
            name = next((name for name in candidates if name in names), names[0])
        else:
            free_names = (name for name in candidates if self._is_free(name, task))
            name = self._find_legacy_link_name(task, candidates) or next(free_names, candidates[-1])
        self._assigned_names.add(name.casefold())
        later = candidates[candidates.index(name) + 1 :] if name in candidates else candidates
        return replace(task, name=name, spare_names=tuple(later))

    def _list_names_at_path(self, task: Task) -> list[str]:
        """Return the output names of the file that is or was at a task's path, preferably of one that still exists."""
        current = [source for source in self._known.list_sources_at(task) if not source.is_former]
        if len(current) > 1:
            current.sort(key=lambda source: source.is_gone)
        return [output.name for output in current[0].outputs] if current else []

    def _find_legacy_link_name(self, task: Task, candidates: Sequence[str]) -> str | None:
        """Return the name of a link's legacy outputs, which have the path of its target."""
        assert task.identity is not None
        target = canonical_location(task.identity.address)
        for name in candidates:
            holders = self._known.list_holders(name)
            has_outputs = any(held == name and source.metadata.path == target for held, source in holders)
            if has_outputs and target != task.identity.address and name.casefold() not in self._assigned_names:
                return name
        return None

    def _list_candidate_names(self, task: Task) -> list[str]:
        """Return `2024/a`, `2024/a.MOV`, and a name that depends on the entire path."""
        assert task.identity is not None
        for folder in self._folders:
            parent = relative_parent(folder, task.video.path)
            if parent is None:
                continue
            name = task.name
            if self._run.input_root is None:
                prefix = split_location(folder)[1].lstrip(".") if len(self._folders) > 1 else ""
                name = PurePosixPath(prefix, parent, name).as_posix()
            with_suffix = name + posixpath.splitext(task.video.shown)[1]
            return [name, with_suffix, f"{with_suffix}-{short_hash(task.identity.address, DIGEST_DIGITS)}"]
        if self._is_list and not is_http_url(task.identity.address):  # the address of such a URL lacks its query
            return list_qualified_names(task.name, task.identity.address)
        return []

    def _is_free(self, name: str, task: Task) -> bool:
        """Return whether a task may take an output name. Letter case is ignored, as on macOS and Windows."""
        folded = name.casefold()
        if not self._assigned_names.isdisjoint([folded, *get_colliding_names(folded)]):
            return False
        holders = self._known.list_holders(name)
        if not holders:
            return not any(map(self._known.list_holders, get_colliding_names(folded)))
        return all(
            held == name and self._may_leave_name(source) and _may_have_content(task, source)
            for held, source in holders
        )

    def _may_leave_name(self, source: SavedSource) -> bool:
        """An archive is often moved by copying it, so a copy takes over the name of an original in another folder."""
        return source.is_gone or not any(Path(source.path).is_relative_to(folder) for folder in self._real_folders)

    @cached_property
    def _real_folders(self) -> list[Path]:
        return [folder.resolve() for folder in self._folders if isinstance(folder, Path)]


def _may_have_content(task: Task, source: SavedSource) -> bool:
    """A file that cannot be read now, or has just changed, keeps the name. The update decision looks at it again."""
    return is_same_content(source.metadata, task.fingerprint) or task.fingerprint.error is not None
