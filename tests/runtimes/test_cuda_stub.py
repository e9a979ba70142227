"""Memory, waits and kernel launches of PyTorch's real CUDA build, on the stub of `support/cuda_stub`."""

import gc
import os
import re
import subprocess
import sys
import wave
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from functools import wraps
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest import TestCase, mock

import numpy as np
import pytest
import torch
from torch import nn

import video_features
from support import cuda_stub
from support.cuda_stub import Counters, get_own_counters
from support.cuda_stub.fork_server import ForkServer
from support.media.media_files import write_video
from support.models import transparent_models
from support.models.cores import get_core, get_runner
from support.models.random_checkpoints import SMALL, save_random
from video_features import load
from video_features._utils.process import mark_as_own_process
from video_features.extraction import WithHead
from video_features.extraction.inference import model_host
from video_features.models.raft import modeling_raft
from video_features.runtimes import cuda_graphs
from video_features.runtimes.base import ModelSpec, Placement
from video_features.runtimes.cuda_graphs import capture_cuda_graph
from video_features.runtimes.devices import Device
from video_features.runtimes.model_runner import ModelRunner
from video_features.runtimes.pytorch import TorchRuntime, copy_to_host
from video_features.weights.resolve import Weights, resolve_weights

MISSING = cuda_stub.find_missing_requirement()
pytestmark = [pytest.mark.slow, pytest.mark.skipif(MISSING is not None, reason=str(MISSING))]

GPU = Device("cuda", 0)
GIB = 2**30
WSL = {"wsl": 1, "mib": 8 * 1024, "spill_mib": 32 * 1024}
ROW = np.zeros(4, np.float32)
SERVER = ForkServer(__file__)


@pytest.fixture(scope="module", autouse=True)
def stop_server() -> Iterator[None]:
    yield
    SERVER.stop()


@pytest.fixture(autouse=True)
def default_allocator(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in list(os.environ):
        if name.endswith("_ALLOC_CONF"):
            monkeypatch.delenv(name)


def run_python(*arguments: Any, status: int = 0, **machine: int) -> tuple[str, list[Counters]]:
    """Return the output, and the counters of each process that used a GPU."""
    with TemporaryDirectory() as folder:
        environment = cuda_stub.get_environment(folder, cpus=4, **machine)
        command = [sys.executable, *map(str, arguments)]
        result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600)
        processes = [process for process in cuda_stub.read_counters(folder) if process.gpus]
    output = result.stdout + result.stderr
    assert result.returncode == status and processes, output
    return output, processes


def on_stub(**machine: int) -> Callable[..., Any]:
    """Run the decorated test in another process, since the stub must be loaded before PyTorch."""

    def decorate(test: Callable[..., None]) -> Callable[..., None]:
        @wraps(test)
        def run(**parameters: Any) -> None:
            SERVER.call(test.__name__, parameters, **machine)

        return run

    return decorate


@pytest.fixture
def extract(tmp_path: Path) -> Callable[..., tuple[str, list[Counters]]]:
    def run(*arguments: Any, lengths: list[int], size: tuple[int, int] = (120, 160), **machine: int) -> Any:
        videos = [tmp_path / f"{length}.mp4" for length in lengths]
        for video, length in zip(videos, lengths, strict=True):
            write_video(video, np.zeros((length, *size, 3), np.uint8))
        command = ["-m", "video_features", "extract", *arguments, *videos, "-o", tmp_path / "out"]
        output, processes = run_python(*command, **machine)
        assert output.count("done: ") == len(videos) and not any(process.illegal for process in processes)
        return output, processes

    return run


@pytest.fixture
def resnet(synthetic_checkpoint: Callable[[str, str], Path]) -> list[Any]:
    return ["resnet", "--model", "resnet18", "--weights", synthetic_checkpoint("resnet", "resnet18")]


@pytest.mark.long
def test_each_worker_touches_only_its_gpu_and_sleeps_during_passes(extract: Any, resnet: list[Any]) -> None:
    lengths = [70, 71, 72, 73]
    _, processes = extract(*resnet, "--batch-size", 1, lengths=lengths, gpus=2)
    assert sorted(process.gpus for process in processes) == [[0], [1]]
    assert sum(process.spins for process in processes) < sum(lengths) / 4  # the checks at the start may spin


