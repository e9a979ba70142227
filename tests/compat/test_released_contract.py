"""Fields read back what was written, under their current and their released names."""

from __future__ import annotations

import pickle
from dataclasses import dataclass, replace
from fractions import Fraction
from importlib import import_module
from typing import Any

import pytest

from video_features.extraction import (
    AudioWindow,
    Extractor,
    ModelCard,
    Stream,
    Window,
    channels_first,
    identity,
    normalize_embeddings,
)
from video_features.models import registry
from video_features.models.base import FrameModel, ModelFamily
from video_features.runtimes.base import ModelSpec
from video_features.settings import AudioSettings, setting
from video_features.weights import Weights

COMMON: dict[str, Any] = {"key": "a", "model": "a", "weights": Weights(), "preprocess": channels_first}
COMPLETE: dict[str, Any] = {**COMMON, "build_model": str, "embedding_shape": (8,)}


@pytest.mark.parametrize("copy", [replace, Stream.changed])
@pytest.mark.parametrize("first", [("build_model", "embedding_shape"), ("build_network", "row_shape")])
@pytest.mark.parametrize("second", [("build_model", "embedding_shape"), ("build_network", "row_shape")])
def test_stream_takes_either_keyword(copy: Any, first: tuple[str, str], second: tuple[str, str]) -> None:
    stream = Stream(**COMMON, **{first[0]: str, first[1]: (1,)})
    assert (stream.build_network, stream.row_shape) == (str, (1,))
    assert (stream.build_model, stream.embedding_shape) == (str, (1,))
    other = copy(stream, **{second[0]: repr, second[1]: (2,)})
    assert (other.build_network, other.row_shape) == (repr, (2,))


def test_stream_requires_one_keyword_of_each_pair() -> None:
    with pytest.raises(TypeError, match="build_model"):
        Stream(**COMMON, embedding_shape=(1,))


def test_extractor_takes_audio_keywords() -> None:
    window = AudioWindow(10, Window(), 10, Fraction(1))
    extractor = Extractor(feature="a", settings=AudioSettings(), streams=[], audio=window, audio_rate=10)
    assert (extractor.sound, extractor.sound_rate) == (window, 10)
    assert (extractor.audio, extractor.audio_rate) == (window, 10)
    assert replace(extractor, sound_rate=20, previews=True).audio_rate == 20


@pytest.mark.parametrize("keyword", ["license", "licence"])
def test_license_reads_back(keyword: str) -> None:
    weights = pickle.loads(pickle.dumps(Weights(**{keyword: "mit"})))
    assert (weights.license, weights.licence) == ("mit", "mit")
    assert replace(weights, **{keyword: "gpl"}).license == "gpl"
    assert Weights().licence == "unknown"


def test_other_renamed_keywords() -> None:
    assert ModelCard(row="A frame.").embedding == ModelCard(embedding="A frame.").row == "A frame."
    assert ModelSpec("a", build_network=str, key="").build_model is ModelSpec("a", str, "").build_network is str
    assert setting(1, "", changes_network=False).metadata == setting(1, "", changes_model=False).metadata


def test_only_the_released_shape_includes_the_crops() -> None:
    stream = replace(Stream(**COMPLETE, crops=5), key="b")
    assert (stream.embedding_shape, stream.row_shape) == ((8,), (5, 8))
    assert stream.changed(row_shape=(5, 4)).row_shape == (5, 4)


@pytest.mark.parametrize("copy", [replace, Stream.changed])
def test_released_fields_become_overridden_methods(copy: Any) -> None:
    fields = {"usual_length": 7, "generate": lambda session, batch: batch[::-1], "collate_at": {25: sum}.get}
    stream = copy(Stream(**COMPLETE, **fields), margin=3)
    assert (stream.margin, stream.get_margin(), stream.usual_length, stream.get_usual_length()) == (3, 3, 7, 7)
    assert stream.is_autoregressive and stream.generate_embeddings(None, [1, 2]) == [2, 1]
    assert (stream.generate, stream.collate_at) == (fields["generate"], fields["collate_at"])
    assert stream.at(Fraction(25)).collate is sum
    assert copy(stream, generate=None).generate is None
    plain = Stream(**COMPLETE)
    assert (plain.margin, plain.usual_length, plain.generate, plain.collate_at) == (0, None, None, None)


def test_subclass_takes_released_keywords() -> None:
    @dataclass(frozen=True, kw_only=True, eq=False)
    class Tagged(Stream):
        tag: str

    stream = Tagged(**COMMON, build_network=str, row_shape=(1,), margin=2, tag="x")
    assert (stream.build_model, stream.get_margin(), stream.tag) == (str, 2, "x") and isinstance(stream, Tagged)


def test_normalizing_postprocess_implies_unit_length() -> None:
    stream = Stream(**COMPLETE, postprocess=normalize_embeddings)
    assert stream.is_normalized and not stream.changed(postprocess=identity).is_normalized
    assert Stream(**COMPLETE, is_normalized=True).changed(postprocess=identity).is_normalized


def test_built_in_families_need_no_adapter() -> None:
    assert all(issubclass(registry.family(name), ModelFamily) for name in registry._builtin_modules())


@pytest.mark.parametrize("name", ["i3d", "pwc", "raft", "vggish"])
def test_built_in_modules_keep_their_functions(name: str) -> None:
    module = import_module(f"video_features.models.{name}")
    assert module.published_weights(module.list_models()[0]).url
    assert module.build(module.Settings(), predict=False).feature == name


def test_plugins_can_build_flow_streams() -> None:
    raft, pwc = (import_module(f"video_features.models.{name}") for name in ("raft", "pwc"))
    padded = raft.build_raft_stream("sintel", None, (128,), keep_padding=True)
    assert (padded.row_shape(256, 512), padded.postprocess) == ((2, 128, 256), identity)
    by_longer_side = pwc.build_pwc_stream(None, (128,), 1.0, weights_setting="weights.pwc")
    assert (by_longer_side.row_shape(256, 512), by_longer_side.weights_setting) == ((2, 64, 128), "weights.pwc")


@pytest.mark.parametrize("predict", [False, True])
def test_constructor_need_not_take_predict(predict: bool) -> None:
    class Labeled(FrameModel):
        name, dimension, weights, transform, build_model = "labeled", 1, Weights(), channels_first, str

        def __init__(self, settings: Any) -> None:
            super().__init__(settings)

        def get_labels(self) -> list[str]:
            return ["cat"]

    assert Labeled.build(Labeled.Settings(), predict=predict).predicts is predict


def test_subclass_of_pwc_may_set_align_corners() -> None:
    class Unaligned(import_module("video_features.models.pwc").PwcNet):
        align_corners = False

    assert Unaligned(Unaligned.Settings()).align_corners is False
