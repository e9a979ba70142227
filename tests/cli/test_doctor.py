"""`video-features doctor` reports the environment, runs models, and fails if one does not work."""

import importlib.metadata
import itertools
import platform
import re
import sys
import types
from functools import partial

import numpy as np
import pytest
import torch
from click.testing import CliRunner

from support.media.spoken_audio import download_whisper_tiny
from support.mocks.simulated_cuda import GPU
from support.mocks.simulated_nvdec import FakeGpuContext, FakeGpuFrame, side_data_of_fake_frames  # noqa: F401
from support.models.light_video_model import Means
from support.models.random_checkpoints import SMALL, save_random
from video_features.cli.main import cli
from video_features.errors import WeightsError
from video_features.extraction.preprocessing.device_transform import DeviceTransform
from video_features.media.video import nvdec
from video_features.models.r21d import R2Plus1D
from video_features.models.speech.modeling_speech import Whisper
from video_features.runtimes import devices, graph_safety, model_runner
from video_features.runtimes.base import Placement, map_leaves
from video_features.runtimes.cuda_graphs import CudaGraphRunner
from video_features.runtimes.devices import CPU, Device
from video_features.runtimes.graph_safety import STATELESS_NAMES
from video_features.runtimes.pytorch import TorchRuntime
from video_features.storage.caches.disk_cache import cache_folder

LITE0 = ("timm", "--model", "tf_efficientnet_lite0")


def doctor(*arguments):
    return CliRunner().invoke(cli, ["doctor", *map(str, arguments)])


def test_the_report_has_what_a_bug_report_needs():
    result = doctor()
    assert result.exit_code == 0 and "error" not in result.output
    versions = [f"{name} {importlib.metadata.version(name)}" for name in ("torch", "av", "openvino")]
    for fact in (platform.python_version(), *versions, "CPU (", "h264", str(cache_folder())):
        assert fact in result.output


def test_missing_extras_and_broken_parts_are_reported(monkeypatch):
    version = importlib.metadata.version
    monkeypatch.setattr(importlib.metadata, "version", lambda name: version("absent" if name == "ray" else name))
    monkeypatch.delattr("av.codecs_available")
    output = doctor().output
    assert re.search(r"not installed: .*\bray\b", output) and re.search(r"decoders +error: AttributeError", output)
    assert "converted models" in output


def test_core_libraries_are_judged(monkeypatch, replace_versions):
    replace_versions({"av": "15.1.0", "torchvision": "0.26.0a0+nv"})
    monkeypatch.setitem(sys.modules, "budoux", None)
    output = doctor().output
    assert re.findall(r"(\S+ \S+) is installed, but", output) == ["av 15.1.0"]
    assert "budoux cannot be imported" in output


def test_an_extra_is_missing_without_the_packages_that_it_includes(replace_versions):
    replace_versions({"transformers": None, "s3fs": None})
    missing = doctor().output.partition("not installed: ")[2].splitlines()[0].split(", ")
    assert {"transformers", "speech", "remote"} <= set(missing)


def test_an_extra_that_is_too_old_or_cannot_be_imported_does_not_work(monkeypatch, replace_versions):
    replace_versions({"transformers": "4.40.0"})
    monkeypatch.setitem(sys.modules, "openpyxl", None)
    output = doctor().output
    assert re.search(r"transformers does not work: it needs transformers>=[\d.]+, found 4.40.0", output)
    assert "xlsx does not work: openpyxl cannot be imported" in output and "xlsx: " not in output


def test_plain_opencv_serves_quality_but_not_tvl1(monkeypatch, replace_versions):
    monkeypatch.setitem(sys.modules, "cv2", types.ModuleType("cv2"))
    replace_versions({"opencv-contrib-python-headless": "4.10.0"})
    assert "tvl1 does not work" in doctor().output
    replace_versions({"opencv-contrib-python-headless": None, "opencv-python": "4.10.0"})
    output = doctor().output
    assert "quality: opencv-python 4.10.0" in output and re.search(r"not installed: .*tvl1", output)


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_a_model_runs_on_a_generated_clip():
    result = doctor(*LITE0, "--device", "cpu")
    assert result.exit_code == 0
    assert re.search(r"timm +ok: tf_efficientnet_lite0 → timm \(\d+, 1280\) with openvino", result.output)


