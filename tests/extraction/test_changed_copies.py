"""Copies of streams and extractors are checked like new ones, and leave the original as it was."""

from __future__ import annotations

import pickle
from dataclasses import fields, replace
from typing import Any

import numpy as np
import pytest

from video_features import SettingsError, load
from video_features.extraction import Extractor, Stream, StreamFields, TimeSteps, Window, channels_first
from video_features.settings import FrameSettings
from video_features.weights import Weights

STREAM = Stream(key="a", model="a", weights=Weights(), build_model=str, embedding_shape=(8,), preprocess=channels_first)


def test_stream_fields_are_the_arguments_of_stream() -> None:
    assert list(StreamFields.__annotations__) == [field.name for field in fields(Stream) if field.init]


@pytest.mark.parametrize("copy", [replace, Stream.changed])
@pytest.mark.parametrize(
    ("changes", "error", "message"),
    [
        ({"windwo": Window(2, 2)}, TypeError, "windwo"),
        ({"crops": 5, "steps": TimeSteps(frames=1)}, SettingsError, "crops=5"),
        ({"over": replace(STREAM, window=Window(2, 2, "pad"))}, ValueError, "only the last stream"),
    ],
)
def test_invalid_stream_is_refused(copy: Any, changes: dict[str, Any], error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message):
        copy(STREAM, **changes)


def test_changed_extractor_is_checked() -> None:
    extractor = Extractor(feature="a", settings=FrameSettings(keyframes=True), streams=[STREAM], name="b")
    assert (extractor.changed(name="c").name, extractor.name) == ("c", "b")
    with pytest.raises(SettingsError, match="keyframes"):
        extractor.changed(streams=[STREAM.changed(window=Window(2, 2))])


@pytest.mark.usefixtures("installed_families")
@pytest.mark.parametrize("copy", [replace, Extractor.changed])
def test_copy_is_not_pickled_as_its_original(copy: Any) -> None:
    extractor = load("colour", device="cpu", runtime="torch")
    restored = pickle.loads(pickle.dumps(extractor))
    assert len(restored.extract(np.zeros((3, 8, 8, 3), np.uint8), source_fps=1).embeddings) == 3
    assert b"restore_extractor" not in pickle.dumps(copy(pickle.loads(pickle.dumps(extractor)), streams=[]))
