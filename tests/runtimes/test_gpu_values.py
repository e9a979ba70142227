"""Values through `--device cuda`, on the stub's computing GPU, against plain PyTorch on the CPU."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from support import cuda_stub
from support.cuda_stub.fork_server import ForkServer
from support.media.large_frames import HLG, count_tone_mapped_pixels, write_scene
from support.media.media_files import tones, write_audio, write_video
from support.models.reused_outputs import check_reused_outputs
from support.running import run_cli
from video_features._utils import capture_lock
from video_features.runtimes import cuda_graphs
from video_features.runtimes.base import Placement
from video_features.runtimes.devices import Device
from video_features.runtimes.pytorch import TorchRuntime

MISSING = cuda_stub.find_missing_requirement()
pytestmark = [pytest.mark.slow, pytest.mark.skipif(MISSING is not None, reason=str(MISSING))]

GPU = Device("cuda", 0)
SERVER = ForkServer(__file__)
DEFAULT_TOLERANCE = 1e-4  # of the largest value
FAST_TOLERANCE = 2e-2
# PWC-Net zeroes a sample that lies outside the frame, so TF32's rounding can change the flow around a border pixel.
FAST_OUTLIER_FRACTIONS = {"pwc": 1e-3}
OUTLIER_TOLERANCE = 5e-2
I3D = "i3d --stack-size 10 --resize 194 --crop-size 194"
I3D_WEIGHTS = {"weights.rgb": ("i3d", "i3d_rgb"), "weights.flow": ("i3d", "i3d_flow")}
# {case: (arguments, synthetic checkpoints, the (frames, height, width) of each video)}
CASES = {
    "resnet": (
        "resnet --model resnet18 --crop-rounding up",
        {"weights": ("resnet", "resnet18")},
        [(3, 120, 160), (2, 400, 272), (3, 144, 176)],
    ),
    "clip": ("clip", {"weights": ("clip", "clip_ViT-B_32")}, [(3, 126, 202), (2, 400, 272)]),
    "r21d": (
        "r21d --stack-size 4 --step-size 4 --frame-step 1",
        {"weights": ("r21d", "r2plus1d_18_16_kinetics")},
        [(8, 126, 202), (4, 400, 272)],
    ),
    "s3d": ("s3d --stack-size 13 --step-size 1", {"weights": ("s3d", "s3d")}, [(14, 126, 202), (13, 400, 272)]),
    "i3d-raft": (f"{I3D} --flow-type raft", {**I3D_WEIGHTS, "weights.raft": ("raft", "raft")}, [(11, 176, 176)]),
    "i3d-pwc": (f"{I3D} --flow-type pwc", {**I3D_WEIGHTS, "weights.pwc": ("pwc", "pwc")}, [(11, 176, 176)]),
    "raft": ("raft --num-flow-updates 2", {"weights": ("raft", "raft")}, [(5, 126, 138), (2, 144, 128)]),
    "pwc": ("pwc", {"weights": ("pwc", "pwc")}, [(4, 96, 130), (2, 144, 128)]),
    "vggish": ("vggish", {"weights": ("vggish", "vggish")}, []),
}


@pytest.fixture(scope="module", autouse=True)
def stop_server() -> Iterator[None]:
    yield
    SERVER.stop()


def write_inputs(folder: Path, shapes: list[tuple[int, int, int]]) -> None:
    """Write videos of blocks that move by two pixels per frame or, without shapes, audio."""
    folder.mkdir()
    if not shapes:
        write_audio(folder / "a.wav", tones(4))
    for number, (length, height, width) in enumerate(shapes):
        blocks = np.random.default_rng(number).integers(0, 256, (25, 25, 3), np.uint8)
        image = blocks.repeat(16, 0).repeat(16, 1)[:height, :width]
        write_video(folder / f"{number}.mp4", np.stack([np.roll(image, 2 * k, 1) for k in range(length)]))


def extract_on_gpu(arguments: list[str]) -> None:
    # Launching kernels seems cheap on the stub, and its kernels are slow, so graphs have to be forced.
    cuda_graphs.MIN_LAUNCH_FRACTION = 0
    capture_lock.MAX_WAIT_SECONDS = 100
    result = run_cli("extract", *arguments, "--device", "cuda", "--no-isolate", "--verbose")
    assert result.exit_code == 0, result.output
    # Our own checks move wrong preprocessing to the CPU, and drop a wrong graph, which would hide the fault.
    assert "different values" not in result.output and "RGB on the CPU" not in result.output, result.output
    assert not cuda_stub.get_own_counters().illegal


def assert_same_values(actual: Path, expected: Path, tolerance: float, outlier_fraction: float) -> None:
    files = sorted(expected.rglob("*.npy"))
    assert files
    for file in files:
        values = np.load(file)
        found = np.load(actual / file.relative_to(expected))
        assert values.size and found.shape == values.shape
        error = np.quantile(np.abs(found - values), 1 - outlier_fraction)
        assert error <= tolerance * np.abs(values).max(), file.name  # NaN fails too
        assert np.abs(found - values).max() <= OUTLIER_TOLERANCE * np.abs(values).max(), file.name


@pytest.mark.sample(ci=["resnet", "raft", "vggish"])
@pytest.mark.parametrize("case", CASES)
def test_family_matches_cpu(case: str, synthetic_checkpoint: Callable[[str, str], Path], tmp_path: Path) -> None:
    line, checkpoints, shapes = CASES[case]
    write_inputs(tmp_path / "inputs", shapes)
    arguments = [*line.split(), str(tmp_path / "inputs")]
    arguments += [f"--{option}={synthetic_checkpoint(*name)}" for option, name in checkpoints.items()]
    result = run_cli("extract", *arguments, "-o", tmp_path / "cpu", "--device", "cpu", "--runtime", "torch")
    assert result.exit_code == 0, result.output

    modes = {
        "strict": (["--precision", "fp32"], DEFAULT_TOLERANCE, 0),
        "default": ([], FAST_TOLERANCE, FAST_OUTLIER_FRACTIONS.get(case, 0)),  # convolves in TF32
        "fast": (["--fast", "--batch-size", "1"], FAST_TOLERANCE, FAST_OUTLIER_FRACTIONS.get(case, 0)),
    }
    for mode, (options, tolerance, outlier_fraction) in modes.items():
        command = [*arguments, *options, "-o", str(tmp_path / mode)]
        SERVER.call("extract_on_gpu", {"arguments": command}, computes=1, capability=80)
        assert_same_values(tmp_path / mode, tmp_path / "cpu", tolerance, outlier_fraction)


def extract_hdr_on_gpu(arguments: list[str]) -> None:
    with pytest.MonkeyPatch.context() as monkeypatch:
        counts = count_tone_mapped_pixels(monkeypatch)
        extract_on_gpu(arguments)
    assert len(counts) == 2 and max(counts) < 1920 * 1080 / 9


def test_host_tone_maps_only_a_shrunk_crop(synthetic_checkpoint: Callable[[str, str], Path], tmp_path: Path) -> None:
    video = write_scene(str(tmp_path / "a.mp4"), HLG, "1920x1080")
    arguments = ["resnet", video, "--model=resnet18", f"--weights={synthetic_checkpoint('resnet', 'resnet18')}"]
    result = run_cli("extract", *arguments, "-o", tmp_path / "cpu", "--device", "cpu", "--runtime", "torch")
    assert result.exit_code == 0, result.output
    SERVER.call("extract_hdr_on_gpu", {"arguments": [*arguments, "-o", str(tmp_path / "gpu")]}, computes=1)
    assert_same_values(tmp_path / "gpu", tmp_path / "cpu", DEFAULT_TOLERANCE, 0)


class Doubler(nn.Module):
    def encode(self, batch: Tensor) -> Tensor:
        return 2 * batch

    def forward(self, batch: Tensor) -> tuple[Tensor, None]:
        return batch + 1, None


def run_passes_without_waiting() -> None:
    """`encode` returns before the GPU has read its batch, whose memory the next upload must not take."""
    runtime = TorchRuntime(Doubler(), Placement(GPU))
    encodings = [runtime.encode([np.full(3, number, np.float32)])[0][0] for number in range(4)]
    features, _ = runtime.forward(encodings)
    assert features.tolist() == [[1] * 3, [3] * 3, [5] * 3, [7] * 3]


def test_copies_wait_for_the_gpu() -> None:
    SERVER.call("run_passes_without_waiting", {}, computes=1)


def run_model_that_reuses_outputs(runtime: Any) -> None:
    check_reused_outputs(Placement(GPU, runtime=runtime))


@pytest.mark.parametrize("runtime", ["auto", "torch"])
def test_results_survive_a_model_that_reuses_its_outputs(runtime: str) -> None:
    SERVER.call("run_model_that_reuses_outputs", {"runtime": runtime}, computes=1)


def replay_graphs() -> None:
    cuda_graphs.MIN_LAUNCH_FRACTION = 0
    runtime = TorchRuntime(Doubler(), Placement(GPU))
    runtime.graphs = cuda_graphs.CudaGraphRunner()
    encodings = [runtime.encode([np.full(3, number, np.float32)])[0][0] for number in range(6)]
    results = [runtime.forward([encoding])[0] for encoding in encodings]
    assert runtime.graphs.num_replays == 8
    assert np.concatenate(results)[:, 0].tolist() == [1, 3, 5, 7, 9, 11]
    assert torch.stack(encodings).cpu()[:, 0].tolist() == [0, 2, 4, 6, 8, 10]


def test_results_survive_later_replays() -> None:
    SERVER.call("replay_graphs", {}, computes=1)
