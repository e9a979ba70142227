"""The videos of an output folder's logged runs that have no output, and why."""

import logging
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property

from ..._utils.logs import log_and_ignore
from ...errors import OutputError, escape_unprintable, pluralize, strip_location
from ...media.video_spec import TIME_RANGE_PATTERN, Video
from ...results import NOT_APPLICABLE
from ...results.selectors import ModelLabel, matches_selector, name_model
from ...storage.paths.locations import Location
from ..run_log import LoggedOutcome, RunLog
from .videos.expected_videos import VideoIndex, list_run_groups
from .videos.video_names import VideoNames, describe_file

log = logging.getLogger(__name__)

PENDING = "pending"
PENDING_REASON = "not extracted yet, or its output was removed"
STATUSES = ("failed", NOT_APPLICABLE, PENDING)  # in the order in which messages name them


@dataclass(frozen=True)
class UnfinishedVideo:
    """An input of a logged run that has no output of the model `label`.

    `problem` is its latest outcome, if that has failed or was not applicable.
    """

    video: Video
    label: str
    problem: LoggedOutcome | None

    @property
    def status(self) -> str:
        return PENDING if self.problem is None else self.problem.status

    @property
    def reason(self) -> str:
        return PENDING_REASON if self.problem is None else str(self.problem.reason)

    def matches(self, selector: str | None) -> bool:
        label = ModelLabel.parse(self.label)
        return matches_selector(selector, label.feature, label.model)

    def describe_cause(self) -> str:
        """Return a phrase such as `vggish does not apply: no audio stream`."""
        model = name_model(self.label)
        if self.problem is None:
            return f"{model} is {PENDING_REASON}"
        reason = strip_location(self.problem.reason, self.problem.location).cause
        verb = "failed" if self.status == "failed" else "does not apply"
        return f"{model} {verb}: {reason}"


class UnfinishedVideos:
    """Looks up unfinished videos by the names that `OutputIndex.find` accepts."""

    def __init__(self, unfinished: Iterable[UnfinishedVideo]) -> None:
        self._by_path = defaultdict[str, list[UnfinishedVideo]](list)
        for one in unfinished:
            self._by_path[one.video.path].append(one)

    @cached_property
    def _names(self) -> VideoNames:
        files = []
        for path, unfinished in self._by_path.items():
            ids = {one.video.id for one in unfinished if one.video.id is not None}
            files.append(describe_file(path, *sorted(ids)))
        return VideoNames(files)

    def find(self, name: str) -> list[UnfinishedVideo]:
        """Return an item for each model and time range that the video with this path or ID lacks."""
        if not self._by_path:
            return []
        time_range = TIME_RANGE_PATTERN.fullmatch(name)
        path = name if time_range is None else time_range[1]
        match = self._names.match(path)
        if match.is_foreign:  # another video's failure would be a wrong explanation
            return []
        found = [one for file in match.videos for one in self._by_path[file.path]]
        return [one for one in found if one.video.location.endswith(name.removeprefix(path))]


def iter_unfinished_videos(
    root: Location, index: VideoIndex, is_wanted: Callable[[str], bool]
) -> Iterator[UnfinishedVideo]:
    """Yield the unfinished videos of the models whose labels are wanted, starting with the latest run."""
    with log_and_ignore(OutputError, log, "Cannot list the unfinished videos"):  # no run is logged
        for group in list_run_groups(RunLog(root)):
            label = group.provenance.model_label
            if not is_wanted(label):
                continue
            for video in group.iter_unfinished(index):
                outcome = group.get_latest_outcome(video)
                is_problem = outcome is not None and outcome.status in ("failed", NOT_APPLICABLE)
                yield UnfinishedVideo(video, label, outcome if is_problem else None)


def describe_examples(unfinished: Iterable[UnfinishedVideo]) -> str:
    """Name one video for each status, with its cause: `a.mp4 (clip failed: …) and b.mp4 (vggish does not apply: …)`."""
    examples: dict[str, UnfinishedVideo] = {}  # by status
    seen = set[str]()
    for one in sorted(unfinished, key=lambda one: (STATUSES.index(one.status), one.video.location, one.label)):
        if one.video.location not in seen:
            seen.add(one.video.location)
            examples.setdefault(one.status, one)
    texts = [f"{one.video.location} ({one.describe_cause()})" for one in examples.values()]
    return escape_unprintable(" and ".join(texts))


def describe_count(unfinished: list[UnfinishedVideo]) -> str:
    """Return `2 videos, such as a.mp4 (clip failed: …)`."""
    count = pluralize(len({one.video.key() for one in unfinished}), "video")
    return f"{count}, such as {describe_examples(unfinished)}"
