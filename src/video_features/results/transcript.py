"""Joins the words of a transcript into text, sentences and subtitle cues.

Words are stored with their punctuation and without surrounding spaces. Joining restores a space between two words,
except next to a script that is written without spaces. Where such a text does have a space, the word keeps it:

    ["Hello,", "world."]           Hello, world.
    ["我", "用", " Python", "。"]    我用 Python。
"""

import math
import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import accumulate, pairwise
from typing import Any

from .._utils.text_tables import measure_width
from ..errors import SettingsError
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
# A long phrase is split where the score is highest: the pause in seconds, up to this maximum, minus a penalty for the
# distance from the middle.
MAX_SCORED_PAUSE_SECONDS, IMBALANCE_PENALTY = 1.0, 1.5
# The number of words up to a period that are examined to decide if it ends a sentence, as in "der 1. und 2."
CONTEXT_WORDS = 4

# The limits of common subtitle style guides.
MAX_LINE_WIDTH = 42  # a Chinese or Japanese character counts twice
MIN_CUE_SECONDS, MAX_CUE_SECONDS = 1.0, 7.0
CUE_PAUSE_SECONDS = 1.0  # ends a cue within a sentence

CLOSERS = "\"'”’»›)]}」』）】》 \u00a0\u202f"  # may follow the punctuation that ends a sentence
SENTENCE_ENDS = tuple("!?。！？｡؟۔।॥։።။។")  # periods are ambiguous, see `_ends_sentence`
POSSIBLE_SENTENCE_END = re.compile(f"[.…{''.join(SENTENCE_ENDS)}]+[{re.escape(CLOSERS)}]*")
LIST_NUMBER = re.compile(r"\W*\d+\.")  # at the start of a line
CLAUSE_ENDS = tuple(",;:…—–、，；：،؛")

# A period after these never ends a sentence: titles, which precede a capitalized name, and the likes of "e.g.".
TITLE = re.compile(
    r"\W*(Mrs?|Ms|Mme|Mlle|Dra?|Prof|Sra?|Srta|Hr|St|Mt|Sgt|Lt|Col|Capt|Gov|Sen|Rep|Rev|Nr|vs|e\.g|i\.e|cf"
    r"|z\.B|d\.h|bzw|vgl|sog|inkl)\."
)
# A period after these abbreviations ends a sentence only if a pause or a typical first word follows. For example, the
# sentence ends in "in the U.S. Then", but not in "the U.S. Army".
ABBREVIATION = re.compile(
    r"(.*\W)?((?:[^\W\d_]{1,2}\.)+[^\W\d_]|Inc|Ltd|Co|Corp|Bros|Jr|Gen|Ave|Blvd|Dept|Ft|etc|approx|ca|usw|evtl|ggf"
    r"|Messrs|Adm|Cmdr|Cpl|Maj|Hon|Pres|Fr|Ing|Dipl|Univ|Mio|Mrd|Str|[dhuvz])\."
)
BEFORE_NUMBER = re.compile(
    r"\W*(No|[Ff]ig|[Vv]ol|[Aa]rt|Abs|Abb|Kap|Tel|pp?|Jan|Feb|Mar|Apr|Aug|Sept?|O[ck]t|Nov|De[cz])\."
)
# German ordinals look like the end of a sentence, as in "am 3. Oktober". They are recognized by the article before
# them, or by the noun after them.
ORDINAL = r"(\d{1,3}|[IVX]+)\."
ARTICLE = r"am|im|ins|vom|zum|zur|beim|der|die|das|den|dem|des|(jed|[dms]?ein|ihr|unser)e[mnrs]?|[dms]ein|ihr"
ORDINAL_AFTER_ARTICLE = re.compile(rf"(?<!\w)(?<!\bI )(?i:{ARTICLE}) ({ORDINAL} (und|oder|bis) )?{ORDINAL}$")
NOUN_AFTER_ORDINAL = re.compile(
    r"(Januar|Jänner|Februar|März|April|Mai|Juni|Juli|August|September|Oktober|November|Dezember"
    r"|Jahrhunderts?|Geburtstag|Weltkriegs?|Platz|Klasse|Stock|Liga|Bundesliga|FC)\b"
)
# English and German words that are capitalized almost only at the start of a sentence.
SENTENCE_OPENER = re.compile(
    r"\W*(A|An|The|This|That|These|Those|There|Here|I|You|He|She|It|We|They|My|Your|His|Her|Its|Our|Their|And|But|Or|So"
    r"|Then|Now|However|Also|Yes|No|Well|Okay|If|When|While|After|Before|Because|Although|As|At|In|On|For|From|To|With"
    r"|What|Where|Which|Who|Why|How|Is|Are|Was|Were|Do|Does|Did|Let|Please|Thanks?|Some|Many|Most|All|Not|Today"
    r"|Der|Die|Das|Den|Dem|Eine?|Diese[rs]?|Ich|Du|Er|Sie|Es|Wir|Ihre?|[MDS]eine?|Und|Aber|Oder|Doch|Dann|Danach|Da"
    r"|Dort|Hier|Jetzt|Heute|Wenn|Als|Wie|Wer|Wo|Warum|Am|Im|Ja|Nein)(?![\w.&-])"
)
ABBREVIATION_PAUSE_SECONDS = 0.8  # after an abbreviation, a pause this long ends the sentence

