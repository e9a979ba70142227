"""Each recipe's files load the way the benchmark loads them, and match the output of its extraction code.

`golden/make_recipes.py` and `golden/make_reference_recipes.py` ran that code, on the same videos and the same synthetic
weights. Where a test opens files, a comment names the code that opens them so.
"""

import pickle
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch
from torch.nn.functional import adaptive_avg_pool3d

from golden import make_reference_recipes, make_tvl1_flow
from golden.make_recipes import CASES, EVERY, Thumbnails, eight_seconds, small_clip
from support.models import synthetic_weights
from support.models.published_forms import CheckpointFactory
from support.platforms import IS_X86
from video_features import Video, extract, load
from video_features.cli.demo import packaged_video
from video_features.extraction import WithHead
from video_features.models import synchformer
from video_features.models.i3d import modeling_i3d as i3d
from video_features.models.i3d import tvl1
from video_features.models.pwc import modeling_pwc as pwc

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("x86_pixels")]

Floats = npt.NDArray[np.float32]
GOLDEN = {
    **np.load(synthetic_weights.GOLDEN / "recipes.npz"),
    **np.load(synthetic_weights.GOLDEN / "reference_recipes.npz"),
}
REFERENCE_CASES, STACK = make_reference_recipes.CASES, make_reference_recipes.STACK
I3D_WEIGHTS = {"rgb": ("i3d", "i3d_rgb"), "flow": ("i3d", "i3d_flow"), "pwc": ("pwc", "pwc")}


@pytest.fixture
def run_recipe(tmp_path: Path) -> Callable[..., Path]:
    """Run a recipe on the first seconds of a video, and return the folder of the benchmark's files."""

    def run(
        recipe: str,
        name: str,
        seconds: float | None = None,
        feature: str | None = None,
        path: Path | None = None,
        **settings: Any,
    ) -> Path:
        video = Video(path or packaged_video(name), end_seconds=seconds, id=name)
        outcomes = list(extract(video, feature, recipe=recipe, output=tmp_path, device="cpu", **settings))
        assert [outcome.status for outcome in outcomes] == ["done"] * len(outcomes), outcomes
        return tmp_path / recipe

    return run


@pytest.fixture
def i3d_weights(synthetic_checkpoint: CheckpointFactory) -> dict[str, Path]:
    return {key: synthetic_checkpoint(*name) for key, name in I3D_WEIGHTS.items()}


