"""Clips of recordings whose audio is empty, late or longer than the video, and of 360° and stereo video."""

import struct
from pathlib import Path
from typing import Any

import pytest

from support.media.cut_files import cut_one, probe, read_audio, read_times
from support.media.ffmpeg_cli import ffmpeg
from support.media.recordings import (
    H264,
    RATE,
    Part,
    add_to_sample_entry,
    build_box,
    find_pitch,
    picture,
    tone,
    write_broadcast,
    write_empty_audio,
)
from support.warning_lists import get_warnings
from video_features import SegmentRow, cut, open_video
from video_features.cutting import job

pytestmark = pytest.mark.slow
with_and_without_copy = pytest.mark.parametrize("copy", [False, True])


@with_and_without_copy
@pytest.mark.parametrize("name", ["a.ts", "a.mkv"])
def test_empty_audio_gives_a_silent_clip(name: str, copy: bool, tmp_path: Path) -> None:
    clip = cut_one(write_empty_audio(tmp_path / name), tmp_path / "clips", 1, 2, copy=copy)
    assert [(stream["codec_type"], stream["nb_frames"]) for stream in probe(clip)["streams"]] == [("video", "10")]


@with_and_without_copy
@pytest.mark.parametrize("codec", ["aac", "mp2", "ac3"])
def test_audio_that_starts_late_is_kept(codec: str, copy: bool, tmp_path: Path) -> None:
    source = tmp_path / "late.ts"
    ffmpeg(f"{picture(20)} -itsoffset 14 {tone(6)} {H264} -c:a {codec} -max_interleave_delta 0", source)
    rows = [SegmentRow(str(source), 1, 2), SegmentRow(str(source), 13, 16)]
    early, late = cut(rows, output=tmp_path / "clips", copy=copy)
    assert len(read_times(early.file)) == 10
    audio = read_audio(late.file)
    assert len(audio) / RATE == pytest.approx(3, abs=0.1)
    assert (find_pitch(audio[: RATE // 2]), find_pitch(audio[-RATE:])) == (0, 440)


def test_copy_of_a_playlist_keeps_audio_that_starts_late(tmp_path: Path) -> None:
    source, muxer = tmp_path / "late.m3u8", "-max_interleave_delta 0 -hls_time 2 -hls_list_size 0"
    ffmpeg(f"{picture(20)} -itsoffset 12 {tone(8)} {H264} -c:a aac {muxer}", source)
    audio = read_audio(cut_one(source, tmp_path / "clips", 15, 18, copy=True))
    assert len(audio) / RATE == pytest.approx(3, abs=0.1)
    assert [find_pitch(audio[k * RATE :][: RATE // 2]) for k in range(3)] == [440] * 3


@pytest.mark.parametrize("name", ["a.ts", "a.mkv"])
def test_copy_from_before_the_audio_is_not_reported_as_silent(
    name: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    ffmpeg(f"{picture(20)} -itsoffset 12 {tone(8)} {H264} -c:a aac -ac 2 -max_interleave_delta 0", tmp_path / name)
    cut_one(tmp_path / name, tmp_path / "clips", 1, 3, copy=True)
    assert get_warnings(caplog) == []


@with_and_without_copy
def test_wmv_whose_audio_outlasts_the_video_is_not_truncated(
    copy: bool, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    ffmpeg(f"{picture(4)} {tone(12)} -c:v wmv2 -c:a wmav2", tmp_path / "a.wmv")
    audio = read_audio(cut_one(tmp_path / "a.wmv", tmp_path / "clips", 2, 10, copy=copy))
    assert len(audio) / RATE >= 7.9 and find_pitch(audio[-RATE:]) == 440
    assert get_warnings(caplog) == []


@pytest.mark.parametrize(
    ("name", "options"),
    [("a.mp4", {}), ("a.mp4", {"fps": 5}), ("a.mp4", {"copy": True}), ("a.ts", {}), ("live.mkv", {})],
)
def test_audio_after_the_last_frame_is_kept(
    name: str, options: dict[str, Any], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    source = tmp_path / name
    ffmpeg(f"{picture(4)} {tone(12)} {H264} -c:a aac", "-live 1" if name == "live.mkv" else "", source)
    rows = [SegmentRow(str(source), *times) for times in ((2, 10), (3.95, 7), (6, 10), (None, None))]
    clips = cut(rows, output=tmp_path / "clips", **options)
    assert get_warnings(caplog) == []
    for row, clip in zip(rows, clips, strict=True):
        assert clip.end_seconds == pytest.approx(row.end_seconds or 12, abs=0.05), clip.reason
        assert clip.start_seconds == pytest.approx((row.start_seconds or 0) - clip.widened_seconds[0], abs=0.11)
        audio = read_audio(clip.file)
        assert len(audio) / RATE == pytest.approx(clip.seconds, abs=0.05)
        assert find_pitch(audio[-RATE:]) == 440
    (beyond,) = cut([SegmentRow(str(source), 13, 14)], output=tmp_path / "beyond", **options)
    assert beyond.status == "failed"


@with_and_without_copy
def test_clip_spans_a_change_of_stream_ids(copy: bool, tmp_path: Path) -> None:
    source = write_broadcast(tmp_path / "tv.ts", Part("black", 440, 256, 257), Part("white", 880, 300, 301))
    clip = cut_one(source, tmp_path / "clips", 6, 10, copy=copy)
    audio = read_audio(clip)
    assert (len(read_times(clip)), find_pitch(audio[:RATE]), find_pitch(audio[-RATE:])) == (39, 440, 880)  # one is lost


def write_sphere(path: Path, mapping: bytes, stereo: bytes = b"") -> Path:
    """Write a 360° video that is turned by 90°, as Google's Spherical Video V2 RFC describes it."""
    ffmpeg(f"{picture(3)} {tone(3)} {H264} -c:a aac", path)
    pose = build_box(b"prhd", struct.pack(">4x3i", 90 << 16, 0, 0))
    sphere = build_box(b"sv3d", build_box(b"svhd", bytes(5)) + build_box(b"proj", pose + mapping))
    add_to_sample_entry(path, b"avc1", stereo + sphere)
    return path


def read_tags(path: Path) -> dict[str, Any]:
    return {tag["side_data_type"]: tag for tag in probe(path)["streams"][0].get("side_data_list", [])}


EQUIRECTANGULAR = build_box(b"equi", bytes(20))
VR180 = build_box(b"equi", struct.pack(">4x4I", 0, 0, 1 << 30, 1 << 30))
CUBEMAP = build_box(b"cbmp", struct.pack(">4x2I", 0, 2))
TOP_BOTTOM = build_box(b"st3d", b"\0\0\0\0\1")


@pytest.mark.parametrize("mapping", [EQUIRECTANGULAR, VR180, CUBEMAP], ids=["360", "180", "cubemap"])
def test_clip_keeps_projection_and_views(mapping: bytes, tmp_path: Path) -> None:
    source = write_sphere(tmp_path / "a.mp4", mapping, TOP_BOTTOM)
    clip = cut_one(source, tmp_path / "clips", 1.5, 2.5)
    assert read_tags(clip) == read_tags(source) and len(read_tags(source)) == 2
    assert (len(read_times(clip)), find_pitch(read_audio(clip))) == (10, 440)


@with_and_without_copy
@pytest.mark.parametrize(("name", "codec"), [("b.mkv", "copy"), ("b.mkv", "pcm_f32le"), ("a.mp4", None)])
def test_tags_survive_other_containers(name: str, codec: str | None, copy: bool, tmp_path: Path) -> None:
    original = write_sphere(tmp_path / "a.mp4", EQUIRECTANGULAR, TOP_BOTTOM)
    if codec is not None:
        ffmpeg("-i", original, f"-c:v copy -c:a {codec}", tmp_path / name)
    assert read_tags(cut_one(tmp_path / name, tmp_path / "clips", 1, 2, copy=copy)) == read_tags(original)


@pytest.mark.parametrize(
    ("options", "tags", "shape"),
    [
        ({"size": 8}, ["Spherical Mapping"], (8, 32)),
        ({"size": "16x16"}, [], (16, 16)),
        ({"box": (0, 0, 32, 16)}, [], (16, 32)),
    ],
)
def test_tags_that_no_longer_hold_are_dropped(
    options: dict[str, Any], tags: list[str], shape: tuple[int, int], tmp_path: Path
) -> None:
    clip = cut_one(write_sphere(tmp_path / "a.mp4", EQUIRECTANGULAR, TOP_BOTTOM), tmp_path / "clips", 1, 2, **options)
    assert list(read_tags(clip)) == tags
    with open_video(clip) as video:  # it would halve the frames again if H.264 itself declared two views
        assert next(iter(video)).shape[:2] == shape


@pytest.mark.parametrize(
    ("declaration", "is_left_view_white"),
    [
        ("-metadata:s:v stereo_mode=left_right", True),
        ("-metadata:s:v stereo_mode=right_left", False),
        ("-x264-params frame-packing=3", True),
    ],
)
@with_and_without_copy
@pytest.mark.parametrize("codec", ["aac", "pcm_alaw"])  # a copy with A-law audio is a MOV file
def test_clip_has_the_same_left_view(
    declaration: str, is_left_view_white: bool, copy: bool, codec: str, tmp_path: Path
) -> None:
    source, left_half = tmp_path / "a.mkv", "-vf drawbox=w=32:c=white:t=fill"
    ffmpeg(f"{picture(2, 'black')} {tone(2)} {left_half} {H264} -c:a {codec} {declaration}", source)
    with open_video(cut_one(source, tmp_path / "clips", 0.5, 1.5, copy=copy)) as video:
        frame = next(iter(video))
    assert (frame.shape[:2], frame.mean() > 128) == ((32, 32), is_left_view_white)


@with_and_without_copy
def test_clip_keeps_the_declaration_of_ambisonic_audio(copy: bool, tmp_path: Path) -> None:
    """A source on the right has Y = −W, so the mean of the channels would be silent."""
    source = tmp_path / "a.mp4"
    ffmpeg(f"{picture(3)} {tone(3)} {H264} -af pan=4.0|c0=c0|c1=-1*c0 -c:a aac", source)
    declaration = build_box(b"SA3D", struct.pack(">BBIBBI4I", 0, 0, 1, 0, 0, 4, 0, 1, 2, 3))
    add_to_sample_entry(source, b"mp4a", declaration)
    clip = cut_one(source, tmp_path / "clips", 1, 2, copy=copy)
    assert clip.read_bytes().count(b"SA3D") == 1 and declaration in clip.read_bytes()
    with open_video(clip) as video:
        assert find_pitch(video.get_audio(RATE)[:RATE]) == 440


def test_only_affected_clips_of_an_older_release_are_cut_again(tmp_path: Path) -> None:
    ffmpeg(f"{picture(2)} {tone(4)} {H264} -c:a aac", screen := tmp_path / "screen.mp4")
    sphere = write_sphere(tmp_path / "sphere.mp4", EQUIRECTANGULAR)
    broadcast = write_broadcast(tmp_path / "tv.ts", Part("black", 440, 256, 257), Part("white", 880, 300, 301))
    ffmpeg("-i", screen, "-c copy", stream := tmp_path / "stream.flv")  # declares no end for its video
    ranges = [(screen, 0, 1), (screen, 1, 3), (sphere, 0, 1), (broadcast, 1, 2), (broadcast, 7, 9)]
    ranges += [(stream, 0, 1), (stream, 1, 3)]
    rows = [SegmentRow(str(path), start, end) for path, start, end in ranges]
    with pytest.MonkeyPatch.context() as older:
        older.setitem(job.REVISION, "revision", 1)
        cut(rows, output=tmp_path / "clips")
    statuses = [clip.status for clip in cut(rows, output=tmp_path / "clips")]
    assert statuses == ["skipped", "done", "done", "skipped", "done", "skipped", "done"]
    assert {clip.status for clip in cut(rows, output=tmp_path / "clips")} == {"skipped"}
