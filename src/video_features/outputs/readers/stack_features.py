"""`stack_features`, the public function that collects the embeddings of many videos in one matrix."""

import logging
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from os import PathLike
from typing import Any, Literal, Protocol, get_args, runtime_checkable

from ..._utils.hints import names_unsupported_libraries
from ...errors import OutputError, SettingsError, escape_unprintable, pluralize, short_repr
from ...media.sources.image_folders import to_natural_key
from ...messages import Hint, to_message
from ...results import Features, Outcome
from ...results.selectors import matches_selector, name_model, name_models
from ...results.stacked_features import StackBuilder, StackedFeatures, StackedVideo
from ...results.vectors import has_vector_shapes
from ...results.video_means import average_video
from ...settings import unknown_name_message
from ...settings.shared import Effect, get_effect
from ...storage.paths.memory_address import UNHASHED_ADDRESS, MemoryAddress
from ..comparison.comparer import find_conflicts
from ..comparison.one_kind import SAME_COMMAND_HINT, Example, Mixture, find_common_provenance
from ..comparison.policies import COMBINE
from ..provenance import OutputMetadata, Provenance
from ..source_metadata import SourceMetadata
from .base import SavedOutput, choose_vector_key
from .feature_set import describe_default_key, get_single_feature_set
from .index import OutputIndex, load_index
from .videos.name_origins import find_given_id

log = logging.getLogger(__name__)

Per = Literal["step", "video"]

MAX_NAMED_FAILURES = 3  # in the warning
NO_TIME_STEPS = "its output has no time steps"
RESEMBLES_FLOW = "its array has the shape of optical flow, (N, 2, H, W)"


@runtime_checkable
class LazyRun(Protocol):
    """The part of `Run` that shows whether it can still yield all of its outcomes."""

    @property
    def has_started(self) -> bool: ...


@runtime_checkable
class FinishedRun(Protocol):
    """The part of `RunSummary` that has its results."""

    @property
    def features(self) -> Sequence[Features]: ...
    @property
    def failures(self) -> Sequence[Outcome]: ...
    @property
    def not_applicable_outcomes(self) -> Sequence[Outcome]: ...
    @property
    def done(self) -> int: ...
    @property
    def skipped(self) -> int: ...


@names_unsupported_libraries
def stack_features(
    source: str | PathLike[str] | OutputIndex | FinishedRun | Iterable[Features[Any] | Outcome],
    feature: str | None = None,
    *,
    key: str | None = None,
    per: Per = "step",
) -> StackedFeatures:
    """Collect the embeddings of many videos in one matrix, with one row per time step or per video.

    The videos of a folder or a run are sorted by path, so the order depends neither on the format nor on the workers.
    Videos in memory are sorted by name, so unnamed ones keep their order. So do features that you pass yourself. Videos
    are read one at a time, so the memory needed is about that of the matrix and one video.

    Logs a warning if videos have failed.

    Examples:
        ```python
        stacked = stack_features("output", "clip")
        stacked.embeddings  # float32 (N, 512)
        stacked.paths, stacked.start_seconds, stacked.end_seconds  # (N,) each
        ```

    Args:
        source: An output folder in any format, as a local path, a URL or an `OutputIndex`. Or the result of `extract`,
            the summary of a run that saved nothing, or any iterable of `Features` or outcomes.
        feature: The feature, model or well-known name, as in `load_features`. Not needed if only one has embeddings.
        key: The array to stack if the feature has several, such as "flow" of I3D. By default, the first array of
            embeddings, with a warning.
        per: With "video", each video has one float32 row: the mean that `extract` saves with `per="video"`.

    Raises:
        SettingsError: Several models match, or there is no such array.
        OutputError: There are no embeddings, an output is damaged, the run was already iterated, or the videos differ
            in their weights, in settings such as the rate or the scale, or in the shape of a time step.
    """
    if per not in get_args(Per):
        raise SettingsError(unknown_name_message("per", per, get_args(Per)))
    _check_not_consumed(source)
    if isinstance(source, str | PathLike):
        source = load_index(source)
    if isinstance(source, OutputIndex):
        stacked = _stack_folder(source, feature, key, per)
    elif isinstance(source, FinishedRun):
        items = [*source.failures, *source.not_applicable_outcomes, *source.features]
        stacked = _stack_items(items, feature, key, per, is_run=True)
    elif isinstance(source, Features | Outcome):
        stacked = _stack_items([source], feature, key, per)
    elif isinstance(source, Iterable):
        stacked = _stack_items(source, feature, key, per)
    else:
        raise SettingsError(f"stack_features takes an output folder, a run or features, got {short_repr(source)}")
    if stacked.failed:
        _warn_about_failures(list(stacked.failed))
    return stacked


