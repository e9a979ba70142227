"""`continuous`: each time step is the mean of a speech encoder's states in its window, weighted by overlap."""

import difflib
import subprocess
import sys
import tracemalloc
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest
import torch

from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.media.spoken_audio import TEXTS, Recording, split_words
from support.models.hub_models import download_or_skip
from support.models.tiny_hf_audio import IGNORE_EMPTY_MEL_FILTER, checkpoint
from support.running import check_line, extract_all, extract_as_planned
from support.warning_lists import assert_warnings, get_warnings
from video_features import OutputError, SettingsError, Video, align, load, plan
from video_features.models.base import AudioModel
from video_features.settings import AudioSettings, setting
from video_features.weights import Weights

__all__ = ["checkpoint"]

transformers = pytest.importorskip("transformers")

pytestmark = [pytest.mark.slow, IGNORE_EMPTY_MEL_FILTER]

RATE = 16_000
STATE_SECONDS = 0.02
NTSC = Fraction(30_000, 1001)
WAV2VEC2 = "facebook/wav2vec2-base-960h"


def write_talk(path, samples, *, seconds=None, fps=Fraction(25), delay=0):
    """Write a video of `seconds`, by default as long as its audio, which starts after `delay` seconds."""
    count = int((seconds or len(samples) / RATE) * fps)
    frames = [np.zeros((16, 16, 3), np.uint8)] * count
    return write_audio(path, samples, pictures=frames, fps=fps, pts=lambda k: k + round(delay * RATE))