OWN_MODEL = """
from pathlib import Path
import torch
from torch import nn
from video_features.extraction import ImageTransform
from video_features.models.base import FrameModel
from video_features.weights import Weights

class Mine(FrameModel):
    name, weights, transform = "mine", Weights(path=Path(__file__)), ImageTransform(resize=(32,))

    def build_model(self, checkpoint):
        model = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())
        model.register_buffer("weights", torch.empty(2**30, dtype=torch.uint8, device="cuda"))
        model.cycle = [model]
        return model
"""
LARGE_ACTIVATIONS = """
import torch
from video_features.models.base import VideoModel

class Mine(VideoModel):
    name = "mine"

    def read(self, video):
        return len(video)

    def compute(self, model, inputs):
        torch.empty(5 * 2**30, dtype=torch.uint8, device="cuda")
        return torch.zeros(1)
"""
EXTRACT_ON_TWO_GPUS = """
import logging, sys, numpy, torch, video_features
logging.basicConfig()
logging.getLogger("video_features").setLevel("DEBUG")
videos = {str(index): numpy.full((2, 32, 64, 3), index, numpy.uint8) for index in range(3)}
runs = [("resnet", {"model": "resnet18", "weights": sys.argv[1]}), (sys.argv[2], {}), (torch.nn.AvgPool2d(32), {})]
for model, settings in runs:
    print("NEXT RUN", file=sys.stderr)
    outcomes = video_features.extract(videos, model, source_fps=1, devices=["cuda:0", "cuda:0", "cuda:1"], **settings)
    assert [outcome.status for outcome in outcomes] == ["done"] * 3
"""


@pytest.mark.long
def test_own_models_have_the_contexts_and_limits_of_a_built_in_model(tmp_path: Path, resnet: list[Any]) -> None:
    (tmp_path / "mine.py").write_text(OWN_MODEL)
    output, processes = run_python("-c", EXTRACT_ON_TWO_GPUS, resnet[-1], tmp_path / "mine.py", gpus=2)
    assert sorted(process.gpus for process in processes) == sorted([[0], [0], [1]] * 3)
    built_in, file, module = (re.findall("Limiting this process.*", run) for run in output.split("NEXT RUN")[1:])
    assert len(built_in) == 2 and built_in == file == module
    assert max(process.peak for process in processes) < 2 * GIB  # the file's model is never there twice


def test_workers_share_a_named_gpu(extract, resnet):
    _, processes = extract(*resnet, "--device", "cuda:0", "--workers", 3, lengths=[5, 6, 7, 8])
    assert [process.gpus for process in processes] == [[0]] * 3


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("when", ["loading", "running"])
def test_model_that_needs_the_whole_gpu_gets_one_worker(when, extract, tmp_path):
    code = OWN_MODEL.replace("2**30", "5 * 2**30")
    if when == "running":
        code = LARGE_ACTIVATIONS
    (tmp_path / "mine.py").write_text(code)
    output, _ = extract(tmp_path / "mine.py", "--device", "cuda:0", "--workers", 2, lengths=[5, 6, 7], mib=8192)
    assert output.count("continuing with one") == 1


@pytest.mark.long
def test_workers_return_after_a_video_that_never_fits(tmp_path):
    (tmp_path / "mine.py").write_text(LARGE_ACTIVATIONS.replace("5 * 2**30", "2**40 if inputs == 1 else 1"))
    videos = [write_video(tmp_path / f"{count}.mp4", np.zeros((count, 16, 16, 3), np.uint8)) for count in range(1, 30)]
    command = ["extract", tmp_path / "mine.py", *videos, "-o", tmp_path / "out", "--devices", "cuda:0,cuda:0"]
    output, processes = run_python("-m", "video_features", *command, status=1)
    assert output.count("done: ") == 28 and output.count("continuing with one") == 1
    assert len(processes) >= 4  # one or two at first, one alone, and two again


@pytest.mark.long
def test_full_gpu_is_reported_once(extract: Any, resnet: list[Any]) -> None:
    output, _ = extract(*resnet, lengths=[4], mib=16 * 1024, taken_mib=15 * 1024)
    assert output.count("less than 2GB free") == 1 and "--device cpu" in output


