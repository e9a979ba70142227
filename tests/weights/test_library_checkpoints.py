"""Checkpoints and folders of timm and open_clip give the values of these libraries, or are refused with a remedy."""

import json
import logging
import pickle
import random
from pathlib import Path
from types import SimpleNamespace

import av
import numpy as np
import open_clip
import pytest
import timm
import torch
import torchvision
from huggingface_hub.errors import LocalEntryNotFoundError
from open_clip.push_to_hf_hub import save_for_hf as save_open_clip_folder
from timm.models._hub import save_for_hf as save_timm_folder
from torch import nn

from support.media.media_files import write_video
from support.models.cores import get_core
from support.models.trained_models import (
    FRAMES,
    IMAGE,
    assert_close,
    check_embedding,
    embed_with_timm,
    list_warnings,
    perturb,
    prefixed,
)
from support.running import check_line
from video_features import SettingsError, WeightsError, embed_text, load, load_features, open_index, plan, search
from video_features.messages import Setting, to_message

SMALL_CLIP = {
    "embed_dim": 16,
    "vision_cfg": {"image_size": 32, "patch_size": 8, "width": 64, "layers": 1},
    "text_cfg": {"width": 8, "heads": 1, "layers": 1},
}
NO_TOKENIZER = SimpleNamespace(save_pretrained=lambda folder: None)  # the built-in tokenizer has no files
# {architecture: {argument: its values}}
TIMM_ARGUMENTS = {
    "test_vit": {"img_size": [64, 96], "global_pool": ["avg"], "qkv_bias": [False], "init_values": [0.5]},
    "test_vit2": {"img_size": [48, 128], "depth": [2, 9], "qk_norm": [True]},
    "test_resnet": {"stem_width": [8], "channels": [[16, 32, 32, 64]]},
    "test_convnext": {"kernel_sizes": [3], "depths": [[1, 2, 4, 3]]},
    "test_efficientnet": {"channel_multiplier": [0.5]},
}


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture(autouse=True)
def timm_can_save(monkeypatch):
    """Older versions of timm refuse to save a folder, because they do not recognize a newer huggingface_hub."""
    monkeypatch.setattr("timm.models._hub._has_hf_hub", True)


@pytest.fixture
def frame():
    """Write a.mp4, and return its only frame."""
    write_video(Path("a.mp4"), FRAMES)
    with av.open("a.mp4") as container:
        return next(container.decode(video=0)).to_image()


@pytest.fixture
def small_clip(monkeypatch):
    monkeypatch.setitem(open_clip.factory._MODEL_CONFIGS, "ViT-test", SMALL_CLIP)
    return "ViT-test"


def list_remedies(error):
    """Return the settings of each of the error's hints that suggests values."""
    hints = [hint for alternatives in to_message(error).hints for hint in alternatives]
    named = [[part for part in hint.parts if isinstance(part, Setting) and part.value] for hint in hints]
    return [{setting.name: setting.value for setting in settings} for settings in named if settings]


def read_saved(folder="output"):
    return load_features(folder, video="a.mp4")


def save_open_clip_run(architecture, **kwargs):
    model, _, transform = open_clip.create_model_and_transforms(architecture, **kwargs)
    torch.save({"epoch": 1, "name": "run", "state_dict": prefixed("module.", perturb(model).state_dict())}, "last.pt")
    return model, transform


@pytest.mark.slow
def test_refusal_names_the_tensors_and_a_remedy():
    model = perturb(timm.create_model("test_vit", num_classes=5, img_size=64, global_pool="avg"))
    torch.save({"model": model.state_dict()}, "last.pt")
    with pytest.raises(WeightsError) as refusal:
        load("timm", model="test_vit", weights="last.pt")
    assert to_message(refusal.value).cause.endswith(
        "not the weights of test_vit; missing: norm.weight, norm.bias; unexpected: fc_norm.weight, fc_norm.bias; "
        "wrong shape: pos_embed (1, 17, 64), expected (1, 101, 64)"
    )
    (remedy,) = list_remedies(refusal.value)
    assert remedy == {"model_kwargs": "img_size=64,global_pool=avg"}
    check_embedding(embed_with_timm(model, 64), "timm", model="test_vit", weights="last.pt", **remedy)


