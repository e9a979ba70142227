"""`SavedOutput`, the interface through which all saved features are read, whatever their format."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass, field, replace
from functools import cached_property
from math import prod
from pathlib import PurePath
from typing import TYPE_CHECKING, Any

import numpy as np

from ...errors import DamagedError
from ...model_info.feature_traits import get_traits
from ...results import TEXTS_KEY, Features, LazyArrays, LazyFeatures
from ...results.selectors import ModelLabel, matches_selector
from ...results.vectors import (
    SENTENCES,
    Vectors,
    get_vector_dim,
    has_vector_shapes,
    is_flow,
    to_vectors,
)
from ...storage.atomic_write import short_hash
from ...storage.paths.locations import Location, display_location
from ..output_digest import compute_output_digest
from ..provenance import OutputMetadata, Provenance
from .caching.catalog_entry import CatalogEntry

PREDICTIONS, PREVIEW = "predictions", "preview"  # see `SavedOutput.contents`
VECTOR_BLOCK_SIZE = 1 << 20  # array elements that are read at once


class SavedOutput(ABC):
    """One feature of one video, saved in any format. `SavedVideo.outputs` has them.

    Attributes:
        feature: The feature, such as `clip`.
    """

    # Objects are cheap to create, and hashed by identity. Arrays are read by `load`, `iter_vectors` and, for outputs
    # without stored metadata, by `metadata` and `num_steps`. Methods such as `choose_default_key` may load the arrays
    # of a user's model too. Reading raises OutputError if the files are damaged or gone.

    # Declared only for the type checker. A real property would conflict with the field `ReferenceOutput.feature`.
    if TYPE_CHECKING:

        @property
        def feature(self) -> str: ...

    @property
    @abstractmethod
    def name(self) -> str:
        """The output name: `a` for `a.mp4`, or `folder/a` with `layout=mirror`."""

    @property
    @abstractmethod
    def files(self) -> list[Location]:
        """The paths or URLs of the files that hold the output."""

    @property
    @abstractmethod
    def version(self) -> str:
        """A string that is unique to this output and changes when the output is rewritten."""

    @property
    def digest(self) -> str:
        """A string that differs whenever the saved values or times may differ. No arrays are read.

        It covers the video's content and time range, the settings, the weights, the model's code and the versions that
        computed the output. Compare it with a stored digest to find the videos that a database needs again.

        It stays the same after a run that changes nothing, after the folder is copied or moved, and in later releases.
        If the metadata has the video's SHA-256, it also survives touching or renaming the video. Identical videos may
        share a digest, and later edits of the saved files are not detected.

        For outputs without metadata, it follows the files' names, sizes and times, so a copy or `chmod` changes it.
        """
        metadata = self.stored_metadata
        return short_hash(self.version) if metadata is None else compute_output_digest(metadata, self.list_checksums)

    def list_checksums(self) -> list[str | None]:
        """Return the recorded checksums of the saved values and times."""
        return []

    @property
    @abstractmethod
    def stored_metadata(self) -> OutputMetadata | None:
        """The metadata that was saved with the arrays. None for outputs of v-iashin/video_features."""

    @property
    def suffix(self) -> str:
        """The suffix of its format's files, such as `.npy`."""
        return PurePath(str(self.files[0])).suffix

    @property
    def is_in_dataset(self) -> bool:
        """Whether the output is in a sharded dataset, and not in files of its own."""
        return False

    @property
    def contents(self) -> set[str]:
        """The suffix of each format that the output is saved in, plus PREDICTIONS and PREVIEW if they were saved."""
        return {self.suffix, PREDICTIONS} if self.has_predictions else {self.suffix}

    @property
    def local_folder(self) -> str | None:
        """The real path against which the video's relative path is resolved, also if set aside. None if remote."""
        return None

    @cached_property
    def entry(self) -> CatalogEntry:
        """The part of the metadata that is cheap to get for every output of a large folder."""
        metadata = self.stored_metadata
        return CatalogEntry(0, self.name) if metadata is None else CatalogEntry.from_metadata(0, self.name, metadata)

    def with_paths(self, path: str, former_paths: list[str]) -> SavedOutput:
        """Return this output with an updated video path in its metadata. The saved files are not changed."""
        return self

    def copy(self) -> SavedOutput:
        """Return a temporary copy. Metadata that is parsed through the copy is freed with it, which saves memory."""
        return self

    @abstractmethod
    def load(self, *, verify: bool = False) -> Features:
        """Load the features. With `verify`, raise DamagedError if they do not match their checksums, if any."""

    @cached_property
    def metadata(self) -> OutputMetadata:
        """The saved metadata. If none was saved, the metadata is inferred from the file names and the arrays."""
        return self.stored_metadata or OutputMetadata.from_json({"weights": {}, **self.load().record})

    @property
    def metadata_json(self) -> dict[str, Any]:
        """The metadata in the form of `Features.record`, without the fields that would require reading arrays."""
        return self.metadata.as_json()

    @property
    def provenance(self) -> Provenance:
        """The model and settings of `metadata`. No arrays are read."""
        if self.stored_metadata:
            return self.stored_metadata.provenance
        return Provenance.from_json({"weights": {}, **self.metadata_json})

    @property
    def model_name(self) -> str:
        """The model, or "" if the feature has no choice of models."""
        if self.stored_metadata:
            return self.stored_metadata.provenance.model_name
        return str(self.metadata_json["settings"].get("model_name", ""))

    @property
    def model_label(self) -> str:
        """The feature and its model: `clip ViT-B/32`."""
        return str(ModelLabel(self.feature, self.model_name))

    def matches(self, selector: str | None) -> bool:
        """Return whether `selector` names this output's feature or model. None matches every output."""
        return selector in (None, self.feature) or matches_selector(selector, self.feature, self.model_name)

    @property
    def source(self) -> str:
        """The path of the video, or its URL without credentials. Without stored metadata, the output name."""
        return display_location(self.stored_metadata.source.path if self.stored_metadata else self.name)

    @property
    def identity(self) -> Hashable:
        """Identifies the output across listings of a folder, even after it was rewritten."""
        return self.feature, self.name, self.model_name, self.source

    @property
    def num_steps(self) -> int:
        return self.metadata.num_steps

    @property
    def has_embeddings(self) -> bool:
        """Whether the output has vectors to compare: it is not empty, optical flow, or a feature such as `shots`."""
        provenance = self.metadata.provenance
        return has_vector_shapes(self.metadata.shapes, provenance.settings, provenance.measures)

    def has_embeddings_beside_flow(self, key: str | None) -> bool:
        """Return whether the array `key`, or the default array, has embeddings if flow-shaped arrays are ignored."""
        settings, measures = self.metadata.provenance.settings, self.metadata.provenance.measures
        shapes = {name: shape for name, shape in self.metadata.shapes.items() if not is_flow(shape, settings)}
        return has_vector_shapes(shapes, settings, measures) and (key or self.choose_default_key()) in shapes

    @property
    def has_predictions(self) -> bool:
        """Whether class predictions were saved. No arrays are read."""
        return False

    @property
    def has_texts(self) -> bool:
        """Whether a text was saved for each time step. No arrays are read."""
        return False

    @property
    def has_model_texts(self) -> bool:
        """Whether the texts are a model's own, such as captions, and not the words or sentences of a transcript."""
        if not self.has_texts or get_traits(self.feature).finds_words:
            return False
        provenance = self.entry.kind.provenance
        if provenance.settings.get("segments") != SENTENCES:
            return True
        # Each time step has its spoken sentence, unless the model has returned a text in its place.
        return get_traits(self.feature).writes_captions if provenance.measures else self.metadata.is_from_video_model

    def choose_default_key(self) -> str:
        """Return the key of the array that analysis uses unless the user chooses another.

        This is the first array, but a user's model may also return IDs or scores. For such a model, the output is
        loaded, to prefer vectors to single numbers, and then floats to integers.
        """
        shapes = self.metadata.shapes
        if len(shapes) == 1 or not self.metadata.is_from_own_model:
            return next(iter(shapes))
        return choose_vector_key(self.load())

    def count_measured(self, key: str) -> int:
        """Return the number of time steps, without the steps for which a `VideoModel` returned NaN in array `key`."""
        return self.num_steps - len(self._find_unmeasured(key))

    def load_measured(self, key: str) -> Features:
        """Load the features without the time steps in which a `VideoModel` returned NaN for this array."""
        features = self.load()
        unmeasured = self._find_unmeasured(key, features)
        return features[np.delete(np.arange(len(features)), unmeasured)] if unmeasured else features

    def _find_unmeasured(self, key: str, features: Features | None = None) -> list[int]:
        if not self.metadata.is_from_video_model or key not in self.metadata.shapes:
            return []
        if key not in self._unmeasured_steps:
            blocks = self.iter_vectors(key, self.load() if features is None else features)
            has_nan = np.concatenate([[], *(np.isnan(block).any(axis=1) for block in blocks)])
            self._unmeasured_steps[key] = np.flatnonzero(has_nan).tolist()
        return self._unmeasured_steps[key]

    @cached_property
    def _unmeasured_steps(self) -> dict[str, list[int]]:
        return {}

    def iter_vectors(self, key: str, features: Features | None = None) -> Iterator[Vectors]:
        """Yield the embeddings in float32 blocks of shape (n, D).

        Raises DamagedError for NaN or infinity, unless a `VideoModel` computed the output.

        Args:
            key: The key of the array in `Features.values`.
            features: The loaded features, to avoid loading them again. By default, `load_measured` loads them, which
                drops the time steps for which a `VideoModel` returned NaN.
        """
        features = self.load_measured(key) if features is None else features
        block_steps = max(1, VECTOR_BLOCK_SIZE // max(1, prod(features.record["shapes"][key][1:])))
        for start in range(0, len(features), block_steps):
            block = to_vectors(features, key, slice(start, start + block_steps))
            if not np.isfinite(block).all() and not self.metadata.is_from_video_model:
                raise DamagedError.at(features.source, "its output has NaN or infinity")
            yield block


def choose_vector_key(features: Features[Any]) -> str:
    """Return the key of the first array, but prefer vectors to single numbers, and then floats to integers."""
    shapes = features.shapes
    arrays = LazyArrays.wrap(features.values)
    candidates = [key for key in shapes if get_vector_dim(shapes[key]) > 1] or list(shapes)
    for key in candidates:
        if key in (features.scales or {}) or arrays.view(key).dtype.kind == "f":  # scales mean quantized floats
            return key
    return candidates[0]


@dataclass(eq=False)
class CatalogedOutput(SavedOutput):
    """An output whose metadata is restored from its catalog entry when it is needed."""

    entry: CatalogEntry = field()  # keeps the base class's property from becoming this field's default

    @property
    def name(self) -> str:
        return self.entry.name

    @property
    def feature(self) -> str:
        return self.entry.kind.provenance.feature

    @property
    def provenance(self) -> Provenance:
        return self.entry.kind.provenance

    @property
    def model_name(self) -> str:
        return self.entry.kind.provenance.model_name

    @property
    def num_steps(self) -> int:
        return self.entry.num_steps

    @property
    def has_texts(self) -> bool:
        kind = self.entry.kind
        return TEXTS_KEY in kind.arrays and TEXTS_KEY not in kind.step_shapes

    @cached_property
    def stored_metadata(self) -> OutputMetadata:
        return self.entry.to_metadata()

    def with_paths(self, path: str, former_paths: list[str]) -> SavedOutput:
        return replace(self, entry=self.entry._replace(path=path, former_paths=former_paths))

    def copy(self) -> SavedOutput:
        return replace(self)


class CatalogedFeatures(LazyFeatures):
    """Lazy features that also postpone parsing their metadata until it is accessed. They have no predictions."""

    def __init__(self, load: Callable[[], Features], entry: CatalogEntry) -> None:
        vars(self).update(load=load, entry=entry, known_predictions=None, reads_predictions=False)

    @cached_property
    def record(self) -> dict[str, Any]:
        return self._entry.to_metadata().as_json()

    @property
    def shapes(self) -> dict[str, tuple[int, ...]]:
        return {key: (self._entry.num_steps, *shape) for key, shape in self._entry.kind.step_shapes.items()}

    @property
    def _entry(self) -> CatalogEntry:
        entry: CatalogEntry = vars(self)["entry"]
        return entry
