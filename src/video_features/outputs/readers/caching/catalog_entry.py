"""`CatalogEntry`: the metadata of one output in a compact form, from which `OutputMetadata` is restored on demand.

sidecar, 1.9 kB ─┬─► kind       settings, weights, versions, names of fields and files; shared by a run's outputs
                 ├─► columns    values that lookups need for every video: its name, path, size and so on
                 └─► details    the other values, as JSON
"""

import json
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

from ....media.timeline.segments import Segment, make_segment
from ...provenance import OutputMetadata, Provenance
from ...source_metadata import SourceMetadata, segment_as_json

SOURCE_COLUMNS = ("path", "size_bytes", "modified_ns", "sample_digest", "former_paths")
SHARED_SOURCE_FIELDS = ("reader", "range_rule")  # version numbers, which are equal for all videos of a run
STEM = "\0"  # stands for the video's stem in the names of files


@dataclass(frozen=True, eq=False)
class OutputKind:
    """What the outputs of one run have in common.

    Attributes:
        step_shapes: The shape of one time step, by the key of its array.
        shared_source: The values of the SHARED_SOURCE_FIELDS.
        source_fields: The names of the `SourceMetadata` fields whose values are stored in `CatalogEntry.details`.
        sized_files, checksummed_files: The keys of `OutputMetadata.bytes` and `checksums`, or None if it has none.
    """

    provenance: Provenance
    runtime: dict[str, str]
    arrays: list[str]
    gathered: list[str]
    step_shapes: dict[str, list[int]]
    shared_source: dict[str, Any]
    source_fields: list[str]
    sized_files: list[str] | None
    checksummed_files: list[str] | None


@lru_cache(maxsize=4096)
def _parse_kind(text: str) -> OutputKind:
    provenance, *others = json.loads(text)
    return OutputKind(Provenance.from_json(provenance), *others)


class CatalogEntry(NamedTuple):
    """One output. The fields from `path` to `former_paths` are copied from its `SourceMetadata`.

    Attributes:
        key: Changes whenever the file that holds the metadata does. 0 if the entry is not in a catalog.
        name: The output name.
        kind_text: The JSON of `kind`. Empty for outputs of v-iashin/video_features, which have only a name.
        segment_key: See `get_segment_key`.
        id: In a dataset, `ShardEntry.id`.
    """

    key: int
    name: str
    kind_text: str = ""
    path: str = ""
    size_bytes: int | None = None
    modified_ns: int | None = None
    sample_digest: str | None = None
    former_paths: list[str] | None = None
    segment_key: str = ""
    num_steps: int = 0
    id: str = ""
    details: str = ""

    @classmethod
    def from_metadata(
        cls, key: int, name: str, metadata: OutputMetadata, id: str = "", extra: Any = None
    ) -> CatalogEntry:
        """Split an output's metadata into the part that a run's outputs share (`kind`) and the part for this video.

        `extra` is any JSON value that a format needs to keep with the entry, such as the video's position in a shard.
        """
        source = metadata.source.as_json()
        columns = [source.pop(field, None) for field in SOURCE_COLUMNS]
        shared_source = {field: source.pop(field, None) for field in SHARED_SOURCE_FIELDS}
        stem = name.rpartition("/")[2]
        sized_files, sizes = _split_by_file(metadata.bytes, stem)
        checksummed_files, checksums = _split_by_file(metadata.checksums, stem)
        step_shapes = {key: shape[1:] for key, shape in metadata.shapes.items()}
        lengths = [shape[0] for shape in metadata.shapes.values()]
        # `kind` follows the field order of `OutputKind`. `to_metadata` unpacks `details` in the order below.
        kind: list[Any] = [metadata.provenance.as_json(), metadata.runtime, metadata.arrays, metadata.gathered]
        kind += [step_shapes, shared_source, list(source), sized_files, checksummed_files]
        details = [list(source.values()), lengths, sizes, checksums, metadata.preview_bytes, extra]
        kind_text = sys.intern(json.dumps(kind))
        segment_key = get_segment_key(metadata.source.segment)
        num_steps = lengths[0] if lengths else 0
        return cls._make([key, name, kind_text, *columns, segment_key, num_steps, id, _dump_compactly(details)])

    @property
    def kind(self) -> OutputKind:
        return _parse_kind(self.kind_text)

    @property
    def stem(self) -> str:
        return self.name.rpartition("/")[2]

    @property
    def names_video(self) -> bool:
        """Whether the output records the path of its video.

        Arrays without a sidecar have no path. Their copies from `convert` have only the file stem as their path.
        """
        return self.path not in ("", self.stem)

    @property
    def has_losses(self) -> bool:
        """Whether frames or audio of the video could not be decoded."""
        return bool(self.kind_text) and "losses" in self.kind.source_fields

    @property
    def extra(self) -> Any:
        return json.loads(self.details)[-1]

    def get_source_field(self, name: str) -> Any:
        """Return a field of `SourceMetadata` from `details`, or None if it was not saved."""
        if not self.kind_text or name not in self.kind.source_fields:
            return None
        return json.loads(self.details)[0][self.kind.source_fields.index(name)]

    def to_metadata(self) -> OutputMetadata:
        """Rebuild the output's full metadata from this compact entry. This is the inverse of `from_metadata`.

        `kind` has the values and field names that a run's outputs share, and `details` has this video's own values.
        """
        kind = self.kind
        source_values, lengths, sizes, checksums, preview_bytes, _ = json.loads(self.details)
        source = {field: getattr(self, field) for field in SOURCE_COLUMNS}
        source.update(kind.shared_source)
        source.update(zip(kind.source_fields, source_values, strict=True))
        if "segment" in source:
            source["segment"] = make_segment(**source["segment"])
        shapes = {key: [length, *shape] for length, (key, shape) in zip(lengths, kind.step_shapes.items(), strict=True)}
        return _restore(
            OutputMetadata,
            provenance=kind.provenance,
            source=_restore(SourceMetadata, **source),
            shapes=shapes,
            runtime=dict(kind.runtime),
            arrays=list(kind.arrays),
            gathered=list(kind.gathered),
            preview_bytes=preview_bytes,
            bytes=_join_by_file(kind.sized_files, sizes, self.stem),
            checksums=_join_by_file(kind.checksummed_files, checksums, self.stem),
        )


def get_segment_key(segment: Segment | None) -> str:
    """Return a string that is equal for time ranges that are stored as equal floats, or "" for an entire video."""
    return "" if segment is None else str(segment_as_json(segment))


def _split_by_file[T](by_file: Mapping[str, T] | None, stem: str) -> tuple[list[str] | None, list[T]]:
    if by_file is None:
        return None, []
    names = [STEM + name.removeprefix(stem) if name.startswith(stem) else name for name in by_file]
    return names, list(by_file.values())


def _join_by_file[T](names: list[str] | None, values: list[T], stem: str) -> dict[str, T] | None:
    if names is None:
        return None
    return {name.replace(STEM, stem): value for name, value in zip(names, values, strict=True)}


_dump_compactly = json.JSONEncoder(separators=(",", ":")).encode


def _restore[T](cls: type[T], /, **fields: Any) -> T:
    """Create a dataclass from fields that were validated before, as `pickle` does. `__init__` is ten times slower."""
    instance = object.__new__(cls)
    object.__setattr__(instance, "__dict__", fields)
    return instance