@pytest.mark.sample(quick=0, ci=4)
@pytest.mark.parametrize("seed", range(40))
def test_checkpoint_gives_timms_values_or_is_refused(seed, monkeypatch):
    monkeypatch.setattr("video_features.models.timm.modeling_timm.MAX_CANDIDATES", 4)  # for speed
    rng = random.Random(seed)
    name = rng.choice(list(TIMM_ARGUMENTS))
    kwargs = {key: rng.choice(values) for key, values in TIMM_ARGUMENTS[name].items() if rng.random() < 0.35}
    num_classes = rng.choice([0, 5, 1000])
    model = perturb(timm.create_model(name, num_classes=num_classes, **kwargs))
    is_renamed = "vit" not in name and rng.random() < 0.5
    saved = (nn.Sequential(*model.children()) if is_renamed else model).state_dict()
    saved = prefixed(rng.choice(["", "module.", "model.backbone.", "_orig_mod."]), saved)
    wrapper = rng.choice([None, "state_dict", "model", "teacher"])
    torch.save({wrapper: saved, "epoch": 3} if wrapper else saved, "last.pt")
    expected = embed_with_timm(model, kwargs.get("img_size"))

    settings = {
        "model_name": name,
        "weights": "last.pt",
        "model_kwargs": rng.choice([{}, {"num_classes": num_classes}]),
    }
    try:
        check_embedding(expected, "timm", **settings)
    except WeightsError as error:
        assert kwargs or is_renamed
        for remedy in list_remedies(error):
            check_embedding(expected, "timm", **settings | remedy)
    check_embedding(expected, "timm", **settings | {"model_kwargs": kwargs, "weights_by_order": is_renamed})


@pytest.mark.slow
def test_resampled_positions_keep_their_values_and_warn(caplog):
    model = perturb(timm.create_model("test_vit", img_size=64))
    state = {**model.state_dict(), "mask_token": torch.zeros(1, 64)}  # DINOv2's format
    torch.save({"teacher": prefixed("backbone.", state)}, "last.pt")
    settings = {"model": "test_vit", "weights": "last.pt"}
    check_embedding(embed_with_timm(model, 64), "timm", model_kwargs={"img_size": 64}, **settings)
    assert list_warnings(caplog) == []
    resampled = timm.create_model("test_vit", pretrained=True, pretrained_cfg_overlay={"state_dict": state})
    check_embedding(embed_with_timm(resampled), "timm", **settings)
    (warning,) = list_warnings(caplog)
    assert "160 × 160" in warning and "img_size=64" in warning


def test_original_format_with_another_classifier():
    model = perturb(timm.create_model("test_vit", num_classes=5))
    torch.save({**model.state_dict(), "mask_token": torch.zeros(1, 64)}, "last.pt")
    check_embedding(embed_with_timm(model), "timm", model="test_vit", weights="last.pt")
    extractor = load("timm", model="test_vit", weights="last.pt", model_kwargs={"num_classes": 5}, show_pred=True)
    assert list(get_core(extractor).streams[0].labels) == [f"class {index}" for index in range(5)]


@pytest.mark.parametrize(
    ("feature", "kwargs", "message"),
    [
        ("timm", "img_sise=64", "has no argument img_sise"),
        ("timm", "global_pool=median", "does not work with"),
        ("timm", "img_size", "needs NAME=VALUE"),
        ("timm", "depth=1 depth=2", "more than once"),
        ("timm", "checkpoint_path=last", "not allowed"),
        ("timm", "pretrained=True", "not allowed"),
        ("timm", "act_layer=torch.nn.ReLU", "must be a number"),
        ("timm", {"act_layer": nn.ReLU}, "must be a number"),
        ("timm", {"pretrained_cfg_overlay": {"file": "last"}}, "must be a number"),
        ("clip", "pretrained_image_path=last", "not allowed"),
        ("clip", "img_size=64", "has no argument img_size"),
    ],
)
def test_invalid_arguments(feature, kwargs, message, small_clip):
    with pytest.raises(SettingsError, match=message):
        load(feature, model="test_vit" if feature == "timm" else small_clip, weights="last.pt", model_kwargs=kwargs)


def test_arguments_are_saved_resumed_and_searched(frame):
    kwargs = {"channels": [8, 8, 8, 16], "global_pool": "max", "zero_init_last": False}
    model = perturb(timm.create_model("test_resnet", **kwargs))
    Path("test_resnet").mkdir()  # a plain folder, named like the model
    torch.save(model.state_dict(), "test_resnet/last.pt")
    command = "extract timm --model test_resnet --weights test_resnet/last.pt --model-kwargs"
    check_line(f"{command} global_pool=max 'channels=(8, 8, 8, 16)' zero_init_last=False a.mp4")
    assert_close(read_saved().embeddings, embed_with_timm(model, image=frame))
    assert read_saved().record["settings"]["model_kwargs"] == kwargs

    command += " zero_init_last=false,channels=[8,8,8,16] a.mp4 --model-kwargs"
    assert "1 skipped" in check_line(f"{command} global_pool=max")
    (config,) = Path("output").rglob("*.yaml")
    assert "1 skipped" in check_line(f"extract --config {config.as_posix()} a.mp4")
    assert "--model-kwargs was" in check_line(f"{command} global_pool=avg", exit_code=1)
    frame.save("query.png")
    (hit,) = search("output", image="query.png")
    assert hit.score == pytest.approx(1, abs=1e-4)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("name", ["tuned", "test_resnet", "local-dir:tuned"])
