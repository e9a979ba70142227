"""`DatasetSink`: saves features in a format that holds many videos per file."""

import logging
import math
import posixpath
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from itertools import islice

from ...errors import OutputError, SettingsError
from ...messages import Hint, Message
from ...model_info.model_catalog import find_short_name
from ...results import Features, LazyArrays, LazyFeatures
from ...results.predictions import dump_predictions
from ...storage import open_storage
from ...storage.paths.locations import Location, display_location
from ..base import BareArrays, ExistingOutput, SinkResult, write_copy
from ..buffers import Staging
from ..checksums import checksum_features, checksum_texts
from ..comparison.differences import diff
from ..comparison.explain import CONFLICT_HINTS
from ..file_names import ExtraFiles, NameLimits, OutputPaths, check_characters, get_model_folder
from ..file_sink import FileStaging
from ..formats import UNPACKED_FORMAT, DatasetFormat
from ..provenance import OutputMetadata, Provenance
from ..readers.base import CatalogedFeatures, SavedOutput
from ..readers.caching.catalog_entry import CatalogEntry
from ..readers.layouts.array_files import translate_read_errors
from ..readers.layouts.dataset_outputs import DatasetOutput
from ..source_metadata import SourceMetadata
from .dataset import ShardedDataset, ShardVideo
from .shard_index import ShardEntry, ShardIndex
from .table_schema import OTHER_FORMATS

log = logging.getLogger(__name__)


