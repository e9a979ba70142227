"""`pool`, `layers`, `modules` and `token_grid` with plug-ins that know nothing of them, against direct calls."""

from functools import cache
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn
from torch.nn.functional import adaptive_avg_pool2d

from video_features import SettingsError, extract, load, load_features, plan, search
from video_features.extraction import ImageTransform, WithHead
from video_features.models import registry
from video_features.models.base import FrameModel
from video_features.runner.request import Request
from video_features.settings import CropSettings, FrameSettings, setting
from video_features.weights import Weights

FRAMES = np.random.default_rng(0).integers(0, 256, (6, 16, 16, 3), np.uint8)
PIXELS = torch.from_numpy(FRAMES).permute(0, 3, 1, 2) / 255
RUNTIMES = pytest.mark.parametrize(
    "runtime", ["torch", pytest.param("openvino", marks=pytest.mark.slow)], indirect=True
)
RUN = {"device": "cpu", "source_fps": 2}


class ConvNet(nn.Module):
    """The first map is as deep as it is high and wide, so its shape does not reveal its layout."""

    def __init__(self):
        super().__init__()
        self.stem = nn.Sequential(nn.Conv2d(3, 8, 2, 2), nn.ReLU(inplace=True))
        self.stage = nn.Sequential(nn.Conv2d(8, 6, 2, 2), nn.Tanh())
        self.shared = nn.Identity()
        self.fps = nn.Identity()
        self.fc = nn.Linear(6, 5)

    def forward(self, images):
        pooled = self.stage(self.stem(images)).mean((2, 3))
        return self.fc(self.fps(self.shared(self.shared(pooled))))


class Transformer(nn.Module):
    """Its layers take (tokens, batch, width), as those of OpenAI's CLIP do."""

    def __init__(self):
        super().__init__()
        self.patches = nn.Conv2d(3, 8, 4, 4)
        self.class_token = nn.Parameter(torch.randn(1, 1, 8))
        self.blocks = nn.Sequential(*(nn.TransformerEncoderLayer(8, 2, 16) for _ in range(4)))

    def embed(self, images):
        patches = self.patches(images).flatten(2).permute(2, 0, 1)
        return torch.cat([self.class_token.expand(1, len(images), 8), patches])

    def forward(self, images):
        return self.blocks(self.embed(images))[0]


@cache
def build(model_class):
    torch.manual_seed(0)
    return model_class().eval().requires_grad_(False)


class Conv(FrameModel):
    name = "conv"
    dimension = 5
    transform = ImageTransform(resize=(16,), crop=(16, 16))
    weights = Weights(path=Path(__file__))

    class Settings(CropSettings, FrameSettings):
        pass

    def build_model(self, checkpoint):
        return WithHead(build(ConvNet), nn.Identity())

    def get_labels(self):
        return list("abcde")


class Vit(Conv):
    name = "vit"
    dimension = 8

    def build_model(self, checkpoint):
        return build(Transformer)


class OwnSettings(Conv):
    name = "own"

    class Settings(FrameSettings):
        pool: str = setting("max", "Unrelated.")
        layer: int = setting(-1, "Unrelated.")
        layers: int = setting(50, "Unrelated.")


@pytest.fixture(autouse=True)
def registered(monkeypatch):
    modules = registry._modules() | dict.fromkeys(("conv", "vit", "own"), __name__)
    monkeypatch.setattr(registry, "_modules", lambda: modules)


@pytest.fixture
def video(tmp_path):
    (tmp_path / "video").mkdir()
    for index, frame in enumerate(FRAMES):
        Image.fromarray(frame).save(tmp_path / "video" / f"{index}.png")
    return tmp_path / "video"


def compute(feature, **settings):
    return load(feature, device="cpu", **settings).extract(FRAMES, source_fps=2)


def get_maps(pixels=PIXELS):
    """Return feature maps (N, h, w, D) by module."""
    model = build(ConvNet)
    maps = {"stem.0": model.stem[0](pixels), "stage": model.stage(model.stem(pixels))}
    return {name: values.permute(0, 2, 3, 1) for name, values in maps.items()}


def get_states(*layers):
    """Return hidden states (N, layers, tokens, D)."""
    model = build(Transformer)
    return torch.stack([model.blocks[:layer](model.embed(PIXELS)).transpose(0, 1) for layer in layers], dim=1)


