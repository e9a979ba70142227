"""Which tensor of a user's module is saved, and where its tokens lie, against direct calls of the module."""

import numpy as np
import pytest
import torch
from torch import nn

from video_features import SettingsError, extract, load, plan

WIDE = np.random.default_rng(0).integers(0, 256, (4, 32, 48, 3), np.uint8)
UPRIGHT = WIDE.transpose(0, 2, 1, 3).copy()


@pytest.fixture(autouse=True)
def no_gradients():
    torch.manual_seed(0)
    with torch.no_grad():
        yield


class Apply(nn.Module):
    def __init__(self, function, **members):
        super().__init__()
        self.function = function
        for name, member in members.items():
            setattr(self, name, member)

    def forward(self, x):
        return self.function(self, x)


def make_model(*layers):
    """Its patches have as many channels as a wide frame has columns of them."""
    return nn.Sequential(nn.Conv2d(3, 6, 8, 8), *layers).eval()


def to_pixels(frames=WIDE):
    return torch.from_numpy(frames).permute(0, 3, 1, 2) / 255


def to_tokens(maps):
    return maps.flatten(2).transpose(1, 2)


def embed(model, frames=WIDE, **settings):
    return load(model, device="cpu", batch_size=3, **settings).extract(frames, source_fps=1).embeddings


def assert_close(actual, expected):
    assert actual.shape == tuple(expected.shape)
    np.testing.assert_allclose(actual, expected, atol=1e-5)


def test_tokens_in_the_order_of_columns_return_to_their_places():
    frame = np.array([[1, 2, 3], [4, 5, 6]], np.uint8)[..., None].repeat(3, axis=2)
    model = nn.Sequential(Apply(lambda _, x: 255 * to_tokens(x.transpose(2, 3))))  # 1 4 2 5 3 6
    assert embed(model, frame[None], modules="0", pool="tokens")[0, :, :, 0].round().tolist() == [[1, 2, 3], [4, 5, 6]]


ARRANGEMENTS = {
    "rows": lambda _, x: to_tokens(x),
    "reversed": lambda _, x: to_tokens(x).flip(1),
    "channels first": lambda _, x: x.flatten(2),
    "tokens first": lambda _, x: x.flatten(2).permute(2, 0, 1),
    "registers last": lambda _, x: torch.cat([to_tokens(x), torch.ones(len(x), 12, 6)], 1),
    "windows": lambda _, x: x.unfold(2, 2, 2).unfold(3, 2, 2).permute(0, 2, 3, 4, 5, 1).reshape(-1, 4, 6),
}


@pytest.mark.parametrize("name", ARRANGEMENTS)
def test_each_video_gets_its_own_grid(name, caplog):
    model = make_model(Apply(ARRANGEMENTS[name]))
    extractor = load(model, modules="0,1", pool="tokens", batch_size=3, device="cpu")
    for frames in (WIDE, UPRIGHT):
        values = extractor.extract(frames, source_fps=1).values
        assert_close(values["1"], model[0](to_pixels(frames)).permute(0, 2, 3, 1))
    assert not caplog.text


def test_plan_has_the_shape_for_each_video():
    plans = plan([WIDE, UPRIGHT], make_model(), pool="tokens", source_fps=1, device="cpu")
    assert [one.shapes["module"]["module"] for one in plans] == [(4, 4, 6, 6), (4, 6, 4, 6)]


def pool_by_attention(self, maps):
    tokens = to_tokens(maps)
    return (self.linear(tokens).softmax(1) * tokens).sum(1)


POOLINGS = {
    "mean": lambda self, x: x.tanh().mean((2, 3)),
    "two means": lambda self, x: x.tanh().mean(3).mean(2),
    "in place": lambda self, x: nn.functional.adaptive_max_pool2d(x.tanh_(), 1).flatten(1),
    "flatten": lambda self, x: x.tanh().flatten(1),
    "gem": lambda self, x: self.gem(x.tanh()),
    "attention": lambda self, x: self.attention(x.tanh()),
    "unused branch": lambda self, x: (x.tanh().mean((2, 3)), self.gem(x))[0],
}


