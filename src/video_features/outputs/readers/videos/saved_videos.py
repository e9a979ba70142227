"""Groups outputs by video, and finds out where each video is now.

    outputs                         saved sources                    videos
    clip/a.npy, shots/a.npy   ──►   /old/a.mp4  (gone)        ─┐
    clip/holiday.npy          ──►   /new/holiday.mp4,          ├─►   /new/holiday.mp4, with its clip and the shots of a
                                    formerly /old/a.mp4       ─┘

Nothing is written here. `extract` records that a video has moved, and `prune` removes outputs.
"""

import os
import re
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, partial
from pathlib import Path

from ....media.timeline.segments import Segment
from ....settings.shared import Effect, get_effect
from ....storage.file_versions import is_unchanged, is_unchanged_at
from ....storage.paths.locations import is_http_url, is_remote
from ....storage.paths.spellings import StoredSpellings, fold_name
from ...comparison.comparer import is_one_kind
from ...comparison.differences import diff
from ...file_names import get_model_folder
from ...legacy_fingerprints import LegacyFingerprints
from ...provenance import OWN_CODE_RUNTIME
from ...relocation import find_moved_folders, may_exist
from ...source_metadata import SourceMetadata
from ..base import SavedOutput
from .name_origins import (
    find_given_id,
    find_output_root,
    get_relative_location,
    may_have_default_name,
    resembles_file_name,
)
from .relation import Relation, compare_contents, may_be_moved, relate

_SELECTING_EFFECTS = (Effect.REGION, Effect.SOURCE)  # under two IDs, they make two items of one video


@dataclass(eq=False, repr=False)
class SavedVideo:
    """A video with saved features, or a time range of a video that was extracted by itself.

    Attributes:
        path: The video's current path, or its last known path if it is missing. A URL has no credentials. For outputs
            without metadata, this is the output name.
        segment: The time range that was extracted, or None for the entire video.
        is_missing: Whether the file is gone. URLs are not checked.
        outputs: One output for each feature and model, by a label such as `clip ViT-B/32`.
    """

    path: str
    segment: Segment | None
    is_missing: bool
    outputs: dict[str, SavedOutput] = field(default_factory=dict)
    # Unlike `outputs`, this includes further outputs of a model in other formats, or with other settings or names.
    all_outputs: list[SavedOutput] = field(default_factory=list)
    former_outputs: list[SavedOutput] = field(default_factory=list)  # superseded after the video was renamed
    sources: list[SavedSource] = field(default_factory=list)  # the current source comes first
    # {output from before the project was copied: the output that a run has saved again, under a second name}
    stale_duplicates: dict[SavedOutput, SavedOutput] = field(default_factory=dict)

    def __repr__(self) -> str:
        return f"SavedVideo(name={self.name!r}, path={self.path!r}, features={list(self.outputs)})"

    @property
    def name(self) -> str:
        """The output name, or ID: `a` for `a.mp4`, or `folder/a` if the outputs keep the folders of the videos."""
        return self.all_outputs[0].name

    @property
    def former_names(self) -> set[str]:
        """The output names that the video got before it was renamed."""
        if len(self.sources) < 2:
            return set()
        former = {output.name for source in self.sources if source.is_former for output in source.outputs}
        return former - {output.name for source in self.sources if not source.is_former for output in source.outputs}

    @property
    def former_copies(self) -> list[SavedOutput]:
        """The `former_outputs` that have the same values as a current output."""
        return [old for old in self.former_outputs if any(_is_one_kind(old, output) for output in self.all_outputs)]

    @property
    def former_paths(self) -> list[str]:
        """Where the video was before it was moved or renamed."""
        paths = (path for source in self.sources for path in source.metadata.known_paths)
        return [path for path in dict.fromkeys(paths) if path != self.path]

    @property
    def is_changed(self) -> bool:
        """Whether the file's content has changed since extraction.

        If the modification time has changed, the file is hashed once to compare its content.
        """
        return self.find_changed_path(in_full=True) is not None

    @property
    def looks_changed(self) -> bool:
        """A faster `is_changed`, which compares only the file's size and a hash of a few kilobytes."""
        return self.find_changed_path(in_full=False) is not None

    def find_changed_path(self, *, in_full: bool) -> str | None:
        """Return the file that has other content now, if any. In a copy of a project, this may not be `path`."""
        for source in self._list_sources_in_use():
            relation = source.verified_relation if in_full else source.relation
            if source.replaced_copy is not None or relation.may_have_changed:
                return source.replaced_copy or self.path
        return None

    def relate_output(self, output: SavedOutput, path: str, *, in_full: bool = True) -> Relation:
        """Relate a file to one output. Another model may have been extracted again after the video was replaced."""
        # The sources have the digests that legacy outputs lack.
        records = (source.metadata for source in self.sources if is_unchanged(source.metadata, output.entry))
        return relate(next(records, output.metadata.source), path, in_full=in_full)

    def _list_sources_in_use(self) -> list[SavedSource]:
        """Leave out the sources from before a move, and those that have only stale duplicates."""
        current = (source for source in self.sources if not source.is_former)
        return [source for source in current if not all(output in self.stale_duplicates for output in source.outputs)]

    @property
    def file_key(self) -> Hashable:
        """A key that is the same for all time ranges of one file."""
        return get_file_key(self.all_outputs[0]) if self.all_outputs else self.path


