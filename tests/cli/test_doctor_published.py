"""`doctor --published`, against a local server with files in the reference's form, and with synthetic weights."""

import hashlib
import io
import itertools
import os
import re
import sys
from dataclasses import replace
from fractions import Fraction
from pathlib import Path
from types import ModuleType
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import pytest
import torch
from click.testing import CliRunner
from PIL import Image
from timm.data import ImageNetInfo
from torch import nn
from torchvision import models, transforms

from support.media.media_files import write_video
from support.mocks.servers import serving, set_proxies
from support.models import synthetic_weights
from video_features import Video, plan
from video_features.cli.doctor import environment, published_cases, published_check
from video_features.cli.doctor.published_cases import FeaturesCase, LogitsCase, PinnedFile, select_cases
from video_features.cli.main import cli
from video_features.extraction.inference.model_host import ModelHost
from video_features.extraction.predictions.zero_shot import ZeroShotHead, ZeroShotPrompts
from video_features.media import iter_frames, open_source
from video_features.models import registry, vggish
from video_features.models.lookup import Selection
from video_features.models.resnet import ResNet
from video_features.models.timm import Timm
from video_features.runtimes import devices, model_runner
from video_features.runtimes.base import Placement
from video_features.runtimes.pytorch import TorchRuntime
from video_features.settings.reference_config import get_reference_inputs
from video_features.weights import Weights
from video_features.weights.resolve import resolve_weights

pytestmark = pytest.mark.usefixtures("x86_pixels")

GOLDEN = np.load(synthetic_weights.GOLDEN / "pipelines.npz")
RESNET_FEATURES = GOLDEN["bikes|resnet:model_name=resnet18:batch_size=16|resnet"][:2]  # of frames 0 and 5
SAMPLE_FPS = Fraction(981, 50)  # of the reference's sample video
REAL_CASES = {case.label: case for case in published_cases.CASES}


class Repository:
    """Files that a local server offers in place of the reference's repository."""

    def __init__(self):
        self.files = {}

    def publish(self, name, content):
        self.files[name] = content
        return PinnedFile(name, hashlib.sha1(b"blob %d\0%b" % (len(content), content)).hexdigest())

    def answer(self, request):
        name = request.path.split("/", 2)[2]
        if name in self.files:
            request.send(200, self.files[name])
        else:
            request.send(404)


@pytest.fixture(autouse=True)
def repository(monkeypatch, tmp_path):
    set_proxies(monkeypatch)
    monkeypatch.setattr(environment, "describe_environment", list)  # it imports every extra
    repository = Repository()
    with serving(repository.answer) as (address, _):
        # Downloads are cached by URL, and ports are reused.
        monkeypatch.setattr(published_cases, "REPOSITORY_URL", f"{address}/{tmp_path.name}")
        yield repository


def check(*cases, device="cpu"):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(published_cases, "CASES", cases)
        return CliRunner().invoke(cli, ["doctor", "--published", "--device", device])


def save_as_reference(features: npt.NDArray[Any], *, is_zip: bool = True, args: object = None) -> bytes:
    """Return a file like those of `make_ref` in the reference's tests/utils.py. OmegaConf need not be installed."""
    module = ModuleType("omegaconf")
    config_class = type("DictConfig", (), {"__module__": "omegaconf"})
    vars(module)["DictConfig"] = config_class
    config = config_class()
    vars(config).update(_parent=None, _content={"device": "cuda:0", "extraction_fps": None})
    saved = {
        "args": args or config,
        "video_path": "./sample/video.mp4",
        "video_path_md5": "0" * 32,
        "data": features.astype(np.float64),
    }
    file = io.BytesIO()
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "omegaconf", module)
        torch.save(saved, file, _use_new_zipfile_serialization=is_zip)
    return file.getvalue()


def decode_frames(video: Path, count: int, step: int = 1) -> list[npt.NDArray[np.uint8]]:
    with open_source(video) as source:
        return [frame.rgb for frame in itertools.islice(iter_frames(source), 0, count * step, step)]


