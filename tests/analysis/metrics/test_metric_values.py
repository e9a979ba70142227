"""Metrics match the published packages and closed forms.

golden/metrics_oracle.npz has seeded embeddings and each package's results for them, with version and function.
"""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from support.outputs.metric_sets import compare_arrays, metric_values, write_run
from video_features import compare
from video_features.analysis.metrics.baseline import BaselineEstimator
from video_features.analysis.metrics.frechet import extrapolate_to_infinity, frechet_distance
from video_features.analysis.metrics.moments import Moments

ORACLE = dict(np.load(Path(__file__).parents[2] / "golden" / "metrics_oracle.npz"))
EXPECTED = json.loads(str(ORACLE["expected"]))
REAL, FAKE, FEW = ORACLE["real/usual"], ORACLE["fake/usual"], ORACLE["real/fewer rows than numbers"]
COPIES = REAL[[0] * 150 + list(range(150, 300))]
CASES = {
    **{case: (ORACLE[f"real/{case}"], ORACLE[f"fake/{case}"]) for case in EXPECTED if f"real/{case}" in ORACLE},
    "unequal sizes": (REAL, FAKE[:40]),
    "identical": (REAL, REAL),
    "shifted by 0.25": (REAL, REAL + 0.25),
    "twice as large": (REAL, 2 * REAL),
    "far from 0 (+ 1000)": ((REAL + 1000).astype(np.float32), (FAKE + 1000).astype(np.float32)),
    "identical, fewer rows than numbers": (FEW, FEW),
    "half are copies of a row": (COPIES, COPIES),
}
VARIANTS = {"fd": "frechet", "kd": "kid, all rows", "jedi": "jedi", "kad": "kad, float64"}


def oracle_value(case: str, variant: str) -> Any:
    """Return the value of the most exact source: a closed form, 40 digits, or the package that defines the metric."""
    return next(iter(EXPECTED[case][variant].values()))


