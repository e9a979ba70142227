"""The JSON index that every shard embeds: its videos and their metadata."""

import json
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import numpy.typing as npt

from ...results import SCALE_SUFFIX, TEXTS_KEY, Features, Prediction
from ...results.predictions import load_predictions
from ..checksums import checksum_features, checksum_texts
from ..comparison.differences import has_same_values
from ..formats import VideoArrays
from ..metadata_format import FORMAT_VERSION, check_format_version
from ..provenance import OutputMetadata, Provenance
from ..source_metadata import SourceMetadata

OPTIONAL_FIELDS = ("predictions", "checksum", "texts_checksum")  # of `ShardEntry`; omitted from the JSON if None


def _escape_non_utf8(name: str) -> str:
    return name.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")


@dataclass(frozen=True)
class ShardEntry:
    """One video in the index of a shard.

    Attributes:
        name: The output name, `a` or `folder/a`.
        id: A random ID that is new each time the features are saved. Packing keeps the ID, so two entries with the same
            ID are copies.
        predictions: The result of `dump_predictions`, if there are predictions.
        checksum: The result of `checksum_features`. None in legacy shards.
        texts_checksum: The result of `checksum_texts`. None if the features have no texts.
    """

    name: str
    id: str
    metadata: OutputMetadata
    fps: float
    predictions: str | None = None
    checksum: str | None = None
    texts_checksum: str | None = None

    @property
    def key(self) -> str:
        """The name in valid UTF-8, which every format accepts. Other bytes are escaped, as in `\\xe9`."""
        return _escape_non_utf8(self.name)

    @property
    def dtype(self) -> str:
        return str(self.metadata.provenance.settings.get("dtype") or "float32")

    @property
    def has_texts(self) -> bool:
        return self.texts_checksum is not None

    @property
    def schema(self) -> str:
        """A string that is equal for videos whose time steps have the same columns, shapes and setting `dtype`."""
        step_shapes = {key: shape[1:] for key, shape in self.metadata.shapes.items()}
        return json.dumps([self.dtype, step_shapes, self.has_texts], sort_keys=True)

    @property
    def fits_any_schema(self) -> bool:
        """Whether a user's model returned no time steps.

        The empty arrays can then take any table's shapes and types.
        """
        return self.metadata.is_from_own_model and not self.metadata.num_steps

    @property
    def max_bytes(self) -> int:
        """An upper bound on the size of the values. Only a user's model can have 64-bit outputs."""
        value_bytes = 8 if self.metadata.is_from_own_model else 4
        return value_bytes * sum(math.prod(shape) for shape in self.metadata.shapes.values())

    @property
    def parsed_predictions(self) -> dict[str, list[Prediction]] | None:
        return None if self.predictions is None else load_predictions(self.predictions)

    def has_values_of(self, metadata: OutputMetadata) -> bool:
        """Return whether this entry holds the features that `metadata` describes.

        Shapes are ignored for a video without time steps, because packing reshapes its empty arrays to fit the table.
        """
        if self.fits_any_schema and not metadata.num_steps:
            metadata = replace(metadata, shapes=self.metadata.shapes)
        return has_same_values(metadata, self.metadata)

    def with_arrays_of(self, features: Features) -> ShardEntry:
        """Return the entry with the shapes and checksums of these features."""
        return replace(
            self,
            metadata=replace(self.metadata, shapes={key: list(shape) for key, shape in features.shapes.items()}),
            checksum=checksum_features(features, self.predictions),
            texts_checksum=checksum_texts(features.texts),
        )

    def to_features(self, arrays: Mapping[str, npt.NDArray[Any]]) -> Features:
        """Build features from the result of `ShardReader.read_video`. Raises ValueError or KeyError on a mismatch."""
        keys = list(self.metadata.shapes)
        # Some formats store a model's only array under the name "values".
        values = {key: arrays[key if key in arrays else "values"] for key in keys}
        for key, shape in self.metadata.shapes.items():
            if len(values[key]) != shape[0]:
                raise ValueError(f"{key} has shape {values[key].shape}, expected {shape}")
            values[key] = values[key].reshape(shape)  # legacy shards store scalar steps as lists of one
        return Features(
            values=values,
            start_seconds=arrays["start_seconds"],
            end_seconds=arrays["end_seconds"],
            fps=self.fps,
            padded_frames=arrays.get("padded_frames"),
            predictions=self.parsed_predictions,
            record=self.metadata.as_json(),
            warnings=tuple(self.metadata.source.losses or ()),
            scales={key: arrays[f"{key}{SCALE_SUFFIX}"] for key in keys if f"{key}{SCALE_SUFFIX}" in arrays} or None,
            texts=arrays[TEXTS_KEY].tolist() if self.has_texts else None,
        )

    def to_video_arrays(self, features: Features) -> VideoArrays:
        provenance = self.metadata.provenance
        return VideoArrays(
            name=self.key,
            feature=provenance.feature,
            model=provenance.model_name,
            fingerprint=provenance.get_fingerprint(),
            source=_escape_non_utf8(features.source),
            values=features.values,
            start_seconds=np.asarray(features.start_seconds),
            end_seconds=np.asarray(features.end_seconds),
            padded_frames=features.padded_frames,
            scales={f"{key}{SCALE_SUFFIX}": scale for key, scale in (features.scales or {}).items()},
            texts=features.texts,
        )


