"""GPU decoding gives the same pixels and embeddings as CPU decoding.

All tests but one use a fake GPU: FFmpeg decodes on the CPU, and the frames are then laid out as on a GPU.
"""

from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from support.media.encoded_videos import MATRICES, with_matrix, written
from support.media.packet_loss import lossy
from support.media.yuv_frames import FULL, assert_equal, read, write
from support.mocks.simulated_nvdec import GPU, FakeGpuContext, side_data_of_fake_frames  # noqa: F401
from support.models.cores import get_core
from video_features import MediaError, load
from video_features.cli.demo import packaged_video
from video_features.extraction import ExtractorCore
from video_features.media import ReadOptions, iter_samples, open_source
from video_features.media.video import nvdec
from video_features.runtimes import pytorch
from video_features.runtimes.base import Placement
from video_features.runtimes.devices import CPU, Device


@pytest.fixture
def gpu(monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[str]]:
    """Call it to plug in a GPU. Returns the codecs of the streams that it has decoded."""

    def plug_in(fails_at: int | None = None) -> list[str]:
        codecs: list[str] = []

        def context_on(gpu: int, container: Any, stream: Any) -> FakeGpuContext:
            assert gpu == GPU
            codecs.append(stream.codec_context.name)
            with container.reopen() as again:
                return FakeGpuContext(again.handle.streams[stream.index].codec_context, fails_at)

        monkeypatch.setattr(nvdec, "create_gpu_context", context_on)
        return codecs

    return plug_in


FILES: dict[str, Callable[[Path], Path]] = {
    "b frames": lambda path: written(path / "a.mp4"),
    "hevc": lambda path: written(path / "a.mkv", codec="libx265", options={"x265-params": "log-level=none"}),
    "full range": lambda path: write(path / "a.mkv", (34, 52), "yuvj420p", codec="libx264", levels=FULL),
    "tagged": lambda path: write(path / "a.mkv", (34, 52), codec="libx264", tag="bt709"),
    "interlaced": lambda path: write(path / "a.mkv", (32, 48), codec="libx264", options={"x264opts": "bff=1"}),
    "damaged": lambda path: lossy(path / "a"),
    "turned": lambda path: with_matrix(
        write(path / "plain.mp4", (34, 52), codec="libx264"), path / "a.mp4", MATRICES["clockwise"][0]
    ),
}


OPTIONS: list[dict[str, Any]] = [{}, {"colours": "tagged"}, {"deinterlace": True}, {"shorter_side": 20}]


@pytest.mark.sample(quick=6, ci=6)
@pytest.mark.parametrize(
    ("name", "options"),
    [*((name, options) for name in FILES for options in OPTIONS if name != "damaged"), ("damaged", {})],
    ids=str,
)
def test_gpu_frames_match_cpu_frames(
    tmp_path: Path, gpu: Callable[..., list[str]], name: str, options: dict[str, Any]
) -> None:
    path, codecs = FILES[name](tmp_path), gpu()
    found = read(path, **options, gpu=GPU)
    assert len(codecs) == 1
    if (planes := found[0].planes()) is not None:
        assert isinstance(planes.y, torch.Tensor) != ("deinterlace" in options)
    assert_equal(found, read(path, **options))


@pytest.mark.skipif(not torch.cuda.is_available(), reason="needs an NVIDIA GPU")
@pytest.mark.usefixtures("real_gpus")
@pytest.mark.parametrize("name", ["bikes", "carphone_pristine"])
def test_a_real_gpu(name: str) -> None:
    found = read(packaged_video(name), gpu=0)
    assert all((planes := frame.planes()) is not None and planes.y.device.type == "cuda" for frame in found)
    assert_equal(found, read(packaged_video(name)))


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("rate", [{}, {"extraction_fps": 2}], ids=str)
def test_gpu_embeddings_match_cpu_embeddings(
    bikes: Path,
    synthetic_checkpoint: Callable[[str, str], Path],
    gpu: Callable[..., list[str]],
    monkeypatch: pytest.MonkeyPatch,
    rate: dict[str, Any],
) -> None:
    settings: dict[str, Any] = {"model_name": "resnet18", "weights": synthetic_checkpoint("resnet", "resnet18"), **rate}
    part = {"start_seconds": 4.0, "end_seconds": 4.2 if not rate else 9.0}
    expected = load("resnet", device="cpu", **settings).extract(bikes, **part).values["resnet"]
    codecs = gpu()
    monkeypatch.setattr(pytorch, "PREPROCESSING_DEVICES", ["cpu"])
    monkeypatch.setattr(ExtractorCore, "placement", lambda self, device: Placement(CPU))
    extractor = get_core(load("resnet", device="cpu", decoder="nvdec", **settings)).load_on(Device("cuda", GPU))
    found = extractor.extract(bikes, **part).values["resnet"]
    assert codecs and len(found) and found.any() and np.array_equal(found, expected)


