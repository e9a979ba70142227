"""Content hashes of the videos whose outputs were saved by older releases, which did not hash videos.

They are kept in a log beside the outputs, because adding them to the metadata would rewrite every sidecar and shard.
"""

import json
import logging
import threading
from dataclasses import replace
from typing import Any

from ..errors import OutputError
from ..storage import Storage
from ..storage.json_lines import iter_json_lines
from .source_metadata import SourceMetadata

log = logging.getLogger(__name__)

FINGERPRINTS_LOG = ".video_features/fingerprints"
FileState = tuple[str, int | None, int | None]  # path, size and modification time


class LegacyFingerprints:
    """Reads and appends to an output folder's log of video hashes. The log is read on first use."""

    def __init__(self, storage: Storage | None) -> None:
        self._storage = storage
        self._digests: dict[FileState, tuple[str, str | None]] | None = None
        self._unsaved: list[str] = []
        self._lock = threading.Lock()

    def __reduce__(self) -> Any:
        return type(self), (self._storage,)  # another process reads the log again

    def complete(self, source: SourceMetadata) -> SourceMetadata:
        """Return a video's metadata with the content hashes from the log, if the metadata has no hashes yet."""
        if source.sample_digest is not None or not source.is_local:
            return source
        digests = self._get_digests().get((source.path, source.size_bytes, source.modified_ns))
        if digests is None:
            return source
        sample_digest, sha256 = digests
        return replace(source, sample_digest=sample_digest, sha256=sha256)

    def add(self, source: SourceMetadata, sample_digest: str, sha256: str | None) -> None:
        state = source.path, source.size_bytes, source.modified_ns
        self._get_digests()[state] = sample_digest, sha256
        with self._lock:
            self._unsaved.append(json.dumps([*state, sample_digest, sha256]) + "\n")

    def save(self) -> None:
        """Append the hashes from `add` to the log file. Raises WriteError."""
        with self._lock:
            lines, self._unsaved = self._unsaved, []
        if lines and self._storage is not None:
            self._storage.append(FINGERPRINTS_LOG, "".join(lines).encode())

    def _get_digests(self) -> dict[FileState, tuple[str, str | None]]:
        with self._lock:
            if self._digests is None:
                self._digests = self._read()
            return self._digests

    def _read(self) -> dict[FileState, tuple[str, str | None]]:
        """Return {(path, size, modification time): (partial hash, SHA-256)} from the output folder's log."""
        if self._storage is None:
            return {}
        try:
            return dict(iter_json_lines(self._storage, FINGERPRINTS_LOG, _to_entry))
        except (OSError, OutputError) as error:
            log.debug("Comparing legacy outputs without fingerprints, because their log cannot be read: %s", error)
            return {}


def _to_entry(values: list[Any]) -> tuple[FileState, tuple[str, str | None]]:
    path, size, modified, sample_digest, sha256 = values
    return (path, size, modified), (sample_digest, sha256)
