"""`Job`: validates a request, and connects the inputs, scheduler, executor and outputs of one run."""

from __future__ import annotations

import glob
import logging
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from itertools import takewhile, tee
from pathlib import Path

from .._utils.garbage_collection import garbage_collection_paused
from .._utils.hints import can_follow
from .._utils.signals import raise_on_interrupt
from ..errors import (
    MediaError,
    OutputError,
    SettingsError,
    VideoFeaturesError,
    WriteError,
    escape_unprintable,
    pluralize,
)
from ..extraction import Extractor
from ..extraction.extractor import has_local_weights
from ..extraction.stream import list_outputs
from ..inputs.ignored_columns import IgnoredColumnCheck
from ..inputs.row_columns import UnknownCells
from ..inputs.scanning.archive_scan import expand_archive, expand_listed, is_unlisted, is_whole_archive, sort_by_archive
from ..inputs.similar_files import FileSuggester
from ..inputs.video_lists import check_distinct_rows
from ..inputs.videos import (
    ArchiveTasks,
    Task,
    VideoInputs,
    collect_videos,
    flatten_tasks,
    iter_task_groups,
    iter_videos,
    list_given_folders,
    list_given_paths,
    select_shard,
)
from ..media import identify
from ..media.sources.image_folders import VIDEO_SUFFIXES
from ..media.sources.source_paths import source_exists
from ..media.video_spec import Video
from ..messages import Hint, Message, Setting, to_message
from ..models.loading import (
    check_segment_tables,
    get_label_files,
    has_several_videos,
    match_labels_by_stem,
    warn_without_classes,
    with_absolute_paths,
)
from ..outputs.datasets.dataset_sink import DatasetSink
from ..outputs.datasets.packer import create_background_packer
from ..outputs.file_names import get_model_folder
from ..outputs.provenance import OutputMetadata, Provenance, get_recorded_settings
from ..outputs.readers.caching.catalog import open_catalog
from ..outputs.run_log import RunLog, RunMetadata
from ..outputs.sink_factory import create_sink
from ..results import Features, Outcome
from ..runtimes.devices import CPU, Device
from ..runtimes.openvino_cache import OpenVinoCache
from ..settings import FeatureSettings
from ..settings.config_files import ConfigSnapshot
from ..settings.feature_settings import is_fast
from ..settings.parsing import get_model_name
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import URL_PREFIX, Location, display_location
from ..storage.paths.member_paths import get_holding_file
from ..storage.write_guard import warn_if_named_like_a_file
from .background_conversion import start_conversion
from .benchmark_files import get_recipe_to_write, remove_benchmark_files, write_benchmark_files
from .engines.base import Observer
from .engines.executor_factory import check_engine_output_path, choose_executor, get_local_devices, probing_in_worker
from .notices import RunNotices, warn_about_unused_prompts
from .prune import check_can_prune, check_folders_have_videos, remove_outputs
from .request import Request
from .resume.known_videos import KnownVideos, count_missing, open_run_index
from .resume.output_names import OutputNames
from .resume.prune_scope import PruneScope
from .resume.update_decision import UpdateDecider, Verb, decide_removals
from .scheduler import Scheduler
from .video_processor import VideoProcessor, WorkerConfig

log = logging.getLogger(__name__)


