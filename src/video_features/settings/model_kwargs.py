"""The `model_kwargs` setting: keyword arguments for the function of timm or open_clip that creates a model."""

import ast
import math
import numbers
import re
from collections.abc import Mapping
from typing import Any

from ..errors import SettingsError, short_repr
from ..messages import Hint, Message

ENTRY_START = re.compile(r"[A-Za-z_]\w*=")
ENTRY_SEPARATOR = re.compile(rf"[\s,]+(?={ENTRY_START.pattern})")  # any other comma belongs to a list
# Config files and output folders carry these values, so a string must not be a path, a URL or a module's name.
PLAIN_WORD = re.compile(r"[\w-]*", re.ASCII)
BOOLEANS = {"true": True, "false": False, "yes": True, "no": False, "on": True, "off": False}


class ModelKwargs(dict[str, Any]):
    """Arguments with JSON values, sorted by name. `parse_model_kwargs` builds it, and also parses its `str`."""

    def __str__(self) -> str:
        return ",".join(f"{name}={value}".replace(" ", "") for name, value in self.items())

    def __hash__(self) -> int:  # type: ignore[override]  # settings are hashable
        return hash(frozenset(self))


def parse_model_kwargs(value: object) -> ModelKwargs:
    """Parse a mapping, text such as `img_size=224 global_pool=avg`, or a list of such texts. Raises SettingsError."""
    if isinstance(value, list | tuple):
        value = " ".join(map(str, value))
    if not isinstance(value, str | Mapping):
        raise _syntax_error(value)
    entries = value.items() if isinstance(value, Mapping) else _split_entries(value)
    parsed = {}
    for name, item in entries:
        if not isinstance(name, str) or not name.isidentifier():
            raise _syntax_error(name)
        if name in parsed:
            raise SettingsError(Message("{model_kwargs}: {} is given more than once", name))
        try:
            parsed[name] = _to_plain_value(item)
        except ValueError, TypeError, RecursionError:
            cause = Message(
                "{model_kwargs}: {} must be a number, a boolean, a word or a list of these, got {}",
                name,
                short_repr(item),
            )
            raise SettingsError(cause) from None
    return ModelKwargs(sorted(parsed.items()))


def _split_entries(text: str) -> list[tuple[str, str]]:
    entries = []
    for entry in ENTRY_SEPARATOR.split(text.strip()):
        name, equals, value = entry.partition("=")
        if not equals:
            raise _syntax_error(entry)
        entries.append((name, value))
    return entries


def _syntax_error(value: object) -> SettingsError:
    hint = Hint("for example, {model_kwargs}", model_kwargs="img_size=224")
    return SettingsError(Message("{model_kwargs} needs NAME=VALUE, got {}", short_repr(value)), hints=[hint])


def _to_plain_value(value: object) -> Any:
    if isinstance(value, str):
        return _parse_text(value.strip())
    if isinstance(value, list | tuple):
        return [_to_plain_value(item) for item in value]
    if isinstance(value, bool):
        return value
    if isinstance(value, numbers.Integral):
        return int(value)
    if isinstance(value, numbers.Real) and math.isfinite(value):
        return float(value)
    raise ValueError


def _parse_text(text: str) -> Any:
    """Read a Python literal or else a word, as timm's scripts do. YAML's booleans, such as `no`, count too."""
    if text.lower() in BOOLEANS:
        return BOOLEANS[text.lower()]
    try:
        literal = ast.literal_eval(text)
    except ValueError, SyntaxError:
        if not PLAIN_WORD.fullmatch(text):
            raise ValueError from None
        return str(text)
    return _to_plain_value(literal)
