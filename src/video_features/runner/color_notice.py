"""The one line with which a run reports that its default colors are not those of other decoders."""

from __future__ import annotations

import logging

from ..messages import Hint, either, to_message
from ..results import Outcome
from ..results.vectors import NON_EMBEDDING_FEATURES
from ..settings.recipes import list_recipes
from .request import Request

log = logging.getLogger(__name__)


class ColorNotice:
    """Warns at the first video whose color tag an extractor ignores, unless the user or a benchmark has chosen so."""

    def __init__(self, request: Request) -> None:
        self._given = request.given_settings
        self._is_due = "colours" not in self._given and request.run.recipe not in list_recipes()

    def add(self, outcome: Outcome) -> None:
        if not self._is_due or not outcome.ignored_color_matrix or outcome.feature in NON_EMBEDDING_FEATURES:
            return
        if f"{outcome.extractor_name}.colours" in self._given:
            return
        self._is_due = False
        tag = outcome.ignored_color_matrix.upper().replace("BT", "BT.")
        hint = either(
            Hint("give {colours} to match FFmpeg and current OpenCV", colours="tagged"),
            Hint("{colours} to keep this", colours="bt601"),
        )
        log.warning(to_message(f"{outcome.location} is tagged {tag}, but read as BT.601 by default", hints=[hint]))
