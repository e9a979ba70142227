"""Finds the audio of an MPEG file that declares it only after the first seconds, which are all that FFmpeg probes."""

from collections import deque
from collections.abc import Hashable, Iterator
from contextlib import closing, contextmanager
from typing import Any

from ..source import SourceWarnings
from .container import Container

FORMATS_WITH_LATE_STREAMS = ("mpeg", "mpegts")
UNLIMITED = str(1 << 60)
# Without `nobuffer`, FFmpeg would hold all probed packets in memory. These demuxers start over after the probe.
PROBE_WHOLE_FILE = {"probesize": UNLIMITED, "analyzeduration": UNLIMITED, "fflags": "+nobuffer"}

_silent_files: deque[Hashable] = deque(maxlen=256)  # the time ranges of a file share one search


class FullyProbedContainer(Container):
    """A container that reads its whole file to list the streams."""

    @contextmanager
    def reopen(
        self, hwaccel: Any = None, warnings: SourceWarnings | None = None, **options: bool
    ) -> Iterator[Container]:
        with _probe_whole_file(self, warnings or self.warnings) as reopened, closing(reopened.handle):
            reopened.stream_facts = self.stream_facts
            yield reopened

    def _choose_options(self) -> Any:
        options = super()._choose_options()
        return {**options, "container_options": options.get("container_options", {}) | PROBE_WHOLE_FILE}


def open_with_late_audio(container: Container) -> Container | None:
    """Return a second container that has the audio which `container` lacks, or None. The caller closes its `handle`.

    The two may share a file object, so read the result only through `reopen`.
    """
    streams = container.handle.streams
    if container.format not in FORMATS_WITH_LATE_STREAMS or container.is_live or streams.audio:
        return None
    identity = container.identity
    key = identity.address, identity.size_bytes, identity.modified_ns, identity.changed_ns
    if container.is_local and key in _silent_files:
        return None
    with _probe_whole_file(container, container.warnings) as probed:
        if probed.handle.streams.audio:
            return probed
        probed.handle.close()
    _silent_files.append(key)
    return None


@contextmanager
def _probe_whole_file(container: Container, warnings: SourceWarnings) -> Iterator[Container]:
    with container.open_binary():  # rewinds a shared file object, and restores its position afterward
        yield FullyProbedContainer(container._file, container.identity, warnings, source_fps=container.source_fps)
