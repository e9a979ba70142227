"""At a low rate, the frames are identical to those of decoding every frame, and fewer frames are decoded.

The extractors in these tests return their input, pixels or audio samples, so the embeddings show what was read.
"""

import functools
import itertools
import os
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.media.encoded_videos import COUNT, WRITE, moving, swapped, written
from support.models.identity_extractors import extracted, frames, samples
from support.warning_lists import assert_warnings
from video_features import Features, MediaError
from video_features.extraction.chunks import pack_frames
from video_features.extraction.extractor import run_extractors
from video_features.extraction.pipelines import feeding
from video_features.extraction.sampling.frame_sampler import FrameSampler
from video_features.extraction.sampling.visual_sampler import FrameSource
from video_features.media import identify, iter_frames, open_source
from video_features.media.containers.media_file import MediaFile
from video_features.media.seeking import sparse_decoding as skipping
from video_features.media.seeking.packet_index import PacketIndex, get_packet_index
from video_features.media.seeking.sparse_decoding import PacketRun, plan_packet_runs
from video_features.media.source import ExactPredicate
from video_features.media.timeline.segments import Segment
from video_features.media.video.video_track import VideoFileTrack
from video_features.settings import FrameSettings

pytestmark = pytest.mark.slow

SETTINGS: list[dict[str, Any]] = [{"extraction_fps": 3}, {"extraction_total": 5}]
SEGMENTS = [None, Segment(Fraction("1.5"), Fraction("3.49"))]
LAYERS = {"x265-params": "log-level=none:keyint=10:min-keyint=10:bframes=3:b-adapt=0:temporal-layers=3"}
PYRAMID = {"x264-params": "b-pyramid=normal:b-adapt=0:scenecut=0:ref=4"}
ALT_REF = {"auto-alt-ref": "1", "lag-in-frames": "16"}  # adds frames that are never displayed


def with_other_parameters(path: Path) -> Path:
    """Write fifty frames with one set of parameters and fifty with another. Only a keyframe announces the change."""
    with av.open(str(path), "w") as container:
        muxed: Any = container.add_stream("libx264", rate=25)
        for first, quantizer, encoder in ((0, 20, muxed), (50, 30, other_encoder())):
            encoder.width, encoder.height, encoder.pix_fmt = 64, 48, "yuv420p"
            encoder.codec_context.options = {"g": "10", "bf": "0", "x264-params": f"scenecut=0:cabac=0:qp={quantizer}"}
            packets: list[Any] = []
            for k, rgb in enumerate(moving(COUNT)[first : first + 50]):
                frame = av.VideoFrame.from_ndarray(np.ascontiguousarray(rgb), format="rgb24")
                frame.pts, frame.time_base = k, Fraction(1, 25)
                packets += encoder.encode(frame)
            packets += encoder.encode()
            for k, packet in enumerate(packets):
                header = encoder.codec_context.extradata if first and not k else b""
                copy = av.Packet(header + bytes(packet))
                copy.pts = copy.dts = first + k
                copy.duration, copy.time_base = 1, Fraction(1, 25)
                copy.is_keyframe, copy.stream = packet.is_keyframe, muxed
                container.mux(copy)
    return path


def other_encoder() -> Any:
    """Return an encoder whose packets are muxed into another file."""
    container = av.open(os.devnull, "w", format="mp4")
    return container.add_stream("libx264", rate=25)


SPARSE: dict[str, Callable[[Path], Path]] = {
    **{
        name: WRITE[name]
        for name in (
            *("h264.mp4", "open.mkv", "hevc.mp4", "decodable_leading.mp4", "one_keyframe.mp4", "mpeg2.mkv", "vp9.webm"),
            *("variable.mkv", "after_sound.mp4", "edit_list.mp4", "fragments.mp4", "mpeg4.avi", "h264.ts"),
        )
    },
    "pyramid.mp4": functools.partial(written, gop=25, options=PYRAMID),
    "layers.mp4": functools.partial(written, codec="libx265", b_frames=None, options=LAYERS),
    "alt_ref.webm": functools.partial(written, codec="libvpx-vp9", b_frames=None, options=ALT_REF),
}
# The packets of these files are unreliable, or decoding contradicts the packets. Every frame is decoded, some twice.
UNRELIABLE: dict[str, Callable[[Path], Path]] = {
    **{name: WRITE[name] for name in ("wrong_times.mp4", "refreshed.mp4")},
    "parameters.mp4": with_other_parameters,
    "swapped.mkv": functools.partial(written, change=swapped),
}
MOST = {"one_keyframe.mp4": 90}  # most frames to decode at 1 fps; for other files, two thirds


