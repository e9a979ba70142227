"""Features of real videos match the saved arrays of the reference.

At the video's own frame rate, the values agree closely. At any other rate, the reference re-encodes the video with
loss, so the tolerances are wider. A frame too late, or BGR instead of RGB, still exceeds the tolerances.
"""

import itertools
from collections.abc import Callable, Collection, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest

from golden.make_i3d_flow import flow_of, levels_of
from support.models import synthetic_weights
from support.models.cores import get_core, get_runner
from support.models.published_forms import CheckpointFactory
from video_features import Extractor, Features, load
from video_features.media import iter_frames, open_source

pytestmark = pytest.mark.usefixtures("x86_pixels")
# Frame sampling does not depend on the runtime, so the faster one is enough.
on_openvino = pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
# Preprocessing with NumPy and PIL, and with PyTorch.
with_both_preprocessors = pytest.mark.parametrize("runtime", ["torch", "preparing"], indirect=True)

GOLDEN = np.load(synthetic_weights.GOLDEN / "pipelines.npz")
RAFT, I3D = "bikes24|raft:side_size=128:batch_size=4", "bikes24|i3d:stack_size=10:step_size=10"
Rows = npt.NDArray[np.float32]
Frames = npt.NDArray[np.uint8]


def golden(case: str, key: str) -> Rows:
    array: Rows = GOLDEN[f"{case}|{key}"]
    return array


END_SECONDS = 0.64  # to save time


def align_with_golden(features: Features, case: str, end_seconds: float | None = None) -> tuple[Rows, Rows]:
    """Check the number and timestamps of the embeddings, and return ours and the reference's."""
    key = case.partition("|")[2].partition(":")[0]
    actual, expected, times = features.values[key], golden(case, key), golden(case, "timestamps_ms")
    if len(times) == 250:  # the golden file keeps every fifth of these embeddings
        actual = actual[::5]
    if end_seconds is not None:
        times = times[times < end_seconds * 1000]
        expected = expected[: len(actual)]
    assert actual.shape == expected.shape and actual.dtype == np.float32
    assert features.fps == pytest.approx(golden(case, "fps"))
    assert np.allclose(features.timestamps_ms, times, rtol=0, atol=1e-6)
    assert np.allclose(features.end_timestamps_ms[:-1], times[1:], rtol=0, atol=1e-6)
    return actual, expected


def relative_errors(actual: Rows, expected: Rows) -> Rows:
    """Return the largest error of each embedding, relative to the largest value of the oracle embedding."""
    return np.abs(actual - expected).max(axis=1) / np.abs(expected).max(axis=1)


def cosines(actual: Rows, expected: Rows) -> Rows:
    return (actual * expected).sum(axis=1) / np.linalg.norm(actual, axis=1) / np.linalg.norm(expected, axis=1)


def retrieval_accuracy(actual: Rows, expected: Rows) -> float:
    """Return the fraction of embeddings that are nearer to their match in the oracle than to any other."""
    distances = np.linalg.norm(actual[:, None] - expected[None], axis=2)
    return float((distances.argmin(axis=1) == np.arange(len(actual))).mean())


@pytest.mark.slow
@with_both_preprocessors
def test_resnet18_at_native_rate(bikes: Path, synthetic_checkpoint: CheckpointFactory) -> None:
    extractor = load("resnet", model="resnet18", weights=synthetic_checkpoint("resnet", "resnet18"))
    features = extractor.extract(bikes, end_seconds=END_SECONDS)
    actual, expected = align_with_golden(features, "bikes|resnet:model_name=resnet18:batch_size=16", END_SECONDS)
    assert np.abs(actual - expected).max() <= 1e-3 * np.abs(expected).max()


@pytest.mark.slow
@on_openvino
def test_timm_at_native_rate_with_real_weights(bikes: Path) -> None:
    features = load("timm", model="tf_efficientnet_lite0").extract(bikes, end_seconds=END_SECONDS)
    actual, expected = align_with_golden(
        features, "bikes|timm:model_name=tf_efficientnet_lite0:batch_size=16", END_SECONDS
    )
    assert np.abs(actual - expected).max() <= 1e-3 * np.abs(expected).max()


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@on_openvino
@pytest.mark.parametrize("rate", ["extraction_fps=5", "extraction_total=20"])
def test_timm_at_another_rate(bikes: Path, rate: str) -> None:
    name, _, value = rate.partition("=")
    features = load("timm", model="tf_efficientnet_lite0", **{name: value}).extract(bikes)
    actual, expected = align_with_golden(features, f"bikes|timm:model_name=tf_efficientnet_lite0:batch_size=16:{rate}")
    assert cosines(actual, expected).min() >= 0.95
    assert retrieval_accuracy(actual, expected) >= 0.95


