"""A clip before it is cut, and afterward."""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any, Literal

from ...media import Identity
from ...media.timeline.segments import Segment
from ...media.video_spec import Video
from ...outputs.segments import SegmentRow
from ...storage.locations import display_location, is_remote

ClipStatus = Literal["done", "skipped", "too short", "failed"]


@dataclass(frozen=True)
class Clip:
    """The outcome of cutting one row of a table.

    Attributes:
        row: The row.
        status: "done", "skipped" (the file is up to date), "too short" (for `frames`) or "failed".
        file: The clip. None if the row is too short or has failed.
        reason: Why there is no file, in one line that names the source.
        start_seconds: Where the clip starts in the source.
        end_seconds: Where it ends.
        frames: The number of frames. None for audio.
        widened_seconds: With `copy`, the time that was added before the row's first frame and after its last one.
    """

    row: SegmentRow
    status: ClipStatus
    file: Path | None = None
    reason: str = ""
    start_seconds: float | None = None
    end_seconds: float | None = None
    frames: int | None = None
    widened_seconds: tuple[float, float] = (0.0, 0.0)

    @property
    def seconds(self) -> float:
        """The duration of the file, or 0 if there is none."""
        return (self.end_seconds or 0) - (self.start_seconds or 0)

    def as_json(self) -> dict[str, Any]:
        """Return a JSON-serializable dict, with the source's `path` in place of the row."""
        values = {item.name: getattr(self, item.name) for item in fields(self) if item.name != "row"}
        return {"path": display_location(str(self.row.path)), **values, "file": self.file and str(self.file)}


@dataclass(eq=False)
class ClipTask:
    """One file to write. Rows that agree in source, times and id share it.

    Attributes:
        video: The source and the time range.
        id: The name that the table asks for, if any.
        rows: The rows by their position in the table.
        name: The file name without its suffix, once it is assigned.
    """

    video: Video
    identity: Identity
    id: str | None
    rows: dict[int, SegmentRow] = field(default_factory=dict)
    name: str = ""

    @property
    def segment(self) -> Segment:
        return self.video.segment or Segment()

    @property
    def source_key(self) -> str:
        """Equal for all spellings of a path. URLs that differ in their query may be different videos."""
        return self.video.path if is_remote(self.video.path) else self.identity.address

    @property
    def origin(self) -> list[Any]:
        """The source and the time range as they are stored, without a URL's secrets."""
        return [self.identity.address, self.video.start_seconds, self.video.end_seconds]


@dataclass(frozen=True)
class WrittenClip:
    """A finished clip under a temporary name. See `Clip` for the other fields."""

    temporary: Path
    suffix: str
    start_seconds: float
    end_seconds: float
    frames: int | None = None
    widened_seconds: tuple[float, float] = (0.0, 0.0)


@dataclass(frozen=True)
class TooShort:
    """A row that has fewer frames than `frames` asks for."""

    frames: int


CutResult = tuple[ClipTask, WrittenClip | TooShort | Exception]
