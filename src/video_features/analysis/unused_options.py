"""Warns about arguments of an analysis that have no effect, given its other arguments."""

import logging

from ..messages import Message, Setting

log = logging.getLogger(__name__)


def warn_about_unused(reason: str, **arguments: object) -> None:
    """Warn about each argument that is not None. `reason` follows "has no effect"."""
    for name, value in arguments.items():
        if value is not None:
            log.warning(Message("{} has no effect {}", Setting(name), reason))
