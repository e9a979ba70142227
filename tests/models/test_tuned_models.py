"""Fine-tuned transformers models give the trained model's values, or the run says what it has not used."""

import json
import re
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
import torch.distributed.checkpoint
from torch.distributed.checkpoint.format_utils import dcp_to_torch_save

from support.models.cores import get_core
from support.models.tuned_models import ARCHITECTURES, transformers
from support.running import run_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import SettingsError, VideoFeaturesError, WeightsError, load
from video_features.analysis.saved_model import restore_model_settings

VIDEOMAE, VJEPA2, CLIP, AST = (ARCHITECTURES[name] for name in ("videomae", "vjepa2", "clip", "ast"))


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def save_state(state, prefix="net.", path="last.ckpt"):
    torch.save({"epoch": 1, "state_dict": {prefix + name: tensor for name, tensor in state.items()}}, path)
    return path


def save_with_changed_config(architecture, file, change):
    path = Path(architecture.save("checkpoint-5", architecture.build(architecture.classifier)), file)
    path.write_text(json.dumps(json.loads(path.read_text()) | change))
    return "checkpoint-5/model.safetensors"


def save_base(architecture, **options):
    return architecture.save("base", architecture.build(architecture.pretrained, **options))


@pytest.mark.sample(quick=4)
@pytest.mark.parametrize("prefix", ["net.", ""])
@pytest.mark.parametrize("name", ["videomae", "vivit", "whisper", "wav2vec2", "w2v_bert", "ast"])
def test_classifier_loads_into_its_pretrained_model(name, prefix, caplog):
    architecture = ARCHITECTURES[name]
    trained = architecture.build(architecture.classifier)
    architecture.check(trained, save_base(architecture), weights=save_state(trained.state_dict(), prefix))
    assert get_warnings(caplog) == []


@pytest.mark.parametrize("base", ["pretrained", "classifier"])
@pytest.mark.parametrize("prefix", ["backbone.", "encoder.", ""])
@pytest.mark.parametrize(
    ("name", "part"),
    [("videomae", "videomae"), ("vjepa2", "vjepa2.encoder"), ("whisper", "encoder"), ("wav2vec2", "wav2vec2")],
)
@pytest.mark.sample(quick=6, ci=24)
def test_exactly_the_encoder_is_required(name, part, prefix, base, caplog):
    architecture = ARCHITECTURES[name]
    trained = architecture.build(architecture.classifier)
    state = trained.get_submodule(part).state_dict()
    folder = architecture.save("base", architecture.build(getattr(architecture, base)))
    architecture.check(trained, folder, weights=save_state(state, prefix))
    assert get_warnings(caplog) == []
    *_, last = state
    with pytest.raises(WeightsError, match=rf"missing: \S*{last}"):
        architecture.extract(folder, weights=save_state({key: state[key] for key in state if key != last}, prefix))
    with pytest.raises(WeightsError, match=r"unexpected: \S*lora_A"):
        architecture.extract(folder, weights=save_state({**state, "lora_A": torch.ones(1)}, prefix))


def test_image_tower_loads_without_the_text_tower():
    trained = CLIP.build("CLIPModel")
    state = {name: tensor for name, tensor in trained.state_dict().items() if name.startswith("vis")}
    CLIP.check(trained, save_base(CLIP), weights=save_state(state))
    del state["visual_projection.weight"]
    with pytest.raises(WeightsError, match="missing: visual_projection"):
        CLIP.extract("base", weights=save_state(state))
    class_token = replace(CLIP, embed=lambda model, pixels: model.vision_model(pixels).pooler_output)
    class_token.check(trained, "base", weights="last.ckpt", pool="cls")


def test_loss_beside_a_module_named_model_is_ignored(caplog):
    whisper = ARCHITECTURES["whisper"]
    trained = whisper.build(whisper.classifier)
    task = torch.nn.ModuleDict({"model": trained, "loss": torch.nn.CrossEntropyLoss(torch.ones(2))})
    whisper.check(trained, save_base(whisper), weights=save_state(task.state_dict(), prefix=""))
    assert get_warnings(caplog) == []


def test_head_is_required_where_it_runs():
    trained = VIDEOMAE.build(VIDEOMAE.classifier, use_mean_pooling=True)
    folder, weights = VIDEOMAE.save("base", trained), save_state(trained.videomae.state_dict())
    with pytest.raises(WeightsError, match=r"missing: fc_norm.*architectures"):
        VIDEOMAE.extract(folder, weights=weights)
    tokens = replace(
        VIDEOMAE, embed=lambda model, pixels: model.videomae(pixels).last_hidden_state.view(1, 4, 2, 2, -1)
    )
    tokens.check(trained, folder, weights=weights, pool="tokens")

    trained = VJEPA2.build(VJEPA2.classifier)
    state = {name: tensor for name, tensor in trained.state_dict().items() if not name.startswith("pooler")}
    with pytest.raises(WeightsError, match="missing: pooler"):
        VJEPA2.extract(VJEPA2.save("jepa", trained), weights=save_state(state), show_pred=True)


