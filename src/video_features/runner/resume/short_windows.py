"""Repeats the warning about a speech encoder's short windows on a finished folder, where no video is sampled."""

import logging
from fractions import Fraction

from ..._utils.logs import log_and_ignore
from ...errors import MediaError, OutputError
from ...extraction.filler_notice import lacks_context, warn_about_short_window
from ...media import ReadOptions, open_source
from ...media.timeline.frame_rates import as_fraction
from ...outputs.provenance import OutputMetadata
from ...results import Outcome
from ...settings.sampling_choices import SamplingChoices
from ..run_context import RunContext

log = logging.getLogger(__name__)

MAX_CHECKED_OUTPUTS = 16  # per extractor, so that a rerun reads few files


class ShortWindowsNotice:
    """Checks the first skipped outputs of each speech encoder that has time steps, but not `continuous`."""

    def __init__(self, context: RunContext) -> None:
        self._extractors = {one.name: one for one in context.extractors if lacks_context(one.settings, one.streams)}
        self._skipped: dict[str, list[Outcome]] = {name: [] for name in self._extractors}

    def add(self, outcome: Outcome) -> None:
        skipped = self._skipped.get(outcome.extractor_name)
        if skipped is None:
            return
        if outcome.status == "done":  # the worker has warned already
            del self._skipped[outcome.extractor_name]
        elif outcome.status == "skipped" and len(skipped) < MAX_CHECKED_OUTPUTS:
            skipped.append(outcome)

    def finish(self) -> None:
        for name, outcomes in self._skipped.items():
            extractor = self._extractors[name]
            choices = SamplingChoices.from_settings(extractor.settings)
            for outcome in outcomes:
                with log_and_ignore((MediaError, OutputError, OSError), log, "Cannot check %s", outcome.location):
                    host = extractor.get_host(extractor.streams[0])
                    seconds = _find_window_seconds(choices, outcome)
                    warn_about_short_window(extractor.filler_notice, host, seconds, is_saved=True)


def _find_window_seconds(choices: SamplingChoices, outcome: Outcome) -> Fraction:
    """Return the length of a saved output's windows. If they differ between segments, return the shortest."""
    features = outcome.features
    assert features is not None
    length = choices.window or choices.every
    if length is None:
        segments = OutputMetadata.from_json(features.record).source.segments
        if not segments:
            return 1 / as_fraction(features.fps)
        return as_fraction(min(end - start for start, end in segments)) / (choices.steps or 1)
    if not length.in_frames:
        return length.amount
    if choices.every is not None and choices.every.in_frames:
        return length.to_seconds(as_fraction(features.fps) * choices.every.amount)
    with open_source(outcome.location) as source:  # the metadata describes only the audio
        return length.to_seconds(source.frame_track(ReadOptions()).fps)
