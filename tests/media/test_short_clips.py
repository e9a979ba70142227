"""A short clip that must be decoded for its timestamps is decoded only once, and a long video is not kept in memory."""

from collections import deque

import av
import numpy as np
import pytest
import torch
from av.video.reformatter import VideoReformatter

from support.media.media_files import write_video
from support.media.numbered_frames import numbered, read_index
from video_features import extract, load, open_video
from video_features.media.containers.file_track import FileTrack
from video_features.media.rendering.frame_converter import to_rgb_bt601
from video_features.media.video.kept_frames import RecordingDecoder, ReplayingDecoder
from video_features.models.base import VideoModel
from video_features.runtimes.memory_budget import get_memory_budget

COUNT = 40
MIDDLES = [4, 14, 24, 34]  # the last frame before the middle of each quarter


@pytest.fixture
def clip(tmp_path):
    return write_video(tmp_path / "a.avi", numbered(COUNT), codec="libvpx")  # a packet may yield no frame


@pytest.fixture
def decoded(monkeypatch):
    """The distinct frames that FFmpeg has returned, by their IDs."""
    found = {}
    decode_packet = FileTrack._decode_packet

    def spy(self, packet):
        for frame in decode_packet(self, packet):
            found[id(frame)] = frame
            yield frame

    monkeypatch.setattr(FileTrack, "_decode_packet", spy)
    return found


def extract_numbers(path, **run_settings):
    def transform(image):
        return np.float32(read_index(np.asarray(image))).reshape(1)

    (outcome,) = extract(path, torch.nn.Flatten(), transform=transform, extraction_total=4, **run_settings)
    return outcome.features.embeddings.ravel().tolist()


@pytest.mark.parametrize(("name", "codec"), [("a.avi", "libvpx"), ("a.webm", "libvpx")])
def test_short_clip_is_decoded_once(name, codec, tmp_path, decoded):
    assert extract_numbers(write_video(tmp_path / name, numbered(COUNT), codec=codec)) == MIDDLES
    assert len(decoded) == COUNT


def test_video_beyond_its_share_of_the_memory_limit_is_decoded_again(clip, decoded, monkeypatch):
    monkeypatch.setattr(get_memory_budget(), "limit", get_memory_budget().limit)  # restores it after the test
    assert extract_numbers(clip, memory_limit="1MB") == MIDDLES
    assert len(decoded) == 2 * COUNT


def test_video_model_decodes_a_short_clip_once(tmp_path, decoded, monkeypatch):
    clip = write_video(tmp_path / "a.avi", numbered(200), codec="mpeg4")  # long enough to seek in
    monkeypatch.setattr("video_features.media.seeking.regular_packets.FORMATS", set())

    class Numbers(VideoModel):
        name = "numbers"

        def read(self, video):
            return video.get_frames_at([150, 170, video.num_frames - 1])

        def compute(self, model, frames):
            return np.float32([read_index(frame) for frame in frames]).ravel()

    assert load(Numbers).extract(clip).embeddings.ravel().tolist() == [150, 170, 199]
    assert len(decoded) == 200


def test_video_of_unknown_length_is_not_kept(tmp_path, decoded):
    path = write_video(tmp_path / "a.webm", numbered(COUNT), codec="libvpx", options={"live": "1"})
    assert extract_numbers(path) == MIDDLES
    assert len(decoded) == 2 * COUNT


@pytest.mark.parametrize("format", ["yuv420p", "bayer_rggb8"])
def test_small_frame_has_the_pixels_of_a_plain_conversion(format):
    noise = np.random.default_rng(0).integers(0, 256, (48, 64), np.uint8)
    frame = av.VideoFrame.from_ndarray(noise, format=format)
    converted = to_rgb_bt601(frame, VideoReformatter())
    np.testing.assert_array_equal(converted.to_ndarray(), frame.to_ndarray(format="rgb24", threads=0))


def test_open_video_keeps_no_frames_because_a_dataset_may_hold_many_readers(clip, decoded):
    with open_video(clip) as video:
        assert len(list(video)) == COUNT
    assert len(decoded) == 2 * COUNT


def record(path, *, num_packets, max_frames):
    calls = deque()
    with av.open(str(path)) as container:
        decoder = RecordingDecoder(container.streams.video[0].codec_context, calls, max_frames)
        for packet in [*list(container.demux())[:num_packets], None]:
            decoder.decode(packet)
    return calls


def test_frames_are_dropped_if_there_are_more_than_the_header_declares(clip):
    assert sum(len(call.frames) for call in record(clip, num_packets=COUNT, max_frames=COUNT)) == COUNT
    assert not record(clip, num_packets=COUNT, max_frames=COUNT - 1)


def test_decoding_continues_after_the_kept_frames_of_a_file_that_has_grown(clip):
    with av.open(str(clip)) as container:
        expected = [frame.to_ndarray() for frame in container.decode()]
    with av.open(str(clip)) as container:
        calls = record(clip, num_packets=17, max_frames=COUNT)
        decoder = ReplayingDecoder(container.streams.video[0].codec_context, calls)
        replayed = [frame.to_ndarray() for packet in container.demux() for frame in decoder.decode(packet)]
    np.testing.assert_array_equal(replayed, expected)


def test_end_of_an_mp4_is_probed_once(tmp_path, monkeypatch):
    path = write_video(tmp_path / "a.mp4", numbered(COUNT), b_frames=2)
    opened = []
    open_file = av.open

    def spy(file, **options):
        opened.append(options)
        return open_file(file, **options)

    monkeypatch.setattr(av, "open", spy)
    assert extract_numbers(path) == MIDDLES
    assert len(opened) <= 4  # the header, the end, the packet index and the frames
    assert sum("skip_frame" in options.get("options", {}) for options in opened) == 1  # the end needs no decoding
