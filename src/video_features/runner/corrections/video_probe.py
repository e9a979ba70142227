"""Gives access to an output's video, for checks that need more than the saved metadata."""

from __future__ import annotations

from dataclasses import dataclass

from ...extraction import ExtractorCore
from ...inputs.tasks import Task


@dataclass(frozen=True)
class VideoProbe:
    """A video, the extractor that would process it, and the frame rate to assume if it is an image sequence.

    Attributes:
        recomputed_verdicts: The cache of `differs_when_recomputed`. The videos of one run and extractor share it.
    """

    task: Task
    extractor: ExtractorCore
    source_fps: float | None
    recomputed_verdicts: dict[str, bool]
