"""`AlgorithmStream`: an output that is computed without a model."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NoReturn, Protocol

from ..weights import Weights
from .stream import Stream
from .time_steps import TimedEmbedding


class Chain(Protocol):
    """Computes one stream for one time range. See `StreamChain`, which does so with models."""

    def push(self, items: Sequence[Any], /) -> Iterable[TimedEmbedding]: ...
    def end(self, items: Sequence[Any], /) -> Iterable[TimedEmbedding]: ...
    @property
    def is_ready(self) -> bool: ...
    def drain(self) -> Iterable[TimedEmbedding]: ...
    def cancel(self) -> None: ...


def _no_model(checkpoint: Path) -> NoReturn:
    raise TypeError("an AlgorithmStream has no model")


@dataclass(frozen=True, kw_only=True, eq=False)
class AlgorithmStream(Stream):
    """A stream without weights or a runtime, with one time step per item.

    Attributes:
        create_chain: Takes the stream and the sampler of a time range, and returns what computes its time steps.
    """

    create_chain: Callable[[Stream, Any], Chain]
    weights: Weights = field(default_factory=Weights)
    build_network: Callable[[Path], Any] = _no_model

    def chain(self) -> list[Stream]:
        """Return no streams, as there is no model to download, load or record."""
        return []
