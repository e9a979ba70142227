"""Rewritten convolutions equal PyTorch's in float64, with fewer multiplications."""

import math

import numpy as np
import openvino
import openvino.opset8 as opset
import pytest
import torch
from torch import nn

from video_features.extraction import WithHead
from video_features.runtimes import openvino_winograd
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.model_runner import ModelRunner
from video_features.runtimes.openvino import IS_X86
from video_features.runtimes.openvino_winograd import rewrite_convolutions

pytestmark = pytest.mark.skipif(not IS_X86, reason="only x86 uses the rewrite")


def convolve(x, layer, weights=None):
    if weights is None:
        weights = opset.constant(layer.weight.detach().numpy())
    return opset.convolution(x, weights, layer.stride, layer.padding, layer.padding, layer.dilation)


def build_model(shape, *layers):
    x = opset.parameter(shape, np.float32)
    return openvino.Model([convolve(x, layer) for layer in layers], [x])


def count_products(model):
    """Count the multiplications of all convolutions and matrix products."""
    total = 0
    for node in model.get_ops():
        kind = node.get_type_name()
        if kind == "MatMul":
            total += math.prod(node.shape) * node.get_input_shape(0)[-1]
        elif kind.endswith("Convolution"):
            total += math.prod(node.shape) // node.shape[1] * math.prod(node.get_input_shape(1))
    return total


def assert_computes(model, *layers):
    x = torch.rand(*model.input().shape)  # not centered, as after a ReLU
    outputs = openvino.Core().compile_model(model, "CPU", {"INFERENCE_PRECISION_HINT": "f32"})(x.numpy())
    for actual, layer in zip(outputs.to_tuple(), layers, strict=True):
        expected = layer.double()(x.double()).detach().numpy()
        assert actual.shape == expected.shape
        assert np.abs(actual - expected).max() <= 2e-5 * np.abs(expected).max()


def make_layer(channels_in, channels_out, kernel, **options):
    layer_class = {1: nn.Conv1d, 2: nn.Conv2d, 3: nn.Conv3d}[len(kernel)]
    return layer_class(channels_in, channels_out, kernel, bias=False, **options)


@pytest.fixture(autouse=True)
def seeded():
    torch.manual_seed(0)


@pytest.mark.sample(quick=7, ci=7)
@pytest.mark.parametrize("chunk_bytes", [2**30, 2**18])
@pytest.mark.parametrize(
    ("shape", "channels_out", "kernel", "options"),
    [
        ((2, 256, 67), 272, (3,), {"padding": 1}),
        ((2, 96, 15, 22), 126, (3, 3), {"padding": 1}),
        ((1, 96, 26, 29), 128, (3, 3), {"padding": (0, 3)}),
        ((1, 192, 9, 19), 128, (1, 5), {"padding": (0, 2)}),
        ((1, 192, 19, 9), 128, (5, 1), {"padding": (2, 0)}),
        ((1, 64, 23, 27), 72, (5, 5), {"padding": 2}),
        ((1, 64, 23, 27), 96, (3, 5), {"padding": (1, 2)}),
        ((2, 48, 5, 7, 11), 64, (3, 3, 3), {"padding": 1}),
        ((2, 48, 9, 7, 11), 64, (7, 3, 3), {"padding": (0, 1, 1)}),
        ((2, 96, 3, 8, 11), 128, (1, 3, 3), {"padding": (0, 1, 1)}),
        ((2, 96, 8, 3, 11), 128, (3, 1, 3), {"padding": (1, 0, 1)}),
        ((1, 256, 8, 4, 5), 272, (3, 1, 1), {"padding": (1, 0, 0)}),
        ((2, 3, 9, 24, 31), 64, (7, 7, 7), {"padding": 3, "stride": 2}),
        ((1, 2, 13, 37, 38), 64, (7, 7, 7), {"stride": 2}),
    ],
    ids=str,
)
def test_same_values_with_fewer_products(shape, channels_out, kernel, options, chunk_bytes, monkeypatch):
    monkeypatch.setattr(openvino_winograd, "CHUNK_BYTES", chunk_bytes)
    layer = make_layer(shape[1], channels_out, kernel, **options)
    model = build_model(shape, layer)
    before = count_products(model)
    rewrite_convolutions(model)
    assert count_products(model) < 0.6 * before
    assert_computes(model, layer)


