"""`KnownVideos`: finds the saved outputs of a video by its path or content, even after it was renamed or copied."""

import logging
import posixpath
import re
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Sequence
from functools import cached_property, lru_cache
from pathlib import Path

from ...errors import OutputError, VideoFeaturesError, is_access_error, iter_causes
from ...inputs.tasks import Task
from ...media.identification.fingerprint import Content
from ...media.timeline.segments import Segment
from ...messages import Hint, either
from ...models import registry
from ...outputs.file_names import DIGEST_DIGITS, get_model_folder
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.caching.catalog_entry import CatalogEntry, get_segment_key
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.layouts.discovery import is_folder, list_outputs
from ...outputs.readers.layouts.sidecar_outputs import UnreadableSidecarError
from ...outputs.readers.videos.name_origins import get_relative_location, is_users_copy
from ...outputs.readers.videos.relation import Relation, compare_contents
from ...outputs.readers.videos.saved_videos import SavedSource, SavedVideo
from ...outputs.source_metadata import SourceMetadata
from ...settings import RunSettings
from ...storage.file_versions import is_unchanged
from ...storage.paths.locations import is_http_url
from ...storage.paths.spellings import StoredSpellings, fold_name

log = logging.getLogger(__name__)

# A run on Ray, which streams its video list, remembers at most this many outputs to bound its memory. Copies of further
# videos are not recognized, and are extracted again.
MAX_STREAMED_OUTPUTS = 500_000
# How many outputs of identical videos are remembered for reuse. Several are kept in case some are damaged.
MAX_COPIES = 3
MAX_RECENT_FILES = 64  # whose look-up tables are kept, because a file may have outputs for thousands of time ranges
# A cheap key for a video's content: its size in bytes, a digest of some of its bytes, and the time range.
SampleKey = tuple[int | None, str | None, str]


def open_run_index(run: RunSettings, model_folders: Iterable[str], **options: bool) -> OutputIndex:
    assert run.output_path is not None
    return OutputIndex(run.output_path, list_run_outputs(run, model_folders, **options))


def list_run_outputs(
    run: RunSettings, model_folders: Iterable[str], *, skips_forbidden: bool = False, **options: bool
) -> list[SavedOutput]:
    """List the outputs in a run's output folder, but not the unrelated folders beside them. See `list_outputs`.

    Raises OutputError if the run's own `model_folders`, such as `clip/RN50`, cannot be listed, because it must not take
    their outputs for absent. With `skips_forbidden`, a permission error is only a warning, as it is for other models.
    """
    assert run.output_path is not None
    is_local = isinstance(run.output_path, Path)  # in object storage, a missing folder has an empty listing
    try:
        if is_local:
            is_folder(run.output_path)  # raises if the path does not exist
    except VideoFeaturesError as error:
        if is_access_error(error):
            raise
        return []  # nothing has been written yet
    limit = MAX_STREAMED_OUTPUTS if run.streams_list and not (run.recursive or run.prune) else None
    own = set(model_folders)
    subfolders = {*registry.names(), *_get_features(own)}
    required = () if skips_forbidden else own
    try:
        return list_outputs(
            run.output_path,
            subfolders=subfolders,
            required=required,
            limit=limit,
            omissions=None,
            checks_root=is_local,
            **options,
        )
    except OutputError as error:
        if not any(isinstance(cause, PermissionError) for cause in iter_causes(error)):
            raise
        hint = either("ask its owner for read permission", Hint("use another {output_path}"))
        raise type(error)(error, hints=[hint]) from error


def list_permitted_outputs(
    run: RunSettings, model_folders: Sequence[str], **options: bool
) -> tuple[list[SavedOutput], OutputError | None]:
    """Like `list_run_outputs`, but skip forbidden sidecars, which may be another user's, and return the error too."""
    try:
        return list_run_outputs(run, model_folders, **options), None
    except UnreadableSidecarError as error:
        if _needs_all_outputs(run):
            raise
        return list_run_outputs(run, model_folders, skips_forbidden=True, **options), error


