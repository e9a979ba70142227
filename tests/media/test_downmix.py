"""Downmixing to mono as `channels` specifies, and the warning about phase cancellation."""

from __future__ import annotations

import subprocess
import wave
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest

from support.media.ffmpeg_cli import needs_ffmpeg
from support.media.media_files import tones
from video_features import SettingsError
from video_features.extraction.sampling.audio_sampler import create_downmixer
from video_features.media import AudioChunk, iter_samples, open_source
from video_features.media.audio.downmix import Downmixer
from video_features.media.audio.resampling import MonoResampler
from video_features.media.source import SourceWarnings
from video_features.models import vggish
from video_features.settings import AudioSettings

RATE = 16_000
LAYOUTS = {
    "mono": 1,
    "stereo": 2,
    "2.1": 3,
    "3.0": 3,
    "quad": 4,
    "4.0": 4,
    "5.0": 5,
    "5.1": 6,
    "5.1(side)": 6,
    "6.1": 7,
    "7.1": 8,
    "7.1(wide)": 8,
}


def mixed(path: Path, channels: str) -> npt.NDArray[np.float32]:
    with open_source(path) as source:
        mixer = Downmixer(source.audio, channels)
        return np.concatenate([mixer.mix(audio) for audio in iter_samples(source, source.audio)])


def wav(path: Path, samples: npt.NDArray[Any], layout: str) -> Path:
    """Write samples (n, channels) with the ffmpeg command. An empty `layout` leaves the channels unnamed."""
    words = ["-f", "f32le", "-ar", str(RATE), "-ac", str(samples.shape[1]), "-i", "-"]
    places = ["-af", f"channelmap=channel_layout={layout}"] if layout else []
    command = ["ffmpeg", "-y", "-v", "error", *words, *places, "-c:a", "pcm_f32le", str(path)]
    subprocess.run(command, input=samples.astype("<f4").tobytes(), check=True)
    return path


@pytest.mark.sample(quick=4, ci=4)
@needs_ffmpeg
@pytest.mark.parametrize("layout", [*LAYOUTS, *(f"no name: {count}" for count in (3, 4, 5, 6, 8))])
def test_downmix_matches_ffmpeg(tmp_path: Path, layout: str) -> None:
    count = LAYOUTS.get(layout) or int(layout.rpartition(" ")[2])
    samples = np.random.default_rng(0).uniform(-0.5, 0.5, (RATE // 2, count))
    path = wav(tmp_path / "a.wav", samples, layout if layout in LAYOUTS else "")
    command = ["ffmpeg", "-v", "error", "-i", str(path), "-ac", "1", "-f", "s16le", "-"]
    expected = np.frombuffer(subprocess.run(command, capture_output=True, check=True).stdout, "<i2") / 32768
    assert np.abs(mixed(path, "downmix") - expected).max() < 1 / 32768


@pytest.mark.parametrize(("channels", "expected"), [("left", 0), ("right", 1), ("loudest", 2)])
def test_single_channel_is_selected(channels: str, expected: int) -> None:
    samples = tones(1, RATE, 3) // np.array([3, 2, 1])
    mix = Downmixer(None, channels).mix(audio_chunk(samples))
    np.testing.assert_array_equal(mix, samples[:, expected] / np.float32(32768))


def test_loudest_channel_is_measured_over_the_entire_file(tmp_path: Path) -> None:
    quiet, loud = tones(1, RATE)[:, 0] // 4, tones(1, RATE)[:, 0]
    left, right = np.concatenate([quiet, np.zeros(3 * RATE, np.int16)]), np.concatenate([loud * 0, loud, loud, loud])
    path = tmp_path / "a.wav"
    with wave.open(str(path), "wb") as file:
        file.setparams((2, 2, RATE, 0, "NONE", ""))
        file.writeframes(np.stack([left, right], axis=1).astype("<i2").tobytes())
    np.testing.assert_array_equal(mixed(path, "loudest"), right / np.float32(32768))


def audio_chunk(samples: npt.NDArray[Any], second: int = 0, warnings: SourceWarnings | None = None) -> AudioChunk:
    start = Fraction(second)
    return AudioChunk(start, start + Fraction(len(samples), RATE), RATE, samples.astype(np.int16), warnings=warnings)


WAVE = tones(4, RATE)
NOISE = np.random.default_rng(1).normal(0, 300, (4 * RATE, 2))
LATER = np.where(np.arange(4 * RATE)[:, None] < 2 * RATE, 1, -1)


@pytest.mark.parametrize(
    ("right", "start"),
    [
        (-WAVE, 0),  # inverted
        (-0.8 * WAVE, 0),  # and quieter
        (-WAVE + NOISE[:, :1], 0),  # and with noise
        (-WAVE + 2000, 0),  # and with an offset
        (LATER * WAVE, 2),  # only from 2 s on
        (WAVE, None),
        (0 * WAVE, None),  # one channel is silent
        (0.3 * WAVE, None),
        (WAVE[::-1], None),  # unrelated
        (-0.3 * WAVE, None),  # most is left
    ],
)
def test_phase_cancellation_is_reported(right: npt.NDArray[Any], start: int | None) -> None:
    warnings, both = SourceWarnings("a.wav"), np.concatenate([WAVE, right], axis=1)
    for channels in ("mean", "left"):
        resampler = MonoResampler(RATE, Downmixer(None, channels))
        for second in range(4):
            resampler.push(audio_chunk(both[second * RATE :][:RATE], second, warnings))
        resampler.finish()
        if channels == "mean" and start is not None:
            (text,) = warnings.texts()
            assert text.startswith(f"from {start}.00 s on, the channels cancel each other out")
        else:
            assert len(warnings.texts()) == (start is not None)


def test_unknown_channels_setting_is_rejected() -> None:
    with pytest.raises(SettingsError, match="unknown channels 'middle': available: mean, left, right, loudest"):
        AudioSettings(channels="middle")


def test_only_vggish_clips_to_16_bits() -> None:
    loud = (tones(1, RATE, 2) / np.float32(8192)).astype(np.float32)  # up to 12 dB above full scale
    block = AudioChunk(Fraction(0), Fraction(1), RATE, waveform=loud)
    clipped = np.clip(np.rint(loud * 32768), -32768, 32767) / 32768
    for settings, expected in ((AudioSettings(), loud), (vggish.VGGishSettings(), clipped)):
        mixer = create_downmixer(SimpleNamespace(), settings)  # type: ignore[arg-type]
        assert np.abs(mixer.mix(block) - expected.mean(axis=1)).max() < 1e-6
