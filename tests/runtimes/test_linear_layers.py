"""Converted transformers equal PyTorch's in float64, and their large linear layers run in OpenVINO's fastest kernel."""

import numpy as np
import openvino
import pytest
import torch
from torch import nn

from video_features.runtimes.openvino import IS_X86
from video_features.runtimes.openvino_export import export_to_openvino
from video_features.runtimes.openvino_linear import rewrite_linear_layers

pytestmark = pytest.mark.skipif(not IS_X86, reason="only x86 uses the rewrite")


class Mlp(nn.Module):
    """Runs twice with the same weights, and also returns the hidden values, as `modules` can."""

    def __init__(self, activation, width=384, hidden=1024, bias=True):
        super().__init__()
        self.first, self.second = nn.Linear(width, hidden, bias), nn.Linear(hidden, width, bias)
        self.activation = activation

    def forward(self, x):
        hidden = self.first(x + self.second(self.activation(self.first(x))))
        return self.second(self.activation(hidden)), hidden


class SlicedWeights(nn.Module):
    def __init__(self, take_parts):
        super().__init__()
        self.weight = nn.Parameter(torch.randn(385, 384))
        self.take_parts = take_parts

    def forward(self, x):
        return [nn.functional.linear(x[..., : part.shape[1]], part) for part in self.take_parts(self.weight)]


def convert_and_check(module, shape):
    """Return the rewritten and compiled models, whose results must be right for an input that was not traced."""
    traced, x = np.random.default_rng(0).standard_normal((2, *shape), np.float32)
    model, _ = export_to_openvino(module, "forward", traced, [traced])
    rewrite_linear_layers(model)
    compiled = openvino.Core().compile_model(model, "CPU", {"INFERENCE_PRECISION_HINT": "f32"})
    outputs = compiled(x).to_tuple()
    for actual, expected in zip(outputs, module.double()(torch.from_numpy(x).double()), strict=True):
        np.testing.assert_allclose(actual, expected, atol=1e-5 * float(expected.abs().max()))
    return model, compiled


def list_weights(model):
    return {node.input_value(1).get_node() for node in model.get_ops() if node.get_type_name() == "MatMul"}


@pytest.mark.sample(quick=1, ci=3)
@pytest.mark.parametrize(
    ("activation", "bias"),
    [(nn.GELU(), True), (lambda x: x * torch.sigmoid(1.702 * x), True), (nn.GELU("tanh"), False)],
    ids=["gelu", "quick gelu", "tanh without bias"],
)
def test_mlp_runs_in_mlas_with_padded_rows(activation, bias):
    model, compiled = convert_and_check(Mlp(activation, bias=bias), (2, 17, 384))
    assert sorted(tuple(weights.shape) for weights in list_weights(model)) == [(384, 1040), (1024, 384)]
    layers = [node.get_rt_info() for node in compiled.get_runtime_model().get_ops()]
    kernels = [
        info["primitiveType"].astype(str) for info in layers if info["layerType"].astype(str) == "FullyConnected"
    ]
    assert kernels == ["gemm_mlas_f32"] * 4


@pytest.mark.sample(quick=1, ci=2)
@pytest.mark.parametrize(("num_tokens", "width"), [(1, 384), (40, 64)], ids=["one token", "narrow"])
def test_small_layers_stay(num_tokens, width):
    model, _ = convert_and_check(Mlp(nn.GELU(), width), (1, num_tokens, width))
    assert {"Pad", "Maximum"}.isdisjoint(node.get_type_name() for node in model.get_ops())


def test_sliced_weights_keep_their_values():
    def take_parts(weight):
        return [*weight.chunk(3), weight[-100:], weight[5:-5:2], weight[:, 10:200], weight[300:1000, :-1]]

    convert_and_check(SlicedWeights(take_parts), (1, 3, 384))
