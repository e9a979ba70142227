"""Copies of streams and extractors are checked like new ones, and leave the original as it was."""

from dataclasses import fields, replace
from typing import Any

import pytest

from video_features import SettingsError
from video_features.extraction import ExtractorCore, Stream, StreamFields, TimeSteps, Window, channels_first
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
    extractor = ExtractorCore(feature="a", settings=FrameSettings(keyframes=True), streams=[STREAM], name="b")
    assert (extractor.changed(name="c").name, extractor.name) == ("c", "b")
    with pytest.raises(SettingsError, match="keyframes"):
        extractor.changed(streams=[STREAM.changed(window=Window(2, 2))])