@pytest.fixture
def light_i3d(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace I3D with thumbnails of its input, for tests of file layouts and crops only."""
    monkeypatch.setattr(
        i3d.InceptionI3d, "forward", lambda self, clip: adaptive_avg_pool3d(clip, 8).flatten(1)[:, :1024]
    )


def compute_only(stream: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the models of I3D's other stream return zeros."""
    channels, forward = {"rgb": 3, "flow": 2}[stream], i3d.InceptionI3d.forward

    def forward_or_zeros(model: i3d.InceptionI3d, clips: torch.Tensor) -> torch.Tensor:
        return forward(model, clips) if clips.shape[1] == channels else torch.zeros(len(clips), 1024)

    monkeypatch.setattr(i3d.InceptionI3d, "forward", forward_or_zeros)
    if stream == "rgb":
        monkeypatch.setattr(pwc.PwcNet, "encode", lambda self, frames: frames)
        monkeypatch.setattr(pwc.PwcNet, "forward", lambda self, pair: (torch.zeros(len(pair[0]), 2, 8, 8), None))


@pytest.fixture
def recorded_tvl1(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replay the TV-L1 flow of known pairs of frames, except the first: it is computed, and must equal the record.

    The record is known to be right because I3D computes the published code's features from it.
    """
    pytest.importorskip("cv2.optflow")
    recorded, compute_flow = dict(np.load(synthetic_weights.GOLDEN / "tvl1_flow.npz")), tvl1.flow_of

    def replay(pair: npt.NDArray[Any]) -> Floats:
        checksum = make_tvl1_flow.compute_checksum(pair)
        if checksum not in recorded:
            return compute_flow(pair)
        if checksum == next(iter(recorded)):
            off_by = np.abs(make_tvl1_flow.to_levels(compute_flow(pair)) - recorded[checksum].astype(int))
            assert off_by.max() <= 1 and off_by.mean() < 1e-2
        return make_tvl1_flow.to_flow(recorded[checksum])

    monkeypatch.setattr(tvl1, "flow_of", replay)


def errors(found: npt.NDArray[Any], recorded: str, count: int | None = None) -> Floats:
    """Return each embedding's maximum error against the first `count` golden ones, relative to its largest value."""
    expected = GOLDEN[recorded][:count].astype(np.float32)
    assert found.shape == expected.shape
    axes = tuple(range(1, expected.ndim))
    largest: Floats = np.abs(found - expected).max(axis=axes) / np.abs(expected).max(axis=axes)
    return largest


def test_thumos14_i3d(
    run_recipe: Callable[..., Path], i3d_weights: dict[str, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("cv2")
    compute_only("rgb", monkeypatch)
    name = "bikes"
    folder = run_recipe("thumos14-i3d", name, CASES["thumos14-i3d"][name], flow_type="pwc", weights=i3d_weights)
    features = np.load(folder / f"{name}.npy")  # ActionFormer's libs/datasets/thumos14.py, and OpenTAD's LoadFeats
    assert features.shape == (2, 2048) and features.dtype == np.float32
    assert errors(features[:, :1024], f"thumos14-i3d/{name}/rgb").max() < 1e-4
    assert errors(features[::-1, :1024], f"thumos14-i3d/{name}/rgb").min() > 1e-3  # an embedding is 4 frames later


@pytest.mark.usefixtures("recorded_tvl1")
def test_thumos14_i3d_flow(
    run_recipe: Callable[..., Path], i3d_weights: dict[str, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without JPEG, the error would be 2e-3."""
    name = "carphone_pristine"
    compute_only("flow", monkeypatch)
    path = run_recipe("thumos14-i3d", name, CASES["thumos14-i3d-flow"][name], weights=i3d_weights) / f"{name}.npy"
    flow = np.load(path)[:, 1024:]
    assert errors(flow, f"thumos14-i3d/{name}/flow").max() < 1e-4


@pytest.mark.long
def test_thumos14_videomae(run_recipe: Callable[..., Path], synthetic_checkpoint: CheckpointFactory) -> None:
    name = "bikes"
    small = "vit_small_patch16_224"
    weights = synthetic_checkpoint("videomae_v2", small)
    folder = run_recipe("openTAD-videomae", name, CASES["openTAD-videomae"][name], model=small, weights=weights)
    features = np.load(folder / f"{name}.npy")  # as for I3D
    assert features.ndim == 2 and features.dtype == np.float32
    assert errors(features, f"openTAD-videomae/{name}/videomae_v2").max() < 1e-4
    assert errors(features[::-1], f"openTAD-videomae/{name}/videomae_v2").min() > 1e-3


@pytest.mark.long
def test_ucfcrime_ten_crops(run_recipe: Callable[..., Path], synthetic_checkpoint: CheckpointFactory) -> None:
    name = "carphone_pristine"
    weights = synthetic_checkpoint("caffe2", "i3d_baseline")
    folder = run_recipe("ucfcrime-i3d-tencrop", name, CASES["ucfcrime-i3d-tencrop"][name], weights=weights)
    features = np.load(folder / f"{name}.npy")  # RTFM's dataset.py; the crops are its first axis after `transpose`
    assert features.shape == (2, 10, 2048) and features.dtype == np.float32  # 24 frames
    assert np.array_equal(np.load(folder / f"{name}_i3d.npy"), features)
    found = features[:1].transpose(1, 0, 2)
    recorded = GOLDEN[f"ucfcrime-i3d-tencrop/{name}/i3d"].transpose(1, 0, 2)
    apart = np.abs(found[:, None] - recorded[None]).max(axis=(2, 3)) / np.abs(recorded).max()
    assert apart.diagonal().max() < 1e-4 < apart[~np.eye(10, dtype=bool)].min()


@pytest.mark.long
@pytest.mark.usefixtures("light_i3d")
def test_xdviolence(
    run_recipe: Callable[..., Path], synthetic_checkpoint: CheckpointFactory, vggish_weights: Path
) -> None:
    rgb = synthetic_checkpoint("i3d", "i3d_rgb")
    settings = {"i3d": {"weights": {"rgb": rgb}}, "vggish": {"weights": vggish_weights}}
    folder = run_recipe("xdviolence-i3d", "bigbuckbunny", 1.64, **settings)
    # XDVioDet's dataset.py: five RGB files per audio file, which may have one time step fewer
    crops = [np.load(folder / "i3d-features" / "RGB" / f"bigbuckbunny__{crop}.npy") for crop in range(5)]
    audio = np.load(folder / "vggish-features" / "bigbuckbunny__vggish.npy")
    assert [crop.shape for crop in crops] == [(2, 1024)] * 5 and audio.shape == (1, 128)
    assert {array.dtype for array in (*crops, audio)} == {np.dtype(np.float32)}
    assert np.concatenate([crops[0][:-1], audio], axis=1).shape == (1, 1152)
    centre = load("i3d", streams="rgb", weights=rgb, device="cpu", fps=24, stack_size=16, step_size=16)
    alone = centre.extract(packaged_video("bigbuckbunny"), end_seconds=0.8).values["rgb"]
    assert np.abs(crops[0][:1] - alone).max() < 1e-4 * np.abs(alone).max()  # "_0.npy is the center"


@pytest.fixture(scope="module")
def slowfast_weights(synthetic_checkpoint: CheckpointFactory) -> Path:
    return synthetic_checkpoint("caffe2", "slowfast_r50")


ROUNDED = 1e-3  # more than float16 rounds by


@pytest.mark.long
def test_qvhighlights_slowfast(run_recipe: Callable[..., Path], slowfast_weights: Path) -> None:
    """The last clip is shorter than a second."""
    name = "bikes"
    folder = run_recipe("qvhighlights", name, CASES["qvhighlights"][name], feature="slowfast", weights=slowfast_weights)
    found = np.load(folder / "slowfast_features" / f"{name}.npz")["features"]  # Moment-DETR's start_end_dataset.py
    assert found.dtype == np.float16 and errors(found, f"qvhighlights/{name}/slowfast").max() < ROUNDED


def test_qvhighlights_clip(run_recipe: Callable[..., Path], synthetic_checkpoint: CheckpointFactory) -> None:
    name = "bikes"
    folder = run_recipe("qvhighlights", name, feature="clip", weights=synthetic_checkpoint("clip", "clip_ViT-B_32"))
    found = np.load(folder / "clip_features" / f"{name}.npz")["features"]
    assert found.dtype == np.float16 and errors(found, f"qvhighlights/{name}/clip").max() < ROUNDED


def test_mmaudio(run_recipe: Callable[..., Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    name = "bikes"
    torch.save(small_clip(), tmp_path / "clip.pth")
    monkeypatch.setattr(synchformer.Synchformer, "build_model", lambda self, path: WithHead(Thumbnails(), head=None))
    clip = {"model": "custom", "weights": tmp_path / "clip.pth"}
    synchformer_ = {"weights": tmp_path / "clip.pth"}
    folder = run_recipe("mmaudio", name, path=eight_seconds(name, tmp_path), clip=clip, synchformer=synchformer_)
    # the end of extract_video_training_latents.py, and the lengths that extracted_vgg.py checks
    data = torch.load(folder / f"{name}.pth", weights_only=True)
    assert data["id"] == [name]
    arrays = {key: data[key][0].numpy() for key in ("clip_features", "sync_features")}
    assert arrays["clip_features"].shape == (64, 64) and arrays["sync_features"].shape == (192, 768)
    arrays["sync_features"] = arrays["sync_features"][:, ::EVERY]
    for key, found in arrays.items():
        expected = GOLDEN[f"mmaudio/{name}/{key}"][0]
        own, other = (np.abs(found - embeddings).max(axis=1) for embeddings in (expected, np.roll(expected, 1, axis=0)))
        assert found.dtype == np.float32 and own.max() < 1e-4 * np.abs(expected).max()
        assert (own < other).all()


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("key", "name"), [("rgb", "bikes"), ("flow", "bigbuckbunny")])
def test_activitynet_bmt(
    key: str, name: str, run_recipe: Callable[..., Path], i3d_weights: dict[str, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    """With shorter stacks, to save time. The frames of `bikes` that are left after the first stack are cycled."""
    compute_only(key, monkeypatch)
    settings = {"weights": i3d_weights, "stack_size": STACK, "step_size": STACK}
    folder = run_recipe("activitynet-bmt", name, REFERENCE_CASES["activitynet-bmt"][name], feature="i3d", **settings)
    # BMT's datasets/load_features.py, and the folders that its main.py names
    embeddings = np.load(folder / "i3d_25fps_stack64step64_2stream_npy" / f"{name}_{key}.npy")
    assert embeddings.dtype == np.float32
    tolerance = 1e-4 if key == "rgb" and IS_X86 else 1e-2  # quantized flow and JPEG amplify rounding
    assert errors(embeddings, f"activitynet-bmt/{name}/{key}").max() < tolerance


def test_activitynet_bmt_audio(run_recipe: Callable[..., Path], vggish_weights: Path) -> None:
    folder = run_recipe("activitynet-bmt", "bigbuckbunny", feature="vggish", weights=vggish_weights)
    embeddings = np.load(folder / "vggish_npy" / "bigbuckbunny.npy")
    assert embeddings.dtype == np.float32
    assert errors(embeddings, "activitynet-bmt/bigbuckbunny/vggish").max() < 1e-2  # resampled by another library
    assert errors(embeddings[::-1], "activitynet-bmt/bigbuckbunny/vggish")[0] > 1e-2


def test_specvqgan(run_recipe: Callable[..., Path], synthetic_checkpoint: CheckpointFactory) -> None:
    name = "bikes"
    weights = synthetic_checkpoint("resnet", "resnet50")
    count = 13  # of the 43 recorded embeddings
    folder = run_recipe("specvqgan", name, 0.6, weights=weights)
    path = folder / "feature_resnet50_dim2048_21.5fps" / f"{name}.pkl"
    features = pickle.loads(path.read_bytes(), encoding="bytes")  # specvqgan/data/vggsound.py
    assert features.shape == (215, 2048) and features.dtype == np.float32
    assert np.array_equal(features[:count], features[count : 2 * count])  # README.md: shorter videos start again
    recorded = f"specvqgan/{name}/resnet50"
    own, next_ = (errors(features[start : start + count - 1, ::EVERY], recorded, count - 1) for start in (0, 1))
    assert own.max() < 1e-2 and 2 * own.mean() < next_.mean()  # the published code encoded the video again