@dataclass(eq=False)
class SavedSource:
    """A video file as outputs recorded it, with one path, size and modification time. `path` is where it is now."""

    metadata: SourceMetadata
    outputs: list[SavedOutput]
    path: str = ""
    is_missing: bool = False
    is_former: bool = False  # the video was moved, and other outputs have its current path
    # The ID, if the file is several items: regions of its frames, or rows of a table that a `VideoModel` has read.
    row_name: str = ""
    replaced_copy: str | None = None  # a file with other content that has the video's place in a copy of the project

    @cached_property
    def relation(self) -> Relation:
        """The relation to the file at `path`, judged by its size, its time and a few sampled kilobytes."""
        return Relation.MISSING if self.is_missing else relate(self.metadata, self.path, in_full=False)

    @cached_property
    def verified_relation(self) -> Relation:
        """Like `relation`, but a file with a new modification time is read in full."""
        return Relation.MISSING if self.is_missing else relate(self.metadata, self.path)

    @property
    def is_gone(self) -> bool:
        return self.relation.is_gone


@dataclass
class VideoLocation:
    """Where an output's video is now. Each answer is looked up on first use.

    Attributes:
        path: The file that a run compares with the output, whatever its content is.
    """

    path: str
    metadata: SourceMetadata
    output_folder: str | None
    in_full: bool

    @cached_property
    def relation(self) -> Relation:
        return relate(self.metadata, self.path, in_full=self.in_full)

    @cached_property
    def has_left_recorded_path(self) -> bool:
        return self.metadata.is_local and not may_exist(self.metadata.path)

    @cached_property
    def unchanged_path(self) -> str | None:
        """A file that still has the recorded content: `path`, the recorded file, or a file from `iter_new_paths`."""
        if self.relation.has_same_content:
            return self.path
        return self.metadata.path if self._is_unchanged(self.metadata.path) else next(self.iter_new_paths(), None)

    def iter_new_paths(
        self, list_moved_folders: Callable[[str, str | None], list[Path]] = find_moved_folders
    ) -> Iterator[str]:
        """Yield the files with the recorded content to which the video may have been moved or copied, best first."""
        if self.path != self.metadata.path and self.relation.has_same_content:
            yield self.path
        if self.has_left_recorded_path:
            # The recorded path may be a copy of the video that was deleted since, while the original still exists.
            yield from filter(self._is_unchanged, reversed(self.metadata.former_paths or ()))
            folder, _, name = self.metadata.path.replace("\\", "/").rpartition("/")
            moved_folders = list_moved_folders(folder, self.output_folder)
            yield from filter(self._is_unchanged, (str(moved / name) for moved in moved_folders))

    def _is_unchanged(self, path: str) -> bool:
        return relate(self.metadata, path, in_full=self.in_full).has_same_content


