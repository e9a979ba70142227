"""Runs an extractor on a clip and records the calls of its models, to verify that each model really ran."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from ...errors import VideoFeaturesError
from ...extraction import ExtractorCore, Stream
from ...extraction.extractor import run_extractors
from ...extraction.sampling.adaptive_audio_sampler import AdaptiveExcerpt, AudioSplitter, AudioSplitting
from ...extraction.time_steps import StepJoiner, TimedEmbedding
from ...media import open_source
from ...media.video.nvdec import GpuDecoder
from ...models.speech.voice_activity import SAMPLE_RATE, Floats
from ...models.speech.windows import LanguageSample, SpeechSplitter, SpeechWindow
from ...results import Features
from ...runtimes.base import Array, Runtime, Session
from ...weights import LocalWeights

MAX_RECORDED_CALLS = 32  # per autoregressive model, which is enough to compare a GPU with the CPU


@dataclass(frozen=True)
class SessionCall:
    """One call of an autoregressive model: its integer inputs, such as tokens and positions, and its first output."""

    method: str
    tokens: list[Array]
    output: Array


@dataclass(frozen=True)
class ObservedRun:
    """An extraction in which every loaded model ran.

    Attributes:
        windows: The raw model outputs of each stream, before `Stream.join` combines them, for example into shots.
        calls: By stream key, the first calls of an autoregressive model.
        has_gpu_decoder: Whether decoding started on the GPU.
        warnings: The decoder's warnings. The clip is intact, so they mean that the CPU had to take over.
    """

    features: Features
    windows: dict[str, list[Array]]
    calls: dict[str, list[SessionCall]]
    has_gpu_decoder: bool
    warnings: tuple[str, ...]


def observe_run(extractor: ExtractorCore, clip: Path) -> ObservedRun:
    """Extract features from a generated clip, and record each model's calls and raw outputs.

    Raises VideoFeaturesError if a loaded model did not run, or returned NaN or infinity.
    """
    raw_outputs: dict[str, list[Array]] = {stream.key: [] for stream in extractor.streams}
    streams = [_record_windows(stream, raw_outputs[stream.key]) for stream in extractor.streams]
    observed = extractor.changed(streams=streams)
    if extractor.splitting is not None:
        # The clip has no speech, so use a splitter that passes all audio to the speech model anyway.
        create_splitter = partial(_create_splitter, extractor.splitting)
        observed = observed.changed(splitting=replace(extractor.splitting, create_splitter=create_splitter))
    with _recording_runtimes(extractor) as runtimes, open_source(clip) as source:
        (result,) = run_extractors(source, [observed])
        has_gpu_decoder = isinstance(getattr(observed.track(source), "decoder", None), GpuDecoder)
        warnings = source.warnings.texts()
    if isinstance(result, Exception):
        raise result
    idle = [stream.model for stream, runtime in runtimes if not runtime.has_run]
    if idle:
        raise VideoFeaturesError(
            f"{', '.join(idle)} loaded, but got no input from the generated clip; try `video-features extract` on a "
            "video of your own"
        )
    calls = {stream.key: runtime.calls for stream, runtime in runtimes}
    return ObservedRun(result, raw_outputs, calls, has_gpu_decoder, warnings)


@contextmanager
def _recording_runtimes(extractor: ExtractorCore) -> Iterator[list[tuple[Stream, _RecordingRuntime]]]:
    """Within the block, record the calls of every model, including the models of the extractor's segmenter.

    Yields each model's stream with the recorder that temporarily replaces the model's runtime.
    """
    extractors = [extractor] if extractor.segmenter is None else [extractor, extractor.segmenter]
    stream_by_runner = {owner.get_host(stream).runner: stream for owner in extractors for stream in owner.all_streams()}
    for runner in stream_by_runner:
        runner.defer_conversions(None)  # check OpenVINO itself, not PyTorch in its place
    recorders = {runner: _RecordingRuntime(runner.runtime) for runner in stream_by_runner}
    for runner, recorder in recorders.items():
        runner.runtime = recorder
    try:
        yield [(stream_by_runner[runner], recorder) for runner, recorder in recorders.items()]
    finally:
        for runner, recorder in recorders.items():
            runner.runtime = recorder.wrapped


class _RecordingRuntime:
    """A `Runtime` that notes whether its model has run. A warm-up or `encode` alone does not count."""

    def __init__(self, wrapped: Runtime) -> None:
        self.wrapped = wrapped
        self.name = wrapped.name
        self.pads = wrapped.pads
        self.max_rows = wrapped.max_rows
        self.survives_fork = wrapped.survives_fork
        self.calls: list[SessionCall] = []
        self._has_run_forward = False

    @property
    def has_run(self) -> bool:
        return self._has_run_forward or bool(self.calls)

    def prepare(self, size: int) -> None:
        self.wrapped.prepare(size)

    def forward(self, rows: Sequence[Any]) -> tuple[Array, Array | None]:
        outputs = self.wrapped.forward(rows)
        self._has_run_forward = True
        return outputs

    def encode(self, items: Sequence[Array]) -> tuple[list[Any], int]:
        return self.wrapped.encode(items)

    @contextmanager
    def session(self) -> Iterator[Session]:
        with self.wrapped.session() as session:
            yield _RecordingSession(session, self.calls)


class _RecordingSession:
    def __init__(self, wrapped: Session, calls: list[SessionCall]) -> None:
        self._wrapped = wrapped
        self._calls = calls

    def call(self, method: str, inputs: Sequence[Any]) -> list[Any]:
        outputs = self._wrapped.call(method, inputs)
        if len(self._calls) < MAX_RECORDED_CALLS:
            tokens = [array.copy() for array in inputs if isinstance(array, np.ndarray) and array.dtype.kind == "i"]
            self._calls.append(SessionCall(method, tokens, self._wrapped.to_numpy(outputs[0]).copy()))
        return outputs

    def zeros(self, shape: Sequence[int], like: Any) -> Any:
        return self._wrapped.zeros(shape, like)

    def to_numpy(self, output: Any) -> Floats:
        return self._wrapped.to_numpy(output)


def _record_windows(stream: Stream, windows: list[Array]) -> Stream:
    """Return a stream that appends its model's outputs to `windows` before it joins them."""
    if stream.join is None:
        return stream
    return stream.changed(join=partial(_RecordingJoiner, stream.join, windows))


