"""A short run of the fuzzer, `support/stress/fuzz.py`, and tests of its parts."""

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import av
import numpy as np
import pytest

import video_features
from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import gray_frames, write_video
from support.media.mutations import Packets, boxes, mutated, packets_of, write_sources
from video_features import extract

pytestmark = pytest.mark.slow

TESTS = Path(__file__).parents[1]
FILES = 40
TIMEOUT_SECONDS = 400  # many times the usual duration


def fuzz(*words: object) -> subprocess.CompletedProcess[str]:
    sources = [TESTS, Path(video_features.__file__).parents[1]]
    environment = {
        **os.environ,
        "PYTHONPATH": os.pathsep.join([*map(str, sources), os.environ["PYTHONPATH"]]),
        "OMP_NUM_THREADS": "1",
    }
    command = [sys.executable, "-m", "support.stress.fuzz", *map(str, words)]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)


@pytest.mark.long
def test_damaged_files_give_features_or_a_reason(tmp_path: Path) -> None:
    ended = fuzz("--files", FILES, "--keep", tmp_path)
    assert ended.returncode == 0, f"{ended.stdout}\n{ended.stderr[-3000:]}"
    assert ended.stdout.startswith(f"{FILES} files, 0 failed a check; ") and "Traceback" not in ended.stderr
    assert not list(tmp_path.glob("0*")), "only files that fail a check are kept"


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    return write_sources(tmp_path_factory.mktemp("sources"))


def test_a_seed_determines_the_file(sources: list[Path]) -> None:
    first, again = ([mutated(seed, sources) for seed in range(40)] for _ in range(2))
    assert first == again
    assert len({data for _, data, _ in first}) > 35
    assert sum(data == source.read_bytes() for source, data, _ in first) < 5


def test_elements_of_every_container_are_found(sources: list[Path]) -> None:
    named = {".mp4": "stts", ".mov": "stts", ".m4a": "stts", ".mkv": "a3", ".webm": "a3", ".avi": "avih"}
    named |= {".wav": "data", ".ts": "pid 256", ".ogg": "page", ".flv": "tag 9", ".gif": "image"}
    for source in sources:
        found = boxes(source.read_bytes(), source.suffix)
        if source.suffix != ".mp3":
            names = {box.name for box in found}
            assert named[source.suffix] in names or {"moof", "trun"} <= names, source
            assert max(box.end for box in found) >= source.stat().st_size - 1, source  # GIF ends with a byte
    (gif,) = (source for source in sources if source.suffix == ".gif")
    assert sum(box.name == "image" for box in boxes(gif.read_bytes(), ".gif")) == 20


def test_packets_bound_the_number_of_embeddings(tmp_path: Path) -> None:
    def found(name: str, pts: Callable[[int], int]) -> Packets:
        return packets_of(write_video(tmp_path / name, gray_frames(20), pts=pts, codec="mpeg4"))

    assert found("steady.mp4", lambda k: k) == Packets(20, 25.0, pytest.approx(0.8))
    rests = found("rests.mp4", lambda k: k if k < 10 else k + 25 * 60)
    assert (rests.count, rests.seconds) == (20, pytest.approx(60.8))
    assert rests.most_rows(None) == 20 and rests.most_rows(25) == 25 * 60 + 21  # an embedding more for the rounded ends
    assert packets_of(Path(av.__file__)) == Packets()


LATE_FRAMES = [(1, "mpeg4"), (7, "libvpx-vp9"), (18, "ffv1")]


def write_video_with_late_frame(path: Path, frame_index: int, codec: str) -> Path:
    """Write 20 frames at 25 fps, of which one has the timestamp 2 s."""
    video = write_video(path, gray_frames(20), codec=codec)
    data, cluster = bytearray(video.read_bytes()), boxes(video.read_bytes(), ".mkv")
    blocks = [box for box in cluster if box.name == "a3"]
    at = blocks[frame_index].body + 1  # after the number of the track: the time in milliseconds
    assert int.from_bytes(data[at : at + 2], "big") == 40 * frame_index
    data[at : at + 2] = (2000).to_bytes(2, "big")
    video.write_bytes(data)
    return video


@pytest.mark.parametrize(("frame_index", "codec"), LATE_FRAMES)
def test_ffmpeg_holds_the_frame_before_a_far_too_late_timestamp(tmp_path: Path, frame_index: int, codec: str) -> None:
    video = write_video_with_late_frame(tmp_path / "a.mkv", frame_index, codec)
    output = ffmpeg("-i", video, "-vf fps=25 -pix_fmt rgb24 -f rawvideo -")
    means = np.frombuffer(output, np.uint8).reshape(-1, 48 * 64 * 3).mean(axis=1)
    assert [round((mean - 16) / 6) for mean in means] == [*range(frame_index), *[frame_index - 1] * (50 - frame_index)]


@pytest.mark.parametrize(("frame_index", "codec"), LATE_FRAMES)
def test_frame_with_a_far_too_late_timestamp_is_treated_as_a_clock_reset(
    tmp_path: Path, frame_index: int, codec: str, installed_families: None
) -> None:
    video = write_video_with_late_frame(tmp_path / "a.mkv", frame_index, codec)
    # FFmpeg's filter holds the previous frame until 2 s and ends there. We continue with the remaining frames.
    frames = [*range(frame_index), *[frame_index - 1] * (50 - frame_index), *range(frame_index, 20)]
    packets = packets_of(video)
    assert packets.seconds == pytest.approx(len(frames) / 25)
    (outcome,) = extract(str(video), "colour", device="cpu", fps=25)
    assert outcome.features is not None, outcome.reason
    assert [round((embedding[:3].mean() - 16) / 6) for embedding in outcome.features.values["colour"]] == frames
    assert len(frames) <= packets.most_rows(25) <= len(frames) + 1
