"""Transcribes a batch of windows into timed words, and retries those that Whisper gets wrong in a detectable way."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction

import numpy as np

from ...errors import short_repr
from ...extraction.sampling.adaptive_audio_sampler import AdaptiveExcerpt
from ...extraction.time_steps import EmbeddingSpan, TimedEmbedding
from ...runtimes.session import Session
from .alignment import align_tokens, list_speech_frames, measure_unattended_speech, place_words
from .decoding import BatchDecoder, Hypothesis
from .vocabulary import Vocabulary
from .voice_activity import SAMPLE_RATE, Floats
from .windows import SpeechWindow
from .words import group_tokens, trim_overlap

log = logging.getLogger(__name__)

# Whisper's own rule: a window has no speech if the model says so and is unsure of its text.
NO_SPEECH_PROBABILITY, MIN_LOG_PROBABILITY = 0.6, -1.0
# The model is often fairly sure of a single invented word, so for this little speech its first verdict is enough.
BRIEF_SPEECH, BRIEF_NO_SPEECH_PROBABILITY = SAMPLE_RATE, 0.75
# A window has its own language, rather than that of its recording, if it is this clear from this many samples.
CLEAR_LANGUAGE_PROBABILITY, CLEAR_LANGUAGE_SPEECH = 0.9, 3 * SAMPLE_RATE
MAX_UNATTENDED_SPEECH = 2 * SAMPLE_RATE  # more means that the model skipped words
MAX_RETRY_DEPTH = 2
MIN_RETRY_WINDOW = 4 * SAMPLE_RATE


@dataclass(frozen=True)
class _Task:
    """A window, the time of its recording's first sample, and its language token if that is already known."""

    window: SpeechWindow
    origin: Fraction
    language: int | None
    spectrogram: Floats

    def get_span(self, samples: range, text: str = "", language: str = "") -> EmbeddingSpan:
        start, end = (Fraction(self.window.start + index, SAMPLE_RATE) for index in (samples.start, samples.stop))
        return EmbeddingSpan(self.origin + start, self.origin + end, text=text, language=language)


