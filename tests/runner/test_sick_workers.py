"""A fault of a device or a machine fails no healthy video, and a failure can be diagnosed. See also test_ray.py."""

import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from plugins import colour, command, install
from support.media.media_files import write_video
from video_features import VideoFeaturesError, extract
from video_features.cli.main import cli
from video_features.results import Outcome

pytestmark = pytest.mark.usefixtures("installed_families")


def write_plain_video(path: Path, color: tuple[int, int, int]) -> Path:
    path.parent.mkdir(exist_ok=True)
    return write_video(path, [np.full((16, 16, 3), color, np.uint8)] * 2, codec="rawvideo", pix_fmt="bgr24")


@pytest.fixture
def videos(tmp_path: Path) -> list[Path]:
    return [write_plain_video(tmp_path / "v" / f"{k:02}.avi", (50 + k, 20, 20)) for k in range(20)]


def start(videos: Any, out: Path, monkeypatch: pytest.MonkeyPatch, **stream: Any) -> Iterator[Outcome]:
    """Start a run of `colour` with these changes of its stream."""
    with monkeypatch.context() as patch:
        colour.change_stream(patch, **stream)
        return extract(videos, "colour", output=out, device="cpu", batch_across_videos=False)


def run_out_of_memory(rgb: Any) -> None:
    raise MemoryError("Unable to allocate 20.0 MiB")


@pytest.mark.long
@pytest.mark.slow
def test_sick_process_is_retired_and_a_video_that_no_process_can_take_fails_alone(
    videos: list[Path], tmp_path: Path
) -> None:
    too_large = write_plain_video(tmp_path / "v" / "large.avi", (255, 0, 0))
    weights = tmp_path / "weights.pth"
    weights.write_text("sick, and loaded together")
    options = ["--devices", "cpu,cpu", "--runtime", "torch", "--weights", weights, "-o", tmp_path / "out", "-v"]
    words = command("extract", "trouble", too_large, *videos, *options)
    process = subprocess.run(words, env=install(tmp_path / "site"), capture_output=True, text=True)

    assert process.returncode == 1 and "20 done, 0 skipped, 1 failed" in process.stderr, process.stderr
    assert f"failed: trouble: {too_large}: " in process.stderr
    (warning,) = [line for line in process.stderr.splitlines() if "continuing without it" in line]
    assert "Unable to allocate" in warning
    assert 'trouble.py", line' in process.stderr and "in mean" in process.stderr, "the worker's traceback"
    for k, video in enumerate(videos):
        saved = np.load(next((tmp_path / "out").rglob(f"{video.stem}_trouble.npy")))
        np.testing.assert_array_equal(saved, [[50 + k, 20, 20]] * 2)


def test_other_runs_do_not_adopt_a_missing_mount(videos: list[Path], tmp_path: Path) -> None:
    healthy = extract(videos, "colour", output=tmp_path / "out", device="cpu", batch_across_videos=False)
    outcomes = [next(healthy)]
    hidden = {video: video.rename(video.with_suffix(".hidden")) for video in videos[10:]}
    unmounted = list(extract([videos[0], *videos[10:]], "colour", output=tmp_path / "out", device="cpu"))
    assert Counter(outcome.fault for outcome in unmounted) == {"": 1, "storage": 10}
    for video, path in hidden.items():
        path.rename(video)
    assert [outcome.status for outcome in [*outcomes, *healthy]] == ["done"] * 20


def test_run_stops_if_other_runs_extract_what_it_fails(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sick = start(videos, tmp_path / "out", monkeypatch, preprocess=run_out_of_memory)
    failed = [next(sick).location for _ in range(3)]
    assert [outcome.status for outcome in start(failed, tmp_path / "out", monkeypatch)] == ["done"] * 3
    with pytest.raises(VideoFeaturesError, match=r"keeps failing on videos that other runs extract.*allocate"):
        list(sick)


def test_run_whose_model_cannot_run_stops_with_one_message(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    colour.change_stream(monkeypatch, preprocess=run_out_of_memory)
    words = ["extract", "colour", str(tmp_path / "v"), "-o", str(tmp_path / "out"), "--device", "cpu"]
    result = CliRunner().invoke(cli, words)
    assert result.exit_code == 1 and "0 done, 0 skipped, 8 failed, 12 of 20 left" in result.stderr
    assert result.stderr.count("failed: colour") == 1
    (error,) = [line for line in result.stderr.splitlines() if line.startswith("Error")]
    assert "colour cannot run here" in error and "Unable to allocate" in error and "--verbose" in error


def test_rerun_gets_past_videos_that_are_too_large(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_on_the_first_ten(rgb: Any) -> Any:
        return run_out_of_memory(rgb) if rgb[0, 0, 0] < 60 else colour.mean_and_size(rgb)

    with pytest.raises(VideoFeaturesError, match="a rerun tries the rest"):
        list(start(videos, tmp_path / "out", monkeypatch, preprocess=fail_on_the_first_ten))
    again = start(videos, tmp_path / "out", monkeypatch, preprocess=fail_on_the_first_ten)
    assert [outcome.status for outcome in again] == ["failed"] * 10 + ["done"] * 10


def test_videos_with_nan_features_do_not_stop_a_run(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def spoil_the_first_ten(rgb: Any) -> Any:
        return colour.mean_and_size(rgb) * (np.nan if rgb[0, 0, 0] < 60 else 1)

    outcomes = start(videos, tmp_path / "out", monkeypatch, preprocess=spoil_the_first_ten)
    assert [outcome.status for outcome in outcomes] == ["failed"] * 10 + ["done"] * 10
    assert caplog.text.count("failed on each of the first 8 videos") == 1


def test_damaged_videos_do_not_stop_a_run(videos: list[Path], tmp_path: Path) -> None:
    for k, video in enumerate(videos[:19]):
        video.write_text(f"not video number {k}")
    outcomes = extract(videos, "colour", output=tmp_path / "out", device="cpu")
    assert [(outcome.status, outcome.fault) for outcome in outcomes] == [("failed", "video")] * 19 + [("done", "")]


def test_verbose_shows_the_traceback_of_a_plug_in(
    videos: list[Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    colour.change_stream(monkeypatch, preprocess=lambda rgb: {}["typo"])
    words = ["extract", "colour", str(videos[0]), "-o", str(tmp_path / "out"), "--device", "cpu"]
    plain = CliRunner().invoke(cli, words)
    assert "KeyError: 'typo'; --verbose shows the traceback" in plain.stderr and "Traceback" not in caplog.text
    verbose = CliRunner().invoke(cli, [*words, "--verbose"])
    assert '{}["typo"]' in caplog.text and "--verbose shows" not in verbose.stderr


def test_unexpected_exception_names_the_option(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(cli.commands["recipes"], "callback", lambda **options: 1 / 0)
    plain = CliRunner().invoke(cli, ["recipes"])
    assert plain.exit_code == 1
    assert plain.stderr == "Error: unexpected ZeroDivisionError: division by zero; --verbose shows the traceback\n"
    CliRunner().invoke(cli, ["recipes", "-v"])
    assert "1 / 0" in caplog.text


@pytest.mark.parametrize("words", [*sorted(cli.commands.keys() - {"extract"}), "extract clip", "weights fetch"])
def test_every_command_has_verbose(words: str) -> None:
    assert "-v, --verbose" in CliRunner().invoke(cli, [*words.split(), "--help"]).stdout
