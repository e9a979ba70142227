"""`ImageTransform` reproduces the libraries' evaluation transforms bit for bit."""

import json
from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
import numpy.typing as npt
import open_clip
import PIL.Image
import pytest
import timm
import timm.data
import torch
from open_clip.transform import PreprocessCfg, image_transform_v2, merge_preprocess_dict
from torchvision import transforms
from torchvision.models import get_model_weights, list_models, video

from video_features import SettingsError
from video_features.extraction import ImageTransform, from_pil
from video_features.models import resnet
from video_features.models._library_transforms import build_image_transform, describe_transform
from video_features.models.clip import open_clip_catalog as listed

# Wide, tall, odd, square, smaller than any crop, smaller than a crop on one side only, and the size of a crop.
SIZES = [(272, 640), (641, 127), (359, 641), (333, 333), (2, 3), (100, 401), (256, 256), (224, 224)]
MAX_MISMATCH_FRACTION = 1e-4  # of the values; at most 2.7e-5 was observed
TO_FLOATS = [transforms.ToTensor(), transforms.Normalize([0.5] * 3, [0.25] * 3)]


def random_images(sizes: list[tuple[int, int]]) -> Iterator[npt.NDArray[np.uint8]]:
    for height, width in sizes:
        yield np.random.default_rng(height * width).integers(0, 256, (height, width, 3), np.uint8)


def unexpected() -> Any:
    raise AssertionError("the library's own transform should not be needed")


def assert_equal_to_the_last_bit(library: Callable[[Any], torch.Tensor], sizes: list[tuple[int, int]]) -> None:
    ours = build_image_transform(json.loads(json.dumps(describe_transform(library))), unexpected)
    for rgb in random_images(sizes):
        found, expected = ours(rgb), library(PIL.Image.fromarray(rgb)).numpy()
        assert found.dtype == np.float32 and found.flags.c_contiguous
        assert np.array_equal(found, expected), rgb.shape


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("interpolation", ["nearest", "bilinear", "bicubic", "lanczos"])
def test_center_of_large_frames_matches_pil(interpolation: str) -> None:
    resize = transforms.Resize(235, transforms.InterpolationMode(interpolation))
    library = transforms.Compose([resize, transforms.CenterCrop(224), *TO_FLOATS])
    assert_equal_to_the_last_bit(library, [(1080, 1920), (720, 1280), (817, 1919), (1920, 1080)])


@pytest.mark.parametrize("name", list(resnet.DIMENSIONS))
def test_matches_the_resnet_transform(name: str) -> None:
    assert_equal_to_the_last_bit(get_model_weights(name).IMAGENET1K_V1.transforms(), SIZES)


def timm_transforms() -> dict[str, dict[str, Any]]:
    """Return {name of a model: data config}, one model for each config among the published weights of timm."""
    configs = {}
    for name in timm.list_pretrained():
        data = timm.data.resolve_data_config(pretrained_cfg=timm.get_pretrained_cfg(name).to_dict())
        configs.setdefault(repr(sorted(data.items())), (name, data))
    return dict(configs.values())


@pytest.mark.long
@pytest.mark.slow
def test_every_evaluation_transform_of_timm() -> None:
    configs = timm_transforms()
    assert len(configs) > 100
    for kind, least in (("crop_mode", 3), ("interpolation", 2), ("mean", 4), ("crop_pct", 5), ("input_size", 20)):
        assert len({str(data[kind]) for data in configs.values()}) >= least
    # The geometry does not depend on how pixels are computed, so each of the two is needed only once.
    checked: set[tuple[Any, ...]] = set()
    for index, data in enumerate(configs.values()):
        geometry = (data["crop_mode"], data["input_size"], data["crop_pct"])
        pixels = (data["crop_mode"], data["interpolation"], str(data["mean"]), str(data["std"]))
        if not {geometry, pixels} <= checked:
            checked |= {geometry, pixels}
            library = timm.data.create_transform(**data, is_training=False)
            assert_equal_to_the_last_bit(library, [SIZES[index % len(SIZES)]])


@pytest.mark.parametrize(
    "options",
    [
        {"crop_mode": "border", "crop_pct": 0.9, "mean": (0.5, 0.2, 0.7)},
        {"crop_mode": "border", "input_size": (3, 160, 224), "interpolation": "bilinear"},
        {"crop_mode": "squash", "input_size": (3, 160, 224), "interpolation": "lanczos"},
        {"crop_mode": "center", "input_size": (3, 225, 160)},
        {"crop_mode": "center", "crop_pct": 1.0, "interpolation": "nearest"},
    ],
)
def test_timm_transforms_on_all_sizes(options: dict[str, Any]) -> None:
    data = {"input_size": (3, 224, 224), "interpolation": "bicubic", **options}
    assert_equal_to_the_last_bit(timm.data.create_transform(**data, is_training=False), SIZES)


