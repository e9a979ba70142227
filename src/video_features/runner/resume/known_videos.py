"""`KnownVideos`: what an output folder already has of a run's videos, found by their content."""

from __future__ import annotations

import logging
import posixpath
from collections import defaultdict, deque
from collections.abc import Collection, Hashable, Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path, PurePosixPath

from ...errors import VideoFeaturesError
from ...inputs.videos import Task
from ...media.fingerprint import is_same_content
from ...media.timeline.segments import Segment
from ...models import registry
from ...outputs.file_names import get_colliding_names, list_qualified_names
from ...outputs.provenance import SourceMetadata
from ...outputs.readers.catalog import list_outputs
from ...outputs.readers.discovery import is_folder
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.saved_videos import SavedSource
from ...settings import RunSettings
from ...storage.atomic_write import short_hash
from ...storage.locations import Location, canonical_location, is_http_url, relative_parent, split_location

log = logging.getLogger(__name__)

# A streamed list may have more videos than fit in memory. Copies of the others are extracted again.
MAX_STREAMED_OUTPUTS = 500_000
MAX_COPIES = 3  # outputs that are remembered for one content, in case some are damaged


def open_run_index(run: RunSettings, features: Iterable[str], *, with_unfinished: bool = False) -> OutputIndex:
    """List the outputs in a run's output folder, but not the unrelated folders beside them."""
    assert run.output_path is not None
    try:
        is_folder(run.output_path)
    except VideoFeaturesError:  # nothing has been written yet
        return OutputIndex(run.output_path, [])
    limit = MAX_STREAMED_OUTPUTS if run.streams_list and not (run.recursive or run.prune) else None
    subfolders = {*registry.names(), *features}
    outputs = list_outputs(run.output_path, subfolders=subfolders, with_unfinished=with_unfinished, limit=limit)
    return OutputIndex(run.output_path, outputs)


def count_missing(index: OutputIndex, features: Collection[str], found: Collection[str] = ()) -> int:
    """Return how many files with outputs of these features are gone, except for those at the paths `found`."""
    missing = (video for video in index.videos if video.is_missing and video.path not in found)
    return len({video.path for video in missing if any(output.feature in features for output in video.all_outputs)})