@pytest.mark.long
@pytest.mark.slow
def test_the_clip_is_long_enough_for_video_and_audio_models(small_r21d, vggish_weights):
    assert "r21d (1, 512)" in doctor("r21d", "--weights", small_r21d).output
    assert "vggish (1, 128)" in doctor("vggish", "--weights", vggish_weights).output


@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_a_fallback_from_openvino_is_a_failure(monkeypatch, tmp_path):
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    monkeypatch.delattr(torch.export, "export")
    result = doctor(*LITE0, "--device", "cpu")
    assert result.exit_code == 1
    assert re.search(r"FAILED: .*tf_efficientnet_lite0: OpenVINO cannot run the model \(.*'export'", result.output)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_fallbacks_of_preprocessing_and_tokenizer_are_reported(tmp_path):
    transformers = pytest.importorskip("transformers")
    text = {**SMALL, "vocab_size": 400, "max_position_embeddings": 20}
    config = transformers.SiglipConfig(text_config=text, vision_config={**SMALL, "image_size": 32, "patch_size": 8})
    size, crop = {"shortest_edge": 32, "longest_edge": 64}, {"height": 32, "width": 32}
    processor = transformers.CLIPImageProcessor(size=size, crop_size=crop)
    folder = save_random(tmp_path, transformers.SiglipModel(config), processor)
    (folder / "vocab.json").write_text("{}")
    transformers.ByT5Tokenizer().save_pretrained(folder)  # written in Python, so it cannot be converted
    result = doctor("hf_image", "--model", folder, "--device", "cpu")
    failure = result.output.partition("FAILED")[2]
    assert result.exit_code == 1
    assert "CLIPImageProcessor is not supported (it limits the longer side" in failure
    assert "its tokenizer is not supported (ByT5Tokenizer" in failure


@pytest.mark.long
@pytest.mark.slow
def test_the_other_models_are_checked_after_one_has_failed(monkeypatch, tmp_path):
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    damaged = tmp_path / "hub" / "checkpoints" / "resnet50-0676ba61.pth"
    damaged.parent.mkdir(parents=True)
    damaged.write_bytes(b"damaged")
    result = doctor("resnet", "shots")
    assert result.exit_code == 1
    assert re.search(r"resnet +FAILED: .*damaged", result.output) and re.search(r"shots +ok: ", result.output)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [(["resnit"], "did you mean resnet"), (["resnet", "clip", "--model", "RN50"], "exactly one FEATURE")],
)
def test_usage_errors_come_before_any_work(arguments, message):
    result = doctor(*arguments)
    assert result.exit_code == 2 and message in result.output and "python" not in result.output


def add_text_encoder(monkeypatch, load_text_encoder):
    get_fields = R2Plus1D.get_stream_fields
    monkeypatch.setattr(
        R2Plus1D, "get_stream_fields", lambda self: {**get_fields(self), "load_text_encoder": load_text_encoder}
    )


def load_without_tokenizer(path):
    raise WeightsError("no tokenizer")


def load_with_nan(path):
    return lambda texts: np.full((len(texts), 512), np.nan)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(("load", "message"), [(load_without_tokenizer, "no tokenizer"), (load_with_nan, "NaN")])
def test_a_text_encoder_that_does_not_work_is_a_failure(small_r21d, monkeypatch, load, message):
    add_text_encoder(monkeypatch, load)
    result = doctor("r21d", "--weights", small_r21d, "--device", "cpu")
    assert result.exit_code == 1 and re.search(f"FAILED: .*text encoder.*{message}", result.output)


