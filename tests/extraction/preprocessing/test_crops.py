"""Multi-crop evaluation: which regions the crops cover, and how many passes they cost."""

from collections import Counter
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import PIL.Image
import pytest
import torch
from torchvision import transforms
from torchvision.models import resnet18

from support.media.media_files import write_video
from support.models import synthetic_weights
from support.models.cores import get_core
from support.models.light_video_model import Means
from video_features import SettingsError, load, plan
from video_features.extraction import WithHead, take_crops
from video_features.extraction.preprocessing.array_ops import center_offset
from video_features.extraction.preprocessing.device_transform import DeviceTransform
from video_features.media import Frame
from video_features.models import i3d
from video_features.models.loading import build_extractor

MEAN, STD = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)


def random_image(height: int, width: int) -> np.ndarray[Any, np.dtype[np.uint8]]:
    return np.random.default_rng(height).integers(0, 256, (height, width, 3), dtype=np.uint8)


@pytest.mark.parametrize("shape", [(30, 41), (41, 30), (24, 24)])
def test_crops_match_torchvision(shape: tuple[int, int]) -> None:
    rgb = random_image(*shape)
    planes, image = rgb.transpose(2, 0, 1), PIL.Image.fromarray(rgb)
    for count, library in ((5, transforms.FiveCrop((24, 20))), (10, transforms.TenCrop((24, 20)))):
        expected = np.stack([np.asarray(crop).transpose(2, 0, 1) for crop in library(image)])
        assert np.array_equal(take_crops(planes, (24, 20), count, center_offset), expected)
    center = np.asarray(transforms.CenterCrop((24, 20))(image)).transpose(2, 0, 1)
    assert np.array_equal(take_crops(planes, (24, 20), 1, center_offset), center)


def test_three_crops_lie_along_the_longer_side() -> None:
    wide = np.arange(6 * 10).reshape(1, 6, 10)
    assert take_crops(wide, (4, 4), 3, center_offset)[:, 0, 0, 0].tolist() == [10, 13, 16]  # row 1; columns 0, 3, 6
    assert take_crops(wide.transpose(0, 2, 1), (4, 4), 3, center_offset)[:, 0, 0, 0].tolist() == [10, 13, 16]
    mirrored = take_crops(wide, (4, 4), 6, center_offset)[3:]
    assert mirrored[:, 0, 0, 0].tolist() == [19, 16, 13]


@pytest.mark.slow
def test_each_crop_is_a_separate_input_to_the_same_model(synthetic_checkpoint: Callable[[str, str], Path]) -> None:
    model = resnet18()
    model.load_state_dict(synthetic_weights.state_dict("resnet", "resnet18"))
    model.fc = torch.nn.Identity()
    frames = np.stack([random_image(272, 401), random_image(272, 401)[::-1]])
    steps = [transforms.Resize(256), transforms.TenCrop(224)]
    floats = transforms.Compose([transforms.ToTensor(), transforms.Normalize(MEAN, STD)])
    with torch.inference_mode():
        crops = [transforms.Compose(steps)(PIL.Image.fromarray(frame)) for frame in frames]
        expected = np.stack([model.eval()(torch.stack([floats(crop) for crop in each])).numpy() for each in crops])
    weights = synthetic_checkpoint("resnet", "resnet18")
    found = load("resnet", model="resnet18", weights=weights, crops=10, batch_size=4).extract(frames, source_fps=1)
    assert found.values["resnet"].shape == (2, 10, 512) and found.start_seconds.tolist() == [0, 1]
    assert np.abs(found.values["resnet"] - expected).max() < 1e-4 * np.abs(expected).max()


class FrameDifference(torch.nn.Module):
    """A fast substitute for PWC-Net: its flow is the change of two color channels."""

    def encode(self, frames: torch.Tensor) -> tuple[torch.Tensor]:
        return (torch.nn.functional.avg_pool2d(frames[:, :2].float() / 255, 4),)

    def forward(self, pair: Any) -> tuple[torch.Tensor, None]:
        (first,), (second,) = pair
        return second - first, None


