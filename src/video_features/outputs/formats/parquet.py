"""Parquet shards, which DuckDB, pandas and Spark can query. `_arrow.py` lists the columns."""

from collections.abc import Iterable, Mapping
from itertools import accumulate
from pathlib import Path
from typing import IO, Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.parquet as pq

from ._arrow import check_fixed_shapes, iter_arrow_tables, make_empty_table, table_to_arrays
from ._base import DatasetFormat, ShardReader, VideoArrays

FOOTER_INDEX_KEY = b"video_features"
FOOTER_POSITION_KEY = b"video_features_index"  # "OFFSET LENGTH" of an index that is stored before the footer instead
# Readers reject footer strings over 100 MB, and pyarrow adds a second copy that is a third longer.
MAX_FOOTER_INDEX_BYTES = 70_000_000


def write(path: Path, index: str, videos: Iterable[VideoArrays]) -> None:
    """Write videos to a Parquet shard, along with `index`, the serialized list of the shard's contents.

    The index normally goes into the footer's metadata. If it is too large for that, it is written after the last row
    group, and the footer stores its offset and length.
    """
    index_bytes = index.encode()
    is_in_footer = len(index_bytes) <= MAX_FOOTER_INDEX_BYTES
    writer: pq.ParquetWriter | None = None
    with path.open("xb") as file:
        try:
            for table in iter_arrow_tables(videos):
                if writer is None:  # the first table determines the schema
                    schema = table.schema.with_metadata({FOOTER_INDEX_KEY: index_bytes} if is_in_footer else None)
                    writer = pq.ParquetWriter(
                        file,
                        schema,
                        compression="zstd",
                        use_dictionary=["video", "feature", "model"],
                        write_page_checksum=True,
                    )
                if len(table):
                    writer.write_table(table.cast(writer.schema), row_group_size=len(table))
            if writer is not None and not is_in_footer:
                writer.add_key_value_metadata({FOOTER_POSITION_KEY: f"{file.tell()} {len(index_bytes)}"})
                file.write(index_bytes)
        finally:
            if writer is not None:
                writer.close()


class ParquetReader(ShardReader):
    """Caches the last row group, as the videos of a shard are usually read in order."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._parquet = pq.ParquetFile(file, page_checksum_verification=True)
        metadata = self._parquet.metadata
        self.index: str = self._read_index(metadata.metadata).decode()
        sizes = (metadata.row_group(group).num_rows for group in range(metadata.num_row_groups))
        self._group_starts = list(accumulate(sizes, initial=0))  # the first row of each row group
        self._cached_group: tuple[int, pa.Table] | None = None

    @property
    def is_outdated(self) -> bool:
        return any(isinstance(column.type, pa.BaseExtensionType) for column in self._parquet.schema_arrow)

    def _read_index(self, footer: Mapping[bytes, bytes]) -> bytes:
        if FOOTER_POSITION_KEY not in footer:
            return footer[FOOTER_INDEX_KEY]
        start, length = map(int, footer[FOOTER_POSITION_KEY].split())
        self._file.seek(start)
        return self._file.read(length)

    def read_video(self, name: str, start: int, count: int) -> dict[str, npt.NDArray[Any]]:
        if not count:
            return table_to_arrays(make_empty_table(self._parquet.schema_arrow), name)
        group = int(np.searchsorted(self._group_starts, start, side="right")) - 1
        if self._cached_group is None or self._cached_group[0] != group:
            # Threads decode columns in parallel, which does not help: nearly all data is in one column.
            self._cached_group = group, self._parquet.read_row_group(group, use_threads=False)
        table = self._cached_group[1].slice(start - self._group_starts[group], count)
        return table_to_arrays(table, name)

    def has_additions(self, num_videos: int, num_rows: int) -> bool:
        metadata = self._parquet.metadata
        other_keys = metadata.metadata.keys() - {FOOTER_INDEX_KEY, FOOTER_POSITION_KEY, b"ARROW:schema"}
        return bool(other_keys) or metadata.num_rows != num_rows

    def close(self) -> None:
        self._parquet.close()
        self._file.close()


FORMAT = DatasetFormat("save_parquet", ".parquet", write, ParquetReader, check_fixed_shapes, has_schema=True)
