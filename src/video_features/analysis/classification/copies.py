"""Keeps identical files, and the clips of one source, in one fold: a classifier recognizes one from the others."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import chain

from .cut_clips import find_recordings
from .samples import Samples


def join_groups_with_copies(all_samples: Sequence[Samples]) -> dict[str, str]:
    """Return `{group: the group whose fold it shares}` for groups that share footage, also through others."""
    leaders: dict[str, str] = {}

    def find_leader(group: str) -> str:
        while group in leaders:
            group = leaders[group]
        return group

    for samples in all_samples:
        for groups in chain(_iter_groups_by_content(samples), _list_groups_by_recording(samples)):
            first, *others = sorted(set(map(find_leader, groups)))
            leaders.update(dict.fromkeys(others, first))
    return {group: find_leader(group) for group in leaders}


def _list_groups_by_recording(samples: Samples) -> list[set[str]]:
    """Return the groups of each video that `cut` has made clips of."""
    group_by_path = dict(zip(samples.paths, samples.groups, strict=True))
    groups = defaultdict[str, set[str]](set)
    for path, recording in find_recordings([samples]).items():
        if path in group_by_path:
            groups[recording].add(group_by_path[path])
    return list(groups.values())


def _iter_groups_by_content(samples: Samples) -> Iterator[set[str]]:
    """Yield the groups of each set of identical files."""
    group_by_path = dict(zip(samples.paths, samples.groups, strict=True))
    by_sample = defaultdict[tuple[int | None, str], list[tuple[str | None, str]]](list)
    for output in samples.feature_set.videos:
        source = output.metadata.source
        if source.sample_digest is not None and output.source in group_by_path:
            by_sample[source.size_bytes, source.sample_digest].append((source.sha256, group_by_path[output.source]))
    for files in by_sample.values():
        by_sha256 = defaultdict[str | None, set[str]](set)
        for sha256, group in files:
            by_sha256[sha256].add(group)
        if None in by_sha256:  # a file that was not hashed in full may equal any of the others
            yield {group for _, group in files}
        else:
            yield from by_sha256.values()
