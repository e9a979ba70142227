"""Cuts a stream of audio into the windows that Whisper transcribes.

    speech      ▇▇▇▇ ▇▇▇  ▇▇▇▇▇ ▇▇            ▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇
    windows    [─────────][────────]         [───────────────]
                                                           [────────────]

A window is contiguous audio of at most 30 s that starts and ends in a pause. Audio without speech is in no window,
since Whisper would invent text for it. Where there is no pause, windows overlap, and `WordJoiner` removes the duplicate
words.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from itertools import pairwise

import numpy as np

from ...extraction.sampling.adaptive_audio_sampler import AdaptiveExcerpt
from .voice_activity import FRAME, SAMPLE_RATE, Floats, VoiceActivityDetector, find_speech_regions

# Lengths in samples.
WINDOW = 30 * SAMPLE_RATE
MARGIN = 12 * FRAME  # audio kept before and after a window's speech, so that quiet onsets and endings are not cut off
MAX_PAUSE = 5 * SAMPLE_RATE  # a longer pause ends the window
CLEAR_PAUSE = SAMPLE_RATE // 2  # pauses of at least this length are equally good places to cut
OVERLAP = 4 * SAMPLE_RATE
BLOCK = 128 * FRAME  # the voice activity detector gets this much audio at a time
LOOKAHEAD = SAMPLE_RATE  # speech regions this close to the end of the buffer may change when more audio arrives
LANGUAGE_SPEECH = 10 * SAMPLE_RATE  # enough speech to detect the language of a recording


@dataclass(eq=False)
class LanguageSample:
    """The audio that determines the language of a recording, and that language's index once it is detected."""

    samples: Floats
    index: int | None = None


