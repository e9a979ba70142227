"""`keyframes` selects the frames that the container flags, within the gaps, and decodes no others.

The extractors in these tests return their input pixels. Expected frames and times come from a plain PyAV loop.
"""

import functools
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest
from PIL import Image

import video_features
from plugins import colour
from support.media.encoded_videos import OPEN_GOP, WRITE, moving, written
from support.media.media_files import write_video
from support.mocks.servers import serving
from support.models.identity_extractors import extracted, extractor, frames, samples
from video_features import Features, MediaError, SettingsError
from video_features.extraction.sampling.keyframe_sampler import KeyframeSelector
from video_features.media import Frame, open_source
from video_features.media.seeking.packet_index import PacketIndex
from video_features.media.timeline.segments import Segment
from video_features.media.timeline.windows import Window
from video_features.media.video.video_track import VideoFileTrack
from video_features.runner.request import Request
from video_features.settings import FrameSettings, setting

pytestmark = pytest.mark.slow

REGULAR = {"x264-params": "scenecut=0"}  # a keyframe exactly every `gop` frames


def starting_mid_gop(path: Path) -> Path:
    """Write a transport stream that lacks its first three packets, as a broadcast recording does."""
    with av.open(str(written(path.with_name("whole.ts"), options=OPEN_GOP))) as whole, av.open(str(path), "w") as cut:
        stream = cut.add_stream_from_template(whole.streams.video[0])
        for packet in [packet for packet in whole.demux() if packet.size][3:]:
            packet.stream = stream
            cut.mux(packet)
    return path


VIDEOS: dict[str, Callable[[Path], Path]] = {
    **WRITE,
    "regular.mp4": functools.partial(written, gop=25, options=REGULAR),
    "open.ts": functools.partial(written, options=OPEN_GOP),
    "mpeg2.ts": functools.partial(written, codec="mpeg2video", b_frames=2),
    "mid_gop.ts": starting_mid_gop,
    "gap.ts": functools.partial(written, b_frames=0, gop=25, options=REGULAR, pts=lambda k: k + 500 * (k >= 60)),
    "plain.avi": functools.partial(written, codec="mpeg4", b_frames=0),
    "h264.flv": written,
    "wmv2.wmv": functools.partial(written, codec="wmv2", b_frames=None),
    "wmv2.avi": functools.partial(written, codec="wmv2", b_frames=None),
}
INDEXED = [
    *("h264.mp4", "open.mp4", "open.mkv", "hevc.mp4", "decodable_leading.mp4", "mpeg4.mp4", "mpeg2.mkv", "vp9.webm"),
    *("variable.mp4", "variable.mkv", "ntsc.mkv", "after_sound.mp4", "fragments.mp4", "no_index.webm"),
    *("one_keyframe.mp4", "h264.ts", "open.ts", "mpeg2.ts", "mid_gop.ts", "plain.avi", "h264.flv"),
]
OTHERS = ["edit_list.mp4", "refreshed.mp4", "wrong_times.mp4", "mpeg4.avi", "wmv2.wmv", "prores.mov", "turned.mp4"]


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("keyframes")