# Added to or subtracted from the score of a possible break. A score of 1 is worth a pause of one second.
CLAUSE_BONUS, INSIDE_WORD_PENALTY, INSEPARABLE_PENALTY = 0.6, 5.0, 10.0
# Characters that belong to the next character: the leading vowels of Thai and Lao, and signs that stack consonants in
# Khmer and Myanmar. The short a of Thai and Lao needs a final consonant.
BINDS_TO_NEXT = re.compile("([\u0e40-\u0e44\u0ec0-\u0ec4\u17d2\u1039]|[\u0e31\u0eb1][\u0e48-\u0e4b\u0ec8-\u0ecb]?)$")
# Besides combining marks, these belong to the previous character: the trailing vowels and repetition signs of Thai and
# Lao, a silent or final consonant in Thai and Myanmar, and the small kana, long vowel and repetition signs of Japanese.
BINDS_TO_PREVIOUS = re.compile(
    "[\u0e2f\u0e30\u0e32\u0e33\u0e45\u0e46\u0eb0\u0eb2\u0eb3\u0ec6]|.[\u0e4c\u103a]"
    "|[ぁぃぅぇぉっゃゅょゎァィゥェォッャュョヮヵヶー々ゝゞヽヾ]"
)
KANA, THAI, HAN = re.compile("[\u3041-\u30ff]"), re.compile("[\u0e01-\u0e5b]"), re.compile("[\u3400-\u9fff]")


@dataclass(frozen=True)
class Phrase:
    """Consecutive words of a transcript, such as a sentence. `words` has their indices in the features."""

    start_seconds: float
    end_seconds: float
    text: str
    words: range


def join_words(words: Iterable[str]) -> str:
    """Join words into text, with spaces where their script has them.

    Examples:
        ```python
        join_words(speech.between(60, 90).texts)
        ```
    """
    return "".join(restore_spacing(words))


def restore_spacing(words: Iterable[str]) -> Iterator[str]:
    """Yield each word together with the space before it, if the text has one there."""
    previous = ""
    for word in words:
        stripped = word.strip()
        has_space = previous and stripped and (word[0].isspace() or _implies_space(previous, stripped))
        yield f" {stripped}" if has_space else stripped
        previous = stripped or previous


