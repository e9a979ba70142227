"""Reports the progress of the runs in an output folder, from its outputs, claims and run log."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any

from .._utils.hints import EXTRACT, make_plain, names_unsupported_libraries, render
from .._utils.option_names import ALL_ALIASES
from .._utils.printable import PrintableList
from ..errors import (
    LongNameError,
    MediaError,
    OutputError,
    SettingsError,
    VideoFeaturesError,
    escape_unprintable,
    failure_category,
    failure_reason,
    is_access_error,
    pluralize,
)
from ..inputs.scanning.archive_scan import is_whole_archive
from ..inputs.tasks import Task
from ..media.video_spec import Video
from ..messages import Message, Setting, to_message
from ..model_info.feature_traits import get_traits
from ..outputs.base import Sink
from ..outputs.comparison.explain import CONFLICT_HINTS
from ..outputs.comparison.one_kind import Example
from ..outputs.comparison.policies import ADD_TO_FOLDER
from ..outputs.datasets.dataset_sink import DatasetSink
from ..outputs.file_names import ExtraFiles
from ..outputs.legacy_fingerprints import LegacyFingerprints
from ..outputs.provenance import OutputMetadata, Provenance
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.caching.catalog import open_catalog
from ..outputs.readers.caching.catalog_entry import CatalogEntry
from ..outputs.readers.index import OutputIndex
from ..outputs.readers.videos.expected_videos import ExpectedVideo, RunGroup, get_extractor_names, list_run_groups
from ..outputs.readers.videos.saved_videos import may_differ_in_copy
from ..outputs.run_log import LoggedOutcome, RunLog, RunMetadata
from ..outputs.set_aside import ReplacedOutputs, list_replaced_folders
from ..outputs.sink_factory import create_sink
from ..outputs.source_metadata import SourceMetadata
from ..outputs.verdict_log import VerdictLog
from ..results import NOT_APPLICABLE, Features
from ..settings import RunSettings
from ..storage.concurrency import map_concurrently
from ..storage.file_versions import is_unchanged_at
from ..storage.locks.leases import LeaseHolder
from ..storage.paths.locations import EMPTY_PATH_MESSAGE, display_location, parse_location
from ..weights import Weights
from ..weights.resolve import verify_weights
from .corrections import UNACCEPTED, DefectChecker
from .resume.known_videos import open_run_index
from .resume.pending import get_claim_holder, iter_expected_tasks
from .resume.settings_check import SettingsCheck
from .resume.unchanged_outputs import FinishedOutputCheck
from .resume.update_decision import NO_EXTRAS, Action, Verb, WantedOutput, decide

MAX_LISTED_VIDEOS = 10  # the report names at most this many of the videos in progress
MAX_VIDEOS_PER_REASON = 5  # and this many of those that failed or conflict for one reason
DETAIL_INDENT = " " * 10
REASON_INDENT = " " * 19  # after a count


@dataclass
class Status:
    """The progress of one feature, over all runs that used the same settings.

    Attributes:
        feature: The feature's name.
        model: The model name, or an empty string if the feature has only one model.
        settings: The feature's settings without the weights, and the run settings that determine the output paths.
        began: The most recent start time of a run with these settings.
        videos: The number of videos.
        done: The number of complete outputs that match these settings and their video. An output still counts after its
            video is moved or deleted.
        conflicting: Counts, by reason, of outputs from other settings, weights or videos. A rerun fails on them unless
            `overwrite` is set.
        failed: Counts, by reason, of videos that failed last time or would fail.
        under_way: The videos that are being processed, each with host and process.
        left: The number of videos that remain to be extracted.
        notes: Other findings, such as changed weights, or finished outputs whose videos are gone.
        not_applicable: The number of videos without the video or audio track that the feature needs.
        damaged: The location and cause of each damaged output. These videos count as `left`.
        extractor_name: The name that was given to `extract`: the feature, or a model such as "siglip".
        is_total_known: False while a run is still finding videos, in a compressed archive or in a list on Ray.
            `videos` and `left` are then lower bounds.
        failed_videos: The sorted locations of the videos that `failed` counts, by reason.
        conflicting_videos: Likewise for `conflicting`.
        videos_with_losses: The sorted locations of the finished videos with lost frames or audio, or refused steps.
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
    extractor_name: str = ""
    is_total_known: bool = True
    failed_videos: dict[str, list[str]] = field(default_factory=dict)
    conflicting_videos: dict[str, list[str]] = field(default_factory=dict)
    videos_with_losses: list[str] = field(default_factory=list)

    def __repr__(self) -> str:
        return format_statuses([self])

    def as_json(self) -> dict[str, Any]:
        """Return the status as a JSON-serializable dict."""
        began = None if self.began is None else self.began.isoformat()
        failed = Counter({render(reason): count for reason, count in self.failed.items()})
        conflicting = Counter({render(reason): count for reason, count in self.conflicting.items()})
        return {
            **vars(self),
            "began": began,
            "failed": failed,
            "conflicting": conflicting,
            "failed_videos": {render(reason): videos for reason, videos in self.failed_videos.items()},
            "conflicting_videos": {render(reason): videos for reason, videos in self.conflicting_videos.items()},
        }


