"""The weekly comparison with the reference's published results, run against a local server with synthetic weights."""

from __future__ import annotations

import hashlib
import io
import itertools
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import pytest
import torch
from PIL import Image
from torchvision import models, transforms

from support.mocks.servers import Request, serving, set_proxies
from support.models import synthetic_weights
from support.published_figures import SAME_INPUT_TOLERANCE, FeaturesCase, LogitsCase, PinnedFile, main

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("x86_pixels")]

GOLDEN = np.load(synthetic_weights.GOLDEN / "pipelines.npz")
RESNET_FEATURES = GOLDEN["bikes|resnet:model_name=resnet18:batch_size=16|resnet"][:3]  # of frames 0, 5 and 10
Checkpoints = Callable[[str, str], Path]


class Repository:
    """Files that a local server offers under `url`."""

    def __init__(self) -> None:
        self.url = ""
        self.files: dict[str, bytes] = {}

    def publish(self, name: str, content: bytes) -> PinnedFile:
        self.files[name] = content
        return PinnedFile(name, hashlib.sha1(b"blob %d\0%b" % (len(content), content)).hexdigest())

    def answer(self, request: Request) -> None:
        name = request.path.rpartition("/")[2]
        if name in self.files:
            request.send(200, self.files[name])
        else:
            request.send(404)

    def check(self, *cases: FeaturesCase | LogitsCase) -> int:
        return main(["--repository-url", self.url], cases)


@pytest.fixture
def repository(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Repository]:
    set_proxies(monkeypatch)
    repository = Repository()
    with serving(repository.answer) as (address, _):
        repository.url = f"{address}/{tmp_path.name}"  # downloads are cached by URL, and ports are reused
        yield repository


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
    with av.open(str(video)) as container:
        frames = itertools.islice(container.decode(video=0), 0, count * step, step)
        return [frame.to_ndarray(format="rgb24") for frame in frames]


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
def resnet(repository: Repository, bikes: Path, synthetic_checkpoint: Checkpoints) -> FeaturesCase:
    """A case that passes."""
    return FeaturesCase(
        "resnet",
        {"model_name": "resnet18", "weights": synthetic_checkpoint("resnet", "resnet18")},
        repository.publish("bikes3.mkv", encode_losslessly(decode_frames(bikes, 3, step=5))),
        repository.publish("resnet.pt", save_as_reference(RESNET_FEATURES)),
        SAME_INPUT_TOLERANCE,
    )


def test_frame_clip_and_audio_features_pass(
    repository: Repository,
    resnet: FeaturesCase,
    bikes: Path,
    bigbuckbunny: Path,
    synthetic_checkpoint: Checkpoints,
    capsys: pytest.CaptureFixture[str],
) -> None:
    i3d = FeaturesCase(
        "i3d",
        {"streams": "rgb", "stack_size": 10, "step_size": 10, "weights": synthetic_checkpoint("i3d", "i3d_rgb")},
        repository.publish("bikes24.mkv", encode_losslessly(decode_frames(bikes, 24))),
        repository.publish(
            "i3d.pt", save_as_reference(GOLDEN["bikes24|i3d:stack_size=10:step_size=10|rgb"], is_zip=False)
        ),
        SAME_INPUT_TOLERANCE,
    )
    vggish = FeaturesCase(
        "vggish",
        {"weights": synthetic_checkpoint("vggish", "vggish")},
        repository.publish("bigbuckbunny.mp4", bigbuckbunny.read_bytes()),
        repository.publish("vggish.pt", save_as_reference(GOLDEN["bigbuckbunny|vggish|vggish"])),
        SAME_INPUT_TOLERANCE,
    )
    assert repository.check(resnet, i3d, vggish) == 0
    assert "3 of 3 comparisons passed" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("features", "message"),
    [
        pytest.param(RESNET_FEATURES * [[1], [1], [1.03]], "largest relative error", id="one embedding off by 3%"),
        pytest.param(RESNET_FEATURES * [[1], [np.nan], [1]], "error nan", id="NaN"),
        pytest.param(RESNET_FEATURES[:1], "shape (3, 512), published (1, 512)", id="fewer embeddings"),
    ],
)
def test_wrong_features_fail(
    repository: Repository,
    resnet: FeaturesCase,
    features: npt.NDArray[Any],
    message: str,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert repository.check(replace(resnet, output=repository.publish("wrong.pt", save_as_reference(features)))) == 1
    assert message in capsys.readouterr().out


def test_failed_download_fails_and_later_cases_still_run(
    repository: Repository, resnet: FeaturesCase, capsys: pytest.CaptureFixture[str]
) -> None:
    missing = replace(resnet, output=replace(resnet.output, path="missing.pt"))
    assert repository.check(missing, resnet) == 1
    output = capsys.readouterr().out
    assert "HTTP Error 404" in output and "1 of 2 comparisons passed" in output


def test_file_with_another_hash_fails(
    repository: Repository, resnet: FeaturesCase, capsys: pytest.CaptureFixture[str]
) -> None:
    repository.publish(resnet.output.path, save_as_reference(RESNET_FEATURES, is_zip=False))  # the same values
    assert repository.check(resnet) == 1
    assert f"git blob SHA-1 should be {resnet.output.git_blob}" in capsys.readouterr().out


def test_code_in_a_file_is_not_executed(repository: Repository, resnet: FeaturesCase, tmp_path: Path) -> None:
    class CreatesFolder:
        def __reduce__(self) -> tuple[Any, ...]:
            return os.mkdir, (str(tmp_path / "executed"),)

    output = repository.publish("code.pt", save_as_reference(RESNET_FEATURES, args=CreatesFolder()))
    assert repository.check(replace(resnet, output=output)) == 0  # the unused object is a placeholder
    assert not (tmp_path / "executed").exists()


def test_crop_of_torchvision_0_8(repository: Repository, resnet: FeaturesCase, bikes: Path) -> None:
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
    assert repository.check(replace(case, rounds_crop_up=True)) == 0
    assert repository.check(case) == 1


@pytest.mark.parametrize(("offset", "status"), [(0, 0), (1.5, 1)])
def test_logits(repository: Repository, resnet: FeaturesCase, offset: float, status: int) -> None:
    state = synthetic_weights.state_dict("resnet", "resnet18")
    logits = state["fc.weight"].numpy() @ RESNET_FEATURES[0] + state["fc.bias"].numpy()
    label = models.ResNet18_Weights.IMAGENET1K_V1.meta["categories"][logits.argmax()]
    assert (
        repository.check(LogitsCase("resnet", resnet.settings, resnet.video, {label: logits.max() + offset})) == status
    )


def test_unknown_feature_is_an_error_and_not_an_empty_pass(repository: Repository) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["--repository-url", repository.url, "resent"])


def test_command_exits_with_1_if_nothing_can_be_downloaded(repository: Repository) -> None:
    result = subprocess.run(
        [sys.executable, "-m", "support.published_figures", "--repository-url", repository.url],
        env={
            **os.environ,
            "PYTHONPATH": os.pathsep.join([str(Path(__file__).parents[1]), os.environ["PYTHONPATH"]]),
            "PYTHONUTF8": "1",
        },
        capture_output=True,
        encoding="utf-8",
        check=False,
    )
    assert result.returncode == 1, result.stderr
    assert "Failed: i3d, i3d with pwc, i3d with raft, r21d, s3d, resnet, clip, vggish, clip, timm" in result.stdout
