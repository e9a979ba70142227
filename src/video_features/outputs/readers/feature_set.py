"""`FeatureSet`: the outputs of one model in an output folder, as the input to analysis."""

import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from ...errors import OutputError, SettingsError, escape_unprintable, pluralize
from ...messages import Hint, Message, either, name_choices
from ...results.selectors import ModelLabel, name_model, name_models
from ...results.vectors import get_vector_dim
from ...settings import unknown_name_message
from ...storage.paths.locations import Location, display_location
from ..comparison.one_kind import check_one_kind
from ..provenance import Provenance
from .base import SavedOutput
from .unfinished_videos import UnfinishedVideo, describe_count

log = logging.getLogger(__name__)

VARYING_SHAPES_HINT = Hint("choose an array whose last axis has the same length for all videos, with {key}")


@dataclass(frozen=True)
class FeatureSet:
    """The outputs of one model below `root`, one per video, in file order."""

    root: Location
    videos: Sequence[SavedOutput]
    list_unfinished: Callable[[Collection[str]], list[UnfinishedVideo]] | None = field(
        default=None, repr=False, compare=False
    )
    check_no_choice: Callable[[str], None] | None = field(default=None, repr=False, compare=False)

    @property
    def provenance(self) -> Provenance:
        return self.videos[0].metadata.provenance

    def check_one_kind(self) -> Provenance:
        """Return the settings that give the values of all videos. Raises OutputError if there are none."""
        if self.check_no_choice is not None:
            self.check_no_choice(self.videos[0].model_label)
        return check_one_kind(self.videos, display_location(self.root))

    @cached_property
    def unique_names(self) -> dict[SavedOutput, str]:
        """The output name of each video, or its path if several videos share that name."""
        counts = Counter(video.name for video in self.videos)
        return {video: video.name if counts[video.name] == 1 else video.source for video in self.videos}

    def resolve_key(self, requested: str | None) -> str:
        """Return the requested array key, or the default key. Raises SettingsError unless all videos have it."""
        all_shapes = [video.metadata.shapes for video in self.videos]
        keys = [key for key in all_shapes[0] if all(key in shapes for shapes in all_shapes)]
        if not keys or requested not in (None, *keys):
            raise SettingsError(f"{display_location(self.root)}: {unknown_name_message('key', requested, keys)}")
        key = requested or self.videos[0].choose_default_key()
        report_averaged_layers(self.videos[0])
        return key if key in keys else keys[0]

    def describe_unmeasured(self, key: str) -> list[str]:
        """Return a warning if a `VideoModel` returned NaN for time steps of this array."""
        affected = [video for video in self.videos if video.count_measured(key) < video.num_steps]
        if not affected:
            return []
        steps = pluralize(sum(video.num_steps - video.count_measured(key) for video in affected), "time step")
        example = escape_unprintable(affected[0].source)
        return [f"skipped {steps} with NaN in {key}, in {pluralize(len(affected), 'video')}, such as {example}"]

    def drop_unmeasured(self, key: str) -> FeatureSet:
        """Return the set without the videos whose time steps all have NaN. Raises OutputError if no video remains."""
        videos = [video for video in self.videos if video.count_measured(key)]
        if not videos:
            raise OutputError(
                f"{display_location(self.root)}: every time step of {key} has NaN",
                hints=[either(Hint("choose another array with {key}"), "return start_seconds and end_seconds")],
            )
        return replace(self, videos=videos)

    def get_embedding_dim(self, key: str) -> int:
        """Return the embedding dimension of the array `key`. Raises OutputError if it differs between videos."""
        dim, *others = {get_vector_dim(video.metadata.shapes[key]) for video in self.videos}
        if others:
            root = display_location(self.root)
            hint = VARYING_SHAPES_HINT if self.videos[0].metadata.is_from_video_model else "pass a folder of one run"
            raise OutputError(f"{root}: has embeddings of dimension {dim} and {others[0]}", hints=[hint])
        return dim

    def count_missing(self) -> int:
        """Return how many videos of the logged runs have no output, because they failed or are still pending."""
        return len({one.video.key() for one in self._list_missing()})

    def describe_missing(self) -> str | None:
        """Return the count of `count_missing` with examples and their causes, or None if it is 0."""
        missing = self._list_missing()
        return describe_count(missing) if missing else None

    def _list_missing(self) -> list[UnfinishedVideo]:
        return [] if self.list_unfinished is None else self.list_unfinished([self.provenance.model_label])


def report_averaged_layers(output: SavedOutput) -> None:
    """If an output holds several layers of a model, log that the analysis uses the mean of the layers."""
    provenance = output.metadata.provenance
    layers = provenance.settings.get("layers")
    if layers == "all" or (isinstance(layers, list) and len(layers) > 1):
        name = name_model(provenance.model_label)
        log.info("%s: using the mean of its layers; `extract --layer` saves a single layer", name)


def report_other_texts(outputs: Iterable[SavedOutput], action: str) -> None:
    """Log how to choose the texts of other models, if there are any. `action` is what is done with the transcripts."""
    labels = sorted({output.model_label for output in outputs if output.has_model_texts})
    if labels:
        hint = Hint("for the other saved texts, use {}", name_choices("feature", name_text_models(labels)))
        log.info(Message("{} only the transcripts", action, hints=[hint]))


def name_text_models(labels: Collection[str]) -> list[str]:
    """Return a name that selects each label among these: its feature or, if labels share the feature, the label."""
    features = [ModelLabel.parse(label).feature for label in labels]
    return [label if features.count(feature) > 1 else feature for label, feature in zip(labels, features, strict=True)]


def describe_default_key(keys: Collection[str], key: str) -> list[str]:
    """Return a message that names the array in use, if an output has several arrays, the `keys`.

    An array named `embedding` is the choice that users expect, and gets no message.
    """
    if len(keys) == 1 or key == "embedding":
        return []
    return [Message("using {} out of {}", key, " and ".join(keys), hints=[Hint("choose another with {key}")])]


def get_single_feature_set(feature_sets: dict[str, FeatureSet], among: Collection[str] = ()) -> FeatureSet:
    """Return the only feature set. Raises SettingsError if the user has to choose between several.

    If some sets have a model label that is in `among`, the other sets are ignored.
    """
    preferred = {label: feature_set for label, feature_set in feature_sets.items() if label in among}
    feature_sets = preferred or feature_sets
    feature_set, *others = feature_sets.values()
    if others:
        root = display_location(feature_set.root)
        names = name_models(feature_sets)
        hint = Hint("choose one, such as {feature}", feature=names[0])
        raise SettingsError(f"{root} has {' and '.join(names)}", hints=[hint])
    return feature_set
