"""A JSON array with one object per row."""

import textwrap
from collections.abc import Iterable
from typing import IO

from ..._utils.strict_json import dump_json
from ._row import Header, SegmentRow


def write(rows: Iterable[SegmentRow], header: Header, file: IO[bytes]) -> None:
    count = 0
    file.write(b"[")
    for count, row in enumerate(rows, 1):
        text = textwrap.indent(dump_json(header.to_dict(row), indent=2, default=str), "  ")
        separator = ",\n" if count > 1 else "\n"
        file.write((separator + text).encode())
    file.write(b"\n]\n" if count else b"]\n")
