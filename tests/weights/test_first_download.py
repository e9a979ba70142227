"""The first download of each kind of Hub model by a user without a token, and later runs that need no Hub."""

import json
import logging
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.mocks.model_hub import ANONYMOUS_WARNING, RESET_SECONDS, SIGNATURE, Hub, files_in, serving_hub
from support.mocks.servers import Clock
from support.mocks.terminal import Terminal
from support.models.cores import get_core
from support.models.random_checkpoints import SMALL, save_random, save_tokenizer, small_vjepa2, small_wavlm
from video_features import WeightsError, embed_text, extract, load
from video_features.cli.main import cli
from video_features.models.clip.open_clip_catalog import list_open_clip_models
from video_features.weights import Weights, hub_download
from video_features.weights.resolve import fetch_weights, resolve_weights

COMMIT = "a" * 40
NET = Weights(repository="org/net", filenames=("model.safetensors",), companions=("config.json", "merges.txt"))


@pytest.fixture
def hub(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hub]:
    monkeypatch.delenv("HF_TOKEN", raising=False)
    monkeypatch.setenv("HF_HOME", str(tmp_path / "home"))
    monkeypatch.setattr("huggingface_hub.constants.HF_TOKEN_PATH", str(tmp_path / "token"))
    with serving_hub(Hub({COMMIT: {"model.safetensors": b"weights", "config.json": b"{}"}}), tmp_path / "hub") as hub:
        yield hub


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    """Counts our waits and those of `huggingface_hub`."""
    clock = Clock(monkeypatch)
    monkeypatch.setattr("huggingface_hub.utils._http.time", clock)
    return clock


def save_siglip(folder: Path) -> None:
    transformers = pytest.importorskip("transformers")
    config = transformers.SiglipConfig(
        text_config={**SMALL, "vocab_size": 30, "max_position_embeddings": 20},
        vision_config={**SMALL, "image_size": 32, "patch_size": 8},
    )
    processor = transformers.SiglipImageProcessor(size={"height": 32, "width": 32})
    save_tokenizer(save_random(folder, transformers.SiglipModel(config), processor))


def save_sharded_vjepa2(folder: Path) -> None:
    transformers = pytest.importorskip("transformers")
    model = transformers.VJEPA2Model(small_vjepa2())
    save_random(folder, model, transformers.VJEPA2VideoProcessor(crop_size=32))
    (folder / "model.safetensors").unlink()
    model.save_pretrained(folder, max_shard_size="100KB")
    assert len(list(folder.glob("*-of-*"))) > 1


def save_wavlm(folder: Path) -> None:
    transformers = pytest.importorskip("transformers")
    save_random(folder, transformers.WavLMModel(small_wavlm()), transformers.Wav2Vec2FeatureExtractor())


def save_whisper(folder: Path) -> None:
    """An English-only model, whose text tokens are single bytes."""
    transformers = pytest.importorskip("transformers")
    pytest.importorskip("tokenizers")
    from tokenizers import Tokenizer, models, pre_tokenizers

    special = ("endoftext", "startoftranscript", "translate", "transcribe", "startofprev", "nospeech", "notimestamps")
    tokens = [*sorted(pre_tokenizers.ByteLevel.alphabet()), *(f"<|{name}|>" for name in special)]
    end = tokens.index("<|endoftext|>")
    sizes = {"layers": 1, "attention_heads": 2, "ffn_dim": 32}
    config = transformers.WhisperConfig(
        d_model=24,
        vocab_size=len(tokens),
        max_target_positions=16,
        decoder_start_token_id=end + 1,
        **{f"{name}_token_id": end for name in ("pad", "bos", "eos")},
        **{f"{part}_{name}": size for part in ("encoder", "decoder") for name, size in sizes.items()},
    )
    tokenizer = Tokenizer(models.BPE({token: index for index, token in enumerate(tokens)}, []))
    processors = (
        transformers.WhisperFeatureExtractor(),
        transformers.PreTrainedTokenizerFast(tokenizer_object=tokenizer),
    )
    save_random(folder, transformers.WhisperForConditionalGeneration(config), *processors)
    (folder / "generation_config.json").write_text(json.dumps({"alignment_heads": [[0, 0]]}))


def save_smolvlm(folder: Path) -> None:
    from support.models.tiny_vlm import save_vlm  # which skips without transformers

    save_vlm(folder)


def save_timm(folder: Path) -> None:
    import timm

    timm.models.save_for_hf(timm.create_model("test_resnet"), folder, safe_serialization=True)


