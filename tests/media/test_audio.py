"""Audio decoding: formats, timestamps, sample rates, channels and damaged files."""

import errno
import io
import logging
import re
import wave
from collections.abc import Callable, Iterator
from fractions import Fraction
from pathlib import Path
from typing import Any
from unittest import mock

import av
import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import gray_frames, tones, write_audio, write_video
from video_features import Extractor, MediaError, extract, plan
from video_features.media import AudioChunk, Frame, Identity, MediaSource, open_source
from video_features.media.audio.audio_track import AudioFileTrack
from video_features.media.audio.downmix import Downmixer
from video_features.media.audio.format_converter import AudioFormatConverter
from video_features.media.containers.media_file import MediaFile
from video_features.media.source import iter_samples
from video_features.media.timeline.timestamps import AudioAligner
from video_features.media.video.video_track import VideoFileTrack
from video_features.runtimes.model_runner import ModelRunner
from video_features.runtimes.thread_pools import get_thread_pools

Load = Callable[..., Extractor]

FORMATS = {
    "a.wav": "pcm_s16le",
    "a.flac": "flac",
    "a.mp3": "libmp3lame",
    "a.m4a": "aac",
    "alac.m4a": "alac",
    "a.aac": "aac",
    "a.opus": "libopus",
    "a.webm": "libopus",
    "a.mkv": "ac3",
    "a.mov": "pcm_s24le",
    "mp3.mp4": "libmp3lame",
    "a.avi": "libmp3lame",
    "a.ts": "aac",
}


@pytest.mark.sample(quick=3, ci=3)
@pytest.mark.parametrize(("name", "codec"), FORMATS.items())
def test_audio_formats_give_the_same_features(tmp_path: Path, small_vggish: Load, name: str, codec: str) -> None:
    samples = tones(3, 48_000, 2)
    extractor = small_vggish()
    expected = extractor.extract(write_audio(tmp_path / "expected.wav", samples, rate=48_000))
    path = write_audio(tmp_path / name, samples, rate=48_000, codec=codec)
    found = extractor.extract(path)
    assert found.start_seconds[:3].tolist() == pytest.approx([0, 0.96, 1.92], abs=1e-3)
    # A lossy codec changes mostly the quiet bands, so compare only the loud ones, those of the rising tone. If the
    # container omits the encoder delay (21 or 23 ms), the first embedding includes it and is skipped.
    first, within = (1, 1.0) if name in ("a.aac", "a.avi", "a.ts") else (0, 0.5)
    loud = expected.values["vggish"] > 0
    assert loud[first:].sum() > 6
    differences = np.abs(found.values["vggish"][:3] - expected.values["vggish"])
    assert differences[first:][loud[first:]].max() < within
    (planned,) = plan(path, "vggish")
    assert planned.shapes["vggish"]["vggish"] == found.values["vggish"].shape
    assert planned.seconds == pytest.approx(3, abs=0.1)


def test_more_channels_than_pyav_has_planes(tmp_path: Path, small_vggish: Load) -> None:
    samples = tones(1, channels=12)
    with wave.open(str(tmp_path / "a.wav"), "wb") as file:
        file.setnchannels(12)
        file.setsampwidth(2)
        file.setframerate(16_000)
        file.writeframes(samples.tobytes())
    mean = np.round(samples.mean(axis=1, keepdims=True)).astype(np.int16)
    extractor = small_vggish(channels="mean")
    found = extractor.extract(tmp_path / "a.wav").values["vggish"]
    expected = extractor.extract(write_audio(tmp_path / "mean.wav", mean)).values["vggish"]
    assert np.abs(found - expected).max() < 0.05


def read_waveform(path: Path) -> Any:
    with open_source(path) as source:
        return np.concatenate([chunk.waveform for chunk in iter_samples(source, source.audio)])


