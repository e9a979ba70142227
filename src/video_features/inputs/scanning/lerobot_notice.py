"""Warns if a scan meets a LeRobot dataset, whose files may join several episodes."""

import logging
from collections.abc import Iterator, Sequence

from ..._utils.hints import is_command_running
from ...errors import escape_unprintable
from ...media.file_kinds import classify_file
from ...media.sources.lerobot_info import guess_dataset, is_dataset
from ...media.video_spec import Video
from ...messages import Hint, to_message
from ...storage.paths.locations import display_location, is_remote

log = logging.getLogger(__name__)


class DatasetNotice:
    """Warns once. Only paths that have LeRobot's form cost a file access."""

    def __init__(self) -> None:
        self._checked = set[str]()
        self._has_warned = False

    def check(self, location: str, videos: Sequence[Video]) -> None:
        """Check the `videos` that an input path has given."""
        for folder in _iter_candidates(location, videos):
            if self._has_warned or folder in self._checked:
                continue
            self._checked.add(folder)
            if is_dataset(folder):
                self._has_warned = True
                _warn(display_location(folder))


def _iter_candidates(location: str, videos: Sequence[Video]) -> Iterator[str]:
    if len(videos) == 1 and videos[0].path == location:
        # Without `recursive`, the scan finds nothing in a dataset's folder, and passes the folder on.
        if not is_remote(location) and classify_file(location) == "other":
            yield location
        return
    for video in videos:
        folder = guess_dataset(video.key()[0]) if "chunk-" in video.path else None
        if folder is not None:
            yield folder


def _warn(folder: str) -> None:
    hint = Hint("for one output per episode and camera, pass read_list({!r}) instead", folder)
    if is_command_running():
        hint = Hint(
            "for one output per episode and camera, give {file_with_video_paths} instead", file_with_video_paths=folder
        )
    cause = f"{folder}: a LeRobot dataset, but a scan reads its files whole, and ignores meta/episodes"
    log.warning(to_message(escape_unprintable(cause), hints=[hint]))
