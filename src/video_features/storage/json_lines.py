"""Reads a log of JSON lines, to which several processes append."""

import json
import logging
from collections.abc import Callable, Iterator
from typing import Any

from .base import Storage

log = logging.getLogger(__name__)


def iter_json_lines[T](storage: Storage, name: str, convert: Callable[[Any], T]) -> Iterator[T]:
    """Yield the entries of the log `name`. Raises OutputError or OSError if the log cannot be read.

    A line is skipped if it is not JSON, as after a process was killed, or if `convert` raises ValueError or TypeError.
    """
    for line in storage.read_appended(name, 0).splitlines():
        try:
            yield convert(json.loads(line))
        except (ValueError, TypeError) as error:
            log.debug("Ignoring a line of %s: %s", name, error)
