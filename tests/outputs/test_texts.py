"""Texts and videos without time steps survive every format, reader and conversion."""

import json
import logging
import pickle
import subprocess
import tarfile
from pathlib import Path
from typing import Any

import duckdb
import lance
import numpy as np
import pytest
import safetensors.numpy

from plugins import command
from plugins.dictation import SILENCE, VOCABULARY
from support.media.transcripts import dictation, install_dictation, write_dictation
from support.platforms import require
from video_features import (
    OutputError,
    Video,
    align,
    compare,
    convert,
    extract,
    find_duplicates,
    iter_features,
    load_features,
)
from video_features.inputs.tasks import iter_tasks
from video_features.runner.engines.ray.ray_worker import RayWorker
from video_features.runner.request import Request
from video_features.runner.worker_config import WorkerConfig

__all__ = ["dictation"]  # a fixture
pytestmark = pytest.mark.usefixtures("dictation")

FORMATS = ("numpy", "pickle", "pt", "parquet", "lance", "hdf5", "webdataset", "safetensors")
WORDS = {"a_silent": [], "talk": list(VOCABULARY[1:]), "z_short": ["Good", "bye!"]}


@pytest.fixture(scope="module")
def recordings(tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    folder = tmp_path_factory.mktemp("recordings")
    return [write_dictation(folder / f"{name}.wav", [SILENCE, *words]) for name, words in WORDS.items()]


def transcribe(recordings: list[Path], folder: Path, format: str = "numpy", **settings: Any) -> list[str]:
    outcomes = list(extract(recordings, "speech", output=folder, format=format, device="cpu", **settings))
    for outcome in outcomes:
        assert outcome.features is not None, outcome.reason
        assert outcome.features.texts == WORDS[outcome.features.name]
    return [outcome.status for outcome in outcomes]


def check_saved(folder: Path) -> None:
    saved = {features.name: features for features in iter_features(folder)}
    assert {name: features.texts for name, features in saved.items()} == WORDS
    for name, features in saved.items():
        assert features.start_seconds.tolist() == [0.5 * (k + 1) for k in range(len(WORDS[name]))]
        assert features.embeddings.shape == (len(WORDS[name]), 1)
        assert features.padded_frames is None
        assert pickle.loads(pickle.dumps(features)).texts == WORDS[name]


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("format", FORMATS)
def test_words_are_saved_resumed_and_converted(format: str, recordings: list[Path], tmp_path: Path) -> None:
    assert transcribe(recordings[:1], tmp_path / "out", format) == ["done"]  # a shard without any row
    assert transcribe(recordings, tmp_path / "out", format) == ["skipped", "done", "done"]
    assert transcribe(recordings, tmp_path / "out", format, verify=True) == ["skipped"] * 3
    check_saved(tmp_path / "out")
    for source, target, to in (("out", "npy", "numpy"), ("npy", "back", format)):  # one shard with all three
        assert [outcome.status for outcome in convert(tmp_path / source, to, tmp_path / target)] == ["done"] * 3
        check_saved(tmp_path / target)


@pytest.mark.slow
def test_other_libraries_read_the_words(recordings: list[Path], tmp_path: Path) -> None:
    h5py = require("h5py")
    for format in FORMATS:
        transcribe(recordings, tmp_path / format, format)
    words = WORDS["talk"]
    assert np.load(tmp_path / "numpy/speech/talk_texts.npy").tolist() == words
    query = f"select text from '{tmp_path}/parquet/speech/*.parquet' where video = 'talk' order by index"
    assert [text for (text,) in duckdb.sql(query).fetchall()] == words
    table = lance.dataset(tmp_path / "lance/speech/speech.lance").to_table(filter="video = 'talk'")
    assert table["text"].to_pylist() == words
    with h5py.File(next(tmp_path.glob("hdf5/speech/*.h5"))) as file:
        assert file["videos/talk/texts"].asstr()[()].tolist() == words
    arrays = safetensors.numpy.load_file(next(tmp_path.glob("safetensors/speech/*.safetensors")))
    assert json.loads(arrays["talk/texts"].tobytes()) == words
    with tarfile.open(next(tmp_path.glob("webdataset/speech/*.tar"))) as tar:
        assert json.load(tar.extractfile("talk.texts.json")) == words


@pytest.mark.parametrize(
    ("format", "pattern", "encoding"),
    [("numpy", "talk_texts.npy", "utf-32-le"), ("safetensors", "*.safetensors", "utf-8"), ("hdf5", "*.h5", "utf-8")],
)
def test_verify_finds_a_changed_word(
    format: str, pattern: str, encoding: str, recordings: list[Path], tmp_path: Path
) -> None:
    transcribe(recordings[1:2], tmp_path, format)
    (file,) = (tmp_path / "speech").glob(pattern)
    file.write_bytes(file.read_bytes().replace("world".encode(encoding), "wxrld".encode(encoding)))
    assert load_features(tmp_path).texts[1] == "wxrld."
    assert transcribe(recordings[1:2], tmp_path, format, verify=True) == ["done"]
    assert load_features(tmp_path).texts[1] == "world."


def test_missing_texts_are_recomputed(recordings: list[Path], tmp_path: Path) -> None:
    transcribe(recordings, tmp_path)
    (tmp_path / "speech/talk_texts.npy").unlink()
    assert transcribe(recordings, tmp_path) == ["skipped", "done", "skipped"]


def test_time_ranges_and_data_frames_keep_the_words(recordings: list[Path], tmp_path: Path) -> None:
    transcribe(recordings, tmp_path)
    silent, talk, _ = iter_features(tmp_path)
    assert talk.between(1.2, 2).texts == ["world.", "Good"]
    assert talk.between(100, 101).texts == silent.between(0, 1).texts == []
    assert talk.between(0.5, 1).to_pandas().to_dict("records") == [
        {"video": "talk", "start_seconds": 0.5, "end_seconds": 1.0, "text": "Hello,", "probability": 0.75}
    ]
    assert list(silent.to_pandas().columns) == list(talk.to_pandas().columns)


def test_alignment_to_the_words_keeps_them(recordings: list[Path]) -> None:
    assert align(extract(recordings[2], "speech,loudness", device="cpu"), like="speech").texts == WORDS["z_short"]


def test_words_are_printed(recordings: list[Path], capsys: pytest.CaptureFixture[str]) -> None:
    assert {outcome.status for outcome in extract(recordings, "speech", format="print")} == {"done"}
    assert "texts\n['Good', 'bye!']\n" in capsys.readouterr().out


def test_analysis_of_embeddings_refuses_or_skips_speech(recordings: list[Path], tmp_path: Path) -> None:
    transcribe(recordings, tmp_path)
    with pytest.raises(OutputError, match="no saved features with embeddings, only speech"):
        find_duplicates(tmp_path)
    list(extract(recordings, "loudness", output=tmp_path, device="cpu"))
    with pytest.raises(OutputError, match="speech have no embeddings; choose loudness"):
        compare(tmp_path, tmp_path, feature="speech")


@pytest.mark.slow
def test_replies_of_a_ray_worker_have_the_words(
    recordings: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)  # restores the working directory, which the worker changes
    monkeypatch.setattr(logging.getLogger(), "handlers", [])  # the worker replaces them
    monkeypatch.setattr("video_features.runner.worker_config.set_num_cores", lambda count: None)
    (tmp_path / ".video_features").mkdir()
    request = Request.from_settings("speech", {"device": "cpu", "output_path": tmp_path, "engine": "ray"}, recordings)
    worker = RayWorker(WorkerConfig(request.features, request.run), 1, str(tmp_path))
    reply = pickle.loads(pickle.dumps(worker.extract(list(iter_tasks(map(Video, recordings), request.run)))))
    worker.stop()
    assert [outcome.features.texts for (outcome,) in reply.outcomes] == list(WORDS.values())


@pytest.mark.long
@pytest.mark.slow
def test_worker_processes_save_the_words(recordings: list[Path], tmp_path: Path) -> None:
    words = command("extract", "speech", *recordings, "-o", tmp_path / "out", "--format", "parquet", "--device", "cpu")
    result = subprocess.run(words, env=install_dictation(tmp_path / "site"), capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    check_saved(tmp_path / "out")
