"""The default batch size follows the device and the size of the input. The GPUs here compute on the CPU."""

from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest
from torch import Tensor, nn

from support.models.cores import get_core
from video_features.extraction import AudioWindow, ExtractorCore, Stream, Window
from video_features.runtimes import model_runner
from video_features.runtimes.base import Placement
from video_features.runtimes.devices import CPU, Device
from video_features.runtimes.pytorch import TorchRuntime
from video_features.settings import AudioSettings, FrameSettings
from video_features.weights import Weights

GPU, MPS = Device("cuda", 0), Device("mps")


class Recorder(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.sizes: list[int] = []

    def forward(self, batch: Tensor) -> tuple[Tensor, None]:
        self.sizes.append(len(batch))
        return batch.new_zeros(len(batch), 1), None


@pytest.fixture(autouse=True)
def computes_on_cpu(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(model_runner, "create_runtime", lambda spec, _: TorchRuntime(spec.build(), Placement(CPU)))


def make_stream(model: nn.Module, shape: tuple[int, ...], **fields: object) -> Stream:
    item = np.zeros(shape, np.uint8)
    stream = Stream(
        key="zeros",
        model="zeros",
        weights=Weights(path=Path(__file__)),
        build_model=lambda path: model,
        embedding_shape=(1,),
        preprocess=lambda _: item,
        collate=lambda items: items[0],
    )
    return stream.changed(**fields)


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize(
    ("device", "settings", "shape", "fields", "expected"),
    [
        (GPU, {}, (3, 224, 224), {}, 128),
        (GPU, {}, (3, 32, 32), {}, 128),
        (GPU, {}, (3, 512, 512), {}, 32),
        (GPU, {}, (3, 3, 224, 224), {"crops": 3}, 128),
        (GPU, {}, (3, 112, 112), {"window": Window(16, 1)}, 8),
        (GPU, {"batch_size": 40}, (3, 512, 512), {}, 40),
        (MPS, {}, (3, 512, 512), {}, 4),
        (MPS, {}, (3, 32, 32), {"window": Window(100, 1)}, 1),
        (CPU, {}, (3, 32, 32), {}, 1),
        (CPU, {"precision": "bf16"}, (3, 384, 384), {}, 8),
    ],
)
def test_no_batch_of_frames_is_larger_than_its_default(
    device: Device, settings: dict, shape: tuple[int, ...], fields: dict, expected: int
) -> None:
    model = Recorder()
    streams = [make_stream(model, shape, **fields)]
    extractor = ExtractorCore(feature="zeros", settings=FrameSettings(runtime="torch", **settings), streams=streams)
    get_core(extractor).load_on(device)
    model.sizes.clear()  # the first use of a device checks it with a batch of its own
    for _ in range(2):
        extractor.extract(np.zeros((130, 2, 2, 3), np.uint8), source_fps=25)
    assert max(model.sizes) == expected


@pytest.mark.parametrize(
    ("device", "height", "expected"), [(GPU, 240, 16), (GPU, 480, 4), (GPU, 1080, 2), (CPU, 240, 1)]
)
def test_flow_gets_few_pairs(device: Device, height: int, expected: int) -> None:
    stream = make_stream(Recorder(), (1,), window=Window(2, 1), embedding_shape=lambda *size: (2, *size))
    extractor = ExtractorCore(feature="zeros", settings=FrameSettings(runtime="torch"), streams=[stream]).load_on(
        device
    )
    frame = np.zeros((3, height, height * 16 // 9), np.uint8)
    assert get_core(extractor).get_host(stream).choose_batch_size(stream, None, frame) == expected


@pytest.mark.parametrize(
    ("device", "precision", "seconds", "expected"),
    [(GPU, "fp32", 1, 128), (GPU, "fp32", 20, 6), (MPS, "fp32", 20, 1), (CPU, "bf16", 20, 1)],
)
def test_a_second_of_audio_counts_as_a_frame(device: Device, precision: str, seconds: int, expected: int) -> None:
    samples = 16_000 * seconds
    stream = make_stream(Recorder(), (samples,))
    audio = AudioWindow(16_000, Window(), samples, Fraction(seconds))
    settings = AudioSettings(runtime="torch", precision=precision)
    extractor = ExtractorCore(feature="zeros", settings=settings, streams=[stream], audio=audio).load_on(device)
    assert (
        get_core(extractor).get_host(stream).choose_batch_size(stream, None, np.zeros(samples, np.float32)) == expected
    )