class _RecordingJoiner:
    def __init__(self, create_joiner: Callable[[], StepJoiner], windows: list[Array]) -> None:
        self._wrapped = create_joiner()
        self._windows = windows

    def push(self, output: TimedEmbedding) -> Iterator[TimedEmbedding]:
        self._windows.append(output.value)
        return iter(self._wrapped.push(output))

    def finish(self) -> Iterator[TimedEmbedding]:
        return iter(self._wrapped.finish())


def _create_splitter(splitting: AudioSplitting, weights: Mapping[str, LocalWeights]) -> AudioSplitter:
    splitter = splitting.create_splitter(weights)
    return _AllSpeechSplitter(splitter) if isinstance(splitter, SpeechSplitter) else splitter


class _AllSpeechSplitter:
    """Runs voice activity detection, but gives Whisper all audio as one window: a generated clip has no speech."""

    def __init__(self, wrapped: SpeechSplitter) -> None:
        self._wrapped = wrapped
        self._chunks: list[Floats] = []

    def push(self, samples: Floats) -> Iterable[AdaptiveExcerpt]:
        self._chunks.append(samples)
        return ()

    def finish(self) -> Iterable[AdaptiveExcerpt]:
        samples = np.concatenate(self._chunks)
        # Both methods are lazy, so the detector only runs if their results are consumed.
        list(self._wrapped.push(samples))
        list(self._wrapped.finish())
        window = SpeechWindow(0, samples, [range(len(samples))], LanguageSample(samples))
        return [AdaptiveExcerpt(Fraction(0), Fraction(len(samples), SAMPLE_RATE), samples, 0, window)]
