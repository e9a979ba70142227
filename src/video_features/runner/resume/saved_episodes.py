"""Compares the outputs of LeRobot episodes with their dataset, whose folder is a complete list of episodes."""

import logging
import os
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from functools import cache, cached_property
from pathlib import Path, PurePath

from ...errors import VideoFeaturesError, escape_unprintable, pluralize
from ...inputs.tables.episode_lengths import Episode
from ...inputs.tables.lerobot import EpisodeCells, EpisodeSelector, list_all_episodes
from ...media.checks.placeholders import describe_pointer_file
from ...media.identification.fingerprint import Fingerprint
from ...media.sources.lerobot_info import guess_dataset, is_dataset
from ...media.video_spec import Video
from ...messages import Hint, Message
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.caching.catalog_entry import get_segment_key
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.name_origins import may_have_default_name
from ...outputs.readers.videos.relation import get_fingerprint, relate
from ...outputs.readers.videos.saved_videos import SavedSource
from ...settings import RunSettings
from ...storage.paths.locations import absolute_path, is_remote
from ..run_context import RunContext
from .prune_scope import PruneScope
from .removals import Removal, add_replaceable_outputs

log = logging.getLogger(__name__)

EPISODE_NAME = re.compile(r"episode_\d{6,}_(?P<camera>.+)")
MAX_START_ERROR_SECONDS = 0.1  # a saved range starts within a frame of `from_timestamp`
MAX_NAMED_OUTPUTS = 4


def list_datasets(videos: Iterable[object]) -> set[str]:
    """Return the folders of the datasets from which these inputs were listed."""
    rows = (video.columns for video in videos if isinstance(video, Video))
    return {cells.dataset for cells in rows if isinstance(cells, EpisodeCells) and cells.dataset is not None}


def keep_saved_ranges(videos: Iterable[Video], context: RunContext) -> Iterator[Video]:
    """Yield the videos. An episode gets its `legacy_range` if its outputs have that range, so that they resume."""
    labels = {provenance.model_label for provenance in context.provenance.values()}
    saved = None
    for video in videos:
        if context.known is None or not isinstance(video.columns, EpisodeCells) or not video.columns.legacy_range:
            yield video
            continue
        if saved is None:
            context.known.check_complete()
            saved = _group_by_stem(context.known.list_outputs())
        start, end = video.columns.legacy_range
        legacy = replace(video, start_seconds=start, end_seconds=end)
        outputs = saved.get(legacy.named(PurePath(video.path).stem), [])
        outputs = [output for output in outputs if output.model_label in labels] or outputs
        ranges = {output.entry.segment_key for output in outputs} - {get_segment_key(video.segment)}
        yield legacy if get_segment_key(legacy.segment) in ranges else video


def _group_by_stem(index: OutputIndex) -> dict[str, list[SavedOutput]]:
    by_stem = defaultdict[str, list[SavedOutput]](list)
    for output in index.listing.outputs:
        by_stem[output.entry.stem].append(output)
    return by_stem


