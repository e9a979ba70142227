"""Lanes: features reduced to colors and curves over time."""

from __future__ import annotations

import io
from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from support.media.transcripts import make_transcript
from video_features import Features, Prediction
from video_features.results import ClassScore
from video_features.results.lanes import LaneBuilder


def features(values: Any, starts: Any, ends: Any, **more: Any) -> Features:
    return Features({"net": np.asarray(values, np.float32)}, np.array(starts, float), np.array(ends, float), 25, **more)


def test_edges_split_overlaps_and_gaps_in_the_middle() -> None:
    values = np.eye(3)
    (lane,) = LaneBuilder(features(values, [0, 1, 2], [1, 2, 3])).build(10)
    assert lane.edges.tolist() == [0, 1, 2, 3]
    # Each window is 4 s long: their middles are 2, 3 and 4.
    lane, windows = LaneBuilder(features(values, [0, 1, 2], [4, 5, 6])).build(10)
    assert lane.edges.tolist() == [0, 2.5, 3.5, 6]
    assert [layer.tolist() for layer in windows.layers or []] == [[[0, 4]], [[1, 5]], [[2, 6]]]
    lane, windows = LaneBuilder(features(values, [0, 10, 20], [2, 12, 22])).build(10)
    assert lane.edges.tolist() == [0, 6, 16, 22]
    assert windows.layers is not None and [layer.tolist() for layer in windows.layers] == [[[0, 2], [10, 12], [20, 22]]]
    (lane,) = LaneBuilder(features(values, [0, 1, 2], [np.nan] * 3)).build(10)  # the reference tool saves no ends
    assert lane.edges.tolist() == [0, 1, 2, 3]


def test_quality_has_a_named_curve_per_measure() -> None:
    values = np.arange(32, dtype=np.float32).reshape(4, 8)
    quality = Features({"quality": values}, np.arange(4.0), np.arange(1.0, 5), 1)
    assert quality.measures["sharpness"].tolist() == quality.to_pandas()["sharpness"].tolist() == [2, 10, 18, 26]
    lanes = {lane.key: lane for lane in LaneBuilder(quality).build(2)}
    assert lanes["sharpness"].curves["sharpness"].tolist() == [6, 22]  # the mean of two steps
    assert len(lanes) == 7 and "loudness" not in lanes
    with_audio = replace(quality, record={"source": {"sample_rate": 16_000}})
    assert [axes.get_ylabel() for axes in with_audio.plot().axes][7:] == ["loudness, LUFS"]


def test_speech_has_a_bar_per_sentence() -> None:
    (lane,) = LaneBuilder(make_transcript(["Hi", "there.", "Bye."], [(0, 1), (1, 2), (3, 4)])).build(10)
    assert [layer.tolist() for layer in lane.layers] == [[[0, 2]], [[3, 4]]]


def test_transcript_has_no_curves() -> None:
    builder = LaneBuilder(make_transcript(["Hi", "there."], [(0, 1), (1, 2)]))
    assert list(builder.iter_curves_around(0.5, radius=1)) == []


def test_windows_of_a_layer_never_overlap() -> None:
    starts = np.arange(5000) / 25
    (_, lane) = LaneBuilder(features(np.ones((5000, 2)), starts, starts + 64 / 25)).build(1000)
    assert lane.layers is not None and len(lane.layers) <= 4 and sum(map(len, lane.layers)) <= 200
    for layer in lane.layers:
        assert (layer[1:, 0] >= layer[:-1, 1] - 1e-9).all()


def test_nan_embedding_does_not_affect_other_colors() -> None:
    embeddings = np.random.default_rng(0).standard_normal((20, 8))
    embeddings[3] = np.nan
    (lane,) = LaneBuilder(features(embeddings, np.arange(20), np.arange(1, 21))).build(20)
    assert lane.colors is not None and len(np.unique(lane.colors, axis=0)) > 10