def encode_losslessly(frames: list[npt.NDArray[np.uint8]], fps: Fraction = Fraction(25)) -> bytes:
    file = io.BytesIO()
    with av.open(file, "w", format="matroska") as container:
        stream = container.add_stream("ffv1", rate=fps)
        stream.height, stream.width, _ = frames[0].shape
        stream.pix_fmt = "bgr0"
        for rgb in frames:
            container.mux(stream.encode(av.VideoFrame.from_ndarray(np.ascontiguousarray(rgb), format="rgb24")))
        container.mux(stream.encode())
    return file.getvalue()


@pytest.fixture
def resnet(repository, bikes, synthetic_checkpoint):
    """A case that passes. Its excerpt is the first of two frames."""
    return FeaturesCase(
        label="resnet",
        feature="resnet",
        settings={"model_name": "resnet18", "weights": synthetic_checkpoint("resnet", "resnet18")},
        video=repository.publish("bikes.mkv", encode_losslessly(decode_frames(bikes, 2, step=5))),
        output=repository.publish("resnet.pt", save_as_reference(RESNET_FEATURES)),
        seconds=0.03,
        num_steps=1,
        is_tolerance_estimated=False,
    )


def test_matching_features_pass(resnet):
    result = check(resnet)
    assert result.exit_code == 0 and re.search(r"resnet +ok: error \S+, tolerance 0.01,", result.output)


@pytest.mark.parametrize(
    ("factor", "num_steps", "message"),
    [(1.25, 1, "error 0.2,"), (np.nan, 1, "error nan"), (1, 2, "(1, 512), but the published shape is (2, 512)")],
)
def test_wrong_features_fail(repository, resnet, factor, num_steps, message):
    output = repository.publish("wrong.pt", save_as_reference(RESNET_FEATURES * factor))
    result = check(replace(resnet, output=output, num_steps=num_steps))
    assert result.exit_code == 1 and "FAILED" in result.output and message in result.output


def test_failed_downloads_are_not_checked_and_later_cases_still_run(resnet, monkeypatch):
    absent = Weights(url=f"{published_cases.REPOSITORY_URL}/absent.pth")
    monkeypatch.setattr(ResNet, "published_weights", classmethod(lambda cls, name: absent))
    missing_output = replace(resnet, output=replace(resnet.output, path="missing.pt"))
    other_hash = replace(resnet, output=replace(resnet.output, git_blob="0" * 40))
    missing_checkpoint = replace(resnet, settings={"model_name": "resnet18"})
    result = check(missing_output, other_hash, missing_checkpoint, resnet)
    assert result.exit_code == 1 and "1 passed, 0 failed, 3 not checked" in result.output
    assert "HTTP Error 404" in result.output and "git blob SHA-1 should be 0000" in result.output


@pytest.mark.parametrize("is_zip", [True, False])
def test_code_in_a_file_is_not_executed(repository, resnet, tmp_path, is_zip):
    class CreatesFolder:
        def __reduce__(self):
            return os.mkdir, (str(tmp_path / "executed"),)

    output = repository.publish("code.pt", save_as_reference(RESNET_FEATURES, is_zip=is_zip, args=CreatesFolder()))
    np.testing.assert_array_equal(replace(resnet, output=output).fetch_expected(is_excerpt=False), RESNET_FEATURES)
    assert not (tmp_path / "executed").exists()


@pytest.mark.slow
def test_crop_of_torchvision_0_8(repository, resnet, bikes):
    frame = decode_frames(bikes, 1)[0][:240, :320]  # the size of the reference's sample video
    image = Image.fromarray(frame).resize((341, 256), Image.Resampling.BILINEAR).crop((59, 16, 59 + 224, 16 + 224))
    pixels = transforms.Normalize((0.485, 0.456, 0.406), (0.229, 0.224, 0.225))(transforms.ToTensor()(image))
    model = models.resnet18().eval()
    model.load_state_dict(synthetic_weights.state_dict("resnet", "resnet18"))
    model.fc = torch.nn.Identity()
    with torch.inference_mode():
        expected = model(pixels[None]).numpy()
    case = replace(
        resnet,
        video=repository.publish("320x240.mkv", encode_losslessly([frame])),
        output=repository.publish("crop.pt", save_as_reference(expected)),
        tolerance=1e-4,
    )
    assert check(replace(case, settings={**case.settings, "crop_rounding": "up"})).exit_code == 0
    assert check(case).exit_code == 1


