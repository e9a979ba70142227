"""Names that 3550f07 had, and that the current code spells differently."""

import dataclasses
import importlib
import pickle
from fractions import Fraction

import pytest

from video_features import Pair
from video_features._compat.aliases import MOVED_MODULES
from video_features.extraction import Stream

RELEASED_PAIR = {
    "video": "a",
    "start": None,
    "end": None,
    "twin": "b",
    "twin_start": 1.0,
    "twin_end": 2.0,
    "similarity": 0.9,
    "group": 0,
}


def test_pair_keeps_its_released_fields():
    pair = Pair(**RELEASED_PAIR)
    assert (pair.path, pair.start_seconds, pair.match_end_seconds) == (pair.video, None, 2.0)
    assert dataclasses.asdict(pair) == RELEASED_PAIR
    assert dataclasses.replace(pair, twin_start=None).match_start_seconds is None
    assert dataclasses.replace(pair, match_path="c").twin == "c"
    unpickled = object.__new__(Pair)
    unpickled.__setstate__(RELEASED_PAIR)
    assert unpickled == pair == pickle.loads(pickle.dumps(pair))


@pytest.mark.slow
def test_merged_modules_can_be_imported():
    for released, current in MOVED_MODULES.items():
        old, new = (importlib.import_module(f"video_features.{name}") for name in (released, current))
        name = next(name for name in reversed(vars(new)) if not name.startswith("_"))
        assert getattr(old, name) is getattr(new, name)


def test_subclass_may_override_a_released_method():
    class Released(Stream):
        def at(self, fps):
            return super().at(fps), fps

    stream = object.__new__(Released)
    assert stream.for_frame_rate(Fraction(25)) == (stream, 25)