@pytest.mark.parametrize(("name", "codec"), [("a.m4a", "aac"), ("a.mka", "ac3"), ("a.ts", "aac")])
def test_frames_are_converted_by_the_chunk_and_aligned_once(tmp_path: Path, name: str, codec: str) -> None:
    path = write_audio(tmp_path / name, tones(2, 44_100, channels=2), rate=44_100, codec=codec)
    convert, shift = AudioFormatConverter.convert, AudioAligner.shift
    with (
        mock.patch.object(AudioFormatConverter, "convert", autospec=True, side_effect=convert) as conversions,
        mock.patch.object(AudioAligner, "shift", autospec=True, side_effect=shift) as shifts,
    ):
        found = read_waveform(path)
    assert conversions.call_count == 8 and shifts.call_count == 1
    with av.open(str(path)) as container:
        expected = np.hstack([frame.to_ndarray() for frame in container.decode(audio=0)]).T
    assert np.array_equal(found[: len(expected)], expected)
    assert len(found) == (87 * 1024 if name == "a.m4a" else len(expected))  # PyAV drops an MP4's end padding


def test_plain_wav_is_not_probed_for_compressed_audio(tmp_path: Path) -> None:
    path = write_audio(tmp_path / "a.wav", tones(1))
    with mock.patch.object(av, "open", wraps=av.open) as av_open:
        assert np.array_equal(read_waveform(path) * 32768, tones(1))
    assert av_open.call_args.kwargs["container_options"] == {"max_probe_packets": "1"}


@pytest.mark.parametrize(("codec", "silent_bytes"), [("dts", 40_002), ("ac3", 0)])
def test_compressed_audio_in_a_pcm_wav_is_recognized(tmp_path: Path, codec: str, silent_bytes: int) -> None:
    """The first packet is not enough: DTS starts after it, and it holds too few frames of AC-3."""
    stream = ffmpeg("-f", "lavfi", "-i", "anoisesrc=d=3:seed=1", "-b:a", "640k", "-strict", "-2", "-f", codec, "-")
    words = np.frombuffer(bytes(silent_bytes) + stream, np.int16).reshape(-1, 1)
    with open_source(write_audio(tmp_path / "a.wav", words, rate=48_000)) as source:
        assert isinstance(source.audio, AudioFileTrack)
        assert source.audio.decoder.codec.canonical_name == codec


def test_channels_are_averaged_as_stored(tmp_path: Path, small_vggish: Load) -> None:
    audio = tones(1)
    extractor = small_vggish(as_stored=True)
    opposite = write_audio(tmp_path / "opposite.wav", np.concatenate([audio, -audio], axis=1))
    silent = write_audio(tmp_path / "silent.wav", np.zeros_like(audio))
    found = extractor.extract(opposite).values["vggish"]
    assert np.allclose(found, np.log(0.01), atol=1e-5)
    assert np.array_equal(found, extractor.extract(silent).values["vggish"])


