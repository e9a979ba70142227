"""Every way of seeking gives the frames of a plain decoding loop, even if only the first frame has what they need."""

import re
import struct
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import pytest

from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import make_reproducible
from video_features import Video, cut, load, open_video
from video_features.media import Frame, open_source
from video_features.media.seeking.range_readers import FrameReader
from video_features.media.timeline.segments import Segment

pytestmark = pytest.mark.usefixtures("installed_families")

FPS, NUM_FRAMES = 5, 40
# Four seconds of testsrc2 from x264 0.138, with `--output-csp i444 --keyint 5`. No current x264 writes such a stream.
OLD_X264 = Path(__file__).parents[1] / "golden" / "x264_138_i444.mp4"


def encode(path: Path, options: str, count: int = NUM_FRAMES) -> Path:
    ffmpeg(f"-f lavfi -i testsrc2=s=48x32:r={FPS} -frames:v {count} -g 5 -threads 1", options, path)
    return path


def remux(path: Path, *clips: Path, edit: Callable[[bytes], bytes] = bytes) -> Path:
    """Join clips without re-encoding, under the first clip's header. `edit` changes all packets but the first."""
    with av.open(clips[0]) as first, av.open(path, "w") as output:
        stream = output.add_stream_from_template(first.streams.video[0])
        count = 0
        for clip in clips:
            with av.open(clip) as container:
                packets: list[Any] = [packet for packet in container.demux(video=0) if packet.size]
            ticks_per_frame = round(1 / packets[0].time_base / FPS)
            start = min(packet.pts for packet in packets)
            offset = count
            for packet in packets:
                copy = av.Packet(edit(bytes(packet)) if count else bytes(packet))
                copy.pts, copy.dts = offset + (packet.pts - start) // ticks_per_frame, count - 2
                copy.duration, copy.time_base, copy.is_keyframe = 1, Fraction(1, FPS), packet.is_keyframe
                copy.stream = stream
                output.mux(copy)
                count += 1
    return path


def drop_x264_version(data: bytes) -> bytes:
    return data.replace(b"x264 - core", b"other coder")


def old_x264(path: Path) -> Path:
    return remux(path, OLD_X264, OLD_X264, edit=drop_x264_version)


def old_then_new_x264(path: Path) -> Path:
    """Join clips whose later one has its parameter sets with each keyframe, and its encoder's version only once."""
    clips = [path.with_name("old.ts"), path.with_name("new.ts")]
    ffmpeg("-i", OLD_X264, "-c copy", clips[0])
    encode(clips[1], "-vf noise=alls=30:allf=t -c:v libx264 -pix_fmt yuv444p -crf 30", count=20)
    remux(path.with_name("joined.ts"), *clips)
    ffmpeg("-i", path.with_name("joined.ts"), "-c copy", path)
    return path


def xvid(path: Path) -> Path:
    """Xvid's name selects its own inverse DCT. Keep the name out of the header and of the later keyframes."""
    clip = encode(path.with_name("clip.avi"), "-c:v libxvid -vtag FMP4 -q:v 9")
    remux(path, clip, edit=lambda data: data.replace(b"XviD", b"none"))
    head, name, rest = path.read_bytes().rpartition(b"XviD")
    path.write_bytes(head.replace(b"XviD", b"none") + name + rest)
    return path


def mjpeg_range(path: Path) -> Path:
    """A comment declares the limited range of values."""
    clip = encode(path.with_name("clip.avi"), "-c:v mjpeg -pix_fmt yuv420p -strict unofficial")
    return remux(path, clip, edit=lambda data: data.replace(b"CS=ITU601", b"no remark"))


def mjpeg_tables(path: Path) -> Path:
    """Turn the later quantization tables into comments."""
    clip = encode(path.with_name("clip.avi"), "-c:v mjpeg -q:v 5")
    return remux(path, clip, edit=lambda data: data.replace(b"\xff\xdb", b"\xff\xfe", 1))


def hevc_transfer(path: Path) -> Path:
    """A message of type 147 declares HLG. Later keyframes get a reserved type instead."""
    options = "-s 128x128 -c:v libx265 -color_trc bt709"  # x265 corrupts its heap on smaller frames
    clip = encode(path.with_name("clip.mp4"), f"{options} -x265-params atc-sei=18:open-gop=0:pools=none")
    return remux(path, clip, edit=lambda data: data.replace(b"\x4e\x01\x93\x01\x12", b"\x4e\x01\xf0\x01\x12"))