@pytest.mark.sample(quick=5, ci=5)
@pytest.mark.parametrize("in_blocks", [False, True])
@pytest.mark.parametrize("case", CASES)
def test_metrics_match_the_published_packages(case: str, in_blocks: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if in_blocks:  # as with a million embeddings
        for name in (
            "analysis.metrics.moments.MAX_CENTERED_ROWS",
            "analysis.metrics.video_groups.MAX_PENDING_ROWS",
            "analysis.metrics.precision_recall.DISTANCE_BLOCK_ROWS",
            "outputs.readers.base.VECTOR_BLOCK_SIZE",
        ):
            monkeypatch.setattr(f"video_features.{name}", 37)
    expected = {name: oracle_value(case, variant) for name, variant in VARIANTS.items() if variant in EXPECTED[case]}
    found = metric_values(*CASES[case], f"{','.join(expected)},prdc")
    assert found == pytest.approx({**expected, **oracle_value(case, "prdc, k = 5")}, rel=1e-6, abs=1e-12)
    # The root that cd-fvd takes of a singular matrix is off in the sixth decimal.
    is_singular = "singular" in case or "fewer rows" in case
    by_n = pytest.approx(oracle_value(case, "frechet, covariance / N"), rel=1e-6, abs=2e-5 if is_singular else 1e-9)
    assert frechet_distance(*map(Moments.from_blocks, CASES[case]), ddof=0) == by_n


def test_frechet_distance_of_real_music_statistics() -> None:
    sides = (
        Moments(2, ORACLE[f"moments/{name}.mu"], np.empty((0, 128)), ORACLE[f"moments/{name}.cov"])
        for name in ("vggish", "encodec-emb")
    )
    assert frechet_distance(*sides) == pytest.approx(oracle_value("fma_pop vggish, encodec-emb", "frechet"), rel=1e-6)


def test_fad_inf_extrapolates_to_infinite_samples() -> None:
    assert extrapolate_to_infinity(*ORACLE["fad_inf/points"].T) == pytest.approx(
        oracle_value("fad_inf", "fad_inf"), rel=1e-6
    )
    embeddings = np.random.default_rng(0).standard_normal((2000, 32))
    found = metric_values(embeddings, embeddings + 0.25, "fad_inf")
    assert found == {"fad_inf": pytest.approx(32 / 16, abs=0.15)}, "a draw of 500 embeddings has 2.6"
    assert metric_values(embeddings, embeddings[::-1] + 0.25, "fad_inf", files=2) == pytest.approx(found)


def test_consistency_matches_vbench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.outputs.readers.base.VECTOR_BLOCK_SIZE", 40)
    alike, unlike = ORACLE["frames/alike"], ORACLE["frames/unlike"]
    runs = write_run(tmp_path / "a", [unlike]), write_run(tmp_path / "b", [alike, unlike[:5], unlike[:1]])
    score = compare(*runs, "consistency").scores["consistency"]
    expected = [oracle_value(case, "consistency") for case in ("both videos", "frames/alike", "frames/unlike")]
    assert [score.value, score.per_video["v0"], score.floor] == pytest.approx(expected, rel=1e-6)
    assert score.videos == (1, 2), "a single row has no consistency"


def test_inception_score_from_logits(tmp_path: Path) -> None:
    write_run(tmp_path, np.array_split(ORACLE["logits/fake"], 7), settings={"logits": True})
    score = compare(tmp_path, metrics="inception_score").scores["inception_score"]
    assert score.value == pytest.approx(oracle_value("logits", "inception score, 1 split")["mean"], rel=1e-6)


def test_per_video_distances(tmp_path: Path) -> None:
    runs = write_run(tmp_path / "a", [REAL]), write_run(tmp_path / "b", [FAKE, FAKE[:40], REAL])
    score = compare(*runs, "per_video").scores["per_video"]
    expected = {"v1": oracle_value("unequal sizes", "frechet"), "v0": oracle_value("usual", "frechet"), "v2": 0}
    assert score.per_video == pytest.approx(expected, rel=1e-6) and list(score.per_video) == list(expected)
    itself = compare(runs[1], runs[1], "per_video").scores["per_video"]
    assert score.floor == 0 and itself.floor == pytest.approx(itself.value)


def test_baseline_splits_the_reference_by_video() -> None:
    score = compare_arrays(np.concatenate([REAL, FAKE]), REAL, "fd", files=2).scores["fd"]
    assert score.floor == pytest.approx(oracle_value("usual", "frechet")) and score.interval is None


@pytest.mark.slow
@settings(max_examples=12, deadline=None)
@given(
    st.integers(0, 1000),
    st.integers(6, 40),
    st.integers(1, 50),
    st.integers(1, 6),
    st.integers(-8, 8),
    st.integers(0, 4),
)
def test_symmetry_permutation_invariance_and_closed_forms(
    seed: int, count: int, width: int, files: int, shift: int, scale: int
) -> None:
    random = np.random.default_rng(seed)
    x, y = random.integers(-4096, 4096, (2, count, width)) / 1024  # float32 holds all of the following exactly
    assert metric_values(x, random.permutation(x), "fd,jedi", files) == {"fd": 0, "jedi": 0}
    found, swapped = metric_values(x, y, "fd,kd,jedi,kad,prdc"), metric_values(y, x, "fd,kd,jedi,prdc")
    assert [found[name] for name in ("fd", "kd", "jedi", "recall")] == pytest.approx(
        [swapped[name] for name in ("fd", "kd", "jedi", "precision")]
    )
    assert metric_values(*map(random.permutation, (x, y)), "fd,kd,jedi,kad,prdc", files) == pytest.approx(
        found, abs=1e-6
    )
    closed = np.square((scale - 1) * x.mean(axis=0) + shift).sum() + (scale - 1) ** 2 * x.var(axis=0, ddof=1).sum()
    assert metric_values(x, scale * x + shift, "fd", files) == {"fd": pytest.approx(closed, rel=1e-9)}


@pytest.mark.long
@pytest.mark.slow
def test_intervals_match_the_variation_between_sets(monkeypatch: pytest.MonkeyPatch) -> None:
    """A video's ten embeddings are nearly equal: an interval over embeddings would be a third as wide."""
    # The baselines would take most of the time, and no interval depends on them.
    monkeypatch.setattr(BaselineEstimator, "estimate", lambda self, metric: {metric.name: 0.0})
    random = np.random.default_rng(0)

    def embeddings() -> Any:
        return random.standard_normal((32, 3)).repeat(10, axis=0) + 0.1 * random.standard_normal((320, 3))

    trials = [compare_arrays(embeddings(), embeddings() + 1, "fd,kad", files=32).scores for _ in range(40)]
    for name in ("fd", "kad"):
        found, low, high = np.array([(trial[name].value, *trial[name].interval) for trial in trials]).T
        assert ((low < found.mean()) & (found.mean() < high)).mean() >= 0.85
        assert (high - low).mean() == pytest.approx(2 * 2.1 * found.std(), rel=0.3)
