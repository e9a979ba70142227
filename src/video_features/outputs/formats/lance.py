"""Lance datasets, for vector search and random access. `_arrow.py` lists the columns.

A dataset is a folder that `lance.dataset("clip.lance")` opens. Its subfolder `data` holds the shards, each of which is
self-contained. Lance's manifest lists the shards that belong to the dataset, and `commit` updates that list.
"""

import os
import shutil
import struct
from collections.abc import Iterable, Sequence
from itertools import chain
from pathlib import Path
from typing import IO, Any

import lance
import numpy.typing as npt
import pyarrow as pa
from lance.file import LanceFileReader, LanceFileWriter
from lance.fragment import DataFile, FragmentMetadata

from ..._installation import suggest_install
from ...errors import attach_hint
from ...storage.atomic_write import atomic_replace
from ._arrow import check_fixed_shapes, iter_arrow_tables, make_empty_table, table_to_arrays
from ._base import DatasetFormat, ShardReader, VideoArrays

DATA_FOLDER = "data"
ESCAPED_DOT = "%2E"  # names of submodules have dots, which Lance reserves for nested fields
VERSION_TAG = "video_features"  # Lance keeps the files of a tagged version, even if a user compacts the dataset
STORAGE_OPTIONS = {"allow_http": "true"}  # like fsspec, accept an http:// endpoint
FOOTER = struct.Struct("<16xQ12x4s")  # the offset of the buffer table, and the magic number
BUFFER = struct.Struct("<QQ")  # offset and size; the first buffer is the schema, the second our index


def write(path: Path, index: str, videos: Iterable[VideoArrays]) -> None:
    """Write the videos as one Lance file. `index`, the shard's table of contents, goes into a global buffer."""
    # Lance writes through a randomly named temporary file. A fixed folder lets us clean up after a killed process.
    folder = path.with_name(".lance.tmp")
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    try:
        tables = iter_arrow_tables(videos, as_tensors=True)  # vector search does not support nested lists
        tables = (_rename_columns(table, ".", ESCAPED_DOT) for table in tables)
        first = next(tables)
        writer = LanceFileWriter(str(folder / path.name), first.schema)  # without rows, Lance cannot infer the schema
        for table in chain([first], tables):
            writer.write_batch(table)
        writer.add_global_buffer(index.encode())
        writer.close()
        atomic_replace(folder / path.name, path)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def _rename_columns(table: pa.Table, old: str, new: str) -> pa.Table:
    return table.rename_columns([name.replace(old, new) for name in table.column_names])


def commit(files: Sequence[str]) -> None:
    """Atomically make the dataset consist of exactly these shards (at least one). Its search indexes stay valid."""
    folder = files[0].rpartition("/")[0]
    root = folder.removesuffix(f"/{DATA_FOLDER}")
    try:
        dataset = lance.dataset(root, storage_options=STORAGE_OPTIONS)
    except ValueError:  # the dataset does not exist yet
        schema = LanceFileReader(files[0], STORAGE_OPTIONS).metadata().schema
        dataset = lance.write_dataset(make_empty_table(schema), root, storage_options=STORAGE_OPTIONS)
    fragment_ids = {fragment.metadata.files[0].path: fragment.fragment_id for fragment in dataset.get_fragments()}
    names = [file.rpartition("/")[2] for file in files]
    if fragment_ids.keys().isdisjoint(names):  # all shards are new, so their column types may have been promoted
        schema = LanceFileReader(files[0], STORAGE_OPTIONS).metadata().schema
        if schema != dataset.schema:
            empty = make_empty_table(schema)
            dataset = lance.write_dataset(empty, root, mode="overwrite", storage_options=STORAGE_OPTIONS)
            fragment_ids = {}
    added = []
    for name in names:
        if name not in fragment_ids:
            data_file = DataFile.create(dataset, name)
            num_rows = LanceFileReader(f"{folder}/{name}", STORAGE_OPTIONS).num_rows()
            # Lance assigns the real fragment ID, in place of 0, during the commit.
            added.append(FragmentMetadata(0, [data_file], num_rows))
    removed = [fragment_id for name, fragment_id in fragment_ids.items() if name not in names]
    if added or removed:
        change = lance.LanceOperation.Update(removed_fragment_ids=removed, new_fragments=added)
        try:
            dataset = lance.LanceDataset.commit(
                dataset, change, read_version=dataset.version, storage_options=STORAGE_OPTIONS
            )
        except OSError as error:
            if any(_get_file_version(fragment) != dataset.data_storage_version for fragment in added):
                upgrade = suggest_install("--upgrade", "pylance")
                attach_hint(error, f"if this pylance cannot mix versions of Lance's format, {upgrade}")
            raise
    # Tag the new version, because Lance keeps the files of a tagged version even if a user compacts the dataset.
    try:
        tagged_version = dataset.tags.get_version(VERSION_TAG)  # `tags.list` fails on the `._NAME` files of macOS
    except ValueError:  # no such tag
        tagged_version = None
    if tagged_version is None:
        dataset.tags.create(VERSION_TAG, dataset.version)
    elif tagged_version != dataset.version:
        dataset.tags.update(VERSION_TAG, dataset.version)


