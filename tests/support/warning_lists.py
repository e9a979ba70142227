"""Checks of a whole list of warnings. An assertion that one phrase is absent would survive any rewording."""

import logging
from collections.abc import Sequence

import pytest


def get_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    """Return the warnings and errors that this package has logged. Those of libraries vary with their releases."""
    records = [record for record in caplog.records if record.name.startswith("video_features")]
    return [record.getMessage() for record in records if record.levelno >= logging.WARNING]


def assert_warnings(warnings: Sequence[str], *phrases: str) -> None:
    """Assert that there is one warning for each phrase, in this order, and no other."""
    problem = f"expected warnings about {phrases}, got {warnings}"
    assert len(warnings) == len(phrases), problem
    assert all(phrase in warning for phrase, warning in zip(phrases, warnings, strict=True)), problem
