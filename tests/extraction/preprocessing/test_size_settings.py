"""`resize` and `crop_size` follow one rule for all models, and never pad a frame."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from PIL import Image
from torchvision import transforms

from video_features import MediaError, SettingsError
from video_features.extraction import ImageTransform
from video_features.models import registry
from video_features.models.base import FrameModel
from video_features.settings import FrameSettings, ResizeSettings
from video_features.weights import Weights

RGB = np.random.default_rng(0).integers(0, 256, (300, 500, 3), np.uint8)
WIDE = ImageTransform(resize=(256,), crop=(224, 288))


def build_plugin_transform(own: ImageTransform, base: Any = ResizeSettings, **settings: Any) -> Any:
    class Plugin(FrameModel):
        name, dimension, transform, weights = "plugin", 1, own, Weights(path=Path(__file__))

        class Settings(base, FrameSettings):  # type: ignore[misc]
            pass

        def build_model(self, checkpoint: Path) -> Any: ...

    return Plugin.build(Plugin.Settings(**settings), predict=False).streams[0].preprocess


@pytest.mark.parametrize(
    ("base", "settings", "resize", "crop"),
    [
        (ResizeSettings, {}, 256, (224, 288)),
        (ResizeSettings, {"resize": "288x224"}, (224, 288), (224, 288)),
        (ResizeSettings, {"crop_size": 200}, 256, 200),
        (ResizeSettings, {"crop_size": 320}, 320, 320),
        (ResizeSettings, {"resize": "240"}, 240, (224, 288)),
    ],
)
def test_non_square_crop_matches_torchvision(base: Any, settings: Any, resize: Any, crop: Any) -> None:
    reference = transforms.Compose([transforms.Resize(resize), transforms.CenterCrop(crop), transforms.ToTensor()])
    assert np.array_equal(build_plugin_transform(WIDE, base, **settings)(RGB), reference(Image.fromarray(RGB)))


def test_crop_must_fit_along_each_axis() -> None:
    with pytest.raises(SettingsError, match=r"resize=.288x300"):
        build_plugin_transform(WIDE, resize="250x300")
    with pytest.raises(MediaError, match="resize=288"):
        build_plugin_transform(WIDE, resize="240")(RGB.swapaxes(0, 1))
    with pytest.raises(MediaError, match="resize=400"):
        build_plugin_transform(ImageTransform(crop=(224, 224)), crop_size=400)(RGB)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("feature", "model"),
    [
        ("resnet", "resnet18"),
        ("timm", "resnet18.a1_in1k"),
        ("clip", "ViT-B/32"),
        ("torchvision_video", "swin3d_t"),
    ],
)
def test_frames_grow_to_fit_a_large_crop(feature: str, model: str) -> None:
    family = registry.family(feature)

    def build(**settings: Any) -> Any:
        extractor = family.build(family.Settings(model_name=model, crop_size=384, **settings), predict=False)
        return extractor.streams[0].preprocess

    white = build()(np.full_like(RGB, 255))
    assert white.shape == (3, 384, 384) and np.ptp(white, axis=(1, 2)).max() < 1e-5
    assert np.array_equal(build()(RGB), build(resize="384")(RGB))
    with pytest.raises(SettingsError, match=r"smaller than the crop of 384x384 .*resize=.384"):
        build(resize="383")
