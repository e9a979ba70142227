"""A model that writes every result into the same tensor, as wrappers of CUDA graphs and inference engines do."""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

import numpy as np
import torch
from torch import Tensor, nn

from video_features.runtimes import forward_lock, pytorch
from video_features.runtimes.base import Placement


class ReusingModel(nn.Module):
    """Its features are the input, its logits the negated input, and its encodings twice the input."""

    def __init__(self) -> None:
        super().__init__()
        self.register_buffer("outputs", torch.zeros(3, 128, 3))

    def encode(self, batch: Tensor) -> Tensor:
        return torch.mul(batch, 2, out=self.outputs[2, : len(batch)])

    def forward(self, batch: Tensor) -> tuple[Tensor, Tensor]:
        return self.outputs[0, : len(batch)].copy_(batch), torch.neg(batch, out=self.outputs[1, : len(batch)])


def check_reused_outputs(placement: Placement) -> None:
    """Check the results of passes whose outputs are overwritten as soon as another thread could start a pass."""
    model = ReusingModel()
    runtime = pytorch.TorchRuntime(model, placement)
    depth = 0

    @contextmanager
    def overwrite_on_release() -> Iterator[None]:
        nonlocal depth
        depth += 1
        with forward_lock.exclusive_forward():
            yield
        depth -= 1
        if depth == 0:
            model.outputs.fill_(99)

    inputs = np.arange(128 * 3, dtype=np.float32).reshape(128, 3)
    with mock.patch.object(pytorch, "exclusive_forward", overwrite_on_release):
        features, logits = runtime.forward(list(inputs))
        encodings, _ = runtime.encode(list(inputs))
    assert np.array_equal(features, inputs) and np.array_equal(logits, -inputs)
    assert np.array_equal(torch.stack(encodings).cpu(), 2 * inputs)
