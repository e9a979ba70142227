"""The samplers for `continuous`, which cut audio into the model's usual windows, whatever the time steps are.

`StatePooler` then averages the model's states over the window of each step.
"""

import math
from collections.abc import Iterator
from dataclasses import replace
from fractions import Fraction

import numpy as np

from ...media import AudioChunk, AudioTrack, MediaSource
from ...media.audio.downmix import MonoSamples
from ...media.timeline.segments import Segment
from ...media.timeline.windows import AudioWindow
from ...settings import FeatureSettings
from ...settings.sampling_choices import SamplingChoices
from .audio_sampler import make_excerpt
from .base import AudioExcerpt, read_samples
from .step_samplers import AudioGridSampler
from .timeline import EPSILON, StepGrid, get_audio_extent, trim_codec_padding

# Audio and video rarely start and end together. Audio that misses no more than this counts as complete.
MAX_IGNORED_GAP_SECONDS = Fraction(1, 10)
SILENCE_SECONDS = 1  # the length of the input from which the embedding of silence is computed


class ContinuousSampler(AudioGridSampler):
    """Yields the same windows of audio as without time steps.

    If a step has no audio, one more excerpt has silence. It has no duration, as it is not part of the recording.

    Args:
        knows_silence: Whether the model has already computed the embedding of silence, which is then not needed.
    """

    def __init__(
        self,
        grid: StepGrid,
        window: AudioWindow,
        track: AudioTrack,
        segment: Segment | None,
        settings: FeatureSettings,
        *,
        knows_silence: bool,
    ) -> None:
        super().__init__(grid, window, track, segment, settings)
        self._knows_silence = knows_silence
        # The times before and after which steps count as silent.
        self._audio_start = -math.inf
        self._audio_end = math.inf

    @property
    def settled_seconds(self) -> float:
        """The time before which further audio cannot add or move any step's window."""
        return math.inf

    def is_silent(self, start: float, end: float) -> bool:
        """Return whether a step's window lies before the start or after the end of the audio."""
        return end <= self._audio_start + EPSILON or start >= self._audio_end - EPSILON

    def finish(self) -> Iterator[AudioExcerpt]:
        grid = self.step_grid
        if self._start_seconds is not None:
            yield from super().finish()
        if not self.num_selected:
            self._audio_end = -math.inf
        else:
            if not self._window_index:  # the audio is too short for one state
                self._buffer = read_samples(self._buffer, 0, self._window.frame.size)
                self.num_selected = len(self._buffer)
                yield self._next_excerpt(self._buffer)
            end = self._get_origin() + Fraction(self.num_selected, self._window.rate)
            if grid.end - end > MAX_IGNORED_GAP_SECONDS:
                self._audio_end = float(end)
        yield from self._add_silence_for(grid.count - 1)
        self.num_selected = self._count_grid_samples()

    def _cut_windows(self, samples: MonoSamples) -> Iterator[AudioExcerpt]:
        if not self.num_selected and self._get_origin() - self.step_grid.start > MAX_IGNORED_GAP_SECONDS:
            self._audio_start = float(self._get_origin())
            yield from self._add_silence_for(0)
        yield from super()._cut_windows(samples)

    def _add_silence_for(self, step: int) -> Iterator[AudioExcerpt]:
        grid, window = self.step_grid, self._window
        if self._knows_silence or not grid.count or not self.is_silent(*grid.locate_seconds(step)):
            return
        self._knows_silence = True
        samples = np.zeros(SILENCE_SECONDS * window.rate, np.float32)
        excerpt = make_excerpt(window, 0, samples, len(samples), grid.start)
        yield replace(excerpt, end_seconds=excerpt.seconds)


class StreamingContinuousSampler(ContinuousSampler):
    """For `every` on audio without video: adds time steps while decoding, so the audio is decoded only once."""

    def __init__(
        self,
        window: AudioWindow,
        source: MediaSource,
        track: AudioTrack,
        segment: Segment | None,
        settings: FeatureSettings,
    ) -> None:
        choices = SamplingChoices.from_settings(settings)
        assert choices.every is not None
        grid = StepGrid(choices, segment or Segment(), (Fraction(0), Fraction(0)), None)
        # The steps follow the audio, so none of them is silent.
        super().__init__(grid, window, track, segment, settings, knows_silence=True)
        self._source = source
        # The end of the audio shortens the last step, which moves that step's window by up to this much before it.
        self._unsettled_seconds = choices.every.amount + (choices.window.amount if choices.window else 0)

    @property
    def end_seconds(self) -> Fraction | None:
        return self.track.end_seconds

    @property
    def settled_seconds(self) -> float:
        return float(self.step_grid.end - self._unsettled_seconds)

    def is_silent(self, start: float, end: float) -> bool:
        return False

    def expected_count(self) -> int:
        self.step_grid.set_extent(*get_audio_extent(self._source, self.track))
        return super().expected_count()

    def push(self, sample: AudioChunk) -> Iterator[AudioExcerpt]:
        if self._start_seconds is None:
            self._start_seconds = sample.seconds
        # The audio lasts at least this long, even if this chunk is the last and ends with the codec's padding.
        earliest_end = trim_codec_padding(self.track, sample.end_seconds)
        self.step_grid.set_extent(self._start_seconds, earliest_end)
        yield from super().push(sample)
        self.is_done = self.is_done and self.segment.ends_by(earliest_end)
