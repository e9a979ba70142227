"""Where the text of a transcript may be broken: between sentences, and between lines or subtitle cues."""

from __future__ import annotations

import re
import unicodedata
from functools import cache
from itertools import accumulate
from typing import Any

CLOSERS = "\"'”’»›)]}」』）】》 \u00a0\u202f"  # may follow the punctuation that ends a sentence
SENTENCE_ENDS = tuple("!?。！？｡؟۔।॥։።။។")  # periods are ambiguous, see `ends_sentence`
CLAUSE_ENDS = tuple(",;:…—–、，；：،؛")

# A period after these never ends a sentence: titles, which precede a capitalized name, and the likes of "e.g.".
TITLE = re.compile(
    r"\W*(Mrs?|Ms|Mme|Mlle|Dra?|Prof|Sra?|Srta|Hr|St|Mt|Sgt|Lt|Col|Capt|Gov|Sen|Rep|Rev|Nr|vs|e\.g|i\.e|cf"
    r"|z\.B|d\.h|bzw|vgl|sog|inkl)\."
)
# A period after these ends a sentence only if something else shows it: "in the U.S. Then", but "the U.S. Army".
ABBREVIATION = re.compile(
    r"(.*\W)?((?:[^\W\d_]{1,2}\.)+[^\W\d_]|Inc|Ltd|Co|Corp|Bros|Jr|Gen|Ave|Blvd|Dept|Ft|etc|approx|ca|usw|evtl|ggf"
    r"|Messrs|Adm|Cmdr|Cpl|Maj|Hon|Pres|Fr|Ing|Dipl|Univ|Mio|Mrd|Str|[dhuvz])\."
)
BEFORE_NUMBER = re.compile(
    r"\W*(No|[Ff]ig|[Vv]ol|[Aa]rt|Abs|Abb|Kap|Tel|pp?|Jan|Feb|Mar|Apr|Aug|Sept?|O[ck]t|Nov|De[cz])\."
)
# German writes an ordinal with a period, and capitalizes the noun after it. An article or that noun gives it away.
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
ABBREVIATION_PAUSE_SECONDS = 0.8  # shows that the period of an abbreviation also ends the sentence

# Scores of a break, in seconds of pause.
CLAUSE_BONUS, INSIDE_WORD_PENALTY, INSEPARABLE_PENALTY = 0.6, 5.0, 10.0
# Characters that belong to the next one: the leading vowels of Thai and Lao, and the signs that stack consonants in
# Khmer and Myanmar. The short a of Thai and Lao needs a final consonant.
BINDS_TO_NEXT = re.compile("([\u0e40-\u0e44\u0ec0-\u0ec4\u17d2\u1039]|[\u0e31\u0eb1][\u0e48-\u0e4b\u0ec8-\u0ecb]?)$")
# Besides combining marks, these belong to the previous character: the trailing vowels and repetition signs of Thai and
# Lao, a silent or final consonant in Thai and Myanmar, and the small kana, long vowel and repetition signs of Japanese.
BINDS_TO_PREVIOUS = re.compile(
    "[\u0e2f\u0e30\u0e32\u0e33\u0e45\u0e46\u0eb0\u0eb2\u0eb3\u0ec6]|.[\u0e4c\u103a]"
    "|[ぁぃぅぇぉっゃゅょゎァィゥェォッャュョヮヵヶー々ゝゞヽヾ]"
)
KANA, THAI, HAN = re.compile("[\u3041-\u30ff]"), re.compile("[\u0e01-\u0e5b]"), re.compile("[\u3400-\u9fff]")


def ends_sentence(text: str, next_word: str, pause_seconds: float) -> bool:
    """Return whether the punctuation at the end of `text`, the last few words, ends a sentence."""
    if not next_word.strip(CLOSERS):  # French sets its closing quotation mark apart
        return False
    text = text.rstrip(CLOSERS)
    word = text.rpartition(" ")[2]
    if word.endswith(SENTENCE_ENDS):
        return True
    next_letter = next(filter(str.isalnum, next_word), "")
    if not word.endswith((".", "…")) or next_letter.islower() or TITLE.fullmatch(word) or _is_initial(word):
        return False
    if next_letter.isdigit() and BEFORE_NUMBER.fullmatch(word):
        return False
    if re.fullmatch(ORDINAL, word) and word != "I." and NOUN_AFTER_ORDINAL.match(next_word):
        return False
    if ABBREVIATION.fullmatch(word) or ORDINAL_AFTER_ARTICLE.search(text):
        return pause_seconds >= ABBREVIATION_PAUSE_SECONDS or SENTENCE_OPENER.match(next_word) is not None
    return True


def _is_initial(word: str) -> bool:
    match = re.fullmatch(r"\W*(\w)\.", word)
    return match is not None and match[1].isupper() and match[1] != "I"


def splits_syllable(before: str, after: str) -> bool:
    """Return whether the spelling shows that two pieces of text are parts of one syllable."""
    if not after or after[0].isspace():
        return False
    is_mark = unicodedata.category(after[0]).startswith("M")
    return is_mark or bool(BINDS_TO_NEXT.search(before) or BINDS_TO_PREVIOUS.match(after))


def score_breaks(pieces: list[str]) -> list[float]:
    """Score the break before each piece: best after a comma, and worst before punctuation or within a word.

    Args:
        pieces: Stored words with their leading spaces. In scripts without spaces, they are only parts of words.
    """
    text = "".join(pieces)
    word_starts = _find_word_starts(text)
    scores = [0.0]
    for offset, before, after in zip(accumulate(map(len, pieces)), pieces, pieces[1:], strict=False):
        is_punctuation = not after.strip(CLOSERS + "".join((".", *SENTENCE_ENDS, *CLAUSE_ENDS)))
        if is_punctuation or splits_syllable(before, text[offset : offset + 2]):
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
        is_traditional = len(text.encode("big5", "ignore")) > len(text.encode("gb2312", "ignore"))
        language = "traditional_chinese" if is_traditional else "simplified_chinese"
    else:
        return None
    return set(accumulate(map(len, _load_segmenter(language).parse(text))))


@cache
def _load_segmenter(language: str) -> Any:
    import budoux

    return getattr(budoux, f"load_default_{language}_parser")()
