"""Frame durations: held frames, single frames, and gaps in which frames are missing."""

import struct
import subprocess
from collections.abc import Callable
from fractions import Fraction
from functools import cache, partial
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.media.ffmpeg_cli import needs_ffmpeg
from support.media.media_files import gray_frames, tones, write_audio, write_video
from video_features import Outcome, Video, extract, plan
from video_features.extraction.sampling.visual_sampler import VisualSampler
from video_features.media.timeline.frame_rates import round_half_away

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]

# A screen that changes rarely: when each frame starts, in tenths of a second. The last one is displayed for a tenth.
STARTS = [0, 1, 2, 3, 4, 250, 251, 252, 380, 391]
END = Fraction(STARTS[-1] + 1, 10)


def recording(path: Path, **options: Any) -> Path:
    return write_video(path, gray_frames(len(STARTS)), fps=Fraction(10), pts=STARTS.__getitem__, **options)


HELD_FRAMES: dict[str, Callable[[Path], Path]] = {
    "a.mp4": recording,
    "a.mov": partial(recording, codec="mjpeg", pix_fmt="yuvj420p"),
    "a.mkv": recording,
    "a.webm": partial(recording, codec="libvpx-vp9"),
    "a.flv": recording,
    "a.gif": partial(recording, codec="gif", pix_fmt="rgb8"),
    "a.wmv": partial(recording, codec="wmv2"),
    "a.avi": partial(recording, codec="mpeg4"),
    "b.mp4": partial(recording, b_frames=2),
    "b.mkv": partial(recording, b_frames=2),
    "fragments.mp4": partial(recording, options={"movflags": "frag_keyframe+empty_moov"}),
}


