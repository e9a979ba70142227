"""Stream selection: the specified stream, or the one that ffmpeg selects, but never a single image.

Each stream's frames have their own gray level, which identifies the stream.
"""

import re
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import fsspec
import numpy as np
import pytest
from av.stream import Disposition

from support.media.ffmpeg_cli import needs_ffmpeg
from support.media.media_files import tones
from video_features import MediaError, SettingsError, extract, load, plan
from video_features.media import ReadOptions, iter_samples, open_source


@dataclass
class Written:
    """A stream to write: frames of one gray level at 25 fps, or audio if `channels` is set.

    Frames are `every` ticks apart, and the first comes `after` ticks.
    """

    grey: int = 0
    count: int = 20
    size: tuple[int, int] = (64, 48)
    codec: str = "mpeg4"
    flags: int = 0
    channels: int = 0
    language: str = ""
    every: int = 1
    after: int = 0


def write(path: Path, *streams: Written) -> Path:
    with av.open(str(path), "w") as container:
        added: list[tuple[Written, Any]] = []
        for written in streams:
            if written.channels:
                layout = {1: "mono", 2: "stereo", 6: "5.1"}[written.channels]
                stream: Any = container.add_stream("aac", rate=16_000, layout=layout)
            else:
                stream = container.add_stream(written.codec, rate=25)
                stream.width, stream.height = written.size
                stream.pix_fmt = "yuvj420p" if written.codec == "mjpeg" else "yuv420p"
            stream.disposition = Disposition(written.flags)
            if written.language:
                stream.metadata["language"] = written.language
            added.append((written, stream))
        packets = [packet for written, stream in added for packet in _encoded(written, stream)]
        container.start_encoding()
        for packet in sorted(packets, key=lambda packet: (packet.dts or 0) * packet.time_base):
            container.mux(packet)
    return path


def _encoded(written: Written, stream: Any) -> Sequence[Any]:
    packets = []
    if written.channels:
        audio = np.ascontiguousarray(np.repeat(tones(1), written.channels, axis=1)).reshape(1, -1)
        layout = {1: "mono", 2: "stereo", 6: "5.1"}[written.channels]
        whole = av.AudioFrame.from_ndarray(audio, format="s16", layout=layout)
        whole.sample_rate, whole.pts, whole.time_base = 16_000, 0, Fraction(1, 16_000)
        if not stream.codec_context.is_open:
            stream.codec_context.open()
        resampler = av.AudioResampler(format="fltp", layout=layout, rate=16_000, frame_size=1024)
        for frame in [*resampler.resample(whole), *resampler.resample(None)]:
            packets += stream.encode(frame)
    for k in range(0 if written.channels else written.count):
        image = np.full((written.size[1], written.size[0], 3), written.grey, np.uint8)
        frame = av.VideoFrame.from_ndarray(image, format="rgb24")
        frame.pts, frame.time_base = written.after + k * written.every, Fraction(1, 25)
        packets += stream.encode(frame)
    return [*packets, *stream.encode()]


def read(path: Path, **options: Any) -> tuple[int, int]:
    """Return the gray level of the video that is read, and its number of frames."""
    with open_source(path) as source:
        frames = list(iter_samples(source, source.frame_track(ReadOptions(**options))))
        return round(float(np.mean([frame.rgb.mean() for frame in frames]))), len(frames)


DEFAULT = Disposition.default.value
STILL = Written(200, count=1, codec="mjpeg")
CASES = {
    # a drone's or a phone's still frame in front of the video, without a flag, and with one
    "still_first.mp4": ([STILL, Written(80, flags=DEFAULT)], 1),
    "still_first.mkv": ([STILL, Written(80)], 1),
    "still_is_default.mkv": ([Written(200, count=1, codec="mjpeg", flags=DEFAULT), Written(80)], 1),
    "large_still.mkv": ([Written(200, count=1, codec="mjpeg", size=(320, 240)), Written(80)], 1),
    "second_is_default.mkv": ([Written(200), Written(80, flags=DEFAULT)], 1),
    "second_is_larger.ts": ([Written(200, codec="mpeg2video"), Written(80, codec="mpeg2video", size=(128, 96))], 1),
    "default_before_larger.mkv": ([Written(80, flags=DEFAULT), Written(200, size=(128, 96))], 0),
    "equal.mkv": ([Written(80), Written(200)], 0),
}


