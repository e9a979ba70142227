"""Every model matches the reference on the same synthetic weights and input, within 1e-4 of the largest value."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import open_clip
import pytest
import torch

from golden.make_recipes import small_clip
from support.models import synthetic_weights
from support.models.cores import get_core, get_runner
from video_features import Extractor, embed_text, load
from video_features.models import r21d
from video_features.models.clip import OPENAI_ARCHITECTURES

GOLDEN = np.load(synthetic_weights.GOLDEN / "networks.npz")
TEXTS = ("a photo of a dog", "playing the violin, indoors")


def assert_close(actual: npt.NDArray[np.float32], expected: npt.NDArray[np.float32], within: float) -> None:
    assert actual.shape == expected.shape
    assert np.abs(expected).max() > 0
    assert np.abs(actual - expected).max() <= within * np.abs(expected).max()


@pytest.mark.parametrize(
    ("name", "runtime"),
    [
        pytest.param("resnet18", "openvino", marks=pytest.mark.slow),
        ("resnet50", "torch"),  # the others have the same blocks
    ],
    indirect=["runtime"],
)
def test_resnet(name: str, synthetic_checkpoint: Callable[[str, str], Path]) -> None:
    extractor = load("resnet", model=name, weights=synthetic_checkpoint("resnet", name), device="cpu")
    features, logits = get_runner(extractor)(synthetic_weights.network_input(name, (1, 3, 224, 224), -2, 2))
    assert logits is not None
    assert_close(features, GOLDEN[f"{name}/features"], 1e-4)
    assert_close(logits, GOLDEN[f"{name}/logits"], 1e-4)


in_both_runtimes = pytest.mark.parametrize(
    "runtime", ["torch", pytest.param("openvino", marks=pytest.mark.slow)], indirect=True
)
R21D_34 = "r2plus1d_34_32_ig65m_ft_kinetics"
CLIPS = {
    "r21d": ("r21d", {}, "r2plus1d_18_16_kinetics", "r2plus1d_18_16_kinetics", (1, 3, 16, 112, 112), -2, 2),
    "r21d_34": ("r21d", {"model_name": R21D_34}, R21D_34, R21D_34, (1, 3, 32, 112, 112), -2, 2),
    "s3d": ("s3d", {}, "s3d", "s3d_16", (1, 3, 16, 224, 224), 0, 1),
    "i3d_rgb": ("i3d", {"streams": "rgb"}, "i3d_rgb", "i3d_rgb_10", (1, 3, 10, 224, 224), -1, 1),
    "i3d_flow": ("i3d", {"streams": "flow"}, "i3d_flow", "i3d_flow_10", (1, 2, 10, 224, 224), -1, 1),
}


@pytest.mark.sample(
    quick=["torch-r21d", "torch-s3d"],  # test_pipelines.py has a quick test of I3D
    ci=[*(f"torch-{name}" for name in CLIPS), "openvino-r21d", "openvino-s3d", "openvino-i3d_rgb"],
)
@pytest.mark.parametrize(
    ("feature", "settings", "checkpoint", "case", "shape", "low", "high"), list(CLIPS.values()), ids=list(CLIPS)
)
@in_both_runtimes
def test_video_models(
    feature: str,
    settings: dict[str, str],
    checkpoint: str,
    case: str,
    shape: tuple[int, ...],
    low: float,
    high: float,
    runtime: str,
    synthetic_checkpoint: Callable[[str, str], Path],
) -> None:
    weights: Any = synthetic_checkpoint(feature, checkpoint)
    if checkpoint == "i3d_flow":
        weights = {"flow": weights, "raft": synthetic_checkpoint("raft", "raft")}
    extractor = load(feature, weights=weights, device="cpu", show_pred=True, runtime=runtime, **settings)
    (stream,) = get_core(extractor).streams
    features, logits = get_runner(extractor, stream)(synthetic_weights.network_input(case, shape, low, high))
    assert logits is not None and stream.labels is not None and len(stream.labels) == 400
    assert_close(features, GOLDEN[f"{case}/features"], 1e-4)
    assert_close(logits, GOLDEN[f"{case}/logits"], 1e-4)
    assert tuple(features.shape[1:]) == stream.output_shape
    assert get_runner(extractor, stream).runtime.name.startswith(runtime)


FLOW = [("raft", (2, 3, 128, 160)), ("pwc", (2, 3, 96, 130))]


def oracle_flow(extractor: Extractor, shape: tuple[int, ...]) -> npt.NDArray[np.float32]:
    """Return the flow (B, 2, H, W) between the oracle's float frames, computed as for frames of a video."""
    (stream,) = get_core(extractor).streams
    first = synthetic_weights.network_input(f"{stream.key}_a", shape, 0, 255)
    second = np.roll(first, (2, 3), (2, 3))
    codes = []
    for frames in (first, second):
        prepared = [stream.preprocess(np.ascontiguousarray(frame.transpose(1, 2, 0))) for frame in frames]
        codes.append(get_runner(extractor, stream).encode(prepared)[0])
    flow, _ = get_runner(extractor, stream)([stream.collate(pair) for pair in zip(*codes, strict=True)])
    return stream.postprocess(flow, prepared[0].shape)