def strip_spacing(pieces: Iterable[str]) -> list[str]:
    """Strip the leading spaces from Whisper's words, except where `join_words` could not restore the space."""
    words: list[str] = []
    for piece in pieces:
        word = piece.strip()
        keeps_space = words and piece[:1].isspace() and not _implies_space(words[-1], word)
        words.append(f" {word}" if keeps_space else word)
    return words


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

    A sentence ends at its final punctuation, or at a pause of 2 s. A sentence of over 30 s is divided, preferably at a
    pause or a comma near its middle.

    Raises:
        SettingsError: The features have no texts.
    """
    words = get_words(speech)
    first = 0
    sentences: list[Phrase] = []
    pauses = (speech.start_seconds[1:] - speech.end_seconds[:-1]).tolist()
    for stop in range(1, len(words) + 1):
        text = join_words(words[max(first, stop - CONTEXT_WORDS) : stop])
        if (
            stop == len(words)
            or _is_paused_before(speech, stop, SENTENCE_PAUSE_SECONDS)
            or _ends_sentence(text, words[stop], pauses[stop - 1])
        ):
            sentences += _split_until(speech, range(first, stop), _is_short_enough)
            first = stop
    return sentences


def split_cues(speech: FeaturesLike) -> list[Phrase]:
    """Group the words of `speech` into subtitle cues of one or two lines, in order and without overlaps.

    A cue never spans two sentences or a long pause. A cue that is still too long is divided near its middle, at a
    comma or a short pause.
    """
    words = get_words(speech)
    cues: list[Phrase] = []
    for sentence in split_sentences(speech):
        for run in _split_at_pauses(speech, sentence.words):
            cues += _split_until(speech, run, partial(_fits_in_cue, words))
    video_end = speech.record.get("source", {}).get("duration_seconds") or math.inf
    # A short cue may stay on screen after its last word, but only until the next cue starts or the video ends.
    limits = [*(cue.start_seconds for cue in cues[1:]), video_end]
    return [
        replace(cue, text="\n".join(_break_lines(words, cue.words)), end_seconds=_get_display_end(cue, limit))
        for cue, limit in zip(cues, limits, strict=False)
    ]


def _implies_space(before: str, after: str) -> bool:
    return not UNSPACED_CHARACTER.search(before[-1:] + after[:1])


def _is_short_enough(phrase: Phrase) -> bool:
    return phrase.end_seconds - phrase.start_seconds <= MAX_SENTENCE_SECONDS


def _is_paused_before(speech: FeaturesLike, index: int, seconds: float) -> bool:
    """Return whether a pause of at least `seconds` precedes a word.

    A pause within a syllable is ignored, because it can only come from wrong word timestamps.
    """
    if speech.start_seconds[index] - speech.end_seconds[index - 1] < seconds:
        return False
    words = get_words(speech)
    return not _splits_syllable(words[index - 1], words[index])


def _split_until(speech: FeaturesLike, words: range, fits: Callable[[Phrase], bool]) -> Iterator[Phrase]:
    """Divide words at their most natural breaks, until each phrase `fits` or is a single word."""
    phrase = make_phrase(speech, words)
    if len(words) == 1 or fits(phrase):
        yield phrase
        return
    text_scores = _score_breaks(list(restore_spacing(get_words(speech)[words.start : words.stop])))
    middle = max(words[1:], key=lambda index: text_scores[index - words.start] + _score_timing(speech, words, index))
    yield from _split_until(speech, range(words.start, middle), fits)
    yield from _split_until(speech, range(middle, words.stop), fits)


def _score_timing(speech: FeaturesLike, words: range, index: int) -> float:
    """Score a break before the word `index`. A longer pause and a position near the middle score higher."""
    pause = min(float(speech.start_seconds[index] - speech.end_seconds[index - 1]), MAX_SCORED_PAUSE_SECONDS)
    imbalance = abs(2 * (index - words.start) / len(words) - 1)  # 0 in the middle, 1 at the ends
    return pause - IMBALANCE_PENALTY * imbalance**2


def _get_display_end(cue: Phrase, limit: float) -> float:
    """Keep a short cue on screen for long enough to be read, if the pause after it allows."""
    return max(cue.end_seconds, min(cue.start_seconds + MIN_CUE_SECONDS, limit))


def _split_at_pauses(speech: FeaturesLike, words: range) -> Iterator[range]:
    first = words.start
    for index in words[1:]:
        if _is_paused_before(speech, index, CUE_PAUSE_SECONDS):
            yield range(first, index)
            first = index
    yield range(first, words.stop)


def _fits_in_cue(words: Sequence[str], cue: Phrase) -> bool:
    if cue.end_seconds - cue.start_seconds > MAX_CUE_SECONDS:
        return False
    return max(map(measure_width, _break_lines(words, cue.words))) <= MAX_LINE_WIDTH


def _break_lines(words: Sequence[str], indices: range) -> list[str]:
    """Join the words at `indices` into one subtitle line, or into two lines of similar width if one is too wide."""
    line = join_words(words[indices.start : indices.stop])
    if len(indices) == 1 or measure_width(line) <= MAX_LINE_WIDTH:
        return [line]
    scores = _score_breaks(list(restore_spacing(words[indices.start : indices.stop])))

    def break_before(index: int) -> list[str]:
        return [join_words(words[indices.start : index]), join_words(words[index : indices.stop])]

    def rank(index: int) -> tuple[bool, bool, float]:
        """Prefer breaks that keep words whole, then breaks whose lines fit, then natural and balanced breaks."""
        score = scores[index - indices.start]  # negative for a break within a word or before punctuation
        top, bottom = map(measure_width, break_before(index))
        imbalance = abs(top - bottom) / MAX_LINE_WIDTH
        return score >= 0, max(top, bottom) <= MAX_LINE_WIDTH, score - imbalance

    return break_before(max(indices[1:], key=rank))


def drop_unfinished_sentence(text: str) -> str:
    """Return a text that was cut off up to the end of its last full sentence, or "" if it has none."""
    for end in reversed(list(POSSIBLE_SENTENCE_END.finditer(text))):
        head, rest = text[: end.end()].rstrip(), text[end.end() :]
        if LIST_NUMBER.fullmatch(head.splitlines()[-1]):
            continue
        is_attached = rest[:1].isalnum() and not end[0][-1].isspace()
        if is_attached and end[0][0].isascii():  # as in "3.5" or "example.com"
            continue
        # At the very end, any capitalized word stands for what would have followed.
        next_word = next(iter(rest.strip(CLOSERS).split()), "Next")
        if text[:1].islower():  # the model writes no capital letters
            next_word = next_word.capitalize()
        last_words = " ".join(head.split()[-CONTEXT_WORDS:])
        if _ends_sentence(last_words, next_word, pause_seconds=0):
            return head
    return ""


def _ends_sentence(text: str, next_word: str, pause_seconds: float) -> bool:
    """Return whether the punctuation at the end of `text`, the last few words, ends a sentence."""
    # The sentence is not over if the next word is only a closing quotation mark, which French writes after a space.
    if not next_word.strip(CLOSERS):
        return False
    text = text.rstrip(CLOSERS)
    word = text.rpartition(" ")[2]
    if word.endswith(SENTENCE_ENDS):  # unambiguous marks, such as ? and !
        return True
    if not word.endswith((".", "…")) or _continues_after_period(word, next_word):
        return False
    # The period of an abbreviation or an ordinal number ends a sentence only with further evidence.
    if ABBREVIATION.fullmatch(word) or ORDINAL_AFTER_ARTICLE.search(text):
        return pause_seconds >= ABBREVIATION_PAUSE_SECONDS or SENTENCE_OPENER.match(next_word) is not None
    return True


def _continues_after_period(word: str, next_word: str) -> bool:
    """Return whether a sentence certainly continues after a word that ends with a period."""
    next_letter = next(filter(str.isalnum, next_word), "")
    if next_letter.islower():
        return True
    if TITLE.fullmatch(word) or _is_initial(word):  # "Dr. Smith", "J. Smith"
        return True
    if next_letter.isdigit() and BEFORE_NUMBER.fullmatch(word):  # "Fig. 3"
        return True
    is_ordinal = re.fullmatch(ORDINAL, word) is not None and word != "I."
    return is_ordinal and NOUN_AFTER_ORDINAL.match(next_word) is not None  # "3. Oktober"


def _is_initial(word: str) -> bool:
    match = re.fullmatch(r"\W*(\w)\.", word)
    return match is not None and match[1].isupper() and match[1] != "I"


def _splits_syllable(before: str, after: str) -> bool:
    """Return whether the spelling shows that two pieces of text are parts of one syllable."""
    if not after or after[0].isspace():
        return False
    is_mark = unicodedata.category(after[0]).startswith("M")
    return is_mark or bool(BINDS_TO_NEXT.search(before) or BINDS_TO_PREVIOUS.match(after))


def _score_breaks(pieces: list[str]) -> list[float]:
    """Score the break before each piece: best after a comma, and worst before punctuation or within a word.

    Args:
        pieces: Stored words with their leading spaces. In scripts without spaces, they are only parts of words.
    """
    text = "".join(pieces)
    word_starts = _find_word_starts(text)  # None unless the text is Thai, Chinese or Japanese
    scores = [0.0]
    punctuation = "".join([".", *CLOSERS, *SENTENCE_ENDS, *CLAUSE_ENDS])
    offset = 0  # the position of the break in `text`
    for before, after in pairwise(pieces):
        offset += len(before)
        is_punctuation = all(character in punctuation for character in after)
        if is_punctuation or _splits_syllable(before, text[offset : offset + 2]):
            scores.append(-INSEPARABLE_PENALTY)
        elif before.rstrip(CLOSERS).endswith(CLAUSE_ENDS):
            scores.append(CLAUSE_BONUS)
        elif word_starts is None or offset in word_starts or after[0].isspace():
            scores.append(0.0)
        else:
            scores.append(-INSIDE_WORD_PENALTY)
    return scores


def _find_word_starts(text: str) -> set[int] | None:
    """Return the offsets of the words of Thai or Chinese, or the phrases of Japanese. None for other languages."""
    if THAI.search(text):
        language = "thai"
    elif KANA.search(text):
        language = "japanese"
    elif HAN.search(text):
        # Big5 encodes traditional characters, and GB2312 simplified characters. See which keeps more of the text.
        is_traditional = len(text.encode("big5", "ignore")) > len(text.encode("gb2312", "ignore"))
        language = "traditional_chinese" if is_traditional else "simplified_chinese"
    else:
        return None
    words = _load_segmenter(language).parse(text)
    return set(accumulate(map(len, words)))  # each word starts where the previous word ends


@cache
def _load_segmenter(language: str) -> Any:
    import budoux

    return getattr(budoux, f"load_default_{language}_parser")()
