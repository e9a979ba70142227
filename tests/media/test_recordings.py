"""Broadcasts that change their stream IDs, and audio that is secondary or empty. Each stream has its own pitch."""

from itertools import groupby, pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.media.ffmpeg_cli import ffmpeg
from support.media.recordings import H264, RATE, Part, find_pitch, picture, tone, write_broadcast, write_empty_audio
from support.warning_lists import assert_warnings, get_warnings
from video_features import Video, extract, load, open_video
from video_features.errors import NotApplicableError
from video_features.media import ReadOptions, open_source
from video_features.media.decoding_differences import decodes_differently
from video_features.outputs.provenance import get_library_versions

PROGRAM = Part("black", 440, 256, 257)
ADVERT = Part("white", 880, 300, 301)
BROADCASTS = {
    "new IDs": (PROGRAM, ADVERT),
    "and back": (PROGRAM, ADVERT, PROGRAM),
    "only the audio": (PROGRAM, ADVERT._replace(video_pid=256)),
}


def check_parts(path: Path, parts: tuple[Part, ...]) -> None:
    with open_video(path) as video:
        # The frame before a change of the video's ID is lost.
        changes = sum(left.video_pid != right.video_pid for left, right in pairwise(parts))
        colors = ["white" if frame.mean() > 128 else "black" for frame in video]
        assert len(colors) == 80 * len(parts) - changes
        assert [color for color, _ in groupby(colors)] == [part.color for part in parts]
        assert video.get_frames_played_at([12]).mean() > 128
        audio = video.get_audio(RATE)
    assert [find_pitch(audio[(8 * k + 4) * RATE :][:RATE]) for k in range(len(parts))] == [part.hertz for part in parts]


@pytest.mark.parametrize("name", BROADCASTS)
def test_broadcast_that_changes_its_stream_ids_is_read_whole(name: str, tmp_path: Path) -> None:
    check_parts(write_broadcast(tmp_path / "tv.ts", *BROADCASTS[name]), BROADCASTS[name])


def test_another_program_is_reported(tmp_path: Path, installed_families: None) -> None:
    other = ADVERT._replace(options="-mpegts_pmt_start_pid 4000 -mpegts_service_id 7")
    (outcome,) = extract(write_broadcast(tmp_path / "tv.ts", PROGRAM, other), "colour", output=tmp_path / "out")
    assert_warnings(outcome.warnings, "is not read: another program begins there")