@pytest.mark.long
def test_doctor_rejects_a_gpu_that_returns_zeros(resnet: list[Any]) -> None:
    output, _ = run_python("-m", "video_features", "doctor", *resnet, status=1)
    assert "1.0e+00" in output, output


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("option", "wsl"), [("--isolate", 0), ("--no-isolate", 1)])
def test_raft_at_1080p_stays_within_12_gib(extract: Any, synthetic_checkpoint: Any, option: str, wsl: int) -> None:
    raft = ["raft", "--weights", synthetic_checkpoint("raft", "raft"), "--device", "cuda", option]
    _, (process,) = extract(*raft, lengths=[12, 6], size=(1080, 1920), mib=12 * 1024, wsl=wsl, spill_mib=wsl * 32768)
    assert process.peak < 12 * GIB


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("size", "machine"),
    [
        ((2160, 3840), {"mib": 11 * 1024}),
        ((1080, 1920), {"mib": 8 * 1024, "taken_mib": 4 * 1024}),
        ((1080, 1920), {**WSL, "mib": 6 * 1024}),
    ],
    ids=["4K", "shared", "wsl"],
)
def test_raft_uses_tiles_on_a_small_gpu(extract: Any, synthetic_checkpoint: Any, size: Any, machine: Any) -> None:
    raft = ["raft", "--weights", synthetic_checkpoint("raft", "raft"), "--num-flow-updates", 2]
    output, (process,) = extract(*raft, "--device", "cuda", "--fast", lengths=[5, 2], size=size, **machine)
    assert process.peak < machine["mib"] * 2**20 and "system RAM" not in output


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("size", "pairs", "mib", "remedy"),
    [((2160, 3840), 1, 143_000, "in tiles"), ((1080, 1920), 10, 81_920, "batch size 10; using 5")],
    ids=["4K", "batch"],
)
def test_raft_volume_beyond_32_bits_counts_as_too_large(
    extract: Any, synthetic_checkpoint: Any, size: Any, pairs: int, mib: int, remedy: str
) -> None:
    raft = ["raft", "--weights", synthetic_checkpoint("raft", "raft"), "--num-flow-updates", 1, "--device", "cuda"]
    options = ["--batch-size", pairs, "--memory-limit", "16GB", "--no-isolate"]
    output, _ = extract(*raft, *options, lengths=[pairs + 1], size=size, mib=mib, capability=90)
    assert remedy in output


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("options", "level"),
    [
        pytest.param([], None, id="default"),
        pytest.param([], "INFO", id="own level"),
        pytest.param(
            ["--verbose"],
            None,
            id="verbose",
            marks=pytest.mark.skipif(torch.__version__ >= "2.15", reason="newer releases log the line only as INFO"),
        ),
    ],
)
def test_allocator_logs_recovered_errors_only_on_request(
    extract: Any, resnet: list[Any], options: list[str], level: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("TORCH_CPP_LOG_LEVEL", raising=False)
    if level:
        monkeypatch.setenv("TORCH_CPP_LOG_LEVEL", level)
    output, (process,) = extract(*resnet, "--device", "cuda:0", "--batch-size", 128, *options, lengths=[128], mib=1024)
    assert process.ooms and ("allocation failed with OOM" in output) == bool(options or level)


@pytest.mark.long
def test_queued_frames_of_tiled_raft_do_not_fill_the_gpu(extract: Any, synthetic_checkpoint: Any) -> None:
    raft = ["raft", "--weights", synthetic_checkpoint("raft", "raft"), "--num-flow-updates", 1, "--batch-size", 128]
    _, (process,) = extract(*raft, "--device", "cuda", lengths=[48], size=(1080, 1920), mib=4096)
    assert process.peak < 4 * GIB


@on_stub()
def test_tiled_lookup_at_4k_waits_once_and_has_bounded_memory() -> None:
    maps = torch.empty(1, 256, 270, 480, device="cuda")
    correlation = modeling_raft.TiledCorrelation(maps, maps, num_levels=4, radius=4)
    target = modeling_raft.coords_grid(maps)

    def count_kernels(positions: Any) -> int:
        before = get_own_counters()
        # The stub returns zeros, so add the positions on the host.
        with mock.patch.object(modeling_raft, "copy_to_host", lambda tensor: copy_to_host(tensor) + positions):
            correlation.look_up(target)
        after = get_own_counters()
        assert (after.sleeps - before.sleeps, after.spins - before.spins) == (1, 0)
        assert after.peak < 2 * GIB
        return after.kernels - before.kernels

    still = np.mgrid[:270, :480][::-1]
    scattered = np.random.default_rng(0).uniform(0, 480, still.shape)
    assert count_kernels(still) < 1000 < count_kernels(scattered)


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("machine", [{"mib": 4096}, {**WSL, "mib": 1024}], ids=["fits", "spills"])
def test_large_crops_of_small_frames(extract: Any, resnet: list[Any], machine: dict[str, int]) -> None:
    crops = ["--crops", 10, "--resize", 512, "--crop-size", 448]  # 24 MB per frame
    output, _ = extract(*resnet, *crops, "--device", "cuda", "--batch-size", 1, lengths=[130], **machine)
    assert ("system RAM" in output) == ("wsl" in machine)


# {feature: settings, and the format that `fast` uses on a T4 and on an A100}
ORIGINAL_MODELS = {
    "clip": ({}, "fp16", "fp16"),
    "i3d": ({"stack_size": 10, "flow_type": "pwc"}, "fp32", "tf32"),
    "pwc": ({"batch_size": 1}, "fp32", "tf32"),  # a graph is captured only if a shape repeats
    "r21d": ({"stack_size": 4}, "fp32", "tf32"),
    "raft": ({"num_flow_updates": 1, "batch_size": 1}, "fp32", "tf32"),
    "resnet": ({}, "fp16", "fp16"),
    "s3d": ({"stack_size": 13}, "fp16", "fp16"),
    "timm": ({"model": "tf_efficientnet_lite0"}, "fp16", "fp16"),
    "vggish": ({}, "fp32", "tf32"),
}
SYNTHETIC_CHECKPOINTS = {
    "ViT-B/32": ("clip", "clip_ViT-B_32"),
    "i3d_rgb": ("i3d", "i3d_rgb"),
    "i3d_flow": ("i3d", "i3d_flow"),
    "pwc_net_sintel": ("pwc", "pwc"),
    "r2plus1d_18_16_kinetics": ("r21d", "r2plus1d_18_16_kinetics"),
    "raft sintel": ("raft", "raft"),
    "resnet50": ("resnet", "resnet50"),
    "s3d": ("s3d", "s3d"),
    "vggish": ("vggish", "vggish"),
}


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("capability", [75, 80], ids=["T4", "A100"])
def test_precision_of_the_original_models(capability: int, synthetic_checkpoint: Any, tmp_path: Path) -> None:
    checkpoints = {model: str(synthetic_checkpoint(*name)) for model, name in SYNTHETIC_CHECKPOINTS.items()}
    on_stub(capability=capability)(check_precisions)(checkpoints=checkpoints, audio=str(write_silence(tmp_path)))


def write_silence(folder: Path) -> Path:
    audio = folder / "silence.wav"
    with wave.open(str(audio), "wb") as file:
        file.setparams((1, 2, 16_000, 0, "NONE", ""))
        file.writeframes(bytes(32_000))
    return audio


def check_precisions(checkpoints: dict[str, str], audio: str) -> None:
    """Extract with each model in each mode, and observe the formats in which its convolutions run."""
    is_a100 = torch.cuda.get_device_capability() == (8, 0)
    observed = set()

    def observe(module: nn.Module, inputs: Any, output: Any) -> None:
        if isinstance(module, nn.Conv2d | nn.Conv3d) and output.is_cuda:
            full = "tf32" if torch.backends.cudnn.allow_tf32 else "fp32"
            observed.add({torch.float32: full, torch.float16: "fp16"}[output.dtype])

    def download(weights: Weights, *, model: str, **options: Any) -> Any:
        return resolve_weights(weights if weights.path else Weights(path=checkpoints[model]), model=model, **options)

    nn.modules.module.register_module_forward_hook(observe)
    model_host.resolve_weights = download
    for feature, (settings, on_t4, on_a100) in ORIGINAL_MODELS.items():
        fast_format = on_a100 if is_a100 else on_t4
        default = "tf32" if is_a100 else "fp32"
        modes = [
            ({}, default),
            ({"runtime": "torch"}, default),
            ({"tf32": False}, "fp32"),
            ({"fast": True}, fast_format),
        ]
        for mode, expected in modes:
            observed.clear()
            captures = get_own_counters().captures
            extractor = load(feature, device="cuda", **settings, **mode)
            frames = np.zeros((settings.get("stack_size", 3) + 1, 128, 128, 3), np.uint8)
            features = extractor.extract(audio) if feature == "vggish" else extractor.extract(frames, source_fps=25)
            recorded = features.record["settings"]
            has_tf32 = recorded["tf32"] or "TF32 convolutions" in str(features.record)
            assert observed == {expected} == {"tf32" if has_tf32 else recorded["precision"]}, (feature, mode)
            assert "fast" in mode or get_own_counters().captures == captures
            for stream in get_core(extractor).all_streams():
                assert (get_runner(extractor, stream).runtime.graphs is not None) == ("fast" in mode), feature
    assert not get_own_counters().illegal
    assert get_own_counters().captures


def extract_with_lite0(num_frames: int, **settings: Any) -> Any:
    videos = {"a": np.zeros((num_frames, 32, 32, 3), np.uint8)}
    (outcome,) = video_features.extract(videos, "tf_efficientnet_lite0", source_fps=1, device="cuda", **settings)
    return outcome


@on_stub(capability=80)
def test_error_in_an_optimization_names_plain_pytorch_which_avoids_it() -> None:
    assert extract_with_lite0(1, fast=True).status == "done"  # checks the GPU's resizing, once per filter
    # Resizing on the GPU, the copy stream, the asynchronous copy to the host, and graphs
    for function in ("Tensor.addcmul_", "Tensor.record_stream", "cuda.Event.synchronize", "cuda.CUDAGraph.replay"):
        error = RuntimeError("CUDA error: unknown error")
        effect = [None, *[error] * 9] if "Graph" in function else error  # the first replay only verifies a graph
        with mock.patch(f"torch.{function}", side_effect=effect):
            failed = extract_with_lite0(6, fast=True, batch_size=1)
            assert failed.error == "RuntimeError" and 'use runtime="torch"' in failed.reason, function
            assert extract_with_lite0(6, fast=True, batch_size=1, runtime="torch").status == "done"


def test_flow_batches_follow_the_frame_size_of_each_video(synthetic_checkpoint: Any) -> None:
    on_stub()(check_flow_batches)(weights=str(synthetic_checkpoint("pwc", "pwc")))


def check_flow_batches(weights: str) -> None:
    def compute(stream: Any, model: Any, size: int, shape: Any, parts: Any) -> Any:
        sizes.append(sum(map(len, parts)))
        return [part.to_embeddings(np.zeros((len(part), 2, 1, 1), np.float32), None) for part in parts]

    extractor = load("pwc", weights=weights, device="cuda")
    for frame_size, expected in [((64, 64), [16]), ((720, 1280), [4] * 4), ((64, 64), [16])]:
        sizes: list[int] = []
        with mock.patch("video_features.extraction.inference.batching.compute_embeddings", compute):
            extractor.extract(np.zeros((17, *frame_size, 3), np.uint8), source_fps=25)
        assert sizes == expected


@on_stub()
def test_only_known_code_is_captured() -> None:
    from transformers import SeamlessM4TFeatureExtractor, Wav2Vec2BertConfig, Wav2Vec2BertModel

    def uses_graphs(feature: Any, source: Any, source_fps: int | None = None, **settings: Any) -> bool:
        captures = get_own_counters().captures
        with TestCase().assertLogs("video_features", "INFO") as logs:
            extractor = load(feature, device="cuda", fast=True, **settings)
        for _ in range(3):
            extractor.extract(source, source_fps=source_fps)
        has_captured = get_own_counters().captures > captures
        assert ("CUDA graphs where they help" in str(logs.output)) == has_captured
        return has_captured

    cuda_graphs.MIN_LAUNCH_FRACTION = 0
    frames = np.zeros((1, 4, 4, 3), np.uint8)
    assert uses_graphs("tf_efficientnet_lite0", frames, 1)
    assert uses_graphs("tf_efficientnet_lite0", frames, 1, pool="mean")
    assert not uses_graphs(nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten()), frames, 1)
    with TemporaryDirectory() as folder:
        config = Wav2Vec2BertConfig(**SMALL, position_embeddings_type="rotary")
        save_random(Path(folder), Wav2Vec2BertModel(config), SeamlessM4TFeatureExtractor())
        assert not uses_graphs("hf_audio", write_silence(Path(folder)), model=folder)
    transparent_models.register(pytest.MonkeyPatch())
    assert not uses_graphs("pixels", frames, 1)  # a plug-in


