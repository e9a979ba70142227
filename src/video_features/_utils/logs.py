"""Debug logging, and the logging setup that the commands and their worker processes share."""

import logging
import os
import re
import threading
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from types import TracebackType

from ..errors import escape_unprintable, format_exception, redact_urls
from ..messages import join_messages, to_message

PACKAGE = __name__.partition(".")[0]
SILENT_WAIT_SECONDS = 3.0
VERBOSE_FLAGS = ("-v", "--verbose")
# HTTP clients also quote pieces of a URL, which `redact_urls` cannot recognize: `/a.mp4?token=…`, `password@host`.
URL_SECRETS = re.compile(r"""[?;][\w.~%-]+=[^\s'"]*|[^\s'"/@]+@(?=[\w\[])""")


def is_verbose() -> bool:
    return logging.getLogger(PACKAGE).isEnabledFor(logging.DEBUG)


def quiet_pytorch_unless_verbose(arguments: Sequence[str]) -> None:
    """Hide the warnings of PyTorch's C++ log, such as its allocator's line for each batch that we retry in halves.

    PyTorch reads the variable when it is imported, so a command calls this first. Its workers inherit the variable.
    """
    if not any(flag in arguments for flag in VERBOSE_FLAGS):
        os.environ.setdefault("TORCH_CPP_LOG_LEVEL", "ERROR")


def get_record_message(record: logging.LogRecord) -> str:
    """Like `record.getMessage()`, but keeps the hints of any `Message` or error in the record or its `%s` arguments."""
    if not record.args:
        return to_message(record.msg)
    template = str(record.msg)
    has_only_strings = template.count("%") == template.count("%s") == len(record.args)
    if not has_only_strings or not isinstance(record.args, tuple):
        return record.getMessage()
    # Substitute the arguments by hand, because `%` would turn them into plain strings without hints.
    first, *literals = template.split("%s")
    pieces = [first]
    for argument, literal in zip(record.args, literals, strict=True):
        pieces += [to_message(argument), literal]
    return join_messages("", pieces)


def log_traceback(log: logging.Logger, title: str, error: BaseException) -> None:
    """Log an error's traceback at the level DEBUG, without the passwords and tokens that `exc_info` would show."""
    if (error.__traceback__ or error.__cause__) and log.isEnabledFor(logging.DEBUG):
        text = URL_SECRETS.sub("", redact_urls("".join(traceback.format_exception(error))))
        log.debug("%s:\n%s", escape_unprintable(title), text.rstrip())


class log_and_ignore:  # lowercase, like `contextlib.suppress`
    """Like `contextlib.suppress(errors)`, but logs `message % arguments` and the error at the level DEBUG."""

    def __init__(
        self,
        errors: type[Exception] | tuple[type[Exception], ...],
        log: logging.Logger,
        message: str,
        *arguments: object,
    ) -> None:
        self._errors = errors
        self._log = log
        self._message = message
        self._arguments = arguments

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> bool:
        if not isinstance(error, self._errors):
            return False
        text = f"{self._message % self._arguments} ({format_exception(error)})"
        self._log.debug("%s", escape_unprintable(URL_SECRETS.sub("", redact_urls(text))))
        return True


@contextmanager
def warn_if_slow(log: logging.Logger, message: str) -> Iterator[None]:
    """Log a warning as soon as the block has run for `SILENT_WAIT_SECONDS`. Use it around waits that may never end."""
    timer = threading.Timer(SILENT_WAIT_SECONDS, log.warning, [escape_unprintable(message)])
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()


class _OnceToRoot(logging.Handler):
    """Hands each distinct message to the root logger's handlers once."""

    def __init__(self) -> None:
        super().__init__()
        self._seen: set[str] = set()

    def emit(self, record: logging.LogRecord) -> None:
        if record.getMessage() not in self._seen:
            self._seen.add(record.getMessage())
            logging.getLogger().handle(record)


def route_hub_logs() -> None:
    """Log each warning of huggingface_hub once, through our handlers. Never call this in the user's own process.

    By default, each warning appears twice: the library prints it and also propagates it to the root logger. Warnings
    are common, because the Hub sends one to every process that has no access token.
    """
    logger = logging.getLogger("huggingface_hub")
    logger.handlers = [_OnceToRoot()]
    logger.propagate = False
    # Keep the library from adding its own handler when it is imported later.
    logger.addHandler = lambda hdlr: None  # type: ignore[method-assign]