def test_other_processors_compare_the_colors_of_x86(repository, resnet, bikes, monkeypatch):
    monkeypatch.setattr(published_check, "IS_X86", False)
    result = check(replace(resnet, video=repository.publish("bikes.mp4", bikes.read_bytes()), tolerance=1e-4))
    assert result.exit_code == 0 and "converted as on x86" in result.output


@pytest.mark.slow
@pytest.mark.parametrize(("offset", "status"), [(0, 0), (1.5, 1)])
def test_logits(resnet, offset, status):
    state = synthetic_weights.state_dict("resnet", "resnet18")
    logits = state["fc.weight"].numpy() @ RESNET_FEATURES[0] + state["fc.bias"].numpy()
    label = models.ResNet18_Weights.IMAGENET1K_V1.meta["categories"][logits.argmax()]
    settings = {**resnet.settings, "show_pred": True}
    published = {label: logits.max() + offset}
    case = LogitsCase(label="", feature="resnet", settings=settings, video=resnet.video, seconds=0.03, logits=published)
    assert check(case).exit_code == status


@pytest.mark.slow
def test_table_shows_which_gpu_mode_is_wrong(resnet, monkeypatch):
    def create_runtime(spec, placement, *_):
        model = spec.build()
        if placement.runtime != "torch":
            model.register_forward_hook(lambda module, inputs, outputs: (1.03 * outputs[0], outputs[1]))
        return TorchRuntime(model, Placement(devices.CPU))

    monkeypatch.setattr(devices, "available_devices", lambda: [devices.Device("mps"), devices.CPU])
    monkeypatch.setattr(model_runner, "create_runtime", create_runtime)
    result = check(replace(resnet, is_tolerance_estimated=True), device="mps")
    assert result.exit_code == 1
    table = re.sub(" +", " ", result.output)
    assert re.search(r"\| --runtime torch \|.*\| 0.01 \(estimated\) \| [\d.]+ \| ok \|", table)
    assert re.search(r"\| default \|.*\| 0.03 \| 0.01 \(estimated\) \| [\d.]+ \| FAILED \|", table)
    assert re.search(r"\| --fast \|.*\| 0.03 \| 0.055 \(estimated\) \| [\d.]+ \| ok \|", table)


def test_cases_after_a_cuda_error_are_not_checked(resnet, monkeypatch):
    def fail(*_):
        raise RuntimeError("CUDA error: an illegal memory access was encountered")

    monkeypatch.setattr(model_runner, "create_runtime", fail)
    assert "0 passed, 1 failed, 1 not checked" in check(resnet, resnet).output


@pytest.mark.parametrize(
    ("features", "model", "labels"),
    [
        (["i3d", "raft"], None, ["i3d rgb", "i3d with raft"]),
        (["pwc"], None, ["i3d with pwc"]),
        (["resnet"], None, ["resnet50"]),
        (["resnet"], "resnet34", ["resnet34"]),
    ],
)
def test_features_select_their_default_checkpoints(features, model, labels):
    assert [case.label for case in select_cases([Selection(name, model) for name in features], None)] == labels


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("sscd", "sscd has no published results"),
        ("resnet --model resnet18", "--model resnet34 or resnet50"),
        ("i3d --weights a.pt", "leave --weights out"),
    ],
)
def test_request_without_published_results_is_refused(arguments, message):
    result = CliRunner().invoke(cli, ["doctor", "--published", *arguments.split()])
    assert result.exit_code == 2 and message in result.output


@pytest.mark.slow
def test_each_excerpt_has_its_number_of_steps(tmp_path):
    video = write_video(tmp_path / "a.mp4", np.zeros((80, 48, 64, 3), np.uint8), fps=SAMPLE_FPS)
    for case in published_cases.CASES:
        if isinstance(case, FeaturesCase) and case.feature != "vggish":
            settings = get_reference_inputs(case.feature, registry.family(case.feature).Settings) | dict(case.settings)
            (planned,) = plan(Video(video, end_seconds=case.seconds), case.feature, **settings)
            (shape,) = planned.shapes[case.feature].values()
            assert shape[0] == case.num_steps, case.label