def assert_close(actual, expected, tolerance=1e-5):
    assert actual.shape == tuple(expected.shape)
    np.testing.assert_allclose(actual, expected, atol=tolerance)


@pytest.mark.sample(quick=1, ci=1)
@RUNTIMES
def test_modules_are_saved_under_their_names_before_later_ones_overwrite_them(runtime):
    features = compute("conv", modules="stage,stem.0,fc", pool="tokens", batch_size=4, runtime=runtime)
    assert features.record["runtime"]["conv"].startswith(runtime)
    values = features.values
    assert list(values) == ["stage", "stem.0", "fc"]
    for name, maps in get_maps().items():
        assert_close(values[name], maps)
    assert_close(values["fc"], build(ConvNet)(PIXELS))


def test_pool_alone_selects_the_last_feature_map():
    assert_close(compute("conv", pool="tokens").values["conv"], get_maps()["stage"])


def test_layers_keep_the_given_order():
    assert_close(compute("vit", layers="3,1", pool="cls", batch_size=4).embeddings, get_states(3, 1)[:, :, 0])
    assert_close(compute("vit", layers="all").embeddings, get_states(1, 2, 3, 4)[:, :, 1:].mean(2))
    assert_close(compute("vit", layers=2, pool="cls").embeddings, get_states(2)[:, :, 0])
    assert_close(compute("vit", layer=2, pool="cls").embeddings, get_states(2)[:, 0, 0])


@pytest.mark.sample(quick=1, ci=1)
@RUNTIMES
def test_token_grid_is_adaptive_average_pooling(runtime):
    grids = get_states(1, 2)[:, :, 1:].reshape(12, 4, 4, 8).permute(0, 3, 1, 2)
    expected = adaptive_avg_pool2d(grids, 3).permute(0, 2, 3, 1).reshape(6, 2, 3, 3, 8)
    features = compute("vit", layers=[1, 2], pool="tokens", token_grid=3, runtime=runtime)
    assert_close(features.embeddings, expected)
    assert features.record["runtime"]["vit"].startswith(runtime)


@pytest.mark.parametrize("settings", [{"layers": [1, 2]}, {"modules": ["blocks.1", "blocks.0.linear1"]}])
def test_model_runs_once_and_stops_after_the_last_needed_layer(settings):
    extractor = load("vit", device="cpu", batch_size=6, **settings)
    extractor.extract(FRAMES, source_fps=2)  # the first batch is also compared with its inputs alone
    blocks, called = build(Transformer).blocks, []
    with nn.modules.module.register_module_forward_pre_hook(lambda module, inputs: called.append(module)):
        extractor.extract(FRAMES, source_fps=2)
    assert [called.count(block) for block in blocks] == [1, 1, 0, 0]


def test_modules_combine_with_crops_and_time_steps():
    values = compute("conv", modules="stem.0,stage", crops=2, every="1s").values
    for name, maps in get_maps().items():
        crops = torch.stack([maps, get_maps(PIXELS.flip(3))[name]], dim=1).mean((2, 3))
        assert_close(values[name], crops.unflatten(0, (3, 2)).mean(1))


def test_predictions_come_from_the_whole_model(video, tmp_path):
    list(extract(video, "conv", modules="stem", show_pred=True, output=tmp_path / "out", **RUN))
    predictions = load_features(tmp_path / "out", video=str(video)).predictions["stem"]
    assert [step.classes[0].logit for step in predictions] == pytest.approx(build(ConvNet)(PIXELS).amax(1), abs=1e-3)


def test_token_grid_applies_to_the_features_that_get_the_pool():
    features = Request.from_settings(
        ["clip", "resnet", "s3d"], {"clip.pool": "tokens", "token_grid": 3, "s3d.pool": "tokens"}
    ).features
    assert [settings.token_grid for settings in features.values()] == [3, None, 3]


def test_plain_setting_reaches_every_feature_that_has_it(caplog):
    features = Request.from_settings(["clip", "resnet", "r21d"], {"pool": "tokens", "r21d.pool": "mean"}).features
    assert [settings.pool for settings in features.values()] == ["tokens", "tokens", "mean"]
    assert not caplog.text


def test_layers_without_a_pool_are_averaged():
    assert Request.from_settings("clip", {"layers": "1,2"}).features["clip"].pool == "mean"


