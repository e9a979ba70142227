"""Skips a test that needs an optional program, such as `ffmpeg`, on a machine that lacks it."""

import shutil
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

import pytest

SKIP_PREFIX = "needs the program "
OTHER_NAMES = {"chromium": ("chromium-browser", "google-chrome")}


def find_program(name: str, folder: Path | None = None) -> str | None:
    """Return the path of a program in `folder`, or by default on the PATH."""
    for candidate in (name, *OTHER_NAMES.get(name, ())):
        path = shutil.which(candidate, path=folder)
        if path is not None:
            return path
    return None


def require_program(name: str, folder: Path | None = None) -> str:
    """Return the path of a program, or skip the running test."""
    path = find_program(name, folder)
    if path is None:
        pytest.skip(SKIP_PREFIX + name)
    return path


def needs_program(name: str, folder: Path | None = None) -> pytest.MarkDecorator:
    """Like `require_program`, as a marker."""
    return pytest.mark.skipif(find_program(name, folder) is None, reason=SKIP_PREFIX + name)


def find_missing_programs(skipped: Iterable[pytest.TestReport]) -> dict[str, str]:
    """Return the program that each of these tests has lacked, by node ID. Tests with other reasons are left out."""
    missing = {}
    for report in skipped:
        _, _, reason = report.longrepr
        _, found, name = reason.partition(SKIP_PREFIX)
        if found:
            missing[report.nodeid] = name
    return missing


def describe_missing_programs(missing: dict[str, str]) -> str:
    counts = ", ".join(f"{name} ({count})" for name, count in Counter(missing.values()).most_common())
    return f"Skipped for lack of a program: {counts}. tests/README.md says how to install them."
