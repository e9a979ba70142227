"""Find sample pairs of duplicates for the viewer. This runs in the background, since a large run takes minutes."""

from __future__ import annotations

import threading
from concurrent.futures import Future, wait
from dataclasses import asdict
from typing import Any

from .._utils.hints import shell_quote
from ..analysis.duplicates.find_duplicates import find_duplicates_in
from ..analysis.search.catalog_items import CatalogFeatures
from ..errors import escape_unprintable
from ..outputs.readers.feature_set import FeatureSet
from ..storage.locations import display_location
from .catalog import Catalog


class DuplicateSampler:
    """Caches the latest samples of each embedding space."""

    def __init__(self) -> None:
        self._latest: dict[str, tuple[list[CatalogFeatures], Future[dict[str, Any]]]] = {}

    def get(self, catalog: Catalog, space: str, timeout: float, *, refresh: bool) -> dict[str, Any]:
        """Return the samples, or {} after `timeout`. `refresh` recomputes them if they failed or the run changed."""
        features = catalog.spaces[space]
        previous, future = self._latest.get(space, (None, None))
        if future is None or (refresh and future.done() and (previous != features or future.exception())):
            future = Future()
            self._latest[space] = features, future
            threading.Thread(target=_run, args=(catalog, features, future), name="duplicates", daemon=True).start()
        return future.result() if wait([future], timeout).done else {}


def _run(catalog: Catalog, features: list[CatalogFeatures], future: Future[dict[str, Any]]) -> None:
    try:
        future.set_result(_find_samples(catalog, features))
    except Exception as error:  # re-raised in the request
        future.set_exception(error)


def _find_samples(catalog: Catalog, features: list[CatalogFeatures]) -> dict[str, Any]:
    result = find_duplicates_in(FeatureSet(catalog.root, [saved.output for saved in features]))
    ids = {display_location(saved.video.key): saved.video.id for saved in features}
    samples = [asdict(sample) for sample in result.samples]
    for pair in (pair for sample in samples for pair in sample["pairs"]):
        pair.update(video=ids[pair["video"]], twin=ids[pair["twin"]])
    options = ["--feature", features[0].model] if len(catalog.spaces) > 1 else []
    command = escape_unprintable(shell_quote("video-features", "duplicates", display_location(catalog.root), *options))
    counts = {"videos": len(result.keep), "shots": result.shots}
    return {"samples": samples, **counts, "warnings": result.warnings, "command": command}
