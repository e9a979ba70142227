"""Finds the extracted video that a row of labels names. The files need not be on this machine."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from pathlib import PurePosixPath

from ...errors import SettingsError
from ...inputs.tables.cells import path_exists
from ...outputs.readers.base import SavedOutput
from ...storage.locations import canonical_location, display_location


class VideoFinder:
    """`/data/day1/a.mp4` is found as `day1/a.mp4`, `a.mp4`, `day1/a`, `a`, and by its output name.

    Attributes:
        moved: `{video: path}` for paths that match only at their end, as `C:/day1/a.mp4` does.
        unmatched: The paths for which there is no video.
    """

    def __init__(self, outputs: Iterable[SavedOutput]) -> None:
        self.moved: dict[str, str] = {}
        self.unmatched: set[str] = set()
        self._found: dict[str, str | None] = {}
        self._videos = defaultdict[str, set[str]](set)
        for output in outputs:
            path = to_posix(output.source)
            for name in (output.name, *_list_endings(path), *_list_endings(path.parent / path.stem)):
                self._videos[name].add(output.source)

    def find(self, path: str) -> str | None:
        """Return the video's `SavedOutput.source`. Raises SettingsError if several match."""
        if path not in self._found:
            self._found[path] = self._find(display_location(path))
        return self._found[path]

    def _find(self, path: str) -> str | None:
        exact, *endings = _list_endings(to_posix(path)) or [""]
        if video := self._look_up([str(to_posix(canonical_location(path))), exact], path):
            return video
        video = self._look_up(endings, path)
        if video is None or (path_exists(path) and path_exists(video)):  # two files of one name are two videos
            self.unmatched.add(path)
            return None
        if (other := self.moved.setdefault(video, path)) != path:
            raise SettingsError(f"{other} and {path} may both be {video}; use that path, and remove the other's rows")
        return video

    def _look_up(self, names: Iterable[str], path: str) -> str | None:
        videos = sorted(next(filter(None, map(self._videos.get, names)), ()))
        if len(videos) > 1:
            raise SettingsError(f"{path} may be {videos[0]} or {videos[1]}; use one of these paths")
        return videos[0] if videos else None


def to_posix(path: str) -> PurePosixPath:
    return PurePosixPath(path.replace("\\", "/"))


def _list_endings(path: PurePosixPath) -> list[str]:
    """Return `a/b/c`, `b/c` and `c`."""
    return [str(PurePosixPath(*path.parts[start:])) for start in range(len(path.parts))]
