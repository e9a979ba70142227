"""`doctor --published`, against a local server with files in the reference's form, and with synthetic weights."""

from __future__ import annotations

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
from torchvision import models, transforms

from support.media.media_files import write_video
from support.mocks.servers import serving, set_proxies
from support.models import synthetic_weights
from video_features import Video, plan
from video_features.cli.doctor import environment, published_cases, published_check
from video_features.cli.doctor.published_cases import FeaturesCase, LogitsCase, PinnedFile, select_cases
from video_features.cli.main import cli
from video_features.media import iter_frames, open_source
from video_features.models.lookup import Selection
from video_features.models.resnet import ResNet
from video_features.runtimes import devices, model_runner
from video_features.runtimes.base import Placement
from video_features.runtimes.pytorch import TorchRuntime
from video_features.weights import Weights

pytestmark = pytest.mark.usefixtures("x86_pixels")

GOLDEN = np.load(synthetic_weights.GOLDEN / "pipelines.npz")
RESNET_FEATURES = GOLDEN["bikes|resnet:model_name=resnet18:batch_size=16|resnet"][:2]  # of frames 0 and 5


class Repository:
    """Files that a local server offers in place of the reference's repository."""

    def __init__(self):
        self.files = {}

    def publish(self, name, content):
        self.files[name] = content
        return PinnedFile(name, hashlib.sha1(b"blob %d\0%b" % (len(content), content)).hexdigest())

    def answer(self, request):
        name = request.path.rpartition("/")[2]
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


def encode_losslessly(frames: list[npt.NDArray[np.uint8]]) -> bytes:
    file = io.BytesIO()
    with av.open(file, "w", format="matroska") as container:
        stream = container.add_stream("ffv1", rate=25)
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
    assert check(replace(case, rounds_crop_up=True)).exit_code == 0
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
    result = check(resnet, device="mps")
    assert result.exit_code == 1
    table = re.sub(" +", " ", result.output)
    assert re.search(r"\| --runtime torch \|.*\| 0.01 \| [\d.]+ \| ok \|", table)
    assert re.search(r"\| default \|.*\| 0.03 \| 0.01 \| [\d.]+ \| FAILED \|", table)
    assert re.search(r"\| --fast \|.*\| 0.03 \| 0.055 \| [\d.]+ \| ok \|", table)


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
    video = write_video(tmp_path / "a.mp4", np.zeros((80, 48, 64, 3), np.uint8), fps=Fraction(981, 50))  # as the sample
    for case in published_cases.CASES:
        if isinstance(case, FeaturesCase) and case.feature != "vggish":
            (planned,) = plan(Video(video, end_seconds=case.seconds), case.feature, **case.settings)
            (shape,) = planned.shapes[case.feature].values()
            assert shape[0] == case.num_steps, case.label
