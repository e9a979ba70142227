"""Zero-shot classification. It runs outside the model, so that new prompts need no new conversion to OpenVINO."""

import base64
import json
import logging
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from ...runtimes.base import Array
from ...runtimes.cache_limit import TEXT_CACHE_FOLDER, cache_entry_path, evict_cache_entries, mark_used
from ...storage.caches.disk_cache import read_cache_entry, write_cache_entry

log = logging.getLogger(__name__)


def to_unit_length(vectors: Array) -> Array:
    """L2-normalize vectors (…, D). NaN and infinity propagate, so that `FiniteCheck` reports them."""
    return vectors / np.maximum(np.linalg.norm(vectors, axis=-1, keepdims=True), np.finfo(np.float32).tiny)


@dataclass(frozen=True)
class Calibration:
    """Turns the similarity between an embedding and a text into a logit: `scale * similarity + bias`.

    Attributes:
        scale: The learned inverse temperature.
        bias: Only models with a sigmoid loss (SigLIP) have a bias. The sigmoid of their logit is a probability. The
            logits of other models are meaningful only relative to other texts, through a softmax.
        is_cosine: Whether the similarity is the cosine, or else the dot product of unnormalized embeddings.
    """

    scale: float
    bias: float | None = None
    is_cosine: bool = True


@dataclass(frozen=True)
class ZeroShotHead:
    """Maps embeddings (B, D) to logits (B, texts). See `Calibration` for the other fields."""

    texts: Array  # text embeddings, float32 (texts, D)
    scale: float
    bias: float | None = None
    is_cosine: bool = True
    # A warning about the texts. It is cached with their embeddings, so that every run logs it.
    warning: str | None = None

    def __call__(self, embeddings: Array) -> Array:
        if self.is_cosine:
            similarities = to_unit_length(embeddings) @ to_unit_length(self.texts).T
        else:
            similarities = embeddings @ self.texts.T
        return self.scale * similarities + (self.bias or 0)


@dataclass(frozen=True)
class ZeroShotPrompts:
    """The text prompts that serve as the classes of zero-shot predictions."""

    texts: tuple[str, ...]
    build_head: Callable[[tuple[str, ...], Path], ZeroShotHead]  # embeds texts with a checkpoint

    def load_head(self, checkpoint: Path, model_key: str) -> ZeroShotHead:
        """Return the head, from the cache if these texts were embedded before. `model_key` identifies the model."""

        # The cache holds JSON, so the text embeddings (`head.texts`) are stored as base64 of float32.
        def build() -> dict[str, Any]:
            head = self.build_head(self.texts, checkpoint)
            return {**vars(head), "texts": base64.b64encode(head.texts.astype("<f4").tobytes()).decode()}

        fields = load_or_compute([model_key, self.texts], build)
        text_embeddings = np.frombuffer(base64.b64decode(fields.pop("texts")), "<f4").reshape(len(self.texts), -1)
        head = ZeroShotHead(text_embeddings, **fields)
        if head.warning:
            log.warning(head.warning)
        return head


def load_or_compute(key: Any, compute: Callable[[], Any]) -> Any:
    """Return a JSON value from the text encoders' disk cache, computing it if it is missing or damaged."""
    name = json.dumps(key)
    path = cache_entry_path(TEXT_CACHE_FOLDER, name)
    text = read_cache_entry(path, name)
    if text is not None:
        mark_used(path)
    else:
        text = json.dumps(compute())
        write_cache_entry(path, name, text)
        evict_cache_entries(keep=path)
    return json.loads(text)
