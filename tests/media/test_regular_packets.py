"""In every container, reading a few frames gives the frames, times and warnings of decoding all of them."""

import io
import random
from collections.abc import Iterator
from contextlib import contextmanager
from fractions import Fraction
from pathlib import Path
from typing import Any
from unittest import mock

import av
import numpy as np
import pytest

from support.media import packet_loss
from support.media.archives import write_archive
from support.media.encoded_videos import OPEN_GOP, X265, moving
from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import make_reproducible
from support.models.identity_extractors import extracted, frames
from video_features import MediaError, open_video
from video_features.media.containers.file_track import FileTrack
from video_features.media.seeking import regular_packets, seek_points
from video_features.media.seeking.sparse_decoding import _SparseReader
from video_features.media.timeline.segments import Segment

H264 = {"x264-params": "scenecut=0"}
NO_SCENE_CUTS = {"sc_threshold": "1000000000"}
# {file name: (encoder, its options, the largest number of B-frames)}
KINDS: dict[str, tuple[str, dict[str, str], int]] = {
    "h264.ts": ("libx264", H264, 3),
    "open_gop.ts": ("libx264", OPEN_GOP, 3),
    "hevc.ts": ("libx265", X265, 0),
    "mpeg2.ts": ("mpeg2video", NO_SCENE_CUTS, 2),
    "interlaced.ts": ("mpeg2video", {**NO_SCENE_CUTS, "flags": "+ildct+ilme"}, 2),
    "h264.m2ts": ("libx264", H264, 3),
    "h264.flv": ("libx264", H264, 3),
    "sorenson.flv": ("flv", NO_SCENE_CUTS, 0),
    "mpeg2.mxf": ("mpeg2video", NO_SCENE_CUTS, 2),
    "mpeg4.avi": ("mpeg4", NO_SCENE_CUTS, 2),
    "h264.avi": ("libx264", H264, 3),
    "mpeg2.mpg": ("mpeg2video", NO_SCENE_CUTS, 2),
    "wmv2.wmv": ("wmv2", NO_SCENE_CUTS, 0),
    "h264.nut": ("libx264", H264, 3),
}
FAULTS = ("intact", "pause", "gap", "missing_packet", "zeros", "missing_bytes", "cut_end", "cut_start", "joined")


def write(
    path: Path, count: int, *, gop: int = 10, b_frames: int = 3, pause: tuple[int, int] = (0, 0), missing: int = -1
) -> Path:
    """Write a video at 25 fps. `pause` is (frame, length in frames), and `missing` the number of a packet to drop."""
    codec, options, max_b_frames = KINDS[path.name]
    with av.open(str(path), "w") as container:
        options = {"g": str(gop), "bf": str(min(b_frames, max_b_frames)), **options}
        stream: Any = container.add_stream(codec, rate=25, width=64, height=48, options=options)
        stream.time_base = Fraction(1, 25)
        make_reproducible(stream)
        packets = []
        for index, rgb in enumerate(moving(count)):
            frame = av.VideoFrame.from_ndarray(np.ascontiguousarray(rgb), format="rgb24")
            frame.pts, frame.time_base = index + pause[1] * (index >= pause[0]), Fraction(1, 25)
            packets += stream.encode(frame)
        packets += stream.encode()
        container.mux([packet for index, packet in enumerate(packets) if index != missing])
    return path


def write_random(path: Path, fault: str, rng: random.Random) -> Path:
    count = rng.randint(120, 260)
    place = rng.randrange(5, count - 5)
    pause = {"pause": (place, rng.choice([1, 2, 30])), "gap": (place, 400)}.get(fault, (0, 0))
    missing = place if fault == "missing_packet" else -1
    write(path, count, gop=rng.randint(5, 30), b_frames=rng.randint(0, 3), pause=pause, missing=missing)
    content = path.read_bytes()
    start = rng.randrange(len(content) // 10, len(content) * 9 // 10) // packet_loss.PACKET * packet_loss.PACKET
    stop = start + rng.randint(1, 15) * packet_loss.PACKET
    changed = {
        "zeros": content[:start] + bytes(stop - start) + content[stop:],
        "missing_bytes": content[:start] + content[stop:],
        "cut_end": content[:start],
        "cut_start": content[start:],
        "joined": content * 2,
    }
    path.write_bytes(changed.get(fault, content))
    return path


@contextmanager
def decoding_everything() -> Iterator[None]:
    with mock.patch.object(regular_packets, "FORMATS", set()), mock.patch.object(seek_points, "FORMATS", set()):
        yield


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> list[None]:
    """Has one item for each frame that FFmpeg has returned, in any pass."""
    found: list[None] = []

    def record(decode: Any) -> Any:
        def spy(*arguments: Any) -> Iterator[Any]:
            for frame in decode(*arguments):
                found.append(None)
                yield frame

        return spy

    monkeypatch.setattr(FileTrack, "_decode_packet", record(FileTrack._decode_packet))
    monkeypatch.setattr(_SparseReader, "_decode", record(_SparseReader._decode))
    return found


def decode_in_a_loop(content: bytes) -> np.ndarray:
    with av.open(io.BytesIO(content)) as container:
        return np.stack([frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)])


