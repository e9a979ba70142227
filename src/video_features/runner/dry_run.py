"""Predicts what an extraction would produce, without extracting: durations, frame rates and output shapes."""

import logging
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from .._utils.hints import make_plain, render
from .._utils.logs import log_and_ignore, log_traceback
from ..errors import (
    MediaError,
    NotApplicableError,
    OutputError,
    SettingsError,
    WeightsError,
    escape_unprintable,
    failure_reason,
    pluralize,
)
from ..extraction import ExtractorCore
from ..extraction.flow_notices import has_side_size, warn_if_flow_is_large
from ..extraction.output_spec import FirstFrames, SamplingEstimate
from ..inputs.tasks import Task, flatten_tasks, select_shard
from ..media import MediaSource
from ..media.video_spec import Video
from ..messages import Message, to_message
from ..model_info.feature_traits import get_traits
from ..models.loading import has_several_videos, match_labels_by_stem, watch_for_filler
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.index import OutputIndex
from ..outputs.readers.load_features import load_features
from ..results import Change, Features
from ..results.selectors import format_output_title
from ..results.vectors import SEGMENTING_FEATURES, SENTENCES
from ..settings import RunSettings
from ..settings.feature_settings import get_segmentation_settings
from ..settings.recipes import Recipe
from ..storage.paths.locations import Location, join_location
from .benchmark_files import get_recipe_to_write
from .notices import warn_about_stride_gaps, warn_about_unused_prompts
from .preparing.checks import check_distinct_folders, check_no_broken_shards, list_model_folders
from .preparing.run_videos import collect_request_videos, create_run_inputs, iter_named_tasks, resolve_folders
from .request import Request
from .resume.folder_guard import FolderGuard
from .resume.known_videos import count_missing
from .resume.other_formats import OtherFormatNotice
from .resume.predicted_folder import PredictedFolder
from .resume.prune_scope import PruneScope
from .resume.removals import Removal, count_removed_videos, decide_duplicate_removals, decide_removals
from .resume.replaced_removals import decide_replaced_removals
from .resume.saved_episodes import SurplusOutputs, keep_saved_ranges, list_datasets
from .resume.unverified_outputs import UnverifiedOutputsNotice
from .resume.update_decision import (
    Verb,
)

log = logging.getLogger(__name__)

MAX_OPEN_SOURCES = 32

FileShapes = dict[str, dict[str, tuple[int, ...]]]  # {path: {array name: shape}}


@dataclass(frozen=True)
class Plan:
    """What extracting one video would produce.

    The dicts are keyed by feature, such as "hf_image". If several models of one feature are planned, their keys are the
    names that were passed to `plan`. A name that was passed always works for look-ups too: `shapes["siglip"]`.

    Attributes:
        location: The video's path or URL, with the time range of a segment.
        seconds: The declared duration, or None if there is none or the file cannot be read.
        fps: The average frame rate, or None if no feature uses frames.
        is_estimate: Whether the frame counts and shapes are estimates. True if the file declares no frame count or
            audio duration, if a variable frame rate is resampled, or if there are shots or segments. With `min_change`,
            the numbers are upper bounds.
        frames: The number of frames that each feature would use.
        sound_seconds: The seconds of audio that each feature would use.
        shapes: The output shapes, as {feature: {key: (N, …)}}.
        files: The files that a recipe adds, as {path: {array name: shape}}.
        reasons: For each feature that would fail, the reason.
        not_applicable: For each feature whose video or audio track is missing, the reason. If every feature lacks its
            track, the entries are in `reasons` instead.
        change: What has happened to the video since its outputs were saved, as in `Outcome.change`.
        actions: What a run would do about each feature: "extract", "skip", "update the path", "copy" (the outputs of
            an identical file) or "fail". If several new files are identical, a run extracts only the first.
        explanations: The reason for each action.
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
    actions: dict[str, str] = field(default_factory=dict)
    explanations: dict[str, str] = field(default_factory=dict)

    def __repr__(self) -> str:
        lines = list(describe_plan(self, lambda feature: feature, with_actions=False))
        for status, reasons in (("not applicable", self.not_applicable), ("would fail", self.reasons)):
            lines += [escape_unprintable(f"{status}: {name}: {reason}") for name, reason in reasons.items()]
        return "\n".join(lines)


def describe_plan(plan: Plan, get_feature: Callable[[str], str], *, with_actions: bool) -> Iterator[str]:
    """Yield the printed lines of a plan. `get_feature` maps a key of the plan's dicts to the name of its feature."""
    if plan.frames or plan.sound_seconds or plan.shapes:
        yield _describe_video(plan)
    for name in plan.shapes:
        yield from _describe_outputs(plan, name, get_feature(name))
        if with_actions and name not in plan.reasons:
            yield escape_unprintable(f"    would {plan.actions[name]}: {render(plan.explanations[name])}")
    for path, arrays in plan.files.items():
        contents = (f"{name} {shape}".lstrip() for name, shape in arrays.items())
        yield f"  → {escape_unprintable(path)}: {', '.join(contents)}"


