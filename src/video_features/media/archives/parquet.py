"""Parquet files with a `Video` or `Audio` column of Hugging Face `datasets`. Each row is a member."""

from __future__ import annotations

import io
import json
from bisect import bisect_right
from collections.abc import Iterator
from functools import cached_property
from itertools import accumulate
from pathlib import PureWindowsPath
from typing import IO, Any

from ...errors import MediaError, missing_extra_message
from .base import ArchiveReader, Member, check_limits

BUFFER_BYTES = 1 << 20  # without a buffer, pyarrow loads an entire row group


def list_file_columns(schema: Any) -> list[str]:
    """Return the columns of `{bytes, path}`, in which `datasets` also stores images and documents."""
    import pyarrow as pa

    structs = (column for column in schema if pa.types.is_struct(column.type))
    return [column.name for column in structs if {field.name for field in column.type} == {"bytes", "path"}]


def find_media_column(schema: Any, kinds: tuple[str, ...] = ("video", "audio")) -> str | None:
    """Return the first column of videos, or else of audio: by its declared type or, without one, by its name."""
    columns = list_file_columns(schema)
    if not columns:
        return None
    features = json.loads((schema.metadata or {}).get(b"huggingface", "{}")).get("info", {}).get("features", {})
    for kind in kinds:
        for name in columns:
            if kind in features.get(name, {}).get("_type", name).lower():
                return name
    return None


class ParquetReader(ArchiveReader):
    is_sequential = True
    has_rows = True

    def __init__(self, file: IO[bytes], *, is_remote: bool = False) -> None:
        super().__init__(file, is_remote=is_remote)
        self._row = -1
        self._cell: dict[str, Any] = {}  # of that row
        self._group_end = 0
        self._batches: Iterator[Any] = iter(())  # the following rows of its group

    @cached_property
    def _table(self) -> Any:
        try:
            import pyarrow.parquet as pq
        except ImportError:
            raise MediaError(missing_extra_message("Parquet", "datasets")) from None
        return pq.ParquetFile(self._file, buffer_size=BUFFER_BYTES, pre_buffer=False)

    @cached_property
    def _column(self) -> str | None:
        return find_media_column(self._table.schema_arrow)

    def may_have_videos(self) -> bool:
        return self._column is not None

    def iter_members(self) -> Iterator[Member]:
        num_rows = 0 if self._column is None else self._table.metadata.num_rows
        check_limits(count=num_rows)
        for row in range(num_rows):
            cell = self._read_cell(row)
            content, path = cell.get("bytes") or b"", cell.get("path") or ""
            name = PureWindowsPath(path.partition("?")[0]).name.strip(".") or f"{row:06d}"
            yield Member(name, len(content), row, target=path if path and not content else None, kind="video")

    def open(self, member: Member) -> IO[bytes]:
        return io.BytesIO(self._read_cell(member.position).get("bytes") or b"")

    def _read_cell(self, row: int) -> dict[str, Any]:
        if not self._row <= row < self._group_end:
            self._start_group(row)
        while self._row < row:
            self._cell = next(self._batches).column(0)[0].as_py() or {}
            self._row += 1
        return self._cell

    def _start_group(self, row: int) -> None:
        group = bisect_right(self._group_starts, row) - 1
        self._row = self._group_starts[group] - 1
        self._group_end = self._group_starts[group + 1]
        self._batches = self._table.iter_batches(1, row_groups=[group], columns=[self._column], use_threads=False)

    @cached_property
    def _group_starts(self) -> list[int]:
        metadata = self._table.metadata
        return [0, *accumulate(metadata.row_group(group).num_rows for group in range(metadata.num_row_groups))]