@pytest.mark.sample(quick=["h264.ts", "h264.avi"], ci=14)
@pytest.mark.parametrize("name", [name for name in KINDS if name != "interlaced.ts"])
def test_three_frames_decode_a_fraction_of_the_video(name: str, tmp_path: Path, decoded: list[None]) -> None:
    path = write(tmp_path / name, 400)
    content = path.read_bytes()
    expected = decode_in_a_loop(content)[[66, 199, 333]]
    for source in (path, content, write_archive(tmp_path / "a.zip", {name: content}) / name):
        decoded.clear()
        with open_video(source) as video:
            assert (len(video), video.fps) == (400, 25)
            np.testing.assert_array_equal(video.get_frames_at([66, 199, 333]), expected)
        assert len(decoded) < 100
        decoded.clear()
        (features,) = extracted(source, None, frames(tmp_path, frame_step=133))
        assert (len(features), features.warnings) == (4, ())
        assert len(decoded) < 100


def test_skipped_frames_of_a_silent_transport_stream_are_no_gap(tmp_path: Path) -> None:
    (features,) = extracted(write(tmp_path / "h264.ts", 800), None, frames(tmp_path, extraction_total=2, gaps="fail"))
    assert (features.start_seconds.tolist(), features.warnings) == ([0, 16], ())


@pytest.mark.parametrize("name", ["h264.ts", "mpeg2.ts"])
def test_broadcast_that_starts_and_ends_within_a_gop(name: str, tmp_path: Path, decoded: list[None]) -> None:
    content = write(tmp_path / name, 400).read_bytes()
    content = content[50 * packet_loss.PACKET : -50 * packet_loss.PACKET]
    with decoding_everything(), open_video(content) as video:
        expected, seconds = video.get_frames_at([0, 150, 300]), video.frame_seconds
    decoded.clear()
    with open_video(content) as video:
        np.testing.assert_array_equal(video.get_frames_at([0, 150, 300]), expected)
        np.testing.assert_array_equal(video.frame_seconds, seconds)
    assert len(decoded) < 100


@pytest.mark.parametrize("codec", ["h264", "mpeg2"])
def test_lost_packets_in_skipped_frames_are_reported(codec: str, tmp_path: Path) -> None:
    path = packet_loss.lossy(tmp_path / "a", codec=codec, frames=[44, 45])
    (features,) = extracted(path, None, frames(tmp_path, frame_step=90))
    (warning,) = features.warnings
    assert "2 frames of the video are damaged, the first at 1.76 s" in warning


def test_undecodable_packet_has_no_index_once_it_is_reached(tmp_path: Path) -> None:
    path = write(tmp_path / "mpeg4.avi", 60, b_frames=0)
    with av.open(str(path)) as container:
        packet = list(container.demux())[25]
    content = bytearray(path.read_bytes())
    content[packet.pos : packet.pos + packet.size] = bytes(packet.size)
    with decoding_everything(), open_video(content) as video:
        expected = list(video)
    with open_video(content) as video:
        np.testing.assert_array_equal(list(video), expected)
        assert len(video) == len(expected) == 59


def test_first_frame_before_the_start_of_the_file_is_at_zero(tmp_path: Path) -> None:
    inputs = "-f lavfi -i testsrc2=s=64x48:r=25 -f lavfi -i sine"
    ffmpeg(inputs, "-t 2 -c:v libx264", tmp_path / "a.asf")  # the first frame is decoded before the audio starts
    with open_video(tmp_path / "a.asf") as video:
        assert video.frame_seconds[0] == 0


def test_damaged_first_frame_of_a_transport_stream_is_reported(tmp_path: Path) -> None:
    path = packet_loss.lossy(tmp_path / "a", codec="mpeg2", frames=[0])
    (features,) = extracted(path, None, frames(tmp_path, extraction_total=1))
    (warning,) = features.warnings
    assert "1 frame of the video is damaged, the first at 0 s" in warning


