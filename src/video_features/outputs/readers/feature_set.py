"""`FeatureSet`: the outputs of one model in an output folder, as the input to analysis."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from ...errors import OutputError, SettingsError
from ...messages import Hint, Message, either
from ...results.vectors import get_vector_dim
from ...settings import unknown_name_message
from ...storage.paths.locations import Location, display_location
from ..provenance import Provenance
from .base import SavedOutput

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class FeatureSet:
    """The outputs of one model below `root`, one per video, in file order."""

    root: Location
    videos: Sequence[SavedOutput]
    count_unfinished: Callable[[str], int] | None = field(default=None, repr=False, compare=False)

    @property
    def provenance(self) -> Provenance:
        return self.videos[0].metadata.provenance

    @cached_property
    def unique_names(self) -> dict[SavedOutput, str]:
        """The output name of each video, or its path if several videos share that name."""
        counts = Counter(video.name for video in self.videos)
        return {video: video.name if counts[video.name] == 1 else video.source for video in self.videos}

    def resolve_key(self, requested: str | None) -> str:
        """Return the requested array key, by default the first. Raises SettingsError unless all videos have it."""
        all_shapes = [video.metadata.shapes for video in self.videos]
        keys = [key for key in all_shapes[0] if all(key in shapes for shapes in all_shapes)]
        if not keys or requested not in (None, *keys):
            raise SettingsError(f"{display_location(self.root)}: {unknown_name_message('key', requested, keys)}")
        report_reduced_outputs(self.videos[0], requested)
        return requested or keys[0]

    def get_embedding_dim(self, key: str) -> int:
        """Raises OutputError if the videos have different dimensions."""
        dim, *others = {get_vector_dim(video.metadata.shapes[key]) for video in self.videos}
        if others:
            root = display_location(self.root)
            raise OutputError(f"{root}: has embeddings of dimension {dim} and {others[0]}; pass a folder of one run")
        return dim

    def count_missing(self) -> int:
        """Return how many videos of the logged runs have no output, because they failed or are still pending."""
        return 0 if self.count_unfinished is None else self.count_unfinished(self.provenance.model_label)


def report_reduced_outputs(output: SavedOutput, key: str | None = None) -> None:
    """Log how an output with several layers or modules is reduced to the one vector per step that analysis needs."""
    provenance = output.metadata.provenance
    first, *others = output.metadata.shapes
    layers = provenance.settings.get("layers")
    if layers == "all" or (isinstance(layers, list) and len(layers) > 1):
        log.info("%s: using the mean of its layers; `extract --layer` saves a single one", provenance.model_label)
    elif key is None and others and provenance.settings.get("modules"):
        hint = either(Hint("choose another with {key}"), "extract a module alone to use it instead")
        log.info(Message("{}: using the first of its modules, {}", provenance.model_label, first, hints=[hint]))


def get_single_feature_set(feature_sets: dict[str, FeatureSet], among: Collection[str] = ()) -> FeatureSet:
    """Return the only set, or the only set with a label in `among`. Raises SettingsError if there are several."""
    preferred = {label: feature_set for label, feature_set in feature_sets.items() if label in among}
    feature_sets = preferred or feature_sets
    (label, feature_set), *others = feature_sets.items()
    if others:
        root = display_location(feature_set.root)
        raise SettingsError(
            f"{root} has {' and '.join(feature_sets)}", hints=[Hint("choose one, such as {feature}", feature=label)]
        )
    return feature_set
