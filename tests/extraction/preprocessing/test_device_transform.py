"""Preprocessing in PyTorch is bit-identical to FFmpeg, PIL and NumPy."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from fractions import Fraction
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any
from unittest import mock

import av
import numpy as np
import pytest
import torch
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from plugins import colour
from support.models.cores import get_core
from support.platforms import IS_X86
from support.warning_lists import assert_warnings
from video_features import load
from video_features.cli.demo import packaged_video
from video_features.extraction import ImageTransform, Stream, Window, WithHead, as_clip
from video_features.extraction.inference.model_host import ModelHost
from video_features.extraction.preprocessing import device_transform, resizing
from video_features.extraction.preprocessing.device_transform import DeviceTransform, matches_cpu
from video_features.media import Frame, iter_frames, open_source
from video_features.media.rendering.frame_converter import get_yuv_planes
from video_features.media.rendering.render_plan import RenderPlan
from video_features.media.source import LazyFrame
from video_features.models import i3d, i3d_resnet50, r21d, raft, s3d, slowfast, synchformer, videomae_v2
from video_features.runtimes import pytorch
from video_features.runtimes.base import Placement
from video_features.runtimes.devices import Device
from video_features.runtimes.memory_budget import get_memory_budget
from video_features.weights import Weights

CPU = torch.device("cpu")
SIGNED = tuple((np.arange(256, dtype=np.float32) * 2 / 255 - 1).tolist())
TRANSFORMS = {
    "r21d": r21d.R2Plus1D.transform,
    "s3d": s3d.S3D.transform,
    "i3d": i3d.preprocess_rgb,
    "i3d_resnet50": i3d_resnet50.I3DResNet50.transform,
    "slowfast": slowfast.preprocess,
    "synchformer": synchformer.Synchformer.transform,
    "videomae_v2": videomae_v2.VideoMaeV2.transform,
    "flow": ImageTransform(resize=(128,), longest=1.0, keeps_levels=True),
    "torchvision_video": ImageTransform(resize=(128, 171), interpolation="", rounds_levels=True, crop=(112, 112)),
    "a timm border": ImageTransform(resize=(96, 128), longest=1.0, crop=(96, 128), fill=(1, 2, 3)),
    "a processor": ImageTransform(resize=(64,), crop=(63, 63), rounds_centre_down=True, values=(SIGNED,)),
    "ten crops": ImageTransform(resize=(70,), crop=(64, 63), crops=10, mean=(0.4, 0.5, 0.6), std=(0.2, 0.3, 0.3)),
    "three crops": replace(slowfast.preprocess, crops=3),
    "as they are": ImageTransform(),
}
sides = st.integers(1, 400)
MAX_ASPECT = 8  # 1×400 would be resized to 26 megapixels


def assert_equal(transform: ImageTransform, frames: list[Frame]) -> None:
    found = torch.stack(DeviceTransform(transform, CPU)(frames))
    expected = np.stack([transform(frame.rgb) for frame in frames])
    assert found.dtype == (torch.uint8 if transform.keeps_levels else torch.float32)
    assert np.array_equal(found.numpy(), expected)


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("name", TRANSFORMS)
@settings(max_examples=15, deadline=None)
@given(height=sides, width=sides)
@example(height=568, width=320)  # s3d: the scaled side is 223
@example(height=300, width=224)  # one axis keeps its size
def test_matches_cpu_for_any_image_size(name: str, height: int, width: int) -> None:
    height, width = min(height, MAX_ASPECT * width), min(width, MAX_ASPECT * height)
    assume(min(TRANSFORMS[name].size(height, width)) > 0)  # timm rounds the shorter side of a narrow image to 0
    images = np.random.default_rng(height * width).integers(0, 256, (2, height, width, 3), np.uint8)
    with open_source(images, fps=1) as source:
        assert_equal(TRANSFORMS[name], list(iter_frames(source)))


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("name", ["bikes", "bigbuckbunny", "carphone_pristine"])
def test_matches_cpu_on_real_videos(name: str) -> None:
    with open_source(packaged_video(name)) as source:
        frames = list(islice(iter_frames(source), 0, 60, 20))
    assert all(frame.planes() is not None for frame in frames)
    assert_equal(TRANSFORMS["synchformer"], frames)


def test_matches_cpu_on_mixed_image_sizes() -> None:
    sizes = [(60, 80), (60, 80), (90, 70)]
    images = [np.random.default_rng(0).integers(0, 256, (*size, 3), np.uint8) for size in sizes]
    frames = [Frame(Fraction(k), Fraction(k + 1), partial(images.__getitem__, k)) for k in range(3)]
    assert_equal(ImageTransform(resize=(50,), crop=(40, 40)), frames)


class UpsideDown(ImageTransform):
    """A plug-in's transform, which the device does not reproduce."""

    def __call__(self, rgb: Any) -> Any:
        return super().__call__(rgb[::-1])