@pytest.mark.parametrize("name", CASES)
def test_expected_video_stream_is_selected(tmp_path: Path, name: str, caplog: pytest.LogCaptureFixture) -> None:
    streams, chosen = CASES[name]
    path = write(tmp_path / name, *streams)
    level, count = read(path)
    assert abs(level - 80) <= 2 and count == 20
    (warning,) = [record.getMessage() for record in caplog.records]
    assert f"using video stream {chosen} (" in warning and f"not {1 - chosen} (" in warning
    with open_source(path) as source:
        assert source.video.frame_count() == 20


RARE = Written(80, count=2, size=(128, 96), every=550)  # a frame every 22 s
LONG = Written(200, count=600)
MOVING: dict[str, list[Written]] = {
    "rare.mkv": [LONG, RARE],
    "rare_first.mkv": [RARE, LONG],
    "rare_by_default.mkv": [LONG, replace(RARE, size=(32, 32), flags=DEFAULT)],
    "rare_and_smaller.mkv": [LONG, replace(RARE, size=(32, 32))],
    "rare.mp4": [LONG, RARE],
    "rare.avi": [LONG, RARE],
    "late.mkv": [LONG, replace(RARE, every=1, count=20, after=500)],
    "late.mp4": [replace(LONG, flags=0), replace(RARE, every=1, count=20, after=500)],
    "much_larger.mkv": [Written(200, count=3, flags=DEFAULT), Written(80, count=3, size=(3072, 1728))],
    "a_little_larger.mkv": [Written(200, count=3, flags=DEFAULT), Written(80, count=3, size=(1280, 720))],
}


@pytest.mark.sample(quick=2, ci=2)
@needs_ffmpeg
@pytest.mark.parametrize("name", MOVING)
def test_selection_between_two_videos_matches_ffmpeg(tmp_path: Path, name: str) -> None:
    path = write(tmp_path / name, *MOVING[name])
    command = ["ffmpeg", "-nostdin", "-i", path, "-t", "0.1", "-f", "null", "-"]
    log = subprocess.run(command, capture_output=True, check=True, text=True).stderr
    with open_source(path) as source:
        assert f"Stream #0:{source.video.describe().stream} -> #0:0" in log
        (warning,) = source.warnings.texts()
    # Neither stream is described as a single image.
    assert len(re.findall(r"\(mpeg4, \d+×\d+(?:, \d+ frames)?\)", warning)) == 2


@pytest.mark.parametrize("after", [0, 500])
@pytest.mark.parametrize("is_remote", [False, True])
def test_default_stream_with_few_frames_is_read(tmp_path: Path, after: int, is_remote: bool) -> None:
    slides = replace(RARE, flags=DEFAULT, after=after)
    location: Any = write(tmp_path / "lecture.mkv", replace(LONG, flags=0), slides)
    if is_remote:
        fsspec.filesystem("memory").pipe("/lecture.mkv", location.read_bytes())
        location = "memory://lecture.mkv"
    assert read(location) == (pytest.approx(slides.grey, abs=2), slides.count)


def test_late_stream_does_not_change_the_selection(tmp_path: Path) -> None:
    def video_streams(count: int) -> list[Written]:
        return [Written(200, count, codec="mpeg2video"), Written(80, count, (128, 96), "mpeg2video")]

    parts = {
        "begin": video_streams(200),
        "with sound": [*video_streams(3), Written(channels=1)],
        "end": video_streams(3),
    }
    begin, middle, end = (write(tmp_path / f"{name}.ts", *streams).read_bytes() for name, streams in parts.items())
    null_packets = (b"\x47\x1f\xff\x10" + b"\xff" * 184) * 1500  # FFmpeg looks at the last 250 kB for the length
    video = tmp_path / "late.ts"
    video.write_bytes(begin + middle + null_packets + end)
    with av.open(str(video)) as container:
        assert [stream.type for stream in container.streams] == ["video", "video"]
    assert read(video) == (80, 200 + 3 + 3)


