"""List the outputs of a folder, and choose those that a query can be compared with."""

from __future__ import annotations

import logging
import shlex
from collections.abc import Sequence

from ...errors import OutputError, SettingsError, pluralize
from ...outputs.readers.index import open_index
from ...results.vectors import SPEECH
from ...storage.atomic_write import short_hash
from ...storage.index_cache import IndexCache
from ...storage.locations import Location, display_location, split_location
from . import queries
from .catalog_items import CatalogFeatures, CatalogVideo
from .query_parsing import ImageQuery, Query, TextQuery

log = logging.getLogger(__name__)


def list_outputs(root: Location, cache: IndexCache | None = None) -> list[CatalogFeatures]:
    """Return the finished outputs with metadata. One that is saved in two formats counts once.

    With a `cache`, sidecar files in object storage are downloaded only once.
    """
    outputs: dict[object, CatalogFeatures] = {}
    videos: dict[str, CatalogVideo] = {}
    without_metadata = 0
    for output in open_index(root).outputs:
        if (metadata := output.stored_metadata) is None:
            without_metadata += 1
            continue
        path = metadata.source.path
        video = videos.setdefault(path, CatalogVideo(len(videos), output.name, path))
        saved = CatalogFeatures(len(outputs), short_hash(output.version), output, video)
        key = output.feature, path, metadata.source.segment, metadata.provenance.get_fingerprint()
        if outputs.setdefault(key, saved) is saved:
            video.features.append(saved)
    if without_metadata:
        message = "%s: %s not searched, as no metadata names the model or the video"
        log.warning(message, display_location(root), pluralize(without_metadata, "output"))
    if not outputs:
        raise OutputError(
            f"{display_location(root)}: no saved features; if these are videos, first run `video-features extract "
            "siglip VIDEOS --fps 1 -o index`, and search index"
        )
    return list(outputs.values())


def select_transcripts(root: Location, outputs: Sequence[CatalogFeatures]) -> list[CatalogFeatures]:
    if transcripts := [saved for saved in outputs if saved.output.feature == SPEECH]:
        return transcripts
    advice = _suggest_extraction(root, f"video-features extract {SPEECH}")
    raise SettingsError(f"{display_location(root)} has no transcripts; {advice}")


def select_embeddings(
    root: Location, outputs: Sequence[CatalogFeatures], wanted: Sequence[Query], feature: str | None
) -> list[CatalogFeatures]:
    """Return the outputs of the one embedding space that `feature` names, or else that fits all the queries."""
    spaces: dict[str, list[CatalogFeatures]] = {}
    for saved in outputs:
        if saved.is_searchable and saved.output.matches(feature):
            spaces.setdefault(saved.space, []).append(saved)
    if not spaces:
        raise SettingsError(_explain_missing_embeddings(root, outputs, feature))
    groups = fitting = list(spaces.values())
    if len(groups) > 1:  # a single model reports better why it does not fit
        fitting = [group for group in groups if _fits(group[0], wanted)]
    if len(fitting) == 1:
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
    return f"first run `{command} VIDEOS -o {shlex.quote(display_location(root))}`"
