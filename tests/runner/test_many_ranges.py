"""Many time ranges of a file cost about one pass, and each has the values of that range decoded from the start."""

import random
import shutil
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
from torch import nn

from plugins import command, install
from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import tones, write_audio
from support.running import extract_all
from support.waiting import wait_until
from video_features import Features, MediaError, Outcome, Video, load, open_video
from video_features.media.audio import shared_pass
from video_features.media.containers.file_track import FileTrack
from video_features.media.seeking import regular_packets, seek, seek_points
from video_features.models.base import ClipModel
from video_features.runtimes.memory_budget import get_memory_budget
from video_features.storage.caches import spool
from video_features.weights import Weights

pytestmark = pytest.mark.usefixtures("installed_families")

SECONDS = 8
FPS = 10
ENCODERS = {
    "aac.mp4": "-c:v libx264 -c:a aac -b:a 24k",  # at this bit rate, the decoder generates noise
    "opus.webm": "-c:v libvpx-vp9 -deadline realtime -c:a libopus",
    "mpeg4.avi": "-c:v mpeg4 -bf 2 -c:a libmp3lame",
    "open_gop.ts": "-c:v libx264 -x264-params open-gop=1:b-adapt=0 -c:a ac3",
    "loud.mp3": "-vn -af volume=4",
    "gap.mkv": "-vn -c:a aac -af aselect='not(between(t,5,5.5))'",
    "h264.avi": "-an -c:v libx264",
    "dropped.avi": "-an -c:v mjpeg -vf select='mod(n+1,7)' -vsync vfr",
    "mpeg2.ts": "-an -bf 2",
    "refresh.ts": "-an -c:v libx264 -x264-params intra-refresh=1",
    "wmv2.wmv": "-an -c:v wmv2",
    "h264.flv": "-an -c:v libx264",
}
VIDEOS = ["aac.mp4", "opus.webm", "mpeg4.avi", "open_gop.ts"]
Recording = Callable[[str], Path]


class FramesWithAudio(ClipModel):
    """The embedding of a clip has each frame's brightness, and the first and last samples of the frame's audio."""

    name, dimension, clip_length, weights = "frames_with_audio", 6, 2, Weights(path=Path(__file__))

    def get_audio_rate(self) -> int:
        return 16_000

    def transform(self, item: Any) -> Any:
        rgb, samples = item
        return np.array([rgb.mean(), samples[0], samples[-1]], np.float32).reshape(3, 1, 1)

    def build_model(self, checkpoint: Path) -> nn.Module:
        return nn.Flatten()


@pytest.fixture(scope="module")
def recording(tmp_path_factory: pytest.TempPathFactory) -> Recording:
    folder = tmp_path_factory.mktemp("recordings")

    @cache
    def write(name: str) -> Path:
        inputs = f"-f lavfi -i testsrc2=s=64x48:r={FPS} -f lavfi -i anoisesrc=r=44100:a=0.4:seed=1"
        ffmpeg(inputs, f"-t {SECONDS} -g 6 -threads 1", ENCODERS[name], folder / name)
        return folder / name

    return write


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """The number of "video" and "audio" packets that have been decoded."""
    counts = Counter[str]()
    decode = FileTrack.decode

    def count(track: FileTrack[Any], packet: Any) -> Any:
        counts[track.kind] += 1
        return decode(track, packet)

    monkeypatch.setattr(FileTrack, "decode", count)
    return counts


def draw_rows(paths: Iterable[Path], seed: int, count: int = 3) -> list[Video]:
    """Return shuffled ranges that may overlap. Of each file, one more range reaches the end, and one lies after it."""
    rng = random.Random(seed)
    rows = []
    for path in paths:
        for _ in range(count):
            start = rng.uniform(2, SECONDS - 1)
            rows.append(Video(path, round(start, 3), round(start + rng.uniform(0.3, 1.5), 3)))
        rows += [Video(path, SECONDS - 0.75), Video(path, SECONDS + 0.5, SECONDS + 2)]
    rng.shuffle(rows)
    return rows


def summarize(features: Features) -> dict[str, Any]:
    # Times are saved in milliseconds, and converting them back may change their last bit.
    arrays = {**features.values, "start": features.start_seconds.round(9), "end": features.end_seconds.round(9)}
    return {"fps": features.fps} | {key: array.tobytes() for key, array in arrays.items()}


