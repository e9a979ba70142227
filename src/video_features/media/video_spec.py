"""`Video`: a video, or a segment of one, as the user specifies it."""

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import numpy as np

from ..errors import SettingsError, short_repr
from ..messages import Message
from ..storage.paths.locations import EMPTY_PATH_MESSAGE, URL_PREFIX, display_location, to_stored_location
from .identification.identity import Source
from .sources.memory_frames import as_source
from .sources.memory_sources import MemoryVideo
from .timeline.segments import MAX_ROUNDING_SECONDS, Segment, is_empty_range, make_segment

EXPECTED_SOURCE = "the path or the URL of a video, or its frames as an array"
TIME_RANGE_PATTERN = re.compile(r"(.+) \[([\d.]+(?:e-\d+)?)-([\d.]*) s\]", re.DOTALL)  # see `Video.location`


def is_file_name(name: str) -> bool:
    return bool(name) and name not in (".", "..") and set(name).isdisjoint("/\\\0")


@dataclass(frozen=True)
class Video:
    """A video, or a segment of a video, to extract features from.

    Attributes:
        source: A path, a URL, an image folder, the bytes of a file, or a uint8 RGB array of shape (T, H, W, 3).
        start_seconds: Start of the segment, measured from the container's start. By default, the start of the video.
        end_seconds: End of the segment. By default, the end of the video.
        id: The output name. By default, the file's stem, followed by the time range for a segment.
        columns: If the video comes from a table, the other values in its row, which a `VideoModel` may read.

    Raises:
        SettingsError: The path is empty, or the time range or the id is invalid.
    """

    source: Source
    start_seconds: float | None = None
    end_seconds: float | None = None
    id: str | None = None
    columns: Mapping[str, Any] | None = field(default=None, kw_only=True, repr=False, compare=False)
    _is_from_table: bool = field(default=False, kw_only=True, repr=False, compare=False)

    def __post_init__(self) -> None:
        is_plain = self.start_seconds is None and self.end_seconds is None and self.id is None
        if is_plain and (isinstance(self.source, Path) or (isinstance(self.source, str) and self.source.strip())):
            return  # a fast path for plain paths, of which there may be millions
        self._normalize_source()
        self._normalize_time_range()
        if self.id is not None and not is_file_name(self.id):
            raise SettingsError(f"{self.location}: the id is part of file names and cannot be {self.id!r}")

    def _normalize_source(self) -> None:
        object.__setattr__(self, "source", as_source(self.source))
        if not isinstance(self.source, (str, os.PathLike, np.ndarray, MemoryVideo)):
            raise SettingsError(f"expected {EXPECTED_SOURCE}, found {short_repr(self.source)}")
        if isinstance(self.source, str) and not self.source.strip():
            raise SettingsError(EMPTY_PATH_MESSAGE)

    def _normalize_time_range(self) -> None:
        self._check_time_range()
        for name in ("start_seconds", "end_seconds"):
            seconds = getattr(self, name)
            if seconds is not None and not isinstance(seconds, (int, float)):
                object.__setattr__(self, name, float(seconds))  # JSON cannot hold fractions or NumPy scalars

    def _check_time_range(self) -> None:
        try:
            make_segment(self.start_seconds, self.end_seconds)
        except SettingsError as error:
            raise SettingsError(Message("{}: {}", self.shown, error)) from None

    @property
    def is_in_memory(self) -> bool:
        return isinstance(self.source, (np.ndarray, MemoryVideo))

    @property
    def is_part(self) -> bool:
        return self.start_seconds is not None or self.end_seconds is not None

    @property
    def segment(self) -> Segment | None:
        """The time range to extract from, or None for the entire video."""
        segment = make_segment(self.start_seconds, self.end_seconds)
        if segment is not None and self._is_from_table:
            return replace(segment, is_from_table=True)
        return segment

    @property
    def path(self) -> str:
        """The source as given, or the name of an array."""
        if isinstance(self.source, str):
            return self.source
        if isinstance(self.source, os.PathLike):
            return os.fspath(self.source)
        return self.id or getattr(self.source, "name", "") or "array"

    @property
    def shown(self) -> str:
        """The path for display: URLs have no credentials or query."""
        return display_location(self.path)

    @property
    def location(self) -> str:
        """The video's name in outcomes and messages: the displayed path, and the time range of a segment."""
        return f"{self.shown} [{self._interval} s]" if self.is_part else self.shown

    @property
    def _interval(self) -> str:
        """The time range as `12-14.5`, or `12-` if it has no end."""
        end = "" if self.end_seconds is None else f"{self.end_seconds:.10g}"
        return f"{self.start_seconds or 0:.10g}-{end}"

    def named(self, stem: str) -> str:
        """Return the output name, given the file's stem."""
        if self.id:
            return self.id
        if self.is_part:
            return f"{stem}_{self._interval.replace('-', '_')}"
        return stem

    def key(self) -> tuple[str, float | None, float | None, str | None]:
        """Return (absolute path, start_seconds, end_seconds, id), which is independent of the working directory."""
        if self.is_in_memory:
            return f"array {id(self.source)}", self.start_seconds, self.end_seconds, self.id
        path = self.path
        if not URL_PREFIX.match(path):
            path = os.path.abspath(path)  # noqa: PTH100
        return path, self.start_seconds, self.end_seconds, self.id

    def recorded_key(self) -> tuple[str, float | None, float | None, str | None]:
        """Return `key` as it is stored in metadata: URLs have no credentials."""
        path, start_seconds, end_seconds, name = self.key()
        return to_stored_location(path), start_seconds, end_seconds, name


class EmptyRangeVideo(Video):
    """A table's row that does not end after its start. It stays in its list, so that a run can fail this row alone.

    It has no `segment`: reading that property raises SettingsError.
    """

    def _check_time_range(self) -> None:
        if not has_empty_range(self):
            super()._check_time_range()


def has_empty_range(video: Video) -> bool:
    return video.end_seconds is not None and is_empty_range(video.start_seconds, video.end_seconds)


def has_reversed_range(video: Video) -> bool:
    start, end = video.start_seconds, video.end_seconds
    return start is not None and end is not None and start - end > MAX_ROUNDING_SECONDS


def create_listed_video(
    source: Source,
    start_seconds: float | None,
    end_seconds: float | None,
    id: str | None,
    *,
    columns: Mapping[str, Any] | None = None,
) -> Video:
    """Return the `Video` of a table's row, whose time range may be empty."""
    cls = EmptyRangeVideo if is_empty_range(start_seconds, end_seconds) else Video
    return cls(source, start_seconds, end_seconds, id, columns=columns, _is_from_table=True)
