"""Git and editors change the line ends of text files, as in a checkout on Windows. That is no edit."""

import hashlib
from collections.abc import Iterable

TEXT_SUFFIXES = (".csv", ".css", ".edl", ".html", ".js", ".json", ".jsonl", ".otio", ".srt", ".svg", ".txt", ".vtt")


def may_differ_in_line_ends(name: str, size: int, other_size: int) -> bool:
    return name.lower().endswith(TEXT_SUFFIXES) and max(size, other_size) <= 2 * min(size, other_size)


def hash_with_each_line_end(lines: Iterable[bytes]) -> set[str]:
    """Return the SHA-256 of a text with each of the line ends that we write.

    These are LF, CRLF, and the mixture of a CSV file, which has CRLF after each row and LF within a quoted cell.
    """
    unix, windows, table = (hashlib.sha256() for _ in range(3))
    is_in_cell = False
    for line in lines:
        if line.count(b'"') % 2:
            is_in_cell = not is_in_cell
        with_lf = line.replace(b"\r\n", b"\n")
        with_crlf = with_lf.replace(b"\n", b"\r\n")
        unix.update(with_lf)
        windows.update(with_crlf)
        table.update(with_lf if is_in_cell else with_crlf)
    return {digest.hexdigest() for digest in (unix, windows, table)}
