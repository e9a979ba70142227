"""Predicts what an extraction would produce, without running a model: durations, frame rates and output shapes."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import Any

from .._utils.logs import log_traceback
from ..errors import MediaError, NotApplicableError, OutputError, WeightsError, failure_reason
from ..extraction import Extractor, Stream
from ..extraction.stream import check_min_length, count_embeddings
from ..inputs.videos import Task, iter_tasks
from ..media import MediaSource, ReadOptions, iter_samples
from ..media.fingerprint import Fingerprint
from ..models.loading import has_several_videos, match_labels_by_stem
from ..outputs.readers.load_features import load_features
from ..outputs.readers.saved_videos import get_fingerprint
from ..results import Change, Features
from ..results.vectors import SEGMENTING_FEATURES, SENTENCES, SHOTS
from ..settings import RunSettings
from ..settings.feature_settings import get_segmentation_settings
from ..settings.parsing import get_model_name
from ..settings.recipes import Recipe
from ..settings.visual_settings import get_min_change
from ..storage.locations import Location, join_location
from .benchmark_files import get_recipe_to_write
from .job import check_distinct_folders, collect_request_videos, resolve_folders
from .prune import Removal, describe_removal, find_prunable
from .request import Request
from .resume.conflicts import SourceMatch, compare_sources, describe_source_conflict
from .resume.known_videos import KnownVideos, count_missing
from .resume.reuse import classify_change

log = logging.getLogger(__name__)

UNCHANGED = (SourceMatch.SAME, SourceMatch.TOUCHED)
FileShapes = dict[str, dict[str, tuple[int, ...]]]  # {path: {array name: shape}}


@dataclass(frozen=True)
class Plan:
    """What extracting one video would produce.

    The dicts are keyed by feature, or by the given names if a feature has several models. The given name always works
    as an index: `shapes["siglip"]`.

    Attributes:
        location: The video's path or URL, with the time range of a segment.
        seconds: The declared duration, or None if there is none or the file cannot be read.
        fps: The average frame rate, or None if no feature uses frames.
        is_estimate: Whether the numbers are estimates. They are if the file declares no frame count or audio duration,
            if a variable frame rate is resampled, or if there are shots or segments. With `min_change`, they are upper
            bounds.
        frames: The number of frames that each feature would use.
        sound_seconds: The seconds of audio that each feature would use.
        shapes: The output shapes, as {feature: {key: (N, …)}}.
        files: The files that a recipe adds, as {path: {array name: shape}}.
        reasons: For each feature that would fail, the reason.
        not_applicable: For each feature whose video or audio track is missing, the reason. If that applies to all
            features, they are in `reasons` instead.
        change: With an output folder, what has happened to the video since then, as in `Outcome.change`.
    """

    location: str
    seconds: float | None = None
    fps: float | None = None
    is_estimate: bool = False
    frames: dict[str, int] = field(default_factory=dict)
    sound_seconds: dict[str, float] = field(default_factory=dict)
    shapes: dict[str, dict[str, tuple[int, ...]]] = field(default_factory=dict)
    files: FileShapes = field(default_factory=dict)
    reasons: dict[str, str] = field(default_factory=dict)
    not_applicable: dict[str, str] = field(default_factory=dict)
    change: Change = ""


class AliasedDict(dict[str, Any]):
    """A dict whose items can also be looked up by other keys, such as `siglip` for `hf_image`.

    Args:
        aliases: {other key: key}.
    """

    def __init__(self, items: Any = (), aliases: Mapping[str, str] | None = None) -> None:
        super().__init__(items)
        self.aliases = {alias: key for alias, key in (aliases or {}).items() if key in self.keys() and alias != key}

    def __missing__(self, key: str) -> Any:
        return self[self.aliases[key]]

    def __contains__(self, key: object) -> bool:
        return super().__contains__(key) or key in self.aliases

    def get(self, key: str, default: Any = None) -> Any:
        return self[key] if key in self else default  # noqa: SIM401


def plan_videos(request: Request) -> Iterator[Plan]:
    """Return a lazy iterator with one plan per video. See `video_features.plan`."""
    keys = {name: request.get_stored_key(name) for name in request.features}
    return (_with_keys(plan, keys) for plan in DryRun(request).iter_plans())


def _with_keys(plan: Plan, keys: dict[str, str]) -> Plan:
    """Rename the keys of a plan's dicts by {extractor name: new key}. The names remain valid as aliases."""
    changes: dict[str, Any] = {}
    for attribute in ("frames", "sound_seconds", "shapes", "reasons", "not_applicable"):
        items = {keys.get(name, name): value for name, value in getattr(plan, attribute).items()}
        changes[attribute] = AliasedDict(items, keys)
    return replace(plan, **changes)