@pytest.mark.parametrize(("name", "shape"), FLOW)
@in_both_runtimes
def test_flow(
    synthetic_checkpoint: Callable[[str, str], Path], name: str, shape: tuple[int, ...], runtime: str
) -> None:
    extractor = load(name, weights=synthetic_checkpoint(name, name), device="cpu")
    (stream,) = get_core(extractor).streams
    assert_close(oracle_flow(extractor, shape), GOLDEN[f"{name}_{shape[2]}x{shape[3]}/flow"], 1e-4)
    assert get_runner(extractor, stream).runtime.name.startswith(runtime)


@pytest.mark.parametrize("frames", [8, 32])
def test_r21d_34_clip_length_follows_model_name(frames: int) -> None:
    settings = r21d.R2Plus1D.Settings(model_name=f"r2plus1d_34_{frames}_ig65m_ft_kinetics")
    (stream,) = r21d.R2Plus1D.build(settings, predict=False).streams
    assert (stream.window.size, stream.window.step) == (frames, frames)


def test_clip_image_encoder(tmp_path: Path) -> None:
    """The weights of the text encoder are zeros that take no memory."""
    state = {}
    for name, shape in json.loads((synthetic_weights.GOLDEN / "clip_keys.json").read_text())["clip_ViT-B_32"].items():
        if name.startswith("visual."):
            state[name] = torch.from_numpy(synthetic_weights.tensor(name, tuple(shape)))
        else:
            state[name] = torch.zeros(()).expand(shape)
    torch.save(state, tmp_path / "clip.pth")
    del state
    extractor = load("clip", weights=tmp_path / "clip.pth", device="cpu")
    (stream,) = get_core(extractor).streams
    features, _ = get_runner(extractor, stream)(
        synthetic_weights.network_input("clip_ViT-B/32", (1, 3, 224, 224), -1.8, 2.1)
    )
    assert_close(features, GOLDEN["clip_ViT-B_32/image_features"], 1e-4)


def test_clip_logits_are_scaled_cosines(tmp_path: Path) -> None:
    torch.save(small_clip(), tmp_path / "clip.pth")  # its logit_scale is 1
    model: dict[str, Any] = {"model_name": "custom", "weights": tmp_path / "clip.pth"}
    extractor = load("clip", device="cpu", show_pred=True, pred_texts=TEXTS, **model)
    (stream,) = get_core(extractor).streams
    features, logits = get_runner(extractor, stream)(
        synthetic_weights.network_input("small_clip", (1, 3, 378, 378), -1.8, 2.1)
    )
    assert logits is not None
    assert_close(logits, np.exp(1.0) * unit(features) @ unit(embed_text("clip", TEXTS, **model)).T, 1e-4)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["ViT-B/32", "RN50"])
def test_clip(name: str, synthetic_checkpoint: Callable[[str, str], Path]) -> None:
    case = f"clip_{name.replace('/', '_')}"
    weights = synthetic_checkpoint("clip", case)
    image = synthetic_weights.network_input(f"clip_{name}", (1, 3, 224, 224), -1.8, 2.1)
    extractor = load("clip", model=name, weights=weights, device="cpu", show_pred=True, pred_texts=TEXTS)
    features, logits = get_runner(extractor)(image)
    assert_close(features, GOLDEN[f"{case}/image_features"], 1e-4)
    assert_close(embed_text("clip", TEXTS, model=name, weights=weights), GOLDEN[f"{case}/text_features"], 1e-4)

    # Zero-shot logits from the reference embeddings: cosine × exp(logit_scale). The synthetic logit_scale is 1.
    image_golden, text_golden = (unit(GOLDEN[f"{case}/{which}_features"]) for which in ("image", "text"))
    assert logits is not None
    assert_close(logits, np.exp(1.0) * image_golden @ text_golden.T, 1e-3)


def test_clip_tokenizer_matches_openai() -> None:
    assert np.array_equal(
        open_clip.get_tokenizer(OPENAI_ARCHITECTURES["ViT-B/32"])(list(TEXTS)).numpy(), GOLDEN["clip_tokens/tokens"]
    )


def unit(embeddings: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
    return embeddings / np.linalg.norm(embeddings, axis=1, keepdims=True)
