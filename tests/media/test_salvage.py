"""Small losses are skipped, large ones need `salvage`, and both are reported."""

import errno
import io
import json
import logging
import os
import pickle
import re
from pathlib import Path

import av
import numpy as np
import pytest

from support.media.damaged_files import (
    FORMATS,
    FPS,
    FRAMES,
    RATE,
    erase_packets,
    find_position,
    list_packets,
    overwrite,
    spoil_packets,
    truncate,
    write_recording,
)
from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.media.numbered_frames import read_index
from support.running import check_line, extract_colour
from support.warning_lists import assert_warnings, get_warnings
from video_features import MediaError, SegmentRow, cut, load, load_features, open_video, status
from video_features.media import Identity, ReadOptions, iter_samples, open_source
from video_features.media.containers.media_file import MediaFile

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_plain(name="a.mp4", count=100):
    """Write frames that depend on no others, so that damage costs exactly its own frames."""
    noise = np.random.default_rng(0).integers(0, 256, (count, 16, 16, 3), np.uint8)
    options = {"movflags": "faststart"} if name.endswith(".mp4") else {}
    return write_video(Path(name), list(noise), codec="mjpeg", pix_fmt="yuvj420p", options=options)


def read(path, **options):
    """Return each frame's start in frames, and the warnings."""
    with open_source(path) as source:
        frames = iter_samples(source, source.frame_track(ReadOptions(**options)))
        return [round(frame.seconds * FPS) for frame in frames], source.warnings.texts()


def list_missing(starts, count=FRAMES):
    return sorted(set(range(starts[0], starts[0] + count)) - set(starts))


def parse_total(warnings):
    (total,) = re.findall(r"([\d.]+) s of the video cannot be decoded", " ".join(warnings))
    return float(total)


@pytest.mark.parametrize("name", ["a.mp4", "a.mkv", "a.avi"])
def test_a_bad_packet_costs_its_frame(name):
    path = spoil_packets(write_plain(name), [30, 60, 61])
    starts, warnings = read(path)
    assert list_missing(starts, 100) == [30, 60, 61]
    assert warnings == ("0.12 s of the video cannot be decoded, from 1.20 s to 1.24 s, from 2.40 s to 2.48 s",)
    assert read(path, salvage=True) == (starts, warnings)
    assert read(path, damaged="drop") == (starts, warnings)
    with pytest.raises(MediaError, match=r'failed after 1\.20 s.*damaged="keep" skips'):
        read(path, damaged="fail", salvage=True)


@pytest.mark.parametrize(
    ("lost", "is_refused"),
    [
        (range(50, 75), False),
        (range(50, 76), True),
        (range(3, 200, 4), False),
        (range(3, 190, 3), True),
        (range(20), False),
        (range(30), True),
        (range(180, 200), False),
        (range(170, 200), True),
    ],
)
def test_the_limits_are_a_second_and_a_quarter(lost, is_refused):
    path = spoil_packets(write_plain(count=200), lost)
    if is_refused:
        with pytest.raises(MediaError, match="salvage=True reads what is left"):
            read(path)
    starts, warnings = read(path, salvage=is_refused)
    assert starts == [index for index in range(200) if index not in lost]
    assert "cannot be decoded" in warnings[0]


def test_salvage_is_not_suggested_if_nothing_is_left():
    path = spoil_packets(write_plain(), range(100))
    for salvage in (False, True):
        with pytest.raises(MediaError) as raised:
            read(path, salvage=salvage)
        assert "salvage" not in str(raised.value)