def locate_video(metadata: SourceMetadata, output_folder: str | None, *, in_full: bool) -> VideoLocation:
    """Find the video of an output that is now in `output_folder`. `in_full` is as in `relate`.

    In a copy of a project, a run compares the copy's own file, even if the original still has the recorded content.
    """
    path = metadata.resolve_relative_path(output_folder) or metadata.path
    if path != metadata.path and not may_exist(path):
        path = metadata.path
    return VideoLocation(path, metadata, output_folder, in_full)


def may_differ_in_copy(output: SavedOutput) -> bool:
    """Return whether a copy of the project has an output's video with another size or modification time.

    This is a filter for `locate_video` that reads only the catalog entry, because it runs for every output of a folder.
    """
    entry = output.entry
    relative_path = entry.get_source_field("relative_path")
    if relative_path is None or output.local_folder is None:
        return False
    path = os.path.normpath(f"{output.local_folder}/{relative_path}")
    return path != entry.path and may_exist(path) and not is_unchanged_at(path, entry)


def get_file_key(output: SavedOutput) -> Hashable:
    """Return a value that is equal for all outputs of one file in an `OutputIndex`, whatever their time ranges."""
    metadata = output.stored_metadata.source if output.stored_metadata else None
    has_own_name = metadata is None or (metadata.segment is None and (_is_named_by_id(metadata) or _is_region(output)))
    return (output.source, output.name.rpartition("/")[2]) if has_own_name else output.source


def _is_region(output: SavedOutput) -> bool:
    """Return whether an output holds a region or a track of a video, under an ID."""
    chosen = (name for name, value in output.metadata.provenance.concise_settings.items() if value is not None)
    return any(get_effect(name) in _SELECTING_EFFECTS for name in chosen) and find_given_id(output) is not None


def split_path(path: str) -> list[str]:
    """Return the folders and the name in a path of any operating system."""
    return [part for part in re.split(r"[/\\]", path) if part not in ("", ".")]


def group_by_video(positions: dict[SavedOutput, int], fingerprints: LegacyFingerprints) -> list[SavedVideo]:
    """Group outputs by the video that they belong to. `choose_outputs` fills in `SavedVideo.outputs` afterward.

    Args:
        positions: The outputs, with their positions in the listing. An output of a moved video is replaced by a copy
            that has the video's current path, and the copy is added to this dictionary.
    """
    # A source is one version of a video file, as its outputs recorded it. A moved video has several sources.
    sources: dict[Hashable, SavedSource] = {}
    without_metadata: dict[str, SavedVideo] = {}
    videos_with_several_rows = _find_videos_with_several_rows(positions) | _find_videos_with_several_regions(positions)
    for output in positions:
        if output.stored_metadata is None:
            video = without_metadata.setdefault(output.name, SavedVideo(output.name, None, is_missing=False))
            video.all_outputs.append(output)
            continue
        metadata = output.stored_metadata.source
        # A name tells sources apart where the path cannot: for a file in several rows of an input table, and for arrays
        # and HTTP URLs. For all other sources, the name is empty.
        row_name = output.entry.stem if (metadata.path, metadata.segment) in videos_with_several_rows else ""
        name = output.name.rpartition("/")[2] if _is_named_by_id(metadata) else row_name
        key = metadata.path, metadata.segment, metadata.size_bytes, metadata.modified_ns, name
        if key not in sources:
            sources[key] = SavedSource(metadata, [], row_name=row_name)
        elif len(metadata.former_paths or ()) > len(sources[key].metadata.former_paths or ()):
            sources[key].metadata = metadata  # keep the longest history of moves
        sources[key].outputs.append(output)
    _SourceLocator(sources.values(), fingerprints).locate_all()  # sets each source's current path
    videos = _merge_sources(list(sources.values()))
    for video in videos:
        for source in video.sources:
            _add_outputs(video, source, positions)
    return [*videos, *without_metadata.values()]


