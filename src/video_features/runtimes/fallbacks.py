"""Reports that an optimization has failed: as a fallback to PyTorch, which `doctor` records, or in the error."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from typing import Any, ParamSpec, TypedDict

from ..errors import VideoFeaturesError, attach_hint
from ..messages import Hint
from .devices import is_out_of_memory

log = logging.getLogger(__name__)

P = ParamSpec("P")

_recordings: dict[object, list[str]] = {}


class ConversionError(Exception):
    """A library's preprocessing or tokenizer has no equivalent that runs without PyTorch."""


class Conversion(TypedDict):
    """The outcome of a conversion as JSON, for the disk cache. Read it with `unwrap_conversion`."""

    fields: dict[str, Any]
    error: str | None


def cacheable_conversion[**P](convert: Callable[P, dict[str, Any]]) -> Callable[P, Conversion]:
    """Wrap a function so that it returns a `Conversion`, which holds either its result or its ConversionError.

    A failure can then be cached on disk like a result, so that later runs do not repeat the attempt.
    """

    @wraps(convert)
    def record(*arguments: P.args, **options: P.kwargs) -> Conversion:
        try:
            return {"fields": convert(*arguments, **options), "error": None}
        except ConversionError as error:
            return {"fields": {}, "error": str(error)}

    return record


def unwrap_conversion(conversion: Conversion) -> dict[str, Any]:
    """Return the result of a conversion, or raise its ConversionError."""
    if conversion["error"] is not None:
        raise ConversionError(conversion["error"])
    return conversion["fields"]


def report_fallback(message: str) -> None:
    """Warn about a fallback. The message names the step, the reason, and what runs instead."""
    log.warning("%s", message)
    for messages in list(_recordings.values()):
        messages.append(message)


@contextmanager
def suggest_plain_pytorch() -> Iterator[None]:
    """If the block fails, name the setting that turns off the GPU optimizations, which may be the cause."""
    try:
        yield
    except Exception as error:
        if not isinstance(error, VideoFeaturesError) and not is_out_of_memory(error):
            attach_hint(error, Hint("to rule out the GPU optimizations, use {runtime}", runtime="torch"))
        raise


@contextmanager
def record_fallbacks() -> Iterator[list[str]]:
    """Collect the messages that any thread reports inside the block."""
    token = object()
    _recordings[token] = []
    try:
        yield _recordings[token]
    finally:
        del _recordings[token]
