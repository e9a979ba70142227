"""Transcribes a batch of windows into timed words, and retries the windows in which Whisper detectably fails."""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from itertools import islice
from typing import Any

import numpy as np

from ...errors import escape_unprintable, short_repr
from ...extraction.sampling.adaptive_audio_sampler import AdaptiveExcerpt
from ...extraction.time_steps import EmbeddingSpan, TimedEmbedding
from ...messages import Hint, to_message
from ...runtimes.base import Session
from .decoding import MIN_LOG_PROBABILITY, NO_SPEECH_PROBABILITY, BatchDecoder, Hypothesis
from .languages import LanguageDetector, WindowLanguages
from .vocabulary import Vocabulary
from .voice_activity import SAMPLE_RATE, Floats
from .windows import SpeechWindow
from .words import align_tokens, group_tokens, list_speech_frames, measure_unattended_speech, place_words, trim_overlap

log = logging.getLogger(__name__)

# Whisper is often confident about a single hallucinated word. So the text of a window with under a second of speech is
# discarded if its no-speech probability is above this threshold, however confident the text is.
BRIEF_SPEECH, BRIEF_NO_SPEECH_PROBABILITY = SAMPLE_RATE, 0.75
# If more than this many samples of speech get no attention from the decoder, it has skipped words.
MAX_UNATTENDED_SPEECH = 2 * SAMPLE_RATE
MAX_RETRY_DEPTH = 2
MIN_RETRY_WINDOW = 4 * SAMPLE_RATE


@dataclass(frozen=True)
class _Task:
    """A window to transcribe.

    `origin` is the time in the video of the recording's first sample. `language` is the language token, if known.
    """

    window: SpeechWindow
    origin: Fraction
    language: int | None
    spectrogram: Floats
    location: str
    depth: int = 0  # how many times the original window has been split for a retry

    def get_span(self, samples: range, text: str = "", language: str = "") -> EmbeddingSpan:
        """Convert a range of the window's samples to times in the video."""
        start, end = (Fraction(self.window.start + index, SAMPLE_RATE) for index in (samples.start, samples.stop))
        return EmbeddingSpan(self.origin + start, self.origin + end, text=text, language=language)

    def get_part_span(self, part: SpeechWindow) -> EmbeddingSpan:
        return self.get_span(range(part.start - self.window.start, part.stop - self.window.start))


@dataclass
class _Attempt:
    """The outcome of transcribing a window once.

    `result` has the words, and `doubtful` the time ranges whose language is unclear. If `parts` is not empty, the
    window must be transcribed again in those parts, whose words then replace `result`.
    """

    result: TimedEmbedding
    doubtful: list[EmbeddingSpan]
    parts: list[_Task] = field(default_factory=list)


