"""Find words and phrases in transcripts and other saved texts, regardless of case, accents and punctuation.

Transcripts and queries are normalized ("folded") to lowercase letters, digits and spaces. Any other character becomes a
hyphen:

    transcript   L'été, à São Paulo!      l-ete- a sao paulo-
    queries      "ete a SAO-PAULO"        found
                 "paul"                   not found: only whole words match, in scripts that have spaces

A number is one word. It keeps its inner punctuation, with "." for a decimal separator and "_" between thousands:

    transcript   3,5 or 1,000 at 3:50     3.5 or 1_000 at 3:50
    queries      "3.5", "1000", "3:50"    found
                 "35", "3", "000", "350"  not found
"""

import re
import unicodedata
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from functools import lru_cache
from itertools import accumulate, pairwise

from ...errors import OutputError, SettingsError, short_repr
from ...model_info.feature_traits import get_traits
from ...results import Features
from ...results.transcript import (
    SENTENCE_PAUSE_SECONDS,
    UNSPACED_CHARACTER,
    get_words,
    join_words,
    make_phrase,
    restore_spacing,
    split_sentences,
)
from ...results.vectors import SPEECH, to_vectors
from ...storage.caches.index_cache import IndexCache
from .folder_items import FeatureItem, FolderItems, VideoItem
from .moment_ranges import TIME_TOLERANCE
from .ranking import SearchHit, drop_repeated_hits

# Latin, Greek and Cyrillic accents, and the optional vowels of Hebrew and Arabic. Other marks are parts of letters.
ACCENTS = re.compile("[\u0300-\u036f\u0591-\u05bd\u05bf\u05c1\u05c2\u05c7\u0640\u064b-\u065f\u0670]")
# Letters that Unicode does not decompose, apostrophes, and the slash of a decomposed ½.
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
        "\u2019": "'",
        "\u2044": "/",
    }
)
# Characters of scripts in which a match may begin or end anywhere, because spaces do not delimit their words. Korean is
# included because it attaches particles to words.
UNSPACED = f"(?:{UNSPACED_CHARACTER.pattern}|[\uac00-\ud7af])"
INSIDE_WORD = f"(?!{UNSPACED})[^ -]"
# Chinese writes a full-width comma between clauses, never within a number. Arabic has separators of its own.
PLAIN_SEPARATORS = str.maketrans({"\uff0c": ";", "\u066b": ".", "\u066c": "'"})
# Where to insert a space before Unicode normalization, which would otherwise turn 3½ into 31/2, and 10² into 102.
FRACTION_OR_EXPONENT = re.compile(r"(?<=\d)(?=[¼-¾⅐-⅞¹²³⁰⁴-⁹])")
NUMBER_PUNCTUATION = ".,:/'"
# The languages that write two and a half thousand as 2.500 or 2 500, and where 2,500 is a decimal.
DECIMAL_COMMA_LANGUAGE = re.compile(
    "af|az|be|bg|bs|ca|cs|da|de|el|es|et|eu|fi|fo|fr|gl|hr|hu|hy|id|is|it|ka|kk|lb|lt|lv|mk|nl|nn|no|pl|pt|ro|ru|sk|sl|"
    "sq|sr|sv|tr|uk|uz|vi"
)
# The chunk of the index cache that has an output's folded text. Its embeddings have the chunks from -1 up. Lower this
# number when the folding changes.
TEXT_CHUNK = -2
PHRASE_BARRIER = " \n "  # ends a word, and no pattern matches it


@dataclass(frozen=True)
class NumberStyle:
    """How a language writes numbers. `thousands` matches the integer part of a number with thousands separators."""

    thousands: re.Pattern[str]

    def fold(self, text: str) -> str:
        """Normalize the punctuation in numbers, as in `1,000.5` → `1_000.5`. The text keeps its length."""
        text = self.thousands.sub(lambda number: re.sub(r"\D", "_", number[0]), text)
        text = re.sub(r"\d+(?:,\d+){2,}", lambda numbers: numbers[0].replace(",", "-"), text)  # a list: 1,2,3
        text = re.sub(r"(?<=\d),(?=\d)", ".", text)
        # Any punctuation that is not part of a number becomes a hyphen.
        return re.sub(r"[,']|[.:/](?!\d)|(?<!\d)[:/]|(?<=[^\d ])\.", "-", text)


def _compile_thousands(groups: str) -> re.Pattern[str]:
    in_any_language = r"(?:'\d{3})+|(?:,\d{3}){2,}|(?:\.\d{3}){2,}|[., ]000(?: 000)*"
    return re.compile(rf"(?<!\d)(?<!\d[.,:/])(?!0)\d{{1,3}}(?:{groups}|{in_any_language})(?!\d)")


