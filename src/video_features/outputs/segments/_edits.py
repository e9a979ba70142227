"""Helpers for EDL and OTIO, which give times as frame numbers that count from each file's start timecode."""

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache
from pathlib import Path, PurePath, PureWindowsPath

from ..._utils.logs import log_and_ignore
from ...errors import MediaError, SettingsError, escape_unprintable
from ...media.containers.start_timecode import MediaRange, probe_range
from ...storage.paths.locations import is_remote
from ._row import SegmentRow

log = logging.getLogger(__name__)

DEFAULT_FPS = 25.0  # for files without a frame rate


@dataclass(frozen=True)
class Edit:
    """A clip on a timeline. `media` has the duration, frame rate and start timecode that the clip's file declares."""

    path: str
    start_seconds: float
    end_seconds: float
    fps: float | None
    media: MediaRange

    @property
    def pure_path(self) -> PurePath:
        """The path, parsed as a Windows path if it has a drive: the features may have been extracted on Windows."""
        return PureWindowsPath(self.path) if PureWindowsPath(self.path).drive else Path(self.path)

    def to_frame_range(self, fps: float) -> tuple[int, int]:
        """Return the half-open range of frames, at least one frame long."""
        first = round(self.start_seconds * fps)
        if self.media.seconds and self.start_seconds < self.media.seconds:  # no frame follows the last one
            first = min(first, max(0, round(self.media.seconds * fps) - 1))
        return first, max(first + 1, round(self.end_seconds * fps))


def to_edits(rows: Iterable[SegmentRow]) -> list[Edit]:
    probe = cache(_probe)
    edits = []
    for row in rows:
        media = probe(row.path)
        end = media.seconds if row.end_seconds is None else row.end_seconds
        if end is None:
            raise SettingsError(f"{row.path}: its duration is unknown, and a timeline needs an end; save as CSV")
        edits.append(Edit(row.path, row.start_seconds or 0, end, row.fps or media.fps, media))
    return edits


def _probe(path: str) -> MediaRange:
    if not is_remote(path):  # Never open a URL from saved metadata: it is untrusted, and its credentials were removed.
        with log_and_ignore(MediaError, log, "Cannot probe %s", path):
            return probe_range(path)
    message = "%s: not a readable local file, so its start timecode is assumed to be 00:00:00:00"
    log.warning(message, escape_unprintable(path))
    return MediaRange()
