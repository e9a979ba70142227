"""A clip has the frames, the times and the picture that its report says. ffprobe and ffmpeg read the clips."""

import os
import random
from pathlib import Path

import av
import numpy as np
import pytest

from support.media.cut_files import H264, cut_one, probe, read_audio, read_numbers, read_times, write_numbered
from support.media.device_files import patch_box, set_avi_rate, trim_with_edit_list, write_cine
from support.media.ffmpeg_cli import ffmpeg
from support.warning_lists import assert_warnings, get_warnings
from video_features import SegmentRow, cut
from video_features.cutting import copying
from video_features.media.encoding import remuxing

B_FRAMES = f"{H264} -bf 3 -b_strategy 0 -sc_threshold 0"
VP8 = "-c:v libvpx -deadline realtime -auto-alt-ref 0"
VP9 = "-c:v libvpx-vp9 -pix_fmt yuv420p -deadline realtime"
# The source's suffix, and its video and audio codecs. Their copies need MP4, MOV, Matroska, NUT, AVI, WMV and M2TS.
FORMATS = [
    (".mkv", VP8, "libvorbis"),
    (".avi", "-c:v huffyuv", "pcm_mulaw"),
    (".mp4", B_FRAMES, "aac"),
    (".wmv", "-c:v wmv2 -q:v 2", "wmav2"),
    (".mkv", VP9, "pcm_alaw"),
    (".avi", "-c:v mjpeg -q:v 2", "adpcm_ima_wav -b:a 64225"),
    (".webm", VP8, "libopus"),
    (".mov", B_FRAMES, "pcm_s16be"),
    (".mkv", B_FRAMES, "pcm_s24le"),
    (".m2ts", B_FRAMES, "pcm_bluray"),
    (".ts", "-c:v mpeg2video -q:v 2 -bf 2", "mp2"),
    (".nut", "-c:v ffv1", "flac"),
    (".avi", "-c:v mpeg4 -q:v 2", "pcm_s16le"),
    (".flv", "-c:v flv -q:v 2", "aac"),
    (".mov", "-c:v mjpeg -q:v 2", "ac3"),
    (".mkv", B_FRAMES, "libvorbis"),
]


@pytest.mark.sample(quick=2, ci=6)
@pytest.mark.parametrize("seed", range(int(os.environ.get("CUT_EXAMPLES", len(FORMATS)))))
def test_a_copy_shows_the_frames_of_its_source_at_their_times(seed: int, tmp_path: Path) -> None:
    """The seeds take turns with the formats, and draw the rest. `CUT_EXAMPLES=500` tries more."""
    rng = random.Random(seed)
    suffix, video, audio = FORMATS[seed % len(FORMATS)]
    rate = rng.choice(["24000/1001", "25", "30000/1001", "60"] + ([] if "mpeg2" in video else ["8", "240"]))
    audio_offset = rng.choice([0, 0.013, 0.3, -0.2])
    options = f"-itsoffset {audio_offset} -f lavfi -i sine=r=48000:d=3 {video} -g {rng.choice([1, 7, 25])} -c:a {audio}"
    source = write_numbered(tmp_path / f"a{suffix}", 50, rate, f"{options} -vsync passthrough")
    times = np.array(read_times(source))
    first, last = sorted(rng.sample(range(1, 49), 2))

    (clip,) = cut([SegmentRow(str(source), times[first], times[last])], output=tmp_path / "clips", copy=True)

    assert clip.status == "done", clip.reason
    numbers = read_numbers(clip.file)
    assert numbers == list(range(numbers[0], numbers[0] + clip.frames))
    assert numbers[0] <= first and numbers[-1] >= last - 1
    assert read_times(clip.file) == pytest.approx(times[numbers] - times[numbers[0]], abs=0.0011)