class Job:
    """One extraction run. The constructor does all checks and downloads; `outcomes` does the work.

    Args:
        checks_paths: Raise MediaError before any weights are downloaded if none of the input paths exists.

    Attributes:
        videos: The videos without duplicates, or an iterator if the list is streamed.
        total: The number of videos in this run's shard, if known.
        names: The names of the extractors.
        features: Their features, without repeats.
        root: The output folder or URL, or None if no files are written.
        num_missing: After `outcomes`, the number of videos that have outputs of these features but are gone,
            or None if they were not counted.
        num_pruned: After `outcomes`, the number of files whose outputs were removed.
    """

    def __init__(self, request: Request, *, checks_paths: bool = False) -> None:
        request, self._folders = resolve_folders(request.with_segmenting_features())
        self.num_missing: int | None = None
        self.num_pruned = 0
        self._request = request
        self._run = request.run
        self._checks_paths = checks_paths
        self.names = list(request.features)
        self.features = list(dict.fromkeys(map(request.get_feature, self.names)))
        self._config = WorkerConfig(request.features, request.run, feature_by_name=request.feature_by_name)
        log.info("%s", _describe_run(request))
        devices = get_local_devices(self._run)  # fail early if a device is not available
        self._check_can_retry()
        request.check_list_file()
        with probing_in_worker(self._config), garbage_collection_paused():
            extractors = request.build_extractors()
        raise_on_interrupt()  # nothing has been written up to this point
        check_distinct_folders(request, extractors)
        warn_about_unused_prompts(request)
        self._recipe = get_recipe_to_write(request, extractors) if self._run.writes_files else None
        self._new_folders = _list_missing_folders(self._run.output_path)
        if self._run.writes_files and self._run.output_path is not None:
            warn_if_named_like_a_file(self._run.output_path, hints=[Hint("{on_extraction} sets their file type")])
        try:
            self._prepare(extractors, devices)
        except BaseException:
            self._remove_new_folders()
            raise

    def _prepare(self, extractors: list[Extractor], devices: list[Device]) -> None:
        """Create the output folder, resolve the weights and list the videos."""
        run = self._run
        if self._checks_paths:
            check_inputs_before_download(self._request.videos, extractors)
        sink = create_sink(run, cache_listings=True)  # before the weights, which take longer to check
        self.root: Location | None = sink.root
        if isinstance(sink, DatasetSink):
            for extractor in extractors:
                _check_fits_dataset(extractor, sink)
        check_engine_output_path(run, self.root)
        self._config.with_weights(extractors)
        known = None if self.root is None else KnownVideos(run, self.features)
        self._decider = UpdateDecider(extractors, sink, run, known)
        if run.show_pred:
            warn_without_classes(extractors)
        for extractor in extractors:
            for device in devices:
                extractor.placement(device)  # fail early if the runtime does not support the device
        self._devices = devices
        cpu_extractors = extractors if CPU in devices else []
        self._first_runs = {extractor.name: extractor.list_first_runs(CPU) for extractor in cpu_extractors}
        if self.root is None:
            self._check_needs_no_files()
        self._run_log = None if self.root is None else RunLog(self.root)
        self._processor = VideoProcessor(self._decider, run)
        self.total: int | None = None
        self._has_outcomes = False
        self._has_new_members = False  # of archives, which the registered lists lack
        if run.streams_list and not run.retry_failed:
            inputs = self._list_videos() if run.prune else self._request.videos
            self.videos: Iterable[Video] = _reject_arrays(
                iter_videos(inputs, run.pattern, run.output_path, recursive=run.recursive)
            )
            if self._request.uses_columns:
                self.videos = check_distinct_rows(self.videos)
            if get_label_files(extractors):
                self.videos, lookahead = tee(self.videos)
                self._match_labels(lookahead)
            return
        self.videos = videos = self._list_videos()
        share = expand_listed(select_shard(videos, run), run.pattern)
        if any(map(is_unlisted, share)):
            self._has_new_members = True
        else:
            self.total = self._processor.num_videos = len(share)
            self._config = replace(self._config, num_videos=self.total)
        if self._run_log is not None:
            if self.total is not None:
                self._run_log.restrict_to(share)
            self._run_log.read()  # outcomes that other processes log after this point count as part of this run
        if not share:
            why_empty = f"shard {run.shard} is empty" if run.shard else "the list is empty"
            log.warning("no videos to extract: %s", "none has failed" if run.retry_failed else why_empty)
        if devices and not run.in_processes and self._starts_with_extraction():
            self._processor.load(devices[0])  # fail early if a checkpoint does not match its model

    def _starts_with_extraction(self) -> bool:
        first = next(flatten_tasks(self._iter_tasks(warns=False)), None)
        return first is not None and self._decider.decide(first).has(Verb.EXTRACT)

    def _iter_tasks(self, *, warns: bool = True) -> Iterator[Task | ArchiveTasks]:
        return iter_named_tasks(self.videos, self._request, self._folders, self._decider.known, warns=warns)

    def outcomes(self, observer: Observer | None = None) -> Iterator[Outcome]:
        """Yield each video's outcomes as it finishes. Raises WriteError if the output folder becomes unwritable.

        An error before the first outcome, such as weights that no worker can load, leaves no new folders behind.
        """
        try:
            yield from self._run_videos(observer or Observer())
        except Exception:
            if self._run_log is not None and not self._has_outcomes:
                self._run_log.unregister_run()
                self._remove_new_folders()
            raise

    def restore_order(self, outcomes: Iterator[Outcome]) -> Iterator[Outcome]:
        """Yield the outcomes in input order. If a sequential archive is read in another, they wait for the last one."""
        videos = self.videos
        if (
            self._run.in_processes
            or not isinstance(videos, list)
            or sort_by_archive(videos, lambda video: video.path) is videos
        ):
            yield from outcomes
            return
        finished = list(outcomes)
        positions = {video.location: index for index, video in enumerate(expand_listed(videos, self._run.pattern))}
        yield from sorted(finished, key=lambda outcome: positions.get(outcome.location, len(positions)))

    def _run_videos(self, observer: Observer) -> Iterator[Outcome]:
        """Register the run and schedule its videos; then pack, prune and write the files of the recipe."""
        run = self._run
        write_error = None if run.retry_failed else self._register_run()
        # A streamed list has a single scheduler, which assigns the videos to its workers, so it needs no claims.
        storage = None if run.streams_list else self._decider.sink.storage
        claims = None if storage is None else storage.open_claims(run.claim_seconds)
        executor = choose_executor(self._config, self._processor, observer)
        notices = RunNotices(self._request, self._decider, has_benchmark=self._recipe is not None)
        scheduler = Scheduler(
            self._decider, executor, claims, self._run_log, observer, write_error, on_decision=notices.add_decision
        )
        packer = create_background_packer(self._decider.sink, self._decider.provenance.values(), run.claim_seconds)
        has_saved_settings = write_error is not None
        with ExitStack() as stack:
            if self.root is not None:
                stack.callback(open_catalog(self.root).save)
            if packer is not None:
                stack.callback(packer.close)
            for outcome in scheduler.outcomes(self._iter_tasks()):
                self._has_outcomes = True
                if not has_saved_settings and outcome.error != OutputError.__name__:  # a refused run changes nothing
                    has_saved_settings = True
                    self._save_settings()
                if run.on_extraction == "print" and outcome.features:
                    _print_features(outcome.features)
                if packer is not None:
                    packer.add(outcome)
                notices.add_outcome(outcome)
                yield outcome
            if packer is not None:
                packer.finish()
        if run.streams_list and not run.shard and self._run_log is not None and write_error is None:
            self._run_log.register_end(scheduler.num_ended)
        if self._has_new_members:
            self._register_run(replaces=True)  # now with the videos of its archives
        if run.prune:
            self._prune()
        self._write_benchmark_files()
        is_alone = not run.shard and not scheduler.shares_folder
        notices.finish(is_alone=is_alone)
        # Listing the outputs would be out of proportion for one video, or for a list of them in object storage.
        # Nor should each of many jobs do it: each would pay for all the others' videos.
        is_large_run = bool(self._folders) or (isinstance(self.root, Path) and (self.total or 0) > 1)
        if is_large_run and is_alone and self.root is not None and scheduler.has_local_videos:
            try:
                index = open_run_index(run, self.features, trusts_folders=True)
                self.num_missing = count_missing(index, self.features)
            except VideoFeaturesError as error:
                log.debug("Not counting the missing videos: %s", error)

    def _register_run(self, *, replaces: bool = False) -> WriteError | None:
        """Add the run to the log. If the folder is read-only, return the error: the run may have nothing to write."""
        if self._run_log is None:
            return None
        videos = expand_listed(self.videos, self._run.pattern) if isinstance(self.videos, list) else None
        provenances = list(self._decider.provenance.values())
        extras = {self._decider.provenance[one.name].model_label: one.extras for one in self._decider.extractors}
        metadata = RunMetadata(provenances, self._run, videos, folders=self._folders, names=self.names, extras=extras)
        if videos is None and self._request.list_file is not None:
            list_file = Video(self._request.list_file).recorded_key()[0]
            metadata = replace(metadata, list_digest=short_hash(list_file, 16))
        try:
            self._run_log.register_run(metadata, replaces=replaces)
        except WriteError as error:
            log.debug("The run is not logged: %s", error)
            return error
        return None

    def suggest_fast(self) -> None:
        """Log a hint if `fast` would speed up this run, and the running command has that option."""
        hint = Hint("runs faster here with {fast}, with practically the same results", fast=True)
        if not can_follow(hint):
            return
        for extractor in self._decider.extractors:
            if not is_fast(extractor.settings) and any(map(extractor.fast_choices.select_for, self._devices)):
                log.info(Message("{} {}", extractor.name, hint))
                return

    def convert_in_background(self, extracted: Mapping[str, Outcome]) -> None:
        """After a first run that was too short to convert its models, let another process do so for the next run.

        Args:
            extracted: By extractor name, the outcome of a video that it has extracted, to serve as an example input.
        """
        examples = {}
        for name, outcome in extracted.items():
            caches = [OpenVinoCache(spec.key) for spec in self._first_runs.get(name, ())]
            if outcome.features is not None and any(cache.is_awaiting_conversion for cache in caches):
                source = OutputMetadata.from_json(outcome.features.record).source
                if source.is_local:
                    examples[name] = source
        if examples:
            log.info("Converting %s to OpenVINO in the background, for faster later runs", " and ".join(examples))
            start_conversion(self._config, examples)

    def _prune(self) -> None:
        index = open_run_index(self._run, self.features, with_unfinished=True)
        scope = PruneScope(index, self._folders, self._run)
        removals = decide_removals(index, scope)
        if self._recipe is not None and isinstance(self.root, Path):
            names = {output.name for removal in removals for output in removal.outputs}
            remove_benchmark_files(self._recipe, self.root, names, self._run)
        self.num_pruned = len({removal.source.path for removal in remove_outputs(removals, scope, self._run)})

    def _write_benchmark_files(self) -> None:
        recipe = self._recipe
        if recipe is None or not isinstance(self.root, Path) or not self._has_outcomes:
            return
        count = write_benchmark_files(recipe, self.root, self._decider.provenance.values(), self._run)
        if count:
            log.info("Wrote %s of %s into %s", pluralize(count, "file"), recipe.name, self.root / recipe.name)

    def _save_settings(self) -> None:
        """Save the run's settings next to its outputs, unless it only retries the failures of other runs."""
        if self._run_log is None or self._run.retry_failed:
            return
        by_name, left_to_fast = {}, {}
        for extractor in self._decider.extractors:
            name, settings = _get_config_section(self._request, extractor)
            by_name[name] = settings
            if is_fast(settings):
                left_to_fast[name] = extractor.fast_choices.values
        try:
            self._run_log.save_config(ConfigSnapshot(self._run, by_name, self.features, left_to_fast))
        except WriteError as error:  # if nothing at all can be written, the outcomes report it
            log.warning("%s; the settings of this run are not saved", error)

    def _list_videos(self) -> list[Video]:
        """Return the run's videos or, with `retry_failed`, those that have failed."""
        videos = collect_request_videos(self._request, self._folders)
        if self._folders:  # without the folders of frames, which are videos themselves
            paths = {video.key()[0] for video in videos if not video.path.endswith(VIDEO_SUFFIXES)}
            self._folders[:] = [folder for folder in self._folders if str(folder) not in paths]
        if get_label_files(self._decider.extractors):
            self._match_labels(videos)
        check_segment_tables(self._decider.extractors, videos)
        if not self._run.retry_failed or self._run_log is None:
            return videos
        failed = self._run_log.list_failed_videos(self._decider.provenance.values())
        keys = {video.recorded_key() for video in failed}
        pattern = self._run.pattern
        failed_archives = {video.recorded_key()[0] for video in failed if is_whole_archive(video)}
        self._has_new_members = bool(failed_archives)
        if not videos:
            return collect_videos([replace(video, columns=UnknownCells()) for video in failed], pattern)
        archives = {get_holding_file(path) for path, *_ in keys}
        given = (video for video in videos if get_holding_file(video.recorded_key()[0]) in archives)
        retried = []
        for video in given:
            path = video.recorded_key()[0]
            has_failed_archive = get_holding_file(path) in failed_archives
            if video.recorded_key() in keys or has_failed_archive:
                retried.append(video)
            else:
                retried += [member for member in expand_archive(video, pattern) if member.recorded_key() in keys]
        return retried

    def _match_labels(self, videos: Iterable[Video]) -> None:
        """With several videos, apply each label file only to the video with its stem, here and in the workers."""
        if has_several_videos(videos):
            self._config = replace(self._config, has_several_videos=True)
            match_labels_by_stem(self._decider.extractors)

    def _remove_new_folders(self) -> None:
        for folder in self._new_folders:
            with suppress(OSError):  # not empty, or never created
                folder.rmdir()

    def _check_can_retry(self) -> None:
        path = self._run.output_path
        if self._run.retry_failed and path is not None and not RunLog(path).exists():
            raise SettingsError(
                Message("{retry_failed}: no outcomes are recorded in {}", path), hints=[Hint("check the {output_path}")]
            )

    def _check_needs_no_files(self) -> None:
        if any(extractor.extras.preview for extractor in self._decider.extractors):
            raise SettingsError(
                Message(
                    "{preview} writes a video next to the features, so it needs an {output_path} and a format with "
                    "files per video, such as numpy"
                )
            )
        for name in ("retry_failed", "prune"):
            if getattr(self._run, name):
                raise SettingsError(
                    Message("{} needs the {output_path} of the previous run, and any format but print", Setting(name))
                )


