"""A dry run predicts what an extraction returns."""

from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, WeightsError, load, plan
from video_features.cli.main import cli
from video_features.extraction.chunks import pack_frames
from video_features.extraction.sampling.frame_sampler import FrameSampler
from video_features.extraction.sampling.visual_sampler import FrameSource
from video_features.media import iter_frames, open_source
from video_features.settings import FrameSettings


@pytest.mark.parametrize("settings", [{}, {"extraction_fps": 7.3}, {"extraction_fps": 60.0}, {"extraction_total": 9}])
@pytest.mark.parametrize(
    ("name", "codec", "fps", "start"),
    [
        ("a.mp4", "libx264", Fraction(25), 0),
        ("a.mp4", "libx264", Fraction(30000, 1001), 0),
        ("a.mkv", "ffv1", Fraction(25), 0),
        ("a.webm", "libvpx-vp9", Fraction(25), 0),
        ("a.avi", "mpeg4", Fraction(25), 0),
        ("late.mkv", "ffv1", Fraction(25), 100),
    ],
)
def test_the_number_of_frames_is_known_before_they_are_decoded(
    tmp_path: Path, name: str, codec: str, fps: Fraction, start: int, settings: dict[str, float]
) -> None:
    pix_fmt = "bgr0" if codec == "ffv1" else "yuv420p"
    video = write_video(
        tmp_path / name, gray_frames(33), codec=codec, fps=fps, pix_fmt=pix_fmt, pts=lambda k: k + start
    )
    with open_source(video) as source:
        sampler = FrameSampler(FrameSettings(**settings), FrameSource(source.video))
        expected = sampler.expected_count()
        taken = [frame for chunk in sampler.push(pack_frames(list(iter_frames(source)))) for frame in chunk.items]
    assert expected == len(taken) == sampler.num_selected
    assert expected > 0


@pytest.mark.long
@pytest.mark.slow
def test_plan_matches_the_extraction(bikes: Path, synthetic_checkpoint: Callable[[str, str], Path]) -> None:
    features: dict[str, dict[str, Any]] = {
        "r21d": {"tail": "pad", "fps": 3},
        "resnet": {"model": "resnet18", "extraction_total": 4},
    }
    (planned,) = plan(bikes, list(features), **features)
    assert (planned.location, planned.seconds, planned.fps) == (str(bikes), 10, 25)
    assert planned.frames == {"r21d": 30, "resnet": 4}
    files = {"r21d": "r2plus1d_18_16_kinetics", "resnet": "resnet18"}
    for feature, settings in features.items():
        extractor = load(feature, weights=synthetic_checkpoint(feature, files[feature]), **settings)
        assert planned.shapes[feature] == {feature: extractor.extract(bikes).values[feature].shape}


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize(
    ("feature", "settings", "embedding_shape"),
    [
        ("resnet", {"model": "resnet34"}, (512,)),
        ("resnet", {}, (2048,)),
        ("clip", {}, (512,)),
        ("clip", {"model": "RN50"}, (1024,)),
        ("clip", {"model": "ViT-L-14/laion2b_s32b_b82k"}, (768,)),
        # The embedding is the hidden layer, not the last convolution with 288 channels.
        ("timm", {"model": "mobilenetv3_small_050"}, (1024,)),
        ("timm", {"model": "vit_giant_patch14_dinov2"}, (1536,)),
        ("torchvision_video", {"model": "swin3d_b", "stack_size": 8}, (1024,)),
    ],
)
def test_embedding_shapes_are_known_without_weights(
    feature: str, settings: dict[str, object], embedding_shape: tuple[int, ...]
) -> None:
    (planned,) = plan(np.stack(list(gray_frames(8))), feature, source_fps=25, **settings)
    ((key, shape),) = planned.shapes[feature].items()
    assert key == feature and shape[1:] == embedding_shape


def test_plan_is_lazy_validates_eagerly_and_reports_failures(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match="unknown setting of r21d 'stack'"):
        plan("a.mp4", "r21d", stack=3)
    plans = plan([tmp_path / "a.mp4", tmp_path / "b.mp4"], "r21d", tail="drop")
    write_video(tmp_path / "a.mp4", gray_frames(15))  # `plan` looks for the file only now
    first, second = plans
    assert first.shapes == {} and first.frames == {"r21d": 15}
    assert "a.mp4: too short for r21d: 15 frames, and one embedding needs at least 16" in first.reasons["r21d"]
    assert second.seconds is None and second.reasons == {"r21d": f"{tmp_path / 'b.mp4'}: no such file"}


def test_missing_weights_are_reported_once_and_other_features_are_planned(tmp_path: Path) -> None:
    videos = [str(write_video(tmp_path / name, gray_frames(16))) for name in ("a.mp4", "b.mp4")]
    args = ["extract", "resnet,r21d", *videos, "--dry-run", "--resnet.weights", str(tmp_path / "no.pth")]
    run = CliRunner().invoke(cli, args)
    assert run.exit_code == 1
    assert run.stderr == f"would fail: resnet: resnet50: no such weights file: {tmp_path / 'no.pth'}\n"
    assert run.stdout.count("  r21d: 16 frames → 1 time step, (1, 512)") == 2
    with pytest.raises(WeightsError, match="no such weights file"):
        plan(videos, "resnet", weights=tmp_path / "no.pth")