@pytest.mark.parametrize("codec", ["mp2", "aac", "ac3"])
def test_audio_that_is_inserted_before_the_main_audio_is_not_mixed_in(codec: str, tmp_path: Path) -> None:
    muxer = f"{H264} -c:a {codec} -b:a 64k -muxrate 600k -f mpegts"
    before = ffmpeg(f"{picture(4)} {tone(4)} -streamid 0:256 -streamid 1:257 -output_ts_offset 1 {muxer} -")
    streams = "-map 0 -map 1 -map 2 -streamid 0:256 -streamid 1:300 -streamid 2:257"
    after = ffmpeg(f"{picture(4)} {tone(4, 1500)} {tone(4)} {streams} -output_ts_offset 5 -tables_version 1 {muxer} -")
    path = tmp_path / "tv.ts"
    path.write_bytes(before + after)
    with open_video(path) as video:
        audio = video.get_audio(RATE)
    assert len(audio) / RATE == pytest.approx(8, abs=0.1)
    assert [find_pitch(audio[k * RATE // 10 :][: RATE // 10]) for k in range(78)] == [440] * 78


@pytest.mark.parametrize(
    ("options", "colors", "pitches"),
    [
        ("-c:a ac3", ["black", "white", "black"], [440, 0, 440]),
        ("-c:v mpeg2video", ["black"], [440, 880, 440]),
    ],
)
def test_advert_with_another_codec_costs_only_its_own_time(
    options: str, colors: list[str], pitches: list[int], tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    path = write_broadcast(tmp_path / "tv.ts", PROGRAM, ADVERT._replace(options=options), PROGRAM)
    with open_video(path) as video:
        frames = ["white" if frame.mean() > 128 else "black" for frame in video]
        assert video.end_seconds == pytest.approx(24, abs=0.2)
        audio = video.get_audio(RATE)
    assert [color for color, _ in groupby(frames)] == colors and frames.count("black") >= 158
    assert [find_pitch(audio[(8 * k + 4) * RATE :][:RATE]) for k in range(3)] == pitches
    assert f"has another codec ({options.split()[1]})" in caplog.text


def test_change_of_the_stream_id_between_keyframes_is_reported(tmp_path: Path, installed_families: None) -> None:
    program = write_broadcast(tmp_path / "program.ts", PROGRAM)
    moved = tmp_path / "moved.ts"
    ffmpeg("-copyts -i", program, "-c copy -copyts -streamid 0:300 -streamid 1:301 -tables_version 1", moved)
    halves = []
    for path, pid in ((program, 256), (moved, 300)):
        packets = np.fromfile(path, np.uint8).reshape(-1, 188)
        frame_starts = np.flatnonzero((packets[:, 1] == 0x40 | pid >> 8) & (packets[:, 2] == pid & 0xFF))
        halves.append(packets[: frame_starts[45]] if pid == 256 else [*packets[:3], *packets[frame_starts[45] :]])
    np.concatenate(halves).tofile(tmp_path / "tv.ts")
    (outcome,) = extract(tmp_path / "tv.ts", "colour", output=tmp_path / "out")
    assert any("is damaged up to the next keyframe, because its stream ID" in text for text in outcome.warnings)


@pytest.mark.parametrize("size", [192, 204])
def test_added_bytes_of_a_packet_are_not_taken_for_its_id(
    size: int, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """M2TS has a timestamp before each packet, and DVB parity after it. Here, both resemble the video's header."""
    variable_rate = "-vf select=lt(mod(n\\,7)\\,5) -fps_mode vfr"
    ffmpeg(f"{picture(6)} {tone(6)} {variable_rate} {H264} -c:a ac3", tmp_path / "plain.ts")
    packets = np.fromfile(tmp_path / "plain.ts", np.uint8).reshape(-1, 188)
    added = np.resize(np.array([0, 0x47, 0x41, 0], np.uint8), (len(packets), size - 188))
    added[::2, 1] = 0  # or FFmpeg could synchronize on it
    np.hstack([added, packets] if size == 192 else [packets, added]).tofile(tmp_path / "padded.ts")
    with open_video(tmp_path / "plain.ts") as plain, open_video(tmp_path / "padded.ts") as padded:
        assert len(list(padded)) == len(list(plain)) == 44
        np.testing.assert_array_equal(padded.get_audio(RATE), plain.get_audio(RATE))
    assert get_warnings(caplog) == []


def test_audio_of_another_program_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    other = ADVERT._replace(options="-mpegts_pmt_start_pid 4000")
    with open_video(write_broadcast(tmp_path / "tv.ts", PROGRAM, other)) as video:
        video.get_audio(RATE)
    assert "the audio after 8.0" in caplog.text and "another program begins there" in caplog.text


def test_playlist_whose_segments_have_other_stream_ids_is_read_whole(tmp_path: Path) -> None:
    write_broadcast(tmp_path / "tv.ts", PROGRAM, ADVERT)
    playlist = tmp_path / "tv.m3u8"
    playlist.write_text("#EXTM3U\n#EXT-X-TARGETDURATION:8\n#EXTINF:8,\n0.ts\n#EXTINF:8,\n1.ts\n#EXT-X-ENDLIST\n")
    check_parts(playlist, (PROGRAM, ADVERT))


@pytest.mark.parametrize(
    ("second", "end", "is_affected"),
    [(ADVERT, None, True), (ADVERT, 5, False), (PROGRAM, None, False), (ADVERT._replace(video_pid=256), None, False)],
)
def test_legacy_output_of_such_a_broadcast_is_recomputed(
    second: Part, end: float | None, is_affected: bool, tmp_path: Path, installed_families: None
) -> None:
    video = Video(str(write_broadcast(tmp_path / "tv.ts", PROGRAM, second)), end_seconds=end)
    with pytest.MonkeyPatch.context() as older:
        older.setitem(get_library_versions(), "video_features_revision", "12")
        list(extract([video], "colour", output=tmp_path / "out"))
    (rerun,) = extract([video], "colour", output=tmp_path / "out", overwrite=True)
    assert rerun.status == ("done" if is_affected else "skipped")


@pytest.mark.parametrize(
    ("name", "tags", "hertz"),
    [
        ("a.ts", "-disposition:a:0 visual_impaired -metadata:s:a language=eng", 440),
        ("a.ts", "-metadata:s:a:0 language=qad", 440),
        ("a.mkv", "-disposition:a:0 default+comment", 440),
        ("a.mkv", "-disposition:a 0 -default_mode passthrough -metadata:s:a:0 title=Commentary", 440),
        ("a.mkv", "-metadata:s:a:0 title=Commentary", 440),
        ("a.mp4", "-disposition:a:0 default+visual_impaired+descriptions", 440),
        ("a.mkv", "-disposition:a comment", 1500),
        ("a.mkv", "-disposition:a:0 default", 1500),
    ],
)
def test_main_audio_wins_over_a_description_or_a_commentary(name: str, tags: str, hertz: int, tmp_path: Path) -> None:
    path = tmp_path / name
    ffmpeg(f"{picture(1)} {tone(1, 1500)} {tone(1)} -map 0 -map 1 -map 2 {H264} -c:a aac -ac 2 {tags}", path)

    def read_pitch(**settings: Any) -> int:
        with open_video(path, **settings) as video:
            return find_pitch(video.get_audio(RATE)[:RATE])

    assert (read_pitch(), read_pitch(as_stored=True), read_pitch(audio_stream=1)) == (hertz, 1500, 1500)
    stored, corrected = (ReadOptions.from_values({"as_stored": as_stored}) for as_stored in (True, False))
    with open_source(path) as source:
        assert decodes_differently(source, stored, corrected, ["audio"]) == (hertz != 1500)


def test_title_that_denies_a_commentary_names_the_main_audio(tmp_path: Path) -> None:
    path, inputs = tmp_path / "a.mkv", f"{picture(1)} {tone(1)} {tone(1, 1500)} -map 0 -map 1 -map 2"
    ffmpeg(f"{inputs} {H264} -c:a aac -ac 2 -metadata:s:a:0", Path("title=Original (no commentary)"), path)
    with open_video(path) as video:
        assert find_pitch(video.get_audio(RATE)[:RATE]) == 440


@pytest.mark.parametrize(("name", "codec"), [("a.flv", "aac"), ("a.ts", "libopus")])
def test_audio_with_only_a_header_counts_as_absent(name: str, codec: str, tmp_path: Path) -> None:
    ffmpeg(f"{picture(3)} {tone(3)} {H264} -c:a {codec} -ac 2 -bsf:a noise=drop=1", tmp_path / name)
    assert len(load("quality").extract(tmp_path / name).embeddings) == 15


@pytest.mark.parametrize("name", ["a.ts", "a.mkv", "a.mp4"])
def test_audio_without_packets_counts_as_absent(name: str, tmp_path: Path) -> None:
    path = write_empty_audio(tmp_path / name)
    with open_source(path) as source, pytest.raises(NotApplicableError, match="the declared audio stream is empty"):
        source.sound_track(ReadOptions())
    assert len(load("quality").extract(path).embeddings) == 15


def test_pipe_whose_audio_has_no_packets_is_measured(tmp_path: Path) -> None:
    path = write_empty_audio(tmp_path / "a.ts")
    with path.open("rb") as file:
        assert sum(len(piece.embeddings) for piece in load("quality").iter_extract(file)) == 15


def test_empty_audio_stream_yields_to_another(tmp_path: Path) -> None:
    path = tmp_path / "a.mkv"
    ffmpeg(f"{picture(1)} {tone(1, 1500)} {tone(1)} -map 0 -map 1 -map 2 {H264} -c:a aac -filter:a:0 aselect=0", path)
    with open_video(path) as video:
        assert find_pitch(video.get_audio(RATE)[:RATE]) == 440