def resolve_folders(request: Request) -> tuple[Request, list[Location]]:
    """Return a request whose inputs can be read again, and the folders among them. Checks that they can be pruned."""
    run = request.run
    if (run.recursive or run.prune) and isinstance(request.videos, Iterator):
        request = replace(request, videos=list(request.videos))
    folders = list_given_folders(request.videos, recursive=run.recursive)
    if run.prune:
        check_can_prune(list_given_paths(request.videos), folders)
    return request, folders


def collect_request_videos(request: Request, folders: Sequence[Location]) -> list[Video]:
    run = request.run
    inputs = request.videos
    if request.uses_columns:
        inputs = check_distinct_rows(iter_videos(inputs, run.pattern, run.output_path, recursive=run.recursive))
    elif isinstance(inputs, list):  # as from `read_list`
        check = IgnoredColumnCheck()
        for video in inputs:
            if isinstance(video, Video):
                check.add(video, video.columns)
    videos = collect_videos(inputs, run.pattern, run.output_path, recursive=run.recursive)
    if run.prune:
        check_folders_have_videos(folders, videos)
    return videos


def iter_named_tasks(
    videos: Iterable[Video],
    request: Request,
    folders: Sequence[Location],
    known: KnownVideos | None,
    *,
    warns: bool = True,
) -> Iterator[Task | ArchiveTasks]:
    """Yield a run's tasks, with names that no other video in the output folder has."""
    if known is None:
        return iter_task_groups(videos, request.run, folders=folders)
    names = OutputNames(known, request.run, folders, videos, is_list=request.list_file is not None, warns=warns)
    return iter_task_groups(videos, request.run, names.choose_name, folders)


