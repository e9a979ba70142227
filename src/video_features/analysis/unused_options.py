"""Warns about arguments of an analysis that have no effect, given its other arguments."""

import logging

from ..messages import Message, Setting

log = logging.getLogger(__name__)


class DefaultNumber(int):
    """The default of an argument. Its type distinguishes it from the same number given by the user."""


def warn_about_unused(reason: str, **arguments: object) -> None:
    """Warn about each argument that is not None or a `DefaultNumber`. `reason` follows "has no effect"."""
    for name, value in arguments.items():
        if value is not None and not isinstance(value, DefaultNumber):
            log.warning(Message("{} has no effect {}", Setting(name), reason))
