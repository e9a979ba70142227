"""Warn about videos that have changed or disappeared since their features were extracted."""

from __future__ import annotations

import logging
import os
from collections.abc import Iterable
from pathlib import Path

from ...errors import MediaError, escape_unprintable, pluralize
from ...media.identity import identify
from ...outputs.provenance import SourceMetadata
from .catalog_items import CatalogFeatures

log = logging.getLogger(__name__)


def warn_about_stale_sources(outputs: Iterable[CatalogFeatures]) -> None:
    """Log at most one warning for missing videos, and one for changed ones. URLs and arrays are not checked."""
    sources = [saved.metadata.source for saved in outputs if saved.metadata]
    local = [source for source in sources if Path(source.path).is_absolute()]
    missing = {source.path for source in local if not os.path.exists(source.path)}  # noqa: PTH110  # never raises
    changed = {source.path for source in local if source.path not in missing and _has_changed(source)}
    if missing:
        advice = "if it was moved, use `cut --video-root`; otherwise delete its outputs or extract into a new folder"
        log.warning("%s: not found; %s", _describe_paths(missing), advice)
    if changed:
        advice = "extract it again with `extract --overwrite`"
        log.warning("%s: changed since extraction, so its hits may be wrong; %s", _describe_paths(changed), advice)


def _has_changed(source: SourceMetadata) -> bool:
    try:
        current = identify(source.path)
    except MediaError:  # it was readable during extraction
        return True
    pairs = (source.size_bytes, current.size_bytes), (source.modified_ns, current.modified_ns)
    return any(before != after for before, after in pairs if None not in (before, after))


def _describe_paths(paths: set[str]) -> str:
    others = f" (and {pluralize(len(paths) - 1, 'other video')})" if len(paths) > 1 else ""
    return escape_unprintable(min(paths)) + others