@pytest.mark.parametrize("fails_at", [4, 60])
def test_cpu_takes_over_when_the_gpu_fails(tmp_path: Path, gpu: Callable[..., list[str]], fails_at: int) -> None:
    path = written(tmp_path / "a.mp4")
    codecs = gpu(fails_at)
    with open_source(path) as source:
        found = list(iter_samples(source, source.frame_track(ReadOptions(gpu=GPU))))
        warnings = source.warnings.texts()
    assert codecs == ["h264"]
    assert_equal(found, read(path))
    assert warnings == ("the GPU failed (Cannot allocate memory); the CPU decodes the rest of the video",)


def test_unsupported_format_is_logged_once(
    tmp_path: Path, gpu: Callable[..., list[str]], caplog: pytest.LogCaptureFixture
) -> None:
    path = write(tmp_path / "a.mkv", (32, 48), "yuv420p10le", codec="ffv1")
    codecs = gpu()
    for _ in range(2):
        assert_equal(read(path, gpu=GPU), read(path))
    assert not codecs
    assert [record.getMessage() for record in caplog.records] == [
        'decoder="nvdec": the CPU decodes some videos in ffv1 (yuv420p10le): '
        "the GPU cannot decode them, or not to the same values"
    ]


@pytest.mark.skipif(torch.cuda.is_available(), reason="needs a machine without a GPU")
def test_missing_driver_is_logged_once(
    carphone: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(torch.cuda, "device", nullcontext)
        patch.setattr(torch, "zeros", lambda size, device: None)
        found = read(carphone, gpu=0)
    assert_equal(found, read(carphone))
    (line,) = caplog.messages
    assert line.endswith("FFmpeg cannot use the GPU; update NVIDIA's driver")


def test_missing_decoder_library_is_explained(
    carphone: Path, gpu: Callable[..., list[str]], caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    gpu(fails_at=1)
    monkeypatch.setattr(nvdec, "NVDEC_LIBRARY", "libnothing.so")
    assert_equal(read(carphone, gpu=GPU), read(carphone))
    (line,) = caplog.messages
    assert "libnothing.so is missing; install" in line and line.endswith("CAPABILITIES=compute,utility,video")


def test_missing_gpu_is_logged_once(bikes: Path, caplog: pytest.LogCaptureFixture, installed_families: None) -> None:
    embeddings = [
        load("colour", device="cpu", decoder=decoder).extract(bikes, end_seconds=1).values["colour"]
        for decoder in ("cpu", "nvdec", "nvdec")
    ]
    assert len(embeddings[0]) and all(np.array_equal(embeddings[0], others) for others in embeddings)
    assert [record.getMessage() for record in caplog.records if "nvdec" in record.getMessage()] == [
        'decoder="nvdec": the CPU decodes all videos, as no model runs on an NVIDIA GPU'
    ]


def test_damage_detection_uses_the_cpu(
    tmp_path: Path,
    gpu: Callable[..., list[str]],
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    installed_families: None,
) -> None:
    codecs = gpu()
    monkeypatch.setattr(ExtractorCore, "placement", lambda self, device: Placement(CPU))
    extractor = get_core(load("colour", device="cpu", decoder="nvdec", damaged="fail")).load_on(Device("cuda", GPU))
    with pytest.raises(MediaError, match="is damaged"):
        extractor.extract(FILES["damaged"](tmp_path))
    assert not codecs and 'the CPU decodes all videos, as damaged="fail" has to detect' in caplog.text