@pytest.fixture(scope="module")
def video(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    folder = tmp_path_factory.mktemp("resting")
    return cache(lambda name: {**HELD_FRAMES, **STILLS}[name](folder / name))


def extracted(video: Any, **settings: Any) -> Outcome:
    (outcome,) = extract([video], "colour", device="cpu", **settings)
    return outcome


def frame_indices(outcome: Outcome) -> list[int]:
    """Return the index into `gray_frames` of each embedding's frame."""
    assert outcome.features is not None, outcome.reason
    return [round((embedding[:3].mean() - 16) / 6) for embedding in outcome.features.values["colour"]]


def by_ffmpeg(path: Path, fps: float) -> list[int]:
    """Return the same for the frames that the fps filter of the ffmpeg command gives."""
    command = ["ffmpeg", "-v", "error", "-i", path, "-vf", f"fps={fps}", "-pix_fmt", "rgb24", "-f", "rawvideo", "-"]
    output = subprocess.run(command, capture_output=True, check=True).stdout
    return [round((mean - 16) / 6) for mean in np.frombuffer(output, np.uint8).reshape(-1, 48 * 64 * 3).mean(axis=1)]


def resting(fps: Fraction) -> list[int]:
    """Return the frame that each tick selects: the last one whose start is rounded to this tick or an earlier one."""
    ticks = [round_half_away(Fraction(start, 10) * fps) for start in STARTS]
    return [max(k for k, first in enumerate(ticks) if first <= tick) for tick in range(round_half_away(END * fps))]


@pytest.mark.sample(ci=3)
@pytest.mark.parametrize("name", HELD_FRAMES)
def test_held_frame_is_repeated_at_a_constant_rate(video: Callable[[str], Path], name: str) -> None:
    for fps in (1, 0.5, 4):
        outcome = extracted(video(name), fps=fps)
        assert frame_indices(outcome) == resting(Fraction(fps))
        assert outcome.warnings == ()
        (planned,) = plan(video(name), "colour", fps=fps)
        assert planned.is_estimate or planned.frames["colour"] == len(outcome.features or ())
    for gaps in ("skip", "fail"):  # none is in the file
        assert frame_indices(extracted(video(name), fps=1, gaps=gaps)) == resting(Fraction(1))
    every = extracted(video(name))
    assert frame_indices(every) == list(range(len(STARTS))) and every.warnings == ()
    (planned,) = plan(video(name), "colour")
    assert planned.is_estimate or planned.frames["colour"] == len(STARTS)


@pytest.mark.parametrize("name", HELD_FRAMES)
def test_extraction_total_and_segments_match_a_full_decode(video: Callable[[str], Path], name: str) -> None:
    found = extracted(video(name), extraction_total=6)
    assert found.features is not None
    assert found.features.start_seconds == pytest.approx(np.arange(6) * float(END) / 6, abs=0.05)
    assert frame_indices(found) == [4, 4, 4, 4, 7, 7]
    whole = resting(Fraction(2))
    for start, end in ((6, 11), (24, 26.5), (30, None)):
        part = Video(video(name), start, end)
        stop = None if end is None else int(2 * end)
        assert frame_indices(extracted(part, fps=2)) == whole[2 * start : stop]
        (planned,) = plan([part], "colour")
        assert planned.is_estimate


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", ["a.mp4", "b.mov", "b.mkv"])
def test_last_frame_keeps_its_duration_after_a_long_hold(tmp_path: Path, name: str) -> None:
    starts = [*range(36), 300, 600, 601, 900]  # in tenths of a second
    video = write_video(tmp_path / name, gray_frames(40), fps=Fraction(10), pts=starts.__getitem__, b_frames=2)
    for fps in (0.3, 1, 4):  # frames are skipped at low rates
        outcome = extracted(video, fps=fps)
        assert len(frame_indices(outcome)) == round_half_away(Fraction(901, 10) * Fraction(fps).limit_denominator(10))
        part = extracted(Video(video, 70), fps=fps)
        assert frame_indices(part) == frame_indices(outcome)[-len(frame_indices(part)) :]
        assert part.features is not None and outcome.features is not None
        assert part.features.start_seconds[-1] == outcome.features.start_seconds[-1]


def still(path: Path, codec: str = "libx264", audio_codec: str = "aac") -> Path:
    """Write one frame that is displayed for 40 s, with audio."""
    with av.open(str(path), "w") as container:
        video = container.add_stream(codec, rate=Fraction(1, 40))
        audio = container.add_stream(audio_codec, rate=48_000, layout="mono")
        video.width, video.height, video.pix_fmt = 64, 48, "yuv420p"
        (frame,) = gray_frames(1)
        packets = [*video.encode(av.VideoFrame.from_ndarray(frame, format="rgb24")), *video.encode()]
        for packet in packets:
            packet.duration = round(40 / packet.time_base)
        for start in range(0, 40 * 48_000, 960):
            silence = av.AudioFrame.from_ndarray(np.zeros((1, 960), np.float32), format="fltp", layout="mono")
            silence.sample_rate, silence.pts, silence.time_base = 48_000, start, Fraction(1, 48_000)
            packets += audio.encode(silence)
        for packet in [*packets, *audio.encode()]:
            container.mux(packet)
    return path


STILLS: dict[str, Callable[[Path], Path]] = {
    "still.mp4": still,
    "still.mov": partial(still, codec="mpeg4"),
    "still.mkv": still,
    "still.webm": partial(still, codec="libvpx-vp9", audio_codec="libopus"),
    "still.flv": still,
}


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", STILLS)
def test_single_frame_with_audio_lasts_its_declared_duration(video: Callable[[str], Path], name: str) -> None:
    outcome = extracted(video(name), fps=1)
    assert frame_indices(outcome) == [0] * 40 and outcome.warnings == ()
    (planned,) = plan(video(name), "colour", fps=1)
    assert planned.frames["colour"] == 40
    five = extracted(video(name), extraction_total=5).features
    assert five is not None and five.start_seconds == pytest.approx([0, 8, 16, 24, 32], abs=0.05)


@pytest.mark.sample(ci=4)
@needs_ffmpeg
@pytest.mark.parametrize("name", [*HELD_FRAMES, *STILLS])
def test_resampling_matches_ffmpeg(video: Callable[[str], Path], name: str) -> None:
    for fps in (1, 0.5):
        assert frame_indices(extracted(video(name), fps=fps)) == by_ffmpeg(video(name), fps)


# --- gaps


def jumping(path: Path, seconds: int = 60, codec: str = "mpeg2video") -> Path:
    """Write 20 frames at 25 fps, then after a gap the other 20."""
    pts = [k if k < 20 else k + seconds * 25 for k in range(40)]
    return write_video(path, gray_frames(40), pts=pts.__getitem__, codec=codec)


@pytest.mark.parametrize("codec", ["mpeg2video", "libx264"])
def test_gap_is_held_skipped_or_rejected(tmp_path: Path, codec: str) -> None:
    video = jumping(tmp_path / "a.ts", codec=codec)
    held = extracted(video, fps=5, gaps="hold")
    assert frame_indices(held)[4:300] == [19] * 296 and len(frame_indices(held)) == pytest.approx(61.6 * 5, abs=1)
    (warning,) = held.warnings
    assert warning.startswith("the video timestamps have 1 gap, 60.04 s in all, the first at 0.76 s: the frame before")
    left_out = extracted(video, fps=5)
    assert left_out.features is not None and len(left_out.features) == 8
    seconds = np.array([0, 1, 2, 3, 304, 305, 306, 307]) / 5  # at 0.8 + 60 s the frames go on
    assert left_out.features.start_seconds == pytest.approx(seconds, abs=0.21)
    refused = extracted(video, fps=5, gaps="fail")
    assert 'the video timestamps jump from 0.76 s to 60.8 s; gaps="skip"' in refused.reason


def test_extraction_total_includes_or_excludes_gaps(tmp_path: Path) -> None:
    video = jumping(tmp_path / "a.ts")
    held = extracted(video, extraction_total=4, gaps="hold").features
    assert held is not None and held.start_seconds == pytest.approx(np.arange(4) * 61.6 / 4, abs=0.1)
    left_out = extracted(video, extraction_total=4)
    assert frame_indices(left_out) == pytest.approx([5, 15, 25, 35], abs=6)
    assert left_out.features is not None
    assert left_out.features.start_seconds == pytest.approx([0, 0.4, 60.8, 61.2], abs=0.05)


def test_skipped_gaps_are_not_copied_for_each_gap(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assigned = []

    def assign(sampler: VisualSampler, name: str, value: Any) -> None:
        assigned.append((sampler, name))
        object.__setattr__(sampler, name, value)

    monkeypatch.setattr(VisualSampler, "__setattr__", assign)
    video = write_video(tmp_path / "a.ts", gray_frames(40), pts=lambda k: k + k // 10 * 60 * 25, codec="mpeg2video")
    features = extracted(video, fps=5).features
    assert features is not None
    gaps = np.array(features.record["source"]["gaps"])
    assert gaps == pytest.approx(np.array([[0.4, 60.4], [60.8, 120.8], [121.2, 181.2]]))
    samplers = [sampler for sampler, name in assigned if name == "skipped_gaps"]
    assert len(samplers) == len(set(samplers)) > 0


def test_video_left_empty_by_skipped_gaps_is_explained(tmp_path: Path) -> None:
    video = jumping(tmp_path / "a.ts", seconds=20)
    reason = extracted(video, fps=0.2).reason
    assert '20.04 s in timestamp gaps are skipped; gaps="hold" repeats the frame before a gap' in reason
    assert len(frame_indices(extracted(video, fps=0.2, gaps="hold"))) == 4


def test_jump_with_continuous_audio_is_not_a_gap(tmp_path: Path) -> None:
    def written(name: str, audio_pts: Callable[[int], int]) -> Path:
        pts = [k if k < 20 else k + 30 * 25 for k in range(40)]
        seconds = 32 if audio_pts(16_000) == 16_000 else 2
        audio = tones(seconds)
        return write_audio(
            tmp_path / name,
            audio,
            codec="mp2",
            pts=audio_pts,
            pictures=gray_frames(40),
            picture_pts=pts.__getitem__,
        )

    lecture = written("lecture.ts", lambda k: k)
    interrupted = written("interrupted.ts", lambda k: k if k < 13_000 else k + 30 * 16_000)
    for gaps in ("skip", "fail"):
        outcome = extracted(lecture, fps=1, gaps=gaps)
        assert len(frame_indices(outcome)) == 32 and not outcome.warnings
    assert len(frame_indices(extracted(interrupted, fps=1, gaps="skip"))) == 2
    assert "the video timestamps jump" in extracted(interrupted, fps=1, gaps="fail").reason


def test_frame_times_override_a_far_too_short_duration(tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mkv", gray_frames(10), pts=lambda k: k * 25 * 9)
    data = bytearray(video.read_bytes())
    at = data.index(bytes.fromhex("448988")) + 3  # the duration of the file, a float of eight bytes
    struct.pack_into(">d", data, at, 400.0)  # milliseconds
    tag = data.index(b"00:01:")
    data[tag : tag + 9] = b"00:00:00."
    video.write_bytes(data)
    outcome = extracted(video, fps=1)
    assert frame_indices(outcome) == [k for k in range(9) for _ in range(9)]
    (warning,) = outcome.warnings
    assert "declares a duration of 0.04 s, but the frames last 81.04 s" in warning