@pytest.fixture(scope="session")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("low_rates")


@pytest.fixture(scope="session")
def video(folder: Path) -> Callable[[str], Path]:
    return functools.cache(lambda name: {**SPARSE, **UNRELIABLE}[name](folder / name))


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> list[Fraction]:
    """The start times of the frames decoded so far."""
    displayed: list[Fraction] = []
    original = VideoFileTrack.build_frame

    def frame(self: VideoFileTrack, pixels: Any, start: Fraction, end: Fraction, neighbors: Any) -> Any:
        displayed.append(Fraction(start, self.timing.timescale))
        return original(self, pixels, start, end, neighbors)

    monkeypatch.setattr(VideoFileTrack, "build_frame", frame)
    monkeypatch.setattr(skipping, "MAX_WITHHELD_FRAMES", 0)
    return displayed


@pytest.fixture
def extracted_fully(monkeypatch: pytest.MonkeyPatch) -> Callable[..., list[Features]]:
    """Like `extracted`, but decodes every frame."""

    def whole(*given: Any) -> list[Features]:
        with monkeypatch.context() as patch:
            patch.setattr(feeding, "build_frame_filter", lambda samplers: None)
            return extracted(*given)

    return whole


def assert_same(found: Features, whole: Features) -> None:
    assert found.start_seconds.tolist() == whole.start_seconds.tolist()
    assert found.end_seconds.tolist() == whole.end_seconds.tolist()
    assert np.array_equal(found.values["given"], whole.values["given"])


@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("name", [*SPARSE, *UNRELIABLE])
def test_frames_match_a_full_decode(
    video: Callable[[str], Path],
    folder: Path,
    extracted_fully: Callable[..., list[Features]],
    monkeypatch: pytest.MonkeyPatch,
    name: str,
) -> None:
    monkeypatch.setattr(skipping, "MAX_PACKETS_TO_SKIP", 8)  # so that both reading past packets and seeking are used
    at_rates = [frames(folder, **settings) for settings in SETTINGS]
    for segment in SEGMENTS:
        for at_a_rate, whole in zip(at_rates, extracted_fully(video(name), segment, *at_rates), strict=True):
            (found,) = extracted(video(name), segment, at_a_rate)
            assert len(found) >= 1 and found.values["given"].std(axis=1).min() > 30
            assert_same(found, whole)