def test_frames_after_a_bad_packet_of_a_raw_stream_keep_their_times():
    path = write_plain("a.mjpeg")
    data = path.read_bytes()
    start = [match.start() for match in re.finditer(b"\xff\xc0", data)][40]  # the header with the frame's size
    starts, warnings = read(overwrite(path, start + 4, bytes(6)))
    assert list_missing(starts, 100) == [40] and parse_total(warnings) == 0.04


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({"fps": 1}, [0, 1, 4, 5]),
        ({"fps": 1, "gaps": "hold"}, [0, 1, 2, 3, 4, 5]),
        ({"every": "1s"}, [0, 1, 4, 5]),
        ({"steps": 3}, [0, 4]),
        ({"frame_step": 25}, [0, 1, 4, 5]),
        ({"extraction_total": 6}, [0, 1, 4, 5]),
    ],
)
def test_a_long_loss_is_a_gap(settings, expected):
    path = spoil_packets(write_plain(count=150), range(50, 100))
    features = load("colour", salvage=True, **settings).extract(path)
    assert features.start_seconds.tolist() == expected
    assert_warnings(features.warnings, "2.00 s of the video cannot be decoded, from 2.00 s to 4.00 s")


def test_no_time_step_reaches_into_a_gap():
    path = spoil_packets(write_plain(count=150), range(50, 100))
    features = load("colour", salvage=True).extract(path)
    assert features.start_seconds[49:51].tolist() == [1.96, 4] and features.end_seconds[49] == 2
    with pytest.raises(MediaError, match="jump from 2 s to 4 s"):
        load("colour", salvage=True, gaps="fail").extract(path)
    for settings in ({}, {"every": "0.5s"}):
        with pytest.raises(MediaError, match='gaps="hold"'):
            load("colour", salvage=True, **settings).extract(path, start_seconds=2.5, end_seconds=3.5)
    assert load("colour", salvage=True, gaps="fail").extract(path, end_seconds=1.5).warnings == ()


@pytest.mark.slow
@pytest.mark.sample(ci=8)
@pytest.mark.parametrize("name", ["h264.mp4", "hevc.mov", "h264.mkv", "vp9.webm", "h264.flv", "mpeg4.avi"])
def test_a_truncated_file_ends_at_its_last_frame(tmp_path, name):
    path = truncate(write_recording(tmp_path, name), 125)  # within a keyframe
    with pytest.raises(MediaError, match="salvage=True"):
        read(path)
    starts, warnings = read(path, salvage=True)
    assert list_missing(starts, 125) == [] and len(starts) == 125
    assert_warnings(warnings, "the file is truncated: the video ends at 5.")
    with open_video(path, salvage=True) as video:
        assert [read_index(frame)[0] for frame in video] == list(range(125))
        assert len(video.get_audio(RATE)) / RATE == pytest.approx(5, abs=0.5)


@pytest.mark.parametrize("threads", [1, 8])
def test_a_bad_packet_near_the_end_costs_only_its_frame(threads):
    path = write_video(Path("a.mp4"), gray_frames(40), b_frames=3)
    with av.open(str(path)) as file:
        times = [round(packet.pts * packet.time_base * FPS) for packet in file.demux() if packet.size]
    with open_source(spoil_packets(path, [38])) as source:
        source.video.stream.codec_context.thread_count = threads
        starts = [round(frame.seconds * FPS) for frame in iter_samples(source, source.video)]
        assert list_missing(starts, 40) == [times[38]] and len(source.warnings.texts()) == 1


@pytest.mark.slow
def test_timestamps_in_decoding_order_are_no_loss(tmp_path):
    """Remuxing from AVI leaves such timestamps. Their frames leave the decoder with PTS that go back and forth."""
    with av.open(str(write_recording(tmp_path, "h264.ts", audio=False))) as source, av.open("a.ts", "w") as target:
        stream = target.add_stream_from_template(source.streams.video[0])
        for index, packet in enumerate(packet for packet in source.demux() if packet.size):
            packet.pts = packet.dts = 3600 * index
            packet.stream = stream
            target.mux(packet)
    assert read("a.ts") == (list(range(FRAMES)), ())
    path = erase_packets(Path("a.ts"), 100, 125)  # one GOP
    starts, warnings = read(path)
    assert len(starts) >= 174 and parse_total(warnings) == pytest.approx(1, abs=0.1)


