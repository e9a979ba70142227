"""Frames damaged by packet loss are counted, dropped or rejected. A recording that was merely cut has none."""

from contextlib import suppress
from fractions import Fraction
from itertools import pairwise
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.media.packet_loss import CODECS, DAMAGED_FRAMES, lossy, packets
from support.warning_lists import assert_warnings
from video_features import MediaError, load
from video_features.media import Frame, ReadOptions, iter_samples, open_source
from video_features.media.timeline.segments import Segment

HEADERS = 3  # packets at the start of a file that describe it
FPS = 25


def decoded(path: Path) -> list[tuple[Fraction, bool]]:
    """Return each frame's start and whether single-threaded FFmpeg marks it (for HEVC, its packet) as corrupt."""
    with av.open(str(path)) as container:
        stream = container.streams.video[0]
        stream.codec_context.thread_count = 1
        start = Fraction(container.start_time or 0, av.time_base)
        frames: list[Any] = []
        incomplete = set()
        for packet in container.demux(stream):
            incomplete |= {packet.pts} if packet.is_corrupt and stream.codec_context.name == "hevc" else set()
            with suppress(av.error.InvalidDataError):
                frames += packet.decode()
        return [(frame.pts * frame.time_base - start, frame.is_corrupt or frame.pts in incomplete) for frame in frames]


def read(path: Path, segment: Segment | None = None, **options: Any) -> tuple[list[Frame], tuple[str, ...]]:
    with open_source(path, segment=segment) as source:
        return list(iter_samples(source, source.frame_track(ReadOptions(**options)))), source.warnings.texts()


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize(("codec", "suffix"), [*((codec, ".ts") for codec in CODECS), ("h264", ".mkv")])
def test_damaged_frames_are_kept_dropped_or_rejected(tmp_path: Path, codec: str, suffix: str) -> None:
    path = lossy(tmp_path / "a", codec=codec, suffix=suffix)
    expected = decoded(path)
    damaged = [seconds for seconds, is_damaged in expected if is_damaged]
    assert len(damaged) == len(DAMAGED_FRAMES)
    if codec != "hevc":  # FFmpeg's parser marks the packet before the incomplete one
        assert damaged == [Fraction(frame, FPS) for frame in DAMAGED_FRAMES]
    place = f"the first at {float(damaged[0]):g} s"

    frames, warnings = read(path)
    assert [frame.seconds for frame in frames] == [seconds for seconds, _ in expected]
    assert any(f"{len(damaged)} frames of the video are damaged, {place}" in text for text in warnings), warnings
    again, _ = read(path)  # threads would fill the holes differently each time
    assert all(np.array_equal(one.rgb, other.rgb) for one, other in zip(frames, again, strict=True))

    kept, warnings = read(path, damaged="drop")
    assert [frame.seconds for frame in kept] == [seconds for seconds, is_damaged in expected if not is_damaged]
    assert all(frame.end_seconds == following.seconds for frame, following in pairwise(kept))
    assert kept[-1].end_seconds == frames[-1].end_seconds
    video_frames = {frame.seconds: frame.rgb for frame in frames}
    assert all(np.array_equal(frame.rgb, video_frames[frame.seconds]) for frame in kept)
    assert any(f"{len(damaged)} frames" in text and "the previous frame is used" in text for text in warnings)

    with pytest.raises(MediaError, match=rf"the frame at {float(damaged[0]):g} s is damaged"):
        read(path, damaged="fail")


@pytest.mark.parametrize("damaged", ["keep", "drop"])
def test_low_rates_and_segments_match_a_full_decode(tmp_path: Path, damaged: str, installed_families: None) -> None:
    path = lossy(tmp_path / "a", frames=(21, 53), suffix=".mkv")  # 4 fps samples both
    whole, _ = read(path, damaged=damaged)
    assert len(whole) == (98 if damaged == "drop" else 100)
    slow = load("colour", device="cpu", damaged=damaged, fps=4)
    for start, features in ((None, slow.extract(path)), (2, slow.extract(path, start_seconds=2, end_seconds=3))):
        assert len(features) == (16 if start is None else 4)
        for seconds, embedding in zip(features.start_seconds, features.values["colour"], strict=True):
            # FFmpeg's fps filter rounds times to the nearest tick of the rate
            displayed = [frame for frame in whole if round(frame.seconds * 4 + Fraction(1, 10**6)) <= seconds * 4][-1]
            assert np.allclose(embedding[:3], displayed.rgb.mean((0, 1)), atol=0.01), seconds


def test_segment_starting_on_a_damaged_frame_uses_the_previous_frame(tmp_path: Path) -> None:
    path = lossy(tmp_path / "a", suffix=".mkv")
    whole, _ = read(path, damaged="drop")
    for start in (Fraction(DAMAGED_FRAMES[0], FPS), Fraction(DAMAGED_FRAMES[-1], FPS)):
        expected = [frame for frame in whole if frame.end_seconds > start]
        part, _ = read(path, Segment(start), damaged="drop")
        assert expected[0].seconds < start
        for frame, other in zip(part[-len(expected) :], expected, strict=True):
            assert (frame.seconds, frame.end_seconds) == (other.seconds, other.end_seconds)
            assert np.array_equal(frame.rgb, other.rgb)


def test_damage_outside_the_segment_is_ignored(tmp_path: Path) -> None:
    path = lossy(tmp_path / "a", frames=[44])
    assert [seconds for seconds, is_damaged in decoded(path) if is_damaged] == [Fraction(44, FPS)]
    before = Segment(Fraction(0), Fraction(44, FPS))
    with open_source(path, segment=before) as source:
        tracks = {source.frame_track(ReadOptions(damaged="fail"))}
        for _, sample in source.samples(tracks):
            assert isinstance(sample, Frame)
            if before.ends_by(sample.end_seconds):
                tracks.clear()
        assert not source.warnings.texts()


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("codec", CODECS)
@pytest.mark.parametrize("cut", [(0.1, 0.9), (0.35, 0.71), (0.2, 1), (0, 0.83)])
def test_recording_cut_at_either_end_is_not_damaged(tmp_path: Path, codec: str, cut: tuple[float, float]) -> None:
    path = tmp_path / "a.ts"
    found = packets(path, codec)
    start, stop = (round(share * len(found)) for share in cut)
    path.write_bytes(b"".join([*found[:HEADERS], *found[max(HEADERS, start) : stop]]))
    frames, warnings = read(path, damaged="fail")
    assert len(frames) > 10
    if warnings:  # the frames before the first keyframe may not be decodable
        assert_warnings(warnings, "packets produced no frame")
