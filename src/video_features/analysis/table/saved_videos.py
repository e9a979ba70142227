"""Groups the outputs of a folder by video."""

from __future__ import annotations

import logging
import shlex
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property

from ...errors import OutputError, SettingsError, pluralize
from ...media.timeline.segments import Segment
from ...outputs.provenance import SourceMetadata
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.discovery import iter_outputs
from ...outputs.readers.index import open_index
from ...results import Features
from ...results.quality_measures import QUALITY
from ...results.vectors import SHOTS
from ...storage.locations import Location, display_location, split_location

log = logging.getLogger(__name__)

HEADER_TOLERANCE_SECONDS = 0.2  # the last time step may extend beyond the video
VideoKey = tuple[str, Segment | None]


@dataclass
class SavedVideo:
    """A video, or the time range of it that was extracted, with its outputs by model label."""

    path: str
    segment: Segment | None
    outputs: dict[str, SavedOutput] = field(default_factory=dict)

    @property
    def source(self) -> SourceMetadata:
        """The properties of the video track or, if only audio was read, of the audio track."""
        sources = (output.metadata.source for output in self.outputs.values())
        # Legacy outputs lack `transposed`.
        return max(sources, key=lambda one: (bool(one.transposed), one.width is not None, one.fps is not None))


class LoadedVideo:
    """Reads each output of a video at most once. Dropping this object frees the arrays."""

    def __init__(self, saved: SavedVideo) -> None:
        self.saved = saved
        self._features: dict[str, Features] = {}

    def get(self, label: str) -> Features | None:
        if label in self.saved.outputs and label not in self._features:
            self._features[label] = self.saved.outputs[label].load()
        return self._features.get(label)

    @cached_property
    def end_seconds(self) -> float:
        """The declared end of the video, or that of its last time step if the header lacks it or is too short."""
        declared = self.saved.source.duration_seconds
        labels = self.saved.outputs if declared is None else (SHOTS, QUALITY)  # the others may be slow to load
        last = max((float(one.end_seconds.max()) for one in map(self.get, labels) if one), default=0.0)
        return declared if declared is not None and last <= declared + HEADER_TOLERANCE_SECONDS else last


class SavedRun:
    """The videos of an output folder. Raises OutputError if it has none, or mixes settings for one video.

    Attributes:
        by_label: The outputs of each feature and model, such as `clip ViT-B/32`.
    """

    def __init__(self, root: Location) -> None:
        self.root = root
        self.by_label: dict[str, list[SavedOutput]] = {}
        videos: dict[VideoKey, SavedVideo] = {}
        for output in iter_outputs(root):
            if output.stored_metadata is None:
                raise OutputError(
                    f"{display_location(output.files[0])}: has no metadata that names its video, like all outputs of "
                    "v-iashin/video_features; extract the video again with `extract --overwrite`"
                )
            key, provenance = (output.source, output.metadata.source.segment), output.metadata.provenance
            first = videos.setdefault(key, SavedVideo(*key)).outputs.setdefault(provenance.model_label, output)
            if first is output:
                self.by_label.setdefault(provenance.model_label, []).append(output)
            elif first.metadata.provenance.get_fingerprint() != provenance.get_fingerprint():  # not just another format
                folders = " and ".join(display_location(split_location(one.files[0])[0]) for one in (first, output))
                raise OutputError(f"{folders} have {output.source} with different settings; pass the folder of one run")
        if not videos:
            raise OutputError(
                f"{self.name}: no saved features; if these are videos, {self.suggest('shots,quality', 'run')}"
            )
        self.videos = sorted(videos.values(), key=lambda video: (video.path, (video.segment or Segment()).start))

    @property
    def name(self) -> str:
        return display_location(self.root)

    def find_labels(self, selector: str | None) -> list[str]:
        return [label for label, outputs in self.by_label.items() if outputs[0].matches(selector)]

    def choose_label(self, labels: Iterable[str], purpose: str) -> str:
        """Return the only label. Raises SettingsError if there are several."""
        label, *others = labels
        if others:
            choices = " or ".join(f'--feature "{choice}"' for choice in (label, *others))
            raise SettingsError(f"{self.name} has several features for {purpose}; choose one with {choices}")
        return label

    def suggest(self, features: str, folder: str | None = None) -> str:
        return f"first run `video-features extract {features} VIDEOS -o {shlex.quote(folder or self.name)}`"

    def warn_if_incomplete(self, label: str, consequence: str) -> None:
        if missing := len(self.videos) - len(self.by_label[label]):
            log.warning("no %s for %d of %s: %s", label, missing, pluralize(len(self.videos), "video"), consequence)

    def warn_about_unfinished(self) -> None:
        most_complete = max(self.by_label.values(), key=len)
        if len(most_complete) == len(self.videos) and (
            count := open_index(self.root).count_unfinished(most_complete[0].model_label)
        ):
            message = "no rows for %s that failed or did not finish; see `video-features status %s`"
            log.warning(message, pluralize(count, "video"), shlex.quote(self.name))
