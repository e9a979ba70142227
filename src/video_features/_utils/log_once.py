"""A warning that would otherwise repeat for every video."""

import logging
from functools import cache

log = logging.getLogger(__name__)


@cache
def log_once(text: str) -> None:
    log.warning(text)