@pytest.mark.slow
def test_every_evaluation_transform_of_open_clip() -> None:
    seen = {}
    for name in listed.list_open_clip_models()[len(listed.OPENAI_ARCHITECTURES) :]:
        assert "clap" not in name.lower(), "an audio model has no image transform"
        architecture, _, tag = name.partition("/")
        size = open_clip.get_model_config(architecture)["vision_cfg"]["image_size"]
        config = open_clip.get_pretrained_cfg(architecture, tag)
        own = merge_preprocess_dict(PreprocessCfg(size=size), config)
        seen.setdefault(repr(own), (size, config, own))
    assert len(seen) > 10 and {"shortest", "squash"} <= {own["resize_mode"] for _, _, own in seen.values()}
    for size, config, own in seen.values():
        library = image_transform_v2(PreprocessCfg(**own), is_train=False)
        assert_equal_to_the_last_bit(library, SIZES[1:5])
        assert listed.describe_clip(512, size, config, {})["transform"] == describe_transform(library)


@pytest.mark.parametrize("mode", ["shortest", "longest", "squash"])
@pytest.mark.parametrize("size", [224, (160, 224)])
def test_open_clips_ways_to_resize(mode: str, size: int | tuple[int, int]) -> None:
    config = PreprocessCfg(size=size, resize_mode=mode, fill_color=7, interpolation="bilinear")
    assert_equal_to_the_last_bit(image_transform_v2(config, is_train=False), SIZES)


def test_video_classifiers_differ_in_few_values_by_one_level() -> None:
    weights = [one for name in list_models(module=video) for one in get_model_weights(name)]
    distinct = {repr(one.transforms()): one for one in weights}
    assert len(distinct) > 3
    for one in distinct.values():
        theirs = one.transforms()
        ours = build_image_transform(json.loads(json.dumps(describe_transform(theirs))), unexpected)
        level = 1 / 255 / np.array(theirs.std)[:, None, None]
        for rgb in random_images(SIZES):
            found, expected = ours(rgb), theirs(torch.from_numpy(rgb).permute(2, 0, 1)[None])[:, 0].numpy()
            assert found.shape == expected.shape
            levels = np.rint(np.abs(found - expected) / level)
            assert levels.max() <= 1 and levels.mean() < MAX_MISMATCH_FRACTION
            assert np.abs(np.abs(found - expected) - levels * level).max() < 1e-6


@pytest.mark.parametrize(
    "steps",
    [
        [transforms.Resize(256), transforms.Grayscale(3), transforms.CenterCrop(224), *TO_FLOATS],
        [transforms.CenterCrop(224), transforms.Resize(112), *TO_FLOATS],
        [transforms.Resize(256), transforms.Resize(224), *TO_FLOATS],
        [transforms.Resize(256, max_size=300), *TO_FLOATS],
        [transforms.Resize(256), lambda image: image.rotate(90), *TO_FLOATS],
        [transforms.Resize(256), *reversed(TO_FLOATS)],
        [*TO_FLOATS, transforms.CenterCrop(224)],
    ],
    ids=["another step", "another order", "a step twice", "another option", "own code", "normalised first", "cut last"],
)
def test_unrecognized_transform_is_applied_by_the_library(steps: list[Any]) -> None:
    library = transforms.Compose(steps)
    assert describe_transform(library)["error"]
    if isinstance(steps[-1], transforms.Normalize):
        (rgb,) = random_images([(20, 30)])
        found = build_image_transform(describe_transform(library), lambda: from_pil(library))(rgb)
        assert np.array_equal(found, library(PIL.Image.fromarray(rgb)).numpy())


def test_step_with_unexpected_behavior_is_detected() -> None:
    library = transforms.Compose([transforms.Resize(32), *TO_FLOATS])
    assert describe_transform(library)["error"] is None
    library.transforms[1] = type(library.transforms[1])()
    library.transforms[0].forward = lambda image: image.rotate(90)
    assert describe_transform(library)["error"]


@pytest.mark.parametrize("sizes", [{"resize": 256}, {"crop": 224}, {"crop": (224,)}, {"resize": (3, 224, 224)}])
def test_size_in_another_form_is_refused_at_once(sizes: dict[str, Any]) -> None:
    with pytest.raises(SettingsError, match=rf"{next(iter(sizes))} must be \(height, width\)"):
        ImageTransform(**sizes)