def test_cover_art_is_ignored_without_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    cover = Written(200, count=1, codec="mjpeg", flags=Disposition.attached_pic.value)
    path = write(tmp_path / "cover.mp4", Written(80), cover)
    assert abs(read(path)[0] - 80) <= 2 and not caplog.records
    assert abs(read(path, video_stream="1")[0] - 200) <= 2  # but it can be named


def test_stream_is_selected_by_index_or_language(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    audio = [Written(channels=1, language="eng", flags=DEFAULT), Written(channels=2, language="fra")]
    path = write(tmp_path / "a.mkv", Written(80, flags=DEFAULT), Written(200, language="deu"), *audio)
    for named in ("1", "deu", "DEU"):
        assert abs(read(path, video_stream=named)[0] - 200) <= 2
    with open_source(path) as source:
        for named, channels in (("eng", 1), ("2", 1), ("fra", 2), ("3", 2)):
            assert source.sound_track(ReadOptions(audio_stream=named)).describe().channels == channels
        assert not caplog.records  # nothing was chosen for the user
        assert source.audio.describe().channels == 1
        assert "using audio stream 2 (aac, 1 channel, eng) of 2, not 3 (aac, 2 channels, fra)" in caplog.text
        for wrong in ("7", "0", "jpn"):
            expected = (
                rf'no audio stream matches audio_stream="{wrong}"; .*video stream 0 \(mpeg4, 64×48\).*3 \(aac, .*fra\)'
            )
            with pytest.raises(MediaError, match=expected):
                source.sound_track(ReadOptions(audio_stream=wrong))
    with pytest.raises(SettingsError, match="video_stream must be the index of a stream"):
        load("resnet", video_stream="-1")


def test_features_of_one_run_may_read_different_streams(tmp_path: Path, installed_families: None) -> None:
    path = write(tmp_path / "a.mkv", Written(80, flags=DEFAULT), Written(200, count=10, size=(128, 96)))
    settings: dict[str, Any] = {"trouble": {"video_stream": "1"}, "device": "cpu"}
    (planned,) = plan(path, ["colour", "trouble"], trouble=settings["trouble"])
    assert planned.shapes == {"colour": {"colour": (20, 5)}, "trouble": {"trouble": (10, 3)}}
    for more in ({}, {"fps": 5}):
        done = {done.feature: done for done in extract(path, ["colour", "trouble"], **settings, **more)}
        colour, trouble = done["colour"].features, done["trouble"].features
        assert colour is not None and trouble is not None, done
        np.testing.assert_allclose(colour.values["colour"], [[80, 80, 80, 48, 64]] * len(colour), atol=2)
        np.testing.assert_allclose(trouble.values["trouble"], [[200, 200, 200]] * len(trouble), atol=2)
        assert (len(colour), len(trouble)) == ((4, 2) if more else (20, 10))
    assert trouble.record["settings"]["video_stream"] == "1"
    assert (colour.record["source"]["stream"], trouble.record["source"]["stream"]) == (0, 1)


def test_unknown_stream_fails_in_dry_run_and_extraction(tmp_path: Path, installed_families: None) -> None:
    path = write(tmp_path / "a.mkv", Written(80))
    (planned,) = plan(path, "colour", video_stream=3)
    (done,) = extract(path, "colour", video_stream=3, device="cpu")
    assert planned.reasons["colour"] == done.reason
    assert 'no video stream matches video_stream="3"' in done.reason and "video stream 0 (mpeg4, 64×48)" in done.reason


def test_outputs_of_another_stream_conflict(tmp_path: Path, installed_families: None) -> None:
    path = write(tmp_path / "a.mkv", Written(80, flags=DEFAULT), Written(200))
    settings: dict[str, Any] = {"output": tmp_path / "out", "device": "cpu"}
    assert [done.status for done in extract(path, "colour", **settings)] == ["done"]
    (other,) = extract(path, "colour", video_stream="1", **settings)
    assert other.status == "failed" and "video_stream was not set and is 1" in other.reason


def test_array_has_no_streams(tmp_path: Path) -> None:
    with (
        open_source(np.zeros((2, 8, 8, 3), np.uint8), fps=25) as source,
        pytest.raises(MediaError, match="array: an array has no streams to choose from; remove video_stream"),
    ):
        source.frame_track(ReadOptions(video_stream="1"))