@pytest.fixture(scope="module")
def video(folder: Path) -> Callable[[str], Path]:
    return functools.cache(lambda name: VIDEOS[name](folder / name))


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The start times of the frames decoded so far."""
    starts: list[float] = []
    build_frame = VideoFileTrack.build_frame

    def spy(self: VideoFileTrack, pixels: Any, start: Fraction, end: Fraction, neighbors: Any) -> Frame:
        starts.append(float(start / self.timing.timescale))
        return build_frame(self, pixels, start, end, neighbors)

    monkeypatch.setattr(VideoFileTrack, "build_frame", spy)
    return starts


@pytest.fixture
def fallbacks(caplog: pytest.LogCaptureFixture) -> Callable[[], list[str]]:
    """Returns what has been logged about decoding more than keyframes."""
    return lambda: [message for message in caplog.messages if "keyframes: " in message]


def read_keyframes(path: Path) -> tuple[list[float], Any]:
    """Return the times and pixels of the frames that the decoder reports as keyframes."""
    with av.open(str(path)) as container:
        origin = (container.start_time or 0) / av.time_base
        keyframes = [frame for frame in container.decode(video=0) if frame.key_frame]
        pixels = [frame.to_ndarray(format="rgb24").ravel() for frame in keyframes]
        return [frame.time - origin for frame in keyframes], np.stack(pixels)


def steps(features: Features) -> list[tuple[float, float]]:
    return list(zip(features.start_seconds.round(3).tolist(), features.end_seconds.round(3).tolist(), strict=True))


@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("name", INDEXED)
def test_only_keyframes_are_decoded(
    video: Callable[[str], Path], folder: Path, decoded: list[float], fallbacks: Callable[[], list[str]], name: str
) -> None:
    times, pixels = read_keyframes(video(name))
    (found,) = extracted(video(name), None, frames(folder, keyframes=True, min_gap_seconds=0))
    assert found.start_seconds == pytest.approx(times, abs=1e-5)
    assert np.array_equal(found.values["given"], pixels)
    assert decoded == found.start_seconds.tolist()
    (every_frame,) = extracted(video(name), None, frames(folder))
    assert found.end_seconds.tolist() == [*found.start_seconds[1:], every_frame.end_seconds[-1]]
    assert not fallbacks()


@pytest.mark.parametrize(
    ("name", "settings", "reason"),
    [
        ("wmv2.wmv", {}, "container format asf"),
        ("wmv2.avi", {}, "codec wmv2"),
        ("regular.mp4", {"deinterlace": True}, "with deinterlace"),
        ("regular.mp4", {"damaged": "fail"}, 'with damaged="fail"'),
    ],
)
def test_reason_for_decoding_all_frames_is_logged_once(
    video: Callable[[str], Path],
    folder: Path,
    fallbacks: Callable[[], list[str]],
    name: str,
    settings: Any,
    reason: str,
) -> None:
    for _ in range(2):
        extracted(video(name), None, frames(folder, keyframes=True, **settings))
    (message,) = fallbacks()
    assert reason in message


def test_unreliable_file_is_named(
    video: Callable[[str], Path], folder: Path, fallbacks: Callable[[], list[str]]
) -> None:
    extracted(video("wrong_times.mp4"), None, frames(folder, keyframes=True))
    (message,) = fallbacks()
    assert "wrong_times.mp4" in message and "unreliable" in message


def test_image_is_no_fallback(folder: Path, fallbacks: Callable[[], list[str]]) -> None:
    Image.fromarray(next(iter(moving(1)))).save(folder / "image.png")
    assert len(frames(folder, keyframes=True).extract(folder / "image.png")) == 1
    assert not fallbacks()


def test_long_gop_is_logged(video: Callable[[str], Path], folder: Path, fallbacks: Callable[[], list[str]]) -> None:
    extracted(video("one_keyframe.mp4"), None, frames(folder, keyframes=True, max_gap_seconds=1))
    (message,) = fallbacks()
    assert "further apart than max_gap_seconds" in message


def test_short_range_is_logged_or_decoded_sparsely(
    video: Callable[[str], Path], folder: Path, decoded: list[float], fallbacks: Callable[[], list[str]]
) -> None:
    segment = Segment(Fraction(3), Fraction("3.03"))
    extracted(video("h264.ts"), segment, frames(folder, keyframes=True))  # it cannot seek
    assert min(decoded) > 2 and not fallbacks()
    extracted(video("regular.mp4"), segment, frames(folder, keyframes=True))
    (message,) = fallbacks()
    assert "short time range" in message


def test_late_mismatch_is_logged(
    video: Callable[[str], Path], folder: Path, fallbacks: Callable[[], list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The mismatch is simulated, because FFmpeg does not report real damage on every run."""
    find_frame = PacketIndex.find_frame
    monkeypatch.setattr(PacketIndex, "find_frame", lambda *args: None if (k := find_frame(*args)) == 50 else k)
    assert steps(frames(folder, keyframes=True).extract(video("regular.mp4"))) == [(0, 1), (1, 2), (2, 3), (3, 4)]
    (message,) = fallbacks()
    assert "regular.mp4: keyframes: all frames from 1.04 s on" in message