@pytest.mark.long
@pytest.mark.slow
def test_clip_at_another_rate(bikes: Path, synthetic_checkpoint: CheckpointFactory) -> None:
    extractor = load("clip", weights=synthetic_checkpoint("clip", "clip_ViT-B_32"), fps=5)
    features = extractor.extract(bikes, end_seconds=2)
    actual, expected = align_with_golden(features, "bikes|clip:model_name=ViT-B/32:batch_size=8:extraction_fps=5", 2)
    assert cosines(actual, expected).min() >= 0.99
    assert retrieval_accuracy(actual, expected) >= 0.95


@pytest.mark.slow
def test_resnet18_at_another_rate(bigbuckbunny: Path, synthetic_checkpoint: CheckpointFactory) -> None:
    extractor = load("resnet", model="resnet18", weights=synthetic_checkpoint("resnet", "resnet18"), fps=3)
    features = extractor.extract(bigbuckbunny)
    actual, expected = align_with_golden(
        features, "bigbuckbunny|resnet:model_name=resnet18:batch_size=16:extraction_fps=3"
    )
    assert relative_errors(actual, expected).max() <= 1e-2
    assert retrieval_accuracy(actual, expected) >= 0.95


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("runtime", "count"), [("torch", 2), ("preparing", 1)], indirect=["runtime"])
def test_r21d_at_native_rate(bikes: Path, synthetic_checkpoint: CheckpointFactory, count: int) -> None:
    weights = synthetic_checkpoint("r21d", "r2plus1d_18_16_kinetics")
    extractor = load("r21d", weights=weights, frame_step=1, batch_size=1)
    features = extractor.extract(bikes, end_seconds=0.65 * count)
    actual = features.values["r21d"]
    assert actual.shape == (count, 512) and actual.dtype == np.float32
    assert relative_errors(actual, golden("bikes|r21d", "r21d")[:count]).max() <= 1e-4
    assert np.allclose(features.timestamps_ms, np.arange(count) * 640)
    assert np.allclose(features.end_timestamps_ms, np.arange(1, count + 1) * 640)
    assert features.fps == 25


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("feature", "fps", "stack", "seconds"), [("r21d", 10, 16, 3.3), ("s3d", 25, 64, 2.6)])
def test_clips_at_another_rate(
    bikes: Path, synthetic_checkpoint: CheckpointFactory, feature: str, fps: int, stack: int, seconds: float
) -> None:
    checkpoint = "r2plus1d_18_16_kinetics" if feature == "r21d" else "s3d"
    weights = synthetic_checkpoint(feature, checkpoint)
    pixels = {"mean": 0, "std": 1, "resize": 224} if feature == "s3d" else {}  # as in the reference
    features = load(feature, weights=weights, fps=fps, batch_size=1, **pixels).extract(bikes, end_seconds=seconds)
    # The default rate of S3D is 25 fps. The reference re-encodes the video even if that is the rate of the video.
    expected = golden("bikes|s3d" if feature == "s3d" else "bikes|r21d:extraction_fps=10", feature)
    actual = features.values[feature]
    expected = expected[: int(seconds * fps / stack)]
    assert actual.shape == expected.shape
    assert relative_errors(actual, expected).max() <= 1e-2
    assert retrieval_accuracy(actual, expected) == 1
    assert np.allclose(features.start_seconds, np.arange(len(actual)) * stack / fps)


@pytest.fixture(scope="module")
def bikes24(bikes: Path) -> Frames:
    with open_source(bikes) as source:
        return np.stack([frame.rgb for frame in itertools.islice(iter_frames(source), 24)])


@pytest.fixture
def load_raft(synthetic_checkpoint: CheckpointFactory) -> Callable[..., Extractor]:
    weights = synthetic_checkpoint("raft", "raft")
    return lambda **settings: load("raft", side_size=128, weights=weights, device="cpu", **settings)


