"""Image encoders: patches, class tokens and embeddings equal those that the libraries compute themselves."""

import errno
import math
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import open_clip
import PIL.Image
import pytest
import timm
import torch
from safetensors.torch import load_file, save_file

from support.mocks.file_calls import fail_to_read
from support.models.cores import get_core, get_runner
from support.models.random_checkpoints import save_random, save_tokenizer
from support.models.tiny_hf_image import MODELS, SIZE, TEXT, VISION, checkpoint, pixels
from support.warning_lists import get_warnings
from video_features import SettingsError, WeightsError, embed_text, extract, load

__all__ = ["checkpoint"]

transformers = pytest.importorskip("transformers")


@pytest.fixture(scope="module")
def frames() -> npt.NDArray[np.uint8]:
    return np.random.default_rng(0).integers(0, 256, (3, 32, 32, 3), np.uint8)


def largest_error(actual: npt.NDArray[np.float32], expected: torch.Tensor) -> float:
    assert actual.shape == tuple(expected.shape)
    return float(np.abs(actual - expected.numpy()).max() / expected.abs().max())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("runtime", "name"),
    [*(("torch", name) for name in ("vit", "dinov2", "dinov3", "resnet")), ("openvino", "dinov3")],
    indirect=["runtime"],
)
def test_features_match_library(
    name: str, checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8], runtime: str
) -> None:
    folder, prefix = checkpoint(name), MODELS[name][3]
    model = getattr(transformers, MODELS[name][0]).from_pretrained(folder).eval()
    encoder = getattr(model, model.base_model_prefix) if name in ("vit", "resnet") else model
    with torch.inference_mode():
        states = encoder(pixels(folder, frames), output_hidden_states=True)
    last, first = states.last_hidden_state, states.hidden_states[1]
    if name == "resnet":
        expected = {"mean": last.mean((2, 3)), "tokens": last.permute(0, 2, 3, 1), None: last.mean((2, 3))}
    else:
        grid = last[:, prefix:].reshape(3, 4, 4, -1)
        expected = {"mean": last[:, prefix:].mean(1), "tokens": grid, "cls": last[:, 0], None: last[:, 0]}
        hidden = load("hf_image", model=str(folder), pool="cls", layer=1, device="cpu").extract(frames, source_fps=25)
        assert largest_error(hidden.values["hf_image"], first[:, 0]) <= 1e-5
    for pool, values in expected.items():
        extractor = load("hf_image", model=str(folder), pool=pool, device="cpu")
        assert largest_error(extractor.extract(frames, source_fps=25).values["hf_image"], values) <= 1e-5
        assert get_runner(extractor).runtime.name.startswith(runtime)


@pytest.mark.slow
def test_image_text_similarities_match_library(
    checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8]
) -> None:
    folder, texts = checkpoint("siglip"), ("A dog jumps", "rain")
    save_tokenizer(folder)
    model = transformers.SiglipModel.from_pretrained(folder).eval()
    words = transformers.AutoTokenizer.from_pretrained(folder)(
        ["a dog jumps", "rain"],
        padding="max_length",
        max_length=20,
        return_tensors="pt",  # trained on lower case
    )
    with torch.inference_mode():
        logits = model(words["input_ids"], pixels(folder, frames)).logits_per_image
        expected = (logits - model.logit_bias) / model.logit_scale.exp()
    features = load("hf_image", model=str(folder), normalize=True, device="cpu").extract(frames, source_fps=25)
    actual = features.values["hf_image"] @ embed_text("hf_image", texts, model=str(folder), normalize=True).T
    assert np.abs(actual - expected.numpy()).max() < 1e-5 and np.ptp(expected) > 1e-3
    settings = {"model": str(folder), "source_fps": 25, "device": "cpu"}
    for pool in (None, "tokens"):  # the probabilities do not depend on what is saved
        (outcome,) = extract(frames, "hf_image", show_pred=True, pred_texts=texts, pool=pool, **settings)
        assert outcome.features is not None and outcome.features.predictions is not None, outcome.reason
        classes = outcome.features.predictions["hf_image"][0].classes
        chances = torch.sigmoid(logits[0])
        assert {entry.label: entry.probability for entry in classes} == pytest.approx(
            dict(zip(texts, chances.tolist(), strict=True)), abs=1e-5
        )


@pytest.mark.slow
def test_predictions_match_library(checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8]) -> None:
    folder = checkpoint("vit")
    with torch.inference_mode():
        model = transformers.ViTForImageClassification.from_pretrained(folder).eval()
        logits = model(pixels(folder, frames)).logits
    (outcome,) = extract(frames, "hf_image", model=str(folder), source_fps=25, show_pred=True, device="cpu")
    assert outcome.features is not None and outcome.features.predictions is not None, outcome.reason
    best = outcome.features.predictions["hf_image"][1].classes[0]
    assert best.label == f"LABEL_{logits[1].argmax()}" and best.logit == pytest.approx(logits[1].max().item(), abs=1e-4)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "settings", "message"),
    [
        ("resnet", {"pool": "cls"}, "has no class token; give mean or tokens"),
        ("vit", {"pool": "step"}, "unknown pool 'step'"),
        ("vit", {"pool": "mean", "layer": 3}, "layer=3: the model has 2 layers"),
        ("vit", {"show_pred": True, "pred_texts": ("rain",)}, "has a fixed set of classes"),
    ],
)
def test_settings_unsupported_by_checkpoint_are_rejected(
    name: str, settings: dict[str, Any], message: str, checkpoint: Callable[[str], Path]
) -> None:
    with pytest.raises(SettingsError, match=message):
        load("hf_image", model=str(checkpoint(name)), device="cpu", **settings)