def _needs_all_outputs(run: RunSettings) -> bool:
    return run.recursive or run.prune


def _get_features(model_folders: Iterable[str]) -> set[str]:
    return {folder.partition("/")[0] for folder in model_folders}


def count_missing(index: OutputIndex, features: Collection[str]) -> int:
    """Return how many video files with outputs of these features are gone."""
    missing = (video for video in index.listing.iter_displaced_videos() if video.is_missing)
    return len({video.path for video in missing if any(output.feature in features for output in video.all_outputs)})


class KnownVideos:
    """The videos in a run's output folder, by path, name and content. The folder is listed on first use.

    The listing may be out of date, so the update decision checks each result against the files.

    Args:
        index: The listing, if the caller already has one.
        sidecar_error: Why `index` is incomplete.
    """

    def __init__(
        self,
        run: RunSettings,
        model_folders: Sequence[str] = (),
        index: OutputIndex | None = None,
        sidecar_error: OutputError | None = None,
    ) -> None:
        self._run = run
        self._model_folders = model_folders
        self._features = _get_features(model_folders)
        self._index = index
        self._sidecar_error = sidecar_error
        # {(sample key, model label): {SHA-256: output names}}. The cheap key comes first, so that a video is hashed in
        # full only if it may match a known video.
        self._names = defaultdict[Hashable, dict[str | None, list[str]]](dict)
        # The sample keys whose saved outputs have already been added to `_names`.
        self._listed_samples = set[Hashable]()
        self._get_gone_sources = lru_cache(maxsize=MAX_STREAMED_OUTPUTS)(self._find_gone_sources)
        self._get_nearby_sources = lru_cache(MAX_RECENT_FILES)(self._find_nearby_sources)
        self._get_sources_by_key = lru_cache(MAX_RECENT_FILES)(self._group_sources_by_key)
        self._moved = set[SavedSource]()  # found at a new path during this run
        self._spellings = StoredSpellings()

    def list_outputs(self) -> OutputIndex:
        """Return the index of the output folder. The folder is listed on the first call."""
        if self._index is None:
            self._index = self._open_index()
        return self._index

    def refresh(self) -> None:
        """Forget the listing, after outputs were moved into the folder. Call this before the run's first video."""
        self._index = None
        for known in (self._names, self._listed_samples):
            known.clear()
        for name in ("_all_sources", "_listed_keys"):
            vars(self).pop(name, None)
        for cached in (self._get_gone_sources, self._get_nearby_sources, self._get_sources_by_key):
            cached.cache_clear()

    @property
    def is_listed(self) -> bool:
        """Whether `list_outputs` needs no further I/O."""
        return self._index is not None

    def _open_index(self) -> OutputIndex:
        try:
            # A video whose array was deleted keeps its output name.
            outputs, self._sidecar_error = list_permitted_outputs(
                self._run, self._model_folders, with_unfinished=True, trusts_folders=not self._run.recursive
            )
        except UnreadableSidecarError as error:  # an I/O error in one file need not stop the other videos
            if _needs_all_outputs(self._run):
                raise
            outputs, self._sidecar_error = [], error
            log.warning("%s; renamed and copied videos are extracted again", error)
        assert self._run.output_path is not None
        return OutputIndex(self._run.output_path, outputs)

    def check_complete(self) -> None:
        """Raise OutputError unless all outputs are known. Otherwise, a video with outputs could get a second name."""
        self.list_outputs()
        if self._sidecar_error is not None:
            raise self._sidecar_error

    def list_sources_at(self, task: Task) -> list[SavedSource]:
        """Return the recorded video files that have the same path and time range as the task."""
        assert task.identity is not None
        path, segment = task.identity.address, task.video.segment
        sources = self._get_nearby_sources(path).by_path.get((fold_name(path), segment), [])
        exact = [source for source in sources if source.path == path]
        return exact or [source for source in sources if self._spellings.is_same_path(source.path, path)]

    def list_former_paths(self, task: Task) -> list[str]:
        """Return the paths from which the task's video has moved, according to all of its outputs."""
        videos = self._get_nearby_sources(task.fingerprint.identity.address).video_by_source
        sources = [source for source in self.list_sources_at(task) if not source.is_gone and source in videos]
        former = (other for source in sources for other in videos[source].sources if other.is_former)
        return [path for source in former for path in source.metadata.known_paths]

    def list_unchanged_names(self, task: Task) -> list[str]:
        """Return the names of the outputs that recorded the task's path, file size, mtime and time range."""
        assert task.identity is not None
        listing = self.list_outputs().listing
        entries = (
            listing.outputs[position].entry for position in listing.lookup.find_recorded_path(task.identity.address)
        )
        return [entry.name for entry in entries if describes_task(entry, task)]

    def list_holders(self, name: str) -> list[tuple[str, SavedSource]]:
        """Return (stored output name, video file) for each file with outputs under `name`, ignoring letter case."""
        return self._get_nearby_sources(name).by_name.get(name.casefold(), [])

    def list_named_outputs(self, name: str) -> list[SavedOutput]:
        return [output for _, source in self.list_holders(name) for output in source.outputs if output.name == name]

    def list_names_copied_with(self, task: Task) -> list[str]:
        """Return the names of the outputs that were copied along with the task's file, even if it has changed since."""
        assert task.identity is not None
        path = task.identity.address
        sources = self._get_nearby_sources(path).by_relative_location.get((path, task.video.segment), [])
        return [output.name for source in sources for output in source.outputs if not is_users_copy(output)]

    def is_copy_name(self, name: str) -> bool:
        """Return whether the user has copied outputs to this name, as to keep a backup."""
        return any(map(is_users_copy, self.list_named_outputs(name)))

    def _find_nearby_sources(self, name: str) -> _SourceTables:
        """Return look-up tables that include at least the videos with this path or output name."""
        listing = self.list_outputs().listing
        videos = [] if listing.is_complete else listing.list_videos(listing.lookup.find_names([name]))
        return self._all_sources if listing.is_complete else _SourceTables(videos)

    @cached_property
    def _all_sources(self) -> _SourceTables:
        return _SourceTables(self.list_outputs().videos)

    def find_qualified_name(self, task: Task, *, only_if_changed: bool) -> str | None:
        """For a task named `a`, return a longer name under which its path has outputs, such as `2024/a` or `a.MOV`.

        Returns None if the path also has outputs named `a`. With `only_if_changed`, only the outputs of a file that has
        since been replaced count.
        """
        # An ID or `input_root` fixes the name, and a task with fallback names has been given its existing name.
        if task.identity is None or task.video.id is not None or task.spare_names or self._run.input_root is not None:
            return None
        # Only their names identify arrays and HTTP URLs. A streamed list of URLs is run without listing the folder.
        if not task.is_local and (task.video.is_in_memory or is_http_url(task.video.path) or self._run.streams_list):
            return None
        if self._run.overwrite:  # without its longer name, the video would replace the outputs of a namesake
            self.check_complete()
        # The videos that were extracted from this path, except for videos that have since moved away.
        sources = [source for source in self.list_sources_at(task) if not source.is_former]
        if only_if_changed:
            sources = [source for source in sources if source.verified_relation.may_have_changed]
        outputs = [output for source in sources for output in source.outputs if not is_users_copy(output)]
        of_own_models = [output for output in outputs if get_model_folder(output.provenance) in self._model_folders]
        names = [output.name for output in of_own_models or outputs]
        if not names and not only_if_changed:
            names = self.list_names_copied_with(task)
        if task.name in names:
            return None
        # Match the task's name with optional parent folders, file suffix and hash, as `OutputNames` adds them.
        suffix = re.escape(posixpath.splitext(task.video.shown)[1])
        qualified = re.compile(rf"(.*/)?{re.escape(task.name)}({suffix})?(-[0-9a-f]{{{DIGEST_DIGITS}}})?")
        return next(filter(qualified.fullmatch, names), None)

    def find_origin(self, task: Task) -> SavedSource | None:
        """If the task's video was moved or renamed, return the record of its old file. Otherwise return None."""
        fingerprint = task.fingerprint
        # A cheap test first: a moved video has the same digest of sampled bytes as some video with outputs.
        if not self.list_outputs().listing.lookup.find_sample(fingerprint.sample_digest):
            return None
        for source in self.list_sources_at(task):  # the videos that were extracted from the task's path
            is_respelled = source.path != fingerprint.identity.address
            if is_respelled and compare_contents(source.metadata, fingerprint) is Relation.SAME:
                # Only the letter case has changed. On a case-insensitive file system, the old path still exists.
                return source
            is_recorded_here = source.metadata.path == fingerprint.identity.address
            if is_recorded_here and is_unchanged(source.metadata, fingerprint) and not source.is_gone:
                return None  # the video is still where it was recorded
        return self._find_gone_original(task)

    def _find_gone_original(self, task: Task) -> SavedSource | None:
        """Return a missing file with the task's content, unless the file was already matched to another moved video."""
        fingerprint = task.fingerprint
        # The missing files are listed under (SHA-256, modification time), and under (SHA-256, None) for any time.
        gone = self._get_gone_sources(_get_task_key(task))
        if not gone:
            return None
        # A rename keeps the modification time, so among identical files, prefer a file with the same time.
        for key in ((fingerprint.sha256, fingerprint.modified_ns), (fingerprint.sha256, None)):
            candidates = gone.get(key, [])
            while candidates and candidates[-1] in self._moved:
                candidates.pop()  # in place, so that later calls need not skip this file again
            if candidates:
                return candidates[-1]
        return None

    def list_former_names(self, task: Task, origin: SavedSource | None, model_label: str) -> list[str]:
        """Return the output names that a video had before it was renamed, but not the names of its copies.

        `origin` is the video's old file, as `find_origin` returns it. Only outputs of the model `model_label` count.
        """
        identity = task.fingerprint.identity
        # A table may list one file under several IDs, so outputs with another name may belong to another row.
        if task.video.id not in (None, identity.name):
            return []
        sources = self._list_sources_with_sample(_get_task_key(task))  # saved videos that may have the same content
        paths: set[str] = set()
        for source in sources:
            if source.path == identity.address:  # a run of another model may have recorded the move
                paths.update(source.metadata.known_paths)
        if origin is not None:
            paths.update(origin.metadata.known_paths)
        # A file that still exists is a copy, not a former location of this video.
        former = [source for source in reversed(sources) if source.metadata.path in paths and source.is_gone]
        return [output.name for source in former for output in source.outputs if output.model_label == model_label]

    def note_move(self, updated_name: str | None, origin: SavedSource | None) -> None:
        """Record that a moved video has been found, so that no other video is matched to the same old file."""
        if origin is not None:
            self._moved.add(origin)
        if updated_name is not None and self._index is not None:  # a later listing will already show the move
            self._moved.update(source for _, source in self.list_holders(updated_name))

    def list_names(self, task: Task, model_label: str) -> list[str]:
        """Return the names under which a model has outputs for the same SHA-256 and time range."""
        key = _get_task_key(task)
        if key not in self._listed_samples:
            for source in self._list_sources_with_sample(key):
                self._listed_samples.add(key)
                for output in source.outputs:
                    if output.feature in self._features:
                        self.add(output.name, output.model_label, source.metadata)
        by_sha256 = self._names.get((key, model_label))
        return list(by_sha256.get(task.fingerprint.sha256, ())) if by_sha256 else []

    def add(self, name: str, model_label: str, source: SourceMetadata) -> None:
        """Remember an output. Copies of its video can then reuse it."""
        if source.sha256 is not None and (len(self._names) < MAX_STREAMED_OUTPUTS or not self._run.streams_list):
            names = self._names[_get_sample_key(source, source.segment), model_label].setdefault(source.sha256, [])
            if name not in names:
                names[:] = [name, *names[: MAX_COPIES - 1]]

    def add_unless_listed(self, entry: CatalogEntry) -> None:
        """Remember an output that another process may have finished since the folder was listed."""
        if self._index is not None and entry.key not in self._listed_keys:
            self.add(entry.name, entry.kind.provenance.model_label, entry.to_metadata().source)

    @cached_property
    def _listed_keys(self) -> set[int]:
        # The key 0 marks an entry that is not in the catalog.
        return {output.entry.key for output in self.list_outputs().listing.outputs} - {0}

    def _find_gone_sources(self, sample_key: SampleKey) -> dict[Hashable, list[SavedSource]]:
        """Return the missing files with this sample key. Each is listed under (SHA-256, mtime) and (SHA-256, None)."""
        gone = defaultdict[Hashable, list[SavedSource]](list)
        for source in self._list_sources_with_sample(sample_key):
            if source.is_gone and not source.is_former:
                gone[source.metadata.sha256, source.metadata.modified_ns].append(source)
                gone[source.metadata.sha256, None].append(source)
        return gone

    def _list_sources_with_sample(self, key: SampleKey) -> list[SavedSource]:
        """Return the recorded files with this sample key and a known SHA-256. A renamed video's latest file is last."""
        return self._get_sources_by_key(key[1]).get(key, [])

    def _group_sources_by_key(self, sample_digest: str | None) -> dict[SampleKey, list[SavedSource]]:
        listing = self.list_outputs().listing
        videos = sorted(listing.list_videos(listing.lookup.find_sample(sample_digest)), key=lambda video: video.path)
        sources = [source for video in videos for source in video.sources if source.metadata.sha256]
        # Each rename adds a known path, so the file with the most paths is the latest.
        sources.sort(key=lambda source: -len(source.metadata.known_paths))
        by_key = defaultdict[SampleKey, list[SavedSource]](list)
        for source in reversed(sources):
            by_key[_get_sample_key(source.metadata, source.metadata.segment)].append(source)
        return by_key


