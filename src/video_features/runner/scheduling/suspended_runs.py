"""Lets a run take over the videos of a suspended run of its own thread, which it would otherwise wait for forever.

A run is suspended between two outcomes. It stays so after `next(run)`, or if a notebook keeps the traceback of an error
in the loop over the outcomes.
"""

import threading
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing
from pathlib import Path

from ..._utils.process import on_fork
from ...results import Outcome
from ...storage.locks.claims import ClaimManager

Outcomes = Generator[Outcome]

_suspended: dict[Outcomes, tuple[threading.Thread, ClaimManager]] = {}

on_fork(in_child=_suspended.clear)


def allow_takeover(outcomes: Outcomes, claims: ClaimManager) -> Iterator[Outcome]:
    """Yield the outcomes of a run. Raises RuntimeError if the run is resumed after `take_over` has stopped it."""
    with closing(outcomes):
        for outcome in outcomes:
            _suspended[outcomes] = threading.current_thread(), claims
            try:
                yield outcome
            finally:
                was_stopped = _suspended.pop(outcomes, None) is None
            if was_stopped:
                raise RuntimeError(
                    "this run was stopped, because another run took over its videos; "
                    "call extract(…) again, which skips finished outputs"
                )


def has_suspended_runs() -> bool:
    return bool(_suspended)


def take_over(claim_files: Iterable[Path]) -> None:
    """Stop this thread's suspended runs that hold any of these claims. Stopping a run releases all of its claims."""
    for file in claim_files:
        for outcomes, (thread, claims) in _suspended.copy().items():
            if thread is threading.current_thread() and claims.owns(file):
                _suspended.pop(outcomes, None)
                outcomes.close()
