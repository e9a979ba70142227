"""Wrong headers and clock jumps: the decoded frames take precedence, and a warning reports the difference."""

import json
import random
import re
import struct
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.media import corpus
from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.media.mutations import boxes
from video_features import Features, Outcome, extract, plan

pytestmark = pytest.mark.usefixtures("installed_families")

FRAME_COUNT = 40


def frame_indices(features: Features) -> list[int]:
    """Return the index into `gray_frames` of each embedding's frame."""
    return [round((embedding[:3].mean() - 16) / 6) for embedding in features.values["colour"]]


def extracted(video: Path, **settings: Any) -> Outcome:
    (outcome,) = extract(video, "colour", device="cpu", **settings)
    return outcome


def live(path: Path, codec: str) -> Path:
    """Write frames at irregular times as a browser's MediaRecorder does: no length, no rate, no durations."""
    random.seed(1)
    with av.open(str(path), "w", format="webm" if path.suffix == ".webm" else "matroska", options={"live": "1"}) as out:
        stream = out.add_stream(codec, rate=1000)
        stream.width, stream.height, stream.pix_fmt = 64, 48, "yuv420p"
        stream.codec_context.time_base = Fraction(1, 1000)
        stream.options = {"lag-in-frames": "0", "deadline": "realtime"} if "vpx" in codec else {"bf": "0"}
        at = 0
        packets = []
        for rgb in gray_frames(FRAME_COUNT):
            frame = av.VideoFrame.from_ndarray(rgb, format="rgb24")
            frame.pts, frame.time_base = at, Fraction(1, 1000)
            at += random.choice([8, 16, 17, 33, 34, 50, 100, 130])
            packets += stream.encode(frame)
        for packet in [*packets, *stream.encode()]:
            packet.duration = 0
            out.mux(packet)
    return path


def fragmented(path: Path, flags: str) -> Path:
    """Write frames in a fragment for each keyframe."""
    return write_video(path, gray_frames(FRAME_COUNT), codec="mpeg4", options={"movflags": flags})


def hidden(path: Path, count: int) -> Path:
    """Write frames of which an edit list hides the first `count`."""
    return write_video(path, gray_frames(FRAME_COUNT), pts=lambda k: k - count)


def with_duration(path: Path, box: bytes, offset: int, factor: Fraction) -> Path:
    """Write frames, and multiply the duration that is declared `offset` bytes after the name of a box of the header."""
    data = bytearray(write_video(path, gray_frames(FRAME_COUNT)).read_bytes())
    at = data.index(box) + 4 + offset
    (declared,) = struct.unpack_from(">I", data, at)
    struct.pack_into(">I", data, at, int(declared * factor))
    path.write_bytes(data)
    return path


