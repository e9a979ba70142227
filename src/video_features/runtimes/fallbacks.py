"""Reports each step of a model that needs PyTorch on every run, although it normally would not."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager

log = logging.getLogger(__name__)

_recordings: dict[object, list[str]] = {}


def report_fallback(message: str) -> None:
    """Warn about a fallback. The message names the step, the reason, and what runs instead."""
    log.warning("%s", message)
    for messages in list(_recordings.values()):
        messages.append(message)


@contextmanager
def record_fallbacks() -> Iterator[list[str]]:
    """Collect the messages that any thread reports inside the block."""
    _recordings[token := object()] = []
    try:
        yield _recordings[token]
    finally:
        del _recordings[token]
