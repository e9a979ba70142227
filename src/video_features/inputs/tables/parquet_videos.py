"""Reads a Parquet file with embedded videos as a table. Each row's path points to the video in that row."""

import logging
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from typing import Any

from ...errors import MediaError, SettingsError
from ...media.archives.archive import Archive, open_archive
from ...media.archives.base import translate_damage
from ...media.archives.parquet import MEDIA_KINDS, find_media_columns, list_declared_columns, list_file_columns
from ...media.file_kinds import AUDIO_SUFFIXES, VIDEO_SIGNATURE, classify_file
from ...messages import Hint, Message
from ...storage.paths.locations import display_location, is_remote, parse_location
from ..scanning.archive_scan import get_member_location, warn_skipped_columns
from .binary_tables import iter_arrow_rows, read_range_index
from .cells import TableRow, has_media_suffix, path_exists
from .columns import column_role

log = logging.getLogger(__name__)

SAMPLE_ROWS = 20
PATH_COLUMN_ROLES = ("file", "video")


def read_embedded_rows(file: str, *, has_root: bool) -> Iterator[TableRow] | None:
    """Return the rows of a Parquet file with embedded videos or audio, or None for any other file.

    A row may hold a path instead of bytes. If `has_root`, that path stays relative, so that `video_root` applies to it.
    """
    if not display_location(file).lower().endswith(".parquet"):
        return None
    location = str(parse_location(file))
    try:
        import pyarrow.parquet as pq

        archive = open_archive(location)  # presents the embedded files as the members of an archive
        with translate_damage():
            table = pq.ParquetFile(archive.file.open(), pre_buffer=False)
            # The first media column decides whether the file holds videos, audio or images.
            main_kind = next(iter(find_media_columns(table).values()), None)
            if main_kind not in MEDIA_KINDS or _lists_other_videos(table, file, has_root):
                return None
    except (ImportError, OSError, MediaError) as error:  # the regular Parquet reader will report the error
        log.debug("%s has no videos of its own: %s", display_location(file), error)
        return None
    return _iter_rows(archive, table, archive.file.location if has_root else location, has_root)


def reject_embedded_files(rows: Iterator[TableRow], *, has_root: bool) -> Iterator[TableRow]:
    """Return a DataFrame's rows. Raises SettingsError if they hold the videos, which get paths only within a file."""
    sample = list(islice(rows, SAMPLE_ROWS))
    cells = [(name, cell) for row in sample for name, cell in row.cells.items()]
    column = next((name for name, cell in cells if _is_media_file(name, cell)), None)
    texts = [cell for name, cell in cells if isinstance(cell, str) and column_role(name) in PATH_COLUMN_ROLES]
    if column is not None and not _has_any_video(_drop_audio_paths(texts), has_root):
        raise SettingsError(
            f"the column {column!r} holds files instead of paths",
            hints=["save it as a Parquet file, and pass the file's path"],
        )
    return chain(sample, rows)


def _is_media_file(column: str, cell: object) -> bool:
    """Return whether a cell is a video or an audio file, as bytes or as the `{bytes, path}` of `datasets`."""
    if isinstance(cell, dict) and cell.keys() == {"bytes", "path"}:
        if any(kind in column.lower() for kind in MEDIA_KINDS):
            return True
        cell = cell["bytes"]
    if not isinstance(cell, bytes):
        return False
    return classify_file(f"a.{column}") in MEDIA_KINDS or VIDEO_SIGNATURE.match(cell) is not None


def _drop_audio_paths(paths: Sequence[str]) -> list[str]:
    return [path for path in paths if not display_location(path).lower().endswith(AUDIO_SUFFIXES)]


def _has_any_video(paths: Sequence[str], has_root: bool) -> bool:
    """With a `video_root` (`has_root`), the paths are assumed to exist under that root."""
    return any(has_root or is_remote(path) or path_exists(path) for path in paths)


def _lists_other_videos(table: Any, file: str, has_root: bool) -> bool:
    """Return whether the table refers to external videos by path, and has no Hugging Face `Video` column."""
    if list_declared_columns(table.schema_arrow, "video") or not table.metadata.num_rows:
        return False
    paths = _drop_audio_paths(_sample_path_cells(table))
    if _has_any_video(paths, has_root):
        return True
    # The listed videos were not found, so the embedded audio is read instead.
    if paths and has_media_suffix(paths[0]) and "video" not in find_media_columns(table).values():
        hint = Hint("give the folder of the videos with {video_root}")
        cause = Message("{}: reading its audio, since there is no {}", display_location(file), paths[0], hints=[hint])
        log.warning(cause)
    return False


def _sample_path_cells(table: Any) -> list[str]:
    """Return the strings in the first rows of columns such as `path` and `video`."""
    names = [name for name in table.schema_arrow.names if column_role(name) in PATH_COLUMN_ROLES]
    names = [name for name in names if name not in list_file_columns(table.schema_arrow)]
    if not names:
        return []
    rows = iter_arrow_rows(islice(table.iter_batches(SAMPLE_ROWS, columns=names, use_threads=False), 1))
    return [cell for row in rows for cell in row.values() if isinstance(cell, str)]


def _iter_rows(archive: Archive, table: Any, location: str, has_root: bool) -> Iterator[TableRow]:
    """Yield each row with a path in place of its embedded files. `archive` and `table` read the same Parquet file."""
    file_columns = list_file_columns(table.schema_arrow)
    # Pass on all columns except the embedded files and their paths.
    columns = [name for name in table.schema_arrow.names if name not in file_columns and column_role(name) != "file"]
    batches = table.iter_batches(columns=columns, use_threads=False) if columns else ()
    other_cells = iter_arrow_rows(batches)
    index = read_range_index(table.schema_arrow, table.metadata.num_rows)
    index = {name: values for name, values in index.items() if column_role(name) != "file"}
    with translate_damage():
        for number, member in enumerate(islice(archive.iter_members(), table.metadata.num_rows), 1):
            # A member has a `target` if its row holds a path instead of bytes. `video_root` applies to that path.
            path = member.target if has_root and member.target else get_member_location(location, member)
            cells = {"path": path, **next(other_cells, {})}
            cells.update((name, values[number - 1]) for name, values in index.items())
            yield TableRow(f"row {number}", cells, derived_from={"path": "its files"})
    # Optional members are the files in media columns other than the main column.
    skipped_members = [member for member in archive.list_members() if member.is_optional]
    if skipped_members:
        warn_skipped_columns(location, skipped_members)
    if archive.damage:
        yield TableRow("its end", {"path": location})  # opening this path fails, which reports the damage
