"""Validates a request, and creates everything that its run needs."""

import logging
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import takewhile
from pathlib import Path

from ..._utils.garbage_collection import garbage_collection_paused
from ..._utils.log_once import warn_if_unsupported
from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_on_interrupt
from ...errors import escape_unprintable
from ...extraction import ExtractorCore
from ...inputs.tasks import flatten_tasks
from ...media.video_spec import Video
from ...messages import Hint
from ...models.loading import expect_served_models, obtain_weights, share_run_folder, warn_without_classes
from ...outputs.base import Sink
from ...outputs.datasets.dataset_sink import DatasetSink
from ...outputs.run_log import RunLog
from ...outputs.sink_factory import create_sink
from ...runtimes.devices import Device
from ...settings import RunSettings
from ...settings.parsing import get_model_name
from ...settings.recipes import Recipe
from ...settings.vision_language_settings import count_requests
from ...storage.paths.locations import Location, display_location
from ...storage.temporary_download import create_temporary_folder
from ...storage.write_guard import warn_if_named_like_a_file
from ..benchmark_files import get_recipe_to_write
from ..engines.executor_factory import check_engine_output_path, get_local_devices, probing_for_engine
from ..notices import warn_about_stride_gaps, warn_about_unused_prompts
from ..request import Request
from ..resume.folder_guard import FolderGuard
from ..resume.known_videos import KnownVideos
from ..resume.served_models import choose_served_models
from ..resume.update_decision import UpdateDecider, Verb
from ..resume.version_links import link_code_versions
from ..run_context import RunContext
from ..video_processor import VideoProcessor
from ..worker_config import WorkerConfig
from .checks import (
    check_can_retry,
    check_distinct_folders,
    check_fits_dataset,
    check_inputs_before_download,
    check_needs_no_files,
    list_model_folders,
)
from .run_videos import RunVideos, resolve_folders
from .video_model_weights import identify_video_models

log = logging.getLogger(__name__)


class NewFolders:
    """Remembers which folders of the output path do not exist yet, so that a failed run can remove them again."""

    def __init__(self, root: Location | None) -> None:
        folders = (root, *root.parents) if isinstance(root, Path) else ()
        self._folders = list(takewhile(lambda folder: not os.path.exists(folder), folders))  # noqa: PTH110 (Path.exists may raise)

    def remove_if_empty(self) -> None:
        for folder in self._folders:
            with suppress(OSError):  # not empty, or never created
                folder.rmdir()


@dataclass(frozen=True)
class PreparedRun:
    """A run that has passed all checks, and whose weights are downloaded.

    Attributes:
        features: The features of the extractors, without repeats.
        devices: The devices on this machine that the run uses.
        worker_config: What a worker needs to build its own processor.
        processor: Extracts the videos if the run has no worker processes.
        guard: None if the run writes no files, like `run_log`.
        recipe: The recipe whose benchmark files the run writes, if any.
    """

    request: Request
    features: list[str]
    inputs: RunVideos
    devices: list[Device]
    context: RunContext
    decider: UpdateDecider
    worker_config: WorkerConfig
    processor: VideoProcessor
    guard: FolderGuard | None
    run_log: RunLog | None
    recipe: Recipe | None
    new_folders: NewFolders

    @property
    def run(self) -> RunSettings:
        return self.request.run

    @property
    def root(self) -> Location | None:
        """The output folder or URL, or None if no files are written."""
        return self.context.sink.root

    @property
    def model_folders(self) -> list[str]:
        return list_model_folders(self.context.extractors)


