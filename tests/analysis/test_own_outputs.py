"""Analysis of a `VideoModel`'s outputs, which may have IDs beside embeddings, NaN, and varying shapes."""

from contextlib import closing

import numpy as np
import pytest

import video_features as vf
from support.models.fixed_results import extract_results, timed
from support.running import run_cli
from support.warning_lists import assert_warnings, get_warnings
from video_features.analysis.search.folder_items import FolderItems
from video_features.analysis.search.search_index import IndexEntry, IndexSnapshot
from video_features.storage.caches.index_cache import IndexCache
from video_features.viewer.overview import map_points

NAN = [np.nan, np.nan]
RESULTS = [
    timed(person=[[1, 0]] * 3, width=[1e-6, np.nan, 3e-6], embedding=[[1.0, 0], NAN, [1, 0]]),
    timed(embedding=[[0.6, 0.8]], person=[[0, 1]], width=[0.1]),
    timed(person=[[1, 0]], width=[np.nan], embedding=[NAN]),
]


@pytest.fixture
def folder(tmp_path):
    extract_results(RESULTS, tmp_path / "out")
    return tmp_path / "out"


def search_scores(folder, **options):
    return [hit.score for hit in vf.search(folder, like="v0", merge=False, **options)]


def test_search_prefers_the_embedding_and_takes_a_key(folder, caplog):
    for _ in range(2):  # each key has its own cached index
        assert search_scores(folder) == [1, 1, 0.6]
        assert search_scores(folder, key="person") == [1, 1, 1, 1, 0]
    assert_warnings(get_warnings(caplog))
    with pytest.raises(vf.SettingsError, match="person"):
        search_scores(folder, key="persons")
    with pytest.raises(vf.SettingsError, match="zero or NaN"):
        vf.search(folder, like="v2")


def test_integer_vector_is_preferred_to_a_single_float(tmp_path, caplog):
    extract_results([{"level": 0.5, "counts": [5, 0]}, {"level": 0.7, "counts": [3, 4]}], tmp_path)
    assert search_scores(tmp_path) == [1, 0.6]
    assert not vf.find_duplicates(tmp_path, 0.9).pairs
    assert len(vf.find_duplicates(tmp_path, 0.9, key="level").keep) == 2
    assert "all videos are kept" in caplog.text
    assert search_scores(tmp_path, key="level") == [1, 1]
    assert "only its sign" in caplog.text


def test_search_does_not_offer_a_model_without_embeddings(tmp_path):
    extract_results([{"level": 0.5}, {"level": 0.7}], tmp_path, feature="loudness")
    extract_results([[[1.0, 0]], [[3.0, 4]]], tmp_path)
    assert search_scores(tmp_path) == [1, 0.6]
    assert search_scores(tmp_path, feature="loudness") == [1, 1]


@pytest.mark.parametrize("options", [[], ["--labels", "labels.csv"]])
def test_classify_refuses_a_second_output_folder(folder, options):
    result = run_cli("classify", "first", folder, *options)
    assert result.exit_code == 2 and "give their common parent folder" in result.output


def test_search_averages_arrays_of_different_lengths(tmp_path):
    extract_results([[[1.0, 0]], [[6.0, 0], [0, 8]], np.zeros((0, 2))], tmp_path / "rows")
    assert search_scores(tmp_path / "rows") == [1, 0.6]
    extract_results([np.ones(2), np.ones(3)], tmp_path / "curves")
    with pytest.raises(vf.SettingsError, match="the shapes of mine differ"):
        search_scores(tmp_path / "curves")


def test_table_has_the_mean_of_the_measured_numbers(folder):
    assert {row.mine_width for row in vf.table(folder, per="step")} == {1e-6, 3e-6, 0.1, None}
    means = [row.mine_width for row in vf.table(folder, where="mine_width > 0")]
    assert sorted(means) == pytest.approx([2e-6, 0.1])


def test_compare_skips_nan(folder, tmp_path, caplog):
    vf.compare(folder, metrics="consistency", output=tmp_path / "summary.npz")
    with np.load(tmp_path / "summary.npz") as summary:
        np.testing.assert_allclose(summary["count"] @ summary["mean"], [2.6, 0.8], rtol=1e-6)
    skipped = "skipped 2 time steps with NaN in embedding, in 2 videos"
    assert_warnings(get_warnings(caplog), "declares no weights", skipped)


def test_compare_names_the_videos_that_it_left_out(folder):
    protocol = vf.compare(folder, metrics="consistency").protocol
    assert "Left out: 1 generated video without embeddings (v2" in protocol


def test_table_rounds_no_integer(tmp_path, caplog):
    extract_results([{"hash": 2**60 + 1}, {"hash": 2**50 + 1}], tmp_path)
    assert [row.hash for row in vf.table(tmp_path)] == [None, 2**50 + 1]
    assert_warnings(get_warnings(caplog), "hash has integers that a table would round")


def test_duplicates_keeps_a_video_that_was_not_measured(folder, caplog):
    duplicates = vf.find_duplicates(folder, threshold=0.9, with_flat=True)
    assert (len(duplicates.pairs), len(duplicates.keep)) == (0, 3)
    assert "skipped 2 time steps" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("per", ["video", "step"])
def test_classify_skips_nan(per, tmp_path, caplog):
    results = [timed(embedding=[np.eye(2)[number % 2], NAN], face=[1, 0]) for number in range(6)]
    extract_results([*results, timed(embedding=[NAN], face=[0])], tmp_path / "out")
    labels = tmp_path / "labels.csv"
    labels.write_text("path,label\n" + "".join(f"v{number},{'ab'[number % 2]}\n" for number in range(7)))
    result = vf.classify(tmp_path / "out", labels=labels, per=per, key="embedding", predict="all")
    assert sorted((row.label, row.end_seconds) for row in result.predictions) == [("a", 1)] * 3 + [("b", 1)] * 3
    assert "skipped 7 time steps" in caplog.text


def test_viewer_draws_no_embedding_for_nan(folder):
    items = FolderItems(vf.open_index(folder)).features
    (lane,) = (lane for lane in items[0].lanes.build(10) if lane.key == "embedding")
    assert lane.colors.any(axis=1).tolist() == [True, False, True]
    with closing(IndexCache(folder)) as cache:
        snapshot = IndexSnapshot.build([IndexEntry(item, cache) for item in items], None)
    assert len(list(map_points(snapshot))) == 3
