"""Which tensor of a user's module is saved, and where its tokens lie, against direct calls of the module."""

import re
import wave

import numpy as np
import pytest
import torch
from torch import nn

from video_features import SettingsError, extract, load, plan

pytestmark = pytest.mark.slow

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


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize(
    ("runtime", "name"),
    [*(("torch", name) for name in POOLINGS), pytest.param("openvino", "mean", marks=pytest.mark.slow)],
    indirect=["runtime"],
)
def test_last_feature_map_is_what_enters_the_pooling(name, runtime, caplog):
    gem = Apply(lambda _, x: x.pow(2).mean((2, 3)).sqrt())
    model = make_model(Apply(POOLINGS[name], gem=gem, attention=Apply(pool_by_attention, linear=nn.Linear(6, 1))))
    assert_close(embed(model, pool="tokens", runtime=runtime), model[0](to_pixels()).tanh().permute(0, 2, 3, 1))
    (warning,) = caplog.messages
    assert "nn.Identity" in warning  # no submodule returns the result of tanh


def list_suggested_modules(caplog):
    (warning,) = caplog.messages
    caplog.clear()
    return re.findall(r'modules="(.+?)"', warning)


def test_class_scores_taken_as_the_map_are_reported_once_for_all_sizes(caplog):
    def forward(self, clips):  # as in TSN
        vectors = self.cnn(clips.transpose(1, 2).flatten(0, 1)).mean((2, 3))
        return self.fc(vectors).view(len(clips), 2, 5).mean(1)

    model = Apply(forward, cnn=make_model(), fc=nn.Linear(6, 5))
    scores = model(to_pixels().unflatten(0, (2, 2)).transpose(1, 2))
    assert_close(embed(model, stack_size=2, pool="mean"), scores)
    assert "the output of fc, which has the shape (2, 5)" in caplog.text
    assert "some of cnn" in caplog.text
    assert list_suggested_modules(caplog) == ["fc"]
    assert_close(embed(model, stack_size=2, pool="mean", modules="fc"), scores)
    assert not caplog.text


@pytest.mark.parametrize("join", [lambda a, b: a + b, lambda a, b: {"b": b, "a": a}], ids=["sum", "dictionary"])
def test_warning_says_how_to_save_both_streams(join, caplog):
    model = Apply(lambda self, x: join(self.a(x).mean((2, 3)), self.b(x).mean((2, 3))), a=make_model(), b=make_model())
    assert_close(embed(model, pool="mean"), model.b(to_pixels()).mean((2, 3)))
    assert list_suggested_modules(caplog) == ["b.0", "b.0,a.0"]
    values = load(model, modules="b.0,a.0", device="cpu").extract(WIDE, source_fps=1).values
    assert_close(values["a.0"], model.a(to_pixels()).mean((2, 3)))


def test_last_hidden_state_is_a_declared_map(caplog):
    model = make_model(Apply(lambda _, x: {"last_hidden_state": to_tokens(x), "pooler_output": x.amax((2, 3))}))
    assert_close(embed(model, pool="mean"), model[0](to_pixels()).mean((2, 3)))
    assert not caplog.text


@pytest.mark.long
def test_guess_is_reported_once_in_each_run_with_workers(tmp_path, caplog):
    model = make_model(nn.AdaptiveAvgPool2d(1), nn.Flatten())
    np.save(tmp_path / "wide.npy", WIDE)
    np.save(tmp_path / "upright.npy", UPRIGHT)
    settings = {"pool": "mean", "source_fps": 1, "devices": ["cpu", "cpu"], "runtime": "torch"}
    for status in ("done", "skipped"):
        outcomes = extract(sorted(tmp_path.glob("*.npy")), model, output=tmp_path / "out", **settings)
        assert [outcome.status for outcome in outcomes] == [status, status]
        assert list_suggested_modules(caplog) == ["0"]


@pytest.mark.parametrize("pool", [lambda x: x.mean((2, 3)), lambda x: x.mean(3).mean(2)], ids=["one mean", "two means"])
def test_function_whose_calls_change_between_passes_is_refused(pool):
    def forward(self, x):
        if self.offset is None:
            self.offset = torch.ones(2).mean()
        return pool(self.cnn(x) + self.offset)

    with pytest.raises(SettingsError, match=r"change between forward passes.*modules"):
        embed(Apply(forward, cnn=make_model(), offset=None), pool="mean")


def test_submodule_that_gets_chunks_of_the_batch_runs_with_batches_of_one(caplog):
    model = Apply(lambda self, x: torch.cat([self.cnn(chunk) for chunk in x.split(2)]), cnn=make_model())
    features = load(model, modules="cnn", batch_size=4, device="cpu").extract(WIDE, source_fps=1)
    assert "batches of one" in caplog.text
    assert_close(features.embeddings, model(to_pixels()).mean((2, 3)))


@torch.library.custom_op("token_positions::mirror", mutates_args=())
def mirror(maps: torch.Tensor) -> torch.Tensor:
    return maps.flip(3)


def convolve_rows(self, x):
    rows = self.conv(x.transpose(1, 2).flatten(0, 1))  # (B · h, C, w / 2)
    return rows.transpose(1, 2).reshape(len(x), -1, 6)


def pool_windows(self, x):
    windows = torch.stack(x.chunk(2, dim=2), dim=1).flatten(0, 1)  # (B · 2, C, h / 2, w)
    return to_tokens(nn.functional.max_pool2d(windows, 2)).reshape(len(x), -1, 6)