@dataclass(frozen=True)
class Transcriber:
    """See `Stream.generate`. A window's result has one step per word, and their probabilities (words, 1).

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
        tasks: dict[SpeechWindow, _Task] = {}  # without the repeats that pad the batch
        for spectrogram, excerpt in batch:
            window = excerpt.context
            origin = excerpt.seconds - Fraction(window.start, SAMPLE_RATE)
            tasks[window] = _Task(window, origin, self.language, spectrogram)
        results = dict(zip(tasks, self._transcribe(session, list(tasks.values()), len(batch), 0), strict=True))
        return [results[excerpt.context] for _, excerpt in batch]

    def _transcribe(self, session: Session, tasks: Sequence[_Task], size: int, depth: int) -> list[TimedEmbedding]:
        """Transcribe any number of windows. One that fails is transcribed again in two parts."""
        results: list[TimedEmbedding] = []
        retries: dict[int, list[_Task]] = {}  # by the index of the result to replace
        for start in range(0, len(tasks), size):
            for task, hypothesis in self._decode(session, tasks[start : start + size], size):
                result = self._to_words(task, hypothesis)
                if self._should_retry(task.window, hypothesis, depth):
                    retries[len(results)] = self._halve(task)
                elif not hypothesis.is_complete:
                    _warn_incomplete(result)
                results.append(result)
        if retries:
            parts = self._transcribe(session, [part for pair in retries.values() for part in pair], size, depth + 1)
            for index, first, second in zip(retries, parts[::2], parts[1::2], strict=True):
                first, second = trim_overlap(first, second)
                values, steps = np.concatenate([first.value, second.value]), first.steps + second.steps
                results[index] = replace(results[index], value=values, steps=steps)
        return results

    def _decode(self, session: Session, tasks: Sequence[_Task], size: int) -> list[tuple[_Task, Hypothesis]]:
        """Return the tasks with their languages, and their hypotheses. That of a window without speech is empty."""
        decoder = BatchDecoder(session, self.vocabulary, [task.spectrogram for task in tasks], size)
        languages, no_speech = decoder.classify()
        if self.vocabulary.languages and tasks[0].language is None:
            tasks = self._choose_languages(session, tasks, languages, size)
        hypotheses = decoder.decode([self._build_prefix(task.language) for task in tasks])
        return [
            (task, Hypothesis(is_complete=True) if _is_invented(task.window, hypothesis, probability) else hypothesis)
            for task, hypothesis, probability in zip(tasks, hypotheses, no_speech.tolist(), strict=True)
        ]

    def _choose_languages(
        self, session: Session, tasks: Sequence[_Task], probabilities: Floats, size: int
    ) -> list[_Task]:
        """Give each window its own language if that is clear, and otherwise that of its recording."""
        tokens = list(self.vocabulary.languages.values())
        for task, row in zip(tasks, probabilities, strict=True):
            if (sample := task.window.language) is not None and sample.samples is task.window.samples:
                sample.token = tokens[row.argmax()]
        chosen = []
        for task, row in zip(tasks, probabilities, strict=True):
            sample, token = task.window.language, tokens[row.argmax()]
            is_clear = (
                row.max() >= CLEAR_LANGUAGE_PROBABILITY and task.window.num_speech_samples >= CLEAR_LANGUAGE_SPEECH
            )
            if sample is not None and not is_clear:
                if sample.token is None:  # its batch is still running; waiting for it could deadlock
                    decoder = BatchDecoder(session, self.vocabulary, [self.compute_spectrogram(sample.samples)], size)
                    sample.token = tokens[decoder.classify()[0].argmax()]
                token = sample.token
            chosen.append(replace(task, language=token))
        return chosen

    def _build_prefix(self, language: int | None) -> list[int]:
        vocabulary = self.vocabulary
        prompt = [vocabulary.previous, *self.prompt] if self.prompt else []
        task = [] if language is None else [language, vocabulary.translate if self.translate else vocabulary.transcribe]
        return [*prompt, vocabulary.start, *task, vocabulary.no_timestamps]

    def _should_retry(self, window: SpeechWindow, hypothesis: Hypothesis, depth: int) -> bool:
        """Whether the text loops, is cut off, or skips speech. A translation need not follow the speech closely."""
        if len(window.samples) < MIN_RETRY_WINDOW:
            return False
        if not hypothesis.is_complete:
            # A sentence that really is repeated looks like a loop, until the pauses have separated its copies.
            return depth < MAX_RETRY_DEPTH or len(window.regions) > 1
        if depth >= MAX_RETRY_DEPTH or self.translate or not hypothesis.tokens:
            return False
        unattended = measure_unattended_speech(np.stack(hypothesis.attention), list_speech_frames(window.regions))
        return unattended > MAX_UNATTENDED_SPEECH

    def _halve(self, task: _Task) -> list[_Task]:
        parts = task.window.cut(len(task.window.samples) * 2 // 3, overlap=not self.translate)
        return [replace(task, window=part, spectrogram=self.compute_spectrogram(part.samples)) for part in parts]

    def _to_words(self, task: _Task, hypothesis: Hypothesis) -> TimedEmbedding:
        window = task.window
        frames = list_speech_frames(window.regions)
        hypothesis.truncate(max(0, len(frames) - 1))  # nobody says more than one token per frame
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


def _warn_incomplete(result: TimedEmbedding) -> None:
    """Quote the text, since a batch spans videos and a window does not know its own."""
    text = "".join(step.text for step in result.steps).strip()
    log.warning(
        "speech: Whisper's text for %.1f-%.1f s loops or does not end, so words may be missing from %s",
        result.span.seconds,
        result.span.end_seconds,
        short_repr(text),
    )


def _is_invented(window: SpeechWindow, hypothesis: Hypothesis, no_speech_probability: float) -> bool:
    """Whether the detector mistook something else for speech."""
    if window.num_speech_samples < BRIEF_SPEECH and no_speech_probability > BRIEF_NO_SPEECH_PROBABILITY:
        return True
    is_unsure = float(np.mean(hypothesis.log_probabilities)) < MIN_LOG_PROBABILITY
    return is_unsure and no_speech_probability > NO_SPEECH_PROBABILITY