@names_unsupported_libraries
def status(folder: str | PathLike[str], *, verify: bool = False) -> list[Status]:
    """Return the progress of the runs in an output folder, latest run first.

    There is one entry for the latest settings of each feature and model, and one for any older settings that still have
    outputs. Outputs and weights are checked as a rerun would check them. A run that was stopped because its settings
    conflict with the existing outputs is not listed.

    Args:
        folder: The output folder of the runs, or its URL.
        verify: Read all outputs in full, and report those that fail their checksum or contain NaN or infinity.

    Raises:
        SettingsError: The path is empty.
        OutputError: No run has written to the folder.
    """
    if not str(folder).strip():
        raise SettingsError(Message("{}: {}", Setting("folder"), EMPTY_PATH_MESSAGE))
    root = parse_location(folder)
    groups = list_run_groups(RunLog(root))
    features = {group.provenance.feature for group in groups}
    index = open_run_index(RunSettings(output_path=root), features, skips_forbidden=True)
    latest = {group.provenance.model_label: group for group in reversed(groups)}
    counted = [
        _count_videos(group, index, verify=verify, is_latest=latest[group.provenance.model_label] is group)
        for group in groups
    ]
    open_catalog(root).save()  # cache the metadata that was read, for the next command
    names = get_extractor_names(groups)
    for group, (report, _) in zip(groups, counted, strict=True):
        report.extractor_name = names.get(group.provenance.model_label, report.feature)
    return PrintableList(_select_reports(counted), partial(format_statuses, is_verified=verify))


def _select_reports(counted: Sequence[tuple[Status, int]]) -> list[Status]:
    """Drop the reports of runs without outputs, if they conflicted with saved outputs or a later run replaced them.

    Args:
        counted: Each report with its number of finished videos that no longer exist, latest run first. These videos are
            added to the `done` count of the model's latest report.
    """
    with_outputs = {(report.feature, report.model) for report, num_missing in counted if report.done or num_missing}
    reports: list[Status] = []
    for report, num_missing in counted:
        model = report.feature, report.model
        if report.conflicting and not report.done and not num_missing and model in with_outputs:
            continue  # the run saved nothing, because it conflicted with another run's outputs
        is_superseded = any((later.feature, later.model) == model for later in reports)
        if num_missing and not is_superseded:
            report.videos += num_missing
            report.done += num_missing
            report.notes.append(f"moved or deleted after extraction: {pluralize(num_missing, 'video')}")
        if report.done or not is_superseded:
            # Convert the messages in these fields to strings.
            make_plain(report, "failed", "conflicting", "failed_videos", "conflicting_videos", "notes")
            reports.append(report)
    return reports


def format_statuses(
    states: Sequence[Status], *, is_verified: bool = False, style_note: Callable[[str], str] = str
) -> str:
    """Return the report on the runs of a folder, which are given newest first."""
    lines: list[str] = []
    latest_by_model: dict[tuple[str, str], Status] = {}
    for state in states:
        latest = latest_by_model.setdefault((state.feature, state.model), state)
        lines.append(_format_title(state, latest))
        lines += _describe_progress(state)
        lines += _describe_problems(state)
        lines += _describe_notes(state, is_verified, style_note)
    return "\n".join(lines)


