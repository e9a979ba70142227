"""What a worker does with one video: decode it, compute its features and write them."""

import logging
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial

import numpy as np

from .._utils.signals import raise_if_stopped
from ..errors import Fault, MediaError, NotApplicableError, OutputError, failure_reason, iter_causes
from ..extraction import ExtractorCore
from ..extraction.inference.batching import Batcher
from ..extraction.pipelines.base import Pipeline, PipelineContext
from ..extraction.pipelines.compute_thread import ComputeThread, WaitCallback
from ..extraction.pipelines.passes import DecodingPass, PassPlanner, SegmentedGroup
from ..extraction.segments.shot_follower import ShotFollower
from ..extraction.stream import list_outputs
from ..extraction.truncation_notice import count_truncated
from ..inputs.tasks import Task
from ..media import MediaSource
from ..media.audio.shared_pass import SharedPasses
from ..media.identification.fingerprint import reads_most_of_file
from ..media.timeline.segments import Segment
from ..messages import Message
from ..models.loading import (
    enable_cpu_batches,
)
from ..outputs.buffers import Staging
from ..results import NOT_APPLICABLE, Features, LazyArrays, Outcome
from ..runtimes.devices import Device, describe_device, is_device_failure, is_out_of_memory
from ..runtimes.memory_budget import MemoryReservation, get_memory_budget
from ..runtimes.model_runner import describe_runtime
from ..runtimes.timing import timed
from ..settings import RunSettings
from .resume.update_decision import UpdateDecider
from .run_context import RunContext

log = logging.getLogger(__name__)

ProgressCallback = Callable[[float, float | None], object]  # finished seconds, and the duration if it is known