def test_folder_of_configs_is_a_model_with_weights():
    trained = VIDEOMAE.build(VIDEOMAE.classifier)
    folder = VIDEOMAE.save("configs", trained)
    Path("configs/model.safetensors").unlink()
    with pytest.raises(SettingsError, match="give its checkpoint with weights"):
        VIDEOMAE.extract(folder)
    for path in ("last.ckpt", "configs/last.ckpt"):
        VIDEOMAE.check(trained, folder, weights=save_state(trained.state_dict(), path=path))
        restored = restore_model_settings(get_core(load(folder, weights=path)).provenance())  # as `search` does
        assert Path(restored["model_name"]).samefile(folder) and Path(restored["weights"]).samefile(path)


def test_search_restores_other_weights_in_the_models_folder():
    weights = save_state(VIDEOMAE.build(VIDEOMAE.classifier).state_dict(), path=f"{save_base(VIDEOMAE)}/last.ckpt")
    assert Path(restore_model_settings(get_core(load("base", weights=weights)).provenance())["weights"]).samefile(
        weights
    )


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("is_base", [False, True])
def test_layers_before_a_length_adapter(is_base):
    architecture = ARCHITECTURES["w2v_bert"]
    trained = architecture.build("Wav2Vec2BertForCTC", add_adapter=True, use_intermediate_ffn_before_adapter=True)
    with pytest.raises(SettingsError, match=r"adapter.*layer=2"):
        architecture.extract(architecture.save("tuned", trained))
    if is_base:
        architecture.check(trained, save_base(architecture), weights=save_state(trained.state_dict()), layer=2)
    else:
        architecture.check(trained, "tuned", layer=2)


def test_pooler_is_required_if_it_is_read():
    architecture = ARCHITECTURES["vivit"]
    model = architecture.build("VivitModel")
    weights = save_state({name: tensor for name, tensor in model.state_dict().items() if "pooler" not in name})
    architecture.extract(architecture.save("base", model), weights=weights)
    with pytest.raises(WeightsError, match=r"missing: pooler\.dense"):
        architecture.extract("base", weights=weights, modules="pooler")


def test_final_norm_beside_a_renamed_backbone_is_named(caplog):
    trained = VIDEOMAE.build(VIDEOMAE.classifier, use_mean_pooling=True)
    state = {name.replace("videomae.", "backbone."): tensor for name, tensor in trained.state_dict().items()}
    VIDEOMAE.extract(save_base(VIDEOMAE, use_mean_pooling=True), weights=save_state(state))
    assert_warnings(get_warnings(caplog), "fc_norm is not used")


def test_head_that_is_named_like_a_part_of_the_encoder_is_left_out():
    architecture = ARCHITECTURES["wav2vec2"]
    trained = architecture.build("Wav2Vec2ForXVector")
    architecture.check(trained, save_base(architecture), weights=save_state(trained.state_dict()))


def test_subclass_names_its_unused_tensors_and_the_class_that_uses_them(caplog):
    trained = VIDEOMAE.build(VIDEOMAE.classifier, use_mean_pooling=True)
    config = Path(VIDEOMAE.save("tuned", trained), "config.json")
    original = config.read_text()
    config.write_text(original.replace(VIDEOMAE.classifier, f"Weighted{VIDEOMAE.classifier}"))
    VIDEOMAE.extract("tuned")
    (warning,) = get_warnings(caplog)
    assert re.search(f"fc_norm.*WeightedVideoMAE.*such as {VIDEOMAE.classifier}", warning)
    with pytest.raises(SettingsError, match=r"WeightedVideoMAE.*architectures"):
        VIDEOMAE.extract("tuned", show_pred=True)
    config.write_text(original)
    VIDEOMAE.check(trained, "tuned")


