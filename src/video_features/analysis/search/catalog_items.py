"""The items that search works on: the videos of an output folder and their saved features, with stable ids."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path, PurePath

from ...media.timeline.segments import Segment
from ...outputs.provenance import OutputMetadata
from ...outputs.readers.base import SavedOutput
from ...results import Features
from ...results.lanes import LaneBuilder
from ...results.vectors import get_vector_dim, has_vector_shapes
from ...storage.locations import is_remote


@dataclass(eq=False)
class CatalogFeatures:
    """One finished output of a video. The same object is reused across rescans until the output is rewritten."""

    id: int
    version: str  # hash of `SavedOutput.version`
    output: SavedOutput
    video: CatalogVideo

    @property
    def metadata(self) -> OutputMetadata | None:
        """None for outputs of the reference tool, v-iashin/video_features."""
        return self.output.stored_metadata

    @property
    def model(self) -> str:
        """The feature and its model: `clip ViT-B/32`."""
        return self.metadata.provenance.model_label if self.metadata else self.output.feature

    @property
    def title(self) -> str:
        return format_title(self.model, self.metadata.source.segment if self.metadata else None)

    @property
    def num_steps(self) -> int:
        """Without metadata this loads the features, and may raise OutputError."""
        if self.metadata is None:
            return len(self.features)
        return max((shape[0] for shape in self.metadata.shapes.values()), default=0)

    @cached_property
    def dim(self) -> int:
        return get_vector_dim(next(iter(self.metadata.shapes.values()))) if self.metadata else 0

    @property
    def is_searchable(self) -> bool:
        return self.metadata is not None and has_vector_shapes(self.metadata.shapes)

    @property
    def is_visual(self) -> bool:
        return self.metadata is not None and self.metadata.source.sample_rate is None

    @property
    def is_frame_wise(self) -> bool:
        """Whether the model embeds single frames, as opposed to clips or audio."""
        return self.metadata is not None and self.is_visual and "stack_size" not in self.metadata.provenance.settings

    @cached_property
    def space(self) -> str:
        """Identifies the embedding space: equal for features with the same weights, pooling, layer and shape."""
        if self.metadata is None:
            return self.output.feature
        provenance, shapes = self.metadata.provenance, self.metadata.shapes.values()
        settings = [provenance.settings.get(name) for name in ("model_name", "pool", "layer")]
        hashes = {key: weights.sha256 for key, weights in provenance.weights.items()}
        return json.dumps([self.output.feature, settings, hashes, [shape[1:] for shape in shapes]], sort_keys=True)

    @cached_property
    def features(self) -> Features:
        """Raises OutputError if the files are damaged or missing."""
        return self.output.load()

    @cached_property
    def lanes(self) -> LaneBuilder:
        """Raises OutputError, or ValueError if there is nothing to draw."""
        return LaneBuilder(self.features)

    def get_frame_seconds(self, start: float, end: float) -> float:
        """Return the time of the frame that represents a time step.

        A sampling grid selects the frame in the middle of each period. `keyframes` and `min_change` instead extend a
        step until the next frame that is kept, so its frame comes first.
        """
        settings = self.metadata.provenance.settings if self.metadata else {}
        if (settings.get("keyframes") or settings.get("min_change")) and not settings.get("per"):
            fps = None if settings.get("keyframes") else settings.get("extraction_fps")
            end = min(end, start + 1 / fps) if fps else start
        middle = (start + end) / 2
        return middle if middle < self.video.seconds else (start + self.video.limit_end(start, end)) / 2

    def unload(self) -> None:
        """Drop the cached features, which stay in memory if their format cannot be memory-mapped."""
        for name in ("features", "lanes"):
            self.__dict__.pop(name, None)


@dataclass(eq=False)
class CatalogVideo:
    """A video with its finished, failed and pending features."""

    id: int
    name: str  # the file name, with as many parent folders as make it unique
    location: str  # path or URL; empty without metadata
    features: list[CatalogFeatures] = field(default_factory=list)
    failures: dict[str, str] = field(default_factory=dict)  # the last error, by model
    unfinished: dict[str, str] = field(default_factory=dict)  # the process working on it or "", by title

    @property
    def key(self) -> str:
        """Unique within the output folder."""
        return self.location or self.name

    @property
    def folder(self) -> str:
        return PurePath(self.location).parent.name

    @property
    def path(self) -> Path | None:
        """The local file, if it still exists."""
        path = Path(self.location)
        return path if self.location and not is_remote(self.location) and path.exists() else None

    @property
    def fps(self) -> float | None:
        return next(filter(None, (saved.metadata.source.fps for saved in self.features if saved.metadata)), None)

    @property
    def seconds(self) -> float:
        """The duration according to the metadata, or 0."""
        sources = (saved.metadata.source for saved in self.features if saved.metadata)
        return max((source.duration_seconds or 0 for source in sources), default=0)

    def limit_end(self, start: float, end: float) -> float:
        """Return the end of a time range within the video, beyond which its last time step may extend."""
        return min(end, self.seconds) if start < self.seconds else end


def format_title(model: str, segment: Segment | None) -> str:
    return model if segment is None else f"{model} {segment.describe()}"
