"""Gives access to an output's video, for checks that need more than the saved metadata."""

from contextlib import AbstractContextManager, ExitStack, nullcontext
from dataclasses import dataclass

from ...extraction import ExtractorCore
from ...inputs.tasks import Task
from ...media import MediaSource


class SharedSource:
    """A video that is opened on first use, and stays open for the checks of all its outputs until it is closed."""

    def __init__(self, task: Task, source_fps: float | None) -> None:
        self.task = task
        self._source_fps = source_fps
        self._source: MediaSource | None = None
        self._stack = ExitStack()

    def open(self) -> AbstractContextManager[MediaSource]:
        """Return the entire video, whatever the task's time range is."""
        if self._source is None:
            self._source = self._stack.enter_context(self.task.open_file(self._source_fps))
        return nullcontext(self._source)

    def close(self) -> None:
        self._stack.close()


@dataclass(frozen=True)
class VideoProbe:
    """A video, the extractor that would process it, and the frame rate to assume if it is an image sequence."""

    task: Task
    extractor: ExtractorCore
    source_fps: float | None
    shared: SharedSource | None = None

    def open_header(self) -> AbstractContextManager[MediaSource]:
        """Open the entire video for a check that does not read its packets, which other checks may have consumed."""
        return self.task.open_file(self.source_fps) if self.shared is None else self.shared.open()
