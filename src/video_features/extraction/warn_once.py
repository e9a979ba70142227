"""Logs a warning about a stream once per run or loaded extractor, however many videos cause it."""

from __future__ import annotations

import logging
from weakref import WeakKeyDictionary

from ..messages import LOG_TOPIC
from .stream import ModelSlot, Stream

log = logging.getLogger(__name__)

_logged_topics: WeakKeyDictionary[ModelSlot, set[str]] = WeakKeyDictionary()


def warn_once(stream: Stream, topic: str, message: str) -> None:
    topics = _logged_topics.setdefault(stream.model_slot, set())
    if topic not in topics:
        topics.add(topic)
        log.warning(message, extra={LOG_TOPIC: f"{stream.model}: {topic}"})