def _find_videos_with_several_rows(outputs: Iterable[SavedOutput]) -> set[tuple[str, Segment | None]]:
    """Return the (path, time range) of each video that a `VideoModel` has processed for several rows of a table.

    For example, a table for question answering may list one video twice, with two questions.
    """
    first_rows: dict[Hashable, object] = {}
    found = set()
    for output in outputs:
        metadata = output.stored_metadata
        if metadata is not None and OWN_CODE_RUNTIME in metadata.runtime.values():  # the output of a `VideoModel`
            video = metadata.source.path, metadata.source.segment
            row = output.entry.stem, metadata.source.columns  # the row's ID and its cells
            first_row = first_rows.setdefault((video, output.model_label), row)
            if first_row != row:
                found.add(video)
    return found


def _find_videos_with_several_regions(outputs: Iterable[SavedOutput]) -> set[tuple[str, Segment | None]]:
    """Return the (path, time range) of each video of which a model has seen different regions or tracks under IDs."""
    first_outputs: dict[Hashable, SavedOutput] = {}
    found = set()
    for output in outputs:
        metadata = output.stored_metadata
        if metadata is not None:
            video = metadata.source.path, metadata.source.segment
            first = first_outputs.setdefault((video, output.model_label), output)
            if first.entry.stem != output.entry.stem:
                differences = diff(first.metadata.provenance, metadata.provenance)
                if any(difference.effect in _SELECTING_EFFECTS for difference in differences):
                    found.add(video)
    return found


def _is_named_by_id(metadata: SourceMetadata) -> bool:
    """Return whether only its ID identifies a video, which is the case for in-memory arrays and HTTP URLs.

    Equal arrays may be two samples of a dataset, and two URLs may differ only in the query, which is not saved.
    """
    return not metadata.is_local and (is_http_url(metadata.path) or not is_remote(metadata.path))


