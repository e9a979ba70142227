"""`open_video` returns the frames that PyAV decodes from start to end, in whatever order they are requested."""

from collections import Counter
from fractions import Fraction

import av
import numpy as np
import pytest
import soxr
from hypothesis import given, settings
from hypothesis import strategies as st
from PIL import Image

from support.media.archives import write_archive
from support.media.corpus import remux
from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import make_reproducible, tones, write_audio, write_video
from support.media.numbered_frames import numbered, read_index
from video_features import MediaError, Video, open_video
from video_features.media.audio.audio_track import AudioFileTrack

FORMS = {
    "h264.mp4": ("libx264", {}),
    "open_gop.mp4": ("libx264", {"x264-params": "open-gop=1:b-adapt=0:scenecut=0"}),
    "h264.mkv": ("libx264", {}),
    "h264.ts": ("libx264", {}),
    "h264.avi": ("libx264", {}),
    "hevc.mp4": ("libx265", {"x265-params": "log-level=none", "preset": "ultrafast"}),
    "mpeg4.avi": ("mpeg4", {}),
    "mpeg2.mkv": ("mpeg2video", {}),
    "vp9.webm": ("libvpx-vp9", {"deadline": "realtime"}),
}


def encode(path, durations, *, gop=12, b_frames=2, lost_packets=0, **other_options):
    codec, options = FORMS[path.name]
    with av.open(str(path), "w") as container:
        options = {**options, **other_options, "g": str(gop), "bf": str(b_frames)}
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
@pytest.mark.sample(ci=3)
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


def test_truncated_file_has_only_its_intact_range(tmp_path):
    path = encode(tmp_path / "h264.mkv", [1] * 200)
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])
    with open_video(path) as video, pytest.raises(MediaError, match="truncated"):
        _ = video.num_frames
    with open_video(path, start_seconds=0.4, end_seconds=1) as video:
        assert (numbers(video), video.fps) == (list(range(10, 25)), 25)


@pytest.fixture
def lost_keyframe(tmp_path):
    whole = encode(tmp_path / "h264.mp4", [1] * 90, gop=30, b_frames=0, sc_threshold="0")
    return remux(whole, tmp_path / "lost.mp4", lambda k, packet: k != 30)


def test_frames_that_a_lost_packet_takes_along_are_not_counted(lost_keyframe, caplog):
    expected = decode_sequentially(lost_keyframe)
    with open_video(lost_keyframe) as video:
        assert video.num_frames == len(expected) < 89
        np.testing.assert_array_equal(video.get_frames_at([70, 31]), expected[[70, 31]])
    assert f"{(89 - len(expected)) / 25:.2f} s of the video cannot be decoded" in caplog.text


def test_index_that_proves_wrong_while_reading_is_replaced(lost_keyframe, monkeypatch, caplog):
    monkeypatch.setattr("video_features.media.seeking.frame_locator.MAX_CHECKED_HOLES", 0)
    expected = decode_sequentially(lost_keyframe)
    with open_video(lost_keyframe) as video:
        np.testing.assert_array_equal(list(video), expected)
        assert video.num_frames == len(expected)
    with open_video(lost_keyframe) as video:
        np.testing.assert_array_equal(video.get_frames_at([31, -1]), expected[[31, -1]])
    assert "num_frames and the indices of the frames have changed" in caplog.text


