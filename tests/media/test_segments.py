"""Segments: frames and audio are identical to those of decoding the whole file, and no more is decoded than needed.

The extractors in these tests return their input, pixels or audio samples, so the embeddings show what was read.
"""

import functools
import itertools
import logging
from collections.abc import Callable, Sequence
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import numpy.typing as npt
import PIL.Image
import pytest

from support.media.encoded_videos import (
    COUNT,
    WRITE,
    swapped,
    written,
)
from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.models.identity_extractors import TENTH, extracted, extractor, frames, samples
from video_features import Features, MediaError, SettingsError
from video_features.extraction.extractor import run_extractors
from video_features.media import iter_frames, open_source
from video_features.media.audio.audio_track import AudioFileTrack
from video_features.media.timeline.segments import Segment
from video_features.media.timeline.windows import Window
from video_features.media.video.video_track import VideoFileTrack
from video_features.settings import ClipSettings


@pytest.fixture(scope="session")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("segments")


def starts_in(features: Features, segment: Segment) -> npt.NDArray[np.bool_]:
    end = np.inf if segment.end is None else float(segment.end)
    return (features.start_seconds >= float(segment.start)) & (features.start_seconds < end)


def assert_is_part(found: Features, whole: Features, segment: Segment) -> int:
    """Check that `found` has the full video's embeddings that start in the segment, and return their number."""
    held = starts_in(whole, segment)
    assert found.start_seconds.tolist() == whole.start_seconds[held].tolist()
    assert found.end_seconds.tolist() == whole.end_seconds[held].tolist()
    assert np.array_equal(found.values["given"], whole.values["given"][held])
    return int(held.sum())


# Decoded from the beginning: these files have no keyframe in the middle, or implausible timestamps.
FROM_THE_BEGINNING = {
    "one_keyframe.mp4",
    "refreshed.mp4",
    "wrong_times.mp4",
    "wrong_times_open.mp4",
}
LOSES_FRAMES = {"edit_list.mp4": 7, "wrong_times.mp4": 2, "wrong_times_open.mp4": 2}


@pytest.fixture(scope="session")
def video(folder: Path) -> Callable[[str], Path]:
    """`video("h264.mp4")` returns the path of a video. Each video is written once."""
    return functools.cache(lambda name: WRITE[name](folder / name))


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> dict[str, int]:
    """The number of frames and of chunks of audio decoded so far."""
    counts = {"video": 0, "audio": 0}

    def counted(cls: Any) -> None:
        original = cls._to_samples

        def count(self: Any, one: Any) -> Any:
            counts[self.kind] += 1
            return original(self, one)

        monkeypatch.setattr(cls, "_to_samples", count)

    counted(VideoFileTrack)
    counted(AudioFileTrack)
    return counts


def segments_of(starts: Sequence[float]) -> list[Segment]:
    """Return segments that start or end on a frame, on a keyframe, between frames, or at or after the end."""
    at = [Fraction(start).limit_denominator(90_000) for start in starts]
    some = Fraction(1, 500)
    return [
        Segment(at[30], at[40]),
        Segment(at[29], at[30]),
        Segment(at[33] + some, at[51]),
        Segment(at[39] - some, at[57] - some),
        Segment(at[44], at[44] + some),
        Segment(at[62], None),
        Segment(at[-1], None),
        Segment(at[70] + some, at[-1] + 100),
        Segment(Fraction(0), at[12] + some),
    ]


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("name", WRITE)
def test_frames_match_a_full_decode_with_minimal_decoding(
    video: Callable[[str], Path], folder: Path, decoded: dict[str, int], name: str
) -> None:
    path, every_frame = video(name), frames(folder)
    (whole,) = extracted(path, None, every_frame)
    assert len(whole) == COUNT - LOSES_FRAMES.get(name, 0)
    pixels = whole.values["given"]
    assert min(np.abs(one - after).mean() for one, after in itertools.pairwise(pixels)) > 3  # no two frames are alike
    total = 0
    for segment in segments_of(whole.start_seconds.tolist()):
        (found,) = extracted(path, segment, every_frame)
        total += assert_is_part(found, whole, segment)
    assert total > 100
    at = [Fraction(start).limit_denominator(90_000) for start in whole.start_seconds]
    decoded.update(video=0)
    (found,) = extracted(path, Segment(at[67], at[72]), every_frame)
    assert len(found) == 5
    # The next frame is needed for the end of the last frame. The decoder and its threads output a few more frames.
    if name in FROM_THE_BEGINNING:
        assert 72 < decoded["video"] < 95
    else:
        assert 5 < decoded["video"] < 5 + 10 + 8


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("name", "fps"),
    [
        *(("variable.mkv", 7), ("after_sound.mp4", 29.97), ("open.mp4", 60), ("mpeg4.avi", 5)),
    ],
)
def test_resampled_frames_match_a_full_decode(
    video: Callable[[str], Path], folder: Path, name: str, fps: float
) -> None:
    path, at_a_rate = video(name), frames(folder, extraction_fps=fps)
    (every,) = extracted(path, None, frames(folder))
    (whole,) = extracted(path, None, at_a_rate)
    total = 0
    for segment in segments_of(every.start_seconds.tolist()):
        (found,) = extracted(path, segment, at_a_rate)
        pixels = every.values["given"][starts_in(every, segment)]
        held = starts_in(whole, segment)
        if not held.any():  # the segment lies between two ticks
            assert np.array_equal(found.values["given"], pixels[-1:])
            continue
        assert found.start_seconds.tolist() == whole.start_seconds[held].tolist()
        inside = {embedding.tobytes() for embedding in pixels}
        for embedding, of_whole in zip(found.values["given"], whole.values["given"][held], strict=True):
            allowed = [of_whole] if of_whole.tobytes() in inside else [pixels[0], pixels[-1]]
            assert any(np.array_equal(embedding, frame) for frame in allowed)
        total += len(found)
    assert total > 2 * fps