# The real cases run below with their own settings, files' paths and tolerances. The video has the rate and the aspect
# ratio of the reference's sample. Each frame has one color, so the reference's preprocessing can be followed by hand.
COLORS = np.array([(250 - 2 * index, 100 + index, 10) for index in range(70)], np.uint8)
FLOW = np.array([8, -3])  # in pixels, for each pair of frames
CLIP_STATISTICS = (0.48145466, 0.4578275, 0.40821073), (0.26862954, 0.26130258, 0.27577711)
IMAGENET_STATISTICS = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
KINETICS_STATISTICS = (0.43216, 0.394666, 0.37645), (0.22803, 0.22145, 0.216989)
# From the reference's docs/models. Swin's classes are numbered as the lines of its utils/IN21K_label_map.txt.
SWIN_LOGITS = {4570: 12.029, 11800: 11.676, 16576: 9.653, 6541: 9.499, 4756: 8.787}
CLIP_LOGITS = {"a dog smiles": 23.061, "a woman is lifting": 19.824}


def normalize(colors, mean, std):
    return (colors / 255 - mean) / std


QUANTIZED_FLOW = normalize(np.round(128 + 255 / 40 * FLOW[None]), 0.5, 0.5)
FRAME_AT_1_FPS = 9  # FFmpeg's fps filter keeps the last frame before 0.5 s
FRAMES_AT_25_FPS = ((np.arange(64) + 0.5) / 25 * float(SAMPLE_FPS)).astype(int)
# {case: the size of an embedding, and the channel means of each input that the reference gives its model}
REFERENCE_INPUTS = {
    "clip": (512, normalize(COLORS, *CLIP_STATISTICS)),
    "clip logits": (512, normalize(COLORS[[FRAME_AT_1_FPS]], *CLIP_STATISTICS)),
    "resnet50": (2048, normalize(COLORS, *IMAGENET_STATISTICS)),
    "resnet34": (512, normalize(COLORS, *IMAGENET_STATISTICS)),
    "timm logits": (768, normalize(COLORS[[FRAME_AT_1_FPS]], *IMAGENET_STATISTICS)),
    "r21d": (512, normalize(COLORS[:64].reshape(4, 16, 3).mean(1), *KINETICS_STATISTICS)),
    "s3d": (1024, COLORS[None, FRAMES_AT_25_FPS].mean(1) / 255),
    "i3d rgb": (1024, normalize(COLORS[None, :64].mean(1), 0.5, 0.5)),
    "i3d with raft": (1024, QUANTIZED_FLOW),
    "i3d with pwc": (1024, QUANTIZED_FLOW),
}


class ChannelMeans(nn.Module):
    """Embeds an input as its channel means, padded with zeros. An input with `expected_means` gets Swin's logits."""

    def __init__(self, size, expected_means, *, is_swin, swaps_channels):
        super().__init__()
        self.size, self.expected_means = size, torch.tensor(expected_means, dtype=torch.float32)
        self.is_swin, self.swaps_channels = is_swin, swaps_channels

    def forward(self, batch):
        means = batch.flatten(2).mean(2)
        if self.swaps_channels:
            means = means.flip(1)
        embeddings = nn.functional.pad(means, (0, self.size - means.shape[1]))
        if not self.is_swin:
            return embeddings, embeddings  # the second output goes to CLIP's zero-shot head
        logits = torch.zeros(21841)
        logits[list(SWIN_LOGITS)] = torch.tensor(list(SWIN_LOGITS.values()))
        return embeddings, logits - (means - self.expected_means).norm(dim=1, keepdim=True)


class ConstantFlow(nn.Module):
    def __init__(self, flow, size):
        super().__init__()
        self.flow = torch.tensor(flow, dtype=torch.float32)[:, None, None].expand(2, *size)

    def encode(self, frames):
        return torch.zeros(len(frames), 1)

    def forward(self, pair):
        return self.flow.repeat(len(pair[0]), 1, 1, 1), None


# Frames of 341 × 256 are padded by RAFT. PWC-Net resizes them to 384 × 256, and returns a twentieth of the flow.
FLOW_MODELS = {"raft": ConstantFlow(FLOW, (256, 344)), "pwc": ConstantFlow(FLOW * (384 / 341, 1) / 20, (64, 96))}


