"""Reading user-supplied text files in UTF-8, UTF-16 or UTF-32."""

import codecs
import io
from collections.abc import Callable
from pathlib import Path
from typing import TextIO

from ..errors import MissingInputError, SettingsError, describe_os_error
from ..messages import Message
from .paths.locations import NOT_UTF8, why_not_a_file

# UTF-32 comes first, because its byte order mark starts with the UTF-16 mark.
BOM_ENCODINGS = {
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
SAVE_AS_UTF8_HINT = 'save it as UTF-8 (in Excel, as "CSV UTF-8"), or convert it with `iconv -f ITS_ENCODING -t UTF-8`'


def open_as_text(file: io.BufferedReader, *, newline: str | None = None) -> TextIO:
    """Decode a file according to its byte order mark, or else as UTF-8 with surrogate escapes, like file names.

    No other encoding is guessed, because a wrong guess garbles text silently. `newline` is as for `open`.
    """
    start = file.peek(4)[:4]
    encoding = next((name for mark, name in BOM_ENCODINGS.items() if start.startswith(mark)), None)
    if encoding is None:
        return io.TextIOWrapper(file, "utf-8-sig", "surrogateescape", newline)
    return io.TextIOWrapper(file, encoding, "strict", newline)


def read_text_file(file: str, where: str, *, read: Callable[[TextIO], str]) -> str:
    """Read a text file with universal newlines. Failures raise SettingsError, prefixed with `where`.

    `read` returns the text of the open file, or raises SettingsError as soon as that exceeds a size limit.
    """
    try:
        path = Path(file).expanduser()
        if reason := why_not_a_file(path):
            error_type = SettingsError if path.exists() else MissingInputError
            raise error_type(f"{where}: {reason}")
        with open_as_text(path.open("rb")) as opened:
            try:
                text = read(opened)
            except SettingsError as error:
                raise SettingsError(Message("{}: {}", where, error)) from None
    except UnicodeError as error:
        raise SettingsError(f"{where}: not valid text ({error})", hints=[SAVE_AS_UTF8_HINT]) from None
    except (OSError, RuntimeError) as error:  # RuntimeError: an unknown `~user`
        raise SettingsError(f"{where}: cannot be read ({describe_os_error(error)})") from None
    if "\0" in text or NOT_UTF8.search(text):
        for number, line in enumerate(text.split("\n"), 1):
            if "\0" in line or NOT_UTF8.search(line):  # UTF-16 without a byte order mark has NUL bytes
                raise SettingsError(f"{where}: line {number}: not UTF-8 text", hints=[SAVE_AS_UTF8_HINT])
    return text