def test_tick_selects_the_frame_displayed_before_the_segment(video: Callable[[str], Path], folder: Path) -> None:
    path = video("h264.mp4")
    (whole,) = extracted(path, None, frames(folder))
    (found,) = extracted(path, Segment(Fraction("1.21"), Fraction("1.24")), frames(folder, extraction_fps=100))
    assert found.start_seconds.tolist() == [1.21, 1.22, 1.23]  # frame 30 starts at 1.2 s, frame 31 at 1.24 s
    assert all(np.array_equal(embedding, whole.values["given"][30]) for embedding in found.values["given"])


@pytest.mark.slow
def test_fixture_videos_have_the_intended_properties(video: Callable[[str], Path]) -> None:
    for name in ("open.mp4", "open.mkv", "hevc.mp4"):
        with av.open(str(video(name))) as container:
            packets = [packet for packet in container.demux(video=0) if packet.pts is not None]
        places = [k for k, packet in enumerate(packets) if packet.is_keyframe]
        assert len(places) >= 8
        assert any(packets[k + 1].pts < packets[k].pts for k in places[1:])  # the group is open
    with open_source(video("turned.mp4")) as source:
        assert next(iter_frames(source)).rgb.shape == (64, 48, 3)
    with av.open(str(video("after_sound.mp4"))) as container:
        assert container.streams.video[0].start_time and container.start_time == 0
    with av.open(str(video("edit_list.mp4"))) as container:
        discarded = [packet.is_discard for packet in container.demux(video=0)]
    assert discarded[0] and sum(discarded) == 7


def test_faulty_timestamps_fall_back_to_a_full_decode(folder: Path, decoded: dict[str, int]) -> None:
    path = written(folder / "swapped.mp4", change=swapped)
    (whole,) = extracted(path, None, frames(folder))
    assert (whole.start_seconds * 25).round(6).tolist() == list(range(COUNT))  # as before the swaps
    decoded.update(video=0)
    segment = Segment(Fraction("2.19"), Fraction("2.6"))
    (found,) = extracted(path, segment, frames(folder))
    assert assert_is_part(found, whole, segment) == 10
    assert decoded["video"] > 65


@pytest.mark.parametrize("name", ["h264.mp4", "h264.ts"])
def test_clips_start_with_the_segment(video: Callable[[str], Path], folder: Path, name: str) -> None:
    clips = extractor(folder, ClipSettings(batch_size=2), window=Window(8, 4))
    (whole,) = extracted(video(name), None, frames(folder))
    (found,) = extracted(video(name), Segment(Fraction("1.33"), Fraction(2)), clips)
    first = [34, 38]  # frame 34 starts at 1.36 s; the next clip starts four frames later
    assert found.start_seconds == pytest.approx([1.36, 1.52, 1.68], abs=1e-9)
    assert found.end_seconds == pytest.approx([1.68, 1.84, 2.0], abs=1e-9)
    for embedding, k in zip(found.values["given"], first, strict=False):
        assert np.array_equal(embedding, whole.values["given"][k : k + 8].reshape(-1))


