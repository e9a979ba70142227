"""Layers, modules and text tokens of the built-in families, against the libraries' own hidden states."""

import wave

import numpy as np
import pytest
import timm
import torch
import transformers
from click.testing import CliRunner
from PIL import Image
from torch import nn

from support.models import tiny_hf_audio, tiny_hf_image, tiny_hf_video
from support.models.hub_models import load_published
from support.warning_lists import get_warnings
from video_features import SettingsError, embed_text, load
from video_features.cli.main import cli

pytestmark = [pytest.mark.slow, tiny_hf_audio.IGNORE_EMPTY_MEL_FILTER]

hf_video, hf_image, hf_audio = tiny_hf_video.checkpoint, tiny_hf_image.checkpoint, tiny_hf_audio.checkpoint
FRAMES = np.random.default_rng(0).integers(0, 256, (64, 32, 32, 3), np.uint8)


@pytest.fixture(autouse=True)
def no_gradients():
    with torch.no_grad():
        yield


def compute(feature, frames, **settings):
    return load(feature, device="cpu", fps=25, **settings).extract(FRAMES[:frames], source_fps=25)


def assert_close(actual, expected):
    assert actual.shape == tuple(expected.shape)
    np.testing.assert_allclose(actual, expected, atol=1e-4 * float(abs(expected).max()))


def name_block(model, index):
    """The names differ between releases of transformers."""
    lists = [name for name, module in model.named_modules() if isinstance(module, nn.ModuleList)]
    return next(f"{name}.{index}" for name in lists if name.endswith((".layer", ".layers")) or name == "layers")


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("runtime", "name"), [("torch", "vit"), ("torch", "dinov3"), ("openvino", "dinov2")], indirect=["runtime"]
)
def test_image_transformers(name, hf_image, runtime):
    folder = hf_image(name)
    model = transformers.AutoModel.from_pretrained(folder)
    states = model(tiny_hf_image.pixels(folder, FRAMES[:2]), output_hidden_states=True).hidden_states
    grids = torch.stack([states[2], states[1]], dim=1)[:, :, -16:].unflatten(2, (4, 4))
    settings = {"model": str(folder), "runtime": runtime}
    features = compute("hf_image", 2, layers=[2, 1], pool="tokens", **settings)
    assert_close(features.embeddings, grids)
    assert features.record["runtime"]["hf_image"].startswith(runtime)
    names = [name_block(model, 0), name_block(model, 1)]
    values = compute("hf_image", 2, modules=names, pool="cls", normalize=True, **settings).values
    for module, state in zip(names, states[1:], strict=True):
        assert_close(values[module], nn.functional.normalize(state[:, 0]))


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("name", ["vjepa2", "videomae_classifier", "timesformer", "vivit"])
@pytest.mark.parametrize("pool", ["tokens", "step"])
def test_video_layers_and_modules_are_what_layer_gives(name, pool, hf_video):
    settings = {"model": str(hf_video(name)), "pool": pool}
    single = compute("hf_video", 16, layer=1, **settings).embeddings
    assert_close(compute("hf_video", 16, layers="all", **settings).embeddings[:, 0], single)
    block = name_block(transformers.AutoModel.from_pretrained(hf_video(name)), 0)
    assert_close(compute("hf_video", 16, modules=block, **settings).values[block], single)


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("runtime", "name"),
    [*(("torch", name) for name in ("wavlm", "hubert", "whisper", "ast")), ("openvino", "wav2vec2")],
    indirect=["runtime"],
)
def test_audio_transformers(name, hf_audio, runtime, tmp_path, caplog):
    samples = np.random.default_rng(0).integers(-9000, 9000, 16000, np.int16)
    with wave.open(str(tmp_path / "a.wav"), "wb") as file:
        file.setparams((1, 2, 16000, 0, "NONE", ""))
        file.writeframes(samples.tobytes())
    model = transformers.AutoModel.from_pretrained(hf_audio(name))
    processor = transformers.AutoFeatureExtractor.from_pretrained(hf_audio(name))
    inputs = processor(samples / np.float32(32768), sampling_rate=16000, return_tensors="pt")
    encoder = model.encoder if name == "whisper" else model
    states = torch.stack(encoder(**inputs, output_hidden_states=True).hidden_states, dim=2)[0]  # (steps, layers, D)
    states = states[2:].mean(0, keepdim=True) if name == "ast" else states[:50]

    def run(**settings):
        extractor = load("hf_audio", model=str(hf_audio(name)), device="cpu", runtime=runtime, **settings)
        return extractor.extract(tmp_path / "a.wav").embeddings[: len(states)]

    assert_close(run(layers="all"), states[:, 1:])
    assert_close(run(modules=name_block(model, 0)), states[:, 1])
    assert_close(run(layers=[1], every="1s"), states[:, 1:2].mean(0, keepdim=True))
    assert get_warnings(caplog) == []


