"""Choose the outputs that a query can be compared with."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from ..._utils.hints import shell_quote
from ...errors import OutputError, SettingsError, pluralize
from ...results.vectors import SPEECH
from ...storage.locations import Location, display_location, split_location
from . import queries
from .catalog_items import CatalogFeatures, CatalogItems
from .query_parsing import ImageQuery, Query, TextQuery

log = logging.getLogger(__name__)


def check_outputs(items: CatalogItems) -> None:
    """Warn about the outputs without metadata. Raises OutputError if there are no others."""
    without_metadata = sum(saved.metadata is None for saved in items.features)
    if without_metadata:
        message = "%s: %s not searched, as no metadata names the model or the video"
        log.warning(message, items.index.name, pluralize(without_metadata, "output"))
    if without_metadata == len(items.features):
        raise OutputError(
            f"{items.index.name}: no saved features; if these are videos, first run `video-features extract "
            "siglip VIDEOS --fps 1 -o index`, and search index"
        )


def select_transcripts(items: CatalogItems) -> list[CatalogFeatures]:
    if items.transcripts:
        items.index.warn_about_other_settings(saved.model for saved in items.transcripts)
        return items.transcripts
    root = items.index.root
    advice = _suggest_extraction(root, f"video-features extract {SPEECH}")
    raise SettingsError(f"{display_location(root)} has no transcripts; {advice}")


def select_embeddings(items: CatalogItems, wanted: Sequence[Query], feature: str | None) -> list[CatalogFeatures]:
    """Return the outputs of the one embedding space that `feature` names, or else that fits all the queries."""
    root, outputs = items.index.root, [saved for saved in items.features if saved.metadata and saved.is_chosen]
    spaces: dict[str, list[CatalogFeatures]] = {}
    for saved in outputs:
        if saved.is_searchable:
            spaces.setdefault(saved.space, []).append(saved)
    groups = fitting = [group for group in spaces.values() if group[0].output.matches(feature)]
    if not groups:
        raise SettingsError(_explain_missing_embeddings(root, outputs, feature))
    if len(groups) > 1:  # a single model reports better why it does not fit
        fitting = [group for group in groups if _fits(group[0], wanted)]
    if len(fitting) == 1:
        items.index.warn_about_other_settings([fitting[0][0].model])
        return fitting[0]
    folder, models = display_location(root), list(dict.fromkeys(group[0].model for group in fitting or groups))
    if not fitting:
        kinds = {TextQuery: "a text", ImageQuery: "an image"}
        needs = " and ".join(name for kind, name in kinds.items() if any(isinstance(one, kind) for one in wanted))
        advice = _suggest_extraction(root, "video-features extract siglip --fps 1")
        raise SettingsError(f"{folder}: none of its models ({', '.join(models)}) can embed {needs}; {advice}")
    if len(models) > 1:
        choices = " or ".join(f'--feature "{model}"' for model in models)
        raise SettingsError(f"{folder} has several features that fit the query; choose one with {choices}")
    folders = " or ".join(display_location(split_location(group[0].output.files[0])[0]) for group in fitting)
    raise SettingsError(f"{folder} has {models[0]} with different weights or settings; search one of {folders}")


def _fits(saved: CatalogFeatures, wanted: Sequence[Query]) -> bool:
    kinds = set(map(type, wanted))
    if ImageQuery in kinds and not saved.is_frame_wise:
        return False
    return TextQuery not in kinds or queries.supports_text_search(saved)


def _explain_missing_embeddings(root: Location, outputs: Sequence[CatalogFeatures], feature: str | None) -> str:
    folder = display_location(root)
    if models := list(dict.fromkeys(saved.model for saved in outputs if saved.is_searchable)):
        choices = " or ".join(f'--feature "{model}"' for model in models)
        return f"{folder} has no embeddings of {feature!r}; use {choices}"
    features = sorted({saved.output.feature for saved in outputs})
    spoken = "use --said to find spoken words, or " if SPEECH in features else ""
    advice = _suggest_extraction(root, "video-features extract siglip --fps 1")
    return f"{folder} has no embeddings, only {' and '.join(features)}; {spoken}{advice}"


def _suggest_extraction(root: Location, command: str) -> str:
    return f"first run `{command} VIDEOS -o {shell_quote(display_location(root))}`"
