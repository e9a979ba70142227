"""The shared setting `normalize`, for built-in models, plug-ins and users' modules."""

from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn

from plugins import colour
from support.media.media_files import tones, write_audio
from support.models.custom_project import CPU, FRAMES, MEANS, assert_close, embed, project, run_cell
from support.models.family_cases import LITE0
from support.running import check_line
from support.warning_lists import get_warnings
from video_features import OutputError, SettingsError, extract, load, load_features, search
from video_features.models import registry
from video_features.settings.parsing import get_setting_names

__all__ = ["project"]

COLORS_AND_SIZES = np.column_stack([FRAMES.mean((1, 2)), np.full((8, 2), 16)])  # the embeddings of `colour`
MODULES = run_cell("""
from torch import nn

class Brightest(nn.Module):
    def forward(self, batch):
        return batch.flatten(2).argmax(2)

class ColorAndPeak(nn.Module):
    def forward(self, batch):
        return {"color": batch.flatten(2).mean(2), "peak": batch.flatten(1).amax(1)}
""")


def unit(vectors):
    return nn.functional.normalize(torch.tensor(np.asarray(vectors)), dim=-1).numpy()


def save(features, **settings):
    return list(extract("frames", features, source_fps=4, output="out", **CPU | settings))


def test_every_family_with_embeddings_has_the_setting():
    without = [
        name for name in registry.installed() if "normalize" not in get_setting_names(registry.family(name).Settings)
    ]
    assert without == ["ask", "caption", "pwc", "quality", "raft", "shots", "speech"]


def test_mean_of_a_video_is_the_normalized_mean_of_unit_vectors(installed_families):
    assert_close(embed("colour", normalize=True), unit(COLORS_AND_SIZES))
    assert_close(embed("colour", normalize=True, per="video"), unit([unit(COLORS_AND_SIZES).mean(0)]))
    assert_close(embed("colour", normalize=True, steps=2), unit(unit(COLORS_AND_SIZES).reshape(2, 4, 5).mean(1)))


def test_each_stream_is_normalized(monkeypatch):
    colour.change_stream(monkeypatch)
    get_one = colour.Colour.get_streams

    def get_two(self):
        (first,) = get_one(self)
        return [first, first.changed(key="shifted", postprocess=lambda features, shape: features - 100)]

    monkeypatch.setattr(colour.Colour, "get_streams", get_two)
    values = load("colour", normalize=True, **CPU).extract(FRAMES, source_fps=4).values
    assert_close(values["colour"], unit(COLORS_AND_SIZES))
    assert_close(values["shifted"], unit(COLORS_AND_SIZES - 100))


def test_audio(small_vggish):
    audio = write_audio(Path("a.wav"), tones(2))
    assert_close(small_vggish(normalize=True).extract(audio), unit(small_vggish().extract(audio)))


@pytest.mark.slow
@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("output", [{}, {"pool": "tokens"}, {"crops": 3}, {"modules": ["blocks.0", "blocks.1"]}])
def test_each_vector_of_each_array_is_normalized(output):
    def compute(**settings):
        return load("timm", model=LITE0, **CPU, **output, **settings).extract(FRAMES[:2], source_fps=4).values

    plain, normalized = compute(), compute(normalize=True)
    assert list(normalized) == list(plain)
    for key, array in plain.items():
        assert_close(normalized[key], unit(array))


@pytest.mark.slow
def test_predictions_and_search_are_unchanged():
    def find_scores(folder, **settings):
        (outcome,) = extract("frames", LITE0, source_fps=4, show_pred=True, output=folder, **CPU, **settings)
        hits = search(folder, image="frames/3.png", merge=False)
        return outcome.features.predictions, [hit.score for hit in hits]

    (predictions, scores), (unit_predictions, unit_scores) = find_scores("plain"), find_scores("unit", normalize=True)
    assert unit_predictions == predictions
    assert unit_scores == pytest.approx(scores, abs=1e-5)


def test_zero_vector_stays_zero():
    extractor = load("color.py", normalize=True, **CPU)
    assert extractor.extract(np.zeros((1, 16, 16, 3), np.uint8), source_fps=4).embeddings.tolist() == [[0, 0, 0]]


@pytest.mark.slow
def test_integers_and_single_numbers_are_never_scaled():
    with pytest.raises(SettingsError, match="returns no vectors of floats"):
        embed(MODULES["Brightest"](), normalize=True)
    features = load(MODULES["ColorAndPeak"](), normalize=True, per="video", **CPU).extract(FRAMES, source_fps=4)
    assert_close(features.values["color"], unit([unit(MEANS).mean(0)]))
    assert_close(features.values["peak"], [FRAMES.max((1, 2, 3)).mean() / 255])


def test_outputs_without_it_are_done_and_are_not_mixed_with_normalized_ones(installed_families):
    save("colour")
    assert load_features("out").record["settings"]["normalize"] is False
    assert [outcome.status for outcome in save("colour", normalize=False)] == ["skipped"]
    with pytest.raises(OutputError, match="normalize was False and is True"):
        save("colour", normalize=True)


@pytest.mark.slow
def test_it_applies_to_every_model_of_a_run(installed_families, caplog):
    plugin, own = save(["colour", "color.py"], normalize=True)
    assert_close(own.features.embeddings, unit(MEANS))
    np.testing.assert_allclose(np.linalg.norm(plugin.features.embeddings, axis=1), 1, rtol=1e-5)
    assert not get_warnings(caplog)


def test_flow_is_refused():
    assert "not of raft" in check_line("extract raft frames --normalize", exit_code=2)
