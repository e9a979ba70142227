"""`stack_size` alone also sets the stride. Where another stride is kept and leaves gaps, a warning names them."""

import re
from argparse import Namespace
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video
from support.media.numbered_frames import numbered
from support.models import transparent_models
from support.running import check_line
from support.warning_lists import get_warnings
from video_features import load, reference
from video_features.runner.request import Request

FRAMES = np.zeros((420, 48, 64, 3), np.uint8)


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def list_warnings(caplog):
    return [text for text in caplog.messages if "default stride" in text]


def get_strides(features, **settings):
    return [one.settings.step_size for one in Request.from_settings(features, settings).build_extractors()]


@pytest.mark.parametrize(
    ("stack_size", "clips"), [(2, [[0, 1], [2, 3], [4, 5], [6, 7], [8, 9]]), (5, [[0, 1, 2, 3, 4], [5, 6, 7, 8, 9]])]
)
def test_clips_follow_each_other(stack_size, clips, caplog, monkeypatch):
    transparent_models.register(monkeypatch)
    extractor = load("clips", stack_size=stack_size, device="cpu")  # its own clips have 4 frames
    assert extractor.extract(np.stack(numbered(10)), source_fps=25).embeddings.tolist() == clips
    assert get_warnings(caplog) == []


@pytest.mark.parametrize(
    ("feature", "settings", "stride"),
    [
        ("i3d", {"stack_size": 16}, 16),
        ("s3d", {"stack_size": "128"}, 128),
        ("r21d", {"stack_size": 8, "step_size": None}, 8),
        ("r21d", {"stack_size": 8, "extraction_total": 32}, 8),
        ("i3d_resnet50", {"stack_size": 32}, 32),
        ("videomae_v2", {"stack_size": 8}, 8),
        # The stride is given, or the clip length is the default.
        ("r21d", {"stack_size": 8, "r21d": {"step_size": 16}}, 16),
        ("videomae_v2", {"stack_size": 16}, 4),
        ("synchformer", {"stack_size": 16}, 8),
        # A stride without an effect stays as earlier releases have saved it.
        ("i3d", {"stack_size": 16, "extraction_total": 17}, 64),
        ("i3d", {"stack_size": 16, "every": "1s"}, 64),
        ("i3d", {"stack_size": 16, "first_clip": True}, 64),
        ("i3d", {"recipe": "fvd"}, 64),
    ],
)
def test_stride_of_built_in_models(feature, settings, stride):
    assert get_strides([feature], **settings) == [stride]


def test_stride_changes_only_for_the_model_with_the_new_length():
    assert get_strides(["r21d", "s3d"], s3d={"stack_size": 32}) == [16, 32]


def test_own_recipe_keeps_its_stride():
    Path("mine.yaml").write_text("feature: s3d\nstack_size: 16\n")
    assert get_strides(["s3d"], recipe="mine.yaml") == [64]


@pytest.mark.parametrize(("name", "stride"), [("ExtractS3D", 64), ("ExtractR21D", 16), ("ExtractI3D", 15)])
def test_reference_classes_keep_their_stride(name, stride, monkeypatch):
    def report_stride(feature, **settings):
        raise LookupError(get_strides([feature], **settings))

    monkeypatch.setattr(reference, "load", report_stride)
    with pytest.raises(LookupError, match=rf"\[{stride}\]"):
        getattr(reference, name)(Namespace(stack_size=14, device="cpu"))


def test_key_value_command_keeps_its_stride_and_each_suggestion_gives_its_clips(caplog):
    def count_clips(extra=""):
        output = check_line(f"feature_type=i3d streams=rgb stack_size=16 video_paths=a.mp4 dry_run=true {extra}")
        return int(re.search(r"(\d+), 1024", output)[1])

    write_video(Path("a.mp4"), FRAMES)
    assert count_clips() == 7
    (warning,) = list_warnings(caplog)
    assert "skips 48 of every 64 frames" in warning
    counts = list(map(count_clips, re.findall(r"step_size=\d+", warning)))
    assert counts == [420 // 16, 420 // 17, 7]  # the reference tool empties its stack after 17 frames
    assert list_warnings(caplog) == [warning]


@pytest.mark.parametrize(
    ("arguments", "count"),
    [
        ("extract --config run.yml --dry-run", 0),
        ("extract --config run.yml --dry-run --stack-size 2", 1),
        ("extract --config run.yml --dry-run --stack-size 2 --step-size 16", 0),
        ("config=run.yml dry_run=true", 0),
        ("config=run.yml dry_run=true stack_size=2", 1),
        ("extract --recipe xdviolence-i3d a.mp4 --dry-run --stack-size 12", 1),
    ],
)
def test_stride_of_a_config_or_recipe_is_a_default_for_shorter_clips(arguments, count, caplog, tmp_path):
    write_video(tmp_path / "a.mp4", FRAMES[:40])
    (tmp_path / "run.yml").write_text("feature_type: r21d\nvideo_paths: a.mp4\nstack_size: 8\nstep_size: 16\n")
    check_line(arguments)
    assert len(list_warnings(caplog)) == count
