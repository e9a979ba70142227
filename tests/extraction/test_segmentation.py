"""With `segments`, no embedding uses input from outside its segment."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from plugins import colour
from support.media.media_files import gray_frames, write_audio, write_video
from video_features import MediaError, SettingsError, extract, load, load_features, plan
from video_features.extraction import Window
from video_features.settings import FrameSettings, setting

pytestmark = pytest.mark.usefixtures("installed_families")
FRAMES = np.arange(40, dtype=np.uint8)[:, None, None, None].repeat(3, axis=3)  # at 10 fps; the level is the index
CUTS = [(0, 1.2), (1.2, 1.4), (1.4, 4)]


def table(folder: Path, parts: Any = CUTS, video: str = "array") -> Path:
    (file := folder / "parts.csv").write_text(
        "path,start_seconds,end_seconds\n" + "".join(f"{video},{start},{end}\n" for start, end in parts)
    )
    return file


@pytest.mark.parametrize(
    ("parts", "settings", "levels", "ends"),
    [
        # FFmpeg takes the last frame before the middle of a tick: for the tick at 1 s, one of the third segment.
        (CUTS, {"fps": 1}, [4, 11, 13, 18, 28, 38], [1, 1.2, 1.4, 2.4, 3.4, 4]),
        (CUTS, {"extraction_total": 1}, [5, 12, 26], [1.2, 1.4, 4]),
        ([(0, 0.15), (0.15, 0.4)], {}, range(4), [0.1, 0.15, 0.3, 0.4]),
        ([(3.5, 6)], {"per": "shot-middle"}, [37], [4]),
        (CUTS, {"per": "shot"}, [5.5, 12.5, 26.5], [1.2, 1.4, 4]),
        ([(3.5, ""), (1, 1.3), (0, 3.1)], {"per": "shot-middle"}, [15, 11, 37], [3.1, 1.3, 4]),
        ([(k / 10, (k + 1) / 10) for k in range(40)], {"batch_size": 32}, range(40), np.arange(1, 41) / 10),
    ],
)
def test_frames_are_sampled_within_each_segment(
    parts: Any, settings: dict[str, Any], levels: Any, ends: Any, tmp_path: Path
) -> None:
    settings = {"segments": table(tmp_path, parts), "source_fps": 10, **settings}
    ((outcome,), (planned,)) = extract(FRAMES, "colour", **settings), plan(FRAMES, "colour", **settings)
    assert outcome.features.values["colour"][:, 0].tolist() == list(levels)
    assert outcome.features.end_seconds == pytest.approx(ends) and planned.shapes["colour"] == outcome.features.shapes


@pytest.mark.parametrize(
    ("tail", "last"), [("drop", [4, 9, 18, 23, 28, 33, 38]), ("pad", [4, 9, 11, 13, 18, 23, 28, 33, 38, 39])]
)
def test_windows_restart_in_each_segment(
    tail: str, last: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    colour.change_stream(monkeypatch, window=Window(5, 5, tail), collate=lambda items: np.stack(items)[:, 0])
    (outcome,) = extract(FRAMES, "colour", segments=table(tmp_path, [*CUTS, (9, 10)]), source_fps=10)
    assert outcome.features.values["colour"][:, -1].tolist() == last
    short = ["too short for colour: 1 of 4 segments"] if tail == "drop" else []
    assert outcome.warnings == (*short, "after the end of the video: 1 of 4 segments")


@pytest.mark.parametrize("format", ["pickle", "hdf5", "webdataset", "safetensors", "lance"])
def test_audio_segments_and_their_metadata(format: str, tmp_path: Path) -> None:
    samples = np.repeat(np.array([0, 8192, 16384], np.int16), [4000, 2400, 3600])[:, None]
    audio, parts = write_audio(tmp_path / "a.wav", samples), [[0, 0.25], [0.25, 0.4], [0.4, 0.625]]
    run: dict[str, Any] = {"output": tmp_path / "out", "format": f"save_{format}"}
    list(extract(audio, "loudness", segments=table(tmp_path, parts, str(audio)), **run))
    saved = load_features(tmp_path / "out")
    assert saved.values["loudness"].ravel().tolist() == [0, 0, 0.25, 0.5, 0.5]
    assert saved.start_seconds.tolist() == [0, 0.1, 0.25, 0.4, 0.5] and saved.record["source"]["segments"] == parts
    (again,) = extract(audio, "loudness", segments=table(tmp_path, parts[:2], "a"), **run)
    assert "segments had another table" in again.reason


def test_missing_segments_are_reported(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r'segments="shot": no such file.*expected shots, sentences, or a'):
        load("colour", segments="shot")
    with pytest.raises(MediaError, match="has no row with its path"):
        load("colour", segments=table(tmp_path, video="other.mp4")).extract(FRAMES, source_fps=10)


def test_plugin_keeps_its_own_setting_named_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    @dataclass(frozen=True, kw_only=True)
    class Settings(FrameSettings):
        segments: int = setting(3, "Segments of a temporal segment network.")

    colour.change_stream(monkeypatch)
    monkeypatch.setattr(colour.Colour, "Settings", Settings)
    features = load("colour", segments=8).extract(FRAMES, source_fps=10)
    assert len(features) == 40 and features.record["settings"]["segments"] == 8


@pytest.mark.parametrize("name", ["a.mp4", "a.mkv", "a.ts", "a.h264"])
def test_extraction_total_applies_per_segment(name: str, tmp_path: Path) -> None:
    video = write_video(tmp_path / name, gray_frames(25))
    (tmp_path / "parts.csv").write_text(f"path,start,end\na,0,0.4\n{video},0.4,0.8\n")
    features = load("colour", segments=tmp_path / "parts.csv", extraction_total=2).extract(video)
    assert features.start_seconds == pytest.approx([0, 0.2, 0.4, 0.6])


@pytest.mark.slow
@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("rate", [{"fps": 1}, {"fps": 0.2}, {"extraction_total": 1}])
@pytest.mark.parametrize("gap", [0, 200])
def test_sparse_decoding_selects_the_frames_of_a_full_decode(rate: dict[str, Any], gap: int, tmp_path: Path) -> None:
    frames = [np.full((16, 16, 3), k % 250, np.uint8) for k in range(500)]
    video = write_video(tmp_path / "a.mp4", frames, pts=lambda k: k + gap * (k > 300), b_frames=3)
    random = np.random.default_rng(gap)
    for _ in range(2):
        starts = random.uniform(0, 18, 6).round(3)
        parts = zip(starts, starts + random.choice([0.1, 0.3, 1.7, 9], 6), strict=True)
        settings = {"segments": table(tmp_path, parts, "a"), **rate}
        sparse = load("colour", **settings).extract(video)
        full = load("colour", damaged="fail", **settings).extract(video)  # has to see every frame
        np.testing.assert_array_equal(sparse.values["colour"], full.values["colour"])
        assert sparse.start_seconds.tolist() == full.start_seconds.tolist()
        assert sparse.end_seconds.tolist() == full.end_seconds.tolist()