def test_narrow_siblings_gain_together_and_keep_their_own_outputs():
    layers = [make_layer(64, 32, (3, 3), padding=1) for _ in range(4)]
    model = build_model((1, 64, 23, 28), *layers)
    before = count_products(model)
    rewrite_convolutions(model)
    assert count_products(model) < 0.5 * before
    assert_computes(model, *layers)


def test_recurrent_model_holds_its_weights_once():
    layer = make_layer(96, 96, (3, 3), padding=1)
    x = opset.parameter((1, 96, 24, 24), np.float32)
    weights = opset.constant(layer.weight.detach().numpy())
    model = openvino.Model([convolve(convolve(x, layer, weights), layer, weights)], [x])
    rewrite_convolutions(model)
    sizes = [math.prod(node.shape) for node in model.get_ops() if node.get_type_name() == "Constant"]
    assert sizes.count(96 * 96 * 6 * 6) == 1
    assert_computes(model, nn.Sequential(layer, layer))


@pytest.mark.parametrize(
    ("shape", "kernel", "options"),
    [
        pytest.param((1, 16, 34, 34), (3, 3), {}, id="narrow"),
        pytest.param((1, 256, 10, 10), (3, 3), {}, id="few tiles"),
        pytest.param((1, 256, 34, 34), (1, 1), {}, id="pointwise"),
        pytest.param((1, 128, 34, 34), (3, 7), {}, id="large kernel"),
        pytest.param((1, 256, 34, 34), (3, 3), {"dilation": (1, 2)}, id="dilated"),
        pytest.param((1, 256, 34, 34), (3, 3), {"stride": (2, 1)}, id="strided"),
        pytest.param((1, 3, 224, 224), (7, 7), {"stride": 2}, id="2D stem"),
        pytest.param((1, 256, 34, 34), (1, 5), {"padding": 2}, id="padding that the kernel does not span"),
        pytest.param((1, 256, 34, -1), (3, 3), {}, id="any length"),
    ],
)
def test_other_convolutions_stay(shape, kernel, options):
    model = build_model(shape, make_layer(shape[1], 128, kernel, **options))
    rewrite_convolutions(model)
    assert sorted(node.get_type_name() for node in model.get_ops()) == [
        "Constant",
        "Convolution",
        "Parameter",
        "Result",
    ]


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
@pytest.mark.parametrize("precisions", [("fp32", "bf16"), ("bf16", "fp32")])
def test_only_fp32_is_rewritten_whatever_the_cache_holds(runtime, precisions, monkeypatch):
    products = {}
    compile_model = openvino.Core.compile_model

    def count_and_compile(core, model, *arguments):
        products[precision] = count_products(model)
        return compile_model(core, model, *arguments)

    monkeypatch.setattr(openvino.Core, "compile_model", count_and_compile)
    monkeypatch.setattr("video_features.runtimes.model_runner.has_native_bf16", lambda device: True)
    layer, x = nn.Conv2d(96, 96, 3, padding="same"), torch.rand(1, 96, 24, 24)
    expected = layer(x).detach().numpy()
    spec = ModelSpec("layer", lambda: WithHead(layer, None), f"winograd {precisions}")
    for precision in precisions:
        actual, _ = ModelRunner(spec, Placement(CPU, precision=precision, runtime=runtime))(list(x.numpy()))
        assert actual == pytest.approx(expected, abs=1e-5 if precision == "fp32" else 0.02)
    assert products["bf16"] == 24 * 24 * layer.weight.numel()
    assert products["fp32"] < 0.5 * products["bf16"]