@pytest.mark.slow
def test_packed_b_frames_in_matroska(path, tmp_path):
    if b"libxvid" not in ffmpeg("-encoders"):
        pytest.skip("this ffmpeg is built without libxvid")
    ffmpeg("-i", path, "-c:v libxvid -bf 2 -q:v 2", tmp_path / "a.avi")
    ffmpeg("-fflags +genpts -i", tmp_path / "a.avi", "-c copy", tmp_path / "a.mkv")
    expected = decode_sequentially(tmp_path / "a.mkv")
    with open_video(tmp_path / "a.mkv") as video:
        assert video.num_frames == len(expected)
        np.testing.assert_array_equal(video.get_frames_at([70, 3, -1]), expected[[70, 3, -1]])
        start = video.frame_seconds[50]
    with open_video(tmp_path / "a.mkv", start_seconds=start) as video:
        np.testing.assert_array_equal(list(video), expected[50:])


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("name", ["a.mp4", "a.mkv"])
@pytest.mark.parametrize("fps", [Fraction(30), Fraction(30_000, 1001), Fraction(240), Fraction(3, 10)])
def test_rounded_time_means_the_frame_that_it_was_computed_from(name, fps, tmp_path):
    indices = np.arange(40)
    with open_video(write_video(tmp_path / name, numbered(40), fps=fps)) as video:
        for seconds in (indices / float(fps), (indices + 0.5) / float(fps)):
            for times in (seconds, seconds.astype(np.float32).tolist()):
                assert numbers(video.get_frames_played_at(times)) == indices.tolist()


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
        np.testing.assert_array_equal(video.get_audio(16_000, mono=False), samples[8000:24_000].T / 32768)
        resampled = soxr.resample(samples / 32768, 16_000, 8000)
        np.testing.assert_allclose(video.get_audio(8000, mono=False), resampled[4000:12_000].T, atol=1e-5)
        assert video.duration_seconds == 1


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize(
    ("name", "codec"),
    [("a.m4a", "alac"), ("a.mka", "libmp3lame"), ("a.wav", "pcm_s16le"), ("a.mp3", "libmp3lame"), ("a.ts", "mp2")],
)
def test_late_audio_range_is_exact_and_decodes_few_packets(name, codec, tmp_path, monkeypatch):
    path = write_audio(tmp_path / name, tones(12, rate=44_100), rate=44_100, codec=codec)
    with av.open(str(path)) as container:
        decoded = np.concatenate([frame.to_ndarray()[0] for frame in container.decode(audio=0)])
    full_scale = 1 if decoded.dtype == np.float32 else -float(np.iinfo(decoded.dtype).min)
    expected = soxr.resample(decoded / full_scale, 44_100, 16_000)
    counts = Counter()
    decode = AudioFileTrack.decode

    def count_and_decode(track, packet):
        counts[start] += 1
        return decode(track, packet)

    monkeypatch.setattr(AudioFileTrack, "decode", count_and_decode)
    for start in (0, 9):
        with open_video(path, start_seconds=start, end_seconds=start + 2) as video:
            np.testing.assert_allclose(video.get_audio(16_000), expected[start * 16_000 :][:32_000], atol=1e-4)
    assert 0 < counts[9] < 1.5 * counts[0]


@pytest.mark.parametrize(
    ("name", "rate", "options"),
    [
        ("long_bit_reservoir.mp3", 24_000, "-ac 2 -q:a 5 -af volume=0:enable=lt(t\\,5)"),
        ("interpolated_timestamps.ts", 44_100, "-c:a ac3"),
    ],
)
def test_late_audio_range_equals_a_full_decode(name, rate, options, tmp_path):
    ffmpeg(f"-f lavfi -i sine=1000:d=7:r={rate}", options, tmp_path / name)
    with av.open(str(tmp_path / name)) as container:
        expected = np.concatenate([frame.to_ndarray()[0] for frame in container.decode(audio=0)])
    for tenths in range(50, 54):
        with open_video(tmp_path / name, start_seconds=tenths / 10) as video:
            samples = video.get_audio(rate, mono=False)[0]
        np.testing.assert_allclose(samples, expected[rate * tenths // 10 :], atol=1e-3)


@pytest.mark.slow
def test_late_audio_range_of_ogg_vorbis_with_short_blocks(tmp_path):
    clicks = tones(4, rate=44_100)
    clicks[::4000] = -32_000  # each click makes the encoder switch to short blocks
    ffmpeg("-i", write_audio(tmp_path / "a.wav", clicks, rate=44_100), "-c:a libvorbis", tmp_path / "a.ogg")
    with av.open(str(tmp_path / "a.ogg")) as container:
        expected = np.concatenate([frame.to_ndarray()[0] for frame in container.decode(audio=0)])
    for centiseconds in range(300, 312):
        with open_video(tmp_path / "a.ogg", start_seconds=centiseconds / 100) as video:
            np.testing.assert_array_equal(video.get_audio(44_100), expected[441 * centiseconds :])


@pytest.mark.parametrize(("suffix", "codec"), [(".ts", "mp2"), (".aac", "aac")])
def test_late_audio_range_of_concatenated_files(suffix, codec, tmp_path):
    path = tmp_path / f"a{suffix}"
    parts = [
        write_audio(path, tones(seconds, rate=rate), rate=rate, codec=codec).read_bytes()
        for seconds, rate in ((1, 16_000), (1, 24_000), (5, 16_000))
    ]
    path.write_bytes(b"".join(parts))
    with open_video(path) as whole, open_video(path, start_seconds=4, end_seconds=5) as late:
        np.testing.assert_array_equal(late.get_audio(8000), whole.get_audio(8000)[32_000:40_000])


@pytest.mark.parametrize("delay", [160, 8000])
def test_late_audio_stays_aligned_with_the_frames(delay, tmp_path):
    samples = tones(1)
    path = write_audio(tmp_path / "a.mkv", samples, pts=lambda k: k + delay, pictures=numbered(40))
    with open_video(path) as video:
        np.testing.assert_array_equal(video.get_audio(16_000), np.pad(samples[:, 0], (delay, 0)) / 32768)


def test_request_beyond_the_memory_limit_is_refused(path):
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