def _check_not_consumed(source: object) -> None:
    """Raise OutputError if a run or its summary no longer has the features of every video."""
    hints = ["pass its output folder if it has one, or else a new extract(…)"]
    if isinstance(source, LazyRun) and source.has_started:
        raise OutputError("cannot stack a run that has already started, because it yields each video once", hints=hints)
    if isinstance(source, FinishedRun) and len(source.features) < source.done + source.skipped:
        raise OutputError("a run's summary lacks the features that were saved, or iterated before .run()", hints=hints)


def _stack_folder(index: OutputIndex, feature: str | None, key: str | None, per: Per) -> StackedFeatures:
    index = index.without_stray_arrays()
    feature_set = get_single_feature_set(index.select_embeddings(feature, key))
    feature_set.check_one_kind()
    outputs = [output for chosen in feature_set.videos for output in _list_outputs_by_id(index, chosen)]
    index.warn_about_changed()
    expected_rows = len(outputs) if per == "video" else sum(output.num_steps for output in outputs)
    stacker = _Stacker(key, per, expected_rows, is_one_kind=True)
    for output in outputs:  # in file order, which reads each shard once
        stacker.add(output.load().with_name(output.name), index.get_video(output).path)
    label = outputs[0].model_label
    failed = index.find_unfinished(label)
    for output in index.select(feature)[label].videos:
        if not output.num_steps:
            failed[index.get_video(output).path] = NO_TIME_STEPS
    return stacker.finish(failed, by_path=True)


def _list_outputs_by_id(index: OutputIndex, chosen: SavedOutput) -> list[SavedOutput]:
    """Return a video's chosen output, and that model's outputs under other IDs, as from a list that repeats a video."""
    outputs = index.get_video(chosen).all_outputs
    if len(outputs) == 1:
        return [chosen]
    by_id = {find_given_id(chosen): chosen}
    for output in outputs:
        if output.num_steps and output.model_label == chosen.model_label:
            by_id.setdefault(find_given_id(output), output)
    return list(by_id.values())


def _stack_items(
    items: Iterable[object], feature: str | None, key: str | None, per: Per, *, is_run: bool = False
) -> StackedFeatures:
    stacker = _Stacker(key, per)
    failures: list[Outcome] = []
    stacked_names = set[str]()  # the names that were given to `extract`
    unused_labels = set[str]()
    omitted = defaultdict[str, dict[str, str]](dict)  # {name: {video: why it has no rows}}
    for item in items:
        if isinstance(item, Outcome):
            is_run = True
            if item.features is None or item.status not in ("done", "skipped"):
                failures.append(item)
                omitted[item.extractor_name][item.location] = str(item.reason)
                continue
            features, name, location = item.features, item.extractor_name, item.location
        elif isinstance(item, Features):
            features, name, location = item, item.extractor_name or item.feature, item.source
        else:
            cause = f"stack_features takes Features or outcomes, but an item is {short_repr(item)}"
            raise SettingsError(cause, hints=["for several folders, chain their iter_features"])
        is_selected = feature == name or matches_selector(feature, features.feature, features.model_name)
        if is_selected and _has_embeddings(features, key):
            # Lazy features keep their arrays once they are read. Read a copy, because the caller may hold them all.
            stacker.add(features.with_name(features.name), features.source)
            stacked_names.add(name)
        else:
            unused_labels.add(_get_label(features))
            if is_selected:
                omitted[name][location] = RESEMBLES_FLOW if len(features) else NO_TIME_STEPS
    if not stacked_names:
        raise _explain_no_embeddings(feature, sorted(unused_labels), failures)
    failed = {video: reason for name in stacked_names for video, reason in omitted[name].items()}
    return stacker.finish(failed, by_path=is_run)


def _has_embeddings(features: Features[Any], key: str | None) -> bool:
    """Return whether the array to stack has embeddings, whatever the shapes of the other arrays are."""
    shapes = features.shapes
    if key is None and len(shapes) > 1:
        key = choose_vector_key(features)
    if key is not None and key in shapes:
        shapes = {key: shapes[key]}
    return has_vector_shapes(shapes, features.record.get("settings"), features.record.get("measures", ()))


