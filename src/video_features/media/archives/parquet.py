"""Reads a Parquet file with a video, an audio file or a frame in each row as an archive. Each cell is a member:

a.mp4                        from the first column of videos, or else of audio
wrist/a.mp4                  from a further column
episode_000007/000012.png    from a column of images, if there are no videos
"""

import io
import json
import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import accumulate, count, islice
from pathlib import PureWindowsPath
from typing import IO, Any, NamedTuple

from ...errors import MediaError, missing_extra_message
from ..file_kinds import VIDEO_SIGNATURE, FileKind, classify_file
from .base import ArchiveReader, DamagedArchiveError, Member, check_limits

BUFFER_BYTES = 1 << 20  # without a buffer, pyarrow loads an entire row group
SNIFFED_ROWS = 8  # how many rows are searched for a column's first value
MEDIA_KINDS: tuple[FileKind, ...] = ("video", "audio")
COLUMN_KINDS: tuple[FileKind, ...] = (*MEDIA_KINDS, "image")
ID_COLUMNS = ("key", "__key__", "video_id", "id")
EPISODE_COLUMNS = ("episode_index", "episode_id", "episode", "clip_id", "video_id")
FRAME_COLUMNS = ("frame_index", "frame_idx", "frame_id", "frame_number", "timestamp")
IMAGE_SIGNATURES = (b"\x89PNG", b"\xff\xd8\xff")


def list_file_columns(schema: Any) -> list[str]:
    """Return the binary columns, and the `{bytes, path}` columns in which `datasets` stores files of all kinds."""
    import pyarrow as pa

    names = []
    for column in schema:
        is_file = pa.types.is_struct(column.type) and {field.name for field in column.type} == {"bytes", "path"}
        if is_file or column.type in (pa.binary(), pa.large_binary(), pa.binary_view()):
            names.append(column.name)
    return names


def list_declared_columns(schema: Any, kind: FileKind) -> list[str]:
    """Return the `{bytes, path}` columns that hold files of a kind, such as "video".

    The kind is taken from the Hugging Face feature type in the schema or, if there is no type, from the column's name.
    """
    columns = [name for name in list_file_columns(schema) if schema.field(name).type.num_fields]
    if not columns:
        return []
    features = json.loads((schema.metadata or {}).get(b"huggingface", "{}")).get("info", {}).get("features", {})
    return [name for name in columns if kind in features.get(name, {}).get("_type", name).lower()]


def find_media_columns(table: Any) -> dict[str, FileKind]:
    """Return the columns of videos, audio and images. The first column is the main column.

    Columns that are declared as video or audio come first. The rest follow by kind: videos, audio, images.
    """
    schema = table.schema_arrow
    declared: dict[str, FileKind] = {}
    for kind in COLUMN_KINDS:
        for name in list_declared_columns(schema, kind):
            declared.setdefault(name, kind)
    sniffed = {name: _sniff_column(table, name) for name in list_file_columns(schema) if name not in declared}
    columns = {name: kind for name, kind in declared.items() if kind in MEDIA_KINDS}
    for wanted in COLUMN_KINDS:  # columns that are already in the dict keep their position
        columns |= {name: kind for name, kind in (declared | sniffed).items() if kind == wanted}
    return columns


def _sniff_column(table: Any, name: str) -> FileKind:
    """Guess which type of file a column holds.

    video2dataset names columns after a file extension, such as "mp4". For other names, inspect the first value.
    """
    kind = classify_file(f"a.{name}")  # treat the column's name as a file extension
    if kind != "other":
        return kind
    for batch in islice(table.iter_batches(1, columns=[name], use_threads=False), SNIFFED_ROWS):
        content = _to_cell(batch).content
        if content.startswith(IMAGE_SIGNATURES):
            return "image"
        if content:
            return "video" if VIDEO_SIGNATURE.match(content) else "other"
    return "other"


class _Cell(NamedTuple):
    content: bytes = b""
    path: str = ""


def _to_cell(batch: Any) -> _Cell:
    value = batch.column(0)[0].as_py()
    if isinstance(value, dict):
        return _Cell(value["bytes"] or b"", value["path"] or "")
    return _Cell(value or b"")


def _to_file_name(value: object) -> str:
    return re.sub(r"[/\\]", "_", str(value))


def name_frame_folder(episode: object, column: str | None) -> str:
    """Return the folder of an episode's frames. Pass the `column` only if the table has several columns of images."""
    words = []
    if episode is not None:
        words.append(f"episode_{episode:06d}" if isinstance(episode, int) else str(episode))
    if column is not None:
        words.append(column)
    return _to_file_name("_".join(words))