def prepare_run(request: Request, *, checks_paths: bool = False) -> PreparedRun:
    """Check a request, create its output folder, download its weights and list its videos.

    The cheap checks come first. A failure leaves no new folders behind. With `checks_paths`, MediaError is raised
    before any download if none of the input paths exists.
    """
    request, folders = resolve_folders(request.with_segmenting_features().without_unused_gpu())
    run = request.run
    features = list(dict.fromkeys(map(request.get_feature_name, request.features)))
    config = WorkerConfig(request.features, run, feature_by_name=request.feature_by_name, origins=request.origins)
    log.info("%s", _describe_run(request))
    warn_if_unsupported("av")
    devices = get_local_devices(run)  # fail early if a device is not available
    check_can_retry(run)
    request.check_list_file()
    extractors = _build_extractors(request, config)
    recipe = get_recipe_to_write(request, extractors) if run.writes_files else None

    new_folders = NewFolders(run.output_path)
    if run.writes_files and run.output_path is not None:
        warn_if_named_like_a_file(run.output_path, hints=[Hint("{on_extraction} sets their file type")])
    try:
        if checks_paths:
            check_inputs_before_download(request.videos, extractors)
        sink = _create_checked_sink(run, extractors)  # before the weights, which take longer to check
        obtain_weights(extractors, run, config.weights)
        # For users' own models, find which versions of their code count as the same model, and pass that to workers.
        link_code_versions(extractors, sink, run)
        tracked = {extractor.name: extractor.tracked for extractor in extractors if extractor.tracked is not None}
        config = replace(config, tracked=tracked)
        known_videos = None if sink.root is None else KnownVideos(run, list_model_folders(extractors))
        if known_videos is not None and any(map(count_requests, request.features.values())):
            config = replace(config, served_models=choose_served_models(extractors, known_videos, run))
            expect_served_models(extractors, config.served_models)
        if known_videos is not None:
            config = replace(config, loaded_tensors=identify_video_models(extractors, known_videos, config, devices))
        context = RunContext.from_extractors(extractors, sink, run, request.origins, known_videos)
        decider = UpdateDecider(context)
        if any(map(count_requests, request.features.values())):
            with log_and_ignore(OSError, log, "The workers cannot share a temporary folder"):
                config = replace(config, run_folder=create_temporary_folder(decider))
            share_run_folder(extractors, config.run_folder)
        _check_models(run, extractors, devices)
        if sink.root is None:  # nothing is saved
            check_needs_no_files(run, extractors)
            run_log = None
        else:
            run_log = RunLog(sink.root)

        inputs = RunVideos(request, folders, context, run_log)
        guard = None if known_videos is None else inputs.create_guard(decider, recipe)
        if guard is not None:
            guard.check()
        prepared = PreparedRun(
            request=request,
            features=features,
            inputs=inputs,
            devices=devices,
            context=context,
            decider=decider,
            worker_config=replace(
                config, matches_labels_by_stem=inputs.matches_labels_by_stem, markers=context.markers
            ),
            processor=VideoProcessor(decider, run),
            guard=guard,
            run_log=run_log,
            recipe=recipe,
            new_folders=new_folders,
        )
        if inputs.shard is not None:
            _read_run_log(prepared, inputs.shard)
            _warn_if_empty(run, inputs.shard)
            _load_models_early(prepared)
    except BaseException:
        new_folders.remove_if_empty()
        raise
    return prepared


def _build_extractors(request: Request, config: WorkerConfig) -> list[ExtractorCore]:
    with probing_for_engine(config), garbage_collection_paused():
        extractors = request.build_extractors()
    raise_on_interrupt()  # nothing has been written up to this point
    check_distinct_folders(request, extractors)
    warn_about_unused_prompts(request)
    warn_about_stride_gaps(request, extractors)
    return extractors


def _create_checked_sink(run: RunSettings, extractors: Sequence[ExtractorCore]) -> Sink:
    sink = create_sink(run, cache_listings=True)
    if isinstance(sink, DatasetSink):
        for extractor in extractors:
            check_fits_dataset(extractor, sink, overwrite=run.overwrite)
    check_engine_output_path(run, sink.root)
    return sink


def _check_models(run: RunSettings, extractors: list[ExtractorCore], devices: Sequence[Device]) -> None:
    if run.show_pred:
        warn_without_classes(extractors)
    for extractor in extractors:
        for device in devices:
            extractor.placement(device)  # fail early if the runtime does not support the device


def _read_run_log(prepared: PreparedRun, shard: list[Video]) -> None:
    """Read the outcomes of earlier runs, so that outcomes logged from now on can be recognized as new."""
    if prepared.run_log is None:
        return
    if prepared.inputs.total is not None:
        prepared.run_log.restrict_to(shard)
    prepared.run_log.read()


def _warn_if_empty(run: RunSettings, shard: Sequence[Video]) -> None:
    if shard:
        return
    if run.retry_failed:
        reason = "none has failed"
    elif run.shard:
        reason = f"shard {run.shard} is empty"
    else:
        reason = "the list is empty"
    log.warning("no videos to extract: %s", reason)


def _load_models_early(prepared: PreparedRun) -> None:
    """If this process will extract the first video, load the models now, so that a wrong checkpoint fails early."""
    if not prepared.devices or prepared.run.in_processes:
        return
    first = next(flatten_tasks(prepared.inputs.iter_tasks(warns=False)), None)
    if first is not None and prepared.decider.decide(first).has(Verb.EXTRACT):
        prepared.processor.load(prepared.devices[0])


def _describe_run(request: Request) -> str:
    """Return the first log line of a run: its features and models, the output folder and the devices."""
    run = request.run
    titles = []
    for name, settings in request.features.items():
        model = get_model_name(settings)
        titles.append(f"{name} ({model})" if model and model != name else name)
    text = "Extracting " + escape_unprintable(" and ".join(titles))
    if run.writes_files and run.output_path is not None:
        text += " into " + escape_unprintable(display_location(run.output_path))
    if run.devices is not None:
        text += " on " + ", ".join(sorted({str(name) for name in run.device_names}))
    return text
