"""Writes standard JSON, which parsers in other languages accept."""

import json
import math
from typing import Any


def dump_json(value: Any, **options: Any) -> str:
    """Like `json.dumps`, but NaN and infinity, which JSON lacks, become null."""
    return json.dumps(_replace_non_finite(value), **options)


def _replace_non_finite(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _replace_non_finite(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_replace_non_finite(item) for item in value]
    if isinstance(value, float) and not math.isfinite(value):
        return None
    return value
