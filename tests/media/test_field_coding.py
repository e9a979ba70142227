"""Interlaced video: two fields give one frame, even if they are coded and stored as separate packets."""

from collections.abc import Callable
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.media.interlaced import SIDE, h264, mpeg2
from support.media.media_files import tones
from video_features import Features, Video, extract, plan

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]

COUNT = 39
LEVELS = [20 + 5 * k for k in range(COUNT)]
MIXED = range(10, 20)  # frames whose fields are coded together


def fields(path: Path, *, field_seconds: Fraction = Fraction(1, 50), has_audio: bool = False, **options: Any) -> Path:
    """Write H.264 frames, most of them as two packets. Raw H.264 has no timestamps."""
    packets = h264(LEVELS, **options)
    raw = path.with_suffix(".h264")
    raw.write_bytes(b"".join(packets))
    if path == raw:
        return path
    with av.open(str(raw)) as source, av.open(str(path), "w") as container:
        stream = container.add_stream_from_template(source.streams.video[0])
        audio = container.add_stream("mp2", rate=48_000, layout="mono") if has_audio else None
        at = Fraction(0)
        for packet in [packet for packet in source.demux() if packet.size]:
            seconds = field_seconds * (2 if packet.size > 5000 else 1)  # a frame has 16 blocks of 384 bytes, a field 8
            packet.time_base = Fraction(1, 90_000)
            packet.pts = packet.dts = round(at * 90_000)
            packet.duration = round(seconds * 90_000)
            packet.stream = stream
            at += seconds
            container.mux(packet)
        if audio is not None:
            for start in range(0, int(at * 48_000), 1152):
                block = np.ascontiguousarray(tones(1152 / 48_000, 48_000).reshape(1, -1))
                audio_frame = av.AudioFrame.from_ndarray(block, format="s16", layout="mono")
                audio_frame.sample_rate, audio_frame.pts, audio_frame.time_base = 48_000, start, Fraction(1, 48_000)
                container.mux(audio.encode(audio_frame))
    return path


def together(path: Path) -> Path:
    """Write MPEG-2 fields, which FFmpeg puts together."""
    raw = path.with_suffix(".m2v")
    raw.write_bytes(mpeg2(LEVELS))
    return raw


INTERLACED: dict[str, Callable[[Path], Path]] = {
    "a.h264": fields,
    "a.ts": fields,
    "a.mkv": fields,
    "a.mp4": fields,
    "a.mov": fields,
    "a.avi": fields,
    "with sound.ts": partial(fields, has_audio=True),
    "mixed.h264": partial(fields, whole=MIXED),
    "mixed.ts": partial(fields, whole=MIXED),
    "mixed.mp4": partial(fields, whole=MIXED),
    "states no rate.h264": partial(fields, rate=None),
    "states no rate.ts": partial(fields, rate=None),
    "states no rate.mp4": partial(fields, rate=None),
    "mpeg2": together,
}


def extracted(video: Any, **settings: Any) -> Features:
    (outcome,) = extract([video], "colour", device="cpu", **settings)
    assert outcome.features is not None, outcome.reason
    assert outcome.warnings == ()
    return outcome.features


@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("deinterlace", [False, True])
@pytest.mark.parametrize("name", INTERLACED)
def test_two_fields_are_one_frame(tmp_path: Path, name: str, deinterlace: bool) -> None:
    video = INTERLACED[name](tmp_path / name)
    every = extracted(video, deinterlace=deinterlace)
    levels = every.values["colour"][:, 0]
    assert len(levels) == COUNT and (np.diff(levels) > 3).all()  # each frame is brighter than the one before
    assert every.values["colour"][0, 3:].tolist() == [SIDE, SIDE]
    first = every.start_seconds[0]  # MPEG-2 starts with its first decoding time
    assert every.start_seconds - first == pytest.approx(np.arange(COUNT) / 25, abs=1e-3)
    assert every.end_seconds[-1] - first == pytest.approx(COUNT / 25, abs=1e-3)
    assert every.fps == pytest.approx(25, rel=0.01)
    five = extracted(video, deinterlace=deinterlace, extraction_total=5)
    assert five.start_seconds - first == pytest.approx(np.arange(5) * COUNT / 125, abs=0.05)
    (planned,) = plan(video, "colour", deinterlace=deinterlace)
    assert planned.frames["colour"] == pytest.approx(COUNT, abs=4 if "mixed" in name else 0)
    assert planned.is_estimate


def test_segment_matches_a_full_decode(tmp_path: Path) -> None:
    for name in ("a.mp4", "mixed.mkv"):
        video = fields(tmp_path / name, whole=MIXED if "mixed" in name else ())
        whole, part = extracted(video), extracted(Video(video, 0.5, 1))
        assert np.array_equal(part.values["colour"], whole.values["colour"][13:25])


@pytest.mark.parametrize("suffix", [".ts", ".mkv", ".mp4"])
def test_raw_stream_muxed_at_its_frame_rate_is_not_slowed_down(tmp_path: Path, suffix: str) -> None:
    video = fields(tmp_path / f"a{suffix}", field_seconds=Fraction(1, 25))
    (outcome,) = extract(video, "colour", device="cpu")
    assert outcome.features is not None, outcome.reason
    assert outcome.features.start_seconds == pytest.approx(np.arange(COUNT) / 25, abs=1e-3)
    (warning,) = outcome.warnings
    assert "give each field of the video the duration of a frame; reading it at the codec's 25 frames" in warning
    (planned,) = plan(video, "colour", fps=5)
    assert planned.frames["colour"] == 8
    (part,) = extract([Video(video, 0.8, 1.2)], "colour", device="cpu")
    assert part.features is not None and part.features.start_seconds == pytest.approx(np.arange(20, 30) / 25, abs=1e-3)