@pytest.mark.parametrize("other_first", [False, True])
def test_other_feature_is_logged_as_the_reason(
    video: Callable[[str], Path], folder: Path, fallbacks: Callable[[], list[str]], other_first: bool
) -> None:
    extractors = [frames(folder, keyframes=True), frames(folder)]
    extracted(video("regular.mp4"), None, *(extractors[::-1] if other_first else extractors))
    (message,) = fallbacks()
    assert "another feature" in message


@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("name", [*INDEXED, *OTHERS])
@pytest.mark.parametrize("segment", [None, Segment(Fraction("1.5"), Fraction("3.49"))], ids=["whole", "range"])
def test_result_is_the_same_when_another_feature_needs_every_frame(
    video: Callable[[str], Path], folder: Path, name: str, segment: Segment | None
) -> None:
    """Each video meets both kinds of gap: one in the range, and the other in the whole video."""
    has_min_gap = (name in [*INDEXED, *OTHERS][::2]) == (segment is None)
    gaps = {"min_gap_seconds": 0.7} if has_min_gap else {"max_gap_seconds": 0.3}
    keyframes = frames(folder, keyframes=True, **gaps)
    (alone,) = extracted(video(name), segment, keyframes)
    shared, every_frame = extracted(video(name), segment, keyframes, frames(folder))
    beside_rate, _ = extracted(video(name), segment, keyframes, frames(folder, extraction_fps=2))
    assert steps(alone) == steps(shared) == steps(beside_rate)
    assert (steps(alone)[0][0], steps(alone)[-1][1]) == (steps(every_frame)[0][0], steps(every_frame)[-1][1])
    indices = np.searchsorted(every_frame.start_seconds, alone.start_seconds)
    for found in (alone, shared, beside_rate):
        assert np.array_equal(found.values["given"], every_frame.values["given"][indices])
    with open_source(video(name), segment=segment) as source:
        sampler = keyframes.sampler(source)
        assert sampler.is_count_exact or name not in INDEXED
        assert sampler.expected_count() == pytest.approx(len(alone), abs=0 if name in INDEXED else 2)


@pytest.mark.parametrize("name", ["wmv2.wmv", "wmv2.avi"])
def test_keyframes_are_found_while_another_feature_skips_frames(
    video: Callable[[str], Path], folder: Path, name: str
) -> None:
    """In these files, a low frame rate can skip packets, although `keyframes` alone decodes them all."""
    with av.open(str(video(name))) as container:
        flagged = [float(packet.pts * packet.time_base) for packet in container.demux(video=0) if packet.is_keyframe]
    keyframes = frames(folder, keyframes=True, min_gap_seconds=0)
    found, _ = extracted(video(name), None, keyframes, frames(folder, extraction_fps=2))
    assert len(flagged) > 5 and found.start_seconds.tolist() == pytest.approx(flagged)


@pytest.mark.parametrize(
    ("name", "settings", "starts"),
    [
        ("regular.mp4", {}, [0, 1, 2, 3]),
        ("regular.mp4", {"min_gap_seconds": 1.5}, [0, 2]),
        ("regular.mp4", {"extraction_fps": 0.5}, [0, 2]),
        ("regular.mp4", {"extraction_fps": 5}, [0, 1, 2, 3]),
        ("regular.mp4", {"max_gap_seconds": 0.8}, [0, 0.4, 1, 1.4, 2, 2.4, 3, 3.4]),
        ("one_keyframe.mp4", {"max_gap_seconds": 1}, [0, 1, 2, 3]),
        ("one_keyframe.mp4", {"min_gap_seconds": 1, "max_gap_seconds": 1}, [0, 1, 2, 3]),
        ("one_keyframe.mp4", {"max_gap_seconds": 1.2}, [0, 1.2, 2.4, 3]),
        ("prores.mov", {}, [0, 1, 2, 3]),
        ("ffv1.mkv", {"extraction_fps": 0.5}, [0, 2]),
    ],
)
def test_gaps(video: Callable[[str], Path], folder: Path, name: str, settings: Any, starts: list[float]) -> None:
    (found,) = extracted(video(name), None, frames(folder, keyframes=True, **settings))
    assert steps(found) == list(itertools.pairwise([*starts, 4]))