def check_rows(rows: list[Video], outcomes: list[Outcome], feature: Any, **settings: Any) -> None:
    """Compare each outcome with its range extracted alone: outside of a run, and without seek points."""
    extractor = load(feature, device="cpu", **settings)
    assert any(outcome.features is not None for outcome in outcomes)
    with ExitStack() as stack:
        stack.enter_context(mock.patch.object(seek_points, "FORMATS", set()))
        stack.enter_context(mock.patch.object(regular_packets, "FORMATS", set()))
        if settings.get("deinterlace"):
            stack.enter_context(mock.patch.object(seek, "SEEKABLE_FORMATS", set()))
        for row, outcome in zip(rows, outcomes, strict=True):
            if outcome.features is None:
                with pytest.raises(MediaError) as raised:
                    extractor.extract(row)
                assert str(raised.value).split(": ")[-1] in outcome.reason
                continue
            alone = extractor.extract(row)
            assert summarize(outcome.features) == summarize(alone), row
            if outcome.status == "done":
                assert sorted(outcome.warnings) == sorted(alone.warnings), row


def test_each_range_gets_its_own_audio(tmp_path: Path) -> None:
    levels = np.repeat(np.arange(8, dtype=np.int16) * 1024, 16_000)  # second k has the level k / 32
    path = write_audio(tmp_path / "steps.wav", levels[:, None])
    outcomes = extract_all([Video(path, start, start + 0.1) for start in (6, 4, 7, 5)], "loudness", None)
    assert [outcome.features.embeddings.item() * 32 for outcome in outcomes] == [6, 4, 7, 5]


@pytest.mark.sample(quick=3)
@pytest.mark.parametrize(
    ("seed", "feature", "names", "settings"),
    [
        (0, "loudness", [*VIDEOS, "loud.mp3", "gap.mkv"], {}),
        (1, "loudness", ["open_gop.ts", "loud.mp3"], {"every": "0.5s", "window": "3s"}),
        (2, "colour", VIDEOS, {"fps": 4}),
        (3, "colour", ["h264.avi", "dropped.avi", "mpeg2.ts", "refresh.ts", "wmv2.wmv", "h264.flv"], {}),
        (4, "colour", ["mpeg4.avi", "open_gop.ts"], {"extraction_total": 3}),
        (5, "quality", ["mpeg4.avi"], {}),
        (6, "colour", [*VIDEOS, "h264.avi", "mpeg2.ts"], {"deinterlace": True}),
        (7, "colour", ["aac.mp4", "open_gop.ts"], {"deinterlace": True, "fps": 2}),
        (8, FramesWithAudio, VIDEOS, {"fps": 8}),
        (9, FramesWithAudio, ["aac.mp4", "open_gop.ts"], {"fps": 8, "every": "0.5s", "deinterlace": True}),
        (10, FramesWithAudio, ["opus.webm"], {"fps": 8, "per": "video"}),
    ],
)
def test_random_rows_equal_each_range_alone(
    recording: Recording, seed: int, feature: Any, names: list[str], settings: dict[str, Any]
) -> None:
    rows = draw_rows(map(recording, names), seed)
    check_rows(rows, extract_all(iter(rows), feature, None, **settings), feature, **settings)


@pytest.mark.long
@pytest.mark.sample(quick=1, ci=2)
@pytest.mark.parametrize(("feature", "settings"), [("loudness", {}), (FramesWithAudio, {"fps": 8})])
def test_random_rows_of_more_files_than_stay_open(recording: Recording, feature: Any, settings: dict[str, Any]) -> None:
    rows = draw_rows(map(recording, VIDEOS), seed=11, count=4)
    with mock.patch.object(shared_pass, "MAX_OPEN_PASSES", 1):
        outcomes = extract_all(iter(rows), feature, None, **settings)
    check_rows(rows, outcomes, feature, **settings)


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("name", ["aac.mp4", "open_gop.ts"])
@pytest.mark.parametrize("first", [35, 36, 37])  # frame 36 is a keyframe
def test_deinterlaced_range_equals_ffmpegs_yadif(
    recording: Recording, decoded: Counter[str], name: str, first: int
) -> None:
    raw = ffmpeg("-i", recording(name), "-vf yadif=mode=send_frame -vsync passthrough -f rawvideo -pix_fmt rgb24 -")
    expected = np.frombuffer(raw, np.uint8).reshape(-1, 48, 64, 3)[first : first + 3]
    with open_video(recording(name)) as video:
        start, end = video.frame_seconds[[first, first + 3]]
    decoded.clear()
    with open_video(Video(recording(name), start, end), deinterlace=True) as video:
        np.testing.assert_allclose(list(video), expected.astype(int), atol=3)
    decoded.clear()
    extract_all([Video(recording(name), start, end)], "colour", None, deinterlace=True)
    assert decoded["video"] < first