@pytest.fixture
def whisper():
    """The arguments for the smallest published Whisper."""
    pytest.importorskip("transformers")
    return "speech", "--model", download_whisper_tiny()


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.downloads
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("method", ["encode", "step"])
def test_speech_fails_if_the_encoder_or_the_decoder_does(whisper, monkeypatch, method):
    def fail(self, inputs):
        raise RuntimeError(f"planted in {method}")

    monkeypatch.setattr(Whisper, method, fail)
    result = doctor(*whisper, "--device", "cpu")
    assert result.exit_code == 1 and re.search(f"speech +FAILED: .*planted in {method}", result.output)


@pytest.mark.slow
@pytest.mark.downloads
def test_a_model_that_got_no_window_is_a_failure(whisper, monkeypatch):
    monkeypatch.setattr("video_features.cli.doctor.observed_run._AllSpeechSplitter", lambda splitter: splitter)
    result = doctor(*whisper, "--device", "cpu")
    assert result.exit_code == 1 and re.search(r"speech +FAILED: .* loaded, but got no input", result.output)


class FakeGpu:
    """A GPU that computes on the CPU, since the values matter here and `simulated_cuda` has none.

    Attributes:
        is_stale: Whether a graph ignores its inputs, and replays those that it was captured with.
        error: The relative error of the outputs of every replay after the one that verifies a graph.
        decoder_fails_at: The number of the packet at which NVDEC fails.
    """

    def __init__(self):
        self.is_stale = False
        self.can_capture = True
        self.error = 0.0
        self.decoder_fails_at = None

    def create_runtime(self, spec, placement):
        runtime = TorchRuntime(spec.build(), Placement(CPU))
        if placement.device.type == "cuda":
            runtime.preprocessing_device = torch.device("cpu")
        return runtime

    def capture(self, function, captured):
        if not self.can_capture:
            raise RuntimeError("operation not permitted when stream is capturing")
        replays = itertools.count()

        def replay(batch):
            factor = 1 if next(replays) == 0 else 1 + self.error
            outputs = function(captured if self.is_stale else batch)
            return map_leaves(outputs, lambda output: None if output is None else output * factor)

        return replay

    def create_decoder(self, gpu, container, stream):
        with container.reopen() as reopened:
            return FakeGpuContext(reopened.handle.streams[stream.index].codec_context, self.decoder_fails_at)


@pytest.fixture
def gpu(monkeypatch):
    """Make a fake `cuda:0` the default device, and add `mps`."""
    fake = FakeGpu()
    monkeypatch.setattr(devices, "available_devices", lambda: [GPU, Device("mps"), CPU])
    monkeypatch.setattr(model_runner, "create_runtime", fake.create_runtime)
    create_graphs = partial(CudaGraphRunner, fake.capture, synchronize=lambda: None)
    monkeypatch.setattr("video_features.runtimes.cuda_graphs.CudaGraphRunner", create_graphs)
    monkeypatch.setattr(graph_safety, "STATELESS_NAMES", STATELESS_NAMES | {Means.__module__})  # of `small_r21d`
    monkeypatch.setattr(nvdec, "create_gpu_context", fake.create_decoder)
    return fake


def get_difference(output):
    return float(re.search(r"differs from PyTorch on the CPU by (\S+) ", output)[1])


@pytest.mark.slow
def test_every_part_of_the_fast_path_is_compared_with_the_cpu(gpu, small_r21d):
    result = doctor("r21d", "--weights", small_r21d)
    assert result.exit_code == 0 and get_difference(result.output) < 1e-6
    for part in ("GPU decoding", "GPU preprocessing", "CUDA graphs"):
        assert re.search(f"{part}.*: used", result.output)


