"""SlowFast and I3D-ResNet50 match the authors' own code, from the checkpoint and the frames to the features.

`golden/make_resnet3d.py` generated the expected values.
"""

import itertools
import json
import pickle
from collections.abc import Callable
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch

from golden.make_resnet3d import HERO_FRAMES, I3D_FRAMES
from support.media.media_files import gray_frames, write_video
from support.models import synthetic_weights
from support.models.cores import get_core, get_runner
from support.models.published_forms import CheckpointFactory
from video_features import Extractor, SettingsError, WeightsError, load
from video_features.extraction import WithHead
from video_features.media import iter_frames, open_source
from video_features.models import i3d_resnet50, slowfast
from video_features.models.i3d_resnet50 import modeling_i3d_resnet50
from video_features.models.slowfast.modeling_slowfast import SlowFast, to_pytorchvideo_name
from video_features.weights.meta_init import init_on_meta

Caffe2 = Callable[[str], Path]

slow = pytest.mark.slow

GOLDEN = np.load(synthetic_weights.GOLDEN / "resnet3d.npz")
HERO = {"stack_size": 60, "step_size": 60, "tail": "pad", "preprocessing": "hero"}


def error(actual: npt.NDArray[np.float32], expected: npt.NDArray[np.float32]) -> float:
    """Return the largest difference, relative to the largest value."""
    assert actual.shape == expected.shape
    return float(np.abs(actual - expected).max() / np.abs(expected).max())


@pytest.fixture(scope="module")
def caffe2(synthetic_checkpoint: CheckpointFactory) -> Caffe2:
    """A Caffe2 checkpoint with synthetic weights: `caffe2("i3d_baseline")`."""
    return partial(synthetic_checkpoint, "caffe2")


@slow
@pytest.mark.parametrize("name", ["slowfast_r50", "slowfast_4x16_r50"])
def test_slowfast_matches_pytorchvideo(name: str, synthetic_checkpoint: CheckpointFactory) -> None:
    weights, frames = synthetic_checkpoint("slowfast", name), slowfast.ARCHITECTURES[name].get("frames", 32)
    extractor = load("slowfast", model=name, weights=weights, device="cpu", show_pred=True)
    (stream,) = get_core(extractor).streams
    features, logits = get_runner(extractor, stream)(
        synthetic_weights.network_input(name, (1, 3, frames, 224, 224), -2, 2)
    )
    assert logits is not None and features.shape[1:] == stream.output_shape
    assert error(features, GOLDEN[f"{name}_224/features"]) < 1e-4
    assert error(logits, GOLDEN[f"{name}_224/logits"]) < 1e-4


@pytest.mark.long
@slow
def test_slow_matches_pytorchvideo(synthetic_checkpoint: CheckpointFactory) -> None:
    extractor = load("slowfast", model="slow_r50", weights=synthetic_checkpoint("slowfast", "slow_r50"), show_pred=True)
    frames = synthetic_weights.network_input("slow", (64, 256, 256, 3), 0, 256).astype(np.uint8)
    assert error(extractor.extract(frames, source_fps=30).embeddings, GOLDEN["slow_r50/features"]) < 1e-4


def test_slowfast_keys_and_shapes_match_pytorchvideo() -> None:
    keys = json.loads((synthetic_weights.GOLDEN / "slowfast_keys.json").read_text())
    assert keys.keys() == {*slowfast.ARCHITECTURES, "slow_r50"}
    for name, architecture in slowfast.ARCHITECTURES.items():
        with init_on_meta():
            state = SlowFast(**architecture).state_dict()
        assert {to_pytorchvideo_name(ours): list(tensor.shape) for ours, tensor in state.items()} == keys[name]


@pytest.fixture(scope="module")
def hero(caffe2: Caffe2) -> Extractor:
    settings = {**HERO, "model": "slowfast_r50.pyslowfast"}
    return load("slowfast", weights=caffe2("slowfast_r50"), device="cpu", **settings)


def hero_frames() -> npt.NDArray[np.uint8]:
    return synthetic_weights.network_input("hero", (HERO_FRAMES, 224, 224, 3), 0, 256).astype(np.uint8)


@pytest.mark.long
@slow
def test_features_match_hero(hero: Extractor) -> None:
    """The last clip, which is padded. test_recipe_parity.py has a full one."""
    features = hero.extract(hero_frames()[60:], source_fps=30)
    assert error(features.values["slowfast"], GOLDEN["hero/features"][1:]) < 1e-4
    assert features.start_seconds.tolist() == [0] and np.allclose(features.end_seconds, [HERO_FRAMES / 30 - 2])