def test_added_frames_and_all_intra_decode_no_more_than_needed(
    video: Callable[[str], Path], folder: Path, decoded: list[float]
) -> None:
    extracted(video("prores.mov"), None, frames(folder, keyframes=True))
    assert decoded == [0, 1, 2, 3]
    extracted(video("regular.mp4"), None, frames(folder, keyframes=True, max_gap_seconds=0.8))
    assert max(seconds % 1 for seconds in decoded) < 0.6  # the frame at 0.4 s, and those that it refers to


def test_random_timelines_are_covered_within_the_gaps() -> None:
    rng = random.Random(0)
    for _ in range(300):
        longest = rng.randint(4, 30)
        shortest, density = rng.randint(0, longest // 2 - 1), rng.choice([0, 0.03, 0.2, 1])
        selector, count = KeyframeSelector(Fraction(shortest), Fraction(longest)), rng.randint(1, 120)
        timeline = [
            Frame(Fraction(k), Fraction(k + 1), np.array, is_keyframe=rng.random() < density) for k in range(count)
        ]
        selected = [*(frame for pushed in timeline for frame in selector.push(pushed)), *selector.finish()]
        assert [frame.seconds for frame in selected] + [count] == [0] + [frame.end_seconds for frame in selected]
        lengths = [frame.end_seconds - frame.seconds for frame in selected]
        assert max(lengths) <= longest and min(lengths[:-1], default=shortest) >= shortest


def test_long_frame_of_a_screen_recording_is_selected(folder: Path) -> None:
    times = [0, 1, 2, 30, 31, 32]
    path = write_video(folder / "screen.mkv", moving(6), fps=Fraction(1), pts=times.__getitem__)
    (found,) = extracted(path, None, frames(folder, keyframes=True))
    assert steps(found)[:2] == [(0, 2), (2, 30)]


def test_time_range_starts_with_its_first_frame(video: Callable[[str], Path], folder: Path) -> None:
    keyframes = frames(folder, keyframes=True, min_gap_seconds=0.2)
    found = keyframes.extract(video("regular.mp4"), start_seconds=0.6, end_seconds=2.4)
    assert steps(found) == [(0.6, 1), (1, 2), (2, 2.4)]
    assert steps(keyframes.extract(video("regular.mp4"), start_seconds=1.2, end_seconds=1.8)) == [(1.2, 1.8)]
    assert len(keyframes.extract(video("regular.mp4"), start_seconds=1.21, end_seconds=1.22)) == 1
    with pytest.raises(MediaError, match=r"starts at 4\.5 s, but the video ends at 4 s"):
        keyframes.extract(video("regular.mp4"), start_seconds=4.5)


def test_segments_decode_sparsely_and_match_the_dry_run(
    video: Callable[[str], Path], folder: Path, decoded: list[float], monkeypatch: pytest.MonkeyPatch
) -> None:
    colour.change_stream(monkeypatch)
    path, table = video("regular.mp4"), folder / "segments.csv"
    table.write_text(f"path,start_seconds,end_seconds\n{path},0,1.6\n{path},1,2\n{path},2.2,4\n")
    settings: dict[str, Any] = {"keyframes": True, "min_gap_seconds": 0.5, "segments": str(table)}
    found = video_features.load("colour", **settings).extract(path)
    assert steps(found) == [(0, 1), (1, 1.6), (1, 2), (2.2, 3), (3, 4)]
    assert len(decoded) < 15
    (plan,) = video_features.plan(path, "colour", **settings)
    assert plan.shapes == {"colour": {"colour": (5, 5)}}


@pytest.mark.parametrize("with_every_frame", [False, True])
def test_gap_in_a_transport_stream(video: Callable[[str], Path], folder: Path, with_every_frame: bool) -> None:
    def run(gaps: str) -> Features:
        others = [frames(folder)] * with_every_frame
        return extracted(video("gap.ts"), None, frames(folder, keyframes=True, gaps=gaps), *others)[0]

    assert steps(run("skip")) == [(0, 1), (1, 2), (2, 2.4), (22.4, 24)]
    assert steps(run("hold")) == [(0, 1), (1, 2), (2, 2.36), (2.36, 22.4), (22.4, 24)]
    with pytest.raises(MediaError, match=r"timestamps jump from 2\.36 s to 22\.4 s"):
        run("fail")


def test_truncated_file_fails(folder: Path) -> None:
    data = written(folder / "whole.mp4", muxing={"movflags": "faststart"}).read_bytes()
    (path := folder / "truncated.mp4").write_bytes(data[: len(data) // 2])
    with pytest.raises(MediaError, match=r"truncated|decod"):
        frames(folder, keyframes=True).extract(path)


def test_remote_file_gives_the_same_steps(
    video: Callable[[str], Path], folder: Path, fallbacks: Callable[[], list[str]]
) -> None:
    keyframes, data = frames(folder, keyframes=True), video("regular.mp4").read_bytes()
    with serving(lambda request: request.send_part(data)) as (url, _):
        assert steps(keyframes.extract(f"{url}/a.mp4")) == [(0, 1), (1, 2), (2, 3), (3, 4)]
        assert ["not local" in message for message in fallbacks()] == [True]
        with open_source(f"{url}/a.mp4") as source:
            assert keyframes.sampler(source).expected_count() == 4


def test_audio_is_unaffected(video: Callable[[str], Path], folder: Path, decoded: list[float]) -> None:
    found, audio = extracted(video("after_sound.mp4"), None, frames(folder, keyframes=True), samples(folder))
    assert decoded == found.start_seconds.tolist()
    assert np.array_equal(audio.values["given"], samples(folder).extract(video("after_sound.mp4")).values["given"])


def test_every_frame_of_an_array_is_a_keyframe(folder: Path) -> None:
    array = np.stack(moving(12))
    found = frames(folder, keyframes=True).extract(array, source_fps=5)
    assert steps(found) == [(0, 1), (1, 2), (2, 2.4)]
    assert np.array_equal(found.values["given"], array[::5].reshape(3, -1))


def test_default_gaps_are_recorded(folder: Path) -> None:
    def recorded(**settings: Any) -> dict[str, Any]:
        return frames(folder, **settings).provenance().settings

    expected = {"keyframes": True, "min_gap_seconds": 1, "max_gap_seconds": 10, "min_change": 0.04}
    assert [recorded()[name] for name in expected] == [False, None, None, None]
    assert recorded(keyframes=True, min_change=0.04) == recorded(**expected) == recorded() | expected


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"max_gap_seconds": 5}, "max_gap_seconds applies only to keyframes"),
        ({"keyframes": True, "extraction_total": 5}, "mutually exclusive"),
        ({"keyframes": True, "min_gap_seconds": 3, "max_gap_seconds": 2}, "less than min_gap_seconds=3"),
        ({"keyframes": True, "extraction_fps": 0.1, "max_gap_seconds": 2}, "at fps=0.1"),
        ({"min_change": 4}, "at most 1"),
    ],
)
def test_invalid_settings_are_refused(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        FrameSettings(**settings)


@pytest.mark.parametrize("settings", [{"keyframes": True}, {"min_change": 0.04}])
def test_only_per_frame_models_take_the_settings(folder: Path, settings: dict[str, Any]) -> None:
    for feature in ("r21d", "raft", "vggish", "shots"):
        with pytest.raises(SettingsError, match=f"single frames.* not to {feature}"):
            Request.from_settings(feature, settings)
        request = Request.from_settings([feature, "resnet"], settings)
        assert request.features[feature] == Request.from_settings(feature, {}).features[feature]
        assert request.features["resnet"] != Request.from_settings("resnet", {}).features["resnet"]
    with pytest.raises(SettingsError, match="single frames"):  # a plug-in for pairs of frames
        extractor(folder, FrameSettings(**settings), window=Window(2, 1))


def test_plugin_keeps_its_own_settings_of_the_same_names(folder: Path) -> None:
    @dataclass(frozen=True, kw_only=True)
    class Settings(FrameSettings):
        keyframes: int = setting(8, "Keyframes of a summary.")
        min_change: float = setting(0.9, "Another threshold.")

    assert len(extractor(folder, Settings()).extract(np.zeros((7, 8, 8, 3), np.uint8), source_fps=25)) == 7
