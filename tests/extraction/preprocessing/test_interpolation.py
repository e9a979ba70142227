"""`interpolation` gives the pixels of the library that it names."""

from typing import Any, get_args

import numpy as np
import pytest
import torch
from PIL import Image
from torch.nn.functional import interpolate
from torchvision.transforms.functional import five_crop

from support.models.transparent_models import Transparent
from video_features import SettingsError, load
from video_features.extraction import ImageTransform
from video_features.extraction.preprocessing.device_transform import matches_cpu
from video_features.extraction.preprocessing.image_transform import with_interpolation
from video_features.models.base import FrameModel
from video_features.models.loading import build_extractor
from video_features.runtimes import pytorch
from video_features.settings import FrameSettings, ResizeSettings
from video_features.settings.visual_settings import Interpolation

NOISE = np.random.default_rng(0).integers(0, 256, (720, 1280, 3), np.uint8)
FLOAT_TOLERANCE = 0.05  # levels: float32 positions are off by up to 1e-4 pixels, between levels up to 255 apart


class Resized(FrameModel, Transparent):
    name = "resized"
    dimension = 3 * 8 * 8
    transform = ImageTransform(resize=(8,), crop=(8, 8), values=(tuple(np.linspace(-1, 1, 256).tolist()),))

    class Settings(ResizeSettings, FrameSettings):
        pass


def resize_with_library(rgb: np.ndarray, size: tuple[int, int], name: str) -> np.ndarray:
    """(H, W, 3) → (3, h, w)"""
    library, _, mode = name.partition("-")
    tensor = torch.tensor(rgb).permute(2, 0, 1)[None]
    if library == "torchvision":
        return interpolate(tensor, size, mode=mode, antialias=True)[0].numpy()
    if library == "torch":
        antialias = mode.endswith("-antialias")
        return interpolate(tensor.float(), size, mode=mode.removesuffix("-antialias"), antialias=antialias)[0].numpy()
    if library == "opencv":
        cv2 = pytest.importorskip("cv2")
        return cv2.resize(rgb, size[::-1], interpolation=getattr(cv2, f"INTER_{mode.upper()}")).transpose(2, 0, 1)
    return np.array(Image.fromarray(rgb).resize(size[::-1], Image.Resampling[name.upper()])).transpose(2, 0, 1)


@pytest.mark.parametrize("name", get_args(Interpolation))
def test_filter_matches_its_library(name: str) -> None:
    for (height, width), size in [
        ((720, 1280), (224, 398)),
        ((97, 61), (40, 32)),
        ((20, 31), (64, 46)),
        ((32, 64), (32, 32)),
    ]:
        rgb = NOISE[:height, :width]
        side = min(size)
        top, left = (size[0] - side) // 2, (size[1] - side) // 2
        expected = resize_with_library(rgb, size, name)[:, top : top + side, left : left + side]
        transform = with_interpolation(ImageTransform(resize=size, crop=(side, side)), name)
        np.testing.assert_allclose(255 * transform(rgb), expected, atol=FLOAT_TOLERANCE)
    assert matches_cpu(transform, torch.device("cpu")) != name.startswith("opencv")


@pytest.mark.parametrize("preprocessing_devices", [[], ["cpu"]])
@pytest.mark.parametrize("name", ["lanczos", "torch-bicubic", "opencv-area"])
def test_with_box_padding_size_and_crops(
    name: str, preprocessing_devices: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pytorch, "PREPROCESSING_DEVICES", preprocessing_devices)
    square = np.pad(NOISE[3:23, 5:35], [(5, 5), (0, 0), (0, 0)])
    crops = five_crop(torch.tensor(resize_with_library(square, (12, 12), name)), [8, 8])
    settings: dict[str, Any] = {"box": "5,3,30,20", "pad_to_square": True, "resize": 12, "crops": 5}
    extractor = load(Resized, device="cpu", interpolation=name, **settings)
    features = extractor.extract(NOISE[None, :40, :50], source_fps=1)
    np.testing.assert_allclose(features.embeddings[0], torch.stack(crops).flatten(1) / 127.5 - 1, atol=1e-4)
    assert features.record["settings"]["interpolation"] == name


def test_flow_gets_whole_levels() -> None:
    (stream,) = build_extractor("pwc", {"side_size": 32, "interpolation": "torch-bicubic"}).streams
    pixels = stream.preprocess(NOISE[:50, :50])
    assert pixels.dtype == np.uint8
    expected = resize_with_library(NOISE[:50, :50], (32, 32), "torch-bicubic").clip(0, 255)
    np.testing.assert_allclose(pixels, expected, atol=0.5 + FLOAT_TOLERANCE)


@pytest.mark.parametrize(
    ("feature", "settings", "cause"),
    [
        ("raft", {}, "does not resize"),
        ("i3d", {"preprocessing": "ffmpeg"}, "FFmpeg resizes"),
        ("vggish", {}, "takes no frames"),
        (torch.nn.Flatten(), {"transform": np.float32}, "its own code"),
    ],
)
def test_filter_that_would_be_ignored_is_refused(feature: Any, settings: dict[str, Any], cause: str) -> None:
    with pytest.raises(SettingsError, match=cause):
        load(feature, interpolation="bicubic", **settings)