@pytest.mark.slow
@pytest.mark.parametrize(("error", "exit_code"), [(2e-4, 0), (5e-3, 1)])
def test_the_difference_is_printed_and_limited(gpu, small_r21d, error, exit_code):
    gpu.error = error
    result = doctor("r21d", "--weights", small_r21d)
    assert result.exit_code == exit_code and ("FAILED" in result.output) == bool(exit_code)
    assert get_difference(result.output) == pytest.approx(error, rel=0.05)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("part", ["decoding", "preprocessing", "graphs"])
def test_a_wrong_part_of_the_fast_path_is_a_failure(gpu, small_r21d, monkeypatch, part):
    """The faults begin after the first frame or pass, which the fast path verifies by itself."""
    create_frame, transform = FakeGpuFrame.__init__, DeviceTransform.__call__

    def create_damaged_frame(self, decoded):
        create_frame(self, decoded)
        if decoded.pts:
            self.planes[0].update(bytes(self.planes[0].buffer_size))

    if part == "decoding":
        monkeypatch.setattr(FakeGpuFrame, "__init__", create_damaged_frame)
    elif part == "preprocessing":
        monkeypatch.setattr(DeviceTransform, "__call__", lambda *args: [each.flip(0) for each in transform(*args)])
    else:
        gpu.is_stale = True
    result = doctor("r21d", "--weights", small_r21d)
    assert result.exit_code == 1 and "FAILED: the GPU's results differ" in result.output


@pytest.mark.slow
@pytest.mark.parametrize(("fails_at", "decoding"), [(1, "not used"), (10, "partly used (the GPU failed")])
def test_unused_parts_are_not_reported_as_used(gpu, small_r21d, monkeypatch, fails_at, decoding):
    gpu.decoder_fails_at, gpu.can_capture = fails_at, False
    monkeypatch.setattr("video_features.extraction.inference.model_host._collates_tensors", lambda stream: False)
    result = doctor("r21d", "--weights", small_r21d)
    assert result.exit_code == 0 and f"GPU decoding: {decoding}" in result.output
    assert re.search(r"GPU preprocessing .*: not used", result.output)
    assert re.search(r"CUDA graphs .*: not used \(.*stream is capturing", result.output)


@pytest.mark.slow
def test_unknown_code_is_checked_without_graphs(gpu, small_r21d, monkeypatch):
    monkeypatch.setattr(graph_safety, "STATELESS_NAMES", STATELESS_NAMES)
    gpu.is_stale = True
    result = doctor("r21d", "--weights", small_r21d)
    assert result.exit_code == 0 and "not used (Means is not known to be stateless)" in result.output


VIDEO_MODEL = """
from video_features.models.base import VideoModel

class Pair(VideoModel):
    name = "pair"

    def read(self, video):
        return video.num_frames

    def compute(self, model, count):
        return [count, count]
"""


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("device", ["cpu", "mps"])
def test_a_video_model_runs_without_a_comparison(gpu, tmp_path, device):
    file = tmp_path / "pair.py"
    file.write_text(VIDEO_MODEL)
    result = doctor(file, "--device", device)
    assert result.exit_code == 0
    assert result.stdout.endswith("ok: pair (1, 2)\n")


def test_apples_gpu_is_compared_too(gpu, small_r21d):
    result = doctor("r21d", "--weights", small_r21d, "--device", "mps")
    assert result.exit_code == 0 and get_difference(result.output) == 0 and ": used" not in result.output


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.downloads
def test_whisper_is_compared_although_it_finds_no_words(gpu, whisper, monkeypatch):
    def create_inexact_runtime(spec, placement):
        runtime = gpu.create_runtime(spec, placement)
        if placement.device == GPU:
            runtime.model.output.register_forward_hook(lambda module, inputs, logits: logits * 1.005)
        return runtime

    monkeypatch.setattr(model_runner, "create_runtime", create_inexact_runtime)
    result = doctor(*whisper)
    assert result.exit_code == 1 and "ran encode and step" in result.output
    assert get_difference(result.output) == pytest.approx(5e-3, rel=0.05)
    assert re.search(r"CUDA graphs .*: not used .*cache", result.output)
