"""Exception classes, and helpers for error messages. A message names the cause, the place and the next step."""

import errno
import mmap
import os
import re
import sys
import threading
import unicodedata
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Literal

from .messages import AnyHint, Message, Setting, Way, to_message

# {optional library: the newest Python that it supports}. On a newer Python, our extras do not install the library.
NEWEST_PYTHONS = {"h5py": (3, 14), "ray": (3, 14)}
MAX_MESSAGE_CHARACTERS = 300  # the limit for quoting another library's error
MAX_REPR_CHARACTERS = 100
# Errors that prove that a path is missing or invalid. After any other error, such as EIO, the file may well exist.
VERDICT_ERRNOS = (errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.ENAMETOOLONG, errno.EINVAL, errno.EOVERFLOW)
OPEN_FILES_MESSAGE = "this process has too many open files: close some, or raise the limit with `ulimit -n`"
THREADS_MESSAGE = (
    "this process cannot start more threads: use fewer workers, or raise `ulimit -u` or the container's limit on PIDs"
)
MEMORY_MESSAGE = (
    "this process is out of memory: use fewer workers, or raise `ulimit -v`, `ulimit -d` or the job's limit"
)
SPARE_BYTES = 256 << 20  # more than a decoder requests at once for an 8K frame
SPARE_AUDIO_BYTES = 16 << 20
MAX_DECODER_THREADS = 16

Fault = Literal["", "video", "storage", "model"]


class VideoFeaturesError(Exception):
    """Base class of this package's errors. Messages are self-contained, and URLs in them have no credentials.

    Args:
        *given: The cause: plain text, or a `Message` if it names a setting. If `hints` are given, the cause may also be
            another error.
        hints: The next steps, which `str(error)` includes.
    """

    def __init__(self, *given: object, hints: Iterable[AnyHint] = ()) -> None:
        if hints:
            given = (to_message(given[0], hints=hints), *given[1:])
        super().__init__(*map(_redact_argument, given))


def _redact_argument(argument: object) -> object:
    if isinstance(argument, Message):
        return argument.map_text(redact_urls)
    return redact_urls(argument) if isinstance(argument, str) else argument


class UnexpectedError(VideoFeaturesError):
    """Wraps an exception from other code, such as a model. The original traceback is logged at the level DEBUG."""


class SettingsError(VideoFeaturesError, ValueError):
    """A setting, a name or a command line is invalid."""


class MissingInputError(SettingsError):
    """A list, a table or another input does not exist. Commands exit with 1, as for a missing video or folder."""


class InputRejectedError(SettingsError):
    """The user's model or transform has failed on an input. Other inputs may work."""


class MediaError(VideoFeaturesError):
    """A video or audio file cannot be opened or fully decoded."""


class NotApplicableError(MediaError):
    """An otherwise valid input lacks the video or audio stream that a feature needs."""

    HINT = "omit this input, or choose another feature from `video-features models`"  # if no feature applies


class TooShortError(MediaError):
    """An otherwise valid input is too short for one embedding. `fps` is the rate at which it was sampled."""

    def __init__(self, *given: object, hints: Iterable[AnyHint] = (), fps: float = float("nan")) -> None:
        super().__init__(*given, hints=hints)
        self.fps = fps


class ResourceLimitError(MediaError):
    """A file cannot be read because the process has run out of threads or memory. The file may be intact."""


class WeightsError(VideoFeaturesError):
    """Weights are missing, damaged, or do not match the model."""


class ServerError(VideoFeaturesError):
    """A model's server cannot be used, whichever video it is asked about. This stops a run."""


class OutputError(VideoFeaturesError):
    """Outputs cannot be read or written, or existing outputs were computed with different settings."""


class DamagedError(OutputError):
    """Output files are missing, truncated or corrupt."""

    REPAIR_HINT = (
        "to repair it, rerun the command that wrote it as `extract --verify` or `convert --verify` (verify=True)"
    )

    @classmethod
    def at(cls, where: object, cause: str) -> DamagedError:
        """Create the error for a damaged file, with instructions for repairing it."""
        return cls(Message("{}: {}", where, cause), hints=[cls.REPAIR_HINT])

    @property
    def problem(self) -> str:
        """The message without the repair instructions."""
        return str(to_message(self).cause)


class FolderConflictError(OutputError):
    """A run would put a second kind of value into a model's folder. The first of its hints has the `ways`."""

    def __init__(self, cause: object, ways: Iterable[Way] = (), *, hints: Iterable[AnyHint] = ()) -> None:
        self.ways = tuple(ways)
        alternatives = [tuple(way.hint for way in self.ways)] if self.ways else []
        super().__init__(cause, hints=[*alternatives, *hints])