def _format_title(state: Status, latest: Status) -> str:
    """Return the first line of a run's report. An older run is compared with `latest`, the model's newest run."""
    model = "" if state.model in ("", state.extractor_name) else f" ({state.model})"
    at_least = "" if state.is_total_known else "at least "
    title = f"{state.extractor_name}{model}: {at_least}{pluralize(state.videos, 'video')}"
    if state.began is not None:
        title += f", last started {state.began.astimezone():%Y-%m-%d %H:%M:%S}"
    if state is not latest:
        names = sorted({*state.settings, *latest.settings})
        changed = [name for name in names if state.settings.get(name) != latest.settings.get(name)]
        differences = ", ".join(f"{ALL_ALIASES.get(name, name)} {state.settings.get(name)}" for name in changed)
        title += f", an earlier run with {differences or 'other weights'}"
    return escape_unprintable(title)


def _describe_progress(state: Status) -> Iterator[str]:
    """Yield the lines that count the videos that are done, in progress and left."""
    yield f"{state.done:8} done"
    if state.videos_with_losses:
        is_chat = get_traits(state.feature).prompts_chat_model
        losses = "refused time steps or lost frames" if is_chat else "lost frames or audio"
        yield f"{DETAIL_INDENT}{len(state.videos_with_losses):8} with {losses}"
        yield from _name_videos(state.videos_with_losses, MAX_VIDEOS_PER_REASON, REASON_INDENT)
    yield f"{len(state.under_way):8} in progress"
    yield from _name_videos(state.under_way, MAX_LISTED_VIDEOS, DETAIL_INDENT)
    if state.is_total_known:
        yield f"{state.left:8} left"
    else:
        left = f"{state.left}+" if state.left else "?"
        yield f"{left:>8} left: the total is unknown until a run has read its whole list and archives"


def _name_videos(videos: Sequence[str], limit: int, indent: str) -> Iterator[str]:
    for video in videos[:limit]:
        yield f"{indent}{escape_unprintable(video)}"
    if len(videos) > limit:
        yield f"{indent}and {len(videos) - limit} more; `status --json` lists all"


def _describe_problems(state: Status) -> Iterator[str]:
    """Yield the lines about the failed, conflicting and not applicable videos."""
    problems = (
        ("failed", state.failed, state.failed_videos),
        ("conflicting", state.conflicting, state.conflicting_videos),
    )
    for label, reasons, videos in problems:
        yield f"{reasons.total():8} {label}"
        for reason, count in reasons.most_common():
            yield f"{DETAIL_INDENT}{count:8} {escape_unprintable(render(reason, EXTRACT))}"
            yield from _name_videos(videos.get(reason, []), MAX_VIDEOS_PER_REASON, REASON_INDENT)
    if any(render(reason) != render(reason, EXTRACT) for reason in (*state.failed, *state.conflicting)):
        yield f"{DETAIL_INDENT}These are the messages of `video-features extract`, and name its options."
    if state.not_applicable:
        yield f"{state.not_applicable:8} {NOT_APPLICABLE}"


def _describe_notes(state: Status, is_verified: bool, style_note: Callable[[str], str]) -> Iterator[str]:
    for note in (*state.notes, *(f"damaged: {problem}" for problem in state.damaged)):
        yield style_note(f"  {escape_unprintable(render(note))}")
    if state.damaged and not is_verified:
        yield "  To recompute damaged outputs, rerun the command that wrote them."
    elif state.damaged:
        yield "  To recompute damaged outputs, rerun `extract --verify` or `convert --verify`."


def _with_current_weights(logged: Provenance, run_log: RunLog) -> tuple[Provenance, list[str]]:
    """Hash the logged checkpoint files again. Returns the updated provenance, and notes on files that have changed."""
    weights = dict(logged.weights)
    notes: list[str] = []
    for key, old in logged.weights.items():
        if not old.has_file:
            continue
        path, sha256 = Path(run_log.locate_checkpoint(old.file)), old.sha256
        try:
            sha256 = verify_weights(path, Weights(path=path))
        except OSError:
            notes.append(f"weights of {key}: {path} cannot be read, so it may have changed")
        except VideoFeaturesError as error:
            notes.append(Message("weights of {}: {}", key, error))
        if sha256 != old.sha256:
            notes.append(f"weights of {key}: {path} has changed: its SHA-256 was {old.sha256} and is now {sha256}")
        weights[key] = replace(old, sha256=sha256)
    return replace(logged, weights=weights), notes


