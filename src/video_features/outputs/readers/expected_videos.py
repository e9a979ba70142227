"""The videos that the runs in an output folder were given, as far as they still count, and what is saved of each."""

from __future__ import annotations

import json
import os
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import takewhile
from typing import TYPE_CHECKING

from ...media.video_spec import Video
from ...storage.locations import is_remote, local_address, relative_parent, to_local_path
from ..provenance import Provenance, segment_as_json
from ..run_log import LoggedOutcome, RunLog, RunMetadata
from .base import SavedOutput
from .saved_videos import SavedVideo

if TYPE_CHECKING:
    from .index import OutputIndex


@dataclass(frozen=True)
class ExpectedVideo:
    """A video of a run.

    Attributes:
        run: The latest run that was given the video.
        saved_video: The video in the output folder, which may have moved since.
        outputs: Its outputs of the run's model, in any format and with any settings.
        is_listed: False if only its outputs suggest that the run was given the video.
    """

    video: Video
    run: RunMetadata
    saved_video: SavedVideo | None
    outputs: list[SavedOutput]
    is_listed: bool = True


@dataclass
class RunGroup:
    """The runs that extracted one feature with the same settings into the same format and layout, latest first."""

    provenance: Provenance
    run_log: RunLog
    runs: list[RunMetadata] = field(default_factory=list)

    def get_latest_outcome(self, video: Video) -> LoggedOutcome | None:
        return self.run_log.get_latest_outcome(self.provenance.feature, self.provenance.model_name, video, reread=False)

    def iter_videos(self, index: OutputIndex) -> Iterator[ExpectedVideo]:
        """Yield each video once, however often it has moved. A streamed list gives those with an outcome."""
        label = self.provenance.model_label
        seen = set[Hashable]()
        for run in self.runs:
            videos = self.run_log.list_logged_videos(self.provenance) if run.videos is None else run.videos
            for video in videos:
                key = video.key()
                if key in seen:
                    continue
                seen.add(key)
                saved_video = index.get_by_path(video.path, video.segment, video.id)
                if saved_video is None and run.folders and not is_remote(video.path):
                    address = local_address(to_local_path(video.path), run.folders)
                    saved_video = index.get_by_path(address, video.segment, video.id)
                if saved_video is None:
                    if not self._is_obsolete(video, run, index):
                        yield ExpectedVideo(video, run, None, [])
                elif (saved_video, video.id) not in seen:
                    seen.add((saved_video, video.id))
                    outputs = [output for output in saved_video.all_outputs if output.model_label == label]
                    if video.id is not None:
                        outputs = [output for output in outputs if output.name.rpartition("/")[2] == video.id]
                    if outputs or saved_video.path == video.path or not self._is_obsolete(video, run, index):
                        yield ExpectedVideo(video, run, saved_video, outputs)

    def iter_unlogged_videos(self, index: OutputIndex, logged: Iterable[ExpectedVideo]) -> Iterator[ExpectedVideo]:
        """Yield the other videos with outputs of this model, if a list was streamed.

        Ray's workers write outputs before the driver logs them, so an interrupted run leaves some without an outcome.
        """
        run = next((run for run in self.runs if run.videos is None), None)
        if run is None:
            return
        seen = {output.name for expected in logged for output in expected.outputs}
        for saved_video in index.videos:
            outputs = [
                output for output in saved_video.all_outputs if output.model_label == self.provenance.model_label
            ]
            if outputs and seen.isdisjoint(output.name for output in outputs):
                times = segment_as_json(saved_video.segment) or {}
                start, end = times.get("start_seconds"), times.get("end_seconds")
                video = Video(saved_video.path, start, end, outputs[0].name.rpartition("/")[2])
                yield ExpectedVideo(video, run, saved_video, outputs, is_listed=False)

    def is_total_known(self, num_videos: int) -> bool:
        """Return False if a streamed list was not read to its end, and no later run had all `num_videos` videos."""
        for run in self.runs:
            if run.num_videos is None:
                return False
            if run.num_videos >= num_videos:
                return True
        return True

    def _is_obsolete(self, video: Video, run: RunMetadata, index: OutputIndex) -> bool:
        """Return whether an input without outputs no longer counts: it was deleted or mistyped, or is a folder."""
        if is_remote(video.path):
            return False
        path = to_local_path(video.path)
        if os.path.isdir(path):  # noqa: PTH112  # refused as a folder of frames, and then searched for videos
            return index.has_videos_below(path) and not _is_finished(self.get_latest_outcome(video))
        if os.path.lexists(path):
            return False
        was_found = any(relative_parent(folder, video.path) is not None for folder in run.folders)
        if was_found and run is not self.runs[0]:
            return True
        later_runs = takewhile(lambda other: other is not run, self.runs)
        return _is_finished(self.get_latest_outcome(video)) or any(_has_scanned(later, video) for later in later_runs)


def _has_scanned(run: RunMetadata, video: Video) -> bool:
    """Return whether a run has listed the folder that a video would be in."""
    subfolders = [relative_parent(folder, video.path) for folder in run.folders]
    if run.settings.recursive:
        return any(subfolder is not None for subfolder in subfolders)
    return "." in subfolders


def _is_finished(outcome: LoggedOutcome | None) -> bool:
    return outcome is not None and outcome.status != "failed"


def list_run_groups(run_log: RunLog) -> list[RunGroup]:
    """Group the registered runs, latest first. Raises OutputError if there are none."""
    groups: dict[str, RunGroup] = {}
    for run in run_log.list_runs():
        settings = {name: value for name, value in run.get_recorded_settings().items() if name != "input_root"}
        for provenance in run.features:
            key = json.dumps([provenance.feature, provenance.get_compared_settings(), settings], sort_keys=True)
            groups.setdefault(key, RunGroup(provenance, run_log)).runs.append(run)
    return list(groups.values())


def get_extractor_names(groups: Iterable[RunGroup]) -> dict[str, str]:
    """Return the latest name other than its feature that a run was given for each model, by `model_label`."""
    names: dict[str, str] = {}
    for group in groups:
        for run in group.runs:
            for name, provenance in zip(run.names, run.features, strict=False):
                if name != provenance.feature:
                    names.setdefault(provenance.model_label, name)
    return names
