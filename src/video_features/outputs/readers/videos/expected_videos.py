"""Lists the input videos of an output folder's logged runs, each with the outputs that were saved for it."""

import os
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple, Protocol

from ....media.sources.lerobot_info import guess_dataset
from ....media.sources.source_paths import source_exists
from ....media.timeline.segments import Segment
from ....media.video_spec import Video, has_empty_range
from ....settings.shared import Effect
from ....storage.paths.locations import (
    URL_PREFIX,
    LocalAddresses,
    absolute_path,
    is_remote,
    local_address,
    relative_parent,
    to_local_path,
)
from ....storage.paths.member_paths import get_holding_file, is_archive
from ....storage.paths.spellings import fold_name
from ...comparison.comparer import find_conflicts
from ...comparison.policies import INTERCHANGE
from ...provenance import Provenance
from ...run_log import LoggedOutcome, RunLog, RunMetadata
from ...source_metadata import segment_as_json
from ..base import SavedOutput
from ..caching.catalog_entry import get_segment_key
from .name_origins import get_relative_location
from .output_listing import OutputListing
from .saved_videos import SavedVideo


class VideoIndex(Protocol):
    """The part of `OutputIndex` in which a run's videos are looked up."""

    listing: OutputListing

    def get_by_path(self, path: str, segment: Segment | None, id: str | None = None) -> SavedVideo | None: ...
    def has_videos_below(self, folder: Path) -> bool: ...


class ExpectedVideo(NamedTuple):
    """An input video of a logged run, with the outputs that exist for it.

    Attributes:
        run: The latest run that was given the video.
        saved_video: The video in the output folder, which may have moved since.
        outputs: Its outputs of the run's model, in any format and with any settings.
        is_listed: Whether the run log mentions the video. False if the video is known only from its outputs.
        is_settled: Whether a finished output was found under the video's logged path. The video's file was then not
            looked up, so `saved_video` is None.
    """

    video: Video
    run: RunMetadata
    saved_video: SavedVideo | None
    outputs: list[SavedOutput]
    is_listed: bool = True
    is_settled: bool = False


