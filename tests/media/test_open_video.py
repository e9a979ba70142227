"""`open_video` returns the frames that PyAV decodes from start to end, in whatever order they are requested."""

from fractions import Fraction

import av
import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from PIL import Image

from support.media.archives import write_archive
from support.media.media_files import make_reproducible, tones, write_audio
from support.media.numbered_frames import numbered, read_index
from video_features import MediaError, Video, open_video

FORMS = {
    "h264.mp4": ("libx264", {"b-adapt": "0"}),
    "open_gop.mp4": ("libx264", {"x264-params": "open-gop=1:b-adapt=0:scenecut=0"}),
    "h264.mkv": ("libx264", {"b-adapt": "0"}),
    "h264.ts": ("libx264", {"b-adapt": "0"}),
    "h264.avi": ("libx264", {"b-adapt": "0"}),
    "hevc.mp4": ("libx265", {"x265-params": "log-level=none", "preset": "ultrafast"}),
    "mpeg4.avi": ("mpeg4", {}),
    "mpeg2.mkv": ("mpeg2video", {}),
    "vp9.webm": ("libvpx-vp9", {"deadline": "realtime"}),
}


def encode(path, durations, *, gop=12, b_frames=2, lost_packets=0):
    codec, options = FORMS[path.name]
    with av.open(str(path), "w") as container:
        options = {**options, "g": str(gop), "bf": str(b_frames)}
        stream = container.add_stream(codec, rate=25, width=64, height=32, options=options)
        make_reproducible(stream)
        packets = []
        for rgb, pts in zip(numbered(len(durations)), np.cumsum([0, *durations[:-1]]), strict=True):
            frame = av.VideoFrame.from_ndarray(rgb, format="rgb24")
            frame.pts, frame.time_base = int(pts), Fraction(1, 25)
            packets += stream.encode(frame)
        container.mux([*packets, *stream.encode()][lost_packets:])
    return path


def decode_sequentially(path):
    with av.open(str(path)) as container:
        return np.stack([frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)])


def numbers(frames):
    return [int(read_index(frame)[0]) for frame in frames]


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    """Frame k shows the number k, at k / 25 s."""
    return encode(tmp_path_factory.mktemp("video") / "h264.mp4", [1] * 100)


def test_frames_by_index_and_by_time(path):
    with open_video(path) as video:
        assert (video.num_frames, video.fps, video.duration_seconds, video.columns) == (100, 25, 4, {})
        assert numbers(video.get_frames_at([70, 3, 70, -1])) == [70, 3, 70, 99]
        assert numbers(video.get_frames_played_at([1, 0.039, 0.04, 3.99])) == [25, 0, 1, 99]
        assert numbers(video) == list(range(100))
        assert video.get_frames_at([]).shape == (0, 32, 64, 3)


def test_range_has_its_own_indices_and_the_times_of_the_file(path):
    with open_video(Video(path, 2, 2.12, columns={"label": "run"})) as video:
        assert numbers(video) == [50, 51, 52]
        assert video.frame_seconds.tolist() == [2, 2.04, 2.08]
        assert (video.start_seconds, video.duration_seconds, video.columns) == (2, 0.12, {"label": "run"})
        assert numbers(video.get_frames_at([1])) == numbers(video.get_frames_played_at([2.05])) == [51]
        with pytest.raises(IndexError, match="no frame at 0 s"):
            video.get_frames_played_at([0])


@pytest.mark.slow
@pytest.mark.parametrize("name", FORMS)
@settings(max_examples=12, deadline=None)
@given(data=st.data(), count=st.integers(8, 160), gop=st.integers(4, 70), b_frames=st.integers(0, 3))
def test_random_access_equals_sequential_decoding(name, tmp_path_factory, data, count, gop, b_frames):
    durations = np.resize(data.draw(st.lists(st.integers(1, 9), min_size=1, max_size=7)), count)
    path = encode(tmp_path_factory.mktemp("video") / name, durations, gop=gop, b_frames=b_frames)
    expected = decode_sequentially(path)
    indices = st.lists(st.integers(0, count - 1), min_size=1, max_size=12)
    with open_video(path) as video:
        assert video.num_frames == count
        for requested in (data.draw(indices), data.draw(indices)):
            np.testing.assert_array_equal(video.get_frames_at(requested), expected[requested])
        seconds = video.frame_seconds
    if path.suffix != ".avi":  # which stores no presentation times
        np.testing.assert_allclose(np.diff(seconds), durations[:-1] / 25)
        first = min(requested)
        with open_video(path, start_seconds=seconds[first]) as video:
            np.testing.assert_array_equal(video.get_frames_played_at(seconds[requested]), expected[requested])
            np.testing.assert_array_equal(list(video), expected[first:])


