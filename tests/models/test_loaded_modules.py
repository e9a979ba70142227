"""The PyTorch modules that a `VideoModel` loads."""

from __future__ import annotations

from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from video_features import load
from video_features.models.base import VideoModel

RED = np.broadcast_to(np.uint8([255, 0, 0]), (2, 8, 8, 3))


def keep_in_attribute(owner, module):
    owner.module = module


# {name: (what `load_model` returns for a module, how `compute` gets a callable from it)}
HOLDERS = {
    "module": (lambda owner, module: module, lambda owner, model: model),
    "tuple": (lambda owner, module: (None, module), lambda owner, model: model[1]),
    "dict": (lambda owner, module: {"parts": [module]}, lambda owner, model: model["parts"][0]),
    "object": (lambda owner, module: SimpleNamespace(module=module), lambda owner, model: model.module),
    "method": (lambda owner, module: module.forward, lambda owner, model: model),
    "closure": (lambda owner, module: lambda batch: module(batch), lambda owner, model: model),
    "partial": (lambda owner, module: partial(module), lambda owner, model: model),
    "attribute": (keep_in_attribute, lambda owner, model: owner.module),
}


def extract_mean_color(create_module, holder="module"):
    hold, get = HOLDERS[holder]

    class MeanColor(VideoModel):
        name = "mean_color"

        def load_model(self, device):
            return hold(self, create_module())

        def read(self, video):
            return video.get_frames_at([0, 1])

        def compute(self, model, frames):
            return get(self, model)(torch.tensor(frames).permute(0, 3, 1, 2) / 255).mean((0, 2, 3))

    return load(MeanColor, device="cpu").extract(RED, source_fps=1).embeddings[0]


@pytest.mark.parametrize("holder", HOLDERS)
def test_module_runs_in_evaluation_mode(holder):
    """A new batch normalization is the identity in evaluation mode, and subtracts the mean in training mode."""
    assert extract_mean_color(lambda: torch.nn.BatchNorm2d(3), holder) == pytest.approx([1, 0, 0], abs=1e-4)


@pytest.mark.slow
def test_exported_module_keeps_its_mode():
    def export():
        return torch.export.export(torch.nn.BatchNorm2d(3).eval(), (torch.zeros(2, 3, 8, 8),)).module()

    assert extract_mean_color(export) == pytest.approx([1, 0, 0], abs=1e-4)
