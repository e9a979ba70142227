"""`OutputListing`: all outputs below an output folder, which are grouped into videos only when they are looked up.

Grouping parses metadata and checks the videos' files, so a lookup first narrows the outputs down with `EntryLookup`.
Two outputs are "related" if they share a file stem, directly or through other outputs. Only related outputs can belong
to the same video:

    output       video                                stems
    clip/a       /old/a.mp4                           a         ─┐
    shots/trip   /new/trip.mp4, formerly /old/a.mp4   trip, a   ─┴─ related, so they are grouped together
    clip/b       /old/b.mp4                           b             not grouped by a lookup of `a`
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from ....media.identification.identity import get_stem
from ....storage import open_storage
from ....storage.file_versions import is_unchanged_at
from ....storage.paths.locations import Location, display_location, is_absolute_anywhere
from ....storage.paths.member_paths import get_sample_path
from ....storage.paths.spellings import fold_name
from ...legacy_fingerprints import LegacyFingerprints
from ...provenance import Provenance
from ...source_metadata import SourceMetadata
from ..base import SavedOutput
from ..caching.catalog_entry import CatalogEntry
from .saved_videos import SavedVideo, choose_outputs, group_by_video, may_differ_in_copy

BATCH_OUTPUTS = 500  # a pass over the whole folder groups this many outputs at a time, to bound memory
# Limits on the outputs that share file stems, per lookup and per batch. Above a limit, the whole folder is grouped once
# instead. That happens if all videos have the same file name, as in `1/video.mp4`, `2/video.mp4`.
MAX_RELATED = 1000
MAX_BATCH_RELATED = 20 * BATCH_OUTPUTS


@dataclass
class _Groups:
    """Maps outputs to their positions in the listing, and positions to videos."""

    videos: dict[int, SavedVideo] = field(default_factory=dict)
    positions: dict[SavedOutput, int] = field(default_factory=dict)


class OutputListing:
    """Groups outputs into videos on demand. An output is addressed by its position in `outputs`.

    Attributes:
        outputs: The outputs as they were saved, so the path of a moved video is outdated.
        is_complete: Whether all outputs have been grouped.
    """

    def __init__(self, root: Location, outputs: Sequence[SavedOutput]) -> None:
        self.outputs = outputs
        self.is_complete = False
        self._fingerprints = LegacyFingerprints(open_storage(root))
        self.lookup = EntryLookup([output.entry for output in outputs], self._fingerprints)
        self._kept = _Groups()
        self._all_videos: list[SavedVideo] = []
        self._unchosen: set[int] | None = None

    def group_all(self) -> list[SavedVideo]:
        """Group all outputs, unless that has been done, and return all videos."""
        if not self.is_complete:
            positions = range(len(self.outputs))
            self._group_and_keep(positions)
            self._all_videos = list(dict.fromkeys(self._kept.videos[position] for position in positions))
            self.is_complete = True
        return self._all_videos

    def list_videos(self, positions: Iterable[int]) -> list[SavedVideo]:
        """Return the videos of the outputs at `positions`, and of the outputs that share a file stem with them.

        Repeated calls return the same `SavedVideo` objects.
        """
        related = sorted(positions) if self.is_complete else self.lookup.with_related(positions)
        if len(related) > MAX_RELATED:
            self.group_all()
        self._group_and_keep(related)
        return list(dict.fromkeys(self._kept.videos[position] for position in related))

    def get_video(self, output: SavedOutput) -> SavedVideo:
        """Return the video of an output that came from `group_all` or `list_videos`."""
        return self._kept.videos[self._kept.positions[output]]

    def get_position(self, output: SavedOutput) -> int:
        return self._kept.positions[output]

    def iter_current_outputs(self, positions: Sequence[int]) -> Iterator[SavedOutput]:
        """Yield the outputs at `positions` with up-to-date video paths. Skips leftover copies of renamed videos."""
        for position, groups in self._iter_grouped(positions):
            outputs = groups.videos[position].all_outputs
            yield from (output for output in outputs if groups.positions[output] == position)

    def iter_displaced_videos(self) -> Iterator[SavedVideo]:
        """Yield the videos that may have been moved, changed or deleted, some of them more than once."""
        return (groups.videos[position] for position, groups in self._iter_grouped(self.displaced))

    def iter_possibly_changed_videos(self) -> Iterator[SavedVideo]:
        """Like `iter_displaced_videos`, but include the videos in a copy of a project whose original is unchanged."""
        in_copy = (position for position, output in enumerate(self.outputs) if may_differ_in_copy(output))
        positions = sorted({*self.displaced, *in_copy})
        return (groups.videos[position] for position, groups in self._iter_grouped(positions))

    def find_unchosen(self) -> set[int]:
        """Return the positions of the unused outputs, whose video has a preferred output of that model."""
        if self._unchosen is None:
            unchosen = set()
            for position, groups in self._iter_grouped(self.lookup.list_contested()):
                chosen_outputs = groups.videos[position].outputs.values()
                if position not in map(groups.positions.get, chosen_outputs):
                    unchosen.add(position)
            self._unchosen = unchosen
        return self._unchosen

    def iter_repeated_outputs(self, label: str) -> Iterator[list[SavedOutput]]:
        """Yield the outputs of a model for each video that has several, as in two formats or two folders."""
        for position, groups in self._iter_grouped(self.lookup.list_contested()):
            video = groups.videos[position]
            outputs = [output for output in video.all_outputs if output.model_label == label]
            outputs = [output for output in outputs if output.name not in video.former_names] or outputs
            if len(outputs) > 1 and groups.positions[outputs[0]] == position:
                yield outputs

    def find_stale_duplicates(self) -> dict[SavedOutput, SavedOutput]:
        """Return the `SavedVideo.stale_duplicates` of all videos."""
        duplicates = {}
        for video in self.list_videos(self.lookup.list_copied()):
            duplicates.update(video.stale_duplicates)
        return duplicates

    @cached_property
    def displaced(self) -> list[int]:
        """The positions of the outputs whose video is not unchanged at its recorded path."""
        return self.lookup.list_displaced()

    def _iter_grouped(self, positions: Sequence[int]) -> Iterator[tuple[int, _Groups]]:
        """Yield each position with a `_Groups` in which its video can be looked up.

        Works in batches, to save memory.
        """
        for start in range(0, len(positions), BATCH_OUTPUTS):
            batch = positions[start : start + BATCH_OUTPUTS]
            groups = self._group_batch(batch)
            for position in batch:
                yield position, groups

    def _group_batch(self, batch: Sequence[int]) -> _Groups:
        """Group a batch's outputs by video. If that touches too many outputs, group the whole folder once."""
        if self.is_complete:
            return self._kept
        related = self.lookup.with_related(batch)
        if len(related) > MAX_BATCH_RELATED:
            self.group_all()
            return self._kept
        groups = _Groups()  # temporary, to bound memory
        self._add(groups, {self.outputs[position].copy(): position for position in related})
        return groups

    def _group_and_keep(self, related: Iterable[int]) -> None:
        new = {self.outputs[position]: position for position in related if position not in self._kept.videos}
        if new:
            self._add(self._kept, new)

    def _add(self, groups: _Groups, positions: dict[SavedOutput, int]) -> None:
        videos = group_by_video(positions, self._fingerprints)
        choose_outputs(videos)
        groups.positions.update(positions)
        by_position = {}
        for video in videos:
            for output in (*video.all_outputs, *video.former_outputs):
                by_position[positions[output]] = video
        # A single update: another thread that finds a position here assumes that its related outputs are grouped too.
        groups.videos.update(by_position)

    @cached_property
    def kinds(self) -> dict[str, list[Provenance]]:
        """The distinct metadata of each model's outputs, by label. Arrays without metadata count once."""
        examples: dict[Hashable, SavedOutput] = {}
        for output in self.outputs:
            examples.setdefault(output.entry.kind_text or output.model_label, output)
        kinds = defaultdict[str, list[Provenance]](list)
        for output in examples.values():
            kinds[output.model_label].append(output.provenance)
        return kinds


