"""A short loss of audio is tolerated and reported, and intact audio is never refused."""

import random
import re
from pathlib import Path

import av
import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import tones, write_audio
from support.warning_lists import assert_warnings
from video_features import MediaError, open_video
from video_features.media import open_source
from video_features.media.source import iter_samples

RATE = 48_000
CODECS = {"mp3": "libmp3lame", "m4a": "aac", "aac": "aac", "ac3": "ac3", "mp2": "mp2", "opus": "libopus"}
ADTS_HEADER_BYTES = 7


def write(folder: Path, suffix: str, seconds: float = 6) -> Path:
    return write_audio(folder / f"a.{suffix}", tones(seconds, RATE), rate=RATE, codec=CODECS[suffix])


def read(path: Path):
    """Return the samples (n, channels) and the warnings."""
    with open_source(path) as source:
        samples = np.concatenate([chunk.waveform for chunk in iter_samples(source, source.audio)])
        return samples, list(source.warnings.texts())


def overwrite_packets(path: Path, indices, byte: bytes = b"\x55") -> None:
    with av.open(str(path)) as container:
        packets = [(packet.pos, packet.size) for packet in container.demux() if packet.size]
    data = bytearray(path.read_bytes())
    kept = ADTS_HEADER_BYTES if path.suffix == ".aac" else 0
    for start, size in (packets[index] for index in indices):
        data[start + kept : start + size] = byte * (size - kept)
    path.write_bytes(data)


def test_a_bad_packet_becomes_silence(tmp_path):
    path = write(tmp_path, "aac")
    overwrite_packets(path, [75])  # 75 × 1024 samples are 1.6 s
    samples, warnings = read(path)
    assert np.flatnonzero(~samples.reshape(-1, 1024).any(axis=1)).tolist() == [75]
    assert warnings == ["0.02 s of the audio cannot be decoded, at 1.60 s: replaced with silence"]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("suffix", ["mp3", "m4a", "aac", "ac3", "mp2"])
def test_samples_after_three_losses_keep_their_times(tmp_path, suffix):
    path = write(tmp_path, suffix)
    intact, _ = read(path)
    overwrite_packets(path, [30, 60, 61, 62, 90])
    samples, (warning,) = read(path)
    assert re.fullmatch(r"0\.[12]\d s of the audio cannot be decoded, at \S+ s, \S+ s, \S+ s: replaced .*", warning)
    later = slice(4 * RATE, 5 * RATE)
    np.testing.assert_allclose(samples[later], intact[later], atol=0.1)  # AAC synthesizes other noise
    with open_video(path, start_seconds=4, end_seconds=5) as file:
        np.testing.assert_allclose(file.get_audio(RATE), intact[later, 0], atol=0.1)


def test_a_loss_right_after_a_seek_is_checked_by_decoding_from_the_start(tmp_path):
    path = write(tmp_path, "m4a")
    overwrite_packets(path, [170])  # at 3.6 s, in the preroll
    with open_video(path, start_seconds=4, end_seconds=5) as file:
        assert np.array_equal(file.get_audio(RATE), read(path)[0][4 * RATE : 5 * RATE, 0])


def test_mp3_frames_of_zeros_are_reported(tmp_path):
    path = write(tmp_path, "mp3")
    overwrite_packets(path, range(50, 55), b"\0")  # of 24 ms each; the encoder delay is 23 ms
    assert read(path)[1] == ["0.12 s of the audio cannot be decoded, at 1.18 s: skipped"]
    overwrite_packets(path, [100])
    assert_warnings(read(path)[1], "replaced with silence, except for 0.12 s that are skipped")


@pytest.mark.sample(quick=3)
@pytest.mark.parametrize("suffix", ["mp3", "m4a", "aac"])
@pytest.mark.parametrize(
    "indices", [range(150, 205), range(10, 240, 3), [index for index in range(240) if index % 30 > 12]]
)
def test_long_or_frequent_losses_fail(tmp_path, suffix, indices):
    path = write(tmp_path, suffix)
    overwrite_packets(path, indices)
    with pytest.raises(MediaError, match="is the file damaged"):
        read(path)


