"""With `every` or `steps`, built-in models give what they compute for each window alone."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from support.media.media_files import tones, write_audio
from support.models.light_flow import LightFlow
from video_features import WeightsError, load

pytestmark = pytest.mark.slow
RATE = 16_000


def assert_close(actual: Any, expected: Any) -> None:
    np.testing.assert_allclose(actual, expected, atol=1e-3 * np.abs(expected).max())


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.downloads
@pytest.mark.parametrize("runtime", ["torch", "openvino"], indirect=True)
@pytest.mark.parametrize("name", ["openai/whisper-tiny", "facebook/wav2vec2-base-960h"])
def test_audio_steps_match_transformers(name: str, runtime: Any, tmp_path: Path) -> None:
    from transformers import AutoFeatureExtractor, AutoModel

    audio = tones(3.3)
    try:
        extractor = load(name, every="1.49s", device="cpu", runtime=runtime)
    except WeightsError as error:
        if "could not be downloaded" not in str(error):
            raise
        pytest.skip(str(error))
    processor, model = AutoFeatureExtractor.from_pretrained(name), AutoModel.from_pretrained(name).eval()
    encoder = model.encoder if "whisper" in name else model
    expected = []
    for samples in np.split(audio[:, 0] / np.float32(32768), [23840, 47680]):
        with torch.inference_mode():
            states = encoder(**processor(samples, sampling_rate=RATE, return_tensors="pt")).last_hidden_state
        expected.append(states[0, : len(samples) // 320].mean(0).numpy())  # without Whisper's padding
    assert_close(extractor.extract(write_audio(tmp_path / "a.wav", audio)).embeddings, expected)


def test_vggish_hears_each_window_as_a_file(small_vggish: Callable[..., Any], tmp_path: Path) -> None:
    audio = tones(5.3)
    expected = []
    for samples, tail in zip(np.split(audio, [40_000, 80_000]), ["drop", "drop", "pad"], strict=True):
        expected.append(small_vggish(tail=tail).extract(write_audio(tmp_path / "part.wav", samples)).embeddings.mean(0))
    assert_close(small_vggish(every="2.5s").extract(write_audio(tmp_path / "a.wav", audio)).embeddings, expected)


def test_i3d_computes_flow_between_the_spread_frames(
    synthetic_checkpoint: Callable[[str, str], Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    def shrink_each_frame(model: Any, clips: torch.Tensor) -> torch.Tensor:
        return torch.nn.functional.adaptive_avg_pool3d(clips, (10, 8, 8)).flatten(1)[:, :1024]

    monkeypatch.setattr("video_features.models.i3d.modeling_i3d.InceptionI3d.forward", shrink_each_frame)
    monkeypatch.setattr("video_features.models.pwc.modeling_pwc.load", lambda path: LightFlow())
    weights = {key: synthetic_checkpoint("i3d", f"i3d_{key}") for key in ("rgb", "flow")}
    weights["pwc"] = synthetic_checkpoint("pwc", "pwc")
    settings: dict[str, Any] = {"weights": weights, "flow_type": "pwc", "stack_size": 10, "device": "cpu"}
    frames = np.random.default_rng(0).integers(0, 256, (20, 16, 16, 3), np.uint8)
    actual = load("i3d", every="10f", window="20f", **settings).extract(frames, source_fps=25)
    expected = load("i3d", **settings).extract(frames[np.arange(11, 33, 2).clip(0, 19)], source_fps=25)
    for key in ("rgb", "flow"):
        assert_close(actual[key][1:], expected[key])
        assert np.abs(actual[key][:1] - expected[key]).max() > 0.1 * np.abs(expected[key]).max()
