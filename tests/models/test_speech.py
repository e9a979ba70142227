"""`speech` with the published whisper-tiny and Silero VAD, on real speech. Needs the Hugging Face Hub."""

import errno
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tracemalloc
import wave
from collections.abc import Callable
from functools import cache, partial
from importlib import metadata
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import soxr
import torch

from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import gray_frames, write_audio
from support.media.spoken_audio import (
    RATE,
    TEXTS,
    TINY,
    Recording,
    Samples,
    download_whisper_tiny,
    read_music,
    read_prompt,
    split_words,
)
from support.mocks.file_calls import fail_to_read
from support.mocks.model_hub import Hub, serving_hub
from support.models.cores import get_core
from support.models.memoized_models import memoize_by_input
from support.programs import require_program
from support.warning_lists import get_warnings
from video_features import Extractor, Features, extract, load, load_features, plan
from video_features.errors import MediaError, SettingsError
from video_features.models.speech.modeling_speech import Whisper
from video_features.models.speech.voice_activity import (
    FRAME,
    VoiceActivityDetector,
    find_speech_regions,
    load_vad_weights,
)
from video_features.models.speech.words import group_tokens
from video_features.results.transcript import join_words

transformers = pytest.importorskip("transformers")

pytestmark = [pytest.mark.slow, pytest.mark.downloads]
TOLERANCE_SECONDS = 0.1
SENTENCES = tuple(TEXTS)
FRENCH = ("conf-kicked", "check-number-dial-again", "conf-noempty", "conf-now-unmuted")
Transcribe = Callable[..., Features]


@pytest.fixture(scope="module", autouse=True)
def tiny_folder() -> Path:
    return download_whisper_tiny()


@cache
def load_tiny(**settings: Any) -> Extractor:
    return load("speech", model=TINY, device="cpu", runtime="torch", **settings)


@pytest.fixture(scope="module", autouse=True)
def free_models() -> Any:
    yield
    load_tiny.cache_clear()


@pytest.fixture(scope="module")
def memoized_encoder() -> Callable[..., Any]:
    return memoize_by_input(Whisper.encode)


@pytest.fixture(scope="module")
def processor() -> Any:
    return transformers.AutoProcessor.from_pretrained(TINY)


@pytest.fixture
def transcribe(tmp_path: Path) -> Transcribe:
    return lambda recording, **settings: load_tiny(**settings).extract(recording.write(tmp_path / "recording.wav"))


def get_vad_file(name: str) -> Path:
    return Path(str(metadata.distribution("silero-vad").locate_file(f"silero_vad/data/{name}")))


def detect_speech(samples: Samples) -> list[range]:
    detector = VoiceActivityDetector(load_vad_weights(get_vad_file("silero_vad_16k.safetensors")))
    return find_speech_regions(detector.detect(samples.astype(np.float32)))


def get_words(speech: Features) -> list[str]:
    return split_words(join_words(speech.texts))


def assert_matches(speech: Features, recording: Recording, offset: float = 0) -> None:
    """Assert that the words are right and in order, and that each sentence starts and ends on time."""
    assert get_words(speech) == recording.words
    starts, ends = speech.start_seconds - offset, speech.end_seconds - offset
    assert (starts < ends).all() and (ends[:-1] <= starts[1:]).all()
    for start, end in recording.times:
        assert np.abs(starts - start).min() < TOLERANCE_SECONDS and np.abs(ends - end).min() < TOLERANCE_SECONDS


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("precision", "tolerance"), [("fp32", 1e-3), ("fp16", 1e-2)])
def test_text_and_probabilities_equal_those_of_transformers(
    transcribe: Transcribe, processor: Any, precision: str, tolerance: float
) -> None:
    recording = Recording().say(*SENTENCES[:2], pause=0.2)  # one window, which has all of the audio
    model = transformers.WhisperForConditionalGeneration.from_pretrained(TINY).eval()
    inputs = processor(recording.to_pcm()[:, 0] / 32768, sampling_rate=RATE, return_tensors="pt").input_features
    output = model.generate(inputs, language="en", return_dict_in_generate=True, output_scores=True)
    expected = [float(scores[0, : model.config.eos_token_id + 1].softmax(-1).max()) for scores in output.scores[:-1]]
    tokens = [processor.decode([token]) for token in output.sequences[0, -len(expected) - 1 : -1]]
    speech = transcribe(recording, precision=precision)
    assert join_words(speech.texts) == "".join(tokens).strip()
    assert speech.values["speech"].dtype == np.float32
    of_words = [[probability] for token, probability in zip(tokens, expected, strict=True) if token != "."]
    np.testing.assert_allclose(speech.values["speech"], of_words, atol=tolerance)
    assert_matches(speech, recording)


