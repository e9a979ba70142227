"""Warns when a run adds outputs to a folder in which the same model has outputs with other settings."""

from __future__ import annotations

import logging
from collections import defaultdict
from dataclasses import replace
from typing import Any, NamedTuple

from ..._utils.logs import log_and_ignore
from ...errors import OutputError, escape_unprintable
from ...messages import Hint, Message, either, to_message
from ...outputs.file_names import get_model_folder
from ...outputs.provenance import OutputMetadata, Provenance, SourceMetadata
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.layouts.discovery import list_first_outputs
from ...outputs.readers.layouts.sidecar_outputs import SidecarOutput
from ...outputs.readers.videos.saved_videos import FileState, get_file_state
from ...settings.reference_config import IGNORE_CLONE_HINT
from ..run_context import RunContext
from .conflicts import ASSUME_UNCHANGED_HINT, describe_settings_conflict, differs_only_in_code
from .known_videos import open_run_index
from .update_decision import Decision, Verb

log = logging.getLogger(__name__)

# If the run has not listed the output folder anyway, as with URL inputs, only this many outputs are compared.
MAX_SAMPLED_OUTPUTS = 8
# These settings select a track, a region or a language, so they may differ within a dataset.
PER_VIDEO_SETTINGS = ("video_stream", "audio_stream", "box", "language")
MATCH_HINT = Hint("run again with the saved outputs' settings and {overwrite}", overwrite=True)


class _Comparison(NamedTuple):
    """How the saved outputs of a model compare with a run. `example` describes an output with other settings."""

    example: Message | None = None
    num_same: int = 0
    num_other: int = 0
    is_only_code: bool = False  # whether `assume_unchanged` would cover the example


class MixedSettingsNotice:
    """Warns once if a run's settings differ from the settings of at least half of the model's saved outputs.

    The warning is logged before the first new video is extracted. A run with `overwrite` may still replace the
    differing outputs, so it warns at the end, and only if some remain. A run that skips every video never warns.
    """

    def __init__(self, context: RunContext) -> None:
        self._context = context
        self._compared_names = set[str]()
        # The names of the extractors whose outputs `finish` must compare again.
        self._overwritten_names: list[str] = []
        self._has_warned = False

    def add(self, decision: Decision) -> None:
        """Before a model's first new output is written, compare the run's settings with the model's saved outputs.

        Warns if at least half of these outputs have other settings. `decision` has each extractor's action for a video.
        """
        overwrites = self._context.run.overwrite
        for name, action in decision.actions.items():
            if self._has_warned or name in self._compared_names or action.verb not in (Verb.EXTRACT, Verb.COPY):
                continue
            # Without `overwrite`, an existing output is rewritten only if it has the run's settings, or was deleted.
            is_repair = action.match is not None and not overwrites and not action.is_deleted
            if is_repair:
                continue
            self._compared_names.add(name)
            example, num_same, num_other, is_only_code = self._compare(name)
            if example is None or num_same > num_other:  # `example` describes an output with other settings
                continue
            if overwrites:
                self._overwritten_names.append(name)  # the run may replace these outputs, so `finish` checks again
            else:
                hint = either(MATCH_HINT, "choose another output folder")
                if is_only_code:  # only the code of the user's model differs
                    hint = either(ASSUME_UNCHANGED_HINT, "choose another output folder")
                self._warn(Message("adding {} mixes the {}", decision.task.location, example, hints=[hint]))

    def finish(self) -> None:
        for name in self._overwritten_names:
            example = self._compare(name, is_at_end=True).example
            if example is not None:
                hint = either(MATCH_HINT, "repeat this run on the other videos")
                self._warn(Message("this run has mixed the {}", example, hints=[hint]))
                return

    def _warn(self, message: Message) -> None:
        self._has_warned = True
        if self._context.origins.from_clone:
            message = to_message(message, hints=[IGNORE_CLONE_HINT])
        log.warning(message.map_text(escape_unprintable))

    def _compare(self, name: str, *, is_at_end: bool = False) -> _Comparison:
        """Compare an extractor's settings with its saved outputs, or with a sample if the folder is not listed yet."""
        known_videos, run = self._context.known, self._context.run
        provenance = self._context.provenance[name]
        if known_videos is None or run.output_path is None:  # there are no saved outputs to compare with
            return _Comparison()
        may_differ = list(PER_VIDEO_SETTINGS)
        if not run.show_pred:
            may_differ.append("pred_texts")  # prompts do not affect the embeddings
        with log_and_ignore(OutputError, log, "Cannot compare the settings of %s with the saved ones", name):
            if not known_videos.is_listed:
                sample = list_first_outputs(run.output_path, get_model_folder(provenance), MAX_SAMPLED_OUTPUTS)
                index = OutputIndex(run.output_path, sample)
            elif is_at_end:  # list the folder again, because the run has changed it
                index = open_run_index(run, [get_model_folder(provenance)], trusts_folders=True)
            else:
                index = known_videos.list_outputs()
            return _compare_outputs(index, name, provenance, may_differ, only_existing=is_at_end)
        return _Comparison()