@pytest.fixture
def run_real_case(repository, monkeypatch):
    def run(case, video, embeddings, checkpoint):
        monkeypatch.setattr(ModelHost, "local_weights", resolve_weights(Weights(path=checkpoint), model=case.label))
        case = replace(case, video=repository.publish(case.video.path, video))
        if isinstance(case, FeaturesCase):
            case = replace(case, output=repository.publish(case.output.path, save_as_reference(embeddings)))
        result = check(case)
        match = re.search(rf"^{case.label} +(ok|FAILED): (.*)", result.output, re.MULTILINE)
        assert match and result.exit_code == (match[1] == "FAILED"), result.output
        return f"{match[1]}: {match[2]}"

    return run


@pytest.fixture
def run_visual_case(run_real_case, monkeypatch):
    def run(label, *, swaps_channels):
        size, means = REFERENCE_INPUTS[label]
        embeddings = np.pad(means, ((0, 0), (0, size - means.shape[1])))
        model = ChannelMeans(size, means[0], is_swin=label == "timm logits", swaps_channels=swaps_channels)

        def load_head(prompts, *_):
            cosines = np.array([CLIP_LOGITS[text] / 100 for text in prompts.texts])
            texts = np.outer(cosines, embeddings[0] / np.linalg.norm(embeddings[0]))
            texts[:, -1] = np.sqrt(1 - cosines**2)
            return ZeroShotHead(texts, scale=100)

        monkeypatch.setattr(ModelHost, "build_model", lambda host: FLOW_MODELS.get(host.stream.key, model))
        monkeypatch.setattr(ZeroShotPrompts, "load_head", load_head)
        video = encode_losslessly([np.full((24, 32, 3), color) for color in COLORS], SAMPLE_FPS)
        return run_real_case(REAL_CASES[label], video, embeddings, Path(__file__))

    return run


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("label", [label for label in REAL_CASES if label != "vggish"])
def test_real_case_passes_with_the_published_values(run_visual_case, label):
    verdict = run_visual_case(label, swaps_channels=False)
    tolerance = "estimated tolerance" if label in ("resnet50", "timm logits", "r21d") else "tolerance"
    match = re.match(rf"ok: error (\S+), {tolerance} ", verdict)
    assert match and float(match[1]) < 1e-3, verdict


@pytest.mark.parametrize("label", ["i3d with raft", "i3d with pwc"])
def test_flow_tolerance_covers_two_devices_and_tf32(label):
    """With trained weights, a CPU is 0.006 away from the reference's GPU, and simulated TF32 is 0.02 away from fp32."""
    assert REAL_CASES[label].get_tolerance(is_fast=False) > 2 * 0.006
    assert REAL_CASES[label].get_tolerance(is_fast=True) > 2 * (0.006 + 0.02)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("label", [label for label in REAL_CASES if label != "vggish"])
def test_real_case_fails_with_swapped_channels(run_visual_case, label):
    assert re.match(r"FAILED: error \d", run_visual_case(label, swaps_channels=True))


@pytest.mark.slow
def test_swin_fails_with_the_labels_that_timm_infers(run_visual_case, monkeypatch):
    monkeypatch.setattr(Timm, "get_labels", lambda self: ImageNetInfo("imagenet-22k").label_descriptions())
    verdict = run_visual_case("timm logits", swaps_channels=False)
    assert re.match(r"FAILED: .*'weight' is not among the top predictions: barbell, weir", verdict)


@pytest.mark.slow
@pytest.mark.parametrize(("gain", "verdict"), [(1, "ok"), (2**-0.5, "FAILED")], ids=["correct", "downmix of -3 dB"])
def test_real_case_of_vggish(run_real_case, bigbuckbunny, vggish_weights, monkeypatch, gain, verdict):
    log_mel = vggish.log_mel
    monkeypatch.setattr(vggish, "log_mel", lambda samples: log_mel(gain * samples))
    embeddings = GOLDEN["bigbuckbunny|vggish|vggish"]  # from the reference, with its resampler
    line = run_real_case(REAL_CASES["vggish"], bigbuckbunny.read_bytes(), embeddings, vggish_weights)
    assert re.match(rf"{verdict}: error [\d.]+, estimated tolerance", line), line
