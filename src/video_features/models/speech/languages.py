"""Detects the language of each window, and divides a window in which the language changes.

    utterances    ▇▇▇▇▇ ▇▇▇▇  ▇▇▇▇▇▇ ▇▇▇▇  ▇▇▇▇▇
    screening      en    en     fr    fr    en       one decoder step each, with the other utterances masked
    confirmation              [    fr    ]           an encoder pass for each run that seems to differ
    parts        [    en    ][    fr     ][ en  ]

Whisper takes one language token per window, and translates or drops speech in any other language. To find such speech,
each utterance is first screened cheaply, reusing the window's encoder output. Only utterances that seem to be in
another language are encoded again, for confirmation. A recording in one language thus takes little extra time.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise

import numpy as np

from ...runtimes.base import Session
from .decoding import NO_SPEECH_PROBABILITY, BatchDecoder
from .vocabulary import Vocabulary
from .voice_activity import SAMPLE_RATE, Floats
from .windows import MARGIN, SpeechWindow, find_quietest

# A window's detected language is trusted if it has at least this probability, and the window has at least this many
# samples of speech. Other windows use the language of the whole recording.
CLEAR_WINDOW_PROBABILITY, CLEAR_WINDOW_SPEECH = 0.9, 3 * SAMPLE_RATE
# The length of an utterance, in samples of speech. A shorter utterance is too short to detect its language reliably,
# and a longer utterance may have two speakers.
MIN_UTTERANCE, MAX_UTTERANCE = 3 * SAMPLE_RATE // 2, 5 * SAMPLE_RATE
# Utterances are encoded and classified again on their own if the first, rough estimate (`_screen`) gives the window's
# language a probability below this value.
SUSPECT_PROBABILITY = 0.25
# Utterances that were classified again are assigned their most likely language if it has at least this probability.
CLEAR_PROBABILITY = 0.8
# If no language is clear and the window's language has a lower probability than this, the user gets a warning.
DOUBTFUL_PROBABILITY = 0.05


@dataclass
class WindowLanguages:
    """The languages that were detected in one window.

    Attributes:
        parts: The window split by language, as (part, language token) pairs. A window in one language has one part.
        doubtful: Parts to warn about. Either their language is unclear, or the language changes within them without a
            pause, so that the exact time of the change is unknown.
    """

    parts: list[tuple[SpeechWindow, int]]
    doubtful: list[SpeechWindow] = field(default_factory=list)


class LanguageDetector:
    """Detects the languages in a batch of up to `size` windows.

    Internally, a language is an index into `vocabulary.languages`. The results contain language tokens instead.
    """

    def __init__(
        self, session: Session, vocabulary: Vocabulary, compute_spectrogram: Callable[[Floats], Floats], size: int
    ) -> None:
        self._session, self._vocabulary, self._size = session, vocabulary, size
        self._compute_spectrogram = compute_spectrogram
        self._tokens = list(vocabulary.languages.values())

    def detect(
        self, decoder: BatchDecoder, windows: Sequence[SpeechWindow], probabilities: Floats
    ) -> list[WindowLanguages]:
        """Split each window into parts that have one language each.

        `decoder` has already encoded the windows, and `probabilities` (windows, languages) comes from its `classify`.
        """
        languages = self._choose_window_languages(windows, probabilities)
        utterances = [split_utterances(window) for window in windows]
        screened = _screen(decoder, utterances, probabilities)
        return [self._divide(*arguments) for arguments in zip(windows, languages, utterances, screened, strict=True)]

    def _choose_window_languages(self, windows: Sequence[SpeechWindow], probabilities: Floats) -> list[int]:
        """Give each window its own language if that is clear, and otherwise the recording's language."""
        for window, window_probs in zip(windows, probabilities, strict=True):
            # `window.language` is shared by the windows of a recording, and holds the audio of the window that
            # determines the recording's language. If this is that window, store its language for the others.
            if window.language is not None and window.language.samples is window.samples:
                window.language.index = int(window_probs.argmax())
        languages = []
        for window, window_probs in zip(windows, probabilities, strict=True):
            recording_language = window.language
            is_clear = (
                window_probs.max() >= CLEAR_WINDOW_PROBABILITY and window.num_speech_samples >= CLEAR_WINDOW_SPEECH
            )
            if recording_language is None or is_clear:
                languages.append(int(window_probs.argmax()))
                continue
            if recording_language.index is None:
                # The window that determines the recording's language is in another, unfinished batch. Waiting for that
                # batch could deadlock, so classify that window's audio here.
                recording_language.index = int(self._classify_alone(recording_language.samples)[0].argmax())
            languages.append(recording_language.index)
        return languages

    def _divide(
        self, window: SpeechWindow, language: int, utterances: Sequence[range], screened: Floats
    ) -> WindowLanguages:
        """Split a window whose main language is `language` wherever another language is spoken.

        `screened` has rough probabilities (utterances, languages). Each run of consecutive utterances that seems to be
        in another language is classified again on its own, and is split off if the result is clear.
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
    """Split a window's speech into utterances, as ranges of samples.

    An utterance should be long enough to detect its language, but short enough to have only one speaker.
    """
    groups = [[piece] for region in window.regions for piece in _split_long_region(window.samples, region)]
    # Merge groups that are too short with a neighbor, starting with the two that have the shortest pause between them.
    while len(groups) > 1:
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
    """Estimate the language of each utterance, and return probabilities (utterances, languages) for each window.

    An utterance is classified by hiding the window's other utterances from the decoder. Silence and padding stay
    visible, because the decoder's predictions are unreliable without them.

    `utterances` has each window's ranges of samples. Decoder pass k classifies utterance k of all windows at once.
    """
    max_utterances = max(map(len, utterances))
    if max_utterances <= 1:
        return list(window_probabilities[:, None])
    probabilities_by_index = []
    for index in range(max_utterances):
        # A window with fewer utterances is left unmasked, because masking them all might hide every frame. Its extra
        # results are dropped below.
        hidden = [
            in_window[:index] + in_window[index + 1 :] if index < len(in_window) else [] for in_window in utterances
        ]
        probabilities_by_index.append(decoder.classify(hidden)[0])
    return [
        rows[: len(in_window)]
        for rows, in_window in zip(np.stack(probabilities_by_index, axis=1), utterances, strict=True)
    ]


def _find_suspect_runs(screened: Floats, language: int) -> Iterator[range]:
    """Yield the index ranges of consecutive utterances that seem to be in another language than `language`.

    A range is split where its utterances clearly change from one language to another.

    `screened` has rough probabilities, (utterances, languages).
    """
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
    """Crop the window to the utterances whose indices are in `run`, plus up to half of the pause on each side."""
    start, stop = 0, len(window.samples)
    if run.start > 0:
        before, first = utterances[run.start - 1], utterances[run.start]
        start = first.start - min(MARGIN, (first.start - before.stop) // 2)
    if run.stop < len(utterances):
        last, after = utterances[run.stop - 1], utterances[run.stop]
        stop = last.stop + min(MARGIN, (after.start - last.stop) // 2)
    return window.crop(start, stop)
