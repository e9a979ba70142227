"""Renders the messages of `messages.py` for the running command.

Some settings have two names, such as `fps` and `extraction_fps`. A message uses the name that the user wrote, or else
the name that the help shows.
"""

import functools
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, cast

from ..errors import VideoFeaturesError
from ..messages import ALIASES, Hint, Message, Setting, shell_quote, to_message
from .log_once import warn_about_unsupported_libraries
from .option_names import ALL_ALIASES, find_spellings


@dataclass(frozen=True)
class CommandOptions:
    """Formats settings as the command-line options of one command, such as `--video-root`."""

    options: frozenset[str] | None  # the options that the command has; None allows every option
    spellings: Mapping[str, str] = field(default_factory=dict)  # {setting: the name that the user wrote}
    words: Sequence[str] = field(default=(), compare=False)  # the arguments, as they were typed

    def spell(self, setting: Setting) -> str | None:
        """Return `--tail pad`, `--overwrite` or `--no-audio`, or None if the command has no such option."""
        option = self._find_option(setting)
        if option is None:
            return None
        if setting.value is None or isinstance(setting.value, bool):
            return shell_quote(option)
        return shell_quote(option, str(setting.value))

    def _find_option(self, setting: Setting) -> str | None:
        prefix, dot, name = setting.name.rpartition(".")
        dashes = "--no-" if setting.value is False else "--"
        name_in_help = ALL_ALIASES.get(name, name)
        for spelling in (self.spellings.get(name, name_in_help), name_in_help, name):
            option = f"{dashes}{prefix}{dot}{spelling.replace('_', '-')}"
            if self.options is None or option in self.options:
                return option
        return None


@dataclass(frozen=True)
class ConfigKeys:
    """Formats settings as the keys of config files: `fps`, unless the user wrote `extraction_fps`."""

    spellings: Mapping[str, str] = field(default_factory=dict)

    def spell(self, setting: Setting) -> str:
        return setting.as_keyword({**ALIASES, **self.spellings})


@dataclass(frozen=True)
class KeyValueArguments:
    """Formats settings as the arguments of `main.py`, quoted for the shell: `tail=pad` or `weights.rgb=a.pt`."""

    spellings: Mapping[str, str] = field(default_factory=dict)
    words: Sequence[str] = field(default=(), compare=False)  # the arguments, as they were typed

    def spell(self, setting: Setting) -> str:
        key = Setting(setting.name).as_keyword(self.spellings)
        if setting.value is None:
            return key
        value = str(setting.value).lower() if isinstance(setting.value, bool) else setting.value
        return shell_quote(f"{key}={value}")


Interface = CommandOptions | ConfigKeys | KeyValueArguments
EXTRACT = CommandOptions(None)  # `extract` has an option for every setting, including plug-ins' settings
_running: Interface | None = None  # a global and not a ContextVar, so that the command's other threads see it


@contextmanager
def running_command(options: Interface) -> Iterator[None]:
    """Within the block, make `render` show settings as a command's options instead of as Python keywords."""
    global _running
    previous, _running = _running, options
    try:
        yield
    finally:
        _running = previous


def render(source: str | BaseException, command: Interface | None = None) -> str:
    """Return the text of a message or error, with settings shown as options of `command` or the running command."""
    command = command or _running
    if command is None:
        return str(source)
    return to_message(source).spell(command.spell)


def names_keywords_as_written[Function: Callable[..., Any]](function: Function) -> Function:
    """Decorate a function so that its errors name each setting as the caller did: `fps` or `extraction_fps`."""

    @functools.wraps(function)
    def call(*arguments: Any, **keywords: Any) -> Any:
        try:
            return function(*arguments, **keywords)
        except VideoFeaturesError as error:
            if len(error.args) == 1 and isinstance(error.args[0], Message):
                error.args = (_respell(error.args[0], find_keyword_spellings(keywords)),)
            raise

    return cast(Function, call)


@contextmanager
def naming_unsupported_libraries() -> Iterator[None]:
    """After the block, warn about the imported libraries that are outside their ranges."""
    try:
        yield
    except Exception as error:
        warn_about_unsupported_libraries(error)
        raise
    finally:
        warn_about_unsupported_libraries()


def names_unsupported_libraries[Function: Callable[..., Any]](function: Function) -> Function:
    """Run a public function within `naming_unsupported_libraries`."""

    @functools.wraps(function)
    def call(*arguments: Any, **keywords: Any) -> Any:
        with naming_unsupported_libraries():
            return function(*arguments, **keywords)

    return cast(Function, call)


def find_keyword_spellings(keywords: Mapping[str, Any]) -> dict[str, str]:
    """Return {setting: the name to show in messages}, preferring the names that the caller used in `keywords`."""
    written = list(keywords)
    for value in keywords.values():
        if isinstance(value, Mapping):  # the settings of one feature
            written += map(str, value)
    return ALIASES | find_spellings(written)


def _respell(message: Message, spellings: Mapping[str, str]) -> Message:
    return Message.from_parts(message.parts, message.hints, lambda setting: setting.as_keyword(spellings))


def make_plain(result: object, *names: str, spellings: Mapping[str, str] = ALIASES) -> None:
    """Convert the `Message` objects in the named attributes of `result` to plain strings, in place.

    Does nothing on the command line, where the messages still have to be rendered with option names.

    Python users save results with libraries that reject a subclass of `str`, such as PyYAML and `torch.load`.
    """
    if _running is None:
        for name in names:
            object.__setattr__(result, name, _to_plain(getattr(result, name), spellings))  # results are frozen


def _to_plain(value: Any, spellings: Mapping[str, str]) -> Any:
    if isinstance(value, dict):
        return type(value)({_to_plain(key, spellings): _to_plain(item, spellings) for key, item in value.items()})
    if isinstance(value, (list, tuple)):
        return type(value)(_to_plain(item, spellings) for item in value)
    if isinstance(value, Message):
        value = _respell(value, spellings)
    return str(value) if isinstance(value, str) else value


def get_running_command() -> Interface | None:
    return _running


def is_command_running() -> bool:
    """Return whether messages are for the command line, where a Python function is no remedy."""
    return _running is not None


def can_follow(hint: Hint) -> bool:
    """Return whether the running command has the options that a hint suggests. Always True in the Python API."""
    return _running is None or hint.can_follow(_running.spell)