class DryRun:
    """Plans a run, and compares its videos with the output folder. Nothing is written, and no weights are needed.

    Its plans are keyed by extractor name.
    """

    def __init__(self, request: Request) -> None:
        request.check_list_file()
        request, self._folders = resolve_folders(request.with_segmenting_features())
        self._run = request.run
        self._extractors, self._weights_errors = _build_extractors(request)
        check_distinct_folders(request, self._extractors)
        self._names = list(request.features)
        self._features = list(map(request.get_feature, self._names))
        self._recipe = get_recipe_to_write(request, self._extractors)
        self._videos = collect_request_videos(request, self._folders)
        if has_several_videos(self._videos):
            match_labels_by_stem(self._extractors)
        has_folder = self._run.writes_files and self._run.output_path is not None
        is_list = request.list_file is not None
        self._known = KnownVideos(self._run, self._features, self._folders, is_list=is_list) if has_folder else None
        self._unprocessed: list[Fingerprint] = []  # failing videos, whose outputs a run would not prune
        self._found_paths = set[str]()  # where the moved videos were
        self._updated_paths = set[str]()  # of those that keep their output name

    @property
    def has_outputs(self) -> bool:
        return self._known is not None and bool(self._known.index.videos)

    def iter_plans(self) -> Iterator[Plan]:
        choose_name = None if self._known is None else self._known.choose_name
        for task in iter_tasks(self._videos, self._run, choose_name, self._folders):
            if task.error is not None:
                reasons = dict.fromkeys(self._names, task.failed_outcome("", task.error).reason)
                plan = Plan(task.location, reasons=reasons)
            else:
                plan = self._compare_with_outputs(task, _plan_video(task, self._extractors, self._run, self._recipe))
            if plan.reasons and self._run.prune:
                fingerprint = get_fingerprint(task.video.path)
                if fingerprint:
                    self._unprocessed.append(fingerprint)
            yield replace(plan, reasons={**plan.reasons, **self._weights_errors})

    def _compare_with_outputs(self, task: Task, plan: Plan) -> Plan:
        """Add to a plan how the video has changed since its extraction, and its conflicts with existing outputs."""
        if self._known is None:
            return plan
        current = task.source_metadata(self._run.source_fps)
        reasons = dict(plan.reasons)
        matches: dict[str, SourceMatch | None] = {}
        for extractor in self._extractors:
            source = self._known.get_source(task.name, extractor.feature, get_model_name(extractor.settings) or "")
            if source is None:
                matches[extractor.name] = None
                continue
            match = compare_sources(source.metadata, current, task.fingerprint)
            matches[extractor.name] = match
            if match is SourceMatch.MOVED:
                self._updated_paths.add(source.path)
                self._known.note_move(task)
            conflict = describe_source_conflict(match, source.metadata, current, task.fingerprint)
            if conflict and not self._run.overwrite:
                reasons[extractor.name] = task.failed_outcome(extractor.feature, OutputError(conflict)).reason
        if len(reasons) == len(self._extractors):
            change: Change = "changed" if SourceMatch.CHANGED in matches.values() else ""
            return replace(plan, reasons=reasons, change=change)
        needs_work = [matches[name] for name in plan.shapes if matches[name] not in UNCHANGED]
        has_no_output = any(match is not SourceMatch.MOVED for match in needs_work)
        origin = self._known.find_origin(task) if has_no_output and task.fingerprint.sample_digest else []
        self._found_paths.update(origin)
        change = classify_change(needs_work, has_origin=bool(origin)) if needs_work else ""
        return replace(plan, reasons=reasons, change=change)

    def find_gone_videos(self) -> tuple[list[str], int, int]:
        """After `iter_plans`, return what `prune` would remove, and how many videos would be missing and pruned."""
        if self._known is None:
            return [], 0, 0
        index = self._known.index
        removals: list[Removal] = []
        if self._run.prune:
            removals = find_prunable(index, self._folders, self._run, self._unprocessed)
            removals = [(source, outputs) for source, outputs in removals if source.path not in self._updated_paths]
        pruned = {source.path for source, _ in removals}
        missing = count_missing(index, self._features, self._found_paths | self._updated_paths | pruned)
        return list(map(describe_removal, removals)), missing, len(pruned)


def _build_extractors(request: Request) -> tuple[list[Extractor], dict[str, str]]:
    """Return the extractors, and for each name whose weights are unusable, the reason."""
    extractors: list[Extractor] = []
    weights_errors: dict[str, str] = {}
    features = request.features
    for name, settings in features.items():
        try:
            (extractor,) = replace(request, features={name: settings}).build_extractors()
            extractor.check_files()
            extractors.append(extractor)
        except WeightsError as error:
            weights_errors[name] = str(error)
            if len(weights_errors) == len(features):
                raise
    if any(extractor.feature == SHOTS for extractor in extractors):
        log.info("A dry run does not detect shots: a video whose shots are not saved yet counts as one shot")
    if any(get_segmentation_settings(settings)[0] == SENTENCES for settings in features.values()):
        log.info("A dry run does not transcribe: a video whose speech is not saved yet counts as one sentence")
    if any(get_min_change(extractor.settings) is not None for extractor in extractors):
        log.info("A dry run does not compare frames: with min_change, the numbers are upper bounds")
    return extractors, weights_errors