@dataclass
class RunGroup:
    """The runs that extracted one feature with the same settings into the same format and layout, latest first.

    Attributes:
        is_superseded: Whether the model has had a later run with other settings.
    """

    provenance: Provenance
    run_log: RunLog
    runs: list[RunMetadata] = field(default_factory=list)
    is_superseded: bool = False
    # {video of a moved project: the video as the runs have logged it, latest first}
    _logged_as: dict[Video, dict[Video, None]] = field(default_factory=dict)

    def get_latest_outcome(self, video: Video) -> LoggedOutcome | None:
        feature, model = self.provenance.feature, self.provenance.model_name
        for logged in (video, *self._logged_as.get(video, ())):
            outcome = self.run_log.get_latest_outcome(feature, model, logged, reread=False)
            if outcome is not None:
                return outcome
        return None

    def iter_videos(
        self, index: VideoIndex, is_finished: Callable[[SavedOutput, RunMetadata], bool] | None = None
    ) -> Iterator[ExpectedVideo]:
        """Yield each input video of the runs once, even if the runs logged it under several paths.

        Args:
            is_finished: Checks an output that was saved under a video's logged path. If it returns True, the video is
                yielded with `is_settled` set, and the slower search for the video's file is skipped.
        """
        located = set[Hashable]()
        yielded_keys = defaultdict[str | None, set[int]](set)  # the catalog keys of yielded outputs, by video ID
        # By case-folded path. On a case-insensitive file system, two runs may have logged one file as `a.mp4` and
        # `A.mp4`.
        latest_spellings: dict[str, str] = {}
        for video, run, addresses in self._iter_distinct_inputs():
            path = video.path
            latest_spelling = latest_spellings.setdefault(fold_name(path), path)
            # Try the quick lookup by logged path first, and then the full search.
            expected = None
            if is_finished is not None and path == latest_spelling:
                expected = _find_finished_in_place(video, run, index, addresses, is_finished)
            if expected is None:
                expected = self._locate(video, run, index, located)
            if expected is None:
                continue  # already yielded, or no longer an input
            keys = [output.entry.key for output in expected.outputs if output.entry.key]
            if yielded_keys[video.id].isdisjoint(keys):  # a moved video is listed under both of its paths
                yielded_keys[video.id].update(keys)
                yield expected

    def iter_unfinished(self, index: VideoIndex) -> Iterator[Video]:
        """Yield the input videos that have no output of this model."""
        label = self.provenance.model_label
        for expected in self.iter_videos(index, is_finished=lambda output, run: output.model_label == label):
            if not expected.outputs:
                yield expected.video

    def _iter_distinct_inputs(self) -> Iterator[tuple[Video, RunMetadata, LocalAddresses]]:
        """Yield each input video once, with the latest run that had it.

        A run that streamed its input list did not save the list, so only its videos with a logged outcome are known.
        """
        seen = set[Video]()
        latest_runs: dict[tuple[str, str], RunMetadata] = {}  # by path and ID
        for run in self.runs:
            videos = self.run_log.list_logged_videos(self.provenance) if run.videos is None else run.videos
            addresses = LocalAddresses(run.folders)
            for video in self._follow_archives(videos, run):
                # An ID names one output, so a later run's time range replaces an earlier run's.
                is_replaced = video.id is not None and latest_runs.setdefault((video.path, video.id), run) is not run
                if video not in seen and not is_replaced:
                    seen.add(video)
                    yield video, run, addresses

    def _follow_archives(self, videos: Iterable[Video], run: RunMetadata) -> Iterator[Video]:
        """Yield the videos, with each archive replaced by its members that have a logged outcome.

        The archive itself is yielded too if it is damaged, or if no run has read it yet.
        """
        for video in videos:
            if not is_archive(video.shown):
                yield video
                continue
            yield from self._logged_members.get(video.path, ())
            if not self._is_expanded(video, run):
                yield video

    def _is_expanded(self, archive: Video, run: RunMetadata) -> bool:
        """Return whether another run has read an archive, so that the archive itself no longer counts as an input.

        If the archive has failed, only a run after `run` can clear that failure.
        """
        has_outcome = self.get_latest_outcome(archive) is not None
        is_later = True
        # The runs are sorted latest first, so the runs that come before `run` here started after it.
        for other_run, (paths, containing_files) in zip(self.runs, self._listed_paths, strict=True):
            is_later = is_later and other_run is not run
            if archive.path in paths:  # that run also lists the archive itself as an input
                continue
            lists_members = archive.path in containing_files
            if lists_members and (is_later or not has_outcome):
                return True
            if is_later and not has_outcome and has_scanned(other_run, archive):  # the archive has no videos
                return True
        return False

    @cached_property
    def _listed_paths(self) -> list[tuple[set[str], set[str]]]:
        """For each run, its input paths, and the files that contain them: an archive, or else the path itself."""
        by_run = [{video.path for video in run.videos or ()} for run in self.runs]
        return [(paths, set(map(get_holding_file, paths))) for paths in by_run]

    @cached_property
    def _logged_members(self) -> dict[str, list[Video]]:
        members = defaultdict[str, list[Video]](list)
        for video in self.run_log.list_logged_videos(self.provenance):
            archive = get_holding_file(video.path)
            if archive != video.path:
                members[archive].append(video)
        return members

    def _locate(self, video: Video, run: RunMetadata, index: VideoIndex, seen: set[Hashable]) -> ExpectedVideo | None:
        """Find a video's outputs, and add the video to `seen`.

        Returns None if the video is already in `seen`, or if it has no outputs and is no longer a valid input.
        """
        saved_video = _find_saved_video(video, run, index)
        if saved_video is not None and _is_replaced_in_copy(saved_video) and self._is_continued_in_copy(video, run):
            return None  # the later run's input counts instead
        moved = run.relocate(video)
        # Only the outputs distinguish a moved video from another of the same name.
        if moved is not video and (saved_video is None or _has_place(saved_video, moved.path)):
            self._logged_as.setdefault(moved, {})[video] = None
            video = moved
            saved_video = saved_video or _find_saved_video(video, run.relocated, index)
        if saved_video is None:
            if video in seen or self._is_obsolete(video, run, index):
                return None
            seen.add(video)
            return ExpectedVideo(video, run, None, [])
        if (saved_video, video.id) in seen:
            return None
        seen.add((saved_video, video.id))
        outputs = self._list_model_outputs(saved_video)
        if video.id is not None:
            outputs = [output for output in outputs if output.entry.stem == video.id]
        # The lookup may have led to a video at another path, which has no outputs for this input.
        is_elsewhere = saved_video.path != video.path or (saved_video.is_missing and self.is_superseded)
        if not outputs and is_elsewhere and self._is_obsolete(video, run, index):
            return None
        return ExpectedVideo(video, run, saved_video, outputs)

    def iter_unlogged_videos(self, index: VideoIndex, names: Iterable[str]) -> Iterator[ExpectedVideo]:
        """Yield the videos that have outputs of this model, but are not in the log. `names` are the known output names.

        This applies only to runs that streamed their input list, and so did not save it. Ray's workers write outputs
        before the driver logs them, so an interrupted run leaves some outputs unlogged.
        """
        run = next((run for run in self.runs if run.videos is None), None)
        if run is None:  # every run has saved its input list
            return
        known_names = set(names)
        unseen = [position for position, output in enumerate(index.listing.outputs) if output.name not in known_names]
        for saved_video in index.listing.list_videos(unseen):
            outputs = self._list_model_outputs(saved_video)
            if outputs and known_names.isdisjoint(output.name for output in outputs):
                times = segment_as_json(saved_video.segment) or {}
                start, end = times.get("start_seconds"), times.get("end_seconds")
                video_id = outputs[0].name.rpartition("/")[2]
                video = Video(saved_video.path, start, end, video_id)
                yield ExpectedVideo(video, run, saved_video, outputs, is_listed=False)

    def _list_model_outputs(self, video: SavedVideo) -> list[SavedOutput]:
        return [output for output in video.all_outputs if output.model_label == self.provenance.model_label]

    def is_total_known(self, num_videos: int) -> bool:
        """Return whether `num_videos` is the true number of inputs, and not only a lower bound.

        The total is unknown if a run stopped partway through a streamed list, unless a later run had at least
        `num_videos` inputs.
        """
        for run in self.runs:
            if run.num_videos is None:
                return False
            if run.num_videos >= num_videos:
                return True
        return True

    def _is_obsolete(self, video: Video, run: RunMetadata, index: VideoIndex) -> bool:
        """Return whether a logged input without outputs should be ignored, instead of being reported as unfinished.

        That is the case for a deleted video, a mistyped path, a folder whose videos were extracted individually, and a
        video of the project from which this one was copied.
        """
        if is_remote(video.path):
            return False
        if self._is_continued_in_copy(video, run):
            return True
        # A LeRobot episode that was pruned or renumbered leaves its file behind.
        is_former_episode = video.id is not None and run is not self.runs[0] and guess_dataset(video.path)
        if is_former_episode and _is_finished(self.get_latest_outcome(video)):
            return True
        path = to_local_path(video.path)
        # A run may have rejected the folder as a sequence of frames, before a later run searched it for videos.
        if os.path.isdir(path):  # noqa: PTH112
            return index.has_videos_below(path) and not _is_finished(self.get_latest_outcome(video))
        if os.path.lexists(path) or source_exists(path):
            return False
        if self.is_superseded:  # the file is gone, and so are the run's settings
            return True
        folders = (*run.folders, *run.relocated.folders)
        is_from_folder_scan = any(relative_parent(folder, video.path) is not None for folder in folders)
        # The file is gone. Ignore it if only an older run's scan found it (`runs[0]` is the latest run).
        if is_from_folder_scan and run is not self.runs[0]:
            return True
        # Also ignore it if it was deleted after its extraction, or if a later run has scanned its folder.
        later_runs = takewhile(lambda other: other is not run, self.runs)
        is_rescanned = any(has_scanned(later.relocated, video) for later in later_runs)
        return is_rescanned or _is_finished(self.get_latest_outcome(video))

    def _is_continued_in_copy(self, video: Video, run: RunMetadata) -> bool:
        """Return whether a later run had the input that corresponds to `video` in a copy of the project.

        With the outputs in `/copy/out`, the input `/copy/videos/a.mp4` corresponds to `/original/videos/a.mp4`.
        """
        root = run.settings.output_path
        if run is self.runs[0] or not isinstance(root, Path):
            return False
        root, path = absolute_path(root), Path(video.path)
        later_runs = takewhile(lambda other: other is not run, self.runs)
        later_inputs = self._input_keys[: len(list(later_runs))]
        for copy in takewhile(lambda folder: not path.is_relative_to(folder), root.parents):
            for original in path.parents:
                key = str(copy / path.relative_to(original)), video.start_seconds, video.end_seconds, video.id
                if any(key in inputs for inputs in later_inputs):
                    # A failed or pending video may be a mere namesake, unless its project has an output folder too.
                    has_output_folder = os.path.isdir(original / root.relative_to(copy))  # noqa: PTH112
                    return has_output_folder or _is_finished(self.get_latest_outcome(video))
        return False

    @cached_property
    def _input_keys(self) -> list[set[Hashable]]:
        """For each run, the keys of its inputs."""
        return [{video.key() for video in run.videos or ()} for run in self.runs]


