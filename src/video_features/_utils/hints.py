"""Renders the messages of `messages.py` for the running command, and quotes suggested commands for the shell."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from ..messages import Hint, Setting, to_message
from .option_names import ALIASES


@dataclass(frozen=True)
class CommandOptions:
    """The options that a command's messages may name, such as `--video-root`. None allows that of any setting."""

    options: frozenset[str] | None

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
        for spelling in (ALIASES.get(name, name), name):
            option = f"{dashes}{prefix}{dot}{spelling.replace('_', '-')}"
            if self.options is None or option in self.options:
                return option
        return None


EXTRACT = CommandOptions(None)  # its options are generated from the settings, including those of plug-ins
_running: CommandOptions | None = None  # not a ContextVar: the threads of a command report problems too


@contextmanager
def running_command(options: CommandOptions) -> Iterator[None]:
    """Make `render` spell settings as the options of a command. Outside any command, they are Python keywords."""
    global _running
    previous, _running = _running, options
    try:
        yield
    finally:
        _running = previous


def render(source: str | BaseException, command: CommandOptions | None = None) -> str:
    """Return a message or an error as the users of a command read it, by default those of the running one."""
    command = command or _running
    if command is None:
        return str(source)
    return to_message(source).spell(command.spell)


def make_plain(result: object, *names: str) -> None:
    """Replace the messages in these attributes with built-in strings, unless a command is yet to render them.

    Python users save results with libraries that reject a subclass of `str`, such as PyYAML and `torch.load`.
    """
    if _running is None:
        for name in names:
            object.__setattr__(result, name, _to_plain(getattr(result, name)))  # results are frozen


def _to_plain(value: Any) -> Any:
    if isinstance(value, dict):
        return type(value)({_to_plain(key): _to_plain(item) for key, item in value.items()})
    if isinstance(value, (list, tuple)):
        return type(value)(map(_to_plain, value))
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
