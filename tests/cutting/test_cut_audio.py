"""The audio of clips: in sync with the frames, with all of its channels, and from sources without video."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.cut_files import H264, cut_one, probe, read_audio, read_times
from support.media.ffmpeg_cli import ffmpeg
from support.warning_lists import get_warnings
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


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", SOURCES)
def test_a_click_stays_with_its_flash(name: str, tmp_path: Path) -> None:
    ffmpeg(SOURCES[name], source := tmp_path / name)
    lags = [click - flash for click, flash in zip(find_clicks(source), find_flashes(source), strict=True)]
    assert lags == pytest.approx([0, 0], abs=0.02)
    rows = [SegmentRow(str(source), 44.31, 45.7), SegmentRow(str(source), 4.23, 5.5)]
    variants: list[dict[str, Any]] = [{}, {"copy": True}]
    if name.startswith("late_audio"):
        variants.append({"fps": 50})
    for number, options in enumerate(variants):
        for clip in cut(rows, output=tmp_path / str(number), **options):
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
    clips = cut([SegmentRow(str(source), 4, 8), SegmentRow(str(source), 44, 46)], output=tmp_path / "clips", copy=copy)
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


def write_microphones(path: Path, channels: int, options: str, layout: str | None = None) -> list[int]:
    """Write a tone for each channel, far above what an LFE channel carries, and return their frequencies."""
    hertz = 1000 + 100 * np.arange(channels)
    samples = (9000 * np.sin(2 * np.pi * hertz * np.arange(96_000)[:, None] / 48_000)).astype("<i2")
    declared = f"-guess_layout_max 0 -ac {channels}" if layout is None else f"-ac {channels} -channel_layout {layout}"
    video = "" if path.suffix == ".wav" else f"-f lavfi -i color=s=32x32:d=2 {H264}"
    ffmpeg(f"-f s16le -ar 48000 {declared} -i - {video} {options}", path, stdin=samples.tobytes())
    return [int(tone) for tone in hertz]


@pytest.mark.sample(ci=4)
@pytest.mark.parametrize(
    ("name", "channels", "layout", "suffix"),
    [
        *(("a.mkv", channels, None, ".mp4") for channels in (3, 4, 6, 7, 8)),
        ("a.mkv", 16, None, ".mov"),
        ("a.mov", 3, "2.1", ".mov"),
        ("a.mov", 5, "5.0", ".mp4"),
        ("a.mov", 6, "5.1", ".mp4"),
        ("a.mov", 6, "hexagonal", ".mov"),
        ("a.mov", 7, "6.1", ".mp4"),  # MOV's order is not FFmpeg's, so this is a custom layout
        ("a.mov", 8, "7.1", ".mp4"),
        ("a.wav", 6, None, ".flac"),
        ("a.wav", 10, None, ".wav"),
    ],
)
def test_every_microphone_is_kept(name: str, channels: int, layout: str | None, suffix: str, tmp_path: Path) -> None:
    hertz = write_microphones(source := tmp_path / name, channels, "-c:a pcm_s16le", layout)
    clip = cut_one(source, tmp_path / "clips", 0.6, 1.6)
    assert clip.suffix == suffix
    for file in (clip, cut_one(source, tmp_path / "copies", 0.6, 1.6, copy=True)):
        samples = np.frombuffer(ffmpeg("-i", file, "-vn -f f32le -"), np.float32).reshape(-1, channels)[:48_000]
        assert np.abs(np.fft.rfft(samples, 48_000, axis=0)).argmax(axis=0).tolist() == hertz
        assert samples.std(axis=0) == pytest.approx(9000 / 32768 / np.sqrt(2), rel=0.05)


LOUD = "-f lavfi -i aevalsrc=1.6*sin(880*PI*t):d=2:s=48000"


@pytest.mark.parametrize(
    ("name", "options", "suffix"),
    [
        ("a.wav", "-c:a pcm_f32le", ".wav"),
        ("a.caf", "-c:a pcm_f64be", ".wav"),
        ("a.wv", "", ".wav"),
        ("a.ogg", "-c:a libvorbis", ".wav"),
        ("a.mkv", f"-f lavfi -i color=s=32x32:d=2 {H264} -c:a pcm_f32le", ".mov"),
    ],
)
def test_float_audio_keeps_its_peaks(name: str, options: str, suffix: str, tmp_path: Path) -> None:
    ffmpeg(LOUD, options, source := tmp_path / name)
    clip, expected = cut_one(source, tmp_path / "clips", 0, 1), read_audio(source)[:48_000]
    assert clip.suffix == suffix and expected.max() > 1.5
    np.testing.assert_allclose(read_audio(clip), expected, atol=1e-4)


def test_peaks_that_aac_limits_cause_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    ffmpeg(f"{LOUD} -f lavfi -i color=s=32x32:d=2 {H264} -c:a libvorbis", source := tmp_path / "a.mkv")
    cut_one(source, tmp_path / "clips", 0, 1)
    assert "exceeds full scale" in caplog.text


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("copy", [False, True])
def test_streams_can_be_selected(copy: bool, tmp_path: Path) -> None:
    inputs = "".join(f"-f lavfi -i {name}:d=1 " for name in ("color=s=64x64", "sine=440", "sine=1000", "color=s=32x32"))
    streams = "-map 0 -map 1 -map 2 -map 3 -metadata:s:2 language=deu"
    ffmpeg(f"{inputs} {streams} {H264} -c:a aac", source := tmp_path / "a.mkv")
    for selector, hertz in [(None, 440), (2, 1000), ("deu", 1000)]:
        clip = cut_one(source, tmp_path / str(selector), copy=copy, audio_stream=selector, video_stream=3)
        assert np.abs(np.fft.rfft(read_audio(clip)[:, 0], 48_000)).argmax() == hertz
        assert probe(clip)["streams"][0]["width"] == 32
    (changed,) = cut([SegmentRow(str(source))], output=tmp_path / "2", copy=copy, audio_stream=1, video_stream=3)
    assert changed.status == "failed" and "audio_stream" in changed.reason
    (missing,) = cut([SegmentRow(str(source))], output=tmp_path / "missing", copy=copy, audio_stream="fra")
    assert missing.status == "failed" and "deu" in missing.reason


def test_clips_without_a_revision_are_cut_again_once(tmp_path: Path) -> None:
    write_microphones(tmp_path / "six.mkv", 6, "-c:a pcm_s16le")
    write_microphones(tmp_path / "two.mkv", 2, "-c:a pcm_s16le")
    rows = [SegmentRow(str(tmp_path / name), 0, 1) for name in ("six.mkv", "two.mkv")]
    cut(rows, output=tmp_path / "clips")
    journal = tmp_path / "clips" / ".cut.jsonl"
    entries = [json.loads(line) for line in journal.read_text().splitlines()]
    newer = ("revision", "audio_stream", "video_stream", "deinterlace", "background")
    for entry in entries:
        entry["inputs"] = {name: value for name, value in entry["inputs"].items() if not name.startswith(newer)}
    journal.write_text("\n".join(map(json.dumps, entries)))
    assert [clip.status for clip in cut(rows, output=tmp_path / "clips")] == ["done", "done"]
    assert [clip.status for clip in cut(rows, output=tmp_path / "clips")] == ["skipped", "skipped"]


@pytest.mark.parametrize(
    ("name", "options"), [("a.mkv", {}), ("a.mkv", {"copy": True}), ("a.mkv", {"fps": 3}), ("a.wav", {})]
)
def test_a_row_beyond_the_end_causes_a_warning(
    name: str, options: dict[str, Any], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    write_microphones(source := tmp_path / name, 1, "-c:a pcm_s16le")
    for end in (1.01, 1.5, 2, 2.02, None):
        cut_one(source, tmp_path / f"until {end}", 0.3, end, **options)
    assert get_warnings(caplog) == []
    cut_one(source, tmp_path / "clips", 1, 2.5, **options)
    assert "0.50 s shorter" in caplog.text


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


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", ["a.wav", "a.flac", "a.mp3", "a.m4a"])
def test_audio_files_give_exactly_their_samples(name: str, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i aevalsrc=0.5*sin(400*t+40*t*t):s=8000:d=30", source := tmp_path / name)
    whole = read_audio(source, rate=8000)
    ranges = [(25.5, 26.25), (0, 9), (1, 2), (29, 40), (31, 32)]
    *clips, beyond = cut([SegmentRow(str(source), *times) for times in ranges], output=tmp_path / "clips")
    for clip, (start, end) in zip(clips, ranges, strict=False):
        assert clip.file is not None and clip.file.suffix == ".flac" and clip.frames is None
        expected, found = whole[int(start * 8000) : int(end * 8000)], read_audio(clip.file, rate=8000)
        if end > 30:  # decoders differ in the padding that they keep
            expected, found = expected[:8000], found[:8000]
        np.testing.assert_allclose(found, expected, atol=0.01 if name == "a.m4a" else 1e-4)
    assert beyond.status == "failed" and "ends at 30" in beyond.reason
    (clip,) = cut([SegmentRow(str(source))], output=tmp_path / "clips", fps=16)
    assert clip.status == "failed" and "no video" in clip.reason
