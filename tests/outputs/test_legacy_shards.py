"""Shards with a legacy layout are still read.

Commit 4e76200 wrote `tests/golden/datasets`, with `extracted` of tests/support/outputs/packed_datasets.py.
Never regenerate it.

    colour-….parquet   `videos(2)` with the values of `corner`, as Arrow tensors
    colour-….tar       the same videos, named `__intro` and `__x__`, which are also their keys
"""

import shutil
from pathlib import Path

import datasets
import numpy as np
import pytest

from plugins import colour
from support.outputs.packed_datasets import check, corner, extracted, videos
from video_features import convert, iter_features, load_features
from video_features.weights import Weights

GOLDEN = Path(__file__).parent.parent / "golden" / "datasets"


def test_legacy_webdataset_keys_are_read() -> None:
    (path,) = GOLDEN.rglob("*.tar")
    given = dict(zip(("__intro", "__x__"), videos(2).values(), strict=True))
    check((load_features(path, video=name) for name in given), given)


@pytest.mark.usefixtures("installed_families")
def test_legacy_tensor_columns_are_read_and_rewritten(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    weights = Weights(path=GOLDEN.parent / "colour_weights.txt")  # the family's own file at that time
    colour.change_stream(monkeypatch, embedding_shape=(2, 3), preprocess=corner, weights=weights)
    shutil.copytree(GOLDEN, tmp_path / "old", ignore=shutil.ignore_patterns("*.tar"))
    assert set(extracted(videos(2), tmp_path / "old", "parquet", assume_unchanged=True).values()) == {
        "already extracted"
    }
    assert len(list((tmp_path / "old").rglob("*.parquet"))) == 1
    extracted(videos(2, start=2), tmp_path / "old", "parquet")  # also rewrites the legacy shard
    assert {outcome.status for outcome in convert(tmp_path / "old", "parquet", tmp_path / "new")} == {"done"}
    given = videos(2) | videos(2, start=2)
    for folder in ("old", "new"):
        found = {len(features): features.values["colour"] for features in iter_features(tmp_path / folder)}
        for frames in given.values():
            np.testing.assert_array_equal(found[len(frames)], [corner(frame) for frame in frames])
        loaded = datasets.load_dataset(
            "parquet", data_files=str(tmp_path / folder / "colour/*.parquet"), cache_dir=str(tmp_path / "cache")
        )
        assert np.array(loaded["train"]["values"]).shape == (10, 2, 3)