def test_audio_module_at_another_rate_is_refused(hf_audio):
    with pytest.raises(SettingsError, match="conv1 does not return one output for each time step"):
        load("hf_audio", model=str(hf_audio("whisper")), modules="conv1")


def test_timm_mean_of_the_last_map_is_the_embedding(tmp_path):
    """A convolution follows EfficientNet's last stage."""
    model = timm.create_model("test_efficientnet", num_classes=0).eval()
    torch.save(model.state_dict(), tmp_path / "model.pth")
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    features = compute("timm", 1, model="test_efficientnet", weights=tmp_path / "model.pth", pool="mean")
    assert_close(features.embeddings, model(transform(Image.fromarray(FRAMES[0]))[None]))


def test_timm_layers_and_classifier(tmp_path):
    model = timm.create_model("test_vit").eval()
    torch.save(model.state_dict(), tmp_path / "vit.pth")
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    pixels = transform(Image.fromarray(FRAMES[0]))[None]
    tokens = model._pos_embed(model.patch_embed(pixels))
    settings = {"model": "test_vit", "weights": tmp_path / "vit.pth", "pool": "cls"}
    expected = torch.stack([model.blocks[:layer](tokens)[:, 0] for layer in (3, 1)], dim=1)
    assert_close(compute("timm", 1, layers=[3, 1], **settings).embeddings, expected)
    values = compute("timm", 1, modules="blocks.0,head", **settings).values
    assert_close(values["blocks.0"], expected[:, 1])
    assert_close(values["head"], model(pixels))


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("feature", "checkpoint", "settings", "frames", "last_module", "shape"),
    [
        ("resnet", "resnet18", {"model": "resnet18"}, 1, "layer4", (7, 7, 512)),
        ("r21d", "r2plus1d_18_16_kinetics", {"stack_size": 4}, 4, "layer4.1", (1, 7, 7, 512)),
        ("s3d", "s3d", {"stack_size": 16}, 16, "base.15", (2, 7, 7, 1024)),
        ("i3d", "i3d_rgb", {"stack_size": 16, "streams": "rgb"}, 16, "Mixed_5c", (2, 7, 7, 1024)),
    ],
)
def test_tokens_are_the_map_before_pooling(
    feature, checkpoint, settings, frames, last_module, shape, synthetic_checkpoint
):
    settings = {**settings, "weights": synthetic_checkpoint(feature, checkpoint)}
    embeddings = compute(feature, frames, **settings).embeddings  # which the parity tests compare with the authors'
    maps = compute(feature, frames, pool="tokens", **settings).embeddings
    assert maps.shape == (1, *shape)
    assert_close(maps.reshape(1, -1, shape[-1]).mean(1), embeddings)
    assert_close(compute(feature, frames, modules=last_module, **settings).values[last_module], embeddings)


def test_torchvision_classifier_is_a_module(synthetic_checkpoint):
    weights = synthetic_checkpoint("resnet", "resnet18")
    state = torch.load(weights)
    values = compute("resnet", 1, model="resnet18", weights=weights, modules="avgpool,fc").values
    assert_close(values["fc"], torch.tensor(values["avgpool"]) @ state["fc.weight"].T + state["fc.bias"])


@pytest.mark.downloads
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("feature", "name", "padding"),
    [("hf_image", "google/siglip-base-patch16-224", "max_length"), ("hf_video", "microsoft/xclip-base-patch32", False)],
)
def test_text_tokens_are_the_last_hidden_state_without_padding(feature, name, padding, tmp_path):
    load_published(feature, name)  # skips the test offline
    texts = ["a dog", "two people ride bicycles"]
    tokens = embed_text(name, texts, pool="tokens", output=tmp_path / "texts.npz")
    result = CliRunner().invoke(
        cli, ["embed-text", name, *texts, "--pool", "tokens", "-o", str(tmp_path / "texts.npy")]
    )
    assert result.exit_code == 0, result.output
    tokenizer, model = transformers.AutoTokenizer.from_pretrained(name), transformers.AutoModel.from_pretrained(name)
    for index, text in enumerate(texts):
        length = len(tokenizer(text).input_ids)
        ids = tokenizer(text, padding=padding, return_tensors="pt").input_ids
        expected = model.text_model(ids).last_hidden_state[0, :length]
        padded = np.load(tmp_path / "texts.npy")[index]
        for actual in (tokens[index], np.load(tmp_path / "texts.npz")[f"arr_{index}"], padded[:length]):
            assert_close(actual, expected)
        assert not padded[length:].any()
