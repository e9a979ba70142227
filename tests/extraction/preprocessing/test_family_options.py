"""Every visual family takes `resize`, `crop_size`, `mean`, `std` and `channel_order`, or says why it cannot."""

import numpy as np
import pytest
import torch
from PIL import Image

from support.models.family_extractors import shapes
from support.models.tiny_embeddinggemma import checkpoint as embeddinggemma  # noqa: F401
from support.models.tiny_hf_image import checkpoint as hf_image  # noqa: F401
from support.models.tiny_hf_video import checkpoint as hf_video  # noqa: F401
from support.models.tiny_pe_av import checkpoint as pe_av  # noqa: F401
from support.running import run_line
from video_features import SettingsError, load
from video_features.models import registry
from video_features.models.loading import build_extractor
from video_features.settings.visual_settings import VisualSettings

VISUAL = [name for name in registry.names() if issubclass(registry.family(name).Settings, VisualSettings)]
FRAME = np.random.default_rng(0).integers(0, 256, (300, 400, 3), np.uint8)
SIZES = ("resize", "crop_size")
# {feature: {option: words of the reason}}
REFUSALS = {
    **{
        name: dict.fromkeys(SIZES, "max_side") | dict.fromkeys(("mean", "std"), "own processor")
        for name in ("ask", "caption")
    },
    "embeddinggemma": dict.fromkeys(SIZES, "image_tokens") | dict.fromkeys(("mean", "std"), "its own code"),
    **{
        name: dict.fromkeys(SIZES, "side_size") | dict.fromkeys(("mean", "std"), "unmodified")
        for name in ("pwc", "raft")
    },
    **{
        name: dict.fromkeys(SIZES, "whole frames") | dict.fromkeys(("mean", "std"), "unmodified")
        for name in ("quality", "shots")
    },
}
FIXED_SIDES = {"synchformer": 224, "pe_av": 32, "hf_video": 32, "clip": 224}


@pytest.mark.sample(quick=6)
@pytest.mark.parametrize("feature", VISUAL)
def test_family_takes_the_options_or_says_why_not(feature, request):
    settings = {"model_name": "resnet18"} if feature == "timm" else {}
    if feature in ("pe_av", "embeddinggemma"):
        settings["model_name"] = str(request.getfixturevalue(feature))
    elif feature in ("hf_video", "hf_image"):
        name = "videomae" if feature == "hf_video" else "dinov2"
        settings["model_name"] = str(request.getfixturevalue(feature)(name))
    side = FIXED_SIDES.get(feature, 256)
    options = {"resize": 300, "crop_size": side, "mean": 0.25, "std": 0.5}
    if feature in REFUSALS:
        for name, reason in REFUSALS[feature].items():
            with pytest.raises(SettingsError, match=reason):
                build_extractor(feature, {**settings, name: options[name]})
        return
    has_sizes = hasattr(registry.family(feature).Settings, "crop_size")
    assert has_sizes, f"derive the Settings of {feature} from ResizeSettings, or add its reasons to REFUSALS"
    preprocess = build_extractor(feature, settings | options).streams[0].preprocess
    pixels = preprocess((FRAME, np.zeros(0))).reshape(3, side, side) if feature == "pe_av" else preprocess(FRAME)
    top, left = (300 - side) // 2, (400 - side) // 2  # the frame has the requested size, so it is only cropped
    expected = (FRAME[top : top + side, left : left + side] / 255 - 0.25) / 0.5
    np.testing.assert_allclose(pixels, expected.transpose(2, 0, 1), atol=1e-5)


def test_videomae_v2_crops_after_resize_and_sscd_does_not():
    resized = np.asarray(Image.fromarray(FRAME).resize((298, 224), Image.Resampling.BILINEAR)).transpose(2, 0, 1) / 255
    settings = {"resize": 224, "interpolation": "bilinear", "mean": 0, "std": 1}
    for feature, expected in [("videomae_v2", resized[:, :, 37:261]), ("sscd", resized)]:
        np.testing.assert_allclose(build_extractor(feature, settings).streams[0].preprocess(FRAME), expected, atol=1e-6)


def test_both_streams_of_i3d_get_the_crop():
    _, flow = build_extractor("i3d", {"crop_size": 288}).streams
    assert flow.over.preprocess(FRAME).shape == (3, 288, 384)
    assert flow.preprocess(np.zeros((2, 288, 384), np.float32)).shape == (2, 288, 288)


@pytest.mark.sample(quick=["i3d_resnet50"], ci=4)
@pytest.mark.parametrize(
    ("feature", "side", "checkpoint", "settings"),
    [
        pytest.param("i3d", 194, ("i3d", "i3d_rgb"), {"streams": "rgb", "stack_size": 10}, id="i3d"),
        pytest.param("i3d_resnet50", 32, ("caffe2", "i3d_nonlocal"), {"model": "nonlocal"}, id="i3d_resnet50"),
        pytest.param("slowfast", 193, ("slowfast", "slowfast_r50"), {"tail": "pad"}, id="slowfast"),
        pytest.param(
            "videomae_v2",
            16,
            ("videomae_v2", "vit_small_patch16_224"),
            {"model": "vit_small_patch16_224"},
            id="videomae_v2",
        ),
    ],
)
def test_smallest_crop_runs(feature, side, checkpoint, settings, tmp_path):
    weights = tmp_path / "zeros.pth"
    torch.save({name: torch.zeros(()).expand(shape) for name, shape in shapes(*checkpoint).items()}, weights)
    with pytest.raises(SettingsError, match=f"at least {side} pixels"):
        load(feature, weights=weights, crop_size=side - 1, **settings)
    extractor = load(feature, weights=weights, crop_size=side, runtime="torch", **settings)
    assert len(extractor.extract(np.stack([FRAME] * 16), source_fps=30).embeddings) >= 1


def test_command_gives_the_reason_too():
    assert "--side-size" in run_line("extract raft a.mp4 --resize 96").output


def test_fixed_crop_has_its_reason():
    with pytest.raises(SettingsError, match="position embeddings for 224 pixels"):
        build_extractor("synchformer", {"crop_size": 256})


@pytest.mark.parametrize("sampling", [{"fps": 30}, {"steps": 2}, {"extraction_total": 8}])
def test_bgr_equals_frames_with_reversed_channels(sampling, hf_video):  # noqa: F811
    frames = np.random.default_rng(0).integers(0, 256, (16, 40, 48, 3), np.uint8)
    settings = {"model": str(hf_video("videomae")), **sampling}  # its mean differs between channels
    actual = load("hf_video", channel_order="bgr", **settings).extract(frames, source_fps=30)
    expected = load("hf_video", **settings).extract(frames[..., ::-1].copy(), source_fps=30)
    np.testing.assert_array_equal(actual.embeddings, expected.embeddings)
    assert actual.record["settings"]["channel_order"] == "bgr"
    assert expected.record["settings"]["channel_order"] == "rgb"
