"""Groups the words of a transcript into subtitle cues that are easy to read.

A cue never spans two sentences or a long pause. What is still too long for two lines is divided at commas and short
pauses, near its middle. The limits are those of common subtitle style guides.
"""

from __future__ import annotations

import math
import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from .text_breaks import score_breaks
from .transcript import Phrase, get_words, is_paused_before, join_words, restore_spacing, split_sentences, split_until
from .vectors import FeaturesLike

MAX_LINE_WIDTH = 42  # a Chinese or Japanese character counts twice
MIN_CUE_SECONDS, MAX_CUE_SECONDS = 1.0, 7.0
CUE_PAUSE_SECONDS = 1.0  # ends a cue within a sentence


def split_cues(speech: FeaturesLike) -> list[Phrase]:
    """Return cues of one or two lines, in order and without overlaps."""
    words = get_words(speech)
    cues = [
        cue
        for sentence in split_sentences(speech)
        for run in _split_at_pauses(speech, sentence.words)
        for cue in split_until(speech, run, partial(_fits, words))
    ]
    video_end = speech.record.get("source", {}).get("duration_seconds") or math.inf
    limits = [*(cue.start_seconds for cue in cues[1:]), video_end]
    return [
        replace(cue, text="\n".join(_break_lines(words, cue.words)), end_seconds=_get_display_end(cue, limit))
        for cue, limit in zip(cues, limits, strict=False)
    ]


def _get_display_end(cue: Phrase, limit: float) -> float:
    """Keep a short cue on screen for long enough to be read, if the pause after it allows."""
    return max(cue.end_seconds, min(cue.start_seconds + MIN_CUE_SECONDS, limit))


def _split_at_pauses(speech: FeaturesLike, words: range) -> Iterator[range]:
    first = words.start
    for index in words[1:]:
        if is_paused_before(speech, index, CUE_PAUSE_SECONDS):
            yield range(first, index)
            first = index
    yield range(first, words.stop)


def _fits(words: Sequence[str], cue: Phrase) -> bool:
    if cue.end_seconds - cue.start_seconds > MAX_CUE_SECONDS:
        return False
    return max(map(_measure_width, _break_lines(words, cue.words))) <= MAX_LINE_WIDTH


def _break_lines(words: Sequence[str], indices: range) -> list[str]:
    """Return one line, or two of similar width if that is too wide."""
    line = join_words(words[indices.start : indices.stop])
    if len(indices) == 1 or _measure_width(line) <= MAX_LINE_WIDTH:
        return [line]
    scores = score_breaks(list(restore_spacing(words[indices.start : indices.stop])))

    def break_before(index: int) -> list[str]:
        return [join_words(words[indices.start : index]), join_words(words[index : indices.stop])]

    def rank(index: int) -> tuple[bool, bool, float]:
        """A line that is too wide is better than a broken word, since `_fits` then divides the cue."""
        score = scores[index - indices.start]
        top, bottom = map(_measure_width, break_before(index))
        imbalance = abs(top - bottom) / MAX_LINE_WIDTH
        return score >= 0, max(top, bottom) <= MAX_LINE_WIDTH, score - imbalance

    return break_before(max(indices[1:], key=rank))


def _measure_width(text: str) -> int:
    if text.isascii():
        return len(text)
    spacing = (character for character in text if unicodedata.category(character) != "Mn")  # not accents
    return sum(2 if unicodedata.east_asian_width(character) in "WF" else 1 for character in spacing)
