"""Variants of the same text: encodings, line endings and blank lines.

`READABLE` gives the same result everywhere. `REFUSED` is another encoding, which no reader may guess silently.
"""

import codecs
from collections.abc import Callable


def _in_utf16(text: str) -> bytes:
    return codecs.BOM_UTF16_LE + text.encode("utf-16-le")


READABLE: dict[str, Callable[[str], bytes]] = {
    "UTF-8": str.encode,
    "UTF-8 with a mark": lambda text: text.encode("utf-8-sig"),
    "UTF-16, low byte first": _in_utf16,
    "UTF-16, high byte first": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "UTF-32, low byte first": lambda text: codecs.BOM_UTF32_LE + text.encode("utf-32-le"),
    "UTF-32, high byte first": lambda text: codecs.BOM_UTF32_BE + text.encode("utf-32-be"),
    "lines of Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "lines of PowerShell": lambda text: _in_utf16(text.replace("\n", "\r\n")),
    "lines of old Macs": lambda text: text.replace("\n", "\r").encode(),
    "lines of two systems": lambda text: text.replace("\n", "\r\n", 1).encode(),
    "no final line end": lambda text: text.rstrip("\n").encode(),
    "blank last lines": lambda text: f"{text}\n\n\n".encode(),
    "blank first line": lambda text: f"\n{text}".encode(),
    "last line of spaces": lambda text: f"{text}   ".encode(),
    "spaces at the ends of lines": lambda text: text.replace("\n", "  \n").encode(),
}
REFUSED: dict[str, Callable[[str], bytes]] = {
    "UTF-16 without a mark": lambda text: text.encode("utf-16-le"),
    "Windows-1252": lambda text: text.encode("cp1252"),
    "UTF-16, cut in a character": lambda text: _in_utf16(text)[:-1],
}