class SurplusOutputs:
    """The outputs of deleted episodes, and of files that a scan has read whole.

    The episode tables are read again, so an episode that the run has left out does not count as deleted.
    """

    def __init__(self, datasets: Collection[str], index: OutputIndex, run: RunSettings) -> None:
        self._index = index
        self._run = run
        self._roots = {*datasets, *map(os.path.realpath, datasets)}
        local = [dataset for dataset in datasets if not is_remote(dataset)]
        self._scope = PruneScope(index, local, replace(run, pattern=None, recursive=True))
        self._get_fingerprint = cache(_get_episode_fingerprint)
        self._resolve_folder = cache(os.path.realpath)
        self._episodes: list[Episode] = []
        self._names_by_root: dict[str | None, set[str]] = {}
        try:
            episodes_by_dataset = {dataset: list_all_episodes(dataset) for dataset in datasets}
        except (VideoFeaturesError, OSError) as error:
            log.log(logging.WARNING if run.prune else logging.DEBUG, "%s, so no episode is pruned", error)
            episodes_by_dataset = {}
        for dataset, episodes in episodes_by_dataset.items():
            self._episodes += episodes
            names = {episode.row.cells["id"] for episode in episodes}
            self._names_by_root |= {dataset: names, os.path.realpath(dataset): names}
        self._names = {episode.row.cells["id"] for episode in self._episodes}
        self._cameras = {episode.row.cells["camera"].replace("/", "_") for episode in self._episodes}

    def decide_removals(self) -> list[Removal]:
        """Return what `prune` removes. The only features of an episode that was merely renumbered are kept."""
        selector, saved = EpisodeSelector(self._run.pattern), _group_by_stem(self._index)
        removals = []
        for source, output in self._deleted:
            if not self._covers(source) or not selector.select(_get_path_in_dataset(source), _parse_camera(output)):
                continue
            outputs_by_copy = [
                [own for own in saved.get(name, []) if relate(own.metadata.source, video).has_same_content]
                for name, video in self._iter_possible_copies(source)
            ]
            removal = Removal(replace(source, outputs=[output]), gone=source, is_episode=True)
            add_replaceable_outputs(removal, outputs_by_copy, is_renamed=False)
            if removal.outputs:
                removals.append(removal)
        return removals

    def warn(self, removals: Iterable[Removal]) -> None:
        """Name the surplus outputs that remain after these removals."""
        removed = {output for removal in removals for output in removal.outputs}
        deleted = {output.name for _, output in self._deleted if output not in removed}
        hint = Hint("delete their outputs")
        if not self._run.prune and any(self._covers(source) for source, _ in self._deleted):
            hint = Hint("{prune} removes their outputs", prune=True)
            if self._run.shard or self._run.pattern:
                hint = Hint("a run over the whole dataset with {prune} removes their outputs", prune=True)
        _warn(deleted, "episodes that are no longer in the dataset", hint)
        scanned = {output.name for source, output in self._unlisted if self._is_from_scan(source, output)} - deleted
        # Without IDs, an episode that has its own file is saved under the same name as in a scan.
        has_joined_files = any(episode.row.cells["end_seconds"] is not None for episode in self._episodes)
        if has_joined_files or any(map(_parse_camera, self._index.listing.outputs)):
            _warn(scanned, "whole files of the dataset, from a scan", Hint("they repeat the episodes, so delete them"))

    def _covers(self, source: SavedSource) -> bool:
        """Return whether a file was in one of the run's datasets, and not in another dataset in a subfolder."""
        dataset = guess_dataset(source.path)
        if dataset is None or dataset in self._roots:
            return self._scope.covers(source)
        is_nested = any(PurePath(root) in PurePath(dataset).parents for root in self._roots)
        return self._scope.covers(source) and not (is_nested and is_dataset(dataset))

    def _is_from_scan(self, source: SavedSource, output: SavedOutput) -> bool:
        is_whole_file = source.metadata.segment is None and guess_dataset(source.path) in self._roots
        return is_whole_file and may_have_default_name(output)

    @cached_property
    def _unlisted(self) -> list[tuple[SavedSource, SavedOutput]]:
        if not self._names or all(output.name in self._names for output in self._index.listing.outputs):
            return []
        sources = [source for video in self._index.videos for source in video.sources]
        return [(source, one) for source in sources for one in source.outputs if one.name not in self._names]

    @cached_property
    def _deleted(self) -> list[tuple[SavedSource, SavedOutput]]:
        deleted = []
        for source, output in self._unlisted:
            dataset = guess_dataset(source.path)
            if "/" in output.name:
                dataset = self._find_mirrored_dataset(output)
                if dataset is None or not self._covers(source):
                    continue  # the user's copy, or another dataset in a mirrored layout
            if output.entry.stem in self._names_by_root.get(dataset, self._names):
                continue
            camera = _parse_camera(output)
            is_own = dataset in self._roots or self._covers(source)  # another dataset may have the same cameras
            if (camera in self._cameras and is_own) or (_is_in_camera_folder(source, camera) and self._covers(source)):
                deleted.append((source, output))
        return deleted

    def _find_mirrored_dataset(self, output: SavedOutput) -> str | None:
        """Return the run's dataset that an output's folder mirrors.

        The saved path of the video cannot decide this, because datasets may share their videos through a symlink.
        """
        if not isinstance(self._run.input_root, Path):
            return None
        folders = (absolute_path(self._run.input_root) / output.name).parents
        return next((folder for folder in map(self._resolve_folder, folders) if folder in self._roots), None)

    def _iter_possible_copies(self, source: SavedSource) -> Iterator[tuple[str, str]]:
        """Yield the ID and file of each episode that starts when `source` does, and may have its content."""
        start = 0.0 if source.metadata.segment is None else float(source.metadata.segment.start)
        for row, video, _ in self._episodes:
            if abs((row.cells["start_seconds"] or 0) - start) < MAX_START_ERROR_SECONDS:
                relation = relate(source.metadata, video, self._get_fingerprint(video), in_full=False)
                if not relation.is_gone:
                    yield row.cells["id"], video


def _get_episode_fingerprint(video: str) -> Fingerprint | None:
    """A Git LFS pointer has no fingerprint, because it says nothing about the video's content."""
    return None if describe_pointer_file(Path(video)) else get_fingerprint(video)


def _get_path_in_dataset(source: SavedSource) -> str:
    return source.path.removeprefix(guess_dataset(source.path) or "").replace("\\", "/").lstrip("/")


def _is_in_camera_folder(source: SavedSource, camera: str) -> bool:
    return guess_dataset(source.path) is not None and camera in PurePath(_get_path_in_dataset(source)).parts[1:]


def _parse_camera(output: SavedOutput) -> str:
    match = EPISODE_NAME.fullmatch(output.entry.stem)
    return "" if match is None else match["camera"]


def _warn(names: Collection[str], kind: str, hint: Hint) -> None:
    if names:
        listed = ", ".join(sorted(names)[:MAX_NAMED_OUTPUTS])
        if len(names) > MAX_NAMED_OUTPUTS:
            listed += f" and {pluralize(len(names) - MAX_NAMED_OUTPUTS, 'other')}"
        log.warning(Message("the output folder has features of {}: {}", kind, escape_unprintable(listed), hints=[hint]))
