"""Joins the words of a transcript into text and sentences.

Words are stored with their punctuation and without surrounding spaces. Joining restores a space between two words,
except next to a script that is written without spaces. Where such a text does have a space, the word keeps it:

    ["Hello,", "world."]           Hello, world.
    ["我", "用", " Python", "。"]    我用 Python。
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from ..errors import SettingsError
from .text_breaks import ends_sentence, score_breaks, splits_syllable
from .vectors import FeaturesLike

UNSPACED_CHARACTER = re.compile(
    "["
    "\u0e00-\u0fff"  # Thai, Lao, Tibetan
    "\u1000-\u109f"  # Myanmar
    "\u1780-\u17ff"  # Khmer
    "\u2e80-\u312f"  # CJK radicals and punctuation, kana, Bopomofo
    "\u3190-\u9fff\uf900-\ufaff\U00020000-\U000323af"  # Han
    "\uff00-\uff9f"  # full-width forms, half-width kana
    "]"
)
SENTENCE_PAUSE_SECONDS = 2.0  # ends a sentence even without punctuation
MAX_SENTENCE_SECONDS = 30.0  # models sometimes omit all punctuation, and Thai has none
# Weights for choosing where to divide a long phrase, in seconds of pause.
MAX_SCORED_PAUSE_SECONDS, IMBALANCE_PENALTY = 1.0, 1.5
CONTEXT_WORDS = 4  # before a period, to decide whether it ends a sentence: "der 1. und 2."


@dataclass(frozen=True)
class Phrase:
    """Consecutive words of a transcript, such as a sentence. `words` has their indices in the features."""

    start_seconds: float
    end_seconds: float
    text: str
    words: range


def join_words(words: Iterable[str]) -> str:
    """Join words into text, with spaces where their script has them.

    Example:
        ```python
        join_words(speech.between(60, 90).texts)
        ```
    """
    return "".join(restore_spacing(words))


def locate_words(words: Iterable[str]) -> tuple[str, list[int]]:
    """Return the result of `join_words`, and the index in it at which each word starts."""
    pieces, offsets, length = list(restore_spacing(words)), [], 0
    for piece in pieces:
        length += len(piece)
        offsets.append(length - len(piece.lstrip()))
    return "".join(pieces), offsets


def restore_spacing(words: Iterable[str]) -> Iterator[str]:
    """Yield each word together with the space before it, if the text has one there."""
    previous = ""
    for word in words:
        stripped = word.strip()
        has_space = previous and stripped and (word[0].isspace() or _implies_space(previous, stripped))
        yield f" {stripped}" if has_space else stripped
        previous = stripped or previous


def strip_spacing(pieces: Iterable[str]) -> list[str]:
    """Convert words with leading spaces, as Whisper writes them, to the form in which they are stored."""
    words: list[str] = []
    for piece in pieces:
        word = piece.strip()
        keeps_space = words and piece[:1].isspace() and not _implies_space(words[-1], word)
        words.append(f" {word}" if keeps_space else word)
    return words


def _implies_space(before: str, after: str) -> bool:
    return not UNSPACED_CHARACTER.search(before[-1:] + after[:1])


def make_phrase(speech: FeaturesLike, words: range) -> Phrase:
    """Return the text and the time range of one or more consecutive words."""
    steps = slice(words.start, words.stop)
    start, end = speech.start_seconds[steps].min(), speech.end_seconds[steps].max()
    return Phrase(float(start), float(end), join_words(get_words(speech)[steps]), words)


def get_words(speech: FeaturesLike) -> Sequence[str]:
    """Return the texts of features. Raises SettingsError if they have none."""
    if speech.texts is None:
        feature = speech.record.get("feature") or "the feature"
        raise SettingsError(f"{feature} has no words; `video-features extract speech` transcribes a video")
    return speech.texts


def split_sentences(speech: FeaturesLike) -> list[Phrase]:
    """Group the words of `speech` into sentences.

    A sentence ends at its final punctuation, or at a pause of 2 s. One that lasts over 30 s is divided at its longest
    pauses.

    Raises:
        SettingsError: The features have no texts.
    """
    words, first = get_words(speech), 0
    sentences: list[Phrase] = []
    pauses = (speech.start_seconds[1:] - speech.end_seconds[:-1]).tolist()
    for stop in range(1, len(words) + 1):
        text = join_words(words[max(first, stop - CONTEXT_WORDS) : stop])
        if (
            stop == len(words)
            or is_paused_before(speech, stop, SENTENCE_PAUSE_SECONDS)
            or ends_sentence(text, words[stop], pauses[stop - 1])
        ):
            sentences += split_until(speech, range(first, stop), _is_short_enough)
            first = stop
    return sentences


def _is_short_enough(phrase: Phrase) -> bool:
    return phrase.end_seconds - phrase.start_seconds <= MAX_SENTENCE_SECONDS


def is_paused_before(speech: FeaturesLike, index: int, seconds: float) -> bool:
    """Return whether a pause of this length precedes a word. One within a syllable is an error of alignment."""
    if speech.start_seconds[index] - speech.end_seconds[index - 1] < seconds:
        return False
    words = get_words(speech)
    return not splits_syllable(words[index - 1], words[index])


def split_until(speech: FeaturesLike, words: range, fits: Callable[[Phrase], bool]) -> Iterator[Phrase]:
    """Divide words at their most natural breaks, until each phrase `fits` or is a single word."""
    phrase = make_phrase(speech, words)
    if len(words) == 1 or fits(phrase):
        yield phrase
        return
    text_scores = score_breaks(list(restore_spacing(get_words(speech)[words.start : words.stop])))
    middle = max(words[1:], key=lambda index: text_scores[index - words.start] + _score_timing(speech, words, index))
    yield from split_until(speech, range(words.start, middle), fits)
    yield from split_until(speech, range(middle, words.stop), fits)


def _score_timing(speech: FeaturesLike, words: range, index: int) -> float:
    """Score a break before a word, in seconds of pause. Breaks near the middle score higher."""
    pause = min(float(speech.start_seconds[index] - speech.end_seconds[index - 1]), MAX_SCORED_PAUSE_SECONDS)
    imbalance = abs(2 * (index - words.start) / len(words) - 1)  # 0 in the middle, 1 at the ends
    return pause - IMBALANCE_PENALTY * imbalance**2
