"""`Job`: runs an extraction. `preparing` has the steps before the first video, `finishing` the steps after the last."""

import logging
from collections.abc import Generator, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import product

from .._utils.hints import can_follow
from .._utils.logs import log_and_ignore
from ..errors import OutputError
from ..messages import Hint, Message
from ..models.custom.base import CustomFeature
from ..models.custom.object_digest import ignoring_changes
from ..outputs.datasets.dataset_sink import DatasetSink
from ..outputs.datasets.packer import create_background_packer
from ..outputs.readers.caching.catalog import open_catalog
from ..results import Outcome
from ..runtimes.base import Array
from ..settings.feature_settings import is_fast
from ..storage.paths.locations import Location
from .engines.base import Executor, Observer
from .engines.executor_factory import choose_executor
from .engines.process_executor import stop_probe_process
from .finishing import (
    count_missing_videos,
    prune_or_report_episodes,
    prune_outputs,
    write_recipe_files,
)
from .notices import RunNotices, describe_idle_tensor_cores
from .preparing.prepared_run import PreparedRun, prepare_run
from .recipe_withdrawal import adopt_legacy_files
from .request import Request
from .resume.update_decision import NO_EXTRAS, Decision, Verb
from .run_registration import register_run, save_settings
from .scheduler import Scheduler
from .scheduling.suspended_runs import allow_takeover
from .worker_advice import WorkerAdvice

log = logging.getLogger(__name__)