def joined(path: Path) -> Path:
    """Write two transport streams one after the other. The clock starts again in the middle."""
    halves = [list(gray_frames(FRAME_COUNT))[: FRAME_COUNT // 2], list(gray_frames(FRAME_COUNT))[FRAME_COUNT // 2 :]]
    parts = [write_video(path.with_name(f"{k}.ts"), half, codec="mpeg2video") for k, half in enumerate(halves)]
    path.write_bytes(b"".join(part.read_bytes() for part in parts))
    return path


def late_audio(path: Path) -> Path:
    """Write 3-second frames, then unannounced audio, whose stream FFmpeg discovers only mid-file.

    The last byte is missing, so that FFmpeg cannot find the length of the file from its end either.
    """
    flags = {"flvflags": "no_metadata+no_duration_filesize"}
    frames = write_video(path.with_name("0.flv"), gray_frames(FRAME_COUNT), fps=Fraction(1, 3), options=flags)
    data = frames.read_bytes()
    audio = write_audio(path.with_name("1.flv"), tones(1, 44_100), rate=44_100, codec="libmp3lame").read_bytes()
    for tag in boxes(audio, ".flv"):
        if tag.name == "tag 8":
            at = tag.start + 4  # where the time is, in milliseconds
            milliseconds = FRAME_COUNT * 3000 + int.from_bytes(audio[at : at + 3], "big")
            data += audio[tag.start : at] + milliseconds.to_bytes(3, "big") + audio[at + 3 : tag.end]
    path.write_bytes(data[:-1])
    return path


# Files, and the first frame that they show. All show the frames from there to the last one.
MISLEADING: dict[str, tuple[Callable[[Path], Path], int]] = {
    "live vp8.webm": (lambda path: live(path, "libvpx"), 0),
    "live vp9.webm": (lambda path: live(path, "libvpx-vp9"), 0),
    "live h264.mkv": (lambda path: live(path, "libx264"), 0),
    "samples in the header.mp4": (lambda path: fragmented(path, "frag_keyframe"), 0),
    "fragments only.mp4": (
        lambda path: fragmented(path, "frag_keyframe+empty_moov"),
        0,
    ),
    "fragments with their lengths.mp4": (lambda path: fragmented(path, "dash"), 0),
    "fragments without an index.mp4": (
        lambda path: fragmented(path, "frag_keyframe+skip_trailer"),
        0,
    ),
    "hides 30.mp4": (lambda path: hidden(path, 30), 30),
    "hides 38.mov": (lambda path: hidden(path, 38), 38),
    "shorter by 30.mp4": (lambda path: with_duration(path, b"mdhd", 16, Fraction(1, 30)), 0),
    "shorter by 2.mov": (lambda path: with_duration(path, b"mdhd", 16, Fraction(1, 2)), 0),
    "longer by 20.mp4": (lambda path: with_duration(path, b"mdhd", 16, Fraction(20)), 0),
    "joined.ts": (joined, 0),
    "late sound.flv": (late_audio, 0),
}


@pytest.fixture(params=MISLEADING)
def misleading(request: pytest.FixtureRequest, tmp_path: Path) -> tuple[Path, int]:
    write, first = MISLEADING[request.param]
    return write(tmp_path / request.param), first


@pytest.mark.sample(quick=4, ci=4)
@pytest.mark.parametrize("total", [pytest.param(1, marks=pytest.mark.slow), pytest.param(2, marks=pytest.mark.slow), 5])
def test_extraction_total_is_spread_over_the_displayed_frames(misleading: tuple[Path, int], total: int) -> None:
    video, first = misleading
    every = extracted(video).features
    assert every is not None and frame_indices(every) == list(range(first, FRAME_COUNT))
    start, end = every.start_seconds[0], every.end_seconds[-1]
    outcome = extracted(video, extraction_total=total)
    assert outcome.features is not None, outcome.reason
    found = outcome.features
    step = (end - start) / total
    assert found.start_seconds == pytest.approx(start + step * np.arange(total), abs=0.05)
    # As in FFmpeg's fps filter, each step uses the last frame that starts within half a step after it.
    expected = [first + int((every.start_seconds < start + step * (k + 0.5)).sum()) - 1 for k in range(total)]
    assert np.abs(np.array(frame_indices(found)) - expected).max() <= 1


@pytest.mark.slow
def test_uncountable_video_does_not_fail_audio_features(tmp_path: Path) -> None:
    audio, frames = tmp_path / "0.m4a", tmp_path / "1.mp4"
    write_audio(audio, tones(1.6, 44_100), rate=44_100, codec="aac")
    write_video(frames, gray_frames(FRAME_COUNT))
    flags = {"flvflags": "no_metadata+no_duration_filesize"}
    data = corpus.joined(tmp_path / "whole.flv", frames, audio, flags).read_bytes()
    header, *tags = (tag for tag in boxes(data, ".flv") if tag.name == "tag 9")  # the first describes the frames
    kept = [tag for tag in boxes(data, ".flv") if tag not in tags]
    video = tmp_path / "without pictures.flv"
    video.write_bytes((data[: kept[0].start] + b"".join(data[tag.start : tag.end] for tag in kept))[:-1])
    assert header in kept
    for total in ({}, {"extraction_total": 7}):
        colour, loudness = extract(str(video), ["colour", "loudness"], device="cpu", colour=total)
        assert "no frame in the video stream could be decoded" in colour.reason
        assert loudness.status == "done"


@pytest.mark.slow
@pytest.mark.sample(ci=4)
def test_fps_is_the_real_average_in_extraction_and_dry_run(misleading: tuple[Path, int]) -> None:
    video, first = misleading
    features = extracted(video).features
    assert features is not None
    real = len(features) / (features.end_seconds[-1] - features.start_seconds[0])
    assert features.fps == pytest.approx(real, rel=0.06)
    assert features.record["source"]["fps"] == pytest.approx(real, rel=0.06)
    (planned,) = plan(video, "colour")
    assert planned.is_estimate or planned.frames["colour"] == FRAME_COUNT - first
    (planned,) = plan(video, "colour", fps=10)
    num_embeddings = len(extracted(video, fps=10).features or ())
    assert planned.is_estimate or planned.frames["colour"] == num_embeddings
    (planned,) = plan(video, "colour", extraction_total=2)
    assert planned.frames["colour"] == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "warning"),
    [
        ("samples in the header.mp4", r"the video header declares \d+ frames?, but 40 are displayed"),
        ("shorter by 30.mp4", r"the video header declares a duration of 0.05 s, but the frames last 1.60 s"),
    ],
)
def test_wrong_header_is_reported(tmp_path: Path, name: str, warning: str, caplog: pytest.LogCaptureFixture) -> None:
    video = MISLEADING[name][0](tmp_path / name)
    outcome = extracted(video, output=tmp_path / "out")
    assert outcome.status == "done"
    (text,) = outcome.warnings
    assert re.fullmatch(warning, text)
    assert f"{video}: {text}" in caplog.messages
    (line,) = (tmp_path / "out").rglob("outcomes.jsonl")
    assert json.loads(line.read_text().splitlines()[-1])["warnings"] == [text]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["hides 30.mp4", "hides 38.mov"])