class VideoProcessor:
    """Extracts features from one video after another, keeping the models in memory.

    Attributes:
        decider: Finds the features that are already done.
        batches: Holds the last windows of a video until the next video fills their batch.
        audio_passes: Keeps the decoded audio of recent files for their other time ranges. Close it after the last task.
    """

    def __init__(self, decider: UpdateDecider, run: RunSettings) -> None:
        self.context = decider.context
        self.decider = decider
        self.batches = Batcher(across_videos=run.batch_across_videos)
        self.audio_passes = SharedPasses(get_memory_budget)
        self._compute_thread = ComputeThread()
        self._write_lock = threading.Lock()
        self._is_loaded = False

    def load(self, device: Device) -> None:
        """Load the models onto a device, unless they are already loaded.

        Raises:
            WeightsError: A checkpoint does not match its model.
        """
        if self._is_loaded:
            return
        enable_cpu_batches(self.context.extractors)
        with timed("loading networks"):  # a key of the JSON output of --profile
            for extractor in self.context.extractors:
                models = ", ".join(stream.model for stream in extractor.all_streams())
                if models:
                    runtime = describe_runtime(extractor.placement(device))
                    log.info("Loading %s on %s with %s", models, describe_device(device), runtime)
                extractor.load_on(device)
        self._is_loaded = True

    def read(self, task: Task, on_progress: ProgressCallback, on_wait: WaitCallback | None = None) -> VideoInProgress:
        """Decode a video to its end, for every feature that is not done yet.

        The file is checked for changes between the start and the end of decoding, so that the saved metadata describes
        the content that was actually decoded.

        Args:
            task: The video and its output name.
            on_progress: Called while decoding, with the video's `finished_seconds` and its duration or None.
            on_wait: Called when decoding starts and stops waiting for an earlier task to be computed.

        Returns:
            The video, whose last windows may still wait in `batches`. Its `finish` method writes the features.
        """
        self._compute_thread.start_video(task.index, on_wait)
        task = task.identify_again()
        video = VideoInProgress(task, self.context, self._write_lock)
        decision = self.decider.look_up(task)
        # Features with nothing to write, such as finished features, get their outcomes without decoding.
        settled = {name: action for name, action in decision.actions.items() if not action.writes}
        video.outcomes = self.decider.to_outcomes(replace(decision, actions=settled))
        extractors = [extractor for extractor in self.context.extractors if extractor.name not in video.outcomes]
        try:
            if extractors:
                with task.open(self.context.run.source_fps) as source:
                    self._read(video, source, self._select_readable(video, source, extractors), on_progress)
                video.confirm_identity()
                # Release an archive member's data, unless it is a folder of frames, whose images are decoded later.
                if task.packed is not None and not task.packed.is_frames:
                    task.packed.release()
        except Exception as error:  # any error fails this video only
            video.cancel()
            video.fail(extractors, error)
            video.note_device_error(error)
        except BaseException:
            video.cancel()
            raise
        return video

    def _select_readable(
        self, video: VideoInProgress, source: MediaSource, extractors: Sequence[ExtractorCore]
    ) -> list[tuple[ExtractorCore, float | None]]:
        """Return the extractors whose video or audio track can be opened, each with the track's end in seconds.

        The other extractors are marked in `video` as failed or not applicable.
        """
        readable: list[tuple[ExtractorCore, float | None]] = []
        without_track: list[tuple[ExtractorCore, NotApplicableError]] = []
        for extractor in extractors:
            try:
                end = extractor.track(source).end_seconds
                readable.append((extractor, None if end is None else float(end)))
            except NotApplicableError as error:
                without_track.append((extractor, error))
            except MediaError as error:  # other features can still be extracted
                video.fail([extractor], error)
        for extractor, reason in without_track:
            # If no feature applies to the file, the file counts as failed.
            if len(without_track) == len(self.context.extractors):
                video.fail([extractor], MediaError(reason, hints=[reason.HINT]))
            else:
                video.mark_not_applicable(extractor, reason)
        return readable

    def _read(
        self,
        video: VideoInProgress,
        source: MediaSource,
        readable: Sequence[tuple[ExtractorCore, float | None]],
        on_progress: ProgressCallback,
    ) -> None:
        """Decode the video. Features that need the video's finished shots or sentences get a further decoding pass.

        `readable` pairs each extractor with the end of its track, in seconds.
        """
        start = video.task.video.start_seconds or 0.0
        duration = _get_duration(start, video.task.video.end_seconds, [end for _, end in readable])
        video.duration_seconds = duration
        extractors = [extractor for extractor, _ in readable]

        def report(key: str, seconds: float) -> None:
            current = video.passes[key]
            # Audio and video report their positions separately, so keep the furthest position.
            current.read_seconds = max(current.read_seconds, seconds - start)
            on_progress(video.finished_seconds, duration)

        create_pipeline = partial(self._create_pipeline, video, source)
        planner = PassPlanner(source, extractors, create_pipeline, report, self.audio_passes)
        video.passes = planner.passes
        video.get_warnings = source.warnings.texts
        planner.read_first_pass()
        # The file's hash is needed only if the outputs are saved.
        if self.context.sink.root is not None:
            self._hash_if_mostly_read(video, source, readable, lambda: on_progress(video.finished_seconds, duration))
        for group in planner.iter_segmented_groups():
            self._read_segments(video, planner, group)

    def _read_segments(
        self, video: VideoInProgress, planner: PassPlanner[ExtractorCore], group: SegmentedGroup[ExtractorCore]
    ) -> None:
        """Save the video's shots or sentences, and read the video for the extractors that need them."""
        self.batches.flush_all()
        # The next line writes an output, so first check that the video file has not changed.
        video.confirm_identity()
        outcome = video.outcome(group.segmenter.name)
        if outcome.status in ("done", "skipped"):
            planner.read_segments(group, outcome.features)
        else:
            error = MediaError(Message("{} (for {segments})", outcome.reason, segments=group.segments))
            video.fail(group.extractors, error, outcome.fault)

    def _hash_if_mostly_read(
        self,
        video: VideoInProgress,
        source: MediaSource,
        readable: Sequence[tuple[ExtractorCore, float | None]],
        on_block: Callable[[], object],
    ) -> None:
        """Hash the file if most of it was just read, while it is still in the page cache.

        The hash is stored in the task's fingerprint. `readable` pairs each extractor with the end of its track, in
        seconds.
        """
        for extractor, track_end in readable:
            if extractor.name not in video.pipelines:
                continue
            segments: Sequence[Segment] = [source.segment] if source.segment else []
            if extractor.table is not None:
                segments = extractor.table.get_segments(source)
            read_seconds = None  # the entire video
            if segments:
                read_seconds = sum(float((segment.end or track_end or 0) - segment.start) for segment in segments)
            settings = self.context.provenance[extractor.name].settings
            if reads_most_of_file(settings, source.identity.size_bytes, read_seconds, track_end):
                video.task.fingerprint.compute_sha256(on_block)

    def _create_pipeline(
        self,
        video: VideoInProgress,
        source: MediaSource,
        extractor: ExtractorCore,
        shots: Features | ShotFollower | None,
    ) -> Pipeline | None:
        """Add an extractor's pipeline to `video` and return it. If it cannot start, record the failure instead."""
        name = extractor.name
        staging = self.context.sink.stage(video.task.name, self.context.provenance[name], extractor.extras)
        video.staging[name] = staging
        context = PipelineContext(staging, self.batches, video.task.video.columns, self._compute_thread)
        try:
            video.pipelines[name] = extractor.create_pipeline(source, context, shots)
        except MediaError as error:  # for example, the segment table does not list this video
            video.fail([extractor], error)
            return None
        return video.pipelines[name]


