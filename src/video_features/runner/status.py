"""Reports the progress of the runs in an output folder, from its outputs, claims and run log."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any

from ..errors import (
    LongNameError,
    SettingsError,
    VideoFeaturesError,
    escape_unprintable,
    failure_category,
    failure_reason,
    pluralize,
)
from ..inputs.videos import Task, get_output_name, iter_tasks
from ..media import Identity
from ..media.video_spec import Video
from ..outputs.base import Sink, SinkResult
from ..outputs.datasets.dataset_sink import DatasetSink
from ..outputs.provenance import Provenance, WeightsMetadata
from ..outputs.run_log import LoggedOutcome, RunLog, RunMetadata
from ..outputs.sink_factory import create_sink
from ..results import NOT_APPLICABLE
from ..settings import RunSettings
from ..storage.claims import ClaimHolder
from ..storage.concurrency import map_concurrently
from ..storage.locations import EMPTY_PATH_MESSAGE, Location, is_remote, parse_location, to_local_path
from ..weights import Weights
from ..weights.resolve import verify_weights
from .resume.decision import OutputCheck, OutputState, check_output
from .resume.pending import get_claim_holder


@dataclass
class Status:
    """The progress of one feature, over all runs that used the same settings.

    Attributes:
        feature: The feature's name.
        model: Its `model_name`, or an empty string if the feature has only one model.
        settings: The feature's settings without the weights, and the run settings that determine the output paths.
        began: When the latest of these runs last started.
        videos: The number of videos.
        done: The number of complete outputs that match these settings and the video as it is now, or as it was before
            it was moved or deleted.
        conflicting: Counts, by reason, of outputs from other settings, weights or videos. A rerun fails on them unless
            `overwrite` is set.
        failed: Counts, by reason, of videos that failed last time or would fail.
        under_way: The videos that are being processed, each with host and process.
        left: The number of videos that remain to be extracted.
        notes: Other findings, such as changed weights, or finished outputs whose videos are gone.
        not_applicable: The number of videos without the video or audio track that the feature needs.
        damaged: The location and cause of each damaged output. These videos count as `left`.
    """

    feature: str
    model: str
    settings: dict[str, Any]
    began: datetime | None
    videos: int = 0
    done: int = 0
    conflicting: Counter[str] = field(default_factory=Counter)
    failed: Counter[str] = field(default_factory=Counter)
    under_way: list[str] = field(default_factory=list)
    left: int = 0
    notes: list[str] = field(default_factory=list)
    not_applicable: int = 0
    damaged: list[str] = field(default_factory=list)

    def as_json(self) -> dict[str, Any]:
        """Return the status as a JSON-serializable dict, including the alias `otherwise`."""
        began = None if self.began is None else self.began.isoformat()
        return {**vars(self), "began": began, "otherwise": self.conflicting}

    @property
    def otherwise(self) -> Counter[str]:
        """A legacy alias of `conflicting`."""
        return self.conflicting


def status(output_path: str | PathLike[str], *, verify: bool = False) -> list[Status]:
    """Return the progress of the runs in an output folder, latest run first.

    There is one entry for the latest settings of each feature and model, and one for any older settings that still have
    outputs. Outputs and weights are checked as a rerun would check them: a thousand videos take about a second.

    Args:
        output_path: The output folder of the runs, or its URL.
        verify: Read all outputs in full, and report those that fail their checksum or contain NaN or infinity.

    Raises:
        SettingsError: The path is empty.
        OutputError: No run has written to the folder.
    """
    if not str(output_path).strip():
        raise SettingsError(f"output_path: {EMPTY_PATH_MESSAGE}")
    run_log = RunLog(parse_location(output_path))
    reports: list[Status] = []
    for run, logged_provenance in _group_runs(run_log):
        settings = {**logged_provenance.settings, **run.get_recorded_settings()}
        report = Status(logged_provenance.feature, logged_provenance.model_name, settings, run.started_at)
        provenance, report.notes = _with_current_weights(logged_provenance)
        num_orphans = _count_videos(
            report, replace(run, settings=replace(run.settings, verify=verify)), provenance, run_log
        )
        is_superseded = any((later.feature, later.model) == (report.feature, report.model) for later in reports)
        if num_orphans and not is_superseded:
            report.videos += num_orphans
            report.done += num_orphans
            report.notes.append(f"moved or deleted after extraction: {pluralize(num_orphans, 'video')}")
        if report.done or not is_superseded:
            reports.append(report)
    return reports


def _group_runs(run_log: RunLog) -> Iterator[tuple[RunMetadata, Provenance]]:
    """Group the runs by feature and settings, and yield each group's latest run with the videos of all its runs.

    For a streamed list, only the videos with a logged outcome are known.
    """
    groups: dict[str, tuple[RunMetadata, Provenance, dict[Any, Video]]] = {}
    for run in run_log.list_runs():
        for provenance in run.features:
            key = [provenance.feature, provenance.get_compared_settings(), run.get_recorded_settings()]
            _, _, videos = groups.setdefault(json.dumps(key, sort_keys=True), (run, provenance, {}))
            for video in run_log.list_logged_videos(provenance) if run.videos is None else run.videos:
                videos.setdefault(video.key(), video)
    for latest, provenance, videos in groups.values():
        yield replace(latest, videos=list(videos.values())), provenance


def _with_current_weights(logged: Provenance) -> tuple[Provenance, list[str]]:
    """Return the provenance that a rerun would have, and notes on checkpoints that have changed."""
    weights: dict[str, WeightsMetadata] = {}
    notes: list[str] = []
    for key, old in logged.weights.items():
        path, sha256 = Path(old.file), old.sha256
        try:
            sha256 = verify_weights(path, Weights(path=path))
        except OSError:
            notes.append(f"weights of {key}: {path} cannot be read, so it may have changed")
        except VideoFeaturesError as error:
            notes.append(f"weights of {key}: {error}")
        if sha256 != old.sha256:
            notes.append(f"weights of {key}: {path} has changed: its SHA-256 was {old.sha256} and is now {sha256}")
        weights[key] = replace(old, sha256=sha256)
    return replace(logged, weights=weights), notes


def _count_videos(report: Status, run: RunMetadata, provenance: Provenance, run_log: RunLog) -> int:
    """Add a run's videos to `report`, except for finished ones whose file is gone. Returns the number of those."""
    sink = create_sink(run.settings, cache_listings=True)
    orphans: list[SinkResult] = []
    matched_files: set[Location] = set()  # a moved video may also be listed under its new path
    check_task = partial(_check_task, sink=sink, provenance=provenance, run=run.settings)
    concurrency = 1 if sink.storage is None else sink.storage.concurrency
    for task, check in map_concurrently(check_task, iter_tasks(run.videos or [], run.settings), concurrency):
        if check.damage is not None:
            report.damaged.append(check.damage)
        if check.saved is not None:
            if task.error is not None:
                orphans.append(check.saved)
                continue
            matched_files.update(check.saved.files)
        is_pending = task.error is None and check.state in (OutputState.MISSING, OutputState.DAMAGED)
        holder = get_claim_holder(sink, task.name, provenance) if is_pending else None
        _count_video(report, task, check, holder, run_log.get_latest_outcome(report.feature, report.model, task.video))
    if isinstance(sink, DatasetSink):  # an unreadable shard cannot be attributed to videos
        report.damaged += [error.problem for error in sink.get_dataset(provenance).shards.damaged.values()]
    report.damaged.sort()
    return sum(matched_files.isdisjoint(orphan.files) for orphan in orphans)


