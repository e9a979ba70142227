"""Read a set of embeddings in one pass, into groups of entire videos.

    videos, shuffled    f c a h b e g d …
    group               0 1 2 3 4 5 6 7 … 15 0 1 …

A metric uses all groups. Its confidence interval uses half of the groups at a time, so no video is read twice.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

import numpy as np

from ...outputs.readers.base import SavedOutput
from ...outputs.readers.feature_set import FeatureSet
from ...results.vectors import Vectors
from ...storage.atomic_write import short_hash
from ...storage.paths.locations import display_location
from ..progress import with_progress_bar
from .moments import Matrix, Moments

NUM_GROUPS = 16
MAX_PENDING_ROWS = 2048  # buffered per group, because small matrix products are slow

VideoScorer = Callable[[SavedOutput, Iterable[Vectors]], tuple[float, int] | None]  # `PerVideoMetric.score_video`


@dataclass(eq=False)
class VideoGroup:
    """The statistics of a subset of videos."""

    moments: list[Moments] = field(default_factory=list)
    videos: Sequence[SavedOutput] = ()  # empty for a summary
    pending: list[Vectors] = field(default_factory=list)  # not yet merged into `moments`
    sample: list[Vectors] = field(default_factory=list)  # the embeddings, subsampled if the set is large
    scores: dict[VideoScorer, dict[str, tuple[float, int]]] = field(default_factory=dict)  # by scorer and video name

    def add(self, block: Vectors) -> None:
        self.pending.append(np.array(block))  # copy: a memory-mapped array keeps its file open
        if sum(map(len, self.pending)) >= MAX_PENDING_ROWS:
            self.flush()

    def flush(self) -> None:
        if self.pending:
            self.moments = [Moments.merge([*self.moments, Moments.from_blocks(*self.pending)])]
            self.pending = []


VideoGroups = Sequence[VideoGroup]


def merge_moments(groups: VideoGroups) -> Moments:
    return Moments.merge([moments for group in groups for moments in group.moments])


def concat_samples(groups: VideoGroups) -> Matrix:
    empty = np.empty((0, len(groups[0].moments[0].mean)))
    return np.concatenate([empty, *(block for group in groups for block in group.sample)])


def count_sampled(groups: VideoGroups) -> int:
    return sum(len(block) for group in groups for block in group.sample)


def read_groups(
    feature_set: FeatureSet, key: str, sample_size: int, scorers: Sequence[VideoScorer], progress: bool
) -> list[VideoGroup]:
    """Divide a set's videos into random groups for the bootstrap, and read their embeddings.

    Each group collects moments, per-video scores, and its part of a random sample of `sample_size` embeddings.

    The groups and the sample depend on the video names only, not on file order or format.
    """
    names = feature_set.unique_names
    shuffled = sorted(feature_set.videos, key=lambda video: short_hash(names[video]))
    ranks = {video: rank for rank, video in enumerate(shuffled)}
    # Number the embeddings of all shuffled videos consecutively, and draw the sample from these numbers.
    *starts, total = np.cumsum([0, *(video.count_measured(key) for video in shuffled)]).tolist()
    sampled = np.sort(np.random.default_rng(0).choice(total, min(total, sample_size), replace=False))
    groups = [
        VideoGroup(videos=shuffled[index::NUM_GROUPS], scores={scorer: {} for scorer in scorers})
        for index in range(min(NUM_GROUPS, len(shuffled)))
    ]
    for video in with_progress_bar(feature_set.videos, f"Reading {display_location(feature_set.root)}", progress):
        group = groups[ranks[video] % NUM_GROUPS]
        start = starts[ranks[video]]  # the block's first index among the embeddings of all shuffled videos
        features = video.load_measured(key)
        for block in video.iter_vectors(key, features):
            group.add(block)
            first, stop = np.searchsorted(sampled, [start, start + len(block)])  # the sampled numbers in this block
            if stop > first:
                group.sample.append(block[sampled[first:stop] - start])
            start += len(block)
        for scorer, scores in group.scores.items():
            score = scorer(video, video.iter_vectors(key, features))
            if score is not None:
                scores[names[video]] = score
    for group in groups:
        group.flush()
    return groups