@dataclass(frozen=True, eq=False)
class SpeechWindow:
    """Audio for one pass of Whisper.

    Attributes:
        start: The index of the window's first sample in the recording.
        regions: Where the window has speech, as ranges of indices into `samples`.
        language: The language of the recording. All windows of a recording share this object.
    """

    start: int
    samples: Floats
    regions: Sequence[range]
    language: LanguageSample | None = None

    @property
    def stop(self) -> int:
        return self.start + len(self.samples)

    @property
    def num_speech_samples(self) -> int:
        return sum(map(len, self.regions))

    def crop(self, start: int, stop: int) -> SpeechWindow:
        """Return the part between two indices into `samples`."""
        start, stop = max(start, 0), min(stop, len(self.samples))
        regions = [range(max(region.start, start) - start, min(region.stop, stop) - start) for region in self.regions]
        regions = [region for region in regions if len(region) > 0]
        return SpeechWindow(self.start + start, self.samples[start:stop], regions, self.language)

    def cut(self, limit: int, *, overlap: bool) -> tuple[SpeechWindow, SpeechWindow]:
        """Split the window in two, so that the first part has at most `limit` samples. A pause is preferred.

        Args:
            overlap: Whether the two parts overlap if there is no pause to cut at. If false, the cut is made at the
                quietest moment shortly before `limit`.
        """
        pauses = [range(before.stop, after.start) for before, after in pairwise(self.regions)]
        # Keep the pauses at which the first part, with its margin of silence, fits within `limit`.
        pauses = [pause for pause in pauses if pause.start + min(MARGIN, len(pause) // 2) <= limit]
        if pauses:
            # Prefer a long pause (up to 1 point), and a late pause (up to 2 points), which leads to fewer windows.
            pause = max(pauses, key=lambda pause: min(len(pause) / CLEAR_PAUSE, 1) + 2 * pause.start / limit)
            margin = min(MARGIN, len(pause) // 2)
            first_stop, second_start = pause.start + margin, pause.stop - margin
        elif overlap:
            first_stop, second_start = limit, limit - min(OVERLAP, limit // 2)
        else:
            first_stop = second_start = find_quietest(self.samples, limit - min(OVERLAP, limit // 2), limit)
        return self.crop(0, first_stop), self.crop(second_start, len(self.samples))


def find_quietest(samples: Floats, start: int, stop: int) -> int:
    """Return the middle of the quietest frame between two indices."""
    frames = samples[start : stop - (stop - start) % FRAME].reshape(-1, FRAME)
    return start + int(np.square(frames).sum(axis=1).argmin()) * FRAME + FRAME // 2


class SpeechSplitter:
    """Cuts streaming audio into windows of speech, buffering about one window. Implements `AudioSplitter`."""

    def __init__(self, vad_weights: Mapping[str, Floats], *, overlap: bool) -> None:
        self._detector = VoiceActivityDetector(vad_weights)
        self._overlap = overlap
        self._incoming: list[Floats] = []  # less than a block, not yet seen by the detector
        self._num_incoming = 0
        self._offset = 0  # the index of the first buffered sample in the recording
        self._samples = np.empty(0, np.float32)
        self._is_speech: list[bool] = []  # per frame of `_samples`
        self._next_start = 0  # the earliest sample of the recording at which the next window may start
        self._language: LanguageSample | None = None
        self._held_back: list[SpeechWindow] = []  # complete windows that wait until `_language` is chosen

    def push(self, samples: Floats) -> Iterator[AdaptiveExcerpt]:
        self._incoming.append(samples)
        self._num_incoming += len(samples)
        if self._num_incoming < BLOCK:
            return
        # Fixed blocks make the windows independent of the size of the audio chunks that FFmpeg decodes.
        *blocks, rest = np.split(np.concatenate(self._incoming), range(BLOCK, self._num_incoming + 1, BLOCK))
        self._incoming, self._num_incoming = [rest], len(rest)
        for block in blocks:
            self._detect(block)
            yield from self._release(is_last=False)

    def finish(self) -> Iterator[AdaptiveExcerpt]:
        if self._num_incoming:
            self._detect(np.concatenate(self._incoming))
        return self._release(is_last=True)

    def _detect(self, samples: Floats) -> None:
        self._samples = np.concatenate([self._samples, samples])
        self._is_speech += self._detector.detect(np.pad(samples, (0, -len(samples) % FRAME)))

    def _release(self, *, is_last: bool) -> Iterator[AdaptiveExcerpt]:
        """Yield the windows that are complete. `is_last` means that the recording has ended.

        The first windows are held back until they contain enough speech. The window with the most speech is then chosen
        to determine the recording's language.
        """
        while window := self._take_window(is_last=is_last):
            self._held_back.append(window)
        if self._language is None:
            num_speech_samples = sum(window.num_speech_samples for window in self._held_back)
            if not num_speech_samples or (num_speech_samples < LANGUAGE_SPEECH and not is_last):
                return
            self._language = LanguageSample(max(self._held_back, key=lambda held: held.num_speech_samples).samples)
        windows, self._held_back = self._held_back, []
        for window in windows:
            start, end = Fraction(window.start, SAMPLE_RATE), Fraction(window.stop, SAMPLE_RATE)
            yield AdaptiveExcerpt(start, end, window.samples, 0, replace(window, language=self._language))

    def _take_window(self, *, is_last: bool) -> SpeechWindow | None:
        """Remove the next window from the buffer, or return None if more audio is needed to choose it."""
        buffered = SpeechWindow(self._offset, self._samples, find_speech_regions(self._is_speech))
        buffered = buffered.crop(self._next_start - self._offset, len(self._samples))
        regions = buffered.regions  # the sample ranges that contain speech
        if not regions:
            self._discard_before(buffered.stop - LOOKAHEAD)  # keep the end, where speech may be starting
            return None
        # The window ends with the region before the first long pause.
        last_region = next(
            (this for this, after in pairwise(regions) if after.start - this.stop > MAX_PAUSE), regions[-1]
        )
        window = buffered.crop(regions[0].start - MARGIN, last_region.stop + MARGIN)
        # Once enough audio follows a full window, further audio cannot change where that window is cut.
        is_settled = is_last or buffered.stop > window.start + WINDOW + LOOKAHEAD
        has_long_pause = (
            last_region is not regions[-1] or len(buffered.samples) - last_region.stop > MAX_PAUSE + LOOKAHEAD
        )
        if len(window.samples) > WINDOW and is_settled:
            window, rest = window.cut(WINDOW, overlap=self._overlap)
            self._discard_before(rest.start)
        elif is_last or has_long_pause:  # no further speech can join this window
            self._discard_before(window.stop)
        else:
            return None
        return replace(window, samples=window.samples.copy())  # a view would keep the whole buffer alive

    def _discard_before(self, index: int) -> None:
        """Drop the buffered audio before sample `index` of the recording, so that no later window starts earlier."""
        self._next_start = max(self._next_start, index)
        frames = (self._next_start - self._offset) // FRAME
        self._offset += frames * FRAME
        self._samples = self._samples[frames * FRAME :]
        self._is_speech = self._is_speech[frames:]