def check_distinct_folders(request: Request, extractors: Iterable[Extractor]) -> None:
    """Raise SettingsError if two models would be saved in one folder, like the checkpoints `a/best` and `b/best`."""
    if not request.run.writes_files:
        return
    first_names: dict[str, str] = {}
    for extractor in extractors:
        folder = get_model_folder(_describe_without_weights(extractor))
        first = first_names.setdefault(folder.casefold(), extractor.name)
        if first != extractor.name:
            raise SettingsError(
                f"{first} and {extractor.name} would both be saved in {folder}",
                hints=[Hint("extract one of them in another run, with another {output_path}")],
            )


def _check_fits_dataset(extractor: Extractor, sink: DatasetSink) -> None:
    """Fail before any download if the dataset format cannot hold an extractor's outputs."""
    # A callable shape depends on the size of the frames.
    shapes = [
        None if callable(stream.output_shape) else stream.output_shape for stream in list_outputs(extractor.streams)
    ]
    probes = [stream.vf_model_slot.probe for stream in extractor.streams]
    if None not in shapes and any(probe is not None and not probe.has_fixed_size for probe in probes):
        shapes = []  # the sink checks those of each video
    sink.check_compatible(_describe_without_weights(extractor), shapes, extractor.extras, has_texts=extractor.has_texts)