def test_timm_folder(name, frame, monkeypatch):
    folder = name.removeprefix("local-dir:")
    config = {"mean": (0.1, 0.2, 0.3), "input_size": (3, 64, 64)}
    model = perturb(timm.create_model("test_resnet", num_classes=3, pretrained_cfg_overlay=config))
    save_timm_folder(model, folder, safe_serialization=True)
    check_line(f"extract {name} a.mp4")
    assert_close(read_saved().embeddings, embed_with_timm(model, image=frame))
    pickled = pickle.dumps(load(name))
    monkeypatch.chdir("output")
    assert_close(pickle.loads(pickled).extract(FRAMES, source_fps=1).embeddings, embed_with_timm(model))
    (saved_config,) = Path().rglob("*.yaml")
    assert "1 skipped" in check_line(f"extract --config {saved_config.as_posix()} ../a.mp4")


@pytest.mark.slow
@pytest.mark.parametrize("weights", ["tuned/last.pt", "last.pt"])
def test_search_finds_a_folder_with_another_checkpoint(weights, frame, monkeypatch):
    save_timm_folder(timm.create_model("test_resnet"), "tuned", safe_serialization=True)
    torch.save(perturb(timm.create_model("test_resnet")).state_dict(), weights)
    check_line(f"extract tuned a.mp4 --weights {weights}")
    frame.save("query.png")
    monkeypatch.chdir("output")
    (hit,) = search(".", image="../query.png")
    assert hit.score == pytest.approx(1, abs=1e-4)
    config = Path("../tuned/config.json")
    config.write_text(config.read_text().replace("center", "squash"))
    with pytest.raises(SettingsError, match=r"config\.json has changed"):
        search(".", image="../query.png")


@pytest.mark.slow
def test_timm_folder_follows_its_config_and_arguments(caplog):
    model = perturb(timm.create_model("test_vit"))
    save_timm_folder(model, "tuned", safe_serialization=True)
    check_embedding(embed_with_timm(model), "tuned")
    config = json.loads(Path("tuned/config.json").read_text())
    config["pretrained_cfg"]["mean"] = [0.1, 0.2, 0.3]
    Path("tuned/config.json").write_text(json.dumps(config))
    for kwargs in ({}, {"img_size": 64, "num_classes": 2}):
        own = timm.create_model("local-dir:tuned", pretrained=True, **kwargs)
        check_embedding(embed_with_timm(own, kwargs.get("img_size")), "tuned", model_kwargs=kwargs)
    assert list_warnings(caplog) == []
    settings = {"model": "test_vit", "weights": "tuned/model.safetensors"}
    with pytest.raises(SettingsError, match=r"config\.json has other preprocessing than test_vit"):
        load("timm", **settings)
    own = timm.create_model("local-dir:tuned", pretrained=True)
    check_embedding(embed_with_timm(own), "timm", mean=[0.1, 0.2, 0.3], std=own.pretrained_cfg["std"], **settings)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "key", "value"), [("test_vit", "img_size", 64), ("test_resnet", "global_pool", "max")]
)
def test_config_entries_that_timm_ignores_are_refused(name, key, value):
    model = perturb(timm.create_model(name, **{key: value}))
    save_timm_folder(model, "tuned", safe_serialization=True)
    config = json.loads(Path("tuned/config.json").read_text())
    config |= {"model_args": {key: value}} if key == "img_size" else {key: value, "model_args": {}}
    Path("tuned/config.json").write_text(json.dumps(config))
    with pytest.raises(WeightsError, match=f'model_kwargs="{key}={value}"'):
        load("tuned")
    expected = embed_with_timm(model, value if key == "img_size" else None)
    check_embedding(expected, "tuned", model_kwargs={key: value})
    check_embedding(expected, "timm", model=name, weights="tuned/model.safetensors", model_kwargs={key: value})


def test_other_pooling_in_an_unused_config_is_refused():
    kwargs = {"global_pool": "max"}
    save_timm_folder(timm.create_model("test_resnet", **kwargs), "tuned", model_args=kwargs, safe_serialization=True)
    with pytest.raises(SettingsError, match=r"config\.json has other pooling than test_resnet"):
        load("timm", model="test_resnet", weights="tuned/model.safetensors")
    load("timm", model="tuned", weights="tuned/model.safetensors")