def test_extraction_total_is_spread_over_the_segment(tmp_path: Path, folder: Path) -> None:
    path = write_video(tmp_path / "a.mkv", gray_frames(40), codec="ffv1", pix_fmt="bgr0")

    def shown(total: int, start: str, end: str | None) -> tuple[list[int], list[float]]:
        segment = Segment(Fraction(start), None if end is None else Fraction(end))
        one = frames(folder, extraction_total=total)
        with open_source(path, segment=segment) as source:
            assert one.sampler(source).expected_count() == total
        (found,) = extracted(path, segment, one)
        video_frames = np.round((found.values["given"].mean(axis=1) - 16) / 6).astype(int)
        return video_frames.tolist(), found.start_seconds.round(6).tolist()

    # As in FFmpeg's fps filter, a tick selects the last frame whose start rounds to that tick or to an earlier tick.
    assert shown(4, "0.4", "1.2") == ([12, 17, 22, 27], [0.4, 0.6, 0.8, 1.0])
    assert shown(5, "0.8", None) == ([21, 25, 29, 33, 37], [0.8, 0.96, 1.12, 1.28, 1.44])
    assert shown(5, "0.8", "9") == shown(5, "0.8", None)
    assert shown(4, "0.41", "0.81") == ([11, 13, 16, 18], [0.41, 0.51, 0.61, 0.71])
    assert shown(6, "0.4", "0.52") == ([10, 10, 11, 11, 12, 12], [0.4, 0.42, 0.44, 0.46, 0.48, 0.5])
    assert shown(40, "0", None)[0] == list(range(40))


# --- audio


def write_48_khz(path: Path, **options: Any) -> Path:
    return write_audio(path, tones(4, 48_000), rate=48_000, **options)


AUDIO_FILES: dict[str, Callable[[Path], Path]] = {
    "a.wav": functools.partial(write_audio, samples=tones(4)),
    "48000.wav": write_48_khz,
    "44100.wav": functools.partial(write_audio, samples=tones(4, 44_100, 2), rate=44_100),
    "a.mp3": functools.partial(write_48_khz, codec="libmp3lame"),
    "a.mkv": functools.partial(write_48_khz, codec="libopus"),
    "after_sound.mp4": WRITE["after_sound.mp4"],
    "late.mkv": functools.partial(write_48_khz, codec="flac", pictures=list(gray_frames(40)), pts=lambda k: k + 12_345),
    "gap.mkv": functools.partial(write_48_khz, pts=lambda k: k if k < 90_000 else k + 48_000),
}


