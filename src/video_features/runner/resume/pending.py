"""Lists the outputs that the runs in a folder have not produced, cheaply enough to be polled."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from ...errors import strip_location
from ...inputs.scanning.archive_scan import find_sequential_archive, is_whole_archive
from ...inputs.tasks import Task, iter_tasks
from ...media import Identity, identify
from ...media.video_spec import Video
from ...outputs.base import Sink
from ...outputs.provenance import Provenance
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.expected_videos import ExpectedVideo, RunGroup
from ...outputs.sink_factory import create_sink
from ...results import NOT_APPLICABLE
from ...settings import RunSettings
from ...storage.locks.leases import LeaseHolder
from ...storage.paths.locations import is_redacted, is_remote
from ...storage.paths.member_paths import split_member_path
from .known_videos import KnownVideos
from .output_names import OutputNames


@dataclass(frozen=True)
class UnfinishedOutput:
    """An output that has failed or is pending. `failure` is the reason, and `holder` the process working on it."""

    video: Video
    provenance: Provenance
    failure: str | None = None
    holder: LeaseHolder | None = None


def iter_unfinished(index: OutputIndex, groups: Sequence[RunGroup]) -> Iterator[UnfinishedOutput]:
    """Yield the outputs of these runs that have failed or are pending. No output is opened."""
    for group in groups:
        pending = []
        for expected in group.iter_videos(index):
            logged = group.get_latest_outcome(expected.video)
            if logged is not None and logged.status == "failed":
                if expected.saved_video is not None and expected.outputs and not expected.saved_video.is_changed:
                    continue  # the video has valid outputs; a run with conflicting settings logged the failure
                reason = strip_location(logged.reason, logged.location)
                yield UnfinishedOutput(expected.video, group.provenance, failure=reason)
            # A video without outputs is pending, unless the feature does not apply to it (no audio, for example).
            elif not expected.outputs and (logged is None or logged.status != NOT_APPLICABLE):
                pending.append(expected)
        yield from _iter_pending(index, group, pending)


def _iter_pending(index: OutputIndex, group: RunGroup, pending: Sequence[ExpectedVideo]) -> Iterator[UnfinishedOutput]:
    """Yield the outputs of pending videos. For a local video, include the process that has claimed it, if any."""
    local = []
    for expected in pending:
        # Finding the claim needs the output name, which for a remote video would cost a network request.
        if is_remote(expected.video.path):
            yield UnfinishedOutput(expected.video, group.provenance)
        else:
            local.append(expected)
    if local:
        sink = create_sink(group.runs[0].settings)
        for task in iter_expected_tasks(local, index):
            holder = None if task.error else get_claim_holder(sink, task.name, group.provenance)
            yield UnfinishedOutput(task.video, group.provenance, holder=holder)


def iter_expected_tasks(videos: Sequence[ExpectedVideo], index: OutputIndex) -> Iterator[Task]:
    """Yield a task for each video, with its current path and its existing or future output name."""
    unnamed_by_run = defaultdict[int, list[ExpectedVideo]](list)
    for expected in videos:
        task = _create_task_without_naming(expected)
        if task is None:
            unnamed_by_run[id(expected.run)].append(expected)
        else:
            yield task
    # The remaining videos get the output names that their run would choose.
    for group in unnamed_by_run.values():
        run = group[0].run.relocated
        names = OutputNames(KnownVideos(run.settings, index=index), run.settings, run.folders, run.videos or ())
        yield from iter_tasks((expected.video for expected in group), run.settings, names.choose_name, run.folders)


def _create_task_without_naming(expected: ExpectedVideo) -> Task | None:
    """Return a video's task if its output name is already known. Returns None if `OutputNames` must choose it."""
    video, saved_video = expected.video, expected.saved_video
    if not expected.outputs:
        if is_whole_archive(video) and find_sequential_archive(video.path) is not None:
            # Listing this archive would mean reading all of it, so one task represents all of its unprocessed videos.
            name = Path(video.shown).name
            return Task(video, 0, name, Identity(name, video.shown, video.shown))
        return None
    name = expected.outputs[0].name
    if is_redacted(video.path) and split_member_path(video.path) is not None:
        # The archive cannot be opened: the logged URL lacks its query string, which may have held credentials.
        return Task(video, 0, name, identify(video.path))
    if saved_video is None or not saved_video.sources[0].metadata.is_local:
        return None
    # A local video with outputs: identify the file that a run would compare, and keep the name of its outputs.
    path = saved_video.sources[0].replaced_copy or saved_video.path
    (task,) = iter_tasks([replace(video, source=path)], RunSettings())
    return task if task.error else replace(task, name=name)


def get_claim_holder(sink: Sink, name: str, provenance: Provenance) -> LeaseHolder | None:
    return None if sink.storage is None else sink.storage.get_claim_holder(sink.get_marker_name(name, provenance))
