"""Keeps identical files in one fold, since a classifier that was trained on one of them recognizes the others."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from .samples import Samples


def join_groups_with_copies(all_samples: Sequence[Samples]) -> dict[str, str]:
    """Return `{group: the group whose fold it shares}` for groups that have identical files, also through others."""
    leaders: dict[str, str] = {}

    def find_leader(group: str) -> str:
        while group in leaders:
            group = leaders[group]
        return group

    for samples in all_samples:
        for groups in _iter_groups_by_content(samples):
            first, *others = sorted(set(map(find_leader, groups)))
            leaders.update(dict.fromkeys(others, first))
    return {group: find_leader(group) for group in leaders}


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
