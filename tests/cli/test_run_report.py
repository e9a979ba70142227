"""What a run prints at its start and end, and the cleanup after a failed start."""

import logging
import re
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
from click.testing import CliRunner, Result

from support.media.media_files import gray_frames, write_video
from video_features import WeightsError, extract
from video_features.cli.error_handling import _TextFormatter
from video_features.cli.main import cli
from video_features.results import Outcome
from video_features.runner.run_counter import RunCounter, format_duration
from video_features.runner.video_processor import VideoProcessor

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture
def video(tmp_path: Path) -> Path:
    return write_video(tmp_path / "a.mp4", gray_frames(5))


def command(*words: object) -> Result:
    return CliRunner().invoke(cli, [str(word) for word in words])


def test_run_reports_its_features_and_device(video: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    words = ("extract", "colour,trouble", video, "--device", "cpu", "--output", tmp_path / "out")
    with caplog.at_level(logging.INFO):
        assert command(*words).exit_code == 0
    first, *loading = caplog.messages
    assert first == f"Extracting colour and trouble into {tmp_path / 'out'}"
    assert [re.sub(r"\d+ cores?", "N cores", text) for text in loading] == [
        "Loading colour on CPU (N cores) with PyTorch",
        "Loading trouble on CPU (N cores) with PyTorch",
    ]
    caplog.clear()
    with caplog.at_level(logging.INFO):
        again = command(*words)
    assert caplog.messages == [first], "nothing is loaded if everything is done"
    assert again.stderr.splitlines()[-1] == (
        f"0 done, 2 skipped, 0 failed (2 features of each video): nothing new, in {tmp_path / 'out'}"
    )


def test_first_line_names_the_models(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.INFO):
        command("extract", "resnet,raft", "a.mp4", "--weights", tmp_path / "no.pth", "--output", tmp_path / "out")
    assert caplog.messages[0] == f"Extracting resnet (resnet50) and raft (sintel) into {tmp_path / 'out'}"


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("resnet,clip", True),
        ("resnet,raft", False),
        ("clip --model ViT-L/14", False),
        ("i3d", False),
        ("i3d --streams rgb", True),
        ("i3d --streams rgb --stack-size 16", True),
        ("s3d --stack-size 1024", False),
        ("r21d --resize 720 --crop-size 720", False),
        ("timm --model resnet50.a1_in1k", True),
        ("timm --model vit_base_patch16_224", True),
        ("timm --model vit_7b_patch16_dinov3", False),
        ("colour", False),
    ],
)
def test_only_small_models_share_a_small_gpu(words: str, expected: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        "video_features.cli.runs.gpu_placement.assign_gpu_processes", lambda are_small: [f"small: {are_small}"]
    )
    assert f"'small: {expected}'" in command("extract", *words.split(), "a.mp4", "--isolate").output


@pytest.mark.long
@pytest.mark.slow
def test_a_machine_with_several_gpus_uses_all_of_them(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "video_features.cli.runs.gpu_placement.assign_gpu_processes", lambda are_small: ["cpu", "cpu"]
    )  # no GPU
    videos = [write_video(tmp_path / f"{name}.mp4", gray_frames(3)) for name in "abc"]
    words = ("extract", "colour", *videos, "--isolate", "--output")
    with caplog.at_level(logging.INFO):
        assert command(*words, tmp_path / "out").exit_code == 0
        assert caplog.messages[0] == f"Extracting colour into {tmp_path / 'out'} on cpu"
        assert len(list((tmp_path / "out").rglob("?_colour.npy"))) == 3
        caplog.clear()
        assert command(*words, tmp_path / "one", "--device", "cpu").exit_code == 0
        assert caplog.messages[0] == f"Extracting colour into {tmp_path / 'one'}", "as the user says"
        caplog.clear()
        assert command("extract", "colour", videos[0], "--isolate", "--output", tmp_path / "a").exit_code == 0
        assert caplog.messages[0] == f"Extracting colour into {tmp_path / 'a'}", "one video takes one process"
        caplog.clear()
        printed = command("extract", "colour", *videos, "--isolate", "--format", "print")
    assert caplog.messages[0] == "Extracting colour" and printed.stdout.count("colour\n") == 3


def test_quiet_still_prints_failures(video: Path, tmp_path: Path) -> None:
    words = ("extract", "colour", video, tmp_path / "missing.mp4", "--device", "cpu", "--quiet")
    result = command(*words, "--output", tmp_path / "out")
    assert (result.exit_code, result.stderr) == (1, f"failed: colour: {tmp_path / 'missing.mp4'}: no such file\n")
    assert "--quiet" in command("extract", "colour", "--help").stdout


def test_one_video_needs_no_summary(video: Path, tmp_path: Path) -> None:
    (line,) = command("extract", "colour", video, "--device", "cpu", "--output", tmp_path / "out").stderr.splitlines()
    file = tmp_path / "out" / "colour" / "a_colour.npy"
    assert re.fullmatch(
        re.escape(f"done: {video}: colour (5, 5) → {file}") + r" \(0.2 s of video in \d+\.\d s, ×[\d.]+ real time\)",
        line,
    ), line


def build_summary(*outcomes: Outcome, features: int = 1, elapsed: float = 1.0) -> str:
    with mock.patch("video_features.runner.run_counter.time", SimpleNamespace(monotonic=lambda: elapsed)):
        summary = RunCounter(len(outcomes), features, 0.0, None)
        for outcome in outcomes:
            summary.add(outcome)
        summary.finish()
        return "\n".join(summary.lines())


