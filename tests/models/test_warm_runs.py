"""For every architecture, a second CPU run gives PyTorch's results without importing any model library."""

import io
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import timm
import torch

from golden.make_recipes import small_clip
from support.media.media_files import tones, write_audio
from support.models import tiny_embeddinggemma, tiny_hf_audio, tiny_hf_image, tiny_hf_video, tiny_pe_av
from support.models.cores import get_core
from support.models.random_checkpoints import save_random, save_tokenizer
from video_features import embed_text, load, load_features
from video_features._utils.option_names import preferred_option
from video_features.analysis.search.text_embeddings import TextEmbedder
from video_features.extraction.predictions.zero_shot import Calibration
from video_features.models.loading import build_extractor

transformers = pytest.importorskip("transformers")

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("runtime", ["openvino"], indirect=True),
    tiny_hf_audio.IGNORE_EMPTY_MEL_FILTER,
]

LIBRARIES = ("torch", "torchvision", "transformers", "timm", "open_clip")
TRANSFORMERS_MODELS: dict[str, dict[str, Any]] = {
    "hf_image": {
        **tiny_hf_image.MODELS,
        "swin": (
            "SwinModel",
            lambda: transformers.SwinConfig(image_size=32, embed_dim=8, depths=[2, 1], num_heads=[1, 2], window_size=4),
            lambda: transformers.ViTImageProcessor(size=tiny_hf_image.SIZE, resample=3),
        ),
        "beit": (
            "BeitModel",
            lambda: transformers.BeitConfig(use_relative_position_bias=True, **tiny_hf_image.VISION),
            lambda: transformers.BeitImageProcessor(size=tiny_hf_image.SIZE),
        ),
        "convnext": (
            "ConvNextModel",
            lambda: transformers.ConvNextConfig(num_stages=2, hidden_sizes=[8, 16], depths=[1, 1]),
            lambda: transformers.ConvNextImageProcessor(size={"shortest_edge": 32}),
        ),
        "clip": (
            "CLIPModel",
            lambda: transformers.CLIPConfig(
                text_config={**tiny_hf_image.TEXT, "bos_token_id": 1, "eos_token_id": 8},
                vision_config=tiny_hf_image.VISION,
            ),
            lambda: transformers.CLIPImageProcessor(size={"shortest_edge": 32}, crop_size=tiny_hf_image.SIZE),
        ),
    },
    "hf_video": {**tiny_hf_video.MODELS, **tiny_hf_video.MODELS_WITH_TEXT},
    "hf_audio": tiny_hf_audio.MODELS,
}
ARCHITECTURES = [
    *((feature, name) for feature, models in TRANSFORMERS_MODELS.items() for name in models),
    ("pe_av", "both"),
    ("embeddinggemma", "both"),
    ("clip", "custom"),
    ("timm", "test_vit"),
]
IN_CI = ["hf_image-siglip", "hf_video-vjepa2", "hf_audio-wavlm", "clip-custom"]
TEXTS = ["A dog jumps", "rain and/or <applause>, it's café!", "rain " * 70]


def save_checkpoint(feature: str, name: str, folder: Path) -> dict[str, Any]:
    """Save a tiny random model, and return its settings."""
    folder.mkdir()
    if feature in ("clip", "timm"):
        torch.save(small_clip() if feature == "clip" else timm.create_model(name).state_dict(), folder / "model.pth")
        return {"model_name": name, "weights": folder / "model.pth"}
    settings: dict[str, Any] = {"model_name": str(folder)}
    if feature == "embeddinggemma":
        tiny_embeddinggemma.save_embeddinggemma(folder)
        return settings | {"modality": name, "stack_size": 4, "extraction_fps": 25}
    if feature == "pe_av":
        processor = transformers.PeVideoVideoProcessor(do_resize=True, size=tiny_pe_av.SIZE, do_rescale=True)
        model = transformers.PeAudioVideoModel(tiny_pe_av.make_config())
        save_random(folder, model, processor, transformers.PeAudioFeatureExtractor())
        settings |= {"stack_size": 4, "extraction_fps": 25}
    else:
        model_class, config, processor, *_ = TRANSFORMERS_MODELS[feature][name]
        save_random(folder, getattr(transformers, model_class)(config()), processor())
    save_sentencepiece(folder) if name == "siglip" else save_tokenizer(folder)
    return settings | ({"extraction_fps": 25} if feature == "hf_video" else {})


def save_sentencepiece(folder: Path) -> None:
    """Save a tokenizer in the form of SigLIP's."""
    from sentencepiece import SentencePieceTrainer

    special = {"pad_id": 0, "eos_id": 1, "unk_id": 2, "bos_id": -1}
    sentences, model = iter(["a dog jumps", "rain and or applause"]), io.BytesIO()
    SentencePieceTrainer.train(sentence_iterator=sentences, model_writer=model, vocab_size=19, minloglevel=2, **special)
    (folder / "spiece.model").write_bytes(model.getvalue())
    transformers.SiglipTokenizer(str(folder / "spiece.model")).save_pretrained(folder)


