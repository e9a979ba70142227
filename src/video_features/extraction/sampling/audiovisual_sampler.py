"""Pairs each selected frame with the audio that plays while it is displayed."""

import sys
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from fractions import Fraction

import numpy as np

from ...errors import MediaError
from ...media import AudioChunk, AudioTrack, Frame, Track
from ...media.audio.downmix import Downmixer, MonoSamples
from ...media.audio.resampling import MonoFormat, MonoResampler
from ...media.timeline.frame_rates import round_half_away
from ...media.timeline.tick_ranges import Ticks
from ...settings import VisualSettings
from ..chunks import Chunk, iter_packed, unpack_frames
from .audio_sampler import AudioSampler
from .base import Sampler, read_samples
from .frame_sampler import FrameSampler
from .visual_sampler import FrameSource, VisualSampler

# A frame gets silence if its audio has not arrived after this much more video. Waiting frames take much memory, and
# files normally store a frame close to its audio.
MAX_FRAME_WAIT_SECONDS = 5
# How much audio may wait for its frames. This is long because one frame of a slideshow may last for minutes.
MAX_AUDIO_BUFFER_SECONDS = 600
SILENCE_THRESHOLD = 1 / (1 << 15)  # the smallest step of 16-bit audio


class FrameWithAudio(Frame):
    def __init__(self, frame: Frame, samples: MonoSamples) -> None:
        super().__init__(frame.start, frame.end, lambda: frame.rgb, frame.size, timescale=frame.timescale)
        self.samples = samples  # mono float32 (n,), full scale −1 … 1; n is the same for all frames of a video

    def retimed(self, start: Ticks, end: Ticks, timescale: int = 1) -> FrameWithAudio:
        return FrameWithAudio(super().retimed(start, end, timescale), self.samples)


class AudioPairing(VisualSampler):
    """A mixin that gives each frame of a sampler its audio. Missing audio is silence."""

    def _attach_audio(self, settings: VisualSettings, audio: AudioTrack, rate: int) -> None:
        """Set up the audio buffer, from a subclass's constructor. `rate` (Hz) must be a multiple of the frame rate."""
        self.resampler = MonoResampler(rate, Downmixer(audio, settings.shared.channels))
        self._audio_track = audio
        self._samples_per_frame = round_half_away(rate / self.fps)
        self._waiting: deque[Frame] = deque()  # frames whose audio is incomplete
        self._has_enough_frames = False
        self._buffer = np.empty(0, np.float32)  # the audio that may still be needed
        # The following positions are indices of audio samples, where index 0 is at 0 s.
        self._start: int | None = None  # the first sample in the buffer
        self._consumed = 0  # frames have received audio or silence up to here
        self._dropped = 0  # audio before this was discarded unused
        self._newest = 0  # the end of the latest decoded frame

    @property
    def tracks(self) -> Sequence[Track]:
        return (self.track, self._audio_track)

    @property
    def is_sparse(self) -> bool:
        # Skipping frames needs a separate decoding pass, but a whole video's frames and audio are decoded together.
        return False

    def skip(self, start_seconds: Fraction, count: int) -> None:
        """Before the first `push`, pass over `count` resampled samples of a track that begins at `start_seconds`."""
        self._start = round_half_away(start_seconds * self.resampler.rate) + count

    def push(self, sample: Chunk[Frame] | AudioChunk) -> Iterator[Chunk[Frame]]:
        """Add a chunk of audio or of frames, and yield the selected frames whose audio is complete."""
        if isinstance(sample, AudioChunk):
            if self._start is None:
                self._start = round_half_away(sample.seconds * self.resampler.rate)
            self._append_audio(self.resampler.push(sample))
        else:
            self._hold(super().push(sample))
            self._has_enough_frames = self.is_done
            self._newest = round_half_away(self._decoded_end * self.resampler.rate)
        yield from iter_packed(self._pop_complete())
        self.is_done = self._has_enough_frames and not self._waiting

    def finish(self) -> Iterator[Chunk[Frame]]:
        self._hold(super().finish())
        self._append_audio(self.resampler.finish())
        yield from iter_packed(self._pop_frame() for _ in range(len(self._waiting)))

    def _hold(self, selected: Iterable[Chunk[Frame]]) -> None:
        for frames in selected:
            self._waiting += unpack_frames(frames)

    @property
    def _end(self) -> int:
        """The position of the buffer's end, in samples from second 0."""
        return (self._start or 0) + len(self._buffer)

    def _append_audio(self, samples: MonoSamples) -> None:
        """Append audio to the buffer, and drop the audio that is no longer needed or exceeds the buffer's limit.

        Positions are indices of audio samples. The buffer spans `_start` to `_end`. Frames have received audio or
        silence up to `_consumed`, and audio before `_dropped` was discarded unused.

        Raises MediaError if audible samples arrive after their frames were already given silence.
        """
        late_samples = samples[: max(0, self._consumed - self._end)]
        if len(late_samples) and np.abs(late_samples).max() > SILENCE_THRESHOLD:
            raise _interleaving_error()
        old_start = self._start or 0
        self._buffer = np.concatenate([self._buffer, samples])  # this advances `_end`
        oldest_allowed = self._end - MAX_AUDIO_BUFFER_SECONDS * self.resampler.rate
        if oldest_allowed > max(old_start, self._consumed):
            self._dropped = oldest_allowed
        first_needed = self._consumed - self._samples_per_frame  # with `every`, the audio of two frames may overlap
        self._start = max(old_start, min(first_needed, self._end), self._dropped)
        self._buffer = self._buffer[self._start - old_start :]

    def _pop_complete(self) -> Iterator[Frame]:
        """Yield the frames whose audio has arrived, or that have waited for longer than MAX_FRAME_WAIT_SECONDS."""
        until = max(self._end, self._newest - MAX_FRAME_WAIT_SECONDS * self.resampler.rate)
        while self._waiting and self._first_sample(self._waiting[0]) + self._samples_per_frame <= until:
            yield self._pop_frame()

    def _pop_frame(self) -> FrameWithAudio:
        """Return the next frame with its audio. Raises MediaError if that audio was discarded."""
        frame = self._waiting.popleft()
        first = self._first_sample(frame)
        start = self._start or 0
        if max(0, first) < self._dropped:
            raise _interleaving_error()
        samples = read_samples(self._buffer, first - start, self._samples_per_frame)
        self._consumed = first + len(samples)
        return FrameWithAudio(frame, samples)

    def _first_sample(self, frame: Frame) -> int:
        return round_half_away(frame.seconds * self.resampler.rate)


class AudioVisualSampler(AudioPairing, FrameSampler):
    """Selects frames at a constant rate, each with its audio."""

    def __init__(
        self,
        settings: VisualSettings,
        frames: FrameSource,
        audio: AudioTrack,
        *,
        sample_rate: int,
        limit: int = sys.maxsize,
    ) -> None:
        super().__init__(settings, frames, limit=limit)
        self._attach_audio(settings, audio, sample_rate)


def _interleaving_error() -> MediaError:
    return MediaError("the file stores frames far from their audio; remux it: `ffmpeg -i INPUT -c copy OUTPUT`")


def share_resamplers(samplers: Iterable[Sampler]) -> None:
    """Let samplers with the same audio track, rate and downmix share a resampler. Call this before any `push`."""
    shared: dict[tuple[int, MonoFormat], MonoResampler] = {}
    for sampler in samplers:
        if isinstance(sampler, (AudioSampler, AudioPairing)) and sampler.tracks:
            key = id(sampler.tracks[-1]), sampler.resampler.format
            sampler.resampler = shared.setdefault(key, sampler.resampler)