def _count_videos(group: RunGroup, index: OutputIndex, *, verify: bool, is_latest: bool) -> tuple[Status, int]:
    """Return the status of a group of runs, and the number of finished videos that no longer exist.

    The counts in the status do not include these missing videos.
    """
    latest = group.runs[0]
    logged = group.provenance
    settings = {**logged.settings, **latest.get_recorded_settings()}
    report = Status(logged.feature, logged.model_name, settings, latest.started_at)
    provenance, report.notes = _with_current_weights(logged, group.run_log)
    run = replace(latest.settings, verify=verify)
    sink = create_sink(run, cache_listings=True)
    rerun = _Rerun(group, index, sink, provenance, run)
    # Count in three stages, cheapest first: finished videos that are unchanged at their recorded paths, then other
    # videos that a rerun would skip, and then the rest, which need a rerun's full decision.
    unsettled = _count_settled(report, group, index, rerun)
    undecided: list[ExpectedVideo] = []
    unchecked: list[str] = []
    num_missing = 0
    for expected, would_skip in zip(
        unsettled, map_concurrently(rerun.skips, unsettled, rerun.concurrency), strict=True
    ):
        is_missing = expected.saved_video is not None and expected.saved_video.is_missing
        if is_missing and any(map(rerun.is_unaccepted, expected.outputs)):
            report.videos += 1  # `_count_other_kinds` counts it as conflicting
            continue
        if not would_skip:
            undecided.append(expected)
            continue
        _note_losses(report, expected)
        if is_missing:
            num_missing += 1
            if any(map(rerun.is_unchecked, expected.outputs)):
                unchecked.append(expected.video.location)
        else:
            report.videos += 1
            report.done += 1
    _count_by_decision(report, group, rerun, undecided)
    for location in sorted(unchecked):
        report.notes.append(f"{location}: an older release may have computed it incorrectly, and the video is missing")
    if is_latest:
        _count_other_kinds(report, rerun)
        if any(saved.loaded_tensors for saved in index.listing.kinds.get(logged.model_label, ())):
            report.notes.append("the weights that load_model loads were not compared; a run compares them")
    report.is_total_known &= group.is_total_known(report.videos + num_missing)
    # It is unknown which videos an unreadable shard holds, so report the shard itself.
    if isinstance(sink, DatasetSink):
        shards = sink.get_dataset(provenance).shards
        report.damaged += [error.problem for error in shards.damaged.values()]
        try:
            shards.check_no_broken_links()
        except OutputError as error:
            report.notes.append(to_message(error))
    report.damaged.sort()
    for videos in (*report.failed_videos.values(), *report.conflicting_videos.values(), report.videos_with_losses):
        videos.sort()
    return report, num_missing


def _count_settled(report: Status, group: RunGroup, index: OutputIndex, rerun: _Rerun) -> list[ExpectedVideo]:
    """Count the videos that are finished and unchanged at their recorded paths, and return all other videos."""
    videos: list[ExpectedVideo] = []
    output_names: list[str] = []
    for expected in group.iter_videos(index, rerun.skips_in_place):
        for output in expected.outputs:
            output_names.append(output.name)
        if expected.is_settled:
            report.videos += 1
            report.done += 1
            _note_losses(report, expected)
        else:
            videos.append(expected)
    videos += group.iter_unlogged_videos(index, output_names)
    return videos


def _count_other_kinds(report: Status, rerun: _Rerun) -> None:
    """Count the further outputs that would stop a rerun, such as those of deleted videos or of a merged folder."""
    counted = {location for videos in report.conflicting_videos.values() for location in videos}
    for output, reason in rerun.iter_other_kinds():
        location = _get_location(output)
        if location not in counted:
            report.conflicting[reason] += 1
            report.conflicting_videos.setdefault(reason, []).append(location)
    for folder in rerun.iter_replaced():
        if count := folder.count_finished():
            report.notes.append(f"{display_location(folder.location)} keeps {pluralize(count, 'old output')}")


def _get_location(output: SavedOutput) -> str:
    segment = output.metadata.source.segment
    if segment is None:
        return output.source
    return Video(output.source, float(segment.start), None if segment.end is None else float(segment.end)).location


