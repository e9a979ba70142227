"""A list of the rows' videos, one path per line, without times."""

from collections.abc import Iterable
from typing import IO

from ...storage.paths.path_lines import format_path_line
from ._row import Header, SegmentRow


def write(rows: Iterable[SegmentRow], header: Header, file: IO[bytes]) -> None:
    file.writelines(f"{format_path_line(str(row.path))}\n".encode("utf-8", "surrogateescape") for row in rows)
