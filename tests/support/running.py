"""Runs commands and extractions in the test's own process."""

import os
import re
import shlex
from contextlib import redirect_stderr, redirect_stdout
from typing import Any, NamedTuple

import pytest
from click.testing import CliRunner, Result

from support.mocks.terminal import Terminal
from video_features import Features, Outcome, OutputError, extract, plan
from video_features.cli.main import cli


def run_cli(*arguments: object) -> Result:
    """Run `video-features` with these arguments. An exception that the command does not handle fails the test."""
    return CliRunner().invoke(cli, [str(argument) for argument in arguments], catch_exceptions=False)


def run_line(line: str) -> Result:
    """Run `video-features` with arguments as they are typed in a POSIX shell."""
    return run_cli(*shlex.split(line))


def check_line(line: str, exit_code: int = 0) -> str:
    """Run a command line, check its exit status, and return what it printed."""
    result = run_line(line)
    assert result.exit_code == exit_code, result.output
    return result.output


class Screen(NamedTuple):
    exit_code: int | str
    lines: list[str]


def run_in_terminal(*arguments: str) -> Screen:
    """Run `video-features` in a terminal, and return the lines that remain on the screen, without log messages."""
    terminal = Terminal()
    with redirect_stdout(terminal), redirect_stderr(terminal), pytest.raises(SystemExit) as exited:
        cli.main(arguments, prog_name="video-features")
    lines = []
    for written in re.sub(r"\x1b\[[0-9;]*m", "", terminal.getvalue()).split("\n"):
        shown = ""
        for part in written.split("\r"):
            shown = part + shown[len(part) :]
        lines.append(shown.rstrip())
    return Screen(exited.value.code or 0, list(filter(None, lines)))


def extract_all(videos: Any, feature: Any, output: Any = "out", **settings: Any) -> list[Outcome]:
    """Run an extraction to its end, by default on the CPU."""
    settings.setdefault("device", "cpu")
    return list(extract(videos, feature, output=output, **settings))


def extract_refused(videos: Any, feature: Any, output: Any = "out", **settings: Any) -> str:
    """Return the error with which an extraction stops, because its output folder has other values."""
    for folder, _, _ in os.walk(output):  # a cached listing does not notice that a test has edited a sidecar in place
        os.utime(folder)
    with pytest.raises(OutputError, match="holds other values than this run gives") as caught:
        extract_all(videos, feature, output, **settings)
    return str(caught.value)


def extract_colour(videos: Any = "v", output: Any = "out", **settings: Any) -> list[Outcome]:
    """Extract the test feature `colour`, which needs the fixture `installed_families`."""
    return extract_all(videos, "colour", output, **settings)


def extract_as_planned(feature: str, video: Any, **settings: Any) -> Features:
    """Return the features of one video, after checking that a dry run predicts their shapes."""
    (planned,) = plan(video, feature, **settings)
    (outcome,) = extract(video, feature, **settings)
    assert outcome.features is not None, outcome.reason
    assert planned.shapes[feature] == outcome.features.shapes
    return outcome.features
