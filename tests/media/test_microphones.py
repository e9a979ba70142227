"""No microphone is left out of the mono mix, and the audio belongs to the video. Each source has its own pitch."""

import wave
from collections import Counter
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.cut_files import cut_one, read_audio
from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.recordings import H264, RATE, find_pitch, picture, tone
from support.warning_lists import assert_warnings
from video_features import SegmentRow, cut, load, open_video
from video_features.media import ReadOptions, open_source
from video_features.media.audio.audio_track import AudioFileTrack
from video_features.media.audio.merged_track import have_same_audio

pytestmark = needs_ffmpeg

SILENCE = f"-f lavfi -i anullsrc=r={RATE}:cl=mono:d=2"
TONE_AMPLITUDE = 1 / 8  # of FFmpeg's sine


def listen(path: Path, **settings: Any) -> Any:
    with open_video(path, **settings) as video:
        return video.get_audio(RATE)


def measure_amplitude(samples: Any, hertz: int) -> float:
    return float(2 * np.abs(np.fft.rfft(samples[:RATE]))[hertz] / RATE)


def write_fourth_of_six(path: Path, hertz: int) -> Path:
    """Write a WAV that declares no layout."""
    samples = np.zeros((2 * RATE, 6), "<i2")
    samples[:, 3] = 0.6 * 2**15 * np.sin(2 * np.pi * hertz * np.arange(2 * RATE) / RATE)
    with wave.open(str(path), "wb") as file:
        file.setparams((6, 2, RATE, 0, "NONE", ""))
        file.writeframes(samples.tobytes())
    return path


def write_tracks(path: Path, *inputs: str, options: str = "") -> Path:
    maps = " ".join(f"-map {index}" for index in range(len(inputs) + 1))
    ffmpeg(picture(2), *inputs, maps, H264, "-c:a pcm_s16le", options, path)
    return path


@pytest.mark.parametrize("hertz", [60, 900])
def test_channels_without_a_layout_give_their_mean(hertz: int, tmp_path: Path) -> None:
    samples = listen(write_fourth_of_six(tmp_path / "a.wav", hertz))
    assert measure_amplitude(samples, hertz) == pytest.approx(0.6 / 6, rel=0.01)


@pytest.mark.parametrize(("hertz", "is_heard"), [(60, False), (900, True)])
def test_subwoofer_is_left_out_only_if_it_has_only_bass(hertz: int, is_heard: bool, tmp_path: Path) -> None:
    ffmpeg("-i", write_fourth_of_six(tmp_path / "a.wav", hertz), path := tmp_path / "a.flac")  # which declares 5.1
    assert (measure_amplitude(listen(path), hertz) > 0.05) == is_heard
    assert measure_amplitude(listen(path, channels="downmix"), hertz) < 1e-4


def test_mono_tracks_are_the_channels_of_one_recording(tmp_path: Path) -> None:
    path = write_tracks(tmp_path / "a.mov", tone(2, 300), tone(2, 900), SILENCE)
    amplitudes = [measure_amplitude(listen(path), hertz) for hertz in (300, 900)]
    assert amplitudes == pytest.approx([TONE_AMPLITUDE / 2] * 2, rel=0.01)
    assert measure_amplitude(listen(path, as_stored=True), 900) < 1e-4
    assert measure_amplitude(listen(path, audio_stream=2), 300) < 1e-4


@pytest.mark.parametrize(
    "options",
    ["-metadata:s:a:0 language=eng -metadata:s:a:1 language=deu", "-disposition:a:1 comment", "-ac 2"],
    ids=["languages", "roles", "stereo"],
)
def test_alternative_tracks_are_not_mixed(options: str, tmp_path: Path) -> None:
    samples = listen(write_tracks(tmp_path / "a.mkv", tone(2, 300), tone(2, 900), options=options))
    assert find_pitch(samples) == 300
    assert measure_amplitude(samples, 900) < 1e-4