DECIMAL_POINT = NumberStyle(_compile_thousands(r"(?:,\d{2})*(?:,\d{3})+"))  # India groups as 1,00,000
DECIMAL_COMMA = NumberStyle(_compile_thousands(r"(?:\.\d{3})+|(?: \d{3})+"))
PhrasePatterns = dict[NumberStyle, re.Pattern[str]]


def compile_phrase(phrase: str) -> PhrasePatterns:
    """Compile a phrase into one regex per number style. Raises SettingsError if the phrase has no words."""
    return {style: _compile_for_style(phrase, style) for style in (DECIMAL_POINT, DECIMAL_COMMA)}


def _compile_for_style(phrase: str, style: NumberStyle) -> re.Pattern[str]:
    """Build a pattern that matches a phrase letter by letter, between word boundaries, with flexible separators."""
    folded = style.fold(_fold(phrase)).replace("_", "")
    letters = re.findall("([ -]*)([^ -])", folded)  # each with the separators before it
    if not letters:
        raise SettingsError(f"said: expected a word or a phrase, got {short_repr(phrase)}")
    first, last = letters[0][1], letters[-1][1]
    # The word boundary is checked after the first letter, because a regex that starts with a literal is much faster.
    pattern = first if _is_unspaced(first) else f"{re.escape(first)}(?<!{INSIDE_WORD}.)"
    for (_, before), (separators, letter) in pairwise(letters):
        pattern += _get_gap_pattern(before, separators, letter) + re.escape(letter)
    return re.compile(pattern if _is_unspaced(last) else f"{pattern}(?!{INSIDE_WORD})")


def _get_gap_pattern(before: str, separators: str, after: str) -> str:
    """Return a regex for the spaces and hyphens that a transcript may have between two characters of a query.

    `separators` is what the query itself has between the characters `before` and `after`.
    """
    if (before + after).isdecimal():  # 35 is not 3-5
        return "[ -]+" if separators else "_?"
    if set(separators) == {"-"} or _is_unspaced(before + after):  # e-mail finds email
        return "[ -]*"
    return "[ -]+" if separators else "-*"


def list_searched_texts(items: FolderItems, feature: str | None) -> list[FeatureItem]:
    """Return the outputs to find words in: the texts of `feature`, or else the transcripts, or else all texts."""
    if feature is None and items.transcripts:
        return items.transcripts
    outputs = enumerate(items.index.listing.outputs)
    unchosen = items.index.listing.find_unchosen()
    with_texts = [items.get(position) for position, output in outputs if output.has_texts and position not in unchosen]
    requested = [saved for saved in with_texts if saved.output.matches(feature)]
    if items.transcripts:  # which have the same words as their sentences, with exact times
        requested = [
            saved for saved in requested if saved.output.has_model_texts or get_traits(saved.output.feature).finds_words
        ]
    return requested or items.transcripts or with_texts


def load_folded_text(saved: FeatureItem, cache: IndexCache) -> str:
    """Return an output's transcript with case, accents and punctuation normalized. The result is cached.

    Raises OutputError if the output has to be read and is unreadable.
    """
    content = cache.get(saved.version, TEXT_CHUNK)
    if content is None:
        speech = saved.output.load()
        content = _get_number_style(speech).fold("".join(_fold_words(speech))).encode()
        cache.put(saved.version, TEXT_CHUNK, content)
    return content.decode()


def find_phrase_in_all(
    transcripts: Iterable[FeatureItem],
    patterns: PhrasePatterns,
    cache: IndexCache,
    errors: list[OutputError] | None = None,
) -> Iterator[SearchHit]:
    """Yield every occurrence of a phrase, ordered by video and time.

    An unreadable transcript raises OutputError. If the list `errors` is given, the error is appended to it instead.
    """
    by_video: dict[VideoItem, list[FeatureItem]] = {}
    for saved in transcripts:
        by_video.setdefault(saved.video, []).append(saved)
    for outputs in by_video.values():
        found: list[tuple[FeatureItem, SearchHit]] = []
        for saved in outputs:
            try:
                found += [(saved, hit) for hit in _find_phrase(saved, patterns, cache)]
            except OutputError as error:
                if errors is None:
                    raise
                errors.append(error)
        yield from sorted(drop_repeated_hits(found), key=lambda hit: hit.start_seconds)


