"""I3D with `checkpoint=tfhub` pads like TensorFlow's `SAME`, for which timm's implementation is the reference."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
import yaml
from click.testing import CliRunner
from timm.layers.padding import get_same_padding
from torch import Tensor
from torch.nn import functional

from support.media.media_files import gray_frames, write_video
from video_features import extract, load
from video_features.cli.main import cli
from video_features.models.i3d import modeling_i3d
from video_features.weights import read_checkpoint

pytestmark = pytest.mark.slow
Size = tuple[int, ...]


def pad_like_tensorflow(x: Tensor, kernel: Size, stride: Size, value: float = 0) -> Tensor:
    totals = [get_same_padding(*axis, 1) for axis in zip(x.shape[2:], kernel, stride, strict=True)]
    return functional.pad(x, [side for total in totals[::-1] for side in (total // 2, total - total // 2)], value=value)


def run_like_tensorflow(state: dict[str, Tensor], x: Tensor, epsilon: float = 1e-5) -> Tensor:
    """Inflated Inception-v1, with `SAME` padding in every layer: (B, 3, T, 224, 224) → (B, 1024)."""

    def conv(x: Tensor, name: str, stride: int = 1) -> Tensor:
        weight = state[f"{name}.conv3d.weight"]
        x = functional.conv3d(pad_like_tensorflow(x, weight.shape[2:], (stride,) * 3), weight, stride=stride)
        mean, variance, scale, bias = (
            state[f"{name}.batch3d.{key}"] for key in ("running_mean", "running_var", "weight", "bias")
        )
        return functional.batch_norm(x, mean, variance, scale, bias, eps=epsilon).relu()

    def pool(x: Tensor, kernel: Size, stride: Size) -> Tensor:
        return functional.max_pool3d(pad_like_tensorflow(x, kernel, stride, -torch.inf), kernel, stride)

    def mix(x: Tensor, *blocks: str) -> Tensor:
        for name in (f"mixed_{block}.branch" for block in blocks):
            inner = [conv(conv(x, f"{name}_{k}.0"), f"{name}_{k}.1") for k in (1, 2)]
            x = torch.cat([conv(x, f"{name}_0"), *inner, conv(pool(x, (3, 3, 3), (1, 1, 1)), f"{name}_3.1")], 1)
        return x

    x = pool(conv(x, "conv3d_1a_7x7", 2), (1, 3, 3), (1, 2, 2))
    x = pool(conv(conv(x, "conv3d_2b_1x1"), "conv3d_2c_3x3"), (1, 3, 3), (1, 2, 2))
    x = pool(mix(x, "3b", "3c"), (3, 3, 3), (2, 2, 2))
    x = pool(mix(x, "4b", "4c", "4d", "4e", "4f"), (2, 2, 2), (2, 2, 2))
    return functional.avg_pool3d(mix(x, "5b", "5c"), (2, 7, 7), stride=1).mean((2, 3, 4))


@pytest.fixture
def checkpoint(synthetic_checkpoint: Callable[[str, str], Path]) -> Path:
    return synthetic_checkpoint("i3d", "i3d_rgb")


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("name", "frames", "runtime", "matches"),
    [
        ("tfhub", 10, "torch", True),
        ("tfhub", 13, "openvino", True),
        ("deepmind", 10, "torch", True),
        ("reference", 10, "torch", False),
    ],
)
def test_which_checkpoints_pad_like_tensorflow(
    checkpoint: Path, name: str, frames: int, runtime: Any, matches: bool
) -> None:
    video = np.random.default_rng(0).integers(0, 256, (frames, 224, 224, 3), np.uint8)
    video //= np.arange(1, frames + 1, dtype=np.uint8)[:, None, None, None]
    clip = torch.from_numpy(video).permute(3, 0, 1, 2)[None] / 127.5 - 1
    expected = run_like_tensorflow(read_checkpoint(checkpoint), clip).numpy()
    settings: dict[str, Any] = {"checkpoint": name, "stack_size": frames, "logits": False, "weights": checkpoint}
    extractor = load("i3d", recipe="fvd", device="cpu", runtime=runtime, **settings)
    error = np.abs(extractor.extract(video, source_fps=25).embeddings - expected).max()
    assert (error < 1e-4 * np.abs(expected).max()) == matches


@pytest.fixture
def pytorch_i3d(checkpoint: Path, tmp_path: Path) -> Path:
    """The same backbone as fine-tuning with piergiaj/pytorch-i3d saves it."""
    state = {"logits.conv3d.weight": torch.ones(157, 1024, 1, 1, 1), "logits.conv3d.bias": torch.ones(157)}
    for name, tensor in read_checkpoint(checkpoint).items():
        renamed = name.replace("branch_", "b").replace(".0.", "a.").replace(".1.", "b.").replace("batch3d", "bn")
        if not name.startswith("conv3d_0c"):
            state[renamed.capitalize()] = tensor
    torch.save({f"module.{name}": tensor for name, tensor in state.items()}, tmp_path / "charades.pt")
    return tmp_path / "charades.pt"


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("settings", "epsilon"), [({}, 1e-3), ({"epsilon": 1e-5}, 1e-5), ({"checkpoint": "tfhub"}, 1e-5)]
)
def test_names_of_pytorch_i3d_select_padding_and_epsilon(
    checkpoint: Path, pytorch_i3d: Path, settings: dict[str, Any], epsilon: float
) -> None:
    video = np.random.default_rng(0).integers(0, 256, (10, 224, 224, 3), np.uint8)
    clip = torch.from_numpy(video).permute(3, 0, 1, 2)[None] / 127.5 - 1
    expected = run_like_tensorflow(read_checkpoint(checkpoint), clip, epsilon).numpy()
    extractor = load("i3d", streams="rgb", weights=pytorch_i3d, stack_size=10, resize=224, runtime="torch", **settings)
    found = extractor.extract(video, source_fps=25).embeddings
    np.testing.assert_allclose(found, expected, atol=1e-4 * np.abs(expected).max())


@pytest.mark.parametrize("given", [{}, {"epsilon": 1e-5}])
def test_given_default_epsilon_is_recorded(
    tmp_path: Path, pytorch_i3d: Path, monkeypatch: pytest.MonkeyPatch, given: dict[str, Any]
) -> None:
    monkeypatch.setattr(modeling_i3d.InceptionI3d, "forward", lambda self, clip: clip.flatten(1)[:, :1024])
    video, out = write_video(tmp_path / "a.mp4", gray_frames(13)), tmp_path / "out"
    settings = {"streams": "rgb", "weights": pytorch_i3d, "stack_size": 12, "runtime": "torch", "output": out}
    list(extract(video, "i3d", **settings, **given))
    assert yaml.safe_load(next(out.rglob("*.yaml")).read_text())["i3d"].get("epsilon") == given.get("epsilon")
    sidecar = next(out.rglob("a_*.json"))
    metadata = json.loads(sidecar.read_text())
    assert bool(metadata["settings"].get("configuration")) == ("epsilon" in given)


def test_config_template_has_the_default_epsilon() -> None:
    assert "#epsilon: 1.0e-05" in CliRunner().invoke(cli, ["config", "i3d"]).output