def _describe_without_weights(extractor: Extractor) -> Provenance:
    return Provenance(extractor.feature, get_recorded_settings(extractor.settings), {}, {})


def _list_missing_folders(root: Location | None) -> list[Path]:
    """Return the output folder and its parents, innermost first, as far as they do not exist yet."""
    folders = (root, *root.parents) if isinstance(root, Path) else ()
    return list(takewhile(lambda folder: not os.path.exists(folder), folders))  # noqa: PTH110 (Path.exists may raise)


def check_inputs_before_download(paths: VideoInputs, extractors: Sequence[Extractor]) -> None:
    """Raise MediaError if weights have to be downloaded although all inputs are local paths that do not exist."""
    items = [paths] if isinstance(paths, (str, os.PathLike)) else paths
    if not isinstance(items, (list, tuple)) or not items:  # an iterator may be long
        return
    if not all(has_local_weights(extractor) for extractor in extractors) and all(map(_is_missing_file, items)):
        try:
            identify(items[0])
        except MediaError as error:
            raise MediaError(FileSuggester().annotate(to_message(error), str(items[0]))) from error


def _is_missing_file(item: object) -> bool:
    if not isinstance(item, (str, os.PathLike)):
        return False
    path = os.fspath(item)
    return not (URL_PREFIX.match(path) or glob.has_magic(path) or source_exists(path))


