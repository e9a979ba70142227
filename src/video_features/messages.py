"""Messages that show settings as keywords in Python, and as options on the command line.

    MediaError(f"{path}: alpha is ignored", hints=[Hint("{background} fills it", background="white")])

    in Python:  a.webm: alpha is ignored; background="white" fills it
    extract:    a.webm: alpha is ignored; --background white fills it
    key=value:  a.webm: alpha is ignored; background=white fills it
    cut:        a.webm: alpha is ignored

A template must be a string literal. Its named fields, such as `{background}`, are settings. Pass anything else, such as
a file name, as an argument for a `{}`. Arguments are never parsed, so they may contain any character.

- Outside `cli/`, name a setting through a `Hint` or a `Message`, also in warnings and help texts. Quote another
  command's options with that command, in backticks. `tests/cli/test_hints.py` checks this.
- A setting with two names (`ALIASES`) is called as the user wrote it, and otherwise as `--help` lists it.
- Add context with `Message("{}: {}", place, error)`, since an f-string loses the hints.
- Log a message as `log.warning(message)`, call `render` only where it is shown, and never parse its text.
- Report a missing extra with `missing_extra_message`, and suggest a package with `suggest_install`. Quote the arguments
  of a suggested command with `shell_quote`, which also supports Windows.
- Validate a function's numbers with `check_number`, raise `MissingInputError` for a missing input, wrap a fallback in
  `log_and_ignore`, and write JSON for users with `dump_json`.
- Decorate a public function with `names_unsupported_libraries`.
"""

import re
import shlex
import string
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

# Workers do not forward a log record on which this attribute is true, because the parent logs the same message.
LOGGED_BY_PARENT = "is_logged_by_parent"
# Of the workers' log records that have the same value of this attribute, the parent logs only the first.
LOG_TOPIC = "log_topic"

# {setting: its shorter name as a keyword, an option and a config key}. Metadata and `key=value` commands use the long
# names, which are accepted everywhere.
ALIASES = {
    "output_path": "output",
    "model_name": "model",
    "extraction_fps": "fps",
    "on_extraction": "format",
    "file_with_video_paths": "from_list",
    "colours": "colors",
}


@dataclass(frozen=True)
class Setting:
    """A setting or keyword argument that a message names, with or without a value.

    The name may have a prefix, as in `clip.batch_size` or `weights.rgb`.
    """

    name: str
    value: Any = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "value", _to_json_value(self.value))

    def __str__(self) -> str:
        return self.as_keyword(ALIASES)

    def as_keyword(self, spellings: Mapping[str, str]) -> str:
        """Format the setting as a Python keyword: `fps=1` or `clip={"fps": 1}`. `spellings` maps names to aliases."""
        prefix, dot, name = self.name.rpartition(".")
        name = spellings.get(name, name)
        if self.value is None:
            return f"{prefix}{dot}{name}"
        value = f'"{self.value}"' if isinstance(self.value, str) else self.value
        if not prefix:
            return f"{name}={value}"
        if prefix.isidentifier():
            return f'{prefix}={{"{name}": {value}}}'
        return f'**{{"{prefix}.{name}": {value}}}'


Parts = tuple[str | Setting, ...]
Speller = Callable[[Setting], str | None]  # formats a setting, or returns None if the command has no such option


@dataclass(frozen=True, init=False)
class Hint:
    """Advice that follows an error or a warning. A command omits the hint if it lacks an option that the hint names.

    Args:
        template: A literal for `str.format` whose named fields are settings, as in "{tail} covers the last {} s".
        *values: One value for each `{}`. Pass a `Setting` if the setting's name is known only at run time.
        **settings: The values to show, such as `tail="pad"`. A setting without a value is shown by its name alone.
    """

    parts: Parts

    def __init__(self, template: str, /, *values: object, **settings: object) -> None:
        object.__setattr__(self, "parts", _fill(template, values, settings))

    @classmethod
    def from_parts(cls, parts: Parts) -> Hint:
        return cls("{}" * len(parts), *parts)

    def __str__(self) -> str:
        return _spell(self.parts, str)

    def can_follow(self, speller: Speller) -> bool:
        return all(speller(part) for part in self.parts if isinstance(part, Setting))


