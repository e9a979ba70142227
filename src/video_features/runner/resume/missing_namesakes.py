"""Finds the outputs of missing videos whose names `overwrite` gives to other videos. They are set aside and kept."""

from collections.abc import Callable, Iterable, Iterator

from ...media.identification.fingerprint import Content
from ...outputs.readers.base import SavedOutput
from ...outputs.source_metadata import SourceMetadata
from ...storage.file_versions import is_unchanged_at
from ...storage.paths.locations import is_absolute_anywhere
from .conflicts import NameClash, compare_sources, find_displaced_video
from .run_inputs import RunInputs
from .update_decision import UpdateDecider


def is_of_missing_namesake(output: SavedOutput, source: SourceMetadata, content: Content) -> bool:
    """Return whether an output belongs to another file than `source`, and could not be computed again."""
    saved = output.metadata.source
    match = compare_sources(saved, source, content, output.local_folder)
    if match is not NameClash.OTHER_VIDEO or not saved.is_local:
        return False
    return find_displaced_video(match, saved, source, output.local_folder) is None


def iter_missing_namesakes(
    outputs: Iterable[SavedOutput], get_inputs: Callable[[], RunInputs], decider: UpdateDecider
) -> Iterator[SavedOutput]:
    """Yield the outputs of missing videos that a run would write over. The inputs are listed only if needed."""
    for output in outputs:
        if not is_absolute_anywhere(output.entry.path) or is_unchanged_at(output.entry.path, output.entry):
            continue
        task = get_inputs().get_by_name(output.name)
        if task is None:
            continue
        decision = decider.avoid_taken_name(decider.look_up(task))
        takes_name = decision.task.name == output.name and decision.has_match(NameClash.OTHER_VIDEO)
        if takes_name and is_of_missing_namesake(output, task.source_metadata(None), task.fingerprint):
            yield output
