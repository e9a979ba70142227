"""Finds the outputs whose video has been replaced. A result that points at the file would show other footage."""

import logging
import time
from collections.abc import Iterable

from .base import SavedOutput
from .index import CHANGED_WARNING, OutputIndex, describe_paths
from .videos.relation import Relation
from .videos.saved_videos import SavedVideo

log = logging.getLogger(__name__)

QUIET_SECONDS = 3  # a longer check is announced


class ReplacedVideos:
    """Checks outputs on request, each once, because a check has to hash a file whose modification time has changed.

    Args:
        expects_all: Whether most outputs will be checked. The listing then rules out the unchanged videos at once.
    """

    def __init__(self, index: OutputIndex, *, expects_all: bool = False) -> None:
        self._index = index
        self._candidates: set[SavedVideo] | None = None
        if expects_all:
            index.listing.group_all()
            self._candidates = set(index.listing.iter_possibly_changed_videos())
        self._changes: dict[SavedOutput, tuple[str, Relation] | None] = {}
        self._checking_seconds = 0.0

    def includes(self, output: SavedOutput) -> bool:
        """Return whether other content has taken the place of the video that an output was extracted from."""
        video = self._index.get_video(output)
        if self._candidates is not None and video not in self._candidates:
            return False
        if output not in self._changes:
            self._changes[output] = self._find_change(video, output)
        change = self._changes[output]
        return change is not None and change[1] is Relation.REPLACED

    def drop(self, outputs: Iterable[SavedOutput]) -> list[SavedOutput]:
        return [output for output in outputs if not self.includes(output)]

    def _find_change(self, video: SavedVideo, output: SavedOutput) -> tuple[str, Relation] | None:
        """Return the video's file and its relation to `output`, if the file may have changed for any of its outputs."""
        started = time.monotonic()
        path = video.find_changed_path(in_full=True)
        change = None if path is None else (path, video.relate_output(output, path))
        was_quiet = self._checking_seconds < QUIET_SECONDS
        self._checking_seconds += time.monotonic() - started
        if was_quiet and self._checking_seconds >= QUIET_SECONDS:
            log.info("Reading the videos that have a new modification time, to compare them with their outputs")
        return change

    def warn(self, consequence: str) -> None:
        """Count the replaced videos among those that were checked. `consequence` is, for example, "not searched"."""
        changes = set(filter(None, self._changes.values()))
        replaced = {path for path, relation in changes if relation is Relation.REPLACED}
        unverified = {path for path, relation in changes if relation is Relation.UNVERIFIED} - replaced
        for_other_models = {path for path, _ in changes} - replaced - unverified
        if for_other_models:
            log.warning(CHANGED_WARNING, describe_paths(for_other_models))
        if unverified:
            message = "%s: may have changed since extraction; run `extract --overwrite` on it"
            log.warning(message, describe_paths(unverified))
        if replaced:
            message = "%s: changed since extraction, and so %s; run `extract --overwrite` on it"
            log.warning(message, describe_paths(replaced), consequence)
