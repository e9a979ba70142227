"""Lets tests that give a model the same input share one forward pass."""

import hashlib
from collections.abc import Callable
from typing import Any

from video_features.runtimes.base import iter_leaves


def memoize_by_input(method: Callable[[Any, Any], Any]) -> Callable[[Any, Any], Any]:
    """Cache a model's method by the values of its input. All instances must have the same weights, and be on a CPU."""
    outputs: dict[str, Any] = {}

    def memoized(model: Any, batch: Any) -> Any:
        key = str([(leaf.shape, hashlib.sha256(leaf.numpy().tobytes()).digest()) for leaf in iter_leaves(batch)])
        if key not in outputs:
            outputs[key] = method(model, batch)
        return outputs[key]

    return memoized
