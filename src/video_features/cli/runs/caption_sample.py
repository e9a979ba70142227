"""Shows one caption and its answers at the end of a run, because the shape (1, 1) says nothing about a text."""

import logging
from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from ..._utils.logs import log_and_ignore
from ...errors import OutputError, escape_unprintable, shorten
from ...messages import shell_quote
from ...model_info.feature_traits import get_traits
from ...results import Features, Outcome
from ...storage.paths.locations import Location, display_location

if TYPE_CHECKING:
    from ...outputs.provenance import Provenance

log = logging.getLogger(__name__)

MAX_CAPTION_CHARACTERS = 1000


class CaptionSample:
    """The outputs of `caption` and `ask` for one video: the first video with a new one, or else the first skipped."""

    def __init__(self) -> None:
        self._outcomes: list[Outcome] = []

    def add_video(self, outcomes: Sequence[Outcome]) -> None:
        saved = [item for item in outcomes if get_traits(item.feature).prompts_chat_model and item.files]
        if not self._outcomes or (_has_news(saved) and not _has_news(self._outcomes)):
            self._outcomes = saved

    def describe(self, folder: Location | None, provenance: Mapping[str, Provenance]) -> list[str]:
        """Return the lines that show the first time step, and the command that lists all of them."""
        lines: list[str] = []
        times = None
        for outcome in self._outcomes:
            with log_and_ignore(OutputError, log, "Cannot show the output of %s", outcome.location):
                features = outcome.features
                if features is None or not len(features):
                    continue
                step = features.start_seconds[0], features.end_seconds[0]
                contents = list(_iter_first_step(features))
                if contents and step != times:
                    times = step
                    lines.append(f"{outcome.location}, {step[0]:.1f} to {step[1]:.1f} s:")
                lines += contents
        if not lines or folder is None:
            return []
        command = ["video-features", "table", display_location(folder), "--per", "step"]
        command += ["--feature", provenance[self._outcomes[0].extractor_name].model_label, "-o", "captions.csv"]
        return [escape_unprintable(line) for line in [*lines, f"To list them all: {shell_quote(*command)}"]]


def _has_news(outcomes: Sequence[Outcome]) -> bool:
    return any(outcome.status == "done" for outcome in outcomes)


def _iter_first_step(features: Features) -> Iterator[str]:
    if features.texts is not None:
        yield f"  {shorten(' '.join(features.texts[0].split()), MAX_CAPTION_CHARACTERS) or '(empty)'}"
    elif features.record.get("measures"):  # a user's model of one of these names has none
        for name, values in features.measures.items():
            yield f"  {name}: {values[0]:.2f}"
