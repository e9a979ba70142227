"""Helpers that log a warning only once, and that silence the warnings of other libraries."""

import logging
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache

from .._installation import explain_unsupported, get_module_name, read_supported_ranges
from ..errors import iter_causes
from ..messages import to_message

log = logging.getLogger(__name__)

CONSEQUENCES = {  # of an unsupported version
    "av": "frames, timestamps and audio may differ with this PyAV",
    "starlette": "seeking in videos may not work",
}


@cache
def log_once(text: str) -> None:
    log.warning(text)


def warn_if_unsupported(package: str, consequence: str = "") -> None:
    advice = explain_unsupported(package)
    if advice is not None:
        log_once(
            to_message(consequence or CONSEQUENCES.get(package, "a library's version is not tested"), hints=[advice])
        )


def warn_about_unsupported_libraries(error: BaseException | None = None) -> None:
    """Warn once about each imported library outside its range, including any whose import has raised `error`."""
    failed = set()
    for cause in iter_causes(error):
        for frame, _ in traceback.walk_tb(cause.__traceback__):
            if frame.f_code.co_name == "<module>":
                failed.add(str(frame.f_globals.get("__name__")).partition(".")[0])
    with suppress(OSError):  # such as too many open files, which the caller reports
        for package in read_supported_ranges():
            module = get_module_name(package)
            if module is not None and (module in sys.modules or module.partition(".")[0] in failed):
                warn_if_unsupported(package)


@contextmanager
def only_errors_logged(*names: str) -> Iterator[None]:
    """Set the named loggers to the level ERROR within the block. Not thread-safe: the caller must hold a lock."""
    levels = {name: logging.getLogger(name).level for name in names}
    for name in names:
        logging.getLogger(name).setLevel(logging.ERROR)
    try:
        yield
    finally:
        for name, level in levels.items():
            logging.getLogger(name).setLevel(level)