@pytest.mark.slow
@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("name", AUDIO_FILES)
def test_audio_matches_a_full_decode(
    folder: Path, decoded: dict[str, int], caplog: pytest.LogCaptureFixture, name: str
) -> None:
    path = AUDIO_FILES[name](folder / f"sound_{name}")
    (whole,) = extracted(path, None, samples(folder, tail="pad"))
    everything = whole.values["given"].reshape(-1)
    began = Fraction(whole.start_seconds[0]).limit_denominator(48_000)
    all_decoded = decoded["audio"]
    for start, end in (("1", "2"), ("0.5", "1.73"), ("0", "0.5"), ("2.123", None), ("3", "9"), ("1.00001", "1.5")):
        segment = Segment(Fraction(start), None if end is None else Fraction(end))
        decoded.update(audio=0)
        caplog.clear()
        with caplog.at_level(logging.WARNING):
            (found,) = extracted(path, segment, samples(folder))
        if segment.end is not None and segment.end < 2:
            assert 0 < decoded["audio"] < 0.6 * all_decoded
        assert ("gap" in caplog.text) == (name == "gap.mkv" and (segment.end is None or segment.end >= 2))
        # Sample n of the whole audio starts n / 16000 s after the beginning of the audio. A segment starts with the
        # first sample at or after the start of the segment.
        first = max(0, -(-(segment.start - began) * 16_000 // 1))
        given = found.values["given"].reshape(-1)
        assert np.abs(given).max() > 0.1
        assert np.array_equal(given, everything[first : first + len(given)])
        begin = max(segment.start, began)
        expected = [float(begin + k * TENTH) for k in range(len(found))]
        assert found.start_seconds.tolist() == pytest.approx(expected, abs=1e-9)
        until = float(whole.end_seconds[-1]) if segment.end is None else min(float(segment.end), whole.end_seconds[-1])
        assert 0 <= until - found.end_seconds[-1] < 0.1 + 1e-4  # another embedding would not fit
        with open_source(path, segment=segment) as source:
            planned = samples(folder).sampler(source).expected_count() / 16_000
        assert planned == pytest.approx(until - float(begin), abs=0.03)  # the plan relies on the declared duration


def test_overlapping_audio_windows_match_a_full_decode(folder: Path) -> None:
    path = AUDIO_FILES["48000.wav"](folder / "overlap.wav")
    hop = Fraction(1, 80)
    (whole,) = extracted(path, None, samples(folder, hop=hop))
    (found,) = extracted(path, Segment(Fraction(1), Fraction("1.5")), samples(folder, hop=hop))
    assert found.start_seconds.tolist() == whole.start_seconds[80 : 80 + 33].tolist()
    assert np.array_equal(found.values["given"], whole.values["given"][80 : 80 + 33])


def test_the_tail_of_a_segment_is_padded_with_silence(folder: Path) -> None:
    path = AUDIO_FILES["a.wav"](folder / "tail.wav")
    (whole,) = extracted(path, None, samples(folder))
    (found,) = extracted(path, Segment(Fraction(1), Fraction("1.25")), samples(folder, tail="pad"))
    assert found.padded_frames is not None and found.padded_frames.tolist() == [0, 0, 800]
    assert found.end_seconds.tolist() == pytest.approx([1.1, 1.2, 1.25], abs=1e-9)
    last = found.values["given"][2]
    assert np.array_equal(last[:800], whole.values["given"][12][:800]) and not last[800:].any()


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("name", ["after_sound.mp4", "after_sound.mkv"])
@pytest.mark.parametrize("where", ["local", "remote"])
def test_video_and_audio_of_one_segment(
    video: Callable[[str], Path], folder: Path, decoded: dict[str, int], name: str, where: str
) -> None:
    path: Any = video(name)
    if where == "remote":
        import fsspec

        with fsspec.open(f"memory://{name}", "wb") as file:
            file.write(path.read_bytes())
        path = f"memory://{name}"
    video_result, audio_result = frames(folder), samples(folder)
    (whole,) = extracted(path, None, video_result)
    segment = Segment(Fraction("2.5"), Fraction("2.9"))
    (audio_alone,) = extracted(path, segment, audio_result)
    decoded.update(video=0)
    video_frames, audio = extracted(path, segment, video_result, audio_result)
    assert assert_is_part(video_frames, whole, segment) == 10
    assert decoded["video"] < 10 + 10 + 8
    assert len(audio) == 4 and np.array_equal(audio.values["given"], audio_alone.values["given"])


# --- stills


def test_images_outside_the_segment_are_not_read(tmp_path: Path, folder: Path) -> None:
    for k, rgb in enumerate(gray_frames(10)):
        if 4 <= k < 7:
            PIL.Image.fromarray(rgb).save(tmp_path / f"{k}.png")
        else:
            (tmp_path / f"{k}.png").write_text("not an image")
    array = np.stack(list(gray_frames(10)))
    for source in (tmp_path, array):
        (found,) = extracted(source, Segment(Fraction("0.8"), Fraction("1.4")), frames(folder), fps=5)
        assert found.start_seconds.tolist() == [0.8, 1.0, 1.2]
        assert np.array_equal(found.values["given"], array[4:7].reshape(3, -1))
    (found,) = extracted(array, Segment(Fraction("0.9"), Fraction("1.3")), frames(folder, extraction_fps=10), fps=5)
    assert found.start_seconds.tolist() == [0.9, 1.0, 1.1, 1.2]
    # As in FFmpeg, a frame halfway between two ticks belongs to the later tick. Frame 4 starts too early.
    assert np.array_equal(found.values["given"][:, 0], [16 + 6 * k for k in (5, 5, 5, 6)])


# --- errors


@pytest.mark.parametrize(("start", "end"), [("-1", None), ("2", "2"), ("2", "1.5")])
def test_invalid_segment_is_rejected(start: str, end: str | None) -> None:
    with pytest.raises(SettingsError, match=r"a segment must start at 0 s or later and end after that, found from"):
        Segment(Fraction(start), None if end is None else Fraction(end))


def test_segment_description() -> None:
    assert Segment(Fraction(12), Fraction("14.5")).describe() == "from 12 s to 14.5 s"
    assert Segment(Fraction(36_000) + Fraction(1, 3)).describe() == "from 36000.333 s on"


@pytest.mark.parametrize(("name", "is_stated"), [("h264.mp4", True), ("h264.mkv", False), ("h264.ts", False)])
@pytest.mark.parametrize("start", [4, 10])  # 4 s is only detected by decoding: headers are not exact enough
def test_segment_after_the_video_ends_fails(
    video: Callable[[str], Path], folder: Path, decoded: dict[str, int], name: str, is_stated: bool, start: int
) -> None:
    expected = rf"{name}: the segment starts at {start} s, but the video ends at 4 s$"
    for end in (None, Fraction(12)):
        with pytest.raises(MediaError, match=expected):
            extracted(video(name), Segment(Fraction(start), end), frames(folder, extraction_total=3))
        with pytest.raises(MediaError, match=expected):
            extracted(video(name), Segment(Fraction(start), end), frames(folder))
    assert (decoded["video"] == 0) == (is_stated and start == 10)


def test_segment_after_the_audio_or_array_ends_fails(video: Callable[[str], Path], folder: Path) -> None:
    video_frames, audio = frames(folder), samples(folder)
    segment = Segment(Fraction("4.6"))
    with open_source(video("after_sound.mp4"), segment=segment) as source:
        video_result, audio_result = run_extractors(source, [video_frames, audio])
    assert str(video_result).endswith("the segment starts at 4.6 s, but the video ends at 4.52 s")
    assert isinstance(audio_result, Features) and len(audio_result) == 4
    wav = AUDIO_FILES["a.wav"](folder / "over.wav")
    with pytest.raises(MediaError, match=r"over\.wav: the segment starts at 4 s, but the audio ends at 4 s$"):
        extracted(wav, Segment(Fraction(4)), audio)
    with pytest.raises(MediaError, match=r"array: the segment starts at 5 s, but the video ends at 2 s$"):
        extracted(np.stack(list(gray_frames(10))), Segment(Fraction(5)), video_frames, fps=5)


def test_segment_shorter_than_a_window_fails(video: Callable[[str], Path], folder: Path) -> None:
    clips = extractor(folder, ClipSettings(batch_size=1), window=Window(8, 8))
    expected = r'given: 5 frames from 1 s to 1\.2 s, and one embedding needs at least 8 frames; tail="pad"'
    with pytest.raises(MediaError, match=expected):
        extracted(video("h264.mp4"), Segment(Fraction(1), Fraction("1.2")), clips)
    with pytest.raises(
        MediaError, match=r"too short for given: 0\.05 s of audio from 1 s to 1\.05 s, and one embedding"
    ):
        extracted(video("after_sound.mp4"), Segment(Fraction(1), Fraction("1.05")), samples(folder))


def test_damage_and_truncation_outside_the_segment_are_ignored(
    video: Callable[[str], Path], folder: Path, tmp_path: Path
) -> None:
    path, every = written(tmp_path / "a.mp4", muxing={"movflags": "faststart"}), frames(folder)
    (whole,) = extracted(path, None, every)
    with av.open(str(path)) as container:
        packets = {packet.pts: packet for packet in container.demux(video=0) if packet.pts is not None}
    at = [packets[pts].pos for pts in sorted(packets)]
    data = bytearray(path.read_bytes())
    data[at[15] : at[15] + 100] = bytes(100)  # in the second GOP
    (tmp_path / "broken.mp4").write_bytes(data[: at[71]])
    middle = Segment(Fraction("1.6"), Fraction("2.4"))
    (found,) = extracted(tmp_path / "broken.mp4", middle, every)
    assert assert_is_part(found, whole, middle) == 20
    early, late, later = (Segment(Fraction(start), Fraction("3.9")) for start in ("0.6", "2", "3.6"))
    for segment in (None, early, late, later):
        with pytest.raises(MediaError, match=r"broken\.mp4: truncated: it ends at 2\.[89]\d s of the declared 4\.00 s"):
            extracted(tmp_path / "broken.mp4", segment, every)


@pytest.mark.parametrize("threads", [1, 2, 8])
def test_repaired_timestamps_do_not_depend_on_decoder_threads(tmp_path: Path, threads: int) -> None:
    with open_source(written(tmp_path / "a.mp4", change=swapped)) as source:
        source.video.stream.codec_context.thread_count = threads
        assert [frame.seconds * 25 for _, frame in source.samples([source.video])] == list(range(COUNT))
