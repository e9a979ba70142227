"""Checkpoints as training saves them: wrappers, prefixes, several sets of weights, other classifiers, adapters."""

import argparse
import json
from collections import OrderedDict

import numpy as np
import pytest
import torch
import torchvision
from torch import nn

from support.warning_lists import get_warnings
from video_features import load
from video_features.weights import WeightsError, load_state_dict_strict, read_checkpoint
from video_features.weights.selection import LoadOptions


def build():
    return nn.Sequential(OrderedDict(conv=nn.Conv2d(2, 2, 1), norm=nn.BatchNorm2d(2), fc=nn.Linear(2, 3)))


def prefixed(prefix, state):
    return {prefix + name: tensor for name, tensor in state.items()}


def without(prefix, state):
    return {name: tensor for name, tensor in state.items() if not name.startswith(prefix)}


WANTED = build().state_dict()
OTHER = {name: tensor + 1 for name, tensor in WANTED.items()}
TRAINING_STATE = {
    "best": {"loss": torch.tensor(torch.inf)},
    "optimizer": {"state": {0: {"exp_avg": torch.ones(2)}}},
    "args": argparse.Namespace(lr=0.1),
}


@pytest.fixture(params=[True, False], ids=["zip", "legacy"])
def check_loads(request, tmp_path):
    def check(saved, **options):
        path, model = tmp_path / "last.pth", build()
        torch.save(saved, path, _use_new_zipfile_serialization=request.param)
        with LoadOptions(**options).apply():
            load_state_dict_strict(model, read_checkpoint(path), path, classifier=["fc"])
        torch.testing.assert_close(without("fc.", model.state_dict()), without("fc.", WANTED))

    return check


@pytest.mark.parametrize(
    "wrap",
    [
        lambda state: {"model_state_dict": state, **TRAINING_STATE},
        lambda state: {"state": {"net": prefixed("module._orig_mod.", state)}, "epoch": 1},
        lambda state: {"state_dict": prefixed("backbone.", state) | {"head.mask": torch.tensor(-torch.inf)}},
        lambda state: {name.replace("conv.", "conv._orig_mod."): tensor for name, tensor in state.items()},
        lambda state: {"encoder": state, "decoder": {"conv.weight": torch.ones(1)}},
    ],
)
def test_backbone_is_found_and_loads_strictly(check_loads, wrap):
    check_loads(wrap(WANTED), predicts=True)
    with pytest.raises(WeightsError, match=r"missing: \S*norm.bias$"):
        check_loads(wrap(without("norm.bias", WANTED)))
    with pytest.raises(WeightsError, match=r"unexpected: \S*conv.lora_A$"):
        check_loads(wrap({**WANTED, "conv.lora_A": torch.ones(1)}))


@pytest.mark.parametrize(
    ("saved", "listed", "key"),
    [
        (
            {"student": prefixed("module.", OTHER), "teacher": prefixed("backbone.", WANTED)},
            "student, teacher",
            "teacher",
        ),
        (
            {"state_dict": prefixed("module.q.", WANTED) | prefixed("module.k.", OTHER)},
            "module.k, module.q",
            "module.q",
        ),
        ({"model_state_dict": OTHER, "ema": WANTED, **TRAINING_STATE}, "ema, model_state_dict", "ema"),
        ({**WANTED, **prefixed("ema.", OTHER)}, "., ema", "."),
    ],
)
def test_several_candidates_need_a_key(check_loads, saved, listed, key):
    with pytest.raises(WeightsError, match=f": {listed};.*weights_key"):
        check_loads(saved)
    with pytest.raises(WeightsError, match="has no tensors under"):
        check_loads(saved, key="typo")
    check_loads(saved, key=key)


def test_model_may_have_a_causal_mask(tmp_path):
    model, mask = build(), nn.Transformer.generate_square_subsequent_mask(3)
    model.register_buffer("mask", mask)
    load_state_dict_strict(model, {**WANTED, "mask": mask}, tmp_path)
    assert torch.equal(model.conv.weight, WANTED["conv.weight"])
    with pytest.raises(WeightsError, match="NaN or infinity"):
        load_state_dict_strict(model, {**WANTED, "mask": mask, "norm.running_var": mask[0, :2]}, tmp_path)