class EntryLookup:
    """Finds the positions of outputs from their catalog entries alone. Each lookup table is built on first use."""

    def __init__(self, entries: Sequence[CatalogEntry], fingerprints: LegacyFingerprints) -> None:
        self._entries = entries
        self._fingerprints = fingerprints

    def find_names(self, names: Iterable[str]) -> list[int]:
        """Return the positions of the outputs that have the same file stem as one of these paths or output names."""
        last_parts = map(_get_last_part, names)
        stems = {stem for part in last_parts for stem in (part, get_stem(part))}
        return [position for stem in stems for position in self._by_stem.get(stem, ())]

    def find_sample(self, sample_digest: str | None) -> Sequence[int]:
        return self._by_sample.get(sample_digest, ()) if sample_digest else ()

    def find_size_and_time(self, size_bytes: int | None, modified_ns: int | None) -> Sequence[int]:
        return self._by_size_and_time.get((size_bytes, modified_ns), ())

    def find_recorded_path(self, path: str) -> Sequence[int]:
        return self._by_path.get(path, ())

    def find_recorded_range(self, path: str, segment_key: str) -> Sequence[int]:
        return self._by_path_and_segment.get((path, segment_key), ())

    def with_related(self, positions: Iterable[int]) -> list[int]:
        """Return the sorted `positions`, plus the positions of all outputs that may belong to the same videos."""
        found = set(positions)
        seen_stems = set[str]()
        pending = list(found)
        while pending:
            for stem in _list_stems(self._entries[pending.pop()]) - seen_stems:
                seen_stems.add(stem)
                pending += (position for position in self._by_stem[stem] if position not in found)
                found.update(self._by_stem[stem])
        return sorted(found)

    def list_contested(self) -> list[int]:
        """Return the positions of the outputs whose video may have another output of the same model.

        Positions are indices into `_entries`. Outputs whose videos have the same file stem are included if a model and
        segment occur twice, or if their paths differ, because two paths may lead to one video.
        """
        contested = set[int]()
        for positions in self._by_stem.values():
            if len(positions) > 1:
                entries = [self._entries[position] for position in positions]
                # An entry without `kind_text` has no metadata, so its model is unknown.
                models_and_segments = {
                    (entry.kind.provenance.model_label if entry.kind_text else "", entry.segment_key)
                    for entry in entries
                }
                has_repeated_model = len(models_and_segments) < len(entries)
                if has_repeated_model or len({entry.path for entry in entries}) > 1:
                    contested.update(positions)
        return self.with_related(contested)

    def list_copied(self) -> list[int]:
        """Return the positions of the outputs that may have been saved again in a copy of their project.

        Such an output shares its file name, content and time range with another path.
        """
        paths = {entry.path for entry in self._entries}
        file_names = Counter(map(_get_last_part, paths))
        if len(file_names) == len(paths):
            return []
        paths_by_content = defaultdict[Hashable, set[str]](set)
        candidates = {}
        for position, entry in enumerate(self._entries):
            file_name = _get_last_part(entry.path)
            if entry.sample_digest and file_names[file_name] > 1:
                candidates[position] = file_name, entry.sample_digest, entry.segment_key
                paths_by_content[candidates[position]].add(entry.path)
        return [position for position, content in candidates.items() if len(paths_by_content[content]) > 1]

    def list_displaced(self) -> list[int]:
        """Return the positions of the outputs whose local video is gone, or has a new size or modification time."""
        return [
            position
            for position, entry in enumerate(self._entries)
            if is_absolute_anywhere(entry.path) and not is_unchanged_at(entry.path, entry)
        ]

    @cached_property
    def _by_stem(self) -> dict[str, list[int]]:
        by_stem = defaultdict[str, list[int]](list)
        for position, entry in enumerate(self._entries):
            for stem in _list_stems(entry):
                by_stem[stem].append(position)
        return by_stem

    @cached_property
    def _by_sample(self) -> dict[str | None, list[int]]:
        return _group_positions(entry.sample_digest or self._get_logged_sample(entry) for entry in self._entries)

    @cached_property
    def _by_size_and_time(self) -> dict[tuple[int | None, int | None], list[int]]:
        return _group_positions((entry.size_bytes, entry.modified_ns) for entry in self._entries)

    @cached_property
    def _by_path(self) -> dict[str, list[int]]:
        return _group_positions(entry.path for entry in self._entries)

    @cached_property
    def _by_path_and_segment(self) -> dict[tuple[str, str], list[int]]:
        return _group_positions((entry.path, entry.segment_key) for entry in self._entries)

    def _get_logged_sample(self, entry: CatalogEntry) -> str | None:
        return self._fingerprints.complete(
            SourceMetadata(entry.path, entry.size_bytes, entry.modified_ns)
        ).sample_digest


def _group_positions[Key](keys: Iterable[Key]) -> dict[Key, list[int]]:
    groups = defaultdict[Key, list[int]](list)
    for position, key in enumerate(keys):
        groups[key].append(position)
    return groups


def _list_stems(entry: CatalogEntry) -> set[str]:
    """Return the last part of the output name, and the stems of the video's current and former paths."""
    stem = get_stem(_get_last_part(entry.path or entry.name))
    stems = {_get_last_part(entry.name), stem}
    if "." in stem and get_sample_path(entry.path) is not None:
        stems.add(stem.partition(".")[0])  # its WebDataset key
    for path in entry.former_paths or ():
        stems.add(get_stem(_get_last_part(path)))
    return stems


def _get_last_part(name: str) -> str:
    """Return the last component of a path or URL, with letter case and Unicode accents normalized as on macOS."""
    if "://" in name:
        name = display_location(name)
    last = name.rstrip("/\\").rpartition("/")[2].rpartition("\\")[2]
    return fold_name(last)
