"""Behaviors that updates of PyAV have changed, and on which saved features depend."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import PIL.Image
import pytest

from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.media.yuv_frames import read, write
from video_features import SegmentRow, cut, open_video
from video_features.errors import VideoFeaturesError
from video_features.media import ReadOptions, open_source
from video_features.viewer.transcoding import get_browser_media_type

pytestmark = pytest.mark.filterwarnings("error::DeprecationWarning:video_features")


def encode(path: Path, yuv: Any, pts: list[int], codec: str, options: dict[str, str], **muxer_options: str) -> Path:
    """Write a yuv420p image at each of these times, in ticks of 1/25 s."""
    frame = av.VideoFrame.from_ndarray(yuv, format="yuv420p")
    with av.open(str(path), "w", container_options=muxer_options) as container:
        stream: Any = container.add_stream(codec, rate=25, options=options)
        stream.codec_context.width, stream.codec_context.height = frame.width, frame.height
        packets = []
        for ticks in pts:
            frame.pts, frame.time_base = ticks, Fraction(1, 25)
            packets += stream.encode(frame)
        for packet in packets + stream.encode():
            packet.duration = 1
            container.mux(packet)
    return path


def write_slideshow(path: Path, **muxer_options: str) -> Path:
    """Frames at 0, 1 and 8 s. The second is a B-frame, so it is stored last, with a duration of 0.04 s."""
    gray = np.full((72, 64), 128, np.uint8)
    return encode(path, gray, [0, 25, 200], "libx264", {"x264-params": "b-adapt=0:scenecut=0"}, **muxer_options)


def assert_ends_at(path: Path, seconds: float) -> None:
    """Check the end of the last frame, both by decoding and by the packet index."""
    assert float(read(path)[-1].end_seconds) == seconds
    with open_video(path) as video:
        assert video.end_seconds == seconds


def test_tags_need_not_be_utf8(tmp_path: Path) -> None:
    path = write_video(tmp_path / "a.mkv", gray_frames(3), options={"write_crc32": "0"})
    path.write_bytes(path.read_bytes().replace(b"Lavf", b"L\xe4vf").replace(b"\x83und", b"\x83d\xe4n"))
    assert len(read(path)) == 3
    assert get_browser_media_type(path) is None  # H.264 in Matroska
    with pytest.raises(VideoFeaturesError, match="d\N{REPLACEMENT CHARACTER}n"):
        read(path, video_stream="eng")
    (clip,) = cut([SegmentRow(str(path))], output=tmp_path / "clips", copy=True)
    assert clip.status == "done"


def test_rates_are_fractions(tmp_path: Path) -> None:
    with open_source(write_video(tmp_path / "a.mp4", gray_frames(5), fps=Fraction(30000, 1001))) as source:
        track = source.frame_track(ReadOptions())
        assert track.has_constant_rate
        assert isinstance(track.fps, Fraction) and track.fps == Fraction(30000, 1001)


def test_animated_webp_has_the_pixels_of_pillow(tmp_path: Path) -> None:
    first, second = map(PIL.Image.fromarray, np.random.default_rng(0).integers(0, 256, (2, 32, 32, 3), np.uint8))
    first.save(tmp_path / "a.webp", save_all=True, append_images=[second], duration=[100, 300])
    frames = read(tmp_path / "a.webp")
    assert [float(frame.end_seconds) for frame in frames] == [0.1, 0.4]
    with PIL.Image.open(tmp_path / "a.webp") as image:
        np.testing.assert_array_equal(frames[0].rgb, image.convert("RGB"))


def test_scaling_ignores_the_chroma_location(tmp_path: Path) -> None:
    scaled, clips = [], []
    for location in ("left", "center"):
        options = {"chroma_sample_location": location}
        path = write(tmp_path / f"{location}.mkv", (48, 64), codec="ffv1", options=options)
        scaled.append(read(path, shorter_side=32)[0].rgb)
        cut([SegmentRow(str(path))], output=tmp_path / location, size=32)
        clips.append(read(next((tmp_path / location).rglob("*.mp4")))[0].rgb)
    np.testing.assert_array_equal(*scaled)
    np.testing.assert_array_equal(*clips)


def test_fields_keep_their_own_colors(tmp_path: Path) -> None:
    yuv = np.full((72, 64), 128, np.uint8)
    blue_difference = yuv[48:60].reshape(24, 32)
    blue_difference[::2] = 200  # the top field
    (frame,) = read(encode(tmp_path / "a.mp4", yuv, [0], "libx264", {"flags": "+ildct", "qp": "1"}))
    is_blue = frame.rgb[:, 0, 2] > 200
    assert is_blue.tolist() == [True, False] * 24


def test_fields_may_share_a_chroma_row(tmp_path: Path) -> None:
    gray = np.full((75, 64), 128, np.uint8)  # 50 rows of luma and 25 of chroma
    (frame,) = read(encode(tmp_path / "a.mkv", gray, [0], "mpeg2video", {"flags": "+ildct"}))
    np.testing.assert_allclose(frame.rgb, np.full((50, 64, 3), 130), atol=2)


@pytest.mark.parametrize("movflags", ["faststart", "frag_keyframe", "frag_keyframe+empty_moov"])
def test_last_frame_of_an_mp4_has_the_stored_duration(tmp_path: Path, movflags: str) -> None:
    assert_ends_at(write_slideshow(tmp_path / "a.mp4", movflags=movflags, use_editlist="0"), 8.04)


def test_copy_of_an_mp4_has_the_stored_duration(tmp_path: Path) -> None:
    cut([SegmentRow(str(write_slideshow(tmp_path / "a.mp4")))], output=tmp_path / "clips", copy=True)
    assert_ends_at(next((tmp_path / "clips").rglob("*.mp4")), 8.04)


def test_default_duration_of_matroska_is_rounded_down(tmp_path: Path) -> None:
    """At 24 fps, the third frame starts at 83 ms, and lasts 41.67 ms."""
    assert_ends_at(write_video(tmp_path / "a.mkv", gray_frames(3), fps=Fraction(24)), 0.124)


def test_aac_in_mp4_keeps_its_end_padding(tmp_path: Path) -> None:
    """16,000 samples need 16 frames of 1,024 samples."""
    with open_video(write_audio(tmp_path / "a.m4a", tones(1), codec="aac")) as video:
        assert len(video.get_audio(16_000)) == 16 * 1024
        assert video.end_seconds == 1.024


def test_each_stream_of_a_playlist_has_its_own_start(tmp_path: Path) -> None:
    path = write_audio(
        tmp_path / "a.m3u8", tones(1), codec="aac", pictures=gray_frames(10), picture_pts=lambda k: k + 10
    )
    with open_source(path) as source:
        assert float(source.frame_track(ReadOptions()).start_seconds) == 0.464  # with the AAC encoder's delay of 64 ms
        assert source.sound_track(ReadOptions()).start_seconds == 0