def _describe_video(plan: Plan) -> str:
    length = "unknown length" if plan.seconds is None else f"{plan.seconds:.2f} s"
    rate = "" if plan.fps is None else f" at {plan.fps:.6g} fps"
    change = f" ({plan.change})" if plan.change in ("moved", "changed") else ""
    return f"{escape_unprintable(plan.location)}: {length}{rate}{change}"


def _describe_outputs(plan: Plan, name: str, feature: str) -> Iterator[str]:
    """Yield a line for each output of one extractor, with the amount of input and the output's shape."""
    if not plan.shapes[name]:
        yield f"  {name}: its own code chooses the frames and shapes"
        return
    about = "about " if plan.is_estimate else ""
    frames = plan.frames.get(name)
    source = f"{plan.sound_seconds[name]:.2f} s of audio" if frames is None else pluralize(frames, "frame")
    for key, shape in plan.shapes[name].items():
        title = format_output_title(name, feature, key)
        steps = pluralize(shape[0], "time step")
        yield f"  {title}: {about}{source} → {about}{steps}, {shape}"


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
        return self[key] if key in self else default


def plan_videos(request: Request) -> Iterator[Plan]:
    """Return a lazy iterator with one plan per video. See `video_features.plan`."""
    keys = {name: request.get_stored_key(name) for name in request.features}
    return (_with_keys(plan, keys) for plan in DryRun(request).iter_plans())


def _with_keys(plan: Plan, keys: dict[str, str]) -> Plan:
    """Rename the keys of a plan's dicts. `keys` maps old keys to new keys, and the old keys still work for look-ups."""
    changes: dict[str, Any] = {}
    for attribute in ("frames", "sound_seconds", "shapes", "reasons", "not_applicable", "actions", "explanations"):
        items = {keys.get(name, name): value for name, value in getattr(plan, attribute).items()}
        changes[attribute] = AliasedDict(items, keys)
    return replace(plan, **changes)


class _SharedSources:
    """Keeps a file open until its last time range is planned, because opening it reads its whole index."""

    def __init__(self, videos: Iterable[Video], source_fps: float | None) -> None:
        self._source_fps = source_fps
        self._remaining = Counter(video.path for video in videos if video.is_part and not video.is_in_memory)
        self._open: dict[str, tuple[MediaSource, FirstFrames, ExitStack]] = {}

    @contextmanager
    def open(self, task: Task) -> Iterator[tuple[MediaSource, FirstFrames]]:
        path = task.video.path
        if path in self._open:
            source, first_frames, stack = self._open.pop(path)
            source.segment = task.video.segment
        else:
            stack = ExitStack()
            source = stack.enter_context(task.open(self._source_fps))
            first_frames = FirstFrames(source)
        self._remaining[path] -= 1
        with stack:
            yield source, first_frames
            if self._remaining[path] > 0 and len(self._open) < MAX_OPEN_SOURCES:
                self._open[path] = source, first_frames, stack.pop_all()

    def close(self) -> None:
        for _, _, stack in self._open.values():
            stack.close()


