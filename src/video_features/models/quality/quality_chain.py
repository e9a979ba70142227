"""Measures the frames of one time range in the background, and assembles its time steps."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from fractions import Fraction
from itertools import groupby, pairwise

import numpy as np

from ..._utils.signals import raise_if_stopped, wait_for_result
from ...extraction import Stream
from ...extraction.preprocessing_chunk import PreprocessingChunk
from ...extraction.time_steps import EmbeddingSpan, TimedEmbedding
from ...media import Frame
from ...results.quality_measures import MEASURE_UNITS
from ...runtimes.thread_pools import get_thread_pools
from .appearance import Appearance, measure_appearance
from .motion import Change, measure_change
from .quality_sampler import STEPS_PER_SECOND, QualitySampler

MAX_PAIR_SECONDS = 1.2  # frames that are further apart are stills, or have a timestamp gap between them
MAX_CONSECUTIVE_CUTS = 2  # more unrelated pairs in a row are motion that is too fast to follow


@dataclass
class _MeasuredFrame:
    """A frame of the source. Below five frames per second, it fills several steps."""

    seconds: Fraction
    steps: list[EmbeddingSpan]
    appearance: Appearance | None = None
    change: Change | None = None  # since the previous frame


class QualityChain:
    """Implements `Chain`. All time steps come from `drain`, because the audio may be read after the last frame."""

    def __init__(self, stream: Stream, sampler: QualitySampler) -> None:
        self._stream, self._meter = stream, sampler.meter
        self._frames: list[_MeasuredFrame] = []
        self._previous: PreprocessingChunk | None = None
        self._running: deque[Future[None]] = deque()

    def push(self, items: Sequence[Frame]) -> Sequence[TimedEmbedding]:
        raise_if_stopped()
        for item in items:
            if not self._frames or self._frames[-1].seconds != item.source_seconds:
                self._frames.append(_MeasuredFrame(item.source_seconds, []))
                self._submit(item, self._frames[-1])
            self._frames[-1].steps.append(EmbeddingSpan(item.seconds, item.end_seconds))
        return ()

    end = push

    def _submit(self, item: Frame, frame: _MeasuredFrame) -> None:
        pools = get_thread_pools()
        self._wait(max_running=2 * pools.num_preprocessing_threads)
        chunk = PreprocessingChunk(self._stream, [item])
        self._running.append(pools.preprocessing.submit(_measure, frame, chunk, self._previous))
        self._previous = chunk

    def _wait(self, max_running: int) -> None:
        while len(self._running) > max_running:
            wait_for_result(self._running.popleft())

    @property
    def is_ready(self) -> bool:
        return all(task.done() for task in self._running)

    def drain(self) -> Iterator[TimedEmbedding]:
        self._wait(max_running=0)
        self._previous = None
        pairs = [None, *_rate_pairs(self._frames), None]
        for frame, neighbors in zip(self._frames, pairwise(pairs), strict=False):  # there may be no frames
            assert frame.appearance is not None
            rates = [pair for pair in neighbors if pair is not None] or [(0.0, 0.0, 0.0)]
            is_still = len(frame.steps) > MAX_PAIR_SECONDS * STEPS_PER_SECOND
            camera, objects, frozen = (0.0, 0.0, 1.0) if is_still else np.mean(rates, axis=0)
            measures = {"camera_motion": camera, "object_motion": objects, "frozen": frozen}
            measures |= frame.appearance._asdict()
            for step in frame.steps:
                measures["loudness"] = self._meter.read((step.seconds + step.end_seconds) / 2)
                yield TimedEmbedding(step, np.array([measures[name] for name in MEASURE_UNITS], np.float32))

    def cancel(self) -> None:
        while self._running:
            self._running.pop().cancel()


def _measure(frame: _MeasuredFrame, chunk: PreprocessingChunk, previous: PreprocessingChunk | None) -> None:
    frame.appearance = measure_appearance(chunk.value(0))
    if previous is not None:
        frame.change = measure_change(previous.value(0), chunk.value(0))


def _rate_pairs(frames: Sequence[_MeasuredFrame]) -> Iterator[tuple[float, float, float] | None]:
    """Yield (camera motion, object motion, frozen) for each pair of consecutive frames, or None across a cut."""
    pairs = (
        (frame.change, float(frame.seconds - before.seconds)) for before, frame in pairwise(frames) if frame.change
    )
    for is_related, group in groupby(pairs, key=lambda pair: pair[0].is_related):
        run = list(group)
        is_cut = not is_related and len(run) <= MAX_CONSECUTIVE_CUTS
        for change, seconds in run:
            is_continuous = not is_cut and 0 < seconds <= MAX_PAIR_SECONDS
            yield (change.camera / seconds, change.objects / seconds, change.is_frozen) if is_continuous else None
