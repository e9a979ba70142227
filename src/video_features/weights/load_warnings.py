"""Warnings about how a checkpoint was loaded. They are cached, because a run of a converted model does not load it."""

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path

from ..messages import Message
from ..storage.atomic_write import short_hash
from ..storage.caches.disk_cache import cache_folder, read_cache_entry, write_cache_entry

log = logging.getLogger(__name__)

_collected: ContextVar[list[Message] | None] = ContextVar("load_warnings", default=None)


def warn_about_checkpoint(path: Path, warning: Message) -> None:
    log.warning(Message("{}: {}", path, warning))
    collected = _collected.get()
    if collected is not None:
        collected.append(warning)


@contextmanager
def cache_load_warnings(path: Path, model_key: str) -> Iterator[None]:
    """Cache the block's calls of `warn_about_checkpoint`. If there are none, repeat the model's cached warnings."""
    entry = cache_folder() / "facts" / f"load_warnings-{short_hash(model_key)}.json"
    warnings: list[Message] = []
    token = _collected.set(warnings)
    try:
        yield
    finally:
        _collected.reset(token)
    if warnings:
        write_cache_entry(entry, model_key, json.dumps([warning.as_json() for warning in warnings]))
        return
    for saved in json.loads(read_cache_entry(entry, model_key) or "[]"):
        warn_about_checkpoint(path, Message.from_json(saved))