def test_title_is_not_parsed_as_math() -> None:
    found = replace(features(np.eye(3), [0, 1, 2], [1, 2, 3]), record={"source": {"path": "cost $5^{ and $6.mp4"}})
    figure = found.plot()
    figure.savefig(io.BytesIO())
    assert figure.axes[0].get_title(loc="left").startswith("cost $5^{ and $6.mp4")


def test_similar_embeddings_have_similar_colors() -> None:
    rng = np.random.default_rng(0)
    shots = np.repeat(rng.standard_normal((4, 64)), 50, axis=0) + 0.1 * rng.standard_normal((200, 64))
    (lane,) = LaneBuilder(features(shots, np.arange(200), np.arange(1, 201))).build(200)
    assert lane.colors is not None
    colours = lane.colors.reshape(4, 50, 3).astype(float)
    within = np.ptp(colours, axis=1).max()
    apart = min(np.abs(colours[k].mean(0) - colours[m].mean(0)).max() for k in range(4) for m in range(k))
    assert apart > within


def test_visible_classes_are_drawn_with_their_peaks() -> None:
    count = 1000
    chances = np.zeros(count)
    chances[[123, 700]] = 0.9, 0.8
    classes = [Prediction(k, k + 1, (ClassScore("dog", 0, float(chance)),)) for k, chance in enumerate(chances)]
    found = features(np.ones((count, 4)), np.arange(count), np.arange(1, count + 1), predictions={"net": classes})
    lanes = LaneBuilder(found)
    _, lane = lanes.build(100)
    assert lane.unit == "probability" and np.flatnonzero(lane.curves["dog"]).tolist() == [12, 70], "no peak is skipped"
    _, lane = lanes.build(100, start=700.5, end=702.5)
    assert lane.edges.tolist() == [700, 701, 702, 703] and lane.curves["dog"].tolist() == pytest.approx([0.8, 0, 0])


def test_flow_lane_shows_the_magnitude() -> None:
    flow = np.ones((2, 2, 16, 24)) * np.array([[3, 4], [6, 8]])[:, :, None, None]
    (lane,) = LaneBuilder(features(flow, [0, 1], [1, 2])).build(10)
    assert lane.unit == "pixels" and lane.curves["motion"].tolist() == [5, 10]


def test_figure_shows_the_lanes() -> None:
    record = {"feature": "net", "source": {"path": "/videos/a.mp4"}, "settings": {"model_name": "small"}}
    figure = features(np.eye(3), [0, 1, 2], [1, 2, 3], record=record).plot()
    assert figure.axes[0].get_title(loc="left") == "a.mp4 · net small"
    figure.canvas.draw()
    with pytest.raises(ValueError, match="the features are empty"):
        features(np.zeros((0, 3)), [], []).plot()


def test_only_a_figure_with_colors_explains_them() -> None:
    assert "colors" in features(np.eye(3), [0, 1, 2], [1, 2, 3]).plot().get_supxlabel()
    assert features(np.ones((2, 2, 16, 24)), [0, 1], [1, 2]).plot().get_supxlabel() == ""  # optical flow


def test_brief_confident_class_has_a_lane() -> None:
    classes = [
        Prediction(k, k + 1, (ClassScore(f"{k % 9}", 0, 0.3) if k else ClassScore("shot", 0, 1),)) for k in range(99)
    ]
    _, lane = LaneBuilder(features(np.ones((99, 4)), range(99), range(1, 100), predictions={"net": classes})).build(10)
    assert len(lane.curves) == 8 and lane.curves["shot"][0] == 1


def test_title_names_the_model_once() -> None:
    record = {"feature": "hf_image", "settings": {"model_name": "google/siglip-base"}, "source": {"path": "a.mp4"}}
    starts = np.arange(2.0)
    features = Features({"hf_image": np.eye(2, dtype=np.float32)}, starts, starts + 1, 1, record=record)
    figure = features.with_name("a", "siglip").plot()
    assert figure.axes[0].get_title(loc="left") == "a.mp4 · google/siglip-base"