def test_unreadable_folder_is_not_taken_for_a_repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("owner/tuned").mkdir(parents=True)
    fail_to_read(monkeypatch, "owner/tuned", errno.EACCES)
    with pytest.raises(PermissionError, match="tuned"):
        load("hf_image", model="owner/tuned")


@pytest.mark.slow
def test_masked_autoencoder_is_rejected(tmp_path: Path) -> None:
    model = transformers.ViTMAEModel(transformers.ViTMAEConfig(decoder_hidden_size=8, **VISION))
    folder = save_random(tmp_path, model, transformers.ViTImageProcessor(size=SIZE))
    with pytest.raises(SettingsError, match=r"use timm, as vit_base_patch16_224\.mae"):
        load("hf_image", model=str(folder), device="cpu")


@pytest.mark.slow
def test_detector_is_rejected_by_class_name(tmp_path: Path) -> None:
    model = transformers.YolosForObjectDetection(
        transformers.YolosConfig(num_detection_tokens=3, **{**VISION, "image_size": [32, 32]})
    )
    folder = save_random(tmp_path, model, transformers.YolosImageProcessor(size=SIZE))
    with pytest.raises(SettingsError, match=r"is a YolosForObjectDetection, not an image encoder; .*dinov2-base;"):
        load("hf_image", model=str(folder), device="cpu")


@pytest.mark.parametrize(
    ("name", "before"),
    [("test_vit", 1), pytest.param("test_vit2", None, marks=pytest.mark.slow), ("test_resnet", None)],
)
def test_timm_patch_tokens(name: str, before: int | None, tmp_path: Path) -> None:
    torch.manual_seed(0)
    model = timm.create_model(name).eval()
    save_file(model.state_dict(), tmp_path / "own.safetensors")
    image = np.random.default_rng(1).integers(0, 256, (*model.pretrained_cfg["input_size"][1:], 3), np.uint8)
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model), is_training=False)
    with torch.inference_mode():
        last = model.forward_features(transform(PIL.Image.fromarray(image))[None])
    if last.dim() == 3:
        side = math.isqrt(last.shape[1])
        last, token = last[:, -side * side :].reshape(1, side, side, -1), last[:, 0]
    else:
        last = last.permute(0, 2, 3, 1)
    expected = {"tokens": last, "mean": last.mean((1, 2))}
    if before:
        expected["cls"] = token
    for pool, values in expected.items():
        extractor = load("timm", model=name, weights=tmp_path / "own.safetensors", pool=pool, device="cpu")
        assert largest_error(extractor.extract(image[None], source_fps=25).values["timm"], values) <= 1e-5


