"""The error for a run that would put a second kind of value into a model's folder, with the ways to continue."""

import logging
from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from itertools import count
from pathlib import Path

from ..._utils.logs import log_and_ignore
from ...errors import FolderConflictError, OutputError, escape_unprintable, pluralize
from ...media.video_spec import Video
from ...messages import Hint, Message, Setting, Way, join_messages
from ...outputs.comparison.comparer import Conflict
from ...outputs.comparison.explain import CONFLICT_HINTS, OTHER_FOLDER_HINT, OVERWRITE_HINT, RECOMPUTE_HINT
from ...outputs.comparison.one_kind import Mixture
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.videos.expected_videos import has_scanned
from ...outputs.readers.videos.saved_videos import locate_video
from ...outputs.run_log import RunLog
from ...outputs.set_aside import Leftovers
from ...settings import RunSettings
from ...storage import Storage, open_storage
from ...storage.paths.locations import Location, display_location, parse_location
from .folder_survey import UNACCEPTED_REASON, DifferingOutput, ModelFolder, is_decoded_alike
from .resume_options import find_way_to_resume
from .run_inputs import RunInputs

log = logging.getLogger(__name__)

MAX_LISTED_REASONS = 5
MAX_ADDED_INPUTS = 5  # in a suggested command
ALL_VIDEOS_HINT = Hint("give all videos of the folder with {overwrite}", overwrite=True)


def explain_refusal(
    storage: Storage,
    models: Sequence[ModelFolder],
    differing: Sequence[DifferingOutput],
    leftovers: Mapping[ModelFolder, Leftovers],
    outside: Sequence[SavedOutput],
    inputs: RunInputs | None,
    run: RunSettings,
) -> FolderConflictError:
    """List what differs, and how many outputs it affects.

    Args:
        leftovers: The arrays of interrupted writes with other settings.
        outside: The differing outputs whose videos may still exist, but are not among the inputs.
    """
    lines: list[str] = []
    reasons: list[Message] = []
    for model in models:
        groups = _group_by_reason([one for one in differing if one.model is model])
        if not groups and not leftovers.get(model):
            continue
        folder = display_location(storage.location(model.settings.model_folder))
        lines.append(escape_unprintable(f"{folder} holds other values than this run gives:"))
        for group in groups[:MAX_LISTED_REASONS]:
            reasons.append(_describe_reason(group[0]))
            lines.append(_format_item([one.output.name for one in group], reasons[-1].cause))
        if len(groups) > MAX_LISTED_REASONS:
            lines.append(f"  - {pluralize(sum(map(len, groups[MAX_LISTED_REASONS:])), 'more output')}")
        if leftovers.get(model):
            lines.append(_format_item(sorted(leftovers[model]), "a run with other settings has left unfinished"))
    if outside:
        verb = "is" if len(outside) == 1 else "are"
        lines.append(f"{len(outside)} of their videos {verb} not among the inputs, such as {outside[0].source}")
        lines[-1] = escape_unprintable(lines[-1])
    ways: list[Way] = []
    if not any(isinstance(model.saved_kind, Mixture) for model in models):  # otherwise, no options suit all outputs
        ways += filter(None, [_find_way_to_resume(models, differing, inputs), *_list_special_ways(reasons)])
    if run.retry_failed:  # the command does not name all videos
        ways += [Way(OTHER_FOLDER_HINT), Way(ALL_VIDEOS_HINT)]
    else:
        ways.append(Way(OTHER_FOLDER_HINT, (Setting("output_path", _choose_new_folder(storage.root)),)))
        ways.append(_find_way_to_overwrite(storage.root, outside))
    groups_of_hints = dict.fromkeys(group for reason in reasons for group in reason.hints)
    notes = [group for group in groups_of_hints if {OVERWRITE_HINT, RECOMPUTE_HINT}.isdisjoint(group)]
    return FolderConflictError(join_messages("\n", lines), ways, hints=notes)


def _group_by_reason(differing: Sequence[DifferingOutput]) -> list[list[DifferingOutput]]:
    """Return the groups of outputs that differ in the same way, the largest first."""
    groups = defaultdict[Hashable, list[DifferingOutput]](list)
    for one in differing:
        if isinstance(one.reason, Conflict):
            groups[repr(one.reason), one.output.provenance.predates_corrections].append(one)
        else:
            groups[str(one.reason)].append(one)
    return sorted(groups.values(), key=len, reverse=True)


