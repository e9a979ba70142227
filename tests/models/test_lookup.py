"""A model can stand for its feature."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner, Result

from support.media.media_files import gray_frames, write_video
from support.mocks.model_hub import Hub, serving_hub
from video_features import SettingsError, extract, list_models, load, plan
from video_features.cli.main import cli
from video_features.model_info.model_catalog import ENTRIES, Entry
from video_features.models import registry

pytestmark = pytest.mark.slow
LITE = "tf_efficientnet_lite0"


def invoke(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


def selected(name: object) -> tuple[str, str]:
    """Return the feature and the model that `config` fills in."""
    result = invoke("config", name)
    assert result.exit_code == 0, result.output
    config = yaml.safe_load(result.stdout)
    return config["feature"], config["model"]


@pytest.fixture
def video(tmp_path: Path) -> Path:
    return write_video(tmp_path / "grey.mp4", gray_frames(10))


@pytest.mark.parametrize(
    ("name", "feature", "model"),
    [
        ("SigLIP", "hf_image", "google/siglip-base-patch16-224"),
        ("whisper", "hf_audio", "openai/whisper-base"),
        ("vjepa2", "hf_video", "facebook/vjepa2-vitl-fpc64-256"),
        ("facebook/dinov2-small@v1", "hf_image", "facebook/dinov2-small@v1"),
        ("resnet18", "resnet", "resnet18"),
        ("resnet18.a1_in1k", "timm", "resnet18.a1_in1k"),
        ("timm/resnet18.a1_in1k", "timm", "resnet18.a1_in1k"),
        ("ViT-L/14@336px", "clip", "ViT-L/14@336px"),
    ],
)
def test_name_selects_feature_and_model(name: str, feature: str, model: str) -> None:
    assert selected(name) == (feature, model)


@pytest.mark.parametrize(
    ("config", "feature"),
    [
        ({"model_type": "dinov2", "image_size": 518}, "hf_image"),
        ({"model_type": "videomae", "image_size": 224, "num_frames": 16}, "hf_video"),
        ({"model_type": "audio-spectrogram-transformer", "patch_size": 16}, "hf_audio"),
        ({"model_type": "pe_audio_video"}, "pe_av"),
        ({"model_type": "embedding_gemma2", "vision_config": {}}, "embeddinggemma"),
    ],
)
def test_config_of_a_folder_or_repository_selects_the_feature(
    config: dict[str, Any], feature: str, tmp_path: Path
) -> None:
    (tmp_path / "config.json").write_text(json.dumps(config))
    assert selected(tmp_path) == (feature, str(tmp_path))
    with serving_hub(Hub({"a" * 40: {"config.json": json.dumps(config).encode()}}), tmp_path / "cache"):
        assert selected("org/net") == (feature, "org/net")


def test_outputs_count_as_done_for_the_long_form(video: Path, tmp_path: Path) -> None:
    assert invoke("extract", LITE, video, "-o", tmp_path / "out").exit_code == 0
    (outcome,) = extract(video, "timm", model=LITE, output=tmp_path / "out")
    assert outcome.status == "skipped"
    assert load(LITE).extract(video).values["timm"].shape == (10, 1280)


def test_model_in_a_list_does_not_affect_the_other_features(video: Path) -> None:
    result = invoke("extract", "resnet18,clip", video, "--dry-run", "--resnet.fps", 5)
    assert "(2, 512)" in result.stdout and "(10, 512)" in result.stdout


def test_explicit_model_overrides_a_well_known_name() -> None:
    result = invoke("weights", "list", "whisper", "--model", "openai/whisper-small", "--json")
    assert [(row["feature"], row["model"]) for row in json.loads(result.stdout)] == [
        ("hf_audio", "openai/whisper-small")
    ]


@pytest.mark.parametrize(
    ("features", "settings", "message"),
    [
        ("resnet", {"model_name": LITE}, f"`video-features extract timm --model {LITE} PATH…`"),
        ("clip", {"model_name": "siglip"}, "extract hf_image --model google/siglip-base-patch16-224"),
        ("siglip,google/siglip-base-patch16-224", {}, "are the same model"),
        ("siglip,dinov2", {"model": "facebook/dinov2-small"}, "in place of one of them"),
        ("resnet18", {"model_name": "resnet34"}, "two models are given"),
        ("vit_base_patch16_224", {}, 'timm, videomae_v2; use .* with model="vit_base_patch16_224"'),
        ("siglpi", {}, r"did you mean siglip\?"),
        ("yolo", {}, "unknown feature 'yolo'; see `video-features models`; .* see \"Add a model\" in the manual$"),
    ],
)
def test_errors_name_the_next_step(features: str, settings: dict[str, Any], message: str, video: Path) -> None:
    with pytest.raises(SettingsError, match=message):
        plan(video, features, **settings)


@pytest.mark.parametrize("entry", [entry for entry in ENTRIES if entry.name != "quality"], ids=lambda entry: entry.name)
def test_table_of_models_agrees_with_the_families(entry: Entry) -> None:
    family = registry.family(entry.feature)
    weights = family.published_weights(entry.model or family.list_models()[0])
    assert (weights.license or "unknown") == entry.license
    assert weights.is_gated == entry.is_gated
    assert weights.size_bytes is None or round(weights.size_bytes / 1e6) == entry.megabytes
    assert not entry.model or entry.model in list_models(entry.feature)


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        ("extract whisper a.mp4 --model tiny", "did you mean openai/whisper-tiny?"),
        ("extract dinov2 a.mp4 --model small", "did you mean facebook/dinov2-small?"),
        ("extract whisper a.mp4 --model enormous", "such as openai/whisper-base"),
        ("weights fetch whisper --model whisper-tiny", "did you mean openai/whisper-tiny?"),
        ("extract dinov2-small a.mp4", "did you mean facebook/dinov2-small?"),
        ("whisper-tiny a.mp4", "did you mean openai/whisper-tiny?"),
        ("extract videomae-v2 a.mp4", "did you mean videomae_v2?"),
        ("extract facebook/dinov2-smal a.mp4", "Error: facebook/dinov2-smal: did you mean facebook/dinov2-small?"),
        ("extract hf_image a.mp4 --model facebook/dinov2-smal", "did you mean facebook/dinov2-small?"),
        ("weights fetch hf_audio --model whisper-tiny", "did you mean openai/whisper-tiny?"),
    ],
)
def test_incomplete_or_misspelled_model_suggests_the_repository(words: str, hint: str, tmp_path: Path) -> None:
    with serving_hub(Hub({"a" * 40: {}}), tmp_path / "cache"):
        result = invoke(*words.split())
    assert result.exit_code != 0 and hint in result.stderr
    assert "weights fetch" not in result.stderr


@pytest.mark.parametrize("obstacle", ["offline mode", "no connection", "outage"])
@pytest.mark.parametrize("command", ["extract {} a.mp4", "extract hf_image a.mp4 --model {}", "weights fetch {}"])
def test_unreachable_hub_suggests_no_other_model(
    command: str, obstacle: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*arguments: object, **options: object) -> None:
        raise ConnectionRefusedError

    name = "facebook/dinov2-small-tuned"
    with serving_hub(Hub({"a" * 40: {}}), tmp_path / "cache") as hub:
        assert "did you mean" in invoke(*command.format(name).split()).stderr
        if obstacle == "offline mode":
            monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
        elif obstacle == "no connection":
            monkeypatch.setattr("video_features.weights.hub_download.check_reachable", refuse)
        else:
            monkeypatch.setattr("video_features.storage.http.retries._wait", lambda seconds, reason: None)
            hub.outage = 503
        result = invoke(*command.format(name).split())
    assert "could not be downloaded" in result.stderr and "on another machine" in result.stderr
    assert "did you mean" not in result.stderr