class Job:
    """One extraction run. The constructor does all checks and downloads; `outcomes` does the work.

    Args:
        checks_paths: Raise MediaError before any weights are downloaded if none of the input paths exists.

    Attributes:
        total: The number of videos in this run's shard, if known.
        names: The names of the extractors.
        root: The output folder or URL, or None if no files are written.
        num_missing: After `outcomes`, the number of videos that have outputs of these features but are gone,
            or None if they were not counted.
        num_pruned: After `outcomes`, the number of video files whose outputs were removed.
    """

    def __init__(self, request: Request, *, checks_paths: bool = False) -> None:
        try:
            with _ignoring_model_state(request):  # test passes must not change the digest of a user's model
                self.prepared: PreparedRun = prepare_run(request, checks_paths=checks_paths)
        except BaseException:
            stop_probe_process()  # it may hold a GPU
            raise
        self.total: int | None = self.prepared.inputs.total
        self.names: list[str] = list(self.prepared.request.features)
        self.root: Location | None = self.prepared.root
        self.num_missing: int | None = None
        self.num_pruned: int = 0
        self._has_outcomes: bool = False
        self._has_suggested_fast: bool = False
        self._extracting_names: set[str] = set()  # the extractors that have had work

    def outcomes(self, observer: Observer | None = None) -> Iterator[Outcome]:
        """Yield each video's outcomes as it finishes. Raises WriteError if the output folder becomes unwritable.

        An error before the first outcome, such as weights that no worker can load, leaves no new folders behind.
        """
        try:
            with _ignoring_model_state(self.prepared.request):  # the run must not change a user model's digest
                yield from self._run(observer or Observer())
        except Exception:
            if self.prepared.run_log is not None and self.prepared.guard is not None and not self._has_outcomes:
                self.prepared.guard.leave()
                self.prepared.run_log.unregister_run()
                self.prepared.new_folders.remove_if_empty()
            raise
        finally:
            if self.prepared.guard is not None:
                self.prepared.guard.report_way_back()

    def locate_files(self, outcome: Outcome) -> tuple[Location, ...]:
        """Return an outcome's files after the run, when a dataset format has packed them into a shard."""
        context = self.prepared.context
        if isinstance(context.sink, DatasetSink) and outcome.features is not None:
            with log_and_ignore(OutputError, log, "Cannot find the shard of %s", outcome.location):
                stored = context.sink.find(outcome.features.name, context.provenance[outcome.extractor_name], NO_EXTRAS)
                if stored is not None:
                    return (stored.location,)
        return outcome.files

    def suggest_tensor_cores(self) -> None:
        """Log a hint if `fast` would use tensor cores that this run leaves idle."""
        for extractor, device in product(self.prepared.context.extractors, self.prepared.devices):
            message = describe_idle_tensor_cores(extractor, device, self.prepared.request.origins)
            if message is not None:
                log.info(message)
                self._has_suggested_fast = True
                return

    def suggest_fast(self) -> None:
        """Log a hint if `fast` would speed up this run, and the running command has that option."""
        hint = Hint("may run faster here with {fast}, with practically the same results", fast=True)
        if self._has_suggested_fast or not can_follow(hint):
            return
        for extractor in self.prepared.context.extractors:
            if extractor.name not in self._extracting_names:
                continue
            changed = {name for device in self.prepared.devices for name in extractor.fast_choices.select_for(device)}
            changed.discard("interpolation")  # saves little beside a model's own time
            if changed and not is_fast(extractor.settings):
                log.info(Message("{} {}", extractor.name, hint))
                return

    def _run(self, observer: Observer) -> Iterator[Outcome]:
        """Register the run, schedule its videos, and finish it."""
        prepared, run = self.prepared, self.prepared.run
        # For a read-only folder, the error is returned. The scheduler raises it only if a video needs new outputs.
        write_error = None if run.retry_failed else register_run(prepared)
        is_writable = write_error is None
        guard = prepared.guard
        if guard is not None and is_writable:
            adopt_legacy_files(prepared.recipe, prepared.model_folders, run)
            guard.start()
        storage = prepared.context.sink.storage
        claims = None
        # Claims are locks that keep several jobs from extracting the same video. A run on Ray (`streams_list`) needs no
        # claims, because a single scheduler assigns all videos to the workers.
        if storage is not None and not run.streams_list:
            claims = storage.open_claims(run.claim_seconds)
        executor = choose_executor(prepared.worker_config, prepared.processor, observer)
        notices = RunNotices(prepared.request, prepared.context)

        def note_decision(decision: Decision) -> None:
            notices.add_decision(decision)
            for name, action in decision.actions.items():
                if action.verb is Verb.EXTRACT:
                    self._extracting_names.add(name)

        scheduler = Scheduler(
            prepared.context,
            prepared.decider,
            executor,
            claims,
            prepared.run_log,
            observer,
            write_error,
            before_values=(lambda: None) if guard is None else guard.enter,
            on_decision=note_decision,
        )
        outcomes = self._process_videos(scheduler, executor, notices, observer, is_writable=is_writable)
        if claims is None:
            yield from outcomes
        else:
            yield from allow_takeover(outcomes, claims)
        self._finish(scheduler, notices, is_writable=is_writable)

    def _process_videos(
        self, scheduler: Scheduler, executor: Executor, notices: RunNotices, observer: Observer, *, is_writable: bool
    ) -> Generator[Outcome]:
        """Yield the scheduler's outcomes. For a dataset format, finished videos are packed into shards meanwhile."""
        context, run = self.prepared.context, self.prepared.run
        packer = create_background_packer(context.sink, context.provenance.values(), run.claim_seconds)
        must_save_settings = is_writable
        with ExitStack() as stack:
            advice = WorkerAdvice(self.prepared, observer, executor, locks=stack)
            if self.root is not None:
                stack.callback(open_catalog(self.root).save)
            if packer is not None:
                stack.callback(packer.close)
            for outcome in scheduler.outcomes(self.prepared.inputs.iter_tasks()):
                self._has_outcomes = True
                # An OutputError may mean that the folder has outputs with other settings. A run that gets only such
                # errors must leave the saved settings unchanged.
                if must_save_settings and outcome.error != OutputError.__name__:
                    must_save_settings = False
                    save_settings(self.prepared)
                if run.on_extraction == "print" and outcome.features:
                    with observer.hidden():
                        print_arrays(outcome.features.arrays())
                if packer is not None:
                    packer.add(outcome)
                if self.prepared.guard is not None and is_writable:
                    self.prepared.guard.note_outcome(outcome)
                notices.add_outcome(outcome)
                if outcome.status == "done" and not scheduler.shares_folder:  # other jobs may use the other cores
                    advice.update(scheduler.num_ended)
                yield outcome
            if packer is not None:
                packer.finish()

    def _finish(self, scheduler: Scheduler, notices: RunNotices, *, is_writable: bool) -> None:
        """After the last video, complete the run log, prune, write the recipe's files, and log the final notices."""
        prepared, run = self.prepared, self.prepared.run
        has_streamed_whole_list = run.streams_list and not run.shard
        if has_streamed_whole_list and prepared.run_log is not None and is_writable:
            prepared.run_log.register_end(scheduler.num_ended)
        if prepared.inputs.has_unlisted_members:
            # The videos inside the archives are known by now, so register the complete list.
            register_run(prepared, replaces=True)
        if prepared.guard is not None and is_writable:
            prepared.guard.finish()
        if run.prune:
            self.num_pruned = prune_outputs(prepared)
        if prepared.inputs.datasets and prepared.root is not None:
            self.num_pruned += prune_or_report_episodes(prepared)
        if self._has_outcomes:
            write_recipe_files(prepared)
        is_alone = not run.shard and not scheduler.shares_folder
        notices.finish(is_alone=is_alone, has_set_aside=prepared.guard is not None and prepared.guard.has_set_aside)
        if prepared.guard is not None:
            prepared.guard.report_kept(is_alone=is_alone)
        # If several jobs share the folder, skip the count: every job would have to list the outputs of all jobs.
        if is_alone and scheduler.has_local_videos:
            self.num_missing = count_missing_videos(prepared)


@contextmanager
def _ignoring_model_state(request: Request) -> Iterator[None]:
    """Ignore changes that users' models make to their own state, such as global variables, while the block runs.

    That state is part of a model's digest, so the next run would otherwise conclude that the model has changed.
    """
    with ExitStack() as stack:
        for feature in map(request.get_feature, request.features):
            if isinstance(feature, CustomFeature) and feature.identity.rehash is not None:
                stack.enter_context(ignoring_changes(feature))
        yield


def print_arrays(arrays: Mapping[str, Array]) -> None:
    """Print each array with its key, maximum, mean and minimum, in the reference tool's format."""
    for key, array in arrays.items():
        print(key)
        if array.dtype.kind == "U":
            print(array.tolist())  # NumPy would abbreviate a transcript
        else:
            print(array)
            if array.size:
                print(f"max: {array.max():.8f}; mean: {array.mean():.8f}; min: {array.min():.8f}")
        print()
