"""Outputs in which several time steps have the same times, as the objects of a frame do."""

import numpy as np
import pytest

import video_features as vf
from support.models.fixed_results import extract_results, timed
from support.warning_lists import assert_warnings, get_warnings
from video_features.models.base import VideoModel
from video_features.outputs.segments import SegmentRow
from video_features.results.lanes import LaneBuilder

OBJECTS = {
    "start_seconds": [0, 0, 0, 1, 1],
    "end_seconds": [1, 1, 1, 2, 2],
    "embedding": np.eye(3)[[0, 1, 2, 1, 1]],
    "size": [1.0, 2, 6, 10, 20],
    "texts": ["van", "person", "dog", "person", "person"],
}


@pytest.fixture
def objects(tmp_path):
    (outcome,) = extract_results([OBJECTS], tmp_path)
    return outcome.features


def test_short_range_covers_all_objects_of_its_frame(objects, tmp_path):
    assert objects.between(0.1, 0.2, rule="midpoint").texts == ["van", "person", "dog"]
    rows = [SegmentRow("v0", start, start + 0.1) for start in (0.1, 0.8, 1.1)]
    assert [row.size for row in vf.table(tmp_path, segments=rows)] == [3, 3, 15]


@pytest.mark.parametrize("grid", [{"step_seconds": 0.5, "method": "nearest"}, {"step_seconds": 0.5}, {"steps": 4}])
def test_align_averages_the_objects_of_a_frame(objects, grid):
    assert vf.align([objects.select("size")], **grid).embeddings.tolist() == [3, 3, 15, 15]


def test_align_fills_a_gap_with_all_objects_of_the_nearest_frame(objects):
    aligned = vf.align({"first": objects[:3].select("size"), "all": objects}, step_seconds=1, missing="nearest")
    assert aligned["first"].tolist() == [3, 3]


def test_steps_that_share_only_their_start_keep_their_order(tmp_path):
    (outcome,) = extract_results(
        [{"start_seconds": [0, 0, 2], "end_seconds": [2, 1, 5], "size": [10.0, 20, 30]}], tmp_path
    )
    (aligned,) = vf.align([outcome.features], step_seconds=0.5, method="nearest").values.values()
    assert aligned[:4].tolist() == [20, 10, 10, 10]  # as in 0.7.0: of two equally near steps, the first


def test_lanes_have_one_bin_per_time_whatever_the_order(objects):
    (lane,) = LaneBuilder(objects.select("embedding")).build(100)
    (shuffled,) = LaneBuilder(objects[[4, 2, 0, 3, 1]].select("embedding")).build(100)
    assert lane.edges.tolist() == shuffled.edges.tolist() == [0, 1, 2]
    assert lane.colors.tolist() == shuffled.colors.tolist()
    _, similarity = LaneBuilder(objects).compute_similarity("embedding", 100)
    assert similarity[0, 1] == pytest.approx(1 / np.sqrt(3))  # of (1, 1, 1) and (0, 1, 0)


def test_hits_in_texts_without_boxes_keep_their_columns(objects, tmp_path):
    assert vf.search(tmp_path, said="dog").columns[-2:] == ("best_seconds", "sentence")


def test_hits_by_label_have_their_step(tmp_path):
    extract_results([{**OBJECTS, "box": np.zeros((5, 4))}], tmp_path)
    hits = vf.search(tmp_path, said=["dog", "person"])
    assert [hit.step for hit in hits] == [2, 1, 3]  # the two people of one frame are one hit
    assert hits.columns[-2:] == ("sentence", "step")


@pytest.mark.parametrize("arrays", [{}, {"score": [0.9]}, {"box": [[0, 0, 2, 2]]}])
def test_text_query_on_texts_suggests_said(arrays, tmp_path, caplog):
    extract_results([timed(texts=["Overview"], **arrays)], tmp_path)
    caplog.clear()
    with pytest.raises(vf.SettingsError, match="said"):
        vf.search(tmp_path, "overview")
    assert_warnings(get_warnings(caplog))


def test_table_warns_about_another_feature_only_if_rows_depend_on_it(objects, tmp_path, caplog):
    class Slides(VideoModel):
        name = "slides"

        def read(self, video):
            return None

        def compute(self, model, frames):
            return timed(texts=["Overview"])

    videos = {f"v{number}": np.full((4, 4, 4, 3), number, np.uint8) for number in range(2)}
    list(vf.extract(videos, Slides, source_fps=1, output=tmp_path, device="cpu"))
    caplog.clear()
    assert len(vf.table(tmp_path, feature="slides", per="step")) == 2
    assert_warnings(get_warnings(caplog))
    assert len(vf.table(tmp_path, feature="slides", per="step", where="size > 0")) == 1
    assert_warnings(get_warnings(caplog), "no mine for 1 of 2 videos")
    caplog.clear()
    assert len(vf.table(tmp_path, feature="mine", per="step")) == 5
    assert_warnings(get_warnings(caplog), "they get no rows")
