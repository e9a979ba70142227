"""Helpers that log a warning only once, and that silence the warnings of other libraries."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

from .._installation import explain_unsupported
from ..messages import to_message

log = logging.getLogger(__name__)


@cache
def log_once(text: str) -> None:
    log.warning(text)


def warn_if_unsupported(package: str, consequence: str) -> None:
    advice = explain_unsupported(package)
    if advice is not None:
        log_once(to_message(consequence, hints=[advice]))


def warn_if_pyav_is_unsupported() -> None:
    warn_if_unsupported("av", "frames, timestamps and audio may differ with this PyAV")


@contextmanager
def only_errors_logged(*names: str) -> Iterator[None]:
    """Set the named loggers to the level ERROR within the block. Not thread-safe: the caller must hold a lock."""
    levels = {name: logging.getLogger(name).level for name in names}
    for name in names:
        logging.getLogger(name).setLevel(logging.ERROR)
    try:
        yield
    finally:
        for name, level in levels.items():
            logging.getLogger(name).setLevel(level)