def test_lost_frames_keep_their_indices():
    with open_video(write_plain(count=200)) as video:
        intact = video.get_frames_at([49, 49, 100, 169])
    path = spoil_packets(Path("a.mp4"), range(50, 100))
    with open_video(path, salvage=True) as video:
        assert np.array_equal(video.get_frames_at([49, 70, 100, 169]), intact) and len(list(video)) == 200
    with open_video(spoil_packets(write_plain(count=200), range(170, 200)), salvage=True) as video:
        assert video.num_frames == 170 and np.array_equal(video.get_frames_at([-1]), intact[-1:])


@pytest.mark.slow
def test_erased_keyframes_are_reported(tmp_path, caplog):
    path = erase_packets(write_recording(tmp_path, "h264.mp4", audio=False), 75, 125)
    features = load("colour", keyframes=True, max_gap_seconds=8).extract(path)
    assert_warnings(features.warnings, "erased 2 keyframes of the video, the first at 3 s")
    caplog.clear()
    cut([SegmentRow(str(path), 2, 6)], output="clips", copy=True, salvage=True, progress=False)
    assert_warnings(get_warnings(caplog), "a copied clip has frames that were erased")


def test_salvaged_audio_keeps_its_times():
    path = write_audio(Path("a.m4a"), tones(6, RATE), rate=RATE, codec="alac")
    with open_video(path) as file:
        intact = file.get_audio(RATE)
    with av.open(str(path)) as file:
        positions = [packet.pos for packet in file.demux()]
    overwrite(path, positions[20], b"\x55" * (positions[50] - positions[20]))  # of 4096 samples each
    with pytest.raises(MediaError, match="salvage=True"):
        load("loudness").extract(path)
    with open_video(path, salvage=True) as file:
        intact[20 * 4096 : 50 * 4096] = 0
        assert np.array_equal(file.get_audio(RATE), intact)
    features = load("loudness", salvage=True).extract(path)
    assert features.warnings == ("2.56 s of the audio cannot be decoded, at 1.71 s: replaced with silence",)


def test_truncated_audio_ends_at_its_last_sample():
    path = write_audio(Path("a.wav"), tones(4))
    os.truncate(path, path.stat().st_size - 2 * 16_000)
    with open_video(path, salvage=True) as file:
        assert file.end_seconds == 3 and len(file.get_audio(16_000)) == 48_000


@pytest.mark.sample(quick=2, ci=8)
@pytest.mark.parametrize("audio", [False, True])
@pytest.mark.parametrize("name", ["h264.mkv", "vp9.webm", "h264.ts", "h264.m2ts", "h264.flv", "mpeg2.mpg", "h264.nut"])
def test_skipped_bytes_are_reported_and_a_pause_is_not(tmp_path, name, audio):
    path = write_recording(tmp_path, name, audio=audio)
    start = find_position(path, 110) + 300
    overwrite(path, start, bytes(find_position(path, 140) - start))
    starts, warnings = read(path, salvage=True)
    missing = list_missing(starts)
    assert len(missing) >= 25 and parse_total(warnings) == pytest.approx(len(missing) / FPS, abs=0.05)
    assert parse_total(load("colour", fps=1, salvage=True).extract(path).warnings) == parse_total(warnings)

    paused = write_recording(tmp_path, name, audio=audio, indices=[*range(60), *range(150, FRAMES)])
    assert load("colour").extract(paused).warnings == ()
    assert load("colour", fps=1).extract(paused).warnings == ()