def test_b_frames_are_not_copied_into_avi_which_would_delay_them(tmp_path: Path) -> None:
    source = write_numbered(tmp_path / "a.avi", 20, 10, "-f lavfi -i sine=d=2 -c:v mpeg4 -bf 2 -c:a adpcm_ms")
    assert read_times(cut_one(source, tmp_path / "clips", copy=True)) == pytest.approx(np.arange(20) / 10)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("codec", ["pcm_u8", "pcm_s16le", "pcm_s24le"])
def test_long_pcm_packets_are_trimmed_to_the_range(codec: str, tmp_path: Path) -> None:
    """Cameras store a second of audio in each packet."""
    audio = f"-f lavfi -i anoisesrc=r=8000:d=3:n=8000:seed=1 -ac 2 -c:a {codec}"
    source = write_numbered(tmp_path / "a.avi", 30, 10, f"{audio} -c:v mjpeg")
    clip = cut_one(source, tmp_path / "clips", 0.7, 2.2, copy=True)
    assert read_times(clip) == pytest.approx(np.arange(15) / 10)
    assert np.array_equal(read_audio(clip, 2, 8000), read_audio(source, 2, 8000)[5600:17600])


def test_a_dropped_audio_packet_is_reported_if_it_is_long(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """A packet of 1024 bytes has 2041 samples, so the second packet ends at 0.51 s."""
    options = "-f lavfi -i sine=r=8000:d=2 -c:v mjpeg -c:a adpcm_ima_wav -b:a 32109"
    source = write_numbered(tmp_path / "a.avi", 20, 10, options)
    assert read_times(cut_one(source, tmp_path / "clips", 0.4, 0.7, copy=True)) == pytest.approx([0, 0.1, 0.2])
    assert_warnings(get_warnings(caplog), "starts 0.11 s off")


def test_a_copy_from_the_start_keeps_all_opus_audio(tmp_path: Path) -> None:
    options = f"-itsoffset 0.0065 -f lavfi -i sine=r=48000:d=1 {VP8} -c:a libopus -avoid_negative_ts disabled"
    source = write_numbered(tmp_path / "a.webm", 10, 10, options)
    clip = cut_one(source, tmp_path / "clips", copy=True)
    assert np.array_equal(read_audio(clip)[:24_000], read_audio(source)[:24_000])


@pytest.mark.sample(quick=1, ci=2)
@pytest.mark.parametrize("frames", [13, 14, 15, 16])
@pytest.mark.parametrize("suffix", [".mp4", ".mov"])
def test_a_copy_hides_the_trimmed_frames_that_it_needs(suffix: str, frames: int, tmp_path: Path) -> None:
    source = trim_with_edit_list(write_numbered(tmp_path / f"a{suffix}", 30, 10, B_FRAMES), frames / 10)
    clip = cut_one(source, tmp_path / "clips", copy=True)
    assert read_numbers(clip) == list(range(frames))
    assert float(probe(clip)["format"]["duration"]) == pytest.approx(frames / 10)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("copy", [False, True])
@pytest.mark.parametrize("codec", ["mjpeg", "huffyuv"])
def test_frames_at_4000_fps_keep_their_times(codec: str, copy: bool, tmp_path: Path) -> None:
    source = set_avi_rate(write_numbered(tmp_path / "a.avi", 80, 10, f"-c:v {codec}"), 4000)
    clip = cut_one(source, tmp_path / "clips", 0.01, 0.015, copy=copy)
    assert read_times(clip) == pytest.approx(np.arange(20) / 4000, abs=1e-6)


@pytest.mark.parametrize("fps", [1000, 5000, 200_000])
def test_a_clip_of_a_cine_file_has_its_rate(fps: int, tmp_path: Path) -> None:
    source = write_cine(tmp_path / "a.cine", np.full((60, 16, 32), 30_000), fps)
    clip = cut_one(source, tmp_path / "clips", 20 / fps, 50 / fps)
    with av.open(clip) as file:
        assert [frame.time for frame in file.decode(video=0)] == pytest.approx(np.arange(30) / fps, abs=1e-7)
        assert file.streams.video[0].average_rate == fps


def test_fast_frames_keep_their_times_without_a_declared_rate(tmp_path: Path) -> None:
    source = write_numbered(tmp_path / "a.nut", 40, 4000, "-c:v ffv1")
    assert read_times(cut_one(source, tmp_path / "clips")) == pytest.approx(np.arange(40) / 4000, abs=1e-5)


@pytest.mark.parametrize("fault", ["the same timestamp", "frames instead of 14", "move frames"])
def test_a_wrong_copy_is_not_published(fault: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each source is forced into a container that cannot hold its timeline."""
    monkeypatch.setattr(copying, "choose_suffix", lambda *arguments: ".mkv")
    if fault == "the same timestamp":
        source = set_avi_rate(write_numbered(tmp_path / "a.avi", 20, 10, "-c:v mjpeg"), 4000)
    elif fault == "move frames":
        monkeypatch.setattr(remuxing, "EDIT_LIST_SUFFIXES", (".mkv",))  # so the audio starts before the video
        source = write_numbered(tmp_path / "a.mov", 20, 10, "-f lavfi -i sine=d=2 -c:v mjpeg -c:a aac")
    else:
        source = trim_with_edit_list(write_numbered(tmp_path / "a.mp4", 30, 10, B_FRAMES), 1.4)
    start = 1.0 if fault == "move frames" else None  # at 0 s, Matroska can hide the audio encoder's delay
    (clip,) = cut([SegmentRow(str(source), start)], output=tmp_path / "clips", copy=True)
    assert clip.status == "failed" and fault in clip.reason and "remove copy=True" in clip.reason
    assert not [path for path in (tmp_path / "clips").rglob("*") if path.suffix == ".mkv"]


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("first", "second", "size", "white"),
    [
        ("128x72", "72x128", None, (72, 40)),
        ("72x128", "128x72", None, (40, 72)),
        ("128x72", "72x128", 36, (36, 20)),
        ("128x72", "64x36", None, (72, 128)),
        ("128x72", "72x128", "64x64", (64, 64)),
    ],
)
def test_frames_of_another_shape_are_kept_whole(
    first: str, second: str, size: int | str | None, white: tuple[int, int], tmp_path: Path
) -> None:
    """The frames are white, so the height and width of the white area show how the last frame was fitted."""
    parts = [ffmpeg(f"-f lavfi -i color=white:s={shape}:r=10:d=0.3 {H264} -f h264 -") for shape in (first, second)]
    (tmp_path / "call.h264").write_bytes(b"".join(parts))
    clip = cut_one(tmp_path / "call.h264", tmp_path / "clips", size=size)
    stream = probe(clip)["streams"][0]
    pixels = np.frombuffer(ffmpeg("-i", clip, "-f rawvideo -pix_fmt gray -"), np.uint8)
    is_white = pixels.reshape(-1, stream["height"], stream["width"])[-1] > 128
    assert (is_white.any(axis=1).sum(), is_white.any(axis=0).sum()) == white


@pytest.mark.sample(quick=2, ci=6)
@pytest.mark.parametrize("copy", [False, True])
@pytest.mark.parametrize("suffix", [".mp4", ".mkv", ".flv"])
def test_a_short_declared_duration_does_not_make_a_file_precut(suffix: str, copy: bool, tmp_path: Path) -> None:
    source = write_numbered(tmp_path / f"a{suffix}", 100, 5, f"{H264} -g 5 -bf 0 -sc_threshold 0")
    if suffix == ".mp4":
        patch_box(source, b"mdhd", 20, 7000)  # of 204,800 ticks
    else:
        unit = 1000 if suffix == ".mkv" else 1
        declared, short = (np.array(seconds * unit, ">f8").tobytes() for seconds in (20, 0.7))
        assert declared in source.read_bytes()
        source.write_bytes(source.read_bytes().replace(declared, short))
    (tmp_path / "rows.csv").write_text(f"path,start_seconds,end_seconds\n{source},10,11\n")
    (clip,) = cut(tmp_path / "rows.csv", output=tmp_path / "clips", copy=copy)
    assert read_numbers(clip.file) == [50, 51, 52, 53, 54]
