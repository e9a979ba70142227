"""Keeps the vision encoder's latest outputs, so that a clip's frames are encoded once for all prompts about them."""

import copy
import functools
import hashlib
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from ..._utils.introspection import get_signature

# Through these methods, the chat models of transformers run their vision encoder and its projection.
ENCODER_METHODS = ("get_image_features", "get_video_features")
DECODER_KEYWORDS = ("use_cache",)  # some models pass these on to the encoder, which ignores them
# `caption` and `ask` take turns, so few clips need to be kept. Eight frames take 27 MB in SmolVLM.
MAX_BYTES = 128 * 10**6
MAX_ENTRIES = 16


class _Entry(NamedTuple):
    output: Any
    num_bytes: int


class EncoderCache:
    """The outputs of one model's encoder, by the exact values of its arguments. The latest one is always kept."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}  # the oldest first
        self._is_encoding = False

    @contextmanager
    def attach(self, model: nn.Module) -> Iterator[None]:
        """Serve the calls of this one model from the cache. A model without the usual methods runs as it is."""
        names = [name for name in ENCODER_METHODS if hasattr(model, name)]
        for name in names:
            setattr(model, name, self._wrap(getattr(model, name)))
        try:
            yield
        except BaseException:  # such as a lack of memory
            self.clear()
            raise
        finally:
            for name in names:
                delattr(model, name)

    def clear(self) -> None:
        self._entries.clear()

    def _wrap(self, encode: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(encode)  # `generate` chooses the arguments by the signature
        def encode_once(*arguments: Any, **keywords: Any) -> Any:
            if self._is_encoding:  # Qwen's method for videos calls its method for images
                return encode(*arguments, **keywords)
            bound = get_signature(encode).bind(*arguments, **keywords)
            bound.apply_defaults()
            key = _describe([encode.__name__, bound.arguments])
            if key in self._entries:
                return copy.deepcopy(self._entries[key].output)  # the model may change its inputs in place
            self._is_encoding = True
            try:
                output = encode(*arguments, **keywords)
            finally:
                self._is_encoding = False
            self._add(key, copy.deepcopy(output))
            return output

        return encode_once

    def _add(self, key: str, output: Any) -> None:
        self._entries[key] = _Entry(output, _count_bytes(output))
        while len(self._entries) > 1 and self._is_too_large():
            del self._entries[next(iter(self._entries))]

    def _is_too_large(self) -> bool:
        return len(self._entries) > MAX_ENTRIES or sum(entry.num_bytes for entry in self._entries.values()) > MAX_BYTES


def _describe(value: Any) -> str:
    """Return a text that is equal only for equal arguments. A keyword whose value is None counts as absent."""
    if isinstance(value, Tensor):
        data = value.detach().cpu().contiguous().flatten().view(torch.uint8).numpy()
        return f"{value.dtype} {tuple(value.shape)} {hashlib.sha256(data.data).hexdigest()}"
    if isinstance(value, Mapping):
        names = [name for name in sorted(value) if value[name] is not None and name not in DECODER_KEYWORDS]
        return repr({name: _describe(value[name]) for name in names})
    if isinstance(value, list | tuple):
        return repr([_describe(item) for item in value])
    if value is None or isinstance(value, str | int | float):
        return repr(value)
    return uuid.uuid4().hex  # the value of any other object is unknown, so it equals nothing


def _count_bytes(value: Any) -> int:
    if isinstance(value, Tensor):
        return value.nbytes
    if isinstance(value, Mapping):  # such as a `ModelOutput`
        return sum(map(_count_bytes, value.values()))
    if isinstance(value, list | tuple):
        return sum(map(_count_bytes, value))
    return 0
