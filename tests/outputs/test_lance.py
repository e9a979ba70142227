"""The shards of `save_lance` form one Lance dataset, whatever happened while they were written."""

from datetime import timedelta
from pathlib import Path
from typing import Any

import lance
import numpy as np
import pytest

from plugins import colour
from support.mocks.s3_server import s3
from support.outputs.packed_datasets import check, corner, extracted, videos
from video_features import OutputError, SettingsError, iter_features

__all__ = ["s3"]  # a fixture
pytestmark = pytest.mark.usefixtures("installed_families")


def open_dataset(folder: Path | str) -> Any:
    return lance.dataset(f"{folder}/colour/colour.lance", storage_options={"allow_http": "true"})


def rows(folder: Path | str) -> list[tuple[str, int]]:
    table = open_dataset(folder).to_table(["video", "index"])
    return sorted(zip(table["video"].to_pylist(), table["index"].to_pylist(), strict=True))


def expected(given: dict[str, np.ndarray]) -> list[tuple[str, int]]:
    return sorted((name, k) for name, frames in given.items() for k in range(len(frames)))


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("place", ["folder", pytest.param("store", marks=pytest.mark.slow)])
def test_vector_search_covers_all_runs(
    place: str, tmp_path: Path, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("video_features.storage.locks.folder_lock.SETTLE_SECONDS", 0)
    output = tmp_path if place == "folder" else f"{request.getfixturevalue('s3')}/{tmp_path.name}"
    given = videos(4)
    extracted(dict(list(given.items())[:2]), output, "lance")
    extracted(given, output, "lance")
    assert rows(output) == expected(given)
    wanted = np.array([*given["v3"][2].mean((0, 1)), 4, 6], np.float32)
    (found,) = open_dataset(output).to_table(nearest={"column": "values", "q": wanted, "k": 1}).to_pylist()
    assert (found["video"], found["start_seconds"], found["_distance"]) == ("v3", 0.08, 0)


def test_search_index_survives_added_and_replaced_videos(tmp_path: Path) -> None:
    given = videos(4)
    extracted(given, tmp_path, "lance")
    open_dataset(tmp_path).create_scalar_index("video", "BTREE")
    given |= {"v2": np.zeros((9, 4, 6, 3), np.uint8), **videos(1, start=4)}
    extracted(given, tmp_path, "lance", overwrite=True)
    assert rows(tmp_path) == expected(given)
    assert open_dataset(tmp_path).list_indices()[0]["fields"] == ["video"]
    for name, frames in given.items():
        assert open_dataset(tmp_path).count_rows(f"video = '{name}'") == len(frames)


def test_compaction_loses_nothing(tmp_path: Path) -> None:
    extracted(videos(2), tmp_path, "lance")
    extracted(given := videos(4), tmp_path, "lance")
    dataset = open_dataset(tmp_path)
    dataset.optimize.compact_files()
    dataset.cleanup_old_versions(timedelta(0), error_if_tagged_old_versions=False)
    assert rows(tmp_path) == expected(given)
    check(iter_features(tmp_path), given)
    extracted(given := videos(5), tmp_path, "lance")
    assert rows(tmp_path) == expected(given)


@pytest.mark.parametrize("step", ["commit", "tags"])
def test_uncommitted_shard_is_committed_by_the_next_run(
    step: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = videos(3)
    with monkeypatch.context() as patch:
        patch.setattr(f"lance.LanceDataset.{step}", lambda *given, **named: 1 / 0)
        with pytest.raises(OutputError, match="cannot be added to its dataset"):
            extracted(given, tmp_path, "lance")
    check(iter_features(tmp_path), given)
    extracted(given, tmp_path, "lance")
    assert rows(tmp_path) == expected(given)
    assert open_dataset(tmp_path).tags.list()["video_features"]["version"] == open_dataset(tmp_path).version


def test_embeddings_of_another_shape_are_refused_before_extraction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    extracted(videos(2), tmp_path, "lance")
    with monkeypatch.context() as patch:
        colour.change_stream(patch, embedding_shape=(6,))
        with pytest.raises(SettingsError, match=r"\[\(6,\)\].*colour\.lance has \[\(5,\)\].*another output folder"):
            extracted(videos(1, start=5), tmp_path, "lance")


@pytest.mark.parametrize("dtype", ["float32", "float16"])
def test_multidimensional_embedding_is_searched_as_one_vector(
    dtype: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    colour.change_stream(monkeypatch, embedding_shape=(2, 3), preprocess=corner)
    given = videos(4)
    extracted(dict(list(given.items())[:2]), tmp_path, "lance", dtype=dtype)
    extracted(given, tmp_path, "lance", dtype=dtype)
    assert rows(tmp_path) == expected(given)
    nearest = {"column": "values", "q": corner(given["v3"][2]).ravel(), "k": 1}
    (found,) = open_dataset(tmp_path).to_table(["video", "index", "_distance"], nearest=nearest).to_pylist()
    assert found == {"video": "v3", "index": 2, "_distance": 0}
