"""Visual features of an audio-only file, and audio features of a silent video, in a run with both kinds."""

import json
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner, Result

from support.media.media_files import gray_frames, tones, write_audio, write_video
from video_features import extract, plan, status
from video_features.cli.main import cli
from video_features.viewer.folder_contents import FolderContents

pytestmark = pytest.mark.usefixtures("installed_families")
BOTH = "colour,loudness"


@pytest.fixture
def files(tmp_path: Path) -> list[Path]:
    """An audio-only file and a silent video."""
    return [write_audio(tmp_path / "talk.wav", tones(1)), write_video(tmp_path / "silent.mp4", gray_frames(5))]


def command(*args: object) -> Result:
    return CliRunner().invoke(cli, ["extract", *map(str, args)])


def test_inapplicable_feature_is_empty_and_not_a_failure(files: list[Path], tmp_path: Path) -> None:
    for _ in range(2):  # the second time, the others are skipped
        outcomes = list(extract(files, BOTH, output=tmp_path / "out"))
        by_key = {(Path(entry.location).name, entry.feature): entry for entry in outcomes}
        for name, feature, width in (("talk.wav", "colour", 5), ("silent.mp4", "loudness", 1)):
            outcome = by_key.pop((name, feature))
            assert (outcome.status, outcome.error, outcome.files) == ("not applicable", "", ())
            assert outcome.reason.startswith(f"{tmp_path / name}: no ")
            assert outcome.features is not None and outcome.features.values[feature].shape == (0, width)
        assert {entry.status for entry in by_key.values()} <= {"done", "skipped"} and len(by_key) == 2
    lines = [json.loads(line) for line in (tmp_path / "out" / "outcomes.jsonl").read_text().splitlines()]
    assert sorted(line["status"] for line in lines) == ["done", "done", "not applicable", "not applicable"]
    states = status(tmp_path / "out")
    assert [(entry.videos, entry.done, entry.not_applicable, entry.left, entry.failed) for entry in states] == [
        (2, 1, 1, 0, {})
    ] * 2
    assert not list(extract([], BOTH, output=tmp_path / "out", retry_failed=True))


def test_command_succeeds_with_inapplicable_features(files: list[Path], tmp_path: Path) -> None:
    done = command(BOTH, *files, "--output", tmp_path / "out")
    assert done.exit_code == 0, done.output
    assert f"not applicable: colour: {files[0]}: no video stream in it, only audio (pcm_s16le)\n" in done.stderr
    assert "2 done, 0 skipped, 0 failed, 2 not applicable (2 features of each video)" in done.stderr
    logged = command(BOTH, *files, "--output", tmp_path / "out", "--log-json")
    events = [json.loads(line) for line in logged.stderr.splitlines()]
    assert [entry["status"] for entry in events if entry["event"] == "outcome"].count("not applicable") == 2
    summary = next(entry for entry in events if entry["event"] == "summary")
    assert (summary["failed"], summary["not_applicable"], summary["left"], logged.exit_code) == (0, 2, 0, 0)
    planned = command(BOTH, *files, "--dry-run")
    assert planned.exit_code == 0 and "not applicable: loudness: " in planned.stderr
    printed = CliRunner().invoke(cli, ["status", str(tmp_path / "out")]).stdout
    assert printed.count("1 not applicable") == 2


def test_file_without_a_track_for_any_feature_fails(files: list[Path], tmp_path: Path) -> None:
    talk, silent = files
    for path, features in ((talk, "colour"), (silent, "loudness")):
        (outcome,) = extract(path, features)
        assert (outcome.status, outcome.error, outcome.features) == ("failed", "MediaError", None)
        (planned,) = plan(path, features)
        assert planned.reasons and not planned.not_applicable
    assert command("colour", talk, "--output", tmp_path / "out").exit_code == 1


def test_shared_failure_reason_is_printed_once(tmp_path: Path) -> None:
    (tmp_path / "notes.mp4").write_text("no video")
    logged = command(BOTH, tmp_path / "notes.mp4", "--output", tmp_path / "out").stderr
    assert (
        logged.count(f"failed: colour, loudness: {tmp_path / 'notes.mp4'}: not a video")
        == logged.count("failed: ") - 1
        == 1
    )


def test_undecodable_video_track_is_a_failure(tmp_path: Path) -> None:
    video = write_audio(tmp_path / "a.avi", tones(1), pictures=gray_frames(25))
    video.write_bytes(video.read_bytes().replace(b"H264", b"????").replace(b"h264", b"????"))  # an unknown codec
    statuses = {entry.feature: entry.status for entry in extract(video, BOTH)}
    assert statuses == {"colour": "failed", "loudness": "done"}


def test_viewer_does_not_list_inapplicable_features_as_pending(files: list[Path], tmp_path: Path) -> None:
    list(extract(files, BOTH, output=tmp_path / "out"))
    videos = FolderContents(tmp_path / "out").videos.values()
    assert [(video.unfinished, video.failures) for video in videos] == [({}, {})] * 2


def test_audio_feature_is_not_applicable_to_an_array(tmp_path: Path) -> None:
    visual, audio = extract(np.zeros((2, 8, 8, 3), np.uint8), BOTH, source_fps=1)
    assert (visual.status, audio.status) == ("done", "not applicable")
