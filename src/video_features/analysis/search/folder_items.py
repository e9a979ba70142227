"""The items that search works on: the videos and outputs of an `OutputIndex`, with their embedding spaces."""

import json
import logging
from bisect import bisect_right
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from itertools import chain
from pathlib import Path, PurePath

from ..._utils.logs import log_and_ignore
from ...errors import OutputError, SettingsError
from ...media.sources.source_paths import source_exists
from ...media.timeline.segments import MAX_ROUNDING_SECONDS, Segment, is_empty_range
from ...model_info.feature_traits import get_traits
from ...outputs.comparison.differences import get_kind
from ...outputs.comparison.policies import SAME_SPACE
from ...outputs.provenance import OutputMetadata, Provenance
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.saved_videos import SavedVideo, drop_copies
from ...results import Features
from ...results.lanes import LaneBuilder
from ...results.selectors import format_model_title, name_model
from ...results.step_coverage import INSTANT_FPS
from ...results.time_ranges import ROUNDING_TOLERANCE_SECONDS, starts_with_frame
from ...results.vectors import get_vector_dim, has_vector_shapes, is_detection
from ...storage.atomic_write import short_hash
from ...storage.paths.locations import is_remote, split_location
from ..classification.layer_keys import get_array_key, list_layers, select_array

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class EmbeddingSpace:
    """Describes the embeddings of one model. Only embeddings in the same space can be compared.

    Attributes:
        key: Equal for features with the same weights, pooling, layer and shape.
        is_searchable: Whether the features are embeddings, and not empty.
        array_key: The array or the layer that is searched. Empty for the first array.
    """

    key: str
    dim: int = 0
    is_searchable: bool = False
    array_key: str = ""

    @classmethod
    def from_output(cls, output: SavedOutput, searched_key: str) -> EmbeddingSpace:
        """Describe the embedding space of the array or layer `searched_key` of an output."""
        metadata = output.metadata
        provenance = metadata.provenance
        dim = get_vector_dim(metadata.shapes[get_array_key(output, searched_key)])
        shapes: list[object] = [shape[1:] for shape in metadata.shapes.values()]
        if metadata.is_from_own_model:  # the other axes may differ between videos, and are averaged
            shapes = [searched_key, dim]
        # Embeddings can be compared only if their spaces have the same key.
        space_key = json.dumps([get_kind(provenance, SAME_SPACE), shapes])
        is_searchable = dim > 0 and has_vector_shapes(metadata.shapes, provenance.settings, provenance.measures)
        is_first_array = searched_key == next(iter(metadata.shapes))
        return cls(space_key, dim, is_searchable, "" if is_first_array else searched_key)


