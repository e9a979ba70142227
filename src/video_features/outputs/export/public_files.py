"""Writes copies of sidecars and shards that have public paths. Equal input gives equal bytes, which the Hub skips."""

import json
import logging
import os
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from ...errors import OutputError, VideoFeaturesError, format_exception
from ..datasets.shard_index import ShardIndex
from ..formats import SIDECAR_SUFFIX, ShardReader, VideoArrays, find_dataset_format
from .public_metadata import PublicPaths, to_public_json

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class OutputFile:
    """A local file to upload. `is_shard` is also true for a video that waits to be packed."""

    path: Path
    is_shard: bool = False

    def make_public(self, paths: PublicPaths, destination: Path) -> Path:
        """Return the file itself if it names no folders, or else a copy at `destination`. Raises OutputError."""
        try:
            if self.is_shard:
                return _copy_shard(self.path, paths, destination)
            if self.path.suffix == SIDECAR_SUFFIX:
                return _copy_sidecar(self.path, paths, destination)
        except VideoFeaturesError:
            raise
        except Exception as error:  # each library raises its own types
            raise OutputError(
                f"{self.path}: cannot be copied to {destination.parent} for the upload ({format_exception(error)})",
                hints=["check that the file is intact and that TMPDIR has room for it, then push again"],
            ) from error
        return self.path


def _copy_sidecar(path: Path, paths: PublicPaths, destination: Path) -> Path:
    saved = json.loads(path.read_bytes())
    public = to_public_json(saved, paths)
    if public == saved:
        return path
    lines = (f"  {json.dumps(name)}: {json.dumps(value)}" for name, value in public.items())
    destination.write_bytes(("{\n" + ",\n".join(lines) + "\n}\n").encode())
    return destination


def _copy_shard(path: Path, paths: PublicPaths, destination: Path) -> Path:
    format = find_dataset_format(path.name)
    assert format is not None, "the output was read in this format"
    with path.open("rb") as file, closing(format.open(file)) as reader:
        saved = json.loads(reader.index)
        public = to_public_json(saved, paths)
        if public == saved:
            return path
        index_text = json.dumps(public)
        videos = _iter_videos(reader, ShardIndex.from_text(index_text), path)
        if format.commit is None:
            format.write(destination, index_text, videos)
        else:
            _write_lance_file(path, destination, index_text, videos)
    return destination


def _iter_videos(reader: ShardReader, index: ShardIndex, path: Path) -> Iterator[VideoArrays]:
    """Yield a shard's videos with the metadata of `index`. Warns if the shard holds anything else."""
    has_additions = reader.has_additions(len(index.entries), sum(entry.metadata.num_steps for entry in index.entries))
    for start, entry in index.iter_with_offsets():
        arrays = reader.read_video(entry.key, start, entry.metadata.num_steps)
        video = entry.to_video_arrays(entry.to_features(arrays))
        has_additions = has_additions or len(arrays) > len(video.as_dict()) + entry.has_texts
        yield video
    if has_additions:
        log.warning("%s: only its features are uploaded, without what another program has added to it", path)


def _write_lance_file(original: Path, destination: Path, index: str, videos: Iterator[VideoArrays]) -> None:
    """Write a file that fits the dataset's manifests and search indexes: with the same version, columns and size."""
    from lance.file import LanceFileReader, LanceFileWriter

    from ..formats._arrow import iter_arrow_tables
    from ..formats.lance import FOOTER

    metadata = LanceFileReader(str(original)).metadata()
    version = "2.0" if metadata.major_version < 2 else f"{metadata.major_version}.{metadata.minor_version}"
    writer = LanceFileWriter(str(destination), metadata.schema, version=version)
    for table in iter_arrow_tables(videos, as_tensors=True):
        writer.write_batch(table.rename_columns(metadata.schema.names))
    writer.add_global_buffer(index.encode())
    writer.close()
    padding = original.stat().st_size - destination.stat().st_size
    if padding < 0:
        raise OutputError(
            f"{original}: its copy without local paths is larger than the dataset's manifest allows",
            hints=["convert the folder to parquet, and push that"],
        )
    with destination.open("r+b") as file:  # the footer is last, and has the absolute offsets of everything else
        footer_start = file.seek(-FOOTER.size, os.SEEK_END)
        footer = file.read()
        file.seek(footer_start)
        file.write(bytes(padding) + footer)


def check_lance_indexes(dataset: Path) -> None:
    """Raise OutputError if a search index holds the local paths."""
    if not (dataset / "_indices").is_dir():
        return
    import lance

    for index in lance.dataset(str(dataset)).describe_indices():
        if "source" in index.field_names:
            raise OutputError(
                f"{dataset}: its index {index.name} holds the full paths of the videos",
                hints=["`convert` the folder to a new one, which has no indexes, and push that"],
            )
