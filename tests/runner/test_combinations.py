"""Seeded combinations of settings and sources: each is refused, or extracts, reads back, resumes and matches its plan.

`COMBINATION_SEEDS=2000 pytest tests/runner/test_combinations.py` tries more of them.
"""

import os
import random
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import PIL.Image
import pytest

from plugins import colour
from support.media.media_files import tones, write_audio, write_video
from support.media.numbered_frames import cut_before, numbered, read_index
from support.platforms import filter_formats
from video_features import SettingsError, Video, extract, load_features, plan
from video_features.extraction import Window
from video_features.settings import ClipSettings, FrameSettings

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]
FRAMES = numbered(50)  # about two seconds
WITH_AUDIO = ["audio.mp4", "audio.mkv"]
WITHOUT_AUDIO = [
    "a.mp4",
    "ntsc.mp4",
    "ntsc.mkv",
    "late.ts",
    "a.avi",
    "a.h264",
    "variable.mp4",
    "a.gif",
    "images",
    "array",
]
# These declare their frames or audio samples exactly, so that a plan has the exact number of embeddings.
EXACT = {"a.mp4", "ntsc.mp4", "a.avi", "images", "array", "a.wav"}
RANGES = [(None, 1.3), (0.3, None), (0.41, 1.77), (0.667, 1.335), (0.9, 1.08), (1.1, 1.3), (1.5, 3), (0.2, 0.24)]


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    folder, ntsc = tmp_path_factory.mktemp("sources"), Fraction(24000, 1001)
    for name in WITH_AUDIO:
        write_audio(folder / name, tones(2), codec="aac", pictures=FRAMES)
    write_audio(folder / "a.wav", tones(2))
    videos: dict[str, dict[str, Any]] = {
        "a.mp4": {"b_frames": 2},
        "ntsc.mp4": {"fps": ntsc},
        "ntsc.mkv": {"fps": ntsc},
        "late.ts": {"pts": lambda k: k + 200},
        "a.avi": {"codec": "mpeg4"},
        "a.h264": {},
        "variable.mp4": {"fps": Fraction(50), "pts": lambda k: 2 * k + k % 2},
    }
    for name, options in videos.items():
        write_video(folder / name, FRAMES, **options)
    first, *others = images = [PIL.Image.fromarray(rgb) for rgb in FRAMES]
    first.save(folder / "a.gif", save_all=True, append_images=others, duration=40)
    (folder / "images").mkdir()
    for k, image in enumerate(images):
        image.save(folder / "images" / f"{k}.png")
    return {path.name: path for path in folder.iterdir()} | {"array": np.stack(FRAMES)}


def register(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `colour` take single frames, pairs as optical flow does, clips, or clips with their audio."""
    colour.change_stream(monkeypatch, preprocess=read_index, embedding_shape=(1,))
    if kind == "audiovisual":
        colour.change_stream(monkeypatch, preprocess=lambda item: read_index(item[0]))
        monkeypatch.setattr(colour.Colour, "get_audio_rate", lambda self: 8000)
    get_fields = colour.Colour.get_stream_fields

    def with_windows(self: colour.Colour) -> Any:
        window = Window(2, 1) if kind == "pairs" else Window(4, 3, self.settings.tail)
        return {**get_fields(self), "window": window, "collate": lambda items: items[-1]}

    if kind in ("pairs", "clips", "audiovisual"):
        classes = {"pairs": FrameSettings, "clips": ClipSettings, "audiovisual": ClipSettings}
        monkeypatch.setattr(colour.Colour, "Settings", classes[kind])
        monkeypatch.setattr(colour.Colour, "get_stream_fields", with_windows)


def random_settings(rng: random.Random, kind: str, table: Path) -> dict[str, Any]:
    choices: dict[str, list[Any]] = {
        "segments": [None, "shots", table, table],
        "per": [None, None, None, "shot", "shot-middle"],
        "dtype": [None, None, "float16", "int8"],
        "batch_size": [None, 1, 7],
        "on_extraction": filter_formats(
            ["save_numpy", "save_numpy", "save_pickle", "save_safetensors", "save_hdf5", "save_parquet"]
        ),
    }
    if kind in ("frames", "pairs"):
        choices |= {"extraction_fps": [None, None, None, 1, 7.5, 25, 40], "extraction_total": [None, None, 1, 3, 20]}
    if kind == "clips":
        choices |= {"extraction_fps": [None, 2, 15, 30], "tail": ["drop", "pad"], "first_clip": [None, None, True]}
    if kind == "audiovisual":
        choices |= {"extraction_fps": [5, 25], "tail": ["drop", "pad"]}
    return {name: value for name, values in choices.items() if (value := rng.choice(values)) is not None}


@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("seed", range(int(os.environ.get("COMBINATION_SEEDS", "80"))))
def test_combination(seed: int, sources: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    kind = rng.choice(["frames", "frames", "pairs", "clips", "audio", "audiovisual"])
    feature = "loudness" if kind == "audio" else "colour"
    register(kind, monkeypatch)
    cut_before(monkeypatch, [1, 17, 20])
    settings = random_settings(rng, kind, tmp_path / "segments.csv") | {"output_path": tmp_path / "out"}
    has_shots = settings.get("segments", "shots" if "per" in settings else None) == "shots"
    names = {"audio": WITH_AUDIO + ["a.wav"] * (not has_shots), "audiovisual": WITH_AUDIO}
    name = rng.choice(names.get(kind, WITH_AUDIO + WITHOUT_AUDIO))
    if name in ("images", "array"):
        settings["source_fps"] = rng.choice([25, 23.976])
    video = Video(sources[name], *rng.choice([(None, None), rng.choice(RANGES)]))
    rows = [f"{video.path},{start or 0},{end or ''}" for start, end in [(0.2, 1.9), *rng.sample(RANGES, 2)]]
    (tmp_path / "segments.csv").write_text("\n".join(["path,start_seconds,end_seconds", *rows]))
    print(kind, video.location, settings, rows)

    if "extraction_fps" in settings and "extraction_total" in settings:
        for call in (extract, plan):
            with pytest.raises(SettingsError):
                call(video, feature, **settings)
        return
    *_, outcome = extract(video, feature, **settings)
    (planned,) = plan(video, feature, **settings)  # after the run, which saves the shots
    is_exact = name in EXACT or "extraction_total" in settings
    if outcome.status == "failed":  # only a window, or audio, can be longer than a range
        assert kind != "frames" and "too short" in outcome.reason, outcome.reason
        assert not is_exact or "too short" in planned.reasons[feature]
        return
    assert outcome.status == "done" and outcome.features is not None
    features = outcome.features
    if is_exact or not planned.is_estimate:
        assert planned.shapes[feature] == features.shapes
    else:
        (planned_steps, _), margin = planned.shapes.get(feature, {feature: (0, 1)})[feature], 2 * len(rows)
        assert abs(planned_steps - len(features)) <= margin

    saved = load_features(tmp_path / "out", feature=feature)
    assert np.array_equal(saved.values[feature], features.values[feature])
    assert saved.start_seconds == pytest.approx(features.start_seconds)
    assert saved.start_seconds.min() >= (video.start_seconds or -0.1) - 0.001
    assert saved.start_seconds.max() < (video.end_seconds or 3)
    again = list(extract(video, feature, **settings))
    assert {(outcome.status, outcome.warnings) for outcome in again} == {("skipped", ())}
