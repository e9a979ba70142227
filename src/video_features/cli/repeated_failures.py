"""Keeps a failure that many videos share from filling the screen."""

from collections import Counter

import click

from .._utils.hints import render
from .._utils.logs import is_verbose
from ..errors import failure_category
from .error_handling import sanitize_message

MAX_PRINTED_REPEATS = 3


class RepeatedFailures:
    """Counts failures by reason. If `is_limited`, only the first few of each are printed, except with `--verbose`."""

    def __init__(self, *, is_limited: bool) -> None:
        self._is_limited = is_limited and not is_verbose()
        self._counts: Counter[tuple[str, str]] = Counter()  # by feature and cause

    def add(self, reason: str, location: str, feature: str = "") -> bool:
        """Count a failure, and return whether the caller should print it."""
        if not self._is_limited:
            return True
        key = feature, render(failure_category(reason, location).cause)
        self._counts[key] += 1
        return self._counts[key] <= MAX_PRINTED_REPEATS

    def print_counts(self) -> None:
        """Print one line for each reason whose failures were not all printed."""
        for (feature, cause), count in self._counts.most_common():
            if count > MAX_PRINTED_REPEATS:
                title = f"failed: {feature}" if feature else "failed"
                line = f"{title}: {count - MAX_PRINTED_REPEATS} more: {cause}; --verbose lists all"
                click.secho(sanitize_message(line), fg="red", err=True)