class OuterProduct(nn.Module):
    def forward(self, batch: torch.Tensor) -> tuple[torch.Tensor, None]:
        return batch[:, :, None] @ batch[:, None, :], None


@pytest.mark.skipif(not hasattr(torch.backends, "python_native"), reason="this PyTorch has no Triton overrides")
@on_stub()
def test_outer_product_needs_no_compiler() -> None:
    triton = torch.backends.python_native.triton

    def multiply() -> None:
        assert TorchRuntime(OuterProduct(), Placement(GPU)).forward([ROW, ROW])[0].shape == (2, 4, 4)
        assert not triton.enabled
        triton.enable()

    with TemporaryDirectory() as headers, mock.patch("sysconfig.get_path", return_value=headers):
        multiply()
        Path(headers, "Python.h").touch()
        with mock.patch.dict(os.environ, {"PATH": ""}, clear=True):
            multiply()
        TorchRuntime(OuterProduct(), Placement(GPU))
        assert triton.enabled  # a user's program that can compile stays as it is
        mark_as_own_process()
        multiply()


@on_stub()
def test_other_threads_leave_the_gpu_alone_during_a_capture() -> None:
    runtime = TorchRuntime(WithHead(nn.Linear(4, 4), None), Placement(GPU, cuda_graphs=True))
    runtime.graphs.min_launch_fraction = 0
    other = load("tf_efficientnet_lite0", device="cuda")
    extractions, launches = [], []

    def start_other(*_: Any) -> None:
        if torch.cuda.is_current_stream_capturing():
            before = get_own_counters().kernels
            extractions.append(thread.submit(other.extract, np.zeros((2, 32, 32, 3), np.uint8), source_fps=1))
            wait(extractions, timeout=0.5)
            launches.append(get_own_counters().kernels - before)

    runtime.model.register_forward_hook(start_other)
    with ThreadPoolExecutor(1) as thread:
        for _ in range(2):
            runtime.forward([ROW])
    assert launches == [0] and len(extractions[0].result()) == 2


