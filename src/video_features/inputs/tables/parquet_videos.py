"""Reads a Parquet file that contains its videos as a table, whose paths lead to its own rows."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from itertools import chain
from typing import Any

from ...errors import MediaError
from ...media.archives.archive import Archive, open_archive
from ...media.archives.base import translate_damage
from ...media.archives.parquet import find_media_column, list_file_columns
from ...storage.locations import display_location, parse_location
from ..archive_scan import get_member_location
from .cells import TableRow
from .columns import column_role

log = logging.getLogger(__name__)


def read_embedded_rows(file: str, *, has_root: bool) -> Iterator[TableRow] | None:
    """Return None unless the file has a `Video` or `Audio` column. With a root, a row's own path is left relative."""
    if not display_location(file).lower().endswith(".parquet"):
        return None
    location = str(parse_location(file))
    try:
        import pyarrow.parquet as pq

        archive = open_archive(location)
        with translate_damage():
            table = pq.ParquetFile(archive.file.open(), pre_buffer=False)
            if find_media_column(table.schema_arrow) is None:
                return None
    except (ImportError, OSError, MediaError) as error:  # the ordinary reader reports it
        log.debug("%s has no videos of its own: %s", display_location(file), error)
        return None
    return _iter_rows(archive, table, archive.file.location if has_root else location, has_root)


def _iter_rows(archive: Archive, table: Any, location: str, has_root: bool) -> Iterator[TableRow]:
    file_columns = list_file_columns(table.schema_arrow)
    columns = [name for name in table.schema_arrow.names if name not in file_columns and column_role(name) != "file"]
    batches = table.iter_batches(columns=columns, use_threads=False) if columns else ()
    rows = chain.from_iterable(batch.to_pylist() for batch in batches)
    with translate_damage():
        for number, member in enumerate(archive.iter_members(), 1):
            path = member.target if has_root and member.target else get_member_location(location, member)
            yield TableRow(f"row {number}", {"path": path, **next(rows, {})})
    if archive.damage:
        yield TableRow("its end", {"path": location})  # which fails with the cause
