"""Downmixes audio to mono, resamples it, and cuts it into windows."""

from collections.abc import Iterator
from dataclasses import replace
from fractions import Fraction

import numpy as np

from ...media import AudioChunk, AudioTrack
from ...media.audio.downmix import Downmixer, MonoSamples
from ...media.audio.resampling import MonoResampler
from ...media.timeline.frame_rates import round_half_away
from ...media.timeline.segments import Segment
from ...media.timeline.windows import AudioWindow
from ...messages import Hint
from ...settings import FeatureSettings
from .base import AudioExcerpt, Sampler, read_samples


class AudioSampler(Sampler):
    """Cuts audio into windows, holding at most one window and one chunk in memory.

    The audio is resampled before it is trimmed to the segment, so a segment has the same sample values as that part of
    the full track. The first window begins at the start of the segment, or of the audio if the audio starts later.
    """

    media_type = "audio"
    padding_hint = Hint("{tail} fills the window with silence", tail="pad")
    track: AudioTrack

    def __init__(
        self,
        window: AudioWindow,
        track: AudioTrack,
        segment: Segment | None = None,
        settings: FeatureSettings | None = None,
    ) -> None:
        super().__init__(segment)
        self.track = track
        self.pads_tail = window.tail in ("pad", "all")
        self.fps = 1 / window.step_seconds
        self._window = window
        self._start_seconds: Fraction | None = None  # the time of the track's first sample
        self._resampled = 0  # samples since the start of the track
        self._window_index = 0
        self._window_start = 0  # the first sample of that window
        self._buffer = np.empty(0, np.float32)  # the samples that the next window and later windows need
        channels = (settings or FeatureSettings()).shared.channels
        self.resampler = MonoResampler(window.rate, Downmixer(track, channels, in_16_bits=window.in_16_bits))

    def skip(self, start_seconds: Fraction, count: int) -> None:
        """Before the first `push`, pass over `count` resampled samples of a track that begins at `start_seconds`."""
        self._start_seconds = start_seconds
        self._resampled = count

    def push(self, sample: AudioChunk) -> Iterator[AudioExcerpt]:
        if self._start_seconds is None:
            self._start_seconds = sample.seconds
        yield from self._cut_windows(self.resampler.push(sample))

    def finish(self) -> Iterator[AudioExcerpt]:
        yield from self._cut_windows(self.resampler.finish())
        window = self._window
        while self._window_index < window.rows(self.num_selected):
            start = window.shifted_start(self._window_index, self.num_selected)
            yield self._next_excerpt(self._samples_from(start))

    def expected_count(self) -> int:
        samples = round_half_away(self.track.duration() * self._window.rate)  # the length of soxr's output
        return len(self.segment.select_ticks(range(samples), self._window.rate, self.track.start_seconds))

    def count_items(self, count: int) -> int:
        return self._window.rows(count)

    def count_steps(self, count: int) -> int:
        """Return the number of spectrogram frames that the windows in `count` samples cover."""
        return self._window.frames_in_rows(count)

    def min_samples(self, items: int, *, padded: bool) -> int:
        return (replace(self._window, tail="pad") if padded else self._window).min_samples(items)

    def describe(self, count: int) -> str:
        return f"{round(count / self._window.rate, 4):g} s of audio"

    def check_start(self, end: Fraction | None, *, tolerance_seconds: int = 0) -> None:
        # A tolerance means that `end` comes from the header, which may understate it. Audio decodes fast, so skip this
        # early check and rely on the check after decoding.
        if not tolerance_seconds:
            super().check_start(end)

    def _cut_to_segment(self, samples: MonoSamples) -> MonoSamples:
        """Trim the next resampled samples to the segment, and set `is_done` at the segment's end."""
        assert self._start_seconds is not None
        before = self._resampled
        self._resampled += len(samples)
        within = self.segment.select_ticks(range(before, self._resampled), self._window.rate, self._start_seconds)
        if self.segment.end is not None:
            self.is_done = self.segment.ends_by(self._start_seconds + Fraction(self._resampled, self._window.rate))
        return samples[within.start - before : within.stop - before]

    def _cut_windows(self, samples: MonoSamples) -> Iterator[AudioExcerpt]:
        """Buffer the next resampled samples, and yield the windows that they complete."""
        samples = self._cut_to_segment(samples)
        self.num_selected += len(samples)
        self._buffer = np.concatenate([self._buffer, samples])
        while True:
            start = self._window_start
            size = self._window.size
            keep_from = start
            if self._window.tail == "shift":
                # With tail=shift, the last window is moved back to end with the audio. Keep enough samples for that
                # window, plus one spectrogram hop, because its start is rounded down to a hop.
                keep_from = min(start, self.num_selected - size - self._window.frame.step)
            self._buffer = self._samples_from(keep_from)
            if start + size > self.num_selected:
                return
            yield self._next_excerpt(self._samples_from(start))

    def _samples_from(self, start: int) -> MonoSamples:
        """Return the buffered samples from the index `start` on. Index 0 is the first sample of the segment."""
        buffer_start = self.num_selected - len(self._buffer)
        return self._buffer[max(0, start - buffer_start) :]

    def _get_origin(self) -> Fraction:
        """Return the time of the first selected sample."""
        assert self._start_seconds is not None
        return self.segment.clamp_start(self._start_seconds)

    def _next_excerpt(self, samples: MonoSamples) -> AudioExcerpt:
        excerpt = make_excerpt(self._window, self._window_index, samples, self.num_selected, self._get_origin())
        self._window_index += 1
        self._window_start = self._window.start(self._window_index)
        return excerpt


def make_excerpt(window: AudioWindow, index: int, samples: MonoSamples, count: int, origin: Fraction) -> AudioExcerpt:
    """Return window number `index` of some audio, with its times and any padding.

    The audio has `count` samples and begins at `origin` seconds. `samples` starts at the window's first sample.
    """
    samples = samples[: window.size]
    if window.tail == "all" or (window.tail == "pad" and window.pads_with_silence):
        samples = read_samples(samples, 0, window.size)  # pads with zeros
    if window.tail == "shift":  # an incomplete last window is moved back to end with the audio
        seconds = origin + Fraction(window.shifted_start(index, count), window.rate)
        padding = 0
    else:
        seconds = origin + index * window.step_seconds
        padding = window.padding(index, count)
    end = min(seconds + window.seconds, origin + Fraction(count, window.rate))  # the last window ends with the audio
    return AudioExcerpt(seconds, end, samples, padding)