@dataclass(eq=False)
class FeatureItem:
    """One finished output of a video. The viewer reuses the object across rescans until the output is rewritten.

    Attributes:
        version: A hash that changes when the output is rewritten. It is the output's key in the search index.
        metadata: None for outputs of the reference tool, v-iashin/video_features.
        space, dim, is_searchable, array_key: See `EmbeddingSpace`.
        is_chosen: False if the index prefers another output of this video and model.
    """

    version: str
    output: SavedOutput
    metadata: OutputMetadata | None
    video: VideoItem
    space: str
    dim: int
    is_searchable: bool
    is_chosen: bool
    array_key: str = ""
    id: int = 0  # in the viewer
    # Set by the viewer: the extractor name that was passed to `extract`, if it differs from the feature's name.
    extractor_name: str = ""

    @property
    def model(self) -> str:
        """The feature and its model: `clip ViT-B/32`."""
        return self.metadata.provenance.model_label if self.metadata else self.output.feature

    @property
    def model_in_messages(self) -> str:
        """Like `model`, but `siglip` for a model that users know by such a name."""
        return name_model(self.model)

    @property
    def model_title(self) -> str:
        """Like `model`, but with the name that `extract` was given in place of the feature."""
        return format_model_title(self.extractor_name, self.output.model_name) if self.extractor_name else self.model

    @property
    def title(self) -> str:
        return format_title(self.model_title, self.metadata.source.segment if self.metadata else None)

    @property
    def num_steps(self) -> int:
        """The number of time steps. Without metadata, this loads the features, and may raise OutputError."""
        if self.metadata is None:
            return len(self.features)
        return self.metadata.num_steps

    @property
    def is_visual(self) -> bool:
        return self.metadata is not None and self.metadata.source.sample_rate is None

    @property
    def is_frame_wise(self) -> bool:
        """Whether the model embeds single frames, as opposed to clips or audio."""
        if self.metadata is None or not self.is_visual:
            return False
        # EmbeddingGemma embeds single frames unless its `stack_size` is set.
        return "stack_size" not in self.metadata.provenance.concise_settings

    @property
    def detection_keys(self) -> list[str]:
        """The keys of the arrays that are drawn: `box` (N, 4) and `keypoints` (N, K, 2), in pixels."""
        shapes = self.metadata.shapes if self.metadata else {}
        return [key for key in sorted(shapes) if is_detection(key, shapes[key])]

    @property
    def has_embeddings(self) -> bool:
        """Whether the searched array describes content, unlike a single score or the position of a box."""
        return self.is_searchable and self.dim > 1 and self.searched_key not in self.detection_keys

    @property
    def has_captions(self) -> bool:
        """Whether the viewer shows the texts beside the video. The labels of detections are drawn onto it instead."""
        return self.output.has_model_texts and not self.detection_keys

    @cached_property
    def features(self) -> Features:
        """The loaded features. Raises OutputError if the files are damaged or missing."""
        return self.output.load()

    @property
    def searched_key(self) -> str:
        return self.array_key or next(iter(self.output.metadata.shapes))

    def check_step(self, step: int) -> None:
        if not 0 <= step < self.num_steps:
            raise SettingsError(f"{self.title} has no time step {step}")

    def select_searched(self, features: Features) -> Features:
        """Return only the array or layer `array_key`, if it is set. Search reads the first array of the result."""
        return select_array(self.output, features, self.array_key) if self.array_key else features

    @cached_property
    def lanes(self) -> LaneBuilder:
        """The builder of the timeline lanes. Raises OutputError, or ValueError if there is nothing to draw."""
        return LaneBuilder(self.features)

    @cached_property
    def instant_seconds(self) -> list[float]:
        """The sorted times of the steps without a duration, which only a `VideoModel` saves."""
        if self.metadata and self.metadata.is_from_video_model:
            with log_and_ignore(OutputError, log, "Cannot read the times of %s", self.title):
                features = self.output.load()
                return sorted(set(features.start_seconds[features.start_seconds == features.end_seconds].tolist()))
        return []

    def get_frame_seconds(self, start: float, end: float) -> float:
        """Return the time of the frame that represents a time step.

        At a fixed sampling rate, the embedded frame is in the middle of its step. With `keyframes` or `min_change`, a
        step lasts until the next kept frame, so the embedded frame is at the step's start.
        """
        settings = self.metadata.provenance.settings if self.metadata else {}
        # Shrink the step to the interval from which its frame was sampled, and then take the middle.
        if starts_with_frame(settings):
            end = start
        elif settings.get("min_change") and not settings.get("per"):
            fps = settings.get("extraction_fps")
            end = min(end, start + 1 / fps) if fps else start
        middle = (start + end) / 2
        if middle < self.video.seconds:
            return middle
        return (start + self.video.limit_end(start, end)) / 2  # the last step may extend beyond the video

    def unload(self) -> None:
        """Drop the cached features, which stay in memory if their format cannot be memory-mapped."""
        for name in ("features", "lanes"):
            self.__dict__.pop(name, None)