class _SourceLocator:
    """Finds where each recorded video file is now, and stores the result in its `path` and `is_missing`."""

    def __init__(self, sources: Iterable[SavedSource], fingerprints: LegacyFingerprints) -> None:
        self._sources = list(sources)
        self._saved_paths = {source.metadata.path for source in self._sources}
        self._fingerprints = fingerprints
        # A cached method would form a reference cycle, which keeps shards open until the next garbage collection.
        self._list_moved_folders = cache(partial(find_moved_folders, is_folder=cache(os.path.isdir)))

    def locate_all(self) -> None:
        for source in self._sources:
            if source.metadata.is_local:
                self._locate(source)
            else:
                source.path = source.outputs[0].source
        self._move_to_links()
        self._follow_respellings()

    def _follow_respellings(self) -> None:
        """Detect renames such as `a.mp4` to `A.mp4` on a case-insensitive file system, where both names still open."""
        by_folded_path = defaultdict[str, list[SavedSource]](list)
        for source in self._sources:
            if source.metadata.is_local and not source.is_missing:
                by_folded_path[fold_name(source.path)].append(source)
        spellings = StoredSpellings()
        for sources in by_folded_path.values():
            has_one_spelling = len({source.path for source in sources}) == 1
            if has_one_spelling:
                continue
            for source in sources:
                path_on_disk = spellings.get(source.path)
                if path_on_disk != source.path:
                    _follow_respelling(source, path_on_disk, sources)

    def _move_to_links(self) -> None:
        """Replace `source.path` with a symlink to that file, if an output of the same name recorded the symlink.

        Older releases recorded the symlink's target, whereas current releases record the symlink itself. Afterward,
        both kinds of output have the same path.
        """
        by_file_key = defaultdict[Hashable, dict[str, list[SavedSource]]](dict)
        for source in self._sources:
            if source.metadata.is_local and not source.is_missing:
                for output in source.outputs:
                    file_key = output.name, source.metadata.size_bytes, source.metadata.modified_ns
                    by_file_key[file_key].setdefault(source.path, []).append(source)
        for by_path in by_file_key.values():
            if len(by_path) > 1:
                for path in by_path:
                    target = os.path.realpath(path)
                    # Ignore letter case, which `realpath` also corrects on Windows.
                    is_link = fold_name(target) != fold_name(path)
                    if is_link:
                        for source in by_path.get(target, ()):
                            source.path = path

    def _locate(self, source: SavedSource) -> None:
        """Set the `path` from which readers open a source's video, and its `is_missing` and `replaced_copy`."""
        if source.metadata.sample_digest is None:  # older releases saved no content hash with the output
            source.metadata = self._fingerprints.complete(source.metadata)
        location = locate_video(source.metadata, source.outputs[0].local_folder, in_full=False)
        new_paths = location.iter_new_paths(self._list_moved_folders)
        new_path = next((path for path in new_paths if self._may_be_at(source, path)), None)
        source.path = new_path or source.metadata.path
        source.is_missing = new_path is None and location.has_left_recorded_path
        if location.path != source.metadata.path and location.relation.may_have_changed:
            source.replaced_copy = location.path

    def _may_be_at(self, source: SavedSource, path: str) -> bool:
        """Return whether a file with the source's content is its video, and not a copy with its own outputs."""
        has_own_outputs = path in self._saved_paths and not self._is_known_move(source, path)
        return not has_own_outputs or self._was_copied_with_project(source, path)

    def _is_known_move(self, source: SavedSource, path: str) -> bool:
        """Return whether an output with the same name has recorded `path`, which indicates a move and not a copy."""
        return source.outputs[0].name in self._names_by_path[path]

    def _was_copied_with_project(self, source: SavedSource, path: str) -> bool:
        """Return whether the source's outputs lead to `path`, and other outputs were saved from there since."""
        if (source.metadata.path, source.metadata.segment) in self._former_ranges:  # a run has found it elsewhere
            return False
        return path == get_relative_location(source.outputs[0]) and path in self._paths_saved_in_place

    @cached_property
    def _former_ranges(self) -> set[tuple[str, Segment | None]]:
        return {
            (path, source.metadata.segment) for source in self._sources for path in source.metadata.former_paths or ()
        }

    @cached_property
    def _paths_saved_in_place(self) -> set[str]:
        """The recorded paths whose outputs have not moved since."""
        return {
            source.metadata.path
            for source in self._sources
            if get_relative_location(source.outputs[0]) == source.metadata.path
        }

    @cached_property
    def _names_by_path(self) -> dict[str, set[str]]:
        names = defaultdict[str, set[str]](set)
        for source in self._sources:
            names[source.metadata.path].update(output.name for output in source.outputs)
        return names


def _follow_respelling(source: SavedSource, stored_path: str, others: list[SavedSource]) -> None:
    """Handle a video whose file name has changed only in letter case, and is now `stored_path`.

    If the video was extracted again under the new spelling, the old path becomes one of that source's former paths.
    Otherwise, only the path of `source` is corrected.
    """
    successors = [
        other
        for other in others
        if other.path == stored_path and compare_contents(source.metadata, other.metadata) is Relation.SAME
    ]
    if not successors:
        source.path = stored_path
        return
    source.is_missing = True
    for successor in successors:
        former_paths = dict.fromkeys([*(successor.metadata.former_paths or ()), source.path])
        successor.metadata = replace(successor.metadata, former_paths=list(former_paths))


def _merge_sources(sources: Sequence[SavedSource]) -> list[SavedVideo]:
    """Merge the sources that describe one file, such as before and after a rename, into one video each."""
    successors = _follow_moves(sources)  # {source before a move: source after it}
    at_path: dict[tuple[str, Segment | None], list[SavedVideo]] = {}
    video_of: dict[SavedSource, SavedVideo] = {}
    for source in sources:
        if source in successors:
            continue  # added to its successor's video below
        candidates = at_path.setdefault((source.path, source.metadata.segment), [])
        for video in candidates:
            if any(_belong_to_one_video(other, source) for other in video.sources):
                break
        else:  # no video at this path matches
            video = SavedVideo(source.path, source.metadata.segment, source.is_missing)
            candidates.append(video)
        video.sources.append(source)
        video_of[source] = video
    videos = [video for candidates in at_path.values() for video in candidates]
    for video in videos:
        if len(video.sources) > 1:
            # Sources that still exist come first, and among them a source that has recorded the current path.
            video.sources.sort(key=lambda source: (source.is_gone, source.metadata.path != source.path))
    for source, successor in successors.items():
        source.is_former = True
        video_of[successor].sources.append(source)
    return videos


