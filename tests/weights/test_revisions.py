"""Hub models at a revision, `OWNER/NAME@REVISION`, served by a mock Hub with two commits."""

import hashlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import timm
import torch
from click.testing import CliRunner
from PIL import Image

from support.media.media_files import gray_frames, write_video
from support.mocks.model_hub import Hub, files_in, serving_hub
from support.models.cores import get_core
from support.models.random_checkpoints import SMALL, save_random, save_tokenizer
from video_features import SettingsError, WeightsError, embed_text, extract, load, load_features
from video_features.cli.main import cli
from video_features.models import registry

OLD, NEW = "a" * 40, "b" * 40
REFS = {"v1.0": OLD, "refs/pr/4": OLD}
FRAME = np.random.default_rng(0).integers(0, 256, (48, 64, 3), np.uint8)


@pytest.fixture
def hub(tmp_path: Path) -> Iterator[Hub]:
    commits = {commit: {"model.safetensors": commit.encode(), "config.json": b"{}"} for commit in (OLD, NEW)}
    with serving_hub(Hub(commits, REFS), tmp_path / "hub") as hub:
        yield hub


def weights_command(*arguments: str) -> str:
    result = CliRunner().invoke(cli, ["weights", *arguments])
    assert result.exit_code == 0, result.output
    return result.stdout


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("feature", "name", "commit"),
    [
        ("hf_image", "org/net", NEW),
        ("hf_image", "org/net@main", NEW),
        ("hf_video", "org/net@refs/pr/4", OLD),
        ("hf_audio", "org/net@v1.0", OLD),
        ("pe_av", f"org/net@{OLD}", OLD),
        ("timm", "hf-hub:org/net@v1.0", OLD),
    ],
)
def test_fetched_revision_is_found_without_the_hub(hub: Hub, feature: str, name: str, commit: str) -> None:
    def listed(name: str) -> Any:
        return json.loads(weights_command("list", feature, "--model", name, "--json"))[0]

    assert listed(name)["path"] is None
    assert hashlib.sha256(commit.encode()).hexdigest() in weights_command("fetch", feature, "--model", name)
    hub.asked()
    assert listed(name)["source"] == f"hf-hub:{name.removeprefix('hf-hub:')}"
    assert Path(listed(name)["path"]).with_name("config.json").is_file()
    has_digest = Path(listed(name)["path"]).is_symlink()  # the cache has it only as the name of a link's target
    assert ("as published" in weights_command("verify", feature, "--model", name)) == has_digest
    repository = name.partition("@")[0]
    assert listed(f"{repository}@{commit}")["path"] == listed(name)["path"]
    assert (listed(repository)["path"] is None) == (commit == OLD)
    assert hub.asked() == []


def test_unknown_revision(hub: Hub) -> None:
    result = CliRunner().invoke(cli, ["weights", "fetch", "hf_image", "--model", "org/net@v2"])
    assert result.exit_code and "org/net has no revision v2; after the @, give one of its branches" in result.output


@pytest.mark.parametrize("revision", ["", "../../x", "a/../b", "/main", "a@b", "a b", "a\\b"])
@pytest.mark.parametrize(("feature", "name"), [("hf_image", "org/net"), ("timm", "hf-hub:org/net")])
def test_malformed_revision(feature: str, name: str, revision: str) -> None:
    with pytest.raises(SettingsError, match="expected a branch, tag or commit after the @"):
        registry.family(feature).published_weights(f"{name}@{revision}")


def test_at_sign_in_other_names_is_no_revision(tmp_path: Path) -> None:
    clip = registry.family("clip").published_weights("ViT-L/14@336px")
    assert clip.source == "hf-hub:timm/vit_large_patch14_clip_336.openai"
    checkpoint = tmp_path / "net@v1" / "model.safetensors"
    checkpoint.parent.mkdir()
    checkpoint.touch()
    assert registry.family("hf_image").published_weights(str(checkpoint.parent)).path == checkpoint


