"""The samplers for `every` and `steps`, which select the frames or audio in the window of each time step.

A sampler yields each needed frame once, and `iter_step_items` says which of these items each step uses:

    frames     0 1 2 3 4 5 6 7 8 9        every=4f, window=8f, clips of 4 frames
    items        0   1   2   3   4
    steps      0 1 2 3 | 2 3 4 4 | 4 4 4 4

A clip model takes a step's items as its input. For other models, `StepPooler` averages the items' embeddings.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np

from ...media import AudioChunk, AudioTrack, Frame, MediaSource, Track
from ...media.audio.downmix import MonoSamples
from ...media.source import TrackMetadata
from ...media.timeline.frame_rates import round_half_away
from ...media.timeline.segments import Segment
from ...media.timeline.tick_ranges import Indices, TickRanges
from ...media.timeline.windows import AudioWindow
from ...settings import FeatureSettings, VisualSettings
from ...settings.lengths import Length
from ...settings.sampling_choices import SamplingChoices
from ..chunks import Chunk
from .audio_sampler import AudioSampler, make_excerpt
from .audiovisual_sampler import AudioPairing, FrameWithAudio
from .base import MAX_PLANNED_FRAMES, AudioExcerpt, plan_frames, read_samples
from .index_samplers import ListSampler
from .step_frames import ClipLayout, choose_sampled_frames, locate_sampled_frames
from .timeline import (
    StepGrid,
    get_audio_extent,
    trim_codec_padding,
)
from .visual_sampler import FrameSource, VisualSampler


class VisualStepSampler(ListSampler):
    """Selects the frames that any step uses. Creating it scans the file."""

    step_grid: StepGrid

    def __init__(self, settings: VisualSettings, frames: FrameSource) -> None:
        super().__init__(settings, frames)
        timeline = self._timeline
        extent = timeline.start, timeline.end
        self.step_grid = StepGrid(self.choices, self.segment, extent, timeline, self._get_default_window())

    def _get_default_window(self) -> Length | None:
        return None

    def _get_step_frames(self, step: int) -> Indices:
        """Return the numbers of a step's frames, in ascending order. They may repeat."""
        raise NotImplementedError

    def _choose_indices(self) -> Indices:
        first = self._inside.start
        is_used = np.zeros(len(self._inside), bool)
        for step in range(self.step_grid.count):
            is_used[self._get_step_frames(step) - first] = True
        return first + np.flatnonzero(is_used)

    def iter_step_items(self) -> Iterator[Sequence[int]]:
        for step in range(self.step_grid.count):
            yield self._indices.searchsorted(self._get_step_frames(step)).tolist()


class FrameStepSampler(VisualStepSampler):
    """For frame models: a step has the sampled frames in its window, or else the frame at the window's middle.

    Args:
        sampler: The sampler that the model would use without `every` or `steps`.
    """

    def __init__(self, settings: VisualSettings, frames: FrameSource, sampler: VisualSampler) -> None:
        super().__init__(settings, frames)
        self._sampler = sampler

    def _get_step_frames(self, step: int) -> Indices:
        return self.step_grid.clamp_frames(choose_sampled_frames(self.step_grid, step, self._sampled))

    @cached_property
    def _sampled(self) -> Any:
        positions: Any = np.array(self._inside[:: self.choices.frame_step], np.float64)
        if self._sampler.has_rate or self.choices.total is not None:
            positions = locate_sampled_frames(self._timeline, self._sample_without_decoding())
        # The first frame may have appeared just before the time range.
        return np.maximum(positions, self._timeline.to_positions(self.step_grid.start))

    def _sample_without_decoding(self) -> Iterator[Chunk[Frame]]:
        timeline, sampler = self._timeline, self._sampler
        own_end = self.segment.end if self._has_own_grid else None
        first = max(0, self._inside.start - 1)
        while first < timeline.count and not sampler.is_done:
            stops = [timeline.count_before(end) for end in (sampler.needed_until, own_end) if end is not None]
            stop = max(first + 1, min(first + MAX_PLANNED_FRAMES, timeline.count, *stops))
            yield from sampler.push(plan_frames(timeline.times, first, stop))
            if own_end is not None and timeline.start_of(stop) >= own_end:
                break
            first = stop
        yield from sampler.finish()