@dataclass(eq=False)
class VideoItem:
    """A video with its finished, failed and pending features."""

    name: str  # in the viewer, the file name with as many parent folders as make it unique
    location: str  # the current path or URL; empty without metadata
    is_missing: bool = False
    id: int = 0  # in the viewer
    features: list[FeatureItem] = field(default_factory=list)
    failures: dict[str, str] = field(default_factory=dict)  # the last error, by model
    # For each pending feature, by title: the process that is extracting it, or "" if none is.
    unfinished: dict[str, str] = field(default_factory=dict)
    fps: float | None = None
    seconds: float = 0  # the duration according to the metadata, or 0
    has_duration: bool = False  # False if `seconds` is unknown, or only the end of the audio
    unusable: dict[str, str] = field(default_factory=dict)  # set by the viewer: why a feature is left out, by title
    unusable_models: set[str] = field(default_factory=set)  # the `model` of each of those features

    @property
    def key(self) -> str:
        """The video's identifier in segment tables."""
        return self.location or self.name

    @property
    def folder(self) -> str:
        return PurePath(self.location).parent.name

    @property
    def path(self) -> Path | None:
        """The local file, if it still exists."""
        path = Path(self.location)
        return path if self.location and not is_remote(self.location) and source_exists(path) else None

    def add_feature(self, item: FeatureItem) -> None:
        self.features.append(item)
        if item.metadata:
            source = item.metadata.source
            self.fps = self.fps or source.fps or None
            self.seconds = max(self.seconds, source.duration_seconds or 0)
            self.has_duration |= bool(source.fps and source.duration_seconds)

    def mark_unusable(self, item: FeatureItem, reason: str) -> None:
        self.unusable[item.title] = reason
        self.unusable_models.add(item.model)

    def limit_end(self, start: float, end: float) -> float:
        """Clamp the end of a time range to the video's duration. The last time step may extend beyond the video."""
        return min(end, self.seconds) if start < self.seconds else end

    def extend_instant(self, start: float, end: float, instants: Sequence[float] = ()) -> tuple[float, float]:
        """Return a time range that `cut` accepts: one without a duration lasts for one frame.

        `fps` is only an average, so the range ends early at the next of the sorted `instants`, or of the saved ones.
        """
        if abs(end - start) > MAX_ROUNDING_SECONDS or not is_empty_range(start, end):
            return start, end
        duration = 1 / (self.fps or INSTANT_FPS)
        tolerance = min(ROUNDING_TOLERANCE_SECONDS, duration / 4)
        if self.seconds and abs(start - self.seconds) <= tolerance:  # at the very end, the last frame is displayed
            return max(0, self.seconds - duration), self.seconds
        end = self.limit_end(start, start + duration)
        for times in (instants, *(item.instant_seconds for item in self.features)):
            following = bisect_right(times, start + tolerance)
            if following < len(times) and times[following] <= end + tolerance:
                end = times[following]
        return start, end


@lru_cache(maxsize=1)  # the caches of query models have the item as their key
def create_item(output: SavedOutput) -> FeatureItem:
    """Return the search item of a single output."""
    folder, _ = split_location(output.files[0])
    return FolderItems(OutputIndex(folder, [output])).features[0]


