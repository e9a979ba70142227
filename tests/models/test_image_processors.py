"""transformers' image and video processors are reproduced without PyTorch, and stored embeddings stay valid."""

import json
from typing import Any

import numpy as np
import PIL.Image
import pytest
from packaging.version import Version

from video_features.models._transformers.processors import build_processor_transform, describe_image_processor

transformers = pytest.importorskip("transformers")

SIZES = [(1080, 1920), (641, 127), (224, 224), (224, 300), (20, 31)]
# The options are those of published checkpoints.
PROCESSORS: dict[str, tuple[str, dict[str, Any]]] = {
    "siglip": ("SiglipImageProcessor", {}),
    "clip": ("CLIPImageProcessor", {}),
    "deit": ("DeiTImageProcessor", {}),
    "beit": ("BeitImageProcessor", {}),
    "resnet": ("ConvNextImageProcessor", {"size": {"shortest_edge": 224}}),
    "convnext-384": ("ConvNextImageProcessor", {}),
    "poolformer": ("PoolFormerImageProcessor", {}),
    "levit": ("LevitImageProcessor", {}),
    "efficientnet": ("EfficientNetImageProcessor", {"resample": 0, "size": {"height": 224, "width": 224}}),
    "mobilevit": ("MobileViTImageProcessor", {"resample": 2, "size": {"shortest_edge": 288}}),
    "videoprism": ("LlavaOnevisionVideoProcessor", {"size": {"height": 288, "width": 288}}),
}


def random_image(size: tuple[int, int]) -> Any:
    return np.random.default_rng(1).integers(0, 256, (*size, 3), np.uint8)


def convert(processor: Any) -> Any:
    description = json.loads(json.dumps(describe_image_processor(processor)))
    return build_processor_transform(description, lambda: pytest.fail(str(description)))


@pytest.mark.sample(quick=3, ci=3)
@pytest.mark.parametrize("name", PROCESSORS)
def test_processor_is_reproduced_bit_for_bit(name: str) -> None:
    class_name, options = PROCESSORS[name]
    processor = getattr(transformers, class_name)(**options)
    transform = convert(processor)
    # Pillow 11 is within one level of DeiT's processor, so it is preferred. Values span -1 to 1.
    is_pillow_preferred = name == "deit" and Version(PIL.__version__) < Version("13") and transform.backend == "pil"
    tolerance = 1.001 * 2 / 255 if is_pillow_preferred else 0
    for rgb in map(random_image, SIZES):
        (expected,) = processor(rgb[None], input_data_format="channels_last", return_tensors="pt").values()
        np.testing.assert_allclose(transform(rgb), expected.squeeze(), rtol=0, atol=tolerance, err_msg=str(rgb.shape))


def test_processor_that_was_released_with_pil_keeps_it() -> None:
    transform = convert(transformers.ViTImageProcessor(do_rescale=False, do_normalize=False))
    rgb = random_image((360, 640))
    expected = PIL.Image.fromarray(rgb).resize((224, 224), PIL.Image.Resampling.BILINEAR)
    assert np.array_equal(transform(rgb).transpose(1, 2, 0), expected)


def test_unsupported_processor_falls_back_with_the_reason(caplog: pytest.LogCaptureFixture) -> None:
    processor = transformers.ViTImageProcessor(size={"shortest_edge": 32, "longest_edge": 40})
    transform = build_processor_transform(describe_image_processor(processor), lambda: processor)
    assert "ViTImageProcessor is not supported (it limits the longer side" in caplog.text
    rgb = random_image((50, 90))
    assert np.array_equal(transform(rgb), processor(rgb, return_tensors="np")["pixel_values"][0])