@pytest.mark.long
@pytest.mark.slow
def test_random_rows_with_two_workers_after_a_kill(recording: Recording, tmp_path: Path) -> None:
    rows = draw_rows(map(recording, [*VIDEOS, "loud.mp3"]), seed=6, count=6)
    rows = [row for row in rows if row.start_seconds < SECONDS]
    table, output = tmp_path / "rows.csv", tmp_path / "out"
    lines = [f"{row.source},{row.start_seconds},{row.end_seconds or ''}\n" for row in rows]
    table.write_text("path,start_seconds,end_seconds\n" + "".join(lines))
    options = ["--from-list", table, "-o", output, "--devices", "cpu,cpu", "--runtime", "torch"]
    arguments = command("extract", "loudness,colour", *options)
    environment = install(tmp_path / "site")
    with subprocess.Popen(arguments, env=environment) as process:
        try:
            wait_until(lambda: len(list(output.rglob("*loudness.json"))) >= 4 or process.poll() is not None)
        finally:
            process.kill()
    assert len(list(output.rglob("*loudness.json"))) >= 4
    with_frames = [row for row in rows if row.source != recording("loud.mp3")]
    for feature, listed in (("loudness", rows), ("colour", with_frames)):
        outcomes = extract_all(listed, feature, output)
        statuses = {outcome.status for outcome in outcomes}
        assert "skipped" in statuses and "failed" not in statuses
        check_rows(listed, outcomes, feature)


