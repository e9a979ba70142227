"""Programs and commands of an earlier documentation still run, and print the same results."""

from __future__ import annotations

import doctest
import json
import shlex
import shutil
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from support.platforms import portable
from video_features.cli import reference
from video_features.cli.main import cli
from video_features.cli.runs.config import CLI_DEFAULTS

PROGRAMS = Path(__file__).with_name("programs.txt")


def print_command_output(line: str) -> None:
    """Run a command, and print what it prints, and the exit status if it is not 0."""
    first, *words = shlex.split(portable(line))
    if first == "python":
        status = reference.main(words[1:])
    else:
        found = CliRunner().invoke(cli, words, prog_name="video-features")
        print(portable(found.output), end="")
        status = found.exit_code
    if status:
        print(f"exit status {status}")


@pytest.mark.parametrize("has_workers", [False, pytest.param(True, marks=[pytest.mark.slow, pytest.mark.sweep])])
@pytest.mark.usefixtures("installed_families")
def test_released_programs_print_the_same(
    has_workers: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture
) -> None:
    for defaults in (CLI_DEFAULTS, reference.REFERENCE_DEFAULTS):
        monkeypatch.setitem(defaults, "isolate", has_workers)
    monkeypatch.setattr("video_features.runner.progress.LINE_DELAY_SECONDS", 3600)  # progress lines depend on the load
    monkeypatch.chdir(tmp_path)
    write_video(tmp_path / "a.mp4", gray_frames(10))
    write_video(tmp_path / "b.mp4", gray_frames(6))
    (tmp_path / "broken.mp4").write_bytes(b"no video")
    (tmp_path / "parts.csv").write_text("path,start_seconds,end_seconds,id\nb.mp4,0.08,0.2,\n")
    for folder in ("one", "two"):
        (tmp_path / "videos" / folder).mkdir(parents=True)
        shutil.copy2(tmp_path / "a.mp4", tmp_path / "videos" / folder)
    known = {
        "run": print_command_output,
        "json": json,
        "frames": np.stack(list(gray_frames(3))),
        "Path": Path,
        "np": np,
    }
    options = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
    found = doctest.testfile(str(PROGRAMS), module_relative=False, globs=known, optionflags=options, encoding="utf-8")
    assert found.failed == 0, capsys.readouterr().out
