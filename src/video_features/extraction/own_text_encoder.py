"""The text encoder of a user's model: its method `embed_texts(self, model, texts)`."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from .._utils.introspection import get_signature
from ..errors import SettingsError, pluralize, short_repr
from ..runtimes.base import Array
from ..runtimes.devices import CPU, Device
from .extractor import ExtractorCore
from .whole_video.computed_steps import tensors_to_numpy
from .whole_video.video_extractor import VideoExtractor, call_user_method, using_torch

EmbedTexts = Callable[[Any, list[str]], object]


def find_embed_texts(family: object) -> EmbedTexts | None:
    """Return a model's `embed_texts`. A method of that name with other parameters is the model's own helper."""
    method: Any = getattr(family, "embed_texts", None)
    try:
        signature = get_signature(method)
        signature.bind("model", "texts")
    except TypeError, ValueError:
        return None
    has_optional_texts = any(item.default is not item.empty for item in list(signature.parameters.values())[:2])
    return None if has_optional_texts else method  # as in the helper `embed_texts(self, texts, normalize=True)`


def uses_embed_texts(extractor: ExtractorCore) -> bool:
    if isinstance(extractor, VideoExtractor):
        return find_embed_texts(extractor.functions) is not None
    return isinstance(extractor.streams[0].load_text_encoder, OwnTextLoader)


@dataclass(frozen=True)
class OwnTextEncoder:
    """Calls `embed_texts` with a loaded model, and checks that it returns (texts, D)."""

    embed_texts: EmbedTexts
    model: Any
    device: Device

    def __call__(self, texts: Sequence[str]) -> Array:
        with using_torch(self.device, computes=True):
            result = call_user_method(self.embed_texts, self.model, list(texts))
        hints = ["return one vector of finite numbers per text, as an array or a tensor of shape (texts, D)"]
        try:
            vectors = np.array(tensors_to_numpy(result), np.float32)
        except (ValueError, TypeError, KeyError) as error:
            raise SettingsError(f"embed_texts returns {short_repr(result)}", hints=hints) from error
        if vectors.ndim != 2 or len(vectors) != len(texts):
            cause = f"embed_texts returns the shape {vectors.shape} for {pluralize(len(texts), 'text')}"
            raise SettingsError(cause, hints=hints)
        if not np.isfinite(vectors).all():
            raise SettingsError("embed_texts returns NaN or infinity", hints=hints)
        return vectors


@dataclass(frozen=True)
class OwnTextLoader:
    """A `Stream.load_text_encoder` that builds the model again, because a runtime may hold only a converted copy."""

    embed_texts: EmbedTexts
    build_model: Callable[[Path], Any]

    def __call__(self, checkpoint: Path) -> OwnTextEncoder:
        model = self.build_model(checkpoint)
        model.eval()
        return OwnTextEncoder(self.embed_texts, model, CPU)
