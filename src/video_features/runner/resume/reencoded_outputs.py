"""Warns when a run adds to outputs that the reference tool, v-iashin/video_features, made from re-encoded videos."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from ..._utils.logs import log_and_ignore
from ...errors import OutputError, escape_unprintable
from ...messages import Message, Setting
from ...outputs.file_names import get_model_folder
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.layouts.discovery import list_first_outputs
from ...outputs.readers.layouts.reference_outputs import ReferenceOutput
from ...storage.paths.locations import display_location, join_location
from ..run_context import RunContext
from .folder_guard import MAX_SAMPLED_OUTPUTS
from .known_videos import list_run_outputs
from .update_decision import Decision, Verb

log = logging.getLogger(__name__)

# With these settings, the reference tool re-encodes a video with a lossy codec, whereas a run only selects frames.
REENCODING_SETTINGS = ("extraction_fps", "extraction_total")


class ReencodedOutputsNotice:
    """Warns once if a run with a frame rate adds outputs to a folder that has the reference tool's outputs.

    Those outputs have no metadata. Either they have the run's rate, and so come from re-encoded videos, or they have
    another rate. In both cases, they are not comparable with the new outputs.
    """

    def __init__(self, context: RunContext) -> None:
        self._context = context
        self._settings = {  # by extractor name
            name: setting
            for name, provenance in context.provenance.items()
            for setting in REENCODING_SETTINGS
            if provenance.settings.get(setting) and context.known is not None
        }
        self._extended = set[str]()  # the extractors that have got new outputs
        self._with_reference_outputs = set[str]()
        self._has_warned = False

    def add(self, decision: Decision) -> None:
        for name, action in decision.actions.items():
            if name not in self._settings or self._has_warned:
                continue
            if action.verb is Verb.SKIP and action.lacks_metadata:
                self._with_reference_outputs.add(name)
            elif action.verb in (Verb.EXTRACT, Verb.COPY) and name not in self._extended:
                self._extended.add(name)
                if not self._context.run.overwrite and self._finds_reference_outputs(name):
                    self._with_reference_outputs.add(name)
            if name in self._extended and name in self._with_reference_outputs:
                self._warn(name)

    def finish(self) -> None:
        """With `overwrite`, warn only if the run has not replaced all of the reference tool's outputs."""
        if not self._context.run.overwrite:
            return
        for name in sorted(self._extended):
            if self._finds_reference_outputs(name, is_at_end=True):
                self._warn(name)
                return

    def _finds_reference_outputs(self, name: str, *, is_at_end: bool = False) -> bool:
        known, run = self._context.known, self._context.run
        assert known is not None and run.output_path is not None
        provenance = self._context.provenance[name]
        folder = get_model_folder(provenance)
        outputs: Sequence[SavedOutput] = ()
        with log_and_ignore(OutputError, log, "Cannot look for outputs without metadata in %s", folder):
            if is_at_end:
                outputs = list_run_outputs(run, [folder])
            elif known.is_listed:
                outputs = known.list_outputs().listing.outputs
            # A cached listing omits arrays without metadata, which may be all that the folder has.
            if len(outputs) < MAX_SAMPLED_OUTPUTS and not is_at_end:
                outputs = list_first_outputs(run.output_path, folder, MAX_SAMPLED_OUTPUTS)
        return any(isinstance(output, ReferenceOutput) and output.folder.name == folder for output in outputs)

    def _warn(self, name: str) -> None:
        self._has_warned = True
        root = self._context.run.output_path
        assert root is not None
        folder = join_location(root, get_model_folder(self._context.provenance[name]))
        message = Message(
            "{} has features of v-iashin/video_features, which re-encodes videos for {}, so the new ones are not "
            "comparable with them",
            escape_unprintable(display_location(folder)),
            Setting(self._settings[name]),
            hints=["extract all videos again into a new folder"],
        )
        log.warning(message)
