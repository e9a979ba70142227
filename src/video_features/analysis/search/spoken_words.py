"""Find words and phrases in transcripts, regardless of case, accents and punctuation.

Both sides are folded to lowercase letters, digits, spaces, and a hyphen for any other character:

    transcript   L'été, à São Paulo!      l-ete- a sao paulo-
    queries      "ete a SAO-PAULO"        found
                 "paul"                   not found: only whole words match, in scripts that have spaces
"""

from __future__ import annotations

import re
import unicodedata
from bisect import bisect_right
from collections.abc import Iterator
from functools import lru_cache
from itertools import accumulate, pairwise

from ...errors import SettingsError, short_repr
from ...results import Features
from ...results.transcript import UNSPACED_CHARACTER, get_words, make_phrase, restore_spacing, split_sentences
from ...results.vectors import SPEECH, to_vectors
from .catalog_items import CatalogFeatures
from .index_cache import IndexCache
from .ranking import SearchHit

# Latin, Greek and Cyrillic accents, and the optional vowels of Hebrew and Arabic. Other marks are parts of letters.
ACCENTS = re.compile("[\u0300-\u036f\u0591-\u05bd\u05bf\u05c1\u05c2\u05c7\u0640\u064b-\u065f\u0670]")
# Letters that Unicode does not decompose, and apostrophes that it counts as letters.
PLAIN_LETTERS = str.maketrans(
    {
        "æ": "ae",
        "œ": "oe",
        "ø": "o",
        "ł": "l",
        "đ": "d",
        "ð": "d",
        "ħ": "h",
        "\u0131": "i",
        "\u02bb": "'",
        "\u02bc": "'",
    }
)
# A match may begin or end at any of these. Korean has spaces, but attaches particles to its words.
UNSPACED = f"(?:{UNSPACED_CHARACTER.pattern}|[\uac00-\ud7af])"
INSIDE_WORD = f"(?!{UNSPACED})[^ -]"


def compile_phrase(phrase: str) -> re.Pattern[str]:
    """Return the pattern that finds a phrase in folded text. Raises SettingsError if it has no words."""
    letters = re.findall("([ -]*)([^ -])", _fold(phrase))  # each with the separators before it
    if not letters:
        raise SettingsError(f"said: expected a word or a phrase, got {short_repr(phrase)}")
    first, last = letters[0][1], letters[-1][1]
    # Looking behind only after the first letter lets the regex engine skip ahead to that letter.
    pattern = first if _is_unspaced(first) else f"{first}(?<!{INSIDE_WORD}.)"
    for (_, before), (separators, letter) in pairwise(letters):
        if set(separators) == {"-"} or _is_unspaced(before + letter):  # e-mail finds email
            pattern += f"[ -]*{letter}"
        else:
            pattern += f"[ -]+{letter}" if separators else f"-*{letter}"
    return re.compile(pattern if _is_unspaced(last) else f"{pattern}(?!{INSIDE_WORD})")


def load_folded_text(saved: CatalogFeatures, cache: IndexCache) -> str:
    """Return the folded transcript of a `speech` output. Raises OutputError if it is not cached, and unreadable."""
    if (content := cache.get(saved.version, 0)) is None:
        cache.put(saved.version, 0, content := "".join(_fold_words(saved.output.load())).encode())
    return content.decode()


def find_phrase(saved: CatalogFeatures, pattern: re.Pattern[str], cache: IndexCache) -> Iterator[SearchHit]:
    """Yield each time that a phrase is said in a `speech` output. The score is the mean probability of its words."""
    if not pattern.search(load_folded_text(saved, cache)):
        return
    speech = saved.output.load()
    words, sentences = _fold_words(speech), split_sentences(speech)
    word_ends, sentence_stops = list(accumulate(map(len, words))), [sentence.words.stop for sentence in sentences]
    matches = pattern.finditer("".join(words))
    # A stored word may hold several matches: "ha-ha".
    for first, last in dict.fromkeys(
        (bisect_right(word_ends, match.start()), bisect_right(word_ends, match.end() - 1)) for match in matches
    ):
        opening, closing = (sentences[bisect_right(sentence_stops, word)] for word in (first, last))
        context = make_phrase(speech, range(opening.words.start, closing.words.stop))
        phrase = make_phrase(speech, range(first, last + 1))
        start, end = phrase.start_seconds, phrase.end_seconds
        score = float(to_vectors(speech, SPEECH, slice(first, last + 1)).mean())
        yield SearchHit(saved.video, start, end, (start + end) / 2, score, sentence=context.text)


def _fold_words(speech: Features) -> list[str]:
    return list(map(_fold, restore_spacing(get_words(speech))))


@lru_cache(maxsize=1 << 14)
def _fold(text: str) -> str:
    decomposed = unicodedata.normalize("NFKD", unicodedata.normalize("NFKD", text).casefold())
    plain = unicodedata.normalize("NFC", ACCENTS.sub("", decomposed)).translate(PLAIN_LETTERS)
    return "".join(map(_fold_character, plain))


def _fold_character(character: str) -> str:
    if unicodedata.category(character)[0] in "LMN":  # letters, marks and numbers
        return character
    return " " if character.isspace() else "-"


def _is_unspaced(letters: str) -> bool:
    return re.search(UNSPACED, letters) is not None