def copy_edits(root: str, kept_shards: Sequence[str], destination: str) -> bool:
    """Copy the rows that the next commit drops to a new dataset, if the user has edited them.

    Lance never modifies a shard. It saves added columns, added rows and deletions in further files.
    """
    try:
        dataset = lance.dataset(root, storage_options=STORAGE_OPTIONS)
        ours = dataset.checkout_version(dataset.tags.get_version(VERSION_TAG))
    except ValueError:  # nothing has been committed yet
        return False
    dropped = [fragment for fragment in dataset.get_fragments() if fragment.metadata.files[0].path not in kept_shards]
    if not dropped:
        return False
    # Compaction also replaces our fragments, but keeps their columns and rows, and is no edit.
    our_fields = {field for fragment in ours.get_fragments()[:1] for field in fragment.data_files()[0].fields}
    has_added_columns = any(set(file.fields) - our_fields for fragment in dropped for file in fragment.data_files())
    has_deletions = any(fragment.deletion_file() for fragment in dropped)
    has_other_rows = dataset.count_rows() != ours.count_rows()
    # An update moves rows to a new fragment, so only its transaction distinguishes it from compaction.
    transactions = filter(None, dataset.get_transactions(dataset.version - ours.version))
    has_updates = dataset.version > ours.version and any(
        isinstance(transaction.operation, lance.LanceOperation.Update) for transaction in transactions
    )
    if not (has_added_columns or has_deletions or has_other_rows or has_updates):
        return False
    lance.write_dataset(dataset.scanner(fragments=dropped).to_reader(), destination, storage_options=STORAGE_OPTIONS)
    return True


def _get_file_version(fragment: FragmentMetadata) -> str:
    file = fragment.files[0]
    return f"{file.file_major_version}.{file.file_minor_version}"


class LanceReader(ShardReader):
    """Reads a Lance shard.

    Our index of videos is read directly from the file's bytes, because the errors of the Lance library do not
    distinguish a damaged file from unreachable storage.
    """

    def __init__(self, file: IO[bytes]) -> None:
        """Read the shard's index by parsing the file's footer. Lance itself opens the file only to read a video."""
        self._file = file
        self._lance: LanceFileReader | None = None
        size = file.seek(0, os.SEEK_END)
        file.seek(max(0, size - FOOTER.size))
        footer = file.read()
        if not footer.endswith(b"LANC"):
            raise ValueError("the end of the file is missing")
        buffer_table_offset, _ = FOOTER.unpack(footer)
        # The index is the second buffer, so skip the first entry of the buffer table.
        file.seek(min(buffer_table_offset + BUFFER.size, size))
        position, length = BUFFER.unpack(file.read(BUFFER.size))
        if position + length > size:
            raise ValueError("the index is beyond the end of the file")
        file.seek(position)
        self.index: str = file.read(length).decode()

    def read_video(self, name: str, start: int, count: int) -> dict[str, npt.NDArray[Any]]:
        """Return the arrays of the video `name`, which occupies `count` rows from row `start`."""
        if self._lance is None:
            location = getattr(self._file, "full_name", None) or self._file.name  # an fsspec file's URL, or the path
            self._lance = LanceFileReader(str(location), STORAGE_OPTIONS)
        try:
            if count:
                table = self._lance.read_range(start, count, batch_size=count).to_table()
            else:
                table = make_empty_table(self._lance.metadata().schema)
            return table_to_arrays(_rename_columns(table, ESCAPED_DOT, "."), name)
        except BaseException as error:
            if type(error).__name__ == "PanicException":  # a Rust panic on corrupt data; the class is not importable
                raise ValueError(str(error)) from error
            raise

    def close(self) -> None:
        self._lance = None
        self._file.close()


FORMAT = DatasetFormat(
    "save_lance",
    ".lance",
    write,
    LanceReader,
    check_fixed_shapes,
    has_schema=True,
    data=DATA_FOLDER,
    commit=commit,
    copy_edits=copy_edits,
)
