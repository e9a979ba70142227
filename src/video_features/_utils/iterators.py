"""Hands lazy outcomes to the caller, with a warning if they are discarded without iterating."""

from __future__ import annotations

import warnings
import weakref
from collections.abc import Generator, Iterator
from typing import TypeVar

from .hints import make_plain

T = TypeVar("T")


def warn_if_unconsumed(items: Iterator[T], name: str) -> Iterator[T]:
    """Yield outcomes with plain texts. Discarding them unstarted emits a RuntimeWarning about the function `name`."""

    def iterate() -> Iterator[T]:
        finalizer.detach()
        try:
            for outcome in items:
                make_plain(outcome, "reason", "warnings")
                yield outcome
                del outcome  # its features may be large
        finally:
            if isinstance(items, Generator):
                items.close()

    wrapped = iterate()
    finalizer = weakref.finalize(wrapped, _warn, name)
    return wrapped


def _warn(name: str) -> None:
    message = f"{name}(…) is lazy and was never iterated, so it did nothing: write `for outcome in {name}(…):`"
    warnings.warn(message, RuntimeWarning, stacklevel=3)  # the line that discarded the iterator