@pytest.mark.parametrize("level", [logging.WARNING, logging.ERROR])
def test_warning_about_tensors_that_timm_skips(level, caplog):
    caplog.set_level(level, "timm")
    caplog.handler.setLevel(logging.NOTSET)
    name, dims = "convnextv2_atto.fcmae", [8, 8, 8, 8]
    torch.save(timm.create_model(name, dims=dims, depths=[1, 1, 2, 1]).state_dict(), "last.pt")
    load("timm", model=name, weights="last.pt", model_kwargs={"dims": dims, "depths": [1, 1, 1, 1]})
    (warning,) = list_warnings(caplog)
    assert "does not use 10 of its tensors, such as stages.2.blocks.1." in warning


def test_tensors_that_timm_renames_are_not_reported(caplog):
    torch.save(torchvision.models.regnet_y_400mf().state_dict(), "last.pt")
    load("timm", model="regnety_004.tv2_in1k", weights="last.pt")
    assert list_warnings(caplog) == []


def test_argument_that_older_timm_ignores():
    kwargs = {"depths": [1, 1, 1, 1], "globl_pool": "max"}
    with pytest.raises(SettingsError, match="has no argument globl_pool"):
        load("timm", model="swin_tiny_patch4_window7_224", weights="last.pt", model_kwargs=kwargs)


def test_second_block_of_the_last_stage_is_not_dropped():
    model = timm.create_model("test_resnet", layers=[1, 1, 1, 2])
    torch.save(nn.Sequential(*model.children()).state_dict(), "last.pt")
    with pytest.raises(WeightsError, match="deeper model"):
        load("timm", model="test_resnet", weights="last.pt", weights_by_order=True)


@pytest.mark.slow
def test_open_clip_folder_is_refused_unless_it_runs_as_trained(small_clip, caplog):
    model, transform = save_open_clip_run(small_clip, force_image_size=48, image_mean=(0.1, 0.2, 0.3))
    save_open_clip_folder(model, NO_TOKENIZER, SMALL_CLIP, "tuned")
    with pytest.raises(WeightsError, match="force_image_size=48"):
        load("tuned")
    kwargs = "force_image_size=48 force_quick_gelu=no"
    check_embedding(model.encode_image(transform(IMAGE)[None]), "tuned", model_kwargs=kwargs)
    with pytest.raises(SettingsError, match=r"open_clip_config\.json has other preprocessing"):
        load(small_clip, weights="tuned/open_clip_model.safetensors", model_kwargs=kwargs)
    save_open_clip_folder(save_open_clip_run(small_clip, force_image_size=48)[0], NO_TOKENIZER, SMALL_CLIP, "large")
    load(small_clip, weights="large/open_clip_model.safetensors", model_kwargs=kwargs)
    save_open_clip_folder(save_open_clip_run(small_clip)[0], NO_TOKENIZER, SMALL_CLIP, "plain")
    load(small_clip, weights="plain/open_clip_model.safetensors")  # agrees with its config
    assert list_warnings(caplog) == []


@pytest.mark.slow
def test_open_clip_architecture(small_clip, caplog):
    with pytest.raises(SettingsError, match="architecture without weights"):
        load("clip", model=small_clip)
    model, transform = save_open_clip_run(small_clip, force_image_size=48, force_context_length=16)
    with pytest.raises(WeightsError) as refusal:
        load(small_clip, weights="last.pt")
    (remedy,) = list_remedies(refusal.value)
    check_embedding(model.encode_image(transform(IMAGE)[None]), small_clip, weights="last.pt", **remedy)
    tokens = load(small_clip, weights="last.pt", pool="tokens", **remedy).extract(FRAMES, source_fps=1)
    assert tokens.embeddings.shape == (1, 6, 6, 64)
    assert list_warnings(caplog) == []


@pytest.mark.slow
def test_open_clip_arguments_apply_to_both_encoders(small_clip, frame):
    kwargs = {"force_quick_gelu": True, "force_context_length": 16, "image_resize_mode": "squash"}
    model, transform = save_open_clip_run(small_clip, **kwargs)
    image = model.encode_image(transform(frame)[None])
    text = model.encode_text(open_clip.tokenize(["a dog"], context_length=16))
    options = f"--model {small_clip} --weights last.pt --model-kwargs "
    options += " ".join(f"{key}={value}" for key, value in kwargs.items())
    check_line(f"extract clip a.mp4 {options}")
    assert_close(read_saved().embeddings, image)
    check_line(f"embed-text clip 'a dog' {options}")
    assert_close(np.load("texts.npy"), text)
    assert_close(embed_text(open_index("output").outputs[0], "a dog"), text)
    (hit,) = search("output", "a dog")
    assert hit.score == pytest.approx(torch.cosine_similarity(image, text).item(), abs=1e-4)


