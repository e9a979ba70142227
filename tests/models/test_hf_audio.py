"""transformers audio encoders: features of tiny random models equal those that the library computes."""

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import soxr
import torch
from safetensors.torch import load_file, save_file

from plugins import command
from support.media.media_files import gray_frames, tones, write_audio
from support.models.cores import get_runner
from support.models.pooling import check_pooled_norm
from support.models.random_checkpoints import SMALL, WAVEFORM, save_random, save_tokenizer, small_vjepa2
from support.models.tiny_hf_audio import IGNORE_EMPTY_MEL_FILTER, MODELS, checkpoint, clap
from support.warning_lists import assert_warnings, get_warnings
from video_features import SettingsError, WeightsError, embed_text, extract, load, plan
from video_features.media.containers.media_file import MediaFile
from video_features.models._transformers.processors import build_audio_transform, describe_audio_processor

__all__ = ["checkpoint"]

transformers = pytest.importorskip("transformers")

pytestmark = [pytest.mark.slow, IGNORE_EMPTY_MEL_FILTER]


WAVEFORMS = ("wavlm", "hubert", "wav2vec2")


def test_timestamps_follow_convolution_strides(tmp_path: Path) -> None:
    """45 s in steps of 10 ms: this model has half the usual stride."""
    config = transformers.Wav2Vec2Config(**WAVEFORM, conv_stride=[5, 2, 2, 2, 2, 2, 1])
    folder = save_random(tmp_path / "fast", transformers.Wav2Vec2Model(config), transformers.Wav2Vec2FeatureExtractor())
    extractor = load("hf_audio", model=str(folder), device="cpu")
    features = extractor.extract(write_audio(tmp_path / "a.wav", tones(45, 16_000), rate=16_000))
    assert np.allclose(features.start_seconds, np.arange(len(features)) / 100)
    assert 44.97 <= features.end_seconds[-1] <= 45
    adapter = transformers.Wav2Vec2Config(**WAVEFORM, add_adapter=True, output_hidden_size=24)
    folder = save_random(
        tmp_path / "adapter", transformers.Wav2Vec2Model(adapter), transformers.Wav2Vec2FeatureExtractor()
    )
    with pytest.raises(SettingsError, match="ends with a length adapter"):
        load("hf_audio", model=str(folder), device="cpu")


def test_training_only_mask_may_be_missing(checkpoint: Callable[[str], Path], tmp_path: Path) -> None:
    folder = shutil.copytree(checkpoint("wav2vec2"), tmp_path / "copy")  # as facebook/wav2vec2-base-960h
    state = load_file(folder / "model.safetensors")
    assert state.pop("wav2vec2.masked_spec_embed") is not None
    save_file(state, folder / "model.safetensors")
    load("hf_audio", model=str(folder), device="cpu")


def test_missing_processor_config_is_named(checkpoint: Callable[[str], Path], tmp_path: Path) -> None:
    folder = shutil.copytree(checkpoint("wavlm"), tmp_path / "copy")
    (folder / "preprocessor_config.json").unlink()
    with pytest.raises(WeightsError, match=r"copy: has none of .*preprocessor_config\.json, which define the"):
        load("hf_audio", model=str(folder), device="cpu")


