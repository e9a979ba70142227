"""PyTorch's antialiased uint8 resize is reproduced bit for bit, on arrays and on tensors."""

import numpy as np
import pytest
import torch
from torch.nn.functional import interpolate

from video_features.extraction import ImageTransform
from video_features.extraction.preprocessing import resizing


@pytest.mark.parametrize("interpolation", ["bilinear", "bicubic"])
@pytest.mark.parametrize(
    ("source", "size"),
    [
        ((1080, 1920), (224, 224)),
        ((641, 127), (97, 100)),
        ((20, 31), (224, 347)),
        ((50, 400), (50, 33)),
        ((33, 70), (90, 70)),
        ((1, 2), (5, 1)),
    ],
)
def test_matches_interpolate(
    interpolation: str, source: tuple[int, int], size: tuple[int, int], monkeypatch: pytest.MonkeyPatch
) -> None:
    rgb = np.random.default_rng(0).integers(0, 256, (*source, 3), np.uint8)
    rgb[:, source[1] // 2 :] = 255 * (rgb[:, source[1] // 2 :] > 127)  # hard edges make bicubic overshoot
    batch = torch.from_numpy(rgb).permute(2, 0, 1)[None]
    expected = interpolate(batch, size, mode=interpolation, antialias=True)
    transform = ImageTransform(resize=size, interpolation=interpolation, backend="pytorch", keeps_levels=True)
    assert np.array_equal(transform(rgb), expected[0])
    assert torch.equal(transform.prepared(batch), expected)
    monkeypatch.setattr(resizing, "_choose_pytorch_kernel", lambda _: False)  # as in a process without PyTorch
    assert np.array_equal(transform(rgb), expected[0])