def test_vad_equals_the_published_onnx_model() -> None:
    openvino = pytest.importorskip("openvino")
    samples = Recording().pause(0.5).say("transfer").add(read_music(1)).samples[: 128 * 512]
    file = get_vad_file("silero_vad_16k_sequence.onnx")
    model = openvino.Core().compile_model(file, "CPU", {"INFERENCE_PRECISION_HINT": "f32"})
    frames = np.lib.stride_tricks.sliding_window_view(np.pad(samples, (64, 0)), 576)[::512]
    expected = model([frames.copy(), *np.zeros((2, 1, 1, 128), np.float32)])[0].ravel()
    detector = VoiceActivityDetector(load_vad_weights(get_vad_file("silero_vad_16k.safetensors")))
    actual = np.concatenate([detector.compute_probabilities(part) for part in np.split(samples, 4)])
    np.testing.assert_allclose(actual, expected, atol=1e-4)
    assert expected.min() < 0.1 and expected.max() > 0.9


def add_non_speech(recording: Recording) -> Recording:
    noise = 0.05 * np.random.default_rng(0).standard_normal(8 * RATE)
    tone = 0.1 * np.sin(2 * np.pi * 440 * np.arange(5 * RATE) / RATE)
    return recording.pause(8).add(noise).add(tone).add(read_music(20)).pause(1)


def test_silence_noise_and_music_have_no_words(transcribe: Transcribe) -> None:
    recording = add_non_speech(Recording().pause(1).say(*SENTENCES[:2])).say(*SENTENCES[2:4])
    assert_matches(transcribe(recording), recording)


def test_music_that_deceives_the_detector_has_no_words(transcribe: Transcribe) -> None:
    music = read_music(4, "reno_project-system")
    assert detect_speech(music)
    assert transcribe(Recording().add(music)).texts == []


def test_video_without_speech_is_done(tmp_path: Path) -> None:
    video = add_non_speech(Recording()).write(tmp_path / "music.wav")
    run = partial(extract, video, "speech", model=TINY, output=tmp_path / "out")
    assert [outcome.status for _ in range(2) for outcome in run()] == ["done", "skipped"]
    speech = load_features(tmp_path / "out")
    assert speech.texts == [] and speech.values["speech"].shape == (0, 1)


@pytest.mark.long
def test_repeated_sentences_are_neither_dropped_nor_multiplied(
    transcribe: Transcribe, caplog: pytest.LogCaptureFixture
) -> None:
    recording = Recording().say(*["conf-getpin"] * 10, pause=0.4)
    assert_matches(transcribe(recording), recording)
    assert get_warnings(caplog) == []