def _belong_to_one_video(first: SavedSource, second: SavedSource) -> bool:
    """Return whether two sources with the same path are listed as one video.

    They need not be: a program may write many videos to one temporary path, and extract each under its own ID.
    """
    if not {output.name for output in first.outputs}.isdisjoint(output.name for output in second.outputs):
        return True
    if first.row_name != second.row_name:
        return False
    return first.metadata.is_local and compare_contents(first.metadata, second.metadata) is not Relation.REPLACED


def _add_outputs(video: SavedVideo, source: SavedSource, positions: dict[SavedOutput, int]) -> None:
    """Add a source's outputs to `video`, in place.

    If the video has moved, each output is replaced by a copy with the current path, which inherits the output's entry
    in `positions` (its place in the folder's listing). If the video was extracted again after the move, the superseded
    output goes to `video.former_outputs`. So does a stale duplicate.
    """
    newer_outputs = list(video.all_outputs) if source.is_former else []
    for original in source.outputs:
        output = original
        if source.metadata.path != video.path and source.metadata.is_local:
            former_paths = [path for path in original.metadata.source.known_paths if path != video.path]
            output = original.with_paths(video.path, former_paths)
            positions[output] = positions[original]
        replacement = _find_second_name(video, source, original)
        if replacement is not None:
            video.stale_duplicates[original] = replacement
        if replacement is not None or any(_supersedes(newer, output) for newer in newer_outputs):
            video.former_outputs.append(output)
        else:
            video.all_outputs.append(output)


def _find_second_name(video: SavedVideo, source: SavedSource, output: SavedOutput) -> SavedOutput | None:
    """Return the output that a run in a copied project has saved under a second name, instead of replacing `output`."""
    current = video.sources[0]
    if source is current or source.is_former or source.metadata.path in current.metadata.known_paths:
        return None
    if not may_have_default_name(output):  # the user has chosen its name
        return None
    has_digests = source.metadata.sample_digest is not None and current.metadata.sample_digest is not None
    if not has_digests or compare_contents(source.metadata, current.metadata) is Relation.REPLACED:
        return None
    for other in current.outputs:
        has_same_place = _get_destination(other) == _get_destination(output)
        is_second_name = has_same_place and other.name != output.name and may_have_default_name(other)
        if is_second_name and can_replace(other, output):
            return other
    return None


def _supersedes(newer: SavedOutput, older: SavedOutput) -> bool:
    """Return whether an output from after a rename hides an output from before it."""
    if _is_one_kind(newer, older):
        return newer.suffix == older.suffix
    # With a segment table, a renamed video is extracted without `overwrite`, so the user may want both outputs.
    return newer.metadata.source.segments is None and _outdates(newer, older)


def drop_copies(outputs: Sequence[SavedOutput]) -> list[SavedOutput]:
    """Remove redundant outputs of one video. If outputs differ only in their format or name, keep the first."""
    kept: list[SavedOutput] = []
    for output in outputs:
        if not any(_is_one_kind(other, output) for other in kept):
            kept.append(output)
    return kept


def can_replace(output: SavedOutput, other: SavedOutput) -> bool:
    """Given two outputs of identical videos, return whether `output` holds everything that `other` holds."""
    one, two = output.metadata, other.metadata
    if not one.source.has_segment(two.source.segment) or one.source.segments != two.source.segments:
        return False
    if one.source.columns != two.source.columns or not output.contents >= other.contents:
        return False
    return all(difference.effect is Effect.ASSUMED for difference in diff(one.provenance, two.provenance))


