"""Links versions of a user's model. Linked versions count as one model, so their outputs are not recomputed.

This carries out `assume_unchanged`. See `outputs.code_versions` for what is saved.
"""

import logging
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace

from ...errors import WriteError, pluralize
from ...extraction import ExtractorCore
from ...messages import Message
from ...outputs.base import Sink
from ...outputs.code_versions import (
    CodeVersions,
    VersionLink,
    get_code_settings,
    is_same_code,
    list_untracked_checkpoints,
    list_versions,
)
from ...outputs.comparison.differences import diff, get_identifying_values
from ...outputs.comparison.explain import may_assume_unchanged
from ...outputs.file_names import get_model_folder
from ...outputs.provenance import Provenance, WeightsMetadata
from ...outputs.readers.layouts.discovery import list_first_outputs
from ...settings import RunSettings
from ...storage.paths.locations import Location
from .known_videos import list_run_outputs

log = logging.getLogger(__name__)


def link_code_versions(
    extractors: Iterable[ExtractorCore],
    sink: Sink,
    run: RunSettings,
    get_weights: Callable[[ExtractorCore], dict[str, WeightsMetadata]] | None = None,
    *,
    is_dry_run: bool = False,
) -> None:
    """Store in each user-defined model's `tracked` which other versions of its code count as the same model.

    A new link between versions is also saved in the output folder, except in a dry run.
    """
    if sink.storage is None or sink.root is None:  # the run saves no files
        return
    versions = CodeVersions(sink.storage)
    for extractor in extractors:
        if extractor.tracked is None:  # a built-in model
            continue
        provenance = extractor.provenance(get_weights)
        link = None
        if run.assume_unchanged:
            link = _link_to_saved_outputs(versions.apply(provenance), sink.root)
        if link is None:
            link = _link_to_equivalents(versions.apply(provenance), sink.root)
        if link is not None:
            versions.links.append(link)
            if not is_dry_run:
                _save_link(versions, link)
        linked = versions.apply(provenance)
        # `counts_as` overrides values when outputs are compared. None excludes a checkpoint that legacy outputs lack.
        counts_as = linked.counts_as | dict.fromkeys(_list_legacy_untracked(provenance, sink.root))
        extractor.tracked = replace(extractor.tracked, linked_versions=linked.linked_versions, counts_as=counts_as)


def _link_to_saved_outputs(current: Provenance, root: Location) -> VersionLink | None:
    """Return a link to the code versions of all saved outputs that differ from the run only in code, or None.

    A link declares that several versions of a user's code are the same model, so their outputs are not recomputed.
    """
    outputs = list_run_outputs(RunSettings(output_path=root), [get_model_folder(current)])
    # Outputs of one kind have the same model, settings and code. Outputs without metadata have no `kind_text`.
    kinds = Counter(output.entry.kind for output in outputs if output.entry.kind_text)
    accepted = [kind for kind, _ in kinds.most_common() if _differs_only_in_code(kind.provenance, current)]
    if not accepted:
        return None
    count = pluralize(sum(kinds[kind] for kind in accepted), "saved output")
    log.info("Assuming that %s is unchanged for %s", current.model_label, count)
    versions = list_versions(current).union(*(list_versions(kind.provenance) for kind in accepted))
    # In comparisons, all linked versions count as the version that has the most outputs.
    most_common = get_identifying_values(accepted[0].provenance)
    counts_as = {name: most_common.get(name) for name in get_code_settings(current)}
    return VersionLink(current.model_label, sorted(versions), counts_as, is_assumed=True)


def _differs_only_in_code(stored: Provenance, current: Provenance) -> bool:
    return stored.model_label == current.model_label and may_assume_unchanged(diff(stored, current), stored, current)


def _link_to_equivalents(current: Provenance, root: Location) -> VersionLink | None:
    """Return a link between the model's equivalent versions, or None if it has none that are not linked yet."""
    versions = list_versions(current)
    if len(versions) == 1 or versions <= current.linked_versions:
        return None
    counts_as = get_code_settings(current)
    for output in list_first_outputs(root, get_model_folder(current), 1):
        if output.stored_metadata is not None and is_same_code(output.metadata.provenance, current):
            counts_as = get_code_settings(output.metadata.provenance)  # the saved metadata then needs no update
    return VersionLink(current.model_label, sorted(versions), counts_as, is_assumed=False)


def _save_link(versions: CodeVersions, link: VersionLink) -> None:
    try:
        versions.save(link)
    # Not fatal: a run that skips every video must also work in a read-only folder.
    except WriteError as error:
        level = logging.WARNING if link.is_assumed else logging.DEBUG
        log.log(level, Message("{}; later runs may need {assume_unchanged}", error, assume_unchanged=True))


def _list_legacy_untracked(current: Provenance, root: Location) -> list[str]:
    """Return the checkpoints that readers must not compare, because the folder's legacy outputs did not record them."""
    if len(current.weights) < 2:
        return []
    for output in list_first_outputs(root, get_model_folder(current), 1):
        if output.stored_metadata is not None:
            stored = output.stored_metadata.provenance
            left_out = [name for name, value in stored.counts_as.items() if value is None]
            return left_out + list_untracked_checkpoints(stored, current)
    return []
