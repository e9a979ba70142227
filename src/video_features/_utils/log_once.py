"""Less logging: a warning that would otherwise repeat for every video, and the warnings of other libraries."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

log = logging.getLogger(__name__)


@cache
def log_once(text: str) -> None:
    log.warning(text)


@contextmanager
def only_errors_logged(*names: str) -> Iterator[None]:
    """Raise the level of these loggers within the block. Callers hold a lock, so that blocks do not interleave."""
    levels = {name: logging.getLogger(name).level for name in names}
    for name in names:
        logging.getLogger(name).setLevel(logging.ERROR)
    try:
        yield
    finally:
        for name, level in levels.items():
            logging.getLogger(name).setLevel(level)