class ClipStepSampler(VisualStepSampler):
    """For clip models: the frames of a step are one clip."""

    makes_clips = True

    def __init__(self, settings: VisualSettings, frames: FrameSource, clip: ClipLayout) -> None:
        self._clip = clip
        super().__init__(settings, frames)

    def _get_default_window(self) -> Length | None:
        return self._clip.default_window

    def _get_step_frames(self, step: int) -> Indices:
        return self.step_grid.clamp_frames(self._clip.choose_frames(self.step_grid, step))


class AudioVisualStepSampler(AudioPairing, ClipStepSampler):
    """For audio-visual clip models: selects each step's frames, and pairs every frame with its part of the audio."""

    def __init__(
        self, settings: VisualSettings, frames: FrameSource, clip: ClipLayout, audio: AudioTrack, *, sample_rate: int
    ) -> None:
        super().__init__(settings, frames, clip)
        self._attach_audio(settings, audio, sample_rate)

    @property
    def fps(self) -> Fraction:  # type: ignore[override]
        return self._requested_fps or self.track.fps

    def _get_default_window(self) -> Length:
        return Length(self._clip.length / self.fps)

    def _get_step_samples(self, step: int) -> Indices:
        start, _ = self.step_grid.locate_seconds(step)
        return round(start * self.resampler.rate) + self._clip.slots * self._samples_per_frame

    @cached_property
    def _items(self) -> Indices:
        """The pairs of an audio chunk and a video frame that the steps need, as an array (2, pairs).

        Row 0 has the index of each chunk's first audio sample, and row 1 has the index of its video frame.
        """
        frames: dict[int, int] = {}
        for step in range(self.step_grid.count):
            frames.update(zip(self._get_step_samples(step).tolist(), self._get_step_frames(step).tolist(), strict=True))
        return np.array(sorted(frames.items()), np.intp).reshape(-1, 2).T.copy()

    def _choose_indices(self) -> Indices:
        return self._items[1]

    def iter_step_items(self) -> Iterator[Sequence[int]]:
        for step in range(self.step_grid.count):
            yield self._items[0].searchsorted(self._get_step_samples(step)).tolist()

    def _retime(self, frames: Chunk[Frame], positions: range) -> Chunk[Frame]:
        starts = self._items[0, positions].tolist()
        length = self.resampler.rate / self.fps
        ends = [start + length for start in starts]
        return frames.with_times(TickRanges.from_ticks(starts, ends, self.resampler.rate))

    def _pop_frame(self) -> FrameWithAudio:
        frame = super()._pop_frame()
        _mute_outside(frame.samples, self._first_sample(frame), self.step_grid, self.resampler.rate)
        return frame


@dataclass(frozen=True)
class SilentTrack:
    """An `AudioTrack` of silence, for a video without audio. The track is never decoded."""

    start_seconds: Fraction
    end_seconds: Fraction
    rate: int
    is_length_stated = True

    def duration(self) -> Fraction:
        return self.end_seconds - self.start_seconds

    def describe(self) -> TrackMetadata:
        return TrackMetadata(sample_rate=self.rate)


class _StepAudio(NamedTuple):
    """The audio of one time step: sample indices `first` to `stop` from 0 s, and the model's `window` over them."""

    first: int
    stop: int
    # The number of samples. Audio that is shorter than one spectrogram frame is padded to that length with silence.
    length: int
    window: AudioWindow

    @property
    def num_excerpts(self) -> int:
        return self.window.rows(self.length)


class AudioGridSampler(AudioSampler):
    """The base of the audio samplers for `every` and `steps`. Every step gets an embedding, even without audio."""

    step_grid: StepGrid

    def __init__(
        self, grid: StepGrid, window: AudioWindow, track: AudioTrack, segment: Segment | None, settings: FeatureSettings
    ) -> None:
        super().__init__(window, track, segment, None if isinstance(track, SilentTrack) else settings)
        self.step_grid = grid

    @property
    def tracks(self) -> Sequence[Track]:
        return () if isinstance(self.track, SilentTrack) else (self.track,)

    def warnings(self) -> Iterator[str]:
        if isinstance(self.track, SilentTrack):
            yield "there is no audio, so the time steps of audio models have the embedding of silence"

    def expected_count(self) -> int:
        return self._count_grid_samples()

    def _count_grid_samples(self) -> int:
        grid = self.step_grid
        return max(1, round((grid.end - grid.start) * self._window.rate)) if grid.count else 0

    @property
    def is_count_exact(self) -> bool:
        return True