FILES = {
    "old_x264.mp4": old_x264,
    "old_x264.mkv": old_x264,
    "old_x264.ts": old_x264,
    "old_then_new.mkv": old_then_new_x264,
    "old_then_new.ts": old_then_new_x264,
    "xvid.mkv": xvid,
    "range.mov": mjpeg_range,
    "tables.mkv": mjpeg_tables,
    "transfer.mp4": hevc_transfer,
}


def describe(frame: av.VideoFrame) -> tuple[bytes, int, int]:
    return frame.to_ndarray(format=frame.format.name).tobytes(), frame.color_range, frame.color_trc


def decode_plainly(path: Path) -> list[tuple[bytes, int, int]]:
    with av.open(path) as container:
        return [describe(frame) for frame in container.decode(video=0)]


def describe_ours(frame: Any) -> tuple[bytes, int, int]:
    assert isinstance(frame, Frame), frame
    return describe(frame.decoded().pixels)


@pytest.mark.sample(quick=3)
@pytest.mark.parametrize("name", FILES)
def test_seeking_gives_the_frames_of_a_plain_loop(tmp_path: Path, name: str) -> None:
    path = FILES[name](tmp_path / name)
    expected = decode_plainly(path)
    assert len(expected) == NUM_FRAMES
    for index in (12, 22, 32):
        seconds = Fraction(index, FPS)
        for is_seeking in (True, False):
            assert read_frame(path, seconds, is_seeking=is_seeking) == expected[index]
        with open_source(path) as source:
            frames = {frame.seconds: frame for frame in FrameReader(source, source.video).read_from(seconds)}
            assert describe_ours(frames[seconds]) == expected[index]


BT709 = "-colorspace bt709 -color_primaries bt709 -color_trc bt709"
X265 = "-s 128x128 -c:v libx265 -x265-params pools=none:log-level=0"
# The suffix of the clips, the options of all three, and those of the middle clip.
TAGGED_MIDDLES = {
    "mpeg2.ts": (".ts", "-c:v mpeg2video", BT709),
    "h264.mkv": (".ts", "-c:v libx264", BT709),
    "hevc.mkv": (".ts", X265, f"{X265}:atc-sei=18"),
    "xvid.avi": (".avi", "-c:v mpeg4 -q:v 9 -flags +bitexact", "-c:v libxvid -vtag FMP4"),
    "mjpeg.mov": (".avi", "-c:v mjpeg", "-pix_fmt yuv420p -strict unofficial"),
}


@pytest.mark.sample(quick=["mpeg2.ts", "h264.mkv"], ci=5)
@pytest.mark.parametrize("name", TAGGED_MIDDLES)
def test_tags_of_a_skipped_clip_apply_as_in_a_full_decode(tmp_path: Path, name: str) -> None:
    suffix, options, tags = TAGGED_MIDDLES[name]
    encode(tmp_path / f"plain{suffix}", options)
    encode(tmp_path / f"tagged{suffix}", f"{options} {tags}")
    (tmp_path / "list.txt").write_text("".join(f"file {clip}{suffix}\n" for clip in ("plain", "tagged", "plain")))
    ffmpeg("-f concat -i", tmp_path / "list.txt", "-c copy", path := tmp_path / name)
    with open_video(path) as video:
        in_order = list(video)
    assert not np.array_equal(in_order[112], in_order[32]), "the decoder does not keep the tags"
    with open_video(path) as video:
        np.testing.assert_array_equal(video.get_frames_at([112])[0], in_order[112])
    with open_video(path, start_seconds=112 / FPS) as video:
        np.testing.assert_array_equal(next(iter(video)), in_order[112])


def encode_444(path: Path, frames: npt.NDArray[np.uint8]) -> Path:
    with av.open(path, "w") as output:
        stream = output.add_stream("libx264", FPS, {"crf": "30", "x264-params": "keyint=5:scenecut=0:bframes=0"})
        stream.height, stream.width = frames.shape[1:3]
        stream.pix_fmt = "yuv444p"
        make_reproducible(stream)
        for frame in frames:
            output.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="rgb24")))
        output.mux(stream.encode())
    return path


def declare_old_x264(path: Path) -> Path:
    path.write_bytes(re.sub(rb"x264 - core \d{3}", b"x264 - core 148", path.read_bytes()))
    return path


