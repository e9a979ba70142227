"""Settings that fill a model's input with repeated frames or silence cause one warning, whose advice works."""

import pickle
import re

import numpy as np
import pytest

from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.media.numbered_frames import numbered
from support.models import transparent_models
from support.running import extract_all, run_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import MediaError, load, plan
from video_features.messages import Setting
from video_features.models.slowfast import sample_clip
from video_features.settings.recipes import list_recipes

BLACK = np.zeros((200, 48, 64, 3), np.uint8)


@pytest.fixture(autouse=True)
def families(monkeypatch):
    transparent_models.register(monkeypatch)


def take_advice(caplog, alternative=0):
    """Return the settings with values that the only warning suggests, and forget the warning."""
    (record,) = [record for record in caplog.records if record.levelname == "WARNING"]
    caplog.clear()
    parts = record.msg.hints[0][alternative].parts
    return {part.name: part.value for part in parts if isinstance(part, Setting) and part.value is not None}


def count_distinct(**settings):
    """Return the number of distinct frames in the first clip of 8, from a video of 40 frames at 10 fps."""
    features = load("clips", stack_size=8, **settings).extract(numbered(40), source_fps=10)
    return len(set(features.embeddings[0]))


@pytest.mark.parametrize(
    ("settings", "distinct"),
    [
        ({"every": "1s", "window": "5f"}, 5),
        ({"every": "1s", "window": "0.3s"}, 3),
        ({"steps": 10}, 4),
        ({"fps": 20}, 4),
        ({"every": "1s", "fps": 20}, 4),
        ({"extraction_total": 160}, 2),
        ({"extraction_total": 4, "tail": "pad"}, 4),
    ],
)
def test_repeated_frames(settings, distinct, caplog):
    assert count_distinct(**settings) == distinct
    assert_warnings(get_warnings(caplog), f"{distinct} distinct frames of 8")
    advice = {name.replace("extraction_fps", "fps"): value for name, value in take_advice(caplog).items()}
    assert count_distinct(**settings | advice) == 8
    assert get_warnings(caplog) == []


def test_no_advice_pads_a_total_below_the_clip_length(caplog):
    with pytest.raises(MediaError, match=r"at least 8 frames[^;]*; a higher extraction_total selects more frames$"):
        count_distinct(extraction_total=4)
    assert get_warnings(caplog) == []


def test_a_quarter_of_repeats_is_accepted(caplog):
    assert count_distinct(every="1s", window="6f") == 6
    assert get_warnings(caplog) == []


@pytest.mark.parametrize("settings", [{"every": "0.05s"}, {"steps": 20}, {"every": "0.5s", "window": "0.05s"}])
def test_silence(settings, tmp_path, caplog):
    audio = write_audio(tmp_path / "a.wav", tones(1))

    def measure_silence(**more):
        return np.mean(load("samples", **settings | more).extract(audio).embeddings[0] == 0)

    assert measure_silence() == pytest.approx(0.5, abs=0.02)
    assert_warnings(get_warnings(caplog), "0.05 s of audio, and the rest of its 0.1 s is silence")
    assert measure_silence(**take_advice(caplog)) < 0.02
    assert get_warnings(caplog) == []


@pytest.mark.parametrize("alternative", [0, 1])
def test_slowfast_with_32_frames(alternative, caplog):
    settings = {"stack_size": 32, "step_size": 16}
    plan_clips = lambda **settings: list(plan(BLACK, "slowfast", source_fps=30, **settings))  # noqa: E731
    plan_clips(**settings)
    distinct = len(np.unique(sample_clip(np.arange(32).reshape(32, 1, 1, 1), frames=32)))
    assert_warnings(get_warnings(caplog), f"{distinct} distinct frames of 32")
    advice = take_advice(caplog, alternative)
    assert advice == [{"stack_size": 64}, {"every": "16f", "window": "32f"}][alternative]
    plan_clips(**advice)
    assert get_warnings(caplog) == []


def test_no_advice_shortens_the_clips_of_slowfast(caplog):
    list(plan(BLACK, "slowfast", source_fps=30, stack_size=32))
    assert_warnings(get_warnings(caplog), "distinct frames")  # and none that suggests a stride for these clips
    for option in ("--num-frames", "--clip-len"):
        assert re.findall(r"--[\w-]+", run_line(f"extract slowfast a.mp4 {option} 32").stderr) == [
            option,
            "--every",
            "--window",
        ]


@pytest.mark.parametrize(
    ("feature", "settings"),
    [
        ("s3d", {}),
        ("s3d", {"every": "1s"}),
        ("slowfast", {"tail": "pad"}),
        ("resnet", {"fps": 30}),
        ("r21d", {"every": "1s", "window": "60s"}),
        ("r21d", {"stack_size": 400, "extraction_total": 400}),
        ("i3d", {"recipe": "xdviolence-i3d"}),
        ("i3d", {"recipe": "activitynet-bmt"}),
        ("slowfast", {"recipe": "qvhighlights"}),
    ],
)
def test_defaults_recipes_and_ends_of_a_slow_video_are_quiet(feature, settings, caplog):
    assert settings.get("recipe", "fvd") in list_recipes()
    list(plan(BLACK, feature, source_fps=5, **settings))
    assert [text for text in get_warnings(caplog) if "is not written" not in text] == []


def test_overriding_the_rate_of_a_recipe_is_reported(caplog):
    list(plan(BLACK, "i3d", source_fps=5, recipe="thumos14-i3d", fps=10))
    assert_warnings(get_warnings(caplog), "8 distinct frames of 16")


@pytest.mark.parametrize("run", [extract_all, lambda videos, features, _, **more: list(plan(videos, features, **more))])
def test_one_warning_for_many_videos_changes_only_its_model(run, tmp_path, caplog):
    videos = [write_video(tmp_path / f"{count}.mp4", gray_frames(count)) for count in (10, 12)]
    run(videos, ["clips", "frames"], tmp_path / "out", steps=6)
    assert take_advice(caplog) == {"clips.window": "4f"}


def test_short_segment_is_reported(tmp_path, caplog):
    video = write_video(tmp_path / "a.mp4", gray_frames(20))
    table = tmp_path / "segments.csv"
    table.write_text(f"path,start_seconds,end_seconds\n{video},0,0.08\n")
    list(plan(video, "clips", steps=1, segments=str(table)))
    assert_warnings(get_warnings(caplog), "needs a video or segment of at least 4 frames")


def test_unpickled_extractor_warns(caplog):
    extractor = pickle.loads(pickle.dumps(load("clips", fps=40)))
    extractor.extract(numbered(10), source_fps=10)
    assert_warnings(get_warnings(caplog), "1 distinct frame of 4")


@pytest.mark.long
@pytest.mark.slow
def test_workers_warn_once(tmp_path, synthetic_checkpoint, caplog):
    videos = [write_video(tmp_path / f"{count}.mp4", gray_frames(count)) for count in (16, 17)]
    weights = synthetic_checkpoint("r21d", "r2plus1d_18_16_kinetics")
    settings = {"stack_size": 4, "every": "1s", "window": "2f", "device": None, "runtime": "torch"}
    extract_all(videos, "r21d", tmp_path / "out", weights=weights, devices=["cpu", "cpu"], **settings)
    assert_warnings(get_warnings(caplog), "2 distinct frames of 4")