@pytest.mark.parametrize(
    ("name", "options", "part"), [("videomae", {"use_mean_pooling": True}, "fc_norm"), ("vjepa2", {}, "pooler")]
)
def test_tensors_that_the_base_lacks_are_named(name, options, part, caplog):
    architecture = ARCHITECTURES[name]
    weights = save_state(architecture.build(architecture.classifier, **options).state_dict())
    architecture.extract(save_base(architecture, **options), weights=weights)
    assert_warnings(get_warnings(caplog), f"{part} is not used")


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("name", "file", "change"),
    [
        ("videomae", "config.json", {"hidden_act": "relu"}),
        ("videomae", "preprocessor_config.json", {"image_mean": [0, 0, 0]}),
        ("ast", "preprocessor_config.json", {"mean": 0.0}),
    ],
)
def test_other_configs_beside_the_weights_are_refused(name, file, change):
    architecture = ARCHITECTURES[name]
    weights = save_with_changed_config(architecture, file, change)
    with pytest.raises(SettingsError, match=rf"would be ignored.*{next(iter(change))}; to use them, give model="):
        architecture.extract(save_base(architecture), weights=weights)
    architecture.extract("checkpoint-5", weights=weights)
    architecture.extract("base", weights=Path(weights).rename("moved.safetensors"))


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("name", "file", "change", "settings"),
    [
        ("videomae", "config.json", {"hidden_dropout_prob": 0.5, "id2label": {"0": "a", "1": "b"}}, {}),
        ("videomae", "config.json", {"initializer_range": 0.5, "norm_pix_loss": False}, {}),
        ("wav2vec2", "config.json", {"apply_spec_augment": False, "classifier_proj_size": 7}, {}),
        ("videomae", "preprocessor_config.json", {"image_mean": [0, 0, 0]}, {"mean": [0, 0, 0], "std": [1, 1, 1]}),
    ],
)
def test_configs_that_change_no_value_are_accepted(name, file, change, settings, caplog):
    architecture = ARCHITECTURES[name]
    weights = save_with_changed_config(architecture, file, change)
    architecture.extract(save_base(architecture), weights=weights, **settings)
    assert get_warnings(caplog) == []


@pytest.mark.parametrize("model", ["tuned", "base"])
def test_adapter_beside_a_whole_model_is_refused(model):
    trained = VIDEOMAE.build(VIDEOMAE.classifier)
    VIDEOMAE.save("tuned", trained)
    save_base(VIDEOMAE)
    settings = {"weights": "tuned/model.safetensors"} if model == "base" else {}
    Path("tuned/adapter_config.json").write_text("{}")
    VIDEOMAE.check(trained, model, **settings)  # there is nothing to apply
    torch.save({}, "tuned/adapter_model.bin")
    with pytest.raises(WeightsError, match=r"adapter beside it would be ignored.*move adapter_config\.json"):
        VIDEOMAE.extract(model, **settings)
    Path("tuned/adapter_config.json").rename("adapter_config.json")
    VIDEOMAE.check(trained, model, **settings)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("content", ['{"lr": 0.1}', "[1]", "lr: 1"])
def test_config_of_another_program_is_ignored(content, caplog):
    Path("config.json").write_text(content)
    trained = VIDEOMAE.build(VIDEOMAE.classifier)
    VIDEOMAE.check(trained, save_base(VIDEOMAE), weights=save_state(trained.state_dict()))
    assert get_warnings(caplog) == []


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("subfolder", "modules", "remedy"),
    [
        ("", ["Dense", "Normalize"], "without modules.json"),
        ("0_CLIPModel", ["Dense"], "without modules.json"),
        ("", ["Normalize"], "normalize=True"),
        ("", [], ""),
    ],
)
def test_skipped_modules_of_sentence_transformers_are_refused(subfolder, modules, remedy, caplog):
    folder = CLIP.save(Path("tuned", subfolder), CLIP.build("CLIPModel"))
    steps = [(subfolder, "CLIPModel"), *((f"1_{kind}", kind) for kind in modules)]
    listed = [{"path": path, "type": f"sentence_transformers.models.{kind}"} for path, kind in steps]
    Path("tuned/modules.json").write_text(json.dumps(listed))
    if remedy:
        with pytest.raises(SettingsError, match=f"would be skipped: {', '.join(modules)}; .*{remedy}"):
            CLIP.extract(folder)
    CLIP.extract(folder, pool="mean")  # an earlier output, on purpose
    if remedy == "without modules.json":
        Path("tuned/modules.json").unlink()
    CLIP.extract(folder, normalize=remedy == "normalize=True")
    assert get_warnings(caplog) == []


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("name", ["videomae", "ast"])
@pytest.mark.parametrize("problem_type", ["multi_label_classification", "single_label_classification"])
def test_probabilities_follow_the_problem_type(name, problem_type):
    architecture = ARCHITECTURES[name]
    trained = architecture.build(architecture.classifier, num_labels=3, problem_type=problem_type)
    logits = trained(architecture.make_input()).logits.detach()[0]
    expected = logits.sigmoid() if problem_type.startswith("multi") else logits.softmax(0)
    (predictions,) = architecture.extract(architecture.save("tuned", trained), show_pred=True).predictions.values()
    actual = [score.probability for score in predictions[0].classes]
    np.testing.assert_allclose(actual, sorted(expected, reverse=True), atol=1e-4)