def _get_config_section(request: Request, extractor: Extractor) -> tuple[str, FeatureSettings]:
    """Return an extractor's name and settings for a saved config, which works from any directory."""
    key = request.get_stored_key(extractor.name)
    settings = extractor.settings
    model = getattr(request.features[extractor.name], "model_name", None)
    if model and Path(model).expanduser().is_dir():  # the extractor's settings name the folder without its path
        settings = replace(settings, model_name=model)  # type: ignore[call-arg]
    settings = with_absolute_paths(request.get_feature(extractor.name), settings)
    if key != extractor.feature and key == model:
        key = str(get_model_name(settings))
    return key, settings


def _describe_run(request: Request) -> str:
    """Return the first log line of a run: its features and models, the output folder and the devices."""
    run = request.run
    models = {name: get_model_name(settings) for name, settings in request.features.items()}
    features = " and ".join(f"{name} ({model})" if model and model != name else name for name, model in models.items())
    where = f" into {display_location(run.output_path)}" if run.writes_files and run.output_path is not None else ""
    devices = "" if run.devices is None else f" on {', '.join(sorted({str(name) for name in run.device_names}))}"
    return f"Extracting {escape_unprintable(features)}{escape_unprintable(where)}{devices}"


def _print_features(features: Features) -> None:
    """Print each array with its key, maximum, mean and minimum, in the reference tool's format."""
    for key, array in features.arrays().items():
        print(key)
        if array.dtype.kind == "U":
            print(array.tolist())  # NumPy would abbreviate a transcript
        else:
            print(array)
            print(f"max: {array.max():.8f}; mean: {array.mean():.8f}; min: {array.min():.8f}")
        print()


def _reject_arrays(videos: Iterable[Video]) -> Iterator[Video]:
    """Pass the videos through, raising SettingsError for an in-memory array, which other machines cannot read."""
    for video in videos:
        if video.is_in_memory:
            raise SettingsError(Message("{}: {engine} takes paths and URLs, not arrays", video.path, engine="ray"))
        yield video
