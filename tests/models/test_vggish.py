"""VGGish: spectrogram, model and quantization match the reference; windows, settings and commands."""

import json
import logging
import tracemalloc
import zlib
from collections.abc import Callable
from dataclasses import replace
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch
from click.testing import CliRunner

from support.media.media_files import gray_frames, tones, write_audio
from support.models import published_forms, synthetic_weights
from support.models.cores import get_core, get_runner
from video_features import MediaError, SettingsError, WeightsError, extract, load, plan
from video_features.cli import reference as reference_cli
from video_features.cli.main import cli
from video_features.extraction import ExtractorCore, WithHead
from video_features.extraction.sampling.audio_sampler import AudioSampler
from video_features.media import AudioChunk
from video_features.models.vggish import modeling_vggish
from video_features.runner.request import Request

GOLDEN = np.load(synthetic_weights.GOLDEN / "networks.npz")
PIPELINES = np.load(synthetic_weights.GOLDEN / "pipelines.npz")
Array = npt.NDArray[Any]
Load = Callable[..., ExtractorCore]


@pytest.fixture(scope="session")
def pca(synthetic_checkpoint: Callable[[str, str], Path]) -> Path:
    return synthetic_checkpoint("vggish", "pca")


def pca_arrays() -> dict[str, Array]:
    return published_forms.as_arrays(published_forms.state_dict("vggish", "pca"))


@pytest.fixture(scope="module")
def extractor(vggish_weights: Path) -> ExtractorCore:
    return load("vggish", weights=vggish_weights, device="cpu")


@pytest.fixture
def load_with_pca(monkeypatch: pytest.MonkeyPatch) -> Callable[[Path], ExtractorCore]:
    """Load VGGish with a PCA file. The model before the PCA, which takes 300 MB, is left out."""
    monkeypatch.setattr(modeling_vggish, "load", lambda path, **options: WithHead(torch.nn.Identity(), None))
    return lambda path: load("vggish", weights={"vggish": path, "pca": path}, post_process=True, device="cpu")


def golden_wave(rate: int, length: int) -> Array:
    noise = np.random.default_rng(zlib.crc32(f"input:wave_{rate}".encode())).uniform(-0.5, 0.5, length)
    t = np.arange(length) / rate
    signal: Array = 0.2 * noise + 0.4 * np.sin(2 * np.pi * 440 * t) + 0.2 * np.sin(2 * np.pi * (300 + 900 * t) * t)
    return signal


def examples(extractor: ExtractorCore, signal: Array, rate: int) -> Array:
    """Return the log-mel spectrograms of a signal, computed as for a file, but without rounding samples to 16 bits."""
    assert get_core(extractor).audio is not None
    sampler = AudioSampler(get_core(extractor).audio, SimpleNamespace(in_16_bits=False))  # type: ignore[arg-type]
    pieces = np.array_split(signal[:, None].astype(np.float32) * 32768, 50)
    chunks = (AudioChunk(Fraction(0), Fraction(0), rate, piece) for piece in pieces)
    excerpts = [excerpt for chunk in chunks for excerpt in sampler.push(chunk)] + list(sampler.finish())
    return np.stack([get_core(extractor).streams[0].preprocess(excerpt.samples) for excerpt in excerpts])


def relative_error(actual: Array, expected: Array) -> float:
    assert actual.shape == expected.shape
    return float(np.abs(actual - expected).max() / np.abs(expected).max())


def test_model_matches_reference(extractor: ExtractorCore) -> None:
    features, logits = get_runner(extractor)(synthetic_weights.network_input("vggish", (3, 1, 96, 64), -4, 2))
    assert logits is None
    assert relative_error(features, GOLDEN["vggish/features"]) <= 1e-4


def test_spectrogram_matches_reference(extractor: ExtractorCore) -> None:
    actual = examples(extractor, golden_wave(16_000, 48_000), 16_000)
    assert actual.dtype == np.float32
    assert np.abs(actual - GOLDEN["vggish_logmel_16000/examples"]).max() <= 1e-4


def test_spectrogram_of_resampled_audio_matches_reference(extractor: ExtractorCore) -> None:
    actual = examples(extractor, golden_wave(48_000, 96_000), 48_000)
    differences = np.abs(actual - GOLDEN["vggish_logmel_48000/examples"])
    assert differences[..., :62].max() <= 5e-3  # above, the transition bands of the resamplers differ


