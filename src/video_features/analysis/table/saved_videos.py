"""The outputs that a table is computed from, and messages about missing outputs."""

import logging
import re
from collections.abc import Iterable
from functools import cached_property

from ...errors import OutputError, SettingsError, pluralize
from ...messages import Hint, name_choices, shell_quote
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.saved_videos import SavedVideo
from ...outputs.source_metadata import SourceMetadata
from ...results import Features
from ...results.quality_measures import QUALITY
from ...results.selectors import name_model, name_models
from ...results.vectors import SHOTS
from ...storage.paths.locations import display_location

log = logging.getLogger(__name__)

HEADER_TOLERANCE_SECONDS = 0.2  # the last time step may extend beyond the video


class LoadedVideo:
    """Reads each output of a video at most once. Dropping this object frees the arrays."""

    def __init__(self, saved_video: SavedVideo) -> None:
        self.saved_video = saved_video
        self._features: dict[str, Features] = {}

    def get(self, label: str) -> Features | None:
        if label in self.saved_video.outputs and label not in self._features:
            self._features[label] = self.saved_video.outputs[label].load()
        return self._features.get(label)

    @property
    def source(self) -> SourceMetadata:
        """The properties of the video track or, if only audio was read, of the audio track."""
        sources = (output.metadata.source for output in self.saved_video.outputs.values())
        # Prefer the most complete metadata. Audio outputs have no frame size, and legacy outputs have no `transposed`.
        return max(
            sources, key=lambda source: (bool(source.transposed), source.width is not None, source.fps is not None)
        )

    @cached_property
    def end_seconds(self) -> float:
        """The video's declared duration, or the end of its last time step if the duration is unknown or too short."""
        declared = self.source.duration_seconds
        labels = self.saved_video.outputs if declared is None else (SHOTS, QUALITY)  # embeddings may be slow to load
        loaded = [self.get(label) for label in labels]
        last = max((float(features.end_seconds.max()) for features in loaded if features), default=0.0)
        return declared if declared is not None and last <= declared + HEADER_TOLERANCE_SECONDS else last


class SavedRun:
    """The saved features from which a table is built. Raises OutputError if no output has metadata.

    Attributes:
        by_label: The outputs of each feature and model, such as `clip ViT-B/32`.
        reported_labels: The labels that warnings are about: those of `feature`, and any that the rows depend on.
    """

    def __init__(self, index: OutputIndex, feature: str | None, where: str | None) -> None:
        """Group the outputs by model, such as `clip ViT-B/32`. Raises OutputError if no output has metadata."""
        # Ignore arrays without metadata, provided that some output has metadata.
        self.index = index.without_stray_arrays(of_any_model=True)
        for output in self.index.outputs:
            if output.stored_metadata is None:
                raise OutputError(
                    f"{display_location(output.files[0])}: has no metadata that names its video, like all outputs of "
                    "v-iashin/video_features",
                    hints=["extract the video again with `extract --overwrite`"],
                )
        self.by_label = {label: feature_set.videos for label, feature_set in self.index.select().items()}
        for label in self.by_label:
            self.index.check_no_choice(label)
        if not self.by_label:
            advice = self.suggest_extraction("shots,quality", "run")
            raise OutputError(f"{self.name}: no saved features; if these are videos, {advice}")
        self.reported_labels = set(self.find_labels(feature))
        self._where = where or ""
        self._checked_labels: set[str] = set()

    @property
    def name(self) -> str:
        return self.index.name

    def find_labels(self, selector: str | None) -> list[str]:
        return [label for label, outputs in self.by_label.items() if outputs[0].matches(selector)]

    def narrow_labels(self, labels: list[str], selector: str | None) -> list[str]:
        """Return the model labels that match `selector`. If none matches, return all of `labels`."""
        if selector in labels:  # an exact label wins, since a user's own `caption` has no model name to choose it by
            return [selector]
        selected = self.find_labels(selector)
        return [label for label in labels if label in selected] or labels

    def choose_label(self, labels: Iterable[str], purpose: str) -> str:
        """Return the only label. Raises SettingsError if there are several."""
        label, *others = labels
        if others:
            choices = name_choices("feature", name_models([label, *others]))
            raise SettingsError(
                f"{self.name} has several features for {purpose}", hints=[Hint("choose one with {}", choices)]
            )
        return label

    def check_one_kind(self, label: str) -> None:
        """Raise OutputError if the numbers of a model's videos cannot share a column."""
        self.index.check_one_kind(label)

    def suggest_extraction(self, features: str, folder: str | None = None) -> str:
        return f"first run `video-features extract {features} VIDEOS -o {shell_quote(folder or self.name)}`"

    def warn_about_columns(self, label: str, columns: Iterable[str], consequence: str) -> None:
        """Like `warn_if_incomplete`, unless the user has chosen another feature and filters by none of `columns`."""
        is_filtered = any(re.search(rf"(?<!\w){re.escape(name)}(?!\w)", self._where, re.IGNORECASE) for name in columns)
        if is_filtered or label in self.reported_labels:
            self.warn_if_incomplete(label, consequence)

    def warn_if_incomplete(self, label: str, consequence: str) -> None:
        """Warn, once per label, if some videos lack its feature."""
        missing = len(self.index.videos) - len(self.by_label[label])
        if missing and label not in self._checked_labels:
            videos = pluralize(len(self.index.videos), "video")
            log.warning("no %s for %d of %s: %s", name_model(label), missing, videos, consequence)
        self._checked_labels.add(label)
        self.reported_labels.add(label)