class Negative(ImageTransform):
    """A plug-in's transform that works on arrays and tensors."""

    def prepared(self, pictures: Any) -> Any:
        return super().prepared(255 - pictures)


@pytest.mark.parametrize(
    ("preprocess", "collate", "reason"),
    [
        (ImageTransform(), as_clip, None),
        (Negative(crop=(8, 8)), as_clip, None),
        (ImageTransform(), partial(np.stack, axis=1), "collate"),
        (UpsideDown(), as_clip, "different values"),
        (np.transpose, as_clip, "not an ImageTransform"),
    ],
)
def test_fallback_to_the_cpu_is_logged_with_its_reason(
    preprocess: Callable[..., Any],
    collate: Callable[..., Any],
    reason: str | None,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level("DEBUG", "video_features")
    monkeypatch.setattr(pytorch, "PREPROCESSING_DEVICES", ["cpu"])
    weights = Weights(path=Path(__file__))
    stream = Stream(
        key="mean",
        model="mean",
        weights=weights,
        build_model=lambda path: WithHead(torch.nn.Identity(), head=None),
        embedding_shape=(3,),
        preprocess=preprocess,
        window=Window(4),
        collate=collate,
    )
    host = ModelHost(stream)
    host.load(Placement(Device("cpu")), "")
    assert (host.device_transform is not None) == (reason is None)
    messages = [record.getMessage() for record in caplog.records if record.module == "model_host"]
    reasons = [] if reason is None else [reason]
    assert_warnings(messages, *reasons)


class TrafficCounter(TorchDispatchMode):
    """Counts PyTorch's operations other than views, and the bytes that they read and write."""

    operations = num_bytes = 0

    def __torch_dispatch__(self, function: Any, types: Any, arguments: Any = (), options: Any = None) -> Any:
        result = function(*arguments, **(options or {}))
        if not function.is_view:
            read = [result] if function is torch.ops.aten.index_select.default else tree_leaves(arguments)
            self.operations += 1
            self.num_bytes += sum(leaf.nbytes for leaf in [*read, result] if isinstance(leaf, torch.Tensor))
        return result


@pytest.mark.skipif(not IS_X86, reason="elsewhere, FFmpeg converts the colors")
def test_traffic_of_a_1080p_frame_for_clip() -> None:
    planes = get_yuv_planes(av.VideoFrame(1920, 1080, "yuv420p"), RenderPlan())
    frame = Frame(Fraction(0), Fraction(1), LazyFrame(pytest.fail, lambda: planes))
    transform = DeviceTransform(ImageTransform(resize=(224,), interpolation="bicubic", crop=(224, 224)), CPU)
    transform([frame])  # uploads the constants
    spy = mock.patch.object(device_transform, "stack_on_device", wraps=pytorch.stack_on_device)
    with spy as upload, TrafficCounter() as counter:
        transform([frame])
    taps = 21  # bicubic spans 4 output pixels, each of 1080 / 224 source pixels
    pixels = 1080 * (1080 + taps)
    assert sum(plane.nbytes for call in upload.call_args_list for plane in call.args[1]) <= 1.5 * pixels
    # A tap copies a byte, reads it, and updates an int32. The budget for all other steps is 120 bytes per pixel.
    resizing_bytes = taps * 3 * 224 * (1080 + 224) * (2 + 1 + 8)
    assert resizing_bytes < counter.num_bytes <= resizing_bytes + 120 * pixels
    assert counter.operations <= 2 * taps + 30


def test_preprocessing_batch_is_split_when_out_of_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(device: torch.device, planes: Sequence[Any]) -> torch.Tensor:
        if len(planes) > 2:  # U and V of one frame
            raise torch.OutOfMemoryError("CUDA out of memory")
        return pytorch.stack_on_device(device, planes)

    monkeypatch.setattr(device_transform, "stack_on_device", refuse)
    with open_source(packaged_video("carphone_pristine")) as source:
        assert_equal(TRANSFORMS["synchformer"], list(islice(iter_frames(source), 3)))


@pytest.mark.parametrize(("size", "chunks"), [((360, 640), [64, 6]), ((480, 640), [16, 16, 16, 16, 6])])
def test_small_frames_are_preprocessed_in_larger_chunks(
    size: tuple[int, int], chunks: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pytorch, "PREPROCESSING_DEVICES", ["cpu"])
    monkeypatch.setattr(get_memory_budget(), "limit", 4 * 2**30)
    colour.change_stream(
        monkeypatch,
        preprocess=ImageTransform(crop=(1, 1), keeps_levels=True),
        build_model=lambda path: WithHead(torch.nn.Flatten(), head=None),
        embedding_shape=(3,),
    )
    extractor = colour.Colour.build(colour.Colour.Settings(), predict=False).load_on(Device("cpu"))
    colors = np.arange(70 * 3, dtype=np.uint8).reshape(70, 3)
    with mock.patch.object(device_transform, "stack_on_device", wraps=pytorch.stack_on_device) as upload:
        features = extractor.extract(np.broadcast_to(colors[:, None, None], (70, *size, 3)), source_fps=1)
    assert np.array_equal(features.values["colour"], colors)
    sizes = [len(call.args[1]) for call in upload.call_args_list if call.args[1][0].shape == (1, 1, 3)]
    assert sorted(sizes) == sorted(chunks)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("feature", ["resnet", "r21d", "raft"])
def test_embeddings_do_not_depend_on_the_preprocessing_device(
    feature: str,
    bikes: Path,
    small_r21d: Path,
    synthetic_checkpoint: Callable[[str, str], Path],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    settings: dict[str, Any] = {
        "resnet": {"model": "resnet18", "weights": synthetic_checkpoint("resnet", "resnet18")},
        "r21d": {"weights": small_r21d, "stack_size": 4},
        "raft": {"weights": synthetic_checkpoint("raft", "raft"), "side_size": 128, "num_flow_updates": 1},
    }[feature]
    results = []
    for devices in ([], ["cpu"]):
        monkeypatch.setattr(pytorch, "PREPROCESSING_DEVICES", devices)
        extractor = load(feature, device="cpu", **settings)
        assert (get_core(extractor).get_host(get_core(extractor).streams[0]).device_transform is not None) == bool(
            devices
        )
        results.append(extractor.extract(bikes, end_seconds=0.2).values[feature])
    assert len(results[0]) and results[0].any() and np.array_equal(*results)


@pytest.mark.parametrize("name", TRANSFORMS)
def test_image_transforms_run_on_the_device(name: str) -> None:
    assert matches_cpu(TRANSFORMS[name], CPU)


def test_transform_that_rejects_small_frames_still_runs_on_the_device() -> None:
    assert matches_cpu(raft.RaftTransform(keeps_levels=True), CPU)


def test_different_pil_axis_order_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resizing, "PIL_MAY_RESIZE_HEIGHT_FIRST", not resizing.PIL_MAY_RESIZE_HEIGHT_FIRST)
    assert not matches_cpu(ImageTransform(resize=(200,), crop=(199, 199)), CPU)


def test_different_ffmpeg_color_conversion_is_detected(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "video_features")
    with open_source(packaged_video("carphone_pristine")) as source:
        frames = list(islice(iter_frames(source), 2))
    monkeypatch.setattr(device_transform, "to_rgb_bt601", lambda frame, _: frame.to_rgb(src_colorspace="ITU709"))
    device_transform.matches_ffmpeg_colors.cache_clear()
    assert not device_transform.matches_ffmpeg_colors(CPU)
    assert "RGB on the CPU" in caplog.text
    assert_equal(TRANSFORMS["synchformer"], frames)
    device_transform.matches_ffmpeg_colors.cache_clear()
