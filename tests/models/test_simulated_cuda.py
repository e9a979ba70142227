"""Every model runs on a simulated GPU, in full and half precision, on its family's preprocessed input."""

import pkgutil
from collections.abc import Callable
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch
from torch import Tensor, nn
from torch.nn.functional import grid_sample
from torch.overrides import TorchFunctionMode
from torchvision.models import get_model

from support.mocks.simulated_cuda import GPU, simulated_cuda
from support.models import (
    tiny_embeddinggemma,
    tiny_hf_audio,
    tiny_hf_image,
    tiny_hf_video,
    tiny_pe_av,
)
from support.models.cores import get_core, get_runner
from support.models.family_cases import FAMILIES
from support.models.family_extractors import (
    CASES,
    FRAME,
    extractor,
    make_input,
    name_case,
)
from video_features import Extractor, models
from video_features.extraction import Stream, WithHead
from video_features.extraction.inference.batching import collate_crop
from video_features.extraction.probing import device_check
from video_features.models.raft import modeling_raft as raft
from video_features.models.registry import NOT_FAMILIES
from video_features.runtimes.base import Placement
from video_features.runtimes.devices import CPU
from video_features.runtimes.pytorch import TorchRuntime, make_contiguous

__all__ = ["extractor"]

pytestmark = [pytest.mark.slow, tiny_hf_audio.IGNORE_EMPTY_MEL_FILTER]

BATCH_SIZE = 2
hf_video, hf_image, hf_audio = tiny_hf_video.checkpoint, tiny_hf_image.checkpoint, tiny_hf_audio.checkpoint
pe_av, embeddinggemma = tiny_pe_av.checkpoint, tiny_embeddinggemma.checkpoint


def run_on_gpu(extractor: Extractor, stream: Stream, item: Any, precision: str) -> npt.NDArray[np.float32]:
    """Return the first output of a forward pass on the simulated GPU."""
    runtime = TorchRuntime(get_runner(extractor, stream).runtime.model, Placement(GPU, precision=precision))  # type: ignore[attr-defined]
    prepared = np.asarray(stream.preprocess(item))
    items: Any = [prepared] * stream.window.size
    if stream.encodes:
        items, _ = runtime.encode(items)
    features, logits = runtime.forward([collate_crop(stream, items, crop=0)] * BATCH_SIZE)
    if stream.labels is not None:
        head = get_runner(extractor, stream).head
        assert (logits if head is None else head(logits)).shape == (BATCH_SIZE, len(stream.labels))
    assert len(features) == BATCH_SIZE
    return np.asarray(stream.postprocess(features, prepared.shape))[0]


