"""Recognizes stream titles that name a language, as in a dubbed file that has no language tags."""

import re

# The common languages of dubs, by their English and their own names.
LANGUAGE_NAME = re.compile(
    """arabic | bengali | cantonese | chinese | czech | danish | dutch | english | finnish | french | german | greek
    | hebrew | hindi | hungarian | indonesian | italian | japanese | korean | mandarin | norwegian | persian | polish
    | portuguese | romanian | russian | spanish | swedish | tamil | telugu | thai | turkish | ukrainian | vietnamese
    | castellano | deutsch | espa[nñ]ol | fran[cç]ais | italiano | nederlands | polski | portugu[eê]s | svenska
    | türkçe | русский | українська | 中文 | 日本語 | 한국어""",
    re.VERBOSE,
)
FILLER = re.compile(r"\(.*?\)|\[.*?\]|\b(audio|dub|dubbed|mono|original|track|version)\b|[\W\d_]")


def find_title_language(title: str) -> str | None:
    """Return "spanish" for a title such as "Spanish" or "Spanish dub (Mexico)", but None for "French horn"."""
    name = FILLER.sub("", title.casefold())
    return name if LANGUAGE_NAME.fullmatch(name) else None
