"""Unused frames of an AVI file are not decoded if its packets prove the frame times."""

from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import pytest
import torch

from support.media.encoded_videos import COUNT, written
from support.media.media_files import write_video
from support.media.numbered_frames import numbered, read_index
from support.models.identity_extractors import extracted, frames
from video_features import MediaError, load
from video_features.media import open_source
from video_features.media.containers.file_track import FileTrack
from video_features.media.seeking import regular_packets
from video_features.media.seeking.sparse_decoding import _SparseReader
from video_features.media.timeline.segments import Segment
from video_features.models.base import ClipModel
from video_features.weights import Weights

MPEG4 = {"codec": "mpeg4", "b_frames": 0}
REGULAR = {
    "mpeg4": MPEG4,
    "b_frames": {"codec": "mpeg4", "b_frames": 2},
    "h264": {"b_frames": 0},
    "h264_with_b_frames": {},
    "mjpeg": {"codec": "mjpeg", "b_frames": None, "pix_fmt": "yuvj420p"},
    "divx3": {"codec": "msmpeg4", "b_frames": None},
}
DOUBTFUL = {
    "interlaced": {"codec": "mpeg4", "b_frames": 2, "options": {"flags": "+ildct+ilme"}},
    "repeated_frames": {**MPEG4, "pts": lambda k: k + k // 10},
    "repeat_among_b_frames": {"codec": "mpeg4", "b_frames": 2, "pts": lambda k: k + k // 50},
}


class Numbers(ClipModel):
    name = "numbers"
    clip_length = 4
    dimension = 4
    weights = Weights(path=Path(__file__))

    @staticmethod
    def transform(rgb):
        return read_index(rgb).reshape(1, 1, 1)

    def build_model(self, checkpoint):
        return torch.nn.Flatten()


@pytest.fixture
def decoded(monkeypatch):
    """The frames that FFmpeg has returned, in full and in sparse passes."""
    found = []

    def record(decode):
        def spy(*arguments):
            for frame in decode(*arguments):
                found.append(frame)
                yield frame

        return spy

    monkeypatch.setattr(FileTrack, "_decode_packet", record(FileTrack._decode_packet))
    monkeypatch.setattr(_SparseReader, "_decode_packets", record(_SparseReader._decode_packets))
    return found


def test_four_frames_decode_a_fraction_of_the_video(tmp_path, decoded):
    path = write_video(tmp_path / "a.avi", numbered(240), codec="mpeg4")
    (features,) = extracted(path, None, frames(tmp_path, extraction_total=4))
    assert [read_index(row.reshape(32, 64, 3)).item() for row in features.embeddings] == [29, 89, 149, 209]
    assert len(decoded) < 80


@pytest.mark.parametrize("settings", [{"frame_step": 33}, {"extraction_total": 4, "sampling": "linspace"}])
@pytest.mark.parametrize("kind", REGULAR)
def test_frames_and_times_equal_those_of_a_plain_loop(kind, settings, tmp_path, decoded):
    path = written(tmp_path / "a.avi", **REGULAR[kind])
    with av.open(str(path)) as container:
        pixels = [frame.to_ndarray(format="rgb24").ravel() for frame in container.decode()]
    (features,) = extracted(path, None, frames(tmp_path, **settings))
    delay = 1 if kind == "b_frames" else 0
    np.testing.assert_array_equal(features.embeddings, pixels[::33])
    assert features.start_seconds.tolist() == [(index + delay) / 25 for index in (0, 33, 66, 99)]
    assert features.warnings == ()
    assert len(decoded) < COUNT * 2 // 3


@pytest.mark.parametrize("kind", DOUBTFUL)
def test_doubtful_file_is_decoded_whole(kind, tmp_path, decoded):
    extracted(written(tmp_path / "a.avi", **DOUBTFUL[kind]), None, frames(tmp_path, extraction_fps=1))
    assert len(decoded) == COUNT


def test_file_with_a_placeholder_packet_has_no_index(tmp_path):
    plain = written(tmp_path / "plain.avi", **MPEG4)
    with av.open(str(plain)) as source, av.open(str(tmp_path / "a.avi"), "w") as target:
        stream = target.add_stream_from_template(source.streams[0])
        stream.time_base = Fraction(1, 25)
        for index, original in enumerate(list(source.demux())[:COUNT]):
            packet = av.Packet(b"\x7f" if index == 55 else bytes(original))  # as Xvid writes while it delays a frame
            packet.stream, packet.time_base, packet.is_keyframe = stream, stream.time_base, original.is_keyframe
            packet.pts = packet.dts = index
            target.mux(packet)
    with open_source(plain) as intact, open_source(tmp_path / "a.avi") as doubtful:
        assert regular_packets.get_regular_index(intact.video) is not None
        assert regular_packets.get_regular_index(doubtful.video) is None


def test_truncated_file_fails(tmp_path):
    path = written(tmp_path / "a.avi", **MPEG4)
    path.write_bytes(path.read_bytes()[: path.stat().st_size * 2 // 3])
    with pytest.raises(MediaError, match="truncated: it ends at"):
        extracted(path, None, frames(tmp_path, extraction_total=4))


def test_last_step_ends_with_the_last_frame_of_a_range(tmp_path):
    path = written(tmp_path / "a.avi", **MPEG4)
    rounded = Segment(Fraction(0), Fraction("3.4405"))  # frame 86 starts at 3.44 s
    (features,) = extracted(path, rounded, frames(tmp_path, frame_step=70))
    assert features.end_seconds.tolist() == [2.8, 3.44]


def test_short_range_high_rate_and_first_clip_do_not_index_the_file(tmp_path, monkeypatch):
    path = write_video(tmp_path / "a.avi", numbered(240), codec="mpeg4")
    monkeypatch.setattr(regular_packets, "scan_packets", lambda track: pytest.fail("all packets were read"))
    (features,) = extracted(path, Segment(Fraction(4), Fraction("4.8")), frames(tmp_path, frame_step=10))
    assert features.start_seconds.tolist() == [4, 4.4]
    assert len(extracted(path, None, frames(tmp_path, frame_step=4))[0]) == 60
    extractor = load(Numbers, frame_step=10, first_clip=True)
    assert extractor.extract(path).embeddings.tolist() == [[0, 10, 20, 30]]
