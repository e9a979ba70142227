"""Downmixing to mono as `channels` specifies: layouts, ambisonics and channels that cancel out."""

import struct
import subprocess
import wave
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.media_files import tones
from video_features import SettingsError, open_video
from video_features.extraction.sampling.audio_sampler import AudioSampler
from video_features.media import AudioChunk, iter_samples, open_source
from video_features.media.audio.downmix import Downmixer
from video_features.media.source import SourceWarnings
from video_features.models import vggish
from video_features.models.base import AudioModel
from video_features.settings import AudioSettings
from video_features.weights import Weights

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
    if ".1" in layout:
        samples[:, min(3, count - 1)] = 0.5 * np.sin(2 * np.pi * 60 * np.arange(RATE // 2) / RATE)  # the subwoofer
    path = wav(tmp_path / "a.wav", samples, layout if layout in LAYOUTS else "")
    command = ["ffmpeg", "-v", "error", "-i", str(path), "-ac", "1", "-f", "s16le", "-"]
    expected = np.frombuffer(subprocess.run(command, capture_output=True, check=True).stdout, "<i2") / 32768
    assert np.abs(mixed(path, "downmix") - expected).max() < 1 / 32768
    if layout in LAYOUTS:
        assert np.abs(read_audio(path) - expected).max() < 1 / 32768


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
SECONDS = np.arange(4 * RATE)[:, None] / RATE


def write_stereo(path: Path, left: npt.NDArray[Any], right: npt.NDArray[Any]) -> Path:
    with wave.open(str(path), "wb") as file:
        file.setparams((2, 2, RATE, 0, "NONE", ""))
        file.writeframes(np.concatenate([left, right], axis=1).astype("<i2").tobytes())
    return path


def read_audio(path: Path, **settings: Any) -> npt.NDArray[np.float32]:
    with open_video(path, **settings) as video:
        return video.get_audio(RATE)


@pytest.mark.parametrize(
    ("right", "cancels"),
    [
        (-WAVE, True),  # inverted
        (-0.8 * WAVE, True),  # and quieter
        (-WAVE + NOISE[:, :1], True),  # and with noise
        (-WAVE + 2000, True),  # and with an offset
        (WAVE, False),
        (0 * WAVE, False),  # one channel is silent
        (0.3 * WAVE, False),
        (WAVE[::-1], False),  # unrelated
        (-0.3 * WAVE, False),  # most is left
        (np.where(abs(SECONDS - 2) < 0.2, -WAVE, WAVE), False),  # for a moment, as in music
    ],
)
def test_one_channel_is_used_if_the_channels_cancel_out(right: npt.NDArray[Any], cancels: bool, tmp_path: Path) -> None:
    path = write_stereo(tmp_path / "a.wav", WAVE, right)
    mean = (WAVE[:, 0] / 32768 + right[:, 0].astype(np.int16) / 32768) / 2
    np.testing.assert_array_equal(read_audio(path), WAVE[:, 0] / 32768 if cancels else mean)
    np.testing.assert_array_equal(read_audio(path, as_stored=True), mean)


def test_cancellation_in_a_part_of_the_audio(tmp_path: Path) -> None:
    path = write_stereo(tmp_path / "a.wav", WAVE, np.where(SECONDS < 2, WAVE // 2, -WAVE))
    before, after = slice(0, round(1.7 * RATE)), slice(round(2.3 * RATE), None)
    np.testing.assert_allclose(read_audio(path)[before], 0.75 * WAVE[before, 0] / 32768, atol=1e-4)
    np.testing.assert_array_equal(read_audio(path)[after], WAVE[after, 0] / 32768)
    np.testing.assert_array_equal(read_audio(path, start_seconds=3), WAVE[3 * RATE :, 0] / 32768)


def test_short_words_between_noise_do_not_cancel_out(tmp_path: Path) -> None:
    words = np.where(SECONDS % 1 < 0.2, WAVE, 0)
    path = write_stereo(tmp_path / "a.wav", words + NOISE[:, :1], -words + NOISE[:, 1:])
    assert read_audio(path).std() == pytest.approx(words.std() / 32768, rel=0.05)


def test_live_audio_does_not_cancel_out() -> None:
    chunk = audio_chunk(np.concatenate([WAVE, -WAVE], axis=1))
    np.testing.assert_array_equal(Downmixer(None, "auto").mix(chunk), WAVE[:, 0] / 32768)


def declare_ambisonics(path: Path) -> None:
    """Append the box SA3D to the sample entry of an MP4 file whose index is at its end."""
    data = bytearray(path.read_bytes())
    box = struct.pack(">I4sBBIBBI4I", 36, b"SA3D", 0, 0, 1, 0, 0, 4, 0, 1, 2, 3)
    at = data.rindex(b"moov")
    for name in (b"moov", b"trak", b"mdia", b"minf", b"stbl", b"stsd", b"mp4a"):
        at = data.index(name, at)
        (size,) = struct.unpack_from(">I", data, at - 4)
        struct.pack_into(">I", data, at - 4, size + len(box))
    data[at - 4 + size : at - 4 + size] = box
    path.write_bytes(data)


@needs_ffmpeg
@pytest.mark.parametrize("name", ["a.mp4", "a.opus", "a.amb"])
def test_ambisonic_audio_gives_its_omnidirectional_channel(name: str, tmp_path: Path) -> None:
    """A source on the right has the opposite sign in the second channel, Y."""
    tone = 0.3 * np.sin(2 * np.pi * 440 * SECONDS)
    source, path = wav(tmp_path / "a.wav", tone * [1, -1, 0, 0], "4.0"), tmp_path / name
    if name == "a.mp4":
        ffmpeg("-i", source, "-b:a 256k", path)
        declare_ambisonics(path)
    elif name == "a.opus":
        channels = "aevalsrc=0.3*sin(2*PI*440*t)|-0.3*sin(2*PI*440*t)|0|0:d=4:c=ambisonic 1"
        command = ["ffmpeg", "-v", "error", "-f", "lavfi", "-i", channels, "-mapping_family", "2", path]
        subprocess.run(command, check=True)
    else:
        plain, b_format = bytes.fromhex("00001000800000aa00389b71"), bytes.fromhex("2107d3118644c8c1ca000000")
        path.write_bytes(source.read_bytes().replace(plain, b_format))
    assert read_audio(path).std() == pytest.approx(tone.std(), rel=0.05)
    assert read_audio(path, as_stored=True).std() < 0.1 * tone.std()


def test_unknown_channels_setting_is_rejected() -> None:
    with pytest.raises(SettingsError, match="unknown channels 'middle': available: auto, mean, left, right, loudest"):
        AudioSettings(channels="middle")


def test_only_vggish_clips_to_16_bits() -> None:
    loud = (tones(1, RATE, 2) / np.float32(8192)).astype(np.float32)  # up to 12 dB above full scale
    block = AudioChunk(Fraction(0), Fraction(1), RATE, waveform=loud)
    clipped = np.clip(np.rint(loud * 32768), -32768, 32767) / 32768

    class Own(AudioModel):
        name, sample_rate, window_seconds = "own", RATE, 1
        weights = Weights(path=Path(__file__))

        def build_model(self, checkpoint):
            raise NotImplementedError

    for family, expected in ((Own, loud), (vggish.VGGish, clipped)):
        window = family(family.Settings()).get_audio_window()
        mixer = AudioSampler(window, SimpleNamespace()).resampler.mixer
        assert np.abs(mixer.mix(block) - expected.mean(axis=1)).max() < 1e-6