def _note_losses(report: Status, finished: ExpectedVideo) -> None:
    if any(output.entry.has_losses for output in finished.outputs):
        report.videos_with_losses.append(finished.video.location)


def _count_by_decision(report: Status, group: RunGroup, rerun: _Rerun, videos: Sequence[ExpectedVideo]) -> None:
    """Add videos to the report's counts according to what a rerun would do with them.

    A video that no run has listed as an input is counted only if its output is complete or damaged.
    """
    listed = [video for video in videos if video.is_listed]
    unlisted = [video for video in videos if not video.is_listed]
    for task, action in rerun.decide(listed):
        if action.damage is not None:
            report.damaged.append(action.damage)
        holder = rerun.get_holder(task) if action.verb is Verb.EXTRACT else None
        _count_video(report, task, action, holder, group.get_latest_outcome(task.video))
    for task, action in rerun.decide(unlisted):
        if action.damage is not None:
            report.damaged.append(action.damage)
        # Any other action means that the output has different settings, and does not belong in this report.
        if action.damage is not None or action.verb in (Verb.SKIP, Verb.UPDATE):
            _count_video(report, task, action, None, None)


class _Rerun:
    """Predicts what a rerun would do with each video. It uses the logged settings, so it builds no extractors."""

    def __init__(
        self, group: RunGroup, index: OutputIndex, sink: Sink, provenance: Provenance, run: RunSettings
    ) -> None:
        self.concurrency = 1 if sink.storage is None else sink.storage.concurrency
        self._index = index
        self._sink = sink
        self._provenance = provenance
        self._label = provenance.model_label
        self._source_fps = run.source_fps
        self._fingerprints = LegacyFingerprints(sink.storage)
        self._verdicts = VerdictLog(sink.storage, is_read_only=True)
        self._settings = SettingsCheck(provenance, self._verdicts)
        self._defects = DefectChecker(run.source_fps, self._verdicts)
        # Runs may differ in the extra files that they save beside the features. Build one check for finished outputs
        # per set of extra files, and index the checks by run.
        self._rules = {
            extras: FinishedOutputCheck(self._settings, extras, run) for extras in map(self._get_extras, group.runs)
        }
        self._rules_by_run = {id(logged_run): self._rules[self._get_extras(logged_run)] for logged_run in group.runs}

    def skips_in_place(self, output: SavedOutput, run: RunMetadata) -> bool:
        is_in_place = is_unchanged_at(output.entry.path, output.entry) and not may_differ_in_copy(output)
        return is_in_place and self._passes_skip_rule(output, run)

    def skips(self, expected: ExpectedVideo) -> bool:
        """Return whether a rerun would skip a video, treating a moved or deleted video as if it were in place."""
        if expected.saved_video is None or expected.saved_video.is_changed:
            return False
        for output in expected.outputs:
            if output.stored_metadata is None or not output.stored_metadata.source.is_local:
                continue  # only outputs of local videos are judged here; `decide` handles the rest
            if self._passes_skip_rule(output, expected.run):  # the quick check: same settings, and intact files
                return True
            # With `source_fps`, the frame rate of an existing video must be compared too, which is left to `decide`.
            if expected.saved_video.is_missing or self._source_fps is None:
                saved, extras = output.stored_metadata.source, self._get_extras(expected.run)
                if self._decide(output.name, saved, extras).verb is Verb.SKIP:
                    return True
        return False

    def decide(self, videos: Sequence[ExpectedVideo]) -> Iterator[tuple[Task, Action]]:
        for extras in self._rules:
            tasks = iter_expected_tasks([one for one in videos if self._get_extras(one.run) == extras], self._index)
            yield from map_concurrently(partial(self._decide_task, extras), tasks, self.concurrency)

    def iter_other_kinds(self) -> Iterator[tuple[SavedOutput, str]]:
        """Yield the model's outputs that may not share a folder with the run's, each with the reason."""
        check = SettingsCheck(self._provenance, self._verdicts, policy=ADD_TO_FOLDER)
        reasons: dict[str, str] = {}
        for output in self._index.listing.outputs:
            if not output.entry.names_video or output.model_label != self._label:
                continue
            conflict = None
            if not check.accepts(output.entry):
                conflict = check.comparer.find_conflict(output.entry, Example.from_output(output).open_video)
            if conflict is not None:
                if repr(conflict) not in reasons:
                    reasons[repr(conflict)] = check.explain(conflict, output.metadata)
                yield output, reasons[repr(conflict)]
            elif self.is_unaccepted(output):
                yield output, to_message(UNACCEPTED, hints=[CONFLICT_HINTS])

    def iter_replaced(self) -> Iterator[ReplacedOutputs]:
        storage = self._sink.storage
        assert storage is not None
        for folder in list_replaced_folders(storage):
            yield ReplacedOutputs(storage, folder, self._settings.model_folder)

    def is_unchecked(self, output: SavedOutput) -> bool:
        return output.entry.names_video and self._defects.is_unchecked(output.entry)

    def is_unaccepted(self, output: SavedOutput) -> bool:
        return output.entry.names_video and self._defects.get_verdict(output.entry) is UNACCEPTED

    def get_holder(self, task: Task) -> LeaseHolder | None:
        return get_claim_holder(self._sink, task.name, self._provenance)

    def _decide_task(self, extras: ExtraFiles, task: Task) -> tuple[Task, Action]:
        """Return the task with the action that a rerun would take, given the output saved under the task's name."""
        if task.error is not None:
            return task, Action.conflict(task.error)
        source = task.source_metadata(self._source_fps)
        open_video = partial(task.open_file, self._source_fps)
        return task, self._decide(
            task.name, source, extras, content=task.fingerprint, fingerprints=self._fingerprints, open_video=open_video
        )

    def _decide(self, name: str, source: SourceMetadata, extras: ExtraFiles, **options: Any) -> Action:
        wanted = WantedOutput(
            self._sink,
            name,
            self._provenance,
            source,
            extras,
            settings=self._settings,
            find_defect=self._get_logged_defect,
            **options,
        )
        return decide(wanted.inspect())

    def _get_logged_defect(self, features: Features) -> str | None:
        """Return the defect that a run has found in an output. Finding one needs the model."""
        return self._defects.get_verdict(CatalogEntry.from_metadata(0, "", OutputMetadata.from_json(features.record)))

    def _passes_skip_rule(self, output: SavedOutput, run: RunMetadata) -> bool:
        try:
            if not self._rules_by_run[id(run)].accepts(output.entry) or self._defects.get_verdict(output.entry):
                return False
            return self._sink.is_intact(output)
        except OutputError:  # `decide` reports it
            return False

    def _get_extras(self, run: RunMetadata) -> ExtraFiles:
        return run.extras.get(self._label, NO_EXTRAS)