def test_a_long_loss_of_aac_headers_fails(tmp_path):
    path = write(tmp_path, "aac")
    overwrite_packets(path, [75])
    data = path.read_bytes()
    path.write_bytes(data.replace(b"\x55" * 50, b"\x55" * (len(data) // 4), 1))
    with pytest.raises(MediaError, match=r"decoding failed after 1\.60 s"):
        read(path)


def test_cover_art_between_joined_mp3_files_is_no_loss(tmp_path):
    path = write(tmp_path, "mp3", seconds=2)
    audio = path.read_bytes()
    image = (b"\xff\xfb\x90\x00" + b"\x55" * 2000) * 5  # large images contain such frame headers by chance
    picture = b"\0image/png\0\3\0" + image
    frame = b"APIC" + len(picture).to_bytes(4, "big") + bytes(2) + picture
    cover = b"ID3\3\0\0\0\0" + bytes(divmod(len(frame), 128)) + frame
    path.write_bytes(audio + b"TAG".ljust(128) + cover + audio)
    samples, warnings = read(path)
    assert len(samples) / RATE == pytest.approx(4, abs=0.07)  # with the encoder's padding
    assert_warnings(warnings)


@pytest.mark.parametrize("suffix", ["mp3", "mp2", "aac", "opus"])
@pytest.mark.parametrize("size", [500, 200_000])
def test_zeros_after_the_end_are_no_loss(tmp_path, suffix, size):
    path = write(tmp_path, suffix, seconds=2)
    path.write_bytes(path.read_bytes() + bytes(size))
    samples, warnings = read(path)
    assert len(samples) / RATE == pytest.approx(2, abs=0.05)
    assert_warnings(warnings)


def test_an_unfinished_download_that_ends_in_zeros_fails(tmp_path):
    path = write(tmp_path, "mp3")
    data = path.read_bytes()
    path.write_bytes(data[: len(data) // 2].ljust(len(data), b"\0"))
    with pytest.raises(MediaError, match="truncated"):
        read(path)


@pytest.mark.parametrize("filled", [100 * 1152, 100 * 1152 + 500])  # a frame has 1152 bytes and 24 ms
def test_an_unfinished_mp2_download_is_reported(tmp_path, filled):
    path = tmp_path / "a.mp2"
    with av.open(str(path), "w") as container:
        stream = container.add_stream("mp2", rate=RATE, layout="mono", bit_rate=384_000)
        frame = av.AudioFrame.from_ndarray(np.full((1, 250 * 1152), 1000, np.int16), layout="mono")
        frame.sample_rate = RATE
        container.mux([*stream.encode(frame), *stream.encode()])
    path.write_bytes(path.read_bytes()[:filled].ljust(250 * 1152, b"\0"))
    samples, warnings = read(path)
    assert len(samples) / RATE == pytest.approx(2.4, abs=0.03)
    assert_warnings(warnings, "the last 60% of the file is unreadable")


@pytest.mark.slow
def test_an_mp2_download_that_stops_between_frames_of_two_sizes_is_reported(tmp_path):
    path = tmp_path / "a.mp2"
    ffmpeg("-f lavfi -i anoisesrc=d=6:r=44100:a=0.2:seed=1 -b:a 384k", path)  # frames have 1253 or 1254 bytes
    data = path.read_bytes()
    with av.open(str(path)) as container:
        starts = [packet.pos for packet in container.demux()]
    for filled in starts[90:94]:
        path.write_bytes(data[:filled].ljust(len(data), b"\0"))
        assert_warnings(read(path)[1], "of the file is unreadable")


@pytest.mark.slow
@pytest.mark.parametrize("encoder", ["-f mp2", "-c:a libtwolame -f mp2", "-f mp3", "-f flac", "-f ac3", "-f eac3"])
def test_zeros_in_raw_audio_are_reported_only_if_they_replace_frames(tmp_path, encoder):
    def count_reports(data: bytes) -> int:
        path.write_bytes(data)
        return sum("unfinished download" in warning for warning in read(path)[1])

    path = tmp_path / f"a.{encoder.split()[-1]}"
    noise_then_silence = "-f lavfi -i anoisesrc=d=3:a=0.2:seed=1 -af apad=whole_dur=6"
    ffmpeg(noise_then_silence, encoder, "-seekable 0", path)
    data = path.read_bytes()
    for ending in (b"", b"TAG".ljust(128, b"\0"), bytes(4096), bytes(200_000)):
        assert count_reports(data + ending) == 0
    assert count_reports(data[: len(data) // 3 + 50].ljust(len(data), b"\0")) == 1
    assert count_reports(data + bytes(2 << 20)) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "source", ["anullsrc=d=0.1", "anullsrc=d=2", "anoisesrc=d=0.05:a=0.2:seed=1,apad=whole_dur=0.12"]
)
def test_silent_mp2_frames_that_end_in_zeros_are_no_loss(tmp_path, source):
    ffmpeg("-f lavfi -i", source, "-c:a libtwolame", tmp_path / "a.mp2")
    assert_warnings(read(tmp_path / "a.mp2")[1])


def test_long_padding_after_a_declared_length_is_no_loss(tmp_path):
    path = write(tmp_path, "mp3", seconds=2)
    path.write_bytes(path.read_bytes() + bytes(2 << 20))
    assert_warnings(read(path)[1])


def test_an_unfinished_ogg_download_is_reported(tmp_path):
    path = write(tmp_path, "opus")
    data = path.read_bytes()
    path.write_bytes(data[: len(data) // 2] + bytes(200_000))
    assert_warnings(read(path)[1], "as in an unfinished download", "cannot be decoded")


def test_early_losses_are_compared_with_the_whole_recording(tmp_path):
    path = write(tmp_path, "m4a")
    overwrite_packets(path, [*range(10, 37), *range(60, 87)])  # 54 × 1024 samples
    assert_warnings(read(path)[1], "1.15 s of the audio")


def test_a_bad_packet_of_lossless_audio_is_located(tmp_path):
    path = write_audio(tmp_path / "a.m4a", tones(3, RATE), rate=RATE, codec="alac")
    overwrite_packets(path, [12])  # of 4096 samples each
    assert read(path)[1] == ["0.09 s of the audio cannot be decoded, at 1.02 s: replaced with silence"]


ALL_RATES = (8000, 11_025, 16_000, 22_050, 32_000, 44_100, 48_000)
ENCODINGS = [  # (codec, containers, sample rates, the most channels)
    ("libvorbis", "ogg", ALL_RATES, 2),
    ("libvorbis", "ogg webm mka", (44_100, 48_000), 6),
    ("libopus", "opus webm mp4", (8000, 16_000, 48_000), 6),
    ("aac", "m4a m4b aac mka ts flv", ALL_RATES, 6),
    ("libmp3lame", "mp3 mka avi wav", ALL_RATES, 2),
    ("mp2", "mp2 mpg", (32_000, 44_100, 48_000), 2),
    ("ac3", "ac3 mp4 mka", (32_000, 44_100, 48_000), 6),
    ("flac", "flac oga mka", ALL_RATES, 6),
    ("alac", "m4a caf", ALL_RATES, 2),
    ("wavpack", "wv", ALL_RATES, 6),
    ("wmav2", "wma", ALL_RATES, 2),
    ("pcm_s16le", "wav w64 caf mov", ALL_RATES, 6),
    ("pcm_s24be", "aiff au", ALL_RATES, 6),
    ("adpcm_ms", "wav", ALL_RATES, 2),
]


def check_length_against_ffmpeg(path: Path, codec: str, rate: int, channels: int, seconds: float) -> None:
    ffmpeg("-f", "lavfi", "-i", f"anoisesrc=r={rate}:d={seconds}:a=0.2:seed=1", "-ac", str(channels), "-c", codec, path)
    expected = len(ffmpeg("-i", path, "-ar", str(rate), "-ac", "1", "-f", "u8", "-"))
    with open_video(path) as file:
        # Versions of FFmpeg differ in how much of the encoder's delay and padding they trim.
        assert len(file.get_audio(rate)) == pytest.approx(expected, abs=4200 if codec == "wmav2" else 2048)


def test_ogg_vorbis_of_one_word_is_read(tmp_path):
    check_length_against_ffmpeg(tmp_path / "a.ogg", "libvorbis", 16_000, 1, 0.5)


@pytest.mark.sample(quick=3, ci=20)
@pytest.mark.parametrize("seed", range(280))
def test_no_intact_file_is_refused(tmp_path, seed):
    draw = random.Random(seed)
    codec, containers, rates, max_channels = ENCODINGS[seed % len(ENCODINGS)]
    path = tmp_path / f"a.{draw.choice(containers.split())}"
    seconds = 0.05 * 60 ** draw.random()  # from 50 ms to 3 s
    check_length_against_ffmpeg(path, codec, draw.choice(rates), draw.choice([1, 2, max_channels]), seconds)