NOT_UNDERSTOOD = {
    "custom operator": lambda _, x: to_tokens(mirror(x)),
    "half of the tokens": lambda _, x: to_tokens(torch.cat([x[:, :, :2], mirror(x[:, :, 2:])], 2)),
    "rows in the batch": convolve_rows,
    "windows in the batch": pool_windows,
}


@pytest.mark.parametrize("name", NOT_UNDERSTOOD)
def test_operator_that_is_not_understood_makes_positions_unknown(name, caplog):
    model = make_model(Apply(NOT_UNDERSTOOD[name], conv=nn.Conv1d(6, 6, 2, 2)), nn.Linear(6, 7))
    with pytest.raises(SettingsError, match=r"positions .* are unknown"):
        embed(model, modules="2", pool="tokens", token_grid=2)
    assert_close(embed(model, modules="2"), model(to_pixels()).mean(1))
    assert "no known positions" in caplog.text


def test_activations_and_normalizations_keep_positions(caplog):
    activations = [nn.ReLU6, nn.LeakyReLU, nn.RReLU, nn.CELU, nn.SiLU, nn.Mish, nn.Hardswish, nn.Hardsigmoid]
    layers = [activation(inplace=inplace) for activation in activations for inplace in (False, True)]
    layers += [nn.GELU(), nn.PReLU(), nn.Softplus(), nn.Softsign(), nn.LogSigmoid(), nn.Softshrink(0.1), nn.Softmax(1)]
    model = make_model(nn.BatchNorm2d(6), nn.InstanceNorm2d(6), nn.GroupNorm(2, 6), *layers)
    assert_close(embed(model, modules=str(len(model) - 1), pool="tokens"), model(to_pixels()).permute(0, 2, 3, 1))
    assert not caplog.text


@pytest.mark.filterwarnings("ignore:.*Overriding a previously registered kernel")
def test_linear_with_its_own_kernel_as_on_mps_keeps_positions():
    model = make_model(Apply(ARRANGEMENTS["reversed"]), nn.Linear(6, 7))
    expected = model[2](model[0](to_pixels()).permute(0, 2, 3, 1))
    with torch.library._scoped_library("aten", "IMPL") as library:
        library.impl("linear", lambda inputs, weight, bias: inputs @ weight.t() + bias, "CPU")
        assert_close(embed(model, modules="2", pool="tokens"), expected)


def stft(samples):
    return torch.stft(samples, 64, 32, window=torch.hann_window(64), return_complex=True)


SPECTROGRAMS = {  # with their time axis
    "magnitude": (lambda _, x: stft(x).abs(), 2),
    "real and imaginary parts": (lambda _, x: stft(x).real ** 2 + stft(x).imag ** 2, 2),
    "filter bank": (lambda _, x: (stft(x).abs().transpose(1, 2) @ torch.eye(33, 5)).log1p(), 1),
    "framed fft": (lambda _, x: torch.fft.rfft(x.unfold(1, 64, 32)).abs(), 1),
}


@pytest.mark.parametrize("name", SPECTROGRAMS)
def test_spectrogram_is_averaged_over_time(name, tmp_path, caplog):
    function, time_axis = SPECTROGRAMS[name]
    samples = np.random.default_rng(0).integers(-3000, 3000, 2000, np.int16)
    with wave.open(str(tmp_path / "a.wav"), "wb") as file:
        file.setparams((1, 2, 2000, 0, "NONE", ""))
        file.writeframes(samples.tobytes())
    model = nn.Sequential(Apply(function))
    features = load(model, sample_rate=2000, modules="0", device="cpu").extract(tmp_path / "a.wav")
    assert_close(features.embeddings, model(torch.tensor(samples)[None] / 32768).mean(time_axis))
    assert not caplog.text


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


@pytest.mark.parametrize(
    ("settings", "tracing_passes"), [({}, 0), ({"pool": "mean"}, 3), ({"modules": "0"}, 3)], ids=str
)
def test_probe_takes_seven_passes_besides_tracing(settings, tracing_passes):
    sizes = []

    def record(module, inputs):
        if isinstance(module, nn.Conv2d):
            sizes.append(inputs[0].shape[2:])

    with nn.modules.module.register_module_forward_pre_hook(record):
        extractor = load(make_model(nn.AdaptiveAvgPool2d(1), nn.Flatten()), batch_size=4, device="cpu", **settings)
        assert 0 < len(sizes) <= 7 + tracing_passes
        for frames in (WIDE, UPRIGHT, WIDE, UPRIGHT):
            extractor.extract(frames, source_fps=1)
    for size in ((32, 48), (48, 32)):
        assert 2 <= sizes.count(size) <= 2 + 8  # two passes have extracted


@pytest.mark.parametrize("format", ["parquet", "lance"])
def test_table_resumes_with_its_grid_and_refuses_another(format, tmp_path):
    model = make_model()
    settings = {"pool": "tokens", "source_fps": 1, "device": "cpu", "format": format, "output": tmp_path / "out"}
    for name, frames, status in [("a", WIDE, "done"), ("b", WIDE[:2], "done"), ("c", UPRIGHT, "failed")]:
        np.save(tmp_path / f"{name}.npy", frames)
        (outcome,) = extract(tmp_path / f"{name}.npy", model, **settings)
        assert outcome.status == status
    assert "one shape" in outcome.reason