@pytest.mark.slow
def test_open_clip_folder(small_clip, frame):
    model, transform = save_open_clip_run(small_clip, force_quick_gelu=True, image_mean=(0.1, 0.2, 0.3))
    save_open_clip_folder(model, NO_TOKENIZER, SMALL_CLIP | {"quick_gelu": True}, "tuned")
    image = model.encode_image(transform(frame)[None])
    check_line("extract tuned a.mp4")
    assert_close(read_saved().embeddings, image)
    text = model.encode_text(open_clip.tokenize(["a dog"]))
    (hit,) = search("output", "a dog")
    assert hit.score == pytest.approx(torch.cosine_similarity(image, text).item(), abs=1e-4)
    resized, _, transform = open_clip.create_model_and_transforms("local-dir:tuned", force_image_size=48)
    check_embedding(resized.encode_image(transform(IMAGE)[None]), "tuned", model_kwargs={"force_image_size": 48})


@pytest.mark.parametrize(
    ("settings", "is_nested", "remedies"),
    [
        ({"model": "ViT-B-32"}, True, []),
        ({}, False, []),
        ({"model": "ViT-B/32"}, True, []),
        ({"model": "RN50"}, True, ["force_quick_gelu=False"]),
        ({"model": "ViT-B-16-SigLIP"}, True, ['model="ViT-B-16-SigLIP/webli"']),
    ],
)
def test_warning_about_what_a_clip_checkpoint_cannot_tell(settings, is_nested, remedies, frame, caplog):
    state = {"logit_scale": torch.ones(())}
    torch.save({"epoch": 1, "state_dict": state} if is_nested else state, "last.pt")
    list(plan("a.mp4", "clip", weights="last.pt", **settings))
    for warning, remedy in zip(list_warnings(caplog), remedies, strict=True):
        assert remedy in warning


def test_training_checkpoint_of_clip_needs_a_model(frame):
    torch.save({"epoch": 1, "state_dict": {"logit_scale": torch.ones(())}}, "last.pt")
    with pytest.raises(SettingsError, match=r'model="ViT-B-32" for GELU.*model="ViT-B/32" .*QuickGELU'):
        list(plan("a.mp4", "clip", weights="last.pt"))


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.downloads
@pytest.mark.parametrize("runtime", ["torch", "openvino"], indirect=True)
@pytest.mark.parametrize("library", ["timm", "open_clip"])
def test_trained_weights_through_the_command(library, runtime, frame):
    try:
        if library == "timm":
            config = {"mean": (0.5, 0.5, 0.5), "input_size": (3, 160, 160)}
            model = timm.create_model("resnet18.a1_in1k", pretrained=True, pretrained_cfg_overlay=config)
        else:
            model, _, transform = open_clip.create_model_and_transforms("ViT-B-32-quickgelu", pretrained="openai")
    except (LocalEntryNotFoundError, RuntimeError) as error:
        pytest.skip(f"cannot download the weights: {error}")
    if library == "timm":
        save_timm_folder(model, "tuned", safe_serialization=True)
        pooled = timm.create_model("resnet18.a1_in1k", pretrained=True, global_pool="max")
        expected = {
            "tuned": embed_with_timm(model, image=frame),
            "resnet18.a1_in1k --model-kwargs global_pool=max": embed_with_timm(pooled, image=frame),
        }
        pooled.reset_classifier(0, "avg")  # the same weights must not share a converted model
        expected["resnet18.a1_in1k"] = embed_with_timm(pooled, image=frame)
    else:
        config = open_clip.get_model_config("ViT-B-32-quickgelu")
        save_open_clip_folder(model, NO_TOKENIZER, config, "tuned", safe_serialization=True)
        torch.save({"epoch": 1, "name": "run", "state_dict": model.state_dict()}, "last.pt")
        image = model.eval().encode_image(transform(frame)[None])
        expected = {"tuned": image, "clip --model ViT-B-32-quickgelu --weights last.pt": image}
    for index, (arguments, embedding) in enumerate(expected.items()):
        check_line(f"extract {arguments} a.mp4 --runtime {runtime} -o out{index}")
        features = read_saved(f"out{index}")
        assert_close(features.embeddings, embedding)
        (used,) = features.record["runtime"].values()
        assert used.startswith(runtime)
