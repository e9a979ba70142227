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
from ...media.image_folders import AUDIO_SUFFIXES
from ...messages import Hint, Message
from ...storage.locations import display_location, is_remote, parse_location
from ..archive_scan import get_member_location
from .cells import TableRow, has_media_suffix, path_exists
from .columns import column_role

log = logging.getLogger(__name__)

SAMPLE_ROWS = 20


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
            if find_media_column(table.schema_arrow) is None or _lists_videos_beside_audio(table, file, has_root):
                return None
    except (ImportError, OSError, MediaError) as error:  # the ordinary reader reports it
        log.debug("%s has no videos of its own: %s", display_location(file), error)
        return None
    return _iter_rows(archive, table, archive.file.location if has_root else location, has_root)


def _lists_videos_beside_audio(table: Any, file: str, has_root: bool) -> bool:
    """Return whether the file holds only audio, and another column leads to the videos."""
    if find_media_column(table.schema_arrow, kinds=("video",)) is not None or not table.metadata.num_rows:
        return False
    names = [name for name in table.schema_arrow.names if column_role(name) in ("file", "video")]
    rows = next(table.iter_batches(SAMPLE_ROWS, columns=names, use_threads=False)).to_pylist()
    cells = [cell for row in rows for cell in row.values() if isinstance(cell, str)]
    paths = [cell for cell in cells if not display_location(cell).lower().endswith(AUDIO_SUFFIXES)]
    if any(has_root or is_remote(path) or path_exists(path) for path in paths):
        return True
    if paths and has_media_suffix(paths[0]):
        hint = Hint("give the folder of the videos with {video_root}")
        cause = Message("{}: reading its audio, since there is no {}", display_location(file), paths[0], hints=[hint])
        log.warning(cause)
    return False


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
