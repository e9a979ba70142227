"""AVI stores no presentation times. Its frames still get the times at which they were encoded."""

from fractions import Fraction
from pathlib import Path

import av
import pytest

import video_features as vf
from support.media.media_files import gray_frames, write_video
from video_features.media import open_source

FPS = Fraction(10)


def read_ticks(path: Path) -> list[Fraction]:
    with open_source(path) as source:
        return [frame.seconds * FPS for _, frame in source.samples({source.video})]


@pytest.mark.parametrize("count", [2, 21])
@pytest.mark.parametrize("b_frames", [0, 1, 3])
def test_h264_in_avi_and_in_its_copy(b_frames: int, count: int, tmp_path: Path) -> None:
    path = write_video(tmp_path / "a.avi", gray_frames(count), fps=FPS, b_frames=b_frames)
    assert read_ticks(path) == list(range(count))
    with av.open(str(path)) as source, av.open(str(tmp_path / "copy.mp4"), "w") as copy:
        stream = copy.add_stream_from_template(source.streams.video[0])
        for packet in source.demux():
            if packet.size:
                packet.pts, packet.stream = packet.dts, stream
                copy.mux(packet)
    assert read_ticks(tmp_path / "copy.mp4") == list(range(count))


def test_h264_without_reordering_keeps_its_gaps(tmp_path: Path, installed_families: None) -> None:
    ticks = [0, 20, 40, 70, 90, 110]
    with av.open(str(tmp_path / "a.avi"), "w") as file:
        stream = file.add_stream("libx264", rate=FPS, width=64, height=48, options={"bf": "0", "g": "1"})
        for tick, rgb in zip(ticks, gray_frames(6), strict=True):
            frame = av.VideoFrame.from_ndarray(rgb)
            frame.pts = tick
            file.mux(stream.encode(frame))
        file.mux(stream.encode())
    assert read_ticks(tmp_path / "a.avi") == ticks
    keyframes = vf.load("colour", keyframes=True, device="cpu", runtime="torch").extract(tmp_path / "a.avi")
    assert keyframes.start_seconds * 10 == pytest.approx(ticks)