def _find_saved_video(video: Video, run: RunMetadata, index: VideoIndex) -> SavedVideo | None:
    """Look up an input by its logged path, then by the form of that path that metadata stores, and then in a copy."""
    if has_empty_range(video):
        return None
    saved_video = index.get_by_path(video.path, video.segment, video.id)
    if saved_video is not None or is_remote(video.path):
        return saved_video
    address = video.path
    if run.folders:
        address = local_address(to_local_path(video.path), run.folders)
        saved_video = index.get_by_path(address, video.segment, video.id)
    return saved_video or _find_in_copy(address, video, index)


def _is_replaced_in_copy(video: SavedVideo) -> bool:
    return any(source.replaced_copy for source in video.sources)


def _has_place(video: SavedVideo, path: str) -> bool:
    """Return whether `path` holds the video, or the file that has replaced it."""
    return video.path == path or any(source.replaced_copy == path for source in video.sources)


def _find_in_copy(address: str, video: Video, index: VideoIndex) -> SavedVideo | None:
    """Return the video that a copy of the project has in place of `address`, whatever the original has there now."""
    positions = index.listing.lookup.find_recorded_path(address)
    if not positions:
        return None
    place = get_relative_location(index.listing.outputs[positions[0]])
    if place is None or place == address:
        return None
    return index.get_by_path(place, video.segment, video.id)