def _get_duration(start: float, requested_end: float | None, track_ends: Sequence[float | None]) -> float | None:
    """Return the seconds from `start` to the requested end or the end of the longest track, or None if unknown."""
    end = max((end for end in track_ends if end is not None), default=requested_end)
    if end is None:
        return None
    if requested_end is not None:
        end = min(end, requested_end)
    return max(0.0, end - start)


class VideoInProgress:
    """A decoded video whose features are written once all of its embeddings have been computed.

    Attributes:
        outcomes: The outcomes so far, by extractor name.
        passes: The progress of each decoding pass. See `PassPlanner.passes`.
        get_warnings: Returns the decoder's warnings, which accumulate until all frames are converted.
        has_device_failed: Whether the device failed, after which this process cannot use it again.
    """

    def __init__(self, task: Task, context: RunContext, write_lock: AbstractContextManager[object]) -> None:
        self.task = task
        self.outcomes: dict[str, Outcome] = {}
        self.pipelines: dict[str, Pipeline] = {}
        self.staging: dict[str, Staging] = {}
        self.passes: dict[str, DecodingPass] = {}
        self.duration_seconds: float | None = None
        self.get_warnings: Callable[[], tuple[str, ...]] = lambda: ()
        self.has_device_failed = False
        self.lacked_gpu_memory = False
        self._context = context
        self._write_lock = write_lock  # the reader saves a video's shots while another thread saves earlier videos
        self._results: dict[str, Features | Exception] = {}  # by extractor name, until they are written
        self._reservations: list[MemoryReservation] = []
        self._digests: dict[str, str | None] = {}
        self._started_at = time.monotonic()

    @property
    def read_seconds(self) -> float:
        return max((decoding.read_seconds for decoding in self.passes.values()), default=0.0)

    @property
    def finished_seconds(self) -> float:
        """The seconds of video that the slowest model has finished, averaged over the decoding passes."""
        total = 0.0
        for decoding in self.passes.values():
            shares = [self.pipelines[name].computed_share for name in decoding.names if name in self.pipelines]
            total += decoding.read_seconds * min(shares, default=1.0)
        return total / max(1, len(self.passes))

    @property
    def is_ready(self) -> bool:
        """Whether `finish` would return without waiting for a model."""
        return all(pipeline.is_ready for pipeline in self.pipelines.values())

    def collect_results(self) -> None:
        """Wait for the remaining embeddings. After that, `finish` may run in another thread."""
        for name in self.pipelines:
            if name not in self.outcomes:
                self._collect(name)

    def finish(self) -> list[Outcome]:
        """Write the features, and return one outcome per feature, in order."""
        try:
            raise_if_stopped()
            for name in self.pipelines:
                self.outcome(name)
        finally:
            self.cancel()
        return [self.outcomes[extractor.name] for extractor in self._context.extractors]

    def confirm_identity(self) -> None:
        """Record the digests of the video file. Raises MediaError if the file has changed since decoding began."""
        if self._context.sink.root is not None and self.pipelines:
            fingerprint = self.task.fingerprint
            self._digests = {"sha256": fingerprint.known_sha256, "sample_digest": fingerprint.sample_digest}
            self.task.check_unchanged()

    def outcome(self, name: str) -> Outcome:
        """Return an extractor's outcome. If it has none yet, wait for its embeddings and write them."""
        if name not in self.outcomes:
            outcome = self._write(name)
            elapsed = time.monotonic() - self._started_at
            self.outcomes[name] = replace(
                outcome, elapsed_seconds=elapsed, video_seconds=self.read_seconds, warnings=self.get_warnings()
            )
        return self.outcomes[name]

    def fail(self, extractors: Sequence[ExtractorCore], error: BaseException, fault: Fault = "") -> None:
        """Mark these extractors as failed. If shot or speech detection failed first, pass its outcome's `fault`."""
        for extractor in extractors:
            pipeline = self.pipelines.pop(extractor.name, None)
            if pipeline is not None:
                pipeline.cancel()
            outcome = self.task.failed_outcome(extractor.feature, error, extractor.name)
            self.outcomes[extractor.name] = replace(outcome, fault=fault or outcome.fault)

    def note_device_error(self, error: Exception) -> None:
        self.has_device_failed |= is_device_failure(error)
        self.lacked_gpu_memory |= any(map(is_out_of_memory, iter_causes(error)))

    def mark_not_applicable(self, extractor: ExtractorCore, error: NotApplicableError) -> None:
        """Give a feature an outcome with empty arrays, because the video lacks the track that it needs."""
        values = {stream.key: stream.make_empty_values() for stream in list_outputs(extractor.streams)}
        name = extractor.name
        shapes = {key: list(array.shape) for key, array in values.items()}
        metadata = {**self._context.provenance[name].as_json(), "shapes": shapes}
        texts: list[str] | None = [] if extractor.has_texts else None
        features = Features(values, np.zeros(0), np.zeros(0), fps=np.nan, record=metadata, texts=texts)
        reason = failure_reason(error, self.task.video.shown)
        self.outcomes[name] = Outcome(
            self.task.location, extractor.feature, NOT_APPLICABLE, reason, features, extractor_name=name
        )

    def cancel(self) -> None:
        """Cancel pending computations, and remove partially written files."""
        for pipeline in self.pipelines.values():
            pipeline.cancel()
        for staging in self.staging.values():
            staging.close()
        self.pipelines, self.staging, self._results, self._reservations = {}, {}, {}, []

    def _collect(self, name: str) -> None:
        result = self._results[name] = self.pipelines[name].finish()
        if isinstance(result, Features):
            self._reservations.append(get_memory_budget().reserve(LazyArrays.wrap(result.values).bytes_in_memory))
        else:
            self.note_device_error(result)

    def _write(self, name: str) -> Outcome:
        """Wait for an extractor's embeddings, write them, and return its outcome: done or failed."""
        feature = self._context.provenance[name].feature
        if name not in self._results:
            self._collect(name)
        result = self._results.pop(name)
        if isinstance(result, Features):
            num_truncated = count_truncated(result)
            try:
                write = partial(
                    self._context.sink.write, self.task.name, self._with_identity(result), self.staging[name]
                )
                with self._write_lock, timed("writing"):
                    written = self._context.write_unless_taken(name, self.task, write)
                done = Outcome(self.task.location, feature, "done", "", written.features, written.files)
                return replace(done, extractor_name=name, num_truncated=num_truncated)
            except OutputError as error:
                result = error
        return self.task.failed_outcome(feature, result, name)

    def _with_identity(self, features: Features) -> Features:
        """Add the video's digests, former paths and name to the metadata, so that it is recognized after a move."""
        if self._context.sink.root is None:
            return features
        current_path = features.record["source"]["path"]
        identity = {**self._digests, "former_paths": [path for path in self.task.former_paths if path != current_path]}
        source = features.record["source"] | {name: value for name, value in identity.items() if value}
        if self.task.default_name is not None:
            source["default_name"] = self.task.default_name
        return replace(features, record={**features.record, "source": source})