@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("name", [*SPARSE, *UNRELIABLE])
def test_frames_are_skipped_only_with_a_reliable_index(
    video: Callable[[str], Path], folder: Path, decoded: list[Fraction], name: str
) -> None:
    extracted(video(name), None, frames(folder))
    every = decoded.copy()
    decoded.clear()
    extracted(video(name), None, frames(folder, extraction_fps=1))
    if name in UNRELIABLE:
        assert set(decoded) == set(every) and len(decoded) >= len(every) >= COUNT - 2
    else:
        assert len(decoded) == len(set(decoded)) < MOST.get(name, COUNT * 2 // 3)


def test_nonreference_frames_are_not_skipped_with_temporal_layers(video: Callable[[str], Path]) -> None:
    for name, is_asked in (("hevc.mp4", True), ("layers.mp4", False), ("h264.mp4", True), ("vp9.webm", False)):
        with MediaFile(f"file:{video(name)}", identify(video(name))) as file:
            packets = get_packet_index(file.video)
        assert packets is not None and len(packets.display_order) == COUNT
        assert packets.can_skip_nonreference == is_asked


@pytest.mark.parametrize(
    ("name", "settings", "most"), [("bikes", {"extraction_fps": 1}, 140), ("carphone", {"extraction_total": 3}, 110)]
)
def test_real_videos(
    request: pytest.FixtureRequest,
    folder: Path,
    decoded: list[Fraction],
    extracted_fully: Callable[..., list[Features]],
    settings: dict[str, Any],
    name: str,
    most: int,
) -> None:
    path = request.getfixturevalue(name)
    (whole,) = extracted_fully(path, None, frames(folder, **settings))
    decoded.clear()
    (found,) = extracted(path, None, frames(folder, **settings))
    assert len(found) >= 3
    assert_same(found, whole)
    assert len(decoded) <= most


def test_very_low_rate_decodes_few_frames(
    tmp_path: Path, folder: Path, decoded: list[Fraction], extracted_fully: Callable[..., list[Features]]
) -> None:
    ten = written(tmp_path / "ten.mp4")
    with av.open(str(ten)) as read, av.open(str(tmp_path / "long.mkv"), "w") as container:
        template = read.streams.video[0]
        copy = container.add_stream_from_template(template)
        packets = [packet for packet in read.demux(template) if packet.size]
        for turn in range(20):
            for packet in packets:
                again = av.Packet(bytes(packet))
                shift = turn * COUNT * 512
                again.pts, again.dts = packet.pts + shift, packet.dts + shift
                again.time_base, again.is_keyframe, again.stream = template.time_base, packet.is_keyframe, copy
                container.mux(again)
    every_20_s = frames(folder, extraction_fps=0.05)
    (whole,) = extracted_fully(tmp_path / "long.mkv", None, every_20_s)
    assert len(decoded) == 20 * COUNT
    decoded.clear()
    (found,) = extracted(tmp_path / "long.mkv", None, every_20_s)
    assert len(found) == 4
    assert_same(found, whole)
    assert len(decoded) < 80


def test_features_at_different_rates_match_separate_runs(
    video: Callable[[str], Path], folder: Path, decoded: list[Fraction], extracted_fully: Callable[..., list[Features]]
) -> None:
    path = video("after_sound.mp4")
    few, more, audio = frames(folder, extraction_fps=1), frames(folder, extraction_total=6), samples(folder)
    expected = [extracted_fully(path, None, extractor)[0] for extractor in (few, more, audio)]
    decoded.clear()
    for found, whole in zip(extracted(path, None, few, more, audio), expected, strict=True):
        assert_same(found, whole)
    assert len(decoded) < COUNT * 3 // 4
    decoded.clear()
    found, every = extracted(path, None, few, frames(folder))
    assert_same(found, expected[0])
    assert len(every) == len(decoded) == COUNT


@pytest.mark.parametrize(
    ("options", "segment"),
    [({"extraction_fps": 3}, None), ({"extraction_total": 4}, Segment(Fraction("0.31"), Fraction(3)))],
)
def test_sampler_predicts_the_frames_it_selects(
    video: Callable[[str], Path], segment: Segment | None, options: dict[str, Any]
) -> None:
    with open_source(video("variable.mkv")) as source:
        sampler = FrameSampler(FrameSettings(**options), FrameSource(source.video, segment))
        displayed = list(iter_frames(source))
        takes = [bool(list(sampler.push(pack_frames([frame])))) for frame in displayed]
        wants = [sampler.may_select(frame.seconds, frame.end_seconds) for frame in displayed]
        assert sampler.is_sparse and 0 < sum(takes) < len(takes)
        assert all(want or not take for take, want in zip(takes, wants, strict=True))
        assert sum(wants) <= sum(takes) + 1  # extraction_total may leave out one wanted frame
        for size in (2, 7):
            for k in range(0, len(displayed) - size, size):
                together = sampler.may_select(displayed[k].seconds, displayed[k + size - 1].end_seconds)
                assert together == any(wants[k : k + size])


def test_unwanted_frames_are_withheld_except_to_show_progress(tmp_path: Path) -> None:
    wants_frame_10 = ExactPredicate(lambda start, end: start <= Fraction(10, 25) < end)
    path = written(tmp_path / "a.mp4", gop=1000, b_frames=0, options={"sc_threshold": "0"})
    with open_source(path) as source:
        given: list[Any] = [frame for _, frame in source.samples([source.video], wants_frame_10)]
    assert [frame.seconds * 25 for frame in given if frame.size is not None] == [0, 10, 43, 76, 99]


def test_packet_runs_cover_the_needed_frames() -> None:
    closed = PacketIndex(pts=[0, 3, 1, 2, 4, 7, 5, 6, 8, 11, 9, 10], keyframes=[0, 4, 8])
    assert plan_packet_runs(closed, needed(closed, 0)) == [PacketRun(0, 1)]
    assert plan_packet_runs(closed, needed(closed, 5)) == [PacketRun(4, 7)]
    assert plan_packet_runs(closed, needed(closed, 2, 11)) == [PacketRun(0, 4), PacketRun(8, 10)]
    # Frames displayed before the keyframe of their GOP also need the previous GOP, from its keyframe on.
    opened = PacketIndex(pts=[0, 3, 1, 2, 6, 4, 5, 9, 7, 8, 12, 10, 11], keyframes=[0, 4, 10])
    assert plan_packet_runs(opened, needed(opened, 6)) == [PacketRun(4, 5)]
    assert plan_packet_runs(opened, needed(opened, 5)) == [PacketRun(0, 7)]
    assert plan_packet_runs(opened, needed(opened, 7, 11)) == [PacketRun(4, 13)]
    assert plan_packet_runs(opened, needed(opened, 1, 12)) == [PacketRun(0, 3), PacketRun(10, 11)]


def needed(packets: PacketIndex, *pts: int) -> bytearray:
    return bytearray(time in pts for time in packets.pts)


# --- errors


def test_skipped_frame_has_no_pixels(video: Callable[[str], Path]) -> None:
    with open_source(video("h264.mp4")) as source:
        given: list[Any] = [frame for _, frame in source.samples([source.video], lambda start, end: False)]
        assert all(frame.end_seconds == after.seconds for frame, after in itertools.pairwise(given))
        assert (given[0].seconds, given[-1].end_seconds) == (0, 4)
        unseen = [frame for frame in given if frame.end_seconds - frame.seconds > Fraction(1, 25)]
        assert len(unseen) == 1
        with pytest.raises(AssertionError, match=r"h264\.mp4: the pixels of a skipped frame were requested"):
            _ = unseen[0].rgb


@pytest.mark.parametrize("name", ["cut.mkv", "cut.mp4"])
def test_truncation_is_reported_as_in_a_full_decode(
    tmp_path: Path, folder: Path, extracted_fully: Callable[..., list[Features]], name: str
) -> None:
    path = written(tmp_path / name, muxing={"movflags": "faststart"} if name.endswith("mp4") else None)
    path.write_bytes(path.read_bytes()[: path.stat().st_size * 6 // 10])
    reasons = []
    for extract in (extracted_fully, extracted):
        with pytest.raises(MediaError, match=r"truncated: it ends at|decoding failed after") as raised:
            extract(path, None, frames(folder, extraction_fps=1))
        reasons.append(str(raised.value))
    assert reasons[0] == reasons[1]


def test_damage_is_reported_only_in_needed_packets(tmp_path: Path, folder: Path) -> None:
    path = written(tmp_path / "a.mp4")
    (whole,) = extracted(path, None, frames(folder, extraction_fps=1))
    with av.open(str(path)) as container:
        packets = {packet.pts: packet for packet in container.demux(video=0) if packet.pts is not None}
    at = [packets[pts].pos for pts in sorted(packets)]
    data = path.read_bytes()

    def broken(frame: int) -> Path:
        damaged = bytearray(data)
        damaged[at[frame] : at[frame] + 100] = bytes(100)
        (tmp_path / f"{frame}.mp4").write_bytes(damaged)
        return tmp_path / f"{frame}.mp4"

    # At 1 fps, frames 12, 37, 62 and 87 of the 25 fps video are taken: the last frames that round to each tick.
    for frame in (60, 62):
        with open_source(broken(frame)) as source:
            (result,) = run_extractors(source, [frames(folder, extraction_fps=1)])
        assert_warnings(result.warnings, f"cannot be decoded, from {frame / 25:.2f} s to")
    (found,) = extracted(broken(45), None, frames(folder, extraction_fps=1))
    assert_same(found, whole)