def library_features(folder: Path, name: str, samples: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
    """Return the features that transformers computes for mono audio."""
    extractor = transformers.AutoFeatureExtractor.from_pretrained(folder)
    model = getattr(transformers, MODELS[name][0]).from_pretrained(folder).eval()
    inputs = extractor(samples, sampling_rate=extractor.sampling_rate, return_tensors="pt")
    with torch.inference_mode():
        if name == "clap":
            return model.get_audio_features(**inputs).pooler_output.numpy()
        if name == "whisper":
            return model.model.get_encoder()(inputs["input_features"]).last_hidden_state[0].numpy()
        output = getattr(model, model.base_model_prefix, model)(inputs["input_values"])
        return (output.pooler_output if name == "ast" else output.last_hidden_state[0]).numpy()


@pytest.mark.parametrize("name", MODELS)
def test_numpy_preprocessing_matches_library(name: str) -> None:
    _, config, make_extractor = MODELS[name]
    extractor = make_extractor()
    description = describe_audio_processor(extractor, config().model_type)
    transform = build_audio_transform(**description["fields"])
    for seconds in (0.5, 7.01, 10):
        samples = tones(seconds, extractor.sampling_rate)[:, 0] / np.float32(32768)
        expected = extractor(samples, sampling_rate=extractor.sampling_rate, return_tensors="np")
        expected = expected[extractor.model_input_names[0]][0]
        assert np.abs(transform(samples) - expected).max() <= 1e-4 * np.abs(expected).max()


def test_unsupported_preprocessing_falls_back_to_library() -> None:
    assert describe_audio_processor(transformers.ClapFeatureExtractor(padding="repeat"), "clap")["error"]
    assert describe_audio_processor(transformers.WhisperFeatureExtractor(dither=0.1), "whisper")["error"]


@pytest.mark.parametrize(
    ("runtime", "name"),
    [*(("torch", name) for name in MODELS), ("openvino", "wavlm")],
    indirect=["runtime"],
)
def test_features_match_library(name: str, checkpoint: Callable[[str], Path], tmp_path: Path, runtime: str) -> None:
    folder, rate = checkpoint(name), 48_000 if name == "clap" else 16_000
    # Waveform models get a full window. Shorter audio is in test_warm_runs.py.
    audio = tones(20.005 if name in WAVEFORMS else 3.3, rate)
    extractor = load("hf_audio", model=str(folder), device="cpu")
    features = extractor.extract(write_audio(tmp_path / "a.wav", audio, rate=rate))
    actual = features.values["hf_audio"]
    expected = library_features(folder, name, audio[:, 0] / np.float32(32768))
    if name == "whisper":  # it pads with silence to 30 s
        expected = expected[: len(actual)]
    assert actual.shape == expected.shape
    assert np.abs(actual - expected).max() <= 1e-5 * np.abs(expected).max()
    if len(actual) > 1:
        assert len(actual) == (165 if name == "whisper" else 1000) and features.fps == 50
        assert np.allclose(features.start_seconds, np.arange(len(actual)) / 50)
    assert get_runner(extractor).runtime.name.startswith(runtime)


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("runtime", "seconds"), [("torch", 20.02), ("torch", 50.111), ("openvino", 36)], indirect=["runtime"]
)
def test_waveform_windows_join_seamlessly(seconds: float, tmp_path: Path, runtime: str) -> None:
    # Without attention, a step depends only on nearby audio, so the result must equal a single pass over everything.
    model_class, config, _ = MODELS["hubert"]
    model = getattr(transformers, model_class)(config())
    extractor = transformers.Wav2Vec2FeatureExtractor(do_normalize=False)
    folder = save_random(tmp_path / "hubert", model, extractor, zero="attention.out_proj")
    audio = tones(seconds)
    features = load("hf_audio", model=str(folder), device="cpu").extract(write_audio(tmp_path / "a.wav", audio))
    actual, expected = features.values["hf_audio"], library_features(folder, "hubert", audio[:, 0] / np.float32(32768))
    assert actual.shape == expected.shape
    assert np.abs(actual - expected).max() <= 1e-4 * np.abs(expected).max()
    assert np.abs(np.diff(expected, axis=0)).max() > 0.1 * np.abs(expected).max(), "embeddings must differ"
    assert np.allclose(features.start_seconds, np.arange(len(actual)) / 50)


def test_audio_text_similarities_match_library(checkpoint: Callable[[str], Path], tmp_path: Path) -> None:
    folder, texts, audio = checkpoint("clap"), ["rain", "a dog"], tones(10, 48_000)
    save_tokenizer(folder)
    path = write_audio(tmp_path / "a.wav", audio, rate=48_000)
    embeddings = load("hf_audio", model=str(folder), device="cpu").extract(path).values["hf_audio"]
    actual = embeddings @ embed_text("hf_audio", texts, model=str(folder)).T
    model = transformers.ClapModel.from_pretrained(folder).eval()
    words = transformers.AutoTokenizer.from_pretrained(folder)(texts, padding=True, return_tensors="pt")
    features = transformers.AutoFeatureExtractor.from_pretrained(folder)(
        audio[:, 0] / np.float32(32768), sampling_rate=48_000, return_tensors="pt"
    )
    with torch.inference_mode():
        logits = model(
            **features, input_ids=words["input_ids"], attention_mask=words["attention_mask"]
        ).logits_per_audio
        expected = (logits / model.logit_scale_a.exp()).numpy()
    assert np.abs(actual - expected).max() < 1e-5 and np.ptp(expected) > 1e-3
    assert embed_text("hf_audio", "a dog jumps " * 50, model=str(folder)).shape == (1, 16), "long texts are cut"