class LongNameError(OutputError):
    """Output file names would exceed the file system's length limit."""


class WriteError(OutputError):
    """Writing outputs failed, for example because the disk is full."""


def missing_extra_message(subject: str | Setting, extra: str, library: str | None = None) -> str:
    """Return the message for something that needs an optional dependency. `library` is the module that is missing."""
    from ._installation import suggest_extra  # keeps `import video_features` fast

    if library in NEWEST_PYTHONS and sys.version_info[:2] > NEWEST_PYTHONS[library]:
        newest = ".".join(map(str, NEWEST_PYTHONS[library]))
        return Message(
            "{} needs {}, which has wheels only up to Python {}: reinstall with that Python and the extra [{}]",
            subject,
            library,
            newest,
            extra,
        )
    return Message("{} needs an extra, [{}]: {}", subject, extra, suggest_extra(extra))


def missing_dependency_error(feature: str, error: ImportError) -> SettingsError:
    """Return the error for a feature whose libraries are missing or broken."""
    return SettingsError(f"{feature}: its package cannot be imported ({one_line_message(error)})")


def one_line_message(error: BaseException) -> str:
    """Return an exception's message as one redacted line, or the name of its type if the message is empty.

    Another library's message is cut after 300 characters. Ours stay whole, because they end with the next step.
    """
    text = redact_urls(" ".join(str(error).split())) or type(error).__name__
    if isinstance(error, VideoFeaturesError):
        return text
    if is_open_files_error(error):
        return OPEN_FILES_MESSAGE
    return shorten(text, MAX_MESSAGE_CHARACTERS)


def describe_os_error(error: BaseException) -> str:
    """Return the system's text for an error, such as "Permission denied", without the number and the file name."""
    if is_open_files_error(error):
        return OPEN_FILES_MESSAGE
    return getattr(error, "strerror", None) or one_line_message(error)


def is_open_files_error(error: BaseException) -> bool:
    """Return whether an error, or one of its causes, means that the process has reached its limit of open files."""
    for cause in iter_causes(error):
        if isinstance(cause, OSError) and cause.errno is not None:
            return cause.errno == errno.EMFILE
        # Native libraries, such as Lance and the dynamic loader, report only the system's text.
        if not isinstance(cause, VideoFeaturesError) and os.strerror(errno.EMFILE) in str(cause):
            return True
    return False


def raise_if_out_of_resources(location: object, error: BaseException, *, is_audio: bool = False) -> None:
    """Raise ResourceLimitError if a reader's error is the machine's fault. Call this before blaming a file."""
    # Decoders report a failed allocation as invalid data, and an absurd size in a damaged file as ENOMEM. So the error
    # proves nothing about memory. A thread's stack needs memory too.
    if not _has_spare_memory(SPARE_AUDIO_BYTES if is_audio else SPARE_BYTES):
        raise ResourceLimitError(f"{location}: {MEMORY_MESSAGE}") from error
    may_lack_threads = isinstance(error, MemoryError)  # as the AV1 decoder reports it
    if _is_thread_error(error) or (may_lack_threads and not _has_spare_threads()):
        raise ResourceLimitError(f"{location}: {THREADS_MESSAGE}") from error


def _has_spare_threads() -> bool:
    release = threading.Event()
    with ThreadPoolExecutor(MAX_DECODER_THREADS) as pool:
        try:
            for _ in range(MAX_DECODER_THREADS):
                pool.submit(release.wait)
        except RuntimeError:
            return False
        finally:
            release.set()
    return True


def _has_spare_memory(size: int = SPARE_BYTES) -> bool:
    try:
        mmap.mmap(-1, size, access=mmap.ACCESS_COPY).close()  # reserves the pages without touching them
    except OSError as error:
        return error.errno != errno.ENOMEM
    return True


def _is_thread_error(error: BaseException) -> bool:
    if isinstance(error, BlockingIOError) and type(error).__module__ == "av.error":
        # PyAV names the function or the file. With a file, EAGAIN means that the demuxer has lost its sync.
        return not error.filename or error.filename.startswith("avcodec_open2")
    return isinstance(error, RuntimeError) and str(error) == "can't start new thread"


def shorten(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[:length]} …"


