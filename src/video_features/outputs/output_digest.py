"""Computes `SavedOutput.digest`. Users keep digests in their databases, so this computation must never change."""

import json
from collections.abc import Callable

from ..storage.atomic_write import short_hash
from .provenance import OutputMetadata
from .source_metadata import segment_as_json


def compute_output_digest(metadata: OutputMetadata, list_checksums: Callable[[], list[str | None]]) -> str:
    """Hash the recorded facts that determine an output's values and times. No later run updates them in place."""
    provenance, source = metadata.provenance, metadata.source
    content: object = source.sha256
    if content is None:
        content = [source.size_bytes, source.modified_ns, source.sample_digest or source.is_local or source.path]
    recorded = {name: value for name, value in provenance.settings.items() if name not in provenance.implied_settings}
    facts = {
        "feature": provenance.feature,
        "settings": {name: value for name, value in recorded.items() if value is not None},
        "weights": {key: weights.sha256 for key, weights in provenance.weights.items()},
        "versions": provenance.versions,
        "runtime": metadata.runtime,
        "content": content,
        "ranges": [segment_as_json(source.segment), source.segments, source.range_rule],
        "reading": [source.fps, source.sample_rate, source.stream, source.reader, source.columns],
        "shapes": metadata.shapes,
    }
    # A user's model may load files itself, or be random. Of some URLs and of converted arrays, only a name is known.
    if metadata.is_from_own_model or source.modified_ns is None:
        facts["checksums"] = list_checksums()
    return short_hash(json.dumps(facts, sort_keys=True))
