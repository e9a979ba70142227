"""`SourceHandle`: gives each process its own open copy of a source, after a fork and after pickling."""

import os
from dataclasses import replace
from typing import Any

from ..._utils.process import leak_after_fork
from ...errors import MediaError, SettingsError
from ..containers.media_file import MediaFile
from ..identification.identity import Identity, Source, identify
from ..open_source import open_source
from ..source import MediaSource
from .source_paths import RemoteFile


class SourceHandle:
    """An open source, which another process opens again on first use.

    A forked process must neither use nor close the source that it has inherited. That source shares its file offsets
    and connections with the parent, and its decoder threads do not exist after the fork.

    Args:
        opened_from: The path, URL or in-memory video that was passed to `open_source`. If it is given, closing the
            handle also closes the source.
    """

    def __init__(self, source: MediaSource, opened_from: Source | None = None) -> None:
        self._identity = replace(source.identity, resolved=None)  # `resolved` may hold an open archive
        self._origin = find_origin(source.identity, opened_from)
        self._fps = _get_source_fps(source)
        self._segment = source.segment
        self._source: MediaSource | None = source
        self._pid = os.getpid()
        self._owns_source = opened_from is not None
        self._is_closed = False
        leak_after_fork(source)

    def __getstate__(self) -> dict[str, Any]:
        if self._origin is None and not self._is_closed:
            raise SettingsError(
                f"{self._identity.location}: `read` cannot send a video in memory to another process",
                hints=["send its frames instead"],
            )
        return {**self.__dict__, "_source": None}

    def get(self) -> MediaSource:
        """Return this process's source. Raises ValueError after `close`, and MediaError if it cannot be reopened."""
        self.check_open()
        # After a fork, reopen the source. If `_origin` is None, the video is in memory, so use the inherited copy.
        if self._pid != os.getpid() and self._origin is not None:
            self._source = None
        if self._source is None:
            self._source = self._reopen()
            self._pid = os.getpid()
            self._owns_source = True
            leak_after_fork(self._source)
        return self._source

    def check_open(self) -> None:
        if self._is_closed:
            raise ValueError("the video is closed; use it within its `with` block, or within `read`")

    def close(self) -> None:
        source = self._source
        self._source = self._origin = None
        self._is_closed = True
        if source is not None and self._owns_source and self._pid == os.getpid():
            with source:
                source.warnings.finish()

    def _reopen(self) -> MediaSource:
        assert self._origin is not None
        identity = known = self._identity
        if isinstance(self._origin, str | os.PathLike):
            identity = identify(self._origin)
            sizes = {identity.size_bytes, known.size_bytes} - {None}  # a busy server reports no size
            if len(sizes) > 1 or identity.modified_ns != known.modified_ns:
                raise MediaError(f"{known.location}: has changed since it was opened", hints=["open it again"])
        return open_source(self._origin, fps=self._fps, identity=identity, segment=self._segment)


def _get_source_fps(source: MediaSource) -> float | None:
    """Return the frame rate that a source was opened with, which images, arrays and raw MJPEG need."""
    if isinstance(source, MediaFile):
        return source.container.source_fps
    return getattr(source, "fps", None)


def find_origin(identity: Identity, opened_from: Source | None) -> Source | None:
    """Return the path, URL or in-memory video from which another process can reopen a source, or None if unknown."""
    if identity.local_path is not None:
        return identity.address  # absolute, because the working directory may change
    if opened_from is not None or identity.resolved is None:
        return opened_from
    if isinstance(identity.resolved, RemoteFile):
        return identity.resolved.path  # unlike the address, it includes the URL's signature
    return identity.address