def test_model_that_never_ends_its_text_does_not_loop(
    transcribe: Transcribe, processor: Any, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Tiny rarely loops on clean speech. Here, it starts over whenever it would end."""
    end, please = processor.tokenizer.convert_tokens_to_ids(["<|endoftext|>", "ĠPlease"])
    step = Whisper.step

    def step_without_end(model: Whisper, inputs: Any) -> Any:
        logits, *others = step(model, inputs)
        logits[:, please], logits[:, end] = logits[:, [please, end]].amax(dim=1), -100
        return [logits, *others]

    monkeypatch.setattr(Whisper, "step", step_without_end)
    recording = Recording().say("please-try-call-later")
    assert_matches(transcribe(recording), recording)
    assert "words may be missing from 'Please try" in caplog.text


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("pause", [0, 0.5])
def test_window_whose_text_ends_early_is_retried(
    transcribe: Transcribe, processor: Any, monkeypatch: pytest.MonkeyPatch, pause: float
) -> None:
    """Whisper sometimes ends after the first sentence. Here, it does so once."""
    period, end = processor.tokenizer.convert_tokens_to_ids([".", "<|endoftext|>"])
    step, has_ended = Whisper.step, False

    def step_with_early_end(model: Whisper, inputs: Any) -> Any:
        nonlocal has_ended
        logits, *others = step(model, inputs)
        if inputs[0][0] == period and not has_ended:
            logits[0, end], has_ended = 1000, True
        return [logits, *others]

    monkeypatch.setattr(Whisper, "step", step_with_early_end)
    recording = Recording().say(*SENTENCES[:4], pause=pause)
    assert get_words(transcribe(recording)) == recording.words and has_ended


def test_language_is_detected_from_speech_after_a_silent_start(transcribe: Transcribe) -> None:
    speech = transcribe(Recording().pause(35).say(*FRENCH, language="fr"))
    assert speech.record["source"]["languages"] == ["fr"]
    assert {"vous", "avez", "conférence", "numéro"} <= set(get_words(speech))


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("batch_size", [1, 8])
def test_short_utterance_takes_the_language_of_the_recording(transcribe: Transcribe, batch_size: int) -> None:
    def say_six() -> Recording:
        return Recording().say("digits/6", language="fr", pause=7)

    assert transcribe(say_six()).record["source"]["languages"] != ["fr"]
    speech = transcribe(say_six().say(*FRENCH, language="fr"), batch_size=batch_size)
    assert speech.record["source"]["languages"] == ["fr"] and speech.start_seconds[0] < 1


@pytest.mark.long
def test_language_may_change_within_a_recording(transcribe: Transcribe) -> None:
    speech = transcribe(Recording().say(*SENTENCES[:5]).pause(6).say(*FRENCH[:2], language="fr"))
    assert speech.record["source"]["languages"] == ["en", "fr"]
    assert {"please", "vous"} <= set(get_words(speech))


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("pause", [0.3, 3])
def test_language_may_change_within_a_window(transcribe: Transcribe, pause: float) -> None:
    recording = Recording().say(*SENTENCES[:2], pause=pause).say(*FRENCH[:2], language="fr", pause=pause)
    speech = transcribe(recording.say(SENTENCES[2]))
    assert sorted(speech.record["source"]["languages"]) == ["en", "fr"]
    words, last_sentence = get_words(speech), split_words(TEXTS[SENTENCES[2]])
    assert words[:12] == recording.words[:12] and words[-4:] == last_sentence[-4:] and {"vous", "numéro"} <= set(words)
    assert (speech.end_seconds[:-1] <= speech.start_seconds[1:]).all()


@pytest.mark.long
def test_change_of_language_without_a_pause_is_reported(
    transcribe: Transcribe, caplog: pytest.LogCaptureFixture
) -> None:
    speech = transcribe(Recording().say(*SENTENCES[:2], pause=0).say(*FRENCH[:2], language="fr", pause=0))
    assert {"participant", "numéro"} <= set(get_words(speech)) and "is unclear" in caplog.text
    assert "recording.wav: the language at" in caplog.text


@pytest.mark.long
def test_unclear_second_language_is_reported(
    transcribe: Transcribe, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Tiny recognizes that synthetic Spanish is not English, but not what it is."""
    require_program("espeak-ng")
    text = "Buenos días a todos. Hoy vamos a hablar de la historia de nuestra ciudad."
    subprocess.run(["espeak-ng", "-v", "es", "-s", "145", "-w", tmp_path / "es.wav", text], check=True)
    with wave.open(str(tmp_path / "es.wav")) as file:
        spanish = soxr.resample(np.frombuffer(file.readframes(-1), "<i2") / 32768, file.getframerate(), RATE)
    speech = transcribe(Recording().say(*SENTENCES[:4]).add(spanish))
    assert "es" in speech.record["source"]["languages"] or "is unclear" in caplog.text


def copy_with_configs(source: Path, folder: Path, generation: dict[str, Any], **config: Any) -> str:
    shutil.copytree(source, folder, copy_function=os.symlink)
    for name, changes in {"generation_config.json": generation, "config.json": config}.items():
        (folder / name).unlink()
        (folder / name).write_text(json.dumps(json.loads((source / name).read_text()) | changes))
    return str(folder)


@pytest.mark.parametrize("name", ["generation_config.json", "preprocessor_config.json"])
def test_unreadable_config_is_not_replaced_by_defaults(
    name: str, tiny_folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = copy_with_configs(tiny_folder, tmp_path / "tuned", {"task": "translate"})
    fail_to_read(monkeypatch, f"tuned/{name}", errno.EACCES)
    with pytest.raises(PermissionError, match=name):
        load("speech", model=folder, device="cpu", runtime="torch")


@pytest.fixture(scope="module")
def french_sentence(processor: Any) -> tuple[Recording, Any]:
    """A recording, and the output of the encoder of transformers for it."""
    recording = Recording().say(FRENCH[1], language="fr", pause=0.2)
    inputs = processor(recording.to_pcm()[:, 0] / 32768, sampling_rate=RATE, return_tensors="pt").input_features
    with torch.no_grad():
        return recording, transformers.WhisperModel.from_pretrained(TINY).eval().encoder(inputs)


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("generation", "settings"),
    [
        ({"language": "english", "task": "transcribe"}, {}),
        ({"language": "<|fr|>", "task": "translate"}, {}),
        ({"task": "translate"}, {}),
        ({"language": "en"}, {"language": "fr"}),
        ({"forced_decoder_ids": [[1, 50265], [2, 50358], [3, 50363]]}, {}),  # French, translate
        ({"forced_decoder_ids": [[1, 50259], [2, 50358]]}, {"language": "fr"}),  # English, translate
        ({"forced_decoder_ids": None}, {}),  # config.json has English
    ],
)
def test_generation_config_is_honored_as_by_transformers(
    generation: dict[str, Any],
    settings: dict[str, Any],
    tiny_folder: Path,
    tmp_path: Path,
    processor: Any,
    french_sentence: tuple[Recording, Any],
    memoized_encoder: Callable[..., Any],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Whisper, "encode", memoized_encoder)
    folder = copy_with_configs(tiny_folder, tmp_path / "tuned", generation)
    recording, encoded = french_sentence
    model = transformers.WhisperForConditionalGeneration.from_pretrained(folder)
    tokens = model.generate(encoder_outputs=encoded, **settings)
    extractor = load("speech", model=folder, device="cpu", runtime="torch", **settings)
    speech = extractor.extract(recording.write(tmp_path / "a.wav"))
    assert join_words(speech.texts) == processor.decode(tokens[0], skip_special_tokens=True).strip()
    assert speech.record["settings"].get("language") == settings.get("language")  # so that a rerun skips old outputs


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("settings", [{"language": "de"}, {"translate": True}])
@pytest.mark.parametrize(
    ("generation", "config"),
    [({"language": "<|en|>", "task": "transcribe"}, {"decoder_layers": 2}), ({"is_multilingual": False}, {})],
)
def test_distilled_model_with_language_tokens_is_english_only(
    generation: dict[str, Any], config: dict[str, Any], settings: dict[str, Any], tiny_folder: Path, tmp_path: Path
) -> None:
    folder = copy_with_configs(tiny_folder, tmp_path / "student", generation, **config)
    with pytest.raises(SettingsError, match="English-only"):
        load("speech", model=folder, **settings)


def test_fine_tuned_model_with_the_older_tokenizer_files(tiny_folder: Path, tmp_path: Path) -> None:
    """Before transformers 4.34, only added_tokens.json listed the special tokens, and many have no tokenizer.json."""
    files = {path.name: path.read_bytes() for path in tiny_folder.iterdir() if path.suffix in (".json", ".txt")}
    del files["tokenizer.json"]
    files["tokenizer_config.json"] = b'{"tokenizer_class": "WhisperTokenizer"}'
    recording = Recording().say("transfer")
    with serving_hub(Hub({"a" * 40: files}), tmp_path / "hub") as hub:
        weights = str(tiny_folder / "model.safetensors")
        extractor = load("speech", model=hub.repository, weights=weights, device="cpu", runtime="torch")
    assert_matches(extractor.extract(recording.write(tmp_path / "a.wav")), recording)


def test_language_can_be_set(transcribe: Transcribe) -> None:
    speech = transcribe(Recording().say("digits/6", language="fr"), language="French")
    assert speech.record["source"]["languages"] == ["fr"] and speech.record["settings"]["language"] == "fr"


def test_translate_gives_english(transcribe: Transcribe) -> None:
    words = get_words(transcribe(Recording().say(*FRENCH[:2], language="fr"), translate=True))
    assert {"you", "conference"} <= set(words) and "vous" not in words


@pytest.mark.long
def test_prompt_gives_the_spelling_of_a_name(transcribe: Transcribe) -> None:
    recording = Recording().say("demo-thanks")
    assert "asterix" not in get_words(transcribe(recording))
    assert "asterix" in get_words(transcribe(recording, prompt="Asterix, the Asterix open source PBX."))


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("first", [0, 2])  # moves the edge to other words
def test_no_word_is_lost_or_doubled_in_speech_without_pauses(transcribe: Transcribe, first: int) -> None:
    recording = Recording().say(*SENTENCES[first:], *SENTENCES[:first], pause=0)
    assert len(detect_speech(recording.samples[: 32 * RATE])) == 1  # no pause within 32 s
    speech = transcribe(recording)
    assert "".join(get_words(speech)) == "".join(recording.words)  # "play back" is as good as "playback"
    assert (speech.start_seconds < speech.end_seconds).all()
    assert (speech.end_seconds[:-1] <= speech.start_seconds[1:]).all()


@pytest.mark.long
def test_no_word_is_lost_or_doubled_between_windows_that_end_in_pauses(transcribe: Transcribe) -> None:
    recording = Recording().say(*SENTENCES, pause=0.3)
    assert recording.seconds > 35
    assert_matches(transcribe(recording), recording)


def test_no_time_lies_past_the_end(transcribe: Transcribe) -> None:
    recording = Recording().add(read_prompt("conf-onlyone")[: 2 * RATE + 77])  # ends within a word
    speech = transcribe(recording)
    assert get_words(speech)[:5] == ["there", "is", "currently", "one", "other"]
    assert recording.seconds - TOLERANCE_SECONDS < speech.end_seconds.max() <= recording.seconds


@pytest.mark.long
def test_times_do_not_drift_and_memory_does_not_grow_in_an_hour(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    compute_probabilities = VoiceActivityDetector.compute_probabilities

    def skip_silence(detector: VoiceActivityDetector, samples: Samples) -> Samples:
        return compute_probabilities(detector, samples) if samples.any() else np.zeros(len(samples) // FRAME)

    monkeypatch.setattr(VoiceActivityDetector, "compute_probabilities", skip_silence)
    recording, delay = Recording().pause(0.5).say("transfer"), 3600
    short, long = recording.write(tmp_path / "short.wav"), tmp_path / "long.flac"
    ffmpeg("-i", short, f"-af aresample=11025,adelay={delay}s -frame_size 16384", long)
    extractor = load_tiny()
    tracemalloc.start()
    try:
        speech = extractor.extract(long)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert_matches(speech, recording, delay)
    assert peak_bytes < 60e6  # the samples alone take 230 MB


def test_audio_that_starts_late_is_on_the_clock_of_the_video(tmp_path: Path) -> None:
    recording = Recording().pause(0.5).say("transfer")
    samples = soxr.resample(recording.to_pcm(), RATE, 48_000)
    late = partial(
        write_audio, rate=48_000, codec="aac", pts=lambda index: index + 7 * 48_000, pictures=gray_frames(25)
    )
    assert_matches(load_tiny().extract(late(tmp_path / "late.mkv", samples)), recording, 7)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("我用 Python。好", ["我", "用", " Python。", "好"]),
        ("彼は「鬱」と", ["彼", "は", "「鬱」", "と"]),  # 鬱 takes several tokens
        ("น้ำ", ["น้ำ"]),
        (" 안녕하세요 여러분", [" 안녕하세요", " 여러분"]),
        (" L'homme dit : « Où ? »", [" L'homme", " dit :", " « Où ? »"]),
        (" ¿Qué? $3.50, 5 % well-known", [" ¿Qué?", " $3.50,", " 5", " %", " well-known"]),
        (" ...", []),
    ],
)
def test_tokens_form_words_in_any_script(text: str, expected: list[str], processor: Any) -> None:
    ids = processor.tokenizer.encode(text, add_special_tokens=False)
    vocabulary = get_core(load_tiny()).streams[0].transcriber.vocabulary
    assert [word.text for word in group_tokens([vocabulary.get_bytes(token) for token in ids])] == expected


def test_language_without_spaces_has_timed_words(transcribe: Transcribe) -> None:
    """Debian has no Chinese prompts, but Whisper writes Chinese if it is told to."""
    speech = transcribe(Recording().say("please-try-call-later"), language="zh", prompt="请稍后再试。")
    text = join_words(speech.texts)
    assert sum("一" <= character <= "鿿" for character in text) >= 4 and "\ufffd" not in text
    assert len(speech) >= 3 and (np.diff(speech.start_seconds) > 0).all()


def test_time_range_and_segments(tmp_path: Path) -> None:
    recording = Recording().say(*SENTENCES[:3], pause=1)
    video, (start, end) = recording.write(tmp_path / "a.wav"), recording.times[1]
    expected = Recording().pause(start).say(SENTENCES[1])
    assert_matches(load_tiny().extract(video, start_seconds=start - 0.5, end_seconds=end + 0.5), expected)
    table = tmp_path / "segments.csv"
    table.write_text(f"path,start_seconds,end_seconds\na.wav,{start - 0.5},{end + 0.5}\na.wav,{end + 0.5},{end + 0.9}")
    assert_matches(load_tiny(segments=str(table)).extract(video), expected)


def test_channels(tmp_path: Path) -> None:
    left, right = Recording().say("conf-getpin"), Recording().say("transfer", pause=1)
    samples = np.hstack([left.to_pcm(), right.to_pcm()[: len(left.samples)]])
    assert_matches(load_tiny(channels="right").extract(write_audio(tmp_path / "stereo.wav", samples)), right)


@pytest.fixture
def talks(tmp_path: Path) -> dict[Path, Recording]:
    """Three short videos with a sentence each."""
    recordings = {tmp_path / f"{name}.mkv": Recording().pause(0.5).say(name) for name in SENTENCES[:3]}
    return {write_audio(path, each.to_pcm(), pictures=gray_frames(10)): each for path, each in recordings.items()}


def test_windows_of_several_videos_share_a_batch(talks: dict[Path, Recording], monkeypatch: pytest.MonkeyPatch) -> None:
    sizes, step = set(), Whisper.step
    monkeypatch.setattr(Whisper, "step", lambda model, inputs: sizes.add(len(inputs[0])) or step(model, inputs))
    outcomes = {outcome.location: outcome for outcome in extract(list(talks), "speech", model=TINY)}
    assert sizes == {3}
    for path, recording in talks.items():
        assert_matches(outcomes[str(path)].features, recording)


def test_runs_beside_another_feature_and_records_both_checkpoints(
    talks: dict[Path, Recording], tiny_folder: Path, tmp_path: Path
) -> None:
    (video, recording), *_ = talks.items()
    run = partial(extract, video, "speech,shots", model=TINY, output=tmp_path / "out")
    assert [outcome.status for _ in range(2) for outcome in run()] == ["done", "done", "skipped", "skipped"]
    speech = load_features(tmp_path / "out", feature="speech")
    assert_matches(speech, recording)
    files = {"speech": tiny_folder / "model.safetensors", "vad": get_vad_file("silero_vad_16k.safetensors")}
    recorded = {key: weights["sha256"] for key, weights in speech.record["weights"].items()}
    assert recorded == {key: hashlib.sha256(file.read_bytes()).hexdigest() for key, file in files.items()}


def test_dry_run_estimates_the_words(tmp_path: Path) -> None:
    recording = Recording().say(*SENTENCES)
    (planned,) = plan(recording.write(tmp_path / "a.wav"), "speech", model=TINY)
    assert planned.is_estimate and planned.sound_seconds["speech"] == pytest.approx(recording.seconds)
    assert planned.shapes["speech"]["speech"] == (pytest.approx(len(recording.words), rel=0.25), 1)


@pytest.mark.long
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_second_run_in_openvino_imports_no_pytorch(talks: dict[Path, Recording], tmp_path: Path) -> None:
    pytest.importorskip("openvino")
    command = [sys.executable, "-m", "video_features", "extract", "speech", *talks, "--model", TINY]
    command += ["--runtime", "openvino", "--device", "cpu", "-o"]
    assert extract(list(talks), "speech", model=TINY, runtime="openvino", device="cpu").run().done == len(talks)
    for name in ("torch", "transformers", "silero_vad"):
        (tmp_path / f"{name}.py").write_text("raise RuntimeError('must not be imported')")
    search_path = os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")]))
    subprocess.run([*command, tmp_path / "out"], check=True, env={**os.environ, "PYTHONPATH": search_path})
    for path, recording in talks.items():
        speech = load_features(tmp_path / "out", video=path.stem)
        assert_matches(speech, recording)
        assert speech.record["runtime"]["speech"].startswith("openvino")
    np.testing.assert_allclose(speech.values["speech"], load_tiny().extract(path).values["speech"], atol=1e-3)


def test_overflow_fails_the_video(transcribe: Transcribe, monkeypatch: pytest.MonkeyPatch) -> None:
    encode = Whisper.encode
    monkeypatch.setattr(Whisper, "encode", lambda *arguments: [each * torch.inf for each in encode(*arguments)])
    with pytest.raises(MediaError, match="NaN or infinity"):
        transcribe(Recording().say("transfer"))


def test_folder_without_alignment_heads(tiny_folder: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """Older fine-tuned checkpoints have neither generation_config.json nor tokenizer.json."""
    omitted = shutil.ignore_patterns("generation_config.json", "tokenizer.json")
    folder = shutil.copytree(tiny_folder, tmp_path / "tuned", ignore=omitted)
    recording = Recording().say("transfer")
    assert_matches(load("speech", model=str(folder)).extract(recording.write(tmp_path / "a.wav")), recording)
    assert "alignment_heads" in caplog.text


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("config", "settings", "message"),
    [
        ({}, {"language": "frensh"}, "french"),
        ({}, {"language": "en-US"}, "without a region"),
        ({}, {"prompt": "a name " * 200}, "at most 223"),
        ({"architectures": ["WhisperForAudioClassification"]}, {}, "such as openai/whisper-small"),
        ({"vocab_size": 51864}, {"language": "fr"}, "English-only"),
        ({"vocab_size": 51864}, {"translate": True}, "English-only"),
    ],
)
def test_invalid_settings(
    config: dict[str, Any], settings: dict[str, Any], message: str, tiny_folder: Path, tmp_path: Path
) -> None:
    folder = shutil.copytree(tiny_folder, tmp_path / "tuned", ignore=shutil.ignore_patterns("*.safetensors"))
    (folder / "model.safetensors").touch()
    (folder / "config.json").write_text(json.dumps(json.loads((folder / "config.json").read_text()) | config))
    with pytest.raises(SettingsError, match=message):
        load("speech", model=str(folder), **settings)


def test_unsupported_feature_extractor_is_refused(tiny_folder: Path, tmp_path: Path) -> None:
    folder = shutil.copytree(tiny_folder, tmp_path / "tuned", ignore=shutil.ignore_patterns("*.safetensors"))
    (folder / "model.safetensors").touch()
    transformers.WhisperFeatureExtractor(dither=0.1).save_pretrained(folder)
    with pytest.raises(SettingsError, match="WhisperFeatureExtractor could not be reproduced"):
        load("speech", model=str(folder))


def test_size_in_place_of_a_repository() -> None:
    with pytest.raises(SettingsError, match=r"did you mean openai/whisper-base\.en"):
        load("speech", model="base.en")


def test_missing_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.models.speech.VAD_PACKAGE", "not-installed")
    with pytest.raises(SettingsError, match=r"extra, \[speech\]"):
        load("speech")
