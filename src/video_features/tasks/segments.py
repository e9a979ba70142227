"""Tells extractors where the segments of a video come from: its shots, or a user's table."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from pathlib import PurePath
from typing import Any

from .. import registry
from ..errors import MediaError, OutputError, SettingsError
from ..extraction import Extractor
from ..features.vectors import SHOTS
from ..locations import Location, address_of, joined, public
from ..media import MediaSource
from ..outputs.find import outputs_in
from ..settings import FeatureSettings
from ..settings.declare import segmentation_of
from ..storage.whole import digest
from ..timeline.segments import Segment
from .lists import read_list

INHERITED = ("runtime", "video_stream", "decoder")  # by shots that nobody has named, from the feature that needs them


def with_shots(features: Mapping[str, FeatureSettings], root: Location | None = None) -> dict[str, FeatureSettings]:
    """Return the features of a run, and before them `shots` if one needs these.

    root: the output folder. Shots that are there keep their settings
    """
    for settings in features.values():
        if segmentation_of(settings)[0] == SHOTS and SHOTS not in features:
            inherited = {name: getattr(settings, name) for name in INHERITED if hasattr(settings, name)}
            saved = _saved_settings(root)
            if "video_stream" in inherited:  # another stream has other cuts
                saved.pop("video_stream", None)
            return {SHOTS: registry.family(SHOTS).Settings(**inherited | saved), **features}
    return dict(features)


def _saved_settings(root: Location | None) -> dict[str, Any]:
    with suppress(OutputError):
        for output in outputs_in(joined(root, SHOTS)) if root is not None else ():
            if output.feature == SHOTS:
                return {"decoder": "cpu", **output.known["settings"]}  # the default is not recorded
    return {}


def extractors(features: Mapping[str, FeatureSettings], *, predict: bool) -> list[Extractor]:
    """Build the extractor of each feature, without weights. Raises SettingsError if a table cannot be read."""
    built = {name: registry.family(name).build(own, predict=predict) for name, own in with_shots(features).items()}
    for extractor in built.values():
        if (segments := segmentation_of(extractor.settings)[0]) == SHOTS:
            extractor.shots = built[SHOTS]
        elif segments is not None:
            extractor.table = Table(segments)
    return [built[name] for name in features]


class Table:
    """The parts of videos in a file. See `SegmentTable`."""

    def __init__(self, file: str) -> None:
        try:
            videos = read_list(file)
        except SettingsError as error:
            reason = str(error).replace("file_with_video_paths=", "segments=", 1)
            raise SettingsError(
                f"{reason}; expected {SHOTS}, or a table of path, start_seconds and end_seconds"
            ) from None
        self._file, self._segments = file, defaultdict[str, list[Segment]](list)
        for video in videos:
            is_name = PurePath(video.path).name == video.path and not os.path.lexists(video.path)
            address = video.path if is_name else public(address_of(video.path))
            self._segments[address].append(video.segment or Segment())
        self.name = f"table {digest(str(sorted(video.location for video in videos)), 16)}"

    def of(self, source: MediaSource) -> list[Segment]:
        path = PurePath(source.location)
        names = dict.fromkeys((public(source.identity.address), path.name, path.stem))
        if found := [segment for name in names for segment in self._segments.get(name, ())]:
            return found
        raise MediaError(
            f"{source.location}: segments={self._file} has no row with its path, or with its name alone; "
            "add one, or leave the video out"
        )
