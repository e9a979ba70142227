"""`SettingsCheck`: compares saved outputs with the model and settings of a run, and says how to resume."""

from functools import cached_property

from ...messages import Message, Setting, either
from ...outputs.comparison.comparer import Comparer, Conflict, find_conflicts
from ...outputs.comparison.decoding import OpenVideo
from ...outputs.comparison.differences import Difference
from ...outputs.comparison.explain import CONFLICT_HINTS, SOURCE_FPS, explain_conflict
from ...outputs.comparison.policies import REUSE, Policy
from ...outputs.file_names import get_model_folder
from ...outputs.provenance import OutputMetadata, Provenance
from ...outputs.readers.caching.catalog_entry import CatalogEntry
from ...outputs.source_metadata import SourceMetadata
from ...outputs.verdict_log import VerdictLog
from ...settings.shared import Effect, is_shadowed
from .resume_options import RequestedExtractor, ResumeOptions, find_resume_options, find_way_to_resume


class SettingsCheck:
    """Applies a policy to saved outputs, by default that for reusing a video's own output.

    Args:
        requested: What the user has asked for, so that a conflict can name the options that resume.
    """

    def __init__(
        self,
        provenance: Provenance,
        verdicts: VerdictLog,
        requested: RequestedExtractor | None = None,
        policy: Policy = REUSE,
    ) -> None:
        self.provenance = provenance
        self.requested = requested
        self.policy = policy
        self.verdicts = verdicts
        self._own_names = set[str]()
        if requested is not None:
            self._own_names = {name for name in provenance.settings if is_shadowed(requested.settings, name)}
        self.comparer = Comparer(provenance, policy, verdicts, self._own_names)

    @cached_property
    def model_folder(self) -> str:
        return get_model_folder(self.provenance)

    @property
    def uses_clone(self) -> bool:
        return self.requested is not None and self.requested.origins.uses_clone

    def accepts(self, entry: CatalogEntry) -> bool:
        """Return True if an output is known to match. No file is opened, so False may only mean that it is unknown."""
        return self.comparer.find_conflict(entry) is None

    def find_conflict(
        self, stored: OutputMetadata, source: SourceMetadata, open_video: OpenVideo | None
    ) -> Conflict | None:
        """Return why an output has other values than the run would give, or None.

        Args:
            source: The video as it is now. It has a frame rate only if it needs one, as images do.
            open_video: None if the video is gone.
        """
        entry = CatalogEntry.from_metadata(0, "", stored)
        if source.fps is None or source.fps == stored.source.fps:
            return self.comparer.find_conflict(entry, open_video)
        conflict = self.comparer.find_conflict(entry)
        others = conflict.differences if conflict is not None and conflict.is_proven else []
        return Conflict([*others, Difference(SOURCE_FPS, stored.source.fps, source.fps, Effect.SAMPLING)])

    def explain(self, conflict: Conflict, stored: OutputMetadata) -> Message:
        # Whether the corrections matter too is unknown if anything else differs.
        differences = [difference for difference in conflict.differences if not difference.is_correction]
        message = explain_conflict(
            differences or conflict.differences, stored, self.provenance, from_clone=self.uses_clone
        )
        if differences:
            return message
        effect = "that changes this video" if conflict.is_proven else "its video cannot be opened to check the effect"
        return Message("{}, and {}", message, effect)

    def explain_with_options(self, conflict: Conflict, stored: OutputMetadata) -> Message:
        """Like `explain`, with the options that resume before the usual alternatives."""
        message = self.explain(conflict, stored)
        options = self.find_resume_options(stored.provenance)
        if options is None:
            return message
        if any(difference.name == SOURCE_FPS for difference in conflict.differences):
            if stored.source.fps is None:
                return message
            options.to_set.append(Setting(SOURCE_FPS, stored.source.fps))  # a setting of the run, so without a prefix
        way = find_way_to_resume([options], [options.requested.settings])
        if way is None:
            return message
        hints = [either(way.hint, *group) if group == CONFLICT_HINTS else group for group in message.hints]
        return Message.from_parts(message.parts, hints)

    def find_resume_options(self, stored: Provenance, *, keeps_decoding: bool = False) -> ResumeOptions | None:
        """Return how to change the command so that it has the stored settings, or None if that is unknown.

        With `keeps_decoding`, the run's decoding corrections stay as they are.
        """
        if self.requested is None:
            return None
        differences = find_conflicts(stored, self.provenance, self.policy, self._own_names)
        if keeps_decoding:
            differences = [difference for difference in differences if not difference.is_correction]
        return find_resume_options(differences, stored, self.provenance, self.requested)