def _outdates(newer: SavedOutput, older: SavedOutput) -> bool:
    """Return whether `newer`, which has other values, would have replaced `older` if the video had kept its name."""
    if _get_destination(newer) != _get_destination(older):
        return False
    given_id = find_given_id(older)
    return resembles_file_name(newer) if given_id is None else given_id == find_given_id(newer)


def _get_destination(output: SavedOutput) -> Hashable:
    """Return a key for the place in which a video has only one output: a model's folder or dataset."""
    dataset = output.suffix if output.is_in_dataset else None
    return find_output_root(output), get_model_folder(output.metadata.provenance), dataset


def _is_one_kind(first: SavedOutput, other: SavedOutput) -> bool:
    if first.stored_metadata is None or other.stored_metadata is None or first.model_label != other.model_label:
        return False
    return is_one_kind(first.stored_metadata, other.stored_metadata)


def _follow_moves(sources: Sequence[SavedSource]) -> dict[SavedSource, SavedSource]:
    """Resolve the sources (video files, as outputs recorded them) that have moved since their extraction.

    If the same time range was extracted again after the move, the result has an entry `{old source: new source}`.
    Otherwise, the old source is updated in place with the file's current path.
    """
    successors = {}
    for group in _iter_linked_sources(sources):  # a group is one file under its successive paths
        group.sort(key=lambda source: (source.is_gone, -len(source.metadata.known_paths)))
        current = group[0]  # prefer a source that exists, and then the source that has moved most often
        by_segment: dict[tuple[Segment | None, str], SavedSource] = {}
        for source in group:
            if current.is_gone and not may_be_moved(source.metadata, current.metadata):
                continue
            # The first source of each time range, in the order above, supersedes the others.
            successor = by_segment.setdefault((source.metadata.segment, source.row_name), source)
            if source.is_gone and successor is not source:
                successors[source] = successor
            elif source.is_gone:  # not extracted again after the move, so only update where its file is
                source.path, source.is_missing, source.relation = current.path, current.is_missing, current.relation
                source.replaced_copy = current.replaced_copy
    return successors


def _link_sources(sources: Sequence[SavedSource]) -> dict[SavedSource, list[SavedSource]]:
    """Link each moved source, in both directions, to the sources with the same content at its former paths."""
    moved = [source for source in sources if source.metadata.former_paths]
    if not moved:
        return {}
    by_path = defaultdict[str, list[SavedSource]](list)
    for source in sources:
        for path in {*source.metadata.known_paths, source.path}:
            by_path[path].append(source)
    links = defaultdict[SavedSource, list[SavedSource]](list)
    for source in moved:
        for path in source.metadata.former_paths or ():
            for other in by_path.get(path, ()):
                if other is not source and compare_contents(source.metadata, other.metadata) is not Relation.REPLACED:
                    links[source].append(other)
                    links[other].append(source)
    return links


def _iter_linked_sources(sources: Sequence[SavedSource]) -> Iterator[list[SavedSource]]:
    """Yield groups of sources that describe one file before and after it was moved, once or several times."""
    links = _link_sources(sources)
    seen = set[SavedSource]()
    for first in links:
        group = []
        pending = [first]
        while pending:
            source = pending.pop()
            if source not in seen:
                seen.add(source)
                group.append(source)
                pending += links[source]
        if group:
            yield group


def choose_outputs(videos: Sequence[SavedVideo]) -> None:
    """Fill each video's `outputs` in place with its first output of each model.

    Commands use it only if the video's other outputs of that model are interchangeable: see `check_no_choice`.
    """
    for video in videos:
        for output in video.all_outputs:
            chosen = video.outputs.setdefault(output.model_label, output)
            if chosen is output or not video.sources:
                continue
            # An ID from before a rename is kept, but is not the default.
            if chosen.metadata.source.default_name == "" and chosen.name in video.former_names:
                video.outputs[output.model_label] = output