@pytest.mark.parametrize(
    ("titles", "is_mixed"),
    [
        (("English", "Spanish"), False),
        (("English (original)", "Español dub"), False),
        (("Track 1", "Track 2"), True),
        (("L", "R"), True),
        (("French horn", "English horn"), True),
    ],
)
def test_only_titles_that_name_a_language_tell_tracks_apart(
    titles: tuple[str, str], is_mixed: bool, tmp_path: Path
) -> None:
    tags = ["-metadata:s:a:0", Path(f"title={titles[0]}"), "-metadata:s:a:1", Path(f"title={titles[1]}")]  # not split
    untitled = write_tracks(tmp_path / "untitled.mkv", tone(2, 300), tone(2, 900))
    ffmpeg("-i", untitled, "-map 0 -c copy", *tags, path := tmp_path / "a.mkv")
    assert (measure_amplitude(listen(path), 900) > 0.01) == is_mixed
    warnings = load("quality").extract(path).warnings
    assert_warnings(warnings, "mixing the mono audio streams 1" if is_mixed else "using audio stream 1")
    assert "audio_stream" in warnings[0]


@pytest.mark.parametrize("options", ["", "-ac 2"])
def test_silent_track_never_wins(options: str, tmp_path: Path) -> None:
    path = write_tracks(tmp_path / "a.mov", SILENCE, tone(2, 900), options=options)
    assert find_pitch(listen(path)) == 900
    assert find_pitch(listen(path, as_stored=True)) == 0


LONG_SECONDS = 64  # its excerpts start at even seconds


def burst(hertz: int) -> str:
    """A tone that lies between two excerpts."""
    return f"-f lavfi -i aevalsrc=0.5*sin(2*PI*{hertz}*t)*between(t\\,40.7\\,41.5):s=8000:d={LONG_SECONDS}"


def write_long(path: Path, *inputs: str, options: str) -> Path:
    ffmpeg(f"-f lavfi -i sine=f=300:r=8000:d={LONG_SECONDS}", *inputs, options, path)
    return path


def as_lfe(name: str) -> str:
    return f"-filter_complex [0][1]amerge,pan=5.1|FL=c0|LFE=c1 -c:a {name}"