def write_clip(path: Path, seconds: float, width: int) -> Path:
    frames = np.random.default_rng(0).integers(0, 256, (9, 48, width, 3), np.uint8)
    return write_audio(path, tones(seconds, 48_000), rate=48_000, pictures=frames)


def run_command(*arguments: Any, settings: dict[str, Any], forbidden: Path | None = None) -> None:
    """Run `video-features`. With the folder `forbidden`, a process that imports a model library dies."""
    environment = dict(os.environ)
    if forbidden is not None:
        forbidden.mkdir(exist_ok=True)
        for library in LIBRARIES:
            (forbidden / f"{library}.py").write_text("import os, traceback\ntraceback.print_stack()\nos._exit(9)")
        environment["PYTHONPATH"] = os.pathsep.join(filter(None, [str(forbidden), os.environ.get("PYTHONPATH")]))
    options = [f"{preferred_option(name)}={value}" for name, value in settings.items()]
    command = [sys.executable, "-m", "video_features", *map(str, arguments), *options]
    result = subprocess.run(command, env=environment, capture_output=True, encoding="utf-8", errors="replace")
    assert result.returncode == 0, result.stderr


def assert_close(actual: Any, expected: Any) -> None:
    assert actual.shape == expected.shape
    assert np.abs(actual - expected).max() <= 1e-4 * np.abs(expected).max()


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("feature", "name"), ARCHITECTURES)
def test_warm_run_imports_no_model_library(feature: str, name: str, tmp_path: Path) -> None:
    settings = save_checkpoint(feature, name, tmp_path / "model")
    first, second = write_clip(tmp_path / "a.mkv", 0.6, 64), write_clip(tmp_path / "b.mkv", 1.3, 32)
    if feature == "timm":  # its metadata is cached only by a process that has not imported timm yet
        run_command("extract", feature, first, "--device=cpu", "-o", tmp_path / "first", settings=settings)
    else:
        load(feature, device="cpu", **settings).extract(first)
    forbidden = tmp_path / "forbidden"
    command = "extract", feature, second, "--device=cpu", "-o", tmp_path / "out"
    run_command(*command, settings=settings, forbidden=forbidden)
    reference = load(feature, device="cpu", runtime="torch", **settings)
    features = load_features(tmp_path / "out", video=second)
    assert_close(features.embeddings, reference.extract(second).embeddings)

    if get_core(reference).streams[0].load_text_encoder is not None:
        model = {key: value for key, value in settings.items() if key in ("model_name", "weights")}
        embed_text(feature, "applause", **model)
        run_command("embed-text", feature, *TEXTS, "-o", tmp_path / "texts.npy", settings=model, forbidden=forbidden)
        assert_close(np.load(tmp_path / "texts.npy"), embed_text(feature, TEXTS, runtime="torch", **model))


@pytest.mark.long
def test_warm_run_needs_no_cached_metadata(
    vggish_weights: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The original families cache a converted model, but no metadata."""
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "empty_cache"))
    clip, settings = write_clip(tmp_path / "a.mkv", 1.3, 32), {"weights": vggish_weights, "device": "cpu"}
    run_command("extract", "vggish", clip, "-o", tmp_path / "first", settings=settings)
    first = load_features(tmp_path / "first", video=clip)
    run_command("extract", "vggish", clip, "-o", tmp_path / "out", settings=settings, forbidden=tmp_path / "forbidden")
    assert_close(load_features(tmp_path / "out", video=clip).embeddings, first.embeddings)


def test_long_texts_are_not_cut_short(tmp_path: Path) -> None:
    text_config = {**tiny_hf_audio.TEXT, "max_position_embeddings": 122, "pad_token_id": 0}
    config = transformers.ClapConfig(text_config=text_config, audio_config=tiny_hf_audio.clap().audio_config.to_dict())
    folder = save_random(tmp_path, model := transformers.ClapModel(config).eval(), transformers.ClapFeatureExtractor())
    save_tokenizer(folder)
    texts = ["rain", "rain " * 90 + "dog " * 20, "a dog"]
    inputs = transformers.AutoTokenizer.from_pretrained(folder)(texts, padding=True, return_tensors="pt")
    with torch.inference_mode():
        expected = model.get_text_features(inputs["input_ids"], inputs["attention_mask"]).pooler_output
    assert_close(embed_text("hf_audio", texts, model=str(folder)), expected.numpy())


def test_calibration_is_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = save_checkpoint("hf_image", "siglip", tmp_path / "model")
    model = transformers.SiglipModel.from_pretrained(tmp_path / "model")
    expected = Calibration(model.logit_scale.exp().item(), model.logit_bias.item())
    assert TextEmbedder(build_extractor("hf_image", settings)).calibration == expected
    monkeypatch.setattr(transformers.SiglipModel, "from_pretrained", None)
    assert TextEmbedder(build_extractor("hf_image", settings)).calibration == expected
