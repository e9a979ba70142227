"""The Fréchet distance between Gaussians fitted to the two sets, and its variants.

FVD: Unterthiner et al., 2018, https://arxiv.org/abs/1812.01717
FAD: Kilgour et al., 2019, https://arxiv.org/abs/1812.08466
FAD∞ and the per-song distance: Gui et al., 2024, https://arxiv.org/abs/2311.01616, as in fadtk 1.1.0
"""

from collections.abc import Iterable, Sequence
from functools import reduce
from statistics import fmean

import numpy as np

from ...outputs.readers.base import SavedOutput
from ...results.vectors import Vectors
from ...storage.atomic_write import short_hash
from .base import Metric, MetricContext, MetricValues, PerVideoMetric
from .moments import RELATIVE_EPSILON, Moments, require_samples
from .standards import Standard
from .video_groups import VideoGroups, concat_samples, merge_moments

# FAD∞ is fitted to NUM_DRAWS resamples of at least MIN_DRAW_SIZE embeddings, as in fadtk.
NUM_DRAWS = 25
MIN_DRAW_SIZE = 500
BASELINE_VIDEOS = 200  # the baseline of `per_video` is the mean over at most this many reference videos


def frechet_distance(x: Moments, y: Moments, ddof: int = 1) -> float:
    """Return |μ − μ′|² + tr(Σ + Σ′ − 2 (Σ Σ′)^½), with covariances divided by N − ddof.

    With Σ = AᵀA and Σ′ = BᵀB, the trace of the root is the sum of the singular values of A Bᵀ. This avoids the matrix
    square root, which gives other implementations complex or negative results.
    """
    require_samples(2, x.count, y.count)
    a, b = (side.factor / np.sqrt(side.count - ddof) for side in (x, y))
    variances = np.square(a).sum() + np.square(b).sum()
    distance = np.square(x.mean - y.mean).sum() + variances - 2 * np.linalg.svd(a @ b.T, compute_uv=False).sum()
    rounding_error = RELATIVE_EPSILON * (variances + RELATIVE_EPSILON * x.mean @ x.mean)
    return float(distance) if distance > rounding_error else 0.0


class FrechetDistance(Metric):
    name = "fd"

    def __init__(self, context: MetricContext) -> None:
        super().__init__(context)
        default = context.standard.ddof if context.standard else 1
        self._ddof = default if context.ddof is None else context.ddof
        self.formula = f"the Fréchet distance (float64, covariances divided by {'N − 1' if self._ddof else 'N'})"

    def __call__(self, reference: VideoGroups, generated: VideoGroups) -> MetricValues:
        return {self.name: frechet_distance(merge_moments(reference), merge_moments(generated), self._ddof)}

    def standard_name(self, standard: Standard) -> str:
        return standard.name


class FadInfinity(Metric):
    name = "fad_inf"
    formula = f"the Fréchet distance, extrapolated in 1/n from {NUM_DRAWS} resamples of n generated embeddings"
    sampled_sets = ("generated",)
    bootstrap_groups = 8
    bounds = (-np.inf, np.inf)

    def __call__(self, reference: VideoGroups, generated: VideoGroups) -> MetricValues:
        moments = merge_moments(reference)
        embeddings = concat_samples(generated)
        random = np.random.default_rng(0)
        require_samples(2 * MIN_DRAW_SIZE, len(embeddings))  # a fit through nearly equal sizes is ill-conditioned
        embeddings = embeddings[np.lexsort(embeddings.T)]  # makes the draws independent of the input order
        sizes = np.linspace(MIN_DRAW_SIZE, len(embeddings), NUM_DRAWS).astype(int).tolist()
        distances = [frechet_distance(moments, Moments.from_blocks(random.choice(embeddings, size))) for size in sizes]
        return {self.name: extrapolate_to_infinity(sizes, distances)}

    def standard_name(self, standard: Standard) -> str | None:
        return f"{self.name}-{standard.variant}" if standard.metric == "fad" else None


def extrapolate_to_infinity(sizes: Sequence[int], distances: Sequence[float]) -> float:
    """Return the intercept of a linear fit of the distances against 1/n."""
    return float(np.polyfit(1 / np.array(sizes), distances, 1)[1])


class PerVideoFrechet(PerVideoMetric):
    name = "per_video"
    formula = "the mean Fréchet distance between the embeddings of one video and the entire reference"

    def score_video(self, video: SavedOutput, blocks: Iterable[Vectors]) -> tuple[float, int] | None:
        if min(video.count_measured(self.context.key), self.context.reference_moments.count) < 2:
            return None
        moments = reduce(lambda *parts: Moments.merge(parts), map(Moments.from_blocks, blocks))
        return frechet_distance(self.context.reference_moments, moments), 1

    def score_reference(self) -> MetricValues:
        """Score a sample of the reference videos, which are read a second time for this."""
        videos = sorted(self.context.reference_videos, key=lambda video: short_hash(video.name))[:BASELINE_VIDEOS]
        scores = (self.score_video(video, video.iter_vectors(self.context.key)) for video in videos)
        distances = [score[0] for score in scores if score is not None]
        return {self.name: fmean(distances)} if distances else {}