def _find_phrase(saved: FeatureItem, patterns: PhrasePatterns, cache: IndexCache) -> Iterator[SearchHit]:
    """Yield each occurrence of a phrase in an output's texts."""
    # Search the cached, normalized ("folded") text first, to avoid loading a transcript that has no match.
    folded = load_folded_text(saved, cache)
    if not any(pattern.search(folded) for pattern in set(patterns.values())):
        return
    features = saved.output.load()
    words = _fold_words(features)
    word_ends = list(accumulate(map(len, words)))  # in the folded text
    style = _get_number_style(features)  # whether the language writes 2.5 or 2,5
    matches = patterns[style].finditer(style.fold("".join(words)))
    # A stored word may hold several matches: "ha-ha".
    # Convert each match's character offsets to the indices of its first and last word, without duplicates.
    word_ranges = dict.fromkeys(
        (bisect_right(word_ends, match.start()), bisect_right(word_ends, match.end() - 1)) for match in matches
    )
    if get_traits(features.feature).finds_words:
        yield from _iter_spoken_hits(saved.video, features, word_ranges)
        return
    # Several time steps may have the same text and times, such as two boxes of one class in a frame. They are one hit.
    first_steps: dict[SearchHit, int] = {}
    for first, last in word_ranges:
        first_steps.setdefault(_to_text_hit(saved.video, features, first, last), first)
    for hit, step in first_steps.items():
        yield replace(hit, step=step, source=saved)


def _to_text_hit(video: VideoItem, features: Features, first: int, last: int) -> SearchHit:
    """Return the hit for the texts of consecutive time steps. They have no probability, so the score is 1."""
    start, end = float(features.start_seconds[first]), float(features.end_seconds[last])
    text = join_words(get_words(features)[first : last + 1])
    return SearchHit(video, start, end, (start + end) / 2, score=1.0, sentence=" ".join(text.split()))


def _iter_spoken_hits(
    video: VideoItem, speech: Features, word_ranges: Iterable[tuple[int, int]]
) -> Iterator[SearchHit]:
    """Yield a hit for each (first word, last word) of a transcript. The score is the mean probability of its words."""
    sentences = split_sentences(speech)
    sentence_stops = [sentence.words.stop for sentence in sentences]
    for first, last in word_ranges:
        first_sentence, last_sentence = (sentences[bisect_right(sentence_stops, word)] for word in (first, last))
        context = make_phrase(speech, range(first_sentence.words.start, last_sentence.words.stop))
        phrase = make_phrase(speech, range(first, last + 1))
        start, end = phrase.start_seconds, phrase.end_seconds
        score = float(to_vectors(speech, SPEECH, slice(first, last + 1)).mean())
        yield SearchHit(video, start, end, (start + end) / 2, score, sentence=context.text, step=first)


def _get_number_style(speech: Features) -> NumberStyle:
    is_translated = speech.record.get("settings", {}).get("translate")
    languages = speech.record.get("source", {}).get("languages") or ["en"]
    return DECIMAL_COMMA if DECIMAL_COMMA_LANGUAGE.fullmatch(languages[0]) and not is_translated else DECIMAL_POINT


def _fold_words(features: Features) -> list[str]:
    """Return the folded text of each time step, with the separator before it."""
    texts = get_words(features)
    if get_traits(features.feature).finds_words:
        return list(map(_fold, restore_spacing(texts)))
    separators = (" " if _continues_phrase(features, step) else PHRASE_BARRIER for step in range(len(texts)))
    return [separator + _fold(text) for separator, text in zip(separators, texts, strict=True)]


def _continues_phrase(features: Features, step: int) -> bool:
    """Return whether a time step and the previous step are successive words, and not two slides or boxes."""
    if step == 0:
        return False
    are_words = all(len(text.split()) == 1 for text in get_words(features)[step - 1 : step + 1])
    pause_seconds = features.start_seconds[step] - features.end_seconds[step - 1]
    return are_words and -TIME_TOLERANCE <= pause_seconds < SENTENCE_PAUSE_SECONDS


@lru_cache(maxsize=1 << 14)
def _fold(text: str) -> str:
    """Normalize case, accents and punctuation for matching.

    Punctuation that may be part of a number is kept. `NumberStyle.fold` handles it after the words are joined, because
    a number can span several words.
    """
    text = FRACTION_OR_EXPONENT.sub(" ", text.translate(PLAIN_SEPARATORS))
    decomposed = unicodedata.normalize("NFKD", unicodedata.normalize("NFKD", text).casefold())
    plain = unicodedata.normalize("NFC", ACCENTS.sub("", decomposed)).translate(PLAIN_LETTERS)
    return "".join(map(_fold_character, plain))


def _fold_character(character: str) -> str:
    if unicodedata.category(character)[0] in "LMN" or character in NUMBER_PUNCTUATION:  # letters, marks and numbers
        return character
    return " " if character.isspace() else "-"


def _is_unspaced(letters: str) -> bool:
    return re.search(UNSPACED, letters) is not None