class DryRun:
    """Plans a run, and compares its videos with the output folder. No output is written.

    Weights are needed only if a model has to run to reveal its output shapes. The plans are keyed by extractor name.
    """

    def __init__(self, request: Request) -> None:
        request.check_list_file()
        request, self._folders = resolve_folders(request.with_segmenting_features().without_unused_gpu())
        self._run = request.run
        self._extractors, self._weights_errors = _build_extractors(request)
        check_distinct_folders(request, self._extractors)
        check_no_broken_shards(self._run, self._extractors)
        warn_about_unused_prompts(request)
        warn_about_stride_gaps(request, self._extractors)
        watch_for_filler(self._extractors, self._run.recipe)  # they were built one by one
        self._names = list(request.features)
        self._features = list(map(request.get_feature_name, self._names))
        self._recipe = get_recipe_to_write(request, self._extractors)
        self._videos = collect_request_videos(request, self._folders)
        if has_several_videos(self._videos):
            match_labels_by_stem(self._extractors)
        self._request = request
        self._set_aside: list[SavedOutput] = []
        model_folders = list_model_folders(self._extractors)
        self._folder = PredictedFolder(self._extractors, self._run, model_folders, request.origins)
        self._videos = list(keep_saved_ranges(self._videos, self._folder.context))
        if self._folder.has_outputs:
            inputs = create_run_inputs(self._videos, request, self._folders, self._folder.context.known)
            guard = FolderGuard(self._folder.decider, inputs)
            guard.check()
            self._set_aside = guard.list_pending()
            self._folder.decider.returning = {(name, output.name) for name, output in guard.list_returning()}
        self._unverified = UnverifiedOutputsNotice(self._folder.context, request.recipe)
        self._other_format = OtherFormatNotice(self._folder.context)

    @property
    def has_outputs(self) -> bool:
        return self._folder.has_outputs

    @property
    def num_set_aside(self) -> int:
        """How many outputs with other values `overwrite` would move out of the models' folders."""
        return len(self._set_aside)

    @property
    def num_taken_back(self) -> int:
        """How many outputs that were set aside would return, because they match the run."""
        return len(self._folder.decider.returning)

    def iter_plans(self) -> Iterator[Plan]:
        """Yield a plan for each video. An extractor whose weights are unusable fails in every plan."""
        with closing(_SharedSources(select_shard(self._videos, self._run), self._run.source_fps)) as sources:
            yield from self._iter_plans(sources)

    def _iter_plans(self, sources: _SharedSources) -> Iterator[Plan]:
        groups = iter_named_tasks(self._videos, self._request, self._folders, self._folder.context.known)
        for task in flatten_tasks(groups):
            if task.error is not None:
                reasons = dict.fromkeys(self._names, task.failed_outcome("", task.error).reason)
                plan = Plan(task.location, reasons=reasons)
            else:
                plan = self._plan_task(task, sources)
            # `reasons` says why each failing extractor fails. Its action becomes `CONFLICT`, whose value is "fail".
            reasons = {**plan.reasons, **self._weights_errors}
            actions = {**plan.actions, **dict.fromkeys(reasons, Verb.CONFLICT.value)}
            plan = replace(plan, reasons=reasons, actions=actions, explanations={**plan.explanations, **reasons})
            # For Python callers, convert the messages in these fields to plain strings, in place.
            make_plain(plan, "reasons", "not_applicable", "explanations")
            yield plan

    def _plan_task(self, task: Task, sources: _SharedSources) -> Plan:
        """Plan one video: decide what a run would do about each output, and predict the shapes from the header."""
        decision = self._folder.decider.decide(task)
        self._unverified.add(decision)
        self._other_format.add(decision)
        lacks_metadata = any(action.lacks_metadata for action in decision.actions.values())
        recipe = None if lacks_metadata else self._recipe  # its files leave out such outputs
        plan = _plan_video(decision.task, sources, self._extractors, self._run, recipe)
        known_outcomes = self._folder.decider.to_outcomes(decision)
        failure_reasons, names_to_write, changes = {}, [], []
        for name, action in decision.actions.items():
            if action.verb is Verb.EXTRACT and name not in plan.shapes:  # it fails, or does not apply
                if name in plan.reasons:
                    failure_reasons[name] = plan.reasons[name]
                continue
            if action.verb is Verb.CONFLICT:
                failure_reasons[name] = known_outcomes[name].reason
            elif action.writes:
                names_to_write.append(name)
            changes.append(decision.get_change(name))
        for extractor in self._extractors:
            if extractor.name in names_to_write and extractor.name in plan.shapes:
                _warn_about_large_flow(extractor, plan)
        # Simulate the writes in memory, because they affect the decisions about later videos.
        self._folder.apply(decision, names_to_write)
        return replace(
            plan,
            reasons=failure_reasons,
            change=next(filter(None, changes), ""),  # the first change to the video that any output shows
            actions={name: action.label for name, action in decision.actions.items()},
            explanations={name: action.reason for name, action in decision.actions.items()},
        )

    def find_gone_videos(self) -> tuple[list[str], int, int]:
        """Report the videos that have outputs but no longer exist. Call this after `iter_plans`.

        Returns a description of each removal that the run would make, the number of missing videos whose outputs would
        remain, and the number of videos whose outputs would be removed.
        """
        if not self.has_outputs:
            return [], 0, 0
        index = self._folder.open_index()
        pruned = []
        if self._run.prune:
            pruned = decide_removals(index, PruneScope(index, self._folders, self._run))
            pruned += decide_duplicate_removals(index, self._folder.context, self._videos, self._folders)
            index = self._simulate_removals(pruned, index)
            model_folders = list_model_folders(self._extractors)
            for _, _, old in decide_replaced_removals(self._run, model_folders, self._folders, index):
                pruned += old
            index.warn_about_deleted_from_copy()
        if datasets := list_datasets(self._videos):
            surplus = SurplusOutputs(datasets, index, self._run)
            episodes = surplus.decide_removals() if self._run.prune else []
            surplus.warn(episodes)
            index = self._simulate_removals(episodes, index)
            pruned += episodes
        if self._set_aside:
            self._folder.set_aside(self._set_aside)
            index = self._folder.open_index()
        num_pruned = count_removed_videos(pruned)
        return [removal.reason for removal in pruned], count_missing(index, self._features), num_pruned

    def _simulate_removals(self, removals: list[Removal], index: OutputIndex) -> OutputIndex:
        if not removals:
            return index
        self._folder.remove(output for removal in removals for output in removal.outputs)
        return self._folder.open_index()