def _find_finished_in_place(
    video: Video,
    run: RunMetadata,
    index: VideoIndex,
    addresses: LocalAddresses,
    is_finished: Callable[[SavedOutput, RunMetadata], bool],
) -> ExpectedVideo | None:
    """Look for a finished output that was saved under the video's logged path, time range and ID.

    Returns the video together with that output, or None if there is no such output.
    """
    if has_empty_range(video):
        return None
    lookup = index.listing.lookup
    path = video.path
    if not lookup.find_recorded_path(path) and not URL_PREFIX.match(path):
        path = addresses.get(path)  # metadata may store a local path in another form than the run log does
    segment_key = get_segment_key(video.segment) if video.is_part else ""
    for position in lookup.find_recorded_range(path, segment_key):
        output = index.listing.outputs[position]
        entry = output.entry
        # `entry.key` is 0 if the output is not in the catalog. A video without an ID accepts any file stem.
        is_match = entry.key and video.id in (None, entry.stem)
        if is_match and is_finished(output, run):
            return ExpectedVideo(video, run, None, [output], is_settled=True)
    return None


def has_scanned(run: RunMetadata, video: Video) -> bool:
    """Return whether a run has listed the folder that a video would be in."""
    subfolders = [relative_parent(folder, video.path) for folder in run.folders]
    if run.settings.recursive:
        return any(subfolder is not None for subfolder in subfolders)
    return "." in subfolders


def _is_finished(outcome: LoggedOutcome | None) -> bool:
    return outcome is not None and outcome.status != "failed"


def list_run_groups(run_log: RunLog) -> list[RunGroup]:
    """Group the registered runs, latest first. Raises OutputError if there are none."""
    groups: list[RunGroup] = []
    group_by_id: dict[int, RunGroup] = {}  # by the `id` of a provenance, which runs with the same settings share
    for run in run_log.list_runs():
        for provenance in run.features:
            if id(provenance) not in group_by_id:
                group = next((group for group in groups if _is_continued_by(group, provenance, run)), None)
                if group is None:
                    is_superseded = any(later.provenance.model_label == provenance.model_label for later in groups)
                    group = RunGroup(provenance, run_log, is_superseded=is_superseded)
                    groups.append(group)
                group_by_id[id(provenance)] = group
            group_by_id[id(provenance)].runs.append(run)
    return groups


def _is_continued_by(group: RunGroup, provenance: Provenance, run: RunMetadata) -> bool:
    """Return whether the later runs of a group go on with the work of an earlier run."""
    earlier, later = (one.get_recorded_settings() | {"input_root": ""} for one in (run, group.runs[0]))
    differences = find_conflicts(provenance, group.provenance, INTERCHANGE - {Effect.PREDICTIONS})
    # Since the corrections exist, a run checks what a difference does to each video of earlier runs.
    has_checked = not group.provenance.predates_corrections
    return earlier == later and all(has_checked and difference.depends_on_video for difference in differences)


def get_extractor_names(groups: Iterable[RunGroup]) -> dict[str, str]:
    """Return `{model label: name that the user last passed to extract}`, for names that differ from the feature."""
    names: dict[str, str] = {}
    for group in groups:
        for run in group.runs:
            for name, provenance in zip(run.names, run.features, strict=False):
                if name != provenance.feature:
                    names.setdefault(provenance.model_label, name)
    return names