def read_frame(path: Path, seconds: Fraction, *, is_seeking: bool) -> tuple[bytes, int, int]:
    """Read one frame, either as the start of a time range or by skipping the GOPs without a wanted frame."""
    with open_source(path, segment=Segment(seconds) if is_seeking else None) as source:
        wants = None if is_seeking else lambda start, end: start <= seconds < end
        frames = {frame.seconds: frame for _, frame in source.samples({source.video}, wants)}
        return describe_ours(frames[seconds])


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(
    ("suffix", "is_seeking"),
    [
        pytest.param(".mp4", True, id="seek"),
        pytest.param(".mp4", False, id="packet_index"),
        pytest.param(".ts", True, id="seek_points"),
    ],
)
def test_change_of_x264_version_is_not_skipped(tmp_path: Path, suffix: str, is_seeking: bool) -> None:
    """The clips have equal parameter sets, so only the version shows that the decoder's state changes.

    Gray frames decode alike with and without the workaround for old x264, and coarse noise may not. A wrong frame is
    often marked as corrupt, which makes a reader decode the whole file. So several clips are tried, and their last
    frames, which sparse decoding checks, are gray.
    """
    gray = np.full((20, 48, 48, 3), 128, np.uint8)
    old = declare_old_x264(encode_444(tmp_path / "old.mp4", gray))
    num_sensitive_clips = 0
    for seed in range(6):
        noise = np.random.default_rng(seed).integers(100, 160, (15, 16, 16, 3), np.uint8)
        frames = np.concatenate([noise.repeat(3, axis=1).repeat(3, axis=2), gray[:5]])
        new = encode_444(tmp_path / f"new{seed}.mp4", frames)
        path = remux(tmp_path / f"joined{seed}{suffix}", old, new)
        expected = decode_plainly(old) + decode_plainly(new)
        assert decode_plainly(path) == expected
        for index in (29, 34):  # the last frames of two GOPs that do not name their encoder
            assert read_frame(path, Fraction(index, FPS), is_seeking=is_seeking) == expected[index]
        num_sensitive_clips += decode_plainly(declare_old_x264(new))[5:] != expected[25:]
    assert num_sensitive_clips > 0


def test_ranges_of_old_x264_equal_ffmpegs_frames() -> None:
    expected = np.frombuffer(ffmpeg("-i", OLD_X264, "-f rawvideo -pix_fmt rgb24 -"), np.uint8).reshape(20, 32, 48, 3)
    with open_video(Video(OLD_X264, 2, 3)) as video:
        np.testing.assert_allclose(list(video), expected[10:15].astype(int), atol=3)


def test_cut_copies_only_what_needs_no_first_frame(tmp_path: Path) -> None:
    table = tmp_path / "ranges.csv"
    table.write_text(f"path,start_seconds,end_seconds\n{OLD_X264},0,1\n{OLD_X264},2,3\n")
    first, second = cut(table, output=tmp_path / "clips", copy=True)
    assert first.status == "done"
    assert second.status == "failed" and "first frame" in second.reason


def test_cut_copies_old_x264_without_the_faulty_transform(tmp_path: Path) -> None:
    path = encode(tmp_path / "screen.mp4", "-c:v libx264 -qp 0 -preset ultrafast")
    declare_old_x264(path)
    table = tmp_path / "ranges.csv"
    table.write_text(f"path,start_seconds,end_seconds\n{path},2,3\n")
    (clip,) = cut(table, output=tmp_path / "clips", copy=True)
    assert decode_plainly(clip.file)[:5] == decode_plainly(path)[10:15]


def remove_index(path: Path, copy: Path) -> Path:
    """Copy an AVI file without its optional last chunk, `idx1`."""
    data = path.read_bytes()
    data = data[: data.rfind(b"idx1")]
    copy.write_bytes(b"RIFF" + struct.pack("<I", len(data) - 8) + data[8:])
    return copy


@pytest.mark.sample(quick=3, ci=6)
@pytest.mark.parametrize("settings", [{}, {"extraction_total": 3}, {"fps": 1}, {"steps": 2}], ids=str)
@pytest.mark.parametrize(
    "options",
    ["-c:v mpeg4", "-c:v mpeg4 -bf 2", "-c:v libx264", "-c:v msmpeg4", "-c:v mjpeg -vf select='mod(n+1,7)' -vsync vfr"],
)
def test_avi_without_index_reads_as_with_it(tmp_path: Path, options: str, settings: dict[str, Any]) -> None:
    indexed = encode(tmp_path / "indexed.avi", options)
    bare = remove_index(indexed, tmp_path / "bare.avi")
    extractor = load("colour", device="cpu", **settings)
    for time_range in ((), (3, 5), (6.5,)):
        expected, actual = (extractor.extract(Video(path, *time_range)) for path in (indexed, bare))
        np.testing.assert_array_equal(actual.embeddings, expected.embeddings)
        np.testing.assert_array_equal(actual.end_seconds, expected.end_seconds)
        if "select" not in options:  # else only the index shows that the header's count includes repeated frames
            assert actual.warnings == expected.warnings