def test_regression_has_no_probabilities(caplog):
    VIDEOMAE.extract(
        VIDEOMAE.save("tuned", VIDEOMAE.build(VIDEOMAE.classifier, problem_type="regression")), show_pred=True
    )
    assert_warnings(get_warnings(caplog), "read its logits")


def test_module_of_the_head_needs_predictions():
    trained = VJEPA2.build(VJEPA2.classifier)
    with pytest.raises(SettingsError, match="show_pred=True and modules"):
        VJEPA2.extract(VJEPA2.save("tuned", trained), modules="pooler")
    pooler = replace(VJEPA2, embed=lambda model, pixels: model.pooler(model.vjepa2(pixels).last_hidden_state))
    pooler.check(trained, "tuned", modules="pooler", show_pred=True)


def test_module_name_in_both_head_and_encoder_is_reported(caplog):
    folder = AST.save("tuned", AST.build(AST.classifier))
    AST.extract(folder, modules="audio_spectrogram_transformer.layernorm")
    assert get_warnings(caplog) == []
    AST.extract(folder, modules="layernorm")
    assert_warnings(list(set(get_warnings(caplog))), "not the head's classifier.layernorm")


@pytest.mark.parametrize("name", ["wav2vec2", "whisper"])
def test_speech_classifier_is_named(name):
    architecture = ARCHITECTURES[name]
    with pytest.raises(SettingsError, match=f"{architecture.classifier}, whose head hf_audio does not run"):
        architecture.extract(architecture.save("tuned", architecture.build(architecture.classifier)), show_pred=True)


@pytest.mark.parametrize(
    ("name", "options", "cause"),
    [
        ("ast", {"max_length": 50}, "max_length is 100, but the model takes 50"),
        ("whisper", {"num_mel_bins": 128}, "feature_size is 80, but the model takes 128"),
        ("whisper", {"max_source_positions": 500}, "is 3000, but the model takes 1000"),
    ],
)
def test_feature_extractor_of_another_model_is_named(name, options, cause):
    with pytest.raises(WeightsError, match=cause):
        ARCHITECTURES[name].extract(save_base(ARCHITECTURES[name], **options))


def test_other_image_size_suggests_a_crop_that_works():
    vit = replace(
        CLIP,
        pretrained="ViTModel",
        make_config=lambda: transformers.ViTConfig(**CLIP.make_config().vision_config.to_diff_dict()),
    )
    for architecture in (VIDEOMAE, vit):
        folder = save_base(architecture, image_size=48)
        with pytest.raises(SettingsError, match=r"takes 48x48 pixels.*crop_size=48"):
            architecture.extract(folder)
        assert architecture.extract(folder, crop_size=48).embeddings.shape[1] == 24


@pytest.mark.filterwarnings("ignore:TypedStorage is deprecated")  # from the oldest PyTorch itself
@pytest.mark.filterwarnings("ignore:torch.distributed is")  # saving in a single process is intended
def test_distributed_checkpoint_names_the_converter():
    trained, base = VIDEOMAE.build(VIDEOMAE.classifier), save_base(VIDEOMAE)
    torch.distributed.checkpoint.save({"model": trained.state_dict()}, checkpoint_id="step_5")
    command = r"dcp_to_torch \S*step_5\S* last.pt"
    for weights in ("step_5", "step_5/__0_0.distcp", "step_5/.metadata"):
        with pytest.raises(WeightsError, match=command):
            VIDEOMAE.extract(base, weights=weights)
    with pytest.raises(WeightsError, match=command):
        load("step_5")
    dcp_to_torch_save("step_5", "last.pt")
    VIDEOMAE.check(trained, base, weights="last.pt")


def test_shard_of_deepspeed_names_the_converter():
    weights = save_state({"layer.weight": torch.empty(0)}, path="zero_pp_rank_0_mp_rank_00_model_states.pt")
    with pytest.raises(WeightsError, match="zero_to_fp32"):
        VIDEOMAE.extract(save_base(VIDEOMAE), weights=weights)


def test_output_folder_names_its_latest_checkpoint():
    for step in (500, 1000):
        VIDEOMAE.save(f"runs/a/checkpoint-{step}", VIDEOMAE.build(VIDEOMAE.classifier))
    for feature, settings in [
        ("runs/a", {}),
        ("hf_video", {"model": "runs/a"}),
        ("hf_video", {"model": save_base(VIDEOMAE), "weights": "runs/a"}),
    ]:
        with pytest.raises(VideoFeaturesError, match="checkpoint-1000"):
            load(feature, **settings)
    assert "checkpoint-1000" in run_line("extract runs/a video.mp4").output


@pytest.mark.parametrize("name", ["vit_large_patch16_224", "vit_base_patch16_384"])
def test_larger_videomae_is_not_sent_to_an_image_model(name):
    with pytest.raises(SettingsError, match=r"^unknown videomae_v2"):
        load("videomae_v2", model=name)
