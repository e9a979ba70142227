"""EDL and OpenTimelineIO files, checked against OpenTimelineIO's own adapters."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import av
import pytest

from support.media.media_files import gray_frames, write_video
from support.media.numbered_frames import cut_before
from support.platforms import require
from video_features import SettingsError, convert, extract, read_list
from video_features.outputs.segments import SegmentRow, render_segments

NTSC = Fraction(30000, 1001)


def write_with_timecode(path: Path, fps: Fraction, timecode: str | None) -> Path:
    """Write 40 frames with a start timecode, as `ffmpeg -timecode` does."""
    with av.open(str(path), "w") as container:
        container.metadata.update({"timecode": timecode} if timecode else {})
        stream = container.add_stream("mpeg2video", rate=fps, width=64, height=48)
        for rgb in gray_frames(40):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(rgb, format="rgb24")))
        container.mux(stream.encode())
    return path


def frame_ranges(timeline: Any) -> list[tuple[int, int]]:
    return [(round(clip.source_range.start_time.value), round(clip.duration().value)) for clip in timeline.find_clips()]


def listed_frames(file: Path, fps: Fraction, **settings: Any) -> list[tuple[int, int]]:
    return [(round(video.start_seconds * fps), round(video.end_seconds * fps)) for video in read_list(file, **settings)]


def test_edl_counts_each_source_at_its_own_rate_or_is_refused(tmp_path: Path) -> None:
    rates = {"ntsc": NTSC, "thirty": Fraction(30), "pal": Fraction(25)}
    paths = [write_with_timecode(tmp_path / f"{name}.mov", fps, None) for name, fps in rates.items()]
    rows = [SegmentRow(str(path), 3000, 3001) for path in paths]
    (tmp_path / "a.edl").write_bytes(render_segments(rows[:2], "edl"))
    timeline = require("opentimelineio").adapters.read_from_file(str(tmp_path / "a.edl"), rate=30)
    assert frame_ranges(timeline) == [(89_910, 30), (90_000, 30)]
    listed = read_list(tmp_path / "a.edl", precut=False)
    assert [video.start_seconds for video in listed] == pytest.approx([3000] * 2, abs=0.02)
    with pytest.raises(SettingsError, match=r"ntsc\.mov has 29\.97 fps and pal\.mov has 25 fps"):
        render_segments(rows, "edl")
    timeline = require("opentimelineio").adapters.read_from_string(render_segments(rows, "otio").decode())
    assert frame_ranges(timeline) == [(89_910, 30), (90_000, 30), (75_000, 25)]


@pytest.mark.parametrize(
    ("name", "fps", "timecode"),
    [
        ("a.mov", Fraction(25), None),
        ("a.mov", Fraction(25), "10:00:00:00"),
        ("a.mxf", Fraction(25), "09:59:59:20"),
        ("a.mkv", Fraction(24), "01:00:00:00"),
        ("a.mp4", Fraction(24000, 1001), "01:00:00:05"),
        ("a.mov", NTSC, "01:00:59:20"),
        ("a.mov", NTSC, "01:00:59;20"),
        ("a.mov", NTSC, "00:09:59;20"),
        ("a.mov", 2 * NTSC, "01:00:59;50"),
    ],
)
def test_edl_and_otio_count_from_the_start_timecode(
    name: str, fps: Fraction, timecode: str | None, tmp_path: Path
) -> None:
    path, rate = write_with_timecode(tmp_path / name, fps, timecode), float(fps)
    spans = [SegmentRow(str(path), first / rate, stop / rate, fps=rate) for first, stop in ((0, 10), (10, 33))]
    origin = round(require("opentimelineio").opentime.from_timecode(timecode or "00:00:00:00", rate).value)
    expected = [(origin, 10), (origin + 10, 23)]

    edl = render_segments(spans, "edl").decode()
    assert frame_ranges(require("opentimelineio").adapters.read_from_string(edl, "cmx_3600", rate=rate)) == expected
    assert ("FCM: DROP FRAME" in edl) == (";" in (timecode or ""))

    timeline = require("opentimelineio").adapters.read_from_string(render_segments(spans, "otio").decode())
    available = timeline.find_clips()[0].available_range()
    assert frame_ranges(timeline) == expected and (available.start_time.value, available.duration.value) == (origin, 40)
    premiere = require("opentimelineio").adapters.read_from_string(
        require("opentimelineio").adapters.write_to_string(timeline, "fcp_xml"), "fcp_xml"
    )
    assert [count for _, count in frame_ranges(premiere)] == [10, 23]

    # Read back: our own list, and one as an editor writes it, without our comments.
    (tmp_path / "a.edl").write_text(edl)
    assert listed_frames(tmp_path / "a.edl", fps) == [(0, 10), (10, 33)]
    (tmp_path / "a.edl").write_text(require("opentimelineio").adapters.write_to_string(timeline, "cmx_3600"))
    assert listed_frames(tmp_path / "a.edl", fps, source_fps=rate) == [(0, 10), (10, 33)]


@pytest.mark.parametrize(
    ("path", "url"),
    [(r"C:\clips\a b.mp4", "file:///C:/clips/a%20b.mp4"), (r"\\nas\clips\a b.mp4", "file://nas/clips/a%20b.mp4")],
)
def test_clips_on_windows_are_named_after_their_file(path: str, url: str, caplog: pytest.LogCaptureFixture) -> None:
    spans = [SegmentRow(path, 1, 2, fps=25)]
    (edl_clip,) = (
        require("opentimelineio")
        .adapters.read_from_string(render_segments(spans, "edl").decode(), "cmx_3600", rate=25)
        .find_clips()
    )
    (otio_clip,) = (
        require("opentimelineio").adapters.read_from_string(render_segments(spans, "otio").decode()).find_clips()
    )
    assert edl_clip.name == otio_clip.name == "a b.mp4" and otio_clip.media_reference.target_url == url
    assert otio_clip.available_range().duration.value == 50 and "assumed to be 00:00:00:00" in caplog.text


EVENTS = {
    "drop-frame with colons": (
        "FCM: DROP FRAME\n001 AX V C 00:10:00:00 00:10:00:05 {record}\n{a}",
        [("a", 17982, 17987)],
    ),
    "a change of mode": (
        "FCM: DROP FRAME\n001 AX V C 00:01:00:02 00:01:00:03 {record}\n{a}"
        "FCM: NON-DROP FRAME\n002 AX V C 00:01:00:02 00:01:00:03 {record}\n{a}",
        [("a", 1800, 1801), ("a", 1802, 1803)],
    ),
    "tabs, and a reel with spaces": ("000001\tCard 1\tV\tC\t00:00:01:00\t00:00:02:00\t{record}\n{a}", [("a", 30, 60)]),
    "black and a dissolve": (
        "001 BL V C 00:00:00:00 00:00:01:00 {record}\n002 AX V C 00:00:01:00 00:00:02:00 {record}\n{a}"
        "003 AX V C 00:00:02:00 00:00:02:00 {record}\n003 AX V D 010 00:00:05:00 00:00:06:00 {record}\n{a}"
        "* TO CLIP NAME: b.mov\nM2 AX 030.0 00:00:05:00\n",
        [("a", 30, 60), ("b", 150, 180)],
    ),
}


@pytest.mark.parametrize("name", EVENTS)
def test_edl_event_variants(name: str, tmp_path: Path) -> None:
    text, expected = EVENTS[name]
    (tmp_path / "a.edl").write_text(text.format(record="01:00:00:00 01:00:01:00", a="* FROM CLIP NAME: a.mov\n"))
    videos = read_list(tmp_path / "a.edl", source_fps=float(NTSC))
    actual = [
        (Path(video.path).stem, round(video.start_seconds * NTSC), round(video.end_seconds * NTSC)) for video in videos
    ]
    assert actual == expected


@pytest.mark.parametrize(
    ("start", "text"),
    [
        ("23:59:59:20", "001 AX V C 00:00:00:05 00:00:00:15 00:00:00:00 00:00:00:10\n* FROM CLIP NAME: a.mov"),
        # From a program that ignores the start timecode, and from our own older releases.
        ("10:00:00:00", "001 AX V C 00:00:00:10 00:00:00:20 00:00:00:00 00:00:00:10\n* FROM CLIP NAME: a.mov"),
        (
            "00:00:00:05",
            "001 AX V C 00:00:00:10 00:00:00:20 00:00:00:00 00:00:00:10\n* FROM CLIP NAME: a.mov\n* FRAME RATE: 25.0",
        ),
        ("10:00:00:00", "path,in,out\na.mov,10:00:00:10,10:00:00:20"),
        ("00:00:00:05", "path,in,out\na.mov,00:00:00:10,00:00:00:20"),
    ],
)
def test_timecodes_are_mapped_into_the_file(start: str, text: str, tmp_path: Path) -> None:
    write_with_timecode(tmp_path / "a.mov", Fraction(25), start)
    (tmp_path / "list").write_text(text)
    assert listed_frames(tmp_path / "list", Fraction(25), video_root=tmp_path, source_fps=25) == [(10, 20)]


@pytest.mark.long
@pytest.mark.slow
def test_more_than_999_shots_at_120_fps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cut_before(monkeypatch, [])
    fps, (frame,) = Fraction(120), gray_frames(1)
    video = write_video(tmp_path / "a.mp4", [frame] * 1010, fps=fps)
    list(extract(video, "shots", max_seconds=0.00834, output=tmp_path / "out"))
    (outcome,) = convert(tmp_path / "out", "edl", tmp_path / "lists")
    first, second = (listed_frames(file, fps) for file in outcome.files)
    assert len(first) == 999 and first + second == [(k, k + 1) for k in range(1010)]
    with pytest.raises(SettingsError, match="at most 999 events"):
        render_segments([SegmentRow(str(video), 0, 1)] * 1000, "edl")


def test_range_in_the_second_half_of_the_last_frame_is_that_frame(tmp_path: Path) -> None:
    path = write_with_timecode(tmp_path / "a.mov", Fraction(25), None)  # frame 39 lasts from 1.56 s to 1.6 s
    assert b"00:00:01:14 00:00:01:15 00:00:00:00" in render_segments([SegmentRow(str(path), 1.59, 1.6)], "edl")
