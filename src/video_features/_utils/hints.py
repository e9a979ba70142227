"""Hints that work: quotes their arguments for the shell, and removes those that the running command cannot follow.

Code that several commands share suggests the options of `extract`, and does not know who called it. A message is a
cause, followed by hints after semicolons, or after a colon and an imperative:

    extract:  alpha is ignored; background=white (--background white) fills it; see the manual
    cut:      alpha is ignored; see the manual

Alternatives joined by ", or" and remarks in parentheses are removed one by one. A hint for another command quotes that
command in backticks, and is always kept.
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from ..messages import Setting, to_message
from .option_names import ALIASES, preferred_option, to_option

# Quoted text, and command lines of this or another program up to the end of their hint.
QUOTED = re.compile(r"""`[^`]*`|"[^"]*"|(?<!\w)'[^']*'|\b(video-features|ffmpeg|pip install|nvidia-smi) [^;\n]*""")
OPTION = re.compile(r"(?<![^\s(])--[a-z][a-z0-9-]*(?![\w/-]|\.\w)")
IMPERATIVE = r"(?:add|choose|give|lower|omit|pass|raise|remove|set|use) "
# `channels=left`, `set source_fps` or `audio_stream selects another`, but not a part of a path or of a list of columns.
SETTING = re.compile(
    rf"(?<![^\s(])([a-z_]+)=|\b{IMPERATIVE}(?:another )?([a-z_]+)(?![\w/-]|\.\w)|^([a-z]+_[a-z_]+)[ ,]"
)
REMARK = re.compile(r" \((--[a-z][^()]*|[a-z_]+=[^() ]*)\)")  # `(--fps)` or `(verify=True)`
HINT_SEPARATOR = re.compile(rf"; |: (?={IMPERATIVE})")
ALTERNATIVE_SEPARATOR = re.compile(", or ")


@dataclass(frozen=True)
class CommandOptions:
    """What hints may name.

    Attributes:
        options: The command's options, such as `--video-root`.
        settings: The names of all settings of `extract`. A hint may name one in place of its option.
    """

    options: frozenset[str]
    settings: frozenset[str]

    def spell(self, setting: Setting) -> str | None:
        """Return `--tail pad`, `--overwrite` or `--no-audio`, or None if the command has no such option."""
        prefix, dot, name = setting.name.rpartition(".")
        start = f"--no-{prefix}{dot}" if setting.value is False else f"--{prefix}{dot}"
        candidates = [start + word.replace("_", "-") for word in (ALIASES.get(name, name), name)]
        option = next((shell_quote(option) for option in candidates if self is EXTRACT or option in self.options), None)
        if option is None or setting.value is None or isinstance(setting.value, bool):
            return option
        return f"{option} {shell_quote(str(setting.value))}"

    def find_foreign(self, text: str) -> list[str]:
        """Return the options and settings in a text that the command does not have."""
        text = QUOTED.sub("", text)
        foreign = [option for option in OPTION.findall(text) if option not in self.options]
        for match in SETTING.finditer(text):
            name = match[1] or match[2] or match[3]
            if name in self.settings and self.options.isdisjoint({to_option(name), preferred_option(name)}):
                foreign.append(name)
        return foreign

    def remove_foreign_hints(self, message: str) -> str:
        return "\n".join(map(self._fit_line, message.split("\n")))

    def _fit_line(self, line: str) -> str:
        """Keep the cause, which is the first clause, and each further alternative that names no foreign option."""
        fitted = ""
        for separator, clause in _split_outside_parentheses(line, HINT_SEPARATOR):
            usable: list[str] = []
            for _, alternative in _split_outside_parentheses(clause, ALTERNATIVE_SEPARATOR):
                is_cause = not separator and not usable
                # `set overwrite (--overwrite)` is all about its option, and so is removed as a whole.
                text = self._remove_remarks(alternative) if is_cause or "`" in alternative else alternative
                if is_cause or not self.find_foreign(text):
                    usable.append(text)
            if usable:
                fitted += separator + ", or ".join(usable)
        return fitted

    def _remove_remarks(self, text: str) -> str:
        return REMARK.sub(lambda remark: "" if self.find_foreign(remark[1]) else remark[0], text)


def _split_outside_parentheses(text: str, separator: re.Pattern[str]) -> Iterator[tuple[str, str]]:
    """Yield each part of a text with the separator before it, which is "" for the first."""
    start = 0
    previous = ""
    for match in separator.finditer(text):
        part = text[start : match.start()]
        if part.count("(") <= part.count(")") or ")" not in text[match.end() :]:
            yield previous, part
            start, previous = match.end(), match[0]
    yield previous, text[start:]


EXTRACT = CommandOptions(frozenset(), frozenset())
_running: CommandOptions | None = None  # not a ContextVar: the threads of a command report problems too


@contextmanager
def running_command(options: CommandOptions | None) -> Iterator[None]:
    """Make `fit_hints` fit messages to a command. None keeps all hints."""
    global _running
    previous, _running = _running, options
    try:
        yield
    finally:
        _running = previous


def fit_hints(message: str) -> str:
    """Return a message without the hints that the running command cannot follow. Call it where messages are shown."""
    return message if _running is None or _running is EXTRACT else _running.remove_foreign_hints(message)


def render(source: str | BaseException, command: CommandOptions | None = None) -> str:
    """Return a message or an error as the users of a command read it, by default those of the running one."""
    message = to_message(source)
    if message.is_plain and command is None:
        return fit_hints(str(message))
    command = command or _running
    return message.spell(str if command is None else command.spell)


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
