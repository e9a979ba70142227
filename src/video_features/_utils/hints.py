"""Renders the messages of `messages.py` for the running command, and quotes suggested commands for the shell.

A setting that has several names is called as the user wrote it, and otherwise as that interface's help lists it.
"""

from __future__ import annotations

import functools
import re
import shlex
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from ..errors import VideoFeaturesError
from ..messages import ALIASES, Hint, Message, Setting, to_message
from .option_names import find_spellings

Function = TypeVar("Function", bound=Callable[..., Any])


@dataclass(frozen=True)
class CommandOptions:
    """The options that a command's messages may name, such as `--video-root`. None allows every option."""

    options: frozenset[str] | None
    spellings: Mapping[str, str] = field(default_factory=dict)  # see `find_spellings`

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
        listed = ALIASES.get(name, name)
        for spelling in (self.spellings.get(name, listed), listed, name):
            option = f"{dashes}{prefix}{dot}{spelling.replace('_', '-')}"
            if self.options is None or option in self.options:
                return option
        return None


@dataclass(frozen=True)
class ConfigKeys:
    """Spells settings as config files and `main.py` do: by their own names, unless the user wrote an alias."""

    spellings: Mapping[str, str] = field(default_factory=dict)

    def spell(self, setting: Setting) -> str:
        return setting.as_keyword(self.spellings)


Interface = CommandOptions | ConfigKeys
EXTRACT = CommandOptions(None)  # its options are generated from all settings, including plug-ins' settings
_running: Interface | None = None  # not a ContextVar: the threads of a command report problems too


@contextmanager
def running_command(options: Interface) -> Iterator[None]:
    """Make `render` spell settings as the options of a command. Outside any command, they are Python keywords."""
    global _running
    previous, _running = _running, options
    try:
        yield
    finally:
        _running = previous


def render(source: str | BaseException, command: Interface | None = None) -> str:
    """Return a message or an error with its settings spelled for a command, by default the running command."""
    command = command or _running
    if command is None:
        return str(source)
    return to_message(source).spell(command.spell)


def names_keywords_as_written(function: Function, former_names: Mapping[str, str] | None = None) -> Function:
    """Make a function's errors say `extraction_fps` to a caller who wrote that, although the keyword is `fps`."""

    @functools.wraps(function)
    def call(*arguments: Any, **keywords: Any) -> Any:
        try:
            return function(*arguments, **keywords)
        except VideoFeaturesError as error:
            if len(error.args) == 1 and isinstance(error.args[0], Message):
                error.args = (_respell(error.args[0], find_keyword_spellings(keywords, former_names)),)
            raise

    return cast(Function, call)


def find_keyword_spellings(
    keywords: Mapping[str, Any], former_names: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Return {setting: its name} for the messages of a call with these keywords."""
    written = list(keywords)
    for value in keywords.values():
        if isinstance(value, Mapping):  # the settings of one feature
            written += map(str, value)
    return ALIASES | find_spellings(written, former_names)


def _respell(message: Message, spellings: Mapping[str, str]) -> Message:
    return Message.from_parts(message.parts, message.hints, lambda setting: setting.as_keyword(spellings))


def make_plain(result: object, *names: str, spellings: Mapping[str, str] = ALIASES) -> None:
    """Replace the messages in these attributes with built-in strings, unless a command is yet to render them.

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


def can_follow(hint: Hint) -> bool:
    """Return whether `render` would show a hint."""
    return _running is None or hint.can_follow(_running.spell)


def shell_quote(*words: str) -> str:
    """Join the words of a suggested command, quoted for this system's shell."""
    if sys.platform != "win32":
        return shlex.join(words)
    # cmd.exe knows no single quotes. Before a double quote, a backslash would escape it.
    escaped = (re.sub(r'(\\*)("|$)', _escape_for_windows, word) for word in words)
    return " ".join(word if word == shlex.quote(word) else f'"{word}"' for word in escaped)


def _escape_for_windows(match: re.Match[str]) -> str:
    backslashes, quote = match.groups()
    return 2 * backslashes + ('\\"' if quote else "")