def test_slowfast_frame_sampling() -> None:
    def seen(size: int, frames: int = 32) -> list[int]:
        return slowfast.sample_clip([np.full((1, 1, 1), k) for k in range(size)], frames=frames)[0, :, 0, 0].tolist()

    for frames, size in ((32, 64), (32, 60), (32, 45), (64, 128)):  # as HERO and PySlowFast do
        expected = torch.linspace(0, 2 * frames - 1, frames).clamp(0, size - 1).long()
        assert seen(size, frames) == expected.tolist()


def test_hero_pads_last_clip_with_its_last_second() -> None:
    assert slowfast.pad_like_hero(range(24), 60) == [*range(24), *[23] * 6] * 2
    assert slowfast.pad_like_hero(range(35), 60) == [*range(35), *[34] * 25]


@pytest.mark.parametrize("shape", [(272, 640), (640, 271), (256, 256), (100, 90)])
def test_slowfast_preprocessing_matches_pytorchvideo(shape: tuple[int, int]) -> None:
    rgb = np.random.default_rng(0).integers(0, 256, (*shape, 3), np.uint8)
    # ShortSideScale and CenterCropVideo of its tutorial, after the mean and the standard deviation
    values = (torch.from_numpy(rgb).permute(2, 0, 1)[None] / 255 - 0.45) / 0.225
    height, width = shape
    size = (height * 256 // width, 256) if width < height else (256, width * 256 // height)
    scaled = torch.nn.functional.interpolate(values, size, mode="bilinear", align_corners=False)[0].numpy()
    top, left = (round((side - 256) / 2) for side in size)
    expected = scaled[:, top : top + 256, left : left + 256]
    actual = slowfast.preprocess(rgb)
    assert actual.dtype == np.float32 and actual.shape == (3, 256, 256)
    assert np.abs(actual - expected).max() < 1e-3  # PyTorch versions round positions differently; one level is 0.017


@pytest.mark.long
@slow
def test_i3d_resnet50_matches_pytorch_conversion(caffe2: Caffe2) -> None:
    weights = caffe2("i3d_nonlocal")
    extractor = load("i3d_resnet50", model="nonlocal", weights=weights, device="cpu", show_pred=True)
    (stream,) = get_core(extractor).streams
    features, logits = get_runner(extractor, stream)(
        synthetic_weights.network_input("i3d_nonlocal", (1, 3, 16, 224, 224), -1, 1)
    )
    assert logits is not None and features.shape[1:] == stream.output_shape
    # Synthetic weights lead to values around a million, where oneDNN's AVX-512 convolutions are off by 2e-4.
    assert error(logits, GOLDEN["i3d_nonlocal/logits"]) < 1e-3


@pytest.fixture(scope="module")
def carphone_frames(x86_pixels: None) -> npt.NDArray[np.uint8]:
    from video_features.cli.demo import packaged_video

    with open_source(packaged_video("carphone_pristine")) as video:
        return np.stack([frame.rgb for frame in itertools.islice(iter_frames(video), I3D_FRAMES)])


@pytest.mark.long
@slow
def test_i3d_resnet50_end_to_end(caffe2: Caffe2, carphone_frames: npt.NDArray[np.uint8]) -> None:
    script = {"frame_step": 1, "mean": 0.5, "std": 0.5}  # the input of the script that gave the expected values
    extractor = load("i3d_resnet50", weights=caffe2("i3d_baseline"), device="cpu", **script)
    expected = GOLDEN["i3d_resnet50/features"]
    assert error(extractor.extract(carphone_frames, source_fps=30).values["i3d_resnet50"], expected) < 1e-4
    for wrong in (carphone_frames[:16, ..., ::-1], carphone_frames[1:17]):
        assert error(extractor.extract(wrong, source_fps=30).values["i3d_resnet50"], expected[:1]) > 1e-3


@slow
def test_hero_sampling_depends_on_native_rate(tmp_path: Path, caffe2: Caffe2, monkeypatch: pytest.MonkeyPatch) -> None:
    """HERO decodes at 30 fps but spaces a clip's frames by the video's native rate: here over 20 of 60 frames."""
    monkeypatch.setattr(SlowFast, "forward", lambda self, clip: clip.mean((3, 4)).flatten(1))  # per-frame means
    monkeypatch.setattr(slowfast.SlowFastFamily, "build_model", lambda *_: WithHead(SlowFast(), head=None))
    monkeypatch.setattr(slowfast.SlowFastFamily, "dimension", 3 * 32)
    video = write_video(tmp_path / "a.mp4", gray_frames(40), fps=Fraction(10))  # 4 s
    features = load("slowfast", weights=caffe2("slowfast_r50"), device="cpu", **HERO).extract(video)
    assert features.start_seconds.tolist() == [0, 2] and features.end_seconds.tolist() == [2, 4]
    levels = (features.values["slowfast"][:, :32] * 0.225 + 0.45) * 255
    indices = torch.linspace(0, 64 * 10 / 30 - 1, 32).long().tolist()
    expected = [(16 + 6 * ((60 * clip + index) // 3)) for clip in range(2) for index in indices]
    assert np.abs(levels.flatten() - expected).max() < 6


@pytest.mark.long
@slow
def test_i3d_resnet50_loads_converted_checkpoint(tmp_path: Path, caffe2: Caffe2) -> None:
    """Converted files have other keys, and no `num_batches_tracked`."""
    state = synthetic_weights.converted("i3d_nonlocal")
    torch.save(state, tmp_path / "i3d_r50_nl_kinetics.pth")
    converted = modeling_i3d_resnet50.load(tmp_path / "i3d_r50_nl_kinetics.pth", non_local=True).state_dict()
    original = modeling_i3d_resnet50.load(caffe2("i3d_nonlocal"), non_local=True).state_dict()
    assert converted.keys() == original.keys()
    assert all(torch.equal(tensor, original[name]) for name, tensor in converted.items())
    assert torch.equal(converted["trunk.layer2.1.nl.phi.weight"], state["layer2.1.nl.phi.weight"])


@slow
def test_error_names_the_variant_that_fits_the_checkpoint(caffe2: Caffe2) -> None:
    message = r'i3d_nonlocal\.pkl: not the weights of this model, but of nonlocal; .*give model="nonlocal"'
    with pytest.raises(WeightsError, match=message):
        load("i3d_resnet50", weights=caffe2("i3d_nonlocal"), device="cpu")
    with pytest.raises(WeightsError, match=r'but of slowfast_r50; .*wrong shape.*give model="slowfast_r50"'):
        load("slowfast", model="slowfast_4x16_r50", weights=caffe2("slowfast_r50"), device="cpu")


def test_caffe2_pickle_executes_no_code(tmp_path: Path) -> None:
    class Trap:
        def __reduce__(self) -> tuple[Any, ...]:
            return Path.touch, (tmp_path / "executed",)

    for blobs in ({"conv1_w": Trap()}, {"conv1_w": np.ones(3, np.float32), "lr": Trap()}):
        (tmp_path / "trap.pkl").write_bytes(pickle.dumps({"blobs": blobs}, protocol=2))
        with pytest.raises(WeightsError, match=r"trap\.pkl: not (a checkpoint that can be read safely|the weights)"):
            load("i3d_resnet50", weights=tmp_path / "trap.pkl", device="cpu")
    assert not (tmp_path / "executed").exists()


@pytest.mark.parametrize(
    ("feature", "settings", "message"),
    [
        ("slowfast", {"stack_size": 65}, "slowfast_r50 takes at most 64 frames, got stack_size=65; use step_size"),
        ("slowfast", {"preprocessing": "herro"}, "unknown preprocessing 'herro': did you mean hero?"),
        (
            "slowfast",
            {"model": "slowfast_r5"},
            "unknown slowfast model 'slowfast_r5': did you mean slowfast_r50",
        ),
        ("i3d_resnet50", {"stack_size": 6}, "i3d_resnet50 needs a stack_size of at least 7, got 6"),
        (
            "i3d_resnet50",
            {"model": "non-local"},
            "unknown i3d_resnet50 model 'non-local': did you mean nonlocal",
        ),
    ],
)
def test_invalid_settings_are_rejected(feature: str, settings: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError) as raised:
        load(feature, **settings)
    assert message in str(raised.value)


def test_i3d_resnet50_minimum_clip_length() -> None:
    with init_on_meta():
        model = modeling_i3d_resnet50.I3DResNet50(non_local=True)
        shortest = torch.empty(1, 3, i3d_resnet50.MIN_FRAMES, 224, 224)
        assert model(shortest).shape == (1, 2048)
        with pytest.raises(RuntimeError):
            model(shortest[:, :, 1:])
