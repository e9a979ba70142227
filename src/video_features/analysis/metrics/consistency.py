"""Temporal consistency. VBench: Huang et al., 2024, https://arxiv.org/abs/2311.17982, as in vbench 0.1.5."""

from collections.abc import Iterable

import numpy as np

from ...outputs.readers.base import SavedOutput
from ...results.vectors import Vectors, l2_normalize
from .base import PerVideoMetric


class TemporalConsistency(PerVideoMetric):
    name = "consistency"
    formula = "the mean cosine similarity (clipped at 0) of each embedding with the previous and the first of its video"
    is_distance = False
    higher_is_better = True
    bounds = (0, 1)

    def score_video(self, video: SavedOutput, blocks: Iterable[Vectors]) -> tuple[float, int] | None:
        """Return the mean cosine similarity of each embedding to the previous and to the first embedding.

        The second result is the video's weight: its number of consecutive pairs. Returns None if there is no pair.
        `blocks` are consecutive (n, D) chunks of the video's embeddings.
        """
        total = 0.0
        first = previous = None
        for block in blocks:
            vectors = l2_normalize(block.astype(np.float64))
            if previous is None:
                first = vectors[0]
            else:
                vectors = np.concatenate([previous, vectors])
            to_previous = (vectors[1:] * vectors[:-1]).sum(axis=1)
            to_first = vectors[1:] @ first
            total += to_previous.clip(0).sum() + to_first.clip(0).sum()
            previous = vectors[-1:]
        num_pairs = video.count_measured(self.context.key) - 1
        if num_pairs < 1:
            return None
        return float(total) / 2 / num_pairs, num_pairs

    def deviations(self) -> tuple[str, ...]:
        return ("VBench uses every frame, with its own preprocessing, and DINO ViT-B/16 or CLIP ViT-B/32",)