Alternatives = tuple[Hint, ...]
AnyHint = str | Hint | Alternatives  # a string is plain text, not a template


@dataclass(frozen=True)
class Way:
    """A way to continue after a refusal. If it changes any arguments, a command can print itself with those changes.

    Attributes:
        inputs: Further videos or folders.
    """

    hint: Hint
    to_set: tuple[Setting, ...] = ()
    to_remove: tuple[Setting, ...] = ()
    inputs: tuple[str, ...] = ()


def either(*hints: str | Hint) -> Alternatives:
    """Group alternative hints, to be joined by ", or". A command omits alternatives whose options it lacks."""
    return tuple(hint if isinstance(hint, Hint) else Hint("{}", hint) for hint in hints)


class Message(str):
    """A cause and its hints. As a string, it is the complete message for a Python user.

    The arguments are as for `Hint`. If an argument is itself a `Message` or an error, its settings and hints are kept.
    So add context with `Message("{}: {}", path, error)`: an f-string or `+` would return a plain string.
    """

    parts: Parts
    hints: tuple[Alternatives, ...]

    def __new__(cls, template: str, /, *values: object, hints: Iterable[AnyHint] = (), **settings: object) -> Message:
        inherited = [hint for value in values if _has_message(value) for hint in to_message(value).hints]
        return cls.from_parts(_fill(template, values, settings), [*inherited, *hints])

    @classmethod
    def from_parts(cls, parts: Parts, hints: Iterable[AnyHint] = (), speller: Speller = str) -> Message:
        groups = tuple(hint if isinstance(hint, tuple) else either(hint) for hint in hints)
        message = str.__new__(cls, _spell_message(parts, groups, speller))
        message.parts = parts
        message.hints = groups
        return message

    def __reduce__(self) -> tuple[Any, ...]:
        return Message.from_parts, (self.parts, self.hints)

    @property
    def cause(self) -> Message:
        """The message without its hints."""
        return Message.from_parts(self.parts)

    @property
    def setting_names(self) -> set[str]:
        """The settings that the cause names."""
        return {part.name for part in self.parts if isinstance(part, Setting)}

    @property
    def is_plain(self) -> bool:
        """Whether the message is plain text, with no hints and no settings."""
        return not self.hints and not self.setting_names

    def spell(self, speller: Speller) -> str:
        """Return the text with settings formatted by `speller`, omitting hints that name unavailable settings."""
        return _spell_message(self.parts, self.hints, speller)

    def without_prefix(self, prefix: str) -> Message:
        """Like `removeprefix`, but keeps the settings and hints."""
        if not self.parts or isinstance(self.parts[0], Setting):
            return self
        return Message.from_parts((self.parts[0].removeprefix(prefix), *self.parts[1:]), self.hints)

    def map_text(self, function: Callable[[str], str]) -> Message:
        """Apply a function, such as one that escapes or redacts, to all text and to the settings' values."""
        hints = [tuple(Hint.from_parts(_map_text(hint.parts, function)) for hint in group) for group in self.hints]
        return Message.from_parts(_map_text(self.parts, function), hints)

    def as_json(self) -> dict[str, Any]:
        hints = [[_dump_parts(hint.parts) for hint in group] for group in self.hints]
        return {"cause": _dump_parts(self.parts), "hints": hints}

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> Message:
        hints = [tuple(Hint.from_parts(_load_parts(hint)) for hint in group) for group in data["hints"]]
        return cls.from_parts(_load_parts(data["cause"]), hints)


def to_message(source: object, *, hints: Iterable[AnyHint] = ()) -> Message:
    """Return plain text, a message or an error as a message, and append these hints to its own."""
    if isinstance(source, BaseException) and _has_message(source):
        source = source.args[0]
    if isinstance(source, Message):
        return Message.from_parts(source.parts, [*source.hints, *hints])
    return Message.from_parts((str(source),), hints)


