"""`segments="sentences"`: other features are computed per spoken sentence, and carry its text."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from plugins.dictation import SILENCE, Dictation, dictate
from support.media.media_files import write_audio, write_video
from support.media.transcripts import dictation
from video_features import Outcome, SettingsError, Video, extract, load, load_features, plan

__all__ = ["dictation"]  # a fixture
pytestmark = pytest.mark.usefixtures("dictation")

# Half a second each, so the sentences last from 1 to 2 s and from 3 to 4 s.
SPOKEN = [SILENCE, SILENCE, "Hello,", "world.", SILENCE, SILENCE, "Good", "bye!", SILENCE, SILENCE]
SENTENCES = ["Hello, world.", "Good bye!"]
FRAMES = [np.full((16, 16, 3), 40 * (1 + k // 25), np.uint8) for k in range(125)]  # 40 in the first second, 80 …


@pytest.fixture(scope="module")
def talk(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_audio(tmp_path_factory.mktemp("talk") / "talk.mkv", dictate(SPOKEN), pictures=FRAMES)


@pytest.fixture
def transcribed(monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """One item for each window that the speech model has seen."""
    windows, measure = [], Dictation.transform
    monkeypatch.setattr(Dictation, "transform", lambda self, samples: windows.append(1) or measure(self, samples))
    return windows


def outcomes_by_feature(video: Path | Video, features: str, **settings: Any) -> dict[str, Outcome]:
    return {outcome.feature: outcome for outcome in extract(video, features, device="cpu", **settings)}


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_each_sentence_gets_one_embedding_and_its_text(
    format: str, talk: Path, transcribed: list[object], tmp_path: Path
) -> None:
    saving = {"output": tmp_path, "format": format}
    outcomes_by_feature(talk, "speech,colour", per="sentence", **saving)
    pairs = load_features(tmp_path, feature="colour")
    assert pairs.texts == list(pairs.to_pandas()["text"]) == SENTENCES
    assert (pairs.start_seconds.tolist(), pairs.end_seconds.tolist()) == ([1, 3], [2, 4])
    assert pairs.embeddings[:, 0] == pytest.approx([80, 160], abs=2)
    again = outcomes_by_feature(
        talk, "speech,colour", segments="sentences", per="shot", **saving
    )  # the same, spelled out
    assert [outcome.status for outcome in again.values()] == ["skipped", "skipped"]
    assert len(transcribed) == len(SPOKEN)


def test_saved_speech_is_reused(talk: Path, transcribed: list[object], tmp_path: Path) -> None:
    outcomes_by_feature(talk, "speech", output=tmp_path)
    (planned,) = plan(talk, "colour", segments="sentences", fps=2, output=tmp_path)
    outcomes = outcomes_by_feature(talk, "colour,loudness", segments="sentences", fps=2, output=tmp_path)
    assert outcomes["speech"].status == "skipped" and len(transcribed) == len(SPOKEN)
    assert outcomes["colour"].features.texts == [SENTENCES[0]] * 2 + [SENTENCES[1]] * 2
    assert outcomes["colour"].features.start_seconds.tolist() == [1, 1.5, 3, 3.5]
    assert outcomes["loudness"].features.texts == [SENTENCES[0]] * 10 + [SENTENCES[1]] * 10
    assert planned.shapes == {"speech": {"speech": (4, 1)}, "colour": {"colour": (4, 5)}}


def test_loaded_extractor_transcribes_a_time_range(talk: Path) -> None:
    pairs = load("colour", per="sentence-middle", device="cpu").extract(talk, start_seconds=2.5)
    assert pairs.texts == ["Good bye!"] and pairs.start_seconds.tolist() == [3]


@pytest.mark.parametrize("settings", [{}, {"format": "lance", "dtype": "int8"}])
def test_video_without_speech_has_no_sentences(settings: dict[str, str], tmp_path: Path) -> None:
    silent = write_audio(tmp_path / "silent.mkv", dictate([SILENCE] * 2), pictures=FRAMES[:25])
    for status in ("done", "skipped"):
        outcome = outcomes_by_feature(silent, "colour", per="sentence", output=tmp_path / "out", **settings)["colour"]
        assert (outcome.status, outcome.features.texts, outcome.features.embeddings.shape) == (status, [], (0, 5))


def test_video_without_audio_fails_with_the_cause(tmp_path: Path) -> None:
    outcome = outcomes_by_feature(write_video(tmp_path / "mute.mp4", FRAMES[:5]), "colour", segments="sentences")[
        "colour"
    ]
    assert outcome.status == "failed" and "audio" in outcome.reason and 'segments="sentences"' in outcome.reason


def test_conflicting_requests_are_refused(talk: Path, tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match='use per="shot"'):
        outcomes_by_feature(talk, "colour", per="sentence", segments="shots")
    outcomes_by_feature(talk, "colour", output=tmp_path, format="lance")
    with pytest.raises(SettingsError, match="no text column"):
        outcomes_by_feature(talk, "colour", per="sentence", output=tmp_path, format="lance")
