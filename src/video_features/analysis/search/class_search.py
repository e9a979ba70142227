"""Search the predicted classes by name, for models without a text encoder."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

from .ranking import SearchHit
from .search_index import IndexEntry


def search_by_class(entries: Sequence[IndexEntry], text: str, *, top1_only: bool) -> list[SearchHit]:
    """Return the best time step of each video for the matching classes, most probable first.

    `text` is matched against the labels exactly, or else as whole words, or else as a substring. `top1_only` keeps
    only videos in which the class is the top prediction somewhere, which is how the overview counts them.
    """
    labels, words = {label for entry in entries for label in entry.labels}, re.escape(text.strip())
    patterns = (f"^{words}$", rf"(?<![^\W_]){words}s?(?![^\W_])", words)
    attempts = ({label for label in labels if re.search(pattern, label, re.IGNORECASE)} for pattern in patterns)
    matching, hits = next(filter(None, attempts), set[str]()), []
    for entry in entries:
        candidates = [
            (probability, step, label)
            for label, (seconds, probability, step) in zip(entry.labels, entry.classes.tolist(), strict=True)
            if label in matching and (seconds or not top1_only)
        ]
        if candidates:
            probability, step, label = max(candidates)
            hits.append(replace(SearchHit.from_steps(entry, step, step, step, probability), label=label))
    return sorted(hits, key=lambda hit: -hit.score)