def iter_causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an exception and its chain of causes, outermost first."""
    seen = set()
    while error is not None and id(error) not in seen:
        yield error
        seen.add(id(error))
        error = error.__cause__ or error.__context__


def is_access_error(error: BaseException) -> bool:
    """Return whether an error, such as EACCES, EIO or ESTALE, only blocked access to a file that may be intact."""
    if is_open_files_error(error) or isinstance(error, ResourceLimitError):
        return True
    for cause in iter_causes(error):
        if isinstance(cause, PermissionError):
            return True
        # Stop at the outermost OSError, because its own causes may concern another file.
        if isinstance(cause, OSError) and cause.errno is not None:
            return cause.errno not in VERDICT_ERRNOS
    return False


def classify_fault(error: BaseException) -> Fault:
    """Return what probably caused a video to fail: "model", "storage" or "video".

    "video" means that the file or its settings are at fault, so trying again on another worker would not help.
    """
    causes = list(iter_causes(error))
    model_errors = MemoryError, ResourceLimitError, FloatingPointError, InputRejectedError
    if any(isinstance(cause, model_errors) for cause in causes):
        return "model"
    if any(isinstance(cause, (OSError, WriteError)) for cause in causes):
        return "storage"
    return "video" if isinstance(error, (MediaError, OutputError, SettingsError)) else "model"


def format_exception(error: BaseException) -> str:
    """Return the error type and the message as one line: `ValueError: …`."""
    return f"{type(error).__name__}: {one_line_message(error)}"


def error_message(error: BaseException) -> Message:
    """Return the message of one of this package's errors, or the type and message of any other."""
    if isinstance(error, VideoFeaturesError):
        return to_message(error)
    hints = getattr(error, "vf_hints", ())
    if not hints and isinstance(error, MemoryError):
        hints = [MEMORY_MESSAGE]
    elif _is_thread_error(error):
        hints = [THREADS_MESSAGE if _has_spare_memory() else MEMORY_MESSAGE]
    return to_message(format_exception(error), hints=hints)


def attach_hint(error: BaseException, hint: AnyHint) -> None:
    """Add a next step to another library's error, which keeps its type. `error_message` and tracebacks show it."""
    hints = vars(error).setdefault("vf_hints", [])
    if hint not in hints:
        hints.append(hint)
        error.add_note(str(Message("{}", hint)))


def failure_reason(error: BaseException, location: str) -> str:
    """Return why a video failed, as one line that starts with the video's location."""
    reason = error_message(error)
    prefix = next((text for text in (location, escape_unprintable(location)) if reason.startswith(text)), "")
    rest = reason.without_prefix(prefix).map_text(_join_lines)
    separator = "" if prefix else ": "  # if the reason started with the location, `rest` starts with a separator
    return Message("{}{}{}", location, separator, rest).map_text(escape_unprintable)


def _join_lines(text: str) -> str:
    return re.sub(r"\n\s*", " ", text)


def strip_location(reason: str, location: str) -> Message:
    """Remove the video's location from the start of a message that `failure_reason` returned."""
    return to_message(reason).without_prefix(escape_unprintable(location)).without_prefix(":").without_prefix(" ")


def redact_urls(text: str) -> str:
    """Remove credentials, session IDs, queries and fragments from all URLs in a text.

    `https://me:password@host/v.mp4?X-Amz-Signature=…#t=3` becomes `https://host/v.mp4`. Object storage URLs (`s3://`)
    lose only `user:password@` and `?name=value`, because object names may contain `#` and `?`, and `name@` may name an
    Azure container.
    """
    if ":" not in text:  # fast path for plain paths
        return text
    text = URL_IN_TEXT.sub(_redact_match, text)
    return PATH_IN_TEXT.sub(lambda match: remove_session(match[1]), text)


def redact_location(location: str) -> str:
    """Like `redact_urls`, for a string that is a single path or URL, which may contain spaces."""
    if ":/" not in location:  # a plain path, of which there may be millions
        return location
    match = FULL_URL.fullmatch(location)
    if match:
        scheme, rest = match.groups()
        location = scheme + _redact_url(scheme, rest)
    return redact_urls(location)


# pathlib turns `https://` into `https:/`. URLs may be chained: `zip://a.mp4::https://host/b.zip`.
URL_START = r"(https?:/{1,2}|[A-Za-z][A-Za-z0-9+.-]+://)"
FULL_URL = re.compile(f"{URL_START}(.*)", re.IGNORECASE | re.DOTALL)
URL_IN_TEXT = re.compile(rf"{URL_START}((?:(?!::\w+://)[^\s\"<>])+)", re.IGNORECASE)
PATH_IN_TEXT = re.compile(r"(\burl: /[^\s?]*)(\?\S*)?")  # as in urllib3's messages
# A path parameter that carries a session, as in `a.mp4;jsessionid=1F3A`. Others, as in `lr;v=2/a.mp4`, name the file.
SESSION_PARAMETER = re.compile(
    r";(?:[\w.$-]*(?:sess(?:ion)?[_-]?id\w*|session|token)|sid|cfid)=[^;/?#]*", re.IGNORECASE
)
OBJECT_STORAGE_QUERY = re.compile(r"\?(…|[\w.~%-]+=).*", re.DOTALL)