def test_incomplete_copy_is_named(check_loads, caplog):
    check_loads({"net": without("norm.bias", OTHER), "ema": WANTED})
    assert "using ema, because some tensors of net do not fit" in caplog.text


def test_copy_beside_the_main_state_dict_is_named(check_loads, caplog):
    check_loads({"model": OTHER, "model_ema": WANTED}, key="model_ema")
    assert get_warnings(caplog) == []
    check_loads({"model": WANTED, "model_ema": prefixed("module.", OTHER)})
    assert "using model, but it also has model_ema" in caplog.text


@pytest.mark.parametrize("head", [nn.Identity(), nn.Linear(2, 7), nn.Sequential(nn.Dropout(), nn.Linear(2, 3))])
def test_classifier_matters_only_if_its_output_is_used(check_loads, head):
    saved = without("fc.", WANTED) | prefixed("fc.", head.state_dict())
    check_loads(saved, modules=["conv"])
    for options in ({"predicts": True}, {"modules": ["fc"]}):
        with pytest.raises(WeightsError, match="absent or has other classes"):
            check_loads(saved, **options)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("feature", ["resnet", "timm"])
def test_fine_tuned_resnet(feature, tmp_path):
    models = {key: torchvision.models.resnet18(num_classes=7).eval() for key in ("student", "teacher")}
    torch.save({key: prefixed("module.", model.state_dict()) for key, model in models.items()}, tmp_path / "last.pth")
    frames = np.random.default_rng(0).integers(0, 256, (1, 224, 224, 3), np.uint8)
    pixels = torch.tensor((frames / 255 - (0.485, 0.456, 0.406)) / (0.229, 0.224, 0.225)).float().permute(0, 3, 1, 2)
    settings = {"model": "resnet18", "weights": tmp_path / "last.pth", "resize": 224, "runtime": "torch"}
    for key, model in models.items():
        model.fc = nn.Identity()
        features = load(feature, weights_key=key, **settings).extract(frames, source_fps=1)
        np.testing.assert_allclose(features.embeddings, model(pixels).detach(), atol=1e-4)
        assert features.record["settings"]["weights_key"] == key
    for needs_classifier in ({"show_pred": True}, {"modules": "fc"}):
        with pytest.raises(WeightsError, match="other classes"):
            load(feature, weights_key="teacher", **settings, **needs_classifier)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("feature", "checkpoint", "classifier", "settings"),
    [
        ("s3d", "s3d", "fc.", {}),
        ("raft", "raft", (), {}),
        ("raft", "torchvision", (), {}),
        ("slowfast", "slowfast_r50", "blocks.6.", {}),
        ("i3d", "i3d_rgb", "conv3d_0c", {"streams": "rgb"}),
        ("clip", "clip_ViT-B_32", (), {"model": "custom"}),
    ],
)
def test_families_follow_the_rule(feature, checkpoint, classifier, settings, synthetic_checkpoint, tmp_path):
    state = prefixed("module.", without(classifier, read_checkpoint(synthetic_checkpoint(feature, checkpoint))))
    torch.save({"net": state}, tmp_path / "last.pth")
    load(feature, weights=tmp_path / "last.pth", runtime="torch", **settings)
    del state[next(name for name in state if name.endswith("bias"))]
    torch.save({"net": state}, tmp_path / "last.pth")
    with pytest.raises(WeightsError, match="missing"):
        load(feature, weights=tmp_path / "last.pth", runtime="torch", **settings)


def test_adapter_is_refused_with_the_advice_to_merge_it(tmp_path):
    (tmp_path / "adapter_config.json").write_text(json.dumps({"peft_type": "LORA", "base_model_name_or_path": "a/b"}))
    torch.save({}, tmp_path / "adapter_model.bin")
    with pytest.raises(WeightsError, match=r"merge_and_unload.*processor"):
        load("hf_video", model=str(tmp_path))
    with pytest.raises(WeightsError, match="merge_and_unload"):
        load(str(tmp_path))
    for weights in (tmp_path, tmp_path / "adapter_model.bin"):
        with pytest.raises(WeightsError, match="merge_and_unload"):
            load("sscd", weights=weights)