def _compare_outputs(
    index: OutputIndex, name: str, provenance: Provenance, exempt: list[str], *, only_existing: bool
) -> _Comparison:
    """Count the model's outputs that have the run's settings, and the outputs that have other settings.

    Outputs with the same `kind_text` have the same settings, so only one output of each kind is compared.

    Args:
        exempt: The settings that may differ.
        only_existing: Choose the example among videos that still exist, because only their outputs can be recomputed.
    """
    outputs = index.listing.outputs
    positions_by_kind = defaultdict[str, list[int]](list)
    for position, output in enumerate(outputs):
        if isinstance(output, SidecarOutput) and not output.is_finished:
            continue
        if output.entry.kind_text:  # the reference tool saves no settings
            positions_by_kind[output.entry.kind_text].append(position)
    example = None
    is_only_code = False
    num_same = num_other = 0
    for positions in sorted(positions_by_kind.values(), key=len, reverse=True):  # the most common settings first
        entry = outputs[positions[0]].entry
        if entry.kind.provenance.model_label != provenance.model_label or not entry.names_video:
            continue
        difference = _describe_difference(entry.to_metadata(), provenance, exempt)
        if difference is None:
            num_same += len(positions)
            continue
        num_other += len(positions)
        if example is None:
            candidates = (outputs[position] for position in positions)
            if only_existing:
                candidates = (output for output in candidates if not _is_gone(output))
            first = next(candidates, None)
            if first is not None:
                cause = to_message(difference).cause
                example = Message("{} features in {}: the output {!r} {}", name, index.name, first.name, cause)
                is_only_code = differs_only_in_code(entry.kind.provenance, provenance)
    return _Comparison(example, num_same, num_other, is_only_code)


def _is_gone(output: SavedOutput) -> bool:
    source = output.metadata.source
    return source.is_local and get_file_state(source.path, source) is FileState.MISSING


def _describe_difference(stored: OutputMetadata, run: Provenance, exempt: list[str]) -> str | None:
    """Like `describe_settings_conflict`, but only for differences that make the values of two videos incomparable."""
    if _has_segment_table(stored.provenance.settings) and _has_segment_table(run.settings):
        exempt = [*exempt, "segments"]  # each table has the segments of its own videos
    saved, current = _without_settings(stored.provenance, exempt), _without_settings(run, exempt)
    if saved.is_approximation_of(current) and saved.get_compared_settings() == current.get_compared_settings():
        return None  # `fast` hardly changes the values
    return describe_settings_conflict(replace(stored, provenance=saved), current, SourceMetadata(stored.source.path))


def _has_segment_table(settings: dict[str, Any]) -> bool:
    # A segment table is stored as "table <digest>".
    return str(settings.get("segments")).startswith("table ")


def _without_settings(provenance: Provenance, names: list[str]) -> Provenance:
    """Unset the named settings, also where they belong to the segmenting feature, as in `speech.language`."""
    unset = {key: None for key in provenance.settings if key.rpartition(".")[2] in names}
    return replace(provenance, settings=provenance.settings | unset)
