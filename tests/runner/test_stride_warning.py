"""A default stride that is longer than the clips causes one warning, whose advice works."""

import re

import numpy as np
import pytest

from support.media.media_files import write_video
from support.models import transparent_models
from support.running import check_line
from support.warning_lists import get_warnings
from video_features import extract, load, plan

FRAMES = np.zeros((420, 48, 64, 3), np.uint8)


def list_warnings(caplog):
    return [text for text in caplog.messages if "default stride" in text]


def count_clips(feature, **settings):
    (planned,) = plan(FRAMES, feature, source_fps=25, **settings)
    (shape,) = planned.shapes[feature].values()
    return shape[0]


def test_each_suggested_stride_gives_its_clips(caplog):
    assert count_clips("i3d", streams="rgb", stack_size=16) == 7
    (warning,) = list_warnings(caplog)
    assert "skips 48 of every 64 frames" in warning
    steps = re.findall(r"step_size=(\d+)", warning)
    counts = [count_clips("i3d", streams="rgb", stack_size=16, step_size=step) for step in steps]
    assert counts == [420 // 16, 420 // 17, 7]  # the reference tool empties its stack after 17 frames
    assert list_warnings(caplog) == [warning]


@pytest.mark.parametrize(
    ("feature", "settings", "count"),
    [
        ("s3d", {"stack_size": 16}, 1),
        ("r21d", {"stack_size": 8, "step_size": None}, 1),
        ("r21d", {"stack_size": 8, "extraction_total": 32}, 1),
        ("r21d", {}, 0),
        ("r21d", {"stack_size": 32}, 0),
        ("r21d", {"stack_size": 8, "r21d": {"step_size": 16}}, 0),
        ("r21d", {"stack_size": 8, "extraction_total": 8}, 0),
        ("r21d", {"stack_size": 8, "every": "1s"}, 0),
        ("i3d", {"stack_size": 16, "streams": "rgb", "first_clip": True}, 0),
    ],
)
def test_only_gaps_of_a_default_stride_are_reported(caplog, feature, settings, count):
    count_clips(feature, **settings)
    assert get_warnings(caplog) == list_warnings(caplog)
    assert [warning.count("step_size=") for warning in list_warnings(caplog)] == [2] * count  # only i3d has a third


def test_advice_changes_only_the_model_with_gaps(caplog):
    plan(FRAMES, ["r21d", "s3d"], source_fps=25, stack_size=16)
    (warning,) = list_warnings(caplog)
    assert 's3d={"step_size": 16}' in warning


@pytest.mark.parametrize("is_loaded", [False, True])
def test_run_warns_once(caplog, monkeypatch, is_loaded):
    transparent_models.register(monkeypatch)
    name = transparent_models.Clips.name
    feature = load(name, stack_size=2, device="cpu") if is_loaded else name
    outcomes = extract({"a": FRAMES[:10], "b": FRAMES[:10]}, feature, stack_size=2, source_fps=25, device="cpu")
    assert [outcome.status for outcome in outcomes] == ["done", "done"]
    assert len(list_warnings(caplog)) == 1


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
def test_stride_of_a_config_or_recipe_is_a_default_for_shorter_clips(arguments, count, caplog, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(tmp_path / "a.mp4", FRAMES[:40])
    (tmp_path / "run.yml").write_text("feature_type: r21d\nvideo_paths: a.mp4\nstack_size: 8\nstep_size: 16\n")
    check_line(arguments)
    assert len(list_warnings(caplog)) == count