def _warn_about_large_flow(extractor: ExtractorCore, plan: Plan) -> None:
    for stream in extractor.streams:
        if has_side_size(stream, extractor.settings):
            num_pairs, *_, height, width = plan.shapes[extractor.name][stream.key]
            warn_if_flow_is_large(extractor.get_host(stream), plan.location, height, width, num_pairs)


def _build_extractors(request: Request) -> tuple[list[ExtractorCore], dict[str, str]]:
    """Return the extractors, and for each name whose weights are unusable, the reason."""
    extractors: list[ExtractorCore] = []
    weights_errors: dict[str, str] = {}
    features = request.features
    for name, settings in features.items():
        try:
            # The settings of the run's segmenter, such as `shots`, are part of this extractor's.
            segmenter = SEGMENTING_FEATURES.get(get_segmentation_settings(settings)[0] or "")
            needed = {key: one for key, one in features.items() if request.get_feature_name(key) == segmenter}
            needed.pop(name, None)
            *_, extractor = replace(request, features=needed | {name: settings}).build_extractors(is_dry_run=True)
            extractor.check_files()
            extractors.append(extractor)
        except WeightsError as error:
            weights_errors[name] = to_message(error)
            if len(weights_errors) == len(features):  # no extractor is left to plan
                raise
    if any(get_traits(extractor.feature).finds_shots for extractor in extractors):
        log.info("A dry run does not detect shots: a video whose shots are not saved yet counts as one shot")
    if any(get_segmentation_settings(settings)[0] == SENTENCES for settings in features.values()):
        log.info("A dry run does not transcribe: a video whose speech is not saved yet counts as one sentence")
    if any(extractor.settings.shared.min_change is not None for extractor in extractors):
        log.info(Message("A dry run does not compare frames: with {min_change}, the numbers are upper bounds"))
    return extractors, weights_errors


