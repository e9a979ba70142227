"""Samples the frames and audio of one time range, measures them in the background, and assembles its time steps."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from fractions import Fraction
from itertools import groupby, pairwise

import numpy as np

from ..._utils.signals import raise_if_stopped, wait_for_result
from ...extraction import Stream
from ...extraction.chunks import Chunk
from ...extraction.inference.backlog import WAITING_FOR_PREPROCESSING, Backlog, Stage
from ...extraction.inference.preprocessing_task import PreprocessingTask, estimate_frame_bytes
from ...extraction.sampling.frame_sampler import FrameSampler
from ...extraction.sampling.visual_sampler import FrameSource
from ...extraction.time_steps import EmbeddingChunk, EmbeddingSpan, TimedEmbedding, pack_embeddings
from ...media import AudioChunk, AudioTrack, Frame, FrameTrack, Track
from ...media.timeline.segments import Segment
from ...media.timeline.timestamps import FrameTimes
from ...results.quality_measures import MEASURE_UNITS, STEPS_PER_SECOND
from ...runtimes.thread_pools import get_thread_pools, single_threaded_opencv
from ...settings import VisualSettings
from .gray_frames import ActiveImage, Appearance, measure_appearance, to_active_image
from .loudness import LoudnessMeter
from .motion import Change, measure_change

# Motion is ignored between frames that are more than this far apart, as in a slide show or at a timestamp gap.
MAX_PAIR_SECONDS = 1.2
UNRELATED_CORRELATION = 0.35  # below this, motion does not explain the change between two frames
# A frame pair whose correlation is below this value is a cut if both neighboring pairs are at or above this value.
DOUBTFUL_CORRELATION = 0.55
# If more than this many consecutive frame pairs are unrelated, they count as very fast motion instead of cuts.
MAX_CONSECUTIVE_CUTS = 2
CONTEXT_FRAMES = MAX_CONSECUTIVE_CUTS + 1  # a frame's motion depends on this many frames on each side
# If the audio of a live source falls this far behind the frames, assume that it has stopped. FFmpeg keeps the two
# within 10 s of each other.
MAX_AUDIO_LAG_SECONDS = 15


@dataclass
class _MeasuredFrame:
    """A frame and its measurements. In a video below 5 fps, one frame can cover several time steps."""

    seconds: Fraction
    steps: list[EmbeddingSpan]
    appearance: Appearance | None = None
    change: Change | None = None  # since the previous frame


class QualitySampler(FrameSampler):
    """Selects the frames to measure, and passes the audio to the loudness `meter`.

    The loudness of a time step is available once both the video and the audio have been read past that step.
    """

    rate_hint = ""  # the rate is fixed

    def __init__(
        self,
        settings: VisualSettings,
        video: FrameTrack,
        audio: AudioTrack | None,
        segment: Segment | None,
        read_frame_times: Callable[[], FrameTimes],
        has_own_grid: bool,
        *,
        is_live: bool,
    ) -> None:
        super().__init__(settings, FrameSource(video, segment, read_frame_times, has_own_grid))
        self.meter = LoudnessMeter(STEPS_PER_SECOND, self.segment.start if has_own_grid else Fraction(0))
        self.is_live = is_live
        self._audio = audio
        self._audio_end = Fraction(0)
        self._is_segmented = has_own_grid
        self._latest: Chunk[Frame] | None = None

    @property
    def tracks(self) -> Sequence[Track]:
        return (self.track,) if self._audio is None else (self.track, self._audio)

    @property
    def needs_interleaving(self) -> bool:
        return self._is_segmented and self._audio is not None  # a segment ends when both tracks have passed it

    def push(self, sample: Chunk[Frame] | AudioChunk) -> Iterator[Chunk[Frame]]:
        if isinstance(sample, AudioChunk):
            self._push_audio(sample)
        elif self.track not in self.finished_tracks:
            self._latest = sample[-1:]
            yield from super().push(sample)
            if self.is_done:
                self.finished_tracks.add(self.track)
        self.is_done = len(self.finished_tracks) == len(self.tracks)

    def finish(self) -> Iterator[Chunk[Frame]]:
        yield from super().finish()
        is_whole_video = self.segment == Segment()
        if not self.num_selected and self._latest is not None and is_whole_video:
            # The video ends before the middle of the first time step. Use its last frame, so that it has one step.
            self.num_selected = 1
            yield self._reframe_all(self._latest)

    def release(self) -> None:
        super().release()
        self._latest = None

    def expected_count(self) -> int:
        minimum = 1 if self.segment == Segment() else 0  # a whole video always has a step: see `finish`
        return max(super().expected_count(), minimum)

    def awaits_audio(self, seconds: Fraction) -> bool:
        """Return whether a live source may still deliver audio from before this time."""
        if self._audio is None or self._audio_end >= seconds:
            return False
        return self._latest is None or self._latest.times.get_start(0) < seconds + MAX_AUDIO_LAG_SECONDS

    def _push_audio(self, chunk: AudioChunk) -> None:
        assert self._audio is not None
        self._audio_end = chunk.end_seconds
        step = self.meter.step_seconds  # the first and the last step may extend beyond the range
        if chunk.end_seconds > self.segment.start - step:
            self.meter.add(chunk)
        if self.segment.ends_by(chunk.end_seconds - step):
            self.finished_tracks.add(self._audio)

    def check_start(self, end: Fraction | None, *, tolerance_seconds: int = 0) -> None:
        if self._latest is not None:  # use the end of the frames, because `end` may be the end of the audio
            end = self._latest.times.get_end(0)
        super().check_start(end, tolerance_seconds=tolerance_seconds)


class QualityStream(Stream):
    def chain(self) -> list[Stream]:
        """Return the streams whose models must be loaded. There are none, because the measures need no model."""
        return []

    def create_chain(self, sampler: QualitySampler) -> QualityChain:
        return QualityChain(self, sampler)


class QualityChain:
    """Measures frames in background threads, and turns the results into time steps. Implements `Chain`.

    For a file, `drain` returns all time steps at the end, because the audio may be read after the last frame. For a
    live source, audio and frames arrive together, so `push` returns the time steps as they are completed.
    """

    def __init__(self, stream: Stream, sampler: QualitySampler) -> None:
        self._stream = stream
        self._sampler = sampler
        self._meter = sampler.meter
        self._frames: list[_MeasuredFrame] = []
        self._num_returned = 0  # this many frames at the start of `_frames` are kept only as context
        self._previous: Future[ActiveImage] | None = None
        self._running: deque[Future[None]] = deque()
        self._backlog = Backlog()

    def push(self, items: Chunk[Frame]) -> list[EmbeddingChunk]:
        raise_if_stopped()
        for row, frame in enumerate(items.items):
            if not self._frames or self._frames[-1].seconds != frame.source_seconds:
                self._frames.append(_MeasuredFrame(frame.source_seconds, []))
                self._submit(items[row : row + 1], self._frames[-1])
            self._frames[-1].steps.append(EmbeddingSpan(items.times.get_start(row), items.times.get_end(row)))
        return pack_embeddings(self._take_finished()) if self._sampler.is_live else []

    end = push

    def _take_finished(self) -> list[TimedEmbedding]:
        """Return the time steps that no later frame or audio can change, and drop the frames no longer needed."""
        self._wait(max_running=1)  # frames are measured in background threads
        # A frame is finished when the `CONTEXT_FRAMES` frames after it are measured, and its audio has arrived.
        stop = len(self._frames) - len(self._running) - CONTEXT_FRAMES
        while stop > self._num_returned and self._sampler.awaits_audio(self._frames[stop - 1].steps[-1].end_seconds):
            stop -= 1
        if stop <= self._num_returned:
            return []
        steps = list(self._iter_steps(stop))
        self._meter.discard_before(steps[-1].span.seconds)
        # Keep the last returned frames, because detecting cuts in the next frames needs them.
        self._num_returned = min(stop, CONTEXT_FRAMES)
        del self._frames[: stop - self._num_returned]
        return steps

    def _submit(self, item: Chunk[Frame], frame: _MeasuredFrame) -> None:
        """Measure `item` in the background, and compare it with the previous frame. The results go into `frame`."""
        pools = get_thread_pools()
        capacity = 2 * pools.num_preprocessing_threads
        self._wait(max_running=capacity)
        self._backlog.wait_for_room(estimate_frame_bytes(item.items[0]))
        task = PreprocessingTask(self._stream, item)
        self._backlog.add(Stage(self._stream.key, WAITING_FOR_PREPROCESSING), task.preprocessed, capacity=capacity + 1)
        image = pools.preprocessing.submit(_get_active_image, task)
        self._running.append(pools.preprocessing.submit(_measure, frame, image, self._previous))
        self._previous = image

    def _wait(self, max_running: int) -> None:
        while len(self._running) > max_running:
            wait_for_result(self._running.popleft())

    @property
    def is_ready(self) -> bool:
        return all(task.done() for task in self._running)

    def drain(self) -> list[EmbeddingChunk]:
        self._wait(max_running=0)
        self._backlog.wait_until_empty()  # which frees the last frames
        self._previous = None
        return pack_embeddings(self._iter_steps(len(self._frames)))

    def _iter_steps(self, stop: int) -> Iterator[TimedEmbedding]:
        """Yield the time steps of `_frames[:stop]` that have not been returned yet.

        A frame's motion is the mean of its motion from the previous frame and its motion to the next frame.
        """
        # `pairs[i]` is the motion between frames i - 1 and i, or None if these frames cannot be compared.
        pairs = [None, *_iter_motion_rates(self._frames[: stop + CONTEXT_FRAMES]), None]
        for index in range(self._num_returned, stop):
            frame = self._frames[index]
            assert frame.appearance is not None
            rates = [pair for pair in pairs[index : index + 2] if pair is not None]
            # A frame that is displayed for a long time, such as a slide, counts as frozen.
            is_still = len(frame.steps) > MAX_PAIR_SECONDS * STEPS_PER_SECOND
            if is_still:
                camera, objects, frozen = 0.0, 0.0, 1.0
            elif rates:
                camera, objects, frozen = np.mean(rates, axis=0)
            else:  # no neighboring frame is comparable, as between two cuts
                camera, objects, frozen = 0.0, 0.0, 0.0
            measures = {"camera_motion": camera, "object_motion": objects, "frozen": frozen}
            measures |= frame.appearance._asdict()
            for step in frame.steps:
                measures["loudness"] = self._meter.read((step.seconds + step.end_seconds) / 2)
                yield TimedEmbedding(step, np.array([measures[name] for name in MEASURE_UNITS], np.float32))

    def cancel(self) -> None:
        while self._running:
            self._running.pop().cancel()


@single_threaded_opencv()
def _get_active_image(task: PreprocessingTask) -> ActiveImage:
    return to_active_image(task.preprocessed.result()[0])


@single_threaded_opencv()
def _measure(frame: _MeasuredFrame, image: Future[ActiveImage], previous: Future[ActiveImage] | None) -> None:
    frame.appearance = measure_appearance(image.result())
    if previous is not None:
        frame.change = measure_change(previous.result(), image.result())


def _iter_motion_rates(frames: Sequence[_MeasuredFrame]) -> Iterator[tuple[float, float, float] | None]:
    """Yield (camera motion, object motion, frozen) for each pair of consecutive frames, or None.

    Motion is per second. None means that there is a cut between the two frames, or that their time difference is not in
    (0, `MAX_PAIR_SECONDS`].
    """
    changes = [frame.change or Change() for frame in frames[1:]]
    cuts = _find_cuts([change.correlation for change in changes])
    for (before, after), change, is_cut in zip(pairwise(frames), changes, cuts, strict=True):
        seconds = float(after.seconds - before.seconds)
        if not is_cut and 0 < seconds <= MAX_PAIR_SECONDS:
            yield change.camera / seconds, change.objects / seconds, change.is_frozen
        else:
            yield None


def _find_cuts(correlations: Sequence[float]) -> list[bool]:
    """Return whether there is a cut within each pair of consecutive frames, given the pairs' correlations.

    A cut lowers the correlation of one or two pairs. A longer run of low values is fast motion.
    """
    cuts: list[bool] = []
    for is_unrelated, group in groupby(correlation < UNRELATED_CORRELATION for correlation in correlations):
        length = len(list(group))
        cuts += [is_unrelated and length <= MAX_CONSECUTIVE_CUTS] * length
    for index in range(1, len(cuts) - 1):  # an isolated dip: a cut between similar shots
        neighbors = min(correlations[index - 1], correlations[index + 1])
        if correlations[index] < DOUBTFUL_CORRELATION <= neighbors:
            cuts[index] = True
    return cuts
