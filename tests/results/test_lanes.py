"""Lanes: features reduced to colors and curves over time."""

import io
from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from support.media.transcripts import make_transcript
from video_features import Features, Prediction
from video_features.results import ClassScore
from video_features.results.lanes import Lane, LaneBuilder


def features(values: Any, starts: Any, ends: Any, **more: Any) -> Features:
    return Features({"net": np.asarray(values, np.float32)}, np.array(starts, float), np.array(ends, float), 25, **more)


def get_value(lane: Lane, seconds: float) -> Any:
    """Return the number or the color that a lane shows at a time, or None."""
    if not lane.edges[0] <= seconds < lane.edges[-1]:
        return None
    position = np.searchsorted(lane.edges, seconds, "right") - 1
    if lane.colors is not None:
        return lane.colors[position].tolist() if lane.colors[position].any() else None
    (curve,) = lane.curves.values()
    return None if np.isnan(curve[position]) else float(curve[position])


def test_long_step_outlasts_short_ones() -> None:
    lane, windows = LaneBuilder(features([9, 3, 2, 1, 5], [0, 1, 3, 5, 12], [9, 2, 4, 7, 12])).build(100)
    times = [0.5, 1.5, 6, 8, 10, 12, 12.03, 12.05]
    assert [get_value(lane, seconds) for seconds in times] == [9, 9, 9, 9, None, 5, 5, None]  # a frame lasts 0.04 s
    assert [layer.tolist() for layer in windows.layers] == [[[0, 9], [12, 12.04]], [[1, 2], [3, 4], [5, 7]]]


def test_rounded_times_leave_no_gaps() -> None:
    (lane,) = LaneBuilder(features([1, 2, 3], [0, 1, 2], [0.999, 2.001, 3])).build(10)
    assert (lane.edges.tolist(), lane.curves["net"].tolist()) == ([0, 1, 2, 3], [1, 2, 3])


@pytest.mark.parametrize("seed", range(20))
def test_lanes_show_the_steps_that_cover_a_time(seed: int) -> None:
    rng = np.random.default_rng(seed)
    count = rng.integers(1, 60)
    starts = rng.integers(0, 600, count) / 10
    ends = starts + rng.choice([0, 0.1, 0.5, 1, 9], count, p=[0.2, 0.2, 0.3, 0.25, 0.05])
    scores = rng.integers(1, 64, count) / 64
    predictions = [Prediction(0, 0, (ClassScore("dog", 0, score),)) for score in scores]
    flow = np.zeros((count, 2, 16, 24))
    flow[:, 0] = scores[:, None, None]
    builders = [
        LaneBuilder(features(scores, starts, ends)),
        LaneBuilder(features(scores[:, None], starts, ends, record={"measures": ["cartoon"]})),
        LaneBuilder(features(flow, starts, ends)),
        LaneBuilder(features(rng.random((count, 4)), starts, ends, predictions={"net": predictions})),
    ]
    lanes = [lane for builder in builders for lane in builder.build(1000) if lane.layers is None]
    number, answer, motion, color, probability = lanes
    coarse = builders[0].build(8)[0]
    for seconds in [*rng.uniform(0, 70, 200), *(starts + 0.01)]:
        covering = []
        for start, end, score in zip(starts, ends, scores, strict=True):
            if start <= seconds < (end if end > start else start + 0.04):
                covering.append(score)
        expected = max(covering, default=None)
        (zoomed,) = builders[0].iter_curves_around(seconds, radius=2)
        assert [get_value(lane, seconds) for lane in (number, answer, motion, probability, zoomed)] == [expected] * 5
        assert (get_value(color, seconds) is None) == (expected is None)
        assert expected is None or get_value(coarse, seconds) >= expected


def test_wide_gap_and_long_step_survive_among_many_steps() -> None:
    starts = np.append(np.arange(5000) / 100, [50, 200])
    ends = np.append(starts[:5000] + 0.01, [100, 201])
    builder = LaneBuilder(features([9] * 5000 + [1, 2], starts, ends))
    lane, coverage = builder.build(50)
    assert [get_value(lane, seconds) for seconds in (49, 51, 101, 199, 200.5)] == [9, 1, None, None, 2]
    assert coverage.layers[0].tolist() == [[0, 100], [200, 201]]
    assert get_value(builder.build(50, start=120, end=130)[0], 125) is None


def test_only_synonyms_of_imagenet_are_shortened() -> None:
    labels = ["a man, walking", "a man, on a bicycle", "tench, Tinca tinca", "maillot", "maillot, tank suit"]
    predictions = [Prediction(0, 1, tuple(ClassScore(label, 0, 0.2) for label in labels))]
    _, classes, _ = features(np.ones((1, 4)), [0], [1], predictions={"net": predictions}).plot().axes
    assert [text.get_text() for text in classes.get_yticklabels()] == [*labels[:2], "tench", *labels[3:]]


def test_edges_are_the_times_of_the_steps() -> None:
    values = np.eye(3)
    (lane,) = LaneBuilder(features(values, [0, 1, 2], [1, 2, 3])).build(10)
    assert lane.edges.tolist() == [0, 1, 2, 3]
    lane, windows = LaneBuilder(features(values, [0, 1, 2], [4, 5, 6])).build(10)
    assert lane.edges.tolist() == [0, 1, 2, 4, 5, 6]
    assert [layer.tolist() for layer in windows.layers or []] == [[[0, 4]], [[1, 5]], [[2, 6]]]
    lane, windows = LaneBuilder(features(values, [0, 10, 20], [2, 12, 22])).build(10)
    assert lane.edges.tolist() == [0, 2, 10, 12, 20, 22] and get_value(lane, 5) is None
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