class AudioStepSampler(AudioGridSampler):
    """Cuts the audio of each time step into model inputs, as if it were a separate file. Missing audio is silence."""

    _knows_end = True  # False while the length of the audio is still unknown

    def __init__(
        self, grid: StepGrid, window: AudioWindow, track: AudioTrack, segment: Segment | None, settings: FeatureSettings
    ) -> None:
        super().__init__(grid, window, track, segment, settings)
        self.num_selected = self._count_grid_samples()
        # The time step that is being cut. `_window_index` counts the model inputs within this step.
        self._step = 0

    def iter_step_items(self) -> Iterator[Sequence[int]]:
        first = step = 0
        while step < self.step_grid.count or not self._knows_end:
            if not self._is_settled(step):
                yield ()
                continue
            stop = first + self._get_step_audio(step).num_excerpts
            yield range(first, stop)
            first = stop
            step += 1

    def finish(self) -> Iterator[AudioExcerpt]:
        return self._cut_windows(self.resampler.finish(), is_last=True)

    def _get_step_audio(self, step: int) -> _StepAudio:
        window = self._window
        start, end = self.step_grid.locate_seconds(step)
        first, stop = round(start * window.rate), round(end * window.rate)
        length = max(stop - first, window.frame.size)
        if not window.rows(length):
            window = replace(window, tail="pad")
        return _StepAudio(first, stop, length, window)

    def _cut_windows(self, samples: MonoSamples, *, is_last: bool = False) -> Iterator[AudioExcerpt]:
        """Buffer the next resampled samples, and yield each model input (excerpt) whose audio is now complete.

        All positions are sample indices, counted from 0 s. With `is_last`, audio that is still missing is silence.
        """
        rate = self._window.rate
        self._resampled += len(samples)
        self._buffer = np.concatenate([self._buffer, samples])
        buffer_end = round_half_away((self._start_seconds or Fraction(0)) * rate) + self._resampled
        buffer_start = buffer_end - len(self._buffer)
        self.is_done = buffer_end >= self.step_grid.end * rate
        # A time step has one or more excerpts. The next excerpt is number `_window_index` of step `_step`.
        while self._step < self.step_grid.count:
            audio = self._get_step_audio(self._step)
            first = audio.first + audio.window.shifted_start(self._window_index, audio.length)
            stop = min(first + audio.window.size, audio.first + audio.length)
            # If the next excerpt is incomplete, drop the audio that is no longer needed, and wait for more.
            # Also wait if the step is not settled, which means that the end of the audio could still move it.
            if not is_last and (stop > buffer_end or not self._is_settled(self._step)):
                self._buffer = self._buffer[max(0, self._find_first_needed(first) - buffer_start) :]
                return
            excerpt = read_samples(self._buffer, first - buffer_start, stop - first)
            excerpt[audio.stop - first :] = 0  # mute the samples after the end of the step's window
            _mute_outside(excerpt, first, self.step_grid, rate)
            yield make_excerpt(audio.window, self._window_index, excerpt, audio.length, Fraction(audio.first, rate))
            self._window_index += 1
            if self._window_index == audio.num_excerpts:
                self._step += 1
                self._window_index = 0
        self._release_finished_steps(buffer_start, buffer_end)

    def _release_finished_steps(self, buffer_start: int, buffer_end: int) -> None:
        """Once all known steps are cut, drop the buffered audio that no future step can need."""
        if self._knows_end:
            first_needed = buffer_end
        elif self._step:  # the next window starts no earlier than the last one
            first_needed = self._get_step_audio(self._step - 1).first
        else:
            first_needed = round(self.segment.start * self._window.rate)
        self._buffer = self._buffer[max(0, first_needed - buffer_start) :]

    def _is_settled(self, step: int) -> bool:
        return self._knows_end or self.step_grid.is_settled(step)

    def _find_first_needed(self, next_excerpt: int) -> int:
        """Return the first sample to keep: the next step's window may start before the next excerpt."""
        if self._step + 1 == self.step_grid.count:
            return next_excerpt
        return min(next_excerpt, self._get_step_audio(self._step + 1).first)