@pytest.mark.parametrize(
    ("name", "second", "options"),
    [
        ("a.mkv", burst(60), as_lfe("flac")),
        ("a.mov", burst(0), "-map 1 -map 0 -c:a pcm_s16le"),
        ("a.mkv", f"-f lavfi -i sine=f=900:r=8000:d={LONG_SECONDS}", "-map 0 -map 1 -c:a flac"),
    ],
    ids=["subwoofer", "silent track", "two microphones"],
)
def test_short_range_decodes_little_of_a_long_file(
    name: str, second: str, options: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_long(tmp_path / name, second, options=options)
    seconds_by_stream = Counter[int]()
    to_samples = AudioFileTrack._to_samples

    def count(track: AudioFileTrack, frame: Any) -> Any:
        seconds_by_stream[track.stream.index] += frame.samples / frame.sample_rate
        return to_samples(track, frame)

    monkeypatch.setattr(AudioFileTrack, "_to_samples", count)
    samples = listen(path, start_seconds=55, end_seconds=57)
    assert 2 <= max(seconds_by_stream.values()) < LONG_SECONDS / 3
    np.testing.assert_allclose(samples, listen(path)[55 * RATE : 57 * RATE], atol=1e-6)


@pytest.mark.parametrize(("hertz", "is_heard"), [(60, False), (900, True)])
def test_brief_microphone_is_heard_in_the_same_mix(hertz: int, is_heard: bool, tmp_path: Path) -> None:
    bass_only = "-filter_complex [0][1]amerge,pan=5.1|FL=c0|LFE=c1,lowpass=100:c=LFE -c:a flac"
    path = write_long(tmp_path / "a.flac", burst(hertz), options=as_lfe("flac") if is_heard else bass_only)
    whole = listen(path)
    for start in (10, 40.6):
        samples = listen(path, start_seconds=start, end_seconds=start + 1)
        np.testing.assert_allclose(samples, whole[round(start * RATE) :][:RATE], atol=1e-6)
    assert (measure_amplitude(samples, hertz) > 0.05) == is_heard


@pytest.mark.parametrize(("name", "codec"), [("a.mov", "pcm_s16le"), ("a.mkv", "flac")])
def test_brief_mono_track_is_heard_in_the_same_mix(name: str, codec: str, tmp_path: Path) -> None:
    path = write_long(tmp_path / name, burst(900), options=f"-map 1 -map 0 -c:a {codec}")
    whole = listen(path)
    np.testing.assert_allclose(whole, listen(path, audio_stream=0) + listen(path, audio_stream=1), atol=1e-5)
    for start in (10, 40.6):
        samples = listen(path, start_seconds=start, end_seconds=start + 1)
        np.testing.assert_allclose(samples, whole[round(start * RATE) :][:RATE], atol=1e-6)
    assert measure_amplitude(samples, 900) > 0.3


def test_noise_of_an_unused_track_is_not_added(tmp_path: Path) -> None:
    noise = f"-f lavfi -i anoisesrc=a=0.0005:r=8000:d={LONG_SECONDS + 2}"
    path = write_long(tmp_path / "a.mov", noise, options="-map 0 -map 1 -c:a pcm_s16le")
    np.testing.assert_array_equal(listen(path), listen(path, audio_stream=0))


@pytest.mark.parametrize(("hertz", "is_same"), [(0, True), (900, False)])
def test_quiet_track_differs_from_as_stored_only_if_it_is_heard(hertz: int, is_same: bool, tmp_path: Path) -> None:
    with open_source(write_long(tmp_path / "a.mov", burst(hertz), options="-map 0 -map 1 -c:a pcm_s16le")) as source:
        tracks: Any = [source.sound_track(ReadOptions(ignores_roles=as_stored)) for as_stored in (False, True)]
        assert have_same_audio(*tracks) == is_same


def test_brief_audio_wins_over_a_silent_track(tmp_path: Path) -> None:
    path = write_long(tmp_path / "a.mov", burst(0), burst(900), options="-map 1 -map 2 -c:a pcm_s16le")
    assert find_pitch(listen(path, start_seconds=40.7, end_seconds=41.5)) == 900


def test_timecode_track_is_not_mixed_in(tmp_path: Path) -> None:
    bits = np.tile([*[0, 1, 0, 0] * 16, *map(int, "0011111111111101")], 50)  # 2 s of SMPTE 12M at 25 fps
    transitions = np.stack([np.ones_like(bits), bits], axis=1).ravel()
    signal = np.repeat(np.cumsum(transitions) % 2 - 0.5, RATE // 4000).astype("<f4")
    signal.tofile(raw := tmp_path / "timecode.raw")
    inputs = f"{picture(2)} {tone(2, 300)} -f f32le -ar {RATE} -i"
    ffmpeg(inputs, raw, f"-map 0 -map 2 -map 1 {H264} -c:a pcm_s16le", path := tmp_path / "a.mov")
    assert listen(path).std() == pytest.approx(TONE_AMPLITUDE / 2**0.5, rel=0.01)


def test_clip_keeps_every_mono_track(tmp_path: Path) -> None:
    path = write_tracks(tmp_path / "a.mov", tone(2, 300), tone(2, 900))
    channels = read_audio(cut_one(path, tmp_path / "clips", 0.5, 1.5), channels=2)
    assert [find_pitch(channel) for channel in channels.T] == [300, 900]
    (copied,) = cut([SegmentRow(str(path), 0, 1)], output=tmp_path / "copies", copy=True, progress=False)
    assert copied.file is None
    assert "audio_stream" in str(copied.reason)


def test_audio_comes_from_the_program_of_the_video(tmp_path: Path) -> None:
    inputs = f"{picture(2)} {tone(2, 300)} {picture(2)} {tone(2, 900)} -map 0 -map 1 -map 2 -map 3"
    programs = "-program st=0:st=1 -program st=2:st=3"
    ffmpeg(f"{inputs} {H264} -c:a ac3 -ac:a:0 2 -ac:a:1 6 {programs}", path := tmp_path / "a.ts")
    assert find_pitch(listen(path)) == 300
    assert find_pitch(listen(path, video_stream=2)) == 900
    assert find_pitch(listen(path, as_stored=True)) == 900


@pytest.mark.parametrize("is_in_memory", [False, True])
def test_audio_that_an_mpeg_file_declares_late(is_in_memory: bool, tmp_path: Path) -> None:
    video = "-f lavfi -i testsrc2=s=64x48:r=25:d=16"
    ffmpeg(f"{video} -itsoffset 12 {tone(4)} -c:v mpeg2video -c:a mp2", path := tmp_path / "a.mpg")
    samples = listen(path.read_bytes() if is_in_memory else path)  # type: ignore[arg-type]
    assert find_pitch(samples[-2 * RATE :]) == 440
