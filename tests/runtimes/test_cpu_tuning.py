"""Tuning for the CPU keeps the results of the built-in models, and leaves every other model alone."""

import numpy as np
import pytest
import torch
from torch import nn
from torch.profiler import ProfilerActivity, profile

from support.models.cores import get_core, get_runner
from support.models.family_cases import FAMILIES, list_cpu_tuned_features
from video_features import load
from video_features._utils.process import get_architecture
from video_features.models.resnet import ResNet
from video_features.runtimes.cpu_tuning import CpuTunedModel
from video_features.runtimes.devices import CPU

FRAMES = np.random.default_rng(0).integers(0, 256, (1, 32, 32, 3), np.uint8)


def test_pooling_by_eye():
    pool = CpuTunedModel(nn.MaxPool3d((3, 1, 1), stride=(2, 1, 1), padding=(1, 0, 0)))
    assert pool(torch.tensor([-1.0, -2, -5, -3, -4]).view(1, 1, 5, 1, 1)).flatten().tolist() == [-1, -2, -3]


@pytest.mark.parametrize("ceil_mode", [False, True])
@pytest.mark.parametrize(
    "window", [(3, 1, 1), (3, 2, 0), (3, 2, 1), (2, 2, 1), (5, 1, 2), (1, 2, 0), ((1, 3, 3), (1, 2, 2), (0, 1, 1))]
)
def test_pooling_equals_that_of_pytorch(window, ceil_mode):
    pool = nn.MaxPool3d(*window, ceil_mode=ceil_mode)
    x = torch.randn(2, 3, 5, 8, 7, generator=torch.Generator().manual_seed(0))
    x[0, 0, 2, 4, 4] = torch.nan
    torch.testing.assert_close(CpuTunedModel(pool)(x), pool(x), rtol=0, atol=0, equal_nan=True)


@pytest.mark.skipif(get_architecture() != "x86_64", reason="other CPUs are not tuned")
@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("feature", list_cpu_tuned_features())
def test_tuned_model_matches_the_plain_one(feature, synthetic_checkpoint):
    settings, checkpoints = FAMILIES[feature].variants[0]
    weights = synthetic_checkpoint(*checkpoints[""])
    extractor = load(feature, device="cpu", weights=weights, **settings)
    (stream,) = get_core(extractor).streams
    example = np.array(stream.collate([stream.preprocess(FRAMES[0])] * stream.window.size))
    example += np.random.default_rng(0).standard_normal(example.shape, np.float32)
    with torch.inference_mode():
        expected = stream.build_model(weights).eval()(torch.from_numpy(example)[None])
    with profile(activities=[ProfilerActivity.CPU]) as profiler:
        actual = get_runner(extractor, stream)([example])
    for values, reference in zip(actual, expected, strict=True):
        # Half of the parity tolerance. The softmax of a non-local block amplifies the rounding of folded norms.
        np.testing.assert_allclose(values, reference, atol=5e-5 * reference.abs().max().item())
    calls = [event.name for event in profiler.events()]
    assert calls.count("aten::batch_norm") < calls.count("aten::convolution") / 2


class NormFirst(nn.Module):
    """Declares its norm after its convolution, but calls it first. Folding would turn 1 into 3 instead of 4."""

    def __init__(self):
        super().__init__()
        self.conv = nn.Conv2d(1, 1, 1, bias=False)
        self.norm = nn.BatchNorm2d(1)
        nn.init.constant_(self.conv.weight, 2)
        nn.init.constant_(self.norm.bias, 1)

    def forward(self, batch):
        return self.conv(self.norm(torch.ones(len(batch), 1, 1, 512))).flatten(1)


class OwnResNet(ResNet):
    def build_model(self, checkpoint):
        return NormFirst()


@pytest.mark.parametrize("kind", ["module", "subclass", "stream"])
def test_model_of_a_user_is_not_folded(kind, synthetic_checkpoint):
    settings = {"model_name": "resnet18", "weights": synthetic_checkpoint("resnet", "resnet18")}
    own = OwnResNet.build(OwnResNet.Settings(**settings), predict=False)
    if kind == "module":
        extractor = load(NormFirst().eval(), device="cpu")
    elif kind == "subclass":
        extractor = own.load_on(CPU)
    else:
        built_in = ResNet.build(ResNet.Settings(**settings), predict=False)
        stream = built_in.streams[0].changed(build_model=own.streams[0].build_model)
        extractor = built_in.changed(streams=[stream]).load_on(CPU)
    np.testing.assert_allclose(extractor.extract(FRAMES, source_fps=1).embeddings, np.full((1, 512), 4), rtol=1e-4)