def _count_video(
    report: Status, task: Task, action: Action, holder: LeaseHolder | None, logged: LoggedOutcome | None
) -> None:
    """Count one video as done, failed, conflicting, in progress, not applicable or left.

    `action` is what a rerun would do, `holder` is the process that has claimed the video, and `logged` is the video's
    latest outcome in the run log.
    """

    def categorize(error: Exception) -> str:
        return failure_category(failure_reason(error, task.location), task.location)

    def add_failure(reason: str) -> None:
        report.failed[reason] += 1
        report.failed_videos.setdefault(reason, []).append(task.location)

    report.videos += 1
    is_unread = logged is None and task.error is None and task.packed is None
    if is_unread and is_whole_archive(task.video):  # the archive may hold any number of videos
        report.is_total_known = False
    logged_status = None if logged is None else logged.status
    if task.error is not None:
        add_failure(categorize(task.error))
    elif action.verb in (Verb.SKIP, Verb.UPDATE) or (action.lacks_metadata and logged_status == "skipped"):
        # Legacy arrays without metadata count as done once a run has checked and skipped them.
        report.done += 1
        if action.output is not None and action.output.features.record.get("source", {}).get("losses"):
            report.videos_with_losses.append(task.location)
    elif action.error is not None:
        reason = categorize(action.error)
        if isinstance(action.error, LongNameError | MediaError) or is_access_error(action.error):
            add_failure(reason)
        else:
            report.conflicting[reason] += 1
            report.conflicting_videos.setdefault(reason, []).append(task.location)
    elif holder is not None:
        report.under_way.append(f"{escape_unprintable(task.location)} ({holder})")
    elif logged is not None and logged.status == "failed":
        add_failure(failure_category(logged.reason, logged.location))
    elif logged_status == NOT_APPLICABLE:
        report.not_applicable += 1
    else:
        report.left += 1