class _SourceTables:
    """Look-up tables of recorded video files: by path and time range, and by output name. Keys are case-folded."""

    def __init__(self, videos: Iterable[SavedVideo]) -> None:
        self.by_path = defaultdict[tuple[str, Segment | None], list[SavedSource]](list)
        self.by_name = defaultdict[str, list[tuple[str, SavedSource]]](list)
        self.video_by_source: dict[SavedSource, SavedVideo] = {}
        for video in videos:
            for source in video.sources:
                self.video_by_source[source] = video
                self.by_path[fold_name(source.path), source.metadata.segment].append(source)
                for name in {output.name for output in source.outputs}:
                    self.by_name[name.casefold()].append((name, source))

    @cached_property
    def by_relative_location(self) -> dict[tuple[str, Segment | None], list[SavedSource]]:
        """The files that were not found where their outputs' relative paths lead, by that place and time range."""
        table = defaultdict[tuple[str, Segment | None], list[SavedSource]](list)
        for sources in self.by_path.values():
            for source in sources:
                location = get_relative_location(source.outputs[0])
                if location is not None and location != source.path and not source.is_former:
                    table[location, source.metadata.segment].append(source)
        return table


def describes_task(entry: CatalogEntry, task: Task) -> bool:
    """Return whether an output's recorded path, file size, modification time and time range match the task."""
    identity = task.identity
    if identity is None or identity.modified_ns is None:
        return False
    is_same_range = entry.segment_key == (get_segment_key(task.video.segment) if task.video.is_part else "")
    return entry.path == identity.address and is_same_range and is_unchanged(entry, identity)


def _get_task_key(task: Task) -> SampleKey:
    return _get_sample_key(task.fingerprint, task.video.segment)


def _get_sample_key(content: Content, segment: Segment | None) -> SampleKey:
    return content.size_bytes, content.sample_digest, get_segment_key(segment)
