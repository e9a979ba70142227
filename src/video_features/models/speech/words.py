"""Groups tokens into words, and joins the words of consecutive windows."""

from __future__ import annotations

import codecs
import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction

from ...extraction.time_steps import TimedEmbedding
from ...results.transcript import UNSPACED_CHARACTER, strip_spacing

SPOKEN_PUNCTUATION = "%&#@"
MAX_MATCH_SECONDS = Fraction(3, 10)  # between two windows' times for the same word


@dataclass
class TokenGroup:
    """A word with Whisper's spacing and punctuation, and the indices of its tokens other than punctuation."""

    text: str
    tokens: list[int]


def group_tokens(tokens: Sequence[bytes]) -> list[TokenGroup]:
    """Group tokens into words. In scripts without spaces, a word is one token, or as many as complete a character."""
    words: list[TokenGroup] = []
    for text, indices in _decode_pieces(tokens):
        if not words or _starts_word(words[-1], text):
            words.append(TokenGroup("", []))
        words[-1].text += text
        words[-1].tokens += indices if _is_spoken(text) else []
    return _attach_punctuation(words)


def _decode_pieces(tokens: Sequence[bytes]) -> Iterator[tuple[str, list[int]]]:
    """Yield the text and the indices of each shortest run of tokens that ends with a complete character."""
    decoder, text, first = codecs.getincrementaldecoder("utf-8")("ignore"), "", 0
    for index, token in enumerate(tokens):
        text += decoder.decode(token)
        if text and (not decoder.getstate()[0] or index == len(tokens) - 1):
            yield text, list(range(first, index + 1))
            text, first = "", index + 1


def _starts_word(word: TokenGroup, piece: str) -> bool:
    if piece[0].isspace():
        return True
    is_mark = unicodedata.category(unicodedata.normalize("NFKD", piece)[0]).startswith("M")  # such as a vowel sign
    if is_mark or not word.tokens:
        return False
    return (_is_spoken(piece) or _is_opening(piece)) and bool(UNSPACED_CHARACTER.search(word.text[-1] + piece[0]))


def _attach_punctuation(groups: Sequence[TokenGroup]) -> list[TokenGroup]:
    """Attach punctuation that stands alone, as in French, to the word that it opens or follows."""
    words: list[TokenGroup] = []
    opening = ""
    for group in groups:
        if group.tokens:
            words.append(TokenGroup(opening + group.text, group.tokens))
            opening = ""
        elif opening or not words or _is_opening(group.text):
            opening += group.text
        else:
            words[-1].text += group.text.rstrip()
    return words


def _is_spoken(text: str) -> bool:
    return any(unicodedata.category(each)[0] in "LMNS" or each in SPOKEN_PUNCTUATION for each in text)


def _is_opening(text: str) -> bool:
    return any(unicodedata.category(each) in ("Ps", "Pi") or each in "¿¡" for each in text)


class WordJoiner:
    """Yields the words of consecutive windows once each. See `Stream.join`."""

    def __init__(self) -> None:
        self._window: TimedEmbedding | None = None  # its last words may yet be replaced
        self._previous = ""

    def push(self, window: TimedEmbedding) -> Iterator[TimedEmbedding]:
        if self._window is not None:
            self._window, window = trim_overlap(self._window, window)
        yield from self.finish()
        self._window = window

    def finish(self) -> Iterator[TimedEmbedding]:
        if self._window is None:
            return
        for span, value in zip(self._window.steps, self._window.value, strict=True):
            self._previous = strip_spacing(filter(None, (self._previous, span.text)))[-1]
            yield TimedEmbedding(replace(span, text=self._previous), value)
        self._window = None


def trim_overlap(first: TimedEmbedding, second: TimedEmbedding) -> tuple[TimedEmbedding, TimedEmbedding]:
    """Remove the words that two overlapping windows both have, and those that their edges cut.

        first     … over the lazy do
        second        er the lazy dog and …
        result    … over the | lazy dog and …

    The seam follows the word nearest to the middle of the overlap on which both agree, or else lies at that middle.
    """
    start, end = second.span.seconds, first.span.end_seconds
    if start >= end:
        return first, second
    middle = (start + end) / 2
    left, right = ([(span.seconds + span.end_seconds) / 2 for span in window.steps] for window in (first, second))
    matches = [
        (abs(time - middle) + 2 * abs(time - other), index + 1, other_index + 1)
        for index, time in enumerate(left)
        for other_index, other in enumerate(right)
        if time > start
        and abs(time - other) <= MAX_MATCH_SECONDS
        and _normalize(first.steps[index].text) == _normalize(second.steps[other_index].text)
    ]
    _, kept, dropped = min(matches, default=(0, *(sum(time < middle for time in times) for times in (left, right))))
    before, after = list(first.steps[:kept]), list(second.steps[dropped:])
    if before and after and before[-1].end_seconds > after[0].seconds:  # the two windows' times differ slightly
        seam = (max(before[-1].seconds, after[0].seconds) + min(before[-1].end_seconds, after[0].end_seconds)) / 2
        before[-1], after[0] = replace(before[-1], end_seconds=seam), replace(after[0], seconds=seam)
    return (
        replace(first, value=first.value[:kept], steps=tuple(before)),
        replace(second, value=second.value[dropped:], steps=tuple(after)),
    )


def _normalize(word: str) -> str:
    return "".join(filter(str.isalnum, word.casefold()))
