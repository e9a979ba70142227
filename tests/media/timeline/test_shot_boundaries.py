"""Per-frame scores become shots. Each frame lasts a second.

A digit is a cut with that many tenths of probability, `~` is in a transition, and `#` is black.
"""

from fractions import Fraction
from typing import Any

import pytest

from video_features.media.timeline.shot_boundaries import (
    FrameScores,
    find_transitions,
    merge_short_shots,
    shots_from_transitions,
    split_long_shot,
)


@pytest.mark.parametrize(
    ("said", "given", "expected"),
    [
        ("..9...4..", {}, "aaabbbbbb"),
        ("9...9", {}, "abbbb"),
        ("9~~..", {"drops": True}, "a  bb"),
        ("99...", {}, "aabbb"),
        ("9", {}, "a"),
        ("..9..~99~..", {}, "aaabbbbbccc"),
        ("..9..~99~..", {"drops": True}, "aaabb    cc"),
        ("~~9~~", {"drops": True}, "a   b"),
        (".~9~~~9~..", {}, "aaaaabbbbb"),
        (".~9##~9..", {"drops": True}, "a      bb"),
        (".~9..~9..", {"drops": True}, "a  bb  cc"),
        (".9####9..", {}, "aabbbbbcc"),
        ("..9.6...", {"least": 3}, "aaabbbbb"),
        ("..6.9...", {"least": 3}, "aaaaabbb"),
        (".9...6.", {"least": 3}, "aaaaaaa"),
        (".9.........", {"most": 4}, "aabbbcccddd"),
        (".....", {"most": 2.5}, "aabbc"),
        ("...", {"most": 0.1}, "abc"),
    ],
)
def test_scores_become_shots(said: str, given: dict[str, Any], expected: str) -> None:
    frames = [
        FrameScores(
            Fraction(k), Fraction(k + 1), int(sign) / 10 if sign.isdigit() else 0, sign not in ".#", sign != "#"
        )
        for k, sign in enumerate(said)
    ]
    shots = merge_short_shots(
        shots_from_transitions(find_transitions(frames, 0.5), frames, drop_transitions="drops" in given),
        frames,
        given.get("least", 0),
    )
    found = ""
    for letter, shot in zip(
        "abcde",
        (part for whole in shots for part in split_long_shot(whole, frames, given.get("most", 99))),
        strict=False,
    ):
        found = found.ljust(shot.first) + letter * (shot.stop - shot.first)
    assert found == expected