@pytest.mark.parametrize("name", ["h264.ts", "mpeg4.avi"])
def test_time_range_skips_frames(name: str, tmp_path: Path, decoded: list[None]) -> None:
    path = write(tmp_path / name, 400, b_frames=0)
    expected = decode_in_a_loop(path.read_bytes())
    with open_video(path, start_seconds=4, end_seconds=14) as video:
        np.testing.assert_array_equal(video.get_frames_at([0, 249]), expected[[100, 349]])
    assert len(decoded) < 60
    decoded.clear()
    (features,) = extracted(path, Segment(Fraction(4), Fraction(14)), frames(tmp_path, frame_step=200))
    np.testing.assert_array_equal(features.embeddings, expected[[100, 300]].reshape(2, -1))
    assert len(decoded) < 80


@pytest.mark.parametrize("name", ["h264.ts", "mpeg4.avi"])
def test_short_range_near_the_start_does_not_scan_the_whole_file(name: str, tmp_path: Path) -> None:
    path = write(tmp_path / name, 1000, b_frames=0)
    expected = decode_in_a_loop(path.read_bytes())
    with mock.patch.object(regular_packets, "scan_packets", wraps=regular_packets.scan_packets) as scan:
        for seconds in (0, 2):
            with open_video(path, start_seconds=seconds, end_seconds=seconds + 0.2) as video:
                first = 25 * seconds
                np.testing.assert_array_equal(video.get_frames_at([0, -1]), expected[[first, first + 4]])
    assert not scan.called


def test_frames_after_a_keyframe_with_missing_bytes_are_those_of_a_loop(tmp_path: Path) -> None:
    path = write_random(tmp_path / "sorenson.flv", "missing_bytes", random.Random("sorenson.flv missing_bytes 2"))
    expected = decode_in_a_loop(path.read_bytes())
    with open_video(path) as video:
        np.testing.assert_array_equal(video.get_frames_at([44]), expected[[44]])


@pytest.mark.parametrize("name", ["h264.nut", "h264.flv"])
def test_skipping_does_not_change_the_frame_rate_of_a_time_range(name: str, tmp_path: Path) -> None:
    path = write(tmp_path / name, 200, b_frames=0, pause=(100, 30))
    (features,) = extracted(path, Segment(Fraction(3, 2), Fraction(6)), frames(tmp_path, frame_step=50))
    assert (features.record["source"]["fps"], features.fps) == (25, 0.5)


@pytest.mark.parametrize("suffix", ["nut", "avi", "mp4"])
@pytest.mark.parametrize("segment", [None, Segment(Fraction(3, 2), Fraction(6))])
def test_transposed_describes_the_first_frame(suffix: str, segment: Segment | None, tmp_path: Path) -> None:
    path = tmp_path / f"rotated.{suffix}"
    rotate_keyframes = "-bsf:v h264_metadata=display_orientation=insert:rotate=90"
    ffmpeg("-i", write(tmp_path / "h264.ts", 200), "-c copy", rotate_keyframes, path)
    with av.open(str(path)) as container:
        assert next(container.decode(video=0)).rotation == 90
    (features,) = extracted(path, segment, frames(tmp_path, extraction_total=3))
    assert features.record["source"]["transposed"]


def read_frames(content: bytes, shares: list[float]) -> Any:
    try:
        with open_video(content) as video:
            pixels = video.get_frames_at([int(share * len(video)) for share in shares])
            return video.frame_seconds.tolist(), video.end_seconds, video.fps, pixels.tobytes()
    except MediaError as error:
        return str(error)


def extract_frames(content: bytes, segment: Segment | None, extractor: Any, *, with_warnings: bool) -> Any:
    try:
        (features,) = extracted(content, segment, extractor)
    except MediaError as error:
        return str(error)
    times = features.start_seconds.tolist(), features.end_seconds.tolist()
    return times, features.fps, sorted(features.warnings) if with_warnings else [], features.embeddings.tobytes()


@pytest.mark.sample(quick=6, ci=60)
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("name", KINDS)
def test_skipped_and_whole_reads_are_equal(name: str, fault: str, seed: int, tmp_path: Path) -> None:
    rng = random.Random(f"{name} {fault} {seed}")
    content = write_random(tmp_path / name, fault, rng).read_bytes()
    shares = [rng.random() for _ in range(4)]
    settings = rng.choice([{"extraction_total": 3}, {"extraction_fps": 0.7}, {"frame_step": 47}])
    extractor = frames(tmp_path, **settings)
    start = Fraction(rng.randrange(2000), 1000)
    segment = rng.choice([None, Segment(start), Segment(start, start + 3)])

    # Only a transport stream reveals damage within a skipped frame. A range may also report the file's start.
    is_hidden = fault in ("zeros", "missing_bytes") and not name.endswith("ts")
    with_warnings = not is_hidden and not (fault == "cut_start" and segment is not None)

    def read() -> list[Any]:
        return [read_frames(content, shares), extract_frames(content, segment, extractor, with_warnings=with_warnings)]

    with decoding_everything():
        whole = read()
    assert read() == whole