@pytest.mark.slow
def test_surround_audio_at_48_khz(vggish_weights: Path, bigbuckbunny: Path) -> None:
    """The reference takes the mean of the six channels."""
    features = load("vggish", weights=vggish_weights, as_stored=True, device="cpu").extract(bigbuckbunny)
    actual = features.values["vggish"]
    assert actual.shape == (5, 128) and actual.dtype == np.float32
    assert relative_error(actual, PIPELINES["bigbuckbunny|vggish|vggish"]) <= 1e-2
    assert features.start_seconds.tolist() == [0, 0.96, 1.92, 2.88, 3.84]
    assert features.end_seconds.tolist() == [0.96, 1.92, 2.88, 3.84, 4.8]
    assert features.fps == 1 / 0.96


def test_quantization_matches_audioset(load_with_pca: Load, pca: Path) -> None:
    embeddings, expected = GOLDEN["vggish/features"], GOLDEN["vggish_pca/quantized"]
    actual = get_runner(load_with_pca(pca))(embeddings)[0]
    arrays = pca_arrays()
    whitened = (embeddings.astype(np.float64) - arrays["pca_means"]) @ arrays["pca_eigen_vectors"].T.astype(np.float64)
    levels = (np.clip(whitened, -2, 2) + 2) * 255 / 4
    on_an_edge = np.abs(levels % 1 - 0.5) < 1e-3
    assert np.array_equal(actual, actual.round()) and actual.min() == 0 and actual.max() == 255
    assert np.abs(actual - expected)[on_an_edge].max(initial=0) <= 1
    assert np.array_equal(actual[~on_an_edge], expected[~on_an_edge])
    assert len(np.unique(expected)) > 20


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("settings", [{}, {"before_relu": False}])
def test_post_process_end_to_end(vggish_weights: Path, pca: Path, bigbuckbunny: Path, settings: dict[str, Any]) -> None:
    """By default, the PCA gets the values before the last ReLU, as in Google's `vggish_slim.py`."""
    weights = {"vggish": vggish_weights, "pca": pca}
    features = load("vggish", weights=weights, post_process=True, **settings).extract(bigbuckbunny)
    plain = load("vggish", weights=vggish_weights, before_relu=not settings).extract(bigbuckbunny)
    assert (plain.embeddings.min() < 0) == (not settings)
    arrays = pca_arrays()
    whitened = (plain.values["vggish"] - arrays["pca_means"]) @ arrays["pca_eigen_vectors"].T
    assert features.values["vggish"].dtype == np.float32
    assert np.abs(features.values["vggish"] - (np.clip(whitened, -2, 2) + 2) * 255 / 4).max() <= 0.51
    assert features.start_seconds.tolist() == plain.start_seconds.tolist()
    assert {key: entry["file"] for key, entry in features.record["weights"].items()} == {
        "embeddings": str(vggish_weights),
        "vggish": str(pca),
    }


@pytest.mark.parametrize(
    "as_saved",
    [
        torch.save,
        lambda arrays, path: torch.save({key: torch.from_numpy(array) for key, array in arrays.items()}, path),
        lambda arrays, path: torch.save({**arrays, "pca_means": arrays["pca_means"][:, None]}, path),
        lambda arrays, path: torch.save({key: np.asfortranarray(array, ">f4") for key, array in arrays.items()}, path),
    ],
    ids=["zip", "tensors", "means as a column", "by columns, of the other byte order"],
)
def test_pca_file_formats_give_equal_values(
    load_with_pca: Load, pca: Path, tmp_path: Path, as_saved: Callable[[dict[str, Array], Path], None]
) -> None:
    as_saved(pca_arrays(), tmp_path / "pca.pth")
    embeddings = GOLDEN["vggish/features"]
    outputs = [get_runner(load_with_pca(file))(embeddings)[0] for file in (pca, tmp_path / "pca.pth")]
    assert np.array_equal(*outputs)


def test_checkpoint_with_arrays_executes_no_code(load_with_pca: Load, tmp_path: Path) -> None:
    class Harmful:
        def __reduce__(self) -> tuple[Any, ...]:
            return Path.touch, (tmp_path / "harm",)

    path = tmp_path / "pca.pth"
    torch.save({**pca_arrays(), "more": Harmful()}, path)
    with pytest.raises(WeightsError, match=r"pca\.pth: not a checkpoint that can be read safely"):
        load_with_pca(path)
    assert not (tmp_path / "harm").exists()
    for other in (np.zeros(128, "V8"), np.zeros(128, object), np.zeros(128, np.int64), [0.0] * 128):
        torch.save({**pca_arrays(), "pca_means": other}, path)
        with pytest.raises(WeightsError, match=r"pca\.pth: (not a checkpoint that can be read|expected a checkpoint)"):
            load_with_pca(path)
    torch.save({**pca_arrays(), "pca_means": np.zeros(64, np.float32)}, path)
    with pytest.raises(WeightsError, match=r"wrong shape: pca_means \(64,\), expected \(128,\)"):
        load_with_pca(path)


