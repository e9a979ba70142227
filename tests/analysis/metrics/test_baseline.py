"""The real-vs-real baseline agrees with the scores of fresh samples from the reference's distribution."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from support.outputs.metric_sets import write_run
from video_features import compare
from video_features.cli.main import cli


@pytest.fixture(autouse=True)
def here(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def draw(seed: int, videos: int, dim: int, steps: int = 1) -> Any:
    """Return (videos, steps, dim): Gaussian with decaying variances, and correlated within each video."""
    random = np.random.default_rng(seed)
    embeddings = random.standard_normal((videos, 1, dim)) + 0.5 * random.standard_normal((videos, steps, dim))
    return (embeddings * np.arange(1, dim + 1) ** -0.25).astype(np.float32)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("real", "generated", "dim", "steps"),
    [(128, 128, 32, 1), (64, 64, 200, 1), (200, 20, 64, 1), (80, 240, 64, 1), (64, 32, 64, 6)],
)
def test_real_videos_score_their_baseline(real: int, generated: int, dim: int, steps: int) -> None:
    reference = write_run(Path("real"), draw(0, real, dim, steps))
    scores = compare(reference, write_run(Path("fresh"), draw(1, generated, dim, steps)), "fd,jedi,kd,prdc").scores
    for name in ("fd", "jedi"):
        assert scores[name].baseline == pytest.approx(scores[name].value, rel=0.2)
    assert scores["fd"].floor != pytest.approx(scores["fd"].value, rel=0.2), "halves have other sizes"
    if steps == 1:  # the expected coverage is given by Naeem et al. (2020), with k = 5
        coverage = 1 - np.prod([(real - k) / (real + generated - k) for k in range(1, 6)])
        assert scores["coverage"].baseline == pytest.approx(coverage, abs=0.08) and scores["kd"].baseline == 0
    else:
        assert scores["kd"].baseline == pytest.approx(scores["kd"].value, rel=0.35)


def test_baseline_does_not_depend_on_the_generated_values() -> None:
    reference = write_run(Path("real"), draw(0, 32, 4))
    good, bad = (compare(reference, write_run(Path(f"{x}"), draw(1, 16, 4) * x), "fd").scores["fd"] for x in (1, 5))
    assert good.baseline is not None and good.baseline == bad.baseline < bad.value / 10


def test_summary_gives_a_baseline_only_with_enough_samples() -> None:
    compare(write_run(Path("real"), draw(0, 200, 24)), output="real.npz")
    score = compare("real.npz", write_run(Path("fresh"), draw(1, 200, 24))).scores["fd"]
    assert score.baseline == pytest.approx(score.value, rel=0.25)
    few = compare("real.npz", write_run(Path("few"), draw(1, 20, 24)))
    assert few.scores["fd"].baseline is None and "pass the reference's output folder" in few.warnings[-1]


@pytest.mark.parametrize(("metric", "real", "generated", "needed"), [("fd", 8, 8, 16), ("prdc", 16, 80, 20)])
def test_small_reference_has_no_baseline(metric: str, real: int, generated: int, needed: int) -> None:
    found = compare(write_run(Path("real"), draw(0, real, 4)), write_run(Path("fresh"), draw(1, generated, 4)), metric)
    assert {score.baseline for score in found.scores.values()} == {None}
    assert f"too small for an estimate (videos: {real}, needed: {needed})" in found.warnings[-1]


def test_videos_of_different_lengths_get_a_warning() -> None:
    found = compare(write_run(Path("real"), draw(0, 4, 4, 6)), write_run(Path("short"), draw(1, 4, 4, 2)))
    assert any("6.0 embeddings on average, and generated ones 2.0" in text for text in found.warnings)


def test_table_has_the_direction_and_baseline_of_each_metric() -> None:
    write_run(Path("real"), draw(0, 16, 4, 3))
    write_run(Path("fresh"), draw(1, 16, 4, 3))
    lines = CliRunner().invoke(cli, ["compare", "real", "fresh", "--metrics", "fd,prdc,consistency"]).stdout.split("\n")
    rows = [line.replace("(non-standard)", "").split() for line in lines[1:7]]
    assert [row[1] for row in rows] == ["lower", *5 * ["higher"]]
    assert float(rows[0][-1]) == pytest.approx(compare("real", "fresh", "fd").scores["fd"].baseline, rel=1e-3)