class DatasetSink:
    """A `Sink` that writes each video to its own file, from which a `Packer` later moves it into a shard.

        {root}/{feature}/{model}/{feature}-00000-1f3a9c2e.parquet                a shard
        {root}/{feature}/{model}/unpacked/parquet/{name}_{feature}.safetensors   a video that is not packed yet

    An interruption therefore costs at most the video in progress. With `save_lance`, the shards and the unpacked videos
    are in `{feature}.lance/data`. See `FileSink` for the keyword arguments.
    """

    def __init__(
        self, root: Location, format: DatasetFormat, *, verify: bool = False, cache_listings: bool = False
    ) -> None:
        self.root = root
        self.storage = open_storage(root)
        self.format = format
        self._verify = verify
        self._cache_listings = cache_listings and not self.storage.has_fast_size
        self._limits = NameLimits.for_location(root)
        self._datasets: dict[str, ShardedDataset] = {}
        self._first_entries: dict[str, ShardEntry] = {}  # by folder
        self._has_warned_about_grids = False

    def check_compatible(
        self,
        provenance: Provenance,
        shapes: Sequence[tuple[int, ...] | None],
        extras: ExtraFiles,
        *,
        has_texts: bool | None = None,
        overwrite: bool = False,
    ) -> None:
        """Raise SettingsError if the format cannot hold a feature, or the feature does not fit the existing shards.

        `shapes` has the shape of one time step for each output, or None if it depends on the video.
        It is empty if the outputs are not known in advance.
        `has_texts` is whether the time steps come with texts, or None if that is unknown.
        With `overwrite`, shards that do not fit have other settings, and are about to be set aside.
        """
        model = find_short_name(provenance.feature, provenance.model_name) or provenance.feature
        try:
            self.format.check(shapes)
        except ValueError as error:
            raise SettingsError(f"{self.format.name} cannot hold {model}: {error}") from error
        if extras.preview:
            raise SettingsError(
                Message("{preview} needs a format with files per video"),
                hints=[Hint("use {on_extraction}", on_extraction="numpy")],
            )
        shards = self.get_dataset(provenance).shards
        shards.check_no_broken_links()
        shards.refresh()
        saved_video = next(shards.iter_videos(), None)
        if saved_video is None or overwrite:
            return
        folder = display_location(self.storage.location(self.get_folder(provenance)))
        dtype = provenance.settings.get("dtype") or "float32"
        if dtype != saved_video.entry.dtype:
            raise SettingsError(
                Message(
                    "{dtype}: the features in {} are {}, and other tools read its files as one table",
                    folder,
                    saved_video.entry.dtype,
                    dtype=dtype,
                ),
                hints=[CONFLICT_HINTS],
            )
        if self.format.commit is None:  # only a format with a manifest, such as Lance, needs one schema for all shards
            return
        # An empty output or a `VideoModel` gives no shapes to compare in advance. `write` checks each video instead.
        if saved_video.entry.fits_any_schema or saved_video.entry.metadata.is_from_video_model:
            return
        saved_shapes = [tuple(shape[1:]) for shape in saved_video.entry.metadata.shapes.values()]
        # Older releases saved token grids as flat sequences. `write` flattens new grids to match.
        sequence_shapes = [_flatten_grid(shape, provenance) for shape in shapes if shape is not None]
        if shapes and saved_shapes not in (list(shapes), sequence_shapes):
            raise SettingsError(
                f"the embeddings of {model} would have the shapes {list(shapes)}, but {folder} has "
                f"{saved_shapes}, and {self.format.name} needs one shape; choose another output folder"
            )
        if has_texts not in (None, saved_video.entry.has_texts):
            raise SettingsError(
                f"the features in {folder} have {'no' if has_texts else 'a'} text column, unlike the new ones, and "
                f"{self.format.name} needs the same columns; choose another output folder"
            )

    def get_folder(self, provenance: Provenance) -> str:
        """Return the folder of a model's dataset, relative to the root."""
        folder = get_model_folder(provenance)
        return f"{folder}/{provenance.feature}{self.format.suffix}" if self.format.data else folder

    def get_dataset(self, provenance: Provenance) -> ShardedDataset:
        folder = self.get_folder(provenance)
        if folder not in self._datasets:
            path = posixpath.join(folder, self.format.data).rstrip("/")
            self._datasets[folder] = ShardedDataset(
                self.storage, path, self.format, cache_listings=self._cache_listings
            )
        return self._datasets[folder]

    def find(self, name: str, provenance: Provenance, extras: ExtraFiles) -> ExistingOutput | None:
        OutputPaths.for_video(name, provenance).check_length(UNPACKED_FORMAT, extras, self._limits)
        dataset = self.get_dataset(provenance)
        video = dataset.find(name, provenance.feature)
        if video is None:
            return None
        open_output = partial(self._open, dataset, video, extras)
        return ExistingOutput(dataset.location(video), video.entry.metadata, open_output, dataset.local_folder)

    def find_bare_arrays(self, name: str, provenance: Provenance) -> BareArrays | None:
        return None  # a dataset file always includes its metadata

    def check_name(self, name: str, provenance: Provenance, extras: ExtraFiles) -> None:
        """Do nothing. In a dataset, file names cannot collide, and `find` has already checked the name's length."""

    def get_marker_name(self, name: str, provenance: Provenance) -> str:
        return self.get_dataset(provenance).get_unpacked_path(name, provenance.feature)

    def stage(self, name: str, provenance: Provenance, extras: ExtraFiles) -> FileStaging:
        check_characters(name, self.storage)
        return FileStaging(
            partial(self.storage.temporary_path, self.get_marker_name(name, provenance)), stream_to_files=True
        )

    def write(self, name: str, features: Features, staging: Staging) -> SinkResult:
        """Save one video's features, with checksums, as a file of their own, which is later packed into a shard."""
        # Arrays that were streamed to temporary files are deleted with the staging area. The result must then read them
        # from the dataset instead.
        is_staged = isinstance(features.values, LazyArrays) and bool(features.values.files)
        if self.format.has_schema:
            features = self._match_token_sequences(features)
        metadata = OutputMetadata.from_json(features.record)
        folder = self.get_dataset(metadata.provenance).local_folder
        metadata = replace(metadata, source=metadata.source.with_relative_path(folder))
        features = replace(features, record=metadata.as_json())
        predictions = None if features.predictions is None else dump_predictions(features.predictions)
        checksums = checksum_features(features, predictions), checksum_texts(features.texts)
        entry = ShardEntry(name, uuid.uuid4().hex, metadata, features.fps, predictions, *checksums)
        file = self.get_marker_name(name, metadata.provenance)
        video = ShardVideo.from_entry(file, entry)
        with self._keeping_one_schema(video), self.storage.atomic_write(video.file) as path:
            UNPACKED_FORMAT.write(path, ShardIndex([entry]).as_text(), [entry.to_video_arrays(features)])
        self.get_dataset(metadata.provenance).add_unpacked(video.file)
        result = self._to_lazy_result(video)
        return result if is_staged else replace(result, features=features)

    def retract(self, name: str, provenance: Provenance) -> None:
        video = self.get_dataset(provenance).find(name, provenance.feature)
        if video is not None and not video.is_packed and not diff(provenance, video.entry.metadata.provenance):
            self.storage.remove([video.file])

    def _match_token_sequences(self, features: Features) -> Features:
        """Reshape token grids (N, H, W, D) to (N, H × W, D) if the dataset's existing videos have that shape.

        Older releases saved tokens as flat sequences, and all videos in a table must have the same shape.
        """
        if features.record["settings"].get("pool") != "tokens":
            return features
        provenance = Provenance.from_json(features.record)
        saved_entry = self._find_first_entry(provenance)
        if saved_entry is None:
            return features
        values = dict(features.values)
        for key, shape in features.shapes.items():
            sequence_shape = _flatten_grid(shape[1:], provenance)
            if list(sequence_shape) == saved_entry.metadata.shapes.get(key, [])[1:]:
                values[key] = values[key].reshape(len(features), *sequence_shape)
        is_unchanged = all(values[key].shape == shape for key, shape in features.shapes.items())
        if is_unchanged:
            return features
        if not self._has_warned_about_grids:
            self._has_warned_about_grids = True
            log.warning(
                "%s holds sequences of tokens, so new grids are flattened row by row; "
                "another output folder keeps them as grids",
                display_location(self.storage.location(self.get_folder(provenance))),
            )
        shapes = {key: list(array.shape) for key, array in values.items()}
        return replace(features, values=values, record={**features.record, "shapes": shapes})

    @contextmanager
    def _keeping_one_schema(self, video: ShardVideo) -> Iterator[None]:
        """Raise OutputError unless the video written in this block has the same shapes as the rest of the dataset.

        Two workers may write a dataset's first videos at the same time. Each worker therefore checks again after
        writing, so that at least one worker sees the other's video.
        """
        entry = video.entry
        # No check is needed if the format allows mixed shapes, the model's shapes are fixed, or the output is empty.
        if not self.format.has_schema or not entry.metadata.may_vary_in_shape or entry.fits_any_schema:
            yield
            return
        provenance = entry.metadata.provenance
        key = self.get_folder(provenance)
        _check_no_empty_steps(entry, self.format)
        first = self._find_first_entry(provenance)
        if first is not None:
            _check_same_schema(entry, [first], self.format)
        yield
        if key not in self._first_entries:  # no reference entry is cached yet for this dataset
            try:
                _check_same_schema(entry, self._iter_table_entries(provenance), self.format)
            except OutputError:
                self.storage.remove([video.file])
                raise
            self._first_entries[key] = entry

    def _find_first_entry(self, provenance: Provenance) -> ShardEntry | None:
        """Return a video that has the schema of the table, or None if the table has no rows yet."""
        key = self.get_folder(provenance)
        if key in self._first_entries:
            return self._first_entries[key]
        return next(self._iter_table_entries(provenance), None)

    def _iter_table_entries(self, provenance: Provenance) -> Iterator[ShardEntry]:
        """Yield the entries whose schema a new video must match: all unpacked videos, and one packed video.

        An unpacked video still has a file of its own, whereas a packed video has been merged into a shard.
        """
        dataset = self.get_dataset(provenance)
        unpacked = filter(None, dataset.read_entries(sorted(dataset.list_unpacked())))
        yield from (entry for entry in unpacked if not entry.fits_any_schema)
        dataset.shards.refresh()
        packed = (video.entry for video in dataset.shards.iter_videos())
        yield from islice((entry for entry in packed if not entry.fits_any_schema), 1)

    def is_intact(self, output: SavedOutput) -> bool:
        if not isinstance(output, DatasetOutput) or output.dataset.format.name != self.format.name:
            return False
        if self._verify:
            output.dataset.verify(output.video)
        return True

    def find_intact(self, name: str, provenance: Provenance) -> tuple[CatalogEntry, SinkResult] | None:
        """Look up a finished output without parsing its full metadata.

        Returns None if the output is missing, is unreadable or has predictions. The caller must then use `find`.
        """
        dataset = self.get_dataset(provenance)
        try:
            video = dataset.find(name, provenance.feature)
        except OutputError, OSError:  # a later call of `find` reports the error
            return None
        if video is None or video.has_predictions:
            return None
        features = CatalogedFeatures(partial(dataset.load, video), video.listed)
        return video.listed, SinkResult(features, (self.storage.location(self.get_folder(provenance)),))

    def update_source(self, name: str, provenance: Provenance, source: SourceMetadata) -> None:
        """Save the video's features again with new source metadata. The old copy is dropped during packing.

        Updating only the index is not enough, because other tools read the video's path from the table's rows.
        """
        dataset = self.get_dataset(provenance)
        video = dataset.find(name, provenance.feature)
        if video is None:
            raise OutputError(f"{name}: the features are no longer in {self.get_folder(provenance)}")
        features = dataset.load(video, verify=True)
        write_copy(self, name, features, video.entry.metadata.updated(source, provenance))

    def to_lazy_features(self, name: str, features: Features) -> Features:
        load = partial(self._load, name, OutputMetadata.from_json(features.record))
        return LazyFeatures(load, features.record, features.predictions)

    def _open(self, dataset: ShardedDataset, video: ShardVideo, extras: ExtraFiles) -> SinkResult | None:
        if extras.predictions and video.entry.predictions is None:
            return None
        if self._verify:
            dataset.verify(video)
        with translate_read_errors(self.storage, video.file):  # parses the predictions
            return self._to_lazy_result(video)

    def _to_lazy_result(self, video: ShardVideo) -> SinkResult:
        """Return features that load on first access.

        The result lists the dataset's folder instead of a file, because packing moves the video to another file.
        """
        metadata = video.entry.metadata
        load = partial(self.get_dataset(metadata.provenance).load, video)
        features = LazyFeatures(load, metadata.as_json(), video.entry.parsed_predictions)
        return SinkResult(features, (self.storage.location(self.get_folder(metadata.provenance)),))

    def _load(self, name: str, metadata: OutputMetadata) -> Features:
        return self.get_dataset(metadata.provenance).load_by_name(name, metadata)