@pytest.mark.slow
def test_a_gap_after_a_dropped_frame_gets_no_time_steps(tmp_path):
    path = write_recording(tmp_path, "mpeg4.avi", audio=False)
    position, content = list_packets(path)[49]
    spoil_packets(path, range(50, 125))
    overwrite(path, position + len(content) // 2, bytes(len(content) // 2))
    features = load("colour", fps=1, salvage=True, damaged="drop").extract(path)
    assert features.start_seconds.tolist() == [0, 1, 5, 6, 7]
    assert_warnings(features.warnings, "1 frame of the video is damaged", "from 2.00 s to 5.00 s")


@pytest.mark.slow
def test_audio_in_skipped_bytes_is_a_saved_loss(tmp_path):
    path = erase_packets(write_recording(tmp_path, "h264.mkv"), 50, 100)
    check_line(f"extract loudness {path.name} -o out --salvage")
    assert_warnings(load_features("out", video=path.name).warnings, "the audio timestamps have 1 gap")
    assert status("out")[0].videos_with_losses == [str(path)]


def read_indices(path, **options):
    """Return {a frame's start in frames: the index that it shows} for the frames that start a GOP."""
    with open_source(path) as source:
        frames = iter_samples(source, source.frame_track(ReadOptions(**options)))
        return {round(frame.seconds * FPS): read_index(frame.rgb[:32]) for frame in frames if frame.is_keyframe}


@pytest.mark.sample(quick=["h264.mkv", "mpeg4.avi"], ci=9)
@pytest.mark.parametrize("name", [name for name in FORMATS if not name.endswith((".mp4", ".mov"))])
def test_a_long_hole_fails_and_salvage_keeps_the_times(tmp_path, name):
    path = write_recording(tmp_path, name)
    intact = read_indices(path)
    with open_video(path) as video:
        audio = video.get_audio(RATE)
    erase_packets(path, 55, 95)
    with pytest.raises(MediaError, match="salvage=True reads what is left"):
        read(path)
    with pytest.raises(MediaError, match="salvage=True reads what is left"), open_video(path) as video:
        video.get_audio(RATE)
    salvaged = read_indices(path, salvage=True)
    assert len(salvaged) >= len(intact) - 2 and salvaged.items() <= intact.items()
    assert 3 not in load("colour", fps=1, salvage=True).extract(path).start_seconds.round()
    with open_video(path, salvage=True) as video:
        assert len(video.get_audio(RATE)) == pytest.approx(len(audio), abs=RATE / 50)


@pytest.mark.parametrize("name", ["a.mkv", "a.avi"])
def test_a_short_hole_is_skipped_and_later_frames_keep_their_times(name):
    path = write_plain(name, 200)
    start, stop = (find_position(path, packet) - 8 for packet in (50, 60))
    starts, warnings = read(overwrite(path, start, bytes(stop - start)))
    assert starts[-100:] == list(range(100, 200))
    assert parse_total(warnings) == pytest.approx(len(list_missing(starts, 200)) / FPS)


@pytest.mark.parametrize("name", ["a.mkv", "a.avi"])
def test_as_stored_counts_only_the_frames_that_ffmpeg_finds(name):
    path = write_plain(name, 200)
    start, stop = (find_position(path, packet) - 8 for packet in (50, 60))
    overwrite(path, start, bytes(stop - start))
    with av.open(str(path)) as file:
        found = sum(1 for _ in file.decode(video=0))
    assert found <= 190
    assert len(load("colour", frame_step=2, as_stored=True).extract(path)) == (found + 1) // 2
    assert len(load("colour", frame_step=2).extract(path)) == 100


def test_a_time_range_after_a_hole_in_an_avi_has_its_own_frames():
    path = write_plain("a.avi", 200)
    expected = load("colour").extract(path, start_seconds=4, end_seconds=5)
    start, stop = (find_position(path, packet) - 8 for packet in (25, 50))
    overwrite(path, start, bytes(stop - start))
    features = load("colour").extract(path, start_seconds=4, end_seconds=5)
    np.testing.assert_array_equal(features.embeddings, expected.embeddings)
    assert features.warnings == ()


def test_a_pause_after_a_bad_packet_is_no_loss():
    frames = list(gray_frames(40))
    path = write_video(Path("a.mp4"), frames, codec="mpeg4", pts=lambda k: k if k < 22 else k + 100)
    _, warnings = read(spoil_packets(path, [19]))
    assert warnings[-1] == "0.04 s of the video cannot be decoded, from 0.76 s to 0.80 s"


@pytest.mark.slow
def test_lost_transport_packets_are_reported(tmp_path):
    """Their counter has 4 bits, so the loss of a multiple of 16 packets leaves no trace."""
    path = write_recording(tmp_path, "h264.ts")
    data = path.read_bytes()
    start, stop = find_position(path, 50), find_position(path, 100)
    video_packets = [at for at in range(start, stop, 188) if data[at + 1] & 0x1F == 1 and data[at + 2] == 0]
    kept = data[video_packets[-1] : video_packets[-1] + 188] if len(video_packets) % 16 == 0 else b""
    path.write_bytes(data[:start] + kept + data[stop:])
    assert parse_total(read(path, salvage=True)[1]) == 2


@pytest.mark.parametrize("has_index", [True, False])
def test_later_times_of_an_avi_are_estimates_only_without_its_index(tmp_path, has_index):
    path = write_plain("a.avi", 200)
    start, stop = (find_position(path, packet) - 8 for packet in (50, 100))
    overwrite(path, start, bytes(stop - start))
    if not has_index:
        overwrite(path, path.read_bytes().rindex(b"idx1"), b"JUNK")
    starts, warnings = read(path, salvage=True)
    assert starts == pytest.approx([*range(50), *range(100, 200)], abs=0 if has_index else 2)
    estimate = [] if has_index else ["after 1.96 s are estimates"]
    assert_warnings(warnings, *estimate, "from 2.00 s to ")


@pytest.mark.slow
def test_fragments_behind_a_damaged_place_are_reported(tmp_path):
    path = write_recording(tmp_path, "h264.mp4", movflags="frag_keyframe+empty_moov")
    assert read(path)[1] == ()
    fifth = [match.start() for match in re.finditer(b"moof", path.read_bytes())][4]
    starts, warnings = read(overwrite(path, fifth - 4, bytes(100)))
    assert len(starts) == 100
    assert_warnings(warnings, "is lost: FFmpeg stops at a damaged place")


@pytest.mark.parametrize("byte", [b"\0", b"\xff"])
def test_padding_in_a_transport_stream_is_no_loss(byte):
    data = write_video(Path("a.ts"), gray_frames(40), codec="mpeg2video").read_bytes()
    padded = data + byte * 300_000
    Path("a.ts").write_bytes(padded)
    assert read("a.ts") == (list(range(40)), ())
    with Path("a.ts").open("rb") as file:
        pipe = io.BufferedReader(Unseekable(file.read()))
        assert sum(map(len, load("colour").iter_extract(pipe))) == 40


class Unseekable(io.RawIOBase):
    def __init__(self, data):
        self._file = io.BytesIO(data)

    def readable(self):
        return True

    def readinto(self, buffer):
        return self._file.readinto(buffer)


def test_one_implausible_timestamp_is_ignored():
    path = write_video(Path("a.ts"), gray_frames(40), codec="mpeg2video")
    data = bytearray(path.read_bytes())
    header = data.index(b"\0\0\1\xe0", find_position(path, 20))
    data[header + 9] |= 0b10  # bit 30 of the PTS, which is 3.3 hours
    path.write_bytes(data)
    starts, warnings = read(path)
    assert starts == list(range(40))
    assert_warnings(warnings[:1], "some timestamps of the video are damaged")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["a.mp4", "a.mkv", "a.avi"])