def _plan_video(
    task: Task, sources: _SharedSources, extractors: list[ExtractorCore], run: RunSettings, recipe: Recipe | None
) -> Plan:
    location = task.location
    try:
        with sources.open(task) as (source, first_frames):
            segmenting_outputs = _load_segmenting_outputs(task, extractors, run)
            plan = _plan_source(location, source, first_frames, extractors, segmenting_outputs)
            if recipe is not None:
                by_feature = _with_keys(plan, {extractor.name: extractor.feature for extractor in extractors})
                plan.files.update(_plan_recipe_files(recipe, run.output_path, task.name, by_feature))
            return plan
    except Exception as error:  # any error fails this video only
        log_traceback(log, f"{location} would fail", error)
        return Plan(location, reasons={extractor.name: failure_reason(error, location) for extractor in extractors})


def _load_segmenting_outputs(task: Task, extractors: list[ExtractorCore], run: RunSettings) -> dict[str, Features]:
    """Load a video's saved `shots` and `speech` outputs, keyed by feature. Outputs that are not saved are omitted."""
    outputs = {}
    for extractor in extractors:
        feature = extractor.feature
        if run.output_path is not None and get_traits(feature).finds_segments:
            with log_and_ignore(OutputError, log, "No saved %s for %s", feature, task.name):  # not saved yet
                folder = join_location(run.output_path, feature)
                outputs[feature] = load_features(folder, video=task.name, feature=feature)
    return outputs


def _plan_recipe_files(recipe: Recipe, root: Location | None, output_name: str, plan: Plan) -> FileShapes:
    """Return the path and array shapes of each recipe file whose features have known shapes in the plan."""
    files = {}
    for file in recipe.files:
        if all(map(plan.shapes.get, file.features)):
            relative_path = f"{recipe.name}/{file.path.format(video=output_name, crop='N')}"
            path = relative_path if root is None else str(join_location(root, relative_path))
            try:
                shapes = {name: array.shape(plan.shapes) for name, array in file.arrays.items()}
            except ValueError as error:
                log.warning("%s: %s; no file would be written", path, error)
                continue
            # In a file that all videos share, the array names contain the video's name.
            if file.is_shared:
                shapes = {name.format(video=output_name): shape for name, shape in shapes.items()}
            # Each crop gets its own file, so the crop axis (axis 1) is dropped.
            if file.has_crops:
                shapes = {name: (shape[0], *shape[2:]) for name, shape in shapes.items()}
            files[path] = shapes
    return files


def _plan_source(
    location: str,
    source: MediaSource,
    first_frames: FirstFrames,
    extractors: list[ExtractorCore],
    segmenting_outputs: dict[str, Features],
) -> Plan:
    """Predict each extractor's output shapes from the video's header.

    `segmenting_outputs` has the video's saved `shots` and `speech` outputs, which some extractors use as segments.
    """
    plan = Plan(location)
    for extractor in extractors:
        name = extractor.name
        try:
            track_end = extractor.track(source).end_seconds
            if track_end and (plan.seconds is None or track_end > plan.seconds):
                plan = replace(plan, seconds=float(track_end))
            estimate = extractor.output_spec.estimate_sampling(source, segmenting_outputs)
            plan = _add_sampling(plan, name, estimate)  # reported even if the video turns out to be too short
            plan.shapes[name] = extractor.output_spec.predict_shapes(estimate, first_frames)
        except NotApplicableError as error:
            plan.not_applicable[name] = failure_reason(error, location)
        except (MediaError, SettingsError) as error:  # a model may reject this frame size
            plan.reasons[name] = failure_reason(error, location)
    # If no feature applies to the file, the file counts as failed.
    if len(plan.not_applicable) == len(extractors):
        reasons: dict[str, str] = {
            name: to_message(reason, hints=[NotApplicableError.HINT]) for name, reason in plan.not_applicable.items()
        }
        plan = replace(plan, reasons=reasons, not_applicable={})
    return plan


def _add_sampling(plan: Plan, name: str, estimate: SamplingEstimate) -> Plan:
    """Return the plan with the frames or the audio that one extractor would use."""
    if estimate.audio_seconds is not None:
        plan = replace(plan, sound_seconds={**plan.sound_seconds, name: estimate.audio_seconds})
    else:
        plan = replace(plan, fps=estimate.sampler.track.describe().fps)
    if estimate.num_frames is not None:
        plan = replace(plan, frames={**plan.frames, name: estimate.num_frames})
    if not estimate.is_exact:
        plan = replace(plan, is_estimate=True)
    return plan