def test_rows_of_joined_and_truncated_files(recording: Recording, tmp_path: Path) -> None:
    joined, truncated = tmp_path / "joined.ts", tmp_path / "truncated.avi"
    joined.write_bytes(recording("open_gop.ts").read_bytes() * 2)  # each timestamp occurs twice
    content = recording("mpeg4.avi").read_bytes()
    truncated.write_bytes(content[: len(content) * 3 // 4])
    rows = [Video(joined, 13, 14), Video(truncated, 5, 7), Video(joined, 5, 6), Video(truncated, 3, 4)]
    for feature in ("loudness", "colour"):
        outcomes = extract_all(rows, feature, None)
        assert [outcome.status for outcome in outcomes] == ["done", "failed", "done", "done"]
        check_rows(rows, outcomes, feature)


def test_audio_is_decoded_once(recording: Recording, decoded: Counter[str]) -> None:
    paths = [recording("aac.mp4"), recording("loud.mp3")]
    extract_all(paths, "loudness", None)
    one_pass = decoded.pop("audio")
    extract_all([Video(path, start, start + 2) for start in (5, 3, 7, 4) for path in paths], "loudness", None)
    assert decoded["audio"] == one_pass


def test_frames_with_audio_cost_one_pass(recording: Recording, decoded: Counter[str]) -> None:
    path = recording("aac.mp4")
    extract_all([path], FramesWithAudio, None, fps=8)
    one_pass = decoded.copy()
    decoded.clear()
    extract_all([Video(path, start, start + 0.5) for start in (7, 5, 6)], FramesWithAudio, None, fps=8)
    assert decoded["audio"] <= one_pass["audio"] and decoded["video"] <= one_pass["video"]


@pytest.mark.long
@pytest.mark.slow
def test_shuffled_rows_of_many_files_cost_about_one_pass(tmp_path: Path, decoded: Counter[str]) -> None:
    paths = [
        write_audio(tmp_path / f"{number}.wav", tones(SECONDS + number / 100, 8000), rate=8000) for number in range(30)
    ]
    extract_all(paths, "loudness", None)
    one_pass = decoded.pop("audio")
    rows = [Video(path, start, start + 0.5) for path in paths for start in (3, 4, 5, 6, 7)]
    random.Random(0).shuffle(rows)
    with mock.patch.object(shared_pass, "MAX_OPEN_PASSES", 10):
        extract_all(rows, "loudness", None)
    assert decoded["audio"] <= 1.2 * one_pass


def test_one_returning_row_decodes_nothing_ahead(tmp_path: Path, decoded: Counter[str]) -> None:
    paths = [write_audio(tmp_path / f"{number}.wav", tones(20 + number, 8000), rate=8000) for number in range(6)]
    rows = [Video(paths[0], 3, 4), Video(paths[0], 4, 5), Video(paths[1], 15, 16)]
    rows += [Video(path, 3, 4) for path in paths[2:]]
    with mock.patch.object(shared_pass, "MAX_OPEN_PASSES", 2):
        extract_all(rows, "loudness", None)
        in_order = decoded.pop("audio")
        extract_all([rows[0], rows[2], rows[1], *rows[3:]], "loudness", None)
    assert decoded["audio"] == in_order


def test_pooled_frames_with_audio_end_with_the_video(tmp_path: Path) -> None:
    path, output = tmp_path / "a.mp4", tmp_path / "out"
    ffmpeg("-f lavfi -i testsrc2=s=64x48:r=10:d=6 -f lavfi -i sine=d=2", path)
    for row in (Video(path), Video(path, 4)):
        (outcome,) = extract_all([row], FramesWithAudio, output, fps=8, per="video")
        assert outcome.features.end_seconds.tolist() == [6]


@pytest.mark.parametrize("name", ["mpeg4.avi", "h264.avi", "open_gop.ts", "mpeg2.ts"])
def test_frames_are_decoded_from_a_nearby_keyframe(recording: Recording, decoded: Counter[str], name: str) -> None:
    row = Video(recording(name), 5, 5.5)
    num_before = 5 * FPS
    extract_all([row], "colour", None)
    assert 0 < decoded.pop("video") < num_before
    with open_video(row.source) as whole, open_video(row) as part:
        assert part.num_frames == 5
        assert decoded["video"] < num_before
        frames = list(whole)
        first = whole.frame_seconds.tolist().index(part.frame_seconds[0])
        for video, index in ((whole, first), (part, 0)):
            decoded.clear()
            np.testing.assert_array_equal(video.get_frames_at([index])[0], frames[first])
            assert decoded["video"] < num_before


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("module", "name", "value"),
    [
        (shared_pass, "MAX_SAVED_BYTES", 300_000),  # less than five seconds
        (shared_pass, "MAX_PASSES", 1),
        (shared_pass, "MAX_OPEN_PASSES", 0),
        (spool.Spool, "read", mock.Mock(side_effect=OSError("Stale file handle"))),
        (shutil, "disk_usage", mock.Mock(side_effect=FileNotFoundError)),
        (tempfile, "TemporaryFile", mock.Mock(side_effect=PermissionError)),
    ],
)
def test_lack_of_temporary_space_changes_no_value(tmp_path: Path, module: Any, name: str, value: Any) -> None:
    paths = [write_audio(tmp_path / f"{rate}.wav", tones(SECONDS, rate), rate=rate) for rate in (8000, 11_025)]
    rows = [Video(path, start, start + 0.5) for start in (3, 6, 4) for path in paths]
    with mock.patch.object(module, name, value):
        outcomes = extract_all(rows, "loudness", None)
    check_rows(rows, outcomes, "loudness")


@pytest.mark.parametrize("mount_type", ["tmpfs", "ext4"])
def test_temporary_audio_in_memory_counts_as_memory(tmp_path: Path, mount_type: str) -> None:
    path = write_audio(tmp_path / "a.wav", tones(30, 16_000))  # 1.9 MB as float32
    rows = [Video(path, start, start + 0.5) for start in (29, 3, 20)]
    limit = 2_000_000
    with (
        mock.patch.object(spool, "get_mount_type", return_value=mount_type),
        mock.patch.object(get_memory_budget(), "reserve", wraps=get_memory_budget().reserve) as reserve,
    ):
        outcomes = extract_all(rows, "loudness", None, memory_limit=limit)
    largest = max((call.args[0] for call in reserve.call_args_list), default=0)
    assert (0.45 * limit < largest <= 0.5 * limit) == (mount_type == "tmpfs")
    check_rows(rows, outcomes, "loudness")


def test_replaced_file_is_scanned_again(recording: Recording, tmp_path: Path) -> None:
    for name, count in (("h264.avi", 80), ("dropped.avi", 80 - 80 // 7)):
        with open_video(shutil.copy(recording(name), tmp_path / "video.avi")) as video:
            assert video.num_frames == count