@dataclass(frozen=True)
class ShardIndex:
    """The videos of a shard, in storage order.

    Attributes:
        replaces: The names of older shards in the same folder that this shard supersedes. They will be removed.
        is_outdated: See `ShardReader`.
    """

    entries: Sequence[ShardEntry]
    replaces: Sequence[str] = ()
    is_outdated: bool = False

    def iter_with_offsets(self) -> Iterator[tuple[int, ShardEntry]]:
        """Yield (first row, entry) for each video."""
        start = 0
        for entry in self.entries:
            yield start, entry
            start += entry.metadata.num_steps

    def as_text(self) -> str:
        """Serialize as JSON. Each distinct provenance is written once, under `made_by`."""
        provenance_ids: dict[str, int] = {}
        videos = []
        for entry in self.entries:
            provenance_text = json.dumps([entry.metadata.provenance.as_json(), entry.metadata.runtime])
            fields = {"source": entry.metadata.source.as_json(), "shapes": entry.metadata.shapes, "fps": entry.fps}
            optional = {name: getattr(entry, name) for name in OPTIONAL_FIELDS}
            fields |= {name: value for name, value in optional.items() if value is not None}
            number = provenance_ids.setdefault(provenance_text, len(provenance_ids))
            videos.append({"name": entry.name, "id": entry.id, "made_by": number, **fields})
        made_by = [json.loads(provenance_text) for provenance_text in provenance_ids]
        return json.dumps(
            {"version": FORMAT_VERSION, "replaces": list(self.replaces), "made_by": made_by, "videos": videos}
        )

    @classmethod
    def from_text(cls, text: str) -> ShardIndex:
        """Parse the JSON that `as_text` writes, in which each video's provenance is an index into `made_by`.

        Raises NewerFormatError, or KeyError, TypeError, ValueError or AttributeError if the text is damaged.
        """
        data = json.loads(text)
        check_format_version(data["version"])
        made_by = [(Provenance.from_json(provenance), runtime) for provenance, runtime in data["made_by"]]
        entries = []
        for video in data["videos"]:
            provenance, runtime = made_by[video["made_by"]]
            metadata = OutputMetadata(provenance, SourceMetadata.from_json(video["source"]), video["shapes"], runtime)
            optional = {name: video.get(name) for name in OPTIONAL_FIELDS}
            entries.append(ShardEntry(video["name"], video["id"], metadata, float(video["fps"]), **optional))
        return cls(entries, data["replaces"])