def join_messages(separator: str, items: Iterable[object]) -> Message:
    """Like `separator.join`, for text, settings and messages."""
    values = [value for item in items for value in (separator, item)][1:]
    return Message("{}" * len(values), *values)


def name_choices(setting: str, values: Iterable[object]) -> Message:
    """Return `--feature clip or --feature resnet`."""
    return join_messages(" or ", (Setting(setting, value) for value in values))


def shell_quote(*words: str) -> str:
    """Join the words of a suggested command, quoted for this system's shell."""
    if sys.platform != "win32":
        return shlex.join(words)
    # cmd.exe only supports double quotes. Backslashes before a double quote are doubled, so they do not escape it.
    escaped = (re.sub(r'(\\*)("|$)', _escape_for_windows, word) for word in words)
    return " ".join(word if word == shlex.quote(word) else f'"{word}"' for word in escaped)


def _escape_for_windows(match: re.Match[str]) -> str:
    backslashes, quote = match.groups()
    return 2 * backslashes + ('\\"' if quote else "")


def _has_message(value: object) -> bool:
    if isinstance(value, BaseException) and len(value.args) == 1:
        value = value.args[0]
    return isinstance(value, Message)


def _fill(template: str, values: Sequence[object], settings: Mapping[str, object]) -> Parts:
    """Like `template.format`, but return a sequence of strings and `Setting` objects instead of one string."""
    formatter = string.Formatter()
    remaining = list(values)
    parts: list[str | Setting] = []
    for literal, name, format_spec, conversion in formatter.parse(template):
        parts.append(literal)
        if name:
            parts.append(Setting(name, settings.get(name)))
        elif name is not None:  # a bare `{}`; the name is None for the text after the last field
            value = formatter.convert_field(remaining.pop(0), conversion)
            parts += _to_parts(value, format_spec or "")
    return _merge_text(parts)


def _to_parts(value: object, format_spec: str) -> Parts:
    if isinstance(value, Setting):
        return (value,)
    if isinstance(value, Hint):
        return value.parts
    if _has_message(value):
        return to_message(value).parts
    return (format(value, format_spec),)


def _merge_text(parts: Iterable[str | Setting]) -> Parts:
    """Join adjacent texts, so that `map_text` sees a URL or a path in one piece."""
    merged: list[str | Setting] = []
    for part in parts:
        if merged and isinstance(part, str) and isinstance(merged[-1], str):
            merged[-1] += part
        elif part:
            merged.append(part)
    return tuple(merged)


def _spell(parts: Parts, speller: Speller) -> str:
    """Join text and settings. A setting that `speller` cannot format is shown as a Python keyword."""
    return "".join(part if isinstance(part, str) else speller(part) or str(part) for part in parts)


def _spell_message(cause: Parts, hints: Iterable[Alternatives], speller: Speller) -> str:
    clauses = [_spell(cause, speller)]
    for alternatives in hints:
        usable = [_spell(hint.parts, speller) for hint in alternatives if hint.can_follow(speller)]
        clauses.append(", or ".join(usable))
    return "; ".join(clause for clause in clauses if clause)


def _map_text(parts: Parts, function: Callable[[str], str]) -> Parts:
    mapped: list[str | Setting] = []
    for part in parts:
        if isinstance(part, str):
            mapped.append(function(part))
        elif isinstance(part.value, str):
            mapped.append(Setting(part.name, function(part.value)))
        else:
            mapped.append(part)
    return tuple(mapped)


def _to_json_value(value: object) -> str | float | None:
    """Return a setting's value in a form that a user could type: 2 for 2.0, and "a,b" for a list."""
    if value is None or isinstance(value, int):
        return value
    if isinstance(value, float):
        return int(value) if repr(float(value)).endswith(".0") else float(value)
    if isinstance(value, (list, tuple)):
        return ",".join(map(str, value))
    return str(value)


def _dump_parts(parts: Parts) -> list[Any]:
    return [part if isinstance(part, str) else {"setting": part.name, "value": part.value} for part in parts]


def _load_parts(items: Iterable[Any]) -> Parts:
    return tuple(item if isinstance(item, str) else Setting(item["setting"], item["value"]) for item in items)