@pytest.mark.parametrize(
    ("runtime", "name"),
    [*(("torch", name) for name in POOLINGS), pytest.param("openvino", "mean", marks=pytest.mark.slow)],
    indirect=["runtime"],
)
def test_last_feature_map_is_what_enters_the_pooling(name, runtime, caplog):
    gem = Apply(lambda _, x: x.pow(2).mean((2, 3)).sqrt())
    model = make_model(Apply(POOLINGS[name], gem=gem, attention=Apply(pool_by_attention, linear=nn.Linear(6, 1))))
    assert_close(embed(model, pool="tokens", runtime=runtime), model[0](to_pixels()).tanh().permute(0, 2, 3, 1))
    assert not caplog.text


def test_two_pooled_maps_are_reported(caplog):
    model = Apply(lambda self, x: self.a(x).mean((2, 3)) + self.b(x).mean((2, 3)), a=make_model(), b=make_model())
    assert_close(embed(model, pool="mean"), model.b(to_pixels()).mean((2, 3)))
    assert "no single map" in caplog.text


@pytest.mark.parametrize("layer", [nn.LSTM, nn.GRU])
def test_recurrent_layer_is_averaged_over_time(layer, caplog):
    def forward(self, clips):
        vectors = torch.stack([self.cnn(frame).mean((2, 3)) for frame in clips.unbind(2)])
        return self.rnn(vectors)[0].mean(0)

    model = Apply(forward, cnn=make_model(), rnn=layer(6, 1, bidirectional=True))  # as many units as frames
    clips = to_pixels().unflatten(0, (2, 2)).transpose(1, 2)
    assert_close(embed(model, stack_size=2, modules="rnn"), model(clips))
    assert not caplog.text


def test_views_appended_to_the_batch_stay_with_their_frame():
    model = Apply(lambda self, x: self.cnn(torch.cat([x, x.flip(3)])), cnn=make_model())
    expected = (model.cnn(to_pixels()) + model.cnn(to_pixels().flip(3))).mean((2, 3)) / 2
    assert_close(embed(model, modules="cnn"), expected)


@pytest.mark.parametrize(("name", "expected"), [("cls_token", 1), ("memory", 0)])
def test_class_token_is_found_behind_a_register_or_else_reported(name, expected, caplog):
    def forward(self, x):
        return torch.cat([torch.zeros(len(x), 1, 6), getattr(self, name).repeat(len(x), 1, 1), to_tokens(x)], 1)

    model = make_model(Apply(forward, **{name: nn.Parameter(torch.ones(6))}))
    assert (embed(model, modules="1", pool="cls") == expected).all()
    assert ("may be a register" in caplog.text) == (name == "memory")


def test_tokens_sorted_by_their_values_have_no_grid(caplog):
    model = make_model(Apply(lambda _, x: to_tokens(x).sort(1).values))
    with pytest.raises(SettingsError, match=r'positions .* are unknown.*pool="tokens" without token_grid'):
        embed(model, modules="1", pool="tokens", token_grid=2)
    assert_close(embed(model, modules="1", pool="tokens"), model(to_pixels()))
    assert "keeps the model's order" in caplog.text


@pytest.mark.parametrize("settings", [{}, {"pool": "mean"}, {"modules": "0"}], ids=str)
def test_probe_takes_at_most_eight_passes_per_input_size(settings):
    sizes = []

    def record(module, inputs):
        if isinstance(module, nn.Conv2d):
            sizes.append(inputs[0].shape[2:])

    with nn.modules.module.register_module_forward_pre_hook(record):
        extractor = load(make_model(nn.AdaptiveAvgPool2d(1), nn.Flatten()), batch_size=4, device="cpu", **settings)
        assert 0 < len(sizes) <= 8
        for frames in (WIDE, UPRIGHT, WIDE, UPRIGHT):
            extractor.extract(frames, source_fps=1)
    for size in ((32, 48), (48, 32)):
        assert 0 < sizes.count(size) - 2 <= 8  # two passes have extracted


@pytest.mark.parametrize("format", ["parquet", "lance"])
def test_table_resumes_with_its_grid_and_refuses_another(format, tmp_path):
    model = make_model()
    settings = {"pool": "tokens", "source_fps": 1, "device": "cpu", "format": format, "output": tmp_path / "out"}
    for name, frames, status in [("a", WIDE, "done"), ("b", WIDE[:2], "done"), ("c", UPRIGHT, "failed")]:
        np.save(tmp_path / f"{name}.npy", frames)
        (outcome,) = extract(tmp_path / f"{name}.npy", model, **settings)
        assert outcome.status == status
    assert "one shape" in outcome.reason