class KnownVideos:
    """The videos in a run's output folder. The folder is listed when a video without outputs first needs it.

    Args:
        folders: The folders among the run's inputs.
        index: The listing, if the caller already has one.
        is_list: Whether the videos come from a list file, in which file names may repeat across folders.
    """

    def __init__(
        self,
        run: RunSettings,
        features: Sequence[str],
        folders: Sequence[Location],
        index: OutputIndex | None = None,
        *,
        is_list: bool = False,
    ) -> None:
        self._run = run
        self._is_list = is_list and not run.streams_list and run.input_root is None
        self._index = index
        self._features = features
        self._folders = folders
        self._hashed_samples = set[Hashable]()  # only a video with one of these is worth reading in full
        self._names: dict[Hashable, list[str]] = {}  # by content and feature
        self._has_read_index = False
        self._sources_by_content = defaultdict[Hashable, list[SavedSource]](list)
        self._origins = defaultdict[Hashable, deque[SavedSource]](deque)  # not tried yet, by content and time or None
        self._moved = set[SavedSource]()  # found at a new path during this run
        self._assigned_names = set[str]()

    @property
    def index(self) -> OutputIndex:
        if self._index is None:
            self._index = self._open_index()
        return self._index

    def _open_index(self) -> OutputIndex:
        try:
            return open_run_index(self._run, self._features)
        except VideoFeaturesError as error:
            if self._run.recursive:  # its names depend on those in the folder
                raise
            log.warning("%s; renamed and copied videos are extracted again", error)
            assert self._run.output_path is not None
            return OutputIndex(self._run.output_path, [])

    def choose_name(self, task: Task) -> Task:
        """Give a video of a list or, with `recursive`, of a folder an output name that no other video has."""
        if not (self._run.recursive or self._is_list) or task.identity is None or task.video.id is not None:
            return task
        candidates = self._list_candidate_names(task)
        if not candidates:
            return task
        at_path = self._sources_by_path.get((task.identity.address, task.video.segment), [])
        current = [source for source in at_path if not source.is_former]
        if current:
            source = current[0]
            if len(current) > 1:  # prefer a file that still exists
                source = min(current, key=lambda source: source.is_gone)
            names = [output.name for output in source.outputs]
            name = next((name for name in candidates if name in names), names[0])
        else:
            free_names = (name for name in candidates if self._is_free(name, task))
            name = self._find_legacy_link_name(task, candidates) or next(free_names, candidates[-1])
        self._assigned_names.add(name.casefold())
        return replace(task, name=name)

    def _find_legacy_link_name(self, task: Task, candidates: Sequence[str]) -> str | None:
        """Return the name of a link's legacy outputs, which have the path of its target."""
        assert task.identity is not None
        target = canonical_location(task.identity.address)
        for name in candidates:
            holders = self._sources_by_name.get(name.casefold(), ())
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
            return [name, with_suffix, f"{with_suffix}-{short_hash(task.identity.address, 8)}"]
        if self._is_list and not is_http_url(task.identity.address):  # the address of such a URL lacks its query
            return list_qualified_names(task.name, task.identity.address)
        return []

    def _is_free(self, name: str, task: Task) -> bool:
        """Return whether a task may take an output name. Letter case is ignored, as on macOS and Windows."""
        folded = name.casefold()
        if not self._assigned_names.isdisjoint([folded, *get_colliding_names(folded)]):
            return False
        holders = self._sources_by_name.get(folded)
        if holders is None:
            return self._sources_by_name.keys().isdisjoint(get_colliding_names(folded))
        return all(
            held == name and self._may_leave_name(source) and is_same_content(source.metadata, task.fingerprint)
            for held, source in holders
        )

    def _may_leave_name(self, source: SavedSource) -> bool:
        """An archive is often moved by copying it, so a copy takes over the name of an original in another folder."""
        return source.is_gone or not any(Path(source.path).is_relative_to(folder) for folder in self._real_folders)

    @cached_property
    def _real_folders(self) -> list[Path]:
        return [folder.resolve() for folder in self._folders if isinstance(folder, Path)]

    def find_origin(self, task: Task) -> list[str]:
        """Return the former paths of a video that was moved or renamed since its extraction, or []."""
        assert task.identity is not None
        fingerprint = task.fingerprint
        for source in self._sources_by_path.get((task.identity.address, task.video.segment), ()):
            stored = source.metadata
            is_unchanged = (stored.size_bytes, stored.modified_ns) == (fingerprint.size_bytes, fingerprint.modified_ns)
            if is_unchanged and stored.path == task.identity.address:
                fingerprint.assume(stored)
                return []
        for key in self._list_content_keys(task):
            # Of identical files, the one with the same modification time is the one that was renamed.
            for sources in (self._origins.get((key, fingerprint.modified_ns)), self._origins.get((key, None))):
                while sources:
                    source = sources.popleft()
                    if source.is_gone and not source.is_former and source not in self._moved:
                        self._moved.add(source)
                        return [path for path in source.known_paths if path != task.identity.address]
        return []

    def get_source(self, name: str, feature: str, model_name: str) -> SavedSource | None:
        """Return the file that a model's output of this name was extracted from."""
        for _, source in self._sources_by_name.get(name.casefold(), ()):
            for output in source.outputs:
                if output.name == name and output.feature == feature and output.matches(model_name or None):
                    return source
        return None

    def note_move(self, task: Task) -> None:
        """Note that the outputs under a task's name have followed it, so that they are no other video's origin."""
        if self._index is not None:  # or it will be listed as it is now
            self._moved.update(source for _, source in self._sources_by_name.get(task.name.casefold(), ()))

    def list_names(self, task: Task, model_label: str) -> list[str]:
        """Return the names under which a model has outputs for the same content and time range."""
        return [name for key in self._list_content_keys(task) for name in self._names.get((key, model_label), ())]

    def add(self, name: str, model_label: str, source: SourceMetadata) -> None:
        """Remember an output. Copies of its video can then reuse it."""
        if source.sample_digest is not None and (len(self._names) < MAX_STREAMED_OUTPUTS or not self._run.streams_list):
            self._add_name(self._register_content(source), name, model_label)

    def _add_name(self, key: Hashable, name: str, model_label: str) -> None:
        names = self._names.setdefault((key, model_label), [])
        if name not in names:
            names[:] = [name, *names[: MAX_COPIES - 1]]

    def _register_content(self, source: SourceMetadata) -> Hashable:
        """Return the key of a saved content: its SHA-256 if there is one, or else all that is known about it."""
        segment = _get_segment_key(source.segment)
        if source.sha256 is None:
            return segment, source.size_bytes, source.modified_ns, source.sample_digest
        self._hashed_samples.add((segment, source.size_bytes, source.sample_digest))
        return segment, source.sha256

    def _list_content_keys(self, task: Task) -> list[Hashable]:
        """Return the keys under which a video may be known. It is read in full only if a sample of it is known."""
        fingerprint = task.fingerprint
        segment = _get_segment_key(task.video.segment)
        if fingerprint.sample_digest is None:
            return []
        if not self._has_read_index:
            self._read_index()
        state = segment, fingerprint.size_bytes, fingerprint.modified_ns
        keys: list[Hashable] = [(*state, fingerprint.sample_digest)]
        if (segment, fingerprint.size_bytes, fingerprint.sample_digest) in self._hashed_samples:
            keys.insert(0, (segment, fingerprint.sha256))
        # Files from one archive may share their size and time, so these identify only a single file that has left.
        without_digests = self._sources_by_content.get((*state, None), [])
        if len(without_digests) == 1 and without_digests[0].is_gone:
            keys.append((*state, None))
        return keys

    def _read_index(self) -> None:
        """Fill the tables that find the folder's local videos, and their output names, by content."""
        self._has_read_index = True
        sources = [source for video in self.index.videos for source in video.sources if source.metadata.is_local]
        for source in sorted(sources, key=lambda source: -len(source.known_paths)):  # the latest name first
            key = self._register_content(source.metadata)
            self._sources_by_content[key].append(source)
            self._origins[key, None].append(source)
            self._origins[key, source.metadata.modified_ns].append(source)
            for output in source.outputs:
                if output.feature in self._features:
                    self._add_name(key, output.name, output.model_label)

    @cached_property
    def _sources_by_path(self) -> dict[tuple[str, Segment | None], list[SavedSource]]:
        by_path = defaultdict[tuple[str, Segment | None], list[SavedSource]](list)
        for video in self.index.videos:
            for source in video.sources:
                by_path[source.path, source.metadata.segment].append(source)
        return by_path

    @cached_property
    def _sources_by_name(self) -> dict[str, list[tuple[str, SavedSource]]]:
        by_name = defaultdict[str, list[tuple[str, SavedSource]]](list)
        for video in self.index.videos:
            for source in video.sources:
                for name in {output.name for output in source.outputs}:
                    by_name[name.casefold()].append((name, source))
        return by_name


def _get_segment_key(segment: Segment | None) -> Hashable:
    """Time ranges are compared as they are stored, as floats."""
    if segment is None:
        return None
    end = None if segment.end is None else float(segment.end)
    return float(segment.start), end
