"""No name that we add to a class that plug-ins extend can collide with one of theirs."""

import json
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import pytest

from support.media.numbered_frames import numbered
from support.models.transparent_models import Clips
from video_features import load
from video_features.extraction import Extractor, ModelStructure, Stream
from video_features.models.base import AudioModel, ClipModel, FrameModel, ModelFamily

RELEASED = json.loads(Path(__file__).with_name("attributes-cffeef1.json").read_text())
HARMLESS = {
    "iter_extract",  # only users call it
    "predicts",  # was an attribute of instances
    "structure",  # counts only if it is a ModelStructure
}


def embed(family):
    extractor = load(family, device="cpu")
    assert extractor.extract(np.stack(numbered(4)), source_fps=4).embeddings.tolist() == [[0, 1, 2, 3]]
    return extractor.streams[0]


@pytest.mark.parametrize("cls", [ModelFamily, FrameModel, ClipModel, AudioModel, Stream, Extractor])
def test_new_names_are_reserved_or_private(cls):
    known = {name for base in cls.__mro__ for name in RELEASED.get(base.__name__, "").split()}
    added = {*vars(cls), *vars(cls).get("__annotations__", ())} - known - HARMLESS
    assert not [name for name in added if not name.startswith(("vf_", "__", f"_{cls.__name__}__"))]


def test_family_keeps_its_own_structure():
    class Stages:
        structure = (2, 2, 6, 2)

    for bases in [(Stages, Clips), (Clips, Stages)]:
        family = type("Staged", bases, {"__module__": __name__})
        embed(family)
        assert family.structure == (2, 2, 6, 2)


def test_stream_keeps_its_own_fields_and_methods():
    @dataclass(frozen=True, kw_only=True, eq=False)
    class StripedStream(Stream):
        parts: int = 6
        structure = "pyramid"
        unpack = list_outputs = model_slot = None

    class Striped(Clips):
        stream_class = StripedStream

    stream = embed(Striped)
    assert (stream.parts, stream.structure, stream.model_slot) == (6, "pyramid", None)
    assert stream.changed(parts=3).parts == replace(stream, parts=3).parts == 3


def test_released_names_of_the_model_host_work():
    extractor = load(Clips, device="cpu")
    (stream,) = extractor.streams
    host = extractor.vf_get_host(stream)
    assert extractor.get_runner(stream) is host
    assert stream.model_slot.runner is host
    assert host.model is host.runner


def test_names_of_5aa10e0_work_where_they_are_free():
    structure = ModelStructure(feature_maps="body")
    stream = replace(embed(Clips), structure=structure).changed(parts={"a": (1,), "b": (3,)})
    assert stream.structure is structure
    assert [output.key for output in stream.list_outputs()] == ["a", "b"]
    assert stream.unpack(np.arange(4))["b"].tolist() == [1, 2, 3]
