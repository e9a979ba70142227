"""`OutputListing`: the outputs of a folder, which are grouped into videos only as far as a question needs it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from ....storage import open_storage
from ....storage.paths.locations import Location
from ...legacy_fingerprints import LegacyFingerprints
from ...provenance import Provenance
from ..base import SavedOutput
from .output_lookup import OutputLookup
from .saved_videos import SavedVideo, choose_outputs, describe_settings, group_by_video

BATCH_OUTPUTS = 500  # grouped at once by a pass over the folder, which then drops their videos
MAX_RELATED = 1000  # if one question concerns more outputs, as with `1/video.mp4`, `2/video.mp4`, all are grouped
MAX_BATCH_RELATED = 20 * BATCH_OUTPUTS  # likewise


@dataclass
class _Groups:
    """Videos by the positions of their outputs. See `choose_outputs` for `other_settings`."""

    videos: dict[int, SavedVideo] = field(default_factory=dict)
    positions: dict[SavedOutput, int] = field(default_factory=dict)
    other_settings: dict[str, tuple[SavedOutput, SavedOutput]] = field(default_factory=dict)


class OutputListing:
    """Outputs are addressed by their position in `outputs`, which have the paths that they were saved with.

    Attributes:
        is_complete: Whether all outputs have been grouped.
    """

    def __init__(self, root: Location, outputs: Sequence[SavedOutput]) -> None:
        self.outputs = outputs
        self.is_complete = False
        self._fingerprints = LegacyFingerprints(open_storage(root))
        self.lookup = OutputLookup([output.entry for output in outputs], self._fingerprints)
        self._kept = _Groups()

    @cached_property
    def all_videos(self) -> list[SavedVideo]:
        positions = range(len(self.outputs))
        self._keep(positions)
        self.is_complete = True
        return list(dict.fromkeys(self._kept.videos[position] for position in positions))

    def list_videos(self, positions: Iterable[int]) -> list[SavedVideo]:
        """Return the videos of some outputs, and the related ones. Each video is always the same object."""
        related = sorted(positions) if self.is_complete else self.lookup.with_related(positions)
        if len(related) > MAX_RELATED:
            _ = self.all_videos
        self._keep(related)
        return list(dict.fromkeys(self._kept.videos[position] for position in related))

    def get_video(self, output: SavedOutput) -> SavedVideo:
        """Return the video of an output of `all_videos` or `list_videos`."""
        return self._kept.videos[self._kept.positions[output]]

    def get_position(self, output: SavedOutput) -> int:
        return self._kept.positions[output]

    def iter_current_outputs(self, positions: Sequence[int]) -> Iterator[SavedOutput]:
        """Yield outputs with the current paths of their videos, except for the copies under former names."""
        for position, groups in self._iter_grouped(positions):
            outputs = groups.videos[position].all_outputs
            yield from (output for output in outputs if groups.positions[output] == position)

    def iter_displaced_videos(self) -> Iterator[SavedVideo]:
        """Yield the videos that may have been moved, changed or deleted, some of them more than once."""
        return (groups.videos[position] for position, groups in self._iter_grouped(self._displaced))

    @cached_property
    def unchosen(self) -> set[int]:
        """The outputs that are not among `SavedVideo.outputs`, because their video has another one of their model."""
        return {
            position
            for position, groups in self._iter_grouped(self.lookup.list_contested())
            if position not in map(groups.positions.get, groups.videos[position].outputs.values())
        }

    @cached_property
    def other_settings(self) -> dict[str, tuple[SavedOutput, SavedOutput]]:
        """For each model of which a video has outputs with different settings, the chosen one and another."""
        labels = {(provenance.model_label, describe_settings(provenance)) for provenance, _ in self._provenances}
        if len(labels) == len(dict(labels)):
            return {}
        examples = {}
        for _, groups in self._iter_grouped(self.lookup.list_contested()):
            examples.update(groups.other_settings)
        return examples

    @cached_property
    def _displaced(self) -> list[int]:
        return self.lookup.list_displaced()

    def _iter_grouped(self, positions: Sequence[int]) -> Iterator[tuple[int, _Groups]]:
        """Yield each position with groups that have its video. Memory is bounded by a batch."""
        for start in range(0, len(positions), BATCH_OUTPUTS):
            batch = positions[start : start + BATCH_OUTPUTS]
            related = [] if self.is_complete else self.lookup.with_related(batch)
            if len(related) > MAX_BATCH_RELATED:
                _ = self.all_videos
            groups = self._kept
            if not self.is_complete:
                groups = _Groups()
                self._add(groups, {self.outputs[position].copy(): position for position in related})
            for position in batch:
                yield position, groups

    def _keep(self, related: Iterable[int]) -> None:
        new = {self.outputs[position]: position for position in related if position not in self._kept.videos}
        if new:
            self._add(self._kept, new)

    def _add(self, groups: _Groups, positions: dict[SavedOutput, int]) -> None:
        videos = group_by_video(positions, self._fingerprints)
        groups.other_settings.update(choose_outputs(videos, self._get_rank))
        groups.positions.update(positions)
        by_position = {}
        for video in videos:
            for output in (*video.all_outputs, *video.former_outputs):
                by_position[positions[output]] = video
        groups.videos.update(by_position)  # at once: other threads take a position in it to be done, with its relatives

    def _get_rank(self, provenance: Provenance) -> int:
        """The most common settings come first."""
        return self._ranks[describe_settings(provenance)]

    @cached_property
    def _ranks(self) -> dict[tuple[str, str], int]:
        counts = Counter[tuple[str, str]]()
        for provenance, count in self._provenances:
            counts[describe_settings(provenance)] += count
        return {settings: rank for rank, (settings, _) in enumerate(counts.most_common())}

    @cached_property
    def _provenances(self) -> list[tuple[Provenance, int]]:
        """The provenance of each kind of output, with the number of its outputs."""
        entries = [output.entry for output in self.outputs if output.entry.kind_text]
        counts = Counter(entry.kind_text for entry in entries)
        examples = {entry.kind_text: entry for entry in entries}
        return [(examples[text].kind.provenance, count) for text, count in counts.items()]