def _describe_reason(differing: DifferingOutput) -> Message:
    model, output, reason = differing
    if not isinstance(reason, Conflict):
        return reason
    message = model.settings.explain(reason, output.metadata)
    return Message("is from an older release, and {}", message) if output.provenance.predates_corrections else message


def _format_item(names: Sequence[str], cause: str) -> Message:
    example = repr(names[0]) if len(names) == 1 else f"such as {names[0]!r}"
    item = Message("  - {}, {}, which {}", pluralize(len(names), "output"), example, cause)
    return item.map_text(escape_unprintable)


def _list_special_ways(reasons: Sequence[Message]) -> list[Way]:
    """Return what the reasons offer besides another folder and `overwrite`, such as `assume_unchanged`."""
    if any(reason is not UNACCEPTED_REASON for reason in reasons):  # accepting the old outputs would not be enough
        reasons = [reason for reason in reasons if reason is not UNACCEPTED_REASON]
    hints: list[Hint] = []
    for reason in reasons:
        for alternatives in reason.hints:
            if OVERWRITE_HINT in alternatives:
                hints += [hint for hint in alternatives if hint not in CONFLICT_HINTS]
    return [Way(hint, _list_complete_settings(hint)) for hint in dict.fromkeys(hints)]


def _find_way_to_overwrite(root: Location, outside: Sequence[SavedOutput]) -> Way:
    """Add the videos that the run lacks as an earlier run was given them, so that they keep their names."""
    overwrite = Setting("overwrite", True)
    if not outside:
        return Way(OVERWRITE_HINT, (overwrite,))
    sources = [output.metadata.source for output in outside if output.entry.names_video]
    if len(sources) < len(outside) or not all(
        one.is_local and not one.segment and one.default_name != "" for one in sources
    ):
        return Way(ALL_VIDEOS_HINT)  # they came from a table, or are unknown
    videos = [Video(locate_video(one.metadata.source, one.local_folder, in_full=False).path) for one in outside]
    with log_and_ignore(OutputError, log, "No earlier run is logged"):
        for run in (logged.relocated for logged in RunLog(root).list_runs()):
            if all(has_scanned(run, video) for video in videos):
                recursive = [Setting("recursive", True)] if run.settings.recursive else []
                return Way(ALL_VIDEOS_HINT, (overwrite, *recursive), inputs=tuple(map(str, run.folders)))
    if len(outside) <= MAX_ADDED_INPUTS and all(output.name == Path(output.source).stem for output in outside):
        return Way(ALL_VIDEOS_HINT, (overwrite,), inputs=tuple(dict.fromkeys(video.path for video in videos)))
    return Way(ALL_VIDEOS_HINT)


def _list_complete_settings(hint: Hint) -> tuple[Setting, ...]:
    """Return the settings of a hint that only asks to turn a switch on. For any other hint, the user must decide."""
    settings = tuple(part for part in hint.parts if isinstance(part, Setting))
    return settings if all(setting.value is True for setting in settings) else ()


def _find_way_to_resume(
    models: Sequence[ModelFolder], differing: Sequence[DifferingOutput], inputs: RunInputs | None
) -> Way | None:
    """Return the options with which every model of the run continues its folder, if there are any."""
    reasons = [one.reason for one in differing if one.output.entry.kind_text]
    if not all(isinstance(reason, Conflict) or reason is UNACCEPTED_REASON for reason in reasons):
        return None  # no options mend a defect
    all_options, unchanged = [], []
    for model in models:
        assert not isinstance(model.saved_kind, Mixture)
        if model.saved_kind is None:
            continue
        if not any(one.model is model for one in differing):
            unchanged.append(model.extractor.settings)
            continue
        options = model.settings.find_resume_options(model.saved_kind, keeps_decoding=is_decoded_alike(model, inputs))
        if options is None:
            return None
        has_uncheckable = any(one.entry.kind.provenance.is_uncheckable for one in model.with_metadata)
        if (model.reencoding_setting is not None or has_uncheckable) and (options.to_set or options.to_remove):
            options.to_set.append(Setting("assume_unchanged", True))
        all_options.append(options)
    return find_way_to_resume(all_options, unchanged)


def _choose_new_folder(root: Location) -> str:
    name = display_location(root.resolve() if isinstance(root, Path) and root.name in ("", "..") else root).rstrip("/")
    if name.endswith("://" + name.rpartition("/")[2]):  # a bucket
        name += "/features"
    candidates = (f"{name}-{number}" for number in count(2))
    return next(candidate for candidate in candidates if not open_storage(parse_location(candidate)).list_folder(""))
