"""The rule by which `table`, `classify` and `OutputIndex.load` give a time range its time steps."""

from dataclasses import replace

import numpy as np
import pytest

from video_features import Features, SettingsError


def make_features(edges, **settings):
    starts, ends = np.array(edges[:-1], float), np.array(edges[1:], float)
    values = {"net": np.arange(len(starts), dtype=np.float32)[:, None]}
    return Features(values, starts, ends, 1.0, record={"feature": "net", "settings": settings})


@pytest.mark.parametrize(
    ("edges", "settings", "times", "expected"),
    [
        (range(6), {}, (1.5, 3.5), [2, 3]),
        (range(6), {}, (2.1, 2.2), [2]),  # no midpoint: the step around it
        (range(6), {}, (7, 8), []),
        (range(0, 10, 2), {}, (0, 2.9), [0]),  # the frame at 3 s is outside
        ([0, 4, 5, 9], {"keyframes": True}, (3, 6), [1, 2]),
        ([0, 10, 11, 30], {"min_change": 0.1}, (8, 13), [0, 1, 2]),  # each lasts until the next change
    ],
)
def test_midpoint_rule(edges, settings, times, expected):
    assert (
        make_features(list(edges), **settings).between(*times, rule="midpoint").embeddings.ravel().tolist() == expected
    )


def test_a_pause_has_no_words():
    speech = replace(make_features([0, 1, 2]), record={"feature": "speech"}, texts=["a", "b"])
    assert speech.between(0.1, 0.2, rule="midpoint").texts == []


def test_default_rule_is_overlap():
    assert make_features([0, 1, 2, 3, 4]).between(1.5, 3.5).embeddings.ravel().tolist() == [1, 2, 3]
    with pytest.raises(SettingsError, match="'overlap' or 'midpoint'"):
        make_features([0, 1]).between(0, 1, rule="center")
