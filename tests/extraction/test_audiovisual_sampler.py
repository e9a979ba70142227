"""Each frame gets exactly the audio samples that play while it is displayed."""

from collections.abc import Callable, Iterator
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest

from support.media.media_files import gray_frames, write_audio
from video_features.errors import MediaError
from video_features.extraction.chunks import pack_frames, unpack_frames
from video_features.extraction.sampling.audiovisual_sampler import AudioVisualSampler, FrameWithAudio
from video_features.extraction.sampling.visual_sampler import FrameSource
from video_features.media import AudioChunk, Frame, open_source
from video_features.media.timeline.segments import make_segment
from video_features.settings import ClipSettings

RATE = 1000  # Hz


def sampler(fps: float = 5, start: float | None = None, end: float | None = None) -> AudioVisualSampler:
    track = SimpleNamespace(fps=Fraction(25), is_picture=False)
    settings = ClipSettings(extraction_fps=fps)
    return AudioVisualSampler(
        settings, FrameSource(track, make_segment(start, end)), SimpleNamespace(), sample_rate=RATE
    )  # type: ignore[arg-type]


def frame(index: int, fps: int = 25) -> Frame:
    return Frame(Fraction(index, fps), Fraction(index + 1, fps), lambda: np.full((2, 2, 3), index % 256, np.uint8))


def block(start: int, count: int, *, silent: bool = False) -> AudioChunk:
    """Audio whose sample k has the value k + 1, within the 16-bit range."""
    values = np.zeros(count, int) if silent else np.arange(start, start + count) % 30_000 + 1
    return AudioChunk(Fraction(start, RATE), Fraction(start + count, RATE), RATE, values.astype(np.int16)[:, None])


def audio_ranges(items: Iterator[Any] | list[Any]) -> list[tuple[int, list[int]]]:
    """Return [(frame index, [first sample, last sample])]."""
    found = []
    for item in items:
        assert isinstance(item, FrameWithAudio)
        levels = np.round(item.samples * 32768).astype(int)
        found.append((int(item.rgb[0, 0, 0]), [int(levels[0]), int(levels[-1])]))
    return found


def push(sampler: AudioVisualSampler, sample: Frame | AudioChunk) -> list[Frame]:
    chunks = sampler.push(pack_frames([sample]) if isinstance(sample, Frame) else sample)
    return [item for chunk in chunks for item in unpack_frames(chunk)]


def push_all(sampler: AudioVisualSampler, samples: list[Frame | AudioChunk]) -> list[tuple[int, list[int]]]:
    items = [item for sample in samples for item in push(sampler, sample)]
    return audio_ranges(items + [item for chunk in sampler.finish() for item in unpack_frames(chunk)])


# Frame k at 5 fps starts at k / 5 s: sample 200 k, whose value is 200 k + 1.
EXPECTED = [(5 * k + 2, [200 * k + 1, 200 * k + 200]) for k in range(5)]


@pytest.mark.parametrize(
    "order",
    [
        lambda frames, audio: [*frames, *audio],
        lambda frames, audio: [*audio, *frames],
        lambda frames, audio: sorted([*frames, *audio], key=lambda sample: sample.end_seconds),
    ],
    ids=["frames first", "audio first", "by time"],
)
def test_each_frame_gets_its_own_audio(order: Callable[[Any, Any], list[Any]]) -> None:
    frames, audio = [frame(k) for k in range(25)], [block(start, 130) for start in range(0, 1040, 130)]
    assert push_all(sampler(), order(frames, audio)) == EXPECTED


def test_missing_audio_is_silence() -> None:
    found = push_all(sampler(), [*(frame(k) for k in range(25)), block(300, 350)])
    assert [levels for _, levels in found] == [[0, 0], [0, 400], [401, 600], [601, 0], [0, 0]]


def test_segment_has_the_same_frames_and_audio_as_the_full_video() -> None:
    samples = [sample for k in range(25) for sample in (frame(k), block(40 * k, 40))]
    part = sampler(start=0.4, end=0.8)
    found = push_all(part, samples)
    assert found == EXPECTED[2:4] and part.is_done


def test_frames_do_not_wait_for_audio_that_has_ended() -> None:
    one = sampler()
    given = [sample for k in range(25) for sample in (frame(k), block(40 * k, 40))]
    waiting = [len(audio_ranges(push(one, sample))) for sample in (*given, *(frame(k) for k in range(25, 500)))]
    assert sum(waiting) >= 5 * (20 - 5) - 1, "after 5 s without audio, frames go on with silence"
    with pytest.raises(MediaError, match="stores frames far from their audio"):
        push(one, block(1000, 40))


def test_late_silence_is_not_an_error() -> None:
    one = sampler()
    for k in range(500):
        push(one, frame(k))
    push(one, block(0, 40, silent=True))


def test_frame_displayed_for_a_minute_gets_all_its_audio() -> None:
    one = sampler(fps=0.1)
    audio = [sample for k in range(600) for sample in audio_ranges(push(one, block(100 * k, 100)))]
    assert not audio
    slide = Frame(Fraction(0), Fraction(60), lambda: np.zeros((2, 2, 3), np.uint8))
    assert [levels[0] for _, levels in audio_ranges(push(one, slide))] == [(10_000 * k) % 30_000 + 1 for k in range(6)]


def test_tracks_are_interleaved(tmp_path: Path) -> None:
    samples: npt.NDArray[np.int16] = np.zeros((64_000, 1), np.int16)
    path = write_audio(tmp_path / "a.mkv", samples, pictures=gray_frames(40))
    with open_source(path, segment=make_segment(1, None)) as source:
        order = [type(sample).__name__ for _, sample in source.samples([source.video, source.audio], in_step=True)]
    assert order.index("AudioChunk") < len(order) - order[::-1].index("Frame"), "audio comes before the last frame"
