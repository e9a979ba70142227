"""Points to `convert` if a run recomputes outputs only because they are saved in another format."""

import logging
from functools import cached_property

from ...errors import escape_unprintable
from ...inputs.tasks import Task
from ...messages import shell_quote, to_message
from ...outputs.formats import DatasetFormat, Format, find_format
from ...outputs.readers.base import SavedOutput
from ...outputs.sink_factory import DEFAULT_FORMAT
from ...storage.paths.locations import display_location
from ..run_context import RunContext
from .known_videos import describes_task
from .update_decision import NO_EXTRAS, Decision, Verb

log = logging.getLogger(__name__)


class OtherFormatNotice:
    """Warns once, at the first video whose output `convert` could have copied.

    The settings need no comparison: without `overwrite`, a run with other settings is refused before any decision.
    """

    def __init__(self, context: RunContext) -> None:
        self._context = context
        self._format_name = context.run.on_extraction or DEFAULT_FORMAT
        # `convert` cannot add predictions or previews.
        self._names = [extractor.name for extractor in context.extractors if extractor.extras == NO_EXTRAS]
        self._is_watching = not context.run.overwrite

    @cached_property
    def _format(self) -> Format | DatasetFormat:
        return find_format(self._format_name)

    @cached_property
    def _has_other_formats(self) -> bool:
        """Whether any video may be affected. Most runs thus look up no video."""
        assert self._context.known is not None
        labels = {provenance.model_label for provenance in self._context.provenance.values()}
        outputs = self._context.known.list_outputs().listing.outputs
        return any(output.model_label in labels and output.suffix != self._format.suffix for output in outputs)

    def add(self, decision: Decision) -> None:
        known = self._context.known
        if not self._is_watching or known is None or not known.is_listed:
            return
        for name in self._names:
            if decision.actions[name].verb is not Verb.EXTRACT or not self._has_other_formats:
                continue
            saved = self._list_saved(decision.task, name)
            if saved and all(output.suffix != self._format.suffix for output in saved):
                self._is_watching = False
                self._warn(decision.task, saved[0])
                return

    def _list_saved(self, task: Task, name: str) -> list[SavedOutput]:
        """Return the extractor's outputs of a video that has not changed since."""
        assert self._context.known is not None
        label = self._context.provenance[name].model_label
        outputs = self._context.known.list_named_outputs(task.name)
        return [output for output in outputs if output.model_label == label and describes_task(output.entry, task)]

    def _warn(self, task: Task, saved: SavedOutput) -> None:
        assert self._context.run.output_path is not None
        folder = display_location(self._context.run.output_path)
        format = self._format_name.removeprefix("save_")
        cause = (
            f"{folder} has the features of videos such as {task.location} as {saved.suffix} files, "
            f"so the model runs again only to save them in the format {format}"
        )
        command = shell_quote("video-features", "convert", folder, "--format", format)
        hint = f"`{command}` writes them into a new folder without running the model"
        log.warning(to_message(escape_unprintable(cause), hints=[escape_unprintable(hint)]))