class FolderItems:
    """The videos and outputs of an `OutputIndex`, as search items. All time ranges of a file share one `VideoItem`.

    Args:
        is_lazy: Create the items of a video only when `get` requests one of its outputs.
        key: The array or the layer to search, in the outputs that have it.

    Attributes:
        videos: By `SavedVideo.file_key`.
        features: In file order. An output that is saved in several formats or under several names counts once.
    """

    def __init__(self, index: OutputIndex, *, is_lazy: bool = False, key: str | None = None) -> None:
        self.index = index
        self.key = key
        self._default_keys: dict[Hashable, str] = {}  # by model and the keys of its arrays
        self.videos: dict[Hashable, VideoItem] = {}
        self.features: list[FeatureItem] = []
        self._by_position: dict[int, FeatureItem] = {}  # in the index's listing
        self._spaces: dict[Hashable, EmbeddingSpace] = {}
        if not is_lazy:
            self._add_all(index.outputs)

    def get(self, position: int) -> FeatureItem:
        """Return the item of the output at a position in the folder's listing. The item is created if necessary."""
        if position not in self._by_position:
            videos = self.index.listing.list_videos([position])
            self._add_all(output for video in videos for output in video.all_outputs)
        return self._by_position[position]

    @cached_property
    def transcripts(self) -> list[FeatureItem]:
        return [
            self.get(position) for position, output in self._iter_chosen() if get_traits(output.feature).finds_words
        ]

    def list_spaces(self) -> list[SpaceItems]:
        """Group the searchable outputs by embedding space, with one output per video and model."""
        positions: dict[str, list[int]] = {}
        searchable = set[str]()  # decided per space, because one video's array may have the shape of flow by chance
        for position, output in self._iter_chosen():
            space = self.get_space(output)
            if space.is_searchable:
                searchable.add(space.key)
            if output.entry.num_steps:
                positions.setdefault(space.key, []).append(position)
        return [SpaceItems(self, group) for key, group in positions.items() if key in searchable]

    def _iter_chosen(self) -> Iterator[tuple[int, SavedOutput]]:
        listing = self.index.listing
        unchosen = listing.find_unchosen()
        return ((index, output) for index, output in enumerate(listing.outputs) if index not in unchosen)

    def _add_all(self, outputs: Iterable[SavedOutput]) -> None:
        for output in outputs:
            saved_video = self.index.get_video(output)
            is_chosen = output in saved_video.outputs.values()
            is_new = self.index.listing.get_position(output) not in self._by_position
            if is_new and (is_chosen or output in drop_copies(saved_video.all_outputs)):
                self._add(output, self._get_or_add_video(saved_video), is_chosen)

    def _get_or_add_video(self, video: SavedVideo) -> VideoItem:
        key = video.file_key
        if key not in self.videos:
            self.videos[key] = VideoItem(video.name, video.path if video.sources else "", video.is_missing)
        return self.videos[key]

    def _add(self, output: SavedOutput, video: VideoItem, is_chosen: bool) -> None:
        """Wrap an output in a `FeatureItem`, and register it with this folder and with its video."""
        embedding_space = self.get_space(output)
        item = FeatureItem(
            get_index_key(output, embedding_space.array_key),
            output,
            output.stored_metadata,
            video,
            embedding_space.key,
            embedding_space.dim,
            embedding_space.is_searchable,
            is_chosen,
            embedding_space.array_key,
        )
        self.features.append(item)
        self._by_position[self.index.listing.get_position(output)] = item
        video.add_feature(item)

    def get_space(self, output: SavedOutput) -> EmbeddingSpace:
        entry = output.entry
        if not entry.kind_text:  # no metadata
            return EmbeddingSpace(output.feature)
        key = entry.kind_text, entry.num_steps == 0
        if key not in self._spaces:
            self._spaces[key] = EmbeddingSpace.from_output(output, self._choose_key(output))
        return self._spaces[key]

    def _choose_key(self, output: SavedOutput) -> str:
        """Return the requested key if the output has it, or else a default that all outputs of the model share."""
        shapes = output.metadata.shapes
        if self.key is not None and self.key in list_keys(output):
            return self.key
        model = output.model_label, frozenset(shapes)
        if model not in self._default_keys and output.num_steps:
            self._default_keys[model] = self._find_default_key(output)
        return self._default_keys.get(model, next(iter(shapes)))

    def _find_default_key(self, output: SavedOutput) -> str:
        """Return the key of the array to search by default.

        If the output is damaged, other outputs with the same model and settings are tried.
        """
        alike = (other for other in self.index.listing.outputs if other.entry.kind_text == output.entry.kind_text)
        for candidate in chain([output], alike):
            with log_and_ignore(OutputError, log, "Cannot read the types of %s", candidate.name):
                return candidate.choose_default_key()
        return next(iter(output.metadata.shapes))


@dataclass(frozen=True)
class SpaceItems:
    """The outputs of one embedding space, by their positions in the listing."""

    items: FolderItems
    positions: list[int]
    first_index: int = 0  # in `positions`

    @property
    def first(self) -> FeatureItem:
        """The output with whose settings queries are embedded."""
        return self.items.get(self.positions[self.first_index])

    def with_example(self, provenance: Provenance) -> SpaceItems:
        """Return the same outputs, of which `first` has this provenance."""
        provenances = (output.entry.kind.provenance for output in self.outputs)
        return replace(self, first_index=next(index for index, one in enumerate(provenances) if one == provenance))

    @property
    def outputs(self) -> list[SavedOutput]:
        return [self.items.index.listing.outputs[position] for position in self.positions]


def list_keys(output: SavedOutput) -> list[str]:
    """Return the keys of the arrays and layers that can be searched."""
    return [*output.metadata.shapes, *list_layers(output)]


def get_index_key(output: SavedOutput, array_key: str = "") -> str:
    """Return the key in the index cache for an output's first array, or for another array or layer."""
    return short_hash(f"{output.version} {array_key}" if array_key else output.version)


def format_title(model: str, segment: Segment | None) -> str:
    return model if segment is None else f"{model} {segment.describe()}"
