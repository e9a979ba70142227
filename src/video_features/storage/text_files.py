"""Reading user-supplied text files in UTF-8, UTF-16 or UTF-32."""

from __future__ import annotations

import codecs
import io
from pathlib import Path
from typing import TextIO

from ..errors import MissingInputError, SettingsError, describe_os_error
from .paths.locations import NOT_UTF8, why_not_a_file

# UTF-32 comes first, because its byte order mark starts with the UTF-16 mark.
BOM_ENCODINGS = {
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
# Detects UTF-16 text that starts with two Latin letters. Each key shows which of the first four bytes are nonzero.
UTF16_WITHOUT_BOM: dict[tuple[bool, ...], str] = {
    (True, False, True, False): "utf-16-le",
    (False, True, False, True): "utf-16-be",
}
NOT_TEXT_MESSAGE = "not a text file in UTF-8; save it as UTF-8, or as UTF-16 with a byte order mark"


def open_as_text(file: io.BufferedReader, *, newline: str | None = None) -> TextIO:
    """Decode a file according to its byte order mark, or else as UTF-8 with surrogate escapes, like file names.

    UTF-16 without a mark is detected if the first two characters are Latin. `newline` is as for `open`.
    """
    start = file.peek(4)[:4]
    encoding = next((name for mark, name in BOM_ENCODINGS.items() if start.startswith(mark)), None)
    if encoding is None:
        encoding = UTF16_WITHOUT_BOM.get(tuple(map(bool, start)))
    if encoding is None:
        return io.TextIOWrapper(file, "utf-8-sig", "surrogateescape", newline)
    return io.TextIOWrapper(file, encoding, "strict", newline)


def read_text_file(file: str, where: str) -> str:
    """Read a text file with universal newlines. Failures raise SettingsError, prefixed with `where`."""
    try:
        path = Path(file).expanduser()
        if reason := why_not_a_file(path):
            error_type = SettingsError if path.exists() else MissingInputError
            raise error_type(f"{where}: {reason}")
        with open_as_text(path.open("rb")) as opened:
            text = opened.read()
        if "\0" in text or NOT_UTF8.search(text):
            raise UnicodeError
    except UnicodeError:
        raise SettingsError(f"{where}: {NOT_TEXT_MESSAGE}") from None
    except (OSError, RuntimeError) as error:  # RuntimeError: an unknown `~user`
        raise SettingsError(f"{where}: cannot be read ({describe_os_error(error)})") from None
    return text
