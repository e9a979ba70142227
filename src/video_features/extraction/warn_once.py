"""Logs a warning about a model once per run or loaded extractor, however many videos cause it."""

import logging

from ..messages import LOG_TOPIC

log = logging.getLogger(__name__)


class ModelWarnings:
    """Remembers the topics of the warnings that were logged about one model."""

    def __init__(self) -> None:
        self._topics: set[str] = set()

    def warn_once(self, model: str, topic: str, message: str) -> None:
        if topic not in self._topics:
            self._topics.add(topic)
            log.warning(message, extra={LOG_TOPIC: f"{model}: {topic}"})