@dataclass(frozen=True)
class Transcriber:
    """Transcribes a batch of windows. Each result has the words' times, texts and probabilities (words, 1).

    Attributes:
        compute_spectrogram: Maps samples to the model's input.
        language: The language token, or None to detect it or for an English-only model.
        prompt: The tokens of the text that precedes every window.
    """

    vocabulary: Vocabulary
    compute_spectrogram: Callable[[Floats], Floats]
    language: int | None
    translate: bool
    prompt: Sequence[int]

    def __call__(self, session: Session, batch: Sequence[tuple[Floats, AdaptiveExcerpt]]) -> list[TimedEmbedding]:
        tasks: dict[SpeechWindow, _Task] = {}  # a batch is padded with repeated windows; transcribe each only once
        for spectrogram, excerpt in batch:
            window = excerpt.context
            origin = excerpt.seconds - Fraction(window.start, SAMPLE_RATE)
            tasks[window] = _Task(window, origin, self.language, spectrogram, escape_unprintable(excerpt.location))
        results = dict(zip(tasks, self._transcribe(session, list(tasks.values()), len(batch)), strict=True))
        return [results[excerpt.context] for _, excerpt in batch]

    def _transcribe(self, session: Session, tasks: Sequence[_Task], size: int) -> list[TimedEmbedding]:
        """Transcribe the windows in batches of `size`.

        A window that fails or has several languages is split into parts, which are transcribed recursively.
        """
        attempts: list[_Attempt] = []
        for start in range(0, len(tasks), size):
            attempts += self._attempt(session, tasks[start : start + size], size)
        # Transcribe the parts of all split windows together. Below, each window takes its own results, in order.
        parts = [part for attempt in attempts for part in attempt.parts]
        part_results = iter(self._transcribe(session, parts, size) if parts else ())
        results = []
        for task, attempt in zip(tasks, attempts, strict=True):
            result = attempt.result
            if attempt.parts:
                result = _join_parts(result.span, list(islice(part_results, len(attempt.parts))))
            for span in attempt.doubtful:
                _warn_doubtful_language(task.location, span, result)
            results.append(result)
        return results

    def _attempt(self, session: Session, tasks: Sequence[_Task], size: int) -> list[_Attempt]:
        """Detect the languages of one batch of windows, and decode each window that has a single language.

        For a window with several languages or a failed text, the result lists the parts to transcribe instead.
        `size` is the batch size.
        """
        decoder = BatchDecoder(session, self.vocabulary, [task.spectrogram for task in tasks], size)
        language_probabilities, no_speech_probabilities = decoder.classify()
        detected = [WindowLanguages([]) for _ in tasks]
        # Detection is needed only if the model is multilingual and the language is not known yet.
        if self.vocabulary.languages and tasks[0].language is None:
            detector = LanguageDetector(session, self.vocabulary, self.compute_spectrogram, size)
            detected = detector.detect(decoder, [task.window for task in tasks], language_probabilities)
            # A part is (audio, language token). Use the first part's token: windows with more parts are skipped below.
            tasks = [replace(task, language=found.parts[0][1]) for task, found in zip(tasks, detected, strict=True)]
        multilingual_rows = {row for row, found in enumerate(detected) if len(found.parts) > 1}
        hypotheses = decoder.decode([self._build_prefix(task.language) for task in tasks], skipped=multilingual_rows)
        attempts = []
        for row, (task, hypothesis, found) in enumerate(zip(tasks, hypotheses, detected, strict=True)):
            if row in multilingual_rows or _is_invented(task.window, hypothesis, float(no_speech_probabilities[row])):
                hypothesis = Hypothesis(is_complete=True)  # an empty text
            attempts.append(self._review(task, hypothesis, found))
        return attempts

    def _review(self, task: _Task, hypothesis: Hypothesis, languages: WindowLanguages) -> _Attempt:
        """Convert a window's text to words. If the window has several languages or has failed, also split it.

        The result's `parts` are the shorter windows to transcribe instead, and `doubtful` lists the time spans whose
        language is uncertain.
        """
        words = self._to_words(task, hypothesis)
        attempt = _Attempt(words, doubtful=[task.get_part_span(part) for part in languages.doubtful])
        if len(languages.parts) > 1:
            attempt.parts = [self._with_window(task, part, language=token) for part, token in languages.parts]
        elif self._should_retry(task.window, hypothesis, task.depth):
            max_length = len(task.window.samples) * 2 // 3  # more than half, so that the cut can fall in a pause
            halves = task.window.cut(max_length, overlap=not self.translate)
            attempt.parts = [self._with_window(task, half, depth=task.depth + 1) for half in halves]
        elif not hypothesis.is_complete:
            _warn_incomplete(task.location, words)
        return attempt

    def _build_prefix(self, language: int | None) -> list[int]:
        """Return the tokens before the text: the prompt, then the start, language, task and no-timestamps tokens."""
        vocabulary = self.vocabulary
        prompt = [vocabulary.previous, *self.prompt] if self.prompt else []
        task_token = vocabulary.translate if self.translate else vocabulary.transcribe
        task = [] if language is None else [language, task_token]
        return [*prompt, vocabulary.start, *task, vocabulary.no_timestamps]

    def _should_retry(self, window: SpeechWindow, hypothesis: Hypothesis, depth: int) -> bool:
        """Return whether to split the window and try again, because its text loops, is cut off, or skips speech.

        Translations are not checked for skipped speech, because they need not follow the audio closely. `depth` is how
        often this audio has been split already.
        """
        if len(window.samples) < MIN_RETRY_WINDOW:
            return False
        if not hypothesis.is_complete:
            # A speaker who really repeats a sentence looks like a decoding loop. So keep splitting beyond the depth
            # limit while the window has pauses, until each repetition is in its own window.
            return depth < MAX_RETRY_DEPTH or len(window.regions) > 1
        if depth >= MAX_RETRY_DEPTH or self.translate or not hypothesis.tokens:
            return False
        # Speech that the decoder's cross-attention passed over is probably missing from the text.
        unattended = measure_unattended_speech(np.stack(hypothesis.attention), list_speech_frames(window.regions))
        return unattended > MAX_UNATTENDED_SPEECH

    def _with_window(self, task: _Task, window: SpeechWindow, **changes: Any) -> _Task:
        return replace(task, window=window, spectrogram=self.compute_spectrogram(window.samples), **changes)

    def _to_words(self, task: _Task, hypothesis: Hypothesis) -> TimedEmbedding:
        """Group the tokens into words, and align them with the audio. May truncate `hypothesis` in place.

        The result holds the window's time span, each word's mean token probability (words, 1), and each word's time
        span with its text.
        """
        window = task.window
        frames = list_speech_frames(window.regions)
        # The alignment needs at least one encoder frame (20 ms) for each token, and one for the end token.
        hypothesis.truncate(max(0, len(frames) - 1))
        words = group_tokens([self.vocabulary.get_bytes(token) for token in hypothesis.tokens])
        token_frames = align_tokens(np.stack(hypothesis.attention), frames) if words else []
        word_frames = [[token_frames[index] for index in word.tokens] for word in words]
        spans = place_words(word_frames, window.regions, window.samples)
        language = self.vocabulary.get_language(task.language)
        probabilities = np.exp(hypothesis.log_probabilities)
        return TimedEmbedding(
            task.get_span(range(len(window.samples))),
            np.array([probabilities[word.tokens].mean() for word in words], np.float32).reshape(-1, 1),
            tuple(task.get_span(span, word.text, language) for span, word in zip(spans, words, strict=True)),
        )