def _plan_video(task: Task, extractors: list[Extractor], run: RunSettings, recipe: Recipe | None) -> Plan:
    location = task.location
    try:
        with task.open(run.source_fps) as source:
            plan = _plan_source(location, source, extractors, _load_segmenting_outputs(task, extractors, run))
            if recipe is not None:
                by_feature = _with_keys(plan, {extractor.name: extractor.feature for extractor in extractors})
                plan.files.update(_plan_recipe_files(recipe, run.output_path, task.name, by_feature))
            return plan
    except Exception as error:  # any error fails this video only
        log_traceback(log, f"{location} would fail", error)
        return Plan(location, reasons={extractor.name: failure_reason(error, location) for extractor in extractors})


def _load_segmenting_outputs(task: Task, extractors: list[Extractor], run: RunSettings) -> dict[str, Features]:
    """Return a video's shots and speech, by feature, as far as they are in the output folder."""
    outputs = {}
    for extractor in extractors:
        feature = extractor.feature
        if run.output_path is not None and feature in SEGMENTING_FEATURES.values():
            with suppress(OutputError):
                folder = join_location(run.output_path, feature)
                outputs[feature] = load_features(folder, video=task.name, feature=feature)
    return outputs


def _plan_recipe_files(recipe: Recipe, root: Location | None, output_name: str, plan: Plan) -> FileShapes:
    files = {}
    for file in recipe.files:
        if file.features <= plan.shapes.keys():
            name = f"{recipe.name}/{file.path.format(video=output_name, crop='N')}"
            path = name if root is None else str(join_location(root, name))
            try:
                shapes = {name: array.shape(plan.shapes) for name, array in file.arrays.items()}
            except ValueError as error:
                log.warning("%s: %s; no file would be written", path, error)
                continue
            if file.has_crops:
                shapes = {name: (shape[0], *shape[2:]) for name, shape in shapes.items()}
            files[path] = shapes
    return files


def _plan_source(
    location: str, source: MediaSource, extractors: list[Extractor], segmenting_outputs: dict[str, Features]
) -> Plan:
    """Predict each extractor's shapes from the video's header, and from its stored shots and speech, by feature."""

    @cache
    def frame_size(options: ReadOptions) -> tuple[int, int]:
        height, width, _ = next(iter_samples(source, source.frame_track(options))).rgb.shape
        return height, width

    seconds = fps = None
    is_estimate = False
    plan = Plan(location)
    for extractor in extractors:
        name, feature = extractor.name, extractor.feature
        try:
            track, sampler = extractor.track(source), extractor.sampler(source)
            segments, per = get_segmentation_settings(extractor.settings)
            segmenting_feature = SEGMENTING_FEATURES.get(segments or "", "")
            segmentation = extractor.create_segmentation(source, segmenting_outputs.get(segmenting_feature))
            samplers = map(segmentation.create_sampler, segmentation.segments) if segmentation else [sampler]
            counts = [segment_sampler.expected_count() for segment_sampler in samplers]  # frames or audio samples
            count = sum(counts)
            if track.end_seconds and (seconds is None or track.end_seconds > seconds):
                seconds = track.end_seconds
            is_estimate = is_estimate or not sampler.is_count_exact or feature == SHOTS or segments is not None
            if extractor.audio is None:
                fps = track.describe().fps
                plan.frames[name] = count
            else:
                plan.sound_seconds[name] = count / extractor.audio.rate
            if not count:
                sampler.check_start(track.end_seconds)
            if counts:  # a video without speech has no sentences
                check_min_length(name, extractor.streams, sampler, max(counts))
            size = partial(frame_size, ReadOptions.of(extractor.settings))
            steps_per_segment = [count_embeddings(extractor.streams, sampler, n) for n in counts]
            if feature in segmenting_outputs:
                steps = len(segmenting_outputs[feature])
            elif per:  # each segment is pooled into one embedding
                steps = sum(1 for segment_steps in steps_per_segment if segment_steps)
            else:
                steps = sum(steps_per_segment)
            plan.shapes[name] = {stream.key: (steps, *_step_shape(stream, size)) for stream in extractor.streams}
        except NotApplicableError as error:
            plan.not_applicable[name] = failure_reason(error, location)
        except MediaError as error:
            plan.reasons[name] = failure_reason(error, location)
    if len(plan.not_applicable) == len(extractors):  # the file is of no use to this run
        reasons = {feature: reason + NotApplicableError.HINT for feature, reason in plan.not_applicable.items()}
        plan = replace(plan, reasons=reasons, not_applicable={})
    duration = None if seconds is None else float(seconds)
    return replace(plan, seconds=duration, fps=fps, is_estimate=is_estimate)


def _step_shape(stream: Stream, frame_size: Callable[[], tuple[int, int]]) -> tuple[int, ...]:
    return stream.output_shape(*frame_size()) if callable(stream.output_shape) else stream.output_shape