class ParquetReader(ArchiveReader):
    """Reads a table's cells as members. A member's position is `column_number * num_rows + row`."""

    is_sequential = True
    has_rows = True

    def __init__(self, file: IO[bytes], *, is_remote: bool = False) -> None:
        super().__init__(file, is_remote=is_remote)
        self._column = ""
        self._row = -1
        self._cell = _Cell()  # the cell at `_column` and `_row`
        self._group_end = 0
        self._batches: Iterator[Any] = iter(())  # the following rows of the current row group

    @cached_property
    def _table(self) -> Any:
        try:
            import pyarrow.parquet as pq
        except ImportError:
            raise MediaError(missing_extra_message("Parquet", "datasets")) from None
        return pq.ParquetFile(self._file, buffer_size=BUFFER_BYTES, pre_buffer=False)

    @cached_property
    def _columns(self) -> dict[str, FileKind]:
        """The columns to read: the main column, the other columns of the same kind, and all video columns."""
        columns = find_media_columns(self._table)
        main_kind = next(iter(columns.values()), None)
        return {name: kind for name, kind in columns.items() if kind in (main_kind, "video")}

    @cached_property
    def _num_rows(self) -> int:
        return self._table.metadata.num_rows

    def may_have_videos(self) -> bool:
        """Return whether the table has media. Images count only with frame numbers, as they may be unrelated photos."""
        if "image" in self._columns.values():
            return not set(FRAME_COLUMNS).isdisjoint(self._table.schema_arrow.names)
        return bool(self._columns)

    def iter_members(self) -> Iterator[Member]:
        check_limits(count=self._num_rows * len(self._columns))
        for number, (column, kind) in enumerate(self._columns.items()):
            members = self._iter_frames(column) if kind == "image" else self._iter_files(column, is_main=number == 0)
            for member in members:
                yield member._replace(position=number * self._num_rows + member.position, encoding=column, kind=kind)

    def _iter_files(self, column: str, *, is_main: bool) -> Iterator[Member]:
        """Present each cell of a Parquet column as a file in an archive.

        A cell is either a struct of bytes and a path, or plain bytes. The file is named after the path or, for plain
        bytes, after the row's ID. Each column other than the main column becomes a subfolder.
        """
        is_binary = not self._table.schema_arrow.field(column).type.num_fields
        # A column may be named after a file extension, such as "webm".
        suffix = column.rpartition(".")[2] if classify_file(f"a.{column}") in MEDIA_KINDS else "mp4"
        folder = "" if is_main else f"{_to_file_name(column)}/"
        video_ids = self._read_first_of(ID_COLUMNS) if is_binary else [None] * self._num_rows
        for row, video_id in enumerate(video_ids):
            content, path = self._read_cell(column, row)
            if video_id is not None:
                name = _to_file_name(video_id)
            else:  # PureWindowsPath splits at both kinds of slashes
                name = PureWindowsPath(path.partition("?")[0]).name.strip(".") or f"{row:06d}"
            if is_binary:
                name += f".{suffix}"
            target = path if path and not content else None  # a cell without bytes links to an external file
            yield Member(folder + name, len(content), row, target=target, is_optional=not is_main)

    def read_episodes(self) -> list[Any]:
        """Return the episode of each row."""
        return self._read_first_of(EPISODE_COLUMNS)

    def _iter_frames(self, column: str) -> Iterator[Member]:
        """Yield a member for each image, such as `episode_000007/000012.png`. The names sort in frame order."""
        episodes = self.read_episodes()
        ranks = self._rank_frames(episodes)
        for row, episode in enumerate(episodes):
            folder = name_frame_folder(episode, column if len(self._columns) > 1 else None)
            name = f"{folder}/{ranks[row]:06d}.png"  # Pillow ignores the suffix
            yield Member(name, len(self._read_cell(column, row).content), row)

    def _rank_frames(self, episodes: Sequence[Any]) -> dict[int, int]:
        """Return {row: its rank in its episode by frame number}. Without frame numbers, the rows keep their order."""
        numbers = self._read_first_of(FRAME_COLUMNS)
        order = list(range(self._num_rows))
        if all(isinstance(number, (int, float)) for number in numbers):
            if len(set(zip(episodes, numbers, strict=True))) < len(numbers):
                raise DamagedArchiveError("not one video: its frame numbers repeat, so it needs a column episode_index")
            order.sort(key=lambda row: numbers[row])
        counters: defaultdict[Any, Iterator[int]] = defaultdict(count)
        return {row: next(counters[episodes[row]]) for row in order}

    def _read_first_of(self, columns: Sequence[str]) -> list[Any]:
        """Return the values of the first of these columns that exists, or else None for each row."""
        for name in columns:
            if name in self._table.schema_arrow.names:
                values = self._table.read([name], use_threads=False).column(0).to_pylist()
                # Some datasets store a scalar as a list of length 1.
                return [value[0] if isinstance(value, list) and value else value for value in values]
        return [None] * self._num_rows

    def open(self, member: Member) -> IO[bytes]:
        return io.BytesIO(self._read_cell(member.encoding, member.position % self._num_rows).content)

    def _read_cell(self, column: str, row: int) -> _Cell:
        if column != self._column or not self._row <= row < self._group_end:
            self._column = column
            self._start_group(row)
        while self._row < row:
            self._cell = _to_cell(next(self._batches))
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
