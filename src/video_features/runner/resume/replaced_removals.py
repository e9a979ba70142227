"""What `prune` removes from the folders in which `overwrite` has set outputs aside."""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from ...outputs.readers.index import OutputIndex
from ...outputs.set_aside import list_replaced_folders
from ...settings import RunSettings
from ...storage import open_storage
from ...storage.paths.locations import Location
from .known_videos import open_run_index
from .prune_scope import PruneScope
from .removals import Removal, decide_removals


def decide_replaced_removals(
    run: RunSettings, model_folders: Sequence[str], input_folders: Sequence[Location], current: OutputIndex
) -> Iterator[tuple[RunSettings, PruneScope, list[Removal]]]:
    """Yield, for each dated folder, the settings of a run on it, its scope, and the outputs of deleted videos.

    The `current` outputs show from where the project has moved.
    """
    assert run.output_path is not None
    storage = open_storage(run.output_path)
    for folder in list_replaced_folders(storage):
        dated_run = replace(run, output_path=storage.location(folder))
        index = open_run_index(dated_run, model_folders, with_unfinished=True)
        scope = PruneScope(index, input_folders, dated_run, current.videos)
        yield dated_run, scope, decide_removals(index, scope)
