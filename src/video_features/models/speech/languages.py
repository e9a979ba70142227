"""Detects the language of each window, and divides a window in which the language changes.

    utterances    ▇▇▇▇▇ ▇▇▇▇  ▇▇▇▇▇▇ ▇▇▇▇  ▇▇▇▇▇
    screening      en    en     fr    fr    en       one decoder step each, with the other utterances masked
    confirmation              [    fr    ]           an encoder pass for each run that seems to differ
    parts        [    en    ][    fr     ][ en  ]

Given one language token, Whisper translates or drops the speech in any other. Screening reuses the window's encoder
pass, so a recording in one language takes little more time, and is decoded in the same windows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise

import numpy as np

from ...runtimes.base import Session
from .decoding import NO_SPEECH_PROBABILITY, BatchDecoder
from .vocabulary import Vocabulary
from .voice_activity import SAMPLE_RATE, Floats
from .windows import MARGIN, SpeechWindow, find_quietest

# A window keeps its own language, instead of the recording's, if it reaches this probability with this much speech.
CLEAR_WINDOW_PROBABILITY, CLEAR_WINDOW_SPEECH = 0.9, 3 * SAMPLE_RATE
# Samples of speech. The language of a shorter utterance is a guess, and a longer utterance may have two speakers.
MIN_UTTERANCE, MAX_UTTERANCE = 3 * SAMPLE_RATE // 2, 5 * SAMPLE_RATE
SUSPECT_PROBABILITY = 0.25  # of the window's language in screening; less needs a confirmation
CLEAR_PROBABILITY = 0.8  # of another language in the confirmation
DOUBTFUL_PROBABILITY = 0.05  # of the window's language in the confirmation; less is reported


@dataclass
class WindowLanguages:
    """The result for one window.

    Attributes:
        parts: Consecutive parts with their language tokens. With one language, that is the window itself.
        doubtful: Parts that are not in the language that they were given, nor clearly in another. Also parts
            around a change without a pause, whose exact time is unknown.
    """

    parts: list[tuple[SpeechWindow, int]]
    doubtful: list[SpeechWindow] = field(default_factory=list)


class LanguageDetector:
    """Works on batches of `size` rows. A language is an index into `vocabulary.languages` until it is returned."""

    def __init__(
        self, session: Session, vocabulary: Vocabulary, compute_spectrogram: Callable[[Floats], Floats], size: int
    ) -> None:
        self._session, self._vocabulary, self._size = session, vocabulary, size
        self._compute_spectrogram = compute_spectrogram
        self._tokens = list(vocabulary.languages.values())

    def detect(
        self, decoder: BatchDecoder, windows: Sequence[SpeechWindow], probabilities: Floats
    ) -> list[WindowLanguages]:
        """Return each window's parts by language, given the `decoder` that encoded them and its probabilities."""
        languages = self._choose_window_languages(windows, probabilities)
        utterances = [split_utterances(window) for window in windows]
        screened = _screen(decoder, utterances, probabilities)
        return [self._divide(*arguments) for arguments in zip(windows, languages, utterances, screened, strict=True)]

    def _choose_window_languages(self, windows: Sequence[SpeechWindow], probabilities: Floats) -> list[int]:
        """Give each window its own language if that is clear, and otherwise the recording's language."""
        for window, row in zip(windows, probabilities, strict=True):
            # One window is the sample that determines the language of the recording.
            if window.language is not None and window.language.samples is window.samples:
                window.language.index = int(row.argmax())
        languages = []
        for window, row in zip(windows, probabilities, strict=True):
            sample = window.language
            is_clear = row.max() >= CLEAR_WINDOW_PROBABILITY and window.num_speech_samples >= CLEAR_WINDOW_SPEECH
            if sample is None or is_clear:
                languages.append(int(row.argmax()))
                continue
            if sample.index is None:  # its batch is still running; waiting for it could deadlock
                sample.index = int(self._classify_alone(sample.samples)[0].argmax())
            languages.append(sample.index)
        return languages

    def _divide(
        self, window: SpeechWindow, language: int, utterances: Sequence[range], screened: Floats
    ) -> WindowLanguages:
        """Divide a window in `language` wherever another language is confirmed.

        `screened` has the probabilities (utterances, languages) that select the utterances to classify on their own.
        """
        languages = [language] * len(utterances)
        doubtful = []
        for run in _find_suspect_runs(screened, language):
            part = _crop_to_run(window, utterances, run)
            if part.num_speech_samples < MIN_UTTERANCE:
                continue
            probabilities, no_speech = self._classify_alone(part.samples)
            if no_speech > NO_SPEECH_PROBABILITY:
                continue
            if probabilities.max() >= CLEAR_PROBABILITY:
                languages[run.start : run.stop] = [int(probabilities.argmax())] * len(run)
            elif probabilities[language] < DOUBTFUL_PROBABILITY:
                doubtful.append(part)
        runs = _find_equal_runs(languages)
        for run in runs[1:]:
            if utterances[run.start - 1].stop == utterances[run.start].start:  # a change without a pause
                doubtful.append(_crop_to_run(window, utterances, range(run.start - 1, run.start + 1)))
        parts = [(_crop_to_run(window, utterances, run), self._tokens[languages[run.start]]) for run in runs]
        return WindowLanguages(parts, doubtful)

    def _classify_alone(self, samples: Floats) -> tuple[Floats, float]:
        """Encode the samples on their own, and return the probabilities of the languages and of no speech."""
        decoder = BatchDecoder(self._session, self._vocabulary, [self._compute_spectrogram(samples)], self._size)
        languages, no_speech = decoder.classify()
        return languages[0], float(no_speech[0])


