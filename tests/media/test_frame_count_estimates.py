"""For files with a missing or wrong duration, the dry run predicts the frame count exactly or closely."""

from collections.abc import Callable
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import Any

import av
import pytest

from support.media.media_files import gray_frames, write_video
from video_features import extract, plan

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]


def trimmed(path: Path, start: int, stop: int) -> Path:
    """Copy a part of a video with B-frames from a keyframe on. An edit list hides the frames before `start`."""
    source = write_video(path.with_name(f"whole {path.name}"), gray_frames(40), b_frames=2)
    options = {"avoid_negative_ts": "disabled", "use_editlist": "1"}
    with av.open(str(source)) as read, av.open(str(path), "w", options=options) as written:
        stream = read.streams.video[0]
        copy = written.add_stream_from_template(stream)
        tick = round(Fraction(1, 25) / Fraction(stream.time_base or 1))
        for packet in read.demux(stream):
            if packet.dts is not None and packet.pts is not None and packet.dts < stop * tick:
                packet.pts, packet.dts, packet.stream = packet.pts - start * tick, packet.dts - start * tick, copy
                written.mux(packet)
    return path


def tape(path: Path) -> Path:
    return write_video(path, gray_frames(10, 576, 720), codec="dvvideo")


WRITE: dict[str, Callable[[Path], Path]] = {
    "tape.dv": tape,
    "tape.avi": tape,
    "trimmed.mp4": partial(trimmed, start=13, stop=30),
    "trimmed.mov": partial(trimmed, start=7, stop=40),
    "cut off.mp4": partial(trimmed, start=0, stop=23),
}
RAW = {"a.h264": "libx264", "a.hevc": "libx265", "a.m4v": "mpeg4", "a.m2v": "mpeg2video"}


@pytest.mark.sample(ci=3)
@pytest.mark.parametrize("name", [*WRITE, *RAW])
def test_dry_run_predicts_the_frame_count(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    video = WRITE[name](path) if name in WRITE else write_video(path, gray_frames(40), codec=RAW[name], b_frames=2)
    settings: dict[str, Any]
    for settings in ({}, {"fps": 5}, {"fps": 25}, {"extraction_total": 3}):
        (outcome,) = extract(video, "colour", device="cpu", **settings)
        assert outcome.features is not None, outcome.reason
        (planned,) = plan(video, "colour", **settings)
        assert abs(planned.frames["colour"] - len(outcome.features)) <= 2 * planned.is_estimate
        assert planned.fps == pytest.approx(25)