@pytest.mark.parametrize("name", ["h264.mkv", "mpeg2.mkv"])
def test_packets_without_a_frame_are_not_counted(name, tmp_path):
    path = encode(tmp_path / name, [1] * 60, lost_packets=3)
    expected = decode_sequentially(path)
    with open_video(path) as video:
        assert video.num_frames == len(expected)
        np.testing.assert_array_equal(video.get_frames_at([30, 0]), expected[[30, 0]])


def test_truncated_file_has_no_frame_count(tmp_path):
    path = encode(tmp_path / "h264.mkv", [1] * 200)
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])
    with open_video(path) as video, pytest.raises(MediaError, match="truncated"):
        _ = video.num_frames


def test_every_kind_of_source(path, tmp_path):
    frames = np.stack(numbered(100))
    np.save(tmp_path / "a.npy", frames)
    (tmp_path / "images").mkdir()
    for index, frame in enumerate(frames):
        Image.fromarray(frame).save(tmp_path / "images" / f"{index}.png")
    archives = [write_archive(tmp_path / name, {"a.mp4": path.read_bytes()}) for name in ("a.tar", "a.zip", "a.tar.gz")]
    members = [archive / "a.mp4" for archive in archives]
    for source in (path.read_bytes(), path.as_uri(), frames, tmp_path / "a.npy", tmp_path / "images", *members):
        with open_video(source, source_fps=25, start_seconds=1) as video:
            iterator = iter(video)
            assert numbers([next(iterator)]) == [25]
            assert numbers(video.get_frames_at([60, 2])) == [85, 27]
            assert numbers(iterator) == list(range(26, 100))


def test_colors_follow_the_tag(tmp_path):
    with av.open(str(tmp_path / "red.mp4"), "w") as container:
        stream = container.add_stream("libx264", width=16, height=16, options={"colorspace": "bt709", "qp": "0"})
        planes = np.repeat(np.uint8([63, 102, 240]), [256, 64, 64]).reshape(24, 16)  # pure red in ITU-R BT.709
        container.mux([*stream.encode(av.VideoFrame.from_ndarray(planes, format="yuv420p")), *stream.encode()])
    with open_video(tmp_path / "red.mp4") as video:
        np.testing.assert_allclose(video.get_frames_at([0])[0, 8, 8], [255, 0, 0], atol=3)
    with open_video(tmp_path / "red.mp4", colors="bt601") as video:
        np.testing.assert_allclose(video.get_frames_at([0])[0, 8, 8], [233, 0, 2], atol=3)


def test_audio_of_a_range(tmp_path):
    samples = tones(2, channels=2)
    with open_video(write_audio(tmp_path / "a.wav", samples), start_seconds=0.5, end_seconds=1.5) as video:
        np.testing.assert_allclose(video.get_audio(16_000), samples[8000:24_000].mean(1) / 32768, atol=1e-6)
        assert video.get_audio(8000).shape == (8000,)
        assert video.duration_seconds == 1


def test_late_audio_stays_aligned_with_the_frames(tmp_path):
    samples = tones(1)
    path = write_audio(tmp_path / "a.mkv", samples, pts=lambda k: k + 8000, pictures=numbered(40))
    with open_video(path) as video:
        np.testing.assert_array_equal(video.get_audio(16_000), np.pad(samples[:, 0], (8000, 0)) / 32768)


def test_request_beyond_the_memory_limit_decodes_nothing(path, monkeypatch):
    monkeypatch.delattr("video_features.media.containers.media_file.MediaFile.samples")
    with open_video(path, memory_limit="1MB") as video, pytest.raises(MediaError, match=r"200 frames .* 1\.2 MB"):
        video.get_frames_at([0] * 200)


def test_invalid_requests(path):
    with open_video(path) as video:
        for indices, error in (([100], IndexError), ([-101], IndexError), ([1.5], TypeError), ([True], TypeError)):
            with pytest.raises(error):
                video.get_frames_at(indices)
        for seconds in (4, -1, np.nan):
            with pytest.raises(IndexError):
                video.get_frames_played_at([seconds])
        with pytest.raises(MediaError, match="no audio"):
            video.get_audio(16_000)
        with pytest.raises(RuntimeError, match="another iteration"):
            list(zip(video, video, strict=True))
    with pytest.raises(ValueError, match="closed"):
        video.get_frames_at([0])
    with open_video(path, start_seconds=9) as video, pytest.raises(MediaError, match="no video from 9 s on"):
        list(video)