class _Stacker:
    """Stacks one array of videos, and checks that all of them hold one kind of value, unless `is_one_kind`."""

    def __init__(self, key: str | None, per: Per, expected_rows: int = 0, *, is_one_kind: bool = False) -> None:
        self._per = per
        self._is_one_kind = is_one_kind
        self._key = key
        self._builder = StackBuilder(expected_rows)
        self._examples: list[Example] = []
        self._kinds = set[str]()
        self._regions: dict[tuple[str, str], str] = {}  # by path and name

    def add(self, features: Features[Any], path: str) -> None:
        provenance = Provenance.from_json({"feature": "", "settings": {}, "weights": {}, **features.record})
        if not self._is_one_kind:
            self._add_example(path, provenance, features.record)
        if self._key is None:
            self._key = choose_vector_key(features)
            for message in describe_default_key(features.shapes, self._key):
                log.warning(message)
        if self._key not in features.shapes:
            raise SettingsError(f"{path}: {unknown_name_message('key', self._key, list(features.shapes))}")
        if self._per == "video":
            features = average_video(features, self._key)
        self._builder.add(features, self._key, path)
        self._regions[path, features.name] = _describe_region(provenance)

    def _add_example(self, path: str, provenance: Provenance, record: Mapping[str, Any]) -> None:
        source = SourceMetadata.from_json({"path": path, **record.get("source", {})})
        example = Example.from_metadata(path, OutputMetadata(provenance, source, dict(record.get("shapes", {}))))
        self._examples.append(example)
        first_label = self._examples[0].provenance.model_label
        if provenance.model_label != first_label:
            first_name, other_name = name_models([first_label, provenance.model_label])
            raise SettingsError(
                f"cannot stack {first_name} and {other_name}, whose embeddings are not comparable",
                hints=[Hint("choose one, such as {feature}", feature=first_name)],
            )
        if example.entry.kind_text not in self._kinds:  # before another shape fails with a less helpful error
            self._kinds.add(example.entry.kind_text)
            differences = find_conflicts(provenance, self._examples[0].provenance, COMBINE)
            if not all(difference.depends_on_video for difference in differences):
                self._check_one_kind()

    def _check_one_kind(self) -> None:
        mixture = find_common_provenance(self._examples)
        if isinstance(mixture, Mixture):
            model = name_model(mixture.first.provenance.model_label)
            raise OutputError(f"cannot stack {model}: {mixture.describe()}", hints=[SAME_COMMAND_HINT])

    def finish(self, failed: dict[str, str], *, by_path: bool) -> StackedFeatures:
        if not self._is_one_kind:
            self._check_one_kind()
        videos = self._builder.videos
        if by_path:
            videos = sorted(videos, key=_get_sort_key)
            _warn_about_repeats(videos, self._regions)
        return self._builder.finish(videos, dict(sorted(failed.items())))


def _get_sort_key(video: StackedVideo) -> tuple[str, float, list[tuple[int, str]], str]:
    natural_name = to_natural_key(video.name)
    is_in_memory = video.path == UNHASHED_ADDRESS or MemoryAddress.parse(video.path) is not None
    if is_in_memory:  # the default names count the inputs: array_0, array_1, …
        return "", 0.0, natural_name, video.name
    return video.path, float(video.start_seconds[0]), natural_name, video.name


def _describe_region(provenance: Provenance) -> str:
    return str(
        [
            value
            for name, value in provenance.concise_settings.items()
            if get_effect(name) in (Effect.REGION, Effect.SOURCE)
        ]
    )


def _get_label(features: Features[Any]) -> str:
    return f"{features.feature} {features.model_name}".rstrip()


def _explain_no_embeddings(feature: str | None, labels: Sequence[str], failures: Sequence[Outcome]) -> OutputError:
    cause = "no embeddings to stack" if feature is None else f"no embeddings of {feature!r} to stack"
    if labels:
        cause += f", only outputs of {', '.join(name_models(labels))}"
    if failures:
        cause += f"; {pluralize(len(failures), 'output')} failed, such as {failures[0].reason}"
    return OutputError(cause)


def _warn_about_repeats(videos: Sequence[StackedVideo], regions: Mapping[tuple[str, str], str]) -> None:
    """Warn if the same time range and region of a file were saved under several names, as after a run with IDs."""
    counts = Counter(
        (video.path, video.start_seconds[0], video.end_seconds[-1], regions[video.path, video.name]) for video in videos
    )
    repeated = [path for (path, *_), count in counts.items() if count > 1 and path != UNHASHED_ADDRESS]
    if repeated:
        cause = f"rows are repeated for {pluralize(len(repeated), 'video')} with several names, such as {repeated[0]}"
        log.warning(to_message(escape_unprintable(cause), hints=["the result's `names` distinguishes them"]))


def _warn_about_failures(videos: Sequence[str]) -> None:
    named = ", ".join(map(escape_unprintable, videos[:MAX_NAMED_FAILURES]))
    if len(videos) > MAX_NAMED_FAILURES:
        named += ", …"
    cause = f"no rows for {pluralize(len(videos), 'video')}: {named}"
    log.warning(to_message(cause, hints=["the result's `failed` has the reasons"]))
