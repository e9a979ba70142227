"""The steps after a run's last video: pruning outputs and writing a recipe's files."""

import logging
from collections.abc import Callable
from pathlib import Path

from ..errors import VideoFeaturesError, pluralize
from ..outputs.readers.videos.saved_videos import SavedSource
from .benchmark_files import remove_unjournaled_files, write_benchmark_files
from .preparing.prepared_run import PreparedRun
from .prune import remove_outputs
from .recipe_withdrawal import group_names_by_model, withdraw_from_recipes
from .resume.known_videos import count_missing, open_run_index
from .resume.prune_scope import PruneScope
from .resume.removals import Removal, count_removed_videos, decide_duplicate_removals, decide_removals
from .resume.replaced_removals import decide_replaced_removals
from .resume.saved_episodes import SurplusOutputs

log = logging.getLogger(__name__)


def prune_outputs(prepared: PreparedRun) -> int:
    """Remove stale duplicates and the outputs of videos that are gone, and return the number of these videos."""
    index = open_run_index(prepared.run, prepared.model_folders, with_unfinished=True)
    scope = PruneScope(index, prepared.inputs.folders, prepared.run)
    removals = decide_removals(index, scope)
    removals += decide_duplicate_removals(index, prepared.context, prepared.inputs.listed, prepared.inputs.folders)
    removed = _remove(prepared, removals, scope.is_gone)
    for dated_run, dated_scope, old in decide_replaced_removals(
        prepared.run, prepared.model_folders, prepared.inputs.folders, index
    ):
        removed += remove_outputs(old, dated_scope.is_gone, dated_run)
    index.warn_about_deleted_from_copy()
    return count_removed_videos(removed)


def prune_or_report_episodes(prepared: PreparedRun) -> int:
    """Prune the outputs of deleted episodes or warn about them, and return the number of pruned videos."""
    index = open_run_index(prepared.run, prepared.model_folders, with_unfinished=prepared.run.prune)
    surplus = SurplusOutputs(prepared.inputs.datasets, index, prepared.run)
    removed = []
    if prepared.run.prune:
        removed = _remove(prepared, surplus.decide_removals(), lambda source: True)  # the tables were just read
    surplus.warn(removed)
    return count_removed_videos(removed)


def _remove(prepared: PreparedRun, removals: list[Removal], is_gone: Callable[[SavedSource], bool]) -> list[Removal]:
    names = group_names_by_model(output for removal in removals for output in removal.outputs)
    if prepared.recipe is not None and isinstance(prepared.root, Path):
        videos = set[str]().union(*names.values())
        provenances = prepared.context.provenance.values()
        remove_unjournaled_files(prepared.recipe, prepared.root, videos, provenances, prepared.run)
    with withdraw_from_recipes(names, prepared.run, prepared.recipe):
        return remove_outputs(removals, is_gone, prepared.run)


def write_recipe_files(prepared: PreparedRun) -> None:
    recipe = prepared.recipe
    if recipe is None or not isinstance(prepared.root, Path):
        return
    count = write_benchmark_files(recipe, prepared.root, prepared.context.provenance.values(), prepared.run)
    if count:
        log.info("Wrote %s of %s into %s", pluralize(count, "file"), recipe.name, prepared.root / recipe.name)


def count_missing_videos(prepared: PreparedRun) -> int | None:
    """Count the videos that have outputs of the run's features but are gone. Returns None if they are not counted.

    Also warns about stale duplicates.

    Counting has to list all outputs. It is therefore done only if the inputs include a folder, or if the run has
    several videos and a local output folder.
    """
    if prepared.root is None:
        return None
    is_local_list = isinstance(prepared.root, Path) and (prepared.inputs.total or 0) > 1
    if not prepared.inputs.folders and not is_local_list:
        return None
    try:
        index = open_run_index(prepared.run, prepared.model_folders, trusts_folders=True)
        index.warn_about_stale_duplicates()
        return count_missing(index, prepared.features)
    except VideoFeaturesError as error:
        log.debug("Not counting the missing videos: %s", error)
        return None