class Kind(NamedTuple):
    feature: str
    model_name: str
    save: Callable[[Path], None]
    repository: str = "org/net"

    def publish(self, hub: Hub, folder: Path) -> Path:
        """Put the model on the Hub, and return an input for it."""
        self.save(folder / "net")
        hub.repository, hub.commits[COMMIT] = self.repository, files_in(folder / "net")
        if self.feature in ("hf_audio", "speech"):
            return write_audio(folder / "a.wav", tones(1))
        return write_video(folder / "a.mp4", gray_frames(15))


KINDS = {
    "image": Kind("hf_image", "org/net", save_siglip),
    "sharded video": Kind("hf_video", "org/net", save_sharded_vjepa2),
    "audio": Kind("hf_audio", "org/net", save_wavlm),
    "speech": Kind("speech", "org/net", save_whisper),
    "caption": Kind("caption", "org/net", save_smolvlm),
    "timm by repository": Kind("timm", "hf-hub:org/net", save_timm),
    "timm by name": Kind("timm", "test_resnet.r160_in1k", save_timm, "timm/test_resnet.r160_in1k"),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_each_file_is_downloaded_once(kind: Kind, hub: Hub, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    video = kind.publish(hub, tmp_path)
    with caplog.at_level(logging.DEBUG, "video_features"):
        (outcome,) = extract(video, kind.feature, model=kind.model_name, device="cpu")
    assert outcome.status == "done", outcome.reason
    downloaded = [request.rpartition("/")[2] for request in hub.asked() if request.startswith("GET")]
    assert len(downloaded) == len(set(downloaded))
    assert {name for name in hub.commits[COMMIT] if name.endswith(".safetensors")} <= set(downloaded)
    assert "not cached, so downloading from hf-hub:" in caplog.text and SIGNATURE not in caplog.text
    (outcome,) = extract(video, kind.feature, model=kind.model_name, device="cpu")
    assert outcome.status == "done" and hub.asked() == []


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", ["speech", "timm by repository"])
def test_command_with_a_worker_process_warns_once(name: str, hub: Hub, tmp_path: Path) -> None:
    """With empty caches, a worker inspects the model and downloads its configs; others need the weights."""
    kind = KINDS[name]
    video = kind.publish(hub, tmp_path)
    options = ["--model", kind.model_name, "--runtime", "torch", "--device", "cpu", "-o", tmp_path / "out"]
    command = [sys.executable, "-m", "video_features", "extract", kind.feature, video, *options]
    environment = {**os.environ, "TORCH_HOME": str(tmp_path / "torch")}
    process = subprocess.run(command, env=environment, capture_output=True, text=True)
    assert process.returncode == 0, process.stderr
    assert list((tmp_path / "out").rglob(f"a_{kind.feature}.json"))
    assert process.stderr.count(ANONYMOUS_WARNING) == 1, process.stderr
    assert "warning: warning" not in process.stderr.lower()


@pytest.mark.slow
@pytest.mark.parametrize("feature", ["caption", "ask"])
def test_fetched_chat_model_needs_no_hub(feature: str, hub: Hub, tmp_path: Path) -> None:
    video = KINDS["caption"].publish(hub, tmp_path)
    hub.commits[COMMIT]["onnx/decoder_model_merged.onnx"] = b"large"
    for action in ("fetch", "list", "verify"):
        result = CliRunner().invoke(cli, ["weights", action, feature, "--model", "org/net"])
        assert result.exit_code == 0, result.output
    assert not [request for request in hub.asked() if "onnx" in request]
    settings = {"questions": {"dark": "Is it dark?"}} if feature == "ask" else {"max_tokens": 2}
    hub.outage = 503
    (outcome,) = extract(video, feature, model="org/net", device="cpu", **settings)
    assert outcome.status == "done", outcome.reason


@pytest.fixture
def open_clip_model(hub: Hub, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """`Tiny/tag`, whose tokenizer and text encoder come from transformers, in a repository that was renamed."""
    transformers = pytest.importorskip("transformers")
    import open_clip
    from safetensors.torch import save_file

    folder = tmp_path / "net"
    transformers.RobertaConfig(**SMALL, vocab_size=30, pad_token_id=0).save_pretrained(folder)
    save_tokenizer(folder)
    text = {"hf_model_name": str(folder), "hf_tokenizer_name": str(folder), "hf_pooler_type": "mean_pooler"}
    vision = {"image_size": 32, "patch_size": 16, "layers": 1, "width": 64}
    config = {"embed_dim": 16, "vision_cfg": vision, "text_cfg": text}
    monkeypatch.setitem(open_clip.factory._MODEL_CONFIGS, "Tiny", config)
    model = open_clip.create_model("Tiny", pretrained_text=False).eval()
    expected = model.encode_text(open_clip.get_tokenizer("Tiny")(["a dog jumps"])).detach().numpy()
    save_file(model.state_dict(), folder / "open_clip_model.safetensors")

    text.update(hf_model_name="roberta-tiny", hf_tokenizer_name="roberta-tiny")
    monkeypatch.setitem(
        open_clip.pretrained._PRETRAINED, "Tiny", {"tag": open_clip.pretrained._pcfg(hf_hub="org/net/")}
    )
    hub.commits[COMMIT], hub.former_names = files_in(folder), {"roberta-tiny"}
    list_open_clip_models.cache_clear()
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))  # so that no other test finds it in the cached catalog
    yield expected
    list_open_clip_models.cache_clear()


@pytest.mark.slow
@pytest.mark.parametrize("first", ["fetch", "use"])
def test_open_clip_model_with_files_in_another_repository(first: str, open_clip_model: Any, hub: Hub) -> None:
    if first == "fetch":
        result = CliRunner().invoke(cli, ["weights", "fetch", "clip", "--model", "Tiny/tag"])
        assert result.exit_code == 0, result.output
    else:
        embed_text("clip", ["rain"], model="Tiny/tag")
    hub.asked()
    assert get_core(load("clip", model="Tiny/tag", pool="mean", device="cpu")).streams
    actual = embed_text("clip", ["a dog jumps"], model="Tiny/tag")
    np.testing.assert_allclose(actual, open_clip_model, atol=1e-5)
    assert hub.asked() == []


def test_bar_of_a_download_is_labeled_with_the_file_name(hub: Hub, monkeypatch: pytest.MonkeyPatch) -> None:
    hub.commits["1" * 40] = {"model.safetensors": b"weights"}
    terminal = Terminal()
    monkeypatch.setattr(sys, "stderr", terminal)
    hub_download.download_hub_file(hub.repository, "model.safetensors")
    assert "\rmodel.safetensors: " in terminal.getvalue()


def test_files_are_verified_by_the_digest_of_the_redirect(hub: Hub) -> None:
    path = resolve_weights(NET, model="net").path
    if not path.is_symlink():
        pytest.skip("the cache has a digest only as the name of a link's target")
    path.write_bytes(b"damaged")
    with pytest.raises(WeightsError, match="damaged, or not the published file"):
        resolve_weights(NET, model="net")


@pytest.mark.parametrize("quota", range(6))
def test_rate_limit_is_waited_for_at_any_request(quota: int, hub: Hub, clock: Clock) -> None:
    hub.quota, hub.clock = quota, clock.monotonic
    folder = fetch_weights(NET, model="net").path.parent
    assert files_in(folder) == hub.commits[COMMIT]
    assert RESET_SECONDS <= clock.waited < 2 * RESET_SECONDS


@pytest.mark.parametrize("status", [429, 503])
def test_cached_model_does_not_wait_for_a_busy_hub(status: int, hub: Hub, clock: Clock) -> None:
    """A cache that another library has filled does not say whether the repository has each optional file."""
    folder = resolve_weights(NET, model="net").path.parent
    hub.asked()
    hub.outage = status
    for name in NET.companions:
        assert hub_download.download_if_exists(NET.repository, name, folder, is_optional=True) is None
    assert (len(hub.asked()), clock.waited) == (1, 0)


def test_needed_files_share_three_tries_during_an_outage(hub: Hub, clock: Clock) -> None:
    folder = resolve_weights(NET, model="net").path.parent
    hub.asked()
    hub.outage = 503
    for name in NET.companions:
        assert hub_download.download_if_exists(NET.repository, name, folder) is None
    assert len(hub.asked()) == 3 and clock.waited < 2


def test_signature_of_a_download_is_not_shown(hub: Hub, caplog: pytest.LogCaptureFixture) -> None:
    hub.refused = {"model.safetensors"}
    with caplog.at_level(logging.DEBUG, "video_features"), pytest.raises(WeightsError, match="403") as raised:
        resolve_weights(NET, model="net")
    assert SIGNATURE not in f"{raised.value} {caplog.text}"
