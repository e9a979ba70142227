"""Runs commands and extractions in the test's own process."""

from __future__ import annotations

import shlex
from typing import Any

from click.testing import CliRunner, Result

from video_features import Features, Outcome, extract, plan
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


def extract_all(videos: Any, feature: Any, output: Any = "out", **settings: Any) -> list[Outcome]:
    """Run an extraction to its end, by default on the CPU."""
    settings.setdefault("device", "cpu")
    return list(extract(videos, feature, output=output, **settings))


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