class LargeActivations(nn.Module):
    def __init__(self, bytes_per_input: int) -> None:
        super().__init__()
        self._bytes_per_input = bytes_per_input

    def forward(self, batch: torch.Tensor) -> tuple[torch.Tensor, None]:
        allocate(len(batch) * self._bytes_per_input)
        return batch, None


def allocate(num_bytes: int) -> torch.Tensor:
    return torch.empty(num_bytes, dtype=torch.uint8, device="cuda")


def load_large_model(bytes_per_input: int) -> ModelRunner:
    return ModelRunner(ModelSpec("large", lambda: LargeActivations(bytes_per_input), key=""), Placement(GPU))


@on_stub(mib=8 * 1024)
def test_small_tensor_does_not_pin_a_large_block() -> None:
    mark_as_own_process()
    model = load_large_model(6 * GIB)
    encodings = []
    for _ in range(2):
        model([ROW])
        encodings.append(allocate(GIB // 10))


@on_stub(mib=8 * 1024)
def test_garbage_of_a_failed_video_does_not_fail_the_next() -> None:
    gc.disable()
    model = load_large_model(6 * GIB)
    for _ in range(3):
        cycle = [allocate(3 * GIB)]
        cycle.append(cycle)
        del cycle
        model([ROW])


@on_stub(**WSL)
def test_memory_spills_only_if_a_single_input_does_not_fit() -> None:
    mark_as_own_process()
    assert len(load_large_model(3 * GIB)([ROW] * 8)[0]) == 8
    assert 6 * GIB <= get_own_counters().peak < 8 * GIB
    assert len(load_large_model(10 * GIB)([ROW] * 2)[0]) == 2
    assert get_own_counters().peak < 20 * GIB


@on_stub(**WSL)
def test_allocator_of_the_host_process_is_unchanged() -> None:
    load_large_model(GIB)([ROW])
    assert torch.cuda.get_per_process_memory_fraction() == 1
    assert torch.cuda.memory_stats()["max_split_size"] in (0, -1)  # unlimited


@pytest.fixture
def user_options(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTORCH_CUDA_ALLOC_CONF", "max_split_size_mb:1024,per_process_memory_fraction:0.5")


@pytest.mark.usefixtures("user_options")
@on_stub(**WSL)
def test_allocator_options_of_the_user_win() -> None:
    mark_as_own_process()
    with pytest.raises(torch.OutOfMemoryError):
        load_large_model(5 * GIB)([ROW])
    assert torch.cuda.memory_stats()["max_split_size"] == GIB


@on_stub()
def test_graphs_follow_the_shapes_in_bounded_memory() -> None:
    runtime = TorchRuntime(WithHead(nn.Linear(4, 4), None), Placement(GPU, cuda_graphs=True))
    runtime.graphs.min_launch_fraction = 0
    reserved = []
    for size in range(1, 101):
        for _ in range(5):
            runtime.forward([ROW] * size)
        replays = get_own_counters().replays
        runtime.forward([ROW] * size)
        assert get_own_counters().replays == replays + 1
        reserved.append(get_own_counters().reserved)
    assert max(reserved[50:]) <= 1.1 * max(reserved[:50]) and not get_own_counters().illegal


@on_stub()
def test_live_graphs_never_share_a_stream() -> None:
    streams = []

    def model(batch: torch.Tensor) -> torch.Tensor:
        if torch.cuda.is_current_stream_capturing():
            streams.append(torch.cuda.current_stream())
        return batch + 1

    replay = capture_cuda_graph(model, allocate(4))
    for _ in range(70):
        capture_cuda_graph(model, allocate(4))
    assert streams[0] not in streams[1:]
    replay(allocate(4))


@on_stub()
def test_failed_capture_leaves_the_stream_and_the_allocator_usable() -> None:
    with pytest.raises(RuntimeError, match="captur"):
        capture_cuda_graph(lambda batch: batch.sum().item(), allocate(4))
    assert torch.cuda.current_stream() == torch.cuda.default_stream()
    allocate(GIB).record_stream(torch.cuda.Stream())
    torch.cuda.empty_cache()
    assert get_own_counters().reserved < GIB


@on_stub()
def test_channels_last_is_only_for_tensor_cores() -> None:
    for precision, tf32, expected in [("fp32", False, False), ("fp32", True, True), ("bf16", False, True)]:
        runtime = TorchRuntime(nn.Conv2d(3, 4, 3), Placement(GPU, precision=precision, tf32=tf32))
        assert runtime.model.weight.is_contiguous(memory_format=torch.channels_last) == expected


# The modes in which the first convolution is channels-last on an A100, for a model that gains, one that loses, and one
# that declares no preference. benchmarks/README.md has the gains.
CHANNELS_LAST_MODES = {
    ("resnet", "resnet50"): ["default", "tf32", "fp16"],
    ("r21d", "r2plus1d_18_16_kinetics"): ["fp16"],
    ("s3d", "s3d"): ["tf32", "fp16"],
}


@pytest.mark.parametrize(("feature", "model"), CHANNELS_LAST_MODES)
def test_channels_last_follows_the_measured_gain(feature: str, model: str, synthetic_checkpoint: Any) -> None:
    weights, expected = str(synthetic_checkpoint(feature, model)), CHANNELS_LAST_MODES[feature, model]
    on_stub(capability=80)(check_layouts)(feature=feature, weights=weights, expected=expected)


def check_layouts(feature: str, weights: str, expected: list[str]) -> None:
    modes: dict[str, dict[str, Any]] = {
        "default": {},
        "plain": {"runtime": "torch"},
        "fp32": {"precision": "fp32"},
        "tf32": {"tf32": True},
        "fp16": {"precision": "fp16"},
    }
    for mode, settings in modes.items():
        model = get_runner(load(feature, weights=weights, device="cuda", **settings)).runtime.model
        kernel = next(parameter for parameter in model.parameters() if parameter.dim() >= 4)
        assert (kernel.stride(1) == 1) == (mode in expected), mode


@on_stub()
def test_module_may_keep_a_plain_tensor_on_the_gpu() -> None:
    model = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())
    model.mean = torch.ones(3).cuda()
    model.register_forward_hook(lambda module, inputs, colors: colors.cuda() - module.mean)
    features = load(model, device="cuda").extract(np.zeros((2, 8, 8, 3), np.uint8), source_fps=1)
    assert features.embeddings.shape == (2, 3)


@on_stub()
def test_model_that_views_its_feature_map_runs_in_half_precision() -> None:
    model = nn.Conv2d(3, 4, 3)
    model.register_forward_hook(lambda layer, inputs, maps: maps.view(len(maps), -1))
    runtime = TorchRuntime(WithHead(model, None), Placement(GPU, precision="fp16"))
    features, _ = runtime.forward([np.zeros((3, 8, 8), np.float32)] * 2)
    assert features.shape == (2, 4 * 6 * 6)


@on_stub(capability=80)
def test_whisper_decodes_without_spinning_graphs_or_casts_in_fp16() -> None:
    from transformers import WhisperConfig, WhisperForConditionalGeneration

    from video_features.models.speech.decoding import BatchDecoder
    from video_features.models.speech.modeling_speech import Whisper

    launches = {}
    for precision in ("fp32", "bf16", "fp16"):
        model = Whisper(WhisperForConditionalGeneration(WhisperConfig(d_model=48)), alignment_heads=[(0, 0)])
        with TorchRuntime(model, Placement(GPU, precision=precision)).session() as session:
            decoder = BatchDecoder(session, mock.Mock(max_tokens=448), [np.zeros((80, 3000), np.float32)], size=2)
            before = get_own_counters()
            decoder.compute_logits([0] * 10)
        after = get_own_counters()
        assert after.spins == before.spins and not after.captures
        launches[precision] = after.kernels - before.kernels
    assert 0 < launches["fp16"] < 1.1 * launches["fp32"], launches


# Random weights give yes and no too little of the probability for an answer. Workers import the main script too.
ANY_SHARE_ANSWERS = """
from video_features.__main__ import main
from video_features.models import ask

ask.MIN_ANSWER_SHARE = 0
if __name__ == "__main__":
    main()
"""


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("computes", [1, 0])
@pytest.mark.parametrize("precision", ["fp32", "bf16"])
def test_chat_model_takes_one_process_and_one_clip_at_a_time(precision: str, computes: int, tmp_path: Path) -> None:
    from support.models.tiny_vlm import NOISE, NOISE_FPS, QUESTIONS, PlainScript, save_vlm, write_noise

    # SmolVLM drops frames that are all zero, as every tensor is on a stub that computes nothing.
    model = save_vlm(tmp_path / "tiny", "smolvlm" if computes else "internvl")
    videos = [write_noise(tmp_path / f"{shift}.mov", np.roll(NOISE, shift, axis=0)) for shift in range(8)]
    options = ["--model", model, "--prompt", "What?", "--max-tokens", 2, "--stack-size", 1, "--batch-size", 128]
    options += [f"--questions.{name}={text}" for name, text in QUESTIONS.items()]
    options += ["--device", "cuda", "--precision", precision, "-o", tmp_path / "out"]
    (program := tmp_path / "any_share.py").write_text(ANY_SHARE_ANSWERS)
    command = [program, "extract", "caption,ask", *videos, *options]
    output, (process,) = run_python(*command, capability=80, computes=computes)
    assert output.count("done: ") == 2 * len(videos) and not process.illegal and not process.captures
    assert process.peak < 100 * 2**20
    if computes:
        script, clip = PlainScript(model), (NOISE, NOISE_FPS, [12])
        answers, captions = (
            video_features.load_features(tmp_path / "out", video="0.mov", feature=name) for name in ("ask", "caption")
        )
        expected = script.ask(*clip, questions=QUESTIONS.values())
        np.testing.assert_allclose(answers.values["ask"], [expected], atol=1e-4 if precision == "fp32" else 0.05)
        if precision == "fp32":
            assert list(captions.texts) == [script.caption(*clip, prompt="What?", max_tokens=2)]
