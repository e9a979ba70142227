"""Cuts audio into windows that depend on its content, such as those that a voice activity detector chooses."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import cached_property
from typing import Any, Protocol

from ...media import AudioTrack
from ...media.audio.downmix import MonoSamples
from ...media.timeline.segments import Segment
from ...media.timeline.windows import AudioWindow
from ...settings import FeatureSettings
from ...weights import LocalWeights, Weights
from ...weights.resolve import resolve_weights
from .audio_sampler import AudioSampler
from .base import AudioExcerpt


@dataclass(frozen=True)
class AdaptiveExcerpt(AudioExcerpt):
    """A window of audio that an `AudioSplitter` chose.

    `context` holds what the splitter found out about the window, and is passed on to `Stream.generate_embeddings`.
    """

    context: Any
    location: str = ""  # the video, for warnings: a batch may mix several videos


class AudioSplitter(Protocol):
    """Cuts continuous audio into windows. The windows' times are relative to the first sample that was pushed."""

    def push(self, samples: MonoSamples, /) -> Iterable[AdaptiveExcerpt]: ...
    def finish(self) -> Iterable[AdaptiveExcerpt]: ...


@dataclass(frozen=True)
class AudioSplitting:
    """Describes how a feature cuts audio into windows according to its content, for example at pauses in speech.

    Attributes:
        create_splitter: Returns a new splitter, given the verified `weights`.
        weights: The checkpoints that the splitter needs, by their key in the metadata.
        steps_per_second: The typical rate of the feature's time steps, for the estimate of a dry run.
    """

    create_splitter: Callable[[Mapping[str, LocalWeights]], AudioSplitter]
    weights: Mapping[str, Weights]
    steps_per_second: Fraction

    @cached_property
    def local_weights(self) -> dict[str, LocalWeights]:
        """The verified local weights, downloaded if missing. Raises WeightsError."""
        return {key: resolve_weights(weights, model=key, setting=None) for key, weights in self.weights.items()}


class AdaptiveAudioSampler(AudioSampler):
    """An `AudioSampler` that lets an `AudioSplitter` choose the windows, up to the length of `window`."""

    def __init__(
        self,
        splitting: AudioSplitting,
        window: AudioWindow,
        track: AudioTrack,
        segment: Segment | None,
        settings: FeatureSettings,
        location: str,
    ) -> None:
        super().__init__(window, track, segment, settings)
        self.pads_tail = False
        # Neither windows nor time steps have a fixed rate, so report the rate of the spectrogram frames.
        self.fps = Fraction(window.rate, window.frame.step)
        self._splitting = splitting
        self._location = location

    @cached_property
    def _splitter(self) -> AudioSplitter:
        return self._splitting.create_splitter(self._splitting.local_weights)  # lazily: a dry run loads no weights

    def finish(self) -> Iterator[AudioExcerpt]:
        if self._start_seconds is not None:
            yield from self._cut_windows(self.resampler.finish())
            yield from map(self._to_container_time, self._splitter.finish())

    @property
    def is_count_exact(self) -> bool:
        return False

    def count_steps(self, count: int) -> int:
        """Estimate the number of time steps in `count` samples."""
        return max(min(count, 1), round(count * self._splitting.steps_per_second / self._window.rate))

    def _cut_windows(self, samples: MonoSamples) -> Iterator[AudioExcerpt]:
        samples = self._cut_to_segment(samples)
        self.num_selected += len(samples)
        return map(self._to_container_time, self._splitter.push(samples))

    def _to_container_time(self, excerpt: AdaptiveExcerpt) -> AdaptiveExcerpt:
        assert self._start_seconds is not None
        origin = self.segment.clamp_start(self._start_seconds)
        start, end = origin + excerpt.seconds, origin + excerpt.end_seconds
        return replace(excerpt, seconds=start, end_seconds=end, location=self._location)
