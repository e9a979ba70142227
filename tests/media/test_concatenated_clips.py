"""Segments and low rates match a full decode if parameter sets change mid-video or every packet is flagged as key."""

from collections.abc import Callable
from fractions import Fraction
from functools import cache, partial
from pathlib import Path

import numpy as np
import pytest

from support.media.encoded_videos import moving
from support.media.joined_clips import Clip, clip, join_in_file, join_in_stream
from support.media.media_files import write_video
from video_features import MediaError
from video_features.media import Frame, FramePredicate, iter_frames, open_source
from video_features.media.timeline.segments import Segment

pytestmark = pytest.mark.slow


@cache
def small() -> Clip:
    return clip(moving(40))


def larger() -> Clip:
    return clip(rgb.repeat(2, 0).repeat(2, 1) for rgb in moving(80)[40:])


def coarser() -> Clip:  # of the same size, so that the wrong header shows only in the frames
    return clip(moving(80)[40:], qp=35)


def without_keyframes(path: Path, codec: str, b_frames: int = 0) -> Path:
    """Write an MP4 whose list of keyframes is hidden. Without one, every frame counts as a keyframe."""
    write_video(path, moving(80), codec=codec, b_frames=b_frames)
    path.write_bytes(path.read_bytes().replace(b"stss", b"free"))
    return path


FILES: dict[str, Callable[[Path], Path]] = {
    "descriptions.mp4": lambda path: join_in_file(path, small(), larger()),
    "descriptions_of_one_size.mp4": lambda path: join_in_file(path, small(), coarser()),
    "three_descriptions.mp4": lambda path: join_in_file(path, small(), larger(), small()),
    "once.mkv": lambda path: join_in_stream(path, small(), larger()),
    "once.mp4": lambda path: join_in_stream(path, small(), coarser()),
    "once_of_one_size.mkv": lambda path: join_in_stream(path, small(), coarser()),
    "repeated.mkv": lambda path: join_in_stream(path, small(), larger(), repeats=True),
    "h264.mp4": partial(without_keyframes, codec="libx264"),
    "reordered.mp4": partial(without_keyframes, codec="libx264", b_frames=2),
    "mpeg4.mp4": partial(without_keyframes, codec="mpeg4"),
    "vp9.mp4": partial(without_keyframes, codec="libvpx-vp9"),
}


def shown(path: Path, segment: Segment | None = None, wants: FramePredicate | None = None) -> dict[Fraction, Frame]:
    """Return {start: frame} for the decoded frames, up to the end of the segment."""
    with open_source(path, segment=segment) as source:
        tracks, found = {source.video}, {}
        for _, frame in source.samples(tracks, wants):
            assert isinstance(frame, Frame), frame
            if frame.size is not None:  # else it is a placeholder for skipped frames
                found[frame.seconds] = frame
                assert frame.rgb is not None
            if segment is not None and segment.ends_by(frame.end_seconds):
                tracks.clear()
        return found


@pytest.mark.sample(ci=3)
@pytest.mark.parametrize("name", FILES)
def test_segments_and_low_rates_match_a_full_decode(tmp_path: Path, name: str) -> None:
    path = FILES[name](tmp_path / name)
    whole, frames = shown(path), moving(80)
    assert [float(seconds * 25) for seconds in whole] == list(range(len(whole)))
    for k, frame in enumerate(whole.values()):
        step = frame.rgb.shape[0] // 48
        assert np.abs(np.subtract(frame.rgb[::step, ::step], frames[k % 80], dtype=int)).mean() < 30, k
    for start in (Fraction("0.7"), Fraction("1.58"), Fraction("1.7"), Fraction("2.9")):
        segment = Segment(start, start + Fraction(1, 5))
        part = shown(path, segment)
        assert {seconds for seconds in whole if start <= seconds < start + Fraction(1, 5)} <= set(part)
        assert all(np.array_equal(frame.rgb, whole[seconds].rgb) for seconds, frame in part.items())
    ticks = [Fraction(k, 2) for k in range(7)]
    wanted = shown(path, wants=lambda start, end: any(start <= tick < end for tick in ticks))
    assert {max(s for s in whole if s <= tick) for tick in ticks} <= set(wanted)
    assert all(np.array_equal(frame.rgb, whole[seconds].rgb) for seconds, frame in wanted.items())


def test_encrypted_second_clip_fails_only_from_its_start(tmp_path: Path) -> None:
    path = join_in_file(tmp_path / "a.mp4", small(), coarser(), encrypted=1)
    assert len(shown(path, Segment(Fraction("0.5"), Fraction("1.5")))) >= 25
    with open_source(path) as source, pytest.raises(MediaError, match=r"encrypted from 1\.60 s on \(cenc\)"):
        list(iter_frames(source))
