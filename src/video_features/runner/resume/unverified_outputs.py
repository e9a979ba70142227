"""Warns when a run keeps outputs of the reference tool, v-iashin/video_features, that may have other settings."""

import logging

from ...messages import Hint, Message, Setting, join_messages
from ...settings.recipes import Recipe
from ..run_context import RunContext
from .bare_arrays import iter_unverifiable_settings
from .update_decision import Decision, Verb

log = logging.getLogger(__name__)


class UnverifiedOutputsNotice:
    """Warns once per extractor, at the first skipped output that has no metadata."""

    def __init__(self, context: RunContext, recipe: Recipe | None) -> None:
        self._pending = {extractor.name: extractor for extractor in context.extractors}
        self._recipe = recipe
        self._has_given_colors = context.origins.is_given_to_any("colours")

    def add(self, decision: Decision) -> None:
        for name, action in decision.actions.items():
            if name not in self._pending or action.verb is not Verb.SKIP or not action.lacks_metadata:
                continue
            extractor = self._pending.pop(name)
            unverified = list(iter_unverifiable_settings(extractor))
            # The reference tool follows color tags with a newer OpenCV than it pins. A run takes the user's word.
            if self._has_given_colors and getattr(extractor.settings, "colours", None) == "tagged":
                unverified.append(Setting("colours", "tagged"))
            settings = join_messages(", ", unverified)
            problems = [Message("it is unknown whether they were extracted with {}", settings)] if settings else []
            if extractor.predicts:
                problems.append(Message("they have no predictions for {}", Setting("show_pred")))
            if self._recipe is not None and any(extractor.feature in file.features for file in self._recipe.files):
                problems.append(Message("they are left out of the files of the recipe {}", self._recipe.name))
            if problems:
                hint = Hint("{overwrite} extracts them again", overwrite=True)
                cause = join_messages(", and ", problems)
                log.warning(Message("{}: outputs without metadata are kept, but {}", name, cause, hints=[hint]))