@pytest.mark.slow
def test_timestamps_align_with_r21d(tmp_path: Path, vggish_weights: Path, small_vggish: Load, small_r21d: Path) -> None:
    path = write_audio(tmp_path / "a.mp4", tones(2.4, 44_100, 2), rate=44_100, codec="aac", pictures=gray_frames(40))
    clips, audio = extract(
        path,
        ["r21d", "vggish"],
        r21d={"stack_size": 24, "step_size": 8, "frame_step": 1, "weights": small_r21d},
        vggish={"hop_seconds": 0.32, "weights": vggish_weights},
    )
    assert clips.features is not None and audio.features is not None, clips.reason + audio.reason
    assert clips.features.start_seconds.tolist() == [0, 0.32, 0.64]
    assert audio.features.start_seconds.tolist()[:3] == clips.features.start_seconds.tolist()
    assert audio.features.end_seconds.tolist()[:3] == clips.features.end_seconds.tolist()


def test_hop_may_be_a_fractional_number_of_samples(tmp_path: Path, small_vggish: Load) -> None:
    path = write_audio(tmp_path / "a.wav", tones(4))
    features = small_vggish(hop_seconds="8008/30000").extract(path)  # 8 frames at 30000/1001 fps
    assert np.array_equal(features.start_seconds, np.arange(len(features)) * 8008 / 30000)
    assert len(features) == (4 - 0.975) // (8008 / 30000) + 1


@pytest.mark.parametrize("hop", [0.25, 0.96, 1.7, 0.3333])
def test_each_embedding_depends_only_on_its_window(tmp_path: Path, small_vggish: Load, hop: float) -> None:
    samples = tones(5)
    path = write_audio(tmp_path / "a.wav", samples)
    features = small_vggish(hop_seconds=hop).extract(path)
    assert len(features) == int((5 - 0.975) / hop) + 1
    alone = small_vggish()
    for index, start in enumerate(features.start_seconds):
        first = round(start * 16_000)
        excerpt = write_audio(tmp_path / f"{index}.wav", samples[first : first + 15_600])
        assert np.array_equal(alone.extract(excerpt).values["vggish"][0], features.values["vggish"][index])


def test_too_short_audio_reports_minimum_duration(tmp_path: Path, small_vggish: Load) -> None:
    samples = tones(1)
    least = write_audio(tmp_path / "least.wav", samples[:15_600])
    extractor = small_vggish()
    assert extractor.extract(least).end_seconds.tolist() == [0.96]
    short = write_audio(tmp_path / "short.wav", samples[:15_599])
    with pytest.raises(MediaError) as error:
        extractor.extract(short)
    assert str(error.value) == (
        f"{short}: too short for vggish: 0.9749 s of audio, and one embedding needs at least 0.975 s of audio; "
        'tail="pad" fills the window with silence'
    )
    assert next(plan(short, "vggish")).reasons["vggish"] == str(error.value)
    click = write_audio(tmp_path / "click.wav", samples[:399])
    for tail, least_seconds in (("drop", "0.975"), ("pad", "0.025")):
        with pytest.raises(MediaError, match=rf"0\.0249 s of audio, .* at least {least_seconds} s of audio$"):
            small_vggish(tail=tail).extract(click)