def remove_session(url: str) -> str:
    """Remove the path parameters that carry a session from an HTTP URL, or from its path."""
    return SESSION_PARAMETER.sub("", url) if ";" in url else url


def _redact_match(match: re.Match[str]) -> str:
    scheme, rest = match.groups()
    url = rest.rstrip(".,;:)]}'")  # trailing punctuation belongs to the sentence
    return f"{scheme}{_redact_url(scheme, url)}{rest[len(url) :]}"


def _redact_url(scheme: str, rest: str) -> str:
    """Return the part of a URL after its scheme, without credentials, query and (for HTTP) session and fragment."""
    if scheme.lower().startswith("http"):
        without_credentials = re.sub(r"^([^/?#@]*:[^/]*|[^/?#]*)@", "", rest)
        return remove_session(re.split("[?#]", without_credentials, maxsplit=1)[0])
    without_credentials = re.sub(r"^[^/?#@]*:[^/]*@", "", rest)
    return OBJECT_STORAGE_QUERY.sub("", without_credentials)


def escape_unprintable(text: str) -> str:
    """Escape characters that would break a line, or hide or reorder text, such as those in a hostile file name.

    A newline becomes `\\n`, an invalid UTF-8 byte `\\udcff`, and a right-to-left override `\\u202e`. Letters of all
    scripts and emoji are kept.
    """
    if text.isprintable():
        return text
    return "".join(
        character if _is_printable(text, index) else character.encode("unicode_escape").decode()
        for index, character in enumerate(text)
    )


UNPRINTABLE_CATEGORIES = {"Cc", "Cs", "Zl", "Zp"}  # control characters, surrogates, line and paragraph separators
FORMAT_CATEGORY = "Cf"  # mostly invisible: bidirectional marks, zero-width spaces, soft hyphens
VISIBLE_FORMAT = re.compile("[\u0600-\u0605\u06dd\u070f\u0890\u0891\u08e2\U000110bd\U000110cd\U00013430-\U0001343f]")
JOINERS = "\u200c\u200d"
FLAG = "\U0001f3f4"  # an emoji that invisible tags turn into the flag of a region, such as Scotland
FLAG_TAGS = "".join(map(chr, range(0xE0020, 0xE0080)))


def _is_printable(text: str, index: int) -> bool:
    character = text[index]
    category = unicodedata.category(character)
    if category != FORMAT_CATEGORY:
        return category not in UNPRINTABLE_CATEGORIES
    if character in JOINERS:  # legitimate within a word or an emoji sequence
        return _is_joinable(text[index - 1 : index]) and _is_joinable(text[index + 1 : index + 2])
    if character in FLAG_TAGS:
        return text[:index].rstrip(FLAG_TAGS).endswith(FLAG)
    return bool(VISIBLE_FORMAT.match(character))


def _is_joinable(character: str) -> bool:
    """Return whether a character is a non-ASCII letter, mark or symbol, whose shape a joiner can change."""
    return bool(character) and not character.isascii() and unicodedata.category(character)[0] in "LMS"


def short_repr(value: object) -> str:
    """Return a `repr` of at most about 100 characters, for error messages."""
    try:
        text = repr(value)
    except ValueError:  # Python refuses to format integers with thousands of digits
        return f"a {type(value).__name__} that is too long to show"
    return shorten(text, MAX_REPR_CHARACTERS)


def failure_category(reason: str, location: str) -> Message:
    """Mask the video-specific parts of a failure reason (paths, indices, quantities), to group failures."""
    return strip_location(reason, location).map_text(_mask_details)


def _mask_details(text: str) -> str:
    text = re.sub(r"[^\s();,]*/[^\s();,]*", "…", text)
    text = re.sub(r"\b(row|embedding|step) \d+", r"\1 …", text)
    text = re.sub(r"\b(rows|embeddings|steps) \d+(, \d+)*", r"\1 …", text)
    return re.sub(r"\d[\d:., -]*(?= (s|bytes|(frame|row|embedding|(time )?step)s?|UTC)\b)", "…", text)


def pluralize(number: int, noun: str) -> str:
    """Return `1 frame` or `2 frames`."""
    return f"{number} {noun}{'' if number == 1 else 's'}"