def _join_parts(span: EmbeddingSpan, parts: Sequence[TimedEmbedding]) -> TimedEmbedding:
    """Concatenate the words of a window's parts, without the duplicates where parts overlap."""
    trimmed = [parts[0]]
    for part in parts[1:]:
        previous = trimmed.pop()
        trimmed.extend(trim_overlap(previous, part))
    steps = tuple(step for part in trimmed for step in part.steps)
    return TimedEmbedding(span, np.concatenate([part.value for part in trimmed]), steps)


def _warn_doubtful_language(location: str, span: EmbeddingSpan, result: TimedEmbedding) -> None:
    steps = [step for step in result.steps if span.seconds <= step.seconds < span.end_seconds] or result.steps
    if steps:
        times = f"{float(span.seconds):.1f}-{float(span.end_seconds):.1f} s"
        text = short_repr("".join(step.text for step in steps).strip())
        cause = f"{location}: the language at {times} is unclear, so {text} may be translated or incomplete"
        hint = Hint("to correct it, extract the time range of each language with its own {language}")
        log.warning(to_message(cause, hints=[hint]))


def _warn_incomplete(location: str, result: TimedEmbedding) -> None:
    text = "".join(step.text for step in result.steps).strip()
    log.warning(
        "%s: Whisper's text for %.1f-%.1f s loops or does not end, so words may be missing from %s",
        location,
        result.span.seconds,
        result.span.end_seconds,
        short_repr(text),
    )


def _is_invented(window: SpeechWindow, hypothesis: Hypothesis, no_speech_probability: float) -> bool:
    """Return whether the text is probably hallucinated, because voice activity detection took noise for speech."""
    if window.num_speech_samples < BRIEF_SPEECH and no_speech_probability > BRIEF_NO_SPEECH_PROBABILITY:
        return True
    is_unsure = float(np.mean(hypothesis.log_probabilities)) < MIN_LOG_PROBABILITY
    return is_unsure and no_speech_probability > NO_SPEECH_PROBABILITY