def encode(folder, samples):
    """Return transformers' states for int16 samples (n, 1), from one pass."""
    model = transformers.AutoModel.from_pretrained(folder).eval()
    processor = transformers.AutoFeatureExtractor.from_pretrained(folder)
    inputs = processor(samples[:, 0] / np.float32(32768), sampling_rate=RATE, return_tensors="pt")
    encoder = model.encoder if model.config.model_type == "whisper" else model
    with torch.no_grad():
        return encoder(**inputs).last_hidden_state[0, : len(samples) // 320].numpy()


def average(states, starts, ends, first_seconds=0.0):
    """Return the weighted mean of the states in each window. A window without states gets the nearest state."""
    edges = first_seconds + STATE_SECONDS * np.arange(len(states) + 1)
    means = []
    for start, end in zip(starts, ends, strict=True):
        overlaps = np.minimum(edges[1:], end) - np.maximum(edges[:-1], start)
        if overlaps.max() > 1e-9:
            means.append(np.average(states, axis=0, weights=overlaps.clip(0)))
        else:
            means.append(states[overlaps.argmax()])
    return np.array(means)


def assert_close(actual, expected):
    assert actual.shape == expected.shape
    assert np.abs(actual - expected).max() <= 1e-4 * np.abs(expected).max()


def load_tiny(folder, **settings):
    return load("hf_audio", model=str(folder), device="cpu", **settings)


def test_step_of_30_ms_weighs_one_and_a_half_states(checkpoint, tmp_path):
    samples = tones(0.09)
    a, b, c, d = encode(checkpoint("wav2vec2"), samples)
    audio = write_audio(tmp_path / "a.wav", samples)
    features = load_tiny(checkpoint("wav2vec2"), every="0.03s", continuous=True).extract(audio)
    assert_close(features.embeddings, np.array([(2 * a + b) / 3, (b + 2 * c) / 3, d]))


STEP_SETTINGS = [
    {"every": "1f", "anchor": "center"},
    {"every": "0.02s"},
    {"every": "0.3s", "window": "2s", "anchor": "center"},
    {"every": "7s", "window": "1s", "anchor": "end"},
    {"every": "20.9s", "window": "25s", "anchor": "end"},
    {"steps": 1},
    {"steps": 7, "window": "9s", "layers": "0,2"},
    {"every": "0.5s", "modules": "encoder.layers.0", "pool": "mean"},
]


@pytest.mark.sample(quick=0, ci=8)
@pytest.mark.parametrize("settings", STEP_SETTINGS, ids=str)
@pytest.mark.parametrize("time_range", [(None, None), (3.51, 40.2)])
@pytest.mark.parametrize("has_video", [False, True])
@pytest.mark.parametrize("name", ["wavlm", "whisper"])
def test_long_recording_is_encoded_as_without_steps(name, has_video, time_range, settings, checkpoint, tmp_path):
    samples = tones(63.31)
    if has_video:
        path = write_talk(tmp_path / "a.mov", samples, fps=NTSC)
    else:
        path = write_audio(tmp_path / "a.wav", samples)
        if settings.get("every") == "1f":
            settings = settings | {"every": "1/30s"}
    video, model = Video(path, *time_range), {"model": str(checkpoint(name)), "device": "cpu"}
    features = extract_as_planned("hf_audio", video, continuous=True, **settings, **model)
    outputs = {key: settings[key] for key in ("layers", "modules", "pool") if key in settings}
    states = extract_as_planned("hf_audio", video, **outputs, **model)
    starts, ends = features.start_seconds, features.end_seconds
    if "window" in settings:
        length = float(settings["window"].removesuffix("s"))
        share = {"start": 0, "center": 0.5, "end": 1}[settings.get("anchor", "start")]
        starts = starts + share * (ends - starts - length)
        ends = starts + length
    assert_close(features.embeddings, average(states.embeddings, starts, ends, states.start_seconds[0]))

    timing = {key: settings[key] for key in ("every", "steps") if key in settings}
    (other,) = plan(video, "vggish", **timing)
    assert other.shapes["vggish"]["vggish"][0] == len(features)


def test_values_are_those_of_align(checkpoint, tmp_path):
    video = write_talk(tmp_path / "a.mov", tones(3), fps=NTSC)
    features = load_tiny(checkpoint("hubert"), every="1f", continuous=True).extract(video)
    states = load_tiny(checkpoint("hubert")).extract(video)
    assert np.allclose(features.start_seconds, np.arange(89) / float(NTSC))
    assert_close(features.embeddings, align({"steps": features, "states": states}, like="steps").values["states"])


def test_normalized_steps_have_unit_length(checkpoint, tmp_path):
    samples = tones(1.005)
    states = encode(checkpoint("wavlm"), samples)
    means = (states / np.linalg.norm(states, axis=1, keepdims=True))[:50].reshape(10, 5, -1).mean(axis=1)
    extractor = load_tiny(checkpoint("wavlm"), every="0.1s", continuous=True, normalize=True)
    features = extractor.extract(write_audio(tmp_path / "a.wav", samples))
    assert_close(features.embeddings[:10], means / np.linalg.norm(means, axis=1, keepdims=True))


@pytest.mark.parametrize("name", ["wav2vec2", "whisper"])
def test_steps_without_audio_have_the_embedding_of_silence(name, checkpoint, tmp_path):
    folder, samples = checkpoint(name), tones(1)
    silence = encode(folder, np.zeros((RATE, 1), np.int16)).mean(axis=0)
    states = encode(folder, samples)
    speech = average(states, np.arange(25) / 25, np.arange(1, 26) / 25)
    for before, after in [(0, 10), (15, 0), (15, 10)]:
        seconds = Fraction(before + 25 + after, 25)
        video = write_talk(tmp_path / "a.mov", samples, seconds=seconds, delay=before / 25)
        extractor = load_tiny(folder, every="1f", continuous=True)
        for _ in range(2):  # the second video reuses the embedding of silence
            assert_close(
                extractor.extract(video).embeddings, np.array([*[silence] * before, *speech, *[silence] * after])
            )


def test_short_gap_repeats_the_nearest_state(checkpoint, tmp_path):
    samples = tones(1)
    states = encode(checkpoint("wav2vec2"), samples)
    video = write_talk(tmp_path / "a.mov", samples, seconds=Fraction(29, 25), delay=0.08)
    features = load_tiny(checkpoint("wav2vec2"), every="1f", continuous=True).extract(video)
    assert_close(features.embeddings[[0, 1, 27, 28]], states[[0, 0, -1, -1]])


@pytest.mark.parametrize("settings", [{}, {"modules": "encoder.layers.1"}])
def test_video_without_audio(settings, checkpoint, tmp_path):
    silence = encode(checkpoint("wav2vec2"), np.zeros((RATE, 1), np.int16)).mean(axis=0)
    extractor = load_tiny(checkpoint("wav2vec2"), steps=3, continuous=True, **settings)
    for name in ("a.mp4", "b.mp4"):
        features = extractor.extract(write_video(tmp_path / name, gray_frames(5)))
        assert_close(features.embeddings, np.array([silence] * 3))
        assert_warnings(features.warnings, "there is no audio")


def test_segments_are_encoded_separately(checkpoint, tmp_path):
    folder, samples = checkpoint("wav2vec2"), tones(2)
    video = write_talk(tmp_path / "a.mov", samples, seconds=4)
    table = tmp_path / "segments.csv"
    table.write_text("path,start_seconds,end_seconds\na.mov,0.2,1\na.mov,0.6,1.4\na.mov,1.6,1.61\na.mov,3,3.8\n")
    features = extract_as_planned("hf_audio", video, model=str(folder), segments=table, steps=2, continuous=True)
    expected = []
    for first in (3200, 9600):
        expected += list(average(encode(folder, samples[first : first + 12_800]), [0, 0.4], [0.4, 0.8]))
    expected += [encode(folder, np.pad(samples[25_600:25_760], [(0, 240), (0, 0)]))[0]] * 2
    expected += [encode(folder, np.zeros((RATE, 1), np.int16)).mean(axis=0)] * 2
    assert_close(features.embeddings, np.array(expected))
    assert np.allclose(features.start_seconds, [0.2, 0.6, 0.6, 1, 1.6, 1.605, 3, 3.4])


@pytest.mark.parametrize("has_video", [False, True])
def test_listed_ranges_of_one_file(has_video, checkpoint, tmp_path):
    folder, samples = checkpoint("wav2vec2"), tones(12)
    path = (
        write_talk(tmp_path / "a.mov", samples)
        if has_video
        else write_audio(tmp_path / "a.flac", samples, codec="flac")
    )
    videos = [Video(path, start, start + 2) for start in (0, 4, 5, 10)]
    outcomes = extract_all(videos, "hf_audio", None, model=str(folder), every="0.5s", continuous=True)
    assert len(outcomes) == len(videos)
    for outcome in outcomes:
        first = round(outcome.features.start_seconds[0] * RATE)
        states = encode(folder, samples[first : first + 2 * RATE])
        assert_close(outcome.features.embeddings, average(states, [0, 0.5, 1, 1.5], [0.5, 1, 1.5, 2]))


def test_pipe_gives_the_steps_of_its_file(checkpoint, tmp_path):
    audio = write_audio(tmp_path / "a.wav", tones(60.1))
    settings = {"every": "3s", "window": "5s", "anchor": "end"}
    extractor = load_tiny(checkpoint("wavlm"), continuous=True, **settings)
    write = "import shutil, sys; shutil.copyfileobj(sys.stdin.buffer, sys.stdout.buffer)"
    with (
        audio.open("rb") as file,
        subprocess.Popen([sys.executable, "-c", write], stdin=file, stdout=subprocess.PIPE) as process,
    ):
        pieces = list(extractor.iter_extract(process.stdout))
    ends = np.append(np.arange(3, 61, 3), 60.1)
    states = load_tiny(checkpoint("wavlm")).extract(audio).embeddings
    assert len(pieces) > 1
    assert_close(np.concatenate([piece.embeddings for piece in pieces]), average(states, ends - 5, ends))


@pytest.mark.long
@pytest.mark.sample(quick=0, ci=1)
@pytest.mark.parametrize("settings", [{"steps": 1}, {"every": "10s"}], ids=str)
def test_memory_does_not_grow_with_the_recording(settings, checkpoint, tmp_path):
    extractor = load_tiny(checkpoint("wavlm"), continuous=True, layers="all", **settings)
    peaks = []
    for minutes in (3, 12):
        audio = write_audio(tmp_path / f"{minutes}.wav", np.tile(tones(60), (minutes, 1)))
        tracemalloc.start()
        features = extractor.extract(audio)
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()
    added_state_bytes = 9 * 60 * 50 * features.embeddings[0].nbytes
    assert peaks[1] - peaks[0] < added_state_bytes


@pytest.mark.parametrize(
    ("settings", "is_short"),
    [
        ({"every": "1f"}, True),
        ({"every": "0.5s"}, True),
        ({"every": "1s", "window": "24f"}, True),
        ({"steps": 3}, True),
        ({"steps": 2, "segments": "segments.csv"}, True),
        ({"every": "25f"}, False),
        ({"every": "0.5s", "window": "1s"}, False),
        ({"steps": 2}, False),
        ({"every": "1f", "continuous": True}, False),
        ({}, False),
    ],
    ids=str,
)
def test_short_window_warns_in_every_kind_of_run(settings, is_short, checkpoint, tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    videos = [write_talk(tmp_path / f"{name}.mov", tones(2) // level) for name, level in (("a", 1), ("b", 2))]
    (tmp_path / "segments.csv").write_text("path,start_seconds,end_seconds\na.mov,0,1\nb.mov,0,1\n")
    settings = settings | {"model": str(checkpoint("wav2vec2"))}
    for status in ("planned", "done", "skipped", "planned"):
        caplog.clear()
        if status == "planned":
            list(plan(videos, "hf_audio", output="out", **settings))
        else:
            assert [outcome.status for outcome in extract_all(videos, "hf_audio", **settings)] == [status] * 2
        assert_warnings(get_warnings(caplog), *["continuous"] * is_short)


def test_saved_outputs_differ_only_with_the_option(checkpoint, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    audio = write_audio(tmp_path / "a.wav", tones(1))
    settings = {"model": str(checkpoint("wavlm")), "every": "0.5s"}
    (alone,) = extract_all(audio, "hf_audio", **settings)
    assert alone.features.record["settings"]["continuous"] is False
    with pytest.raises(OutputError, match="continuous"):
        extract_all(audio, "hf_audio", continuous=True, **settings)
    (replaced,) = extract_all(audio, "hf_audio", continuous=True, overwrite=True, **settings)
    assert replaced.status == "done"


def test_refusals(checkpoint):
    with pytest.raises(SettingsError, match="continuous needs time steps"):
        load_tiny(checkpoint("wavlm"), continuous=True)
    with pytest.raises(SettingsError, match="only to models with a state every 20 ms"):
        load_tiny(checkpoint("ast"), every="1s", continuous=True)
    for feature in ("vggish", "resnet"):
        assert "a state every 20 ms" in check_line(f"extract {feature} a.mp4 --every 1s --continuous", exit_code=2)


def test_other_features_of_the_run_have_the_same_steps(checkpoint, small_vggish, tmp_path):
    samples = tones(2)
    video = write_talk(tmp_path / "a.mov", samples)
    settings = {"every": "1s", "continuous": True, "hf_audio.model": str(checkpoint("wavlm"))}
    settings["vggish.weights"] = small_vggish.keywords["weights"]
    speech, sounds = (outcome.features for outcome in extract_all(video, ["hf_audio", "vggish"], None, **settings))
    assert speech.start_seconds.tolist() == sounds.start_seconds.tolist() == [0, 1]
    assert_close(speech.embeddings, average(encode(checkpoint("wavlm"), samples), [0, 1], [1, 2]))


class Level(AudioModel):
    name = "level"
    sample_rate = RATE
    window_seconds = 0.5
    weights = Weights(path=Path(__file__))  # any file will do

    @dataclass(frozen=True, kw_only=True)
    class Settings(AudioSettings):
        continuous: int = setting(1, "The size of an embedding.")

    def build_model(self, checkpoint):
        return torch.nn.AdaptiveAvgPool1d(self.settings.continuous)


def test_own_setting_of_the_same_name_stays_the_models(checkpoint, tmp_path, caplog):
    audio = write_audio(tmp_path / "a.wav", tones(1))
    settings = {"every": "0.5s", "continuous": 3, "hf_audio.model": str(checkpoint("wavlm"))}
    speech, level = (outcome.features for outcome in extract_all(audio, ["hf_audio", Level], None, **settings))
    assert level.embeddings.shape == (2, 3)
    assert speech.record["settings"]["continuous"] is False
    assert_warnings(get_warnings(caplog), 'hf_audio={"continuous": True}')


@pytest.mark.downloads
@pytest.mark.parametrize(
    "name", [WAV2VEC2, "openai/whisper-tiny", pytest.param("facebook/w2v-bert-2.0", marks=pytest.mark.sweep)]
)
def test_real_speech_matches_transformers(name, tmp_path):
    folder = download_or_skip(name)
    samples = Recording().say("conf-getpin", "transfer").to_pcm()
    # w2v-BERT stacks pairs of spectrogram frames, and transformers would pad a single last frame.
    samples = samples[: len(samples) // 320 * 320 - 80]
    states = encode(folder, samples)
    extractor = load_tiny(folder, every="1f", anchor="center", continuous=True)
    for fps in (Fraction(25), NTSC):
        features = extractor.extract(write_talk(tmp_path / "talk.mov", samples, fps=fps))
        edges = np.arange(int(len(samples) / RATE * fps) + 1) / float(fps)
        assert_close(features.embeddings, average(states, edges[:-1], edges[1:]))


@pytest.mark.long
@pytest.mark.downloads
def test_ctc_head_reads_the_steps_of_a_long_recording(tmp_path):
    folder = download_or_skip(WAV2VEC2)
    recording = Recording().say(*TEXTS)
    assert recording.seconds > 36  # more than two of the encoder's windows
    head = transformers.Wav2Vec2ForCTC.from_pretrained(folder).lm_head
    tokenizer = transformers.AutoTokenizer.from_pretrained(folder)

    def read(states):
        return split_words(tokenizer.decode(head(torch.tensor(states)).argmax(dim=1)))

    steps = load_tiny(folder, every="0.02s", continuous=True).extract(recording.write(tmp_path / "a.wav"))
    words = read(steps.embeddings)
    assert difflib.SequenceMatcher(None, words, read(encode(folder, recording.to_pcm()))).ratio() > 0.95
    assert difflib.SequenceMatcher(None, words, recording.words).ratio() > 0.9