def _flatten_grid(step_shape: tuple[int, ...], provenance: Provenance) -> tuple[int, ...]:
    """Return (H × W, D) for a grid of tokens (H, W, D). Other shapes stay as they are."""
    if provenance.settings.get("pool") != "tokens" or len(step_shape) < 3:
        return step_shape
    return math.prod(step_shape[:-1]), step_shape[-1]


def _check_no_empty_steps(entry: ShardEntry, format: DatasetFormat) -> None:
    for key, shape in entry.metadata.shapes.items():
        if 0 in shape[1:]:
            raise OutputError(
                f"{format.name} cannot hold {key}, whose time steps have the empty shape {tuple(shape[1:])}",
                hints=[f"return empty start_seconds and end_seconds too, or use the format {OTHER_FORMATS}"],
            )


def _check_same_schema(entry: ShardEntry, others: Iterable[ShardEntry], format: DatasetFormat) -> None:
    def describe(one: ShardEntry) -> str:
        arrays = ", ".join(f"{key} {tuple(shape[1:])}" for key, shape in one.metadata.shapes.items())
        return f"{arrays} with texts" if one.has_texts else arrays

    for other in others:
        if other.schema != entry.schema:
            raise OutputError(
                f"{format.name} needs one shape for all time steps, "
                f"but this video has {describe(entry)} and {other.name} has {describe(other)}",
                hints=[f"use another folder with the format {OTHER_FORMATS}"],
            )
