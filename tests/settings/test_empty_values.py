"""Scripts pass empty values for shell variables that are unset: these count as not set, and a warning names them."""

import logging
from pathlib import Path

import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, extract
from video_features._utils.hints import KeyValueArguments, render
from video_features._utils.logs import get_record_message
from video_features.cli import reference
from video_features.cli.main import cli

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture
def video(tmp_path: Path) -> Path:
    """A video of 10 frames at 25 per second."""
    return write_video(tmp_path / "a.mp4", gray_frames(10))


def test_on_the_command_line(video: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    given = "--fps", "", "--colour.weights", " ", "--device", "", "--from-list", ""
    found = CliRunner().invoke(cli, ["extract", "colour", str(video), *given, "--dry-run"])
    assert found.exit_code == 0 and "10 frames → 10 time steps" in found.stdout
    for name in ("fps", "colour.weights", "device", "from_list"):
        assert caplog.messages.count(f"{name} is empty and counts as not set; is a shell variable unset?") == 1
    caplog.clear()

    config = tmp_path / "run.yaml"
    config.write_text("extraction_fps: 5\ndevice: ''\n")
    found = CliRunner().invoke(
        cli, ["extract", "colour", str(video), "--config", str(config), "--fps", "", "--dry-run"]
    )
    assert found.exit_code == 0 and "2 frames → 2 time steps" in found.stdout, "the value of the file remains"
    assert "device is empty and counts as not set" in caplog.text


def test_in_words_of_the_reference_tool(
    video: Path, capsys: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    words = [f"video_paths={video}", "feature_type=colour", "extraction_fps=", "weights=''", "device=", "dry_run=true"]
    assert reference.main(words) == 0
    assert "10 frames → 10 time steps" in capsys.readouterr().out
    assert "extraction_fps is empty and counts as not set" in render(
        get_record_message(caplog.records[0]), KeyValueArguments()
    )


def test_in_python_but_not_for_outputs(video: Path, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING):
        (outcome,) = extract(video, "colour", device="cpu", extraction_fps="", layout=" ")
    assert outcome.status == "done" and outcome.features is not None and len(outcome.features) == 10
    assert "layout is empty and counts as not set" in caplog.text
    with pytest.raises(SettingsError, match="output_path is empty"):
        extract(video, "colour", device="cpu", output_path="")
