"""`weights_by_order` loads a checkpoint that has the model's tensors in the model's order, under other names."""

import json
from collections import OrderedDict
from pathlib import Path

import pytest
import timm
import torch
from torch import nn

from support.models.synthetic_weights import GOLDEN
from support.models.trained_models import IMAGE, check_embedding, embed_with_timm, list_warnings, perturb, prefixed
from video_features import SettingsError, WeightsError, load
from video_features.models.slowfast import SlowFastFamily
from video_features.weights import load_state_dict_strict, read_checkpoint
from video_features.weights.selection import LoadOptions

FILE = Path("last.pth")


def build(depth=2):
    blocks = nn.Sequential(*(nn.Conv2d(2, 2, 1) for _ in range(depth)))
    layers = OrderedDict(conv=nn.Conv2d(3, 2, 1), norm=nn.BatchNorm2d(2), blocks=blocks, fc=nn.Linear(2, 3))
    return perturb(nn.Sequential(layers))


def as_sequential(model, prefix=""):
    return prefixed(prefix, nn.Sequential(*list(model.children())[:-1]).state_dict())


def load_saved(saved, **options):
    torch.save(saved, FILE)
    model = build()
    with LoadOptions(**options).apply():
        load_state_dict_strict(model, read_checkpoint(FILE), FILE, classifier=["fc"])
    return model


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_run_is_loaded_only_on_request(caplog):
    model = build()
    saved = {"queue": torch.ones(4), **as_sequential(model, "backbone."), "head.weight": torch.ones(7, 2)}
    with pytest.raises(
        WeightsError, match=r"missing: conv\.weight.*give weights_by_order=True, if .* temporal shifts$"
    ):
        load_saved(saved)
    torch.testing.assert_close(as_sequential(load_saved(saved, by_order=True)), as_sequential(model))
    assert list_warnings(caplog) == [
        "last.pth: loaded 10 tensors by order, from backbone.0.weight as conv.weight to backbone.2.1.bias as "
        "blocks.1.bias; names, strides, pooling, padding and temporal shifts were not checked, and change the values "
        "if they differ; the "
        "tensors from head.weight on are not used"
    ]
    with pytest.raises(WeightsError, match="classifier is absent"):
        load_saved(saved, by_order=True, predicts=True)


def test_classifier_that_continues_the_run_is_loaded():
    model = build()
    loaded = load_saved(nn.Sequential(*model.children()).state_dict(), by_order=True, predicts=True)
    torch.testing.assert_close(loaded.state_dict(), model.state_dict())


def test_matching_names_take_precedence():
    state = build().state_dict()
    torch.testing.assert_close(load_saved(dict(reversed(state.items())), by_order=True).state_dict(), state)


def test_two_runs_need_a_key():
    model = build()
    saved = as_sequential(model, "backbone.") | as_sequential(build(), "backbone_momentum.")
    for by_order in (False, True):
        with pytest.raises(WeightsError, match=r'weights_key="backbone"$'):
            load_saved(saved, by_order=by_order)
    torch.testing.assert_close(as_sequential(load_saved(saved, by_order=True, key="backbone")), as_sequential(model))


STATE = as_sequential(build())


@pytest.mark.parametrize(
    ("saved", "reason"),
    [
        (as_sequential(build(depth=3)), "deeper model, which continues with 2.2.weight"),
        (as_sequential(build(depth=1)), "after 8 of 10 tensors, .* but the file ends"),
        ({"0.weight": STATE["0.weight"], "0.gain": torch.ones(1), **STATE}, "needs conv.bias .* has 0.gain"),
        ({name.replace("running_", ""): tensor for name, tensor in STATE.items()}, "has 1.mean"),
    ],
    ids=["deeper", "shallower", "interrupted", "other last part"],
)
def test_other_model_is_refused(saved, reason):
    with pytest.raises(WeightsError, match=reason):
        load_saved(saved, by_order=True)
    with pytest.raises(WeightsError, match=r"and \d+ more$"):  # without a hint
        load_saved(saved)


def test_one_replaced_layer_gets_no_suggestion():
    with pytest.raises(WeightsError, match=r"unexpected: stem\.weight, stem\.bias$"):
        load_saved({name.replace("conv", "stem"): tensor for name, tensor in build().state_dict().items()})


def test_option_needs_a_checkpoint():
    with pytest.raises(SettingsError, match="only to your own checkpoint"):
        load("resnet", weights_by_order=True)


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_converted_model_repeats_the_warning(runtime, caplog, monkeypatch):
    model = perturb(timm.create_model("test_resnet"))
    torch.save({"model": as_sequential(model, "0."), "opt": {}}, FILE)
    settings = {"model": "test_resnet", "weights": FILE, "weights_by_order": True, "runtime": runtime}
    check_embedding(embed_with_timm(model), "timm", **settings)
    monkeypatch.delattr("video_features.models.timm.modeling_timm.load")
    check_embedding(embed_with_timm(model), "timm", **settings)
    first, second = list_warnings(caplog)
    assert first == second and "by order" in first


def test_order_is_suggested_for_pyslowfast():
    saved = as_sequential(build(), "s1.pathway0_stem.")
    with pytest.raises(WeightsError, match=r"PySlowFast.*give weights_by_order=True"):
        load_saved(saved)


@pytest.mark.slow
@pytest.mark.sample(ci=["slow_r50"])
@pytest.mark.parametrize("name", ["slow_r50", "slowfast_r101"])
def test_slowfast_in_pytorchvideos_order(name):
    shapes = json.loads((GOLDEN / "slowfast_keys.json").read_text())[name]
    state = {key: torch.tensor(float(index)).expand(shape) for index, (key, shape) in enumerate(shapes.items())}
    family = SlowFastFamily(SlowFastFamily.Settings(model_name=name))
    torch.save(state, FILE)
    by_name = dict(family.build_model(FILE).named_parameters())
    torch.save({key.removeprefix("blocks."): tensor for key, tensor in state.items()}, FILE)
    with LoadOptions(by_order=True).apply():
        assert all(torch.equal(tensor, by_name[key]) for key, tensor in family.build_model(FILE).named_parameters())


@pytest.mark.slow
def test_transformers_model():
    transformers = pytest.importorskip("transformers")
    sizes = {"hidden_size": 8, "num_hidden_layers": 2, "num_attention_heads": 2, "intermediate_size": 16}
    config = transformers.ViTConfig(**sizes)
    processor = transformers.ViTImageProcessor()
    transformers.ViTModel(config).save_pretrained("base")
    processor.save_pretrained("base")
    model = perturb(transformers.ViTModel(config))
    torch.save(as_sequential(model, "backbone."), FILE)
    settings = {"model": "base", "weights": FILE, "pool": "cls"}
    with pytest.raises(WeightsError, match="give weights_by_order=True"):
        load("hf_image", **settings)
    expected = model(**processor(IMAGE, return_tensors="pt")).last_hidden_state[:, 0]
    check_embedding(expected, "hf_image", weights_by_order=True, **settings)