@pytest.mark.parametrize(
    ("name", "commit"),  # from mteb/models/model_implementations/videoprism_models.py
    [
        ("google/videoprism-base-f16r288", "2be2ef51d0d611d0fadf21a6d1470a4ad4af9249"),
        ("google/videoprism-lvt-base-f16r288", "fb6de9f0eb7bc285be86bdca1cf7daa3e3ef51ff"),
    ],
)
def test_videoprism_is_pinned_unless_a_revision_is_given(tmp_path: Path, name: str, commit: str) -> None:
    commits = {commit: {"model.safetensors": b"weights"}, NEW: {"flax.npz": b"weights"}}
    with serving_hub(Hub(commits, repository=name), tmp_path):
        assert commit in weights_command("fetch", "hf_video", "--model", name)
        result = CliRunner().invoke(cli, ["weights", "fetch", "hf_video", "--model", f"{name}@main"])
    assert result.exit_code and f"{name}@main has no model.safetensors" in result.output
    assert registry.family("hf_video").published_weights(f"{name}@main").license == "apache-2.0"


@pytest.mark.slow
def test_revision_is_recorded_and_used_for_texts(hub: Hub, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    transformers = pytest.importorskip("transformers")
    config = transformers.SiglipConfig(
        text_config={**SMALL, "vocab_size": 30, "max_position_embeddings": 20},
        vision_config={**SMALL, "image_size": 32, "patch_size": 8},
    )
    processor = transformers.SiglipImageProcessor(size={"height": 32, "width": 32})
    folder = save_random(tmp_path / "net", transformers.SiglipModel(config), processor)
    save_tokenizer(folder)
    hub.commits[OLD] = files_in(folder)  # `main` stays unusable, so every file must come from the revision
    video, out = write_video(tmp_path / "a.mp4", gray_frames(2)), tmp_path / "out"
    name = "org/net@refs/pr/4"

    (outcome,) = extract(video, "hf_image", model=name, output=out)
    assert outcome.status == "done", outcome.reason
    (saved,) = (out / "hf_image" / "org_net@refs_pr_4").glob("*.json")
    metadata = json.loads(saved.read_text())
    assert metadata["settings"]["model_name"] == name
    assert metadata["weights"]["hf_image"]["source"] == f"hf-hub:{name}"
    assert OLD in metadata["weights"]["hf_image"]["file"]
    expected = load("hf_image", model=str(folder)).extract(video).values["hf_image"]
    np.testing.assert_array_equal(load_features(saved).values["hf_image"], expected)
    texts = embed_text("hf_image", ["a dog"], model=metadata["settings"]["model_name"])
    np.testing.assert_array_equal(texts, embed_text("hf_image", ["a dog"], model=str(folder)))

    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
    (outcome,) = extract(video, "hf_image", model=name, output=out)
    assert outcome.status == "skipped"
    with pytest.raises(WeightsError, match=r"config\.json of org/net@v1\.0 .* --model org/net@v1\.0`"):
        load("hf_image", model="org/net@v1.0")


@pytest.mark.slow
@pytest.mark.parametrize("has_counters", [True, False])
def test_timm_model_from_a_repository(hub: Hub, tmp_path: Path, has_counters: bool) -> None:
    model = timm.create_model("test_resnet", num_classes=3).eval()
    if not has_counters:  # such keys differ from the model's, so timm's own loader takes over
        for module in model.modules():
            module._non_persistent_buffers_set.add("num_batches_tracked")
    timm.models.save_for_hf(
        model, tmp_path / "net", model_config={"label_names": ["cat", "dog", "eel"]}, safe_serialization=True
    )
    hub.commits[OLD] = files_in(tmp_path / "net")
    extractor = load("timm", model="hf-hub:org/net@v1.0", show_pred=True, device="cpu")
    features = extractor.extract(FRAME[None], source_fps=1)
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    with torch.inference_mode():
        maps = model.forward_features(transform(Image.fromarray(FRAME))[None])
        np.testing.assert_allclose(features.values["timm"], model.forward_head(maps, pre_logits=True), atol=1e-5)
    assert list(get_core(extractor).streams[0].labels or ()) == ["cat", "dog", "eel"]
    with pytest.raises(WeightsError, match=r"config\.json describes no model of timm .* use hf_image"):
        load("timm", model="hf-hub:org/net")
