"""SSCD against its authors' code, see `golden/make_sscd.py`."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from support.models.pooling import check_pooled_norm
from support.models.synthetic_weights import GOLDEN
from video_features import load


@pytest.mark.slow
@pytest.mark.usefixtures("x86_pixels")
def test_features_match_original_code(synthetic_checkpoint: Callable[[str, str], Path], bikes: Path) -> None:
    extractor = load("sscd", weights=synthetic_checkpoint("sscd", "disc_mixup"), device="cpu", batch_size=2)
    embeddings, expected = extractor.extract(bikes, end_seconds=0.08).values["sscd"], np.load(GOLDEN / "sscd.npy")
    allowed = 1e-4 * np.abs(expected).max()
    assert np.abs(embeddings - expected).max() < allowed < np.abs(expected[0] - expected[1]).max()


@pytest.mark.slow
def test_pooling_keeps_unit_length(
    synthetic_checkpoint: Callable[[str, str], Path], bikes: Path, tmp_path: Path
) -> None:
    check_pooled_norm("sscd", bikes, 4, tmp_path, weights=synthetic_checkpoint("sscd", "disc_mixup"), fps=0.5)