@pytest.mark.parametrize("is_persistent", [True, False])
def test_an_io_error_is_not_salvaged(name, is_persistent):
    data = write_plain(name, 1000).read_bytes()
    errors = []

    class Breaking(io.BytesIO):
        def read(self, size=-1):
            if errors and 0.5 < self.tell() / len(data) < 0.9:
                raise errors[0] if is_persistent else errors.pop()
            return super().read(size)

    file = MediaFile(Breaking(data), Identity("a", "a", "a"))
    track = file.frame_track(ReadOptions(salvage=True))
    errors.append(OSError(errno.EIO, "Input/output error"))
    with pytest.raises(MediaError, match=r"Input/output error|reading failed") as raised:
        list(iter_samples(file, track))
    assert "salvage" not in str(raised.value)


def test_a_growing_file_is_not_salvaged():
    path = write_plain()
    data = path.read_bytes()
    path.write_bytes(data[: len(data) // 2])
    with open_video(path, salvage=True) as video:
        with path.open("ab") as file:
            file.write(data[len(data) // 2 : len(data) * 3 // 4])
        with pytest.raises(MediaError, match="changed while it was being read"):
            list(video)


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_salvaged_videos_join_the_folder(format, caplog):
    Path("v").mkdir()
    write_plain("v/intact.mp4")
    spoil_packets(write_plain("v/hole.mp4", 150), range(50, 100))
    truncate(write_plain("v/truncated.mp4", 101), 50)
    command = f"extract colour --fps 1 -o out --format {format}"
    assert check_line(f"{command} v", 1).count("--salvage") == 2
    configs = sorted(Path("out/configs").iterdir())

    assert "2 done" in check_line(f"{command} --retry-failed --salvage")
    assert sorted(Path("out/configs").iterdir()) == configs and len(configs) == 1
    caplog.clear()
    for option in ("", "--salvage"):
        assert "0 done, 3 skipped" in check_line(f"{command} v {option}")
    assert get_warnings(caplog) == []

    expected = [str(Path("v", name).absolute()) for name in ("hole.mp4", "truncated.mp4")]
    (state,) = status("out")
    assert (state.done, state.videos_with_losses) == (3, expected)
    assert json.loads(check_line("status out --json"))[0]["videos_with_losses"] == expected
    assert re.search(r"3 done\n +2 with lost frames or audio\n.*hole\.mp4\n", check_line("status out"))
    assert_warnings(load_features("out", video="hole.mp4").warnings, "from 2.00 s to 4.00 s")
    assert load_features("out", video="intact.mp4").warnings == ()
    assert load_features("out", video="truncated.mp4").record["source"]["duration_seconds"] == 2

    Path("v/hole.mp4").rename("v/moved.mp4")
    check_line(f"{command} v")
    assert len(status("out")[0].videos_with_losses) == 2


@pytest.mark.slow
def test_a_feature_saves_the_losses_of_its_own_track(tmp_path):
    path = spoil_packets(write_recording(tmp_path, "h264.mp4"), [60])
    check_line(f"extract colour,loudness {path.name} -o out")
    assert {state.feature: len(state.videos_with_losses) for state in status("out")} == {"colour": 1, "loudness": 0}


def test_a_time_range_saves_only_its_own_losses():
    path = spoil_packets(write_plain("a.avi"), [30])
    extractor = load("colour", steps=2)
    assert extractor.extract(path, start_seconds=2).warnings == ()
    assert parse_total(extractor.extract(path, end_seconds=2).warnings) == 0.04


def test_a_pickled_extractor_salvages():
    path = truncate(write_plain(), 50)
    extractor = pickle.loads(pickle.dumps(load("colour", salvage=True)))
    assert len(extractor.extract(path)) == 50
    (outcome,) = extract_colour([path], None, salvage=True)
    assert len(outcome.features) == 50


def test_cut_keeps_the_frames_around_a_hole(caplog):
    caplog.set_level(logging.WARNING)
    path = spoil_packets(write_plain("a.avi", 150), range(50, 100))
    rows = [SegmentRow(str(path), start, end) for start, end in ((1, 5), (2.5, 3.5), (5, 6))]
    assert [clip.status for clip in cut(rows[:2], output="strict", progress=False)] == ["failed", "failed"]
    caplog.clear()
    across, inside, after = cut(rows, output="clips", progress=False, salvage=True)
    assert read(across.file)[0] == [*range(25), *range(75, 100)]
    assert inside.file is None and len(read(after.file)[0]) == 25
    assert_warnings(get_warnings(caplog), "from 2.00 s to 4.00 s", "1 row failed")