def test_text_embedding_needs_a_tokenizer(tmp_path: Path) -> None:
    folder = save_random(tmp_path / "clap", transformers.ClapModel(clap()), transformers.ClapFeatureExtractor())
    with pytest.raises(WeightsError, match=r"expected a tokenizer in tokenizer\.json or"):
        embed_text("hf_audio", "rain", model=str(folder))


@pytest.mark.long
def test_several_files_in_a_new_process(checkpoint: Callable[[str], Path], tmp_path: Path) -> None:
    # The checkpoint's metadata is cached, so the preprocessing threads are the first to need transformers.
    paths = [write_audio(tmp_path / f"{k}.wav", tones(k, 16_000)) for k in (2, 3, 4, 5)]
    words = ["extract", "hf_audio", *paths, "--model", checkpoint("wavlm"), "--format", "print"]
    load("hf_audio", model=str(checkpoint("wavlm")), device="cpu")
    done = subprocess.run(command(*words), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


def test_several_features_share_one_decoding_pass(
    checkpoint: Callable[[str], Path],
    tmp_path: Path,
    small_vggish: Callable[..., Any],
    small_r21d: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    readings: list[str] = []
    samples, resample = MediaFile.samples, soxr.ResampleStream

    def read(self: MediaFile, *args: Any, **options: Any) -> Any:
        readings.append(self.location)
        return samples(self, *args, **options)

    monkeypatch.setattr(MediaFile, "samples", read)
    rates: list[int] = []
    monkeypatch.setattr(
        soxr, "ResampleStream", lambda *args, **kwargs: rates.append(args[1]) or resample(*args, **kwargs)
    )
    video = save_random(
        tmp_path / "vjepa2", transformers.VJEPA2Model(small_vjepa2()), transformers.VJEPA2VideoProcessor(crop_size=32)
    )
    path = write_audio(tmp_path / "a.mp4", tones(2, 48_000), rate=48_000, codec="aac", pictures=gray_frames(40))
    settings: dict[str, Any] = {
        "hf_video": {"model": str(video), "pool": "step", "fps": 25},
        "timm": {"model": "tf_efficientnet_lite0", "fps": 12.5},
        "r21d": {"weights": small_r21d, "frame_step": 1},
        "hf_audio": {"model": str(checkpoint("wavlm"))},
        "vggish": {"weights": small_r21d, "hop_seconds": 0.64},
    }
    results = {outcome.feature: outcome.features for outcome in extract(path, list(settings), device="cpu", **settings)}
    assert readings == [str(path)]
    assert rates == [16_000] * 2, "the audio is resampled once as 16-bit samples, for VGGish, and once as it is"
    # A V-JEPA 2 step is two frames, as long as one frame at half the rate, or four WavLM steps.
    starts = {feature: features.start_seconds for feature, features in results.items() if features is not None}
    assert np.allclose(starts["hf_video"], starts["timm"]) and len(starts["timm"]) == 20
    assert np.allclose(starts["hf_audio"][:80:4], starts["timm"])
    assert np.allclose(starts["r21d"], starts["vggish"][: len(starts["r21d"])]) and len(starts["r21d"]) == 2


def test_short_waveform_is_not_padded(checkpoint: Callable[[str], Path], tmp_path: Path) -> None:
    folder, audio = checkpoint("hubert"), tones(3.3)
    features = load("hf_audio", model=str(folder), device="cpu").extract(write_audio(tmp_path / "a.wav", audio))
    expected = library_features(folder, "hubert", audio[:, 0] / np.float32(32768))
    assert features.values["hf_audio"].shape == expected.shape == (164, 24)
    assert np.abs(features.values["hf_audio"] - expected).max() <= 1e-5 * np.abs(expected).max()


@pytest.mark.parametrize("name", ["ast", "clap", "whisper"])
def test_remainder_shorter_than_a_spectrogram_frame_is_dropped(
    name: str, checkpoint: Callable[[str], Path], tmp_path: Path
) -> None:
    rate, seconds = (48_000, 10) if name == "clap" else (16_000, 30 if name == "whisper" else 10.255)
    audio = tones(seconds, rate)
    audio = np.concatenate([audio, audio[:100]])
    path = write_audio(tmp_path / "a.wav", audio, rate=rate)
    features = load("hf_audio", model=str(checkpoint(name)), device="cpu").extract(path)
    assert len(features) == (1500 if name == "whisper" else 1)


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("name", ["clap", "ast"])
@pytest.mark.parametrize(("tail", "count"), [("drop", 2), ("pad", 3), ("all", 4)])
def test_hop_seconds_sets_the_window_stride(
    checkpoint: Callable[[str], Path], tmp_path: Path, name: str, tail: str, count: int
) -> None:
    audio = write_audio(tmp_path / "a.wav", tones(16, 48_000), rate=48_000)
    features = load("hf_audio", model=str(checkpoint(name)), hop_seconds=4, tail=tail).extract(audio)
    assert features.start_seconds.tolist() == [0, 4, 8, 12][:count]


def test_hop_seconds_is_rejected_for_per_step_models(checkpoint: Callable[[str], Path]) -> None:
    with pytest.raises(SettingsError, match='hop_seconds and tail="all" are for CLAP and AST'):
        load("hf_audio", model=str(checkpoint("wavlm")), hop_seconds=1)


def test_pooling_keeps_unit_length_of_clap(checkpoint: Callable[[str], Path], tmp_path: Path) -> None:
    path = write_audio(tmp_path / "a.wav", tones(20, 48_000), rate=48_000)
    check_pooled_norm("hf_audio", path, 20, tmp_path, model=str(checkpoint("clap")))


@pytest.mark.parametrize(
    ("runtime", "seconds", "layer"),
    [("torch", 20.015, None), ("torch", 1.01, 1), ("openvino", 3.3, None)],
    indirect=["runtime"],
)
def test_w2v_bert_matches_library(runtime: str, seconds: float, layer: int | None, tmp_path: Path) -> None:
    model = transformers.Wav2Vec2BertModel(transformers.Wav2Vec2BertConfig(**SMALL)).eval()
    processor = transformers.SeamlessM4TFeatureExtractor()
    folder = save_random(tmp_path / "bert", model, processor)
    audio = np.random.default_rng(0).integers(-9000, 9000, (round(seconds * 16_000), 1), np.int16)
    inputs = processor(audio[:, 0] / np.float32(32768), sampling_rate=16_000, return_tensors="pt")
    with torch.inference_mode():
        states = model(**inputs, output_hidden_states=True).hidden_states[layer or -1]
    expected = states[inputs["attention_mask"].bool()].numpy()
    extractor = load("hf_audio", model=str(folder), layer=layer, device="cpu")
    features = extractor.extract(write_audio(tmp_path / "a.wav", audio, rate=16_000))
    np.testing.assert_allclose(features.embeddings, expected, atol=1e-4 * np.abs(expected).max())
    assert np.allclose(features.start_seconds, np.arange(len(expected)) / 50)
    assert features.record["runtime"]["hf_audio"].startswith(runtime)


@pytest.mark.parametrize(
    ("name", "warnings"),
    [("clap", ["only 0.1 s of audio"]), ("ast", []), ("whisper", ["continuous"]), ("wav2vec2", ["continuous"])],
)
def test_short_windows_are_reported_unless_the_model_expects_them(
    name: str, warnings: list[str], checkpoint: Callable[[str], Path], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    list(plan(write_audio(tmp_path / "a.wav", tones(2)), str(checkpoint(name)), every="0.1s"))
    assert_warnings(get_warnings(caplog), *warnings)