def test_a_padded_tail_is_silence(tmp_path: Path, small_vggish: Load) -> None:
    samples = tones(1.5)
    extractor = small_vggish(tail="pad")
    features = extractor.extract(write_audio(tmp_path / "a.wav", samples))
    assert features.start_seconds.tolist() == [0, 0.96]
    assert features.end_seconds.tolist() == [0.96, 1.5]
    assert features.padded_frames is not None
    assert features.padded_frames.tolist() == [0, 96 - (1 + (24_000 - 15_360 - 400) // 160)]
    filled = np.concatenate([samples, np.zeros((16_000, 1), np.int16)])
    expected = small_vggish().extract(write_audio(tmp_path / "filled.wav", filled))
    assert np.array_equal(features.values["vggish"], expected.values["vggish"])


@pytest.mark.slow
def test_audio_buffer_is_bounded(extractor: ExtractorCore) -> None:
    assert get_core(extractor).audio is not None
    piece = np.zeros((4800, 2), np.int16)
    for step in (Fraction(96, 100), Fraction(10_000)):
        sampler = AudioSampler(replace(get_core(extractor).audio, step_seconds=step), SimpleNamespace())  # type: ignore[arg-type]
        tracemalloc.start()
        for k in range(1200):
            for _ in sampler.push(AudioChunk(Fraction(k, 10), Fraction(k + 1, 10), 48_000, piece)):
                pass
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        assert peak < 1_000_000  # all samples at 16 kHz take 7.7 MB
        assert sampler.num_selected == pytest.approx(120 * 16_000, abs=2000)


@pytest.mark.slow
def test_extract_command(tmp_path: Path, vggish_weights: Path, pca: Path, bigbuckbunny: Path) -> None:
    words = ["extract", "vggish", str(bigbuckbunny), "--hop-seconds", "0.32", "--post-process", "--device", "cpu"]
    files = ["--weights", str(vggish_weights), "--weights.pca", str(pca), "--output", str(tmp_path / "ours")]
    result = CliRunner().invoke(cli, words + files)
    assert result.exit_code == 0, result.output
    assert "vggish (14, 128)" in result.stderr
    folder = tmp_path / "ours" / "vggish"
    assert {path.name for path in folder.iterdir()} == {
        f"bigbuckbunny_{key}"
        for key in ("vggish.npy", "vggish.json", "fps.npy", "timestamps_ms.npy", "end_timestamps_ms.npy")
    }
    assert np.load(folder / "bigbuckbunny_fps.npy") == 3.125
    assert json.loads((folder / "bigbuckbunny_vggish.json").read_text())["source"]["channels"] == 6

    again = CliRunner().invoke(cli, words + files)
    assert "skipped" in again.stderr and again.exit_code == 0
    other = CliRunner().invoke(cli, ["extract", "vggish", str(bigbuckbunny), *files[:2], *files[4:]])
    assert "--hop-seconds was 0.32 and is 0.96, --post-process was True and is False" in other.stderr

    dry = CliRunner().invoke(cli, [*words, "--dry-run"])
    assert dry.exit_code == 0
    assert dry.stdout == f"{bigbuckbunny}: 5.31 s\n  vggish: 5.31 s of audio → 14 time steps, (14, 128)\n"


@pytest.mark.slow
def test_reference_cli(tmp_path: Path, vggish_weights: Path, bigbuckbunny: Path) -> None:
    arguments = [
        f"video_paths={bigbuckbunny}",
        f"weights={vggish_weights}",
        f"output_path={tmp_path}",
        "keep_tmp_files=false",
    ]
    assert reference_cli.main(["feature_type=vggish", "on_extraction=save_numpy", "device=cpu", *arguments]) == 0
    embeddings = np.load(tmp_path / "vggish" / "bigbuckbunny_vggish.npy")
    assert relative_error(embeddings, PIPELINES["bigbuckbunny|vggish|vggish"]) <= 1e-2


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"hop_seconds": 0}, "hop_seconds must be at least 0.01, got 0"),
        ({"hop_seconds": "soon"}, "hop_seconds must be a number, got 'soon'"),
        ({"tail": "padd"}, "unknown tail 'padd': did you mean pad?"),
        ({"extraction_fps": 5}, "unknown setting of vggish 'extraction_fps'"),
        ({"weights": "a.pth", "weights.vggish": "b.pth"}, "weights and weights.vggish are mutually exclusive"),
        ({"weights.pcs": "a.pth"}, "unknown setting of vggish 'weights.pcs': did you mean weights.pca"),
    ],
)
def test_invalid_settings_are_rejected(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError) as error:
        load("vggish", **settings)
    assert message in str(error.value)


def test_setting_applies_only_to_features_that_have_it(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")
    request = Request.from_settings("resnet,vggish", {"extraction_fps": 1, "hop_seconds": 1})
    assert request.features["resnet"].extraction_fps == request.features["vggish"].hop_seconds == 1  # type: ignore[attr-defined]
    assert not caplog.messages
    with pytest.raises(SettingsError, match="unknown setting of resnet 'extraction_fsp'"):
        Request.from_settings("resnet,vggish", {"extraction_fsp": 1})


@pytest.mark.slow
def test_unused_weights_log_a_warning(vggish_weights: Path, pca: Path, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING, "video_features"):
        load("vggish", weights={"vggish": vggish_weights, "pca": pca})
    assert caplog.messages == ["vggish does not use weights.pca without post_process"]


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_only_a_run_batches_on_a_cpu(small_vggish, tmp_path, monkeypatch):
    sizes = []

    def forward(self, inputs):
        sizes.append(len(inputs))
        return np.stack(inputs).reshape(len(inputs), -1)[:, :128], None

    monkeypatch.setattr("video_features.runtimes.openvino.OpenVinoRuntime.forward", forward)
    audio = write_audio(tmp_path / "a.wav", tones(10))
    single = small_vggish(runtime="openvino").extract(audio)
    assert sizes == [1] * 10
    for requested, expected in (None, [8, 8]), (64, [8, 8]), (5, [5, 5]):
        sizes.clear()
        (outcome,) = extract(audio, "vggish", batch_size=requested, **small_vggish.keywords)
        assert sizes == expected
        np.testing.assert_array_equal(outcome.features.embeddings, single.embeddings)
