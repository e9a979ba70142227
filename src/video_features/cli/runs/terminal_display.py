"""What a run shows in a terminal in place of a line per video and per step."""

import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from ..._utils.logs import PACKAGE, get_record_message, is_verbose
from ..._utils.text_tables import get_terminal_columns
from ..error_handling import sanitize_message

if TYPE_CHECKING:
    from ...runner.progress import ProgressObserver

# At the level INFO, these modules only log what a run is doing at the moment, such as loading or converting a model.
STEP_MODULES = (
    "extraction.probing.device_check",
    "outputs.datasets.packer",
    "runner.engines.process_executor",
    "runner.video_processor",
    "runtimes.openvino",
    "runtimes.openvino_cache",
    "weights.http_download",
    "weights.hub_download",
    "weights.shards",
)


def is_brief() -> bool:
    """Return whether the progress line replaces the lines per video: in a terminal, unless `--verbose` is given."""
    return get_terminal_columns(sys.stderr) is not None and not is_verbose()


@contextmanager
def showing_steps(began: float) -> Iterator[ProgressObserver]:
    """Within the block, show the run's steps in the progress line, and print all other log messages above it."""
    from tqdm.contrib.logging import logging_redirect_tqdm  # keeps --help fast

    from ...runner.progress import ProgressObserver

    observer = ProgressObserver(None, began)

    def divert_step(record: logging.LogRecord) -> bool:
        if record.levelno != logging.INFO:
            return True
        observer.show_step(sanitize_message(get_record_message(record)))
        return False

    loggers = [logging.getLogger(f"{PACKAGE}.{module}") for module in STEP_MODULES]
    for logger in loggers:
        logger.addFilter(divert_step)
    try:
        with logging_redirect_tqdm():
            yield observer
    finally:
        for logger in loggers:
            logger.removeFilter(divert_step)
        observer.close()