@pytest.mark.slow
def test_raft(bikes24: Frames, load_raft: Callable[..., Extractor]) -> None:
    raft = load_raft()
    for start, expected in zip((0, 22), golden(RAFT, "raft")[::2], strict=True):
        (actual,) = raft.extract(bikes24[start : start + 2], source_fps=25).values["raft"]
        assert actual.shape == expected.shape == (2, 128, 301) and actual.dtype == np.float32
        assert np.abs(actual - expected).max() <= 1e-3 * np.abs(expected).max()


@pytest.mark.slow
def test_raft_timestamps(bikes24: Frames, load_raft: Callable[..., Extractor]) -> None:
    features = load_raft(num_flow_updates=1).extract(bikes24[:6], source_fps=25)
    assert len(features) == 5 and features.fps == golden(RAFT, "fps")
    assert np.allclose(features.timestamps_ms, golden(RAFT, "timestamps_ms")[:5])
    assert np.allclose(features.end_timestamps_ms, np.arange(2, 7) * 40)


class RecordedFlow:
    """A runtime that replays stored flow between consecutive frames of `bikes24`, because RAFT takes minutes.

    `golden/make_i3d_flow.py` computed it with RAFT. It is known to be right because I3D computes the reference's
    features from it. For other pairs the real runtime is used, as it is for the pair indices in `computed`, whose flow
    is then compared with the stored one. `frames` are the preprocessed frames.
    """

    def __init__(self, runtime: Any, frames: Sequence[Any], computed: Collection[int] = ()) -> None:
        self._runtime = runtime
        self._pairs = {(first.tobytes(), second.tobytes()): k for k, (first, second) in enumerate(pairwise(frames))}
        self._levels = np.load(synthetic_weights.GOLDEN / "i3d_flow.npz")["levels"]
        self._computed = computed

    def __getattr__(self, name: str) -> Any:
        return getattr(self._runtime, name)

    def encode(self, items: Sequence[Any]) -> tuple[list[Any], int]:
        return list(items), 0

    def forward(self, pairs: Sequence[Sequence[Any]]) -> tuple[Any, None]:
        return np.concatenate([self._flow(*pair) for pair in pairs]), None

    def _flow(self, first: Any, second: Any) -> Any:
        pair = self._pairs.get((first.tobytes(), second.tobytes()))
        if pair is not None and pair not in self._computed:
            return flow_of(self._levels[pair], first.shape[1:])
        encoded, _ = self._runtime.encode([first, second])
        flow, _ = self._runtime.forward([encoded])
        if pair is not None:
            off_by = np.abs(levels_of(flow[0]) - self._levels[pair].astype(int))
            assert off_by.max() <= 1 and off_by.mean() < 1e-3
        return flow


def test_i3d_rgb(bikes24: Frames, synthetic_checkpoint: CheckpointFactory) -> None:
    extractor = load("i3d", streams="rgb", stack_size=10, weights=synthetic_checkpoint("i3d", "i3d_rgb"), device="cpu")
    features = extractor.extract(bikes24[:11], source_fps=25)
    assert relative_errors(features.values["rgb"], golden(I3D, "rgb")[:1]).max() <= 1e-4


@pytest.mark.slow
def test_i3d_with_both_streams(bikes24: Frames, synthetic_checkpoint: CheckpointFactory) -> None:
    weights = {key: synthetic_checkpoint("i3d", f"i3d_{key}") for key in ("rgb", "flow")}
    weights["raft"] = synthetic_checkpoint("raft", "raft")
    extractor = load("i3d", stack_size=10, step_size=10, weights=weights, device="cpu")
    flow = get_core(extractor).streams[1].over
    assert flow is not None
    runner = get_runner(extractor, flow)
    runner.runtime = RecordedFlow(runner.runtime, [flow.preprocess(rgb) for rgb in bikes24], computed=[19])
    features = extractor.extract(bikes24, source_fps=25)
    assert list(features.values) == ["rgb", "flow"]
    for key, within in (("rgb", 1e-4), ("flow", 5e-3)):  # I3D rounds flow to 256 levels
        expected = golden(I3D, key)
        assert features.values[key].shape == expected.shape == (2, 1024)
        assert relative_errors(features.values[key], expected).max() <= within
    assert features.timestamps_ms.tolist() == [0, 400]
    assert features.end_timestamps_ms.tolist() == [440, 840]  # flow needs one more frame