def test_frames_that_an_edit_list_hides_give_no_warning(tmp_path: Path, name: str) -> None:
    outcome = extracted(MISLEADING[name][0](tmp_path / name))
    assert (outcome.status, outcome.warnings) == ("done", ())


@pytest.mark.slow
def test_correct_header_gives_no_warning(bikes: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert extracted(bikes).warnings == extracted(bikes, extraction_total=3).warnings == ()
    assert not caplog.messages


@pytest.mark.slow
@pytest.mark.parametrize(("rate", "num_frames"), [(Fraction(1, 30), 4), (Fraction(1, 9), 6)])
def test_a_slow_video_has_no_gaps(tmp_path: Path, rate: Fraction, num_frames: int) -> None:
    video = write_video(tmp_path / "slides.mp4", gray_frames(num_frames), fps=rate)
    outcome = extracted(video, fps=1)
    assert outcome.features is not None and len(outcome.features) == num_frames / rate and outcome.warnings == ()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.mkv", "a.mp4", "a.mov"])
def test_a_slideshow_with_b_frames_is_not_truncated(tmp_path: Path, name: str) -> None:
    video = write_video(tmp_path / name, gray_frames(6), fps=Fraction(1, 10), b_frames=2)
    outcome = extracted(video, fps=1)
    assert outcome.features is not None, outcome.reason
    assert frame_indices(outcome.features) == [k for k in range(6) for _ in range(10)] and outcome.warnings == ()
    (planned,) = plan(video, "colour", fps=1)
    assert planned.frames["colour"] == 60


@pytest.mark.slow
@pytest.mark.parametrize("total", [4, 8, 30])
def test_extraction_total_with_few_long_frames(tmp_path: Path, total: int) -> None:
    video = write_video(tmp_path / "a.mkv", gray_frames(4), pts=[0, 5 * 25, 17 * 25, 20 * 25].__getitem__)
    found = extracted(video, extraction_total=total).features  # the last frame has the nominal duration
    assert found is not None and found.start_seconds == pytest.approx(np.arange(total) * 20.04 / total, abs=0.05)


@pytest.mark.slow
def test_last_frame_duration_is_not_mistaken_for_damage(tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(4), pts=[0, 5 * 25, 17 * 25, 20 * 25].__getitem__)
    features = extracted(video).features
    assert features is not None and frame_indices(features) == [0, 1, 2, 3]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_varying_rate_with_b_frames_gives_no_warning(tmp_path: Path, seed: int) -> None:
    steps = random.Random(seed).choices([1, 1, 1, 2, 5, 15], k=FRAME_COUNT)
    times = [sum(steps[:k]) for k in range(FRAME_COUNT)]
    video = write_video(tmp_path / "a.mp4", gray_frames(FRAME_COUNT), pts=times.__getitem__, b_frames=3)
    every = extracted(video)
    assert every.features is not None and frame_indices(every.features) == list(range(FRAME_COUNT))
    found = [*every.warnings, *extracted(video, fps=5).warnings]
    assert not [text for text in found if text.startswith("the video header")]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.m4a", "a.mov", "a.mp4"])
def test_audio_with_a_wrong_time_base_fails(tmp_path: Path, name: str) -> None:
    video = write_audio(tmp_path / name, tones(3), codec="aac")
    data = bytearray(video.read_bytes())
    struct.pack_into(">I", data, data.index(b"mdhd") + 4 + 12, 1)  # ticks per second; a frame has 1024
    video.write_bytes(data)
    (outcome,) = extract(video, "loudness", device="cpu")
    assert outcome.status == "failed"
    assert "0.06 s of audio to 1024.00 s; is the file damaged?" in outcome.reason
