"""Reports when this process is converting a model to OpenVINO, or advances within a very long forward pass.

A conversion is not part of any video. Whoever supervises a worker therefore pauses its time limits meanwhile, and
restarts it without OpenVINO if it dies or hangs.
"""

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

MAX_CONVERSION_SECONDS = 900.0  # after this time, a conversion is assumed to hang
MIN_REPORT_SECONDS = 0.1  # a model may advance thousands of times per second


@dataclass(frozen=True)
class ConversionStarted:
    """A model is being converted, here or in a process that this one waits for. If `is_cached`, it is only compiled."""

    model: str
    is_cached: bool


@dataclass(frozen=True)
class ConversionEnded:
    seconds: float


@dataclass(frozen=True)
class PassAdvanced:
    """The model has finished a pass, or a step of a very long pass, so it does not hang."""


ConversionEvent = ConversionStarted | ConversionEnded

_listener: Callable[[ConversionEvent | PassAdvanced], object] | None = None
_advanced_at = -math.inf
_is_converting = False
_is_openvino_disabled = False


def set_conversion_listener(listener: Callable[[ConversionEvent | PassAdvanced], object]) -> None:
    global _listener
    _listener = listener


@contextmanager
def reporting_conversion(model: str, *, is_cached: bool) -> Iterator[None]:
    """Report the block as a conversion. The caller must hold a lock, so that conversions do not overlap."""
    started_at = time.monotonic()
    _report(ConversionStarted(model, is_cached))
    try:
        yield
    finally:
        _report(ConversionEnded(time.monotonic() - started_at))


def _report(event: ConversionEvent) -> None:
    global _is_converting
    _is_converting = isinstance(event, ConversionStarted)
    if _listener is not None:
        _listener(event)


def report_pass_advanced() -> None:
    global _advanced_at
    if time.monotonic() - _advanced_at < MIN_REPORT_SECONDS:
        return
    _advanced_at = time.monotonic()
    if _listener is not None:
        _listener(PassAdvanced())


def get_last_advance() -> float:
    """Return the `time.monotonic()` at which a model of this process has last advanced."""
    return _advanced_at


def is_converting() -> bool:
    return _is_converting


def disable_openvino() -> None:
    """Run all models of this worker process in PyTorch."""
    global _is_openvino_disabled
    _is_openvino_disabled = True


def is_openvino_disabled() -> bool:
    return _is_openvino_disabled