class DenseWeightsOnly(TorchFunctionMode):
    """Rejects a slice as the weights of a convolution or a linear layer: before 2.14, MPS ignores its strides."""

    def __torch_function__(self, function: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if getattr(function, "__name__", "").startswith(("conv", "linear")):
            weight = args[1] if len(args) > 1 else kwargs["weight"]
            assert weight.is_contiguous(), f"strided weights {weight.shape}"
        return function(*args, **(kwargs or {}))


with_every_case = pytest.mark.parametrize("extractor", CASES, ids=name_case, indirect=True)


@pytest.mark.sample(ci=4)
@with_every_case
def test_every_model_runs_in_half_precision(extractor: Extractor) -> None:
    """Autocast treats fp16 like bf16, and the next test runs every model in fp32."""
    for stream in get_core(extractor).streams:
        value = make_input(extractor)
        with simulated_cuda():
            for link in stream.chain():
                value = run_on_gpu(extractor, link, value, "bf16")
        expected = stream.output_shape(*FRAME.shape[:2]) if callable(stream.output_shape) else stream.output_shape
        assert (stream.join or value.shape[-len(expected) :] == expected) and value.dtype == np.float32


@pytest.mark.sample(ci=4)
@with_every_case
def test_every_model_takes_the_input_of_the_device_check(extractor: Extractor, monkeypatch: pytest.MonkeyPatch) -> None:
    def create_runtime(spec: Any, placement: Placement) -> TorchRuntime:
        (stream,) = [stream for stream in get_core(extractor).all_streams() if spec.key.startswith(f"{stream.key} ")]
        runtime = TorchRuntime(get_runner(extractor, stream).runtime.model, Placement(GPU))
        make_contiguous(runtime.model)  # as on MPS
        return runtime

    def run_on_gpu_only(stream: Stream, spec: Any, device: Any, items: Any) -> Any:
        if device == GPU:
            outputs[stream.key] = run_batch(stream, spec, device, items)
        return outputs[stream.key]

    outputs, run_batch = {}, device_check._run_batch
    monkeypatch.setattr(device_check, "_run_batch", run_on_gpu_only)
    monkeypatch.setattr("video_features.runtimes.model_runner.create_runtime", create_runtime)
    monkeypatch.setattr("video_features.extraction.probing.device_check.write_cache_entry", lambda *_: None)
    with simulated_cuda(), DenseWeightsOnly():
        assert get_core(extractor)._find_device_fault(GPU) is None


def test_every_family_is_covered() -> None:
    names = {module.name for module in pkgutil.iter_modules(models.__path__) if not module.name.startswith("_")}
    assert set(FAMILIES) == names - set(NOT_FAMILIES), "see tests/support/models/family_cases.py"
    others = {"ask", "caption", "speech", "quality"}  # `quality` has no model, and test_cuda_stub.py covers the rest
    covered = {feature for feature, *_ in CASES}
    assert covered == set(FAMILIES) - others, "add `variants` in tests/support/models/family_cases.py"


class Planted(nn.Module):
    """A convolution, followed by a bug that only shows on a GPU."""

    def __init__(self, fault: Callable[[Tensor], Tensor]) -> None:
        super().__init__()
        self.convolution, self._fault = nn.Conv2d(3, 4, 3), fault

    def forward(self, batch: Tensor) -> Tensor:
        return self._fault(self.convolution(batch))


def multiplied(maps: Tensor) -> Tensor:
    with torch.autocast(maps.device.type, enabled=False):
        return maps @ torch.ones(6, 2, device=maps.device)


def sampled_often(maps: Tensor) -> Tensor:
    return grid_sample(maps.new_zeros(65536, 1, 2, 2), maps.new_zeros(65536, 1, 1, 2), align_corners=True)


@pytest.mark.parametrize(
    ("fault", "precision", "message"),
    [
        (lambda maps: maps + torch.ones(1, 4, 1, 1), "fp32", "two devices, cuda:0 and cpu"),
        (lambda maps: maps + torch.ones(1, 4, 1, 1).to(maps.device), "fp32", "copies from the CPU"),
        (lambda maps: maps.view(len(maps), -1), "fp16", "view"),
        (multiplied, "fp16", "float16 but found torch.float32"),
        (sampled_often, "fp32", "CUDNN_STATUS_NOT_SUPPORTED"),
    ],
    ids=["device", "copy", "layout", "dtype", "cudnn"],
)
def test_simulation_detects_gpu_only_bugs(fault: Callable[[Tensor], Tensor], precision: str, message: str) -> None:
    frames = [np.zeros((3, 8, 8), np.float32)] * BATCH_SIZE
    model = WithHead(Planted(fault), None)
    TorchRuntime(model, Placement(CPU)).forward(frames)
    with simulated_cuda(), pytest.raises((RuntimeError, ValueError), match=message):
        TorchRuntime(model, Placement(GPU, precision=precision)).forward(frames)


def test_raft_samples_large_batches_in_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    model = raft.Raft(get_model("raft_small", weights=None), updates=1)
    with simulated_cuda():
        runtime = TorchRuntime(model, Placement(GPU))
        frames, _ = runtime.encode([np.zeros((3, 720, 1280), np.uint8)] * 2)
        assert runtime.forward([frames] * 5)[0].shape == (5, 2, 720, 1280)  # 72,000 correlation maps
    torch.manual_seed(0)
    runtime = TorchRuntime(raft.Raft(get_model("raft_small", weights=None), updates=2), Placement(CPU))
    frames, _ = runtime.encode([*np.random.default_rng(0).integers(0, 256, (3, 3, 128, 136), np.uint8)])
    pairs = [frames[:2], frames[1:]]
    expected, _ = runtime.forward(pairs)
    monkeypatch.setattr(raft, "MAX_GRID_SAMPLE_BATCH", 200)  # of 544
    assert np.array_equal(runtime.forward(pairs)[0], expected) and np.abs(expected).max() > 0.1