def _check_task(task: Task, *, sink: Sink, provenance: Provenance, run: RunSettings) -> tuple[Task, OutputCheck]:
    """Check a task's output. For a local video that no longer exists, check the name that it would have had."""

    def check(named: Task) -> OutputCheck:
        source = named.source_metadata(run.source_fps)
        return check_output(sink, named.name, provenance, source, overwrite=run.overwrite)

    if task.error is None:
        return task, check(task)
    video = task.video
    with suppress(VideoFeaturesError, OSError, ValueError, RuntimeError):  # `task.error` already has the cause
        if not is_remote(video.path) and not (path := to_local_path(video.path)).exists():
            identity = Identity(path.stem, video.path, str(path.resolve()))
            return task, check(replace(task, name=get_output_name(video, identity, run.input_root), identity=identity))
    return task, OutputCheck(OutputState.MISSING)


def _count_video(
    report: Status, task: Task, check: OutputCheck, holder: ClaimHolder | None, logged: LoggedOutcome | None
) -> None:
    def categorize(error: Exception) -> str:
        return failure_category(failure_reason(error, task.location), task.location)

    report.videos += 1
    logged_status = None if logged is None else logged.status
    if task.error is not None:
        report.failed[categorize(task.error)] += 1
    elif check.saved is not None or (check.lacks_metadata and logged_status == "skipped"):
        report.done += 1  # arrays without metadata count once a run has compared them with the video
    elif check.error is not None:
        counts = report.failed if isinstance(check.error, LongNameError) else report.conflicting
        counts[categorize(check.error)] += 1
    elif holder is not None:
        report.under_way.append(f"{escape_unprintable(task.location)} ({holder})")
    elif logged is not None and logged.status == "failed":
        report.failed[failure_category(logged.reason, logged.location)] += 1
    elif logged_status == NOT_APPLICABLE:
        report.not_applicable += 1
    else:
        report.left += 1