def test_sample_rate_and_channels_can_change_mid_stream(tmp_path: Path, small_vggish: Load) -> None:
    first = write_audio(tmp_path / "1.ac3", tones(2, 48_000, 2), rate=48_000, codec="ac3")
    second = write_audio(tmp_path / "2.ac3", tones(2, 32_000), rate=32_000, codec="ac3")
    (tmp_path / "both.ac3").write_bytes(first.read_bytes() + second.read_bytes())
    with av.open(str(first)) as container:
        begins = Fraction(sum(frame.samples for frame in container.decode(audio=0)), 48_000)
    alone = small_vggish(hop_seconds=0.1).extract(second)
    both = small_vggish(hop_seconds=begins + Fraction(1, 10)).extract(tmp_path / "both.ac3")
    differences = np.abs(both.values["vggish"][1] - alone.values["vggish"][1])
    assert differences[:5].max() < 1e-3  # in higher bands the decoder's dither differs each time


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("rate", [8000, 11_025, 16_000, 44_100, 48_000, 192_000])
def test_resampling_loses_no_samples(tmp_path: Path, small_vggish: Load, rate: int) -> None:
    least = -(-975 * rate // 1000)
    for samples, num_embeddings in ((least, 1), (least - 1 - rate // 16_000, 0)):
        path = write_audio(tmp_path / f"{samples}.wav", tones(1, rate)[:samples], rate=rate)
        (planned,) = plan(path, "vggish")
        assert ("vggish" in planned.shapes) == (num_embeddings > 0)
        if num_embeddings:
            assert len(small_vggish().extract(path)) == num_embeddings
        else:
            with pytest.raises(MediaError, match="too short for vggish"):
                small_vggish().extract(path)


@pytest.mark.parametrize("name", ["late.mp4", "late.mkv"])
def test_audio_that_starts_after_the_video_keeps_its_offset(tmp_path: Path, small_vggish: Load, name: str) -> None:
    samples = tones(2.5, 48_000)
    settings: dict[str, Any] = {"rate": 48_000, "codec": "flac" if name.endswith("mkv") else "alac"}
    extractor = small_vggish()
    late = write_audio(tmp_path / name, samples, pictures=gray_frames(40), pts=lambda k: k + 72_000, **settings)
    soon = write_audio(tmp_path / f"soon_{name}", samples, pictures=gray_frames(40), **settings)
    features = extractor.extract(late)
    assert features.start_seconds.tolist() == pytest.approx([1.5, 2.46], abs=1e-9)
    assert features.end_seconds.tolist() == pytest.approx([2.46, 3.42], abs=1e-9)
    assert np.array_equal(features.values["vggish"], extractor.extract(soon).values["vggish"])


def test_gap_is_filled_with_silence_and_reported(
    tmp_path: Path, small_vggish: Load, caplog: pytest.LogCaptureFixture
) -> None:
    samples = tones(4)
    in_pieces = {"codec": "pcm_s16le", "pts": lambda k: k if k < 32_768 else k + 48_000}  # 3 s
    whole = write_audio(tmp_path / "gap.mkv", samples, **in_pieces)  # type: ignore[arg-type]
    filled = np.concatenate([samples[:32_768], np.zeros((48_000, 1), np.int16), samples[32_768:]])
    extractor = small_vggish()
    with caplog.at_level(logging.WARNING, "video_features"):
        found = extractor.extract(whole)
    expected = extractor.extract(write_audio(tmp_path / "filled.wav", filled))
    assert found.start_seconds.tolist() == expected.start_seconds.tolist()
    assert np.array_equal(found.values["vggish"], expected.values["vggish"])
    (message,) = caplog.messages
    assert (
        message == f"{whole}: the audio timestamps have 1 gap, 3.00 s in all, the first at 2.05 s: filled with silence"
    )


@pytest.mark.parametrize(
    "pts",
    [
        lambda k: k,
        lambda k: k + 300 * (k // 1024 % 5 == 2),  # sometimes late
        lambda k: k - min(k, 300 * (k // 1024 % 5 == 2)),  # sometimes early
        lambda k: k + 300 * (k > 20_000),  # late from sample 20 000 on
        lambda k: k if k < 20_000 else k + 24_000,  # a gap
        lambda k: k if k < 20_480 else 20_480 + (k - 20_480) * 2 // 5,  # the clock is too slow: overlaps
        lambda k: k if k < 20_480 else k // 5120 * 5120 + k // 1024 % 5,  # the clock nearly stops, then catches up
    ],
)
def test_fast_path_for_consecutive_frames_matches_the_aligner(
    tmp_path: Path, pts: Callable[[int], int], monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_audio(tmp_path / "a.nut", tones(4), pts=pts)
    shift_calls = [0]
    shift = AudioAligner.shift

    def counted(self: AudioAligner, *given: Any) -> Fraction:
        shift_calls[0] += 1
        return shift(self, *given)

    def read() -> list[AudioChunk]:
        shift_calls[0] = 0
        with open_source(path) as source:
            return list(iter_samples(source, source.audio))

    monkeypatch.setattr(AudioAligner, "shift", counted)
    found, calls_of_fast_path = read(), shift_calls[0]
    monkeypatch.setattr(AudioFileTrack, "_is_consecutive", lambda *given: False)
    expected = read()
    assert calls_of_fast_path < shift_calls[0], "the fast path was not used"
    assert [chunk.seconds for chunk in found] == [chunk.seconds for chunk in expected]
    assert np.array_equal(*(np.concatenate([chunk.samples for chunk in read]) for read in (found, expected)))


@pytest.fixture
def vggish_weights(small_vggish: Any) -> Path:
    """The weights of the fast VGGish, for tests that name a file."""
    weights: Path = small_vggish.keywords["weights"]
    return weights


@pytest.mark.slow
def test_source_without_audio_fails(tmp_path: Path, vggish_weights: Path) -> None:
    silent = write_video(tmp_path / "a.mp4", gray_frames(4))
    text = tmp_path / "b.mp3"
    text.write_text("no sound")
    frames = np.zeros((4, 8, 8, 3), np.uint8)
    outcomes = [
        *extract([silent, text], "vggish", weights=vggish_weights, output=tmp_path / "out"),
        *extract(frames, "vggish", weights=vggish_weights, source_fps=25),
    ]
    assert [outcome.status for outcome in outcomes] == ["failed"] * 3
    assert outcomes[0].reason.startswith(f"{silent}: no audio stream in it, only video (h264); omit this input")
    assert "b.mp3: not a video or audio file that FFmpeg can read" in outcomes[1].reason
    assert outcomes[2].reason.startswith("array: an array has no audio")
    assert not [path for path in (tmp_path / "out" / "vggish").rglob("*") if path.is_file()]


@pytest.mark.slow
def test_cover_art_is_not_a_video(tmp_path: Path, small_vggish: Load, vggish_weights: Path) -> None:
    song = write_audio(tmp_path / "song.mp3", tones(2, 48_000), rate=48_000, codec="libmp3lame")
    with av.open(str(song)) as read, av.open(str(tmp_path / "cover.mp3"), "w") as written:
        audio = written.add_stream_from_template(read.streams.audio[0])
        cover = written.add_stream("png", rate=1)
        cover.width, cover.height, cover.pix_fmt = 32, 32, "rgb24"
        cover.disposition = av.stream.Disposition.attached_pic
        frame = av.VideoFrame.from_ndarray(np.zeros((32, 32, 3), np.uint8), format="rgb24")
        packets = [packet for packet in read.demux() if packet.dts is not None]
        for packet in packets:
            packet.stream = audio
        written.mux([*cover.encode(frame), *cover.encode()])
        written.mux(packets)
    settings: dict[str, Any] = {"vggish": {"weights": vggish_weights}, "timm": {"model": "tf_efficientnet_lite0"}}
    audio_outcome, video_outcome = extract(tmp_path / "cover.mp3", ["vggish", "timm"], **settings)
    assert audio_outcome.features is not None and len(audio_outcome.features) == 2
    assert "cover.mp3: no video stream in it, only audio (mp3), cover art (png)" in video_outcome.reason


def damaged(path: Path) -> Path:
    """Replace a fifth of the bytes with noise, from the middle on."""
    whole = path.read_bytes()
    middle, noise = len(whole) // 2, np.random.default_rng(1).bytes(len(whole) // 5)
    path.write_bytes(whole[:middle] + noise + whole[middle + len(noise) :])
    return path


def cut(path: Path) -> Path:
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])
    return path


def garbled(path: Path, start: float, end: float) -> Path:
    """Replace the content of the packets between two fractions of the file with noise, but keep the packet headers."""
    whole, packets = bytearray(path.read_bytes()), where_packets_are(path)
    for at, size in packets[round(start * len(packets)) : round(end * len(packets))]:
        whole[at : at + size] = np.random.default_rng(at).bytes(size)
    path.write_bytes(whole)
    return path


def garbled_from_the_middle_on(path: Path) -> Path:
    return garbled(path, 0.5, 1)


def garbled_at_the_beginning(path: Path) -> Path:
    return garbled(path, 0, 0.05)


def garbled_at_the_end(path: Path) -> Path:
    return garbled(path, 0.95, 1)


def where_packets_are(path: Path) -> list[tuple[int, int]]:
    """Return the offset and size of each packet, except for the tiny priming packets."""
    header = 13 if path.suffix == ".flv" else 0  # bytes before the audio in an FLV tag
    with av.open(str(path)) as container:
        packets = [(packet.pos, packet.size) for packet in container.demux(audio=0) if packet.pos is not None]
    return [(at + header, size) for at, size in packets if size > 50]


def behind_a_large_cover(path: Path) -> Path:
    size = 400_000
    tag = b"ID3\x04\x00\x00" + bytes(size >> shift & 127 for shift in (21, 14, 7, 0)) + bytes(size)
    audio = cut(path).read_bytes()
    path.write_bytes(tag + audio[audio.index(b"\xff\xfb") :])
    return path


@pytest.mark.parametrize(
    ("break_it", "name", "codec", "reason"),
    [
        (damaged, "a.m4a", "aac", r"decoding failed after 5\.\d\d s \(Invalid data"),
        (damaged, "a.mp3", "libmp3lame", r"decoding failed after (4\.9|5\.0)\d s \(Invalid data"),
        (cut, "a.mp3", "libmp3lame", r"truncated: it ends at (4\.9|5\.0)\d s of the declared 10\.\d\d s"),
        (cut, "a.flac", "flac", r"(decoding failed after|truncated: it ends at) 4\.\d\d s"),
        (cut, "a.mkv", "ac3", r"truncated: it ends at (4\.9|5\.0)\d s of the declared 10\.\d\d s"),
        (cut, "a.webm", "libopus", r"truncated: it ends at (4\.9|5\.0)\d s of the declared 10\.\d\d s"),
        (cut, "a.avi", "libmp3lame", r"truncated: it ends at 5\.\d\d s of the declared 10\.\d\d s"),
        (cut, "a.wav", "pcm_s16le", r"truncated: it ends at 5\.00 s of the declared 10\.00 s"),
        (
            behind_a_large_cover,
            "a.mp3",
            "libmp3lame",
            r"truncated: it ends at (4\.9|5\.0)\d s of the declared 10\.\d\d s",
        ),
        (garbled_from_the_middle_on, "a.flv", "aac", r"decoding failed after (4\.9|5\.0)\d s"),
        (garbled_from_the_middle_on, "a.mp3", "libmp3lame", r"decoding failed after (4\.9|5\.0)\d s"),
        (garbled_at_the_beginning, "a.m4a", "aac", r"decoding failed after 0\.00 s"),
        (garbled_at_the_end, "a.m4a", "aac", r"decoding failed after 9\.[45]\d s"),
    ],
)
@pytest.mark.slow
@pytest.mark.sample(ci=4)
def test_damaged_audio_fails_and_saves_nothing(
    tmp_path: Path,
    small_vggish: Load,
    vggish_weights: Path,
    break_it: Callable[[Path], Path],
    name: str,
    codec: str,
    reason: str,
) -> None:
    path = break_it(write_audio(tmp_path / name, tones(10, 48_000), rate=48_000, codec=codec))
    (outcome,) = extract(path, "vggish", weights=vggish_weights, output=tmp_path / "out")
    assert outcome.status == "failed" and outcome.features is None
    assert outcome.reason.startswith(f"{path}: ")
    assert re.search(reason, outcome.reason), outcome.reason
    assert not [file for file in (tmp_path / "out" / "vggish").rglob("*") if file.is_file()]


def without_its_last_bytes(path: Path) -> Path:
    path.write_bytes(path.read_bytes()[:-100])
    return path


def from_the_middle_of_a_frame(path: Path) -> Path:
    path.write_bytes(path.read_bytes()[200:])
    return path


def with_junk_behind(path: Path) -> Path:
    path.write_bytes(path.read_bytes() + bytes(2000) + b"LYRICSBEGIN" + bytes(500))
    return path


def joined_to_itself(path: Path) -> Path:
    path.write_bytes(path.read_bytes() * 2)
    return path


def of_unknown_size(path: Path) -> Path:
    header, audio = path.read_bytes().split(b"data", 1)
    path.write_bytes(header + b"data" + b"\xff" * 4 + audio[4:])
    return path


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("change_it", "name", "codec", "seconds"),
    [
        (without_its_last_bytes, "a.flv", "aac", 3),
        (without_its_last_bytes, "a.mp3", "libmp3lame", 3),
        (without_its_last_bytes, "a.aac", "aac", 3),
        (from_the_middle_of_a_frame, "a.ac3", "ac3", 3),
        (with_junk_behind, "a.mp3", "libmp3lame", 3),
        (joined_to_itself, "a.mp3", "libmp3lame", 6),
        (joined_to_itself, "a.ts", "ac3", 6),
        (of_unknown_size, "a.wav", "pcm_s16le", 3),
    ],
)
def test_loss_at_either_end_and_trailing_junk_are_tolerated(
    tmp_path: Path, small_vggish: Load, change_it: Callable[[Path], Path], name: str, codec: str, seconds: int
) -> None:
    path = write_audio(tmp_path / name, tones(3, 44_100), rate=44_100, codec=codec)
    extractor = small_vggish(tail="pad")
    whole = extractor.extract(path)
    features = extractor.extract(change_it(path))
    assert features.start_seconds[0] == pytest.approx(0, abs=0.1)
    assert features.end_seconds[-1] == pytest.approx(seconds, abs=0.15)
    if change_it is not from_the_middle_of_a_frame:  # that file starts later
        assert np.allclose(features.values["vggish"][:2], whole.values["vggish"][:2], atol=1e-3)


def test_skipped_audio_is_reported(tmp_path: Path, small_vggish: Load, caplog: pytest.LogCaptureFixture) -> None:
    path = write_audio(tmp_path / "a.m4a", tones(10, 44_100), rate=44_100, codec="aac")
    with caplog.at_level(logging.WARNING, "video_features"):
        features = small_vggish().extract(garbled(path, 0, 0.02))
    assert 0.1 < features.start_seconds[0] < 0.25
    assert features.end_seconds[-1] == pytest.approx(10, abs=1)
    (message,) = caplog.messages
    pattern = r"a\.m4a: the audio from 0\.00 s to 0\.[12]\d s cannot be decoded \(Invalid data.*\) and is skipped$"
    assert re.search(pattern, message), message


@pytest.mark.parametrize(("name", "codec"), [("a.mp3", "libmp3lame"), ("a.mka", "flac"), ("a.ts", "aac")])
def test_read_error_mid_file_fails(tmp_path: Path, name: str, codec: str) -> None:
    path = write_audio(tmp_path / name, tones(10, 44_100), rate=44_100, codec=codec)
    is_opened = False

    class Breaking(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            if is_opened and self.tell() > path.stat().st_size * 0.8:
                raise OSError(errno.EIO, "Input/output error")
            return super().read(size)

    file = MediaFile(Breaking(path.read_bytes()), Identity("a", "a", "a"))
    is_opened = True
    with pytest.raises(MediaError, match=r"a: decoding failed after \d\.\d\d s \(Input/output error\)"):
        list(iter_samples(file, file.audio))


def test_estimated_duration_does_not_count_as_truncation(tmp_path: Path, small_vggish: Load) -> None:
    # First silent, then loud. Without a header, FFmpeg estimates the duration from the bit rate of the first frames.
    quiet, loud = np.zeros((16_000 * 20, 1), np.int16), tones(10)
    path = write_audio(tmp_path / "a.aac", np.concatenate([quiet, loud]), codec="aac")
    with av.open(str(path)) as container:
        assert container.duration is not None and container.duration / 1e6 > 32  # the real duration is 30 s
    features = small_vggish().extract(path)
    assert features.end_seconds[-1] == pytest.approx(30, abs=1)


@pytest.mark.long
@pytest.mark.slow
def test_damaged_audio_does_not_fail_video_features(tmp_path: Path, small_vggish: Load, vggish_weights: Path) -> None:
    path = write_audio(
        tmp_path / "a.mp4", tones(3, 48_000), rate=48_000, codec="aac", pictures=(p for p in gray_frames(40))
    )
    garbled(path, 0.5, 0.9)
    settings: dict[str, Any] = {"vggish": {"weights": vggish_weights}, "timm": {"model": "tf_efficientnet_lite0"}}
    audio_outcome, video_outcome = extract(path, ["vggish", "timm"], **settings)
    assert audio_outcome.status == "failed" and "decoding failed after 1." in audio_outcome.reason
    assert video_outcome.status == "done" and video_outcome.features is not None and len(video_outcome.features) == 40


@pytest.mark.slow
def test_audio_and_video_share_one_pass(
    tmp_path: Path, small_vggish: Load, vggish_weights: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    readings: list[str] = []
    samples = MediaFile.samples
    monkeypatch.setattr(
        MediaFile,
        "samples",
        lambda self, *given, **more: readings.append(self.location) or samples(self, *given, **more),
    )
    path = write_audio(tmp_path / "a.mp4", tones(2, 48_000), rate=48_000, codec="aac", pictures=gray_frames(40))
    timm = {"model": "tf_efficientnet_lite0", "extraction_total": 4}
    settings: dict[str, Any] = {"vggish": {"weights": vggish_weights}, "timm": timm}
    together = {outcome.feature: outcome.features for outcome in extract(path, "timm,vggish", **settings)}
    assert readings == [str(path)]
    for feature, own in settings.items():
        (alone,) = extract(path, feature, **own)
        found = together[feature]
        assert found is not None and alone.features is not None
        assert np.array_equal(found.values[feature], alone.features.values[feature])


@pytest.mark.slow
def test_video_decoding_stops_when_its_feature_fails(
    tmp_path: Path,
    small_vggish: Load,
    vggish_weights: Path,
    synthetic_checkpoint: Callable[[str, str], Path],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    path = write_audio(tmp_path / "a.mkv", tones(3), pictures=[np.zeros((48, 64, 3), np.uint8)] * 75)
    decoded: list[Frame] = []
    decode = VideoFileTrack.decode

    def counted(self: VideoFileTrack, packet: Any) -> Iterator[Frame]:
        for frame in decode(self, packet):
            decoded.append(frame)
            yield frame

    monkeypatch.setattr(VideoFileTrack, "decode", counted)
    settings: dict[str, Any] = {
        "vggish": {"weights": vggish_weights},
        "raft": {"weights": synthetic_checkpoint("raft", "raft")},  # 64×48 pixels are too small for RAFT
    }
    audio_outcome, video_outcome = extract(path, ["vggish", "raft"], **settings)
    assert audio_outcome.status == "done" and "too small for raft" in video_outcome.reason
    assert len(decoded) < 40


def test_embeddings_are_computed_while_audio_is_read(
    tmp_path: Path, small_vggish: Load, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = write_audio(tmp_path / "a.flac", tones(60), codec="flac")
    read_when_computed: list[float] = []
    samples, run = MediaFile.samples, ModelRunner.__call__
    reached = [0.0]

    def watched(self: MediaFile, *given: Any, **more: Any) -> Iterator[Any]:
        for track, sample in samples(self, *given, **more):
            assert isinstance(sample, AudioChunk) and len(sample.samples) <= 3 * 16_000
            reached[0] = float(sample.end_seconds)
            yield track, sample

    def timed(self: ModelRunner, *given: Any) -> Any:
        read_when_computed.append(reached[0])
        return run(self, *given)

    monkeypatch.setattr(MediaFile, "samples", watched)
    monkeypatch.setattr(ModelRunner, "__call__", timed)
    features = small_vggish(batch_size=1).extract(path)
    assert len(features) == 62
    pool = get_thread_pools()
    windows_ahead = pool.num_inference_threads + 1 + (pool.num_preprocessing_threads + 2) * 4  # in a chunk
    assert (np.array(read_when_computed) - features.end_seconds).max() < windows_ahead + 3 < 60


def test_default_track_is_preferred_then_most_channels(tmp_path: Path) -> None:
    def written(name: str, default: int | None) -> MediaSource:
        with av.open(str(tmp_path / name), "w") as container:
            streams = [container.add_stream("pcm_s16le", rate=rate) for rate in (8000, 16_000, 32_000)]
            for k, (stream, layout) in enumerate(zip(streams, ("mono", "stereo", "mono"), strict=True)):
                stream.layout = layout
                stream.disposition = av.stream.Disposition.default if k == default else av.stream.Disposition(0)
            for stream in streams:
                channels = 2 if stream.layout.name == "stereo" else 1
                frame = av.AudioFrame.from_ndarray(
                    np.zeros((1, 8000 * channels), np.int16), format="s16", layout=stream.layout.name
                )
                frame.sample_rate, frame.pts = stream.rate, 0
                container.mux(stream.encode(frame))
        return open_source(tmp_path / name)

    for name, default, rate in (("a.mkv", 2, 32_000), ("b.mkv", None, 16_000)):
        with written(name, default) as source:
            assert source.audio.describe().sample_rate == rate


def test_undeclared_duration_is_measured(tmp_path: Path, small_vggish: Load) -> None:
    whole = write_audio(tmp_path / "whole.webm", tones(3, 48_000), rate=48_000, codec="libopus")
    live = tmp_path / "live.webm"
    with av.open(str(whole)) as read, av.open(str(live), "w", options={"live": "1"}) as written:  # as browsers do
        stream = written.add_stream_from_template(read.streams.audio[0])
        for packet in read.demux():
            if packet.dts is not None:
                packet.stream = stream
                written.mux(packet)
    with open_source(live) as source:
        assert source.audio.end_seconds is None and not source.audio.is_length_stated
    (planned,) = plan(live, "vggish")
    assert planned.is_estimate
    features = small_vggish().extract(live)
    assert planned.shapes["vggish"]["vggish"] == features.values["vggish"].shape == (3, 128)


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("name", ["a.m4a aac", "a.mkv aac", "a.mp4 libmp3lame", "a.mkv ac3", "a.webm libopus"])
def test_duration_matches_the_decoded_audio(name: str, tmp_path: Path) -> None:
    """Containers declare too little (no padding) or too much (pre-skip) compared with the decoded frames."""
    file, codec = name.split()
    with open_source(write_audio(tmp_path / file, tones(5.37, 48_000), rate=48_000, codec=codec)) as source:
        length = source.audio.duration()
        chunks = [chunk for chunk in iter_samples(source, source.audio) if isinstance(chunk, AudioChunk)]
    assert float(length) == pytest.approx(sum(len(chunk.waveform) for chunk in chunks) / 48_000, abs=1e-3)


def test_a_custom_channel_order_is_mixed_by_position(tmp_path: Path) -> None:
    """MOV stores 6.1 with the back center last. FFmpeg has no name for such a layout."""
    levels = [0.01, 0.02, 0.04, 0.08, 0.16, 0.16, 0.16]  # FFmpeg's versions disagree on the order of the last three
    ffmpeg(f"-f lavfi -i aevalsrc={'|'.join(map(str, levels))}:c=6.1:d=0.2 -c:a pcm_s16le", path := tmp_path / "a.mov")
    expected = np.frombuffer(ffmpeg("-i", path, "-ac 1 -f s16le -"), np.int16) / 32768
    with open_source(path) as source:
        (chunk,) = iter_samples(source, source.audio)
    np.testing.assert_allclose(Downmixer(channels="downmix").mix(chunk), expected, atol=1e-4)
    np.testing.assert_allclose(Downmixer(channels="right").mix(chunk), 0.02, atol=1e-4)