def split_utterances(window: SpeechWindow) -> list[range]:
    """Return ranges of samples that each have enough speech to detect a language, and probably have one speaker."""
    groups = [[piece] for region in window.regions for piece in _split_long_region(window.samples, region)]
    while len(groups) > 1:  # merge across the shortest pause beside a group that is too short
        lengths = [sum(map(len, group)) for group in groups]
        pauses = {
            index: groups[index + 1][0].start - groups[index][-1].stop
            for index in range(len(groups) - 1)
            if min(lengths[index], lengths[index + 1]) < MIN_UTTERANCE
        }
        if not pauses:
            break
        index = min(pauses, key=lambda index: pauses[index])
        groups[index] += groups.pop(index + 1)
    return [range(group[0].start, group[-1].stop) for group in groups]


def _split_long_region(samples: Floats, region: range) -> list[range]:
    """Split at the quietest moments until no piece is longer than `MAX_UTTERANCE`."""
    if len(region) <= MAX_UTTERANCE:
        return [region]
    middle = find_quietest(samples, region.start + MIN_UTTERANCE, region.stop - MIN_UTTERANCE)
    before, after = range(region.start, middle), range(middle, region.stop)
    return _split_long_region(samples, before) + _split_long_region(samples, after)


def _screen(decoder: BatchDecoder, utterances: Sequence[list[range]], window_probabilities: Floats) -> list[Floats]:
    """Return each window's probabilities (utterances, languages).

    Only the other utterances are masked: without the silence and padding to attend to, the decoder guesses.
    """
    count = max(map(len, utterances))
    if count <= 1:
        return list(window_probabilities[:, None])
    steps = []
    for index in range(count):
        # A window that has no utterance left is not masked at all, since no frame might remain.
        others = [own[:index] + own[index + 1 :] if index < len(own) else [] for own in utterances]
        steps.append(decoder.classify(others)[0])
    return [rows[: len(own)] for rows, own in zip(np.stack(steps, axis=1), utterances, strict=True)]


def _find_suspect_runs(screened: Floats, language: int) -> Iterator[range]:
    """Yield the runs of utterances that seem not to be in a language, divided where they clearly change again."""
    is_other = (screened.argmax(axis=1) != language).tolist()
    for run in _find_equal_runs(is_other):
        if not is_other[run.start] or screened[run, language].min() >= SUSPECT_PROBABILITY:
            continue
        clear = [index for index in run if screened[index].max() >= CLEAR_PROBABILITY]
        changes = [after for before, after in pairwise(clear) if screened[before].argmax() != screened[after].argmax()]
        for start, stop in pairwise([run.start, *changes, run.stop]):
            yield range(start, stop)


def _find_equal_runs(values: Sequence[int]) -> list[range]:
    """Return the index ranges of consecutive equal values."""
    runs = []
    start = 0
    for _, group in groupby(values):
        stop = start + len(list(group))
        runs.append(range(start, stop))
        start = stop
    return runs


def _crop_to_run(window: SpeechWindow, utterances: Sequence[range], run: range) -> SpeechWindow:
    """Return the part with some consecutive utterances, and with up to half of the pauses around them."""
    start, stop = 0, len(window.samples)
    if run.start > 0:
        before, first = utterances[run.start - 1], utterances[run.start]
        start = first.start - min(MARGIN, (first.start - before.stop) // 2)
    if run.stop < len(utterances):
        last, after = utterances[run.stop - 1], utterances[run.stop]
        stop = last.stop + min(MARGIN, (after.start - last.stop) // 2)
    return window.crop(start, stop)