@pytest.mark.slow
def test_ten_crops_of_i3d_share_one_decoding_and_one_flow(
    tmp_path: Path, synthetic_checkpoint: Callable[[str, str], Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    pwc = synthetic_checkpoint("pwc", "pwc")
    weights = {"rgb": pwc, "flow": pwc, "pwc": pwc}
    monkeypatch.setattr(i3d.I3D, "build_model", lambda self, path, channels=3: WithHead(Means(1024), head=None))
    monkeypatch.setattr("video_features.models.pwc.modeling_pwc.load", lambda path: FrameDifference())
    video = write_video(tmp_path / "a.mp4", [np.roll(random_image(256, 300), 4 * k, axis=1) for k in range(11)])
    num_inputs: dict[int, Counter[str]] = {}
    for crops in (1, 10):
        extractor = load("i3d", weights=weights, flow_type="pwc", stack_size=10, crops=crops, device="cpu")
        num_inputs[crops] = Counter()
        for stream in get_core(extractor).all_streams():
            _count(get_core(extractor).get_host(stream), num_inputs[crops], monkeypatch)
        features = extractor.extract(video)
        if crops == 10:
            assert {key: array.shape for key, array in features.values.items()} == dict.fromkeys(
                ("rgb", "flow"), (1, 10, 1024)
            )
            (planned,) = plan(video, "i3d", flow_type="pwc", stack_size=10, crops=10)
            assert planned.shapes["i3d"] == {"rgb": (1, 10, 1024), "flow": (1, 10, 1024)}
        else:
            center = features.values
    assert num_inputs[1] == {"pwc": 10, "rgb": 1, "flow": 1}
    assert num_inputs[10] == {"pwc": 10, "rgb": 10, "flow": 10}
    for key, array in center.items():  # torchvision's order: the fifth is the center
        errors = np.abs(features.values[key] - array[:, None]).max(axis=(0, 2)) / np.abs(array).max()
        assert errors[4] < 1e-5 < np.delete(errors, 4).min()


def _count(host: Any, num_inputs: Counter[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Count the inputs that a stream's model receives."""
    stream, run = host.stream, host.runner

    class Counted:
        def __getattr__(self, name: str) -> Any:
            return getattr(run, name)

        def run_or_tile(self, item_shape: Any, inputs: Any, size: int) -> Any:
            num_inputs[stream.key] += len(inputs)
            return run(inputs, size)

    monkeypatch.setattr(host, "runner", Counted())


def test_mirrored_crop_negates_horizontal_flow() -> None:
    flow = np.stack([np.full((256, 300), 20.0), np.full((256, 300), -10.0)]).astype(np.float32)
    x, y = i3d.preprocess_flow(flow, crops=10).transpose(1, 0, 2, 3)
    assert np.abs(x[:5] - 1).max() < 0.01 and np.abs(x[5:] + 1).max() < 0.01  # −1 … 1 are the levels 0 … 255
    assert np.abs(y + 0.5).max() < 0.01
    on_a_device = i3d.preprocess_flow(torch.from_numpy(flow), crops=10)
    assert np.array_equal(on_a_device.permute(1, 0, 2, 3), [x, y])


def test_invalid_crop_counts_are_rejected() -> None:
    with pytest.raises(SettingsError, match="crops must be one of 1, 2, 3, 5, 6, 10, got 4"):
        load("resnet", crops=4)


@pytest.mark.parametrize("feature", ["resnet", "clip"])
@pytest.mark.parametrize(("rounding", "left"), [("even", 58), ("up", 59)])
def test_crop_rounding_places_the_crop(feature: str, rounding: str, left: int) -> None:
    """A 4:3 frame is 341 pixels wide at a height of 256, which leaves 58.5 pixels on each side of the crop."""
    settings = {"crop_rounding": rounding, "resize": "256", "interpolation": "bilinear", "mean": MEAN, "std": STD}
    (stream,) = build_extractor(feature, settings).streams
    rgb = random_image(240, 320)
    resized = PIL.Image.fromarray(rgb).resize((341, 256), PIL.Image.Resampling.BILINEAR)
    expected = transforms.Normalize(MEAN, STD)(transforms.ToTensor()(resized.crop((left, 16, left + 224, 240))))
    assert np.array_equal(stream.preprocess(rgb), expected)
    on_device = DeviceTransform(stream.preprocess, torch.device("cpu"))
    assert np.array_equal(on_device([Frame(Fraction(0), Fraction(1), lambda: rgb)])[0], expected)


def test_crop_rounding_is_refused_where_ffmpeg_crops() -> None:
    with pytest.raises(SettingsError, match="crops as FFmpeg does"):
        build_extractor("clip", {"crop_rounding": "up", "preprocessing": "hero"})