def test_summary_reports_duration_and_speed() -> None:
    done = [Outcome(f"{name}.mp4", "clip", "done", video_seconds=1800.0) for name in "abcd"]
    assert build_summary(*done, elapsed=1846.2) == (
        "4 done, 0 skipped, 0 failed: 0 time steps from 2 h 0 min of video in 30 min 46 s (×3.9 real time)"
    )
    # Two features of a video share its seconds.
    pair = [Outcome("a.mp4", feature, "done", video_seconds=30.0) for feature in ("clip", "resnet")]
    assert build_summary(*pair, features=2, elapsed=2.0).endswith("30.0 s of video in 2.0 s (×15 real time)")
    silent = Outcome("b.mp4", "vggish", "failed", "b.mp4: no audio stream", error="MediaError")
    again = [silent, replace(pair[0], location="b.mp4")]
    assert "1 min 0 s of video in 2.0 s (×30 real time)" in build_summary(*pair, *again, features=2, elapsed=2.0)


def test_summary_omits_speed_if_nothing_was_done() -> None:
    failed = Outcome("a.mp4", "clip", "failed", "a.mp4: no such file", error="MediaError")
    assert build_summary(failed) == "0 done, 0 skipped, 1 failed\n       1 failed: no such file (e.g. a.mp4)"
    assert build_summary(Outcome("a.mp4", "clip", "skipped")) == "0 done, 1 skipped, 0 failed: nothing new"


@pytest.mark.parametrize(
    ("seconds", "text"), [(4.71, "4.7 s"), (59.96, "1 min 0 s"), (750, "12 min 30 s"), (12_000, "3 h 20 min")]
)
def test_format_duration(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text


def test_warnings_are_prefixed() -> None:
    def shown(level: int) -> str:
        return _TextFormatter().format(logging.LogRecord("a", level, "a.py", 1, "something", (), None))

    assert [shown(level) for level in (logging.INFO, logging.WARNING)] == ["something", "Warning: something"]


@pytest.mark.parametrize("how", ["missing", "do not fit", "found when it has begun"])
def test_failed_start_leaves_no_folder(video: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, how: str) -> None:
    loads: list[object] = []

    def refuse(*given: object) -> None:
        loads.append(given)
        if how == "found when it has begun" and len(loads) % 2:
            return  # the first time, before the run is recorded
        raise WeightsError("trouble: the weights do not fit")

    if how != "missing":
        monkeypatch.setattr(VideoProcessor, "load", refuse)
    weights = ("--weights", tmp_path / "no.pth") if how == "missing" else ()
    words = ("extract", "trouble", video, "--device", "cpu", *weights)
    failed = command(*words, "--output", tmp_path / "new" / "out")
    assert failed.exit_code == 1 and failed.stderr.startswith("Error: trouble: "), failed.stderr
    assert not (tmp_path / "new").exists()
    (tmp_path / "mine").mkdir()
    assert command(*words, "--output", tmp_path / "mine").exit_code == 1
    assert (tmp_path / "mine").is_dir() and not list((tmp_path / "mine").iterdir())


def test_failed_start_keeps_files_of_other_runs(video: Path, tmp_path: Path) -> None:
    list(extract(video, "trouble", device="cpu", output=tmp_path / "out"))
    before = sorted((tmp_path / "out").rglob("*"))
    missing = command("extract", "trouble", "b.mp4", "--weights", tmp_path / "no.pth", "--output", tmp_path / "out")
    assert missing.exit_code == 1 and sorted((tmp_path / "out").rglob("*")) == before


@pytest.mark.parametrize("flags", [[], ["--dry-run"]])
@pytest.mark.parametrize(
    ("given", "suggested"),
    [("bike.mp4", "bikes.mp4"), ("Bikes.mov", "bikes.mp4"), ("bikes", "bikes.mp4"), ("take_2.mp4", ""), ("b.mp4", "")],
)
def test_missing_file_suggests_a_similar_name(given: str, suggested: str, flags: list[str], tmp_path: Path) -> None:
    for name in ("bikes.mp4", "bikes.json", "take_1.mp4", "a.mp4"):
        (tmp_path / name).touch()
    result = command("extract", "colour", tmp_path / given, "-o", tmp_path / "out", *flags)
    hint = f"; did you mean {tmp_path / suggested}?" if suggested else ""
    assert f"{given}: no such file{hint}\n" in result.stderr


def test_suggestions_are_limited_and_do_not_split_the_summary(tmp_path: Path) -> None:
    for number in range(30):
        (tmp_path / f"bikes{number}.mp4").touch()
    result = command("extract", "colour", *(tmp_path / f"bike{n}.mp4" for n in range(30)), "-o", tmp_path / "out")
    assert 0 < result.stderr.count("did you mean") < 30
    assert "30 failed: no such file (e.g." in result.stderr


@pytest.mark.parametrize(("name", "warnings"), [("out.npy", 1), ("out.v2", 0)])
def test_new_output_folder_named_like_a_file_warns_once(
    name: str, warnings: int, video: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    for _ in range(2):
        assert command("extract", "colour", video, "-o", tmp_path / name).exit_code == 0
    assert caplog.text.count("is a folder, not a file") == warnings