class StreamingAudioStepSampler(AudioStepSampler):
    """For `every` on audio without video: adds time steps while decoding, so the audio is decoded only once.

    The end of the audio shortens the last step, and may move that step's window. So a step is cut only when both the
    step and its window have been decoded.
    """

    _knows_end = False

    def __init__(
        self,
        window: AudioWindow,
        source: MediaSource,
        track: AudioTrack,
        segment: Segment | None,
        settings: FeatureSettings,
    ) -> None:
        # The grid of time steps starts out empty. `push` extends it as the audio is decoded.
        empty_extent = Fraction(0), Fraction(0)
        grid = StepGrid(SamplingChoices.from_settings(settings), segment or Segment(), empty_extent, None)
        super().__init__(grid, window, track, segment, settings)
        self._source = source
        self._decoded_end = Fraction(0)
        self._next_check_seconds = Fraction(0)  # the end of the next step
        # New audio. It is appended to the buffer only once per step, because appending copies the long buffer.
        self._pending: list[MonoSamples] = []

    @property
    def end_seconds(self) -> Fraction | None:
        return self.track.end_seconds

    def expected_count(self) -> int:
        self._settle(*get_audio_extent(self._source, self.track))
        return self.num_selected

    def check_start(self, end: Fraction | None, *, tolerance_seconds: int = 0) -> None:
        self._settle_at_decoded_end()
        super().check_start(end, tolerance_seconds=tolerance_seconds)

    def push(self, sample: AudioChunk) -> Iterator[AudioExcerpt]:
        """Buffer a chunk of audio. If it completes a time step, yield the audio windows of the completed steps."""
        if self._start_seconds is None:
            self._start_seconds = sample.seconds
        self._decoded_end = sample.end_seconds
        self._pending.append(self.resampler.push(sample))
        grid = self.step_grid
        # The audio lasts at least this long, even if this chunk is the last and ends with the codec's padding.
        earliest_end = trim_codec_padding(self.track, sample.end_seconds)
        if self.segment.ends_by(earliest_end):
            self._settle_at_decoded_end()  # finalizes the time steps, and sets `_knows_end`
        if self._knows_end:
            yield from self._cut_windows(self._take_pending())
            return
        if earliest_end < self._next_check_seconds:  # the next step is still incomplete
            return
        # Extend the time steps over the audio so far. A step is settled once further audio cannot change it.
        grid.set_extent(self._start_seconds, earliest_end)
        if not grid.count or grid.is_settled(self._step):
            yield from self._cut_windows(self._take_pending())
            self.is_done = False  # `_cut_windows` assumes that the track ends here, but more audio may follow
        if grid.count:
            self._next_check_seconds = grid.start + (self._step + 1) / grid.steps_per_second

    def finish(self) -> Iterator[AudioExcerpt]:
        self._settle_at_decoded_end()
        self._pending.append(self.resampler.finish())
        return self._cut_windows(self._take_pending(), is_last=True)

    def _take_pending(self) -> MonoSamples:
        samples = np.concatenate(self._pending)
        self._pending.clear()
        return samples

    def _settle_at_decoded_end(self) -> None:
        if self._start_seconds is not None:
            self._settle(self._start_seconds, trim_codec_padding(self.track, self._decoded_end))

    def _settle(self, start: Fraction, end: Fraction) -> None:
        self.step_grid.set_extent(start, end)
        self.num_selected = self._count_grid_samples()
        self._knows_end = True


def _mute_outside(samples: MonoSamples, first: int, grid: StepGrid, rate: int) -> None:
    """Silence what lies outside the grid's time range. `first` is the index of the first sample, counted from 0 s."""
    samples[: max(0, round(grid.start * rate) - first)] = 0
    samples[max(0, round(grid.end * rate) - first) :] = 0