def test_own_settings_of_a_plugin_keep_their_meaning():
    own, conv = extract(FRAMES, "own,conv", pool="gem", layers=101, **RUN)
    assert_close(own.features.embeddings, build(ConvNet)(PIXELS))
    assert_close(conv.features.embeddings, build(ConvNet)(PIXELS))


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("format", ["npy", "pickle", "safetensors", "hdf5", "parquet", "lance", "webdataset"])
def test_outputs_are_planned_saved_and_resumed(format, video, tmp_path):
    settings = {"conv": {"modules": "stem.0,stage"}, "vit": {"layers": "1,3"}, "pool": "tokens", "format": format}
    settings |= {"output": tmp_path / "out", **RUN}
    (planned,) = plan(video, "conv,vit", **settings)
    assert planned.shapes == {"conv": {"stem.0": (6, 8, 8, 8), "stage": (6, 4, 4, 6)}, "vit": {"vit": (6, 2, 4, 4, 8)}}
    for status in ("done", "skipped"):
        assert [outcome.status for outcome in extract(video, "conv,vit", **settings)] == [status, status]
    conv, vit = (load_features(tmp_path / "out", video=str(video), feature=name) for name in ("conv", "vit"))
    assert_close(vit.embeddings, get_states(1, 3)[:, :, 1:].unflatten(2, (4, 4)))
    assert list(conv.values) == ["stem.0", "stage"]
    for name, maps in get_maps().items():
        assert_close(conv.values[name], maps)


def test_recipe_selects_modules_and_writes_their_files(video, tmp_path):
    recipe = tmp_path / "paper.yaml"
    recipe.write_text(
        "feature: conv\nmodules: [stem.0, stage]\nfiles: [{path: '{video}.npy', array: {of: conv.stem.0}}]"
    )
    list(extract(video, recipe=recipe, output=tmp_path / "out", **RUN))
    assert_close(np.load(tmp_path / "out/paper/video.npy"), get_maps()["stem.0"].mean((1, 2)))


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(
    "settings", [{"layers": "1,2"}, {"modules": "blocks.0,blocks.2"}, {"pool": "tokens", "token_grid": 2}], ids=str
)
def test_search_by_image_works_and_by_text_says_why_not(settings, video, tmp_path):
    """A grid of 2 × 2 tokens has the shape of optical flow."""
    list(extract(video, "vit", output=tmp_path / "out", **settings, **RUN))
    best = search(tmp_path / "out", image=video / "4.png")[0]
    assert best.start_seconds <= 2 < best.end_seconds and best.score == pytest.approx(1, abs=1e-3)
    with pytest.raises(SettingsError, match=f"no text encoder for {next(iter(settings))}="):
        search(tmp_path / "out", "a dog")


@pytest.mark.parametrize(
    ("feature", "settings", "message"),
    [
        ("conv", {"modules": "stag"}, "no submodule 'stag'; the closest names are stage; choose from stem, stem.0,"),
        ("vit", {"modules": "linear1"}, "several submodules 'linear1'; choose from blocks.0.linear1, blocks.1"),
        ("conv", {"modules": "shared"}, "runs 2 times"),
        ("conv", {"modules": "fps"}, "name of another array"),
        ("conv", {"layers": "1,2"}, "not a single stack of transformer layers; give modules with some of stem"),
        ("conv", {"pool": "cls"}, "has no class token"),
        ("conv", {"token_grid": 2}, 'needs pool="tokens"'),
        ("conv", {"modules": "fc", "pool": "tokens", "token_grid": 2}, "fc has no rows and columns"),
        ("vit", {"layers": "0,2"}, "has 4 layers; give 1 to 4"),
        ("vit", {"layers": "5"}, "has 4 layers"),
        ("vit", {"layers": "2,2"}, "duplicates"),
        ("vit", {"layers": "last"}, "must be layer numbers"),
        ("vit", {"layers": "1", "layer": 2}, "mutually exclusive"),
        ("vit", {"layers": "1", "modules": "blocks"}, "mutually exclusive"),
        ("i3d", {"logits": True, "pool": "tokens"}, "mutually exclusive"),
        ("vggish", {"post_process": True, "pool": "tokens"}, "is for the final embedding"),
        ("raft", {"modules": "fnet"}, "only to models that compute embeddings"),
    ],
)
def test_selection_without_a_meaning_is_refused(feature, settings, message):
    with pytest.raises(SettingsError, match=message):
        load(feature, device="cpu", **settings)
