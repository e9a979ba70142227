"""`VerdictLog`: what runs have found out about saved outputs by opening their videos, so that no rerun does it again.

The log is a cache in the output folder. Adding its answers to the metadata would rewrite every sidecar and shard.
"""

import json
import logging
import threading
from collections import defaultdict
from typing import Any

from ..errors import OutputError, WriteError
from ..storage import Storage
from ..storage.json_lines import iter_json_lines
from .readers.caching.catalog_entry import CatalogEntry
from .source_metadata import SourceMetadata

log = logging.getLogger(__name__)

VERDICTS_LOG = ".video_features/verdicts"
MAX_UNSAVED_VERDICTS = 1000  # limits the work that a killed run loses


def get_video_key(source: SourceMetadata | CatalogEntry) -> str:
    """Return a name for a video's content, which survives a move if the metadata has a digest."""
    if source.sample_digest is not None:
        return f"{source.size_bytes} {source.sample_digest}"
    return f"{source.size_bytes} {source.modified_ns} {source.path}"


class VerdictLog:
    """The answer to each question about a subject, which is a video or an output. The log is read on first use."""

    def __init__(self, storage: Storage | None, *, is_read_only: bool = False) -> None:
        self._storage = storage
        self._is_read_only = is_read_only
        self._answers: defaultdict[str, dict[str, Any]] | None = None
        self._unsaved: list[str] = []
        self._lock = threading.Lock()

    def get_answers(self, question: str) -> dict[str, Any]:
        """Return the JSON values that answer a question, by subject."""
        with self._lock:
            if self._answers is None:
                self._answers = self._read()
            return self._answers[question]

    def add(self, question: str, subject: str, answer: Any) -> None:
        self.get_answers(question)[subject] = answer
        with self._lock:
            self._unsaved.append(json.dumps([question, subject, answer]) + "\n")
        if len(self._unsaved) >= MAX_UNSAVED_VERDICTS:
            self.save()

    def save(self) -> None:
        with self._lock:
            lines, self._unsaved = self._unsaved, []
        if not lines or self._storage is None or self._is_read_only:
            return
        try:
            self._storage.append(VERDICTS_LOG, "".join(lines).encode())
        except WriteError as error:
            log.debug("The next run checks the saved outputs again: %s", error)

    def _read(self) -> defaultdict[str, dict[str, Any]]:
        answers = defaultdict[str, dict[str, Any]](dict)
        if self._storage is None:
            return answers
        try:
            for question, subject, answer in iter_json_lines(self._storage, VERDICTS_LOG, _to_verdict):
                answers[question][subject] = answer
        except (OSError, OutputError) as error:
            log.debug("Checking the saved outputs again, because %s cannot be read: %s", VERDICTS_LOG, error)
        return answers


def _to_verdict(values: list[Any]) -> tuple[str, str, Any]:
    question, subject, answer = values
    return str(question), str(subject), answer