@pytest.mark.slow
def test_clip_patch_tokens(tmp_path: Path) -> None:
    torch.manual_seed(0)
    vision: Any = {"layers": 3, "width": 64, "patch_size": 16, "image_size": 64}
    text: Any = {"context_length": 77, "vocab_size": 500, "width": 64, "heads": 1, "layers": 1}
    clip = open_clip.CLIP(32, vision, text, quick_gelu=True).eval()
    torch.save(clip.state_dict(), tmp_path / "clip.pt")
    settings: dict[str, Any] = {"model": "custom", "weights": tmp_path / "clip.pt", "device": "cpu"}
    image = np.random.default_rng(1).integers(0, 256, (1, 64, 64, 3), np.uint8)
    (stream,) = get_core(load("clip", **settings)).streams
    images = torch.from_numpy(stream.preprocess(image[0]))[None]
    with torch.inference_mode():
        clip.visual.output_tokens = True
        clip.visual.proj = None  # so that the pooled output is the normalized class token
        pooled, _ = clip.visual(images)
        hidden: list[torch.Tensor] = []
        clip.visual.transformer.resblocks[1].register_forward_hook(lambda block, inputs, out: hidden.append(out))
        clip.visual(images)
    actual = {
        layer: load("clip", pool=pool, layer=layer, **settings).extract(image, source_fps=25)
        for pool, layer in (("cls", None), ("tokens", 2))
    }
    assert largest_error(actual[None].values["clip"], pooled) <= 1e-5
    assert largest_error(actual[2].values["clip"], hidden[0][:, 1:].reshape(1, 4, 4, 64)) <= 1e-5


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{"crop_size": 64}, {"resize": "64x64"}])
def test_larger_input_matches_library(checkpoint: Callable[[str], Path], settings: dict[str, Any]) -> None:
    folder, images = checkpoint("dinov3"), np.random.default_rng(0).integers(0, 256, (1, 64, 64, 3), np.uint8)
    processor = transformers.AutoImageProcessor.from_pretrained(folder, size={"height": 64, "width": 64})
    with torch.inference_mode():
        inputs = processor(list(images), return_tensors="pt")
        expected = transformers.AutoModel.from_pretrained(folder)(**inputs).last_hidden_state[:, 5:].mean(1).numpy()
    extractor = load("hf_image", model=str(folder), pool="mean", device="cpu", runtime="torch", **settings)
    actual = extractor.extract(images, source_fps=1).embeddings
    assert np.abs(actual - expected).max() < 1e-4 * np.abs(expected).max()


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("name", "config"),
    [
        ("Beit", {**VISION, "use_mean_pooling": False}),
        ("CLIP", {"vision_config": VISION, "text_config": TEXT}),
        ("ConvNext", {"num_stages": 2, "hidden_sizes": [8, 16], "depths": [1, 1]}),
        ("Dinov2WithRegisters", VISION),
        ("Swin", {"image_size": 32, "embed_dim": 8, "depths": [1, 1], "num_heads": [2, 2], "window_size": 4}),
    ],
)
def test_default_output_of_tested_architectures(
    name: str, config: dict[str, Any], frames: npt.NDArray[np.uint8], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    model = getattr(transformers, f"{name}Model")(getattr(transformers, f"{name}Config")(**config)).eval()
    folder = save_random(tmp_path, model, transformers.ViTImageProcessor(size=SIZE))
    with torch.inference_mode():
        output = (model.get_image_features if name == "CLIP" else model)(pixels(folder, frames))
    expected = output.last_hidden_state.mean((2, 3)) if name == "ConvNext" else output.pooler_output
    features = load("hf_image", model=str(folder), runtime="torch").extract(frames, source_fps=25)
    assert largest_error(features.embeddings, expected) <= 1e-5
    assert get_warnings(caplog) == []


@pytest.mark.slow
def test_untested_architecture_names_its_output(
    frames: npt.NDArray[np.uint8], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    config = transformers.Blip2Config(vision_config=VISION, qformer_config={**TEXT, "use_qformer_text_input": True})
    model = transformers.Blip2ForImageTextRetrieval(config).eval()
    folder = save_random(tmp_path, model, transformers.BlipImageProcessor(size=SIZE))
    features = load("hf_image", model=str(folder), runtime="torch").extract(frames, source_fps=25)
    assert "returns the class token of its vision encoder, not a joint" in caplog.text
    with torch.inference_mode():
        expected = model.vision_model(pixels(folder, frames)).last_hidden_state[:, 0]
    assert largest_error(features.embeddings, expected) <= 1e-5


@pytest.mark.slow
@pytest.mark.parametrize("feature", ["hf_image", "hf_video"])
def test_unsupported_architecture_points_to_own_models(feature: str, tmp_path: Path) -> None:
    transformers.Qwen2VLConfig(architectures=["Qwen2VLForConditionalGeneration"]).save_pretrained(tmp_path)
    transformers.Qwen2VLImageProcessor().save_pretrained(tmp_path)
    save_file({}, tmp_path / "model.safetensors")
    with pytest.raises(SettingsError, match=r"any_encoder\.py.*Add a model"):
        load(feature, model=str(tmp_path))


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", ["vit", "dinov2", "siglip"])
def test_training_checkpoint(
    name: str, checkpoint: Callable[[str], Path], frames: npt.NDArray[np.uint8], tmp_path: Path
) -> None:
    folder, path = checkpoint(name), tmp_path / "last.ckpt"
    state = load_file(folder / "model.safetensors") | {"classifier.bias": torch.ones(7)}
    saved = {f"teacher.net.{key}": tensor for key, tensor in state.items()}
    saved |= {f"student.net.{key}": -tensor for key, tensor in state.items()}
    torch.save({"state_dict": saved}, path)
    plain: dict[str, Any] = {"model": str(folder), "runtime": "torch"}
    tuned: dict[str, Any] = {**plain, "weights": path, "weights_key": "teacher"}
    with pytest.raises(WeightsError, match="student, teacher"):
        load("hf_image", weights=path, **plain)
    found, expected = (load("hf_image", **settings).extract(frames, source_fps=25) for settings in (tuned, plain))
    np.testing.assert_allclose(found.embeddings, expected.embeddings, atol=1e-5)
    if name == "siglip":
        save_tokenizer(folder)
        np.testing.assert_allclose(
            embed_text("hf_image", ["rain"], **tuned), embed_text("hf_image", ["rain"], **plain), atol=1e-5
        )
    if name == "vit":
        with pytest.raises(WeightsError, match="other classes"):
            load("hf_image", show_pred=True, **tuned)
    del saved[max(saved)]
    torch.save(saved, path)
    with pytest.raises(WeightsError, match="missing"):
        load("hf_image", **tuned)
