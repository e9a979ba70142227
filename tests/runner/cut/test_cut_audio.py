"""The audio of clips: in sync with the frames, with all of its channels, and from sources without video."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.cut_files import H264, cut_one, probe, read_audio, read_times
from support.ffmpeg_cli import ffmpeg
from video_features import SegmentRow, cut

pytestmark = pytest.mark.slow

# A white frame and a 1 kHz click at 5 s and at 45 s.
FLASHES = r"-f lavfi -i color=black:s=32x32:r=25:d=48,drawbox=c=white:t=fill:enable=eq(mod(n\,1000)\,125)"


def clicks(start: float = 0, rate: int = 16_000, end: float = 48) -> str:
    wave = rf"0.8*sin(2000*PI*t)*between(mod(t+{start}\,40)\,5\,5.02)"
    return f"-itsoffset {start} -f lavfi -i aevalsrc={wave}:s={rate}:d={end - start}"


SOURCES = {
    "aac.mp4": f"{FLASHES} {clicks()} {H264} -g 50",
    "late_audio.mp4": f"{FLASHES} {clicks(4.6)} {H264} -g 50",
    "late_audio.mkv": f"{FLASHES} {clicks(4.6)} {H264} -g 50 -c:a libopus -compression_level 0",
    "offset.ts": f"{FLASHES} {clicks()} {H264} -g 50 -c:a mp2 -output_ts_offset 100",
    "rate_that_aac_lacks.mov": f"{FLASHES} {clicks(rate=20_000)} {H264} -g 50 -c:a pcm_s16le",
}


@pytest.mark.parametrize("name", SOURCES)
def test_a_click_stays_with_its_flash(name: str, tmp_path: Path) -> None:
    ffmpeg(SOURCES[name], source := tmp_path / name)
    lags = [click - flash for click, flash in zip(find_clicks(source), find_flashes(source), strict=True)]
    assert lags == pytest.approx([0, 0], abs=0.02)
    rows = [SegmentRow(str(source), 44.31, 45.7), SegmentRow(str(source), 4.23, 5.5)]
    variants: list[dict[str, Any]] = [{}, {"fps": 50}, {"copy": True}]
    for number, options in enumerate(variants):
        for clip in cut(rows, into=tmp_path / str(number), **options):
            assert clip.file is not None, clip.reason
            tolerance = 0.002 + 0.5 / options.get("fps", np.inf)  # a new rate moves the flash to its nearest tick
            assert find_clicks(clip.file) == pytest.approx([find_flashes(clip.file)[0] + lags[0]], abs=tolerance)
            if not options.get("copy"):
                video, audio = (float(stream["duration"]) for stream in probe(clip.file)["streams"])
                assert audio == pytest.approx(video, abs=0.002)


def find_flashes(path: Path) -> list[float]:
    data = ffmpeg("-i", path, "-an -vsync passthrough -f rawvideo -pix_fmt gray -")
    is_white = np.frombuffer(data, np.uint8).reshape(-1, 32 * 32)[:, 0] > 127
    return [time for time, white in zip(read_times(path), is_white, strict=True) if white]


def find_clicks(path: Path) -> list[float]:
    loud = np.flatnonzero(np.abs(read_audio(path)) > 0.4) / 48_000
    return list(loud[np.diff(loud, prepend=-1) > 0.5])


@pytest.mark.parametrize("copy", [False, True])
def test_ranges_after_the_end_of_the_audio(copy: bool, tmp_path: Path) -> None:
    ffmpeg(f"{FLASHES} {clicks(end=6)} {H264} -g 50", source := tmp_path / "a.mp4")
    clips = cut([SegmentRow(str(source), 4, 8), SegmentRow(str(source), 44, 46)], into=tmp_path / "clips", copy=copy)
    assert clips[0].file and clips[1].file
    assert find_clicks(clips[0].file) == pytest.approx([1], abs=0.005) and find_flashes(clips[1].file) == [1]


@pytest.mark.parametrize(("layout", "channels"), [("stereo", 2), ("5.1(side)", 6), ("quad", 4)])
def test_channels_stay_apart(layout: str, channels: int, tmp_path: Path) -> None:
    hertz = 40 + 10 * np.arange(channels)  # low enough for the LFE channel
    tones = "|".join(f"0.3*sin({2 * tone}*PI*t)" for tone in hertz)
    inputs = f"-f lavfi -i color=s=32x32:d=2 -f lavfi -i aevalsrc={tones}:c={layout}:s=48000:d=2"
    ffmpeg(f"{inputs} {H264} -c:a flac", tmp_path / "a.mkv")
    samples = read_audio(cut_one(tmp_path / "a.mkv", tmp_path / "clips", 0.6, 1.6), channels)[:48_000]
    assert np.abs(np.fft.rfft(samples, axis=0)).argmax(axis=0).tolist() == hertz.tolist()


def test_a_change_of_the_audio_format(tmp_path: Path) -> None:
    for number, audio in enumerate(["-ar 48000 -ac 2", "-ar 32000 -ac 1"]):
        inputs = "-f lavfi -i color=s=32x32:d=2 -f lavfi -i sine=500:d=2"
        ffmpeg(f"{inputs} {H264} -c:a mp2 {audio} -output_ts_offset {2 * number}", tmp_path / f"{number}.ts")
    (tmp_path / "a.ts").write_bytes((tmp_path / "0.ts").read_bytes() + (tmp_path / "1.ts").read_bytes())
    samples = read_audio(cut_one(tmp_path / "a.ts", tmp_path / "clips", 1, 3.7), 2)[:, 0]
    for first in (0, 72_000):
        assert np.abs(np.fft.rfft(samples[first : first + 24_000])).argmax() * 2 == 500


def test_audio_can_be_dropped(tmp_path: Path, bigbuckbunny: Path) -> None:
    for copy in (False, True):
        clip = cut_one(bigbuckbunny, tmp_path / str(copy), 0, 0.2, audio=False, copy=copy)
        assert [stream["codec_type"] for stream in probe(clip)["streams"]] == ["video"]


@pytest.mark.parametrize("name", ["a.wav", "a.flac", "a.mp3", "a.m4a"])
def test_audio_files_give_exactly_their_samples(name: str, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i aevalsrc=0.5*sin(400*t+40*t*t):s=8000:d=30", source := tmp_path / name)
    whole = read_audio(source, rate=8000)
    ranges = [(25.5, 26.25), (0, 9), (1, 2), (29, 40), (31, 32)]
    *clips, beyond = cut([SegmentRow(str(source), *times) for times in ranges], into=tmp_path / "clips")
    for clip, (start, end) in zip(clips, ranges, strict=False):
        assert clip.file is not None and clip.file.suffix == ".flac" and clip.frames is None
        expected, found = whole[int(start * 8000) : int(end * 8000)], read_audio(clip.file, rate=8000)
        if end > 30:  # decoders differ in the padding that they keep
            expected, found = expected[:8000], found[:8000]
        np.testing.assert_allclose(found, expected, atol=0.01 if name == "a.m4a" else 1e-4)
    assert beyond.status == "failed" and "ends at 30" in beyond.reason
    (clip,) = cut([SegmentRow(str(source))], into=tmp_path / "clips", fps=16)
    assert clip.status == "failed" and "no video" in clip.reason
